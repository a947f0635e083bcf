// The learner of all Paxos variants: Lamport, Paxos Made Simple (2001), section 2.3. It counts the acceptances of each
// open slot, and finds the chosen value. The variant says what a quorum is.
//
// Only acceptances of the same ballot count together. A majority that has accepted one value in different ballots has
// not chosen it, because a later ballot can still replace it.
//
// Acceptors tell every learner, so a value is learned one message delay after it was accepted. Unlike the paper's
// distinguished learner, that costs n more small messages for each slot, and saves one delay for clients away from the
// leader. The learner stores nothing on disk. If it misses acceptances, catch-up fetches the block
// (engine/catch-up.ts).

import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import type { Hash, Height, ReplicaId, View } from '../base/types.ts';
import { Tally } from '../engine/votes.ts';

export interface Acceptance {
  readonly ballot: View;
  readonly hash: Hash;
}

export interface Chosen extends Acceptance {
  /** The acceptors of the value, which therefore hold it. */
  readonly holders: readonly ReplicaId[];
}

/** True if these acceptors of one proposal are enough to choose it. */
export type IsQuorum = (voters: readonly ReplicaId[], slot: Height, cast: Acceptance) => boolean;

export class Learner {
  #slots = new Map<Height, Tally<Acceptance>>();
  #chosen = new Map<Height, Chosen>();

  /**
   * [PXS-L-1] A value is chosen when a quorum accepts it under one number.
   * Only each acceptor's highest-numbered acceptance counts.
   */
  onAccepted(slot: Height, cast: Acceptance, replica: ReplicaId, isQuorum: IsQuorum): void {
    let tally = this.#slots.get(slot);
    if (tally === undefined) {
      tally = new Tally();
      this.#slots.set(slot, tally);
    }

    const before = tally.get(replica);
    if (before !== undefined && before.ballot >= cast.ballot) return;
    tally.set(replica, keyOf(cast), cast);
    this.#maybeMarkChosen(slot, cast, tally, isQuorum);
  }

  #maybeMarkChosen(slot: Height, cast: Acceptance, tally: Tally<Acceptance>, isQuorum: IsQuorum): void {
    const voters = tally.entriesWithKey(keyOf(cast)).map(([id]) => id);
    if (!isQuorum(voters, slot, cast)) return;

    const chosen = this.#chosen.get(slot);
    assert(
      chosen === undefined || equalBytes(chosen.hash, cast.hash),
      () => `two values were chosen for slot ${slot}: crashes alone cannot cause this`,
    );
    this.#chosen.set(slot, { ...cast, holders: voters });
  }

  /** Counts all acceptances again, after the definition of a quorum has changed. */
  recount(isQuorum: IsQuorum): void {
    for (const [slot, tally] of this.#slots)
      for (const [, cast] of [...tally.entries()]) this.#maybeMarkChosen(slot, cast, tally, isQuorum);
  }

  /** Returns each acceptor's latest acceptance in the slot. */
  votesAt(slot: Height): readonly (readonly [ReplicaId, Acceptance])[] {
    return [...(this.#slots.get(slot)?.entries() ?? [])];
  }

  /** True if an open slot has an acceptance with this number or a higher one. */
  hasVotesFrom(lowest: View): boolean {
    return [...this.#slots.keys()].some((slot) => this.votesAt(slot).some(([, { ballot }]) => ballot >= lowest));
  }

  chosenAt(slot: Height): Chosen | undefined {
    return this.#chosen.get(slot);
  }

  /** Returns the slot's acceptors, grouped by value. */
  acceptorsByValue(slot: Height): { readonly hash: Hash; readonly by: readonly ReplicaId[] }[] {
    const byHash = new Map<string, { hash: Hash; by: ReplicaId[] }>();
    for (const [replica, { hash }] of this.#slots.get(slot)?.entries() ?? []) {
      const entry = byHash.get(toHex(hash)) ?? { hash, by: [] };
      entry.by.push(replica);
      byHash.set(toHex(hash), entry);
    }
    return [...byHash.values()].map(({ hash, by }) => ({ hash, by: by.sort((a, b) => a - b) }));
  }

  discardUpTo(upTo: Height): void {
    for (const map of [this.#slots, this.#chosen]) for (const slot of map.keys()) if (slot <= upTo) map.delete(slot);
  }

  dump() {
    const slots = [...this.#slots].map(([slot, tally]) => [slot, tally.dump()] as const);
    return { slots, chosen: this.#chosen };
  }

  load({ slots, chosen }: ReturnType<Learner['dump']>): void {
    this.#slots = new Map();
    for (const [slot, dumped] of slots) {
      const tally = new Tally<Acceptance>();
      tally.load(dumped);
      this.#slots.set(slot, tally);
    }
    this.#chosen = chosen;
  }
}

const keyOf = ({ ballot, hash }: Acceptance): string => `${ballot} ${toHex(hash)}`;
