// A synchronous model of one replica's log (LOG-7, LOG-10). The real log (storage/) returns promises, which virtual
// time cannot await. The model takes the same records, keeps them in maps, and answers the same reads.
//
// Everything in this class is durable, except the retention pins, which each process sets anew. replica.ts calls
// `write` only when a write completes, so a crash leaves the records of completed writes. `recover` returns what a new
// process would find. `copy` and `become` serve the faults that lose or roll back a disk.
//
// The model deletes as early as the rules allow, so a core that needs deleted data fails here.
// lab/sim/trials/real-log.ts checks that the real log gives the same answers.

import { type Bytes, equalBytes } from '../../../crypto/bytes.ts';
import type { ServedLog } from '../../../daemon/loop/fetch-server.ts';
import { assert } from '../../../protocol/base/assert.ts';
import { asHash, asHeight, type Hash, type Height, type View } from '../../../protocol/base/types.ts';
import {
  type Gap,
  gapsWithout,
  lowestContiguousHeight,
  nextStoredHeight,
  withGap,
} from '../../../protocol/chain/gaps.ts';
import type {
  BlockBytes,
  LogPosition,
  LogRecord,
  RecoveredLog,
  StoredBlock,
} from '../../../protocol/chain/log-records.ts';
import { STATE_CHUNKS } from '../../../protocol/engine/chain-state.ts';
import type { EpochDocument } from '../../../protocol/epoch/document.ts';
import { type PinOwner, RetentionPins } from '../../../storage/retention-pins.ts';

interface StoredCheckpoint {
  readonly content: Bytes;
  readonly certificate: Bytes | null;
  /** The header at this height; the block itself may be deleted. */
  readonly header: Bytes;
}

interface Sibling {
  readonly hash: Hash;
  readonly bytes: BlockBytes;
}

function refill<Value>(
  map: Map<number, Value>,
  from: ReadonlyMap<number, Value>,
  copyOf = (value: Value): Value => value,
): void {
  map.clear();
  for (const [key, value] of from) map.set(key, copyOf(value));
}

const NO_BYTES = new Uint8Array(0);
const NO_HASH = new Uint8Array(32);

export class SimDisk {
  /** By height. Competing blocks are all kept until one is decided. */
  readonly #blocks = new Map<number, readonly Sibling[]>();
  readonly accepted = new Map<number, { readonly hash: Hash; readonly view: View }>();
  readonly decided = new Map<number, { readonly hash: Hash; readonly certificate: Bytes | null }>();
  /** The heights of all decided blocks that were written, deleted ones too. */
  readonly everDecided: number[] = [];
  /** The blocks that retention has deleted, oldest first, for checks/stored-logs.ts. Null keeps none. */
  archive: StoredBlock[] | null = null;
  /** Versions by rising height. */
  readonly chunks = new Map<number, { readonly height: number; readonly bytes: Bytes }[]>();
  readonly checkpoints = new Map<number, StoredCheckpoint>();
  hardState: Bytes | null = null;
  /** [LOG-10] The heights that checkpoints from peers have skipped. The simulator never fills them. */
  gaps: readonly Gap[] = [];
  /** Blocks below head - retain are forgotten once a stable checkpoint lies above them. */
  retain = Number.POSITIVE_INFINITY;
  /** Batches written; the position that the guard remembers. */
  writes = 0;
  /** [LOG-3] Writes below this one may be forgotten. A guard that depends on one of them cannot start. */
  floor = 0;
  /** The latest epoch in the epochs file, which lies beside the log. Null if there is no file. */
  latestEpoch: EpochDocument | null = null;
  /** [LOG-20] The retention pins. They are not durable: each process begins with new ones, on its own clock. */
  pins = new RetentionPins(() => 0);
  /** The lowest checkpoint that was pinned at the last write. */
  pinnedFrom = Number.POSITIVE_INFINITY;
  #head = asHeight(0);
  /** Retention has deleted everything below this height. */
  #trimmed = 1;
  /** The newest two stable checkpoints. Only their state is complete. */
  #stable = 0;
  #previousStable = 0;

  /** Returns an independent copy, without the `retain` setting. */
  copy(): SimDisk {
    const copy = new SimDisk();
    copy.archive = this.archive && [];
    copy.become(this);
    return copy;
  }

  /** Replaces this disk's content with a copy of the other's. */
  become(other: SimDisk): void {
    // Only the lists of versions are changed in place, so only they need a deep copy.
    refill(this.#blocks, other.#blocks);
    refill(this.accepted, other.accepted);
    refill(this.decided, other.decided);
    this.everDecided.splice(0, Infinity, ...other.everDecided);
    this.archive &&= [...(other.archive ?? [])];
    refill(this.chunks, other.chunks, (versions) => [...versions]);
    refill(this.checkpoints, other.checkpoints);
    this.hardState = other.hardState;
    this.gaps = other.gaps;
    this.#trimmed = other.#trimmed;
    this.writes = other.writes;
    this.floor = other.floor;
    this.pinnedFrom = other.pinnedFrom;
    this.latestEpoch = other.latestEpoch;
    this.#head = other.#head;
    this.#stable = other.#stable;
    this.#previousStable = other.#previousStable;
  }

  get head(): Height {
    return this.#head;
  }

  /** The lowest decided height that is still here. */
  get lowest(): Height {
    return nextStoredHeight({ lowest: this.#trimmed, gaps: this.gaps }, 1);
  }

  get stable(): number {
    return this.#stable;
  }

  /** Blocks held, decided or not. */
  get blockCount(): number {
    let count = 0;
    for (const siblings of this.#blocks.values()) count += siblings.length;
    return count;
  }

  get position(): LogPosition {
    return { sequence: this.writes, hash: NO_HASH };
  }

  moveFloor({ sequence }: LogPosition): void {
    assert(sequence <= this.writes, 'the floor is durable, so it is not above the log');
    this.floor = sequence;
  }

  /** Returns why a guard with this floor cannot start on this log, or null if it can. */
  lacks({ sequence }: LogPosition): string | null {
    if (this.writes < sequence) return `ends at write ${this.writes}, but its signatures depend on write ${sequence}`;
    const isGivenUp = sequence > 0 && sequence < this.floor;
    return isGivenUp ? `dropped everything below write ${this.floor}, and its guard looks for ${sequence}` : null;
  }

  /** Applies one synced write, as a whole. */
  write(records: readonly LogRecord[]): void {
    this.writes += 1;
    for (const record of records) this.#apply(record);
    this.#trim();
  }

  #apply(record: LogRecord): void {
    switch (record.type) {
      case 'block': {
        const { height, hash, bytes } = record;
        const others = (this.#blocks.get(height) ?? []).filter((sibling) => !equalBytes(sibling.hash, hash));
        this.#blocks.set(height, [...others, { hash, bytes }]);
        return;
      }
      case 'accepted':
        this.accepted.set(record.height, record);
        return;
      case 'hard-state':
        this.hardState = record.bytes;
        return;
      case 'decided': {
        const bytes = this.block(record.height, record.hash);
        assert(bytes !== undefined, 'a decided block is in the log');
        this.decided.set(record.height, record);
        this.everDecided.push(record.height);
        this.#head = asHeight(Math.max(this.#head, record.height));
        this.#blocks.set(record.height, [{ hash: record.hash, bytes }]);
        this.accepted.delete(record.height);
        return;
      }
      case 'forget-accepted':
        for (const height of [...this.accepted.keys()]) if (height <= record.height) this.accepted.delete(height);
        for (const height of [...this.#blocks.keys()])
          if (height > this.#head && height <= record.height) this.#blocks.delete(height);
        return;
      case 'state-chunk': {
        const versions = this.chunks.get(record.chunk) ?? [];
        versions.push(record);
        this.chunks.set(record.chunk, versions);
        return;
      }
      case 'checkpoint': {
        // A stable checkpoint stays so, also when a recovery begins the next epoch at its height (REC-24).
        const certificate = record.certificate ?? this.checkpoints.get(record.height)?.certificate ?? null;
        this.checkpoints.set(record.height, { ...record, certificate, header: this.headerAt(record.height) });
        if (certificate !== null) this.#becameStable(record.height);
        return;
      }
      case 'reset-to-checkpoint':
        assert(record.height > this.#head, 'a checkpoint from peers lies above the head');
        this.#apply({ type: 'forget-accepted', height: record.height });
        this.checkpoints.set(record.height, record);
        this.gaps = withGap(this.gaps, { from: this.#head + 1, to: record.height });
        this.#head = record.height;
        // LOG-10: the chunks of the new state were written before.
        for (const [chunk, versions] of this.chunks)
          this.chunks.set(
            chunk,
            versions.filter((version) => version.height >= record.height),
          );
        this.#becameStable(record.height);
        return;
      case 'log-tree':
        // The simulator never asks the model for a block's inclusion proof.
        return;
    }
  }

  /** Deletes the data that the last two stable checkpoints do not need. */
  #becameStable(height: number): void {
    if (height <= this.#stable) return;
    this.#previousStable = this.#stable;
    this.#stable = height;
    const pinned = this.pins.expireAndListHeights(this.#head);
    for (const [chunk, versions] of this.chunks) {
      const [first, ...needed] = [this.#previousStable, ...pinned].map((at) =>
        versions.findLastIndex((version) => version.height <= at),
      );
      if (first! > 0)
        this.chunks.set(
          chunk,
          versions.filter((_, i) => i >= first! || needed.includes(i)),
        ); // the list is not empty
    }
    for (const at of [...this.checkpoints.keys()]) if (!this.#keepsStateAt(at)) this.checkpoints.delete(at);
  }

  /** The state of an old checkpoint is gone as soon as its retention pin has moved or ended. */
  #keepsStateAt(height: number): boolean {
    return height >= this.#previousStable || this.pins.expireAndListHeights(this.#head).includes(height);
  }

  pin(owner: PinOwner, height: Height): void {
    this.pins.set(owner, height, { head: this.#head, stable: this.#stable, previousStable: this.#previousStable });
  }

  /** [LOG-8] Deletes at once all blocks that neither the retention, the stable checkpoint nor a retention pin keeps. */
  #trim(): void {
    this.pinnedFrom = Math.min(...this.pins.expireAndListHeights(this.#head));
    const below = Math.min(this.#stable, this.#head - this.retain + 1, this.pinnedFrom);
    for (; this.#trimmed < below; this.#trimmed++) {
      if (this.decided.has(this.#trimmed)) this.archive?.push(this.#storedAt(this.#trimmed));
      this.decided.delete(this.#trimmed);
      this.#blocks.delete(this.#trimmed);
    }
    this.gaps = gapsWithout(this.gaps, { from: 0, to: below - 1 });
  }

  /** Returns the archived and the kept decided blocks, by rising height. */
  storedBlocks(): StoredBlock[] {
    const kept = [...this.decided.keys()].sort((a, b) => a - b).map((height) => this.#storedAt(height));
    return [...(this.archive ?? []), ...kept];
  }

  /** The height must be decided, and not deleted. */
  #storedAt(height: number): StoredBlock {
    const { hash, certificate } = this.decided.get(height)!;
    return { height: asHeight(height), hash, certificate, bytes: this.block(height, hash)! };
  }

  block(height: number, hash: Hash): BlockBytes | undefined {
    return this.#blocks.get(height)?.find((sibling) => equalBytes(sibling.hash, hash))?.bytes;
  }

  // ---- reads for catch-up (daemon/loop/fetch-server.ts)
  // --------------------------------------------------------------------------

  readBlock(height: Height, hash: Hash): BlockBytes | undefined {
    return this.block(height, hash);
  }

  /** Consecutive blocks. With `toCertificate` they end with one that has a certificate, if there is any. */
  readDecidedRange({ from, to, bytesMax, headersOnly, toCertificate }: Parameters<ServedLog['readDecidedRange']>[0]): {
    readonly blocks: readonly StoredBlock[];
  } {
    if (from <= this.#head - this.retain) this.pins.renewBelow(from);
    const blocks: StoredBlock[] = [];
    let size = 0;
    for (let at: number = from; at <= to; at++) {
      const decided = this.decided.get(at);
      const found = decided && this.block(at, decided.hash);
      if (decided === undefined || found === undefined) break;
      const bytes = headersOnly === true ? { header: found.header, body: NO_BYTES } : found;
      size += bytes.header.length + bytes.body.length + (decided.certificate?.length ?? 0);
      if (size > bytesMax && blocks.length > 0) break;
      blocks.push({ height: asHeight(at), hash: decided.hash, certificate: decided.certificate, bytes });
    }
    const last = blocks.findLastIndex(({ certificate }) => certificate !== null);
    return { blocks: toCertificate === true && last >= 0 ? blocks.slice(0, last + 1) : blocks };
  }

  readCheckpoint(height = asHeight(this.#stable)): ReturnType<ServedLog['readCheckpoint']> {
    const stored = this.checkpoints.get(height);
    if (stored === undefined || !this.#keepsStateAt(height)) return undefined;
    const header = this.headerAt(height);
    return {
      height,
      content: stored.content,
      certificate: stored.certificate,
      header: header.length === 0 ? null : header,
    };
  }

  readStateChunk(height: Height, chunk: number): Bytes {
    return this.chunkAt(height, chunk);
  }

  /** A chunk that was never written is empty. */
  chunkAt(height: number, chunk: number): Bytes {
    return this.chunks.get(chunk)?.findLast((version) => version.height <= height)?.bytes ?? NO_BYTES;
  }

  /** The header bytes of the block at a checkpoint's height. */
  headerAt(height: number): Bytes {
    const own = this.checkpoints.get(height)?.header;
    const decided = this.decided.get(height);
    return own ?? this.block(height, decided?.hash ?? asHash(NO_HASH))?.header ?? NO_BYTES;
  }

  /**
   * Returns what a new process finds in this log: the last checkpoint, and the decided and accepted blocks above it.
   */
  recover(): RecoveredLog {
    const usable = [...this.checkpoints.keys()].filter((height) => height <= this.#head).sort((a, b) => b - a)[0];
    const from = usable ?? 0;
    const stored = usable === undefined ? undefined : this.checkpoints.get(usable);
    const stable = this.checkpoints.get(this.#stable);
    const chunks = new Map<number, Bytes>();
    for (let chunk = 0; chunk < STATE_CHUNKS; chunk++) {
      const bytes = this.chunkAt(from, chunk);
      if (bytes.length > 0) chunks.set(chunk, bytes);
    }
    const rising = <Value>(map: ReadonlyMap<number, Value>, above: number): [number, Value][] =>
      [...map].filter(([height]) => height > above).sort(([a], [b]) => a - b);
    return {
      position: this.position,
      hardState: this.hardState,
      checkpoint:
        stored === undefined
          ? null
          : {
              height: asHeight(from),
              content: stored.content,
              certificate: stored.certificate,
              header: this.headerAt(from),
              chunks,
            },
      stable:
        stable === undefined
          ? null
          : { height: asHeight(this.#stable), content: stable.content, certificate: stable.certificate },
      decided: rising(this.decided, from).map(([height, { hash, certificate }]) => ({
        height: asHeight(height),
        hash,
        certificate,
        bytes: this.block(height, hash)!, // written before it was decided
      })),
      accepted: rising(this.accepted, this.#head).map(([height, { hash, view }]) => ({
        height: asHeight(height),
        hash,
        view,
        bytes: this.block(height, hash)!, // written before it was accepted
      })),
      lowest: lowestContiguousHeight(this),
    };
  }
}
