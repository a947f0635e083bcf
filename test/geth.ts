// `npm run test:geth -- PROGRAM`: runs the tests of what the EVM driver needs of geth against another geth, such as a
// release with a security fix. If they pass, that geth builds the same blocks from the tests' input as the tested one.

import { spawnSync } from 'node:child_process';
import { resolve } from 'node:path';
import { modulePath } from '../daemon/process/project-files.ts';

const USAGE = 'Usage: npm run test:geth -- PROGRAM\n\nTests whether the geth at this path can serve the EVM driver.';
const FUZZED = 5_000;

const [given, ...others] = process.argv.slice(2);
// npm runs a script in the project's folder.
const program = given?.includes('/') ? resolve(process.env.INIT_CWD ?? '.', given) : given;
const { stdout } = spawnSync(program || 'false', ['version'], { encoding: 'utf8' });
const version = /^Version: (\S+)/m.exec(stdout ?? '')?.[1];
if (given === '--help') {
  console.log(USAGE);
} else if (version === undefined || others.length > 0) {
  console.error(`"${[given, ...others].join(' ')}" is no geth that runs. [usage]\n${USAGE}`);
  process.exitCode = 2;
} else {
  const env = { SYNOD_FUZZ: `${FUZZED}`, SYNOD_SEED: `${Date.now() % 1e9}`, ...process.env, SYNOD_GETH: program };
  const { status } = spawnSync(process.execPath, [modulePath('test/e2e/drivers/geth.test.ts')], {
    env,
    stdio: 'inherit',
  });
  console.log(
    status === 0
      ? `PASS  geth ${version} can serve; start it with the driver's option --any-version, on one member first`
      : `FAIL  do not use geth ${version}; the lines with "not ok" say why`,
  );
  process.exitCode = status === 0 ? 0 : 1;
}
