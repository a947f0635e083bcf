// The state of the lanes: the batches that this replica holds or lacks, and what each member has reported about them.
// lanes.ts explains the design and its words. This state is in memory only, and agreement does not depend on it.

import type { Epoch, Height, Hex, Millis, ReplicaId } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { BatchName, BundleBatch, Verified } from '../wire/replica-messages.ts';

/** The members' reports about one batch. */
export interface BatchReports {
  readonly holders: Set<ReplicaId>;
  readonly passers: Set<ReplicaId>;
  readonly wanters: Set<ReplicaId>;
  /** [LANE-5] [LANE-11] When each holder last reported the batch. */
  readonly reportedAt: Map<ReplicaId, number>;
  /** The time of the last activity, from which the entry expires. */
  at: number;
}

/**
 * How far a stored batch has come; `stageOf` in lanes.ts returns it. Being named in a proposal is not a stage, because
 * credit lets the primary order a batch before that batch settles (LANE-6).
 */
export type BatchStage =
  /** [LANE-11] A relay that may be a replay. It stays outside the lane, and only serves to rebuild blocks. */
  | 'unconfirmed'
  /** [LANE-5] In the lane, and fewer than a quorum have passed it. Any later stage can fall back to this one. */
  | 'spreading'
  /** [LANE-8] Settled, and its clock does not run, usually because earlier batches fill the lane's part of a window. */
  | 'queued'
  /** [LANE-8] Settled, and the primary owes it. Its clock runs from `dueAt`. */
  | 'due'
  /** [LANE-9] Settled, and the primary owes it no more: no bundle was orderable, or it is lost or was due too long. */
  | 'stuck'
  /** [LANE-2] Settled, with nothing left to order. It leaves the lane, and stays in the store for late wants. */
  | 'finished';

export interface HeldBatch extends BatchReports, Pick<BundleBatch, 'number' | 'flight' | 'bundles'> {
  readonly name: BatchName;
  readonly owner: ReplicaId;
  /** The owner's message, for relays. Null in this replica's own lane. */
  readonly signed: Verified<BundleBatch> | null;
  /** [LANE-11] The proof that the batch is current: its owner, or the reports of f+1 members. Null for a mere relay. */
  confirmedBy: 'owner' | 'reports' | null;
  /** The size on the uplink, in memory, and as a share of a block. */
  readonly bytes: number;
  readonly cost: number;
  readonly blocks: number;
  /** [LANE-2] The count and the memory of the bundles that have not been decided through this batch. */
  readonly surplus: { bundles: number; cost: number };
  /** The index of each bundle that a block may still hold, by its digest. */
  readonly openBundles: Map<Hex, number>;
  /** [LANE-9] The bundles that have been orderable at each check since the batch is due. Null before the first. */
  owedBundles: Hex[] | null;
  /** By peer: when this replica's relay has had the time to arrive. */
  readonly relayedAt: Map<ReplicaId, number>;
  /** [LANE-5] The peers for which the pass waits no more. */
  readonly servedPeers: Set<ReplicaId>;
  readonly storedInEpoch: Epoch;
  readonly storedAt: Millis;
  /** When the batch arrived, or was last reported again. */
  announcedAt: number;
  /** Since when a quorum holds the batch, an undecided block names it, it is due, and it is stuck. */
  quorumAt: Millis | null;
  orderedAt: Millis | null;
  dueAt: number | null;
  stuckAt: Millis | null;
  /** True if the batch was ordered on credit. */
  isOnCredit: boolean;
}

/** One member's lane, and this replica's broadcast with that member. */
export interface Lane {
  /** The batches that are undecided or unsettled, by their numbers. */
  names: BatchName[];
  /** [LANE-11] The unconfirmed relays of the member's batches, oldest first. They are not in the lane. */
  readonly unconfirmed: Set<BatchName>;
  /** [LANE-2] The stored batches that have left the lane with a surplus, oldest first, and the sum of their surplus. */
  readonly finished: Set<BatchName>;
  readonly surplus: { bundles: number; cost: number };
  /** [LANE-11] The member's batches that were settled, and then dropped undecided, oldest first. */
  readonly retired: Set<BatchName>;
  /** [LANE-6] The lane has no credit until then. */
  creditAt: number;
  /** [PACE-6] The pace of the lane's batches: of sending them in the own lane, and otherwise of passing them. */
  pacedAt: number;
  /** [LANE-4] The batches that the member waits for, and the lanes in the order in which their relays left. */
  readonly wanted: Set<BatchName>;
  readonly servedLanes: Set<ReplicaId>;
  /** [LANE-2] The missing batches that the member has named, oldest first. */
  readonly namedMissing: Set<BatchName>;
}

export class Lanes {
  /** By member. */
  all: Lane[];
  held = new Map<BatchName, HeldBatch>();
  missing = new Map<BatchName, BatchReports>();
  /** [LANE-4] When each missing batch is wanted next, and whether it has been wanted before. */
  wants = new Map<BatchName, { readonly at: number; readonly isRepeat: boolean }>();
  /** [LANE-3] The content of the next report, and the bytes of the batches in it. */
  pendingReport = { held: new Set<BatchName>(), passed: new Set<BatchName>(), wanted: new Set<BatchName>(), bytes: 0 };
  /** [LANE-3] The pace of early statuses. */
  nextReportAt = 0;
  /** The number of the last own batch. */
  number = 0;
  /** [LANE-9] Own bundles of stuck or lost batches, with the time and their session's gap when they got stuck. */
  parked = new Map<Hex, { readonly bundle: SignedBundle; readonly at: Millis; readonly gap: number }>();
  /** [LANE-9] The first due batch of the own lane, and the height at which a heartbeat found it so. */
  firstOwnDue: {
    readonly name: BatchName;
    readonly height: Height;
    /** By peer: since when each heartbeat has found it live, and at that height or above. */
    readonly reachedAt: Map<ReplicaId, Millis>;
  } | null = null;
  /** When the batches must be looked at again. Any new batch or report sets this to 0. */
  reviewAt = 0;
  /** [LANE-15] Counts the reviews. A block that lacked credit can have gained some only in a later review. */
  reviews = 0;
  /** [LOOP-1] True if some batch waited for reports at the last review. */
  awaitsReports = false;
  /** [LANE-8] Since when some batch is due, and the time before which no clock counts. */
  dueSince: number | null = null;
  excusedUntil = 0;
  /** [LANE-6] The lane that the next block serves first. */
  firstLane = 0;

  constructor(members: number) {
    this.all = Array.from({ length: members }, () => ({
      names: [],
      unconfirmed: new Set(),
      finished: new Set(),
      surplus: { bundles: 0, cost: 0 },
      retired: new Set(),
      creditAt: 0,
      pacedAt: 0,
      wanted: new Set(),
      servedLanes: new Set(),
      namedMissing: new Set(),
    }));
  }
}
