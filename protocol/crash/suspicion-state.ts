// The state with which a replica judges its leader in crash-fault mode. suspicion.ts has the rules.

import { asHeight, type Hash, type Height, type Hex, type Millis, type ReplicaId } from '../base/types.ts';

export interface LeaderSuspicion {
  /** The replica that is being judged. Null without a leader. */
  leader: ReplicaId | null;
  /** Reported in the status. A leader may suspect itself. */
  suspects: boolean;
  /** All of these start again with each new leader. */
  clocks: SuspicionClocks;
  /** At an auxiliary, which keeps no bundles: the last main that has sent one. */
  bundleSender: ReplicaId | null;
  /** No bundle is sent to all before this time. */
  broadcastAt: number;
  /** The leaders that were replaced since the last calm period, while this replica suspected them. */
  replacedCount: number;
  /** True if this replica has stepped down under suspicion since the last calm period. */
  wasDeposed: boolean;
  /** When work was last late, or the leader last changed. */
  troubledAt: Millis;
  /** By peer: when a part of a slow frame last arrived. */
  readonly receivingAt: Map<ReplicaId, Millis>;
  /** By peer: the forwarded bundles that this replica already had, or could not take. */
  readonly redundant: Map<ReplicaId, RedundantBundles>;
}

interface RedundantBundles {
  /** The latest ones, oldest first. */
  readonly digests: Set<Hex>;
  /** When the last one arrived. */
  at: Millis;
  /** When one last arrived again that the peer may be waiting for. */
  repeatedAt?: Millis;
}

interface SuspicionClocks {
  readonly leaderSince: Millis;
  /** The oldest orderable bundle, and since when its wait counts. */
  oldestDigest: Hash | null;
  oldestSince: Millis;
  /** A height that the proposer has reported, and since when. It moves on when this replica has reached it. */
  missingHeight: Height;
  missingSince: Millis;
  /** At a leader: when it last had no work. */
  idleAt: Millis;
  /** At a leader: since when its disk has been slow. */
  diskSlowSince: Millis;
  /** At a follower: since when another replica has reported trouble that this replica cannot test. */
  reportedSince: Millis;
}

export const newSuspicionClocks = (now: Millis): SuspicionClocks => ({
  leaderSince: now,
  oldestDigest: null,
  oldestSince: now,
  missingHeight: asHeight(0),
  missingSince: now,
  idleAt: now,
  diskSlowSince: now,
  reportedSince: now,
});

export const newSuspicion = (now: Millis): LeaderSuspicion => ({
  leader: null,
  suspects: false,
  clocks: newSuspicionClocks(now),
  bundleSender: null,
  broadcastAt: now,
  replacedCount: 0,
  wasDeposed: false,
  troubledAt: now,
  receivingAt: new Map(),
  redundant: new Map(),
});
