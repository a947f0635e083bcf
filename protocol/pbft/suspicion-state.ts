// The clocks and counters by which a replica judges its primary. suspicion.ts has the rules, and explains the allowance
// and the delay counter. A mistake in this state can cost progress, but never agreement.

import type { Millis, ReplicaId } from '../base/types.ts';

export class Suspicion {
  /** [PACE-2] The delay counter of the current primary, in ms, and the time of its last update. */
  lateMs = 0;
  countedUntil: Millis;
  /** [PACE-1] The allowance in ms, and since when something waits. Both are as of the last step. */
  allowedMs = 0;
  since: number | null = null;
  /** [PBFT-VC-4] When this replica last had its own reason to suspect the current primary. */
  faultAt: Millis | null = null;
  /** [PBFT-VC-4] Views that have failed in a row. */
  failed = 0;
  /** When each member was last deposed, the latest last. */
  deposed = new Map<ReplicaId, Millis>();
  /** [LINK-3] When suspicions last ended a view of this replica. A primary rarely sees their reason. */
  oustedAt: Millis | null = null;
  /** [PBFT-VC-8] True while views change for another reason than a fault, so that deposed members are skipped. */
  isSkippingDeposed = false;
  /**
   * [PBFT-VC-6] Since when a member has waited for a later view,
   * and the earliest time of the next view change for such a member.
   */
  waitingSince: Millis | null = null;
  readmitAt = 0;
  /** [PBFT-VC-6] When any follower last suspected the current primary, as far as this replica knows. */
  suspectedAt: Millis | null = null;

  constructor(now: Millis) {
    this.countedUntil = now;
  }
}
