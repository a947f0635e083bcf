// The two sets of blocks that the log keeps in memory, each with a limit in bytes.
//
// `RecentBlocks` caches the newest decided blocks, so that followers at the head never touch the disk. `PendingBlocks`
// lists every block that is written and not yet decided, so that apply.ts can decide one without a read. Above its
// limit it drops only bodies, never an entry. The disk has all of these blocks too.

import { type Bytes, equalBytes, toHex } from '../crypto/bytes.ts';
import type { Hash } from '../protocol/base/types.ts';
import type { StoredBlock } from '../protocol/chain/log-records.ts';
import { bodyHashIn, type HeaderRecord } from './layout.ts';

/** The newest decided blocks, up to a number of bytes. */
export class RecentBlocks {
  readonly #bytesMax: number;
  readonly #blocks = new Map<number, StoredBlock>();
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get(height: number): StoredBlock | undefined {
    return this.#blocks.get(height);
  }

  /**
   * Blocks arrive by rising height, so the first in the map is the oldest.
   * A block known already is replaced in its place.
   */
  set(block: StoredBlock): void {
    const replaced = this.#blocks.get(block.height);
    if (replaced !== undefined) this.#bytes -= sizeOf(replaced);
    this.#blocks.set(block.height, block);
    this.#bytes += sizeOf(block);

    for (const [height, oldest] of this.#blocks) {
      if (this.#bytes <= this.#bytesMax) break;
      this.#blocks.delete(height);
      this.#bytes -= sizeOf(oldest);
    }
  }
}

export interface PendingBlock extends HeaderRecord {
  readonly hash: Hash;
  /** Null if the body is only on disk, because the memory budget was used up. */
  readonly body: Bytes | null;
}

/** Blocks that are written and not decided, by height and hash. */
export class PendingBlocks {
  readonly #bytesMax: number;
  readonly #heights = new Map<number, Map<string, PendingBlock>>();
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get(height: number, hash: Bytes): PendingBlock | undefined {
    return this.#heights.get(height)?.get(toHex(hash));
  }

  /** A block of this height that has this body. */
  findByBodyHash(height: number, bodyHash: Hash): PendingBlock | undefined {
    const siblings = this.#heights.get(height)?.values() ?? [];
    return [...siblings].find(({ header }) => equalBytes(bodyHashIn(header), bodyHash));
  }

  add(height: number, { hash, header, body, bodyBytes, bodyCrc }: PendingBlock): void {
    let blocks = this.#heights.get(height);
    if (blocks === undefined) {
      blocks = new Map();
      this.#heights.set(height, blocks);
    }

    const keepsBody = body !== null && this.#bytes + body.length <= this.#bytesMax;
    if (keepsBody) this.#bytes += body.length;
    blocks.set(toHex(hash), {
      hash,
      header: copyIfSmallSlice(header),
      body: keepsBody ? copyIfSmallSlice(body) : null,
      bodyBytes,
      bodyCrc,
    });
  }

  heights(): readonly number[] {
    return [...this.#heights.keys()];
  }

  /** Forgets the blocks of a height and returns them. */
  removeHeight(height: number): readonly PendingBlock[] {
    const blocks = [...(this.#heights.get(height)?.values() ?? [])];
    this.#heights.delete(height);
    for (const block of blocks) this.#bytes -= block.body?.length ?? 0;
    return blocks;
  }
}

/** Copies the bytes if they keep more than twice their size alive. Received data is often a small slice of a frame. */
function copyIfSmallSlice(bytes: Bytes): Bytes {
  return bytes.buffer.byteLength > 2 * bytes.length + 64 ? Uint8Array.from(bytes) : bytes;
}

/** An estimate of the memory that a block's objects take besides its bytes. */
const BLOCK_OVERHEAD_BYTES = 100;

function sizeOf(block: StoredBlock): number {
  return block.bytes.header.length + block.bytes.body.length + (block.certificate?.length ?? 0) + BLOCK_OVERHEAD_BYTES;
}
