// Keeps the README true: its version, its picture, and its example, which runs unchanged against real replicas.

import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import t from 'tap';
import { projectPath } from '../../daemon/own-files.ts';
import { Program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const read = (path: string) => readFileSync(projectPath(path), 'utf8');
const readme = read('README.md');

/** Returns the arguments with which the README calls this command. */
const argumentsOf = (command: string) => new RegExp(`main\\.js (${command} .*)`).exec(readme)![1]!.split(' ');

t.test('the README names the version of the package', async (t) => {
  t.match(readme, `Version ${JSON.parse(read('package.json')).version}:`);
});

t.test('the simulator draws the moving picture of the README', async (t) => {
  const script = /--svg --script '(.*)'/.exec(read('docs/learn/playground.md'))![1]!;
  const { stdout } = await synod(['sim', '--svg', '--script', script]);
  t.match(readme, '(docs/liar.svg)');
  t.equal(read('docs/liar.svg'), stdout, 'docs/learn/playground.md has the command that redraws it');
  for (const part of ['<animateMotion', 'node-0 lies', '✓ paid']) t.match(stdout, part);
});

t.test('the simulator draws the picture of a failover', async (t) => {
  const { stdout } = await synod(['sim', '--svg']);
  t.equal(read('docs/failover.svg'), stdout, 'to redraw it: synod sim --svg > docs/failover.svg');
  t.equal(
    [...stdout.matchAll(/class="kind">([^<]+)/g)].map(([, kind]) => kind).join(' '),
    'pre-prepare prepare commit decided crash view-change pre-prepare new-view prepare commit decided',
  );
  t.equal(stdout.match(/<circle/g)?.length, 4 + 3, 'four replicas decide, then three');
});

t.test('the ten lines get a receipt that verifies offline', async (t) => {
  const example = /```ts\n(.*?)\n```/s.exec(readme)![1]!;
  t.equal(example.split('\n').length, 10);
  const file = 'typescript' in process.features && process.features.typescript ? 'hello.ts' : 'hello.mjs';
  // The directory is inside the package, so 'synod' resolves as it does beside the README.
  const cwd = testdir(t, { [file]: example });
  const dev = new Program(argumentsOf('dev'), { cwd });
  try {
    const isHealthy = async () => (await synod(['why', '--network', 'net'], { cwd })).code === 0;
    for (const last = Date.now() + 120_000; !(await isHealthy()); )
      if (dev.child.exitCode !== null || Date.now() > last) throw new Error(`no healthy network: ${dev.stderr}`);
    await promisify(execFile)(process.execPath, [file], { cwd, timeout: 120_000 });
  } finally {
    dev.child.kill('SIGINT');
    await dev.ended;
  }
  t.match(await synod(argumentsOf('verify'), { cwd }), { code: 0, stdout: /^proved: this transaction of 9 bytes/ });
});
