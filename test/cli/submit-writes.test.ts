// How `synod submit` groups its lines into writes. A system call for each line would take a third of its time.

import t, { type Test } from 'tap';
import { type SubmitPlan, SubmitRun } from '../../cli/log/submit-run.ts';
import type { Client } from '../../client/index.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import { eventually } from '../support/eventually.ts';

/** Submits one transaction for each promise, which stands for its acceptance. Collects the command's writes. */
function startRun(t: Test, acceptances: readonly Promise<void>[]): { writes: string[]; ended: Promise<void> } {
  const writes: string[] = [];
  const write = process.stdout.write.bind(process.stdout);
  t.capture(process.stdout, 'write', (text: string) => {
    const isOfCommand = `${text}`.startsWith('accepted by');
    return isOfCommand ? writes.push(text) > 0 : write(text);
  });

  let submitted = 0;
  const submit = () => acceptances[submitted++]!.then(() => ({ replica: 'node-0', committed: Promise.resolve() }));
  const plan: SubmitPlan = {
    client: { submit } as unknown as Client,
    transactions: acceptances.map((_, i) => ({ bytes: Buffer.from(`${i}`), origin: { file: 'input', line: i + 1 } })),
    closeInput: () => t.fail('the run has stopped'),
    wait: 'accepted',
    timeoutMs: 600_000,
    json: false,
    sharesBundles: true,
    proveOutcome: () => Promise.reject(new Error('no outcome is wanted')),
    saveProof: () => Promise.reject(new Error('no proof is wanted')),
  };
  return { writes, ended: new SubmitRun(plan).submitAll() };
}

const lineNumbersIn = (writes: readonly string[]): number[] =>
  [...writes.join('').matchAll(/line (\d+)/g)].map(([, line]) => Number(line));

t.test('answers that arrive together share writes that a pipe takes whole, and keep their order', async (t) => {
  const together = deferred<void>();
  const { writes, ended } = startRun(t, new Array(1_000).fill(together.promise));
  setImmediate(together.resolve);
  await ended;

  t.strictSame(
    lineNumbersIn(writes),
    Array.from({ length: 1_000 }, (_, i) => i + 1),
  );
  t.ok(writes.length <= 50, `${writes.length} writes`);
  t.ok(writes.every((text) => Buffer.byteLength(text) <= 4_096 && text.endsWith('\n')));
});

t.test('a line does not wait for the answer to a later transaction', async (t) => {
  const late = deferred<void>();
  const { writes, ended } = startRun(t, [Promise.resolve(), Promise.resolve(), late.promise, Promise.resolve()]);
  await eventually('the first two lines are printed', () => lineNumbersIn(writes).length >= 2);
  t.strictSame(lineNumbersIn(writes), [1, 2]);

  late.resolve();
  await ended;
  t.strictSame(lineNumbersIn(writes), [1, 2, 3, 4]);
});
