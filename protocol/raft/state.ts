// What a Raft server knows beside its log (log.ts), what is decided (crash/state.ts) and who is heard (crash/election.ts): Ongaro and Ousterhout
// (2014), figure 2. Nothing here is durable by itself.

import { asHeight, asView, type Height, type ReplicaId, type View } from '../base/types.ts';
import type { Appended, Verified } from '../wire/replica-messages.ts';
import type { HardState } from './hard-state.ts';

/**
 * [GEN-3] What is true in one term only. The number of a term never changes: a new term replaces the whole object. So nothing that was gathered in
 * one term is said or counted in the next.
 */
export interface Term {
  /** Durable with whatever is said in it; never runs back. */
  readonly number: View;
  votedFor: ReplicaId | null;
  role: 'follower' | 'candidate' | 'leader';
  /** Of a candidate: who votes for it. */
  readonly votes: Set<ReplicaId>;
  /** Of a leader: the first entry of its own term. */
  first: Height;
  /** Of a leader: up to where it has told the others that entries are committed. */
  told: Height;
  /** Of a follower: up to where its log is its leader's. */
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
  /** Up to where entries are committed, as far as known. */
  committed: Height;
  /** [RAFT-L-5] Entries up to here stand above a state of others that nothing links them to; 0: none. */
  unsure: Height;
  /** The block that is being decided comes of this log's entry. */
  deciding: boolean;
}

export const newTerm = (number: View, votedFor: ReplicaId | null = null): Term => ({
  number,
  votedFor,
  role: 'follower',
  votes: new Set(),
  first: asHeight(0),
  told: asHeight(0),
  matched: asHeight(0),
  toAck: null,
  ack: null,
});

export const newState = (decided: Height, hard: HardState | null): RaftState => ({
  term: newTerm(hard?.term ?? asView(0), hard?.votedFor),
  dirty: false,
  committed: decided,
  unsure: hard?.unsure ?? asHeight(0),
  deciding: false,
});
