// Caches the last decided blocks and their frames for all streams (follow-source.ts). So one more follower at the head
// costs no read of the log and no encoding.
//
// The cached heights are always consecutive, so a height is found by subtraction. If the replica skips heights by a
// state transfer, the cache starts again. A miss is no error: the caller then reads the log.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Height } from '../../protocol/base/types.ts';
import { HEADER_BYTES } from '../../protocol/chain/block.ts';
import type { Decided } from '../../protocol/core.ts';
import { certificateBytesMax, encodedBodySize } from '../../protocol/wire/codec.ts';

/** Frames kept; followers at the head ask for the same one or two. */
const framesMax = 8;
/** An upper bound of the encoding around a block's header, body and certificate. */
const PREFIX_BYTES = 8;

export interface RangeWanted {
  readonly from: Height;
  /** Included. */
  readonly to: Height;
  readonly bytesMax: number;
  readonly blocksMax: number;
}

interface CachedBlock {
  readonly decided: Decided;
  /** An upper bound of the block's size in a frame. */
  readonly bytes: number;
}

export class FrameCache {
  readonly #blocksMax: number;
  readonly #bytesMax: number;
  /** Rising heights without a gap; the oldest is dropped first. */
  #blocks: CachedBlock[] = [];
  #bytes = 0;
  readonly #frames = new Map<string, Bytes>();

  constructor(options: { readonly blocksMax: number; readonly bytesMax: number }) {
    this.#blocksMax = options.blocksMax;
    this.#bytesMax = options.bytesMax;
  }

  push(blocks: readonly Decided[]): void {
    for (const decided of blocks) {
      const last = this.#blocks.at(-1);
      // A replica that took a checkpoint from its peers goes on above a gap.
      if (last !== undefined && decided.block.header.height !== last.decided.block.header.height + 1) this.#clear();

      const bytes = encodedSizeMax(decided);
      this.#blocks.push({ decided, bytes });
      this.#bytes += bytes;
    }

    let drop = 0;
    while (
      this.#blocks.length - drop > this.#blocksMax ||
      (this.#bytes > this.#bytesMax && drop < this.#blocks.length)
    ) {
      this.#bytes -= this.#blocks[drop]!.bytes;
      drop += 1;
    }
    if (drop > 0) this.#blocks = this.#blocks.slice(drop);
  }

  /** Returns the first wanted blocks, at least one. Undefined if `from` is not cached: read the log then. */
  getRange({ from, to, bytesMax, blocksMax }: RangeWanted): readonly Decided[] | undefined {
    const first = this.#blocks[0]?.decided.block.header.height;
    if (first === undefined || from < first || from >= first + this.#blocks.length) return undefined;

    const out: Decided[] = [];
    let bytes = 0;
    for (let i = from - first; i < this.#blocks.length && out.length < blocksMax; i++) {
      const { decided, bytes: size } = this.#blocks[i]!;
      if (decided.block.header.height > to) break;
      bytes += size;
      if (out.length > 0 && bytes > bytesMax) break;
      out.push(decided);
    }
    return out;
  }

  getOrBuildFrame(key: string, buildFrame: () => Bytes): Bytes {
    const cached = this.#frames.get(key);
    if (cached !== undefined) return cached;

    const made = buildFrame();
    this.#frames.set(key, made);
    for (const oldest of this.#frames.keys()) {
      if (this.#frames.size <= framesMax) break;
      this.#frames.delete(oldest);
    }
    return made;
  }

  /** Forgets the cached frames, because their key may have been replaced. */
  dropFrames(): void {
    this.#frames.clear();
  }

  #clear(): void {
    this.#blocks = [];
    this.#bytes = 0;
    this.#frames.clear();
  }
}

function encodedSizeMax({ block, certificate }: Decided): number {
  return (
    HEADER_BYTES +
    PREFIX_BYTES +
    encodedBodySize(block.bundles) +
    (certificate === null ? 1 : certificateBytesMax(certificate.signatures.length))
  );
}
