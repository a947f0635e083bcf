// Writes and reads fixed binary layouts, such as a block's header and the bytes that a vote signs. A layout is
// big-endian, with no lengths and no options. So a value has exactly one encoding, and a page of documentation
// (docs/reference/wire.md) is enough to rebuild the bytes in any language.
//
// A layout that is hashed or signed begins with a domain tag, such as `synod-v1:vote`. So a signature for one purpose
// is never valid for another. Messages of variable size use msgpack.ts instead.

import type { Bytes } from '../../crypto/bytes.ts';
import { assert } from './assert.ts';

/** Returns 16 zero-padded ASCII bytes. The tag makes a signature or hash of one domain invalid in every other. */
export function domainTag(name: string): Bytes {
  assert(/^synod-v1:[a-z]{1,7}$/.test(name), `a domain tag is synod-v1: and at most seven letters, not ${name}`);
  const tag = new Uint8Array(16);
  for (let i = 0; i < name.length; i++) tag[i] = name.charCodeAt(i);
  return tag;
}

const POOL_BYTES = 4096;
let pool = new ArrayBuffer(POOL_BYTES);
let poolUsed = 0;

/**
 * Returns zeroed bytes that share their buffer with others, as Node's Buffer pool does. No byte is given out twice.
 * A separate array above 64 bytes lies outside the heap, and costs several times as much. Never use this for secrets.
 */
export function pooledBytes(size: number): Uint8Array {
  if (size > POOL_BYTES / 8) return new Uint8Array(size);

  if (poolUsed + size > POOL_BYTES) {
    pool = new ArrayBuffer(POOL_BYTES);
    poolUsed = 0;
  }

  poolUsed += size;
  return new Uint8Array(pool, poolUsed - size, size);
}

/**
 * Writes a layout of a known size, and throws on overflow or underflow.
 * Writes single bytes, because creating a DataView costs more.
 */
export class LayoutWriter {
  readonly #out: Uint8Array;
  #at = 0;

  /** `allocate`: pass `pooledBytes` for a layout that is soon dropped. */
  constructor(size: number, allocate?: (size: number) => Uint8Array) {
    this.#out = allocate?.(size) ?? new Uint8Array(size);
  }

  u8(value: number): this {
    const at = this.#reserveBytes(1);
    this.#out[at] = value;
    return this;
  }

  u32(value: number): this {
    assert(value >= 0 && value <= 0xffffffff, 'u32 in range');
    this.#writeUint32(value, this.#reserveBytes(4));
    return this;
  }

  /** Unsigned 64 bit from a safe integer. */
  u64(value: number): this {
    assert(Number.isSafeInteger(value) && value >= 0, 'u64 from a safe integer');
    const at = this.#reserveBytes(8);
    this.#writeUint32(Math.floor(value / 0x1_0000_0000), at);
    this.#writeUint32(value, at + 4);
    return this;
  }

  bytes(value: Bytes, size: number): this {
    if (value.length !== size) assert(false, `a field of ${size} bytes, not ${value.length}`);
    this.#out.set(value, this.#at);
    this.#at += size;
    return this;
  }

  done(): Bytes {
    assert(this.#at === this.#out.length, 'layout filled exactly');
    return this.#out;
  }

  /** Reserves the next field, which must fit, and returns its offset. */
  #reserveBytes(size: number): number {
    const at = this.#at;
    this.#at = at + size;
    assert(this.#at <= this.#out.length, 'a field within its layout');
    return at;
  }

  /** Writes the low 32 bits, big-endian. */
  #writeUint32(value: number, at: number): void {
    const out = this.#out;
    out[at] = value >>> 24;
    out[at + 1] = value >>> 16;
    out[at + 2] = value >>> 8;
    out[at + 3] = value;
  }
}

/**
 * Reads a layout whose length the caller has checked; a number beyond its end throws. A 64-bit field beyond 2^53 - 1
 * yields NaN, which every range check refuses.
 */
export class LayoutReader {
  readonly #bytes: Bytes;
  #at = 0;

  constructor(bytes: Bytes) {
    this.#bytes = bytes;
  }

  u8(): number {
    const byte = this.#bytes[this.#at];
    if (byte === undefined) throw new RangeError('layout: a field beyond the end');
    this.#at += 1;
    return byte;
  }

  u32(): number {
    return this.u8() * 0x100_0000 + ((this.u8() << 16) | (this.u8() << 8) | this.u8());
  }

  u64(): number {
    const high = this.u32();
    const low = this.u32();
    return high > 0x1fffff ? Number.NaN : high * 0x1_0000_0000 + low;
  }

  /** A view into the same memory, not a copy. */
  bytes(size: number): Bytes {
    this.#at += size;
    return this.#bytes.subarray(this.#at - size, this.#at);
  }
}
