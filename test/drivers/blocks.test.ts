// When a driver asks for a block, and how the ABCI driver chooses a block's transactions.

import { EventEmitter, once } from 'node:events';
import t from 'tap';
import { selectAcceptedTransactions } from '../../apps/drivers/abci/propose.ts';
import { keepTime } from '../../apps/ledger/index.ts';

const keyOf = (submitter: number) => new Uint8Array(32).fill(submitter);

t.test('a driver that lags ticks once', async (t) => {
  const looks = new EventEmitter();
  let height = 0;
  let ticks = 0;
  const node = { submit: async () => 0, tick: async () => 100 + ticks++ };
  const ended = keepTime(node, () => {
    if (ticks === 2) throw new Error('enough');
    looks.emit('look');
    return { height, dueAt: 0 };
  });
  for (let count = 0; count < 4; count++) await once(looks, 'look');
  t.equal(ticks, 1);
  height = 100;
  await t.rejects(ended, /enough/);
});

t.test("a driver ticks by the quorum's clock, and never while that is unknown", async (t) => {
  const times = [null, 999, 1_001];
  let time: number | null | undefined;
  const ticks: unknown[] = [];
  const node = { submit: async () => 0, tick: async () => ticks.push(time), time: () => time ?? null };
  const ended = keepTime(node, () => {
    time = times.shift();
    if (time === undefined) throw new Error('enough');
    return { height: 9, dueAt: 1_000 };
  });
  await t.rejects(ended, /enough/);
  t.same(ticks, [1_001]);
});

t.test('DRV-9: an ABCI liar loses only its own transactions, and buys few calls', async (t) => {
  const choose = async (submitters: number[], isBad: (position: number) => boolean) => {
    const calls: (readonly number[])[] = [];
    const positions = await selectAcceptedTransactions({ submitters: submitters.map(keyOf) }, async (tried) => {
      calls.push(tried);
      return !tried.some(isBad);
    });
    t.strictSame(calls.at(-1), positions, 'the last call is for the chosen list');
    return { positions, calls: calls.length };
  };
  t.strictSame(await choose([1, 2, 1], () => false), { positions: [0, 1, 2], calls: 1 });
  t.strictSame((await choose([1, 1, 1, 1, 1], (position) => position === 1)).positions, [0, 2, 3, 4]);
  const flood = [...Array(5_000).fill(1), 2, 2];
  t.strictSame(await choose(flood, (position) => position < 5_000), { positions: [5_000, 5_001], calls: 19 });
  const many = Array.from({ length: 2_000 }, (_, position) => position % 250);
  t.equal((await choose(many, () => true)).calls, 258);
  await t.rejects(
    selectAcceptedTransactions({ submitters: [] }, async () => false),
    /rejects an empty block/,
  );
});
