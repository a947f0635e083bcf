// A run of `npm run sim` that is killed has already printed its failures, each with the command that replays it.
// Suite: release.

import t from 'tap';
import { modulePath, moduleUrl } from '../../daemon/process/project-files.ts';
import { Program } from '../support/program.ts';

t.setTimeout(0);

const MODES = [
  [
    '--seeds 1..100000 --ms 1000 --n 4',
    /^seed 1 fails [a-z-]+: .*\n +replay: npm run sim -- --seed 1 --ms 1000 --n 4$/m,
  ],
  ['--search 600000 --seed 15', /^BROKEN .*\n +npm run sim -- --attack '\{.*\}'$/m],
  ['--grid', /^cell (\S+): .*\n +replay: npm run sim -- --cell \1$/m],
] as const;

for (const [flags, failure] of MODES)
  t.test(`npm run sim -- ${flags} prints a failure before its report`, async (t) => {
    const sim = new Program([...flags.split(' '), '--jobs', '1'], {
      main: modulePath('lab/sim/cli/sim.ts'),
      env: { NODE_OPTIONS: `--import=${moduleUrl('test/support/planted/lost-bundles.ts')}` },
    });
    await sim.printed(failure);

    const { stdout, stderr } = await sim.end();
    t.match(stderr, failure);
    t.equal(stdout, '', 'the run had not reached its report');
  });
