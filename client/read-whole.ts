// Collects an untrusted stream in memory, up to a size limit: an answer of a node, or a file with a proof.

import { type Bytes, concatAll } from '../crypto/bytes.ts';

/**
 * The most bytes of a stream. A function returns the limit for a stream that begins with `received`.
 * The function is called at the start, and again whenever the stream exceeds its last result.
 */
export type SizeLimit = number | ((received: Bytes) => number);

/** Returns all bytes of the stream. Returns null, and reads no further, as soon as they exceed the limit. */
export async function readAllUpTo(
  chunks: AsyncIterable<Bytes> | Iterable<Bytes>,
  limit: SizeLimit,
): Promise<Bytes | null> {
  const buffered: Bytes[] = [];
  const currentLimit = () => (typeof limit === 'number' ? limit : limit(concatAll(buffered)));
  let bytesMax = currentLimit();
  let size = 0;

  for await (const chunk of chunks) {
    buffered.push(chunk);
    size += chunk.length;
    if (size > bytesMax) bytesMax = currentLimit();
    if (size > bytesMax) return null;
  }
  return concatAll(buffered);
}
