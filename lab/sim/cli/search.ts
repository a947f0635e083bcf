// `npm run sim -- --search` and `npm run sim -- --attack`: looks for Byzantine behaviour that breaks PBFT's bounds of
// progress, and replays one such attack.
//
// The search proposes attacks, worker processes simulate them, and the most harmful ones are varied further. Harm is
// measured as a share of the bound, so a value above 1 means that the bound is broken. A search depends on the timing
// of its workers, but each attack is deterministic, and is printed with the command that replays it.

import { readFile } from 'node:fs/promises';
import { availableParallelism } from 'node:os';
import { EXIT, usageError } from '../../../cli/shared/errors.ts';
import { note, writeLine } from '../../../cli/shared/output.ts';
import { moduleUrl } from '../../../daemon/own-files.ts';
import { type Attack, attackIn } from '../search/attack.ts';
import { AttackSearch } from '../search/search.ts';
import { type AttackResult, BOUNDS, type ProgressBound, tryAttack } from '../search/trial.ts';
import type { SimOptions } from './sim.ts';
import { askAll } from './workers.ts';

const PROGRESS_MS = 60_000;

const replayOf = (attack: Attack): string => `npm run sim -- --attack '${JSON.stringify(attack)}'`;

function sentenceOn(bound: ProgressBound, { harm }: AttackResult): string {
  const { share, sentence } = harm[bound];
  return `${share > 1 ? 'BROKEN' : 'held  '}  ${bound} ${share.toFixed(2)}: ${sentence}`;
}

const lineOn = (bound: ProgressBound, outcome: AttackResult): string =>
  `${sentenceOn(bound, outcome)}\n        ${replayOf(outcome.attack)}`;

/** Searches for `seconds`, and prints the worst attack on each bound. Returns the exit code. */
export async function runSearch(seconds: number, { seed, jobs, json }: SimOptions): Promise<number> {
  const usedSeed = seed ?? Math.floor(Math.random() * 2 ** 32);
  const search = new AttackSearch(usedSeed);
  const began = performance.now();
  let shownAt = began;
  function* attacks() {
    do yield search.next();
    while (performance.now() - began < 1_000 * seconds);
  }
  note(`searching for ${seconds} s, from seed ${usedSeed}`);
  await askAll(moduleUrl('lab/sim/cli/worker.ts'), attacks(), {
    jobs: jobs ?? availableParallelism(),
    nameOf: replayOf,
    done: (answer) => {
      const outcome = answer as AttackResult; // the worker answers an attack with its outcome
      // A long search may be stopped before its report. A milder attack may show another bug, so each is printed.
      for (const bound of BOUNDS) if (outcome.harm[bound].share > 1) note(lineOn(bound, outcome));
      search.add(outcome);
      if (performance.now() - shownAt < PROGRESS_MS) return;
      shownAt = performance.now();
      const harms = BOUNDS.map((bound) => `${bound} ${search.worst(bound)?.harm[bound].share.toFixed(2)}`);
      note(
        `${search.trials} attacks in ${Math.round((shownAt - began) / 1_000)} s; of the bounds: ${harms.join(', ')}`,
      );
    },
  });
  const worst = BOUNDS.map((bound) => ({ bound, ...search.worst(bound)! })); // at least one attack was tried
  const lines = worst.map((outcome) => lineOn(outcome.bound, outcome));
  const report = { seed: usedSeed, attacks: search.trials, worst };
  await writeLine(json ? JSON.stringify(report) : [`${search.trials} attacks. The worst:`, ...lines].join('\n'));
  return worst.some(({ bound, harm }) => harm[bound].share > 1) ? EXIT.failure : EXIT.ok;
}

/** Replays the attack in `script`, which is JSON or the name of a file. Returns the exit code. */
export async function runAttack(script: string, { json }: SimOptions): Promise<number> {
  const text = script.startsWith('{') ? Promise.resolve(script) : readFile(script, 'utf8');
  const attack = await text.then(JSON.parse).then(attackIn, (error: Error) => error.message);
  if (typeof attack === 'string') throw usageError(`--attack: ${attack}`, 'Give a script that --search has printed.');
  const outcome = tryAttack(attack);
  const isBroken = BOUNDS.some((bound) => outcome.harm[bound].share > 1);
  const lines = [...BOUNDS.map((bound) => sentenceOn(bound, outcome)), ...(isBroken ? outcome.uplinks : [])];
  await writeLine(json ? JSON.stringify(outcome) : lines.join('\n'));
  return isBroken ? EXIT.failure : EXIT.ok;
}
