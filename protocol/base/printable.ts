// Makes text from a peer or a file safe for a log line or a terminal. A line break in such a text could forge a log
// entry, and an escape sequence could control the operator's terminal. So the text is cut to a maximum length, and
// every character outside printable ASCII becomes a question mark. A text that was cut ends with three dots.
// This is for diagnostics. Transactions, keys and values are shown by crypto/exact-text.ts, which loses nothing.

import { hideUrlPasswords } from '../../crypto/url-passwords.ts';

const textCharsMax = 120;

/** Returns truncated, printable ASCII, without line breaks or terminal escapes. */
export const printable = (text: string): string => printableUpTo(textCharsMax)(text);

/** Returns the same function for another length. */
export const printableUpTo = (charsMax: number) => (whole: string) => {
  // After the cut, the start of a password could no longer be recognised.
  const text = hideUrlPasswords(whole.slice(0, charsMax + 4_096));
  return (text.length > charsMax ? `${text.slice(0, charsMax - 3)}...` : text).replace(/[^\x20-\x7e]/g, '?');
};
