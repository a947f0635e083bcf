// The base class of the crash-fault protocols: the four variants of Paxos, and Raft (ADR 9). In this mode a replica may
// crash, restart or be cut off, but it never lies. So 2f+1 replicas tolerate f faults, and a majority is a quorum.
//
// The protocols differ only in how they choose one *value* for each *slot*. A slot is a height, and a value is a block
// that is not yet linked to its parent (value.ts). This class does the rest, mostly with the same code as PBFT
// (engine/):
//
//   bundles in the mempool ──▶ proposed value ──(the protocol)──▶ chosen ──all lower slots are decided──▶ decided block
//
// A bundle is a client's list of transactions. A subclass implements the abstract members below, and calls
// `decideValue` for each chosen value, in the order of the slots. After the inputs of a step, the rules run in a fixed
// order: catch up, decide, check the timers, forward bundles, propose, and answer reads.
//
// Invariants:
//   - A block follows from its value and the blocks below it. So replicas that agree on the values have the same chain.
//   - `s.chain` is only a prediction of the blocks that the proposed values will become. It keeps a proposer from
//     picking a bundle twice, and is dropped if another value is chosen.
//   - A block from a peer's log is decided, because peers do not lie. So catch-up needs no votes.
//   - A replica that has lost its promises or votes cannot start with the same key (CFT-R-1).
//
// Example: two leaders in a row propose the same bundle, for slots 7 and 8, and both values are chosen. Block 7 holds
// the bundle. Every replica leaves the bundle out of block 8, because its sequence number is used.
//
// The other files:
//
//   state.ts, value.ts           the shared state; values, and how they become blocks
//   election.ts                  when a replica may start an election
//   suspicion.ts                 when a leader that gets no work done steps down
//   leadership-transfer.ts       how a leader steps down in favour of a successor
//   propose.ts, flow-control.ts  which bundles a value holds, and how many bytes may be in flight
//   reads.ts, lease.ts           linearizable reads
//   explain.ts, step-down.ts     the replica's state and waits; why the last leader has stepped down

import { equalBytes } from '../../crypto/bytes.ts';
import { assert, unreachable } from '../base/assert.ts';
import type { Hash, Height, Millis, ReplicaId, View } from '../base/types.ts';
import { asReplicaId, hexOf, plus } from '../base/types.ts';
import type { Block, BlockHeader } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { Core } from '../core.ts';
import { CatchUp } from '../engine/catch-up.ts';
import type { Extension } from '../engine/chain-state.ts';
import { adoptState, type CheckpointState, deliver, endEpoch, maybeSweepMempool } from '../engine/deliver.ts';
import { updateDiskPressure } from '../engine/disk-low.ts';
import { explainBundle } from '../engine/explain.ts';
import { expectReturningUsers } from '../engine/pacing.ts';
import {
  decodeOwnBlock,
  hardStateOfEpoch,
  inheritChainState,
  isOfOtherEpoch,
  recoverChainState,
} from '../engine/recover.ts';
import type { CoreOptions, CoreRecovery } from '../engine/start.ts';
import { buildStatus, type SharedPeer } from '../engine/state.ts';
import { blockClock } from '../engine/wall-clock.ts';
import type { BundleExplanation, Explanation, HeightExplanation, UplinkLoad, Wait } from '../explanation.ts';
import { type ProtocolInput, Shell } from '../shell.ts';
import { encodeStoredBlock } from '../wire/codec.ts';
import type { ReplicaMessage, Verified } from '../wire/replica-messages.ts';
import { explainConsensus, explainHeight, explainReplica, type ProtocolState } from './explain.ts';
import { discardSentUpTo, recordValueChosen, uplinkLoadOf } from './flow-control.ts';
import { admitForwardedBundles, forwardBundles } from './forward.ts';
import { beginTransfer, maybeFinishTransfer, type TransferHooks } from './leadership-transfer.ts';
import type { ReadContext } from './reads.ts';
import { type CrashState, countActiveWithin, getOrAddPeer, horizonOf, newState } from './state.ts';
import { recordOwnStepDown, trackLeader } from './step-down.ts';
import { extendSuspicionTimers, judgeLeader } from './suspicion.ts';
import { buildBlockFromValue, makeValue } from './value.ts';

export abstract class CrashCore extends Shell implements Core {
  protected readonly s: CrashState;

  constructor(options: CoreOptions, { inherited }: CoreRecovery, now: Millis) {
    super(now);
    const catchUp = new CatchUp({
      onCertificate: () => {},
      decideFetched: (block) => this.#decideFetched(block),
      installState: (state) => this.#installCheckpoint(state),
    });
    this.s = newState(options, inherited?.chainState ?? null, now, catchUp);
  }

  // ---- implemented by each protocol ---------------------------------------------------------------------------------

  /** The current ballot or term, as reported in the status. Never decreases, even across a restart. */
  protected abstract get ballot(): View;
  /** True if this replica leads or has a live leader. Reported in the status. */
  protected abstract get active(): boolean;
  /** The operations for a leadership transfer. Null if this replica does not lead. */
  protected get transferHooks(): TransferHooks | null {
    return null;
  }
  /** This replica if it leads, or else its live leader. Null if there is none, and always in Basic Paxos. */
  protected abstract get currentLeader(): ReplicaId | null;
  /** [CFT-S-6] Gives up the lead, because a majority suspects this leader. */
  protected stepDown(): void {}
  /** Called before each status to all. */
  protected onHeartbeat(): void {
    if (!judgeLeader(this.s, this.currentLeader, this.hasPendingWork)) return;
    recordOwnStepDown(this.s, 'suspected');
    this.stepDown();
  }
  /** The replica to which bundles are forwarded. Null if there is none, or if this replica proposes them itself. */
  protected abstract get forwardTo(): ReplicaId | null;
  /** True if a protocol-specific message is worth verifying. */
  protected abstract isConsensusMessageUseful(message: ReplicaMessage, sender: ReplicaId): boolean;
  /** Handles a protocol-specific message or a status. */
  protected abstract onConsensusMessage(signed: Verified<ReplicaMessage>): void;
  /** Decides and delivers as many slots as possible. */
  protected abstract decideReadySlots(): void;
  protected abstract checkTimers(): void;
  protected abstract propose(): void;
  /** Sends what the step has batched, at its end. */
  protected abstract flush(): void;
  /** Forgets the slots up to this height, which are decided. */
  protected abstract discardUpTo(height: Height): void;
  /**
   * Retransmits messages that may have been lost. [LINK-11] One peer gets whole values, and `all` get only references.
   */
  protected abstract retransmit(to: ReplicaId | 'all'): void;
  /** True if there is unfinished work that a retransmission may help. */
  protected abstract get hasPendingWork(): boolean;
  /** Extends the timers by the length of this replica's own stall. */
  protected abstract extendTimers(lateMs: number): void;
  /** Returns the next time at which the protocol's own timers need a step. */
  protected abstract nextDeadline(): Millis;
  protected abstract explainWaits(): Wait[];
  protected abstract explainState(): ProtocolState;
  protected abstract get elections(): number;
  protected abstract acceptancesAt(height: Height): { readonly hash: Hash; readonly by: readonly ReplicaId[] }[];
  /**
   * The protocol's state outside `s`, as plain values.
   * Each class dumps and loads its own fields and those of its superclass.
   */
  abstract dump(): object;
  abstract load(fields: never): void;

  /** [CFT-RP-2] The data for read points. Null if this replica serves no reads. */
  protected abstract get readContext(): ReadContext | null;

  /** Called before a fetched block is decided. */
  protected onBlockFetched(_block: Block): void {}
  /** Called before a fetched checkpoint replaces everything below it. */
  protected onCheckpointFetched(_header: BlockHeader): void {}

  /**
   * Recovers the chain state, and returns this epoch's hard state and accepted values.
   * Each subclass calls this in its constructor.
   */
  protected recoverDecided({ log, inherited, connected = [], quarantine }: CoreRecovery): {
    readonly hardState: Uint8Array | null;
    readonly accepted: readonly { readonly height: Height; readonly ballot: View; readonly value: Block }[];
  } {
    const { s } = this;
    assert(!quarantine, 'a replica that has forgotten its votes cannot start in crash-fault mode (CFT-R-1)');

    for (const id of connected)
      Object.assign(this.peerState(id), { connected: true, heardAt: s.now, heard: 'handshake' });
    if (inherited) inheritChainState(s, inherited);
    if (log === null) return { hardState: null, accepted: [] };

    recoverChainState(s, log, () => {});
    const accepted = log.accepted.flatMap(({ height, view, bytes }) => {
      if (isOfOtherEpoch(s, bytes)) return [];
      const value = decodeOwnBlock(bytes, s);
      s.known.set(hexOf(value.hash), { block: value, stored: true });
      return [{ height, ballot: view, value }];
    });
    return { hardState: hardStateOfEpoch(log, s.epoch), accepted };
  }

  // ---- a step -------------------------------------------------------------------------------------------------------

  protected runRules(): void {
    updateDiskPressure(this.s);
    for (const rule of this.#rules) if (!this.hasEpochEnded) rule();
  }

  protected endStep(): Millis {
    const { s } = this;
    trackLeader(s, this.currentLeader, this.ballot);
    return Math.min(s.heartbeatAt, this.nextDeadline(), s.reads.dueAt(s.now)) as Millis; // the least of branded numbers
  }

  /** The rules that every step runs, in order. */
  readonly #rules: readonly (() => void)[] = [
    () => this.keepsLog && this.s.catchUp.tick(this.s),
    () => this.decideReadySlots(),
    () => this.#maybeSendHeartbeat(),
    () => this.checkTimers(),
    () => this.s.transfer !== null && maybeFinishTransfer(this.s, this.transferHooks),
    () => this.#maybeRetransmit(),
    () => forwardBundles(this.s, this.forwardTo),
    () => this.s.budget.requests.size > 0 && this.#updateAnswerRateLimit(),
    () => maybeSweepMempool(this.s),
    () => this.propose(),
    () => this.flush(),
    () => this.s.reads.isIdle(this.s.parameters) || this.s.reads.tick(this.s, this.readContext),
  ];

  /** [BUDGET-2] Trusted peers ask only for what they need, so their answers wait only while the uplink is full. */
  #updateAnswerRateLimit(): void {
    const { isFull, bytesPerSecond } = this.uplinkLoad();
    this.s.budget.bytesPerMs = isFull ? bytesPerSecond / 1_000 : Number.POSITIVE_INFINITY;
  }

  /**
   * [CFT-T-1] [STALL-1] Records this replica's own stall, so that no peer is blamed (docs/explain/adversary.md, A32).
   */
  protected onOwnStall(ms: number): void {
    const { s } = this;
    for (const peer of s.peers.values()) if (peer.heardAt !== null) peer.heardAt = this.shiftByStall(peer.heardAt, ms);
    s.decidedAt = this.shiftByStall(s.decidedAt, ms);
    extendSuspicionTimers(s, (at) => this.shiftByStall(at, ms));
    this.extendTimers(ms);
  }

  /** Returns a time moved on by a stall, but not beyond now. */
  protected shiftByStall(at: Millis, lateMs: number): Millis {
    return plus.millis(at, Math.min(lateMs, this.s.now - at));
  }

  protected onInput(input: ProtocolInput): void {
    const { s } = this;
    switch (input.type) {
      case 'read':
        return s.reads.enqueue(s, input.id, this.readContext);
      case 'connected':
        s.peerConnectedAt = s.now;
        s.reads.onPeerConnected(input.peer);
        if (input.peer === s.forwarded.to) s.forwarded.to = null;
        this.#sendStatus(input.peer);
        for (const signed of s.checkpoints.ownVotes(s.self)) s.out.resend.push({ to: input.peer, signed });
        return this.retransmit(input.peer);
      case 'transfer-leadership':
        return beginTransfer(s, this.transferHooks);
      case 'receiving':
        return void s.suspicion.receivingAt.set(input.peer, s.now);
      // These protocols have no leader marks and no quarantine. A refused pledge was superseded by a higher ballot.
      case 'leading':
      case 'refused':
      case 'readmitted':
      case 'disconnected':
        return;
      default:
        return unreachable(input);
    }
  }

  protected onMessage(signed: Verified<ReplicaMessage>): void {
    if (signed.kind === 'batch') return this.#onBatch(signed.sender, signed.message.bundles);
    if (signed.kind !== 'read-query' && signed.kind !== 'read-reply') return this.onConsensusMessage(signed);
    this.s.reads.onMessage(this.s, signed.message, signed.sender, this.readContext);
  }

  #onBatch(sender: ReplicaId, bundles: readonly SignedBundle[]): void {
    if (this.keepsLog) admitForwardedBundles(this.s, sender, bundles);
    else this.s.suspicion.bundleSender = sender; // CFT-S-3
  }

  protected isProtocolMessageUseful(message: ReplicaMessage, sender: ReplicaId): boolean {
    return (
      message.kind === 'batch' ||
      message.kind === 'read-query' ||
      message.kind === 'read-reply' ||
      this.isConsensusMessageUseful(message, sender)
    );
  }

  // ---- deciding blocks ----------------------------------------------------------------------------------------------

  /** [CFT-V-2] Makes the block from the value that was chosen for the next slot, and decides that block. */
  protected decideValue(value: Block): void {
    const { s } = this;
    assert(value.header.height === s.chainState.height + 1, 'slots are decided in order');
    recordValueChosen(s, value);

    const predicted = s.chainValueHashes[0];
    if (predicted === undefined || !equalBytes(predicted, value.hash)) this.dropPredictedChain();
    s.chainValueHashes.shift();
    this.#decideBlock(s.chain.shift() ?? buildBlockFromValue(s.chainState, [], value));
  }

  /** [PBFT-CU-2] Decides a fetched block, by the rules for every block. */
  #decideFetched(block: Block): void {
    const { s } = this;
    this.onBlockFetched(block);

    const predicted = s.chain[0];
    if (predicted === undefined || !equalBytes(predicted.block.hash, block.hash)) {
      this.dropPredictedChain();
      const extension = s.chainState.extend([], block);
      assert(!('refused' in extension), () => `a decided block is valid: ${JSON.stringify(extension)}`);
      return this.#decideBlock(extension);
    }

    s.chain.shift();
    s.chainValueHashes.shift();
    this.#decideBlock(predicted);
  }

  #decideBlock(extension: Extension): void {
    const { s } = this;
    const { block } = extension;
    const { height } = block.header;
    const bytes = encodeStoredBlock(block);
    s.out.records.push({ type: 'block', height, hash: block.hash, bytes });

    deliver(s, extension, null);
    expectReturningUsers(s, s.feed.window.baseMs ?? 0);
    this.#onHeightDecided(height);

    if (this.hasEpochEnded) return endEpoch(s, block, null);
    s.checkpoints.castScheduledVote(s);
    if (height % s.parameters.checkpointInterval === 0) s.checkpoints.takeAndVote(s, block);
  }

  #installCheckpoint(state: CheckpointState): void {
    const { s } = this;
    this.dropPredictedChain();
    this.onCheckpointFetched(state.header);
    adoptState(s, state);
    this.#onHeightDecided(state.certificate.height);
    s.out.admissions.push(...s.mempool.evictInvalid(s.chainState));
  }

  #onHeightDecided(height: Height): void {
    const { s } = this;
    s.decidedAt = s.now;
    s.mayPropose = true;
    for (const [key, { block }] of s.known) if (block.header.height <= height) s.known.delete(key);
    discardSentUpTo(s, height);
    this.discardUpTo(height);
  }

  /** Discards the predicted blocks, so that their bundles can be picked again. */
  protected dropPredictedChain(): void {
    this.s.chain = [];
    this.s.chainValueHashes = [];
    discardSentUpTo(this.s, Number.POSITIVE_INFINITY);
    this.s.mayPropose = true;
  }

  /** [BLK-9] Returns a new value with this replica as proposer. Without bundles it is a no-op. */
  protected makeValue(slot: Height, bundles: readonly SignedBundle[]): Block {
    return makeValue(this.s, { slot, bundles, time: blockClock(this.s), proposer: this.s.self });
  }

  /** A value that this replica holds: proposed here, accepted, or fetched. */
  protected findValue(hash: Hash): Block | undefined {
    return this.s.known.get(hexOf(hash))?.block;
  }

  /** Keeps a value in memory until its slot is decided, so that `findValue` finds it by its hash. */
  protected cacheValue(value: Block): void {
    const key = hexOf(value.hash);
    if (!this.s.known.has(key)) this.s.known.set(key, { block: value, stored: false });
  }

  /** Higher slots are ignored, except as RAFT-L-3 requires. This bounds the memory for undecided slots. */
  protected get horizon(): Height {
    return horizonOf(this.s);
  }

  // ---- timers -------------------------------------------------------------------------------------------------------

  /** [PBFT-HB-1] If a heartbeat is due, sends this replica's status to all. */
  #maybeSendHeartbeat(): void {
    const { s } = this;
    if (s.now < s.heartbeatAt) return;
    this.onHeartbeat();
    s.heartbeatAt = plus.millis(s.now, s.parameters.heartbeatMs);
    this.#sendStatus('all');
    s.checkpoints.castScheduledVote(s);
  }

  /** Makes the next heartbeat due now. */
  protected scheduleStatusNow(): void {
    this.s.heartbeatAt = this.s.now;
  }

  #sendStatus(to: ReplicaId | 'all'): void {
    const { s, ballot: view, active } = this;
    s.out.sendTo(to, buildStatus(s, { view, active, voting: true, suspects: s.suspicion.suspects }));
  }

  /** [PBFT-HB-2] Without progress, retransmits messages that a connection may have lost. */
  #maybeRetransmit(): void {
    const { s } = this;
    const votes = s.checkpoints.ownVotes(s.self);
    if (!this.hasPendingWork && votes.length === 0) {
      s.idleAt = s.now;
      return;
    }

    const { viewTimeoutMs: timeout, heartbeatMs } = s.parameters;
    const stalledMs = s.now - Math.max(s.resentAt, s.decidedAt, s.idleAt);
    if (stalledMs < Math.max(timeout / 2, heartbeatMs)) return;

    s.resentAt = s.now;
    for (const signed of votes) s.out.resend.push({ to: 'all', signed });
    this.retransmit('all');
  }

  // ---- peers --------------------------------------------------------------------------------------------------------

  protected peerState(replica: ReplicaId): SharedPeer {
    return getOrAddPeer(this.s, replica);
  }

  /** Counts this replica and the peers from which a message arrived within `ms`. */
  protected countActiveWithin(ms: number): number {
    return countActiveWithin(this.s, ms);
  }

  protected get memberCount(): number {
    return this.s.members.length;
  }

  /** Ballot b belongs to member b mod n, so two proposers never use the same number. */
  protected ownerOf(ballot: View): ReplicaId {
    return asReplicaId(ballot % this.memberCount);
  }

  // ---- diagnostics --------------------------------------------------------------------------------------------------

  explain(): Explanation {
    const { s, ballot, active, elections } = this;
    return {
      ...explainReplica(s, { ballot, primary: this.ownerOf(ballot), active, elections, waits: this.explainWaits() }),
      consensus: explainConsensus(s, this.currentLeader, this.explainState()),
    };
  }

  override uplinkLoad(): UplinkLoad {
    return this.active && this.forwardTo === null ? uplinkLoadOf(this.s) : super.uplinkLoad();
  }

  explainHeight(height: Height): HeightExplanation {
    const accepted = height <= this.s.chainState.height ? [] : this.acceptancesAt(height);
    return explainHeight(this.s, { height, ballot: this.ballot, accepted });
  }

  explainBundle(digest: Hash): BundleExplanation {
    const undecided = [...this.s.known.values()].map(({ block }) => block);
    return explainBundle(this.s, digest, undecided);
  }

  protected override get ownState() {
    // The cast is safe: loadKeyframe passes an object with the fields of dump().
    return { dump: () => this.dump(), load: (fields: unknown) => this.load(fields as never) };
  }
}
