// Reads text files that people write or pass on, such as key files and passphrases. Editors and shells of
// Windows add a byte order mark, end lines with CR LF, and may use UTF-16. Without this file, a passphrase that looks
// right would be wrong by an invisible character.

import { readFileSync } from 'node:fs';

/** Returns the text without a byte order mark, and with LF as the end of each line. */
export function decodeTextFile(bytes: Uint8Array): string {
  return new TextDecoder(encodingOf(bytes)).decode(bytes).replaceAll('\r\n', '\n');
}

/** Returns the encoding that the byte order mark names, or UTF-8. */
function encodingOf([first, second]: Uint8Array): string {
  if (first === 0xfe && second === 0xff) return 'utf-16be';
  if (first === 0xff && second === 0xfe) return 'utf-16le';
  return 'utf-8';
}

export const readTextFile = (path: string): string => decodeTextFile(readFileSync(path));
