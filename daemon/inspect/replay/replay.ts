// Replays a flight recording: restores a core from a segment's initial state, feeds it the recorded inputs, and
// compares every result with the recording. This is the main file of replay/. `synod node replay` and the incident
// viewer use it.
//
// After an incident, a log shows only what somebody thought of logging. A core is deterministic (protocol/core.ts), so
// its state and its inputs are enough to compute everything again: every message, decision and explanation. The
// recorder (daemon/replica/recorder.ts) therefore stores the inputs of each step, and only a 32-bit digest of its
// output.
//
// A replay is useful only if it shows what really happened. So it checks three things, and reports the first
// difference:
//   - Each step's output has the recorded digest.
//   - A step throws now if and only if it threw then.
//   - After the last step, the hash of the state equals the one in the segment's end record, if there is one.
// A difference means that this build behaves differently from the one that recorded, or that a core is not
// deterministic.
//
// A replay has no keys, sockets or log. It returns each output as data, and carries none of it out.
//
// Example: step `17.204` is the 204th step of segment 17. To see what the replica waited for at that moment, restore
// the state of segment 17, replay 204 steps, and read `explanation`. No earlier segment is needed.
//
// The other files of this folder:
//   format.ts  the bytes of a segment
//   origin.ts  the chain, epoch and member that a segment names
//   words.ts   describes the inputs and effects of a step

import { equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { Core, Ready } from '../../../protocol/core.ts';
import { restoreCore } from '../../../protocol/cores.ts';
import type { Explanation } from '../../../protocol/explanation.ts';
import { decodeStep, digestOfReady, type RecordedStep } from '../../../protocol/recording/recording.ts';
import type { Segment, SegmentEnd, StepRecord } from './format.ts';
import type { Origin, RecordingProblem } from './origin.ts';

/** A step of a recording by its segment and its number in it, from 1: `17.204`. */
export interface StepName {
  readonly segment: number;
  readonly step: number;
}

export const formatStepName = ({ segment, step }: StepName): string => `${segment}.${step}`;

/** Positive if `a` comes after `b`. */
export const compareSteps = (a: StepName, b: StepName): number => a.segment - b.segment || a.step - b.step;

export interface ReplayedStep extends RecordedStep {
  readonly name: StepName;
  /** Null if the core threw, as in the recording. */
  readonly ready: Ready | null;
  readonly threw: string;
}

/** The first difference from the recording. */
export interface Difference {
  /** Null: the state after the last step of the segment. */
  readonly name: StepName | null;
  readonly what: 'ready' | 'threw' | 'threw-not' | 'state';
  readonly problem: string;
}

export class SegmentReplay {
  readonly #origin: Origin;
  readonly #core: Core;
  #stepsDone: number;

  private constructor(origin: Origin, core: Core, done: number) {
    this.#origin = origin;
    this.#core = core;
    this.#stepsDone = done;
  }

  /**
   * Restores a core from `keyframe`, which is the state after `done` steps of the segment.
   * Returns the problem if that fails.
   */
  static fromKeyframe(origin: Origin, keyframe: Uint8Array, done = 0): SegmentReplay | RecordingProblem {
    const { genesis, document, head, file } = origin;
    const options = { genesis, document, self: head.replica, crypto: native };
    const core = restoreCore(options, keyframe);
    if (!('refused' in core)) return new SegmentReplay(origin, core, done);

    if (core.refused === 'keyframe-malformed')
      return { refused: 'recording-damaged', file, problem: `its state cannot be read: ${core.problem}` };
    const versions = `synod ${head.software} wrote it`;
    return {
      refused: 'recording-version',
      file,
      problem: `its state is of other software (${core.problem}); ${versions}`,
    };
  }

  /** Replays the next step. After the last one, compares the state and returns null if it matches. */
  replayNextStep({ steps, stop, end }: Segment): ReplayedStep | Difference | RecordingProblem | null {
    const record = steps[this.#stepsDone];
    if (record !== undefined) return this.replayStep(record);
    return stop.kind === 'end' ? this.compareState(end) : null;
  }

  /** Replays this record, which must be the next one. */
  replayStep(record: StepRecord): ReplayedStep | Difference | RecordingProblem {
    const { head, document, file } = this.#origin;
    this.#stepsDone += 1;
    const name = { segment: head.number, step: this.#stepsDone };

    const step = decodeStep(record.inputs, { sha256: native.sha256, parameters: document.parameters });
    if ('refused' in step)
      return { refused: 'recording-malformed', file, problem: `step ${formatStepName(name)}: ${step.problem}` };
    return this.#stepAndCompare(name, step, record);
  }

  #stepAndCompare(name: StepName, step: RecordedStep, record: StepRecord): ReplayedStep | Difference {
    let ready: Ready;
    try {
      ready = this.#core.step(step.inputs, step.now);
    } catch (error) {
      const threw = String(error);
      if (record.digest === null) return { name, ...step, ready: null, threw };
      return { name, what: 'threw', problem: `the core throws now: ${threw}` };
    }

    if (record.digest === null) return { name, what: 'threw-not', problem: `the core threw then: ${record.threw}` };
    if (digestOfReady(ready) === record.digest) return { name, ...step, ready, threw: '' };
    return { name, what: 'ready', problem: 'the output of the core differs from the recording' };
  }

  /**
   * Returns a difference if the core's state does not have the hash in the end record.
   * Null if it has, or if no hash was recorded.
   */
  compareState(end: SegmentEnd | null): Difference | null {
    if (end === null || end.state === null || equalBytes(this.stateDigest(), end.state)) return null;
    return { name: null, what: 'state', problem: `the state after step ${this.#stepsDone} is not what it was` };
  }

  get core(): Pick<Core, 'explain' | 'explainHeight' | 'encodeKeyframe'> {
    return this.#core;
  }

  get explanation(): Explanation {
    return this.#core.explain();
  }

  /** Returns the SHA-256 of the core's current state. */
  stateDigest(): Uint8Array {
    return native.sha256(this.#core.encodeKeyframe());
  }

  stateDigestHex(): string {
    return toHex(this.stateDigest());
  }
}
