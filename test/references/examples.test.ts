// Recording the examples anew changes only the answers whose shape has changed.

import t from 'tap';
import { type Answers, recordedAnswers, updateAnswers } from './examples.ts';

const recorded = recordedAnswers();

/** Returns the titles that are replaced after a run with other keys, in which one answer has gained a nested field. */
function replacedIfGrown(grownTitle?: string): string[] {
  const fresh: Answers = Object.fromEntries(
    Object.entries(recorded).map(([title, answer]) => {
      const output = answer.output.replace(/[0-9a-f]{64}/g, 'f'.repeat(64));
      return [title, { ...answer, output: title === grownTitle ? output.replace(':{', ':{"more":1,') : output }];
    }),
  );
  const updated = updateAnswers(recorded, fresh);
  return Object.keys(updated).filter((title) => updated[title] === fresh[title]);
}

t.test('other keys replace nothing, and a new field replaces its answer', async (t) => {
  t.strictSame(replacedIfGrown(), []);
  t.strictSame(replacedIfGrown('Read the status of a replica'), ['Read the status of a replica']);
});

t.test('a receipt is replaced together with the genesis document that verifies it', async (t) => {
  const replaced = replacedIfGrown('Submit a transaction');
  t.ok(replaced.includes('Fetch the genesis document') && replaced.includes('Find a submission again'));
  t.notOk(replaced.includes('Get an error') || replaced.includes("Prove a value of a ledger's state"));
});
