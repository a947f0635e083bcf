// Keeps the README true: its version, its picture, and the layout and the program on the pages that it links.
// readme-commands.test.ts runs its commands.

import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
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
const quickStart = read('docs/manual/first-network.md');

t.test('the README names the version of the package', async (t) => {
  t.match(readme, `Version ${JSON.parse(read('package.json')).version}:`);
});

t.test('the simulator draws the moving picture of the README', async (t) => {
  const script = /--svg --script '(.*)'/.exec(read('docs/protocols/playground.md'))![1]!;
  const { stdout } = await npmRunSim(['--svg', '--script', script]);
  t.match(readme, '(docs/liar.svg)');
  t.equal(read('docs/liar.svg'), stdout, 'docs/protocols/playground.md has the command that redraws it');
  for (const part of ['<animateMotion', 'node-0 lies', '✓ paid']) t.match(stdout, part);
});

t.test("the architecture's tree has every folder", async (t) => {
  const folders = new Set(projectFiles.flatMap((path) => /^\w+\//.exec(path) ?? []));
  t.strictSame(
    read('docs/explain/architecture.md')
      .match(/^\w+\/(?= )/gm)
      ?.sort(),
    [...folders].sort(),
  );
});

t.test('the ten lines get a receipt', async (t) => {
  const example = /```ts\n(.*?)\n```/s.exec(quickStart)![1]!;
  const file = 'typescript' in process.features && process.features.typescript ? 'hello.ts' : 'hello.mjs';
  // The directory is inside the package, so 'synod' resolves as it does in a clone.
  const cwd = testdir(t, { [file]: example });
  const dev = new Program(/npx synod (dev .*)/.exec(quickStart)![1]!.split(' '), { cwd });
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
