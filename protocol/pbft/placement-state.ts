// The measurements by which the lead moves near the users: round trips, loads, barred members and the planned move.
// placement.ts has the rules. Each replica has its own figures, and the replicas need not agree on them.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Millis, ReplicaId, View } from '../base/types.ts';
import type { Distances } from '../wire/replica-messages.ts';

export class Placement {
  /** Random bytes that no peer knows. Null until a connection has brought some. */
  secret: Bytes | null = null;
  /** The last challenge, when it left, and the peers that have answered it. */
  probe: { readonly challenge: Bytes; readonly at: Millis; readonly answered: Set<ReplicaId> } | null = null;
  reportAt = 0;
  /**
   * By peer: the shortest round trip on the current connection.
   * A queue, which any member can cause, must not look like distance.
   */
  shortestMs = new Map<ReplicaId, number>();
  /** The latest report of each member, this one included, with its time. */
  reports = new Map<ReplicaId, Omit<Distances, 'kind' | 'epoch' | 'challenge'> & { readonly at: Millis }>();
  /** The decided height at the previous report. A member below it is catching up. */
  heightBefore = 0;
  declinesUntil = 0;
  bars = new Map<ReplicaId, { readonly until: number; readonly ms: number }>();
  /** The view in which the move begins, the view of the better primary, and since when some member is better. */
  move: { readonly from: View; readonly to: View; readonly since: Millis } | null = null;
  /** The predicted time of a receipt at this member, as of the last report. Null without a measured quorum. */
  receiptMs: number | null = null;
}
