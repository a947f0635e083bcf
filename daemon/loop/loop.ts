// The event loop around a core, without any I/O of its own. It does the caller's duties of protocol/core.ts. The daemon
// drives the loop with real sockets and files, and the simulator with simulated ones. So the simulator also tests the
// order of writes and sends, on which safety depends.
//
// Inputs only queue up when they arrive. A *turn* takes what has arrived, and steps the core once:
//
//   frames, bundles ──▶ turn ──▶ core.step ──▶ deliver, then persister.ts: send at once ‖ persist, then sign and send
//        ▲                                                                       │
//        └────── own votes, once they are durable and signed ────────────────────┘
//
// The owner of the loop calls `runTurn` after the loop has called `scheduleTurn`, and at `wakeAt` at the latest. Under
// load more inputs share one turn, and more votes share one write, so the cost for each input falls.
//
// Invariants:
//   - A turn never waits for the disk or the network.
//   - A vote is signed and counted only after its write is durable.
//   - Every queue has a bound (limits.ts). A bundle (a client's list of transactions) beyond the bound is refused, and
//     a frame beyond the bound is dropped.
//   - After the epoch has ended, no turn runs.
//     `unprocessedInputs` returns the waiting bundles and frames for the next epoch.
//
// Example: a PBFT follower among four members. The proposal causes the first turn, which starts a write. The replica's
// own prepare comes back, and completes no quorum, so it waits. Another follower's prepare completes the quorum, and
// causes the second turn, which pledges the commit. The third commit causes the third turn, which delivers the block.
//
// The other files:
//
//   inbox.ts, kinds.ts              queue and filter the frames of peers; frame-decoder.ts decodes and verifies them
//   shares.ts, bill.ts              limit the time that one peer can take from this replica
//   persister.ts, pending-write.ts  persist, then send; group commit
//   fetch-server.ts, read-steps.ts  answer catch-up requests from the log, when the core's budget allows it
//   next-epoch.ts                   what goes on into the next epoch; carry-over-queue.ts takes the bundles there
//   role.ts                         decides whether a node runs this loop as a member, or only observes
//   auxiliary.ts                    decides when an auxiliary of Cheap Paxos leaves its epoch, and how it enters the next

import { asHeight, asMillis, type Height, type Millis, type ReplicaId } from '../../protocol/base/types.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { type Extent, lowestContiguousHeight } from '../../protocol/chain/gaps.ts';
import type { Core, Input, Ready, ServeRequest } from '../../protocol/core.ts';
import { type BlockSigner, type Proven, withBlockProofs } from '../../protocol/engine/crash-proof.ts';
import { encodePayload } from '../../protocol/wire/codec.ts';
import { asVerified, type FetchBlock } from '../../protocol/wire/replica-messages.ts';
import type { PeerInbox, ReceivedFrame } from './inbox.ts';
import type { FetchAnswer } from './kinds.ts';
import { LOOP_LIMITS } from './limits.ts';

export interface LoopParts<Frame> {
  readonly self: ReplicaId;
  readonly inbox: PeerInbox<Frame>;
  readonly log: Extent;
  /** [CFT-PR-1] In crash-fault mode: the proof of a block is this replica's signature. */
  readonly blockSigner?: BlockSigner | undefined;
  /** [STALL-3] How far the wall clock is ahead of the clock of the turns, in milliseconds. */
  readonly wallAheadMs: () => number;
  /** [DISK-2] Default: never. */
  readonly isDiskLow?: (() => boolean) | undefined;
  /**
   * [STALL-1] Returns this replica's stalls since the last call, and its `lag` if that has changed.
   * `lateMs` is how late this step is.
   */
  readonly drainStalls: (lateMs: number) => readonly Input[];
  readonly step: Core['step'];
  readonly deliver: (blocks: readonly Proven[]) => void;
  /** Duties 1 to 3 (persister.ts). */
  readonly persistThenSend: (ready: Ready) => void;
  /** [LIVE-1] Answers a request from this replica's own log. The answer is null if the log cannot give the block. */
  readonly fetchFromOwnLog: (request: FetchBlock, take: (answer: FetchAnswer | null) => void) => void;
  /** [BUDGET-3] Answers a peer's request, and then calls `done` with the bytes that have left. */
  readonly serveRequest: (serving: ServeRequest, done: (bytes: number) => void) => void;
  /** Called when a turn is due. */
  readonly scheduleTurn: () => void;
}

/** Unprocessed inputs, for the next epoch. */
export interface UnprocessedInputs<Frame> {
  readonly bundles: readonly SignedBundle[];
  /** Senders have their ids of the epoch that has ended. */
  readonly frames: readonly ReceivedFrame<Frame>[];
}

export class Loop<Frame> {
  readonly #parts: LoopParts<Frame>;
  #inputs: Input[] = [];
  #bundles = 0;
  #bundleBytes = 0;
  #wakeAt: Millis = asMillis(0);
  #hasEnded = false;
  #lowest: Height = asHeight(0);
  #wallAheadMs = 0;
  #isDiskLow = false;

  constructor(parts: LoopParts<Frame>) {
    this.#parts = parts;
  }

  /** The deadline for the next turn, even if nothing arrives. */
  get wakeAt(): Millis {
    return this.#wakeAt;
  }

  /** [EPO-12] True once the epoch has ended. No more turns run, and new inputs wait for the next epoch. */
  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** Inputs that wait for the next turn, besides frames. */
  get queuedInputs(): number {
    return this.#inputs.length;
  }

  // ---- what comes in ----------------------------------------------------------------------------------------------

  /** Queues a peer's frame, and asks for a turn if the frame cannot wait. */
  enqueueFrame(arrived: ReceivedFrame<Frame>): void {
    if (this.#parts.inbox.push(arrived)) this.#parts.scheduleTurn();
  }

  enqueueInput(input: Input): void {
    this.#inputs.push(input);
    this.#parts.scheduleTurn();
  }

  /** Queues a client's bundle for the next turn. Returns false if the queue is full. */
  submit(bundle: SignedBundle): boolean {
    const { bundlesMax, bundleBytesMax } = LOOP_LIMITS;
    if (this.#bundles >= bundlesMax || this.#bundleBytes >= bundleBytesMax) return false;

    this.#bundles += 1;
    this.#bundleBytes += bundle.payload.length;
    this.enqueueInput({ type: 'bundle', bundle });
    return true;
  }

  /** Takes inputs from the persister, such as this replica's own pledges. */
  enqueueFromPersister(inputs: readonly Input[]): void {
    this.#inputs.push(...inputs);
    if (inputs.some((input) => this.#trackAndCheckUrgency(input))) this.#parts.scheduleTurn();
  }

  /** [LOOP-1] True if the input needs a turn now. An own vote that completes no quorum can wait. */
  #trackAndCheckUrgency(input: Input): boolean {
    return input.type !== 'own' || this.#parts.inbox.trackAndCheckUrgency(input.signed.message, this.#parts.self);
  }

  // ---- a turn -----------------------------------------------------------------------------------------------------

  /** Runs one turn, and returns the Ready after passing it on. Null if the core needed no step. */
  runTurn(now: Millis): Ready | null {
    const { inbox, step, blockSigner, deliver, persistThenSend } = this.#parts;
    if (this.#hasEnded) return null;

    const inputs = this.#inputs;
    this.#inputs = [];
    this.#bundles = 0;
    this.#bundleBytes = 0;
    const bill = inbox.drainInto(inputs);
    this.#addStorageInputs(inputs);

    // The core needs no step if no frame was wanted and no timer is due.
    if (inputs.length === 0 && now < this.#wakeAt) return null;

    const allInputs = [...this.#drainTimingInputs(now), ...inputs];
    const output = bill?.runStepAndCharge(inputs, (observer) => step(allInputs, now, observer)) ?? step(allInputs, now);
    const ready = withBlockProofs(output, blockSigner);
    this.#wakeAt = ready.wakeAt;
    this.#hasEnded = ready.ended !== null;
    if (this.#hasEnded) inbox.endEpoch();

    // Deliver first: sending wakes the peers, which would compete for the processor while a client waits.
    if (ready.deliver.length > 0) deliver(ready.deliver);
    persistThenSend(this.#divertOwnRequests(ready));
    for (const each of ready.serve)
      this.#parts.serveRequest(each, (bytes) => this.enqueueInput({ type: 'answered', peer: each.to, bytes }));

    // The core may have ended before it took every bundle, so pass them all on. The next mempool recognizes duplicates.
    if (this.#hasEnded) this.#inputs.unshift(...inputs.filter(({ type }) => type === 'bundle'));
    return ready;
  }

  /** Adds an input if the log's lowest block has changed, and one if the disk has become low or has recovered. */
  #addStorageInputs(inputs: Input[]): void {
    const lowest = lowestContiguousHeight(this.#parts.log);
    if (lowest !== this.#lowest) {
      this.#lowest = lowest;
      inputs.push({ type: 'retained', lowest });
    }

    const isLow = this.#parts.isDiskLow?.() ?? false;
    if (isLow !== this.#isDiskLow) {
      this.#isDiskLow = isLow;
      inputs.push({ type: 'disk', isLow });
    }
  }

  /** [LIVE-1] Passes the core's requests to itself on to the log, and returns the rest. */
  #divertOwnRequests(ready: Ready): Ready {
    const { self, fetchFromOwnLog } = this.#parts;
    if (!ready.send.some(({ to }) => to === self)) return ready;

    const onAnswer = (message: FetchAnswer | null) => {
      if (message === null) return;
      // The answer never leaves this process, so it needs no signature.
      const answer = { sender: self, message, payload: encodePayload(message), signature: new Uint8Array(64) };
      this.enqueueInput({ type: 'message', signed: asVerified(answer) });
    };

    for (const { to, message } of ready.send)
      if (to === self && message.kind === 'fetch-block') fetchFromOwnLog(message, onAnswer);
    return { ...ready, send: ready.send.filter(({ to }) => to !== self) };
  }

  /**
   * Returns inputs for the stalls since the last step and for a change of the wall clock.
   * They precede all other inputs.
   */
  #drainTimingInputs(now: Millis): Input[] {
    const { drainStalls, wallAheadMs } = this.#parts;
    const inputs: Input[] = [...drainStalls(now - this.#wakeAt)];

    const aheadMs = wallAheadMs();
    if (aheadMs !== this.#wallAheadMs) {
      this.#wallAheadMs = aheadMs;
      inputs.push({ type: 'wall', aheadMs });
    }
    return inputs;
  }

  /** [EPO-12] Returns the unprocessed bundles and frames after the epoch has ended. */
  unprocessedInputs(): UnprocessedInputs<Frame> {
    const bundles = this.#inputs.flatMap((input) => (input.type === 'bundle' ? [input.bundle] : []));
    return { bundles, frames: this.#parts.inbox.framesForNextEpoch() };
  }
}
