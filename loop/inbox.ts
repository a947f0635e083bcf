// Turns frames from peers into inputs of the core: queues them within bounds, decodes them, drops unwanted ones and verifies the rest.
// Invalid frames are refused with a code, and frames of the next epoch are kept for it.
// A vote waits here until it can complete a quorum (LOOP-1). This cuts the steps per block from six to three; unneeded votes cost no step.

import { equalBytes } from '../crypto/bytes.ts';
import type { Epoch, Hash, ReplicaId } from '../protocol/base/types.ts';
import type { Core, Input } from '../protocol/core.ts';
import { epochIn } from '../protocol/verify/verify.ts';
import type { PrePrepare, ReplicaMessage, Signed, Verified, Vote } from '../protocol/wire/replica-messages.ts';
import { canBeCarried, isAnswer, isRequest, isVote, type Request } from './kinds.ts';
import { LOOP_LIMITS } from './limits.ts';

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
  open(arrived: Arrived<Frame>): Signed<ReplicaMessage> | NotOpened;
  /** Verifies signatures and certificates. On failure, counts the refusal and returns null. */
  check(signed: Signed<ReplicaMessage>, arrived: Pick<Arrived<Frame>, 'from' | 'key'>): Verified<ReplicaMessage> | null;
}

export interface InboxParts<Frame> {
  readonly core: Pick<Core, 'wants' | 'presses'>;
  readonly opener: Opener<Frame>;
  /** Milliseconds of any clock. */
  readonly now: () => number;
  /** Called for a frame that an honest peer would not send. */
  readonly refused: (from: ReplicaId, code: string, kind: string) => void;
  /** Called for a catch-up request, which is answered without the core. */
  readonly requested: (from: ReplicaId, request: Request) => void;
  /** Called when a frame is dropped because its sender's share of the queue is full. */
  readonly dropped: () => void;
}

/** Small, frequent kinds. They are decoded on arrival, to see whether a turn is due. */
const mayWait: Partial<Record<string, true>> = { prepare: true, commit: true, status: true };

const nobody: ReadonlySet<ReplicaId> = new Set();

export class PeerInbox<Frame> {
  readonly #parts: InboxParts<Frame>;
  /** `signed` is set if the frame was decoded on arrival. */
  #frames: (Arrived<Frame> & { readonly at: number; readonly signed: Signed<ReplicaMessage> | null })[] = [];
  #bytes = 0;
  readonly #framesOf = new Map<ReplicaId, number>();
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
    return this.#frames.length;
  }
  get bytes(): number {
    return this.#bytes;
  }
  /** When the oldest waiting frame arrived. Null if none waits. */
  get oldestAt(): number | null {
    return this.#frames[0]?.at ?? null;
  }

  /** Queues a frame, and returns true if a turn is due. Frames beyond a peer's share are dropped; the peer will retransmit. */
  push(arrived: Arrived<Frame>): boolean {
    const { opener, now, dropped } = this.#parts;
    const { from, frame, key } = arrived;
    const waiting = this.#framesOf.get(from) ?? 0;
    if (waiting >= LOOP_LIMITS.framesPerPeerMax) {
      dropped();
      return true;
    }
    const signed = key === undefined ? this.#glance(arrived) : null;
    if (signed === 'unwanted') return false;
    this.#framesOf.set(from, waiting + 1);
    this.#frames.push({ from, frame, key, at: now(), signed });
    this.#bytes += opener.sizeOf(frame);
    return signed === null || this.presses(signed.message, signed.sender);
  }

  /** [LOOP-1] Whether a turn is due for a message that waits, or for this replica's own pledge. */
  presses(message: ReplicaMessage, sender: ReplicaId): boolean {
    const { core } = this.#parts;
    if (core.presses === undefined) return true;
    if (!isVote(message)) return core.presses(message, sender, nobody);
    this.#waiting.add(message, sender);
    return core.presses(message, sender, this.#waiting.like(message));
  }

  /** Decodes a frame of a kind that may wait. Returns null for other kinds and for irregular frames, which the turn handles. */
  #glance(arrived: Arrived<Frame>): Signed<ReplicaMessage> | 'unwanted' | null {
    const { opener, core } = this.#parts;
    if (core.presses === undefined || mayWait[opener.kindOf(arrived.frame) ?? ''] === undefined) return null;
    const signed = opener.open(arrived);
    if (!('message' in signed)) return null;
    const { message, sender } = signed;
    const isPlain = sender === arrived.from && 'epoch' in message && message.epoch === opener.epoch;
    if (!isPlain) return null;
    return core.wants(message, sender) ? signed : 'unwanted';
  }

  /** Turns as many frames into inputs as one turn has time for. */
  take(inputs: Input[]): void {
    const { opener, now } = this.#parts;
    const began = now();
    let taken = 0;
    this.#waiting.clear();
    this.#votes.clear();
    for (const input of inputs)
      if (input.type === 'own' && isVote(input.signed.message))
        this.#votes.add(input.signed.message, input.signed.sender);
    for (const { from, frame, key, signed } of this.#frames) {
      taken += 1;
      this.#bytes -= opener.sizeOf(frame);
      this.#framesOf.set(from, (this.#framesOf.get(from) ?? 1) - 1);
      const arrived = { from, frame, key };
      const input = signed === null ? this.#open(arrived) : this.#check(arrived, signed);
      if (input !== null) inputs.push(input);
      if (now() - began > LOOP_LIMITS.turnMsMax) break;
    }
    this.#frames.splice(0, taken);
  }

  /** Returns all waiting frames for the next epoch, starting with those that were kept for it. */
  leave(): readonly Arrived<Frame>[] {
    return [...[...this.#early.values()].flatMap(({ frames }) => frames), ...this.#frames];
  }

  #open(arrived: Arrived<Frame>): Input | null {
    const { from, frame, key } = arrived;
    const { opener } = this.#parts;
    // [EPO-23] Every frame under another key belongs to a later epoch, except answers to this replica's requests.
    if (key !== undefined && !isAnswer(opener.kindOf(frame))) return this.#keep(arrived);
    const signed = opener.open(arrived);
    if ('ofEpoch' in signed) return this.#ofOtherEpoch(arrived, signed.ofEpoch);
    if ('refused' in signed) return this.#refuse(from, signed.refused, signed.kind);
    const epoch = epochIn(signed.message);
    if (epoch !== null && epoch !== opener.epoch && signed.message.kind !== 'status')
      return this.#ofOtherEpoch(arrived, epoch);
    return this.#check(arrived, signed);
  }

  #check(arrived: Arrived<Frame>, signed: Signed<ReplicaMessage>): Input | null {
    const { core, opener } = this.#parts;
    const { from } = arrived;
    const { message, sender } = signed;
    if (!core.wants(message, sender, isVote(message) ? this.#votes.like(message) : undefined)) return null;
    // Only pledges may be relayed (PBFT-NV-5). Other messages must come from their signer.
    if (sender !== from && !canBeCarried(message.kind)) return this.#refuse(from, 'not-the-sender', message.kind);
    const checked = opener.check(signed, arrived);
    if (checked === null) return null;
    if (isVote(message)) this.#votes.add(message, sender);
    if (message.kind === 'pre-prepare') this.#votes.proposed(message, sender);
    if (isRequest(message)) {
      this.#parts.requested(from, message);
      return null;
    }
    return { type: 'message', signed: checked };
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
type VotesAtPlace = Record<Vote['kind'], Map<ReplicaId, Hash | null>>;

/** [LOOP-2] The votes of each replica. As in the core, only a replica's first vote at a place counts (PBFT-P-3). */
class CastVotes {
  /** By height, then by view. */
  readonly #places = new Map<number, Map<number, VotesAtPlace>>();

  /** Returns the replicas that have cast this vote. Beyond a quorum, no further vote needs a check. */
  like({ kind, view, height, hash }: Vote): ReadonlySet<ReplicaId> {
    const votes = this.#places.get(height)?.get(view)?.[kind];
    if (votes === undefined) return nobody;
    const voters = new Set<ReplicaId>();
    for (const [voter, voted] of votes) if (voted !== null && equalBytes(voted, hash)) voters.add(voter);
    return voters;
  }

  add({ kind, view, height, hash }: Omit<Vote, 'epoch' | 'hash'> & { hash: Hash | null }, sender: ReplicaId): void {
    const views = this.#places.get(height) ?? new Map<number, VotesAtPlace>();
    const place = views.get(view) ?? { prepare: new Map(), commit: new Map() };
    this.#places.set(height, views.set(view, place));
    if (!place[kind].has(sender)) place[kind].set(sender, hash);
  }

  /** The core may take the proposal for its sender's prepare (PBFT-PP-5), or refuse it: so no prepare of that sender is sure to count. */
  proposed({ view, block }: PrePrepare, sender: ReplicaId): void {
    this.add({ kind: 'prepare', view, height: block.header.height, hash: null }, sender);
  }

  clear(): void {
    if (this.#places.size > 0) this.#places.clear();
  }
}
