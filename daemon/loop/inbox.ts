// Turns frames from peers into inputs of the core. Checking signatures is the largest cost of a message, so the inbox
// checks as late and as seldom as it can. It also keeps a peer that floods from delaying the others.
//
// A frame passes these stages:
//   1. `push` puts the frame into one of its sender's queues: for votes, for answers to catch-up requests, or for
//      other bulk data. A full queue drops the frame, and the peer retransmits it later.
//   2. A vote, a status or a small batch is decoded at once, to see whether it needs a turn. A vote waits until it can
//      complete a quorum (LOOP-1). This cuts the steps for a block from six to three.
//   3. `take` serves the queues for one turn, and drops each frame that the core does not want.
//   4. The signatures of the remaining frames are verified. An invalid frame is refused with a code. Every other
//      frame becomes an input.
//
// Invariants:
//   - The core receives only verified messages.
//   - An unverified vote can cause a turn, but only verified votes can make the inbox drop another vote (LOOP-2). So
//     forged votes cannot displace the real ones.
//   - Each peer has its own queues and limits, so no peer can take the room of another.
//   - Frames of the next epoch are kept for that epoch, within a limit. A frame of another epoch is no offence.
//
// Example: of four members, three are a quorum. A backup has counted the primary's prepare and its own. Two more
// prepares arrive before the next turn. The first is verified and completes the quorum, and the second is dropped
// without a check. Only at a few sampled heights does the core want all votes (engine/turnout.ts).

import { equalBytes } from '../../crypto/bytes.ts';
import type { Epoch, Hash, ReplicaId } from '../../protocol/base/types.ts';
import type { Core, Input } from '../../protocol/core.ts';
import { countsIn, epochIn } from '../../protocol/verify/verify.ts';
import type {
  CompactBlock,
  PrePrepare,
  ReplicaMessage,
  SignedMessage,
  Verified,
  Vote,
} from '../../protocol/wire/replica-messages.ts';
import { TurnBill } from './bill.ts';
import { type Channel, canBeCarried, channelOf, isAnswer, isRequestKind, isVote } from './kinds.ts';
import { LOOP_LIMITS } from './limits.ts';
import type { PeerShares } from './shares.ts';

/** A frame as it came, from an authenticated peer. */
export interface Arrived<Frame> {
  readonly from: ReplicaId;
  readonly frame: Frame;
  /** The key that the peer authenticated with. Undefined if that is its key in the current epoch. */
  readonly key?: Uint8Array | undefined;
}

/** Why a frame yields no message: it is invalid, or belongs to another epoch (null if that epoch is unknown). */
export type NotOpened = { readonly refused: string; readonly kind: string } | { readonly ofEpoch: Epoch | null };

/** How frames become messages. In the daemon they are bytes, in the simulator messages that go by value. */
export interface Opener<Frame> {
  readonly epoch: Epoch;
  sizeOf(frame: Frame): number;
  /** Returns undefined for an unknown kind. */
  kindOf(frame: Frame): string | undefined;
  open(arrived: Arrived<Frame>): SignedMessage<ReplicaMessage> | NotOpened;
  /** Verifies signatures and certificates. On failure, counts the refusal and returns null. */
  check(
    signed: SignedMessage<ReplicaMessage>,
    arrived: Pick<Arrived<Frame>, 'from' | 'key'>,
  ): Verified<ReplicaMessage> | null;
}

export interface InboxParts<Frame> {
  readonly core: Pick<Core, 'wants' | 'presses'>;
  /** Absent if members are trusted, or if work takes no time, as in the simulator. */
  readonly shares?: PeerShares | undefined;
  readonly opener: Opener<Frame>;
  /** Milliseconds of any clock. */
  readonly now: () => number;
  /** Called for a frame that an honest peer would not send. */
  readonly refused: (from: ReplicaId, code: string, kind: string) => void;
  /** Called when a frame is dropped because its sender's share of the queue is full. */
  readonly dropped: () => void;
}

/** Small, frequent kinds. They are decoded on arrival, to see whether a turn is due. */
const mayWait: Partial<Record<string, true>> = { prepare: true, commit: true, status: true, batch: true };
const SMALL_BYTES = 8 << 10;

const nobody: ReadonlySet<ReplicaId> = new Set();

/** [SHARE-3] A turn serves the queues with the lowest number first. */
const PRIORITY = { usual: 0, afterVotes: 1, inDebt: 2 } as const;

interface Queued<Frame> extends Arrived<Frame> {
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

function queueOf(kind: string | undefined): QueueName {
  if (isAnswer(kind)) return 'answers';
  return isRequestKind(kind) ? 'bulk' : channelOf(kind);
}

/** The waiting frames of one peer. A frame's kind decides its queue, whichever connection brought it. */
interface Queue<Frame> {
  readonly from: ReplicaId;
  readonly channel: Channel;
  readonly frames: Queued<Frame>[];
  bytes: number;
  /** When the queue last had its turn, as a count of frames taken. */
  servedAt: number;
}

export class PeerInbox<Frame> {
  readonly #parts: InboxParts<Frame>;
  readonly #queues: Record<QueueName, Map<ReplicaId, Queue<Frame>>> = {
    vote: new Map(),
    bulk: new Map(),
    answers: new Map(),
  };
  /** The queues that are not empty. */
  readonly #filled = new Set<Queue<Frame>>();
  #pushed = 0;
  #taken = 0;
  #isBehind = false;
  /** The votes in the queue, and the votes that the current turn has verified. */
  readonly #waiting = new CastVotes();
  readonly #votes = new CastVotes();
  /** [EPO-22] Frames from peers that have already begun the next epoch. */
  readonly #early = new Map<ReplicaId, { readonly frames: Arrived<Frame>[]; bytes: number }>();

  constructor(parts: InboxParts<Frame>) {
    this.#parts = parts;
  }

  /** Frames that wait. */
  get size(): number {
    return this.#pushed - this.#taken;
  }
  get bytes(): number {
    return [...this.#filled].reduce((sum, { bytes }) => sum + bytes, 0);
  }
  /** True if the last turn had no time for all frames that were due. */
  get isBehind(): boolean {
    return this.#isBehind;
  }
  /** When the oldest waiting frame arrived, or null. The backlog of a peer in debt does not count: it is no stall. */
  get oldestAt(): number | null {
    const times = [...this.#filled].flatMap((queue) => (this.#owes(queue) ? [] : queue.frames[0]!.at)); // not empty
    return times.length === 0 ? null : Math.min(...times);
  }

  /**
   * [SHARE-2] True if the peer's connection of this channel should not be read now.
   * Either connection can fill any queue.
   */
  isBlocked(from: ReplicaId, channel: Channel): boolean {
    const { shares } = this.#parts;
    const { framesPerPeerMax, frameBytesPerPeerMax } = LOOP_LIMITS;
    const votes = this.#queue(from, 'vote');
    const bulk = this.#queue(from, 'bulk');
    const answers = this.#queue(from, 'answers');

    const bytes = votes.bytes + bulk.bytes + answers.bytes;
    if (bytes >= frameBytesPerPeerMax || shares?.isThrottled(from, 'vote')) return true;

    // The bulk connection is blocked earlier, so that the peer's votes still have room.
    const frames = bulk.frames.length + answers.frames.length;
    const isHalfFull = bytes >= frameBytesPerPeerMax / 2 || frames >= framesPerPeerMax / 2;
    return channel === 'bulk' && (isHalfFull || shares?.isThrottled(from, 'bulk') === true);
  }

  /**
   * Queues a frame, and returns true if a turn is due. Frames beyond a queue's limit are dropped;
   * the peer will retransmit.
   */
  push(arrived: Arrived<Frame>): boolean {
    const { opener, now, dropped, shares } = this.#parts;
    const { from, frame, key } = arrived;
    const kind = opener.kindOf(frame);
    const queue = this.#queue(from, queueOf(kind));
    const cost = shares?.meterFrame(opener.sizeOf(frame));

    const isFull = queue.frames.length >= LOOP_LIMITS.framesPerPeerMax;
    if (isFull) dropped();
    const preview = isFull ? 'unwanted' : this.#glance(arrived, kind);
    if (preview === 'unwanted') {
      shares?.charge(from, 'vote', cost?.() ?? 0);
      return false;
    }

    const signed = preview === 'undecoded' ? null : preview;
    queue.frames.push({ from, frame, key, at: now(), number: this.#pushed++, signed, costMs: cost?.() ?? 0 });
    queue.bytes += opener.sizeOf(frame);
    this.#filled.add(queue);

    if (shares?.isThrottled(from, queue.channel)) return false;
    return signed === null || this.presses(signed.message, signed.sender);
  }

  #queue(from: ReplicaId, name: QueueName): Queue<Frame> {
    const channel = name === 'answers' ? 'bulk' : name;
    const queue = this.#queues[name].get(from) ?? { from, channel, frames: [], bytes: 0, servedAt: 0 };
    this.#queues[name].set(from, queue);
    return queue;
  }

  #owes({ from, channel }: Queue<Frame>): boolean {
    return this.#parts.shares?.isInDebt(from, channel) === true;
  }

  /**
   * [LOOP-1] True if this waiting message, or this replica's own pledge, needs a turn now. Also notes a vote as
   * waiting.
   */
  presses(message: ReplicaMessage, sender: ReplicaId): boolean {
    const { core } = this.#parts;
    if (core.presses === undefined) return true;
    if (!isVote(message)) return core.presses(message, sender, nobody);

    this.#waiting.add(message, sender);
    return core.presses(message, sender, this.#waiting.like(message));
  }

  /**
   * Decodes a frame of a kind that may wait.
   * Returns 'undecoded' for other kinds and for irregular frames, which the turn handles.
   */
  #glance(arrived: Arrived<Frame>, kind = ''): SignedMessage<ReplicaMessage> | 'unwanted' | 'undecoded' {
    const { opener, core } = this.#parts;
    const canWait = core.presses !== undefined && arrived.key === undefined && mayWait[kind] !== undefined;
    if (!canWait || opener.sizeOf(arrived.frame) > SMALL_BYTES) return 'undecoded';

    const signed = opener.open(arrived);
    if (!('message' in signed)) return 'undecoded';

    const { message, sender } = signed;
    const isOfThisEpoch = 'epoch' in message && message.epoch === opener.epoch;
    if (sender !== arrived.from || !isOfThisEpoch) return 'undecoded';

    return core.wants(message, sender) ? signed : 'unwanted';
  }

  /**
   * Turns as many frames into inputs as one turn has time for.
   * If peers have shares, returns the bill of these inputs, with which the caller must run the step.
   */
  take(inputs: Input[]): TurnBill | undefined {
    const { now, shares } = this.#parts;
    const bill = shares && new TurnBill(shares);
    const began = now();

    // This replica's own votes count towards the quorums that make further votes unnecessary (LOOP-2).
    this.#waiting.clear();
    this.#votes.clear();
    for (const input of inputs) {
      if (input.type !== 'own' || !isVote(input.signed.message)) continue;
      this.#votes.add(input.signed.message, input.signed.sender);
      shares?.voted();
    }

    const ranks = new Map<Queue<Frame>, number>();
    for (const queue of this.#filled) this.#rank(queue, ranks);

    while (ranks.size > 0) {
      const [queue] = [...ranks].reduce((first, other) => (other[1] < first[1] ? other : first));
      this.#processNextFrame(queue, inputs, bill);
      // Only the queue that was served can have got into debt, so the others keep their ranks.
      this.#rank(queue, ranks);
      if (now() - began > LOOP_LIMITS.turnMsMax) break;
    }

    this.#isBehind = ranks.size > 0;
    return bill;
  }

  /** Removes the queue's oldest frame, and adds its message to `inputs` if that is wanted and valid. */
  #processNextFrame(queue: Queue<Frame>, inputs: Input[], bill: TurnBill | undefined): void {
    const { opener, shares } = this.#parts;
    const { from, frame, key, signed, costMs } = queue.frames.shift()!; // a ranked queue is not empty
    queue.bytes -= opener.sizeOf(frame);
    queue.servedAt = ++this.#taken;
    if (queue.frames.length === 0) this.#filled.delete(queue);

    const arrived = { from, frame, key };
    const readCostMs = shares?.meterWork();
    const verified = signed === null ? this.#open(arrived) : this.#check(arrived, signed);
    const ms = costMs + (readCostMs?.() ?? 0);

    // A dropped frame causes no further work, so its sender pays now. Other frames are charged after the step.
    if (verified === null) {
      shares?.charge(from, queue.channel, ms);
      return;
    }

    this.#noteVote(verified);
    bill?.add(verified, from, queue.channel, ms);
    inputs.push({ type: 'message', signed: verified, ...(verified.sender !== from && { via: from }) });
  }

  /**
   * [SHARE-3] Sets the queue's rank in this turn; the lowest goes first. While time suffices, frames are taken in their
   * order of arrival. Otherwise votes come first, and the queues are served in rotation. A peer in debt always comes
   * last.
   */
  #rank(queue: Queue<Frame>, ranks: Map<Queue<Frame>, number>): void {
    const { from, channel, frames, servedAt } = queue;
    const [next] = frames;
    if (next === undefined || this.#parts.shares?.isThrottled(from, channel)) return void ranks.delete(queue);

    // No count of frames exceeds `#pushed`, so the priority always decides first.
    const order = this.#isBehind ? servedAt : next.number;
    ranks.set(queue, this.#priorityOf(queue) * (this.#pushed + 1) + order);
  }

  #priorityOf(queue: Queue<Frame>): number {
    if (this.#owes(queue)) return PRIORITY.inDebt;
    return this.#isBehind && queue.channel === 'bulk' ? PRIORITY.afterVotes : PRIORITY.usual;
  }

  /** [LOOP-2] Notes a verified message of this turn, if it is a vote or a proposal. */
  #noteVote({ message, sender }: SignedMessage<ReplicaMessage>): void {
    if (isVote(message)) this.#votes.add(message, sender);
    if (message.kind === 'pre-prepare' || message.kind === 'compact-block') this.#votes.proposed(message, sender);
  }

  /** Returns all waiting frames for the next epoch, starting with those that were kept for it. */
  leave(): readonly Arrived<Frame>[] {
    const waiting = [...this.#filled].flatMap(({ frames }) => frames).sort((a, b) => a.number - b.number);
    return [...[...this.#early.values()].flatMap(({ frames }) => frames), ...waiting];
  }

  /** Decodes and verifies a frame. Returns null if the frame is refused, unwanted, or of another epoch. */
  #open(arrived: Arrived<Frame>): Verified<ReplicaMessage> | null {
    const { from, frame, key } = arrived;
    const { opener } = this.#parts;

    // [EPO-23] Every frame under another key belongs to a later epoch, except answers to this replica's requests.
    if (key !== undefined && !isAnswer(opener.kindOf(frame))) return this.#keep(arrived);

    const signed = opener.open(arrived);
    if ('ofEpoch' in signed) return this.#ofOtherEpoch(arrived, signed.ofEpoch);
    if ('refused' in signed) {
      // [LANE-4] A relayed batch may bear a key that its owner has only in another epoch.
      const mayBeHonest = signed.refused === 'sender-unknown' && signed.kind === 'batch';
      return mayBeHonest ? null : this.#refuse(from, signed.refused, signed.kind);
    }

    const epoch = epochIn(signed.message);
    const { kind } = signed.message;
    const isOfOtherEpoch = epoch !== null && !countsIn(opener.epoch, epoch, kind) && kind !== 'status';
    return isOfOtherEpoch ? this.#ofOtherEpoch(arrived, epoch) : this.#check(arrived, signed);
  }

  /** Verifies a decoded message if the core wants it. Returns null if the message is unwanted or refused. */
  #check(arrived: Arrived<Frame>, signed: SignedMessage<ReplicaMessage>): Verified<ReplicaMessage> | null {
    const { core, opener } = this.#parts;
    const { from } = arrived;
    const { message, sender } = signed;
    const equalVoters = isVote(message) ? this.#votes.like(message) : undefined;
    if (!core.wants(message, sender, equalVoters)) return null;

    // Only some kinds may be relayed (PBFT-NV-5, LANE-4). Other messages must come from their signer.
    if (sender !== from && !canBeCarried(message.kind)) return this.#refuse(from, 'not-the-sender', message.kind);
    return opener.check(signed, arrived);
  }

  #refuse(from: ReplicaId, code: string, kind: string): null {
    this.#parts.refused(from, code, kind);
    return null;
  }

  /**
   * [EPO-13] [EPO-22] Keeps a frame of the next epoch, and ignores those of other epochs without blaming the sender.
   * Each peer has its own share of the space, and retransmits what does not fit.
   */
  #ofOtherEpoch(arrived: Arrived<Frame>, epoch: Epoch | null): null {
    const { opener } = this.#parts;
    const isKept = epoch === opener.epoch + 1 && !isAnswer(opener.kindOf(arrived.frame));
    return isKept ? this.#keep(arrived) : null;
  }

  /** Keeps a frame for the next epoch, if its sender's share has room. Returns null, because there is no input now. */
  #keep(arrived: Arrived<Frame>): null {
    const { from, frame } = arrived;
    const bytes = this.#parts.opener.sizeOf(frame);
    const kept = this.#early.get(from) ?? { frames: [], bytes: 0 };
    const { earlyFramesPerPeerMax, earlyBytesPerPeerMax } = LOOP_LIMITS;
    if (kept.frames.length >= earlyFramesPerPeerMax || kept.bytes + bytes > earlyBytesPerPeerMax) return null;

    kept.frames.push(arrived);
    kept.bytes += bytes;
    this.#early.set(from, kept);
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
  like({ kind, view, height, hash }: Vote): ReadonlySet<ReplicaId> {
    const votes = this.#positions.get(height)?.get(view)?.[kind];
    if (votes === undefined) return nobody;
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
  proposed(proposal: PrePrepare | CompactBlock, sender: ReplicaId): void {
    const { height } = (proposal.kind === 'compact-block' ? proposal : proposal.block).header;
    this.add({ kind: 'prepare', view: proposal.view, height, hash: null }, sender);
  }

  clear(): void {
    if (this.#positions.size > 0) this.#positions.clear();
  }
}
