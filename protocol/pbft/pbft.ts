// PBFT: Castro and Liskov, Practical Byzantine Fault Tolerance, OSDI 1999, over chained blocks (ADR 1). n replicas
// agree on one chain, although up to f of them lie, if n is at least 3f+1. A quorum is more than (n+f)/2 replicas, so
// two quorums share an honest one. Agreement needs no assumption about time. Progress needs messages that arrive in
// time.
//
// This file passes each input to its rule, and runs the rules in a fixed order. [GEN-2] All information comes through
// `step` and the constructor. protocol/core.ts says how to drive a core, and docs/reference/spec.md lists the rules.
//
// THE PROTOCOL
//
// Time is divided into views. In each view one replica, the primary, proposes blocks, and the others are followers.
// Several blocks may be undecided at once, and each goes through these states:
//
//   proposed ──valid──▶ accepted ──quorum of prepares──▶ prepared ──quorum of commits──▶ decided
//                       send a prepare                   send a commit                   deliver
//
// A quorum of equal votes is a certificate. Each block names its parent, so a vote for a block is also a vote for its
// ancestors. A replica's *lock* is its latest prepared certificate, by view and then by height.
//
// If the primary fails, each replica stops voting, and sends a view-change with its lock. The next primary sends a
// quorum of view-changes as a new-view. The latest certificate in them names the *base*, and the new view extends that
// block. In the paper a view-change has a certificate for each open slot; with a chain, one is enough.
//
// WHY NO TWO REPLICAS DECIDE DIFFERENT BLOCKS
//
//   1. In one view an honest replica prepares the blocks of only one chain. Two quorums share an honest replica, so all
//      prepared certificates of a view lie on one chain.
//   2. If a block is decided, a quorum has committed to it. Each honest one among them has a lock at or above the
//      block.
//   3. Any quorum of view-changes for a later view includes one from such a replica. By induction, the base of every
//      later view is that block or extends it.
//   4. A vote is signed only when it is durable, with its block and lock. So a crash does not break steps 1 to 3.
//
// A theorem prover checks this argument on a model (docs/explain/proof.md).
//
// Example: of four replicas, node-1 alone gets three commits for block 7, and decides it. Then the primary crashes.
// Three replicas have sent those commits, so at least one of any three view-changes shows a lock on block 7 or above.
// The new view starts from that lock, and the other replicas decide the same block 7.
//
// THE FILES
//
//   state.ts, view.ts              the state; its larger parts have files of their own, such as lanes-state.ts
//   voting.ts                      the only writer of the voting state, with the steps of the proof
//   voting-effects.ts              how the lanes and timers follow those steps
//   chain.ts                       validates a block before it is accepted
//   normal-case.ts, propose.ts     the three phases, and the primary's choice of a block
//   view-change.ts, new-view.ts    leaving a view, and entering the next
//   hard-state.ts, recover.ts      what survives a crash, and the restart
//   suspicion.ts, timers.ts        when a primary is too slow; heartbeats and retransmission
//   accuse.ts                      evidence
//   quarantine.ts                  non-voting recovery after amnesia; own-signatures.ts detects amnesia
//   lanes.ts, broadcast.ts         how bundles reach all members, and when the primary owes them
//   compact-block.ts               proposals that only name their bundles; waiting-blocks.ts stores them
//   placement.ts, geography.ts     moving the primary near the users
//   reads.ts                       a member's part in a linearizable read
//   message-triage.ts, explain.ts  which messages are worth verifying; what the replica waits for

import type { Bytes } from '../../crypto/bytes.ts';
import { InvariantViolation, unreachable } from '../base/assert.ts';
import { ACCEPTED_MAX } from '../base/bounds.ts';
import { asHeight, asMillis, asView, type Hash, type Height, type Millis, type ReplicaId } from '../base/types.ts';
import type { Core } from '../core.ts';
import { CatchUp } from '../engine/catch-up.ts';
import type { ChainState } from '../engine/chain-state.ts';
import { updateDiskPressure } from '../engine/disk-low.ts';
import { trailingBlocksMax } from '../engine/pacing.ts';
import { sendProbe } from '../engine/paths.ts';
import type { CoreOptions, CoreRecovery } from '../engine/start.ts';
import { type EngineState, newSharedState } from '../engine/state.ts';
import { Turnout } from '../engine/turnout.ts';
import { Tally } from '../engine/votes.ts';
import type { BundleExplanation, Explanation, HeightExplanation } from '../explanation.ts';
import type { KeyframeRefusal } from '../recording/keyframe.ts';
import { type ProtocolInput, Shell } from '../shell.ts';
import type { FetchRequest, ReplicaMessage, ReplicaPledge, Status, Verified } from '../wire/replica-messages.ts';
import {
  findConflictingVotes,
  forwardVotes,
  isConflictingNewView,
  isConflictingViewChange,
  onShownVotes,
} from './accuse.ts';
import {
  broadcastOwnBatches,
  forgetPeerReports,
  hasRoomForBatch,
  isMissingRelay,
  onBatch,
  onLaneReport,
} from './broadcast.ts';
import {
  isAwaitingBatches,
  isFetchingFrom,
  isProposalBeingWritten,
  rebuildCompactBlocks,
  relayCompactBlocks,
  requestMissingProposals,
} from './compact-block.ts';
import { explainReplica } from './explain.ts';
import { explainHeight, explainUndecidedBundle } from './explain-subject.ts';
import { countOldBatches, dropOutdatedBatches, nameOf } from './lanes.ts';
import { Lanes } from './lanes-state.ts';
import {
  isAwaitingLaneMessages,
  isProposalWorthVerifying,
  isVoteWorthVerifying,
  statusNeedsStep,
  voteNeedsStep,
} from './message-triage.ts';
import { catchUpToCommitCertificate, extendChainToViewBase, onNewView } from './new-view.ts';
import {
  acceptProposals,
  onCompactBlock,
  onFetchedProposal,
  onPrePrepare,
  onVote,
  recordHighestCommitQuorum,
  replayBufferedMessages,
  sampleVoterTurnout,
} from './normal-case.ts';
import { inheritPlacement, isDistanceMessageUseful, onDistanceMessage, remeasureRoundTrip } from './placement.ts';
import { Placement } from './placement-state.ts';
import { proposeBlocks } from './propose.ts';
import { onFetchStanding, onStanding } from './quarantine.ts';
import { answerReads, onRead } from './reads.ts';
import { recoverReplicaState } from './recover.ts';
import { isPrimary, type PbftPeer, type PbftState, peerOf, primaryOf } from './state.ts';
import { discountOwnStall, inheritSuspicion, updateDelayCounter } from './suspicion.ts';
import { Suspicion } from './suspicion-state.ts';
import { nextWakeAt, onTransferRequest, runTimers, spreadAndReportBatches, statusOf } from './timers.ts';
import { createActiveView } from './view.ts';
import {
  actOnViewChanges,
  leaveViewIfContradicted,
  leaveViewIfPrimaryGuilty,
  leaveViewIfPrimaryResigned,
  leaveViewIfSuspected,
  onRefusedPledge,
  onViewChange,
} from './view-change.ts';
import * as voting from './voting.ts';

/** The shell and catch-up write the decided chain, so the core holds the state with that access. */
type CoreState = PbftState & EngineState;

export class Pbft extends Shell implements Core {
  protected readonly s: CoreState;

  /** Starts from the recovered log and guard, which are empty for a new chain. Throws if they contradict each other. */
  constructor(options: CoreOptions, recovery: CoreRecovery, now: Millis) {
    super(now);
    const s = createPbftState(options, recovery.inherited?.chainState ?? null, now);
    this.s = s;
    recoverReplicaState(s, recovery);
  }

  override inheritFrom(previous: Core): void {
    super.inheritFrom(previous);
    if (!(previous instanceof Pbft)) return;

    const { s } = this;
    inheritSuspicion(s, previous.s);
    inheritPlacement(s, previous.s);

    // After a single-operator change the members are the same, so the lanes and their clocks go on (EPO-15).
    if (s.chainState.document.ownChanges === undefined) return;
    Object.assign(s, { lanes: previous.s.lanes, probed: previous.s.probed, turnout: previous.s.turnout });
    dropOutdatedBatches(s, previous.s.chainState.document);
    s.turnout.beginEpoch(s.chainState.height);
  }

  protected override beginStep(): void {
    updateDelayCounter(this.s);
  }

  protected onOwnStall(ms: number): void {
    discountOwnStall(this.s, ms);
  }

  /** Runs each rule once. The reasons to leave a view at once come before `advanceConsensus`, which votes. */
  protected runRules(): void {
    const { s } = this;
    const rules = [
      updateDiskPressure,
      leaveViewIfPrimaryGuilty,
      runCatchUp,
      leaveViewIfContradicted,
      actOnViewChanges,
      leaveViewIfPrimaryResigned,
      spreadAndReportBatches,
      advanceConsensus,
      requestMissingProposals,
      relayCompactBlocks,
      sampleVoterTurnout,
      leaveViewIfSuspected,
      runTimers,
      broadcastOwnBatches,
      proposeBlocks,
      answerReads,
    ];

    // Any rule may decide the epoch's last block, and no rule runs after that (EPO-12).
    for (const runRule of rules) if (s.chainState.ended === null) runRule(s);
  }

  protected endStep(): Millis {
    voting.muteIfQuarantined(this.s);
    return nextWakeAt(this.s);
  }

  protected peerState(replica: ReplicaId): PbftPeer {
    return peerOf(this.s, replica);
  }

  protected override receiveMessage(signed: Verified<ReplicaMessage>, via?: ReplicaId): void {
    // [EPO-13] Lanes outlast a single-operator change, so a report counts in any epoch.
    if (signed.kind === 'status' && signed.message.report !== undefined && signed.sender !== this.s.self)
      onLaneReport(this.s, signed.sender, signed.message.epoch, signed.message.report);
    if (signed.kind === 'block-data') onFetchedProposal(this.s, signed);

    super.receiveMessage(signed, via);
  }

  protected override mustDeferRequest(request: FetchRequest): boolean {
    return request.kind === 'fetch-block' && isProposalBeingWritten(this.s, request.height);
  }

  protected onInput(input: ProtocolInput): void {
    const { s } = this;
    switch (input.type) {
      case 'refused':
        return onRefusedPledge(s, input.pledge);
      case 'read':
        return onRead(s, input.id);
      case 'connected':
        remeasureRoundTrip(s, input.peer, input.secret);
        return this.#onConnected(input.peer);
      case 'disconnected':
        s.turnout.members.delete(input.peer);
        return forgetPeerReports(s, input.peer);
      case 'transfer-leadership':
        return onTransferRequest(s);
      case 'leading':
        if (input.view === s.view.number && isPrimary(s)) voting.beginLeading(s); // PBFT-PP-6
        return;
      case 'readmitted':
        return voting.endQuarantine(s, input);
      case 'receiving': // only in crash-fault mode
        return;
      default:
        return unreachable(input);
    }
  }

  #onConnected(replica: ReplicaId): void {
    const { s } = this;

    // The primary could not reach this replica until now, so its silence does not count.
    if (replica === primaryOf(s, s.view.number)) s.primaryHeardAt = s.now;

    s.out.sendTo(replica, statusOf(s));

    // Measure the round trip now: a connection that is full from the start would never show it later (LINK-3).
    sendProbe(s, [replica]);

    // [EPO-15] A new epoch announces the old connections again, which must not stop the clocks of the lanes.
    if (this.peerState(replica).status !== null) forgetPeerReports(s, replica);

    this.peerState(replica).pendingResends.add('reports').add('votes');
    for (const proof of s.proofs.values()) forwardVotes(s, [replica], proof); // ACC-6
  }

  protected onMessage(signed: Verified<ReplicaMessage>, via?: ReplicaId): void {
    const { s } = this;
    const { kind, sender, message } = signed;
    switch (kind) {
      case 'pre-prepare':
        if (sender === primaryOf(s, s.view.number)) s.primaryHeardAt = s.now;
        return onPrePrepare(s, signed);
      case 'compact-block':
        return onCompactBlock(s, signed, via ?? sender);
      case 'batch':
        // [PBFT-HB-1] Batches use the other connection, so they arrive while TCP repeats a lost heartbeat.
        if (via === undefined && sender === this.primary && this.peerState(sender).status?.active)
          s.primaryHeardAt = s.now;
        return onBatch(s, signed, via !== undefined);
      case 'prepare':
      case 'commit':
        return onVote(s, signed);
      case 'view-change':
        return onViewChange(s, signed);
      case 'new-view': {
        const before = s.view.number;
        onNewView(s, signed);
        const hasEntered = s.view.number !== before || s.view.newView?.message === message;
        if (hasEntered) this.#replayEarlyMessages();
        return;
      }
      case 'status':
        return this.#onStatus(message, sender);
      case 'fetch-standing':
        return onFetchStanding(s, signed);
      case 'standing':
        return onStanding(s, signed);
      case 'shown-votes':
        return onShownVotes(s, message);
      case 'distances':
      case 'echo':
        return onDistanceMessage(s, message, sender);
      default:
        throw new InvariantViolation('a message of another protocol passed verification (CFT-W-1)');
    }
  }

  #onStatus(status: Status, sender: ReplicaId): void {
    const { s } = this;
    s.turnout.recordStatus(sender, status, s.view.number, {
      now: s.now,
      height: s.chainState.height,
      window: trailingBlocksMax(s),
    });

    const isPrimaryHeartbeat = sender === primaryOf(s, s.view.number) && status.view === s.view.number && status.active;
    if (isPrimaryHeartbeat) s.primaryHeardAt = s.now;

    // The peer has missed the new-view, and asks this replica for it (PBFT-NV-5).
    if (status.report?.newViewFrom === s.self) this.peerState(sender).pendingResends.add('new-view');
  }

  /**
   * Takes this replica's own pledge, which is now durable and signed, and so counts. Ignores one for a view that is
   * over.
   */
  protected onOwnPledge(signed: Verified<ReplicaPledge>): void {
    const { s } = this;
    const { kind, message } = signed;
    switch (kind) {
      case 'prepare':
      case 'commit': {
        if (message.view !== s.view.number || s.view.mode !== 'active' || message.height <= s.chainState.height) return;
        return voting.recordOwnVote(s, signed);
      }
      case 'view-change':
        if (message.view !== s.view.number || s.view.mode !== 'changing') return;
        return voting.recordOwnViewChange(s, signed);
      case 'new-view':
        if (message.view !== s.view.number || s.view.mode !== 'changing') return;
        voting.enterView(s, signed);
        return this.#replayEarlyMessages();
      default:
        throw new InvariantViolation('a message of another protocol passed verification (CFT-W-1)');
    }
  }

  /** Processes the messages that arrived before their view was entered. */
  #replayEarlyMessages(): void {
    const { s } = this;
    const buffered = [...s.earlyMessages.values()].flat();
    s.earlyMessages.clear();
    for (const signed of buffered) this.receiveMessage(signed);
  }

  override isWorthVerifying(message: ReplicaMessage, sender: ReplicaId, others?: ReadonlySet<ReplicaId>): boolean {
    if (message.kind === 'block-data' && !this.hasEpochEnded && isFetchingFrom(this.s, sender, message.block))
      return true;

    // [LANE-4] After a restart, a member needs its own batches back.
    return (sender !== this.s.self || message.kind === 'batch') && super.isWorthVerifying(message, sender, others);
  }

  protected isProtocolMessageUseful(
    message: ReplicaMessage,
    sender: ReplicaId,
    others?: ReadonlySet<ReplicaId>,
  ): boolean {
    const { s } = this;
    switch (message.kind) {
      case 'prepare':
      case 'commit':
        return isVoteWorthVerifying(s, message, sender, others);
      case 'pre-prepare':
      case 'compact-block':
        return isProposalWorthVerifying(s, message);
      case 'batch':
        return message.bundles.length === 0 || hasRoomForBatch(s, sender, nameOf(s, sender, message), false);
      case 'view-change': {
        const isSendersHighest = message.view > (s.viewChanges.get(sender)?.message.view ?? -1);
        return isSendersHighest || (!s.accused.has(sender) && isConflictingViewChange(s, message, sender));
      }
      case 'new-view':
        if (message.view !== s.view.number) return message.view > s.view.number;
        return s.view.mode === 'changing' || (!s.accused.has(sender) && isConflictingNewView(s, message, sender));
      case 'standing':
        if (s.quarantine !== null) return !s.quarantine.answered.has(sender);
        return sender === this.primary && (message.commit?.height ?? 0) > (s.headCertificate?.height ?? 0);
      case 'shown-votes':
        return findConflictingVotes(s, message) !== null;
      case 'distances':
      case 'echo':
        return isDistanceMessageUseful(s, message, sender);
      default:
        return true;
    }
  }

  protected override bringsRequestedData(signed: Verified<ReplicaMessage>, via?: ReplicaId): boolean {
    if (signed.kind !== 'batch') return super.bringsRequestedData(signed, via);
    return via !== undefined && isMissingRelay(this.s, signed);
  }

  countOldBatches(): ReadonlyMap<ReplicaId, number> {
    return new Map([...this.s.peers.keys()].map((peer) => [peer, countOldBatches(this.s, peer)]));
  }

  get primary(): ReplicaId {
    return primaryOf(this.s, this.s.view.number);
  }

  /**
   * [LOOP-1] True if the message needs a step now. A vote that completes no quorum can wait, and so can a status
   * without news.
   */
  needsStepNow(message: ReplicaMessage, sender: ReplicaId, others: ReadonlySet<ReplicaId>): boolean {
    const { s } = this;
    switch (message.kind) {
      case 'prepare':
      case 'commit':
        // An own vote shows that its block is now in the log, and a peer's request may wait for that block (LANE-12).
        if (sender === s.self && s.budget.requests.size > 0) return true;
        return s.view.mode !== 'active' || message.view !== s.view.number || voteNeedsStep(s, message, sender, others);
      case 'status':
        return statusNeedsStep(s, message, sender);
      case 'batch':
        return message.flight > 0 || isPrimary(s) || isAwaitingLaneMessages(s);
      default:
        return true;
    }
  }

  explain(): Explanation {
    return explainReplica(this.s);
  }

  explainHeight(height: Height): HeightExplanation {
    return explainHeight(this.s, height);
  }

  explainBundle(digest: Hash): BundleExplanation {
    return explainUndecidedBundle(this.s, digest);
  }

  /**
   * Restores a core from untrusted bytes, or returns why they are invalid.
   * For inspection only, never for a replica that votes.
   */
  static restore(options: CoreOptions, keyframe: Bytes): Pbft | KeyframeRefusal {
    const emptyRecovery: CoreRecovery = { log: null, guard: { view: asView(0), led: null, lock: null } };
    return new Pbft(options, emptyRecovery, asMillis(0)).restoreFromKeyframe(keyframe);
  }
}

/** Runs catch-up, which need not fetch the next block while that block's batches are expected. */
function runCatchUp(s: CoreState): void {
  const nextHeight = asHeight(s.chainState.height + s.chain.length + 1);
  s.catchUp.tick(s, isAwaitingBatches(s, nextHeight));
}

/** Reaches the base, accepts proposals, prepares and decides, as far as possible. */
function advanceConsensus(s: PbftState): void {
  replayBufferedMessages(s);
  for (const signed of rebuildCompactBlocks(s)) onPrePrepare(s, signed, true);

  if (s.view.mode === 'active') {
    extendChainToViewBase(s);
    if (s.view.base === null) acceptProposals(s);
    voting.commitPreparedBlocks(s);
    recordHighestCommitQuorum(s);
  }

  const wasFull = s.chain.length >= ACCEPTED_MAX;
  voting.decideCertifiedBlocks(s);
  if (s.chainState.ended !== null) return;
  catchUpToCommitCertificate(s);
  if (s.chainState.ended !== null) return;

  leaveViewIfContradicted(s);

  // The decisions may have made room in a full chain (PBFT-B-2).
  if (wasFull && s.view.base === null) acceptProposals(s);
}

function createPbftState(options: CoreOptions, inherited: ChainState | null, now: Millis): CoreState {
  const catchUp = new CatchUp({
    onCertificate: (certificate) => voting.recordCommitCertificate(s, certificate),
    decideFetched: (block, certificate) => voting.decideFetchedBlock(s, block, certificate),
    installState: (state) => voting.installCheckpoint(s, state),
  });

  const shared = newSharedState(options, inherited, now, catchUp);
  const { members, self, chainState } = shared;
  const s: CoreState = {
    ...shared,
    cutOff: null,
    view: createActiveView(shared, asView(0), null),
    relayableBlocks: new Map(),
    pastProposals: [],
    prepared: null,
    quarantine: null,
    ownSignatures: { givenUp: -1, view: 0, height: 0 },
    reads: [],
    viewChanges: new Tally(),
    viewChangeCount: 0,
    accused: new Set(),
    proofs: new Map(),
    earlyMessages: new Map(),
    lanes: new Lanes(members.length),
    suspicion: new Suspicion(now),
    placement: new Placement(),
    turnout: new Turnout(),
    primaryHeardAt: now,
    progressAt: now,
    probed: { at: now, height: chainState.document.start.height },
  };

  for (const member of members) if (member.id !== self) peerOf(s, member.id);
  return s;
}
