// The proposer: Lamport, Paxos Made Simple (2001), section 2.2. It gets promises from a majority, learns from them which values it must propose,
// and proposes those; then whatever it likes. It keeps nothing on disk: after a restart it takes a new number (section 2.5).

import { asHeight, asView, type Hash, type Height, type ReplicaId, type View } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { AcceptedPlace, PaxosPromise } from '../wire/replica-messages.ts';

/** What a slot must carry: the value of the highest-numbered proposal among the promises, and who holds it. */
export interface Bound {
  readonly ballot: View;
  readonly hash: Hash;
  readonly holders: readonly ReplicaId[];
}

export interface Bounds {
  /** Up to here everything is decided at one of those who promised. */
  readonly decided: Height;
  /** The highest slot of any promise; at least `decided`. */
  readonly top: Height;
  readonly slots: ReadonlyMap<Height, Bound>;
}

/** [GEN-3] What a proposer knows in one ballot only. A new ballot replaces the whole object, so nothing promised for one ballot binds or allows anything in the next. */
interface Attempt {
  /** 0: it proposes nothing. */
  readonly ballot: View;
  phase: 'idle' | 'preparing' | 'proposing';
  readonly promises: Map<ReplicaId, PaxosPromise>;
  readonly proposals: Map<Height, Block>;
  bounds: Bounds | null;
}

const attempt = (ballot: View, phase: Attempt['phase']): Attempt => ({
  ballot,
  phase,
  promises: new Map(),
  proposals: new Map(),
  bounds: null,
});

export class Proposer {
  #attempt = attempt(asView(0), 'idle');

  /** What it has proposed in its ballot, by slot: one value each, for ever. */
  get proposals(): Map<Height, Block> {
    return this.#attempt.proposals;
  }

  get ballot(): View {
    return this.#attempt.ballot;
  }

  get phase(): 'idle' | 'preparing' | 'proposing' {
    return this.#attempt.phase;
  }

  /** What the promises bind it to, as far as it has not proposed that again; null: they are not there yet. */
  get bounds(): Bounds | null {
    return this.#attempt.bounds;
  }

  set bounds(bounds: Bounds | null) {
    this.#attempt.bounds = bounds;
  }

  /** [PXS-P-1] Phase 1a, with a number of its own that it has never used: above everything it has promised or seen. */
  begin(ballot: View): void {
    this.#attempt = attempt(ballot, 'preparing');
  }

  resign(): void {
    this.#attempt = attempt(asView(0), 'idle');
  }

  get promisers(): ReplicaId[] {
    return [...this.#attempt.promises.keys()].sort((a, b) => a - b);
  }

  /** [PXS-P-2] The bounds, once a quorum has promised this ballot; null: not yet, or known already. */
  onPromise(
    promise: PaxosPromise,
    from: ReplicaId,
    isQuorum: (promises: Promises) => boolean,
    pick: Pick = highest,
  ): Bounds | null {
    const { ballot, phase, promises } = this.#attempt;
    if (phase !== 'preparing' || promise.ballot !== ballot) return null;
    promises.set(from, promise);
    if (!isQuorum(promises)) return null;
    this.#attempt.phase = 'proposing';
    return boundsOf(promises, pick);
  }

  forget(upTo: Height): void {
    for (const slot of this.proposals.keys()) if (slot <= upTo) this.proposals.delete(slot);
  }

  dump() {
    return this.#attempt;
  }

  load(attempt: ReturnType<Proposer['dump']>): void {
    this.#attempt = attempt;
  }
}

export type Promises = ReadonlyMap<ReplicaId, PaxosPromise>;
/** Which of the proposals that acceptors report of one slot, at least one, binds; `asked`: how many acceptors have promised. */
export type Pick = (reports: readonly Report[], asked: number) => Bound;
export interface Report extends AcceptedPlace {
  readonly by: ReplicaId;
}

/** [PXS-P-2] P2c: of a majority's proposals the highest-numbered one binds; a slot without any is free. */
export function boundsOf(promises: Promises, pick: Pick = highest): Bounds {
  const reports = new Map<Height, Report[]>();
  let decided = 0;
  for (const [replica, promise] of [...promises].sort(([a], [b]) => a - b)) {
    decided = Math.max(decided, promise.decided);
    for (const place of promise.accepted)
      reports.set(place.slot, [...(reports.get(place.slot) ?? []), { ...place, by: replica }]);
  }
  const slots = new Map<Height, Bound>();
  for (const [slot, found] of reports) if (slot > decided) slots.set(slot, pick(found, promises.size));
  const top = Math.max(decided, ...slots.keys());
  return { decided: asHeight(decided), top: asHeight(top), slots };
}

/** In one classic ballot one value is proposed in a slot. */
export const highest: Pick = (reports) => {
  const ballot = asView(Math.max(...reports.map((report) => report.ballot)));
  const found = reports.filter((report) => report.ballot === ballot);
  return { ballot, hash: found[0]!.hash, holders: found.map(({ by }) => by) };
};
