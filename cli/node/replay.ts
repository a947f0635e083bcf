// `synod node replay`: repeats what a replica did, step by step, from the files of its flight recorder.
//
// A protocol core is a deterministic state machine (protocol/core.ts). A recording is a series of segments, and each
// segment holds a keyframe of the core, then the inputs of each step with a digest of the step's result.
// daemon/inspect/replay/replay.ts runs the real core on these inputs, and compares the digests. This file walks through
// the segments, prints the steps and sums up. It needs no network and no key, and writes no file.
//
// A replay ends in one of three ways:
//   identical   Every step gave the recorded result, so the printed steps are what the replica did. Exit code 0.
//   differs     A step gave another result. With the same version of synod, that is a bug. Exit code 1.
//   damaged     A file is no valid recording. The steps before the damage are still printed. Exit code 2.
// A segment without a proper end is not damaged: the replica was killed, or is still writing.
//
// A recording may come from anybody, so all output is limited to printable ASCII.
//
// Example: `--from 17.200 --to 17.204` skips the segments below 17. It runs segment 17 from its keyframe, because each
// step needs the state that the earlier steps left, and prints only those five steps.

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { Command, InvalidArgumentError } from 'commander';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { RECORDER_FOLDER } from '../../daemon/config.ts';
import { type RecordingProblem, recordingRemedies } from '../../daemon/inspect/replay/origin.ts';
import {
  compareSteps,
  type Difference,
  formatStepName,
  type ReplayedStep,
  SegmentReplay,
  type StepName,
} from '../../daemon/inspect/replay/replay.ts';
import { type Description, describeEffects, describeInput, type NameOf } from '../../daemon/inspect/replay/words.ts';
import { vocabularyOfExplanation } from '../../daemon/inspect/why/vocabulary.ts';
import { printable } from '../../protocol/base/printable.ts';
import type { Explanation } from '../../protocol/explanation.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { nodeArgument, readNodeConfig } from '../shared/network.ts';
import { CONFIG_FILE } from '../shared/network-files.ts';
import type { OptionsOf } from '../shared/options.ts';
import { OutputError, ReaderGone, writeLine } from '../shared/output.ts';
import { integerParser } from '../shared/values.ts';
import { listRecordingSegments, type Recording, readRecording } from './recordings.ts';

const define = () =>
  new Command('replay')
    .summary("replay a replica's recorded consensus steps, for debugging")
    .description(
      "Replay a replica's recent consensus steps offline, for debugging. Each node records the inputs of its " +
        'consensus code in numbered files (the segments of its flight recorder). This command runs the same code on ' +
        'those inputs, and prints each step.',
    )
    .addArgument(
      nodeArgument(
        "the recording: a node's directory, config file or data directory, one .flight file, or a folder of such " +
          'files',
      ),
    )
    .option('--from <step>', 'begin printing at this step, written as SEGMENT.STEP, such as 17.204', parseStepName)
    .option('--to <step>', 'stop after this step, written as SEGMENT.STEP', parseStepName)
    .option('--quiet', 'print only the summary, and not each step')
    .option('--state', "also print the replica's consensus state after the last step")
    .option('--json', 'print JSON, one line for each step and one for the summary')
    .addHelpText(
      'after',
      `
Each line shows the step, the replica's own time and the inputs. After "=>" it shows what the consensus code did,
and when it wanted to be called next.
The command sends nothing, reads no key and writes nothing, so the replica may be running.
A recording contains the transactions of clients. Read docs/how-to/replay-an-incident.md before you send one to
anybody.

Exit codes:
  0  Every step gave the recorded result.
  1  A step gave another result, which is a bug in synod.
  2  A file is not a recording, is damaged, or was written by another version.

Examples:
  $ synod node replay net/node-0 --quiet
  $ synod node replay net/node-0/data/recorder/0000000017.flight --from 17.200 --to 17.204 --state
  $ synod node replay --json | jq 'select(.causes[]?.what == "refusal")'`,
    );

type Options = OptionsOf<typeof define>;

export const replayCommand = () => define().action(replayRecording);

function parseStepName(text: string): StepName {
  const [, segment, step] = /^(\d{1,10})\.(\d{1,10})$/.exec(text) ?? [];
  if (segment === undefined || step === undefined)
    throw new InvalidArgumentError('a step is SEGMENT.STEP, such as 17.204.');
  return { segment: integerParser(0)(segment), step: integerParser(0)(step) };
}

async function replayRecording(path: string | undefined, options: Options): Promise<void> {
  const { from, to } = options;
  if (from !== undefined && to !== undefined && compareSteps(from, to) > 0)
    throw usageError(`--to ${formatStepName(to)} comes before --from ${formatStepName(from)}`);

  const isNode = path === undefined || path.endsWith('.json') || existsSync(join(path, CONFIG_FILE));
  const files = listRecordingSegments(isNode ? readNodeConfig(path).dataDir : path, RECORDER_FOLDER);
  if ('refused' in files) throw recordingError(files);

  const run = new ReplayRun(options);
  for (const [index, file] of files.entries()) {
    const recording = readRecording(file);
    if ('refused' in recording) {
      // A running replica deletes its oldest segment and starts new ones.
      const isRunning = recording.refused === 'recording-missing' || index === files.length - 1;
      const canSkip = files.length > 1 && isRunning && recording.refused !== 'recording-version';
      if (!canSkip) throw recordingError(recording);
      await run.addRemark(`left out ${file}: ${printable(recording.problem)}`);
      continue;
    }
    if (!(await run.maybeReplaySegment(recording))) break;
  }

  await run.printSummary();
}

const recordingError = ({ refused, file, problem }: RecordingProblem): CommandError =>
  new CommandError({
    code: refused,
    sentence: `${file}: ${printable(problem)}`,
    remedy: recordingRemedies[refused],
  });

interface ReplayPosition {
  readonly view: number;
  readonly height: number;
}

type LocatedDifference = Difference & { readonly file: string; readonly software: string };

/** Replays all segments of one command, and prints the summary. */
class ReplayRun {
  readonly #options: Options;
  #segments = 0;
  #steps = 0;
  #missed = 0;
  #first: { readonly at: number; readonly position: ReplayPosition } | null = null;
  #last: { readonly name: StepName; readonly at: number } | null = null;
  #member = '';
  #explanation: Explanation | null = null;
  #state = '';
  #threw = '';
  readonly #refusals = new Map<string, number>();
  readonly #remarks: string[] = [];
  #difference: LocatedDifference | null = null;
  #damage: RecordingProblem | null = null;

  constructor(options: Options) {
    this.#options = options;
  }

  /** Returns false if the requested steps are done, or if a step differs from the recording. */
  async maybeReplaySegment(recording: Recording): Promise<boolean> {
    const { from, to } = this.#options;
    const { head, file } = recording;
    if (from !== undefined && head.number < from.segment) return true;
    if (to !== undefined && head.number > to.segment) return false;

    try {
      return await this.#replaySteps(recording);
    } catch (error) {
      if (error instanceof CommandError || error instanceof OutputError || error instanceof ReaderGone) throw error;
      // A state with the right fields may still hold invalid values.
      // replay/replay.ts handles errors in the core's steps.
      throw new CommandError({
        code: 'recording-malformed',
        sentence: `segment ${head.number} of ${file}: what it shows makes no sense: ${printable(String(error))}`,
        remedy: 'If it is as synod wrote it, that is a bug: SECURITY.md says where to send it.',
      });
    }
  }

  async #replaySteps(recording: Recording): Promise<boolean> {
    const { from, to } = this.#options;
    const { head, document, file, stop } = recording;
    const running = SegmentReplay.fromKeyframe(recording, recording.keyframe);
    if ('refused' in running) throw recordingError(running);

    const nameOf: NameOf = (replica) => printable(document.members[replica]?.name ?? `replica ${replica}`);
    this.#segments += 1;
    this.#member = nameOf(head.replica);
    const beginning = running.explanation;
    if (head.missed > 0 && this.#segments > 1) {
      this.#missed += head.missed;
      await this.addRemark(`segment ${head.number}: ${head.missed} steps before it are not recorded (${head.gap})`);
    }

    for (let next = running.replayNextStep(recording); next !== null; next = running.replayNextStep(recording)) {
      if ('refused' in next) throw recordingError(next);
      if ('problem' in next) {
        this.#difference = { ...next, file, software: head.software };
        return false;
      }
      if (to !== undefined && compareSteps(next.name, to) > 0) return false;

      this.#first ??= { at: next.now, position: beginning };
      this.#last = { name: next.name, at: next.now };
      this.#steps += 1;
      this.#threw = next.threw;
      for (const { code } of next.ready?.refusals ?? []) this.#refusals.set(code, (this.#refusals.get(code) ?? 0) + 1);

      const isWanted = from === undefined || compareSteps(next.name, from) >= 0;
      if (isWanted && this.#options.quiet !== true) await this.#printStep(next, running.explanation, nameOf);
      this.#explanation = running.explanation;
    }

    this.#explanation = running.explanation;
    if (this.#options.state === true) this.#state = running.stateDigestHex();
    if (stop.kind === 'damaged')
      this.#damage = { refused: 'recording-damaged', file, problem: `at byte ${stop.at}: ${stop.problem}` };
    if (stop.kind === 'damaged') return false;

    const after = `after step ${head.number}.${recording.steps.length}`;
    if (stop.kind === 'torn')
      await this.addRemark(
        `segment ${head.number} is torn ${after}: the process was killed, a write failed, or it is under way`,
      );
    if (stop.kind === 'cut' && this.#threw === '')
      await this.addRemark(`segment ${head.number} has no end ${after}: the process was killed, or still runs`);
    return true;
  }

  async addRemark(text: string): Promise<void> {
    this.#remarks.push(text);
    if (this.#options.json !== true && this.#options.quiet !== true) await writeLine(`-- ${text}`);
  }

  async #printStep(step: ReplayedStep, explanation: Explanation, nameOf: NameOf): Promise<void> {
    const { view, height, consensus } = explanation;
    const vocabulary = vocabularyOfExplanation(explanation);
    const { name, now, ready, threw } = step;
    const inputs = step.inputs.map((input) => describeInput(input, nameOf));
    const causes = ready === null ? [] : describeEffects(ready, nameOf, vocabulary);
    const wakeInMs = ready === null ? null : ready.wakeAt - now;

    if (this.#options.json === true) {
      const what = { step: formatStepName(name), at: formatIsoTime(now), view, height, inputs, causes, wakeInMs };
      return writeLine(toAsciiJson(threw === '' ? what : { ...what, threw }));
    }

    const inputText = inputs.length === 0 ? 'time passed' : joinDescriptions(inputs);
    const effectText = threw === '' ? joinDescriptions(causes) : `THROWS ${printable(threw)}`;
    const effect = effectText === '' ? '' : ` => ${effectText}`;
    const next = wakeInMs === null ? '' : ` (next in ${wakeInMs} ms)`;
    await writeLine(
      toPrintableAscii(
        `${formatStepName(name)} ${formatTimeOfDay(now)} ${vocabulary.period} ${consensus?.term ?? consensus?.promised ?? view} height ${height}: ${inputText}${effect}${next}`,
      ),
    );
  }

  /** Prints the summary. @throws CommandError if a step differs, or a file is damaged */
  async printSummary(): Promise<void> {
    const { from, json } = this.#options;
    const first = this.#first;
    const last = this.#last;
    const now = this.#explanation;
    const hasNoSteps =
      first === null || last === null || now === null || (from !== undefined && compareSteps(last.name, from) < 0);
    if (hasNoSteps && this.#difference === null && this.#damage === null)
      throw usageError(
        'no step to replay',
        'The recording is too short, or --from and --to name steps that are not in it.',
      );

    if (json === true) await writeLine(toAsciiJson({ summary: this.#summaryToJson() }));
    else await writeLine(this.#describeSummary());
    if (this.#damage !== null) throw recordingError(this.#damage);
    if (this.#difference !== null) throw this.#differenceError(this.#difference);
  }

  #differenceError({ name, problem, file, software }: LocatedDifference): CommandError {
    const where = name === null ? file : `step ${formatStepName(name)} of ${file}`;
    return new CommandError({
      code: 'replay-differs',
      sentence: `${where}: ${printable(problem)}`,
      remedy: `The same core on the same inputs must do the same. If this is version ${printable(software)} as it was then, it is a bug: SECURITY.md says where to send this file and these lines.`,
    });
  }

  #summaryToJson(): object {
    const last = this.#last;
    return {
      verdict: this.#difference === null ? 'identical' : 'differs',
      difference: this.#difference && {
        step: this.#difference.name && formatStepName(this.#difference.name),
        what: this.#difference.what,
        problem: this.#difference.problem,
      },
      member: this.#member,
      segments: this.#segments,
      steps: this.#steps,
      missed: this.#missed,
      first: this.#first && formatIsoTime(this.#first.at),
      last: last && formatIsoTime(last.at),
      lastStep: last && formatStepName(last.name),
      view: this.#firstAndLast('view'),
      height: this.#firstAndLast('height'),
      refusals: Object.fromEntries(this.#refusals),
      remarks: this.#remarks,
      threw: this.#threw === '' ? null : this.#threw,
      damaged: this.#damage?.problem ?? null,
      ...(this.#options.state === true ? { state: this.#explanation, digest: this.#state } : {}),
    };
  }

  #firstAndLast(what: keyof ReplayPosition): readonly [number, number] | null {
    if (this.#first === null || this.#explanation === null) return null;
    return [this.#first.position[what], this.#explanation[what]];
  }

  #describeSummary(): string[] {
    const first = this.#first;
    const last = this.#last;
    const lines: string[] = [];
    if (this.#options.state === true && this.#explanation !== null)
      lines.push(...toAsciiJson(this.#explanation, 2).split('\n'), `state ${this.#state}`);

    const plural = (count: number, thing: string) => `${count} ${thing}${count === 1 ? '' : 's'}`;
    const what = `${plural(this.#steps, 'step')} in ${plural(this.#segments, 'segment')} of ${this.#member}`;
    if (first === null || last === null) lines.push(what);
    else {
      const seconds = ((last.at - first.at) / 1000).toFixed(3);
      lines.push(`${what}: ${formatIsoTime(first.at)} to ${formatIsoTime(last.at)}, ${seconds} s`);
      const { period, numberOf } = vocabularyOfExplanation(this.#explanation!); // a replayed step has left one
      lines.push(
        toPrintableAscii(
          `${period} ${this.#firstAndLast('view')?.map(numberOf).join(' to ')}, height ${this.#firstAndLast('height')?.join(' to ')}`,
        ),
      );
    }

    const refused = [...this.#refusals].map(([code, count]) => `${code} ${count}`);
    lines.push(toPrintableAscii(`refused: ${refused.length === 0 ? 'nothing' : refused.join(', ')}`));
    if (this.#options.quiet === true) lines.push(...this.#remarks);
    if (this.#threw !== '') lines.push(`the core threw, as it did then: ${printable(this.#threw)}`);

    if (this.#difference !== null) lines.push('differs');
    else lines.push(this.#damage === null ? 'identical' : 'identical up to the damage');
    return lines;
  }
}

/** `Date` throws beyond this distance from 1970. */
const DATE_MS_MAX = 8.64e15;

/** The limit for one line of text. The JSON output is complete. */
const SHOWN_MAX = 12;

function joinDescriptions(descriptions: readonly Description[]): string {
  const shown = descriptions.slice(0, SHOWN_MAX).map(({ words }) => words);
  const more = descriptions.length - shown.length;
  return [...shown, ...(more > 0 ? [`and ${more} more`] : [])].join('; ');
}

/** Returns the time in ISO form. A recording is untrusted, so a number that no Date can hold is shown as it is. */
const formatIsoTime = (ms: number): string => (Math.abs(ms) <= DATE_MS_MAX ? new Date(ms).toISOString() : String(ms));

/** Local time of day, with milliseconds. */
function formatTimeOfDay(ms: number): string {
  const at = new Date(ms);
  const padTwoDigits = (part: number) => String(part).padStart(2, '0');
  return `${padTwoDigits(at.getHours())}:${padTwoDigits(at.getMinutes())}:${padTwoDigits(at.getSeconds())}.${String(at.getMilliseconds()).padStart(3, '0')}`;
}

// A recording is untrusted, so all output is limited to printable ASCII.

const toPrintableAscii = (line: string): string => line.replace(/[^\x20-\x7e]/g, '?');

const toAsciiJson = (value: unknown, indent = 0): string =>
  JSON.stringify(value, bytesToHexReplacer, indent).replace(
    /[^\x20-\x7e\n]/g,
    (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );

const bytesToHexReplacer = (_: string, value: unknown): unknown =>
  value instanceof Uint8Array ? toHex(value as Bytes) : value;
