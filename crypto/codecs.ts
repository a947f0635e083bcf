// Hex and base64 by Node's `Buffer`. A browser gets codecs-web.ts instead.
//
// These decoders accept malformed text. So only bytes.ts and base64.ts call them, and those files decide alone which
// texts are valid. The caller gives the memory, because Node's shared pool must not hold a key.

export type TextEncoding = 'hex' | 'base64';

interface NodeBuffer extends Uint8Array {
  toString(encoding?: TextEncoding, start?: number, end?: number): string;
  write(text: string, encoding: TextEncoding): number;
}

/** protocol/ compiles without Node's types. */
declare const Buffer: { from(memory: ArrayBufferLike, offset: number, length: number): NodeBuffer };

const viewOf = ({ buffer, byteOffset, length }: Uint8Array): NodeBuffer => Buffer.from(buffer, byteOffset, length);

/** V8 keeps a hash or a signature on its heap, and a view would move it from there. A copy takes a quarter of the time. */
const shortCopy = viewOf(new Uint8Array(64));

export function encodeText(bytes: Uint8Array, encoding: TextEncoding): string {
  if (bytes.length > shortCopy.length) return viewOf(bytes).toString(encoding);
  shortCopy.set(bytes);
  return shortCopy.toString(encoding, 0, bytes.length);
}

/** Fills `target` with the bytes of the text. If the text is malformed, the bytes are arbitrary. */
export function decodeTextInto(target: Uint8Array, text: string, encoding: TextEncoding): void {
  viewOf(target).write(text, encoding);
}
