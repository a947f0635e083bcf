// The flight recorder writes the inputs of every core step to disk, so that `synod node replay` can repeat the steps. A
// core is deterministic, so its state and its inputs are enough to reproduce a bug. Of the output only a digest is
// kept, with which a replay checks itself.
//
// Trouble comes without warning, so the recorder is on by default. It takes about a fortieth of a loaded replica's
// processor time.
//
// The files form a ring of segments. Each segment begins with a keyframe of the core, so it can be replayed alone, and
// the oldest segment can be deleted.
//
// The recorder is in one of three states:
//   - Recording: a segment is open. When it is full, the next one begins with a new keyframe.
//   - Paused: steps are only counted. The disk is slow, short of space or failing, a keyframe or a step is too large,
//     or keyframes would take too much time. The next segment says why, and how many steps are missing.
//   - Closed: the node has stopped, or the core has thrown. The step that threw is the last record.
//
// Invariants:
//   - The loop never waits for the disk. The recorder buffers in memory, writes in the background, and never syncs.
//   - A failure is counted and logged, and never reaches the replica.
//   - The steps of a segment are consecutive. If a step cannot be recorded, the segment ends.
//   - The files, the buffer and the share of time for keyframes are bounded.
//
// Example: a keyframe takes 20 ms, so the next one may follow a second later. If the segment is full after 0.7 s, the
// steps of 0.3 s are left out, and the replica keeps its speed.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Hash, Millis, ReplicaId } from '../../protocol/base/types.ts';
import type { Core, Input } from '../../protocol/core.ts';
import { type EpochDocument, encodeEpoch } from '../../protocol/epoch/document.ts';
import { type AnyReady, digestOfReady, encodeStep } from '../../protocol/recording/recording.ts';
import {
  END_BYTES_MAX,
  type Ending,
  encodeEnd,
  encodeExceptionRecord,
  encodeHead,
  encodeState,
  encodeStepRecord,
  type RecordingGap,
  SEGMENT_BYTES_MAX,
  type SegmentHead,
  STATE_BYTES_MAX,
  STEPS_MAX,
  stepRecordBytes,
  totalLength,
} from '../inspect/replay/format.ts';
import type { Logger, Meter } from '../ports.ts';
import type { RecordingFile, RecordingFolder } from './segment-files.ts';

type RecordedCore = Pick<Core, 'encodeKeyframe'>;

/** The loop calls these around each step of the core. They never throw or wait. */
export interface StepRecorder {
  beforeStep(core: RecordedCore, inputs: readonly Input[], now: Millis): void;
  afterStep(ready: AnyReady): void;
  /** Records that the core threw, and ends the recording. This case is the main purpose of the recorder. */
  recordThrow(error: unknown): void;
}

/** [FLR-6] No secret key is here. A recording holds only the core's inputs, and a core has no secret key. */
export interface RecorderOptions {
  readonly folder: RecordingFolder;
  /** The limit for all files together. */
  readonly bytesMax: number;
  readonly chainId: Hash;
  readonly genesisDocument: Bytes;
  /** The core's current epoch. */
  readonly epoch: EpochDocument;
  readonly self: ReplicaId;
  readonly member: string;
  /** The version of synod. */
  readonly software: string;
  /** When this process began, in milliseconds since 1970. */
  readonly startedAt: number;
  readonly sha256: (bytes: Bytes) => Bytes;
  readonly meter: Meter;
  readonly logger: Pick<Logger, 'info' | 'warn'>;
  /** A monotonic clock, in milliseconds. */
  readonly monotonic?: () => number;
}

export const RECORDER_LIMITS = {
  /** A new segment replaces the oldest, so three quarters of the ring always remain. */
  segments: 4,
  /**
   * The file limit, which allows for small segments that ended early.
   * A ring of many GiB may have twice the files that fill it.
   */
  filesMin: 64,
  /** If more bytes wait for the disk, the segment ends early. Its initial state does not count. */
  waitingBytesMax: 16 << 20,
  /** A write starts when this many bytes wait, or after flushMs. */
  flushBytes: 1 << 20,
  flushMs: 100,
  /** Keyframes take at most 1/pace of the time. At full load a small ring gets gaps, and does not slow the replica. */
  pace: 50,
  /** The pause between a failure and the next segment. */
  pauseMs: 5_000,
} as const;

/** Bytes of one segment of a ring. */
export const segmentBytesOf = (bytesMax: number): number =>
  Math.min(SEGMENT_BYTES_MAX, Math.floor(bytesMax / RECORDER_LIMITS.segments));

/** Files of one ring, at most. */
export const filesMaxOf = (bytesMax: number): number =>
  Math.max(RECORDER_LIMITS.filesMin, Math.ceil((2 * bytesMax) / segmentBytesOf(bytesMax)));

interface OpenSegment {
  bytes: number;
  steps: number;
  /** Bytes of its head and its state. */
  readonly start: number;
}

/** Disk operations, which run in order. */
type DiskOperation =
  | { readonly type: 'begin'; readonly head: Omit<SegmentHead, 'number'>; readonly parts: readonly Bytes[] }
  | { readonly type: 'append'; readonly parts: readonly Bytes[] };

export class Recorder implements StepRecorder {
  #options: RecorderOptions;
  readonly #segmentBytesMax: number;
  readonly #monotonic: () => number;
  #segment: OpenSegment | null = null;
  /** The inputs of the running step. Null if it is not recorded. */
  #currentStep: readonly Bytes[] | null = null;
  #missed = 0;
  #gap: RecordingGap = 'start';
  #resumeAt = Number.NEGATIVE_INFINITY;
  #keyframeAt = Number.NEGATIVE_INFINITY;
  #keyframeMs = 0;
  /** True if a warning was logged since the last successful write. */
  #hasWarned = false;
  #closed = false;

  // ---- not yet written
  #parts: Bytes[] = [];
  #partBytes = 0;
  #diskQueue: DiskOperation[] = [];
  /** Bytes of `#parts`, `#diskQueue` and the current write. */
  #unwrittenBytes = 0;
  #timer: NodeJS.Timeout | null = null;
  #writing: Promise<void> | null = null;
  #file: RecordingFile | null = null;

  constructor(options: RecorderOptions) {
    this.#options = options;
    this.#segmentBytesMax = segmentBytesOf(options.bytesMax);
    this.#monotonic = options.monotonic ?? (() => performance.now());
  }

  // ---- what the loop calls ----------------------------------------------------------------------------------------

  /** Encodes the inputs before the step, so that they can be recorded even if the core throws. */
  beforeStep(core: RecordedCore, inputs: readonly Input[], now: Millis): void {
    this.#currentStep = null;
    if (this.#closed) return;

    try {
      if (this.#segment === null && this.#monotonic() < this.#resumeAt) return this.#countMissedStep();
      const step = encodeStep({ now, inputs });
      if (this.#tryMakeRoomForStep(core, stepRecordBytes(step))) this.#currentStep = step;
      else this.#countMissedStep();
    } catch (error) {
      this.#onFailure(error);
    }
  }

  afterStep(ready: AnyReady): void {
    const step = this.#currentStep;
    this.#currentStep = null;
    if (step === null || this.#segment === null) return;

    try {
      this.#bufferRecord(encodeStepRecord(digestOfReady(ready), step));
      this.#segment.steps += 1;
    } catch (error) {
      this.#onFailure(error);
    }
  }

  recordThrow(error: unknown): void {
    const step = this.#currentStep;
    this.#currentStep = null;
    if (step === null || this.#segment === null) return;

    this.#bufferRecord(encodeExceptionRecord(error, step));
    this.#segment = null;
    this.#closed = true;
    this.#flush();
  }

  /** Starts a new segment for this core. Writes it later, because peers wait for the core's first messages. */
  enterEpoch(position: Pick<RecorderOptions, 'epoch' | 'self'>, core: RecordedCore): void {
    if (this.#closed) return;

    try {
      if (this.#segment !== null) this.#endSegment('stopped', null);
      this.#options = { ...this.#options, ...position };
      this.#keyframeAt = Number.NEGATIVE_INFINITY;
      this.#resumeAt = Number.NEGATIVE_INFINITY;
      if (this.#gap === 'none') this.#gap = 'start';
      // Take the keyframe now, because peers wait for the first step.
      this.#tryMakeRoomForStep(core, 0);
    } catch (error) {
      this.#onFailure(error);
    }
  }

  /** Ends the segment with a hash of the core's final state. Resolves when all writes have finished or failed. */
  async close(core: RecordedCore): Promise<void> {
    if (this.#segment !== null && !this.#closed) {
      try {
        this.#endSegment('stopped', this.#takeKeyframe(core));
      } catch (error) {
        this.#onFailure(error);
      }
    }

    this.#closed = true;
    this.#flush();
    await this.#writing;
    await this.#closeFile();
  }

  /** Pauses recording for `ms` and closes the file, so that deleting the file frees its space. */
  async pauseAndCloseFile(ms: number): Promise<void> {
    if (this.#segment !== null) this.#endSegment('disk-slow', null);
    this.#pauseRecording('disk-slow', ms);
    this.#flush();
    await this.#writing;
    if (this.#segment === null) await this.#closeFile();
  }

  /** Bytes that are not written yet. */
  get waitingBytes(): number {
    return this.#unwrittenBytes;
  }

  // ---- segments ---------------------------------------------------------------------------------------------------

  #countMissedStep(): void {
    this.#missed += 1;
    this.#options.meter.count('synod_recorder_missed_total', { why: this.#gap });
  }

  /** True if a record of this size can be written. Starts the next segment if necessary. */
  #tryMakeRoomForStep(core: RecordedCore, bytes: number): boolean {
    const segment = this.#segment;
    if (segment !== null && this.#unwrittenBytes + bytes > RECORDER_LIMITS.waitingBytesMax + segment.start) {
      this.#endSegment('disk-slow', null);
      return this.#pauseRecording('disk-slow', RECORDER_LIMITS.pauseMs);
    }

    const hasRoom = segment !== null && segment.bytes + bytes + END_BYTES_MAX <= this.#segmentBytesMax;
    if (hasRoom && segment.steps < STEPS_MAX) return true;

    // No new segment begins while many bytes of the previous one still wait for the disk.
    if (segment === null && this.#unwrittenBytes > RECORDER_LIMITS.waitingBytesMax / 2)
      return this.#pauseRecording('disk-slow', RECORDER_LIMITS.pauseMs);

    // A new segment needs a keyframe, and keyframes may take only their share of the time.
    const readyAt = this.#keyframeAt + RECORDER_LIMITS.pace * this.#keyframeMs;
    const wait = readyAt - this.#monotonic();
    if (wait > 0) {
      if (segment !== null) this.#endSegment('paced', null);
      return this.#pauseRecording('paced', wait);
    }

    const keyframe = this.#takeKeyframe(core);
    if (segment !== null) this.#endSegment('full', keyframe);
    return keyframe === null ? this.#pauseAsTooLarge('state-too-large') : this.#beginSegment(keyframe, bytes);
  }

  #pauseAsTooLarge(why: 'state-too-large' | 'step-too-large'): false {
    this.#warnOnce({ segmentBytes: this.#segmentBytesMax }, why);
    return this.#pauseRecording(why, RECORDER_LIMITS.pauseMs);
  }

  /** Returns null if the keyframe would fill more than half a segment, or take too long. */
  #takeKeyframe(core: RecordedCore): Bytes | null {
    const began = this.#monotonic();
    const keyframe = core.encodeKeyframe(Math.min(STATE_BYTES_MAX, this.#segmentBytesMax / 2));
    this.#keyframeAt = this.#monotonic();
    this.#keyframeMs = this.#keyframeAt - began;
    this.#options.meter.observe('synod_recorder_keyframe_ms', this.#keyframeMs);
    return keyframe;
  }

  #beginSegment(keyframe: Bytes, bytes: number): boolean {
    const { chainId, self, member, software, startedAt, genesisDocument: genesis, epoch: own } = this.#options;
    const epoch = own.epoch === 0 ? null : encodeEpoch(own);
    const head = { chainId, replica: self, member, software, startedAt, genesis, epoch };
    const state = encodeState(keyframe);
    const gap = { gap: this.#gap, missed: this.#missed };

    // The number is not known until the folder is listed, so reserve room for the largest.
    const start = encodeHead({ ...head, ...gap, number: Number.MAX_SAFE_INTEGER }).length + totalLength(state);
    if (start + bytes + END_BYTES_MAX > this.#segmentBytesMax) return this.#pauseAsTooLarge('step-too-large');

    this.#segment = { bytes: start, steps: 0, start };
    this.#diskQueue.push({ type: 'begin', head: { ...head, ...gap }, parts: state });
    this.#unwrittenBytes += totalLength(state);
    this.#missed = 0;
    this.#gap = 'none';
    this.#flushSoon();
    return true;
  }

  #endSegment(why: Ending, keyframe: Bytes | null): void {
    const { steps } = this.#segment!; // a segment is open
    const state = keyframe === null ? null : this.#options.sha256(keyframe);
    this.#bufferRecord(encodeEnd({ why, steps, state }));
    this.#queueParts();
    this.#segment = null;
  }

  #pauseRecording(gap: RecordingGap, ms: number): false {
    this.#gap = gap;
    this.#resumeAt = this.#monotonic() + ms;
    return false;
  }

  /** Counts the error and logs it once. Recording continues with the next segment. */
  #onFailure(error: unknown): void {
    const code = error instanceof Error && 'code' in error ? String(error.code) : 'internal';
    this.#options.meter.count('synod_recorder_errors_total', { code });
    this.#warnOnce({ error: String(error) }, 'write-failed');

    this.#segment = null;
    this.#currentStep = null;
    this.#parts = [];
    this.#diskQueue = [];
    this.#partBytes = 0;
    this.#unwrittenBytes = 0;

    this.#pauseRecording('write-failed', RECORDER_LIMITS.pauseMs);
    this.#countMissedStep();
  }

  #warnOnce(fields: object, why: RecordingGap): void {
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    this.#options.logger.warn({ ...fields, why }, 'the flight recorder leaves out steps; the replica goes on');
  }

  // ---- writing ----------------------------------------------------------------------------------------------------

  #bufferRecord(parts: readonly Bytes[]): void {
    const bytes = totalLength(parts);
    this.#parts.push(...parts);
    this.#partBytes += bytes;
    this.#unwrittenBytes += bytes;
    this.#segment!.bytes += bytes; // a segment is open

    if (this.#partBytes >= RECORDER_LIMITS.flushBytes) this.#flush();
    else this.#flushSoon();
  }

  #flushSoon(): void {
    this.#timer ??= setTimeout(() => this.#flush(), RECORDER_LIMITS.flushMs).unref();
  }

  #flush(): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = null;
    this.#queueParts();
    if (this.#diskQueue.length > 0) this.#startWriting();
  }

  /** Moves the appended parts to the work queue. */
  #queueParts(): void {
    if (this.#partBytes === 0) return;
    this.#diskQueue.push({ type: 'append', parts: this.#parts });
    this.#parts = [];
    this.#partBytes = 0;
  }

  #startWriting(): void {
    this.#writing ??= this.#writeAll()
      .catch((error: unknown) => {
        this.#onFailure(error);
        return this.#closeFile();
      })
      .finally(() => {
        this.#writing = null;
        if (this.#diskQueue.length > 0) this.#startWriting();
      });
  }

  async #writeAll(): Promise<void> {
    for (let work = this.#diskQueue.shift(); work !== undefined; work = this.#diskQueue.shift()) {
      const waited = totalLength(work.parts);
      const parts = work.type === 'begin' ? await this.#beginFile(work) : work.parts;
      // The file is null if an earlier write of this segment failed.
      if (work.type === 'append') await this.#file?.append(parts);

      this.#options.meter.count('synod_recorder_bytes_total', {}, totalLength(parts));
      this.#unwrittenBytes = Math.max(0, this.#unwrittenBytes - waited);
      this.#hasWarned = false;
    }
  }

  /** Returns what was written. */
  async #beginFile({
    head,
    parts: state,
  }: Extract<DiskOperation, { readonly type: 'begin' }>): Promise<readonly Bytes[]> {
    const { folder } = this.#options;
    await this.#closeFile();
    const number = await this.#evictOldSegments();
    const parts = [encodeHead({ ...head, number }), ...state];

    this.#file = await folder.create(number);
    try {
      await this.#file.append(parts);
    } catch (error) {
      // A segment without its state is useless.
      await this.#closeFile();
      await folder.remove(number).catch(() => undefined);
      throw error;
    }
    return parts;
  }

  /** Deletes the oldest segments until a full new one fits. Returns the new segment's number. */
  async #evictOldSegments(): Promise<number> {
    const { folder, bytesMax } = this.#options;
    const segments = await folder.list();

    let bytes = segments.reduce((sum, segment) => sum + segment.bytes, 0);
    for (const [index, { number, bytes: freed }] of segments.entries()) {
      const isFew = segments.length - index < filesMaxOf(bytesMax);
      if (isFew && bytes + this.#segmentBytesMax <= bytesMax) break;
      await folder.remove(number);
      bytes -= freed;
    }

    return (segments.at(-1)?.number ?? 0) + 1;
  }

  async #closeFile(): Promise<void> {
    const file = this.#file;
    this.#file = null;
    // The writes have already reported any error.
    await file?.close().catch(() => undefined);
  }
}
