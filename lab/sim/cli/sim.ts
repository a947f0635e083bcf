// `npm run sim`: the command line of the deterministic simulator (docs/explain/simulator.md). This is the main file
// of its folder.
//
// Bugs of consensus need rare orders of crashes, delays and lies, which real processes almost never produce and cannot
// repeat. The simulator runs the real protocol code in virtual time, and draws every choice from a seed. This file
// rejects combinations of options (options.ts) that make no sense, and selects a mode:
//   seeds (the default)   Run each seed and check safety and progress (run.ts). `--record` adds record.ts.
//   --script              Run one scenario of the playground (run.ts). `--svg` draws it (film.ts).
//   --search              Look for attacks that break safety, or slow honest users most (search.ts).
//   --attack              Replay one attack that a search has printed (search.ts).
//   --grid, --cell        Load honest networks of many shapes, or one of them (grid.ts).
// workers.ts spreads the work over several processes.
//
// Example: `npm run sim -- --seeds 1..1000` reports that seed 63 fails, and that its faults 2, 5 and 9 are enough. `npm
// run sim -- --seed 63 --faults 2,5,9 --trace` then prints every event of that smaller run, the same on every machine.

import { runCommand } from '../../../cli/program.ts';
import { usageError } from '../../../cli/shared/errors.ts';
import { isByzantine, membersMin, quorumsAmong } from '../../../protocol/base/modes.ts';
import { runGrid } from './grid.ts';
import { defineSimCommand, type SimOptions } from './options.ts';
import { runScript, runSim } from './run.ts';
import { runAttack, runSearch } from './search.ts';

async function sim(options: SimOptions): Promise<void> {
  const runsGrid = options.grid !== undefined || options.cell !== undefined;
  if (options.param !== undefined && !runsGrid) throw usageError('--param needs --grid or --cell');

  if (options.script !== undefined) {
    process.exitCode = await runScript(options.script, options);
    return;
  }
  if (options.search !== undefined || options.attack !== undefined) {
    const { search, attack = '' } = options;
    process.exitCode = await (search === undefined ? runAttack(attack, options) : runSearch(search, options));
    return;
  }
  if (runsGrid) {
    process.exitCode = await runGrid(options);
    return;
  }
  if (options.n !== undefined && options.n < membersMin(options.protocol))
    throw usageError(`--n ${options.n}: ${options.protocol} needs at least ${membersMin(options.protocol)} replicas`);
  if (options.svg === true)
    throw usageError('--svg needs --script', 'Give a link from `npm run playground` as --script.');
  if (options.seed !== undefined && options.seeds !== undefined)
    throw usageError('--seed and --seeds exclude each other');
  for (const [flag, value] of [
    ['--trace', options.trace],
    ['--faults', options.faults],
    ['--record', options.record],
  ] as const)
    if (value !== undefined && options.seed === undefined) throw usageError(`${flag} is for one seed: give --seed`);
  if (options.trace === true && options.json === true) throw usageError('--trace and --json exclude each other');
  const { n = membersMin(options.protocol), f: wanted = 0 } = options;
  const { f: tolerated } = quorumsAmong(options.protocol, n);
  const least = (isByzantine(options.protocol) ? 3 : 2) * wanted + 1;
  if (wanted > tolerated)
    throw usageError(`--f ${wanted}: ${n} replicas tolerate ${tolerated}; give --n ${least} or more`);
  process.exitCode = await runSim(options);
}

process.exitCode = await runCommand(defineSimCommand().action(sim));
