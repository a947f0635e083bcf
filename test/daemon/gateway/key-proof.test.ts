// A client's proof of its key counts only for the node that it meant, and only on its own connection.

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import t from 'tap';
import { WebSocketServer } from 'ws';
import { connect } from '../../../client/index.ts';
import { ClientAuthenticator, type ClientAuthenticatorOptions } from '../../../client/net/authenticator.ts';
import { QueryConnection } from '../../../client/net/conversation.ts';
import { openWebSocket } from '../../../client/net/socket.ts';
import { type Bytes, concat } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { clientSigner } from '../../../keys/client-key.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { thisBuild } from '../../../protocol/base/versions.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { decodeFrame, type Frame, frameSigningBytes } from '../../../protocol/wire/frame.ts';
import { Handshake, type HandshakeOptions, type RemoteEnd } from '../../../protocol/wire/handshake.ts';
import { context, world } from '../../support/sockets/gateway-world.ts';
import * as fx from '../../support/wire/fixtures.ts';

const { chainId } = fx;
const { genesis } = context;
const epochs = new EpochChain({ genesis, crypto: native });
const closed = { ...epochs.last, issuers: [fx.client.publicKey] };
const signer = clientSigner(SecretKey.generate(), chainId);
const node = fx.replicas[1]!;
const exporter = fx.filled(1);
const other = fx.filled(2);

/** Runs a handshake in memory. `peer` is the client as the node knows it, or the node's refusal. */
function shake(client: Partial<ClientAuthenticatorOptions>, server: Partial<HandshakeOptions> = {}) {
  const sent: Frame[] = [];
  const send = (bytes: Bytes) => sent.push(fx.must(decodeFrame(bytes)));
  const own = { crypto: native, document: closed, signer, expected: node.publicKey, binding: null, send };
  const caller = new ClientAuthenticator({ ...own, ...client });
  const handshake = new Handshake({
    crypto: native,
    chainId,
    epoch: fx.epoch,
    members: fx.members,
    side: 'responder',
    role: 'replica',
    key: node.publicKey,
    nonce: randomBytes(32),
    expected: null,
    ...server,
  });
  handshake.start();
  let peer: RemoteEnd | string | null = null;
  for (const frame of sent) {
    const step = handshake.receive(frame);
    peer = 'refused' in step ? step.refused : step.peer;
    if (!('refused' in step)) for (const message of step.send) caller.onHandshakeFrame(fx.frameOf(message, node));
  }
  return { peer, caller, sent };
}

t.test('WIRE-51: a client with TLS is accepted only on its own TLS connection', async (t) => {
  t.has(shake({ binding: exporter }, { binding: exporter }).peer, { boundTo: 'tls', key: signer.publicKey });
  for (const binding of [other, null]) t.equal(shake({ binding: exporter }, { binding }).peer, 'handshake-transcript');
  t.has(shake({}, { binding: exporter }).peer, { boundTo: 'session' }, 'a proxy may use TLS towards the node');
});

t.test('WIRE-52: a query without TLS signs the session and its number', async (t) => {
  const { peer, caller, sent } = shake({});
  for (const number of [0, 1]) {
    caller.send({ kind: 'query-head' });
    const { payload, signature } = sent.at(-1)!;
    const part = concat((peer as RemoteEnd).session, Uint8Array.of(0, 0, 0, 0, 0, 0, 0, number), payload);
    t.ok(native.verify(signer.publicKey, frameSigningBytes(chainId, 'query-head', part), signature));
  }
});

t.test('AUTH-10: a client proves its key only to the expected node, or over bound TLS', async (t) => {
  const keyOf = ({ peer }: ReturnType<typeof shake>) => (peer as RemoteEnd).key;
  t.same(keyOf(shake({})), signer.publicKey);
  t.same(keyOf(shake({ expected: null, binding: exporter }, { binding: exporter })), signer.publicKey);
  t.notSame(keyOf(shake({ expected: null })), signer.publicKey);
  t.same(
    shake({ expected: fx.replicas[2]!.publicKey }).sent.map(({ kind }) => kind),
    ['hello'],
  );
  const sources = [{ name: 'archive', url: 'ws://127.0.0.1:1', publicKey: 'ab' }];
  await t.rejects(connect({ genesis, replicas: [], sources }), { code: 'option-invalid' });
});

t.test('VER-3: a client refuses a node of an earlier wire format, whatever it binds', async (t) => {
  const old = { build: { ...thisBuild, wireMin: 1, wireMax: thisBuild.wireMin - 1 } };
  for (const binding of [exporter, null])
    for (const client of [{}, { document: epochs.last }, { signer: undefined }])
      t.equal(shake({ binding, ...client }, old).peer, 'handshake-version');
});

t.test('AUTH-9: the SDK of Node never falls back to plain text', async (t) => {
  const server = new WebSocketServer({ host: '127.0.0.1', port: 0 });
  t.teardown(() => server.close());
  await once(server, 'listening');
  const url = `ws://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const event = await new Promise((resolve) => {
    const socket = openWebSocket(url, { open: () => resolve('open'), message() {}, closed: () => resolve('closed') });
    t.teardown(() => socket.close());
  });
  t.equal(event, 'closed');
});

t.test('AUTH-5: a query that waits until after a revocation is not answered', async (t) => {
  const verdicts = [true, false];
  const { port } = (await world(t, { mayRead: () => verdicts.shift() === true })).transport;
  const request = { epochs, signer, crypto: native, openSocket: openWebSocket, timeoutMs: 30_000 };
  const talk = new QueryConnection({ ...request, url: `ws://127.0.0.1:${port}` });
  t.equal(await talk.ask({ kind: 'query-checkpoint' }), null);
  t.equal(talk.code, 'read-refused');
});

t.test('REC-54: a node that lacks a recovery still takes notices, which each command sends first', async (t) => {
  const client = await (await world(t, { lacksRecovery: () => true })).client();
  client.send({ kind: 'notices', notices: [Uint8Array.of(1)] });
  client.send({ kind: 'query-notices', known: new Uint8Array() });
  client.send({ kind: 'query-head' });
  await client.next('notices-here');
  await client.next('head');

  client.send({ kind: 'query-checkpoint' });
  t.match(await client.closed(), 'recovery-missing');
});
