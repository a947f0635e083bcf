// [EXACT-2] The entrance for a caller's bytes. Every export of the package passes them through here before its first
// `await`, and then uses only the copy.
//
// The check matters because JavaScript converts silently: `new Uint8Array('1250')` is 1,250 zeros. The copy matters
// because a caller may fill its buffer again, or wipe it, while the SDK still needs the bytes for a retry or a receipt.

import { type Bytes, copyIfBytes } from '../crypto/bytes.ts';
import { ClientError, type ClientErrorCode } from './errors.ts';

/** The caller has given another type than bytes. */
export class NotBytes extends ClientError {}

/**
 * Returns a copy of a caller's bytes.
 * @param option the argument's name, for the error
 * @throws ClientError with this code, unless the value is a Uint8Array
 */
export function takeBytes(value: unknown, option: string, code: ClientErrorCode = 'option-invalid'): Bytes {
  const copy = copyIfBytes(value);
  if (copy === undefined) throw new NotBytes(code, { option, need: 'a Uint8Array' });
  return copy;
}

/** Like `takeBytes`, for an array of byte strings. */
export function takeByteList(values: unknown, option: string): Bytes[] {
  if (!Array.isArray(values)) throw new NotBytes('option-invalid', { option, need: 'an array of Uint8Arrays' });
  return Array.from(values, (value) => takeBytes(value, option));
}

/** Like `takeBytes`, for a genesis document. Its text or its parsed JSON would have another hash. */
export const takeGenesis = (document: unknown): Bytes => takeBytes(document, 'genesis', 'genesis-invalid');

/** Like `takeBytes`, for a file that is given as text, as bytes, or as a stream of bytes. */
export function takeFile(file: string | Bytes | AsyncIterable<Bytes>): AsyncIterable<Bytes> | Bytes[] {
  if (typeof file === 'string') return [new TextEncoder().encode(file)];
  return Symbol.asyncIterator in Object(file) ? takeChunks(file as AsyncIterable<Bytes>) : [takeBytes(file, 'file')];
}

async function* takeChunks(chunks: AsyncIterable<Bytes>): AsyncGenerator<Bytes> {
  for await (const chunk of chunks) yield takeBytes(chunk, 'file');
}
