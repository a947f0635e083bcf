// Fast Paxos: Lamport (2006). It extends Multi-Paxos (multi.ts), in which a follower's bundle
// must first travel to the leader. Here the leader can *open* its ballot. Every replica then sends its values directly
// to the acceptors, which saves one message delay.
//
// Each ballot has two rounds. In the *fast* round an acceptor accepts the first value that arrives for a slot. So two
// values can collide, and a value needs a *fast quorum* of three quarters. In the *classic* round only the leader
// proposes, and a majority is enough.
//
//   closed: the leader proposes ──a fast quorum is alive──▶ open: every replica proposes
//      ▲                                                      │
//      └── a new ballot, after frequent collisions, too few answers, or no progress
//
// If a slot of an open ballot gets no fast quorum, the leader settles it in the classic round (coordinated recovery,
// section 3.2). No round lies between the two, so the fast acceptances serve as promises, and no phase 1 is needed.
// After closing a ballot, the leader proposes alone for a time that doubles with each closing.
//
// The danger is that the leader sees only a majority of the acceptances, while a value may already be chosen. But any
// two fast quorums and a majority share an acceptor. So among a majority's reports at most one value can have had a
// fast quorum, and that value has the most votes. The leader proposes the value with the most votes
// (`pickRequiredValue`), and so does any later leader.
//
// In the paper a client proposes. Here its replica does, because a value needs a time and a proposer. So a client gains
// nothing at the leader, or with three members.
//
// Example: of five replicas, four are a fast quorum. The leader sees two acceptances of A and one of B for slot 7. With
// the two unseen acceptors A may have four, but B has three at most. So the leader proposes A. The bundles of B stay in
// their replica's mempool, and go into a later slot.

import { toHex } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import { fastQuorum } from '../base/quorum.ts';
import type { Hash, Height, Millis, ReplicaId, View } from '../base/types.ts';
import { asHeight, asMillis, asView, plus } from '../base/types.ts';
import { openSince } from '../crash/explain.ts';
import { flightMs } from '../crash/feed.ts';
import { bundlesFor } from '../crash/propose.ts';
import type { ReadContext } from '../crash/reads.ts';
import { chained, isValue } from '../crash/value.ts';
import type { CoreOptions, CoreRecovery } from '../engine/start.ts';
import type { Wait } from '../explanation.ts';
import type { FastAccepted, OpenRound, ReplicaMessage, ReplicaPledge, Verified } from '../wire/replica-messages.ts';
import { Acceptor } from './acceptor.ts';
import { waitForAcceptance } from './explain.ts';
import type { Cast } from './learner.ts';
import { MultiPaxos } from './multi.ts';
import { type Bound, highest, type PromisedValue } from './proposer.ts';
import { type PaxosProposal, sayProposal } from './retransmit.ts';

/** A ballot has two rounds: an even number for the fast one, and the next one for the classic. */
const roundOf = (ballot: View, fast: boolean): View => asView(2 * ballot + (fast ? 0 : 1));
const isFast = (round: View): boolean => round % 2 === 0;

/** Each collision adds 1, and each block without one subtracts a quarter. At this score the leader proposes alone. */
const COLLISIONS_MAX = 3;
/** The leader proposes alone for 2 T at first. The period doubles each time, up to this exponent. */
const DOUBLINGS_MAX = 6;
/** A ballot that has stayed open for this many T resets the doubling. */
const CALM_TIMEOUTS = 16;
/** Each block that needs no classic round takes this off the score of collisions. */
const COLLISION_DECAY = 1 / 4;

export class FastPaxos extends MultiPaxos {
  readonly #quorum: number;
  /** The latest known open ballot and its first slot. Obsolete once a higher ballot is promised. */
  #open: { readonly ballot: View; readonly from: Height } | null = null;
  /** At the leader: since when each slot could have been settled in the classic round. */
  #patience = new Map<Height, Millis>();
  #collisions = 0;
  #closings = 0;
  /** No ballot is opened before this time. */
  #closedUntil: Millis;
  #openedAt: Millis;
  /** Since when an accepted value has been undecided; the current time if there is none. */
  #busySince: Millis;
  #saidOpenAt: Millis;

  constructor(options: CoreOptions, recovery: CoreRecovery, now: Millis) {
    super(options, recovery, now);
    this.#quorum = fastQuorum(this.members);
    this.#closedUntil = now;
    this.#openedAt = now;
    this.#busySince = now;
    this.#saidOpenAt = now;
  }

  protected override makeAcceptor(): Acceptor {
    return new Acceptor(roundOf);
  }

  // ---- quorums ------------------------------------------------------------------------------------------------------

  /** [FST-Q-1] A majority in a classic round, in a fast one a fast quorum. */
  protected override isAcceptQuorum(voters: readonly ReplicaId[], _slot: Height, { ballot }: Cast): boolean {
    return voters.length >= (isFast(ballot) ? this.#quorum : this.s.quorums.quorum);
  }

  /**
   * [FST-P-1] (section 3.3.1, observation 4) Returns the value to propose, given the reports of `asked` acceptors. A
   * classic round has only one value. After a fast round, picks the value that a fast quorum may have accepted. If
   * there is none, nothing was chosen and any value is safe.
   */
  protected override pickRequiredValue(reports: readonly PromisedValue[], asked: number): Bound {
    const last = highest(reports, asked);
    if (!isFast(last.ballot)) return last;

    const found = new Map<string, PromisedValue[]>();
    for (const report of reports) {
      if (report.ballot !== last.ballot) continue;
      const name = toHex(report.hash);
      found.set(name, [...(found.get(name) ?? []), report]);
    }

    // Most votes first. The hash breaks a tie, so that the order of the reports does not matter.
    const byVotes = [...found].sort(([a, x], [b, y]) => y.length - x.length || (a < b ? -1 : 1));
    const votes = byVotes[0]![1];

    // The votes that a value needs among these acceptors to have a fast quorum with all the others.
    const mayBeChosen = asked + this.#quorum - this.members;
    assert((byVotes[1]?.[1].length ?? 0) < mayBeChosen, 'of one slot and fast round one value at most may be chosen');
    return { ballot: last.ballot, hash: votes[0]!.hash, holders: votes.map(({ by }) => by) };
  }

  protected override learn(slot: Height, ballot: View, hash: Hash, from: ReplicaId): void {
    super.learn(slot, roundOf(ballot, false), hash, from);
  }

  // ---- an open ballot -----------------------------------------------------------------------------------------------

  /** The first slot whose values go directly to the acceptors. Null if bundles go to the leader. */
  get #openFrom(): Height | null {
    if (this.#open === null || this.#open.ballot !== this.acceptor.promised) return null;
    if (!this.leads) return this.election.hears(this.s) ? this.#open.from : null;
    return this.#open.ballot === this.proposer.ballot ? this.#open.from : null;
  }

  /**
   * [FST-R-1] The leader may not know of a value chosen in a fast round.
   * But one member of any majority has accepted it, and reports its slot.
   */
  protected override get reading(): ReadContext | null {
    const reading = super.reading;
    if (reading === null) return null;
    const held = asHeight(Math.max(reading.held, this.acceptor.topOf(roundOf(this.acceptor.promised, true))));
    return { ...reading, held, top: asHeight(Math.max(reading.top, held)) };
  }

  protected override get forwardTo(): ReplicaId | null {
    return this.#openFrom === null ? super.forwardTo : null;
  }

  /** [FST-A-2] Proposes each value in the first slot in which this acceptor has accepted none. */
  protected override propose(): void {
    const from = this.#openFrom;
    if (from === null) return super.propose();

    const { s } = this;
    this.#followAccepted();
    for (;;) {
      const slot = asHeight(s.chainState.height + s.chain.length + 1);
      const bundles = slot < from ? null : bundlesFor(s, slot);
      if (bundles === null) return;

      const value = this.makeValue(slot, bundles);
      const { promised: ballot } = this.acceptor;
      sayProposal(s, { kind: 'fast-accept', epoch: s.epoch, ballot, value });

      this.hold(value);
      const result = this.acceptor.accept(s, ballot, value, { fast: true });
      assert(result === 'accepted', 'nothing was accepted in this slot');
      this.#followAccepted();
    }
  }

  /**
   * Updates `s.chain` to the blocks that the accepted values would become. The mempool picks bundles on top of these.
   */
  #followAccepted(): void {
    const { s } = this;
    const at = (index: number) => this.acceptor.acceptedIn(asHeight(s.chainState.height + 1 + index))?.value;
    if (s.chainOf.some((hash, index) => toHex(hash) !== toHex(at(index)?.hash ?? NOTHING))) this.dropChain();

    while (!s.chainState.endsEpoch(s.chain)) {
      const value = at(s.chain.length);
      if (value === undefined) return;
      s.chain.push(chained(s.chainState, s.chain, value));
      s.chainOf.push(value.hash);
    }
  }

  #onOpenRound({ ballot, from }: OpenRound, sender: ReplicaId): void {
    if (ballot < this.acceptor.promised) return this.reject(sender);
    this.sawBallot(ballot);
    this.heardLeader(ballot);

    if (this.#open?.ballot === ballot) return;
    this.#open = { ballot, from };
    this.s.mayPropose = true;
  }

  /** [FST-A-1] Accepts the first value that comes for a slot of an open ballot. */
  protected override onProposal(message: PaxosProposal, sender: ReplicaId): void {
    if (message.kind === 'accept') return super.onProposal(message, sender);
    const { ballot, value } = message;
    const slot = value.header.height;
    if (!this.takes(slot)) return;
    if (!isValue(value)) return this.s.out.refuse(sender, message.kind, 'not-a-value');
    if (ballot < this.acceptor.promised) return this.reject(sender);
    if (this.#open?.ballot !== ballot || slot < this.#open.from) return; // the proposer will retransmit

    this.hold(value);
    if (this.acceptor.accept(this.s, ballot, value, { fast: true }) === 'again') this.acceptor.repeat(this.s, sender);
  }

  #onFastAccepted({ ballot, positions }: FastAccepted, from: ReplicaId): void {
    this.sawBallot(ballot);
    for (const { slot, hash } of positions) super.learn(slot, roundOf(ballot, true), hash, from);
  }

  // ---- the leader of an open ballot ---------------------------------------------------------------------------------

  protected override advance(): void {
    super.advance();
    if (!this.isOver && this.leads && this.#openFrom !== null) this.#settle();
  }

  /**
   * [FST-C-1] Coordinated recovery. No round lies between a ballot's fast and classic rounds, so fast acceptances serve
   * as promises for the classic round. A classic quorum of them tells the leader what to propose.
   */
  #settle(): void {
    const { s } = this;
    const { ballot } = this.proposer;
    const round = roundOf(ballot, true);
    for (let at = s.chainState.height + 1; at <= s.chainState.height + s.parameters.window; at++) {
      const slot = asHeight(at);
      if (this.proposer.proposals.has(slot) || this.learner.chosen(slot) !== undefined) continue;

      const reports = this.learner
        .votes(slot)
        .flatMap(([by, cast]): PromisedValue[] => (cast.ballot === round ? [{ slot, ...cast, by }] : []));
      if (reports.length < s.quorums.quorum) continue;

      const since = this.#patience.get(slot) ?? s.now;
      this.#patience.set(slot, since);
      const bound = this.pickRequiredValue(reports, reports.length);
      // No value can reach a fast quorum any more, even with all acceptors that have not answered.
      const collided = bound.holders.length + this.members - reports.length < this.#quorum;
      if (!collided && s.now - since <= s.parameters.viewTimeoutMs / 4) continue;

      const value = this.findValue(bound.hash);
      if (value === undefined) s.catchUp.want(s, slot, bound.hash, bound.holders);
      else {
        if (collided) this.#collisions += 1;
        this.put(value);
      }
    }
  }

  protected override onTime(): void {
    super.onTime();
    if (!this.leads) return;

    const { s } = this;
    const { viewTimeoutMs: timeout, heartbeatMs } = s.parameters;
    const enough = this.heardWithin(timeout) >= this.#quorum;
    if (this.#openFrom === null) {
      // The ballot stays closed while the uplink is full, because values would collide at once. [LINK-14]
      if (this.uplink().isFull) this.#closedUntil = asMillis(Math.max(this.#closedUntil, s.now + 2 * timeout));
      if (enough && this.isFree && s.now >= this.#closedUntil) this.#openRound();
      return;
    }

    if (s.now - this.#openedAt > CALM_TIMEOUTS * timeout) this.#closings = 0;
    if (this.acceptor.open === 0) this.#busySince = s.now;

    const why = this.#reasonToClose(enough);
    if (why !== null) {
      this.#closings += 1;
      this.#closedUntil = plus.millis(s.now, timeout * 2 ** Math.min(this.#closings, DOUBLINGS_MAX));
      return this.campaign(why);
    }

    if (s.now - this.#saidOpenAt >= heartbeatMs) this.#sayOpen('all');
  }

  /** [FST-C-2] Returns why the leader must close its open ballot, or null. `enough`: a fast quorum is alive. */
  #reasonToClose(enough: boolean): string | null {
    const { s } = this;
    if (!enough) return 'too few answer for a fast quorum';
    const waitedMs = s.now - Math.max(s.decidedAt, this.#busySince);
    if (waitedMs > s.parameters.viewTimeoutMs + flightMs(s)) return 'nothing is chosen in the fast round';
    return this.#collisions >= COLLISIONS_MAX ? 'values collide too often' : null;
  }

  /** [FST-A-1] Sends the "any" message for all slots above the leader's proposals. */
  #openRound(): void {
    const { s, proposer } = this;
    const top = Math.max(s.chainState.height, proposer.bounds?.decided ?? 0, ...proposer.proposals.keys());
    this.#open = { ballot: proposer.ballot, from: asHeight(top + 1) };

    this.#openedAt = s.now;
    this.#busySince = s.now;
    this.#collisions = 0;
    this.#patience.clear();

    s.mayPropose = true;
    this.#sayOpen('all');
  }

  #sayOpen(to: ReplicaId | 'all'): void {
    if (this.#open === null || this.#open.ballot !== this.proposer.ballot) return;
    if (to === 'all') this.#saidOpenAt = this.s.now;
    this.s.out.say(to, { kind: 'open-round', epoch: this.s.epoch, ...this.#open });
  }

  /** In an open ballot each slot waits for a fast quorum, not for the leader. */
  protected override waits(): Wait[] {
    const { s, ballot, acceptor, proposer } = this;
    const waits = super.waits();
    if (this.#openFrom === null || !this.active) return waits;

    const all = s.members.map(({ id }) => id);
    const fast: Wait[] = [];
    for (let at = s.chainState.height + 1; at <= s.chainState.height + s.parameters.window; at++) {
      const slot = asHeight(at);
      const casts = this.acceptedBy(slot);
      const held = acceptor.acceptedIn(slot) !== undefined;
      if (proposer.proposals.has(slot) || (!held && casts.length === 0)) continue;
      const among = all.filter((id) => held || id !== s.self); // the value may not have arrived here
      fast.push(waitForAcceptance(s, ballot, casts, { slot, need: this.#quorum, among, since: openSince(s) }));
    }

    return [...waits.filter(({ what }) => what !== 'pre-prepare'), ...fast];
  }

  // ---- other overrides of Multi-Paxos -------------------------------------------------------------------------------

  protected override wantsOwn(message: ReplicaMessage, sender: ReplicaId): boolean {
    switch (message.kind) {
      case 'open-round':
        return this.ownerOf(message.ballot) === sender;
      case 'fast-accept':
        return this.takes(message.value.header.height);
      case 'fast-accepted':
        return message.positions.some(({ slot }) => this.takes(slot) && this.learner.chosen(slot) === undefined);
      default:
        return super.wantsOwn(message, sender);
    }
  }

  protected override onOwnKind(signed: Verified<ReplicaMessage>): void {
    const { kind, message, sender } = signed;
    if (kind === 'open-round') return this.#onOpenRound(message, sender);
    if (kind === 'fast-accept') return this.onProposal(message, sender);
    if (kind === 'fast-accepted') return this.#onFastAccepted(message, sender);
    super.onOwnKind(signed);
  }

  protected override onPledge(signed: Verified<ReplicaPledge>): void {
    const { kind, message, sender } = signed;
    if (kind !== 'fast-accepted') return super.onPledge(signed);
    this.acceptor.said(signed, this.s.chainState.height);
    this.#onFastAccepted(message, sender);
  }

  protected override forget(height: Height): void {
    if (!this.proposer.proposals.has(height)) this.#collisions = Math.max(0, this.#collisions - COLLISION_DECAY);
    super.forget(height);
    for (const slot of this.#patience.keys()) if (slot <= height) this.#patience.delete(slot);
  }

  protected override forgive(lateMs: number): void {
    super.forgive(lateMs);
    this.#openedAt = this.later(this.#openedAt, lateMs);
    this.#busySince = this.later(this.#busySince, lateMs);
    for (const [slot, since] of this.#patience) this.#patience.set(slot, this.later(since, lateMs));
  }

  protected override retransmit(to: ReplicaId | 'all'): void {
    super.retransmit(to);
    if (this.leads) this.#sayOpen(to);
  }

  protected override get proposals(): PaxosProposal[] {
    const { s, acceptor } = this;
    const proposals = super.proposals;
    const { promised: ballot } = acceptor;
    for (let at = s.chainState.height + 1; at <= s.chainState.height + s.parameters.window; at++) {
      const held = acceptor.acceptedIn(asHeight(at));
      if (held?.value.header.proposer === s.self && held.ballot === roundOf(ballot, true))
        proposals.push({ kind: 'fast-accept', epoch: s.epoch, ballot, value: held.value });
    }
    return proposals;
  }

  override dump() {
    return {
      ...super.dump(),
      openBallot: this.#open,
      recoverableSince: this.#patience,
      collisions: this.#collisions,
      closings: this.#closings,
      closedUntil: this.#closedUntil,
      openedAt: this.#openedAt,
      busySince: this.#busySince,
      openSentAt: this.#saidOpenAt,
    };
  }

  override load(fields: ReturnType<FastPaxos['dump']>): void {
    super.load(fields);
    this.#open = fields.openBallot;
    this.#patience = fields.recoverableSince;
    this.#collisions = fields.collisions;
    this.#closings = fields.closings;
    this.#closedUntil = fields.closedUntil;
    this.#openedAt = fields.openedAt;
    this.#busySince = fields.busySince;
    this.#saidOpenAt = fields.openSentAt;
  }
}

const NOTHING = new Uint8Array(32);
