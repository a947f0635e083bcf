// The lag of a token's reader at a real member and a real observer: a stop, a shared token, a restart, a revocation.

import { join } from 'node:path';
import t from 'tap';
import { TokenStore } from '../../daemon/access/tokens.ts';
import { noOpTransaction } from '../../protocol/engine/no-op.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
const net = new EpochNet(t, testdir(t));
await net.init({ protocol: 'raft', parameters: { viewTimeoutMs: 5000 } });
for (const name of ['node-0', 'node-1', 'node-2']) net.start(name);
net.forbidExits();
await net.observer('watcher', { peers: net.config('node-0').peers });
await net.inEpoch(0, ['node-0', 'node-1', 'node-2']);

async function submit(...transactions: Uint8Array[]): Promise<void> {
  const hex = transactions.map((each) => Buffer.from(each).toString('hex'));
  const answer = await fetch(`${net.api('node-0')}/v1/transactions?timeout=60000`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ encoding: 'hex', transactions: hex }),
  });
  if (answer.status !== 200) throw new Error(await answer.text());
}

const payments = (count: number) => Array.from({ length: count }, (_, i) => Uint8Array.of(i + 1));

for (const [name, ...startOptions] of [['node-2'], ['watcher', '--observe']] as const)
  t.test(`HTTP-15: the lag of a reader at ${name}`, { timeout: 0 }, async (t) => {
    const tokens = new TokenStore(join(net.dir, 'net', name, 'data'));
    const { token } = await tokens.create('ledger', ['read']);

    /** Returns the position after the page. */
    const read = (query: string, secret = token) =>
      eventually(`a page for ${query}`, async () => {
        const headers = { authorization: `Bearer ${secret}` };
        const answer = await fetch(`${net.api(name)}/v1/deliver?timeout=0&${query}`, { headers });
        return answer.ok && ((await answer.json()) as { next: string }).next;
      });
    const scrapeLag = async (unit: 'transactions' | 'seconds') => {
      const text = await (await fetch(`${net.api(name)}/metrics`)).text();
      return [...text.matchAll(new RegExp(`^synod_reader_lag_${unit}\\{token="(.*)"\\} (.*)$`, 'gm'))].map(
        ([, holder, value]) => `${holder} ${value}`,
      );
    };
    const awaitHead = async () => {
      const { height = 0 } = (await net.status('node-0')) ?? {};
      await eventually(`${name} has block ${height}`, async () => ((await net.status(name))?.height ?? -1) >= height);
    };
    const readToEnd = (from: string) => {
      let position = from;
      return eventually('the reader is at the end', async () => {
        position = await read(`after=${position}`);
        return (await scrapeLag('transactions')).join() === 'ledger 0' && position;
      });
    };

    step(t, 'only a valid token has a lag');
    await submit(...payments(1));
    await awaitHead();
    await read('after=start', `synod_ledger_${'0'.repeat(64)}`);
    t.strictSame(await scrapeLag('transactions'), []);
    const first = await read('after=start&limit=1');
    const end = await readToEnd(first);

    step(t, 'the reader stops: a no-op makes no lag, and payments do');
    await submit(noOpTransaction());
    await awaitHead();
    t.strictSame(await scrapeLag('seconds'), ['ledger 0']);
    await submit(...payments(5));
    await awaitHead();
    t.strictSame(await scrapeLag('transactions'), ['ledger 5']);
    await eventually('the payments age', async () => (await scrapeLag('seconds')).join() !== 'ledger 0');

    step(t, 'a page counts when its reader comes back, and the latest request of a token decides');
    const middle = await eventually('the log has the payments', async () => {
      const position = await read(`after=${end}&limit=2`);
      return /-2-\w{64}$/.test(position) && position;
    });
    t.strictSame(await scrapeLag('transactions'), ['ledger 5']);
    await readToEnd(middle);
    await read(`after=${middle}&limit=1`);
    t.strictSame(await scrapeLag('transactions'), ['ledger 3']);

    step(t, 'after a restart, the next request gives the lag, without a new block');
    await net.stop(name);
    net.start(name, ...startOptions);
    await awaitHead();
    t.strictSame(await scrapeLag('transactions'), []);
    await read(`after=${middle}&limit=1`);
    t.strictSame(await scrapeLag('transactions'), ['ledger 3']);

    step(t, 'a revocation removes the series');
    await tokens.revoke('ledger');
    t.strictSame(await scrapeLag('seconds'), []);
  });
