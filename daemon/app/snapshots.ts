// Snapshots of the application's state (state sync): how a node offers them, and how another node restores one.
// A node needs a snapshot if its log no longer has the block that its application must execute next.
//
// `Offers` keeps the last two snapshots. Anybody may ask for one, so the node rests between snapshots, for a multiple
// of the time that the last one took.
//
// A restore trusts neither the source nor its chunks:
//   1. Ask a random node for the height of a snapshot. The local log must continue from that height.
//   2. Ask the members for their statements at that height. So many must agree that no other hash can get a quorum.
//   3. Download the chunks into an empty draft. A source that is too slow, or sends too much, is given up.
//   4. The application computes the hash from the content, and that must be the confirmed hash.
//   5. Start the application on the draft again, to check that it has really stored the state.
//   6. Replace the state by the draft, atomically. After any failure the old state remains, and the next node is asked.

import { randomInt } from 'node:crypto';
import { z } from 'zod';
import { bytesOf } from '../../client/ledger/state-statement.ts';
import { type Bytes, concat, equalBytes } from '../../crypto/bytes.ts';
import type { Snapshot } from '../../ledger/application.ts';
import { contiguousFrom, type Extent } from '../../protocol/chain/gaps.ts';
import { APP_PART_BYTES } from '../../protocol/wire/client-messages.ts';
import { reasonOf } from '../../storage/errors.ts';
import type { Logger, ReplicaPort } from '../ports.ts';
import type { AppProcess, Bill } from './app-process.ts';
import type { AppHost, Slot, StartOptions } from './host.ts';
import { type Ask, decodeAs, type Peers } from './peers.ts';

export const offerSchema = z.object({
  height: z.int().min(1),
  chunks: z
    .int()
    .min(0)
    .max(1 << 20),
});
const ANSWER_MS_MAX = 60_000;
/** A slower source is given up, after the time for one answer. */
const BYTES_PER_MS_MIN = 64;
/** The pause between two snapshots, as a multiple of the time that the last one took. */
const REST_FACTOR = 20;
const COPY_REST_FACTOR = 4;
/** Readers can keep an old snapshot alive for this long. */
const PINNED_MS_MAX = 600_000;
const READER_GONE_MS = 10_000;

/** The last two snapshots of one process. Anybody may ask, so a new one is taken only if the last one is too old. */
export class Offers {
  readonly app: AppProcess;
  #kept: { readonly snapshot: Snapshot; pinnedUntil: number; readAt: number }[] = [];
  #restUntil = 0;
  /** True while the newest snapshot is still being written. */
  #isCopying = false;

  constructor(app: AppProcess) {
    this.app = app;
  }

  /**
   * Returns a snapshot of this height or above, and takes one if necessary. If a new one is not allowed yet, returns
   * the newest one, or null.
   * The node's own backup need not wait, and keeps its snapshot for as long as it reads.
   */
  async atLeast(height: number, bill: Bill, isOwn = false): Promise<z.output<typeof offerSchema> | null> {
    const [newer, older] = this.#kept;
    const now = performance.now();
    if (newer === undefined || newer.snapshot.height < height) {
      const isPinned = older !== undefined && now < Math.min(older.readAt + READER_GONE_MS, older.pinnedUntil);
      const mustWait = isOwn
        ? this.#restUntil === Number.POSITIVE_INFINITY
        : isPinned || this.#isCopying || now < this.#restUntil;
      // [APP-8] A slow snapshot outlasts its question.
      // The asker finds it at the next try, and decides whether it is recent enough.
      if (mustWait && !isOwn && newer !== undefined)
        return { height: newer.snapshot.height, chunks: newer.snapshot.chunks };
      if (mustWait || this.app.position.height < height) return null;
      this.#restUntil = Number.POSITIVE_INFINITY;
      this.#kept = this.#kept.slice(0, 1);
      const snapshot = await this.app.take(bill);
      this.#restUntil = now + REST_FACTOR * (performance.now() - now);
      this.#kept.unshift({ snapshot, pinnedUntil: now + PINNED_MS_MAX, readAt: now });
      void this.#restAfterCopy(snapshot).catch(() => undefined); // `ended` reports a failure
    }
    const kept = this.#kept[0]!; // found or taken
    if (isOwn) kept.pinnedUntil = Number.POSITIVE_INFINITY;
    return { height: kept.snapshot.height, chunks: kept.snapshot.chunks };
  }

  /**
   * Waits for a copy in the background, and extends the rest. That copy costs time and disk too, so no stranger
   * may keep one running all the time.
   */
  async #restAfterCopy(snapshot: Snapshot): Promise<void> {
    const began = performance.now();
    const isNewest = () => this.#kept[0]?.snapshot === snapshot;
    this.#isCopying = snapshot.chunks > 1;
    if (!this.#isCopying) return;
    await this.app.chunk(snapshot, snapshot.chunks - 1, undefined, isNewest);
    this.#restUntil = Math.max(this.#restUntil, began + COPY_REST_FACTOR * (performance.now() - began));
    if (isNewest()) this.#isCopying = false;
  }

  /**
   * Returns one half of a chunk, because a whole one does not fit into a message. Null if the snapshot is gone, or has
   * no such part.
   */
  async part(height: number, part: number, bill: Bill): Promise<Bytes | null> {
    const kept = this.#kept.find(({ snapshot }) => snapshot.height === height);
    if (kept === undefined || part >= 2 * kept.snapshot.chunks) return null;
    kept.readAt = performance.now();
    const chunk = await this.app.chunk(kept.snapshot, Math.floor(part / 2), bill, () => this.#kept.includes(kept));
    return part % 2 === 0 ? chunk.subarray(0, APP_PART_BYTES) : chunk.subarray(APP_PART_BYTES);
  }
}

interface Restoring {
  readonly host: AppHost;
  readonly options: StartOptions;
  readonly peers: Pick<Peers, 'urls' | 'talk' | 'stateAt'>;
  readonly replica: { readonly log: Pick<ReplicaPort['log'], 'lowest' | 'gaps' | 'head' | 'retainFrom'> };
  readonly logger: Pick<Logger, 'info' | 'warn'>;
}

/**
 * [APP-8] Tries each node once. Returns true when a checked snapshot has replaced the application's directory.
 * Leaves the retention pin at the start of the log.
 */
export async function restoreSnapshot(
  restoring: Restoring,
  adopt = () => restoring.host.adoptDraft(),
): Promise<boolean> {
  const { host, options, peers, replica, logger } = restoring;
  for (const urls = [...peers.urls]; urls.length > 0 && options.signal?.aborted !== true; ) {
    const url = urls.splice(randomInt(urls.length), 1)[0]!; // not empty
    try {
      await host.clearDraft();
      replica.log.retainFrom(contiguousFrom(replica.log));
      const height = await peers.talk(url, ANSWER_MS_MAX, (ask) => restoreDraft(ask, restoring));
      await adopt();
      logger.info({ url, height }, 'the application was restored from a snapshot');
      return true;
    } catch (error) {
      logger.warn({ url, error: reasonOf(error) }, 'no snapshot from this node');
    } finally {
      await host.clearDraft();
    }
  }
  return false;
}

async function restoreDraft(ask: Ask, { host, options, peers, replica: { log } }: Restoring): Promise<number> {
  const snapshot = await confirmedOffer(ask, peers, log);
  await restoreInto(host, 'draft', options, snapshot, download(ask, snapshot, (await host.freeBytes()) / 4));
  return snapshot.height;
}

/** Returns a node's snapshot, with the hash that the members confirm. Throws if there is none that reaches the log. */
export async function confirmedOffer(ask: Ask, peers: Restoring['peers'], log: Extent & { readonly head: number }) {
  // Ask for a recent one: a member that has restarted has no statements for earlier heights.
  const offer = decodeAs(offerSchema, await ask('snapshot', log.head));
  if (offer === null || offer.height + 1 < contiguousFrom(log)) throw new Error('it offers none that reaches this log');
  const state = await peers.stateAt(offer.height);
  if (state === null)
    throw new Error(
      `too few members confirm a state at height ${offer.height}; if too few have one, stop the node and run \`synod app set-aside --from BACKUP\``,
    );
  return { ...offer, hash: bytesOf(state.hash) };
}

/** Fills an empty slot. A second run of the application checks that the state was stored, and then serves `finish`. */
export async function restoreInto(
  host: AppHost,
  slot: Slot,
  options: StartOptions,
  { height, hash, chunks: count }: Snapshot,
  chunks: AsyncIterable<Bytes>,
  finish?: (app: AppProcess) => Promise<void>,
): Promise<void> {
  for (const isFirst of [true, false]) {
    const app = await host.start(slot, options);
    try {
      const found = isFirst ? await app.restore({ height, hash, chunks: count }, chunks) : app.position;
      if (found.height !== height || !equalBytes(found.hash, hash))
        throw new Error('the restored state is not the confirmed one');
      if (!isFirst) await finish?.(app);
    } finally {
      await app.close();
    }
  }
}

export async function* download(
  ask: Ask,
  { height, chunks }: z.output<typeof offerSchema>,
  bytesMax = Number.POSITIVE_INFINITY,
): AsyncIterable<Bytes> {
  const began = performance.now();
  let bytes = 0;
  for (let index = 0; index < chunks; index++) {
    const first = await ask('part', height, 2 * index);
    const second = first?.length === APP_PART_BYTES ? await ask('part', height, 2 * index + 1) : new Uint8Array();
    if (first === null || second === null) throw new Error(`chunk ${index} is missing`);
    bytes += first.length + second.length;
    if (bytes > bytesMax) throw new Error('the snapshot takes more than a quarter of the free disk space');
    if (performance.now() - began > ANSWER_MS_MAX + bytes / BYTES_PER_MS_MIN) throw new Error('the node is too slow');
    yield concat(first, second);
  }
}
