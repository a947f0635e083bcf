// Raft: Ongaro and Ousterhout, In Search of an Understandable Consensus Algorithm (extended version, 2014), sections 5
// and 6. Pre-vote and check-quorum are as in Ongaro's dissertation, sections 6.2 and 9.6. 2f+1 servers agree on one
// log, although up to f of them crash. protocol/core.ts says how to drive a core, and crash/core.ts turns committed
// entries into blocks.
//
// THE PROTOCOL
//
// Time is divided into terms, and each term has at most one leader. A server that sees a higher term becomes a
// follower.
//
//   follower ──a majority has no leader──▶ candidate ──votes of a majority──▶ leader
//      ▲                                       │                                │
//      └───────────────────────────────────────┴────────────────────────────────┘
//                       a higher term, or no majority answers in time
//
//   request-vote, vote   a candidate shows the end of its log, and gets a vote if that log is up to date
//   append-entries       the leader sends one entry or none, the index and term before it, and its commit index
//   appended             the follower's log durably matches the leader's up to an index
//   raft-reject          the logs do not match there, or the sender's term is over
//   timeout-now          the leader transfers leadership
//
// When a majority holds an entry of the leader's own term, that entry and all before it are *committed*. A committed
// entry is *decided* when this server has made it a block.
//
// WHY A COMMITTED ENTRY IS NEVER LOST
//
//   1. A server votes once in a term, and two majorities share a server. So a term has one leader.
//   2. A follower appends an entry only after one that matches the leader's. So two logs with the same entry agree on
//      all entries before it.
//   3. A server votes only for a log that is at least as up to date as its own. The voters include a holder of each
//      committed entry, so every later leader has that entry.
//   4. Step 3 compares terms first, so an old entry can be replaced although a majority holds it (figure 8). A leader
//      therefore counts replicas only for entries of its own term, and begins its term with an empty entry.
//   5. `vote` and `appended` are pledges, which leave only when the term, the vote and the entries are durable.
//
// Example: of three servers, node-0 leads term 1, and commits entry 7 together with node-1. Then node-0 crashes. node-2
// lacks the entry, so node-1 would refuse it a vote. node-1 wins term 2, keeps entry 7, and appends an empty entry 8.
//
// DIFFERENCES FROM THE PAPER
//
//   - The log holds only undecided entries, and a decided block has no term (log.ts).
//   - A server that is far behind fetches blocks from any peer, and snapshots are the checkpoints of all protocols
//     (engine/catch-up.ts). RAFT-L-5 says what then becomes of its own entries.
//   - Election timeouts are not random, and the statuses serve as heartbeats and as the pre-vote (crash/election.ts).
//   - Members change only between epochs, so there is no joint consensus.
//
// state.ts has the term and the role, and hard-state.ts their durable form. progress.ts has the leader's nextIndex and
// matchIndex, and crash/reads.ts has read-index.

import { equalBytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import type { Hash, Height, Millis, ReplicaId, View } from '../base/types.ts';
import { asHeight, asView, next, plus } from '../base/types.ts';
import type { Block, BlockHeader } from '../chain/block.ts';
import type { Audience } from '../core.ts';
import { CrashCore } from '../crash/core.ts';
import { Election, firstRankOf, isMajorityLeaderless } from '../crash/election.ts';
import { type ProtocolState, rolesOf } from '../crash/explain.ts';
import { inFlightAllowanceMs, recordValueSent, selectRecipients } from '../crash/flow-control.ts';
import type { TransferHooks } from '../crash/leadership-transfer.ts';
import { extendPredictedChain, maybePickBundles } from '../crash/propose.ts';
import type { ReadContext } from '../crash/reads.ts';
import type { CrashState } from '../crash/state.ts';
import { recordOwnStepDown, recordTakeOver } from '../crash/step-down.ts';
import { buildBlockFromValue, isValue } from '../crash/value.ts';
import type { CoreOptions, CoreRecovery } from '../engine/start.ts';
import type { Wait } from '../explanation.ts';
import type {
  AppendEntries,
  RaftReject,
  ReplicaMessage,
  ReplicaPledge,
  RequestVote,
  Status,
  Verified,
} from '../wire/replica-messages.ts';
import { describeRaftWaits } from './explain.ts';
import { decodeHardState, encodeHardState } from './hard-state.ts';
import { EntryLog, isUpToDate } from './log.ts';
import { Progress } from './progress.ts';
import { newState, newTerm, type RaftState, type Term } from './state.ts';

export class Raft extends CrashCore {
  readonly #log = new EntryLog();
  readonly #election: Election;
  /** Used only by a leader. */
  readonly #progress = new Progress();
  #raftState: RaftState;

  constructor(options: CoreOptions, recovery: CoreRecovery, now: Millis) {
    super(options, recovery, now);
    const { hardState, accepted } = this.recoverDecided(recovery);
    const hard = hardState === null ? null : decodeHardState(hardState);
    assert(hard !== undefined, 'the hard state is of a version and a protocol that this program knows');

    this.#log.restore(this.s.chainState.height, hard?.last ?? asHeight(0), accepted);
    this.#raftState = newState(this.s.chainState.height, hard);
    if (recovery.guard.view > this.#term.number) {
      // The log lost a vote that the guard remembers. Vote for nobody else in that term.
      this.#raftState.term = newTerm(recovery.guard.view, this.s.self);
      this.#writeHardState();
    }

    this.#election = new Election(now);
  }

  // ---- leadership ---------------------------------------------------------------------------------------------------

  get #term(): Term {
    return this.#raftState.term;
  }

  /** term * n + leader: a rising number that identifies its leader, like the views of the other protocols. */
  protected get ballot(): View {
    return this.#election.followed;
  }

  #viewOf(term: View, leader: ReplicaId): View {
    return asView(term * this.memberCount + leader);
  }

  protected get isLeader(): boolean {
    return this.#term.role === 'leader';
  }

  protected get active(): boolean {
    return this.isLeader || this.#election.hasLiveLeader(this.s);
  }

  protected get currentLeader(): ReplicaId | null {
    return this.isLeader ? this.s.self : this.forwardTo;
  }

  protected override stepDown(): void {
    this.#becomeFollower();
  }

  protected get forwardTo(): ReplicaId | null {
    return !this.isLeader && this.#election.hasLiveLeader(this.s) ? this.ownerOf(this.#election.leader) : null;
  }

  protected get readContext(): ReadContext {
    return readContextOf(this.s, this.#raftState, this.#election);
  }

  protected get elections(): number {
    return this.#election.startedCount;
  }

  /** [RAFT-E-1] Section 5.1: a server that sees a higher term becomes a follower. */
  #maybeEnterTerm(term: View): void {
    if (term <= this.#term.number) return;
    recordOwnStepDown(this.s, 'superseded');
    this.#becomeFollower();
    this.#raftState.term = newTerm(term);
    this.#raftState.dirty = true;
  }

  #becomeFollower(): void {
    if (this.#term.role === 'follower') return;
    this.#term.role = 'follower';
    this.#progress.clear();
    this.dropPredictedChain();
    this.#election.onLeaderLost(this.s);
    this.scheduleStatusNow();
  }

  /**
   * [RAFT-E-4] Starts an election if it is due, and if a majority reports that it has no leader (pre-vote). Every
   * status carries that report, so it costs no extra message.
   */
  #maybeStartElection(): void {
    if (
      this.#election.hasLiveLeader(this.s) ||
      this.s.now < this.#electionDueAt() ||
      this.#raftState.unsure > this.#log.decided
    )
      return;
    if (isMajorityLeaderless(this.s)) this.#startElection('no leader is heard');
  }

  #electionDueAt(): Millis {
    const { followed } = this.#election;
    const n = this.memberCount;
    const rank = followed === 0 ? firstRankOf(this.s) : (this.s.self - this.ownerOf(followed) - 1 + n) % n;
    return this.#election.dueAt(this.s, { rank, round: this.#term.number, first: this.#term.number === 0 });
  }

  /** [RAFT-E-2] Starts an election. The candidate's own vote becomes durable before it requests others. */
  #startElection(reason: string): void {
    const { s } = this;
    this.#maybeEnterTerm(next.view(this.#term.number));
    this.#election.begin(s);
    this.#term.role = 'candidate';
    this.#term.votedFor = s.self;

    s.out.events.push({ type: 'view-change-started', view: this.#term.number, reason });
    s.out.pledge({ kind: 'vote', epoch: s.epoch, term: this.#term.number, candidate: s.self }, { broadcast: false });
  }

  #requestVotes(to: ReplicaId | 'all'): void {
    this.s.out.sendTo(to, { kind: 'request-vote', epoch: this.s.epoch, term: this.#term.number, ...this.#log.end });
  }

  #onVote(term: View, candidate: ReplicaId, from: ReplicaId): void {
    if (this.#term.role !== 'candidate' || term !== this.#term.number || candidate !== this.s.self) return;
    this.#term.votes.add(from);
    if (this.#term.votes.size >= this.s.quorums.quorum) this.#becomeLeader();
  }

  /**
   * [RAFT-L-3] Becomes the leader, and appends an empty entry. A leader may commit only an entry of its own term by
   * counting (section 5.4.2, figure 8).
   */
  #becomeLeader(): void {
    const { s } = this;
    this.#term.role = 'leader';
    const view = this.#viewOf(this.#term.number, s.self);
    this.#election.onWon(s, view);

    const followers = s.members.map(({ id }) => id).filter((id) => id !== s.self);
    this.#progress.start(followers, plus.height(this.#log.last, 1));
    s.out.events.push({ type: 'view-entered', view, primary: s.self });

    this.#term.first = plus.height(this.#log.last, 1);
    this.#appendAndReplicate(this.makeValue(this.#term.first, []));
    this.scheduleStatusNow();
  }

  /** [RAFT-E-6] Returns Raft's part of a leadership transfer. Normal replication brings the successor up to date. */
  protected override get transferHooks(): TransferHooks | null {
    if (!this.isLeader) return null;
    return {
      mayLead: () => true,
      isCaughtUp: (replica) => this.#progress.matchIndexOf(replica) === this.#log.last,
      transferTo: (replica) => {
        this.s.out.sendTo(replica, { kind: 'timeout-now', epoch: this.s.epoch, term: this.#term.number });
        this.#becomeFollower();
      },
    };
  }

  /** [CFT-H-3] Starts an election without a pre-vote, at the request of the latest leader. */
  #onTimeoutNow(term: View, sender: ReplicaId): void {
    if (this.#term.role !== 'follower' || term !== this.#term.number || this.#raftState.unsure > this.#log.decided)
      return;
    if (this.#election.followed !== this.#viewOf(term, sender)) return;
    recordTakeOver(this.s);
    this.#startElection('the leader transfers leadership');
  }

  // ---- incoming messages --------------------------------------------------------------------------------------------

  protected isConsensusMessageUseful(message: ReplicaMessage): boolean {
    switch (message.kind) {
      case 'request-vote':
      case 'append-entries':
      case 'raft-reject':
      case 'timeout-now':
        return true;
      case 'vote':
        return this.#term.role === 'candidate' && message.term === this.#term.number;
      case 'appended':
        return message.term > this.#term.number || this.isLeader;
      default:
        return false;
    }
  }

  protected onConsensusMessage(signed: Verified<ReplicaMessage>): void {
    const { kind, message, sender } = signed;
    switch (kind) {
      case 'status':
        return this.#onStatus(message, sender);
      case 'request-vote':
        return this.#onRequestVote(signed);
      case 'vote':
        return this.#onVote(message.term, message.candidate, sender);
      case 'append-entries':
        return this.#onAppend(signed);
      case 'appended':
        this.#maybeEnterTerm(message.term);
        if (this.isLeader && message.term === this.#term.number) this.#onMatchIndex(sender, message.match);
        return;
      case 'raft-reject':
        return this.#onReject(signed);
      case 'timeout-now':
        return this.#onTimeoutNow(message.term, sender);
      default:
        return;
    }
  }

  /** Takes a leader's status as its heartbeat. */
  #onStatus({ view, active, height }: Status, sender: ReplicaId): void {
    if (view === 0 || this.ownerOf(view) !== sender) return;
    if (!active) {
      // The leader reports that it has stepped down.
      if (this.#election.leader === view) this.#election.onLeaderLost(this.s);
      return;
    }

    const term = asView(Math.floor(view / this.memberCount));
    if (term < this.#term.number) return this.#sendReject(sender, this.#log.last); // CFT-E-2
    this.#maybeEnterTerm(term);
    this.#becomeFollower();
    this.#election.onLeaderMessage(this.s, view);

    // Commit up to the height in the leader's status. Its commit index may wait behind large entries, and catch-up
    // would meanwhile fetch what this log holds. [LINK-16]
    this.#commitUpTo(asHeight(Math.min(height, this.#term.matched)));
  }

  protected onOwnPledge(signed: Verified<ReplicaPledge>): void {
    const { kind, message } = signed;
    if ((kind !== 'vote' && kind !== 'appended') || message.term !== this.#term.number) return;

    if (kind === 'vote') {
      if (this.#term.role !== 'candidate' || message.candidate !== this.s.self) return;
      this.#requestVotes('all');
      return this.#onVote(message.term, message.candidate, this.s.self);
    }

    if (this.isLeader) this.#onMatchIndex(this.s.self, message.match);
    else this.#term.ack = signed;
  }

  /**
   * [RAFT-E-2] Grants one vote per term, to an up-to-date log.
   * [RAFT-E-4] While the leader is alive, other candidates get none.
   */
  #onRequestVote({ message, sender }: Verified<RequestVote>): void {
    const { s } = this;
    const { term } = message;
    const hasOtherLeader =
      this.active && !(this.#election.hasLiveLeader(s) && this.ownerOf(this.#election.leader) === sender);
    if (hasOtherLeader) return;
    if (term < this.#term.number) return this.#sendReject(sender, this.#log.last);

    this.#maybeEnterTerm(term);
    if (this.#term.votedFor !== null && this.#term.votedFor !== sender) return;
    if (!isUpToDate(message, this.#log.end)) return;

    this.#term.votedFor = sender;
    this.#raftState.dirty = true;
    this.#election.postpone(s);
    s.out.pledge({ kind: 'vote', epoch: s.epoch, term, candidate: sender }, { to: sender });
  }

  /**
   * [RAFT-L-1] [RAFT-L-2] Section 5.3: stores the leader's entry if the log matches before it, and takes the leader's
   * commit index. `flush` acknowledges all appends of a step together.
   */
  #onAppend({ message, sender }: Verified<AppendEntries>): void {
    const { s } = this;
    const { term, prev, prevTerm, entry } = message;
    if (term < this.#term.number) return this.#sendReject(sender, this.#log.last);

    this.#maybeEnterTerm(term);
    if (this.isLeader) return s.out.refuse(sender, message.kind, 'two-leaders');
    this.#becomeFollower();

    const view = this.#viewOf(term, sender);
    if (this.#election.leader !== view) s.out.events.push({ type: 'view-entered', view, primary: sender });
    this.#election.onLeaderMessage(s, view);

    const isMalformed =
      entry !== null && (entry.value.header.height !== prev + 1 || entry.term > term || !isValue(entry.value));
    if (isMalformed) return s.out.refuse(sender, message.kind, 'not-an-entry');
    if (prev > this.#log.last || !this.#log.matches(prev, prevTerm)) return this.#rejectWithConflictHint(prev, sender);

    // Beyond the horizon, rely on catch-up. [RAFT-L-3] But take a no-op:
    // older entries may reach that far, and cannot commit without it.
    if (prev + 1 > this.horizon && entry !== null && entry.value.bundles.length > 0) return;
    if (entry !== null && this.#log.put(entry, s.out.records)) {
      this.cacheValue(entry.value);
      this.#raftState.unsure = asHeight(0);
      this.#raftState.dirty = true;
    }

    const match = entry === null ? prev : next.height(prev);
    const hasAdvanced = match > this.#term.matched;
    if (hasAdvanced) this.#term.matched = match;
    const needsAck = entry !== null || hasAdvanced || this.#term.ack === null;
    if (needsAck) this.#term.toAck = asHeight(Math.max(this.#term.toAck ?? 0, match));

    this.#commitUpTo(asHeight(Math.min(message.decided, this.#term.matched)));
  }

  /** [RAFT-L-1] Section 5.3, fast back-up: reports the end of the log, or the start of the conflicting term. */
  #rejectWithConflictHint(prev: Height, leader: ReplicaId): void {
    let last = Math.min(prev - 1, this.#log.last);
    const conflictTerm = prev <= this.#log.last ? this.#log.termAt(prev) : asView(0);
    while (conflictTerm !== 0 && last > this.#log.decided && this.#log.termAt(last) === conflictTerm) last -= 1;
    this.#sendReject(leader, asHeight(last));
  }

  #sendReject(to: ReplicaId, last: Height): void {
    this.s.out.sendTo(to, { kind: 'raft-reject', epoch: this.s.epoch, term: this.#term.number, last });
  }

  #onReject({ message, sender }: Verified<RaftReject>): void {
    this.#maybeEnterTerm(message.term);
    if (!this.isLeader || message.term !== this.#term.number) return;
    // Decided entries have left this log. The follower fetches them as blocks from any peer.
    if (message.last < this.#log.decided) return;

    const { now, parameters } = this.s;
    const pauseMs = parameters.heartbeatMs + inFlightAllowanceMs(this.s);
    if (!this.#progress.maybeRewindNext(sender, message.last, { now, pauseMs })) return;
    sendUnsentEntries(this.#replication, sender);
  }

  // ---- the leader ---------------------------------------------------------------------------------------------------

  #appendAndReplicate(value: Block): void {
    const { s } = this;
    this.cacheValue(value);
    this.#log.put({ term: this.#term.number, value }, s.out.records);
    this.#raftState.dirty = true;
    this.#term.toAck = this.#log.last;

    recordValueSent(s, value);
    sendLastEntry(this.#replication);
  }

  get #replication(): ReplicationContext {
    return { s: this.s, r: this.#raftState, log: this.#log, progress: this.#progress };
  }

  /** [RAFT-L-3] Notes how far a log matches. Commits the highest entry that a majority holds, if it is of this term. */
  #onMatchIndex(replica: ReplicaId, match: Height): void {
    if (!this.#progress.maybeAdvanceMatch(replica, match)) return;
    const held = this.#progress.highestIndexHeldBy(this.s.quorums.quorum);
    if (held !== undefined && this.#log.canCommitByCounting(held, this.#term.number)) this.#commitUpTo(held);
  }

  #commitUpTo(height: Height): void {
    if (height > this.#raftState.committed) this.#raftState.committed = height;
  }

  // ---- deciding and proposing ---------------------------------------------------------------------------------------

  protected decideReadySlots(): void {
    while (!this.hasEpochEnded) {
      const entry = this.#log.at(this.s.chainState.height + 1);
      if (entry === undefined || this.s.chainState.height >= this.#raftState.committed) break;
      this.#raftState.deciding = true;
      this.decideValue(entry.value);
      this.#raftState.deciding = false;
    }

    // [EPO-12] The epoch's last message tells the followers that it has ended.
    if (this.hasEpochEnded) this.#maybeSendCommitIndex();
  }

  /** Sends the commit index, unless an entry has already carried it. */
  #maybeSendCommitIndex(): void {
    if (!this.isLeader || this.#log.decided <= this.#term.sentCommitIndex) return;
    this.#term.sentCommitIndex = this.#log.decided;
    sendAppend(this.#replication, 'all', this.#log.decided, null);
  }

  protected discardUpTo(height: Height): void {
    this.#log.markDecided(height, this.#raftState.deciding);
    if (height > this.#raftState.committed) this.#raftState.committed = height;
    if (!this.#raftState.deciding) this.#raftState.dirty = true;
  }

  /**
   * [RAFT-L-5] If the local entry does not yield the fetched block, that entry and all later ones are uncommitted,
   * and are dropped.
   */
  protected override onBlockFetched(block: Block): void {
    const { height } = block.header;
    const entry = this.#log.at(height);
    if (
      entry === undefined ||
      equalBytes(buildBlockFromValue(this.s.chainState, [], entry.value).block.hash, block.hash)
    )
      return;

    // A leader has every entry committed before its term (Raft, section 5.4). So if the leader of this term made the
    // entry, or kept it, a later one has been elected.
    const isOver = this.isLeader || this.#term.matched >= height;
    recordOwnStepDown(this.s, 'superseded');
    this.#becomeFollower();
    if (isOver) this.#maybeEnterTerm(next.view(this.#term.number)); // RAFT-L-6
    this.#log.dropUndecided(); // `discardUpTo` follows, and marks the hard state as changed
  }

  /**
   * [RAFT-L-5] Keeps the entries above a fetched checkpoint, because they may have been committed with this replica's
   * help. If they might not extend the checkpoint, this replica does not lead with them.
   */
  protected override onCheckpointFetched(header: BlockHeader): void {
    const entry = this.#log.at(header.height);
    recordOwnStepDown(this.s, 'behind');
    // [LINK-16] A leader's status must not count a checkpoint that may have replaced its entries.
    if (this.isLeader) this.#becomeFollower();

    if (this.#log.last <= header.height) return;
    const isSame = entry !== undefined && equalBytes(entry.value.header.bodyHash, header.bodyHash);
    if (!isSame || entry.value.header.proposer !== header.proposer) this.#raftState.unsure = this.#log.last;
    this.#becomeFollower();
  }

  /** Appends bundles from the mempool in as many entries as the window allows. */
  protected propose(): void {
    const { s } = this;
    if (!this.isLeader) return;

    const valueAt = (slot: Height) => this.#log.at(slot)?.value;
    extendPredictedChain(s, valueAt);
    for (;;) {
      const slot = plus.height(this.#log.last, 1);
      const bundles = maybePickBundles(s, slot);
      if (bundles === null) return;
      this.#appendAndReplicate(this.makeValue(slot, bundles));
      extendPredictedChain(s, valueAt);
    }
  }

  /**
   * [RAFT-E-2] [RAFT-L-4] Acknowledges the appends of this step. The term, the vote and the end of the log become
   * durable in the same write as the pledges that depend on them.
   */
  protected flush(): void {
    const { s } = this;
    const { number: term, toAck: match } = this.#term;
    if (match !== null) {
      const to = this.#election.leader === 0 ? null : this.ownerOf(this.#election.leader);
      const pledge = { kind: 'appended', epoch: s.epoch, term, match } as const;
      if (this.isLeader) s.out.pledge(pledge, { broadcast: false });
      else if (to !== null) s.out.pledge(pledge, { to });
      this.#term.toAck = null;
    }

    if (this.#raftState.dirty) this.#writeHardState();
    this.#maybeSendCommitIndex();
  }

  #writeHardState(): void {
    this.#raftState.dirty = false;
    const { number: term, votedFor } = this.#term;
    const { unsure } = this.#raftState;
    const bytes = encodeHardState({ epoch: this.s.epoch, term, votedFor, last: this.#log.last, unsure });
    this.s.out.records.push({ type: 'hard-state', bytes });
  }

  // ---- timers -------------------------------------------------------------------------------------------------------

  protected checkTimers(): void {
    const { s } = this;
    const { viewTimeoutMs: timeout } = s.parameters;
    if (this.#term.role === 'follower') return this.#maybeStartElection();

    const isOverdue = this.#election.isOverdue(s);
    // [RAFT-E-5] Check-quorum: step down if no majority answers.
    if (!isOverdue || (this.isLeader && this.countActiveWithin(timeout) >= s.quorums.quorum)) return;
    recordOwnStepDown(s, 'no-majority');
    this.#becomeFollower();
    this.#election.onFailed(s);
  }

  protected nextDeadline(): Millis {
    const { s } = this;
    const at =
      this.#term.role === 'follower'
        ? this.#electionDueAt()
        : plus.millis(this.#election.since, s.parameters.viewTimeoutMs + 1);
    return at > s.now ? at : plus.millis(s.now, s.parameters.heartbeatMs);
  }

  protected extendTimers(lateMs: number): void {
    this.#election.extendTimers((at) => this.shiftByStall(at, lateMs));
  }

  protected get hasPendingWork(): boolean {
    return this.#term.role === 'candidate' || this.#log.last > this.#log.decided;
  }

  protected retransmit(to: ReplicaId | 'all'): void {
    const { s } = this;
    if (this.#term.role === 'candidate' && this.#term.votes.has(s.self)) this.#requestVotes(to);
    else if (this.isLeader) {
      if (to !== 'all') {
        this.#progress.setNextIndex(to, plus.height(this.#progress.matchIndexOf(to) ?? this.#log.decided, 1));
        sendUnsentEntries(this.#replication, to);
      }
      // Probe with an empty append. A follower that lacks an entry rejects the probe, and gets that entry. [LINK-11]
      else if (this.#log.last > this.#log.decided) sendAppend(this.#replication, to, this.#log.last, null);
      sendAppend(this.#replication, to, this.#log.decided, null);
    } else if (this.#term.ack !== null && this.forwardTo !== null)
      s.out.resend.push({ to: this.forwardTo, signed: this.#term.ack });
  }

  // ---- diagnostics --------------------------------------------------------------------------------------------------

  protected explainState(): ProtocolState {
    const { role: state, number: term, votedFor } = this.#term;
    const { committed: decided } = this.#raftState;
    return { roles: rolesOf(this.isLeader), state, term, votedFor, accepted: this.#log.last, decided };
  }

  protected explainWaits(): Wait[] {
    const isCandidate = this.#term.role === 'candidate';
    return describeRaftWaits(this.s, {
      view: isCandidate ? this.#viewOf(this.#term.number, this.s.self) : this.ballot,
      active: this.active,
      leader: this.ownerOf(this.ballot),
      votes: isCandidate ? [...this.#term.votes] : null,
      election: this.#election,
      last: this.isLeader ? this.#log.last : null,
      holders: (height) => this.#progress.replicasHolding(height),
    });
  }

  protected acceptancesAt(height: Height): { readonly hash: Hash; readonly by: readonly ReplicaId[] }[] {
    const entry = this.#log.at(height);
    if (entry === undefined) return [];
    return [{ hash: entry.value.hash, by: this.#progress.replicasHolding(height) }];
  }

  dump() {
    return {
      log: this.#log.dump(),
      election: this.#election.dump(),
      progress: this.#progress.dump(),
      raftState: this.#raftState,
    };
  }

  load({ log, election, progress, raftState }: ReturnType<Raft['dump']>): void {
    this.#log.load(log);
    this.#election.load(election);
    this.#progress.load(progress);
    this.#raftState = raftState;
  }
}

// ---- read-index: section 8, and Ongaro (2014), section 6.4. crash/reads.ts sends the queries ------------------------

/**
 * [RAFT-R-1] A read waits for the first entry of the leader's term, which is above all earlier commits. The leader
 * knows its own commits. A server replies only if it has voted in no later term,
 * so a majority of replies rules out a later leader.
 */
function readContextOf(s: CrashState, { term, committed }: RaftState, election: Election): ReadContext {
  const n = s.members.length;
  return {
    leads: term.role === 'leader' ? asView(term.number * n + s.self) : null,
    follows: election.hasLiveLeader(s) ? election.leader : null,
    top: asHeight(Math.max(committed, term.first)),
    held: s.chainState.height,
    tryConfirmLeader: (ballot) => term.role !== 'leader' && Math.floor(ballot / n) >= term.number,
    isReadQuorum: ({ size }) => size >= s.quorums.quorum,
  };
}

// ---- log replication: section 5.3. The leader does not wait for replies (progress.ts) -------------------------------

export interface ReplicationContext {
  readonly s: CrashState;
  readonly r: RaftState;
  readonly log: EntryLog;
  readonly progress: Progress;
}

/** Sends the entry that was just appended, in one message. A follower that was left out earlier rejects it. */
function sendLastEntry(leader: ReplicationContext): void {
  const { s, r, log, progress } = leader;
  const { last } = log;
  const { followers } = progress;
  const to = selectRecipients(s);
  sendAppend(leader, to === 'all' ? followers : to, asHeight(last - 1), log.at(last) ?? null);
  for (const replica of followers) progress.setNextIndex(replica, plus.height(last, 1));
  // The message also tells them what is decided.
  r.term.sentCommitIndex = r.committed;
}

/** Sends a follower all unsent entries, one per message, without waiting for replies. */
function sendUnsentEntries(leader: ReplicationContext, to: ReplicaId): void {
  const { log, progress } = leader;
  for (let at = nextIndexFor(leader, to); at <= log.last; at++)
    sendAppend(leader, to, asHeight(at - 1), log.at(at) ?? null);
  progress.setNextIndex(to, plus.height(log.last, 1));
}

function nextIndexFor({ log, progress }: ReplicationContext, replica: ReplicaId): number {
  return Math.max(progress.nextIndexOf(replica), log.decided + 1);
}

function sendAppend(
  { s, r, log }: ReplicationContext,
  to: Audience,
  prev: Height,
  entry: AppendEntries['entry'],
): void {
  s.out.sendTo(to, {
    kind: 'append-entries',
    epoch: s.epoch,
    term: r.term.number,
    prev,
    prevTerm: log.termAt(prev),
    decided: r.committed,
    entry,
  });
}
