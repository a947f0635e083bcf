// Kills a command with SIGKILL at one step of its work on files. Load this file with `--import`, and give the number of
// the step, from 1, in KILL_AT_STEP.
//
// A step is the moment after a file has got its name or a copy, or before a file is removed. The log's own files do not
// count, because the tests of storage/ kill at those.

import { promises } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';

let stepsLeft = Number(process.env.KILL_AT_STEP);

function takeStep(path: unknown): void {
  if (!String(path).includes('/data/log') && --stepsLeft === 0) process.kill(process.pid, 'SIGKILL');
}

const { rm } = promises;
promises.rm = (path, options) => {
  takeStep(path);
  return rm(path, options);
};
for (const name of ['rename', 'link', 'copyFile'] as const) {
  const call = promises[name];
  promises[name] = (from, to) => call(from, to).then(() => takeStep(to));
}
syncBuiltinESMExports();
