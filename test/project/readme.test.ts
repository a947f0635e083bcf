// Keeps the README true: its version, its picture, and its examples, which run against real replicas.

import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import t from 'tap';
import { projectPath } from '../../daemon/own-files.ts';
import { eventually } from '../support/eventually.ts';
import { npmRunSim, Program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const read = (path: string) => readFileSync(projectPath(path), 'utf8');
const readme = read('README.md');

/** Returns a pattern for a line of output in the README. "…" stands for any text, and a number for any number. */
const patternOf = (line: string) =>
  new RegExp(
    line
      .replace(/[.*+?^${}()|[\]\\]/g, '\\$&')
      .replace(/(?<="height":|block |view )\d+/g, '\\d+')
      .replaceAll('…', '.*'),
  );

t.test('the README names the version of the package', async (t) => {
  t.match(readme, `Version ${JSON.parse(read('package.json')).version}:`);
});

t.test('the simulator draws the moving picture of the README', async (t) => {
  const script = /--svg --script '(.*)'/.exec(read('docs/learn/playground.md'))![1]!;
  const { stdout } = await npmRunSim(['--svg', '--script', script]);
  t.match(readme, '(docs/liar.svg)');
  t.equal(read('docs/liar.svg'), stdout, 'docs/learn/playground.md has the command that redraws it');
  for (const part of ['<animateMotion', 'node-0 lies', '✓ paid']) t.match(stdout, part);
});

t.test("the demo prints the README's two commands, and they give the README's answers", async (t) => {
  const [, submit = '', answer = '', verify = '', ...proved] =
    /```console\n\$ (.*)\n(.*)\n\$ (.*)\n(.*)\n(.*)\n(.*)\n```/.exec(readme)!;
  const cwd = testdir(t);
  const demo = new Program(['demo', '--pace', '0ms', '--bundle', '100'], { cwd });
  try {
    await demo.printed('Ctrl-C ends it');
    const url = /Its console is at (\S+)\//.exec(demo.stdout)![1]!;
    const folder = /--network (\S+)/.exec(demo.stdout)![1]!;
    t.match(demo.stdout, submit.replace(/http:\/\/[\d.:]+/, url));
    t.match(demo.stdout, verify.replace(/\S+$/, folder));

    // A machine may lack curl, so the test sends the request that the command describes.
    const [, path, type = '', body, file = ''] = /:\d+(\S+) -H 'content-type: (.*)' -d '(.*)' \| tee (\S+)/.exec(
      submit,
    )!;
    const response = await fetch(url + path, { method: 'POST', headers: { 'content-type': type }, body: body ?? '' });
    const text = await response.text();
    t.match(text, patternOf(answer));
    writeFileSync(join(cwd, file), text);

    const { stdout } = await synod([...verify.split(' ').slice(2, -1), folder], { cwd });
    for (const line of proved) t.match(stdout, patternOf(line));

    writeFileSync(join(cwd, file), text.replace(btoa(body ?? ''), btoa('pay eve 5')));
    t.match(
      await synod(['verify', file, '--extract', 'changed.proof', '--network', folder], { cwd }),
      { code: 3, stderr: /receipt-range/ },
      'a changed answer proves nothing',
    );
  } finally {
    await demo.end('SIGINT');
  }
});

t.test('the ten lines get a receipt', async (t) => {
  const example = /```ts\n(.*?)\n```/s.exec(readme)![1]!;
  const file = 'typescript' in process.features && process.features.typescript ? 'hello.ts' : 'hello.mjs';
  // The directory is inside the package, so 'synod' resolves as it does beside the README.
  const cwd = testdir(t, { [file]: example });
  const dev = new Program(/npx synod (dev .*)/.exec(readme)![1]!.split(' '), { cwd });
  try {
    await eventually('the network is healthy', async () => {
      if (!dev.isRunning) throw new Error('synod dev has ended');
      return (await synod(['why', '--network', 'net'], { cwd })).code === 0;
    });
    const { stdout } = await promisify(execFile)(process.execPath, [file], { cwd, timeout: 120_000 });
    t.match(stdout, /^ordered in block \d+\n$/);
  } finally {
    await dev.end('SIGINT');
  }
});
