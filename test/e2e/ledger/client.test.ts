// The SDK and the command line as a ledger's user meets them, on real processes: wrong setups, outages and liars.
// Suite: long, 35 s.

import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import t from 'tap';
import { type ClientError, connect, fetchValueProof, LedgerClient } from '../../../client/index.ts';
import { modulePath } from '../../../daemon/own-files.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

/** Longer than the test may take, so a call that retries in vain never passes. */
const FOREVER_MS = 3_600_000;

t.test('a user of a ledger', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const app = modulePath('examples/auction/ledger.ts');
  await net.ok('init', 'net', '--unencrypted', '--param', 'viewTimeoutMs=5000', '--app', app);
  const tokenOf = async (name: string, role: string) =>
    /synod_\S+/.exec((await net.synod('token', 'create', name, 'net/node-1', '--role', role)).stdout)![0];
  const token = await tokenOf('shop', 'submit,read');
  const writer = await tokenOf('writer', 'submit');
  const config = net.config('node-1');
  const closed = { ...config, http: { ...config.http, roles: { read: { access: 'token' } } } };
  writeFileSync(join(net.dir, 'net/node-1/config.json'), JSON.stringify(closed));
  for (const id of [0, 1, 2, 3]) net.start(`node-${id}`, '--app', app);
  const url = net.api('node-1');
  const genesis = readFileSync(join(net.dir, 'net/genesis.json'));
  const members: { name: string; address: string }[] = JSON.parse(`${genesis}`).members;
  const reformatted = Buffer.from(JSON.stringify(JSON.parse(`${genesis}`)));
  const serve = async (listener: RequestListener) => {
    const server = createServer(listener).listen(0, '127.0.0.1');
    t.teardown(() => void server.close().closeAllConnections());
    await once(server, 'listening');
    return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  };
  const answering = (status: number, body: string) => serve((_, response) => response.writeHead(status).end(body));
  const problem = (code: string) => JSON.stringify({ error: { code, message: 'so it says' } });
  const failure = (call: Promise<unknown>) =>
    call.then(
      () => 'no error',
      ({ code, action }: ClientError) => `${code} ${action}`,
    );
  const ledger = new LedgerClient({ genesis, url, token, timeoutMs: 180_000 });
  await ledger.value('a');

  await t.test('[SDK-1] [SDK-2] each wrong setup has its own code, and fails without a retry', async (t) => {
    const member = members[0]!.address;
    for (const [wrong, expected] of [
      [{ token: undefined }, 'token-missing fix-credential'],
      [{ token: 'synod_other' }, 'token-unknown fix-credential'],
      [{ token: 'two\nlines' }, 'token-unknown fix-credential'],
      [{ token: writer }, 'role-missing fix-credential'],
      [{ genesis: reformatted }, 'genesis-mismatch fix-config'],
      [{ genesis: reformatted, url: member }, 'genesis-mismatch fix-config'],
      [{ url: `${url}/v1` }, 'not-a-node fix-config'],
      [{ url: url.replace('http', 'https') }, 'not-a-node fix-config'],
      [{ url: url.replace('http', 'ws') }, 'not-a-node fix-config'],
      [{ url: member.replace('ws', 'http') }, 'not-a-node fix-config'],
      [{ url: await answering(200, '<title>Shop</title>') }, 'not-a-node fix-config'],
      [{ url: await answering(302, '') }, 'not-a-node fix-config'],
      [{ url: await answering(501, problem('app-absent')) }, 'app-absent fix-config'],
      [{ url: await answering(422, problem('expired')) }, 'query-refused fix-call'],
      [{ url: await answering(200, `${genesis}`) }, 'state-uncertified distrust'],
    ] as const) {
      const { genesis: given, ...node } = { genesis, url, token, ...wrong };
      const client = new LedgerClient({ genesis: given, ...node, timeoutMs: FOREVER_MS });
      t.equal(await failure(client.value('a')), expected, `LedgerClient: ${Object.keys(wrong)} ${node.url}`);
      t.equal(await failure(client.outcomes().next()), expected.replace(/^query.*/, 'no-outcome retry'));
      t.equal(await failure(fetchValueProof({ genesis: given, urls: [node], key: 'a' })), expected);
    }
    const options = { connectTimeoutMs: 600_000 };
    const replicas = members.map(({ name, address }) => ({ name, url: address }));
    t.equal(await failure(connect({ genesis: reformatted, replicas, options })), 'genesis-mismatch fix-config');
    const apis = members.map(({ name }) => ({ name, url: net.api(name).replace('http', 'ws') }));
    t.equal(await failure(connect({ genesis, replicas: apis, options })), 'not-a-node fix-config');
    t.equal(await failure(connect({ genesis: `${genesis}` as never, replicas })), 'genesis-invalid fix-config');
  });

  await t.test('[SDK-2] [SDK-3] a failure that may pass asks for a retry', async (t) => {
    const dead = await serve((request) => request.socket.destroy());
    for (const [url, expected] of [
      [dead, 'node-unreachable retry'],
      [await answering(502, 'Bad Gateway'), 'node-unreachable retry'],
      [await answering(503, problem('draining')), 'node-unavailable retry'],
    ] as const)
      t.equal(await failure(fetchValueProof({ genesis, urls: [url], key: 'a' })), expected);
    t.equal(await failure(new LedgerClient({ genesis, url: dead, timeoutMs: 1 }).value('a')), 'node-unreachable retry');
    t.equal(await failure(fetchValueProof({ genesis, urls: [url, dead], key: 'a' })), 'node-unreachable retry');
  });
});
