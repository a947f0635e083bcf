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
import { type ProtocolState, pendingSince, rolesOf } from '../crash/explain.ts';
import { inFlightAllowanceMs } from '../crash/flow-control.ts';
import { maybePickBundles } from '../crash/propose.ts';
import type { ReadContext } from '../crash/reads.ts';
import { isReceivingSlowFrame } from '../crash/suspicion.ts';
import { buildBlockFromValue, isValue } from '../crash/value.ts';
import type { CoreOptions, CoreRecovery } from '../engine/start.ts';
import type { Wait } from '../explanation.ts';
import type { FastAccepted, OpenRound, ReplicaMessage, ReplicaPledge, Verified } from '../wire/replica-messages.ts';
import { Acceptor } from './acceptor.ts';
import { describeAcceptanceWait } from './explain.ts';
import type { Acceptance } from './learner.ts';
import { MultiPaxos } from './multi.ts';
import { type PromisedValue, pickHighestBallot, type RequiredValue } from './proposer.ts';
import { type PaxosProposal, sendProposal } from './retransmit.ts';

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
  readonly #fastQuorum: number;
  /** The latest known open ballot and its first slot. Obsolete once a higher ballot is promised. */
  #openBallot: { readonly ballot: View; readonly from: Height } | null = null;
  /** At the leader: since when each slot could have been settled in the classic round. */
  #recoverableSince = new Map<Height, Millis>();
  #collisions = 0;
  /** All collisions that this replica has settled. Only for diagnostics. */
  #collisionCount = 0;
  #closings = 0;
  /** No ballot is opened before this time. */
  #closedUntil: Millis;
  #openedAt: Millis;
  /** Since when an accepted value has been undecided; the current time if there is none. */
  #busySince: Millis;
  #openSentAt: Millis;

  constructor(options: CoreOptions, recovery: CoreRecovery, now: Millis) {
    super(options, recovery, now);
    this.#fastQuorum = fastQuorum(this.memberCount);
    this.#closedUntil = now;
    this.#openedAt = now;
    this.#busySince = now;
    this.#openSentAt = now;
  }

  protected override makeAcceptor(): Acceptor {
    return new Acceptor(roundOf);
  }

  // ---- quorums ------------------------------------------------------------------------------------------------------

  /** [FST-Q-1] A majority in a classic round, in a fast one a fast quorum. */
  protected override isAcceptQuorum(voters: readonly ReplicaId[], _slot: Height, { ballot }: Acceptance): boolean {
    return voters.length >= (isFast(ballot) ? this.#fastQuorum : this.s.quorums.quorum);
  }

  /**
   * [FST-P-1] (section 3.3.1, observation 4) Returns the value to propose, given the reports of `asked` acceptors. A
   * classic round has only one value. After a fast round, picks the value that a fast quorum may have accepted. If
   * there is none, nothing was chosen and any value is safe.
   */
  protected override pickRequiredValue(reports: readonly PromisedValue[], asked: number): RequiredValue {
    const last = pickHighestBallot(reports, asked);
    if (!isFast(last.ballot)) return last;

    const reportsByHash = new Map<string, PromisedValue[]>();
    for (const report of reports) {
      if (report.ballot !== last.ballot) continue;
      const name = toHex(report.hash);
      reportsByHash.set(name, [...(reportsByHash.get(name) ?? []), report]);
    }

    // Most votes first. The hash breaks a tie, so that the order of the reports does not matter.
    const byVotes = [...reportsByHash].sort(([a, x], [b, y]) => y.length - x.length || (a < b ? -1 : 1));
    const votes = byVotes[0]![1];

    // The votes that a value needs among these acceptors to have a fast quorum with all the others.
    const mayBeChosen = asked + this.#fastQuorum - this.memberCount;
    assert((byVotes[1]?.[1].length ?? 0) < mayBeChosen, 'of one slot and fast round one value at most may be chosen');
    return { ballot: last.ballot, hash: votes[0]!.hash, holders: votes.map(({ by }) => by) };
  }

  protected override countAcceptance(slot: Height, ballot: View, hash: Hash, from: ReplicaId): void {
    super.countAcceptance(slot, roundOf(ballot, false), hash, from);
  }

  // ---- an open ballot -----------------------------------------------------------------------------------------------

  /** The first slot whose values go directly to the acceptors. Null if bundles go to the leader. */
  get #openFrom(): Height | null {
    if (this.#openBallot === null || this.#openBallot.ballot !== this.acceptor.promised) return null;
    if (!this.isLeader) return this.election.hasLiveLeader(this.s) ? this.#openBallot.from : null;
    return this.#openBallot.ballot === this.proposer.ballot ? this.#openBallot.from : null;
  }

  /**
   * [FST-R-1] The leader may not know of a value chosen in a fast round.
   * But one member of any majority has accepted it, and reports its slot.
   */
  protected override get readContext(): ReadContext | null {
    const reading = super.readContext;
    if (reading === null) return null;
    const held = asHeight(
      Math.max(reading.held, this.acceptor.highestAcceptedSlot(roundOf(this.acceptor.promised, true))),
    );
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
    this.#predictChainFromAccepted(from);
    for (;;) {
      const slot = asHeight(s.chainState.height + s.chain.length + 1);
      const bundles = slot < from ? null : maybePickBundles(s, slot);
      if (bundles === null) return;

      const value = this.makeValue(slot, bundles);
      const { promised: ballot } = this.acceptor;
      sendProposal(s, { kind: 'fast-accept', epoch: s.epoch, ballot, value });

      this.cacheValue(value);
      const result = this.acceptor.accept(s, ballot, value, { fast: true });
      assert(result === 'accepted', 'nothing was accepted in this slot');
      this.#predictChainFromAccepted(from);
    }
  }

  /**
   * Updates `s.chain` to the blocks that the accepted values would become. The mempool picks bundles on top of these.
   */
  #predictChainFromAccepted(from: Height): void {
    const { s } = this;
    const at = (index: number) => {
      const slot = asHeight(s.chainState.height + 1 + index);
      const held = this.acceptor.acceptedIn(slot);
      // In an open slot, the value of an earlier ballot was not chosen, and nobody will propose it again.
      const isAbandoned = slot >= from && (held?.ballot ?? 0) < roundOf(this.acceptor.promised, true);
      return isAbandoned ? undefined : held?.value;
    };
    if (s.chainValueHashes.some((hash, index) => toHex(hash) !== toHex(at(index)?.hash ?? ZERO_HASH)))
      this.dropPredictedChain();

    while (!s.chainState.endsEpoch(s.chain)) {
      const value = at(s.chain.length);
      if (value === undefined) return;
      s.chain.push(buildBlockFromValue(s.chainState, s.chain, value));
      s.chainValueHashes.push(value.hash);
    }
  }

  #onOpenRound({ ballot, from }: OpenRound, sender: ReplicaId): void {
    if (ballot < this.acceptor.promised) return this.sendReject(sender);
    this.onBallotSeen(ballot);
    this.onLeaderMessage(ballot);

    if (this.#openBallot?.ballot === ballot) return;
    this.#openBallot = { ballot, from };
    this.s.mayPropose = true;
  }

  /** [FST-A-1] Accepts the first value that comes for a slot of an open ballot. */
  protected override onProposal(message: PaxosProposal, sender: ReplicaId): void {
    if (message.kind === 'accept') return super.onProposal(message, sender);
    const { ballot, value } = message;
    const slot = value.header.height;
    if (!this.isSlotInRange(slot)) return;
    if (!isValue(value)) return this.s.out.refuse(sender, message.kind, 'not-a-value');

    this.cacheValue(value); // LINK-11: a later ballot may propose the value by its hash
    if (ballot < this.acceptor.promised) return this.sendReject(sender);
    if (this.#openBallot?.ballot !== ballot || slot < this.#openBallot.from) return; // the proposer will retransmit

    if (this.acceptor.accept(this.s, ballot, value, { fast: true }) === 'again')
      this.acceptor.retransmitAcceptances(this.s, sender);
  }

  #onFastAccepted({ ballot, positions }: FastAccepted, from: ReplicaId): void {
    this.onBallotSeen(ballot);
    for (const { slot, hash } of positions) super.countAcceptance(slot, roundOf(ballot, true), hash, from);
  }

  // ---- the leader of an open ballot ---------------------------------------------------------------------------------

  protected override decideReadySlots(): void {
    super.decideReadySlots();
    if (!this.hasEpochEnded && this.isLeader && this.#openFrom !== null) this.#recoverUnchosenSlots();
  }

  /**
   * [FST-C-1] Coordinated recovery. No round lies between a ballot's fast and classic rounds, so fast acceptances serve
   * as promises for the classic round. A classic quorum of them tells the leader what to propose.
   */
  #recoverUnchosenSlots(): void {
    const { s } = this;
    const { ballot } = this.proposer;
    const round = roundOf(ballot, true);
    for (let at = s.chainState.height + 1; at <= s.chainState.height + s.parameters.window; at++) {
      const slot = asHeight(at);
      if (this.proposer.proposals.has(slot) || this.learner.chosenAt(slot) !== undefined) continue;

      const reports = this.learner
        .votesAt(slot)
        .flatMap(([by, cast]): PromisedValue[] => (cast.ballot === round ? [{ slot, ...cast, by }] : []));
      if (reports.length < s.quorums.quorum) continue;

      const since = this.#recoverableSince.get(slot) ?? s.now;
      this.#recoverableSince.set(slot, since);
      const bound = this.pickRequiredValue(reports, reports.length);
      // No value can reach a fast quorum any more, even with all acceptors that have not answered.
      const collided = bound.holders.length + this.memberCount - reports.length < this.#fastQuorum;
      if (!collided && s.now - since <= s.parameters.viewTimeoutMs / 4) continue;

      const value = this.findValue(bound.hash);
      if (value === undefined) s.catchUp.requestBlockByHash(s, slot, bound.hash, bound.holders);
      else {
        if (collided) this.#collisions += 1;
        if (collided) this.#collisionCount += 1;
        this.proposeValue(value);
      }
    }
  }

  protected override checkTimers(): void {
    super.checkTimers();
    if (!this.isLeader) return;

    const { s } = this;
    const { viewTimeoutMs: timeout, heartbeatMs } = s.parameters;
    const hasFastQuorum = this.countActiveWithin(timeout) >= this.#fastQuorum;
    if (this.#openFrom === null) {
      // The ballot stays closed while the uplink is full, because values would collide at once. [LINK-14]
      if (this.uplinkLoad().isFull) this.#closedUntil = asMillis(Math.max(this.#closedUntil, s.now + 2 * timeout));
      if (hasFastQuorum && this.canProposeNewValues && s.now >= this.#closedUntil) this.#openFastRound();
      return;
    }

    if (s.now - this.#openedAt > CALM_TIMEOUTS * timeout) this.#closings = 0;
    if (!this.#hasUndecidedAcceptance || isReceivingSlowFrame(s)) this.#busySince = s.now;

    const why = this.#reasonToClose(hasFastQuorum);
    if (why !== null) {
      this.#closings += 1;
      this.#closedUntil = plus.millis(s.now, timeout * 2 ** Math.min(this.#closings, DOUBLINGS_MAX));
      return this.startElection(why);
    }

    if (s.now - this.#openSentAt >= heartbeatMs) this.#sendOpenRound('all');
  }

  /**
   * [FST-C-2] True if any acceptor has accepted a value of this ballot that is not decided. The value may have reached
   * only a few acceptors before its proposer failed, and reads wait for its slot (FST-R-1).
   */
  get #hasUndecidedAcceptance(): boolean {
    return this.proposer.proposals.size > 0 || this.learner.hasVotesFrom(roundOf(this.proposer.ballot, true));
  }

  /** [FST-C-2] Returns why the leader must close its open ballot, or null. `hasFastQuorum`: a fast quorum is alive. */
  #reasonToClose(hasFastQuorum: boolean): string | null {
    const { s } = this;
    if (!hasFastQuorum) return 'too few answer for a fast quorum';
    const waitedMs = s.now - Math.max(s.decidedAt, this.#busySince);
    if (waitedMs > s.parameters.viewTimeoutMs + inFlightAllowanceMs(s)) return 'nothing is chosen in the fast round';
    return this.#collisions >= COLLISIONS_MAX ? 'values collide too often' : null;
  }

  /** [FST-A-1] Sends the "any" message for all slots above the leader's proposals. */
  #openFastRound(): void {
    const { s, proposer } = this;
    const top = Math.max(s.chainState.height, proposer.bounds?.decided ?? 0, ...proposer.proposals.keys());
    this.#openBallot = { ballot: proposer.ballot, from: asHeight(top + 1) };

    this.#openedAt = s.now;
    this.#busySince = s.now;
    this.#collisions = 0;
    this.#recoverableSince.clear();

    s.mayPropose = true;
    this.#sendOpenRound('all');
  }

  #sendOpenRound(to: ReplicaId | 'all'): void {
    if (this.#openBallot === null || this.#openBallot.ballot !== this.proposer.ballot) return;
    if (to === 'all') this.#openSentAt = this.s.now;
    this.s.out.sendTo(to, { kind: 'open-round', epoch: this.s.epoch, ...this.#openBallot });
  }

  protected override explainState(): ProtocolState {
    const fastRound = { isOpen: this.#openFrom !== null, collisions: this.#collisionCount };
    return { ...super.explainState(), ...(fastRound.isOpen && { roles: rolesOf(true) }), fastRound };
  }

  /** In an open ballot each slot waits for a fast quorum, not for the leader. */
  protected override explainWaits(): Wait[] {
    const { s, ballot, acceptor, proposer } = this;
    const waits = super.explainWaits();
    if (this.#openFrom === null || !this.active) return waits;

    const all = s.members.map(({ id }) => id);
    const fast: Wait[] = [];
    for (let at = s.chainState.height + 1; at <= s.chainState.height + s.parameters.window; at++) {
      const slot = asHeight(at);
      const casts = this.acceptancesAt(slot);
      const held = acceptor.acceptedIn(slot) !== undefined;
      if (proposer.proposals.has(slot) || (!held && casts.length === 0)) continue;
      const among = all.filter((id) => held || id !== s.self); // the value may not have arrived here
      fast.push(
        describeAcceptanceWait(s, ballot, casts, { slot, need: this.#fastQuorum, among, since: pendingSince(s) }),
      );
    }

    return [...waits.filter(({ what }) => what !== 'pre-prepare'), ...fast];
  }

  // ---- other overrides of Multi-Paxos -------------------------------------------------------------------------------

  protected override isConsensusMessageUseful(message: ReplicaMessage, sender: ReplicaId): boolean {
    switch (message.kind) {
      case 'open-round':
        return this.ownerOf(message.ballot) === sender;
      case 'fast-accept':
        return this.isSlotInRange(message.value.header.height);
      case 'fast-accepted':
        return message.positions.some(
          ({ slot }) => this.isSlotInRange(slot) && this.learner.chosenAt(slot) === undefined,
        );
      default:
        return super.isConsensusMessageUseful(message, sender);
    }
  }

  protected override onConsensusMessage(signed: Verified<ReplicaMessage>): void {
    const { kind, message, sender } = signed;
    if (kind === 'open-round') return this.#onOpenRound(message, sender);
    if (kind === 'fast-accept') return this.onProposal(message, sender);
    if (kind === 'fast-accepted') return this.#onFastAccepted(message, sender);
    super.onConsensusMessage(signed);
  }

  protected override onOwnPledge(signed: Verified<ReplicaPledge>): void {
    const { kind, message, sender } = signed;
    if (kind !== 'fast-accepted') return super.onOwnPledge(signed);
    this.acceptor.keepForRetransmission(signed, this.s.chainState.height);
    this.#onFastAccepted(message, sender);
  }

  protected override discardUpTo(height: Height): void {
    if (!this.proposer.proposals.has(height)) this.#collisions = Math.max(0, this.#collisions - COLLISION_DECAY);
    super.discardUpTo(height);
    for (const slot of this.#recoverableSince.keys()) if (slot <= height) this.#recoverableSince.delete(slot);
  }

  protected override extendTimers(lateMs: number): void {
    super.extendTimers(lateMs);
    this.#openedAt = this.shiftByStall(this.#openedAt, lateMs);
    this.#busySince = this.shiftByStall(this.#busySince, lateMs);
    for (const [slot, since] of this.#recoverableSince)
      this.#recoverableSince.set(slot, this.shiftByStall(since, lateMs));
  }

  protected override retransmit(to: ReplicaId | 'all'): void {
    super.retransmit(to);
    if (this.isLeader) this.#sendOpenRound(to);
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
      openBallot: this.#openBallot,
      recoverableSince: this.#recoverableSince,
      collisions: this.#collisions,
      collisionCount: this.#collisionCount,
      closings: this.#closings,
      closedUntil: this.#closedUntil,
      openedAt: this.#openedAt,
      busySince: this.#busySince,
      openSentAt: this.#openSentAt,
    };
  }

  override load(fields: ReturnType<FastPaxos['dump']>): void {
    super.load(fields);
    this.#openBallot = fields.openBallot;
    this.#recoverableSince = fields.recoverableSince;
    this.#collisions = fields.collisions;
    this.#collisionCount = fields.collisionCount;
    this.#closings = fields.closings;
    this.#closedUntil = fields.closedUntil;
    this.#openedAt = fields.openedAt;
    this.#busySince = fields.busySince;
    this.#openSentAt = fields.openSentAt;
  }
}

const ZERO_HASH = new Uint8Array(32);
