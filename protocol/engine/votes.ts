// Counts votes. `VoteBox` holds the prepares and commits of one PBFT view, and makes certificates from them. `Tally`
// holds one value for each replica, for checkpoints, view-changes and Paxos acceptances.
//
// Both are keyed by replica, so no replica counts twice, however often its message arrives. In a `VoteBox` the first
// vote stays, and a conflicting one is reported to the caller. In a `Tally` a later value replaces the earlier one. The
// caller has verified the signatures, and base/quorum.ts gives the size of a quorum.

import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import type { Certificate, VotePhase } from '../base/certificate.ts';
import type { Quorums } from '../base/quorum.ts';
import type { Epoch, Hash, Height, ReplicaId, View } from '../base/types.ts';

interface CastVote {
  readonly hash: Hash;
  readonly signature: Bytes;
}

interface HeightVotes {
  readonly prepare: Map<ReplicaId, CastVote>;
  readonly commit: Map<ReplicaId, CastVote>;
}

/**
 * Prepares and commits of one view, by height. Bounded by the caller:
 * heights within its window, one vote per replica and phase.
 */
export class VoteBox {
  readonly #epoch: Epoch;
  readonly #quorums: Quorums;
  #slots: Map<Height, HeightVotes> = new Map();

  constructor(epoch: Epoch, quorums: Quorums) {
    this.#epoch = epoch;
    this.#quorums = quorums;
  }

  /**
   * [PBFT-P-3] Counts a replica's first vote for (phase, height).
   * A second vote never counts, and is 'conflicting' if its hash differs.
   */
  add(
    phase: VotePhase,
    height: Height,
    hash: Hash,
    replica: ReplicaId,
    signature: Bytes,
  ): 'counted' | 'repeated' | 'conflicting' {
    let slot = this.#slots.get(height);
    if (slot === undefined) {
      slot = { prepare: new Map(), commit: new Map() };
      this.#slots.set(height, slot);
    }

    const before = slot[phase].get(replica);
    if (before !== undefined) return equalBytes(before.hash, hash) ? 'repeated' : 'conflicting';

    // The signature is copied, because the vote may be a view into a larger frame.
    slot[phase].set(replica, { hash, signature: new Uint8Array(signature) });
    return 'counted';
  }

  voteOf(phase: VotePhase, height: Height, replica: ReplicaId): CastVote | undefined {
    return this.#slots.get(height)?.[phase].get(replica);
  }

  /** Returns the replicas that voted for this hash. */
  voters(phase: VotePhase, height: Height, hash: Hash): ReplicaId[] {
    const found: ReplicaId[] = [];
    for (const [replica, cast] of this.#slots.get(height)?.[phase] ?? [])
      if (equalBytes(cast.hash, hash)) found.push(replica);
    return found;
  }

  /** Returns the replicas that voted at this height and never for this hash, by rising id. */
  votersAgainst(height: Height, hash: Hash): ReplicaId[] {
    const slot = this.#slots.get(height);
    if (slot === undefined) return [];

    const casts = [...slot.prepare, ...slot.commit];
    const loyal = new Set(casts.flatMap(([replica, cast]) => (equalBytes(cast.hash, hash) ? [replica] : [])));
    const others = casts.flatMap(([replica]) => (loyal.has(replica) ? [] : [replica]));
    return [...new Set(others)].sort((a, b) => a - b);
  }

  /**
   * Counts the votes for this hash, plus the matching votes of `others`.
   * [LOOP-2] If a replica has a counted vote, only that vote counts.
   */
  count(phase: VotePhase, height: Height, hash: Hash, others: ReadonlySet<ReplicaId>): number {
    const counted = this.#slots.get(height)?.[phase];
    let count = 0;
    for (const replica of others) if (counted?.has(replica) !== true) count += 1;
    for (const cast of counted?.values() ?? []) if (equalBytes(cast.hash, hash)) count += 1;
    return count;
  }

  /** Returns the hashes with votes at this height, in order of arrival. */
  votedHashes(height: Height): Hash[] {
    const slot = this.#slots.get(height);
    const found = new Map<string, Hash>();
    for (const { hash } of [...(slot?.prepare.values() ?? []), ...(slot?.commit.values() ?? [])])
      if (!found.has(toHex(hash))) found.set(toHex(hash), hash);
    return [...found.values()];
  }

  /**
   * Returns the hash that a quorum voted for at this height, if any.
   * With at most f faulty replicas, there is at most one.
   */
  quorumHash(phase: VotePhase, height: Height): Hash | undefined {
    const slot = this.#slots.get(height);
    if (slot === undefined || slot[phase].size < this.#quorums.quorum) return undefined;

    // This runs in every step, and the first hash nearly always wins, so no map is built.
    for (const { hash } of slot[phase].values()) {
      let count = 0;
      for (const cast of slot[phase].values()) if (equalBytes(cast.hash, hash)) count += 1;
      if (count >= this.#quorums.quorum) return hash;
    }
    return undefined;
  }

  /**
   * [PBFT-P-2] [PBFT-C-2] Returns exactly a quorum of signatures, sorted by replica. Undefined if there is no quorum.
   */
  tryBuildCertificate(phase: VotePhase, view: View, height: Height, hash: Hash): Certificate | undefined {
    if ((this.#slots.get(height)?.[phase].size ?? 0) < this.#quorums.quorum) return undefined;
    const voters = this.voters(phase, height, hash);
    if (voters.length < this.#quorums.quorum) return undefined;

    const signatures = voters
      .sort((a, b) => a - b)
      .slice(0, this.#quorums.quorum)
      .map((replica) => ({ replica, signature: this.voteOf(phase, height, replica)!.signature })); // a voter has a vote
    return { phase, epoch: this.#epoch, view, height, hash, signatures };
  }

  heights(): Height[] {
    return [...this.#slots.keys()].sort((a, b) => a - b);
  }

  forgetUpTo(height: Height): void {
    for (const at of this.#slots.keys()) if (at <= height) this.#slots.delete(at);
  }

  /**
   * Returns the fields as plain values (recording/keyframe.ts), and `load` restores them.
   * All state classes follow this pattern.
   */
  dump() {
    return { slots: this.#slots };
  }

  load({ slots }: ReturnType<VoteBox['dump']>): void {
    this.#slots = slots;
  }
}

/** The methods that leave the votes unchanged. */
export type ReadonlyVoteBox = Omit<VoteBox, 'add' | 'forgetUpTo' | 'dump' | 'load'>;

/** The methods that leave a tally unchanged. */
export type ReadonlyTally<Value> = Pick<Tally<Value>, 'get' | 'entries' | 'entriesWithKey'>;

/** One value per replica, counted by equality of a key: checkpoint votes, view-changes. */
export class Tally<Value> {
  #byReplica: Map<ReplicaId, { readonly key: string; readonly value: Value }> = new Map();

  /** Sets the replica's value, replacing any earlier one. */
  set(replica: ReplicaId, key: string, value: Value): void {
    this.#byReplica.set(replica, { key, value });
  }

  get(replica: ReplicaId): Value | undefined {
    return this.#byReplica.get(replica)?.value;
  }

  entries(): [ReplicaId, Value][] {
    // This runs in every step, and the map is nearly always empty.
    return this.#byReplica.size === 0 ? [] : [...this.#byReplica].map(([replica, { value }]) => [replica, value]);
  }

  delete(replica: ReplicaId): void {
    this.#byReplica.delete(replica);
  }

  /** Returns the values with this key, sorted by replica. */
  entriesWithKey(key: string): [ReplicaId, Value][] {
    return [...this.#byReplica]
      .filter(([, entry]) => entry.key === key)
      .map(([replica, { value }]): [ReplicaId, Value] => [replica, value])
      .sort(([a], [b]) => a - b);
  }

  dump() {
    return { byReplica: this.#byReplica };
  }

  load({ byReplica }: ReturnType<Tally<Value>['dump']>): void {
    this.#byReplica = byReplica;
  }
}
