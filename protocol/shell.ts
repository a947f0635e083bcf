// The base class of every core. It fixes the order of a step, and handles the inputs that mean the same in every
// protocol. pbft/pbft.ts and crash/core.ts extend it with the rules that choose blocks.
//
// A step has four parts:
//   1. Account for this replica's own stalls, so that no timer blames a peer for them (STALL-1).
//   2. Take all inputs in order. The shell handles bundles, checkpoints and catch-up. The protocol gets the other
//      inputs through `onInput`, `onMessage` and `onOwnPledge`.
//   3. Run the protocol's rules once (`runRules`). So the votes of one step cause only one search for a quorum.
//   4. Turn the output into the Ready, and compute the time of the next step.
//
// After the last block of an epoch is decided, the shell takes no further input. A message of another epoch is not an
// offence, because its sender may only be ahead or behind.
//
// The parts in engine/ share the state of engine/state.ts. A bundle passes through them in this order:
//
//   mempool.ts              the mempool admits the bundle, or refuses it with a code
//   send-queue.ts, paths.ts the bundle leaves in a batch, through the send window
//   pacing.ts               the proposer decides whether a small block leaves now
//   chain-state.ts          the block is built and validated, with client-sessions.ts and grants.ts
//   deliver.ts              the decided block goes to the log and the application, and the bundle leaves the mempool
//   checkpoints.ts          at intervals the replicas sign a digest of their state
//   catch-up.ts             a replica that has missed blocks fetches them, or fetches a checkpoint
//   fetch-scheduler.ts      that replica chooses the peers and the deadlines
//   budget.ts               its peers answer within their budgets
//
// engine/start.ts and engine/recover.ts start a core from its log. engine/observer.ts follows a chain without a core.

import { type Bytes, toHex } from '../crypto/bytes.ts';
import { assert } from './base/assert.ts';
import { asHeight, asMillis, asView, type Hash, type Height, type Millis, type ReplicaId } from './base/types.ts';
import type { SignedBundle } from './chain/bundle.ts';
import type { Core, Evidence, Input, Ready, Stall, StepObserver } from './core.ts';
import { chargeBudget, enqueueFetchRequest, repayBudgetDebts, serveFetchRequests } from './engine/budget.ts';
import type { ChainState } from './engine/chain-state.ts';
import type { Grants } from './engine/grants.ts';
import { CoreOutput } from './engine/output.ts';
import { maybeResumeProposing } from './engine/pacing.ts';
import { ackAndExpireFlights, onAck, resetPath } from './engine/paths.ts';
import { uplinkLoad } from './engine/send-queue.ts';
import { imposedWorkMs, stalledMs, withStall } from './engine/stalls.ts';
import type { EngineState, SharedPeer } from './engine/state.ts';
import { quorumClockOffset } from './engine/wall-clock.ts';
import type { MempoolExplanation, UplinkLoad } from './explanation.ts';
import type { KeyframeRefusal } from './recording/keyframe.ts';
import { type KeyframePart, loadKeyframe, takeKeyframe } from './recording/state-keyframe.ts';
import { countsInEpoch } from './verify/verify-message.ts';
import type { FetchRequest, ReplicaMessage, ReplicaPledge, Verified } from './wire/replica-messages.ts';

/** The inputs that each protocol handles in its own way. */
export type ProtocolInput = Exclude<
  Input,
  {
    type: 'message' | 'answered' | 'own' | 'bundle' | 'disk' | 'retained' | 'lag' | 'stalled' | 'imposed-work' | 'wall';
  }
>;

export abstract class Shell {
  protected abstract readonly s: EngineState;
  #wakeAt: Millis;

  constructor(now: Millis) {
    this.#wakeAt = now;
  }

  /** [STALL-1] Gives every peer `ms` more time, because this replica has stalled for so long. */
  protected abstract onOwnStall(ms: number): void;

  protected abstract onInput(input: ProtocolInput): void;

  /** Takes a status, a batch, or a message that the shell does not handle. All count in this epoch. */
  protected abstract onMessage(signed: Verified<ReplicaMessage>, via?: ReplicaId): void;

  /** Takes this replica's own pledge, which is durable and signed. */
  protected abstract onOwnPledge(signed: Verified<ReplicaPledge>): void;

  /** Applies the protocol's rules, after all inputs. */
  protected abstract runRules(): void;

  /** Returns when the next step is due. `s.out` is already the output of that step. */
  protected abstract endStep(): Millis;

  protected abstract isProtocolMessageUseful(
    message: ReplicaMessage,
    sender: ReplicaId,
    others?: ReadonlySet<ReplicaId>,
  ): boolean;

  protected abstract peerState(replica: ReplicaId): SharedPeer;

  /** The protocol's state outside `s`, for keyframes. */
  protected get ownState(): KeyframePart | undefined {
    return undefined;
  }

  /** Accounts for the time since the last step, before any input. */
  protected beginStep(): void {}

  /** True if the log cannot answer a peer's request yet, but soon will. */
  protected mustDeferRequest(_request: FetchRequest): boolean {
    return false;
  }

  /** True if this replica keeps decided blocks and admits bundles. An auxiliary does neither (CHP-6). */
  protected get keepsLog(): boolean {
    return true;
  }

  /** [EPO-12] True once the epoch's last block is decided. The core then sends nothing more. */
  protected get hasEpochEnded(): boolean {
    return this.s.chainState.ended !== null;
  }

  get unreportedEvidence(): readonly Evidence[] {
    return this.s.out.evidence;
  }

  get successor(): ChainState | null {
    return this.s.chainState.successor;
  }

  get chainTime(): number {
    return this.s.chainState.head.header.time;
  }

  get quorumAheadMs(): number | null {
    return quorumClockOffset(this.s);
  }

  get noOpHeight(): Height | null {
    const { chainState } = this.s;
    return this.keepsLog && !this.hasEpochEnded && chainState.needsNoOps ? chainState.height : null;
  }

  findInMempool(digest: Hash): SignedBundle | undefined {
    return this.s.mempool.get(digest);
  }

  grants(): Grants {
    return this.s.chainState.grants();
  }

  uplinkLoad(): UplinkLoad {
    return uplinkLoad(this.s);
  }

  explainMempool(): MempoolExplanation {
    return this.s.mempool.explain(this.s.chainState, this.s.now);
  }

  step(inputs: readonly Input[], now: Millis, observer?: StepObserver): Ready {
    const { s } = this;
    assert(now >= s.now, 'time never runs back');
    s.now = now;
    this.beginStep();
    repayBudgetDebts(s);

    // [STALL-1] If the step is late, this replica stalled, and no peer is to blame (docs/explain/adversary.md, A32).
    const lateMs = now - this.#wakeAt - imposedWorkMs(inputs);
    const loopMs = stalledMs(inputs, 'loop');
    this.#recordStall('loop', lateMs > s.parameters.heartbeatMs ? Math.max(lateMs, loopMs) : loopMs);
    this.#recordStall('disk', stalledMs(inputs, 'disk'));

    for (const input of inputs) if (!this.hasEpochEnded) this.#handleInput(input, observer);

    maybeResumeProposing(s);
    ackAndExpireFlights(s);
    this.runRules();
    if (!this.hasEpochEnded) serveFetchRequests(s, (request) => this.mustDeferRequest(request));

    const { out } = s;
    s.out = new CoreOutput();
    this.#wakeAt = asMillis(Math.min(this.endStep(), s.pacing.proposeAt, out.awaitedAt));
    return out.toReady(this.#wakeAt);
  }

  #recordStall(what: Stall['what'], ms: number): void {
    if (ms <= 0) return;
    this.s.stalls = withStall(this.s.stalls, this.s.now, what, ms);
    this.onOwnStall(ms);
  }

  /**
   * [EPO-15] Takes over the mempool and the transfers of bundles from the previous core, if the epoch began with an own
   * change (a change by one member's operator). Members and limits are then the same, so all bundles stay where they
   * are, with their clocks. Otherwise one operator could restart every transfer and every clock as often as it liked.
   * [BLK-9] Always takes over the peers' wall clocks, because the first proposal may precede their first statuses.
   */
  inheritFrom(previous: Core): void {
    if (!(previous instanceof Shell)) return;

    const earlier = previous.s;
    const { members, ownChanges } = this.s.chainState.document;
    for (const [id, peer] of this.s.peers) {
      const sameMember = earlier.chainState.document.members.find(({ name }) => name === members[id]?.name);
      peer.wallAheadMs = (sameMember && earlier.peers.get(sameMember.id)?.wallAheadMs) ?? null;
    }

    if (ownChanges === undefined) return;
    const { mempool, queue, paths, uplink, budget, pacing } = earlier;
    Object.assign(this.s, { mempool, queue, paths, uplink, budget, pacing });

    // The pending `answered` inputs go to the previous core, so this core must not wait for them.
    budget.peersBeingServed.clear();
  }

  #handleInput(input: Input, observer?: StepObserver): void {
    const { s } = this;
    switch (input.type) {
      case 'message': {
        const onMessageHandled = observer?.(input.signed, this.bringsRequestedData(input.signed, input.via));
        this.receiveMessage(input.signed, input.via);
        return onMessageHandled?.();
      }
      case 'answered':
        s.budget.peersBeingServed.delete(input.peer);
        return void chargeBudget(s, input.peer, 'answer', input.bytes);
      case 'own':
        assert(input.signed.sender === s.self, 'an own pledge is signed by this replica');
        if (input.signed.kind === 'checkpoint') return s.checkpoints.onVote(s, input.signed);
        return this.onOwnPledge(input.signed);
      case 'bundle': {
        const code = this.keepsLog ? s.mempool.admit(input.bundle, s) : 'mempool-full';
        s.out.admissions.push({ digest: input.bundle.digest, code });
        if (code === 'pooled') s.queue.submitted += input.bundle.transactions.length;
        s.mayPropose = true;
        return;
      }
      case 'connected':
        // The peer has proved its key, which counts as a message.
        Object.assign(this.peerState(input.peer), { connected: true, heardAt: s.now, heard: 'handshake' });
        resetPath(s, input.peer);
        // [BUDGET-3] A peer that lost this right with unpaid answers would get none until all are paid.
        if (!s.budget.debts.get(input.peer)?.has('answer')) s.budget.peersOnceNear.delete(input.peer);
        return this.onInput(input);
      case 'disconnected':
        this.peerState(input.peer).connected = false;
        resetPath(s, input.peer);
        s.budget.requests.delete(input.peer);
        return this.onInput(input);
      case 'disk':
        s.diskLow = input.isLow;
        return;
      case 'retained':
        s.lowest = input.lowest;
        return;
      case 'lag':
        s.paths.lagMs = input.ms;
        return;
      case 'stalled':
      case 'imposed-work': // both are handled at the start of the step
        return;
      case 'wall': // STALL-3
        s.wallAheadMs = input.aheadMs;
        return;
      default:
        return this.onInput(input);
    }
  }

  /**
   * [SHARE-1] True if the message brings data that this replica has asked for and still lacks.
   * Taking such a message ends the request, so a copy is not requested.
   */
  protected bringsRequestedData({ message, sender }: Verified<ReplicaMessage>, _via?: ReplicaId): boolean {
    return this.s.catchUp.isMissingAnswer(this.s, message, sender);
  }

  /** Notes that the sender is alive, and passes its message to the part that handles the kind. */
  protected receiveMessage(signed: Verified<ReplicaMessage>, via?: ReplicaId): void {
    const { s } = this;
    const { kind, sender, message } = signed;

    // Of this replica's own messages only two count: a block from its own log (LIVE-1), and a batch that a peer relays.
    if (sender === s.self && signed.kind === 'block-data') return s.catchUp.onBlockData(s, signed);
    const isRelayedBatch = kind === 'batch' && via !== undefined;
    if (sender === s.self && !isRelayedBatch) return;

    const peer = this.peerState(via ?? sender);
    peer.heardAt = s.now;
    peer.heard = kind;
    if (kind === 'status') {
      peer.wallAheadMs = message.time - s.now;
      if (message.height + s.parameters.window >= s.chainState.height) s.budget.peersOnceNear.add(sender);
    }

    // [EPO-13] A peer in another epoch is not faulty. Only the height in its status counts.
    if ('epoch' in message && !countsInEpoch(s.epoch, message.epoch, kind)) {
      if (kind === 'status')
        peer.status = { ...message, view: asView(0), active: false, suspects: false, stable: asHeight(0) };
      return;
    }

    switch (kind) {
      case 'status':
        peer.status = message;
        return this.onMessage(signed);
      case 'batch':
        if (message.flight > 0 && via === undefined) s.paths.pendingAcks.set(sender, message.flight);
        return this.onMessage(signed, via);
      case 'ack':
        return onAck(s, sender, message.flight);
      case 'checkpoint':
        return s.checkpoints.onVote(s, signed);
      case 'blocks':
        return s.catchUp.onBlocks(s, signed);
      case 'block-data':
        return s.catchUp.onBlockData(s, signed);
      case 'checkpoint-proof':
        return s.catchUp.onCheckpointProof(s, signed);
      case 'state-chunk':
        return s.catchUp.onStateChunk(s, signed);
      case 'fetch-blocks':
      case 'fetch-block':
      case 'fetch-checkpoint':
      case 'fetch-state':
        return enqueueFetchRequest(s, sender, message, kind + toHex(signed.payload));
      default:
        return this.onMessage(signed, via);
    }
  }

  isWorthVerifying(message: ReplicaMessage, sender: ReplicaId, others?: ReadonlySet<ReplicaId>): boolean {
    const { s } = this;
    if (this.hasEpochEnded) return false;

    // Another epoch may have other members, so its signatures cannot be checked.
    if ('epoch' in message && !countsInEpoch(s.epoch, message.epoch, message.kind)) return message.kind === 'status';

    switch (message.kind) {
      case 'checkpoint':
        return s.checkpoints.needsVote(message);
      case 'blocks':
      case 'checkpoint-proof':
        return s.catchUp.awaitsAnswer(message.kind, sender);
      case 'state-chunk':
        return s.catchUp.awaitsChunk(message.chunk, sender);
      case 'block-data':
        return s.catchUp.awaitsBlock(message.block.hash);
      case 'status':
      case 'ack':
      case 'fetch-blocks':
      case 'fetch-block':
      case 'fetch-checkpoint':
      case 'fetch-state':
        return true;
      default:
        return this.isProtocolMessageUseful(message, sender, others);
    }
  }

  encodeKeyframe(): Bytes;
  encodeKeyframe(bytesMax: number): Bytes | null;
  encodeKeyframe(bytesMax = Number.POSITIVE_INFINITY): Bytes | null {
    return takeKeyframe(this.s, { own: this.ownState, wakeAt: this.#wakeAt }, bytesMax);
  }

  /**
   * Loads a keyframe into this core, or returns why the bytes are invalid.
   * For inspection only, never for voting.
   */
  restoreFromKeyframe(keyframe: Bytes): this | KeyframeRefusal {
    const wakeAt = loadKeyframe(this.s, keyframe, this.ownState);
    if (typeof wakeAt !== 'number') return wakeAt;
    this.#wakeAt = wakeAt;
    return this;
  }
}
