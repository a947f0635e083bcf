// `npm run sim -- --grid` and `npm run sim -- --cell`: runs the honest grid (lab/sim/search/grid.ts), or one of its
// cells.
//
// The cells run in a random order, so a run with a time limit takes a random part of the grid.

import { randomInt } from 'node:crypto';
import { availableParallelism } from 'node:os';
import { parseParameters } from '../../../cli/genesis/init.ts';
import { EXIT, usageError } from '../../../cli/shared/errors.ts';
import { printNotice, writeLine } from '../../../cli/shared/output.ts';
import { moduleUrl } from '../../../daemon/process/project-files.ts';
import { parameterDefaults, parameterProblem } from '../../../protocol/chain/genesis.ts';
import { Random } from '../random.ts';
import { CELLS, type CellResult, type GridCell, nameOfCell } from '../search/grid.ts';
import type { SimOptions } from './options.ts';
import { askAll } from './workers.ts';

function replayOf(cell: GridCell): string {
  const params = Object.entries(cell.parameters ?? {}).map(([name, value]) => ` --param ${name}=${value}`);
  return `npm run sim -- --cell ${nameOfCell(cell)}${params.join('')}`;
}

/** Returns the exit code. */
export async function runGrid(options: SimOptions): Promise<number> {
  const { grid, cell: name, param = [], jobs = availableParallelism(), json } = options;
  const parameters = parseParameters(param);
  const invalid = parameterProblem({ ...parameterDefaults, ...parameters }, 'pbft');
  if (invalid !== null)
    throw usageError(`--param ${invalid.field}: ${invalid.problem}`, 'docs/reference/wire.md lists the parameters.');

  const named = CELLS.filter((cell) => name === undefined || name === nameOfCell(cell));
  const chosen = named.map((cell) => ({ ...cell, parameters }));
  if (chosen.length === 0)
    throw usageError(`--cell: the grid has no cell ${name}`, 'Give a name that --grid has printed.');
  const end = typeof grid === 'number' ? performance.now() + 1_000 * grid : Number.POSITIVE_INFINITY;
  function* cells() {
    for (const cell of new Random(randomInt(2 ** 32)).shuffled(chosen)) if (performance.now() < end) yield cell;
  }
  const results: (CellResult & { readonly cell: GridCell })[] = [];
  await askAll(moduleUrl('lab/sim/cli/worker.ts'), cells(), {
    jobs: Math.min(jobs, chosen.length),
    nameOf: replayOf,
    done: (answer, cell) => {
      const result = answer as CellResult; // the worker answers a cell with its result
      results.push({ cell, ...result });
      if (name !== undefined) return;

      // A long run may be stopped before its report, so a failure is printed at once.
      printNotice(`cell ${nameOfCell(cell)}: ${result.failure ?? 'passes'}`);
      if (result.failure !== null) printNotice(`      replay: ${replayOf(cell)}`);
    },
  });
  const failed = results.filter(({ failure }) => failure !== null);
  const details = (name === undefined ? failed : results).flatMap(({ cell, failure, lines }) => [
    failure === null ? 'PASS' : `FAIL  ${failure}`,
    ...[...lines, `replay: ${replayOf(cell)}`].map((line) => `      ${line}`),
  ]);
  const total = `${results.length} of the ${CELLS.length} cells ran, and ${failed.length} failed`;
  await writeLine(json ? JSON.stringify(results) : [...details, total]);
  return failed.length === 0 ? EXIT.ok : EXIT.failure;
}
