// Reads the files that people write or pass on, such as configs, keys, passphrases and receipts. The node and all
// commands read them here, so they agree on what a file says.
//
//   - A file may come from anybody, so its size is checked before it is read.
//   - Editors and shells of Windows add a byte order mark, end lines with CR LF, and may use UTF-16. Such a file reads
//     like a clean one. Without that, a passphrase that looks right would be wrong by an invisible character.
//   - Any other encoding is refused, and never guessed (EXACT-1).
//   - An error names the line and the column, but quotes no content, because the file may hold a secret.

import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { InexactJson, parsePortable } from '../crypto/exact-json.ts';
import { decodeSavedText, encodingOf } from '../crypto/exact-text.ts';

const CHUNK_BYTES = 1 << 16;
/** Far more than any document of synod has, and far less than `JSON.stringify` can follow. */
const JSON_DEPTH_MAX = 256;

/** An input that cannot be read exactly. `source` is its path, or words such as "standard input". */
export class InputError extends Error {
  override readonly name = 'InputError';
  readonly code: 'input-too-large' | 'input-encoding' | 'input-not-json';
  readonly problem: string;

  constructor(code: InputError['code'], source: string, problem: string) {
    super(`${source}: ${problem}`);
    this.code = code;
    this.problem = problem;
  }
}

export const tooLargeError = (source: string, bytesMax: number): InputError =>
  new InputError('input-too-large', source, `larger than the limit of ${bytesMax} bytes`);

/** Returns the bytes of a file. A pipe has no size, so its reading stops at the limit. @throws InputError */
export function readBoundedFile(path: string, bytesMax: number): Buffer {
  const fd = openSync(path, 'r');
  try {
    const { size } = fstatSync(fd);
    if (size > bytesMax) throw tooLargeError(path, bytesMax);

    const chunks: Buffer[] = [];
    for (let total = 0; total <= bytesMax;) {
      const chunk = Buffer.allocUnsafe(Math.max(size - total, CHUNK_BYTES));
      const length = readSync(fd, chunk);
      if (length === 0) return chunks.length === 1 ? chunks[0]! : Buffer.concat(chunks);
      chunks.push(length < CHUNK_BYTES ? Buffer.from(chunk.subarray(0, length)) : chunk.subarray(0, length));
      total += length;
    }
    throw tooLargeError(path, bytesMax);
  } catch (error) {
    // Node names the path if `open` fails, but not if `read` does.
    if (error instanceof Error && 'syscall' in error) error.message += ` '${path}'`;
    throw error;
  } finally {
    closeSync(fd);
  }
}

/** Returns the text without a byte order mark, and with LF as the end of each line. An invalid byte becomes U+FFFD. */
export function decodeTextFile(bytes: Uint8Array): string {
  return new TextDecoder(encodingOf(bytes)).decode(bytes).replaceAll('\r\n', '\n');
}

/** [EXACT-1] Returns what `decodeTextFile` returns, but only for valid text. @throws InputError */
export function decodeTextStrictly(bytes: Uint8Array, source: string): string {
  const text = decodeTextFile(bytes);
  const refuse = (at: number, problem: string) =>
    new InputError('input-encoding', source, `${problem} (${describePosition(text, at)})`);

  const zeroAt = text.indexOf('\0');
  if (zeroAt >= 0) throw refuse(zeroAt, 'not UTF-8 text: a zero byte, as in UTF-16 without a byte order mark');

  // A valid text may hold U+FFFD too.
  const replacedAt = text.indexOf('\uFFFD');
  if (replacedAt >= 0 && decodeSavedText(bytes) === undefined)
    throw refuse(replacedAt, `not ${encodingOf(bytes).toUpperCase()}`);
  return text;
}

/** @throws InputError if the file is too large, or is not valid text */
export const readTextFile = (path: string, bytesMax: number): string =>
  decodeTextStrictly(readBoundedFile(path, bytesMax), path);

/** [EXACT-1] Returns the value of JSON that every language reads alike. @throws InputError */
export function parseJsonText(text: string, source: string): unknown {
  let value: unknown;
  try {
    value = parsePortable(text);
  } catch (error) {
    throw new InputError(
      'input-not-json',
      source,
      error instanceof InexactJson ? error.message : describeBadJson(text),
    );
  }

  if (isNestedTooDeeply(value))
    throw new InputError('input-not-json', source, `nested more than ${JSON_DEPTH_MAX} levels deep`);
  return value;
}

function isNestedTooDeeply(value: unknown): boolean {
  let level = [value];
  for (let depth = 0; depth <= JSON_DEPTH_MAX && level.length > 0; depth++)
    level = level.flatMap((each) => (typeof each === 'object' && each !== null ? Object.values(each) : []));
  return level.length > 0;
}

/** Says where the first syntax error of this text is. */
export function describeBadJson(text: string): string {
  if (text.trim() === '') return 'not JSON: it is empty';
  if (isStartOfJson(text)) return `not JSON: it ends too early, at ${describePosition(text, text.trimEnd().length)}`;

  // V8 gives no position for an unexpected token, so search for the longest start that is still valid.
  let valid = 0;
  let invalid = text.length;
  while (invalid - valid > 1) {
    const middle = Math.floor((valid + invalid) / 2);
    if (isStartOfJson(text.slice(0, middle))) valid = middle;
    else invalid = middle;
  }
  return `not JSON: unexpected character at ${describePosition(text, valid)}`;
}

/** True if the text is JSON, or more text could make it JSON. */
function isStartOfJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch (error) {
    const { message } = error as SyntaxError;
    const position = / JSON at position (\d+)(?: \(line \d+ column \d+\))?$/.exec(message)?.[1];
    return position === undefined ? message.startsWith('Unexpected end') : Number(position) >= text.length;
  }
}

function describePosition(text: string, index: number): string {
  const lines = text.slice(0, index).split('\n');
  return `line ${lines.length}, column ${lines.at(-1)!.length + 1}`;
}
