// Access ends at all nodes of a real network: a firm's member and its two observers, beside two other firms.

import { cpSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { loadNodeReaderKey } from '../../../cli/shared/clients.ts';
import { unwrapOrThrow } from '../../../cli/shared/errors.ts';
import { resolvePublicKey } from '../../../cli/shared/key-files.ts';
import { findNetwork } from '../../../cli/shared/network.ts';
import { QueryConnection } from '../../../client/net/conversation.ts';
import { openWebSocket } from '../../../client/net/socket.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { readOwnReaderKey } from '../../../daemon/access/local-credentials.ts';
import { REVOCATION } from '../../../daemon/access/token-claims.ts';
import { TokenHolders } from '../../../daemon/access/token-holders.ts';
import { idOf } from '../../../daemon/access/token-record.ts';
import { TokenStore } from '../../../daemon/access/tokens.ts';
import { loadConfig } from '../../../daemon/config.ts';
import { clientSigner } from '../../../keys/client-key.ts';
import type { SecretKey } from '../../../keys/keypair.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { Program, synod } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const net = new EpochNet(t, testdir(t));
const at = (...path: string[]) => join(net.dir, 'net', ...path);
await net.generateKey('issuer.key');
await net.init({ protocol: 'raft', issuer: 'issuer.key', parameters: { viewTimeoutMs: 5_000 } });
const member = 'node-0';
const foreign = ['node-1', 'node-2'];
const observers = ['second', 'third'];
const firm = [member, ...observers];

const answers = (name: string, route: string) =>
  eventually(`${name} answers ${route}`, async () => (await fetch(net.api(name) + route).catch(() => null))?.ok);
async function start(name: string): Promise<void> {
  net.start(name, ...(observers.includes(name) ? ['--observe'] : []));
  await answers(name, '/healthz');
}

await Promise.all([member, ...foreign].map(start));
for (const name of observers) await net.observer(name, { peers: {} });
const granted = [...observers.map((name) => at(name, 'replica.key')), at('client.key')];
const publicKeys = granted.map((file) => toHex(resolvePublicKey(file)));
await net.ok('grant', 'add', ...publicKeys, '--key', 'issuer.key', '--network', 'net', '--timeout', '180s');
for (const name of firm) await answers(name, '/readyz');

const token = (line: string, input = '') => synod(['node', 'token', ...line.split(' ')], { cwd: net.dir, input });
const ask = (name: string, secret: string, route = '/v1/status') =>
  fetch(net.api(name) + route, { headers: { authorization: `Bearer ${secret}` } });
const statusAt = async (name: string, secret: string) => (await ask(name, secret)).status;
const statusesOf = (secret: string, names = firm) => Promise.all(names.map((name) => statusAt(name, secret)));

/** Creates a token at the member, and returns it when the member and the observers know each other as its holders. */
async function share(name: string): Promise<string> {
  const { stdout } = await token(`create ${name} net/${member} --role read --json`);
  const exported = await token(`export net/${member}`);
  for (const observer of observers) await token(`import net/${observer}`, exported.stdout);

  const id = idOf(new TokenStore(at(member, 'data')).readRecord(name)!);
  const countHolders = (node: string) =>
    new TokenHolders(at(node, 'data')).compare(new Map([[id, [REVOCATION]]])).unconfirmed.length;
  await eventually('each node knows the other two', () => firm.every((node) => countHolders(node) === 2));
  return JSON.parse(stdout).token;
}

t.test('AUTH-26: a revocation at any node ends the token at all of them, and its streams', async (t) => {
  for (const revoker of [member, 'second']) {
    const secret = await share('shop');
    t.strictSame(await statusesOf(secret), [200, 200, 200]);
    const stream = await ask('third', secret, '/v1/events');

    const others = firm.filter((name) => name !== revoker).join(', ');
    t.match(await token(`revoke shop net/${revoker}`), { code: 0, stdout: `shop is revoked here, and at ${others}.` });
    t.strictSame(await statusesOf(secret), [401, 401, 401]);
    await stream.text().catch(() => {});
    t.match(await token('revoke shop net/third'), { code: 0 }, 'a node that has learnt it agrees');
  }
  t.match(await token(`revoke shop net/${foreign[0]}`), { code: 2, stderr: 'there is no token shop' });
});

t.test('AUTH-26: a rotation ends the old token at all nodes, and only an import brings the new one', async (t) => {
  const old = await share('till');
  const rotated = await token(`rotate till net/${member} --overlap 0 --json`, old);
  t.equal(rotated.code, 0);
  const fresh = JSON.parse(rotated.stdout).token;
  t.strictSame([await statusesOf(old), await statusesOf(fresh)].flat(), [401, 401, 401, 200, 401, 401]);

  await token('import net/second', (await token(`export net/${member}`)).stdout);
  t.equal(await statusAt('second', fresh), 200);
  t.match(await token('revoke till net/third'), { code: 0 });
  t.strictSame(await statusesOf(fresh), [401, 401, 401]);
});

t.test('AUTH-27, AUTH-28: a holder that is down fails the command, and never serves the token again', async (t) => {
  const secret = await share('away');
  const kept = await share('kept');
  const last = await share('last');
  await net.stop('third');
  t.match(await token(`revoke away net/${member}`), { code: 4, stderr: /revoked here, but third may still accept/ });
  t.strictSame(await statusesOf(secret, [member, 'second']), [401, 401]);

  step(t, 'the holder learns from other firms, and serves alone');
  for (const name of [member, 'second']) await net.stop(name);
  await start('third');
  t.strictSame([await statusAt('third', secret), await statusAt('third', kept)], [401, 200]);

  step(t, 'a node that is down revokes, and tells the others when it is back');
  t.match(await token(`revoke kept net/${member}`), { code: 4, stderr: /This node is not running/ });
  await start(member);
  t.match(await token(`revoke away net/${member}`), { code: 0 });
  await eventually('the observer has learnt it', async () => (await statusAt('third', kept)) === 401);

  step(t, 'a host that is gone for good is forgotten');
  t.match(await token(`forget secnod net/${member}`), { code: 2 });
  t.match(await token(`forget second net/${member}`), { code: 0 });
  t.match(await token(`revoke last net/${member}`), { code: 0, stdout: 'last is revoked here, and at third.' });
  await start('second');
  t.strictSame([await statusAt('second', kept), await statusAt('second', last)], [401, 401]);
});

t.test('AUTH-27: a token whose record is damaged is revoked at the other nodes too', async (t) => {
  const secret = await share('torn');
  await eventually('the record is marked', () => new TokenHolders(at(member, 'data')).listSharedIds('torn').length > 0);
  writeFileSync(at(member, 'data/tokens/torn'), '');
  t.match(await token(`export net/${member}`), { code: 1, stderr: /left out.*torn/ });
  t.match(await token(`revoke torn net/${member}`), { code: 0 });
  t.strictSame(await statusesOf(secret, observers), [401, 401]);
});

const { epochs } = findNetwork({ network: at() });
const configOf = (name: string) => unwrapOrThrow(loadConfig(at(name, 'config.json')));
const everyNode = [...firm, ...foreign];

/** Returns `served`, or the code with which the node ends the connection. */
async function readAt(name: string, key: SecretKey): Promise<string> {
  const connection = new QueryConnection({
    url: `ws://127.0.0.1:${net.config(name).listen.port}`,
    signer: clientSigner(key, epochs.last.chainId),
    epochs,
    crypto: native,
    openSocket: openWebSocket,
    timeoutMs: 60_000,
  });
  const answer = await connection.ask({ kind: 'query-checkpoint' }, 'checkpoint-here');
  connection.end();
  return answer === null ? connection.code : 'served';
}

const isEverywhere = (result: string, key: SecretKey, names = everyNode) =>
  eventually(`the key is ${result}`, async () =>
    (await Promise.all(names.map((name) => readAt(name, key)))).every((each) => each === result),
  );

t.test("AUTH-25: a node's start outdates the read credential in a copy of its folder, at every node", async (t) => {
  for (const name of [member, 'second']) {
    step(t, name);
    const old = readOwnReaderKey(configOf(name))!;
    await isEverywhere('served', old);
    await net.stop(name);
    await start(name);
    await isEverywhere('read-refused', old);
    await isEverywhere('served', readOwnReaderKey(configOf(name))!);
  }
});

t.test('AUTH-25: the open stream of a copy ends, and that of the folder goes on', async (t) => {
  cpSync(at(member), at('copy'), { recursive: true });
  const follow = (folder: string) => new Program(['follow', '--network', at(folder), '--from', '1']);
  const stolen = follow('copy');
  const own = follow(member);
  t.teardown(() => own.end());
  for (const each of [stolen, own]) await each.printed(/^1 /m);

  const old = readOwnReaderKey(configOf(member))!;
  await net.stop(member);
  await start(member);
  await isEverywhere('read-refused', old);
  await net.ok('submit', 'after the move', '--network', 'net', '--key', 'net/client.key', '--timeout', '180s');

  await own.printed('after the move');
  t.equal(own.stdout.match(/^1 /gm)?.length, 1, 'no block comes twice');
  t.match(await stolen.ended, { stderr: 'read-refused' });
  t.notMatch(stolen.stdout, 'after the move');
});

t.test('AUTH-25, AUTH-28: a peer that was away, or that restarts alone, refuses the old credential', async (t) => {
  const old = readOwnReaderKey(configOf(member))!;
  await net.stop('third');
  await net.stop(member);
  await start(member);
  await isEverywhere('read-refused', old, foreign);
  await start('third');
  t.equal(await readAt('third', old), 'read-refused');

  for (const name of everyNode) await net.stop(name);
  await start('node-1');
  t.equal(await readAt('node-1', old), 'read-refused');
  await net.stop('node-1');
});

t.test('AUTH-25: commands read while their node is down, also if no peer has seen its last start', async (t) => {
  const old = readOwnReaderKey(configOf(member))!;
  await start(member);
  await net.kill([member]);
  await start('node-1');
  t.equal(await readAt('node-1', readOwnReaderKey(configOf(member))!), 'served');
  t.equal(await readAt('node-1', old), 'read-refused');

  step(t, 'a restored folder has only the key');
  rmSync(at(member, 'data/reader.json'));
  t.equal(await readAt('node-1', await loadNodeReaderKey({ config: configOf(member), epochs })), 'served');
});
