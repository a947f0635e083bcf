// The proposer of all Paxos variants: Lamport, Paxos Made Simple (2001), section 2.2. It holds the state of one ballot,
// and the variant sends the messages.
//
//   idle ──beginBallot──▶ preparing ──a quorum of promises──▶ proposing ──resign──▶ idle
//
// The promises *bind* the proposer. If any promise reports a value for a slot, that value may be chosen already. So the
// proposer must propose the reported value with the highest ballot (`requiredValuesOf`). Only in a slot without a
// report may it propose a value of its own. basic.ts explains why that is enough.
//
// A promise names a value only by its hash, and the value's only holder may be unable to send it. Any quorum may bind a
// slot, so the proposer keeps late promises, and then looks for a quorum without that holder (`bindSlot`).
//
// The proposer stores nothing on disk. After a restart it takes a ballot above its own acceptor's promise, and so never
// uses a ballot twice (section 2.5).

import { assert } from '../base/assert.ts';
import { asHeight, asView, type Epoch, type Hash, type Height, type ReplicaId, type View } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { Accept, AcceptedValue, PaxosPromise } from '../wire/replica-messages.ts';

/** The value required for a slot (the highest-numbered proposal in the promises), and its holders. */
export interface RequiredValue {
  readonly ballot: View;
  readonly hash: Hash;
  readonly holders: readonly ReplicaId[];
}

export interface SlotBindings {
  /** The highest decided height in any promise. */
  readonly decided: Height;
  /** The highest slot of any promise; at least `decided`. */
  readonly top: Height;
  readonly slots: ReadonlyMap<Height, RequiredValue>;
}

/** What the promises allow in one slot. */
export type SlotBinding =
  | { readonly kind: 'free' }
  | { readonly kind: 'required'; readonly value: Block }
  /** Any one of these values would let the proposer go on. */
  | { readonly kind: 'missing'; readonly values: readonly RequiredValue[] }
  /** The block must come by catch-up. */
  | { readonly kind: 'decided' };

/** A variant's rules for phase 1, and the values that its replica holds. */
export interface BindingRules {
  isQuorum(promises: Promises): boolean;
  readonly pick: PickValue;
  findValue(hash: Hash): Block | undefined;
}

/** [GEN-3] The state of one ballot. A new ballot replaces the whole object, so no promise carries over. */
interface Attempt {
  /** 0 if the proposer is idle. */
  readonly ballot: View;
  phase: 'idle' | 'preparing' | 'proposing';
  readonly promises: Map<ReplicaId, PaxosPromise>;
  readonly proposals: Map<Height, Block>;
  bounds: SlotBindings | null;
}

const newAttempt = (ballot: View, phase: Attempt['phase']): Attempt => ({
  ballot,
  phase,
  promises: new Map(),
  proposals: new Map(),
  bounds: null,
});

/** [PXS-P-1] Returns the lowest ballot above `seen` that belongs to `self`. Ballot b belongs to member b mod n. */
export function ownBallotAbove(seen: number, self: ReplicaId, n: number): View {
  const lowest = seen + 1;
  const distance = (((self - lowest) % n) + n) % n; // `%` alone can give a negative number
  return asView(lowest + distance);
}

export class Proposer {
  #attempt = newAttempt(asView(0), 'idle');

  /** The proposals of this ballot, by slot. A slot's value never changes within a ballot. */
  get proposals(): Map<Height, Block> {
    return this.#attempt.proposals;
  }

  /** Returns the proposals as messages. */
  acceptMessages(epoch: Epoch): Accept[] {
    return [...this.proposals.values()].map((value) => ({ kind: 'accept', epoch, ballot: this.ballot, value }));
  }

  get ballot(): View {
    return this.#attempt.ballot;
  }

  get phase(): 'idle' | 'preparing' | 'proposing' {
    return this.#attempt.phase;
  }

  /** The required values that remain to be proposed. Null until a quorum has promised. */
  get bounds(): SlotBindings | null {
    return this.#attempt.bounds;
  }

  set bounds(bounds: SlotBindings | null) {
    this.#attempt.bounds = bounds;
  }

  /**
   * [PXS-P-1] Phase 1a. The ballot must belong to this replica, and be above all that it has used, promised or seen.
   */
  beginBallot(ballot: View): void {
    this.#attempt = newAttempt(ballot, 'preparing');
  }

  resign(): void {
    this.#attempt = newAttempt(asView(0), 'idle');
  }

  get promisers(): ReplicaId[] {
    return [...this.#attempt.promises.keys()].sort((a, b) => a - b);
  }

  /** [PXS-P-4] True if a promise for this ballot may still bind a slot. */
  needsPromise(ballot: View): boolean {
    return ballot === this.ballot && (this.phase === 'preparing' || this.bounds !== null);
  }

  /** [PXS-P-2] Keeps the promise. Returns the bounds if this promise completes the first quorum, otherwise null. */
  onPromise(
    promise: PaxosPromise,
    from: ReplicaId,
    isQuorum: (promises: Promises) => boolean,
    pick: PickValue = pickHighestBallot,
  ): SlotBindings | null {
    const { ballot, phase, promises } = this.#attempt;
    if (phase === 'idle' || promise.ballot !== ballot) return null;

    promises.set(from, promise);
    if (phase !== 'preparing' || !isQuorum(promises)) return null;
    this.#attempt.phase = 'proposing';
    return requiredValuesOf(promises, pick);
  }

  /**
   * [PXS-P-2] [PXS-P-4] Returns what may be proposed in a slot that has no proposal in this ballot.
   * The first quorum binds the slot. If that would make the proposer wait, another quorum may bind it instead.
   */
  bindSlot(slot: Height, rules: BindingRules): SlotBinding {
    const { bounds, promises } = this.#attempt;
    assert(bounds !== null, 'a quorum has promised');
    const first = bindingOf(bounds, slot, rules);
    if (first.kind === 'free' || first.kind === 'required') return first;

    // An acceptor reports no value for a slot that it has decided, so its promise must not make that slot look free.
    const others = new Map([...promises].filter(([, { decided }]) => decided < slot));
    const missing = first.kind === 'missing' ? [...first.values] : [];
    while (rules.isQuorum(others)) {
      const binding = bindingOf(requiredValuesOf(others, rules.pick), slot, rules);
      if (binding.kind !== 'missing') return binding;

      missing.push(...binding.values);
      for (const holder of binding.values.flatMap(({ holders }) => holders)) others.delete(holder);
    }
    return missing.length > 0 ? { kind: 'missing', values: missing } : first;
  }

  discardUpTo(upTo: Height): void {
    for (const slot of this.proposals.keys()) if (slot <= upTo) this.proposals.delete(slot);
  }

  dump() {
    return this.#attempt;
  }

  load(attempt: ReturnType<Proposer['dump']>): void {
    this.#attempt = attempt;
  }
}

function bindingOf({ decided, slots }: SlotBindings, slot: Height, { findValue }: BindingRules): SlotBinding {
  if (slot <= decided) return { kind: 'decided' };
  const required = slots.get(slot);
  if (required === undefined) return { kind: 'free' };

  const value = findValue(required.hash);
  return value === undefined ? { kind: 'missing', values: [required] } : { kind: 'required', value };
}

export type Promises = ReadonlyMap<ReplicaId, PaxosPromise>;
/**
 * Picks the required value from one or more reports of a slot. `asked` is the number of acceptors that have promised.
 */
export type PickValue = (reports: readonly PromisedValue[], asked: number) => RequiredValue;
export interface PromisedValue extends AcceptedValue {
  readonly by: ReplicaId;
}

/**
 * [PXS-P-2] P2c: each slot is bound to the highest-numbered proposal that a majority reports.
 * A slot without any is free.
 */
export function requiredValuesOf(promises: Promises, pick: PickValue = pickHighestBallot): SlotBindings {
  const reports = new Map<Height, PromisedValue[]>();
  let decided = 0;
  for (const [replica, promise] of [...promises].sort(([a], [b]) => a - b)) {
    decided = Math.max(decided, promise.decided);
    for (const report of promise.accepted)
      reports.set(report.slot, [...(reports.get(report.slot) ?? []), { ...report, by: replica }]);
  }

  const slots = new Map<Height, RequiredValue>();
  for (const [slot, ofSlot] of reports) if (slot > decided) slots.set(slot, pick(ofSlot, promises.size));
  const top = Math.max(decided, ...slots.keys());
  return { decided: asHeight(decided), top: asHeight(top), slots };
}

/** Picks the reported value with the highest ballot. A classic ballot has one value in a slot, so there is no tie. */
export const pickHighestBallot: PickValue = (reports) => {
  const ballot = asView(Math.max(...reports.map((report) => report.ballot)));
  const latest = reports.filter((report) => report.ballot === ballot);
  return { ballot, hash: latest[0]!.hash, holders: latest.map(({ by }) => by) };
};
