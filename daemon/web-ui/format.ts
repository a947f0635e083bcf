// Numbers, names and colours, as all parts of the page show them. A replica's colour depends only on its index, so it
// is the same in every picture. There are seven colours, and larger networks repeat them. Durations are rounded for
// people, and are not meant to be parsed.

const COLOURS = 7;

/** Returns the CSS colour of a replica, or grey for null. */
export function replicaColour(id: number | null): string {
  return id === null || id < 0 ? 'var(--soft)' : `var(--r${id % COLOURS})`;
}

/** Leaves the first word alone if it is one of these names, or has a digit or a hyphen, as most names and codes do. */
export function capitalize(text: string, names: readonly string[] = []): string {
  const [first = ''] = /^[\w-]+/.exec(text) ?? [];
  return names.includes(first) || /[\d_-]/.test(first) ? text : text.charAt(0).toUpperCase() + text.slice(1);
}

/** A node's sentences are written for the terminal too, and put commands in backticks. A page puts them in quotes. */
export function toSentence(text: string, names: readonly string[] = []): string {
  return capitalize(/[.?!]$/.test(text) ? text : `${text}.`, names).replaceAll('`', '"');
}

const initialsOf = (name: string): string => name.replace(/([^-])[^-]*|-/g, '$1') || name;
const SYMBOL_RULES: readonly ((name: string) => string)[] = [
  (name) => /\d{1,2}$/.exec(name)?.[0] ?? name.charAt(0),
  (name) => initialsOf(name).slice(-2),
  (name) => name.charAt(0) + name.slice(-1),
  (name) => name.slice(0, 2),
];

/** Returns a short symbol for each name, by the first rule that tells all of them apart. Otherwise numbers them. */
export function symbolsOf(names: readonly string[]): string[] {
  const candidates = SYMBOL_RULES.map((rule) => names.map((name) => rule(name).toUpperCase()));
  return candidates.find((symbols) => new Set(symbols).size === names.length) ?? names.map((_, id) => String(id));
}

export function formatDuration(ms: number): string {
  if (ms < 1000) return `${Math.max(0, Math.round(ms))} ms`;
  if (ms < 120_000) return `${Number((ms / 1000).toFixed(ms < 10_000 ? 1 : 0))} s`;
  if (ms < 7_200_000) return `${Math.round(ms / 60_000)} min`;
  return ms < 172_800_000 ? `${Math.round(ms / 3_600_000)} h` : `${Math.round(ms / 86_400_000)} days`;
}

export function pluralize(number: number, noun: string): string {
  return `${number} ${noun}${number === 1 ? '' : 's'}`;
}

export function joinNames(words: readonly string[]): string {
  return words.length < 2 ? (words[0] ?? 'nobody') : `${words.slice(0, -1).join(', ')} and ${words.at(-1)}`;
}

/** Returns the hash in a typed text, in lower case and without `0x`. Undefined if the text is not a hash. */
export const parseHash = (text: string): string | undefined =>
  /^(?:0x)?([0-9a-f]{64})$/.exec(text.trim().toLowerCase())?.[1];

/** Returns the address of a page of the explorer, such as `#explorer/block/7`. */
export const explorerAddress = (page: string, name: string | number): string =>
  `#explorer/${page}/${encodeURIComponent(name).replaceAll('%2F', '/')}`;
