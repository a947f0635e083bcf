// Runs the commands that the README and the demo print, against the demo's network.
// Suite: long, every Node.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { Program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const readme = readFileSync(projectPath('README.md'), 'utf8');

/** Returns a pattern for a line of output in the README. "…" stands for any text, and a number for any number. */
const patternOf = (line: string) =>
  new RegExp(
    line
      .replace(/[.*+?^${}()|[\]\\]/g, '\\$&')
      .replace(/(?<=block )\d+/g, '\\d+')
      .replaceAll('…', '.*'),
  );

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
