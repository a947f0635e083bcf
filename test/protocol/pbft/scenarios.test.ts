// Runs test/scenarios/*.txt, readable examples of the rules of docs/reference/spec.md. Each has commands, `----`, and
// the exact output. After an intended change, SCENARIOS_REWRITE=1 writes the current output; review the diff.

import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { parseScenario, rewritten, Scenario } from '../../support/core/scenario.ts';

const folder = projectPath('test/scenarios/');
const files = readdirSync(folder)
  .filter((name) => name.endsWith('.txt'))
  .sort();

for (const file of files) {
  const text = readFileSync(join(folder, file), 'utf8');
  // The first line of the file names the rules.
  const title = text.split('\n')[0]!.replace(/^# /, '');
  t.test(`${file}: ${title}`, async (t) => {
    if (process.env.SCENARIOS_REWRITE !== undefined) {
      writeFileSync(join(folder, file), rewritten(text));
      return;
    }
    const stage = new Scenario();
    for (const { command, expected } of parseScenario(text).blocks) t.equal(stage.run(command), expected, command);
    t.equal(rewritten(text), text, 'and it is written as the rewriting writes it');
  });
}

t.test('there are scenarios, and a wrong one is refused with its line', async (t) => {
  t.ok(files.length >= 6);
  t.throws(() => parseScenario('cluster n=4\nstatus\n'), /line 2: ---- must follow/);
  t.throws(() => new Scenario().run('status'), /begins with/);
  t.throws(() => new Scenario().run('dance'), /no such command: dance/);
  t.throws(() => new Scenario().run('cluster n=x'), /whole number/);
});
