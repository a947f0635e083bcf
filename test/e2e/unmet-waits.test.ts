// Submissions whose wait is not met, at real nodes: the time is over, or the node stops.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { users } from '../../apps/examples/accounts/users.ts';
import { LedgerClient } from '../../client/index.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const USERS = 40;

async function post(url: string, body: string | Uint8Array, query = 'timeout=60000') {
  const request = { method: 'POST', headers: { 'content-type': 'application/octet-stream' }, body: Buffer.from(body) };
  const answer = await fetch(`${url}/v1/transactions?${query}`, request);
  return { ...JSON.parse(await answer.text()), status: answer.status };
}

/** Stops a node while users wait for a decision that cannot come, and checks their answers. */
async function stopUnderUsers(t: Test, net: EpochNet, name: string): Promise<void> {
  const url = net.api(name);
  const answers = Array.from({ length: USERS }, (_, user) => post(url, `${name} ${user}`));
  await eventually(`${name} has all requests`, async () => {
    const metrics = await (await fetch(`${url}/metrics`)).text();
    return Number(/^synod_http_connections\S* (\d+)/m.exec(metrics)?.[1]) > USERS;
  });
  await net.stop(name);

  for (const { status, error } of await Promise.all(answers)) {
    const isSigned = error?.code === 'undecided';
    t.has({ status, ...error }, { status: 503, retryable: true, mayBeOrdered: isSigned });
    t.equal('location' in error, isSigned);
  }
}

for (const protocol of ['pbft', 'raft'] as const)
  t.test(`[HTTP-18] ${protocol}: a member that stops without a quorum answers every user`, async (t) => {
    const net = new EpochNet(t, testdir(t));
    await net.init({ protocol, parameters: { viewTimeoutMs: 1_000 } });
    net.start('node-1');
    await eventually('node-1 is up', () => net.status('node-1'));

    const { status, error } = await post(net.api('node-1'), 'late', 'timeout=500');
    t.has({ status, ...error }, { status: 503, code: 'undecided', mayBeOrdered: true, retryable: true });
    await stopUnderUsers(t, net, 'node-1');
  });

t.test('[HTTP-17] an outcome that is not proved in time gets 503, which the SDK takes for no refusal', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const app = modulePath('apps/examples/accounts/ledger.ts');
  await net.init({ app, parameters: { viewTimeoutMs: 5_000 } });
  // A quorum orders, but too few members sign the state.
  net.start('node-0', '--app', app);
  for (const name of ['node-1', 'node-2']) net.start(name);

  const url = net.api('node-0');
  const ledger = new LedgerClient({ genesis: readFileSync(join(net.dir, 'net/genesis.json')), url, timeoutMs: 3_000 });
  const transfer = { op: 'transfer', to: users.bob.id, amount: 5 };
  const payment = users.alice.sign(ledger.chainId, transfer, { id: 'rent', expires: Date.now() + 1_800_000 });
  const { status, error } = await eventually('the payment is ordered', async () => {
    const answer = await post(url, payment, 'wait=outcome&timeout=2000').catch(() => null);
    return (answer?.status === 200 || answer?.error.code === 'outcome-pending') && answer;
  });
  t.has({ status, ...error }, { status: 503, mayBeOrdered: true, retryable: true });
  t.equal((await fetch(url + error.location)).status, 200, 'the location has the receipt');
  t.has(await ledger.submit(payment), { status: 'unknown' });
});
