// Basic Paxos: Lamport, Paxos Made Simple (2001), section 2. 2f+1 replicas choose one value for each slot of the log,
// although up to f of them crash. Read this variant first. protocol/core.ts says how to drive a core, and crash/core.ts
// turns chosen values into blocks.
//
// THE PROTOCOL
//
// Every replica is a proposer, an acceptor and a learner, and nobody leads. A replica with something to order starts a
// *ballot* for the next slot. Ballot b belongs to member b mod n, so no two proposers use the same number.
//
//   1a  paxos-prepare   the proposer announces a ballot above all that it has seen
//   1b  promise         an acceptor promises to accept nothing lower, and reports what it has accepted
//   2a  accept          with promises from a majority, the proposer sends a value: the reported one with the highest
//                       ballot, or its own if none was reported
//   2b  accepted        an acceptor accepts unless it has promised a higher ballot, and tells all learners
//
// A value is *chosen* when a majority has accepted it in one ballot. The proposer goes through these states:
//
//   idle ──▶ preparing ──a majority has promised──▶ proposing ──the slot is decided──▶ idle
//                └──────────a higher ballot, or no answer──┴──▶ idle, and backing off
//
// WHY ONLY ONE VALUE IS CHOSEN
//
//   1. Suppose that a majority accepts the value v in ballot b. The proposer of any higher ballot needs promises from a
//      majority, and the two majorities share an acceptor.
//   2. That acceptor accepted v before it promised, because it would have refused afterwards. So it reports ballot b or
//      a higher one, or says that the slot is decided.
//   3. By induction all ballots between the two have proposed v. So the highest reported value is v, and the proposer
//      proposes v again.
//   4. Promises and acceptances are pledges, which leave only when they are durable. So a crash does not break step 2.
//
// Progress is not guaranteed: two proposers can preempt each other for ever (section 2.4). So the loser backs off for a
// growing, pseudo-random time, and a replica that sees another's ballot *yields* for a moment. A busy proposer would
// then never let the others go first. So a replica that waits gives that proposer its bundles, and stops yielding if
// they are not decided.
//
// Example: node-0 gets the value A accepted by itself and node-1 in ballot 3, and crashes. A is chosen, but no learner
// knows that yet. node-2 starts ballot 5 for its value B. The promise of node-1 reports A, so node-2 proposes A. B
// waits for the next slot.
//
// THE FILES
//
// acceptor.ts, proposer.ts and learner.ts are the three roles, and hold the rules for safety. hard-state.ts encodes the
// promise, and retransmit.ts repeats lost proposals. Each variant adds who proposes, and when:
//
//   basic.ts   any replica, with both phases for each slot, one slot at a time
//   multi.ts   a leader, which runs phase 1 once for all slots
//   cheap.ts   Multi-Paxos in which f replicas work only after a failure
//   fast.ts    Multi-Paxos in which any replica may send a value straight to the acceptors

import { assert } from '../base/assert.ts';
import { PROPOSED_INTERVALS } from '../base/bounds.ts';
import { LayoutWriter } from '../base/layout.ts';
import { transferMs } from '../base/send-window.ts';
import type { Hash, Height, Millis, ReplicaId, View } from '../base/types.ts';
import { asHeight, asMillis, asView, plus } from '../base/types.ts';
import { CrashCore } from '../crash/core.ts';
import { ballotTimeoutMs } from '../crash/election.ts';
import { describeWait, type ProtocolState, rolesOf } from '../crash/explain.ts';
import { inFlightAllowanceMs } from '../crash/flow-control.ts';
import { pickBundles } from '../crash/propose.ts';
import type { ReadContext } from '../crash/reads.ts';
import { measureOldestBundle } from '../crash/suspicion.ts';
import { isValue } from '../crash/value.ts';
import type { CoreOptions, CoreRecovery } from '../engine/start.ts';
import type { Wait } from '../explanation.ts';
import type { Accept, PaxosPromise, ReplicaMessage, ReplicaPledge, Verified } from '../wire/replica-messages.ts';
import { Acceptor } from './acceptor.ts';
import { describeAcceptanceWait, explainSlots } from './explain.ts';
import { decodeHardState } from './hard-state.ts';
import { Learner } from './learner.ts';
import { type BindingRules, ownBallotAbove, Proposer, pickHighestBallot } from './proposer.ts';
import { resolveOrRequestProposal, retransmitProposals, sendMissingValue, sendProposal } from './retransmit.ts';

/** [PXS-B-3] A proposer backs off for up to this many heartbeats, doubled with each failure at most so many times. */
const BACK_OFF = { heartbeats: 4, doublingsMax: 6 } as const;
/** [PXS-B-2] A backlog lets the oldest bundle wait at most this many T longer. */
const BACKLOG_TIMEOUTS_MAX = 5;

export class BasicPaxos extends CrashCore {
  readonly #acceptor = new Acceptor();
  readonly #proposer = new Proposer();
  readonly #learner = new Learner();
  /** The highest ballot seen in any message. */
  #highestBallot: View;
  #begunAt: Millis;
  /** When this replica last sent its prepare. */
  #preparedAt: Millis;
  /** [PXS-B-3] The end of the pause after a failed ballot. */
  #backoffUntil: Millis;
  /** [PXS-B-2] Until this time another proposer goes first. */
  #yieldUntil: Millis;
  /** [PXS-B-2] The proposer that has left this replica's oldest bundle waiting for too long. */
  #blamedProposer: ReplicaId | null = null;
  /** This replica's superseded or unanswered ballots since the last decision. */
  #failureCount = 0;
  #ballotCount = 0;

  constructor(options: CoreOptions, recovery: CoreRecovery, now: Millis) {
    super(options, recovery, now);
    const { hardState, accepted } = this.recoverDecided(recovery);
    const hard = hardState === null ? null : decodeHardState(hardState);
    assert(hard !== undefined, 'the hard state is of a version and a protocol that this program knows');
    this.#acceptor.restore(this.s, hard, recovery.guard.view, accepted);

    this.#highestBallot = this.#acceptor.promised;
    this.#begunAt = now;
    this.#preparedAt = now;
    this.#backoffUntil = now;
    this.#yieldUntil = now;
  }

  // ---- nobody leads -------------------------------------------------------------------------------------------------

  /** Always 0, because there is no leader. Clients try member 0 first, but may use any member. */
  protected get ballot(): View {
    return asView(0);
  }

  protected get active(): boolean {
    return this.countActiveWithin(2 * this.s.parameters.viewTimeoutMs) >= this.s.quorums.quorum;
  }

  protected get currentLeader(): null {
    return null;
  }

  /** [PXS-B-2] Times the oldest bundle. A backlog may explain a longer wait, and a new proposer would get it all again. */
  protected override onHeartbeat(): void {
    const { s } = this;
    const proposer = this.ownerOf(this.#highestBallot);
    const backlogMs = Math.min(
      transferMs(s.mempool.bytes * this.memberCount),
      BACKLOG_TIMEOUTS_MAX * s.parameters.viewTimeoutMs,
    );
    const isLate = measureOldestBundle(s, proposer, backlogMs) > 1;
    this.#blamedProposer = isLate ? (this.#blamedProposer ?? proposer) : null;
  }

  /** [PXS-B-2] Gives this proposer time to finish. Unless it is the blamed one, it also gets a fresh chance. */
  #yieldTo(proposer: ReplicaId, heartbeats: number): void {
    const { s } = this;
    this.#yieldUntil = asMillis(Math.max(this.#yieldUntil, s.now + heartbeats * s.parameters.heartbeatMs));
    if (this.#blamedProposer === null || this.#blamedProposer === proposer) return;

    this.#blamedProposer = null;
    s.suspicion.clocks.oldestSince = s.now;
  }

  /** [PXS-B-2] [PXS-B-3] No ballot starts before this time. */
  get #waitUntil(): Millis {
    return asMillis(Math.max(this.#backoffUntil, this.#blamedProposer === null ? this.#yieldUntil : 0));
  }

  /** [PXS-B-2] A replica that lets another proposer go first gives it its bundles. */
  protected get forwardTo(): ReplicaId | null {
    const proposer = this.ownerOf(this.#highestBallot);
    return proposer !== this.s.self && this.s.now < this.#waitUntil ? proposer : null;
  }

  /**
   * [PXS-B-4] A quorum read: Charapko, Ailijiang and Demirbas, Linearizable Quorum Reads in Paxos (HotStorage 2019).
   * Each replica sends its own queries, under a fixed number.
   * In any majority, one member has accepted or decided the highest chosen slot.
   */
  protected get readContext(): ReadContext {
    const { s } = this;
    const held = asHeight(Math.max(s.chainState.height, this.#acceptor.highestAcceptedSlot()));
    return {
      leads: asView(this.memberCount + s.self),
      follows: null,
      top: held,
      held,
      tryConfirmLeader: () => true,
      isReadQuorum: ({ size }) => size >= s.quorums.quorum,
    };
  }

  protected get elections(): number {
    return this.#ballotCount;
  }

  // ---- the proposer -------------------------------------------------------------------------------------------------

  get #nextSlot(): Height {
    return plus.height(this.s.chainState.height, 1);
  }

  /** [PXS-B-1] Starts a ballot for the next slot, to order pooled bundles or to finish an abandoned instance. */
  protected propose(): void {
    const { s } = this;
    if (this.#proposer.phase !== 'idle' || s.now < this.#waitUntil || !this.active) return;
    if (this.#nextSlot > s.checkpoints.anchorHeight + PROPOSED_INTERVALS * s.parameters.checkpointInterval) return;

    const isAbandoned = this.#acceptor.openSlotCount > 0 && s.now - s.decidedAt > s.parameters.viewTimeoutMs;
    const hasWork = isAbandoned || this.#isReadStuck || s.mempool.hasBundleToPick(s.chainState);
    if (!hasWork) return;

    // PXS-P-1
    const ballot = ownBallotAbove(Math.max(this.#highestBallot, this.#acceptor.promised), s.self, this.memberCount);
    this.#highestBallot = ballot;
    this.#begunAt = s.now;
    this.#ballotCount += 1;
    this.#proposer.beginBallot(ballot);
    assert(this.#acceptor.prepare(s, ballot, s.self), 'a number above all that were promised');
  }

  /** [PXS-B-1] True if a read waits for a slot that only a failed or sick replica could finish. */
  get #isReadStuck(): boolean {
    const { reads, now, decidedAt, parameters } = this.s;
    const before = now - parameters.viewTimeoutMs / 2;
    return decidedAt < before && reads.isWaitingForBlockSince(before);
  }

  readonly #bindingRules: BindingRules = {
    isQuorum: ({ size }) => size >= this.s.quorums.quorum,
    pick: pickHighestBallot,
    findValue: (hash) => this.findValue(hash),
  };

  /** [PXS-P-2] Phase 2a: proposes the value that the promises require, or else bundles from the mempool. */
  #proposeValue(): void {
    const { s } = this;
    if (this.#proposer.bounds === null) return;

    const slot = this.#nextSlot;
    const binding = this.#proposer.bindSlot(slot, this.#bindingRules);
    if (binding.kind === 'decided') {
      // Catch-up will fetch the block. Late promises may still help, but the others must not yield any longer.
      if (s.now >= this.#resendPrepareAt) this.#resignAndBackOff();
      return;
    }
    if (binding.kind === 'missing') {
      for (const { hash, holders } of binding.values) s.catchUp.requestBlockByHash(s, slot, hash, holders);
      return;
    }

    const bundles = binding.kind === 'free' ? pickBundles(s) : [];
    // The bundles were ordered in the meantime.
    if (binding.kind === 'free' && bundles.length === 0 && !this.#isReadStuck) return this.#resignAndBackOff();
    const value = binding.kind === 'free' ? this.makeValue(slot, bundles) : binding.value;

    this.#proposer.bounds = null;
    this.#proposer.proposals.set(slot, value);
    this.cacheValue(value);
    sendProposal(s, { kind: 'accept', epoch: s.epoch, ballot: this.#proposer.ballot, value });
    // Repeat the prepare now, because a later one would wait in the queue that the value fills. [LINK-15]
    if (inFlightAllowanceMs(s) > 0) this.#sendPrepare();
    if (this.#acceptor.accept(s, this.#proposer.ballot, value) === 'passed') this.#resignAndBackOff();
  }

  /**
   * [PXS-B-3] Backs off for up to four heartbeats, doubled with each failure.
   * A hash of the id and the ballot gives the jitter.
   */
  #resignAndBackOff(): void {
    const { s } = this;
    const { ballot } = this.#proposer;
    this.#proposer.resign();
    this.#failureCount += 1;

    const drawn = s.sha256(new LayoutWriter(16).u64(ballot).u64(s.self).done());
    const share = ((drawn[0]! << 8) | drawn[1]!) / 0x1_0000; // from 0 to just below 1
    const longest =
      BACK_OFF.heartbeats * s.parameters.heartbeatMs * 2 ** Math.min(this.#failureCount, BACK_OFF.doublingsMax);
    this.#backoffUntil = plus.millis(s.now, Math.ceil(share * longest));
  }

  #onBallotSeen(ballot: View): void {
    if (ballot > this.#highestBallot) this.#highestBallot = ballot;
    if (this.#proposer.phase !== 'idle' && ballot > this.#proposer.ballot) this.#resignAndBackOff();
  }

  // ---- incoming messages --------------------------------------------------------------------------------------------

  protected isConsensusMessageUseful(message: ReplicaMessage, sender: ReplicaId): boolean {
    const { height } = this.s.chainState;
    switch (message.kind) {
      case 'paxos-prepare':
        return this.ownerOf(message.ballot) === sender;
      case 'accept':
        return this.ownerOf(message.ballot) === sender && message.value.header.height === height + 1;
      case 'accept-again':
        return this.ownerOf(message.ballot) === sender && message.slot === height + 1;
      case 'value-missing':
        return true;
      case 'promise':
        return this.#proposer.needsPromise(message.ballot);
      case 'accepted':
        return message.positions.some(({ slot }) => slot > height && this.#learner.chosenAt(slot) === undefined);
      case 'reject':
        return message.ballot > this.#highestBallot || this.#proposer.phase !== 'idle';
      default:
        return false;
    }
  }

  protected onConsensusMessage(signed: Verified<ReplicaMessage>): void {
    const { kind, message, sender } = signed;
    switch (kind) {
      case 'paxos-prepare': {
        const isRepeated = message.ballot === this.#acceptor.promised;
        this.#onBallotSeen(message.ballot);
        if (!this.#acceptor.prepare(this.s, message.ballot, sender)) return this.#sendReject(sender);
        return this.#yieldTo(sender, isRepeated ? 2 : 1);
      }
      case 'promise':
        return this.#onPromise(message, sender);
      case 'accept':
        return this.#onAccept(message, sender);
      case 'accept-again': {
        const proposal = resolveOrRequestProposal(this.s, message, sender);
        if (proposal?.kind === 'accept') this.#onAccept(proposal, sender);
        return;
      }
      case 'value-missing':
        return sendMissingValue(this.s, message, sender, this.#proposer.acceptMessages(this.s.epoch));
      case 'accepted':
        this.#onBallotSeen(message.ballot);
        for (const { slot, hash } of message.positions) this.#countAcceptance(slot, message.ballot, hash, sender);
        return;
      case 'reject':
        return this.#onBallotSeen(message.ballot);
      default:
        return;
    }
  }

  protected onOwnPledge(signed: Verified<ReplicaPledge>): void {
    const { kind, message, sender } = signed;
    switch (kind) {
      case 'promise':
        if (this.#proposer.phase !== 'preparing' || message.ballot !== this.#proposer.ballot) return;
        // The prepare leaves only now, when this replica's own promise is durable (PXS-P-3).
        this.#sendPrepare();
        return this.#onPromise(message, sender);
      case 'accepted':
        this.#acceptor.keepForRetransmission(signed, this.s.chainState.height);
        for (const { slot, hash } of message.positions) this.#countAcceptance(slot, message.ballot, hash, sender);
        return;
      default:
        return;
    }
  }

  #onPromise(promise: PaxosPromise, from: ReplicaId): void {
    const bounds = this.#proposer.onPromise(promise, from, this.#bindingRules.isQuorum);
    if (bounds !== null) this.#proposer.bounds = bounds;
  }

  #onAccept({ ballot, value }: Accept, sender: ReplicaId): void {
    if (value.header.height !== this.#nextSlot) return;
    if (!isValue(value)) return this.s.out.refuse(sender, 'accept', 'not-a-value');

    this.#onBallotSeen(ballot);
    if (this.#acceptor.hasAcceptedOtherValue(ballot, value)) return this.s.out.refuse(sender, 'accept', 'two-values');

    this.cacheValue(value); // LINK-11: a later ballot may propose the value by its hash
    const result = this.#acceptor.accept(this.s, ballot, value);
    if (result === 'passed') return this.#sendReject(sender);
    if (result === 'again') this.#acceptor.retransmitAcceptances(this.s, sender);
  }

  #sendPrepare(): void {
    this.#preparedAt = this.s.now;
    this.s.out.sendTo('all', { kind: 'paxos-prepare', epoch: this.s.epoch, ballot: this.#proposer.ballot });
  }

  #sendReject(to: ReplicaId): void {
    this.s.out.sendTo(to, { kind: 'reject', epoch: this.s.epoch, ballot: this.#acceptor.promised });
  }

  #countAcceptance(slot: Height, ballot: View, hash: Hash, from: ReplicaId): void {
    if (slot <= this.s.chainState.height || slot > this.horizon) return;
    const { quorum } = this.s.quorums;
    this.#learner.onAccepted(slot, { ballot, hash }, from, ({ length }) => length >= quorum);
  }

  // ---- deciding and proposing ---------------------------------------------------------------------------------------

  protected decideReadySlots(): void {
    this.#proposeValue();
    while (!this.hasEpochEnded) {
      const chosen = this.#learner.chosenAt(this.#nextSlot);
      if (chosen === undefined) return;
      const value = this.findValue(chosen.hash);
      if (value === undefined)
        return this.s.catchUp.requestBlockByHash(this.s, this.#nextSlot, chosen.hash, chosen.holders);
      this.decideValue(value);
    }
  }

  protected flush(): void {
    this.#acceptor.flush(this.s);
  }

  /** The ballot ends when its slot is decided. */
  protected discardUpTo(height: Height): void {
    this.#acceptor.discardUpTo(height);
    this.#learner.discardUpTo(height);
    this.#proposer.resign();
    this.#failureCount = 0;

    // [PXS-B-3] The duel is over. The proposer that has won may now fail.
    const { now, parameters } = this.s;
    this.#backoffUntil = asMillis(Math.min(this.#backoffUntil, now + BACK_OFF.heartbeats * parameters.heartbeatMs));
  }

  // ---- timers -------------------------------------------------------------------------------------------------------

  protected checkTimers(): void {
    if (this.#proposer.phase === 'idle') return;
    if (this.s.now >= this.#ballotDeadline) this.#resignAndBackOff();
    else if (this.s.now >= this.#resendPrepareAt) this.#sendPrepare();
  }

  /** [LINK-13] When the ballot is abandoned. Each of its two phases takes a round trip. */
  get #ballotDeadline(): number {
    const { s } = this;
    return this.#begunAt + ballotTimeoutMs(s, this.#failureCount) + inFlightAllowanceMs(s) + 1;
  }

  /** [LINK-15] When the prepare is repeated, so that the other proposers keep waiting. */
  get #resendPrepareAt(): number {
    const isAnnounced = this.#proposer.promisers.includes(this.s.self); // PXS-P-3
    return isAnnounced
      ? this.#preparedAt + Math.ceil((3 * this.s.parameters.heartbeatMs) / 4)
      : Number.POSITIVE_INFINITY;
  }

  protected nextDeadline(): Millis {
    const { s } = this;
    const at =
      this.#proposer.phase === 'idle'
        ? this.#waitUntil
        : asMillis(Math.min(this.#ballotDeadline, this.#resendPrepareAt));
    return at > s.now ? at : plus.millis(s.now, s.parameters.heartbeatMs);
  }

  protected extendTimers(lateMs: number): void {
    this.#begunAt = this.shiftByStall(this.#begunAt, lateMs);
  }

  protected get hasPendingWork(): boolean {
    return this.#proposer.phase !== 'idle' || this.#acceptor.openSlotCount > 0;
  }

  protected retransmit(to: ReplicaId | 'all'): void {
    retransmitProposals(this.s, to, this.#proposer.acceptMessages(this.s.epoch));
    this.#acceptor.retransmitAcceptances(this.s, to);
  }

  // ---- diagnostics --------------------------------------------------------------------------------------------------

  protected explainState(): ProtocolState {
    return {
      roles: rolesOf(true),
      state: this.#proposer.phase,
      ...explainSlots(this.s, this.#acceptor, this.#learner),
    };
  }

  protected explainWaits(): Wait[] {
    const { s } = this;
    const { phase, promisers } = this.#proposer;
    const slot = this.#nextSlot;
    const since = this.#begunAt;
    if (phase === 'idle') return [];

    if (phase === 'preparing')
      return [describeWait(s, this.ballot, { what: 'phase-1', height: slot, have: promisers, since })];

    const among = s.members.map(({ id }) => id);
    const { quorum: need } = s.quorums;
    return [describeAcceptanceWait(s, this.ballot, this.acceptancesAt(slot), { slot, need, among, since })];
  }

  protected acceptancesAt(height: Height): { readonly hash: Hash; readonly by: readonly ReplicaId[] }[] {
    return this.#learner.acceptorsByValue(height);
  }

  dump() {
    return {
      acceptor: this.#acceptor.dump(),
      proposer: this.#proposer.dump(),
      learner: this.#learner.dump(),
      highestBallot: this.#highestBallot,
      begunAt: this.#begunAt,
      preparedAt: this.#preparedAt,
      backoffUntil: this.#backoffUntil,
      yieldUntil: this.#yieldUntil,
      blamedProposer: this.#blamedProposer,
      failureCount: this.#failureCount,
      ballotCount: this.#ballotCount,
    };
  }

  load(fields: ReturnType<BasicPaxos['dump']>): void {
    this.#acceptor.load(fields.acceptor);
    this.#proposer.load(fields.proposer);
    this.#learner.load(fields.learner);
    this.#highestBallot = fields.highestBallot;
    this.#begunAt = fields.begunAt;
    this.#preparedAt = fields.preparedAt;
    this.#backoffUntil = fields.backoffUntil;
    this.#yieldUntil = fields.yieldUntil;
    this.#blamedProposer = fields.blamedProposer;
    this.#failureCount = fields.failureCount;
    this.#ballotCount = fields.ballotCount;
  }
}
