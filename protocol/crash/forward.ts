// Brings a follower's pooled bundles to the leader, in crash-fault mode (LINK-2). The leader puts them into its own
// mempool. T is the view timeout.
//
// A new leader, or a new connection to the leader, gets all bundles again. A frame can also be lost, or find the
// leader's mempool full. So a bundle that stays undecided leaves again, but only at a small, fixed rate.

import { hexOf, type ReplicaId } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { memoryCostOf } from '../engine/mempool-limits.ts';
import { batchBytes, minUplinkRate, sendBatch } from '../engine/paths.ts';
import { advanceToNextBundle, dequeueBatch, enqueueForSending, peerQuotaFraction } from '../engine/send-queue.ts';
import { SendQueue } from '../engine/traffic-state.ts';
import type { CrashState } from './state.ts';
import { recordRedundantBundle } from './suspicion.ts';

/** [LINK-2] Sends the waiting bundles to the leader. `leader` is null if no bundles can leave now. */
export function forwardBundles(s: CrashState, leader: ReplicaId | null): void {
  const fresh = s.mempool.drainNewBundles();
  const isNewLeader = leader !== s.forwarded.to;
  s.forwarded.to = leader;
  if (isNewLeader) Object.assign(s.queue, new SendQueue());
  if (leader === null || leader === s.self) return;

  for (const bundle of isNewLeader ? s.mempool.pooledBundles() : fresh) requeueBundle(s, bundle);
  if (s.now >= s.forwarded.repeatAt) requeueOverdueBundles(s);

  while (advanceToNextBundle(s) !== undefined) {
    let cost = 0;
    for (const { bundle } of s.queue.sent.values()) cost += memoryCostOf(bundle);
    const bundles = dequeueBatch(s, peerQuotaFraction(s, { bundles: s.queue.sent.size, cost }), 1);
    if (bundles.length === 0) return;
    sendBatch(s, [leader], bundles);
  }
}

function requeueBundle(s: CrashState, bundle: SignedBundle): void {
  s.queue.sent.delete(hexOf(bundle.digest));
  enqueueForSending(s, bundle);
}

/** [LINK-2] Queues the bundles again that have been undecided for T/2, oldest first, at a sixteenth of U. */
function requeueOverdueBundles(s: CrashState): void {
  const { heartbeatMs, viewTimeoutMs } = s.parameters;
  // A bundle in an open flight is still on its way.
  const [flight] = s.uplink.flights.values();
  const before = Math.min(s.now - viewTimeoutMs / 2, flight?.sentAt ?? s.now);

  let ms = 0;
  for (const [digest, { bundle, at }] of s.queue.sent) {
    if (!s.mempool.has(bundle.digest)) s.queue.sent.delete(digest);
    else if (at < before && ms < heartbeatMs && !s.mempool.isPaused(bundle)) {
      requeueBundle(s, bundle);
      ms += (16 * batchBytes([bundle])) / minUplinkRate(s);
    }
  }

  s.forwarded.repeatAt = s.now + Math.max(ms, heartbeatMs);
}

/** [LINK-2] Admits a peer's bundles to the mempool, within that peer's share. */
export function admitForwardedBundles(s: CrashState, peer: ReplicaId, bundles: readonly SignedBundle[]): void {
  for (const bundle of bundles) {
    const hasRoom = peerQuotaFraction(s, s.mempool.usageBySource(peer)) < 1;
    const isNew = hasRoom && s.mempool.admit(bundle, s, peer) === 'pooled';
    if (!isNew) recordRedundantBundle(s, peer, bundle);
  }
  s.mayPropose = true;
}
