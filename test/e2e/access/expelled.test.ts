// A member of a permissioned chain is removed. Readers still dial its host, which relays their calls to a member.
// Suite: wide.

import { once } from 'node:events';
import { type AddressInfo, createConnection, createServer } from 'node:net';
import { join } from 'node:path';
import t from 'tap';
import { readControlFile } from '../../../cli/shared/control-file.ts';
import { openKeyFile } from '../../../cli/shared/key-files.ts';
import { findNetwork, readNodeConfig } from '../../../cli/shared/network.ts';
import { type ConnectRequest, connect, openWebSocket } from '../../../client/index.ts';
import { QueryConnection, type QueryConnectionOptions } from '../../../client/net/conversation.ts';
import { type Bytes, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { readOwnReaderKey, readOwnToken } from '../../../daemon/access/local-credentials.ts';
import { clientSigner } from '../../../keys/client-key.ts';
import { SecretKey, signBytes } from '../../../keys/keypair.ts';
import { attachReaderPasses, deriveReader } from '../../../keys/reader-pass.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import { encodeGrant, NO_END } from '../../../protocol/chain/grant.ts';
import { encodeControl } from '../../../protocol/epoch/control.ts';
import { decodeFrame, encodeFrame, encodePayload, type Message } from '../../../protocol/wire/codec.ts';
import { Handshake } from '../../../protocol/wire/handshake.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { browserSocket, framesOf, Relay } from '../../support/sockets/sockets.ts';
import { testdir } from '../../support/testdir.ts';
import { must } from '../../support/wire/fixtures.ts';

t.setTimeout(0);

const net = new EpochNet(t, testdir(t));
const at = (...path: string[]) => join(net.dir, 'net', ...path);
const issuer = SecretKey.generate();
const key = SecretKey.generate();
await net.init({ replicas: 5, issuer: toHex(issuer.publicKey), parameters: { viewTimeoutMs: 5_000 } });
const { genesis, epochs, replicas: all } = findNetwork({ network: at() });
const { chainId } = genesis;
const { members } = genesis.initial;
const replicas = all.slice(0, 4).map(({ name, url }) => ({ name, url }));
const first = all[0]!;
const gone = all[4]!;
const goneKey = await openKeyFile(at(gone.name, 'replica.key'), undefined);
for (const { name } of all) net.start(name);

const open = (more: Partial<ConnectRequest>, openSocket = openWebSocket) =>
  connect({ genesis, replicas, key, options: { connectTimeoutMs: 90_000, openSocket }, ...more });
const writer = await open({});
t.teardown(() => writer.close());
let serial = 0;
function grant(client: Bytes) {
  const change = { issuer: issuer.publicKey, client, share: 10, end: NO_END, epoch: writer.epochs.last.epoch };
  return writer.submit(encodeGrant(chainId, { ...change, serial: ++serial }, (bytes) => signBytes(issuer, bytes)));
}
await grant(key.publicKey);
// A member that joined later has such a grant.
await grant(goneKey.publicKey);
const { height } = await writer.submit(Buffer.from('SECRET'));
const follow = { kind: 'follow', from: asHeight(height), to: asHeight(0), headersOnly: false, credit: 9 } as const;

/** Sends `follow`, and returns the kind of the answer, or the reason for the end. */
async function read(request: Partial<QueryConnectionOptions>, secret = key): Promise<string> {
  const own = { url: first.url, epochs, crypto: native, openSocket: openWebSocket, timeoutMs: 60_000 };
  const talk = new QueryConnection({ ...own, signer: clientSigner(secret, chainId), ...request });
  const answer = await talk.ask(follow);
  talk.end();
  return answer?.message.kind ?? talk.code;
}
for (const { url } of all) await eventually(`${url} serves`, async () => (await read({ url })) === 'follow-blocks');

const relay = await Relay.open(t, gone.url);
const asBrowser = (id: number) => ({ url: relay.url, openSocket: browserSocket, expected: members[id]!.publicKey });
await read(asBrowser(4));
const kept = relay.calls[0]!.up.at(-1)!;

t.test('WIRE-52: a query is valid once, and only in its own session', async (t) => {
  t.equal(must(decodeFrame(kept)).kind, 'follow');
  relay.calls[0]!.far.send(kept);
  t.equal(await relay.calls[0]!.closed, 'frame-signature', 'the same session');
  const request = { ...asBrowser(4), epochs, crypto: native, timeoutMs: 60_000 };
  const talk = new QueryConnection({ ...request, signer: clientSigner(key, chainId) });
  t.teardown(() => talk.end());
  await talk.ready;
  relay.calls[1]!.far.send(kept);
  t.equal(await relay.calls[1]!.closed, 'frame-signature', 'another session');
});

t.test('AUTH-9 AUTH-10: a source cannot read by passing its callers on', async (t) => {
  relay.to = first.url;
  const before = relay.calls.length;
  t.equal(await read({ url: relay.url }), 'closed');
  t.equal(await relay.calls[before]!.closed, 'handshake-transcript');
  const source = { name: 'archive', url: relay.url };
  const reader = await open({ replicas: [], sources: [source] }, browserSocket);
  await t.rejects(reader.follow({ from: height }).next(), { code: 'read-refused' });
  await reader.close();
  t.equal(await read(asBrowser(4)), 'handshake-unexpected-peer');
  t.notMatch(
    relay.calls
      .slice(before)
      .flatMap(({ down }) => down)
      .join(),
    'SECRET',
  );

  const named = { ...source, url: first.url, publicKey: toHex(members[0]!.publicKey) };
  const browser = await open({ replicas: [], sources: [named] }, browserSocket);
  t.equal((await browser.follow({ from: height }).next()).value?.header.height, height, 'a source with its key');
  await browser.close();
});

t.test('AUTH-11: a connection that binds nothing gets heads, but no block', async (t) => {
  const signer = clientSigner(key, chainId);
  const own = { crypto: native, chainId, epoch: epochs.last.epoch, key: key.publicKey, nonce: new Uint8Array(32) };
  const handshake = new Handshake({ ...own, members: null, side: 'initiator', role: 'client', expected: null });
  const heard: string[] = [];
  const reason = await new Promise((closed) => {
    const send = (messages: readonly Message[]) => {
      for (const message of messages) {
        const { kind } = message;
        const payload = encodePayload(message);
        socket.send(
          encodeFrame({ kind, payload, sender: key.publicKey, signature: signer.signStatement(kind, payload) }),
        );
      }
    };
    const message = (bytes: Bytes) => {
      const frame = must(decodeFrame(bytes));
      heard.push(frame.kind);
      if (frame.kind === 'follow-blocks') socket.close();
      if (frame.kind === 'hello') send(must(handshake.receive(frame)).send);
      if (frame.kind === 'auth') send([{ kind: 'query-head' }, follow]);
    };
    const socket = browserSocket(first.url, { open: () => send(handshake.start()), message, closed });
  });
  t.same([...new Set(heard), reason], ['hello', 'auth', 'head', 'read-refused']);
});

t.test('AUTH-9: the path to an observer and to the SDK shows no transaction', async (t) => {
  const chunks: Buffer[] = [];
  const peers: Record<string, string> = {};
  for (const { name, url } of all) {
    const tap = createServer((near) => {
      const far = createConnection(Number(new URL(url).port), '127.0.0.1');
      for (const [from, to] of [
        [near, far],
        [far, near],
      ] as const)
        from
          .on('error', () => {})
          .on('data', (data) => chunks.push(data))
          .on('close', () => to.destroy())
          .pipe(to);
    }).listen(0, '127.0.0.1');
    t.teardown(() => tap.close());
    await once(tap, 'listening');
    peers[name] = `ws://127.0.0.1:${(tap.address() as AddressInfo).port}`;
  }
  const reader = await open({ replicas: Object.entries(peers).map(([name, url]) => ({ name, url })) });
  t.equal((await reader.follow({ from: height }).next()).value?.header.height, height);
  await reader.close();

  const sources = { archive: { url: peers[first.name], publicKey: toHex(members[0]!.publicKey) } };
  const url = await net.observer('watch', { peers, sources });
  await grant((await openKeyFile(at('watch', 'replica.key'), undefined)).publicKey);
  await eventually('the observer serves', async () => (await read({ url })) === 'follow-blocks');
  await net.stop('watch');
  t.notMatch(Buffer.concat(chunks).toString('latin1'), /SECRET|Upgrade/);
});

const goneReader = readOwnReaderKey(readNodeConfig(at(gone.name)))!;

t.test('AUTH-12: a pass lets one key read one chain, and nothing more', async (t) => {
  const fresh = () => SecretKey.generate();
  for (const sponsors of [[goneKey], [goneKey, fresh()], [fresh(), goneKey]])
    t.equal(await read({}, attachReaderPasses(deriveReader(goneKey, chainId), sponsors, chainId)), 'follow-blocks');
  for (const [name, reader] of Object.entries({
    copied: Object.assign(fresh(), { passes: goneReader.passes }),
    short: Object.assign(fresh(), { passes: goneKey.publicKey }),
    'of a stranger': attachReaderPasses(fresh(), [fresh()], chainId),
    'passed on': attachReaderPasses(fresh(), [goneReader], chainId),
    'of another chain': attachReaderPasses(fresh(), [goneKey], epochs.last.hash),
  }))
    t.equal(await read({}, reader), 'read-refused', name);
  const client = await open({ key: goneReader });
  await t.rejects(client.submit(Buffer.from('x')), { code: 'not-granted' });
  await client.close();
});

t.test("a node's own token reads at that node alone, and cannot write", async (t) => {
  const headers = {
    authorization: `Bearer ${readOwnToken(readNodeConfig(at(gone.name)))}`,
    'content-type': 'application/octet-stream',
  };
  const status = async (name: string, route: string, more = {}) =>
    (await fetch(`${net.api(name)}/v1/${route}`, { headers, ...more })).status;
  t.same([await status(gone.name, 'grants'), await status(first.name, 'grants')], [200, 401]);
  t.equal(await status(gone.name, 'transactions', { method: 'POST', body: 'x' }), 403);
});

t.test('AUTH-5: the key of a removed member reads nothing, despite its grant', async (t) => {
  const member = await open({ key: goneKey });
  const reader = await open({ key: goneReader });
  t.teardown(() => Promise.all([member.close(), reader.close()]));
  const stream = reader.follow({ from: (await member.submit(Buffer.from('x'))).height });
  await stream.next();
  t.equal(await read({}, goneKey), 'follow-blocks');
  const operators = replicas.map(({ name }) => at('operators', `${name}.key`));
  const file = await net.change(first.name, operators, ['change', 'member', 'remove', gone.name]);
  await writer.submit(encodeControl(readControlFile(join(net.dir, file))));
  for (const { url } of replicas)
    await eventually(`${url} refuses`, async () => (await read({ url }, goneKey)) === 'read-refused');
  t.equal(await read({}, goneReader), 'read-refused', 'AUTH-12: nor does its pass');
  await t.rejects(member.submit(Buffer.from('y')), { code: 'not-granted' }, 'GRANT-8: nor does it write');
  const later = await writer.submit(Buffer.from('LATER'));
  const readOn = async () => {
    for await (const { header } of stream) if (header.height >= later.height) return;
  };
  await t.rejects(readOn(), { code: 'read-refused' }, 'an open stream ends');
});

t.test('AUTH-10: a reader with the old list proves nothing through the removed member', async (t) => {
  for (const openSocket of [openWebSocket, browserSocket]) {
    const before = relay.calls.length;
    // The others stay out of reach until the reader has asked the relay for epochs.
    const stale = [{ name: gone.name, url: relay.url }, ...replicas];
    const reader = await open({ replicas: stale }, (url, events) =>
      openSocket(url === relay.url || relay.calls.length > before + 1 ? url : 'ws://127.0.0.1:1', events),
    );
    t.equal((await reader.follow({ from: height }).next()).value?.header.height, height);
    await reader.close();
    const frames = relay.calls.slice(before).flatMap(({ up }) => framesOf(up));
    const own = frames.filter(({ sender }) => equalBytes(sender, key.publicKey));
    t.same([...new Set(own.map(({ kind }) => kind))], ['hello']);
    t.ok(frames.some(({ kind }) => kind === 'auth'));
  }
});
