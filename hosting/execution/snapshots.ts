// Snapshots of the application's state: how a node offers them, and how a reader gets and restores their chunks.
// The readers are other nodes (state-sync.ts), a backup, and the node's own fallback.
//
// Anybody may ask for a snapshot, so `SnapshotOffers` bounds what readers can cost:
//   - The node rests between two snapshots, for a multiple of the time that the last one took.
//   - A snapshot is kept while it is read, and so are the blocks above it. A reader may pause for two minutes.
//     In all, a peer gets ten minutes, and 16 seconds more for each chunk.
//   - If three snapshots are being read, the newest gives way after its ten minutes. So slow readers cannot keep
//     others from a recent snapshot.
//
// A reader can continue at another source only if both have a snapshot of the same height. The reader asks all
// nodes at once, and on a busy chain each of them waits for the next round height.

import { z } from 'zod';
import { type Bytes, concat, equalBytes } from '../../crypto/bytes.ts';
import type { AskApp } from '../../daemon/remote/node-connection.ts';
import { APP_PART_BYTES } from '../../protocol/wire/client-messages.ts';
import type { Snapshot } from '../contract/application.ts';
import type { AppProcess, ChargeTime } from '../process/app-process.ts';
import type { AppHost, Slot, StartOptions } from '../process/host.ts';

const CHUNKS_MAX = 1 << 20;
export const offerSchema = z.object({ height: z.int().min(1), chunks: z.int().min(0).max(CHUNKS_MAX) });
export type SnapshotOffer = z.output<typeof offerSchema>;

/** The pause between two snapshots, as a multiple of the time that the last one took. */
const COOLDOWN_FACTOR = 20;
const COPY_COOLDOWN_FACTOR = 4;
const KEPT_MAX = 3;
const KEPT_MS = { base: 600_000, perChunk: 16_000 };
/** A reader is gone after this silence. A peer may restart meanwhile. */
const SILENCE_MS = { peer: 120_000, backup: 10_000, fallback: 10_000 };
const ROUND = { blocks: 32, waitMsMax: 1_000 };
/** A peer's question for a chunk that is still being written holds up that peer's other questions. */
const PEER_WAIT_MS_MAX = 2_000;

type Reader = keyof typeof SILENCE_MS;

interface RetainedSnapshot {
  readonly snapshot: Snapshot;
  readonly takenAt: number;
  /** The time at which each kind of reader counts as gone. */
  readonly until: Record<Reader, number>;
}

/** The snapshots of one process. */
export class SnapshotOffers {
  readonly app: AppProcess;
  /** The newest first. */
  #retained: RetainedSnapshot[] = [];
  #cooldownUntil = 0;
  /** True while the newest snapshot is still being written. */
  #isCopying = false;

  constructor(app: AppProcess) {
    this.app = app;
  }

  /** The height of the lowest snapshot that a peer is reading. */
  get lowestRead(): number | undefined {
    return this.#retained.findLast(({ until }) => performance.now() < until.peer)?.snapshot.height;
  }

  /**
   * Returns the snapshot of this height, or else a higher one, and takes one if necessary.
   * [APP-8] If a new one is not allowed yet, returns the newest one, or null. So a slow snapshot outlasts its question.
   */
  async findOrTakeSnapshot(height: number, reader: Reader, chargeTime?: ChargeTime): Promise<SnapshotOffer | null> {
    if ((this.#retained[0]?.snapshot.height ?? -1) < height) {
      if (this.app.position.height < height) return null;
      if (this.#tryEvictForNewSnapshot(reader)) await this.#takeSnapshot(reader, chargeTime);
      else if (reader === 'backup') return null;
    }

    const retained = this.#snapshotAt(height) ?? this.#retained[0];
    if (retained === undefined) return null;
    renewReaderLease(retained, reader);
    return { height: retained.snapshot.height, chunks: retained.snapshot.chunks };
  }

  #snapshotAt(height: number): RetainedSnapshot | undefined {
    return this.#retained.find(({ snapshot }) => snapshot.height === height);
  }

  /** Forgets the snapshots that nobody needs. Returns false if no new one is allowed now. A backup needs no rest. */
  #tryEvictForNewSnapshot(reader: Reader): boolean {
    const now = performance.now();
    const read = this.#retained.filter(({ until }) => now < Math.max(...Object.values(until)));
    const isProtectedFromEviction = ({ takenAt, until }: RetainedSnapshot) =>
      now < Math.max(until.backup, until.fallback, Math.min(until.peer, takenAt + KEPT_MS.base));
    const isCrowded = read.slice(0, 1 - KEPT_MAX).some(isProtectedFromEviction);

    if (this.#cooldownUntil === Number.POSITIVE_INFINITY) return false;
    if (reader !== 'backup' && (isCrowded || this.#isCopying || now < this.#cooldownUntil)) return false;
    this.#retained = read.slice(reader === 'backup' ? -KEPT_MAX : 1 - KEPT_MAX);
    return true;
  }

  async #takeSnapshot(reader: Reader, chargeTime?: ChargeTime): Promise<void> {
    const { app } = this;
    const heights = this.#retained.map(({ snapshot }) => snapshot.height);
    this.#cooldownUntil = Number.POSITIVE_INFINITY;

    let takenAt = 0;
    const snapshot = await new Promise<Snapshot>((resolve) => {
      const takeSnapshotNow = () => {
        clearTimeout(timer);
        app.afterBlock = undefined;
        takenAt = performance.now();
        resolve(app.takeSnapshot(heights, chargeTime));
      };
      const timer = setTimeout(takeSnapshotNow, ROUND.waitMsMax);
      if (reader === 'peer') app.afterBlock = (height) => height % ROUND.blocks === 0 && takeSnapshotNow();
      else takeSnapshotNow();
    });

    this.#cooldownUntil = takenAt + COOLDOWN_FACTOR * (performance.now() - takenAt);
    this.#retained.unshift({ snapshot, takenAt, until: { peer: 0, backup: 0, fallback: 0 } });
    void this.#extendCooldownAfterCopy(snapshot).catch(() => undefined); // `ended` reports a failure
  }

  /**
   * Waits for a copy in the background, and extends the rest. That copy costs time and disk too, so no stranger
   * may keep one running all the time.
   */
  async #extendCooldownAfterCopy(snapshot: Snapshot): Promise<void> {
    const began = performance.now();
    const isNewest = () => this.#retained[0]?.snapshot === snapshot;
    this.#isCopying = snapshot.chunks > 1;
    if (!this.#isCopying) return;

    await this.app.readChunk(snapshot, snapshot.chunks - 1, undefined, isNewest);
    this.#cooldownUntil = Math.max(this.#cooldownUntil, began + COPY_COOLDOWN_FACTOR * (performance.now() - began));
    if (isNewest()) this.#isCopying = false;
  }

  /**
   * Returns one half of a chunk, because a whole one does not fit into a message. Null if the snapshot is gone, or has
   * no such part. Throws if the snapshot goes, or a peer's time ends, before the chunk is written.
   */
  async readSnapshotPart(height: number, part: number, reader: Reader, chargeTime?: ChargeTime): Promise<Bytes | null> {
    const retained = this.#snapshotAt(height);
    if (retained === undefined || part >= 2 * retained.snapshot.chunks) return null;

    const deadline = reader === 'peer' ? performance.now() + PEER_WAIT_MS_MAX : Number.POSITIVE_INFINITY;
    const chunk = await this.app.readChunk(retained.snapshot, Math.floor(part / 2), chargeTime, () => {
      renewReaderLease(retained, reader);
      return this.#retained.includes(retained) && performance.now() < deadline;
    });

    // A busy chain renews its fallback often, and those snapshots must not crowd out a new one.
    const isLastPart = part + (chunk.length < APP_PART_BYTES ? 2 : 1) >= 2 * retained.snapshot.chunks;
    if (reader === 'fallback' && isLastPart) retained.until.fallback = 0;

    return part % 2 === 0 ? chunk.subarray(0, APP_PART_BYTES) : chunk.subarray(APP_PART_BYTES);
  }
}

function renewReaderLease({ snapshot, takenAt, until }: RetainedSnapshot, reader: Reader): void {
  until[reader] = performance.now() + SILENCE_MS[reader];
  until.peer = Math.min(until.peer, takenAt + KEPT_MS.base + KEPT_MS.perChunk * snapshot.chunks);
}

/**
 * Fills an empty slot. A second run of the application checks that the state was stored, and then serves `onRestored`.
 */
export async function restoreSnapshotInto(
  host: AppHost,
  slot: Slot,
  options: StartOptions,
  { height, hash, chunks: count }: Snapshot,
  chunks: AsyncIterable<Bytes>,
  onRestored?: (app: AppProcess) => Promise<void>,
): Promise<void> {
  for (const isFirst of [true, false]) {
    const app = await host.start(slot, options);
    try {
      const position = isFirst ? await app.restore({ height, hash, chunks: count }, chunks) : app.position;
      if (position.height !== height || !equalBytes(position.hash, hash))
        throw new Error('the restored state is not the confirmed one');
      if (!isFirst) await onRestored?.(app);
    } finally {
      await app.close();
    }
  }
}

export async function fetchChunk(requestFromApp: AskApp, height: number, index: number): Promise<Bytes> {
  const first = await requestFromApp('part', height, 2 * index);
  const second =
    first?.length === APP_PART_BYTES ? await requestFromApp('part', height, 2 * index + 1) : new Uint8Array();
  if (first === null || second === null) throw new Error(`chunk ${index} is missing`);
  return concat(first, second);
}

export async function* streamChunks(
  { chunks }: Pick<SnapshotOffer, 'chunks'>,
  readChunk: (index: number) => Promise<Bytes>,
) {
  for (let index = 0; index < chunks; index++) yield await readChunk(index);
}

/** Reads a whole snapshot from a trusted source. */
export const downloadSnapshot = (requestFromApp: AskApp, offer: SnapshotOffer) =>
  streamChunks(offer, (index) => fetchChunk(requestFromApp, offer.height, index));
