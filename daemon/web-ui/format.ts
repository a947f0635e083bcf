// Numbers, names and colours, as all parts of the page show them. A replica's colour depends only on its index, so it
// is the same in every picture. There are seven colours, and larger networks repeat them. Durations are rounded for
// people, and are not meant to be parsed.

const COLOURS = 7;

/** Returns the CSS colour of a replica, or grey for null. */
export function replicaColour(id: number | null): string {
  return id === null || id < 0 ? 'var(--soft)' : `var(--r${id % COLOURS})`;
}

export function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

export function toSentence(text: string): string {
  return capitalize(/[.?!]$/.test(text) ? text : `${text}.`);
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

/** Returns the address of a page of the explorer, such as `#explorer/block/7`. */
export const explorerAddress = (page: string, name: string | number): string =>
  `#explorer/${page}/${encodeURIComponent(name).replaceAll('%2F', '/')}`;
