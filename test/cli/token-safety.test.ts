// A token leaves a command or the SDK only for the right server, and never in plain text beyond loopback.
// The other servers here record what they receive. The address 0.0.0.0 is not loopback, but stays on this machine.
// Suite: long.

import { once } from 'node:events';
import { chmodSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { createServer as createPlainServer, type RequestListener } from 'node:http';
import { createServer as createSecureServer } from 'node:https';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { certifiedQuery } from '../../client/ledger/certified-query.ts';
import { LedgerClient } from '../../client/ledger/ledger-client.ts';
import { isPlainBeyondLoopback } from '../../client/net/plain-http.ts';
import { toHex } from '../../crypto/bytes.ts';
import type { TlsFiles } from '../../daemon/http/key-pair.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { PrivateCa } from '../support/certificates.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet, freePort } from '../support/hosts/epoch-net.ts';
import { Program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const net = new EpochNet(t, testdir(t));
await net.init({ issuer: toHex(SecretKey.generate().publicKey) });
const at = (...path: string[]) => join(net.dir, ...path);
const run = (line: string, env = {}) => synod(line.split(' '), { cwd: net.dir, env });
const ca = new PrivateCa(net.dir);
const TOKEN = `synod_ops_${'ab'.repeat(32)}`;

/** Starts a server that asks for a token, or redirects. Returns the tokens that it receives. */
async function startRecorder(t: Test, port: number, { tls, redirect }: { tls?: TlsFiles; redirect?: string } = {}) {
  const received: string[] = [];
  const answer: RequestListener = ({ headers }, response) => {
    if (headers.authorization) received.push(headers.authorization);
    if (redirect) response.writeHead(307, { location: redirect }).end();
    else response.writeHead(401).end('{"error":{"code":"token-missing","message":""}}');
  };
  const pem = tls && { cert: readFileSync(tls.certFile), key: readFileSync(tls.keyFile) };
  const server = pem ? createSecureServer(pem, answer) : createPlainServer(answer);
  t.teardown(() => server.close().closeAllConnections());
  await once(server.listen(port, '127.0.0.1'), 'listening');
  return received;
}

for (const [name, tls] of [
  ['node-0', ca.issue('node', { hosts: 'DNS:node.example', fromDay: -9, toDay: -2 })],
  ['node-1', undefined],
] as const)
  t.test(`[AUTH-18] ${tls ? 'with' : 'without'} TLS, a program at a stopped node's port gets no token`, async (t) => {
    const config = net.config(name);
    writeFileSync(at('net', name, 'config.json'), JSON.stringify({ ...config, http: { ...config.http, tls } }));
    const through = ['sh', '-c', `umask 022; exec "$@" >net/${name}/tokens`, 'sh'];
    await synod(['node', 'token', 'create', 'ops', `net/${name}`, '--role', 'read'], { cwd: net.dir, through });
    t.equal(statSync(at('net', name, 'tokens')).mode & 0o777, 0o600, 'the redirected output is private');

    const list = () => run('grant list --network net', { SYNOD_TOKEN_FILE: `net/${name}/tokens` });
    net.start(name);
    await net.nodes.get(name)!.printed('started');
    await eventually('the node itself gets the token', async () => (await list()).code === 0);
    await net.stop(name);

    const received = await startRecorder(t, config.http.port, tls && { tls: ca.issue('other') });
    t.match((await list()).stderr, /it got no token/);
    await run(`doctor net/${name}`);
    await run(`ledger get x --network net/${name} --timeout 1s`);
    t.same(received, []);
  });

t.test('[AUTH-17] [KEY-3] a command needs a private file, and an option for plain HTTP beyond loopback', async (t) => {
  const port = await freePort();
  const received = await startRecorder(t, port);
  const url = `http://0.0.0.0:${port}`;
  const env = { SYNOD_TOKEN_FILE: 'remote', SYNOD_ALLOW_HTTP: '0' };
  const why = `why --replica ${url}`;
  const probe = `node probe net/genesis.json --url ${url} --token-file remote`;
  const get = `ledger get x --network net/genesis.json --replica ${url}`;
  writeFileSync(at('remote'), Buffer.from(`\uFEFF${url} ${TOKEN.toUpperCase()}\r\n`, 'utf16le'));

  chmodSync(at('remote'), 0o644);
  for (const line of [why, probe]) t.match(await run(line, env), { code: 2, stderr: /mode 0644.*token-file-mode/ });
  chmodSync(at('remote'), 0o440);
  for (const line of [why, probe, get]) t.match(await run(line, env), { code: 2, stderr: /token-needs-tls/ });
  t.same(received, []);

  for (const line of [`${probe} --allow-http`, `${get} --allow-http`]) await run(line, env);
  await run(why, { ...env, SYNOD_ALLOW_HTTP: '1' });
  t.same(received, Array(3).fill(`Bearer ${TOKEN}`));
});

t.test('a redirected token stays readable for the group that the umask admits', async (t) => {
  const through = ['sh', '-c', 'umask 027; exec "$@" >ledger.token', 'sh'];
  await synod(['node', 'token', 'create', 'ledger', 'net/node-2', '--role', 'read'], { cwd: net.dir, through });
  t.match(readFileSync(at('ledger.token'), 'utf8'), /synod_ledger_/);
  t.equal(statSync(at('ledger.token')).mode & 0o777, 0o640);
});

t.test('[AUTH-17] the SDK needs `allowHttp` for plain HTTP beyond loopback, and follows no redirect', async (t) => {
  const port = await freePort();
  const received = await startRecorder(t, port);
  const node = { url: `http://0.0.0.0:${port}`, token: TOKEN };
  const genesis = readFileSync(at('net', 'genesis.json'));
  const query = { genesis, path: 'count' };

  t.throws(() => new LedgerClient({ genesis, ...node }), { code: 'token-needs-tls' });
  await t.rejects(certifiedQuery({ ...query, urls: [node, node] }), { code: 'token-needs-tls' });
  const proxyPort = await freePort();
  await startRecorder(t, proxyPort, { redirect: node.url });
  const proxy = { url: `http://127.0.0.1:${proxyPort}`, token: TOKEN };
  await t.rejects(certifiedQuery({ ...query, urls: [proxy] }), { code: 'not-a-node' });
  t.same(received, []);

  await t.rejects(certifiedQuery({ ...query, urls: [node], allowHttp: true }), { code: 'token-missing' });
  await t.rejects(new LedgerClient({ genesis, urls: [node], allowHttp: true }).value('x'), { code: 'token-missing' });
  t.equal(received.length, 2);

  const hosts = ['localhost', '127.1', '[0::1]', '127.0.0.1.example', 'localhost@node.example', 'a.localhost'];
  t.same(
    hosts.map((host) => isPlainBeyondLoopback(`HTTP://${host}/`)),
    [false, false, false, true, true, true],
  );
});

t.test('[AUTH-19] the console answers only at the URL that it prints', async (t) => {
  const program = new Program(['console', '--network', 'net'], { cwd: net.dir });
  t.teardown(() => program.end());
  await program.printed('#console');
  const url = /http:[^#]+/.exec(program.stdout)![0];
  const statusOf = async (path: string) => (await fetch(new URL(path, url))).status;

  t.equal(await statusOf('v1/genesis'), 200);
  for (const path of ['/', '/v1/genesis', '/v1/events', '/v1/blocks/1', `/token-${'0'.repeat(32)}/v1/genesis`])
    t.equal(await statusOf(path), 401, path);
});
