// What a member submits from its geth's pool, with a scripted geth.

import { setImmediate } from 'node:timers/promises';
import t from 'tap';
import { PoolForwarder } from '../../drivers/evm/forwarder.ts';
import { type Geth, type Header, hex, quantity } from '../../drivers/evm/geth.ts';

const GAS_LIMIT = 60e6;
const gas = (used: number) => ({ gasUsed: quantity(used), gasLimit: quantity(GAS_LIMIT) });
const headAt = (height: number, gasUsed = 0) =>
  ({ number: '0x1', extraData: quantity(height), ...gas(gasUsed) }) as Header;

t.test('DRV-12: each transaction goes once for a block, and a full trial hides nobody', async (t) => {
  const pool = { head: headAt(1), trial: ['0x02aa'], trialGas: 21_000 };
  const pending = {
    a: { 0: { hash: 'bb', gasPrice: '0x9' }, 1: { hash: 'cc', gasPrice: '0x9' } },
    b: { 4: { hash: 'dd', gasPrice: '0x6' } },
  };
  const submitted: string[] = [];
  let builds = 0;
  const forwarder = new PoolForwarder({
    node: { tick: async () => 0, submit: async (transaction) => submitted.push(hex(transaction)) && 5 },
    geth: (async (method: string, hash: string) => (method === 'txpool_content' ? { pending } : `0x02${hash}`)) as Geth,
    head: () => pool.head,
    async buildFromPool() {
      builds++;
      const executionPayload = { ...gas(pool.trialGas), blockHash: '', baseFeePerGas: '0x7', transactions: pool.trial };
      return { executionPayload, executionRequests: [] };
    },
  });
  void forwarder.run();
  const next = async (change: Partial<typeof pool>) => {
    const before = builds;
    Object.assign(pool, change);
    forwarder.wake();
    while (builds === before) await setImmediate();
    await setImmediate();
    return submitted.splice(0);
  };
  await setImmediate();
  t.same(submitted.splice(0), ['0x02aa']);
  t.same(await next({ head: headAt(4) }), [], 'it was ordered after that seal');
  t.same(await next({ head: headAt(5) }), ['0x02aa'], 'it was left out');
  t.same(await next({ head: headAt(6, GAS_LIMIT), trialGas: GAS_LIMIT }), ['0x02aa'], 'the blocks are full too');
  t.same(await next({ head: headAt(7) }), ['0x02aa', '0x02bb'], 'only a first one that pays the base fee');
});
