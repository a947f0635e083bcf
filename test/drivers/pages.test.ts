// Which hosts, web pages and callers the drivers' real servers answer. No request reaches a program here.

import { once } from 'node:events';
import { chmodSync, writeFileSync } from 'node:fs';
import { type IncomingMessage, request, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { WebSocket } from 'ws';
import { type RpcParts, serveRpc } from '../../apps/drivers/abci/rpc.ts';
import { type FrontParts, serveEvmRpc } from '../../apps/drivers/evm/front.ts';
import { readOptions, readRpcSecrets } from '../../hosting/contract/driver.ts';
import { testdir } from '../support/testdir.ts';

type Headers = Record<string, string>;

const options = readOptions(['--rpc-name', 'RPC.example', '--rpc-name', 'shop.example'], 0);
const UPGRADE = {
  connection: 'upgrade',
  upgrade: 'websocket',
  'sec-websocket-version': '13',
  'sec-websocket-key': Buffer.alloc(16).toString('base64'),
};
const cases: [Headers, number | 'served'][] = [
  [{}, 'served'],
  [{ host: 'localhost:1' }, 'served'],
  [{ host: 'rpc.example', origin: 'https://shop.example' }, 'served'],
  [{ host: '10.0.0.1:1', origin: 'http://10.0.0.1:1' }, 'served'],
  [{ origin: 'chrome-extension://wallet' }, 'served'],
  [{ host: 'other.example' }, 421],
  [{ host: 'other.example', origin: 'http://other.example' }, 421],
  [{ origin: 'https://other.example' }, 403],
  [{ origin: 'null' }, 403],
];

function clientOf(t: Test, server: Server) {
  t.teardown(() => void server.close().closeAllConnections());
  const { port } = server.address() as AddressInfo;
  return async (method: string, path: string, headers: Headers): Promise<IncomingMessage> => {
    const sent = request({ host: '127.0.0.1', port, method, path, headers, agent: false }).end();
    const [response] = await Promise.race([once(sent, 'response'), once(sent, 'upgrade')]);
    response.socket.destroy();
    return response;
  };
}

t.test('DRV-34: both drivers check Host and Origin', async (t) => {
  const evm = clientOf(t, await serveEvmRpc({ options, node: {} } as FrontParts));
  const abci = clientOf(t, await serveRpc(options, { node: {} } as RpcParts));

  for (const [headers, status] of cases) {
    const answers = [
      await evm('POST', '/', headers),
      await abci('POST', '/', headers),
      await abci('GET', '/health', headers),
      await abci('OPTIONS', '/', headers),
      await evm('GET', '/', { ...headers, ...UPGRADE }),
    ];
    const wanted = status === 'served' ? [200, 200, 200, 204, 101] : Array(5).fill(status);
    t.same(
      answers.map(({ statusCode }) => statusCode),
      wanted,
      JSON.stringify(headers),
    );
    t.equal(answers[1]!.headers['access-control-allow-origin'], status === 'served' ? headers.origin : undefined);
  }
  t.throws(() => readOptions(['--rpc-name', 'https://shop.example'], 0), /without a scheme or a port/);
});

t.test('DRV-34: no image or link of another site broadcasts', async (t) => {
  let added = 0;
  const add = async () => ++added && { check: { code: 0, data: Buffer.of() } };
  const abci = clientOf(t, await serveRpc(options, { node: {}, mempool: { add } } as unknown as RpcParts));
  const broadcast = async (headers: Headers) => (await abci('GET', '/broadcast_tx_sync?tx="a"', headers)).statusCode;
  const browser = { 'user-agent': 'Mozilla/5.0', 'accept-language': 'en' };

  for (const site of ['cross-site', 'same-site']) t.equal(await broadcast({ 'sec-fetch-site': site }), 403, site);
  t.equal(await broadcast(browser), 403, 'a browser without that header');
  t.equal(added, 0);

  t.equal(await broadcast({ ...browser, 'sec-fetch-site': 'none' }), 200, 'the address bar');
  t.equal(await broadcast({ 'user-agent': 'Mozilla/5.0 PowerShell/7.4' }), 200, 'a program');
  t.equal(await broadcast({ ...browser, 'sec-fetch-site': 'cross-site', origin: 'https://shop.example' }), 200);
  t.equal(added, 3);
});

const SECRET = 'a'.repeat(32);
const SECOND = 'b'.repeat(64);
const secretFile = join(testdir(t), 'secret');
writeFileSync(secretFile, `\uFEFF${SECRET}\r\n${SECOND}\r\n`, { mode: 0o600 });
const permissioned = { onPermissioned: (close: () => void) => close() };

t.test('DRV-35: on a permissioned chain, both drivers need a secret or --rpc-open', async (t) => {
  const basic = (password: string) => ({ authorization: `Basic ${btoa(`user:${password}`)}` });
  const withFile = ['--rpc-secret-file', secretFile];
  const callers: [args: string[], prefix: string, headers: Headers, isServed: boolean][] = [
    [[], '', {}, false],
    [[], '', basic(''), false],
    [['--rpc-open'], '', {}, true],
    [withFile, '', {}, false],
    [withFile, `/${SECRET}a`, {}, false],
    [withFile, '', basic(SECRET.slice(1)), false],
    [withFile, `/${SECRET}`, {}, true],
    [withFile, '', basic(SECRET), true],
    [withFile, '', { authorization: `Bearer ${SECOND}` }, true],
  ];

  for (const [args, prefix, headers, isServed] of callers) {
    const options = readOptions(args, 0);
    const evm = clientOf(t, await serveEvmRpc({ options, node: permissioned } as FrontParts));
    const abci = clientOf(t, await serveRpc(options, { node: permissioned } as RpcParts));
    const answers = [
      await evm('POST', prefix || '/', headers),
      await abci('POST', `${prefix}/`, headers),
      await abci('GET', `${prefix}/health`, headers),
      await evm('GET', prefix || '/', { ...headers, ...UPGRADE }),
    ];
    const statuses = answers.map(({ statusCode }) => statusCode);
    t.same(statuses, isServed ? [200, 200, 200, 101] : Array(4).fill(401), JSON.stringify([args[0], prefix, headers]));
    t.equal((await evm('GET', '/', {})).statusCode, 200, 'a balancer needs no secret');
  }
});

t.test('DRV-35: the first issuer ends the connections that have no secret', async (t) => {
  const listeners: (() => void)[] = [];
  const node = { onPermissioned: (listener: () => void) => void listeners.push(listener) };
  const server = await serveEvmRpc({ options, node } as FrontParts);
  const evm = clientOf(t, server);
  const socket = new WebSocket(`ws://127.0.0.1:${(server.address() as AddressInfo).port}`);
  await once(socket, 'open');

  for (const listener of listeners) listener();
  await once(socket, 'close');
  t.equal((await evm('POST', '/', {})).statusCode, 401);
});

t.test('an unusable file of secrets is refused, and is not quoted', async (t) => {
  const read = () => readRpcSecrets(readOptions(['--rpc-secret-file', secretFile], 0));
  for (const text of ['', 'hunter2\n', `${SECRET}\n${SECRET}/\n`]) {
    writeFileSync(secretFile, text);
    t.throws(read, /secret: each line must be/);
  }
  chmodSync(secretFile, 0o644);
  t.throws(read, /every user of this host/);
  t.throws(() => readRpcSecrets(readOptions(['--rpc-secret-file', `${secretFile}.no`], 0)), /file that exists/);
  t.throws(() => readOptions(['--rpc-open', '--rpc-secret-file', secretFile], 0), /not both/);
});
