// Reads and writes the MessagePack subset directly, for the hot paths: the frame, the vote, the bundle and the body of
// a block. It is up to four times faster than the library there, so measure before you change it.
//
// The reader must accept exactly the integers, arrays and byte strings that the scan of base/msgpack.ts accepts, or one
// value would have two encodings (WIRE-6). A property test compares the two. The writer always uses the shortest form.

import type { Bytes } from '../../crypto/bytes.ts';
import { encodeUtf8 } from '../../crypto/utf8.ts';
import { assert } from '../base/assert.ts';

/** After a failure every later read fails too, so the caller checks once, at the end. */
export class Cursor {
  readonly #bytes: Bytes;
  #at = 0;
  #failed = false;

  constructor(bytes: Bytes) {
    this.#bytes = bytes;
  }

  /** Reads a canonical integer. Returns -1 on failure. */
  readUint(): number {
    const tag = this.#bytes[this.#at];
    if (tag !== undefined && tag < 0x80) {
      this.#at += 1;
      return tag;
    }
    switch (tag) {
      case 0xcc:
        return this.#readNumber(1, 0x80);
      case 0xcd:
        return this.#readNumber(2, 0x100);
      case 0xce:
        return this.#readNumber(4, 0x1_0000);
      case 0xcf:
        return this.#readNumber(8, 0x1_0000_0000);
      default:
        return this.#fail();
    }
  }

  /**
   * Reads a canonical array header and returns its count, which never exceeds the remaining bytes.
   * Returns -1 on failure.
   */
  readArrayLength(): number {
    const tag = this.#bytes[this.#at];
    let count = -1;
    if (tag !== undefined && tag >= 0x90 && tag <= 0x9f) {
      this.#at += 1;
      count = tag & 0x0f;
    } else if (tag === 0xdc) count = this.#readNumber(2, 0x10);
    else if (tag === 0xdd) count = this.#readNumber(4, 0x1_0000);
    return count < 0 || count > this.#bytes.length - this.#at ? this.#fail() : count;
  }

  /** Reads a canonical bin, as a view. Returns undefined on failure. */
  readBytes(): Bytes | undefined {
    const tag = this.#bytes[this.#at];
    let length = -1;
    if (tag === 0xc4) length = this.#readNumber(1, 0);
    else if (tag === 0xc5) length = this.#readNumber(2, 0x100);
    else if (tag === 0xc6) length = this.#readNumber(4, 0x1_0000);
    if (length < 0 || length > this.#bytes.length - this.#at) {
      this.#fail();
      return undefined;
    }

    const start = this.#at;
    this.#at += length;
    return this.#bytes.subarray(start, this.#at);
  }

  /** True if all bytes were read without a failure. */
  isFullyRead(): boolean {
    return !this.#failed && this.#at === this.#bytes.length;
  }

  /** Reads a number of `width` bytes after the tag. Returns -1 if it is truncated, below `least` or above 2^53 - 1. */
  #readNumber(width: number, least: number): number {
    const start = this.#at + 1;
    const end = start + width;
    if (this.#failed || end > this.#bytes.length) return this.#fail();

    let number = 0;
    for (let i = start; i < end; i++) number = number * 256 + this.#bytes[i]!;
    if (number < least || number > Number.MAX_SAFE_INTEGER) return this.#fail();

    this.#at = end;
    return number;
  }

  #fail(): -1 {
    this.#failed = true;
    // Skip to the end, so that no later read succeeds by chance.
    this.#at = this.#bytes.length;
    return -1;
  }
}

/** Bytes of an integer in its canonical form. */
export function encodedUintSize(value: number): number {
  if (value < 0x80) return 1;
  if (value < 0x100) return 2;
  if (value < 0x1_0000) return 3;
  if (value < 0x1_0000_0000) return 5;
  return 9;
}

/** Bytes of a bin of this length, header included. */
export function encodedBinSize(length: number): number {
  if (length < 0x100) return 2 + length;
  if (length < 0x1_0000) return 3 + length;
  return 5 + length;
}

/** Bytes of an array's header. */
export function arrayHeaderSize(count: number): number {
  if (count < 0x10) return 1;
  if (count < 0x1_0000) return 3;
  return 5;
}

/**
 * Writes into memory of a size that the caller has computed with the three functions above;
 * a wrong size is a bug and throws.
 */
export class Writer {
  protected out: Uint8Array;
  protected at = 0;

  constructor(size: number) {
    this.out = new Uint8Array(size);
  }

  uint(value: number): this {
    assert(Number.isSafeInteger(value) && value >= 0, 'an integer of the wire');
    if (value < 0x80) this.tag(value);
    else if (value < 0x100) this.writeTagged(0xcc, 1, value);
    else if (value < 0x1_0000) this.writeTagged(0xcd, 2, value);
    else if (value < 0x1_0000_0000) this.writeTagged(0xce, 4, value);
    else this.writeTagged(0xcf, 8, value);
    return this;
  }

  array(count: number): this {
    if (count < 0x10) this.tag(0x90 | count);
    else if (count < 0x1_0000) this.writeTagged(0xdc, 2, count);
    else this.writeTagged(0xdd, 4, count);
    return this;
  }

  bin(bytes: Bytes): this {
    return this.binHeader(bytes.length).raw(bytes);
  }

  /** Writes the header of a bin. The caller writes its bytes next. */
  binHeader(length: number): this {
    if (length < 0x100) this.writeTagged(0xc4, 1, length);
    else if (length < 0x1_0000) this.writeTagged(0xc5, 2, length);
    else this.writeTagged(0xc6, 4, length);
    return this;
  }

  /** Writes bytes that are already encoded. */
  raw(bytes: Bytes): this {
    this.ensureCapacity(bytes.length);
    this.out.set(bytes, this.at);
    this.at += bytes.length;
    return this;
  }

  done(): Bytes {
    assert(this.at === this.out.length, 'the size was computed right');
    return this.out;
  }

  /** Writes a single MessagePack tag byte. */
  tag(tag: number): this {
    this.ensureCapacity(1);
    this.out[this.at] = tag;
    this.at += 1;
    return this;
  }

  protected writeTagged(tag: number, width: number, value: number): void {
    this.ensureCapacity(1 + width);
    this.tag(tag);
    let rest = value;
    for (let i = width - 1; i >= 0; i--) {
      this.out[this.at + i] = rest % 256;
      rest = Math.floor(rest / 256);
    }
    this.at += width;
  }

  /** Called before each write, so that a subclass can make room. */
  protected ensureCapacity(_bytes: number): void {}
}

const GROWING_BYTES = 4096;
const GROWING_BYTES_KEPT = 1 << 18;

/** A Writer whose buffer grows, for output of unknown size. */
export class GrowingWriter extends Writer {
  constructor() {
    super(GROWING_BYTES);
  }

  /** Resets the writer. Reuses the buffer unless it has grown large. */
  reset(): this {
    if (this.out.length > GROWING_BYTES_KEPT) this.out = new Uint8Array(GROWING_BYTES);
    this.at = 0;
    return this;
  }

  str(text: string): this {
    const bytes = encodeUtf8(text);
    const { length } = bytes;
    if (length < 0x20) this.tag(0xa0 | length);
    else if (length < 0x100) this.writeTagged(0xd9, 1, length);
    else if (length < 0x1_0000) this.writeTagged(0xda, 2, length);
    else this.writeTagged(0xdb, 4, length);
    return this.raw(bytes);
  }

  override done(): Bytes {
    return this.out.slice(0, this.at);
  }

  protected override ensureCapacity(bytes: number): void {
    if (this.at + bytes <= this.out.length) return;
    const larger = new Uint8Array(Math.max(2 * this.out.length, this.at + bytes));
    larger.set(this.out.subarray(0, this.at));
    this.out = larger;
  }
}
