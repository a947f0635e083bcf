// Keeps the README true: its version, its picture, and its examples, which run against real replicas.

import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { eventually } from '../support/eventually.ts';
import { projectFiles } from '../support/links.ts';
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
      .replace(/(?<=block )\d+/g, '\\d+')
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

t.test('the README is short, and its tree has every folder', async (t) => {
  t.ok(readme.split(/\s+/).length <= 1_500);
  const folders = new Set(projectFiles.flatMap((path) => /^\w+\//.exec(path) ?? []));
  t.strictSame(readme.match(/^\w+\/(?= )/gm)?.sort(), [...folders].sort());
});

t.test("the README's commands run as printed, and so do the demo's", async (t) => {
  const lines = /```console\n(.*?)\n```/s.exec(readme)![1]!.split('\n');
  const cwd = testdir(t);
  const demo = new Program(['demo', '--pace', '0ms', '--bundle', '100'], { cwd });
  try {
    await demo.printed('Ctrl-C ends it');
    const shell = (line: string) => synod(['-c', line], { executable: 'sh', cwd, env: { npm_config_offline: 'true' } });
    let output = '';
    for (const line of lines) {
      if (line.startsWith('$ ')) {
        const { code, stdout, stderr } = await shell(line.slice(2));
        t.equal(code, 0, `${line} ${stderr}`);
        output = stdout;
      } else t.match(output, patternOf(line));
    }

    // A machine may lack curl, so the test sends the request that the command describes.
    const [, url = '', type = '', body, file = '', verify = ''] =
      /curl -s (\S+) -H 'content-type: (.*)' -d '(.*)' \| tee (\S+)\n(.*)/.exec(demo.stdout)!;
    const response = await fetch(url, { method: 'POST', headers: { 'content-type': type }, body: body ?? '' });
    const text = await response.text();
    writeFileSync(join(cwd, file), text);

    t.match(await shell(verify), { code: 0, stdout: /^proved/ });

    writeFileSync(join(cwd, file), text.replace(btoa(body ?? ''), btoa('pay eve 5')));
    t.match(
      await synod(['verify', file, '--extract', 'changed.proof', '--network', 'data/demo'], { cwd }),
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
