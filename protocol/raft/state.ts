// A Raft server's state in memory: Ongaro and Ousterhout (2014), figure 2. Only raft.ts changes it. The entries are in
// log.ts, the decided blocks in crash/state.ts, and the leader and its timers in crash/election.ts.
//
// All that belongs to one term is in one object, which a new term replaces. So no vote or acknowledgement of an old
// term can count in a new one. hard-state.ts holds the part that survives a crash.

import { asHeight, asView, type Height, type ReplicaId, type View } from '../base/types.ts';
import type { Appended, Verified } from '../wire/replica-messages.ts';
import type { RaftHardState } from './hard-state.ts';

/**
 * [GEN-3] The state of one term.
 * A new term replaces the whole object, so nothing from one term is sent or counted in the next.
 */
export interface Term {
  /** Durable before any pledge of this term is sent. Never decreases. */
  readonly number: View;
  votedFor: ReplicaId | null;
  role: 'follower' | 'candidate' | 'leader';
  /** At a candidate: its voters. */
  readonly votes: Set<ReplicaId>;
  /** At a leader: the first entry of its term. */
  first: Height;
  /** At a leader: the commit index that it last sent. */
  sentCommitIndex: Height;
  /** At a follower: the index up to which its log matches the leader's. */
  matched: Height;
  /** [RAFT-L-6] The match to be pledged at the end of the step; null: none. */
  toAck: Height | null;
  /** The last match that was pledged. */
  ack: Verified<Appended> | null;
}

export interface RaftState {
  term: Term;
  /** The term, the vote or the end of the log changed in this step. */
  dirty: boolean;
  /** The highest index known to be committed. */
  committed: Height;
  /** [RAFT-L-5] Entries up to this height might not extend the installed checkpoint; 0 if there are none. */
  unsure: Height;
  /** True while a block is being decided from this log's own entry. */
  deciding: boolean;
}

export const newTerm = (number: View, votedFor: ReplicaId | null = null): Term => ({
  number,
  votedFor,
  role: 'follower',
  votes: new Set(),
  first: asHeight(0),
  sentCommitIndex: asHeight(0),
  matched: asHeight(0),
  toAck: null,
  ack: null,
});

export const newState = (decided: Height, hard: RaftHardState | null): RaftState => ({
  term: newTerm(hard?.term ?? asView(0), hard?.votedFor),
  dirty: false,
  committed: decided,
  unsure: hard?.unsure ?? asHeight(0),
  deciding: false,
});
