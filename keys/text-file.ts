// [OPS-12] Reads text files that people write or pass on, such as key files and passphrases. Editors and shells of
// Windows add a byte order mark, end lines with CR LF, and may use UTF-16. Without this file, a passphrase that looks
// right would be wrong by an invisible character.

import { readFileSync } from 'node:fs';

/** Returns the text without a byte order mark, and with LF as the end of each line. */
export function textOf(bytes: Uint8Array): string {
  const isBigEndian = bytes[0] === 0xfe && bytes[1] === 0xff;
  const isLittleEndian = bytes[0] === 0xff && bytes[1] === 0xfe;
  const encoding = isBigEndian ? 'utf-16be' : isLittleEndian ? 'utf-16le' : 'utf-8';
  return new TextDecoder(encoding).decode(bytes).replaceAll('\r\n', '\n');
}

export const readTextFile = (path: string): string => textOf(readFileSync(path));
