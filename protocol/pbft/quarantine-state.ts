// The state of a replica in quarantine. quarantine.ts explains the steps, and only voting.ts writes the bounds.

import type { Bytes } from '../../crypto/bytes.ts';
import { horizonAbove } from '../base/bounds.ts';
import { asHeight, type Height, type Millis, type ReplicaId, type View } from '../base/types.ts';
import type { SharedState } from '../engine/state.ts';

export interface Quarantine {
  readonly nonce: Bytes;
  readonly answered: ReadonlySet<ReplicaId>;
  /**
   * The highest height that an answer proves to be prepared, decided or stable,
   * and at least the one that the epoch starts from.
   */
  readonly proven: Height;
  /** In this view and above, the key is not known to have signed anything, except a view-change for this view. */
  readonly viewFrom: number;
  /** The highest height that this key is known to have signed. */
  readonly signedHeight: Height;
  readonly since: Millis;
  askAt: Millis;
  /**
   * The limits for future votes, set once a block above the bound is decided.
   * Voting resumes when the others enter a higher view.
   */
  readonly terms: Readmission | null;
  /** True once the guard has been asked to record the terms. */
  readonly isReadmissionRequested: boolean;
}

/** No vote is signed at or below this view or height, and no view-change for the next view. */
export interface Readmission {
  readonly view: View;
  readonly height: Height;
}

/** [REC-3] Returns a height above which no vote of this key exists anywhere. Null if too few peers have answered. */
export function forgottenVoteHeightMax(s: SharedState, { answered, proven, signedHeight }: Quarantine): Height | null {
  if (answered.size < s.quorums.quorum) return null;
  return asHeight(Math.max(horizonAbove(proven, s.parameters), signedHeight));
}
