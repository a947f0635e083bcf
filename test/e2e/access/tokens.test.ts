// One real network with an issuer:
// a stranger tries every route and every message, and then each kind of reader gets in.
// Suite: long.

import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { request } from 'node:http';
import { join } from 'node:path';
import t from 'tap';
import { unwrapOrThrow } from '../../../cli/shared/errors.ts';
import { openKeyFile } from '../../../cli/shared/key-files.ts';
import { findNetwork } from '../../../cli/shared/network.ts';
import { findTokenInFile } from '../../../cli/shared/token-files.ts';
import { connect } from '../../../client/index.ts';
import { certifiedQuery } from '../../../client/ledger/certified-query.ts';
import { QueryConnection } from '../../../client/net/conversation.ts';
import { openWebSocket } from '../../../client/net/socket.ts';
import { type Bytes, fromHex, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { AccessRole } from '../../../daemon/access/roles.ts';
import { TokenStore } from '../../../daemon/access/tokens.ts';
import { loadConfig } from '../../../daemon/config.ts';
import { openapiText } from '../../../daemon/http/routes.ts';
import { chooseReadingKey } from '../../../daemon/node/node-keys.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { RemoteNodes } from '../../../daemon/remote/remote-nodes.ts';
import { AppPeers } from '../../../hosting/execution/peers.ts';
import { clientSigner } from '../../../keys/client-key.ts';
import { SecretKey, signBytes } from '../../../keys/keypair.ts';
import { encodeGrant, NO_END } from '../../../protocol/chain/grant.ts';
import type { ClientMessage } from '../../../protocol/wire/client-messages.ts';
import { launchBrowser } from '../../support/browser.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, freePort } from '../../support/hosts/epoch-net.ts';
import { Program } from '../../support/program.ts';
import { described } from '../../support/sockets/openapi.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const net = new EpochNet(t, testdir(t));
net.forbidExits();
const at = (...path: string[]) => join(net.dir, 'net', ...path);
const keyAt = (...path: string[]) => openKeyFile(at(...path), undefined);
const issuer = SecretKey.generate();
await net.init({ issuer: toHex(issuer.publicKey), parameters: { viewTimeoutMs: 5_000 } });
const { genesis, document, epochs, replicas } = findNetwork({ network: at() });
const { chainId } = genesis;
const named = await keyAt('client.key');
const running = ['node-0', 'node-1', 'node-2'];
const metricsPort = await freePort();
for (const name of running) {
  const config = net.config(name);
  const roles = name === 'node-1' ? { metrics: { access: 'open', port: metricsPort }, submit: { access: 'off' } } : {};
  writeFileSync(
    at(name, 'config.json'),
    JSON.stringify({ ...config, http: { ...config.http, roles }, clients: { ops: toHex(named.publicKey) } }),
  );
  net.start(name, '--app', modulePath('test/support/counter-app.ts'));
}

const base = net.api('node-0');
const bearing = (token: string) => ({ authorization: `Bearer ${token}` });
const tokenAt = async (node: string, name: string, ...roles: AccessRole[]) =>
  (await new TokenStore(at(node, 'data')).create(name, roles)).token;
const command = (...args: string[]) => net.ok('node', 'token', ...args, at('node-0', 'config.json'));

/** Returns the error's code, or `ok`. */
async function codeOf(url: string, token?: string, method = 'GET'): Promise<string> {
  const response = await fetch(url, { method, headers: token === undefined ? {} : bearing(token) });
  if (!response.ok) return JSON.parse(await response.text()).error.code;
  await response.body?.cancel();
  return 'ok';
}

const serves = (url: string, token?: string) =>
  eventually(`${url} is served`, async () => (await codeOf(url, token).catch(String)) === 'ok');
for (const name of running) await serves(`${net.api(name)}/readyz`);

const stranger = await connect({ genesis, replicas, key: SecretKey.generate() });
t.teardown(() => stranger.close());
let serial = 0;
function grant(client: Bytes, share = 1) {
  const change = { issuer: issuer.publicKey, client, share, end: NO_END, epoch: 0, serial: ++serial };
  return stranger.submit(encodeGrant(chainId, change, (bytes) => signBytes(issuer, bytes)));
}
await grant(issuer.publicKey);
const urls = await Promise.all(
  running.map(async (name) => ({ url: net.api(name), token: await tokenAt(name, 'ops', 'read', 'submit') })),
);
const ops = urls[0]!.token;
const blockAt = async (height: number) =>
  JSON.parse(await (await fetch(`${base}/v1/blocks/${height}`, { headers: bearing(ops) })).text());
const reaches = (height: number) => serves(`${base}/v1/blocks/${height}`, ops);
await reaches(1);

t.test('[AUTH-1] every route wants the role that openapi.json names', async (t) => {
  const tokens = new Map<string, string>();
  for (const role of ['metrics', 'read', 'submit'] as const) tokens.set(role, await tokenAt('node-0', role, role));
  const open: string[] = [];
  for (const [path, methods] of Object.entries<object>(JSON.parse(openapiText()).paths))
    for (const [method, { security }] of Object.entries(methods)) {
      const url = base + path.replace(/\{\w+\}/, '1');
      if ((await described(url, method === 'post' ? Buffer.from('x') : undefined)).status !== 401) {
        open.push(path);
        continue;
      }
      t.equal(await codeOf(url, urls[1]!.token, method), 'token-unknown', path);
      for (const [role, token] of tokens)
        t.match(
          await codeOf(url, token, method),
          role === security[0].token[0] ? /^(?!role|token)/ : /role-missing/,
          `${path}: ${role}`,
        );
    }
  t.same(open.sort(), ['/healthz', '/readyz', '/v1/epochs', '/v1/genesis', '/v1/log/checkpoint', '/v1/openapi.json']);
  t.equal((await fetch(`${base}/v1/blocks/1`, { method: 'HEAD' })).status, 401);
});

t.test('a role has its own port, or is off', async (t) => {
  const { url, token } = urls[1]!;
  t.equal(await codeOf(`http://127.0.0.1:${metricsPort}/metrics`), 'ok');
  for (const path of ['', 'v1/genesis', 'v1/status', 'healthz'])
    t.equal(await codeOf(`http://127.0.0.1:${metricsPort}/${path}`, token), 'role-not-served');
  t.equal(await codeOf(`${url}/metrics`), 'role-not-served');
  t.equal(await codeOf(`${url}/v1/transactions`, token, 'POST'), 'role-not-served');
});

t.test("a token's request counts whichever check refuses it, and a stranger's does not", async (t) => {
  const { url, token } = urls[1]!;
  const failures = async (code: string) => {
    const metrics = await (await fetch(`http://127.0.0.1:${metricsPort}/metrics`)).text();
    const series = new RegExp(`^synod_user_requests_total{kind="\\w+",result="${code}"} (\\d+)`, 'gm');
    return [...metrics.matchAll(series)].reduce((sum, [, count]) => sum + Number(count), 0);
  };
  const cases = [
    { code: 'role-not-served', method: 'POST', path: '/v1/transactions', token },
    { code: 'host-unknown', path: '/v1/blocks/1', token, headers: { host: 'proxy.example' } },
    { code: 'origin-refused', path: '/v1/blocks/1', token, headers: { origin: 'https://shop.example' } },
    { code: 'role-missing', path: '/v1/blocks/1', token: await tokenAt('node-1', 'scraper', 'metrics') },
  ];
  for (const { code, method, path, token, headers } of cases) {
    const before = await failures(code);
    for (const credential of [{}, bearing('synod_guess'), bearing(token)]) {
      // `fetch` would not send another host name.
      const [response] = await once(
        request(url + path, { method, headers: { ...headers, ...credential } }).end(),
        'response',
      );
      response.resume();
    }
    t.equal(await failures(code), before + 1, code);
  }
});

t.test('[AUTH-5] a stranger gets only heads and epoch proofs from the client API', async (t) => {
  const ask = async (key: SecretKey, message: object) => {
    const request = { url: replicas[0]!.url, epochs, crypto: native, openSocket: openWebSocket, timeoutMs: 60_000 };
    const talk = new QueryConnection({ ...request, signer: clientSigner(key, chainId) });
    const answer = (await talk.ask(message as never))?.message;
    talk.end();
    if (answer === undefined) return talk.code;
    return answer.kind === 'receipts' ? `${answer.receipts.length} receipts` : answer.kind;
  };
  const digest = fromHex((await blockAt(1)).bundles[0].digest);
  // The fields, a reader's answer, and a stranger's answer.
  const kinds: Record<
    Exclude<ClientMessage['kind'], 'submit' | 'query-head' | 'notices'>,
    [object, string | null, string]
  > = {
    follow: [{ from: 1, to: 1, headersOnly: true, credit: 1 }, 'follow-blocks', 'read-refused'],
    credit: [{ blocks: 1 }, null, 'read-refused'],
    'query-bundle': [{ question: 1, digest }, '1 receipts', '0 receipts'],
    'query-epochs': [{ from: 1 }, 'epochs', 'epochs'],
    'query-notices': [{ known: new Uint8Array() }, 'notices-here', 'notices-here'],
    'query-checkpoint': [{}, 'checkpoint-here', 'read-refused'],
    'query-state': [{ height: 1, chunk: 0 }, 'state-here', 'read-refused'],
    'query-app': [{ what: 'snapshot', height: 1, part: 0 }, 'app-here', 'read-refused'],
    'follow-app': [{ from: 1, count: 1 }, 'app-statement', 'read-refused'],
    'query-proof': [
      { path: Buffer.from('count'), data: new Uint8Array(), height: 0, challenge: null },
      'app-here',
      'read-refused',
    ],
    challenge: [{ root: new Uint8Array(32) }, 'confirmation', 'read-refused'],
    'query-detail': [{ nonce: new Uint8Array(32), topic: Buffer.from('1') }, 'explain-here', 'read-refused'],
    'query-explain': [{ nonce: new Uint8Array(32) }, 'explain-here', 'read-refused'],
  };
  for (const [kind, [fields, served, refused]] of Object.entries(kinds)) {
    t.equal(await ask(SecretKey.generate(), { kind, ...fields }), refused, kind);
    if (served !== null) t.equal(await ask(named, { kind, ...fields }), served, kind);
  }
  await eventually(
    'each node has told the stranger its head',
    () => stranger.status().filter(({ claimedHeight }) => claimedHeight !== null).length === running.length,
  );
  await t.rejects(stranger.submit(Buffer.from('x')), { code: 'not-granted' });
});

t.test('a stream needs a grant, and ends with it', async (t) => {
  await t.rejects(stranger.follow({ from: 1 }).next(), { code: 'read-refused' });
  const { height } = await grant(stranger.publicKey);
  const stream = stranger.follow({ from: height });
  t.equal((await stream.next()).value?.header.height, height);
  await grant(stranger.publicKey, 0);
  await t.rejects(stream.next(), { code: 'read-refused' });
});

t.test('[AUTH-3] a token submits under its printed key until it is revoked', async (t) => {
  const shop = JSON.parse((await command('create', 'shop', '--role', 'submit,read', '--json')).stdout);
  t.notMatch(readFileSync(at('node-0', 'data/tokens/shop'), 'utf8'), shop.token.slice(-64));
  t.match((await command('list')).stdout, new RegExp(`shop +read,submit .* ${shop.clientKey}`));
  for (const { token, clientKey } of [shop, await new TokenStore(at('node-0', 'data')).create('other', ['submit'])]) {
    await reaches((await grant(fromHex(clientKey)!)).height);
    const headers = { ...bearing(token), 'content-type': 'application/octet-stream' };
    const response = await fetch(`${base}/v1/transactions?timeout=60000`, { method: 'POST', headers, body: 'x' });
    t.match(await blockAt(JSON.parse(await response.text()).height), { bundles: [{ client: clientKey }] });
  }
  const events = await fetch(`${base}/v1/events`, { headers: bearing(shop.token) });
  await Promise.all([t.rejects(events.text()), command('revoke', 'shop')]);
  t.equal(await codeOf(`${base}/v1/status`, shop.token), 'token-unknown');
});

t.test('commands, certifiedQuery and the page give each node its own token', async (t) => {
  t.match((await net.synod('why', '--replica', base)).stdout, /SYNOD_TOKEN_FILE/);
  writeFileSync(
    at('tokens'),
    [...urls, { url: 'https://proxy/a/', token: ops }].map(({ url, token }) => `${url} ${token}\n`).join(''),
    { mode: 0o600 },
  );
  process.env.SYNOD_TOKEN_FILE = at('tokens');
  t.same(findTokenInFile(at('tokens'), 'https://proxy/a/v1/why'), ops);
  for (const other of [
    'http://proxy/a',
    'https://proxy:1/a',
    'https://proxy/ab',
    'https://proxy/a/b',
    'https://proxy/a/v1/../../b',
  ])
    t.equal(findTokenInFile(at('tokens'), `${other}/v1/why`), undefined, other);
  t.match(
    JSON.parse((await net.ok('status', '--network', 'net', '--json')).stdout).replicas,
    running.map((name) => ({ name, answers: true })),
  );
  const past = JSON.parse((await net.synod('why', '--network', 'net', '--since', '8h', '--json')).stdout);
  t.same(past.incidentsFrom.toSorted(), running.toSorted());
  const query = { genesis: document, path: 'count' };
  await t.rejects(certifiedQuery({ ...query, urls: [base] }), /token-missing/);
  await t.resolves(certifiedQuery({ ...query, urls }));

  const browser = await launchBrowser();
  t.teardown(() => browser.close());
  const page = await browser.newPage();
  await page.goto(`${base}/#console`);
  for (const [token, words] of [
    [urls[1]!.token, 'refuses the token'],
    [ops, 'served by node-0'],
  ] as const) {
    await page.getByLabel('Token').fill(token);
    await page.keyboard.press('Enter');
    await page.getByText(words).first().waitFor();
  }
});

t.test('applications, observers, the console and a member that is behind still read', async (t) => {
  const keys = [await keyAt('node-3', 'replica.key'), SecretKey.generate()].map((secret) => ({ path: '', secret }));
  const peers = new AppPeers(
    RemoteNodes.fromConfig(
      unwrapOrThrow(loadConfig(at('node-3', 'config.json'))),
      epochs,
      () => chooseReadingKey(keys, epochs.last),
      new AbortController().signal,
    ),
  );
  t.match(await peers.fetchConfirmedState(1), { height: 1 });

  await net.observer('watch', { peers: net.config('node-3').peers });
  await net.nodes.get('watch')!.printed(/read-refused/);
  await grant((await keyAt('watch', 'replica.key')).publicKey);
  const block = `${net.api('watch')}/v1/blocks/1`;
  const token = await tokenAt('watch', 'ops', 'read');
  await serves(block, token);
  t.equal(await codeOf(block), 'token-missing');
  await net.stop('watch');

  const operators = running.map((name) => at('operators', `${name}.key`));
  for (const [key, words] of [
    [[], /^degraded/],
    [['--key', operators[0]!], /^the health of the network is unknown: this key has no read permission/],
  ] as const) {
    const program = new Program(['console', '--network', at(), ...key]);
    net.nodes.set('console', program);
    await program.printed('#console');
    const url = `${/http:[^#]+/.exec(program.stdout)}v1/events`;
    await eventually(`the headline is ${words}`, async () =>
      words.test((await described(url)).body.overview?.headline),
    );
    await net.stop('console');
  }

  await net.submit('node-0', await net.change('node-0', operators, ['change', 'param', 'set', 'blockBundlesMax=512']));
  net.start('node-3');
  await net.nodes.get('node-3')!.printed(/"observing".*"started"/s);
});
