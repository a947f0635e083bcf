// Builds the commands that synod prints for people to copy. A path, an id or a key may hold any character, and a shell
// would expand `rent-$900` to `rent-00`. So each value is quoted, and reaches the next command unchanged.

/** No shell gives these characters a meaning. zsh expands a leading `=`. */
const PLAIN = /^[\w@%+:,./-][\w@%+:,./=-]*$/;
/** A terminal would obey or hide these characters, so they cannot be copied from it. */
const HIDDEN = /(?! )[\p{C}\p{Z}]/u;

/** Returns one word for a POSIX shell. Only a word with hidden characters needs `$'...'`, which dash lacks. */
export function quoteWord(word: string): string {
  if (PLAIN.test(word)) return word;
  if (!HIDDEN.test(word)) return `'${word.replaceAll("'", "'\\''")}'`;

  // `encodeURIComponent` gives the bytes of UTF-8, and throws for an unpaired surrogate.
  const bytes = encodeURIComponent(word.replace(/\p{Cs}/gu, '\uFFFD')).replace(/['!]/g, (c) =>
    c === '!' ? '%21' : '%27',
  );
  return `$'${bytes.replaceAll('%', '\\x')}'`;
}

/**
 * A tag for templates that quotes each value as one word. An array gives one word for each element.
 * For example, commandLine`synod start ${'my net'}` returns `synod start 'my net'`.
 */
export function commandLine(
  parts: TemplateStringsArray,
  ...values: readonly (string | number | readonly string[])[]
): string {
  const quoted = values.map((value) => (typeof value === 'object' ? value : [String(value)]).map(quoteWord).join(' '));
  // An empty array leaves no gap.
  return parts.map((part, index) => (quoted[index] === '' ? part.trimEnd() : part + (quoted[index] ?? ''))).join('');
}
