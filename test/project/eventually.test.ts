// A wait that fails explains itself.

import t from 'tap';
import { addWitness, eventually } from '../support/eventually.ts';
import { Program } from '../support/program.ts';

const node = (code: string) => new Program(['-e', code], { executable: process.execPath, name: 'node-0' });

t.test('a wait returns the first truthy answer', async (t) => {
  const answers = [null, false, 0, 'found', 'later'];
  t.equal(await eventually('an answer', () => answers.shift()), 'found');
});

t.test('a wait that runs out of time names its condition, and shows the logs', async (t) => {
  const program = node("console.log('view 3'); console.error('no quorum'); setInterval(() => {}, 1000)");
  t.teardown(() => program.end());
  await program.printed('view 3');
  await program.printed(/no quorum/);
  const message = /"a block": 20 ms have passed\n\(running\) node-0\n {2}view 3\n {2}no quorum/;
  await t.rejects(
    eventually('a block', () => false, 20),
    { message },
  );
  await t.rejects(
    eventually('a block', () => new Promise(() => {}), 20),
    { message },
    'also if the look never answers',
  );
});

t.test('a wait fails at once if its program ends, or if an invariant breaks', async (t) => {
  await t.rejects(node("console.log('bad config'); process.exitCode = 3").printed('ready'), {
    message: /"node-0 prints ready": the program has ended\n[\s\S]*\(exit code 3\) node-0\n {2}bad config/,
  });
  const check = () => {
    throw new Error('a fork');
  };
  t.teardown(addWitness({ check, report: () => 'two chains' }));
  await t.rejects(
    eventually('a block', () => false),
    { message: /"a block": a fork\n[\s\S]*two chains/ },
  );
});
