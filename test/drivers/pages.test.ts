// Which hosts and web pages the drivers' real servers answer. No request reaches a program here.

import { once } from 'node:events';
import { type IncomingMessage, request, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import t, { type Test } from 'tap';
import { type RpcParts, serveRpc } from '../../apps/drivers/abci/rpc.ts';
import { type FrontParts, serveEvmRpc } from '../../apps/drivers/evm/front.ts';
import { readOptions } from '../../hosting/contract/driver.ts';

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
