// `npm run drill`: runs seeds of e2e/drill side by side. A drill often waits, for a timeout or an alert, and the other
// seeds use that time. All seeds share one build of the release, and the code that V8 has compiled.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import { availableParallelism, tmpdir } from 'node:os';
import { join } from 'node:path';
import { NO_DEBUGGER } from '../daemon/process/debugger.ts';
import { modulePath } from '../daemon/process/project-files.ts';
import { whyNoHosts } from './support/drill/machines.ts';
import { buildRelease, whyNoRelease } from './support/drill/releases.ts';
import { whyNoServices } from './support/drill/services.ts';

const USAGE = `Usage: npm run drill -- FIRST[..LAST] [JOBS]

Runs these seeds of the drill, JOBS of them at a time (default: one for each processor).`;

function refuse(reason: string): never {
  console.error(reason);
  process.exit(2);
}

const [, first, last = first, jobs = availableParallelism()] =
  /^(\d+)(?:\.\.(\d+))?(?: ([1-9]\d*))?$/.exec(process.argv.slice(2).join(' ')) ?? [];
const count = Number(last) - Number(first) + 1;
if (!(count > 0)) refuse(USAGE);
const obstacle = whyNoHosts() || whyNoRelease() || whyNoServices();
if (obstacle) refuse(`The drill cannot run here: ${obstacle}. See test/README.md.`);

const folder = mkdtempSync(join(tmpdir(), 'synod-drills-'));
const shared = join(folder, 'shared');
const env = { ...process.env, SYNOD_DRILL_RELEASE: buildRelease(shared), SYNOD_DRILL_CACHE: join(shared, 'compiled') };
const secondsSince = (ms: number) => Math.round((performance.now() - ms) / 1000);
const failed: number[] = [];

async function drill(seed: number): Promise<void> {
  const began = performance.now();
  const log = join(folder, `${seed}.log`);
  const output = openSync(log, 'w');
  const child = spawn(process.execPath, [NO_DEBUGGER, modulePath('test/e2e/drill.test.ts')], {
    env: { ...env, SYNOD_DRILL_SEED: `${seed}` },
    stdio: ['ignore', output, output],
  });
  closeSync(output);
  const [code] = await once(child, 'exit');
  const text = readFileSync(log, 'utf8');
  const title = /^# Subtest: (seed .*)/m.exec(text)?.[1] ?? `seed ${seed}`;
  const summary = /witness: (\d+ calls.*)/.exec(text)?.[1] ?? 'no calls';
  console.log(`${code === 0 ? 'ok  ' : 'FAIL'}  ${title}; ${secondsSince(began)} s; ${summary}`);
  if (code === 0) return;
  failed.push(seed);
  for (const line of text.match(/^ *not ok .*/gm) ?? []) console.log(`      ${line.trim()}`);
}

console.log(`Each seed's commands and their output are in ${folder}`);
let next = Number(first);
const work = async () => {
  while (next <= Number(last)) await drill(next++);
};
await Promise.all(Array.from({ length: Number(jobs) }, work));
rmSync(shared, { recursive: true, force: true });
const failures = failed.length === 0 ? 'none' : failed.join(', ');
console.log(`${failed.length === 0 ? 'PASS' : 'FAIL'}  ${count} seeds in ${secondsSince(0)} s; failed: ${failures}`);
process.exitCode = failed.length === 0 ? 0 : 1;
