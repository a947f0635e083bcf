// Weakenings of the rules of progress, planted one at a time.
// They test the search (sim/search), as the bugs of pbft.ts test the checks.

import type { PbftState } from '../../../protocol/pbft/state.ts';
import { suspecting } from '../../../protocol/pbft/suspicion.ts';
import type { SimReplica } from '../../../sim/world/replica.ts';
import { Wrong } from './pbft.ts';

/** Returns the class of a replica whose state is spoiled in each step. */
const spoiledBy = (spoil: (s: PbftState) => void): typeof SimReplica =>
  class extends Wrong {
    protected override spoil(s: PbftState): void {
      spoil(s);
    }
  };

export const WEAKENINGS = {
  'PACE-1: the allowance is always the largest': spoiledBy((s) => {
    s.suspicion.allowedMs = 4 * s.parameters.viewTimeoutMs;
  }),
  'PACE-2: the account never fills': spoiledBy((s) => {
    s.suspicion.lateMs = 0;
  }),
  'REQ-6: nobody adopts an overdue bundle': spoiledBy((s) => {
    for (const { overdue } of s.bodies.exchanges.values()) overdue.clear();
  }),
  'PBFT-VC-6: readmissions follow each other without a gap': spoiledBy((s) => {
    s.suspicion.readmitAt = 0;
  }),
  'PBFT-VC-7: f suspicions are joined': spoiledBy((s) => {
    if (suspecting(s) >= s.quorums.f) s.view.suspected = { reason: 'others suspect the primary', at: s.now };
  }),
} as const;
