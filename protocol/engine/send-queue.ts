// The pooled bundles that have not left this member yet, and how they form batches (REQ-1, REQ-4). A bundle is a
// client's signed list of transactions. pbft/broadcast.ts sends each batch to all
// members, and crash/forward.ts sends it to the leader.
//
//   mempool ──▶ waiting ──the send window has room──▶ sent ──▶ decided, or dropped from the mempool
//
// Signed changes and grants leave first. Otherwise the oldest bundle alternates with the clients in turn, so that
// neither a busy client nor a crowd of small ones can starve the other.

import { toHex } from '../../crypto/bytes.ts';
import { isByzantine } from '../base/modes.ts';
import { QUEUE_MS } from '../base/send-window.ts';
import { hexOf, type Millis } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { blockTransactionsMax } from '../chain/genesis.ts';
import type { UplinkLoad } from '../explanation.ts';
import { BLOCK_OPENINGS_MAX } from './client-sessions.ts';
import { isSelfAuthorised } from './grants.ts';
import { wasUplinkFull } from './paths.ts';
import type { SharedState } from './state.ts';
import type { SendQueue } from './traffic-state.ts';

/** A batch of this many bytes is worth its frames and reports. */
export const WORTHWHILE_BYTES = 8 << 10;
/** However small a bundle is, it counts as at least this share of a block. Its signature costs more than its bytes. */
export const BLOCK_SHARE_MIN = 1 / 128;
/** [LINK-1] This many flights may be open, so that the uplink works while an acknowledgement travels. */
const FLIGHTS_MIN = 2;
/** [LANE-2] The room for the bundles of all peers together. Each peer has an equal share. */
const STORE = { bundles: 6144, cost: 96 << 20 } as const;
/** [LANE-2] The part of its share at a peer that a member fills, by the kind of its next bundle. */
const SHARE_PART = { early: 1 / 4, usual: 1 / 2, urgent: 3 / 4 } as const;

/** [LANE-2] Returns the part of one peer's share of the room that so many bundles and bytes of memory take. */
export const peerQuotaFraction = (
  { members }: SharedState,
  { bundles, cost }: { bundles: number; cost: number },
): number => (members.length - 1) * Math.max(bundles / STORE.bundles, cost / STORE.cost);

/** Returns the share of a block that the bundle takes, by the limit that it comes nearest to. */
export function exactBlockShareOf({ parameters }: SharedState, bundle: SignedBundle): number {
  const { payload, transactions, sequence } = bundle;
  return Math.max(
    payload.length / parameters.blockBytesMax,
    transactions.length / blockTransactionsMax(parameters),
    1 / parameters.blockBundlesMax,
    sequence === 1 ? 1 / BLOCK_OPENINGS_MAX : 0,
  );
}

/** Returns the share of a block that the bundle counts as: its exact share, but at least BLOCK_SHARE_MIN. */
export const blockShareOf = (s: SharedState, bundle: SignedBundle): number =>
  Math.max(exactBlockShareOf(s, bundle), BLOCK_SHARE_MIN);

/** Queues a pooled bundle for sending, unless it already waits or has left. */
export function enqueueForSending({ queue }: SharedState, bundle: SignedBundle): void {
  const digest = hexOf(bundle.digest);
  if (queue.sent.has(digest) || queue.waiting.has(digest)) return;
  if (isSelfAuthorised(bundle) && bundle.sequence === 1) return void queue.urgent.push(bundle);

  queue.waiting.set(digest, bundle);
  queue.waitingBytes += bundle.payload.length;

  const client = toHex(bundle.client);
  const digests = queue.clients.get(client);
  if (digests === undefined) queue.clients.set(client, [digest]);
  else digests.push(digest);
}

/** [REQ-4] Returns the next bundle to leave, and drops those before it that have left the mempool. */
export function advanceToNextBundle({ queue, mempool }: SharedState): SignedBundle | undefined {
  const { urgent, waiting, clients } = queue;
  while (urgent.length + waiting.size > 0) {
    // The assertions hold: without an urgent bundle `waiting` is not empty, and no client's list is ever empty.
    const [digest] = queue.isOldestNext ? waiting.keys() : (clients.values().next().value ?? []);
    const bundle = urgent[0] ?? waiting.get(digest!)!;
    if (mempool.has(bundle.digest)) return bundle;
    dequeueBundle(queue, bundle);
  }
  return undefined;
}

/** Removes the next bundle to leave. It is the first one of its client. */
function dequeueBundle(queue: SendQueue, bundle: SignedBundle): void {
  if (queue.urgent.shift() !== undefined) return;

  const client = toHex(bundle.client);
  const digests = queue.clients.get(client)!; // the bundle waits
  queue.waiting.delete(digests.shift()!); // as above
  queue.waitingBytes -= bundle.payload.length;

  // The client moves to the end of the fair queue.
  queue.isOldestNext = !queue.isOldestNext;
  queue.clients.delete(client);
  if (digests.length > 0) queue.clients.set(client, digests);
}

/**
 * [REQ-1] Takes the bundles of the next batch: one bundle, or several that fill at most `blocksMax` blocks.
 * Takes none if the send window is full, or if this member has `filled` too large a part of its share at a peer.
 */
export function dequeueBatch(s: SharedState, filled: number, blocksMax: number): SignedBundle[] {
  const { queue, uplink, paths } = s;
  const bundles: SignedBundle[] = [];
  if (filled >= SHARE_PART[queue.urgent.length > 0 ? 'urgent' : 'usual']) return bundles;

  // A full window still allows a minimum of flights, unless the budget's traffic needs the uplink too (LINK-1).
  const mayExceedWindow = paths.missingAcks.size < FLIGHTS_MIN && s.budget.debts.size === 0;
  if (uplink.room <= 0 && !mayExceedWindow) {
    paths.fullAt = s.now;
    return bundles;
  }

  let bytes = 0;
  let blocks = 0;
  for (let bundle = advanceToNextBundle(s); bundle !== undefined; bundle = advanceToNextBundle(s)) {
    bytes += bundle.payload.length;
    blocks += blockShareOf(s, bundle);
    const isBatchFull = bundles.length > 0 && (bytes > batchBytesMax(s) || blocks > blocksMax);
    if (isBatchFull) break;
    dequeueBundle(queue, bundle);

    // [LINK-40] Early bundles may never be ordered, so they leave room for the others. The mempool reports them again.
    if (filled >= SHARE_PART.early && s.mempool.isEarly(bundle.digest)) continue;

    bundles.push(bundle);
    queue.sent.set(hexOf(bundle.digest), { bundle, at: s.now });
  }
  return bundles;
}

/** Returns how often a batch must be sent: to every other member under PBFT, and otherwise only to the leader. */
const copiesPerBatch = (s: SharedState): number =>
  isByzantine(s.chainState.document.protocol) ? s.members.length - 1 : 1;

/** Returns the payload bytes of one batch: its copies take half of the queue that the send window aims at. */
const batchBytesMax = (s: SharedState): number =>
  Math.max(WORTHWHILE_BYTES, Math.floor((s.uplink.bytesPerMs * QUEUE_MS) / 2 / copiesPerBatch(s)));

/** [LINK-5] Returns the load of this member's uplink, by which the APIs size and delay new bundles. */
export function uplinkLoad(s: SharedState): UplinkLoad {
  return {
    isFull: wasUplinkFull(s, 1),
    wasFull: copiesPerBatch(s) > 1 && wasUplinkFull(s),
    waitingBytes: s.queue.waitingBytes,
    bytesPerSecond: Math.ceil((1_000 * s.uplink.bytesPerMs) / copiesPerBatch(s)),
    bundleBytes: Math.min(s.parameters.bundleBytesMax, batchBytesMax(s)),
    lagMs: s.paths.lagMs,
  };
}

/** Returns when this pooled bundle left for another replica. Null if it has not. */
export const forwardedAt = (s: SharedState, bundle: SignedBundle): Millis | null =>
  s.queue.sent.get(hexOf(bundle.digest))?.at ?? null;
