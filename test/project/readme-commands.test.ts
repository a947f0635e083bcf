// Runs the commands that the README and the demo print, against the demo's network.
// Suite: long, every Node.

import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import t from 'tap';
import { findReadmeBasePort, README_HTTP_PORT } from '../../cli/dev/demo/stage.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import { Program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const readme = readFileSync(projectPath('README.md'), 'utf8');

/** Returns a pattern for a line of output in the README. "…" stands for any text. */
const patternOf = (line: string) => new RegExp(line.replace(/[.*+?^${}()|[\]\\]/g, '\\$&').replaceAll('…', '.*'));

t.test("the README's commands run as printed, and the demo prints the same", async (t) => {
  const lines = [...readme.matchAll(/```console\n(.*?)\n```/gs)].flatMap(([, block]) => block!.split('\n'));
  const cwd = testdir(t);
  const demo = new Program(['demo', '--pace', '0ms', '--bundle', '100'], { cwd, env: { SYNOD_PORTS: undefined } });
  try {
    await demo.printed('Ctrl-C ends it');
    // Another program, such as this test under the second Node, may have the README's port.
    const [, address = ''] = /Its console is at (\S+)\//.exec(demo.stdout)!;
    const readmeAddress = `http://127.0.0.1:${README_HTTP_PORT}`;
    t.equal(demo.stdout.includes("not the README's"), address !== readmeAddress, `the demo serves at ${address}`);
    t.match(readme, readmeAddress);

    const env = { npm_config_offline: 'true', no_proxy: '*' };
    let output = '';
    for (const line of lines) {
      if (line.startsWith('$ ')) {
        const command = line.slice(2).replace(readmeAddress, address);
        t.match(demo.stdout.replaceAll(`${cwd}/`, ''), `  ${command}\n`);
        const { code, stdout, stderr } = await synod(['-c', command], { executable: 'sh', cwd, env });
        t.equal(code, 0, `${line} ${stderr}`);
        output = stdout;
      } else t.match(output, patternOf(line));
    }

    const file = 'hello.json';
    const text = readFileSync(join(cwd, file), 'utf8');
    writeFileSync(join(cwd, file), text.replace(btoa('pay bob 5'), btoa('pay eve 5')));
    t.match(
      await synod(['verify', file, '--network', 'data/demo'], { cwd }),
      { code: 3, stderr: /receipt-range/ },
      'a changed answer proves nothing',
    );
  } finally {
    await demo.end('SIGINT');
  }
});

t.test("the demo leaves the README's port to a program that has it", async (t) => {
  delete process.env.SYNOD_PORTS;
  const server = createServer();
  // If the port is taken already, that serves as well.
  await new Promise((resolve) =>
    server.on('error', resolve).listen(README_HTTP_PORT, '127.0.0.1', () => resolve(null)),
  );
  t.teardown(() => server.close());
  t.equal(await findReadmeBasePort(4), undefined);
});
