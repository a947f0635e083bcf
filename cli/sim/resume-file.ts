// The file of `synod sim --resume`: a line of options, then a line for each finished seed. It is append-only, so earlier lines survive any
// interruption. A truncated last line is dropped.

import { appendFileSync, existsSync, readFileSync, statSync, truncateSync } from 'node:fs';
import { z } from 'zod';
import { protocols } from '../../protocol/base/modes.ts';
import type { RunOutcome } from '../../sim/run.ts';
import { Complaint } from '../shared/errors.ts';

/** A million seeds take about 400 MB. */
const FILE_BYTES_MAX = 512 << 20;

const headSchema = z.strictObject({
  synodSim: z.literal(1),
  protocol: z.enum(protocols),
  n: z.int().nullable(),
  /** Absent in files of older versions, which drew it from the seed. */
  f: z.int().nullable().default(null),
  ms: z.int(),
  realSignatures: z.boolean().nullable(),
  /** Likewise. */
  changes: z.boolean().nullable().default(null),
});
export type ResumeHead = z.output<typeof headSchema>;

const count = z.number().nonnegative();
const outcomeSchema = z.strictObject({
  seed: count,
  n: count,
  realSignatures: z.boolean(),
  failure: z.strictObject({ check: z.string(), message: z.string(), atMs: count, stack: z.string() }).nullable(),
  digest: z.string(),
  simulatedMs: count,
  recoveryMs: count,
  events: count,
  messages: count,
  blocks: count,
  acknowledged: count,
  /** Left out by an older version, which had none. */
  reads: count.default(0),
  viewChanges: count,
  crashes: count,
  readmissions: count,
  epochs: count,
  faults: count,
  knownFailures: count.default(0),
});

export class ResumeFile {
  readonly #path: string;
  /** By seed. */
  readonly done: ReadonlyMap<number, RunOutcome>;

  /** @throws Complaint if the file has other options, or is not a resume file */
  constructor(path: string, head: ResumeHead) {
    this.#path = path;
    const done = new Map<number, RunOutcome>();
    this.done = done;
    if (!existsSync(path) || statSync(path).size === 0) {
      appendFileSync(path, `${JSON.stringify(head)}\n`);
      return;
    }
    if (statSync(path).size > FILE_BYTES_MAX) throw complaint(path, 'it is larger than any such file');
    const text = readFileSync(path, 'utf8');
    const whole = text.slice(0, text.lastIndexOf('\n') + 1);
    const [first = '', ...lines] = whole.split('\n').slice(0, -1);
    const found = parsed(headSchema, first);
    if (found === undefined) throw complaint(path, 'its first line is not what `synod sim --resume` writes');
    for (const key of ['protocol', 'n', 'f', 'ms', 'realSignatures', 'changes'] as const)
      if (found[key] !== head[key])
        throw complaint(
          path,
          `it is of a run with ${key} ${String(found[key])}, and this one has ${String(head[key])}`,
        );
    for (const [index, line] of lines.entries()) {
      const outcome = parsed(outcomeSchema, line);
      if (outcome === undefined) throw complaint(path, `line ${index + 2} is not an outcome`);
      done.set(outcome.seed, outcome as RunOutcome); // the name of a check may be an older version's: it is only printed
    }
    if (whole.length < text.length) truncateSync(path, Buffer.byteLength(whole));
  }

  add(outcome: RunOutcome): void {
    appendFileSync(this.#path, `${JSON.stringify(outcome)}\n`);
  }
}

function parsed<T>(schema: z.ZodType<T>, line: string): T | undefined {
  try {
    const result = schema.safeParse(JSON.parse(line));
    return result.success ? result.data : undefined;
  } catch {
    return undefined;
  }
}

function complaint(path: string, problem: string): Complaint {
  return new Complaint({
    code: 'sim-resume-file',
    sentence: `--resume ${path}: ${problem}`,
    remedy: 'Give another file, or the same options as before.',
  });
}
