// Tests the pool of threads that verify signatures: its verdicts, the end of its threads, and bundled programs.

import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { mock } from 'node:test';
import { build } from 'esbuild';
import t from 'tap';
import { native } from '../../crypto/native.ts';
import type { SignatureCheck, SignatureJob } from '../../crypto/provider.ts';
import { startSignatureJob, threads } from '../../crypto/signature-pool.ts';
import * as web from '../../crypto/signature-pool-web.ts';
import { modulePath, moduleUrl } from '../../daemon/process/project-files.ts';
import { eventually } from '../support/eventually.ts';
import { testdir } from '../support/testdir.ts';
import { filled, keyOf, text } from '../support/wire/fixtures.ts';

const key = keyOf(filled(1));
const empty = new Uint8Array(0);
const checks = Array.from({ length: 40 }, (_, position): SignatureCheck => {
  const message = text('x'.repeat(position));
  const signature = key.sign(message);
  if (position === 7) return [key.publicKey, text('another message'), signature];
  if (position === 8) return [key.publicKey, message, signature.subarray(1)];
  return position === 9 ? [empty, empty, empty] : [key.publicKey, message, signature];
});
const expected = checks.map((_, position) => position < 7 || position > 9);
const verdictsOf = (job: SignatureJob): boolean[] => checks.map((_, position) => job.isValid(position));

t.test('the threads end when the pool is idle', async (t) => {
  mock.timers.enable({ apis: ['setTimeout'] });
  t.teardown(() => mock.timers.reset());
  const job = startSignatureJob(checks, { threadsMax: 1 });
  const [thread] = threads;
  const exited = once(thread!, 'exit');
  thread!.ref();

  mock.timers.tick(5_000);
  await exited;
  t.equal(threads.size, 0);
  t.same(verdictsOf(job), expected);
});

t.test("a thread's verdicts are those of `verify`, also after a cancellation and in a browser", async (t) => {
  const first = startSignatureJob(checks, { threadsMax: 1 });
  first.cancel();
  t.same(verdictsOf(first), expected);

  const [thread] = threads;
  const posts = t.capture(thread!, 'postMessage', thread!.postMessage);
  const job = startSignatureJob(checks, { threadsMax: 1 });
  const cells: Int32Array = posts()[0]!.args[0].verdicts;
  await eventually('the thread has verified every signature', () => !cells.includes(0));
  const ownChecks = t.capture(native, 'verify', native.verify);
  t.same(verdictsOf(job), expected);
  t.equal(ownChecks().length, 0);

  t.same(verdictsOf(web.startSignatureJob(checks)), expected);
});

/** Returns a program that prints the number of threads, of valid signatures, and of the handles that keep it alive. */
const programThatImports = (pool: string): string => `
  import { startSignatureJob, threads } from ${JSON.stringify(pool)};
  const check = ${JSON.stringify(checks[1]!.map((part) => [...part]))}.map((part) => Uint8Array.from(part));
  const job = startSignatureJob(Array(40).fill(check), globalThis.poolOptions);
  const valid = Array.from({ length: 40 }, (_, position) => job.isValid(position)).filter(Boolean).length;
  const handles = process.getActiveResourcesInfo().filter((name) => /Timeout|Worker|MessagePort/.test(name));
  console.log(threads.size, valid, handles.length);`;

const runNode = (...args: string[]): string => execFileSync(process.execPath, args, { encoding: 'utf8' });

t.test('a thread does not keep the process alive', async (t) => {
  const program = programThatImports(moduleUrl('crypto/signature-pool.ts').href);
  const folder = testdir(t, { 'main.mjs': `globalThis.poolOptions = { threadsMax: 1 }; ${program}` });
  t.equal(runNode(join(folder, 'main.mjs')), '1 40 0\n');
});

t.test('a bundled program verifies without threads, and runs once', async (t) => {
  const folder = testdir(t, { 'main.mjs': programThatImports(modulePath('crypto/signature-pool.ts')) });
  for (const [format, extension] of [
    ['esm', 'mjs'],
    ['cjs', 'cjs'],
  ] as const) {
    const outfile = join(folder, `bundle.${extension}`);
    const entryPoints = [join(folder, 'main.mjs')];
    await build({ entryPoints, outfile, format, bundle: true, platform: 'node', logLevel: 'error' });
    t.equal(runNode(outfile), '0 40 0\n', format);
  }
});
