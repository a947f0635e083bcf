// Text from a peer or a file, made safe for a log line or a terminal.

const textCharsMax = 120;

/** Returns truncated, printable ASCII, without line breaks or terminal escapes. */
export const printable = (text: string): string => printableUpTo(textCharsMax)(text);

/** Returns the same function for another length. */
export const printableUpTo = (charsMax: number) => (text: string) =>
  text.slice(0, charsMax).replace(/[^\x20-\x7e]/g, '?');
