// Weakenings of the rules of progress, planted one at a time.
// They test the search (sim/search), as the bugs of pbft.ts test the checks.

import type { SimReplica } from '../../../lab/sim/world/replica.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import { countSuspectingPeers } from '../../../protocol/pbft/suspicion.ts';
import { Wrong } from './pbft.ts';

/** Returns the class of a replica whose state is spoiled in each step. */
const spoiledBy = (spoil: (s: PbftState) => void): typeof SimReplica =>
  class extends Wrong {
    protected override spoil(s: PbftState): void {
      spoil(s);
    }
  };

export const WEAKENINGS = {
  'PACE-1: the allowance is 8 T': spoiledBy((s) => {
    s.suspicion.allowedMs = 8 * s.parameters.viewTimeoutMs;
  }),
  'PACE-2: the delay counter never fills': spoiledBy((s) => {
    s.suspicion.lateMs = 0;
  }),
  'LANE-4: nobody wants a missing batch': spoiledBy((s) => s.lanes.wants.clear()),
  'LANE-5: a pass waits for no relay': spoiledBy((s) => {
    for (const { relayedAt } of s.lanes.held.values()) for (const peer of s.peers.keys()) relayedAt.set(peer, s.now);
  }),
  'LANE-7: a backup forgets what was ordered on credit': spoiledBy((s) => {
    for (const batch of s.lanes.held.values()) batch.isOnCredit = false;
  }),
  'LANE-8: a backup times only its own lane': spoiledBy((s) => {
    for (const batch of s.lanes.held.values()) if (batch.owner !== s.self) batch.dueAt = null;
  }),
  'LANE-9: unorderable bundles stay due': spoiledBy((s) => {
    for (const batch of s.lanes.held.values())
      if (batch.stuckAt !== null) Object.assign(batch, { stuckAt: null, dueAt: batch.quorumAt });
  }),
  'LANE-10: nobody relays compact blocks': spoiledBy((s) => s.relayableBlocks.clear()),
  'PBFT-VC-1: a standstill is only lateness': spoiledBy((s) => {
    s.progressAt = s.now;
  }),
  'PBFT-VC-6: readmissions follow each other without a gap': spoiledBy((s) => {
    s.suspicion.readmitAt = 0;
  }),
  'PBFT-VC-7: f suspicions are joined': spoiledBy((s) => {
    if (countSuspectingPeers(s) >= s.quorums.f) s.view.suspected = { reason: 'others suspect the primary', at: s.now };
  }),
} as const;

/** Only the trial with lossy lanes needs this rule, and no attack of the search does. */
export const ChangeWaitsForLanes = spoiledBy((s) => {
  s.view.changeSearchAt = Number.POSITIVE_INFINITY;
});
