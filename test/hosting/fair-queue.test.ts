// The division of an application's time, against a model of the application in virtual time.

import { setImmediate as turn } from 'node:timers/promises';
import t from 'tap';
import { RequestScope } from '../../daemon/access/scheduling.ts';
import { FAIR_QUEUE_LIMITS, FairQueue } from '../../hosting/execution/fair-queue.ts';

const account = (name: string, weight: number) => ({ share: { name, weight }, charge() {}, surcharge() {} });
const bundle = (count: number, bytes = 1) => new Array<Uint8Array>(count).fill(new Uint8Array(bytes));
const small = account('small', 1);
const large = account('large', 100);

/** An application that answers one call at a time. */
function model() {
  const calls: (() => void)[] = [];
  const order: string[] = [];
  const clock = { ms: 0 };
  const fairQueue = new FairQueue(() => clock.ms);
  const call = (name: string, ms: number) => (bill: (micros: number) => void) =>
    new Promise<'no'>((resolve) =>
      calls.push(() => {
        clock.ms += ms;
        order.push(name);
        bill(1_000 * ms);
        resolve('no');
      }),
    );
  const work = async (count = Number.POSITIVE_INFINITY) => {
    for (let i = 0; i < count && calls.length > 0; i++) {
      calls.shift()!();
      await turn();
    }
  };
  return { fairQueue, clock, order, call, work };
}

t.test('[APP-37] a burst that is refused holds up another client for one call', async (t) => {
  const { fairQueue, order, call, work } = model();
  for (let i = 0; i < 30; i++) void fairQueue.enqueueSubmission(small, bundle(1_024), call('flood', 100));
  await work(2);
  void fairQueue.enqueueSubmission(large, bundle(1), call('write', 1));
  void fairQueue.enqueueQuery(large, call('read', 1));
  await work();
  t.strictSame(order.slice(2, 5).sort(), ['flood', 'read', 'write']);
  t.equal(order.length, 32, 'the burst is served too');
});

t.test('[APP-37] busy accounts get time in the ratio of their shares', async (t) => {
  const { fairQueue, order, call, work } = model();
  const four = account('four', 4);
  for (let i = 0; i < 100; i++)
    for (const each of [small, four]) void fairQueue.enqueueQuery(each, call(each.share.name, 10));
  await work();
  const had = order.slice(0, 100).filter((name) => name === 'four').length;
  t.ok(had >= 75 && had <= 85, `${had} of 100`);
});

t.test('[APP-37] one account cannot take all the room', async (t) => {
  const { fairQueue, call, work } = model();
  const submit = (by: typeof small) => fairQueue.enqueueSubmission(by, bundle(1, 1 << 20), call('', 1));
  const taken = (verdicts: unknown[]) => verdicts.filter((each) => each !== 'busy').length;
  t.equal(taken(Array.from({ length: 20 }, () => submit(small))), 4);
  t.equal(taken(Array.from({ length: 40 }, (_, i) => submit(account(`${i}`, 1)))), 28, 'nor do all exceed it');
  await work();
});

t.test('submissions wait for execution, and the larger share goes first', async (t) => {
  const { fairQueue, clock, call, work } = model();
  const passed: string[] = [];
  const submit = (by: typeof small, count: number) =>
    void Promise.resolve(fairQueue.enqueueSubmission(by, bundle(count), null)).then(() => passed.push(by.share.name));
  const after = async (ms: number) => {
    clock.ms += ms;
    void fairQueue.enqueueQuery(large, call('look', 0));
    await turn();
    await work();
    return passed.splice(0);
  };
  for (let i = 0; i < 3; i++) submit(small, 2_000);
  t.strictSame(await after(0), ['small'], 'one bundle is 200 ms of work');
  const block = { transactionTotal: 2_000, transactionCount: 2_000 };
  fairQueue.onBlockDecided(block);
  submit(small, 2_000);
  submit(large, 1);
  t.strictSame(await after(500), [], 'the block is not executed yet');
  fairQueue.onBlockExecuted(block, 200_000);
  t.strictSame(await after(0), ['large', 'small']);
  fairQueue.onBlockDecided({ transactionTotal: 1e6, transactionCount: 1 });
  t.strictSame(await after(FAIR_QUEUE_LIMITS.waitMsMax), ['small'], 'other members keep the application busy');
  t.strictSame(await after(FAIR_QUEUE_LIMITS.waitMsMax), ['small']);
  t.equal(model().fairQueue.enqueueSubmission(small, bundle(1), null), 'valid', 'an idle application costs no wait');
});

t.test('[BUD-7] behind one token, a payment overtakes the bulk of another connection', async (t) => {
  const { fairQueue, order, call, work } = model();
  const bulk = { ...small, owner: new RequestScope({}) };
  const sizes = [1_024, 1_000, 900, 1, 800];
  for (const size of sizes) void fairQueue.enqueueSubmission(bulk, bundle(size), call(`${size}`, 1));
  void fairQueue.enqueueSubmission({ ...small, owner: new RequestScope({}) }, bundle(1), call('payment', 1));
  await work();
  t.strictSame(order, ['1024', 'payment', '1000', '900', '1', '800']);
});
