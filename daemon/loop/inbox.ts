// Turns frames from peers into inputs of the core. Checking signatures is the largest cost of a message, so the inbox
// checks as late and as seldom as it can. It also keeps a peer that floods from delaying the others.
//
// A frame passes these stages:
//   1. `push` puts the frame into one of its sender's queues: for votes, for answers to catch-up requests, or for
//      other bulk data. A full queue drops the frame, and the peer retransmits it later.
//   2. A vote, a status or a small batch is decoded at once, to see whether it needs a turn. A vote waits until it can
//      complete a quorum (LOOP-1). This cuts the steps for a block from six to three.
//   3. `drainInto` serves the queues for one turn, and drops each frame that the core does not want.
//   4. The signatures of the remaining frames are verified. An invalid frame is refused with a code. Every other
//      frame becomes an input.
//
// Invariants:
//   - The core receives only verified messages, and none from another history (protocol/epoch/history.ts).
//   - An unverified vote can cause a turn, but only verified votes can make the inbox drop another vote (LOOP-2). So
//     forged votes cannot displace the real ones.
//   - Each peer has its own queues and limits, so no peer can take the room of another.
//   - Frames of the next epoch are kept for that epoch, within a limit. A frame of another epoch is no offence.
//
// Example: of four members, three are a quorum. A follower has counted the primary's prepare and its own. Two more
// prepares arrive before the next turn. The first is verified and completes the quorum, and the second is dropped
// without a check. Only at a few sampled heights does the core want all votes (engine/turnout.ts).

import { equalBytes } from '../../crypto/bytes.ts';
import type { Epoch, Hash, ReplicaId } from '../../protocol/base/types.ts';
import type { Core, Input } from '../../protocol/core.ts';
import { countsInHistory, type EpochId } from '../../protocol/epoch/history.ts';
import { countsInEpoch, epochOfMessage } from '../../protocol/verify/verify.ts';
import type {
  CompactBlock,
  PrePrepare,
  ReplicaMessage,
  SignedMessage,
  Verified,
  Vote,
} from '../../protocol/wire/replica-messages.ts';
import { TurnBill } from './bill.ts';
import { type Channel, channelOf, isFetchAnswerKind, isFetchRequestKind, isRelayable, isVote } from './kinds.ts';
import { LOOP_LIMITS } from './limits.ts';
import type { PeerShares } from './shares.ts';

/** A frame as it came, from an authenticated peer. */
export interface ReceivedFrame<Frame> {
  readonly from: ReplicaId;
  readonly frame: Frame;
  /** The key that the peer authenticated with. Undefined if that is its key in the current epoch. */
  readonly key?: Uint8Array | undefined;
  /** [REC-42] The peer's epoch when it sent the frame. Undefined if the peer names no hash. */
  readonly sentIn?: EpochId | undefined;
}

/** Why a frame yields no message: it is invalid, or belongs to another epoch (null if that epoch is unknown). */
export type UndecodedFrame = { readonly refused: string; readonly kind: string } | { readonly ofEpoch: Epoch | null };

/** How frames become messages. In the daemon they are bytes, in the simulator messages that go by value. */
export interface FrameDecoder<Frame> {
  readonly epoch: Epoch;
  readonly epochHash: Hash;
  sizeOf(frame: Frame): number;
  /** Returns undefined for an unknown kind. */
  kindOf(frame: Frame): string | undefined;
  decode(arrived: ReceivedFrame<Frame>): SignedMessage<ReplicaMessage> | UndecodedFrame;
  /** Verifies signatures and certificates. On failure, counts the refusal and returns null. */
  verify(
    signed: SignedMessage<ReplicaMessage>,
    arrived: Pick<ReceivedFrame<Frame>, 'from' | 'key'>,
  ): Verified<ReplicaMessage> | null;
}

export interface InboxParts<Frame> {
  readonly core: Pick<Core, 'isWorthVerifying' | 'needsStepNow'>;
  /** Absent if members are trusted, or if work takes no time, as in the simulator. */
  readonly shares?: PeerShares | undefined;
  readonly decoder: FrameDecoder<Frame>;
  /** Milliseconds of any clock. */
  readonly now: () => number;
  /** Called for a frame that an honest peer would not send. */
  readonly onRefused: (from: ReplicaId, code: string, kind: string) => void;
  /** Called when a frame is dropped because its sender's share of the queue is full. */
  readonly onDropped: () => void;
}

/** Small, frequent kinds. They are decoded on arrival, to see whether a turn is due. */
const DEFERRABLE_KINDS: Partial<Record<string, true>> = { prepare: true, commit: true, status: true, batch: true };
const SMALL_BYTES = 8 << 10;

const NO_VOTERS: ReadonlySet<ReplicaId> = new Set();

/** [SHARE-3] A turn serves the queues with the lowest number first. */
const PRIORITY = { usual: 0, afterVotes: 1, inDebt: 2 } as const;

interface QueuedFrame<Frame> extends ReceivedFrame<Frame> {
  /** [STALL-1] The time of arrival, less all imposed work until then (shares.ts). */
  readonly at: number;
  /** Counts the frames of all peers. */
  readonly number: number;
  /** Set if the frame was decoded on arrival. */
  readonly signed: SignedMessage<ReplicaMessage> | null;
  /** [SHARE-1] What the frame has cost on arrival. */
  readonly costMs: number;
}

/**
 * [SHARE-3] Answers are bulk data with a queue of their own. A replica that has no time for all new batches could
 * otherwise not catch up, because each answer would wait behind more of them.
 */
type QueueName = Channel | 'answers';

function queueNameOf(kind: string | undefined): QueueName {
  if (isFetchAnswerKind(kind)) return 'answers';
  return isFetchRequestKind(kind) ? 'bulk' : channelOf(kind);
}

/** The waiting frames of one peer. A frame's kind decides its queue, whichever connection brought it. */
interface FrameQueue<Frame> {
  readonly from: ReplicaId;
  readonly channel: Channel;
  readonly frames: QueuedFrame<Frame>[];
  bytes: number;
  /** When the queue last had its turn, as a count of frames taken. */
  servedAt: number;
}

export class PeerInbox<Frame> {
  readonly #parts: InboxParts<Frame>;
  readonly #queues: Record<QueueName, Map<ReplicaId, FrameQueue<Frame>>> = {
    vote: new Map(),
    bulk: new Map(),
    answers: new Map(),
  };
  /** The queues that are not empty. */
  readonly #nonEmptyQueues = new Set<FrameQueue<Frame>>();
  #pushed = 0;
  #taken = 0;
  #isBehind = false;
  #hasEpochEnded = false;
  /** The votes in the queue, and the votes that the current turn has verified. */
  readonly #queuedVotes = new CastVotes();
  readonly #verifiedVotes = new CastVotes();
  /** [EPO-22] Frames from peers that have already begun the next epoch. */
  readonly #nextEpochFrames = new Map<ReplicaId, { readonly frames: ReceivedFrame<Frame>[]; bytes: number }>();

  constructor(parts: InboxParts<Frame>) {
    this.#parts = parts;
  }

  /** Frames that wait. */
  get size(): number {
    return this.#pushed - this.#taken;
  }
  get bytes(): number {
    return [...this.#nonEmptyQueues].reduce((sum, { bytes }) => sum + bytes, 0);
  }
  /** True if the last turn had no time for all frames that were due. */
  get isBehind(): boolean {
    return this.#isBehind;
  }
  /**
   * [STALL-1] When the oldest waiting frame arrived, or null. Waits that are not this replica's own stall do not count:
   * the backlog of a peer in debt, and the work that others have imposed since.
   */
  get oldestAt(): number | null {
    const times = [...this.#nonEmptyQueues].flatMap((queue) =>
      this.#isSenderInDebt(queue) ? [] : queue.frames[0]!.at,
    ); // not empty
    return times.length === 0 ? null : Math.min(...times) + (this.#parts.shares?.imposedWorkMs ?? 0);
  }

  /**
   * [SHARE-2] True if the peer's connection of this channel should not be read now.
   * Either connection can fill any queue.
   */
  isBlocked(from: ReplicaId, channel: Channel): boolean {
    const { shares } = this.#parts;
    const { framesPerPeerMax, frameBytesPerPeerMax } = LOOP_LIMITS;
    const votes = this.#queueFor(from, 'vote');
    const bulk = this.#queueFor(from, 'bulk');
    const answers = this.#queueFor(from, 'answers');

    const bytes = votes.bytes + bulk.bytes + answers.bytes;
    if (bytes >= frameBytesPerPeerMax || shares?.checkThrottled(from, 'vote')) return true;

    // The bulk connection is blocked earlier, so that the peer's votes still have room.
    const frames = bulk.frames.length + answers.frames.length;
    const isHalfFull = bytes >= frameBytesPerPeerMax / 2 || frames >= framesPerPeerMax / 2;
    return channel === 'bulk' && (isHalfFull || shares?.checkThrottled(from, 'bulk') === true);
  }

  /**
   * Queues a frame, and returns true if a turn is due. Frames beyond a queue's limit are dropped;
   * the peer will retransmit.
   */
  push(arrived: ReceivedFrame<Frame>): boolean {
    const { decoder, now, onDropped, shares } = this.#parts;
    const { from, frame, key, sentIn } = arrived;
    const kind = decoder.kindOf(frame);
    const queue = this.#queueFor(from, queueNameOf(kind));
    const readCostMs = shares?.meterFrame(from, decoder.sizeOf(frame));

    const isFull = queue.frames.length >= LOOP_LIMITS.framesPerPeerMax;
    if (isFull) onDropped();
    const preview = isFull ? 'unwanted' : this.#tryDecodeEarly(arrived, kind);
    if (preview === 'unwanted') {
      shares?.charge(from, 'vote', readCostMs?.() ?? 0);
      return false;
    }

    const signed = preview === 'undecoded' ? null : preview;
    const costMs = readCostMs?.() ?? 0;
    const at = now() - (shares?.imposedWorkMs ?? 0);
    queue.frames.push({ from, frame, key, sentIn, at, number: this.#pushed++, signed, costMs });
    queue.bytes += decoder.sizeOf(frame);
    this.#nonEmptyQueues.add(queue);

    if (shares?.checkThrottled(from, queue.channel)) return false;
    return signed === null || this.trackAndCheckUrgency(signed.message, signed.sender);
  }

  #queueFor(from: ReplicaId, name: QueueName): FrameQueue<Frame> {
    const channel = name === 'answers' ? 'bulk' : name;
    const queue = this.#queues[name].get(from) ?? { from, channel, frames: [], bytes: 0, servedAt: 0 };
    this.#queues[name].set(from, queue);
    return queue;
  }

  #isSenderInDebt({ from, channel }: FrameQueue<Frame>): boolean {
    return this.#parts.shares?.isInDebt(from, channel) === true;
  }

  /**
   * [LOOP-1] True if this waiting message, or this replica's own pledge, needs a turn now. Also notes a vote as
   * waiting.
   */
  trackAndCheckUrgency(message: ReplicaMessage, sender: ReplicaId): boolean {
    const { core } = this.#parts;
    if (core.needsStepNow === undefined) return true;
    if (!isVote(message)) return core.needsStepNow(message, sender, NO_VOTERS);

    this.#queuedVotes.add(message, sender);
    return core.needsStepNow(message, sender, this.#queuedVotes.votersFor(message));
  }

  /**
   * Decodes a frame of a kind that may wait.
   * Returns 'undecoded' for other kinds and for irregular frames, which the turn handles.
   */
  #tryDecodeEarly(arrived: ReceivedFrame<Frame>, kind = ''): SignedMessage<ReplicaMessage> | 'unwanted' | 'undecoded' {
    const { decoder, core } = this.#parts;
    const canWait =
      core.needsStepNow !== undefined && arrived.key === undefined && DEFERRABLE_KINDS[kind] !== undefined;
    if (!canWait || decoder.sizeOf(arrived.frame) > SMALL_BYTES) return 'undecoded';

    // [EPO-22] An ended core wants nothing, but a batch counts in the next epoch too.
    if (this.#hasEpochEnded && kind === 'batch') return 'undecoded';

    const signed = decoder.decode(arrived);
    if (!('message' in signed)) return 'undecoded';

    const { message, sender } = signed;
    const isOfThisEpoch = 'epoch' in message && message.epoch === decoder.epoch;
    if (sender !== arrived.from || !isOfThisEpoch) return 'undecoded';

    return core.isWorthVerifying(message, sender) ? signed : 'unwanted';
  }

  /**
   * Turns as many frames into inputs as one turn has time for.
   * If peers have shares, returns the bill of these inputs, with which the caller must run the step.
   */
  drainInto(inputs: Input[]): TurnBill | undefined {
    const { now, shares } = this.#parts;
    const bill = shares && new TurnBill(shares);
    const began = now();

    // This replica's own votes count towards the quorums that make further votes unnecessary (LOOP-2).
    this.#queuedVotes.clear();
    this.#verifiedVotes.clear();
    for (const input of inputs) {
      if (input.type !== 'own' || !isVote(input.signed.message)) continue;
      this.#verifiedVotes.add(input.signed.message, input.signed.sender);
      shares?.recordOwnVote();
    }

    const ranks = new Map<FrameQueue<Frame>, number>();
    for (const queue of this.#nonEmptyQueues) this.#rankQueue(queue, ranks);

    while (ranks.size > 0) {
      const [queue] = [...ranks].reduce((first, other) => (other[1] < first[1] ? other : first));
      this.#processNextFrame(queue, inputs, bill);
      // Only the queue that was served can have got into debt, so the others keep their ranks.
      this.#rankQueue(queue, ranks);
      if (now() - began > LOOP_LIMITS.turnMsMax) break;
    }

    this.#isBehind = ranks.size > 0;
    return bill;
  }

  /** Removes the queue's oldest frame, and adds its message to `inputs` if that is wanted and valid. */
  #processNextFrame(queue: FrameQueue<Frame>, inputs: Input[], bill: TurnBill | undefined): void {
    const { decoder, shares } = this.#parts;
    const { from, frame, key, sentIn, signed, costMs } = queue.frames.shift()!; // a ranked queue is not empty
    queue.bytes -= decoder.sizeOf(frame);
    queue.servedAt = ++this.#taken;
    if (queue.frames.length === 0) this.#nonEmptyQueues.delete(queue);

    const arrived = { from, frame, key, sentIn };
    const readCostMs = shares?.meterWork(from);
    const verified = signed === null ? this.#decodeAndVerify(arrived) : this.#verifyIfWanted(arrived, signed);
    const ms = costMs + (readCostMs?.() ?? 0);

    // A dropped frame causes no further work, so its sender pays now. Other frames are charged after the step.
    if (verified === null) {
      shares?.charge(from, queue.channel, ms);
      return;
    }

    this.#recordVerifiedVote(verified);
    bill?.addMessage(verified, from, queue.channel, ms);
    inputs.push({ type: 'message', signed: verified, ...(verified.sender !== from && { via: from }) });
  }

  /**
   * [SHARE-3] Sets the queue's rank in this turn; the lowest goes first. While time suffices, frames are taken in their
   * order of arrival. Otherwise votes come first, and the queues are served in rotation. A peer in debt always comes
   * last.
   */
  #rankQueue(queue: FrameQueue<Frame>, ranks: Map<FrameQueue<Frame>, number>): void {
    const { from, channel, frames, servedAt } = queue;
    const [next] = frames;
    if (next === undefined || this.#parts.shares?.checkThrottled(from, channel)) return void ranks.delete(queue);

    // No count of frames exceeds `#pushed`, so the priority always decides first.
    const order = this.#isBehind ? servedAt : next.number;
    ranks.set(queue, this.#priorityOf(queue) * (this.#pushed + 1) + order);
  }

  #priorityOf(queue: FrameQueue<Frame>): number {
    if (this.#isSenderInDebt(queue)) return PRIORITY.inDebt;
    return this.#isBehind && queue.channel === 'bulk' ? PRIORITY.afterVotes : PRIORITY.usual;
  }

  /** [LOOP-2] Notes a verified message of this turn, if it is a vote or a proposal. */
  #recordVerifiedVote({ message, sender }: SignedMessage<ReplicaMessage>): void {
    if (isVote(message)) this.#verifiedVotes.add(message, sender);
    if (message.kind === 'pre-prepare' || message.kind === 'compact-block')
      this.#verifiedVotes.addProposal(message, sender);
  }

  /** Notes that the core has ended. No turn follows, and the waiting frames go to the next epoch. */
  endEpoch(): void {
    this.#hasEpochEnded = true;
  }

  /** Returns all waiting frames for the next epoch, starting with those that were kept for it. */
  framesForNextEpoch(): readonly ReceivedFrame<Frame>[] {
    const waiting = [...this.#nonEmptyQueues].flatMap(({ frames }) => frames).sort((a, b) => a.number - b.number);
    return [...[...this.#nextEpochFrames.values()].flatMap(({ frames }) => frames), ...waiting];
  }

  /** Decodes and verifies a frame. Returns null if the frame is refused, unwanted, or of another epoch. */
  #decodeAndVerify(arrived: ReceivedFrame<Frame>): Verified<ReplicaMessage> | null {
    const { from, frame, key } = arrived;
    const { decoder } = this.#parts;

    // [EPO-23] Every frame under another key belongs to a later epoch, except answers to this replica's requests.
    if (key !== undefined && !isFetchAnswerKind(decoder.kindOf(frame))) return this.#bufferForNextEpoch(arrived);

    const signed = decoder.decode(arrived);
    if ('ofEpoch' in signed) return this.#onOtherEpochFrame(arrived, signed.ofEpoch);
    if ('refused' in signed) {
      // [LANE-4] A relayed batch may bear a key that its owner has only in another epoch.
      const mayBeHonest = signed.refused === 'sender-unknown' && signed.kind === 'batch';
      return mayBeHonest ? null : this.#refuseFrame(from, signed.refused, signed.kind);
    }

    const epoch = epochOfMessage(signed.message);
    const { kind } = signed.message;
    const isOfOtherEpoch = epoch !== null && !countsInEpoch(decoder.epoch, epoch, kind) && kind !== 'status';
    return isOfOtherEpoch ? this.#onOtherEpochFrame(arrived, epoch) : this.#verifyIfWanted(arrived, signed);
  }

  /** Verifies a decoded message if the core wants it. Returns null if the message is unwanted or refused. */
  #verifyIfWanted(
    arrived: ReceivedFrame<Frame>,
    signed: SignedMessage<ReplicaMessage>,
  ): Verified<ReplicaMessage> | null {
    const { core, decoder } = this.#parts;
    const { from, sentIn } = arrived;
    const { message, sender } = signed;
    if (!countsInHistory({ epoch: decoder.epoch, hash: decoder.epochHash }, sentIn, message)) return null;

    const equalVoters = isVote(message) ? this.#verifiedVotes.votersFor(message) : undefined;
    if (!core.isWorthVerifying(message, sender, equalVoters)) return null;

    // Only some kinds may be relayed (PBFT-NV-5, LANE-4). Other messages must come from their signer.
    if (sender !== from && !isRelayable(message.kind)) return this.#refuseFrame(from, 'not-the-sender', message.kind);
    return decoder.verify(signed, arrived);
  }

  #refuseFrame(from: ReplicaId, code: string, kind: string): null {
    this.#parts.onRefused(from, code, kind);
    return null;
  }

  /**
   * [EPO-13] [EPO-22] Keeps a frame of the next epoch, and ignores those of other epochs without blaming the sender.
   * Each peer has its own share of the space, and retransmits what does not fit.
   */
  #onOtherEpochFrame(arrived: ReceivedFrame<Frame>, epoch: Epoch | null): null {
    const { decoder } = this.#parts;
    const isKept = epoch === decoder.epoch + 1 && !isFetchAnswerKind(decoder.kindOf(arrived.frame));
    return isKept ? this.#bufferForNextEpoch(arrived) : null;
  }

  /** Keeps a frame for the next epoch, if its sender's share has room. Returns null, because there is no input now. */
  #bufferForNextEpoch(arrived: ReceivedFrame<Frame>): null {
    const { from, frame } = arrived;
    const bytes = this.#parts.decoder.sizeOf(frame);
    const buffered = this.#nextEpochFrames.get(from) ?? { frames: [], bytes: 0 };
    const { earlyFramesPerPeerMax, earlyBytesPerPeerMax } = LOOP_LIMITS;
    if (buffered.frames.length >= earlyFramesPerPeerMax || buffered.bytes + bytes > earlyBytesPerPeerMax) return null;

    buffered.frames.push(arrived);
    buffered.bytes += bytes;
    this.#nextEpochFrames.set(from, buffered);
    return null;
  }
}

/** The hash that each replica has voted for. Null: its vote may be spent on an unknown one. */
type VotesAtPosition = Record<Vote['kind'], Map<ReplicaId, Hash | null>>;

/** [LOOP-2] The votes of each replica. As in the core, only a replica's first vote at a place counts (PBFT-P-3). */
class CastVotes {
  /** By height, then by view. */
  readonly #positions = new Map<number, Map<number, VotesAtPosition>>();

  /** Returns the replicas that have cast this vote. Beyond a quorum, no further vote needs a check. */
  votersFor({ kind, view, height, hash }: Vote): ReadonlySet<ReplicaId> {
    const votes = this.#positions.get(height)?.get(view)?.[kind];
    if (votes === undefined) return NO_VOTERS;
    const voters = new Set<ReplicaId>();
    for (const [voter, voted] of votes) if (voted !== null && equalBytes(voted, hash)) voters.add(voter);
    return voters;
  }

  /** Notes the vote, unless the sender already has one at this place. */
  add({ kind, view, height, hash }: Omit<Vote, 'epoch' | 'hash'> & { hash: Hash | null }, sender: ReplicaId): void {
    const views = this.#positions.get(height) ?? new Map<number, VotesAtPosition>();
    const position = views.get(view) ?? { prepare: new Map(), commit: new Map() };
    this.#positions.set(height, views.set(view, position));
    if (!position[kind].has(sender)) position[kind].set(sender, hash);
  }

  /**
   * Notes a proposal. The core may count the proposal as its sender's prepare (PBFT-PP-5), or refuse it.
   * So no prepare of that sender is sure to count.
   */
  addProposal(proposal: PrePrepare | CompactBlock, sender: ReplicaId): void {
    const { height } = (proposal.kind === 'compact-block' ? proposal : proposal.block).header;
    this.add({ kind: 'prepare', view: proposal.view, height, hash: null }, sender);
  }

  clear(): void {
    if (this.#positions.size > 0) this.#positions.clear();
  }
}
