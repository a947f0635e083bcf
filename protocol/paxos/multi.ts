// Multi-Paxos: Lamport, Paxos Made Simple (2001), section 3, and The Part-Time Parliament (1998), section 3. basic.ts
// explains the two phases, and why only one value is chosen for a slot. acceptor.ts, proposer.ts and learner.ts hold
// those rules, and this file chooses who proposes and when.
//
// Basic Paxos needs both phases for each slot, and its proposers preempt each other. But phase 1 does not depend on the
// value. So one replica, the leader, runs phase 1 once for all open slots. From then on it needs only phase 2, for many
// slots at a time. The other replicas forward their bundles to the leader.
//
//   follower ──a majority has no leader──▶ preparing ──a majority has promised──▶ leading: bound, then free
//      ▲                                       │                                     │
//      └───────────────────────────────────────┴─────────────────────────────────────┘
//                       a higher ballot, or no majority answers in time
//
// A new leader is *bound* by the promises. It treats each slot in one of four ways:
//
//   decided at a promising acceptor    it proposes nothing, and fetches the block
//   reported in a promise              it proposes the reported value with the highest ballot
//   empty, below a reported slot       it proposes a no-op, because slots are decided in order
//   above all of those                 it is *free* to propose new bundles, once it has done the rest
//
// Invariants:
//   - A ballot has one proposer, which proposes one value in each slot. A replica's own promise is durable before its
//     prepare leaves, so it never uses a ballot again after a restart.
//   - Safety does not depend on there being one leader. If two replicas believe that they lead, a majority has promised
//     the higher ballot, and rejects the other.
//   - While a replica hears its leader, it promises nothing to another proposer. So a returning replica disrupts no
//     leader (crash/election.ts).
//   - Slots may be chosen in any order, but become blocks in the order of their numbers.
//
// Example: the leader crashes while slots 7 to 9 are open. The promises to the next leader report values for 7 and 9,
// and none for 8. So nothing was chosen for slot 8. The new leader proposes the two values and a no-op, and puts new
// bundles into slot 10.
//
// Promises name values by their hashes, so a leader may first have to fetch a value. Acceptances go to all replicas, so
// a follower learns of a choice as early as the leader. cheap.ts and fast.ts override the methods under "what the
// variants change".

import { assert } from '../base/assert.ts';
import type { Hash, Height, Millis, ReplicaId, View } from '../base/types.ts';
import { asHeight, asView, plus } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import { CrashCore } from '../crash/core.ts';
import { Election, firstRankOf, isMajorityLeaderless } from '../crash/election.ts';
import { type ProtocolState, rolesOf } from '../crash/explain.ts';
import { inFlightAllowanceMs } from '../crash/flow-control.ts';
import type { TransferHooks } from '../crash/leadership-transfer.ts';
import { Lease } from '../crash/lease.ts';
import { extendPredictedChain, maybePickBundles } from '../crash/propose.ts';
import type { ReadContext } from '../crash/reads.ts';
import { recordOwnStepDown, recordTakeOver } from '../crash/step-down.ts';
import { isValue } from '../crash/value.ts';
import type { CoreOptions, CoreRecovery } from '../engine/start.ts';
import type { Wait } from '../explanation.ts';
import type { PaxosPrepare, PaxosPromise, ReplicaMessage, ReplicaPledge, Verified } from '../wire/replica-messages.ts';
import { Acceptor } from './acceptor.ts';
import { describeAcceptanceWait, describePaxosWaits, explainSlots } from './explain.ts';
import { decodeHardState } from './hard-state.ts';
import { type Acceptance, type IsQuorum, Learner } from './learner.ts';
import {
  type BindingRules,
  ownBallotAbove,
  type PromisedValue,
  type Promises,
  Proposer,
  pickHighestBallot,
  type RequiredValue,
} from './proposer.ts';
import {
  type PaxosProposal,
  resolveOrRequestProposal,
  retransmitProposals,
  sendMissingValue,
  sendProposal,
} from './retransmit.ts';

/** [PXS-M-7] A new leader has this many view timeouts to fetch the values and blocks that the promises report. */
const FETCH_TIMEOUTS = 4;

export class MultiPaxos extends CrashCore {
  protected readonly acceptor = this.makeAcceptor();
  protected readonly proposer = new Proposer();
  protected readonly learner = new Learner();
  /** The highest ballot seen in any message. */
  #highestBallot: View = asView(0);
  /** [PXS-M-8] True while a leader prepares its next ballot, as in Cheap and Fast Paxos. */
  #isRenewingBallot = false;
  protected readonly election: Election;
  readonly #lease: Lease;

  constructor(options: CoreOptions, recovery: CoreRecovery, now: Millis) {
    super(options, recovery, now);
    const { hardState, accepted } = this.recoverDecided(recovery);
    const hard = hardState === null ? null : decodeHardState(hardState);
    assert(hard !== undefined, 'the hard state is of a version and a protocol that this program knows');
    this.acceptor.restore(this.s, hard, recovery.guard.view, accepted);

    this.#highestBallot = this.acceptor.promised;
    this.election = new Election(now);
    this.#lease = new Lease(now, this.s.parameters.leaseMs);
  }

  // ---- what the variants change -------------------------------------------------------------------------------------

  protected makeAcceptor(): Acceptor {
    return new Acceptor();
  }

  protected mayLead(_replica: ReplicaId): boolean {
    return true;
  }

  /** True if these promises are enough to propose. */
  protected isPromiseQuorum(promises: Promises): boolean {
    return promises.size >= this.s.quorums.quorum;
  }

  /** Returns the value that these reports require for a slot. */
  protected pickRequiredValue(reports: readonly PromisedValue[], asked: number): RequiredValue {
    return pickHighestBallot(reports, asked);
  }

  /** True if the acceptances of these voters choose the value. */
  protected isAcceptQuorum(voters: readonly ReplicaId[], _slot: Height, _cast: Acceptance): boolean {
    return voters.length >= this.s.quorums.quorum;
  }

  /** True if this acceptor handles the slot. */
  protected isSlotInRange(slot: Height): boolean {
    return slot > this.s.chainState.height && slot <= this.horizon;
  }

  // ---- leadership ---------------------------------------------------------------------------------------------------

  protected get ballot(): View {
    return asView(Math.max(this.acceptor.promised, this.election.followed));
  }

  protected get isLeader(): boolean {
    return this.proposer.phase === 'proposing';
  }

  protected get active(): boolean {
    return this.currentLeader !== null;
  }

  protected get currentLeader(): ReplicaId | null {
    const { s, election } = this;
    if (this.isLeader || this.#isRenewingBallot) return s.self;
    return election.hasLiveLeader(s) ? this.ownerOf(election.leader) : null;
  }

  protected override stepDown(): void {
    this.#resign();
  }

  protected get forwardTo(): ReplicaId | null {
    return !this.isLeader && this.election.hasLiveLeader(this.s) ? this.ownerOf(this.election.leader) : null;
  }

  /**
   * [PXS-R-1] The read point covers all reported and proposed slots,
   * because a follower may learn of a choice before the leader does.
   */
  protected get readContext(): ReadContext | null {
    const { s, acceptor, election, isLeader } = this;
    return {
      leads: isLeader ? this.proposer.ballot : null,
      follows: election.hasLiveLeader(s) ? election.leader : null,
      top: this.highestSlot,
      held: s.chainState.height,
      tryConfirmLeader: (ballot) => {
        const proposer = this.ownerOf(ballot);
        return ballot >= acceptor.promised && this.#lease.tryGrant(proposer, s.now, s.parameters.leaseMs);
      },
      isReadQuorum: (backers) => this.isReadQuorum(backers),
    };
  }

  protected isReadQuorum(backers: ReadonlySet<ReplicaId>): boolean {
    return backers.size >= this.s.quorums.quorum;
  }

  /** At a leader: the highest slot that is decided, bound or proposed. */
  protected get highestSlot(): Height {
    const { s, proposer } = this;
    return asHeight(Math.max(s.chainState.height, proposer.bounds?.top ?? 0, ...proposer.proposals.keys()));
  }

  protected get elections(): number {
    return this.election.startedCount;
  }

  /** [PXS-M-3] Notes a message from a leader, unless this replica has promised a higher ballot. */
  protected onLeaderMessage(ballot: View): void {
    if (ballot >= this.acceptor.promised) this.election.onLeaderMessage(this.s, ballot);
  }

  protected onBallotSeen(ballot: View): void {
    if (ballot > this.#highestBallot) this.#highestBallot = ballot;
    // [PXS-M-4] A higher ballot exists: step down, and wait like any follower.
    if (this.proposer.phase !== 'idle' && ballot > this.proposer.ballot) this.#resign();
  }

  #resign(): void {
    recordOwnStepDown(this.s, 'superseded'); // unless the caller has recorded another reason
    this.#isRenewingBallot = false;
    this.proposer.resign();
    this.dropPredictedChain();
    this.election.onLeaderLost(this.s);
    this.scheduleStatusNow();
  }

  /**
   * [PXS-M-2] Starts an election if this replica and a majority have no leader. So a partly isolated or returning
   * replica disrupts no leader.
   * The delay depends on the position after the last leader, so two elections seldom overlap.
   */
  #maybeStartElection(): void {
    if (this.election.hasLiveLeader(this.s) || this.s.now < this.#electionDueAt()) return;
    if (this.mayLead(this.s.self) && isMajorityLeaderless(this.s)) this.startElection('no leader is heard');
  }

  #electionDueAt(): Millis {
    const { promised } = this.acceptor;
    const n = this.memberCount;
    const first = promised === 0;
    const rank = first ? firstRankOf(this.s) : (this.s.self - this.ownerOf(promised) - 1 + n) % n;
    return this.election.dueAt(this.s, { rank, round: Math.floor(promised / n), first });
  }

  /**
   * [PXS-P-1] Starts this replica's next ballot above all that it has seen.
   * [PXS-P-3] The prepare is sent once its own promise is durable.
   */
  protected startElection(reason: string): void {
    // Another proposer's lease also forbids this replica's promise to itself (PXS-R-2).
    if (this.#lease.forbidsPromiseTo(this.s.self, this.s.now)) return;

    const ballot = ownBallotAbove(Math.max(this.#highestBallot, this.acceptor.promised), this.s.self, this.memberCount);
    this.#highestBallot = ballot;
    this.#isRenewingBallot = this.isLeader;
    this.election.begin(this.s);
    this.dropPredictedChain();
    this.proposer.beginBallot(ballot);

    this.s.out.events.push({ type: 'view-change-started', view: ballot, reason });
    const promised = this.acceptor.prepare(this.s, ballot, this.s.self);
    assert(promised, 'a number above all that were promised');
  }

  protected abandonBallot(): void {
    this.#resign();
    this.election.onFailed(this.s);
  }

  /** [PXS-M-6] A transfer waits until all proposals are decided, so that the successor need not fetch any value. */
  protected override get transferHooks(): TransferHooks | null {
    if (!this.isLeader) return null;
    return {
      mayLead: (replica) => this.mayLead(replica),
      isCaughtUp: () => this.canProposeNewValues && this.proposer.proposals.size === 0,
      transferTo: (replica) => {
        this.s.out.sendTo(replica, { kind: 'take-over', epoch: this.s.epoch, ballot: this.proposer.ballot });
        this.#resign();
      },
    };
  }

  /** [CFT-H-3] Starts an election without a pre-vote, at the request of the latest leader. */
  #onTakeOver(ballot: View): void {
    if (this.proposer.phase !== 'idle' || !this.mayLead(this.s.self)) return;
    if (ballot !== this.election.followed || ballot !== this.ballot) return;
    recordTakeOver(this.s);
    this.startElection('the leader transfers leadership');
  }

  // ---- incoming messages --------------------------------------------------------------------------------------------

  protected isConsensusMessageUseful(message: ReplicaMessage, sender: ReplicaId): boolean {
    const { height } = this.s.chainState;
    switch (message.kind) {
      case 'paxos-prepare':
      case 'take-over':
        return this.ownerOf(message.ballot) === sender;
      case 'promise':
        return this.proposer.needsPromise(message.ballot);
      case 'accept': {
        return this.ownerOf(message.ballot) === sender && this.isSlotInRange(message.value.header.height);
      }
      case 'accept-again':
        return (message.fast || this.ownerOf(message.ballot) === sender) && this.isSlotInRange(message.slot);
      case 'value-missing':
        return true;
      case 'accepted':
        return message.positions.some(({ slot }) => slot > height && this.learner.chosenAt(slot) === undefined);
      case 'reject':
        return message.ballot > this.#highestBallot || this.proposer.phase !== 'idle';
      default:
        return false;
    }
  }

  protected onConsensusMessage(signed: Verified<ReplicaMessage>): void {
    const { kind, message, sender } = signed;
    switch (kind) {
      case 'status': {
        const isOwner = this.ownerOf(message.view) === sender;
        if (isOwner && message.active) {
          this.onBallotSeen(message.view);
          this.onLeaderMessage(message.view);
          if (message.view < this.acceptor.promised) this.sendReject(sender); // CFT-E-2
        }
        // The leader reports that it has stepped down.
        else if (isOwner && this.election.leader === message.view && message.view !== 0)
          this.election.onLeaderLost(this.s);

        if (message.view > this.#highestBallot) this.#highestBallot = message.view;
        return;
      }
      case 'paxos-prepare':
        return this.#onPrepare(signed);
      case 'promise':
        return this.#onPromise(message, sender);
      case 'accept':
        return this.onProposal(message, sender);
      case 'accept-again': {
        const proposal = resolveOrRequestProposal(this.s, message, sender);
        if (proposal !== null) this.onProposal(proposal, sender);
        return;
      }
      case 'value-missing':
        return sendMissingValue(this.s, message, sender, this.proposals);
      case 'accepted':
        this.onBallotSeen(message.ballot);
        for (const { slot, hash } of message.positions) this.countAcceptance(slot, message.ballot, hash, sender);
        return;
      case 'reject':
        return this.onBallotSeen(message.ballot);
      case 'take-over':
        return this.#onTakeOver(message.ballot);
      default:
        return;
    }
  }

  protected onOwnPledge(signed: Verified<ReplicaPledge>): void {
    const { kind, message, sender } = signed;
    switch (kind) {
      case 'promise':
        if (this.proposer.phase !== 'preparing' || message.ballot !== this.proposer.ballot) return;
        this.s.out.sendTo('all', { kind: 'paxos-prepare', epoch: this.s.epoch, ballot: message.ballot });
        return this.#onPromise(message, sender);
      case 'accepted':
        this.acceptor.keepForRetransmission(signed, this.s.chainState.height);
        for (const { slot, hash } of message.positions) this.countAcceptance(slot, message.ballot, hash, sender);
        return;
      default:
        return;
    }
  }

  /** [PXS-A-1] [PXS-M-3] While the leader is alive, other proposers get no promise, which would only disrupt it. */
  #onPrepare({ message, sender }: Verified<PaxosPrepare>): void {
    const { ballot } = message;
    if (ballot > this.#highestBallot) this.#highestBallot = ballot;

    if (this.election.hasLiveLeader(this.s) && this.ownerOf(this.election.leader) !== sender) return;
    if (this.#lease.forbidsPromiseTo(sender, this.s.now)) return; // PXS-R-2
    if (this.isLeader && this.proposer.ballot >= ballot) return this.sendReject(sender);

    this.onBallotSeen(ballot);
    if (!this.acceptor.prepare(this.s, ballot, sender)) return this.sendReject(sender);
    this.election.postpone(this.s);
  }

  readonly #bindingRules: BindingRules = {
    isQuorum: (promises) => this.isPromiseQuorum(promises),
    pick: (reports, asked) => this.pickRequiredValue(reports, asked),
    findValue: (hash) => this.findValue(hash),
  };

  #onPromise(promise: PaxosPromise, from: ReplicaId): void {
    const { isQuorum, pick } = this.#bindingRules;
    const bounds = this.proposer.onPromise(promise, from, isQuorum, pick);
    if (bounds === null) return;

    this.proposer.bounds = bounds;
    this.#isRenewingBallot = false;
    this.election.onWon(this.s, promise.ballot);
    this.s.out.events.push({ type: 'view-entered', view: promise.ballot, primary: this.s.self });
    this.scheduleStatusNow();
  }

  /** [PXS-A-2] Phase 2b: has the acceptor accept the value, or tells the proposer of the higher promise. */
  protected onProposal({ kind, ballot, value }: PaxosProposal, sender: ReplicaId): void {
    const slot = value.header.height;
    if (kind !== 'accept' || !this.isSlotInRange(slot)) return;
    if (!isValue(value)) return this.s.out.refuse(sender, 'accept', 'not-a-value');

    this.onBallotSeen(ballot);
    if (this.acceptor.hasAcceptedOtherValue(ballot, value)) return this.s.out.refuse(sender, 'accept', 'two-values');

    this.cacheValue(value); // LINK-11: a later ballot may propose the value by its hash
    const entered = ballot > this.election.leader;
    const result = this.acceptor.accept(this.s, ballot, value);
    if (result === 'passed') return this.sendReject(sender);

    if (entered) this.s.out.events.push({ type: 'view-entered', view: ballot, primary: sender });
    this.onLeaderMessage(ballot);
    if (result === 'again') this.acceptor.retransmitAcceptances(this.s, sender);
  }

  protected sendReject(to: ReplicaId): void {
    this.s.out.sendTo(to, { kind: 'reject', epoch: this.s.epoch, ballot: this.acceptor.promised });
  }

  protected readonly isChosen: IsQuorum = (voters, slot, cast) => this.isAcceptQuorum(voters, slot, cast);

  protected countAcceptance(slot: Height, ballot: View, hash: Hash, from: ReplicaId): void {
    if (slot <= this.s.chainState.height || slot > this.horizon) return;
    this.learner.onAccepted(slot, { ballot, hash }, from, this.isChosen);
  }

  // ---- deciding and proposing ---------------------------------------------------------------------------------------

  protected decideReadySlots(): void {
    this.#proposeRequiredValues();
    while (!this.hasEpochEnded) {
      const slot = plus.height(this.s.chainState.height, 1);
      const chosen = this.learner.chosenAt(slot);
      if (chosen === undefined) return;
      const value = this.findValue(chosen.hash);
      if (value === undefined) return this.s.catchUp.requestBlockByHash(this.s, slot, chosen.hash, chosen.holders);
      this.decideValue(value);
    }
  }

  /** [PXS-P-2] [PXS-M-1] Proposes the values that the promises require, and fills the gaps below them with no-ops. */
  #proposeRequiredValues(): void {
    const { bounds } = this.proposer;
    if (bounds === null) return;

    let complete = true;
    for (let at = this.s.chainState.height + 1; at <= bounds.top; at++) {
      const slot = asHeight(at);
      if (this.proposer.proposals.has(slot)) continue;

      const binding = this.proposer.bindSlot(slot, this.#bindingRules);
      if (binding.kind === 'decided') at = bounds.decided;
      else if (binding.kind === 'missing') {
        complete &&= slot <= bounds.decided;
        for (const { hash, holders } of binding.values) this.s.catchUp.requestBlockByHash(this.s, slot, hash, holders);
      } else this.proposeValue(binding.kind === 'required' ? binding.value : this.#makeNoOp(slot));
      if (!this.isLeader) return;
    }

    if (complete) this.proposer.bounds = { ...bounds, top: bounds.decided, slots: new Map() };
  }

  #makeNoOp(slot: Height): Block {
    return this.makeValue(slot, []);
  }

  /**
   * True if this leader has proposed all required values, and has caught up with the decided height in the promises.
   */
  protected get canProposeNewValues(): boolean {
    const { bounds } = this.proposer;
    return bounds !== null && bounds.top === bounds.decided && this.s.chainState.height >= bounds.decided;
  }

  /** [PXS-M-5] Sends the value to all acceptors, including the local one. */
  protected proposeValue(value: Block): void {
    const { ballot } = this.proposer;
    this.proposer.proposals.set(value.header.height, value);
    this.cacheValue(value);
    sendProposal(this.s, { kind: 'accept', epoch: this.s.epoch, ballot, value });
    if (this.acceptor.accept(this.s, ballot, value) === 'passed') this.#resign();
  }

  /** [PXS-M-5] Proposes bundles from the mempool in as many slots as the window allows. */
  protected propose(): void {
    const { s } = this;
    if (!this.canProposeNewValues) return;

    const valueAt = (slot: Height) => this.proposer.proposals.get(slot);
    extendPredictedChain(s, valueAt);
    while (this.isLeader) {
      const slot = asHeight(s.chainState.height + s.chain.length + 1);
      const bundles = maybePickBundles(s, slot);
      if (bundles === null) return;
      this.proposeValue(this.makeValue(slot, bundles));
      extendPredictedChain(s, valueAt);
    }
  }

  protected flush(): void {
    this.acceptor.flush(this.s);
  }

  protected discardUpTo(height: Height): void {
    this.acceptor.discardUpTo(height);
    this.proposer.discardUpTo(height);
    this.learner.discardUpTo(height);
  }

  // ---- timers -------------------------------------------------------------------------------------------------------

  protected checkTimers(): void {
    const { s } = this;
    const { viewTimeoutMs: timeout } = s.parameters;
    if (this.proposer.phase === 'idle') return this.#maybeStartElection();

    // [PXS-M-4] Step down if no majority is reachable, or if the promises do not arrive.
    const isCutOff = this.countActiveWithin(timeout) < s.quorums.quorum && s.now - this.election.since > timeout;
    const isUnanswered = this.proposer.phase === 'preparing' && !this.#isRenewingBallot && this.election.isOverdue(s);
    // [PXS-M-7] A required value or a decided block cannot be fetched. The next ballot's acceptors may have it.
    const isFetchOverdue =
      this.proposer.bounds !== null &&
      !this.canProposeNewValues &&
      s.now - this.election.since > FETCH_TIMEOUTS * timeout + inFlightAllowanceMs(s);
    if (isCutOff || isUnanswered) recordOwnStepDown(s, 'no-majority');
    else if (isFetchOverdue) recordOwnStepDown(s, 'behind');
    if (isCutOff || isUnanswered || isFetchOverdue) this.abandonBallot();
  }

  protected nextDeadline(): Millis {
    const { viewTimeoutMs: timeout } = this.s.parameters;
    const at = this.proposer.phase === 'idle' ? this.#electionDueAt() : plus.millis(this.election.since, timeout + 1);
    // If the deadline has passed, check again after a heartbeat.
    return at > this.s.now ? at : plus.millis(this.s.now, this.s.parameters.heartbeatMs);
  }

  protected extendTimers(lateMs: number): void {
    this.election.extendTimers((at) => this.shiftByStall(at, lateMs));
  }

  protected get hasPendingWork(): boolean {
    return this.#awaitsPromises || this.proposer.proposals.size > 0 || this.acceptor.openSlotCount > 0;
  }

  /** [PXS-P-4] True while this replica prepares, and while further promises could free it from a missing value. */
  get #awaitsPromises(): boolean {
    return this.proposer.phase !== 'idle' && !this.canProposeNewValues;
  }

  /** This replica's proposals for undecided slots. */
  protected get proposals(): PaxosProposal[] {
    return this.proposer.acceptMessages(this.s.epoch);
  }

  protected retransmit(to: ReplicaId | 'all'): void {
    const { out, epoch } = this.s;
    const { ballot, promisers } = this.proposer;
    if (this.#awaitsPromises && promisers.includes(this.s.self))
      out.sendTo(to, { kind: 'paxos-prepare', epoch, ballot });
    retransmitProposals(this.s, to, this.proposals);
    this.acceptor.retransmitAcceptances(this.s, to);
  }

  // ---- diagnostics --------------------------------------------------------------------------------------------------

  protected explainState(): ProtocolState {
    const { phase } = this.proposer;
    const states = { idle: 'follower', preparing: 'candidate', proposing: 'leader' } as const;
    const state = this.#isRenewingBallot ? 'leader' : states[phase];
    return { roles: rolesOf(phase !== 'idle'), state, ...explainSlots(this.s, this.acceptor, this.learner) };
  }

  protected explainWaits(): Wait[] {
    const { s, ballot, active, proposer, election } = this;
    const leader = this.ownerOf(ballot);
    const acceptance = (slot: Height, since: Millis) => this.explainAcceptanceWait(slot, since);
    return describePaxosWaits(s, { ballot, active, leader, proposer, election, acceptance });
  }

  protected explainAcceptanceWait(slot: Height, since: Millis): Wait {
    const { s, ballot } = this;
    const among = s.members.map(({ id }) => id);
    return describeAcceptanceWait(s, ballot, this.acceptancesAt(slot), { slot, need: s.quorums.quorum, among, since });
  }

  protected acceptancesAt(height: Height): { readonly hash: Hash; readonly by: readonly ReplicaId[] }[] {
    return this.learner.acceptorsByValue(height);
  }

  dump() {
    return {
      acceptor: this.acceptor.dump(),
      proposer: this.proposer.dump(),
      learner: this.learner.dump(),
      highestBallot: this.#highestBallot,
      isRenewingBallot: this.#isRenewingBallot,
      election: this.election.dump(),
      lease: this.#lease.dump(),
    };
  }

  load({
    acceptor,
    proposer,
    learner,
    highestBallot,
    isRenewingBallot,
    election,
    lease,
  }: ReturnType<MultiPaxos['dump']>): void {
    this.acceptor.load(acceptor);
    this.proposer.load(proposer);
    this.learner.load(learner);
    this.#highestBallot = highestBallot;
    this.#isRenewingBallot = isRenewingBallot;
    this.election.load(election);
    this.#lease.load(lease);
  }
}
