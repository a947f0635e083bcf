// `npm run sim -- --search` and `npm run sim -- --attack`: looks for Byzantine behaviour that breaks PBFT's safety or
// its bounds of progress, and replays one such attack.
//
// The search proposes attacks, worker processes simulate them, and the most harmful ones are varied further. Harm is
// measured as a share of the bound, so a value above 1 means that the bound is broken. A search depends on the timing
// of its workers, but each attack is deterministic, and is printed with the command that replays it.

import { availableParallelism } from 'node:os';
import { EXIT, usageError } from '../../../cli/shared/errors.ts';
import { parseJsonText, readTextFile } from '../../../cli/shared/input-files.ts';
import { commandLine, printNotice, writeLine } from '../../../cli/shared/output.ts';
import { moduleUrl } from '../../../daemon/process/project-files.ts';
import { attackIn } from '../search/attack.ts';
import { playTask, type SafetyResult, type SearchTask } from '../search/safety.ts';
import { AttackSearch } from '../search/search.ts';
import { type AttackResult, BOUNDS, type ProgressBound } from '../search/trial.ts';
import type { SimOptions } from './options.ts';
import { replayOf as replayOfRun } from './run.ts';
import { askAll } from './workers.ts';

const PROGRESS_MS = 60_000;
const SCRIPT_BYTES_MAX = 16 << 20;

const replayOf = (attack: SearchTask): string =>
  'run' in attack ? replayOfRun(attack.run) : commandLine`npm run sim -- --attack ${JSON.stringify(attack)}`;

function sentenceOn(bound: ProgressBound, { harm }: AttackResult): string {
  const { share, sentence } = harm[bound];
  return `${share > 1 ? 'BROKEN' : 'held  '}  ${bound} ${share.toFixed(2)}: ${sentence}`;
}

const linesOn = (bound: ProgressBound, outcome: AttackResult): string[] => [
  sentenceOn(bound, outcome),
  `        ${replayOf(outcome.attack)}`,
];

const sentenceOnSafety = ({ failure }: SafetyResult): string =>
  failure === null ? 'held    safety: no check has failed' : `BROKEN  ${failure.check}: ${failure.message}`;

/**
 * Returns a failure's sentence without its numbers and hashes.
 * One check can fail for several bugs, and the most frequent one must not hide the others.
 */
export const kindOf = (outcome: SafetyResult): string =>
  sentenceOnSafety(outcome).replace(/\b[0-9a-f]*\d[0-9a-f]*\b/g, '#');

const linesOnSafety = (outcome: SafetyResult): string[] => [
  sentenceOnSafety(outcome),
  `        ${replayOf(outcome.attack)}`,
];

/**
 * Searches for `seconds`, and prints the worst attack on each bound, and the first attack with each kind of failure.
 * Returns the exit code.
 */
export async function runSearch(seconds: number, { seed, jobs, json }: SimOptions): Promise<number> {
  const usedSeed = seed ?? Math.floor(Math.random() * 2 ** 32);
  const search = new AttackSearch(usedSeed);
  const began = performance.now();
  let shownAt = began;
  const played = { ambushes: 0, upheavals: 0, runs: 0 };
  const unsafe: SafetyResult[] = [];
  const hasTime = () => performance.now() - began < 1_000 * seconds;
  function* attacks() {
    // Even the shortest search plays one attack.
    for (let hasAttacked = false; !hasAttacked || hasTime();) {
      const task = search.nextTask();
      hasAttacked ||= 'lies' in task;
      yield task;
    }
  }
  printNotice(`searching for ${seconds} s, from seed ${usedSeed}`);
  await askAll(moduleUrl('lab/sim/cli/worker.ts'), attacks(), {
    jobs: jobs ?? availableParallelism(),
    nameOf: replayOf,
    done: (answer) => {
      const outcome = answer as AttackResult | SafetyResult; // the worker answers a task with its outcome
      if ('failure' in outcome) {
        if ('ambush' in outcome.attack) played.ambushes += 1;
        if ('upheaval' in outcome.attack) played.upheavals += 1;
        if ('run' in outcome.attack) played.runs += 1;
        if (outcome.failure === null || unsafe.some((earlier) => kindOf(earlier) === kindOf(outcome))) return;
        unsafe.push(outcome);
        return printNotice(linesOnSafety(outcome));
      }

      // A long search may be stopped before its report. A milder attack may show another bug, so each is printed.
      for (const bound of BOUNDS) if (outcome.harm[bound].share > 1) printNotice(linesOn(bound, outcome));
      search.add(outcome);
      if (performance.now() - shownAt < PROGRESS_MS) return;
      shownAt = performance.now();
      const harms = BOUNDS.map((bound) => `${bound} ${search.worst(bound)?.harm[bound].share.toFixed(2)}`);
      printNotice(
        `${search.trials} attacks in ${Math.round((shownAt - began) / 1_000)} s; of the bounds: ${harms.join(', ')}`,
      );
    },
  });
  // An attack that fails a check has no harm.
  const worst = search.trials === 0 ? [] : BOUNDS.map((bound) => ({ bound, ...search.worst(bound)! }));
  const lines = [...worst.map((outcome) => linesOn(outcome.bound, outcome)), ...unsafe.map(linesOnSafety)];
  const { ambushes, upheavals, runs } = played;
  const heading = `${search.trials} attacks, ${ambushes} ambushes, ${upheavals} upheavals and ${runs} seeds. The worst:`;
  const report = { seed: usedSeed, attacks: search.trials, ...played, worst, unsafe };
  await writeLine(json ? JSON.stringify(report) : [heading, ...lines.flat()]);
  return unsafe.length > 0 || worst.some(({ bound, harm }) => harm[bound].share > 1) ? EXIT.failure : EXIT.ok;
}

const readScript = async (script: string): Promise<unknown> =>
  script.startsWith('{')
    ? parseJsonText(script, 'the script')
    : parseJsonText(readTextFile(script, SCRIPT_BYTES_MAX), script);

/** Replays the attack in `script`, which is JSON or the name of a file. Returns the exit code. */
export async function runAttack(script: string, { json, trace }: SimOptions): Promise<number> {
  if (trace === true && json === true) throw usageError('--trace and --json exclude each other');
  const attack = await readScript(script).then(attackIn, (error: Error) => error.message);
  if (typeof attack === 'string') throw usageError(`--attack: ${attack}`, 'Give a script that --search has printed.');
  const outcome = playTask(attack, trace ? { onLine: (line) => void process.stdout.write(`${line}\n`) } : {});
  if ('failure' in outcome) {
    await writeLine(json ? JSON.stringify(outcome) : sentenceOnSafety(outcome));
    return outcome.failure === null ? EXIT.ok : EXIT.failure;
  }

  const isBroken = BOUNDS.some((bound) => outcome.harm[bound].share > 1);
  const lines = [...BOUNDS.map((bound) => sentenceOn(bound, outcome)), ...(isBroken ? outcome.uplinks : [])];
  await writeLine(json ? JSON.stringify(outcome) : lines);
  return isBroken ? EXIT.failure : EXIT.ok;
}
