// Makes text from a peer or a file safe for a log line or a terminal. A line break in such a text could forge a log
// entry, and an escape sequence could control the operator's terminal. So the text is cut to a maximum length, and
// every character outside printable ASCII becomes a question mark.

const textCharsMax = 120;

/** Returns truncated, printable ASCII, without line breaks or terminal escapes. */
export const printable = (text: string): string => printableUpTo(textCharsMax)(text);

/** Returns the same function for another length. */
export const printableUpTo = (charsMax: number) => (text: string) =>
  text.slice(0, charsMax).replace(/[^\x20-\x7e]/g, '?');
