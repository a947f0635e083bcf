// The SDK and the command line as a ledger's user meets them, on real processes: wrong setups, outages and liars.
// Suite: wide.

import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import t from 'tap';
import { openKeyFile } from '../../../cli/shared/key-files.ts';
import {
  type ClientError,
  connect,
  fetchValueProof,
  LedgerClient,
  type StreamStatus,
  UserKey,
} from '../../../client/index.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

/** Longer than the test may take, so a call that retries in vain never passes. */
const FOREVER_MS = 3_600_000;

t.test('a user of a ledger', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const app = modulePath('apps/examples/tickets/ledger.ts');
  await net.init({ app, parameters: { viewTimeoutMs: 5_000 } });
  const tokenOf = async (name: string, role: string) =>
    /synod_\S+/.exec((await net.synod('node', 'token', 'create', name, 'net/node-1', '--role', role)).stdout)![0];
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

  await t.test('each wrong setup has its own code, and fails without a retry', async (t) => {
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

  await t.test('a failure that may pass asks for a retry', async (t) => {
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

  await t.test('a client with several nodes leaves the dead one and the liar', async (t) => {
    const urls = [await serve((request) => request.socket.destroy()), await answering(200, `${genesis}`), url];
    t.has(await new LedgerClient({ genesis, urls, token, timeoutMs: FOREVER_MS }).value('a'), { value: undefined });
    const expired = new UserKey(new Uint8Array(32)).sign(ledger.chainId, {}, { id: 'a', expires: 1 });
    t.has(await new LedgerClient({ genesis, urls, token, timeoutMs: FOREVER_MS }).submit(expired), { status: 'never' });
  });

  const use = (...words: string[]) => net.synod('ledger', ...words, '--network', 'net');
  await t.test('the command line sends, asks again, reads and lists', async (t) => {
    const id = (await net.ok('keys', 'generate', 'user.key', '--unencrypted')).stdout.trim();
    const send = (body: string, ...more: string[]) => use('send', body, '--key', 'user.key', ...more);
    const take = '{"op":"take","seat":"A001"}';
    t.match(await send(take, '--id', 'seat', '--save', 'take.signed', '--proof', 'take.json'), {
      code: 0,
      stdout: /^applied, events/,
    });
    const seed = await openKeyFile(join(net.dir, 'user.key'), undefined);
    const signed = (expires: number) => toHex(new UserKey(seed).sign(ledger.chainId, {}, { id: 'a', expires }));
    const [conflict, proof, again, refused, rounded, never, unknown, value, absent, list, closed] = await Promise.all([
      send('{}', '--id', 'seat'),
      net.synod('verify', 'take.json', '--network', 'net'),
      use('fate', 'take.signed', '--json'),
      send(take),
      send('{"amount":1000000000000000065}'),
      use('fate', signed(0)),
      use('fate', signed(Date.now() + FOREVER_MS)),
      use('get', 'seat/A001'),
      use('get', 'seat/B002'),
      use('list', 'seat/'),
      use('get', 'seat/A001', '--replica', url),
    ]);
    t.match(conflict, { code: 1, stdout: /^conflict/ });
    t.match(proof, { code: 0, stdout: /applied/ });
    t.match(JSON.parse(again.stdout), { status: 'applied', signer: id });
    t.match(refused, { code: 1, stdout: /^refused "not-yours"/ });
    t.match(rounded, { code: 2, stderr: /is too large or too precise; write it as a string/ });
    t.match(never, { code: 7, stdout: /has expired; its id is unused since/, stderr: /--id a and --first-attempt/ });
    t.match(unknown, { code: 8, stderr: /--first-attempt.*synod ledger fate [0-9a-f]+/s });
    t.has(value, { code: 0, stdout: `"${id}"\n` });
    t.match(closed, { code: 2, stderr: /token-missing/ });
    t.has(absent, { code: 1, stdout: '' });
    t.has(list, { code: 0, stdout: `"seat/A001" "${id}"\n` });
  });

  await t.test('[FATE-11] the command checks a repeat against --first-attempt, if it can use that time', async (t) => {
    const send = (time: string, ...more: string[]) =>
      use('send', '{"op":"take","seat":"A001"}', '--key', 'user.key', '--first-attempt', time, ...more);
    const [repeat, ahead, withoutZone, withoutId] = await Promise.all([
      send('2020-01-31T12:00:00+01:00', '--id', 'seat'),
      send('2999-01-31T12:00:00Z', '--id', 'other'),
      send('2020-01-31T12:00:00', '--id', 'other'),
      send('2020-01-31T12:00:00Z'),
    ]);
    t.match(repeat, { code: 0, stdout: /^applied, events/ });
    t.match(ahead, { code: 2, stderr: /\[first-attempt-ahead\]\n.*--first-attempt/ });
    t.match(withoutZone, { code: 2, stderr: /--first-attempt.*with its zone/ });
    t.match(withoutId, { code: 2, stderr: /--first-attempt needs --id/ });
  });

  await t.test('fates count apart from values, whose failures they would hide', async (t) => {
    const served = async (kind: string) => {
      const metrics = await (await fetch(`${url}/metrics`)).text();
      const series = new RegExp(`^synod_user_requests_total{kind="${kind}",result="served"} (\\d+)`, 'm');
      return Number(series.exec(metrics)?.[1] ?? 0);
    };
    const kindsOf = async (call: () => Promise<unknown>) => {
      const fates = await served('fate');
      const values = await served('value');
      await call();
      return { fate: (await served('fate')) > fates, value: (await served('value')) > values };
    };
    const onlyFate = { fate: true, value: false };
    const onlyValue = { fate: false, value: true };
    const user = new UserKey(new Uint8Array(32).fill(1));
    const transaction = user.sign(ledger.chainId, {}, { id: 'a', expires: 1 });
    for (const client of [ledger, new LedgerClient({ genesis, url: members[1]!.address, timeoutMs: 180_000 })]) {
      t.same(await kindsOf(() => client.fate(transaction)), onlyFate);
      t.same(await kindsOf(() => client.value('a')), onlyValue);
      t.same(await kindsOf(() => client.list({ prefix: 'seat/' })), onlyValue);
    }
    const headers = { authorization: `Bearer ${token}` };
    t.same(await kindsOf(async () => (await fetch(`${url}/v1/outcomes`, { headers })).text()), onlyFate);
  });

  await t.test('a node without a quorum does not look like a quiet chain', async (t) => {
    const replicas = members.map(({ name, address }) => ({ name, url: address }));
    const client = await connect({ genesis, replicas, options: { connectTimeoutMs: 120_000 } });
    const ending = new AbortController();
    t.teardown(() => ending.abort());
    t.teardown(() => client.close());
    let blocks = '';
    client.follow({ from: 'newest', onStatus: (status) => (blocks = status) });
    let last = '';
    const onStatus = (heard: StreamStatus) => (last = heard.status === 'live' ? 'live' : heard.error.code);
    const seen: string[] = [];
    const reading = (async () => {
      for await (const { status } of ledger.outcomes({ onStatus, signal: ending.signal })) seen.push(status);
    })();
    await eventually('both are live', async () => last === 'live' && blocks === 'live');
    t.strictSame(seen, ['applied', 'refused']);
    await net.kill(['node-2', 'node-3']);
    const impatient = new LedgerClient({ genesis, url, token, timeoutMs: 1_000 });
    t.match(await failure(impatient.outcomes({ from: 2 }).next()), / retry$/, 'without a listener');
    await eventually('both report the outage', async () => last === 'no-quorum' && blocks === 'outage');
    ending.abort();
    await reading;
  });
});
