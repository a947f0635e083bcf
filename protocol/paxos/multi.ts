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
import { Election, isLeaderless } from '../crash/election.ts';
import { flightMs } from '../crash/feed.ts';
import type { Lead } from '../crash/leadership-transfer.ts';
import { Lease } from '../crash/lease.ts';
import { bundlesFor, extendChain } from '../crash/propose.ts';
import type { ReadContext } from '../crash/reads.ts';
import { isValue } from '../crash/value.ts';
import type { CoreOptions, CoreRecovery } from '../engine/start.ts';
import type { Wait } from '../explanation.ts';
import type { PaxosPrepare, PaxosPromise, ReplicaMessage, ReplicaPledge, Verified } from '../wire/replica-messages.ts';
import { Acceptor } from './acceptor.ts';
import { waitForAcceptance, waitsOf } from './explain.ts';
import { decodeHardState } from './hard-state.ts';
import { type Cast, type IsQuorum, Learner } from './learner.ts';
import { type Bound, highest, ownBallotAbove, type PromisedValue, type Promises, Proposer } from './proposer.ts';
import { type PaxosProposal, proposalIn, proposeAgain, sayProposal, supply } from './retransmit.ts';

/** [PXS-M-7] A new leader has this many view timeouts to fetch the values and blocks that the promises report. */
const FETCH_TIMEOUTS = 4;

export class MultiPaxos extends CrashCore {
  protected readonly acceptor = this.makeAcceptor();
  protected readonly proposer = new Proposer();
  protected readonly learner = new Learner();
  /** The highest ballot seen in any message. */
  #seen: View = asView(0);
  protected readonly election: Election;
  readonly #lease: Lease;

  constructor(options: CoreOptions, recovery: CoreRecovery, now: Millis) {
    super(options, recovery, now);
    const { hardState, accepted } = this.recoverDecided(recovery);
    const hard = hardState === null ? null : decodeHardState(hardState);
    assert(hard !== undefined, 'the hard state is of a version and a protocol that this program knows');
    this.acceptor.restore(this.s, hard, recovery.guard.view, accepted);

    this.#seen = this.acceptor.promised;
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
  protected pickRequiredValue(reports: readonly PromisedValue[], asked: number): Bound {
    return highest(reports, asked);
  }

  /** True if the acceptances of these voters choose the value. */
  protected isAcceptQuorum(voters: readonly ReplicaId[], _slot: Height, _cast: Cast): boolean {
    return voters.length >= this.s.quorums.quorum;
  }

  /** True if this acceptor handles the slot. */
  protected takes(slot: Height): boolean {
    return slot > this.s.chainState.height && slot <= this.horizon;
  }

  // ---- leadership ---------------------------------------------------------------------------------------------------

  protected get ballot(): View {
    return asView(Math.max(this.acceptor.promised, this.election.followed));
  }

  protected get leads(): boolean {
    return this.proposer.phase === 'proposing';
  }

  protected get active(): boolean {
    return this.leads || this.election.hears(this.s);
  }

  protected get forwardTo(): ReplicaId | null {
    return !this.leads && this.election.hears(this.s) ? this.ownerOf(this.election.leader) : null;
  }

  /**
   * [PXS-R-1] The read point covers all reported and proposed slots,
   * because a follower may learn of a choice before the leader does.
   */
  protected get reading(): ReadContext | null {
    const { s, acceptor, election, leads } = this;
    return {
      leads: leads ? this.proposer.ballot : null,
      follows: election.hears(s) ? election.leader : null,
      top: this.top,
      held: s.chainState.height,
      back: (ballot) => {
        const proposer = this.ownerOf(ballot);
        return ballot >= acceptor.promised && this.#lease.grant(proposer, s.now, s.parameters.leaseMs);
      },
      confirms: (backers) => this.confirms(backers),
    };
  }

  protected confirms(backers: ReadonlySet<ReplicaId>): boolean {
    return backers.size >= this.s.quorums.quorum;
  }

  /** At a leader: the highest slot that is decided, bound or proposed. */
  protected get top(): Height {
    const { s, proposer } = this;
    return asHeight(Math.max(s.chainState.height, proposer.bounds?.top ?? 0, ...proposer.proposals.keys()));
  }

  protected get elections(): number {
    return this.election.begun;
  }

  /** [PXS-M-3] Notes a message from a leader, unless this replica has promised a higher ballot. */
  protected heardLeader(ballot: View): void {
    if (ballot >= this.acceptor.promised) this.election.heard(this.s, ballot);
  }

  protected sawBallot(ballot: View): void {
    if (ballot > this.#seen) this.#seen = ballot;
    // [PXS-M-4] A higher ballot exists: step down, and wait like any follower.
    if (this.proposer.phase !== 'idle' && ballot > this.proposer.ballot) this.#resign();
  }

  #resign(): void {
    this.proposer.resign();
    this.dropChain();
    this.election.lost(this.s);
    this.sayStatusSoon();
  }

  /**
   * [PXS-M-2] Starts an election if this replica and a majority have no leader. So a partly isolated or returning
   * replica disrupts no leader.
   * The delay depends on the position after the last leader, so two elections seldom overlap.
   */
  #runForLeader(): void {
    if (this.election.hears(this.s) || this.s.now < this.#electionAt()) return;
    if (this.mayLead(this.s.self) && isLeaderless(this.s)) this.campaign('no leader is heard');
  }

  #electionAt(): Millis {
    const { promised } = this.acceptor;
    const n = this.members;
    const first = promised === 0;
    const rank = first ? this.s.self : (this.s.self - this.ownerOf(promised) - 1 + n) % n;
    return this.election.dueAt(this.s, { rank, round: Math.floor(promised / n), first });
  }

  /**
   * [PXS-P-1] Starts this replica's next ballot above all that it has seen.
   * [PXS-P-3] The prepare is sent once its own promise is durable.
   */
  protected campaign(reason: string): void {
    // Another proposer's lease also forbids this replica's promise to itself (PXS-R-2).
    if (this.#lease.binds(this.s.self, this.s.now)) return;

    const ballot = ownBallotAbove(Math.max(this.#seen, this.acceptor.promised), this.s.self, this.members);
    this.#seen = ballot;
    this.election.begin(this.s);
    this.dropChain();
    this.proposer.begin(ballot);

    this.s.out.events.push({ type: 'view-change-started', view: ballot, reason });
    const promised = this.acceptor.prepare(this.s, ballot, this.s.self);
    assert(promised, 'a number above all that were promised');
  }

  protected giveUp(): void {
    this.#resign();
    this.election.failed(this.s);
  }

  /** [PXS-M-6] A transfer waits until all proposals are decided, so that the successor need not fetch any value. */
  protected override get transferHooks(): Lead | null {
    if (!this.leads) return null;
    return {
      mayLead: (replica) => this.mayLead(replica),
      holdsAll: () => this.isFree && this.proposer.proposals.size === 0,
      yieldTo: (replica) => {
        this.s.out.say(replica, { kind: 'take-over', epoch: this.s.epoch, ballot: this.proposer.ballot });
        this.#resign();
      },
    };
  }

  /** [CFT-H-3] Starts an election without a pre-vote, at the request of the latest leader. */
  #onTakeOver(ballot: View): void {
    if (this.proposer.phase !== 'idle' || !this.mayLead(this.s.self)) return;
    if (ballot === this.election.followed && ballot === this.ballot) this.campaign('the leader transfers leadership');
  }

  // ---- incoming messages --------------------------------------------------------------------------------------------

  protected wantsOwn(message: ReplicaMessage, sender: ReplicaId): boolean {
    const { height } = this.s.chainState;
    switch (message.kind) {
      case 'paxos-prepare':
      case 'take-over':
        return this.ownerOf(message.ballot) === sender;
      case 'promise':
        return this.proposer.phase === 'preparing' && message.ballot === this.proposer.ballot;
      case 'accept': {
        return this.ownerOf(message.ballot) === sender && this.takes(message.value.header.height);
      }
      case 'accept-again':
        return (message.fast || this.ownerOf(message.ballot) === sender) && this.takes(message.slot);
      case 'value-missing':
        return true;
      case 'accepted':
        return message.positions.some(({ slot }) => slot > height && this.learner.chosen(slot) === undefined);
      case 'reject':
        return message.ballot > this.#seen || this.proposer.phase !== 'idle';
      default:
        return false;
    }
  }

  protected onOwnKind(signed: Verified<ReplicaMessage>): void {
    const { kind, message, sender } = signed;
    switch (kind) {
      case 'status': {
        const isOwner = this.ownerOf(message.view) === sender;
        if (isOwner && message.active) {
          this.sawBallot(message.view);
          this.heardLeader(message.view);
        }
        // The leader reports that it has stepped down.
        else if (isOwner && this.election.leader === message.view && message.view !== 0) this.election.lost(this.s);

        if (message.view > this.#seen) this.#seen = message.view;
        return;
      }
      case 'paxos-prepare':
        return this.#onPrepare(signed);
      case 'promise':
        return this.#onPromise(message, sender);
      case 'accept':
        return this.onProposal(message, sender);
      case 'accept-again': {
        const proposal = proposalIn(this.s, message, sender);
        if (proposal !== null) this.onProposal(proposal, sender);
        return;
      }
      case 'value-missing':
        return supply(this.s, message, sender, this.proposals);
      case 'accepted':
        this.sawBallot(message.ballot);
        for (const { slot, hash } of message.positions) this.learn(slot, message.ballot, hash, sender);
        return;
      case 'reject':
        return this.sawBallot(message.ballot);
      case 'take-over':
        return this.#onTakeOver(message.ballot);
      default:
        return;
    }
  }

  protected onPledge(signed: Verified<ReplicaPledge>): void {
    const { kind, message, sender } = signed;
    switch (kind) {
      case 'promise':
        if (this.proposer.phase !== 'preparing' || message.ballot !== this.proposer.ballot) return;
        this.s.out.say('all', { kind: 'paxos-prepare', epoch: this.s.epoch, ballot: message.ballot });
        return this.#onPromise(message, sender);
      case 'accepted':
        this.acceptor.said(signed, this.s.chainState.height);
        for (const { slot, hash } of message.positions) this.learn(slot, message.ballot, hash, sender);
        return;
      default:
        return;
    }
  }

  /** [PXS-A-1] [PXS-M-3] While the leader is alive, other proposers get no promise, which would only disrupt it. */
  #onPrepare({ message, sender }: Verified<PaxosPrepare>): void {
    const { ballot } = message;
    if (ballot > this.#seen) this.#seen = ballot;

    if (this.election.hears(this.s) && this.ownerOf(this.election.leader) !== sender) return;
    if (this.#lease.binds(sender, this.s.now)) return; // PXS-R-2
    if (this.leads && this.proposer.ballot >= ballot) return this.reject(sender);

    this.sawBallot(ballot);
    if (!this.acceptor.prepare(this.s, ballot, sender)) return this.reject(sender);
    this.election.wait(this.s);
  }

  #onPromise(promise: PaxosPromise, from: ReplicaId): void {
    const isQuorum = (promises: Promises) => this.isPromiseQuorum(promises);
    const bounds = this.proposer.onPromise(promise, from, isQuorum, (reports, asked) =>
      this.pickRequiredValue(reports, asked),
    );
    if (bounds === null) return;

    this.proposer.bounds = bounds;
    this.election.won(this.s, promise.ballot);
    this.s.out.events.push({ type: 'view-entered', view: promise.ballot, primary: this.s.self });
    this.sayStatusSoon();
  }

  /** [PXS-A-2] Phase 2b: has the acceptor accept the value, or tells the proposer of the higher promise. */
  protected onProposal({ kind, ballot, value }: PaxosProposal, sender: ReplicaId): void {
    const slot = value.header.height;
    if (kind !== 'accept' || !this.takes(slot)) return;
    if (!isValue(value)) return this.s.out.refuse(sender, 'accept', 'not-a-value');

    this.sawBallot(ballot);
    if (this.acceptor.contradicts(ballot, value)) return this.s.out.refuse(sender, 'accept', 'two-values');

    const entered = ballot > this.election.leader;
    const result = this.acceptor.accept(this.s, ballot, value);
    if (result === 'passed') return this.reject(sender);

    if (entered) this.s.out.events.push({ type: 'view-entered', view: ballot, primary: sender });
    this.hold(value);
    this.heardLeader(ballot);
    if (result === 'again') this.acceptor.repeat(this.s, sender);
  }

  protected reject(to: ReplicaId): void {
    this.s.out.say(to, { kind: 'reject', epoch: this.s.epoch, ballot: this.acceptor.promised });
  }

  protected readonly isChosen: IsQuorum = (voters, slot, cast) => this.isAcceptQuorum(voters, slot, cast);

  protected learn(slot: Height, ballot: View, hash: Hash, from: ReplicaId): void {
    if (slot <= this.s.chainState.height || slot > this.horizon) return;
    this.learner.onAccepted(slot, { ballot, hash }, from, this.isChosen);
  }

  // ---- deciding and proposing ---------------------------------------------------------------------------------------

  protected advance(): void {
    this.#proposeBound();
    while (!this.isOver) {
      const slot = plus.height(this.s.chainState.height, 1);
      const chosen = this.learner.chosen(slot);
      if (chosen === undefined) return;
      const value = this.findValue(chosen.hash);
      if (value === undefined) return this.s.catchUp.want(this.s, slot, chosen.hash, chosen.holders);
      this.decideValue(value);
    }
  }

  /** [PXS-P-2] [PXS-M-1] Proposes the values that the promises require, and fills the gaps below them with no-ops. */
  #proposeBound(): void {
    const { bounds } = this.proposer;
    if (bounds === null) return;

    let complete = true;
    for (let at = Math.max(bounds.decided, this.s.chainState.height) + 1; at <= bounds.top; at++) {
      const slot = asHeight(at);
      if (this.proposer.proposals.has(slot)) continue;

      const bound = bounds.slots.get(slot);
      const value = bound === undefined ? this.#noOp(slot) : this.findValue(bound.hash);
      if (value !== undefined) this.put(value);
      else {
        complete = false;
        // Only a value that the promises require can be missing. It is fetched from the acceptors that reported it.
        this.s.catchUp.want(this.s, slot, bound!.hash, bound!.holders);
      }
      if (!this.leads) return;
    }

    if (complete) this.proposer.bounds = { ...bounds, top: bounds.decided, slots: new Map() };
  }

  #noOp(slot: Height): Block {
    return this.makeValue(slot, []);
  }

  /**
   * True if this leader has proposed all required values, and has caught up with the decided height in the promises.
   */
  protected get isFree(): boolean {
    const { bounds } = this.proposer;
    return bounds !== null && bounds.top === bounds.decided && this.s.chainState.height >= bounds.decided;
  }

  /** [PXS-M-5] Sends the value to all acceptors, including the local one. */
  protected put(value: Block): void {
    const { ballot } = this.proposer;
    this.proposer.proposals.set(value.header.height, value);
    this.hold(value);
    sayProposal(this.s, { kind: 'accept', epoch: this.s.epoch, ballot, value });
    if (this.acceptor.accept(this.s, ballot, value) === 'passed') this.#resign();
  }

  /** [PXS-M-5] Proposes bundles from the mempool in as many slots as the window allows. */
  protected propose(): void {
    const { s } = this;
    if (!this.isFree) return;

    const valueAt = (slot: Height) => this.proposer.proposals.get(slot);
    extendChain(s, valueAt);
    while (this.leads) {
      const slot = asHeight(s.chainState.height + s.chain.length + 1);
      const bundles = bundlesFor(s, slot);
      if (bundles === null) return;
      this.put(this.makeValue(slot, bundles));
      extendChain(s, valueAt);
    }
  }

  protected flush(): void {
    this.acceptor.flush(this.s);
  }

  protected forget(height: Height): void {
    this.acceptor.forget(height);
    this.proposer.forget(height);
    this.learner.forget(height);
  }

  // ---- timers -------------------------------------------------------------------------------------------------------

  protected onTime(): void {
    const { s } = this;
    const { viewTimeoutMs: timeout } = s.parameters;
    if (this.proposer.phase === 'idle') return this.#runForLeader();

    // [PXS-M-4] Step down if no majority is reachable, or if the promises do not arrive.
    const isCutOff = this.heardWithin(timeout) < s.quorums.quorum && s.now - this.election.since > timeout;
    const isUnanswered = this.proposer.phase === 'preparing' && this.election.isOverdue(s);
    // [PXS-M-7] A required value or a decided block cannot be fetched. The next ballot's acceptors may have it.
    const isFetchOverdue =
      this.proposer.bounds !== null &&
      !this.isFree &&
      s.now - this.election.since > FETCH_TIMEOUTS * timeout + flightMs(s);
    if (isCutOff || isUnanswered || isFetchOverdue) this.giveUp();
  }

  protected deadline(): Millis {
    const { viewTimeoutMs: timeout } = this.s.parameters;
    const at = this.proposer.phase === 'idle' ? this.#electionAt() : plus.millis(this.election.since, timeout + 1);
    // If the deadline has passed, check again after a heartbeat.
    return at > this.s.now ? at : plus.millis(this.s.now, this.s.parameters.heartbeatMs);
  }

  protected forgive(lateMs: number): void {
    this.election.forgive((at) => this.later(at, lateMs));
  }

  protected get stuck(): boolean {
    return this.proposer.phase === 'preparing' || this.proposer.proposals.size > 0 || this.acceptor.open > 0;
  }

  /** This replica's proposals for undecided slots. */
  protected get proposals(): PaxosProposal[] {
    return this.proposer.accepts(this.s.epoch);
  }

  protected retransmit(to: ReplicaId | 'all'): void {
    const { out, epoch } = this.s;
    const { ballot, phase, promisers } = this.proposer;
    if (phase === 'preparing' && promisers.includes(this.s.self)) out.say(to, { kind: 'paxos-prepare', epoch, ballot });
    proposeAgain(this.s, to, this.proposals);
    this.acceptor.repeat(this.s, to);
  }

  // ---- diagnostics --------------------------------------------------------------------------------------------------

  protected waits(): Wait[] {
    const { s, ballot, active, proposer, election } = this;
    const leader = this.ownerOf(ballot);
    const acceptance = (slot: Height, since: Millis) => this.acceptance(slot, since);
    return waitsOf(s, { ballot, active, leader, proposer, election, acceptance });
  }

  protected acceptance(slot: Height, since: Millis): Wait {
    const { s, ballot } = this;
    const among = s.members.map(({ id }) => id);
    return waitForAcceptance(s, ballot, this.acceptedBy(slot), { slot, need: s.quorums.quorum, among, since });
  }

  protected acceptedBy(height: Height): { readonly hash: Hash; readonly by: readonly ReplicaId[] }[] {
    return this.learner.casts(height);
  }

  dump() {
    return {
      acceptor: this.acceptor.dump(),
      proposer: this.proposer.dump(),
      learner: this.learner.dump(),
      highestBallot: this.#seen,
      election: this.election.dump(),
      lease: this.#lease.dump(),
    };
  }

  load({ acceptor, proposer, learner, highestBallot, election, lease }: ReturnType<MultiPaxos['dump']>): void {
    this.acceptor.load(acceptor);
    this.proposer.load(proposer);
    this.learner.load(learner);
    this.#seen = highestBallot;
    this.election.load(election);
    this.#lease.load(lease);
  }
}
