// A disk in memory that outlives its process and fails on command. It has no clock and no randomness; the test plans
// the faults.

import type { Bytes } from '../../crypto/bytes.ts';
import { MemoryStore } from '../../lab/sim/world/memory-store.ts';
import { assert } from '../../protocol/base/assert.ts';
import { StorageError } from '../../storage/errors.ts';
import type { KeyValueStore, KvEntry, KvOp, KvRange } from '../../storage/kv.ts';

/**
 * The outcome of one write.
 * - `durable`: a normal write.
 * - `unsynced`: acknowledged, and lost at the next crash: a disk that lies.
 * - `fail`: rejected, nothing of it kept.
 * - `fail-kept`: rejected, and yet it is there after a restart: a sync that failed after the data arrived.
 */
export type WriteFate = 'durable' | 'unsynced' | 'fail' | 'fail-kept';

export interface MemoryFaults {
  /** Called at every write, numbered from 1. A promise makes the disk slow. If absent, every write is durable. */
  readonly onWrite?: (write: { readonly number: number; readonly bytes: number }) => WriteFate | Promise<WriteFate>;
  /** The maximum size of all keys and values. A write beyond it fails as on a full disk. */
  readonly capacityBytes?: number;
}

/**
 * The outcome of a write that a crash interrupts. `torn` keeps half of its operations, which no correct engine does.
 */
export type Interrupted = 'lost' | 'kept' | 'torn';

/** How many durable batches can be taken back with loseLast. */
const undoBatchesMax = 64;

type Undo = readonly { readonly key: Bytes; readonly before: Bytes | undefined }[];

/** The medium. One process at a time has it open. */
export class MemoryDisk {
  readonly faults: MemoryFaults;
  #medium = new MemoryStore();
  readonly #undo: Undo[] = [];
  /** How many of the newest entries of `#undo` were acknowledged without being durable. */
  #unsynced = 0;
  #store: OpenDisk | undefined;
  #writes = 0;

  constructor(faults: MemoryFaults = {}) {
    this.faults = faults;
  }

  get bytes(): number {
    return this.#medium.bytes;
  }

  /** Writes begun since the disk was made. */
  get writes(): number {
    return this.#writes;
  }

  /** Throws `storage-locked` while another store has it open. */
  open(): KeyValueStore {
    if (this.#store !== undefined) throw new StorageError('storage-locked', { directory: 'memory' });
    this.#store = new OpenDisk(this, () => {
      this.#store = undefined;
    });
    return this.#store;
  }

  /** Simulates a crash: the store stops, unsynced writes are lost, and the disk can be opened again. */
  crash(interrupted: Interrupted = 'lost'): void {
    const ops = this.#store?.abandon();
    this.#store = undefined;
    for (; this.#unsynced > 0; this.#unsynced--) this.#takeBack();
    if (ops === undefined || interrupted === 'lost') return;
    this.commit(interrupted === 'kept' ? ops : ops.slice(0, ops.length >> 1), true);
  }

  /** Returns a disk of its own with the same keys and values, and without faults. */
  copy(): MemoryDisk {
    const copy = new MemoryDisk();
    copy.#medium = this.#medium.copy();
    return copy;
  }

  /** Silently loses up to 64 durable batches, newest first, like a truncated or deleted write-ahead log. */
  loseLast(batches: number): void {
    for (let i = 0; i < batches && this.#undo.length > 0; i++) this.#takeBack();
  }

  /** Erases the disk. */
  wipe(): void {
    this.#medium = new MemoryStore();
    this.#undo.length = 0;
  }

  /** Flips a bit of the value under a key. Returns false if the value is missing or empty. */
  flipBit(key: Bytes, bit: number): boolean {
    const value = this.read(key);
    if (value === undefined || value.length === 0) return false;
    const at = Math.floor(bit / 8) % value.length;
    const rotten = Uint8Array.from(value);
    rotten[at] = rotten[at]! ^ (1 << (bit % 8));
    this.#set(key, rotten);
    return true;
  }

  /** One key vanishes. */
  lose(key: Bytes): void {
    this.#set(key, undefined);
  }

  /** @internal for the store */
  begin(): number {
    this.#writes += 1;
    return this.#writes;
  }

  /** @internal for the store */
  commit(ops: readonly KvOp[], durable: boolean): void {
    const undo = ops.map((op) => {
      const before = this.#set(op.key, op.type === 'put' ? op.value : undefined);
      return { key: op.key, before };
    });
    this.#undo.push(undo);
    // A sync covers all earlier writes, including those acknowledged too early.
    this.#unsynced = durable ? 0 : this.#unsynced + 1;
    if (this.#undo.length > undoBatchesMax + this.#unsynced) this.#undo.shift();
  }

  /** @internal for the store */
  read(key: Bytes): Bytes | undefined {
    return this.#medium.read(key);
  }

  /** @internal for the store */
  scan(range: KvRange): AsyncIterable<KvEntry> {
    return this.#medium.range(range);
  }

  /** @internal for the store: bytes that this batch would add, at most. */
  growth(ops: readonly KvOp[]): number {
    let bytes = 0;
    for (const op of ops) {
      const before = this.read(op.key);
      if (before !== undefined) bytes -= op.key.length + before.length;
      if (op.type === 'put') bytes += op.key.length + op.value.length;
    }
    return bytes;
  }

  #takeBack(): void {
    const undo = this.#undo.pop() ?? [];
    for (const { key, before } of undo.toReversed()) this.#set(key, before);
  }

  #set(key: Bytes, value: Bytes | undefined): Bytes | undefined {
    const before = this.read(key);
    this.#medium.set(key, value);
    return before;
  }
}

class OpenDisk implements KeyValueStore {
  readonly name = 'memory';
  readonly #disk: MemoryDisk;
  readonly #release: () => void;
  #inFlight: readonly KvOp[] | undefined;
  #closed = false;

  constructor(disk: MemoryDisk, release: () => void) {
    this.#disk = disk;
    this.#release = release;
  }

  async get(key: Bytes): Promise<Bytes | undefined> {
    this.#assertOpen();
    return this.#disk.read(key);
  }

  async getMany(keys: readonly Bytes[]): Promise<readonly (Bytes | undefined)[]> {
    this.#assertOpen();
    return keys.map((key) => this.#disk.read(key));
  }

  async write(ops: readonly KvOp[]): Promise<void> {
    this.#assertOpen();
    assert(this.#inFlight === undefined, 'one batch in flight at a time');
    if (ops.length === 0) return;
    this.#inFlight = ops;
    const { onWrite, capacityBytes } = this.#disk.faults;
    const number = this.#disk.begin();
    const bytes = ops.reduce((sum, op) => sum + op.key.length + (op.type === 'put' ? op.value.length : 0), 0);
    // Always yield before the write is durable.
    // Otherwise a caller that forgets to wait would pass here and fail on a real disk.
    const fate = await (onWrite?.({ number, bytes }) ?? 'durable');
    // A crash came first: the caller is gone, and crash() has dealt with the operations.
    if (this.#closed) throw new StorageError('storage-closed');
    this.#inFlight = undefined;
    const room = (capacityBytes ?? Number.POSITIVE_INFINITY) - this.#disk.bytes;
    if (this.#disk.growth(ops) > room) throw new StorageError('storage-write-failed', { reason: 'disk full' });
    if (fate !== 'fail') this.#disk.commit(ops, fate !== 'unsynced');
    if (fate === 'fail' || fate === 'fail-kept') {
      throw new StorageError('storage-write-failed', { reason: 'sync failed' });
    }
  }

  async *range(range: KvRange): AsyncIterable<KvEntry> {
    this.#assertOpen();
    yield* this.#disk.scan(range);
  }

  async reclaim(): Promise<void> {
    this.#assertOpen();
  }

  async sizeBytes(): Promise<number> {
    this.#assertOpen();
    return this.#disk.bytes;
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    this.#release();
  }

  /** Closes the store as in a crash, and returns the operations in flight. */
  abandon(): readonly KvOp[] | undefined {
    this.#closed = true;
    const ops = this.#inFlight;
    this.#inFlight = undefined;
    return ops;
  }

  #assertOpen(): void {
    if (this.#closed) throw new StorageError('storage-closed');
  }
}
