// The acceptor of all Paxos variants: Lamport, Paxos Made Simple (2001), section 2.2, and section 2.5 for its durable
// state. The acceptors are the protocol's memory. basic.ts explains how their two rules keep a chosen value from
// changing:
//
//   prepare(ballot)         promise to accept nothing lower, and report the accepted value of each open slot
//   accept(ballot, value)   accept the value, unless a higher ballot was promised
//
// One promise covers all slots (section 3), so a leader needs phase 1 only once.
//
// Invariants:
//   - The promised ballot only rises, even across restarts. Accepting a value also promises its ballot.
//   - A slot keeps only its highest-numbered acceptance, until the slot is decided.
//   - Promises and acceptances are pledges, in the same Ready as their log records. So they leave only when they are
//     durable.
//   - A promise reports the decided height in place of the forgotten slots. A proposer proposes nothing up to that
//     height, so it cannot mistake a forgotten slot for an empty one.
//
// Example: an acceptor has accepted A for slot 7 in ballot 3. It answers a prepare for ballot 5 with a promise that
// reports A and ballot 3. A late proposal of ballot 4 is then refused.
//
// Fast Paxos adds a fast round to each ballot (`Numbering`), and Cheap Paxos adds the working set (`recordWorkingSet`).

import { equalBytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import { asHeight, asView, type Epoch, type Hash, type Height, type ReplicaId, type View } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { LogRecord } from '../chain/log-records.ts';
import { encodeBody } from '../wire/codec.ts';
import { ACCEPTED_SLOTS_MAX, PROMISED_SLOTS_MAX } from '../wire/limits.ts';
import type {
  AcceptedMessage,
  FastAccepted,
  PaxosPledge,
  PaxosPromise,
  Verified,
  WorkingSet,
} from '../wire/replica-messages.ts';
import { encodeHardState, type PaxosHardState } from './hard-state.ts';

export interface AcceptorHost {
  readonly epoch: Epoch;
  readonly self: ReplicaId;
  readonly chainState: { readonly height: Height };
  readonly out: {
    readonly records: LogRecord[];
    readonly resend: { push(message: { to: ReplicaId | 'all'; signed: Verified<PaxosPledge> }): unknown };
    pledge(pledge: PaxosPledge, options?: { broadcast?: boolean; to?: ReplicaId }): void;
  };
}

/** The highest-numbered proposal accepted in one slot. */
interface AcceptedProposal {
  /** Its number; in Fast Paxos the round. */
  readonly ballot: View;
  readonly value: Block;
}

/**
 * [GEN-3] The state of one ballot.
 * A higher promise replaces the whole object, so no acceptance is reported under the wrong ballot.
 */
interface Promised {
  /** Lower ballots are refused; 0 if nothing was promised. Only rises, even across restarts. */
  readonly ballot: View;
  /** The acceptances of this step, to be sent in one message. */
  fresh: { readonly slot: Height; readonly hash: Hash; readonly fast: boolean }[];
}

type SignedAcceptance = Verified<AcceptedMessage> | Verified<FastAccepted>;
/** Returns the proposal number for a ballot. In Fast Paxos a ballot has two rounds. */
export type Numbering = (ballot: View, fast: boolean) => View;

export class Acceptor {
  readonly #proposalNumberOf: Numbering;
  #promised: Promised = { ballot: asView(0), fresh: [] };
  #working: WorkingSet | null = null;
  #accepted = new Map<Height, AcceptedProposal>();
  /** Signed acceptances of open slots, for retransmission. */
  #sentAcceptances: SignedAcceptance[] = [];
  /** Open slots with an acceptance from before the restart that has not been sent since. */
  #unsentSlots = new Set<Height>();

  constructor(numberOf: Numbering = (ballot) => ballot) {
    this.#proposalNumberOf = numberOf;
  }

  get promised(): View {
    return this.#promised.ballot;
  }

  /** Cheap Paxos: the latest recorded working set, as durable as a promise. */
  get working(): WorkingSet | null {
    return this.#working;
  }

  /** The number of undecided slots with an accepted value. */
  get openSlotCount(): number {
    return this.#accepted.size;
  }

  acceptedIn(slot: Height): AcceptedProposal | undefined {
    return this.#accepted.get(slot);
  }

  /** Returns the highest slot with an accepted value, or 0. If `number` is given, only that proposal number counts. */
  highestAcceptedSlot(number: View | null = null): Height {
    let top = 0;
    for (const [slot, { ballot }] of this.#accepted)
      if (slot > top && (number === null || ballot === number)) top = slot;
    return asHeight(top);
  }

  /**
   * Restores the state from the log and from the highest ballot of any mark. The guard's file and the log are written
   * in parallel, so either may lack a promise. If the log lacks one, it is written now.
   */
  restore(
    host: AcceptorHost,
    hard: PaxosHardState | null,
    marked: View,
    accepted: readonly { readonly height: Height; readonly ballot: View; readonly value: Block }[],
  ): void {
    this.#promised = { ballot: hard?.promised ?? asView(0), fresh: [] };
    this.#working = hard?.working ?? null;
    if (marked > this.promised) this.#raisePromise(host, marked);

    const highest = this.#proposalNumberOf(this.promised, false);
    for (const { height, ballot, value } of accepted) {
      assert(ballot <= highest, 'nothing is accepted above what was promised');
      this.#accepted.set(height, { ballot, value });
      this.#unsentSlots.add(height);
    }
  }

  /**
   * [PXS-A-1] Phase 1b: promises to accept nothing lower, and reports the highest-numbered accepted proposal of each
   * open slot. [PXS-A-3] The promise is sent once it is durable. Returns false if a higher ballot was promised.
   */
  prepare(host: AcceptorHost, ballot: View, proposer: ReplicaId): boolean {
    if (ballot < this.promised) return false;
    this.#raisePromise(host, ballot);

    const working = this.#working;
    const decided = asHeight(Math.max(host.chainState.height, working?.cutoff ?? 0));
    const accepted = [...this.#accepted]
      .filter(([slot]) => slot > decided)
      .sort(([a], [b]) => a - b)
      .slice(0, PROMISED_SLOTS_MAX)
      .map(([slot, held]) => ({ slot, ballot: held.ballot, hash: held.value.hash }));

    const promise: PaxosPromise = {
      kind: 'promise',
      epoch: host.epoch,
      ballot,
      decided,
      accepted,
      working,
    };
    host.out.pledge(promise, proposer === host.self ? { broadcast: false } : { to: proposer });
    return true;
  }

  /**
   * [PXS-A-2] Phase 2b: accepts unless a higher number was promised.
   * [PXS-A-3] The acceptance is sent once value and number are durable.
   */
  accept(
    host: AcceptorHost,
    ballot: View,
    value: Block,
    { fast = false }: { readonly fast?: boolean } = {},
  ): 'accepted' | 'again' | 'passed' {
    if (ballot < this.promised) return 'passed';

    const slot = value.header.height;
    const held = this.#accepted.get(slot);
    const number = this.#proposalNumberOf(ballot, fast);
    // In a fast round the first of many proposals wins. It never replaces the value of the classic round.
    const isTaken = held !== undefined && (fast ? held.ballot >= number : held.ballot > number);
    if (isTaken) {
      if (held.ballot !== number || !equalBytes(held.value.hash, value.hash)) return 'passed';
      return this.#pledgeAgainIfUnsent(value, fast);
    }
    if (held?.ballot === number) {
      assert(equalBytes(held.value.hash, value.hash), 'a proposer proposes one value in a slot of its ballot');
      return this.#pledgeAgainIfUnsent(value, fast);
    }

    this.#raisePromise(host, ballot);
    const { hash } = value;
    if (held === undefined || !equalBytes(held.value.hash, hash)) {
      const bytes = { header: value.headerBytes, body: encodeBody(value.bundles) };
      host.out.records.push({ type: 'block', height: slot, hash, bytes });
    }
    host.out.records.push({ type: 'accepted', height: slot, hash, view: number });

    this.#accepted.set(slot, { ballot: number, value });
    this.#unsentSlots.delete(slot);
    this.#promised.fresh.push({ slot, hash, fast });
    return 'accepted';
  }

  /**
   * [PXS-A-4] Pledges an acceptance from before the restart again, since it may never have been sent.
   * Later ones are in `#sentAcceptances`.
   */
  #pledgeAgainIfUnsent({ header, hash }: Block, fast: boolean): 'again' {
    if (this.#unsentSlots.delete(header.height)) this.#promised.fresh.push({ slot: header.height, hash, fast });
    return 'again';
  }

  /** True if a different value was accepted for this slot and ballot, so the proposer sent two. */
  hasAcceptedOtherValue(ballot: View, { header, hash }: Block): boolean {
    const held = this.#accepted.get(header.height);
    return held?.ballot === this.#proposalNumberOf(ballot, false) && !equalBytes(held.value.hash, hash);
  }

  /** [PXS-A-5] Raises the promise, after pledging the pending acceptances under their old ballot. */
  #raisePromise(host: AcceptorHost, ballot: View): void {
    if (ballot === this.promised) return;
    this.flush(host);
    this.#promised = { ballot, fresh: [] };
    this.#writeHardState(host);
  }

  #writeHardState(host: AcceptorHost): void {
    const bytes = encodeHardState({ epoch: host.epoch, promised: this.promised, working: this.#working });
    host.out.records.push({ type: 'hard-state', bytes });
  }

  /**
   * [CHP-3] Records a working set, and confirms it once it is durable. Returns false if a higher ballot was promised.
   */
  recordWorkingSet(host: AcceptorHost, { ballot, cutoff, members }: WorkingSet, leader: ReplicaId): boolean {
    if (ballot < this.promised) return false;
    this.#raisePromise(host, ballot);

    if (this.#working?.ballot !== ballot) {
      this.#working = { ballot, cutoff, members };
      this.#writeHardState(host);
    }

    const to = leader === host.self ? { broadcast: false } : { to: leader };
    host.out.pledge({ kind: 'configured', epoch: host.epoch, ballot }, to);
    return true;
  }

  /** Pledges the acceptances since the last call to all learners, batched by round. */
  flush(host: AcceptorHost): void {
    const { ballot, fresh: all } = this.#promised;
    if (all.length === 0) return;

    this.#promised = { ballot, fresh: [] };
    all.sort((a, b) => a.slot - b.slot);
    for (const kind of ['accepted', 'fast-accepted'] as const) {
      const fresh = all.filter(({ fast }) => fast === (kind === 'fast-accepted'));
      for (let at = 0; at < fresh.length; at += ACCEPTED_SLOTS_MAX) {
        const positions = fresh.slice(at, at + ACCEPTED_SLOTS_MAX).map(({ slot, hash }) => ({ slot, hash }));
        host.out.pledge({ kind, epoch: host.epoch, ballot, positions });
      }
    }
  }

  /** Keeps a signed acceptance for retransmission, unless all its slots are decided. */
  keepForRetransmission(signed: SignedAcceptance, decided: Height): void {
    if ((signed.message.positions.at(-1)?.slot ?? 0) > decided) this.#sentAcceptances.push(signed);
  }

  /** Retransmits the acceptances of open slots. */
  retransmitAcceptances(host: AcceptorHost, to: ReplicaId | 'all'): void {
    for (const signed of this.#sentAcceptances) host.out.resend.push({ to, signed });
  }

  /** [CHP-6] Drops an auxiliary's values and unsent acceptances up to a height that the mains hold. */
  deleteAcceptedUpTo(host: AcceptorHost, upTo: Height): void {
    if (![...this.#accepted.keys()].some((slot) => slot <= upTo)) return;
    this.discardUpTo(upTo);
    this.#promised.fresh = this.#promised.fresh.filter(({ slot }) => slot > upTo);
    host.out.records.push({ type: 'forget-accepted', height: upTo });
  }

  discardUpTo(upTo: Height): void {
    for (const slot of this.#accepted.keys()) if (slot <= upTo) this.#accepted.delete(slot);
    for (const slot of this.#unsentSlots) if (slot <= upTo) this.#unsentSlots.delete(slot);
    this.#sentAcceptances = this.#sentAcceptances.filter(({ message }) => (message.positions.at(-1)?.slot ?? 0) > upTo);
  }

  dump() {
    return {
      promised: this.#promised,
      working: this.#working,
      accepted: this.#accepted,
      sentAcceptances: this.#sentAcceptances,
      unsentSlots: this.#unsentSlots,
    };
  }

  load({ promised, working, accepted, sentAcceptances, unsentSlots }: ReturnType<Acceptor['dump']>): void {
    this.#promised = promised;
    this.#working = working;
    this.#accepted = accepted;
    this.#sentAcceptances = sentAcceptances;
    this.#unsentSlots = unsentSlots;
  }
}
