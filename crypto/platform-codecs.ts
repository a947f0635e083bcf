// The platform's own codecs for hex and base64: `Buffer` in Node, and the methods of `Uint8Array` in newer browsers.
// They are many times faster than a loop in JavaScript. Portable: in an older browser, the callers use their loops.
//
// These decoders accept malformed text, each in its own way. So only bytes.ts and base64.ts call them, and those files
// decide alone which texts are valid. The caller gives the memory, because Node's shared pool must not hold a key.

type Encoding = 'hex' | 'base64';

interface Codecs {
  encode(bytes: Uint8Array, encoding: Encoding): string;
  /** Fills `target` with the bytes of the text. If the text is malformed, the bytes are arbitrary. */
  decodeInto(target: Uint8Array, text: string, encoding: Encoding): void;
}

interface NodeBuffer {
  toString(encoding: Encoding): string;
  write(text: string, encoding: Encoding): number;
}

interface NodeGlobals {
  readonly Buffer?: { from(memory: ArrayBufferLike, offset: number, length: number): NodeBuffer };
}

interface StandardBytes extends Uint8Array {
  toHex(): string;
  toBase64(): string;
  setFromHex(text: string): unknown;
  setFromBase64(text: string): unknown;
}

/** V8 keeps arrays up to this size on its heap. For those, a loop costs less than a view of their memory. */
const SHORT_BYTES_MAX = 64;

const codecs = findNodeCodecs() ?? findStandardCodecs();

/** Returns the platform's codecs, unless it has none, or the value is as short as a hash or a signature. */
export const platformCodecsFor = (bytes: Uint8Array): Codecs | undefined =>
  bytes.length > SHORT_BYTES_MAX ? codecs : undefined;

function findNodeCodecs(): Codecs | undefined {
  const { Buffer } = globalThis as NodeGlobals;
  if (Buffer === undefined) return undefined;

  const viewOf = ({ buffer, byteOffset, length }: Uint8Array) => Buffer.from(buffer, byteOffset, length);
  return {
    encode: (bytes, encoding) => viewOf(bytes).toString(encoding),
    decodeInto: (target, text, encoding) => viewOf(target).write(text, encoding),
  };
}

function findStandardCodecs(): Codecs | undefined {
  if (!('setFromBase64' in Uint8Array.prototype)) return undefined;

  return {
    encode: (bytes: StandardBytes, encoding) => (encoding === 'hex' ? bytes.toHex() : bytes.toBase64()),
    decodeInto(target: StandardBytes, text, encoding) {
      try {
        if (encoding === 'hex') target.setFromHex(text);
        else target.setFromBase64(text);
      } catch (error) {
        if (!(error instanceof SyntaxError)) throw error;
      }
    },
  };
}
