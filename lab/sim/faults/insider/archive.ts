// The insider's memory: the signed frames of all members, of every view and epoch of the run.
//
// The archive is bounded. Of each kind of message it keeps the newest frames, and a uniform sample of all earlier ones.
// So a frequent kind cannot push out a rare one, and the first epoch is never forgotten.

import { equalBytes } from '../../../../crypto/bytes.ts';
import { native } from '../../../../crypto/native.ts';
import { isRelayable } from '../../../../daemon/loop/kinds.ts';
import type { ReplicaId } from '../../../../protocol/base/types.ts';
import { nameOf } from '../../../../protocol/pbft/lanes.ts';
import type { BatchName, ReplicaMessage, SignedMessage } from '../../../../protocol/wire/replica-messages.ts';
import type { Random } from '../../random.ts';

export type SignedFrame = SignedMessage<ReplicaMessage>;
export type MessageKind = ReplicaMessage['kind'];

/** The frames of one kind that are kept as the newest, and as a sample of all. */
const NEWEST_MAX = 24;
const SAMPLE_MAX = 1_024;
/** The batches that can be found by name. Later batches are only sampled. */
const NAMED_MAX = 8_192;

interface Shelf {
  readonly newest: SignedFrame[];
  readonly sample: SignedFrame[];
  /** All frames of the kind so far. */
  count: number;
}

export class FrameArchive {
  readonly #random: Random;
  readonly #shelves = new Map<MessageKind, Shelf>();
  readonly #seen = new WeakSet<SignedFrame>();
  readonly #batches = new Map<BatchName, SignedFrame>();
  /** By the owner's number, oldest first. */
  readonly #names = new Map<ReplicaId, BatchName[]>();

  constructor(random: Random) {
    this.#random = random;
  }

  /** Stores the frame, unless it is a copy of a stored one. Returns true if the frame is new. */
  add(frame: SignedFrame): boolean {
    if (this.#seen.has(frame)) return false;
    this.#seen.add(frame);

    const { message, sender, signature } = frame;
    const shelf = this.#shelves.get(message.kind) ?? { newest: [], sample: [], count: 0 };
    this.#shelves.set(message.kind, shelf);
    const last = shelf.newest.at(-1);
    if (last !== undefined && equalBytes(last.signature, signature)) return false;

    if (shelf.newest.push(frame) > NEWEST_MAX) shelf.newest.shift();
    const slot = shelf.count < SAMPLE_MAX ? shelf.count : this.#random.between(0, shelf.count);
    if (slot < SAMPLE_MAX) shelf.sample[slot] = frame;
    shelf.count += 1;

    if (message.kind === 'batch' && message.bundles.length > 0) this.#addBatch(nameOf(native, sender, message), frame);
    return true;
  }

  #addBatch(name: BatchName, frame: SignedFrame): void {
    if (this.#batches.has(name) || this.#batches.size >= NAMED_MAX) return;
    this.#batches.set(name, frame);

    const names = this.#names.get(frame.sender) ?? [];
    names.push(name);
    this.#names.set(frame.sender, names);
  }

  findBatch(name: BatchName): SignedFrame | undefined {
    return this.#batches.get(name);
  }

  /** Returns the newest frames of a kind, oldest first. */
  newest(kind: MessageKind): readonly SignedFrame[] {
    return this.#shelves.get(kind)?.newest ?? [];
  }

  /** Draws at most `count` frames of one kind: new or of any age, and of one signer or of all. */
  drawFrames(count: number, kind?: MessageKind): SignedFrame[] {
    const random = this.#random;
    const shelf = this.#shelves.get(kind ?? this.#drawKind());
    if (shelf === undefined) return [];

    const frames = random.chance(0.5) ? shelf.newest : shelf.sample;
    if (count === 1) return [random.pick(frames)];

    const { sender } = random.pick(frames);
    return this.#drawRun(random.chance(0.5) ? frames : frames.filter((frame) => frame.sender === sender), count);
  }

  /** Half of the draws are among the kinds that any peer may relay. Other kinds count only from their signer. */
  #drawKind(): MessageKind {
    const kinds = [...this.#shelves.keys()];
    const carried = kinds.filter(isRelayable);
    return this.#random.pick(carried.length > 0 && this.#random.chance(0.5) ? carried : kinds);
  }

  /** Draws the names of at most `count` batches of one owner. */
  drawNames(count: number): BatchName[] {
    if (this.#names.size === 0) return [];
    return this.#drawRun(this.#random.pick([...this.#names.values()]), count);
  }

  #drawRun<Value>(values: readonly Value[], count: number): Value[] {
    const first = this.#random.between(0, Math.max(0, values.length - count));
    return values.slice(first, first + count);
  }
}
