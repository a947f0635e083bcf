// Replays a segment of a flight recording while it holds only a small window of the file in memory. The incident viewer
// uses it in a browser, where the recordings of all members may not fit into memory.
//
// A cursor only moves forward. To go back, start a new cursor from an earlier `Bookmark`, which is a keyframe of the
// core and an offset in the file. Each step is still compared with the recording (replay.ts). Any problem throws
// `Unplayable`, but a file that merely ends early has no more steps.

import type { Bytes } from '../../crypto/bytes.ts';
import {
  ENDS_EARLY,
  readEntryAt,
  readSegmentStart,
  SEGMENT_BYTES_MAX,
  type SegmentEntry,
} from '../../daemon/inspect/replay/format.ts';
import { type Origin, parseRecordingOrigin, type RecordingProblem } from '../../daemon/inspect/replay/origin.ts';
import {
  type Difference,
  formatStepName,
  type ReplayedStep,
  SegmentReplay,
} from '../../daemon/inspect/replay/replay.ts';
import { asHash } from '../../protocol/base/types.ts';

/** The part of a browser's `File` that a replay needs. */
export interface FlightFile {
  readonly name: string;
  readonly size: number;
  slice(from: number, to: number): { arrayBuffer(): Promise<ArrayBuffer> };
}

export type ReplayProblemCode =
  RecordingProblem['refused'] | 'replay-differs' | 'recording-foreign' | 'recording-repeated' | 'recording-limit';

/** Says why a file cannot be replayed any further. */
export class Unplayable extends Error {
  readonly code: ReplayProblemCode;

  constructor(code: ReplayProblemCode, problem: string) {
    super(problem);
    this.code = code;
  }
}

/** A position from which a replay can continue: the state after `done` steps, and the offset of the next record. */
export interface Bookmark {
  readonly done: number;
  readonly offset: number;
  readonly keyframe: Bytes;
}

/** The usual size of a read. The window grows for a larger record. */
const WINDOW_BYTES = 256 << 10;

async function read(file: FlightFile, from: number, length: number): Promise<Bytes> {
  try {
    const bytes = new Uint8Array(await file.slice(from, from + length).arrayBuffer());
    if (bytes.length === Math.min(length, file.size - from)) return bytes;
  } catch {
    // A browser refuses to read a file that changed after it was chosen.
  }
  throw new Unplayable('recording-missing', 'it cannot be read, or it changed after you chose it');
}

/** Returns the segment's origin and its initial state. @throws Unplayable */
export async function openSegment(file: FlightFile): Promise<{ origin: Origin; start: Bookmark }> {
  if (file.size > SEGMENT_BYTES_MAX) throw new Unplayable('recording-malformed', 'larger than any segment');
  for (let length = WINDOW_BYTES; ; length *= 2) {
    const start = readSegmentStart(await read(file, 0, length));
    if (start === ENDS_EARLY && length < file.size) continue;
    if ('refused' in start) throw new Unplayable(start.refused, start.problem);
    // Copies, because a view would keep the whole window in memory.
    const { chainId, genesis, epoch } = start.head;
    const copies = { chainId: asHash(chainId.slice()), genesis: genesis.slice(), epoch: epoch?.slice() ?? null };
    const origin = parseRecordingOrigin(file.name, { ...start.head, ...copies });
    if ('refused' in origin) throw new Unplayable(origin.refused, origin.problem);
    return { origin, start: { done: 0, offset: start.next, keyframe: start.keyframe } };
  }
}

export class ReplayCursor {
  readonly #file: FlightFile;
  readonly #software: string;
  readonly #replay: SegmentReplay;
  #window: Bytes = new Uint8Array(0);
  #windowAt: number;
  done: number;
  offset: number;
  /** True once the segment's end record has been read. */
  isClosed = false;

  /** @throws Unplayable */
  constructor(file: FlightFile, origin: Origin, { done, offset, keyframe }: Bookmark) {
    const replay = SegmentReplay.fromKeyframe(origin, keyframe, done);
    if ('refused' in replay) throw new Unplayable(replay.refused, replay.problem);
    this.#file = file;
    this.#software = origin.head.software;
    this.#replay = replay;
    this.#windowAt = offset;
    this.done = done;
    this.offset = offset;
  }

  get core(): SegmentReplay['core'] {
    return this.#replay.core;
  }

  /** Replays one step. Returns null after the last. @throws Unplayable */
  async next(): Promise<ReplayedStep | null> {
    const entry = await this.#entry();
    if ('stop' in entry) {
      const { stop, end } = entry;
      if (stop.kind === 'damaged') throw new Unplayable('recording-damaged', `at byte ${this.offset}: ${stop.problem}`);
      const difference = this.#replay.compareState(end);
      if (difference !== null) throw this.#differs(difference);
      this.isClosed = stop.kind === 'end';
      return null;
    }
    // A copy, because the core keeps views of its inputs.
    const step = this.#replay.replayStep({ ...entry.step, inputs: entry.step.inputs.slice() });
    if ('refused' in step) throw new Unplayable(step.refused, step.problem);
    if ('problem' in step) throw this.#differs(step);
    this.done += 1;
    this.offset = this.#windowAt + entry.next;
    return step;
  }

  async #entry(): Promise<SegmentEntry> {
    for (let length = WINDOW_BYTES; ; length *= 2) {
      const entry = readEntryAt(this.#window, this.offset - this.#windowAt, this.done);
      const isLast = this.#windowAt + this.#window.length >= this.#file.size;
      if ('step' in entry || entry.stop.kind === 'damaged' || isLast) return entry;
      this.#window = await read(this.#file, this.offset, length);
      this.#windowAt = this.offset;
    }
  }

  #differs({ name, problem }: Difference): Unplayable {
    const where = name === null ? '' : `step ${formatStepName(name)}: `;
    return new Unplayable('replay-differs', `${where}${problem}; synod ${this.#software} wrote it`);
  }
}
