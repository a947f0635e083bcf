// Each address of a network gets only its own tokens, and only a local node is spared the check of its certificate.

import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { findEndpoints, readNodeConfig } from '../../cli/shared/network.ts';
import { createLocalNetwork } from '../../cli/shared/network-files.ts';
import { NodeApi } from '../../cli/shared/node-api.ts';
import { testdir } from '../support/testdir.ts';

const MS = 10_000;
const SECRET = 'ab'.repeat(32);
delete process.env.SYNOD_TOKEN_FILE;

const directory = join(testdir(t), 'net');
await createLocalNetwork({ directory, name: 'apis', parameters: {} }, 4);
const node = join(directory, 'node-0');
const { dataDir } = readNodeConfig(node);
mkdirSync(dataDir, { recursive: true });
writeFileSync(join(dataDir, 'reader.json'), JSON.stringify({ seed: SECRET, passes: '', token: SECRET }));

const apiAt = (network: string, url: string): NodeApi =>
  findEndpoints({ network, replica: [{ name: null, url }] }).endpoints.find(({ api }) => api?.url === url)!.api!;
const ownUrl = findEndpoints({ network: node }).endpoints[0]!.api!.url;

/** Starts a server, and returns its URL and the path and token of each request. */
async function startRecorder(t: Test) {
  const received: (string | undefined)[][] = [];
  const server = createServer(({ url, headers }, response) => {
    received.push([url, headers.authorization]);
    response.end('{}');
  });
  t.teardown(() => server.close().closeAllConnections());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, received };
}

t.test("[AUTH-18] a node's own token goes only to the origin of its config", async (t) => {
  t.equal((await apiAt(node, ownUrl).resolveAddress(MS)).token, `synod__${SECRET}`);

  // These APIs send nothing.
  for (const url of [`${ownUrl}@node.example`, ownUrl.slice(0, -1), ownUrl.replace('http:', 'https:')]) {
    const api = apiAt(node, url);
    t.same([(await api.resolveAddress(MS)).token, api.localNode], [undefined, undefined], url);
  }
});

t.test('[AUTH-18] a given address that a config names has a local node, also in the folder of all nodes', async (t) => {
  for (const network of [node, directory]) t.ok(apiAt(network, `${ownUrl}/`).localNode, network);
  t.notOk(apiAt(join(directory, 'genesis.json'), ownUrl).localNode, 'an earlier network leaves nothing behind');
});

t.test('a file of tokens holds only for its own folder, and each line only for its address', async (t) => {
  const named = await startRecorder(t);
  const other = await startRecorder(t);
  const token = `synod_ops_${SECRET}`;
  writeFileSync(join(node, 'tokens'), `${named.url} ${token}\n`, { mode: 0o600 });

  const apis = [apiAt(node, named.url), apiAt(join(directory, 'node-1'), named.url), apiAt(node, other.url)];
  for (const api of apis) await api.fetchJson('/v1/status', MS);
  t.strictSame(named.received, [
    ['/v1/status', `Bearer ${token}`],
    ['/v1/status', undefined],
  ]);
  t.strictSame(other.received, [['/v1/status', undefined]]);
});

t.test('a path cannot lead a request to another server', async (t) => {
  const own = await startRecorder(t);
  const other = await startRecorder(t);
  const api = new NodeApi(own.url, { readOwnToken: () => 'secret' });

  const { host } = new URL(other.url);
  for (const start of ['@', '//', '\\\\']) await api.fetchRaw(`${start}${host}/v1/status`, MS);
  t.same([own.received.length, other.received], [3, []]);
});
