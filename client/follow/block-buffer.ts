// Holds the proved blocks of a stream until the consumer takes them, and sizes the stream's window, for follow.ts.
//
// The problem. A stream gets at most its window in one round trip. Credit on the wire counts blocks, but a block has
// anything from a few hundred bytes to 768 KiB. A fixed number is therefore too slow for small blocks, or takes too much
// memory for large ones.
//
// So the window is the number of blocks that would fill WINDOW_BYTES, if the next blocks are like the recent ones. It
// is at least BLOCKS_MIN, and at most `followBlocksMax`. The first window is the smallest one.
//
// The blocks may grow after the credit was granted, and credit cannot be taken back. So the buffer also counts the
// memory that it really holds. If it overflows, the stream closes the connection, and asks again when there is room.
//
// Invariant: if the caller stops at an overflow, the buffer holds at most OVERFLOW_BYTES or the smallest window,
// and the blocks of one more frame.
//
// Example: blocks of 300 bytes give a window of about 1,600. The consumer stalls, and the next blocks have 512 KiB.
// The stream closes the connection after about 64 of them, and continues later with a window of 64.

import type { FollowedBlock } from './stream-verifier.ts';

const WINDOW_BYTES = 8 << 20;
/** The distance from WINDOW_BYTES lets the blocks vary in size without the cost of a new connection. */
const OVERFLOW_BYTES = 2 * WINDOW_BYTES;
/** Large blocks get this window, so that a far source can still fill a fast link. */
const BLOCKS_MIN = 64;
/** The weight of a new block in the mean size. */
const MEAN_WEIGHT = 1 / 64;
/** Estimates of the memory of decoded objects, without the bytes that they refer to. */
const OBJECT_BYTES = { block: 3_072, signature: 256, bundle: 768, transaction: 128 } as const;

export class BlockBuffer {
  readonly #blocksMax: number;
  readonly #entries: { readonly block: FollowedBlock; readonly bytes: number }[] = [];
  /** The sum over #entries. */
  #bytes = 0;
  /** The received bytes into which the newest buffered bundles are views. */
  #newestFrame: ArrayBufferLike | null = null;
  /** The memory of a recent block. Null before the first block. */
  #meanBytes: number | null = null;

  /** @param blocksMax the largest window */
  constructor(blocksMax: number) {
    this.#blocksMax = blocksMax;
  }

  get length(): number {
    return this.#entries.length;
  }

  /** Returns how many blocks may be buffered, unproved or granted. At least twice the chain's own `window`. */
  windowBlocks(chainWindow: number): number {
    const room = this.#meanBytes === null ? 0 : Math.floor((WINDOW_BYTES - this.#bytes) / this.#meanBytes);
    const fitting = room > 0 ? this.length + room : 0;
    return Math.max(2 * chainWindow, Math.min(this.#blocksMax, Math.max(BLOCKS_MIN, fitting)));
  }

  /** True if the buffer must get no further frame. */
  hasOverflowed(chainWindow: number): boolean {
    return this.#bytes > OVERFLOW_BYTES && this.length >= this.windowBlocks(chainWindow);
  }

  /** Counts a proved block in the mean size. Call it for every block, also if a consumer takes the block at once. */
  recordSize(block: FollowedBlock): void {
    const bytes = objectBytesOf(block) + (block.bundles === null ? 0 : block.header.payloadBytes);
    const mean = this.#meanBytes ?? bytes;
    this.#meanBytes = mean + MEAN_WEIGHT * (bytes - mean);
  }

  push(block: FollowedBlock): void {
    // A bundle keeps its whole frame in memory, and a source can pad a frame. The frame's first block pays for it.
    const frame = block.bundles?.[0]?.payload.buffer ?? this.#newestFrame;
    const frameBytes = frame === null || frame === this.#newestFrame ? 0 : frame.byteLength;
    this.#newestFrame = frame;

    const bytes = objectBytesOf(block) + frameBytes;
    this.#entries.push({ block, bytes });
    this.#bytes += bytes;
  }

  /** Removes and returns the oldest block. Undefined if the buffer is empty. */
  shift(): FollowedBlock | undefined {
    const entry = this.#entries.shift();
    this.#bytes -= entry?.bytes ?? 0;
    if (this.length === 0) this.#newestFrame = null;
    return entry?.block;
  }

  clear(): void {
    while (this.shift() !== undefined);
  }
}

function objectBytesOf({ header, bundles, certificate }: FollowedBlock): number {
  const signatureBytes = (certificate?.signatures.length ?? 0) * OBJECT_BYTES.signature;
  const bodyBytes =
    bundles === null ? 0 : bundles.length * OBJECT_BYTES.bundle + header.transactionCount * OBJECT_BYTES.transaction;
  return OBJECT_BYTES.block + signatureBytes + bodyBytes;
}
