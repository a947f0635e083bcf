// [OPS-12] Text files that people write or pass on. Editors and shells of Windows add a byte order mark, and may use UTF-16.

import { readFileSync } from 'node:fs';

/** Returns the text without a byte order mark, and with LF as the end of each line. */
export function textOf(bytes: Uint8Array): string {
  const isBigEndian = bytes[0] === 0xfe && bytes[1] === 0xff;
  const isLittleEndian = bytes[0] === 0xff && bytes[1] === 0xfe;
  const encoding = isBigEndian ? 'utf-16be' : isLittleEndian ? 'utf-16le' : 'utf-8';
  return new TextDecoder(encoding).decode(bytes).replaceAll('\r\n', '\n');
}

export const readTextFile = (path: string): string => textOf(readFileSync(path));
