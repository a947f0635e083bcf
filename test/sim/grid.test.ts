// Corners of the honest grid. `npm run sim -- --grid` runs all cells, and `npm run sim -- --cell NAME` replays one.
// Suite: long, split, background.

import t from 'tap';
import { CELLS, nameOfCell, tryCell } from '../../lab/sim/search/grid.ts';
import { npmRunSim } from '../support/program.ts';
import { casesOf, runsIn } from '../support/suite.ts';

t.setTimeout(0);

const CORNERS = ['4,5,5,near,200,40', '4,100,5,far,64000,40', '7,5,5,one-far,64000,130', '16,5,5,near,64000,40'];

for (const name of casesOf(
  [...CORNERS, '16,5,5,far,2000,40', '4,100,5,one-far,64000,130', '16,5,5,near,200,40'],
  CORNERS,
))
  t.test(`the honest network ${name} serves its load, and changes only the view of its crash`, async (t) => {
    const { failure, lines } = tryCell(CELLS.find((cell) => nameOfCell(cell) === name)!); // a corner is a cell
    t.equal(failure, null, lines.join('; '));
  });

if (runsIn('release'))
  t.test('npm run sim -- --cell replays a cell', async (t) => {
    t.match(await npmRunSim(['--cell', '4,5,5,far,64000,40']), { code: 0, stdout: /after the crash: \d+ % served/ });
    t.match(await npmRunSim(['--cell', '3']), { code: 2, stdout: '', stderr: /--cell: .*\[usage\]/s });
  });

if (runsIn('release'))
  t.test('--param reaches the chain, and the window that size-a-host.md advises passes', async (t) => {
    const run = (param: string) => npmRunSim(['--cell', '4,100,5,far,64000,40', '--param', param]);
    t.match(await run('window=32'), { code: 0 });
    t.match(await run('window=1'), { code: 1, stdout: /replay: .* --param window=1/ });
    t.match(await run('window=65'), { code: 2, stderr: '--param window: ' });
  });
