// Each end of a connection knows the other's epoch, and members of two histories stay apart. Real sockets.
// test/protocol/epoch/history.test.ts has the rule that judges a frame by that epoch.

import t, { type Test } from 'tap';
import { native } from '../../../crypto/native.ts';
import { asEpoch, asHash, type ReplicaId } from '../../../protocol/base/types.ts';
import { ConnectionEpochs } from '../../../protocol/wire/announce.ts';
import type { Frame } from '../../../protocol/wire/frame.ts';
import { encodeHandshakePayload, type NewEpoch, type RemoteEnd } from '../../../protocol/wire/handshake.ts';
import { eventually } from '../../support/eventually.ts';
import {
  chainId,
  frame,
  memberKey,
  members,
  Node,
  numberOf,
  one,
  signer,
  zero,
} from '../../support/sockets/transport-world.ts';

/** One letter for each epoch, which stands for its hash. */
type History = string;

const hashOf = (letter: string) => asHash(new Uint8Array(32).fill(letter.charCodeAt(0)));
const lastOf = (history: History) => ({ epoch: asEpoch(history.length - 1), hash: hashOf(history.at(-1)!) });
const hashesOf = (history: History) => (epoch: number) =>
  epoch < history.length ? hashOf(history[epoch]!) : undefined;

/** Member 0 dials member 1. `isOlder`: member 1 names no hash. */
async function openPair(t: Test, ofA: History, ofB: History, { isOlder = false } = {}) {
  const options = { backoffMsMin: 20, backoffMsMax: 50, connectionMsMin: 0 };
  const namesHash = (self: ReplicaId, history: History) =>
    isOlder && self === one ? {} : { epochHashOf: hashesOf(history) };
  const b = await Node.open(one, [], { options, epoch: ofB.length - 1, ...namesHash(one, ofB) });
  const a = await Node.open(zero, [[one, b.port]], { options, epoch: ofA.length - 1, ...namesHash(zero, ofA) });
  t.teardown(() => Promise.all([a.close(), b.close()]));

  const enter = (node: Node, history: History) => {
    const self = node === a ? zero : one;
    const key = memberKey(self);
    const credentials = {
      crypto: native,
      chainId,
      epoch: () => lastOf(history).epoch,
      ...namesHash(self, history),
      members: () => members,
      key: key.publicKey,
      signStatement: signer(key),
    };
    node.enter({ self, credentials, peers: new Map(node === a ? [[one, `ws://127.0.0.1:${b.port}`]] : []) });
  };
  const awaitConnected = () =>
    eventually('both are connected', () => [a, b].every(({ transport }) => transport.connectedPeers().length === 1));
  const awaitApart = () =>
    eventually('both are apart, and the dialling member knows why', () => {
      const isKnown = a.transport.connectionFailures().some(({ code }) => code === 'other-history');
      return isKnown && [a, b].every(({ transport }) => transport.connectedPeers().length === 0);
    });
  return { a, b, enter, awaitConnected, awaitApart };
}

async function epochOfFrame(receiver: Node, number: number) {
  const found = await eventually('the frame arrives', () =>
    receiver.frames.find(({ bytes }) => numberOf(bytes) === number),
  );
  return found.sentIn;
}

t.test('[REC-42] [WIRE-55] each frame arrives with the epoch in which it was sent, on one connection', async (t) => {
  const { a, b, enter, awaitConnected } = await openPair(t, 'g', 'g');
  await awaitConnected();

  // So many bytes that some frames still wait in the queue at the change.
  for (let number = 1; number <= 12; number++) a.transport.send(one, frame(number, 400_000), 'bulk');
  await epochOfFrame(b, 1);
  for (let number = 13; number <= 24; number++) a.transport.send(one, frame(number, 400_000), 'bulk');
  a.transport.send(one, frame(100), 'vote');
  enter(a, 'gx');
  a.transport.send(one, frame(101), 'vote');
  a.transport.send(one, frame(102), 'bulk');

  for (const number of [24, 100]) t.strictSame(await epochOfFrame(b, number), lastOf('g'));
  for (const number of [101, 102]) t.strictSame(await epochOfFrame(b, number), lastOf('gx'));
  enter(b, 'gx');
  b.transport.send(zero, frame(103), 'vote');
  t.strictSame(await epochOfFrame(a, 103), lastOf('gx'));
  t.equal(a.seen('disconnected 1') + b.seen('disconnected 0'), 0);
});

for (const [ofA, ofB] of [
  ['gx', 'gy'],
  ['gxz', 'gy'],
  ['gx', 'gyz'],
] as const)
  t.test(`[REC-43] the histories ${ofA} and ${ofB} do not connect, until one member has rejoined`, async (t) => {
    const { a, b, enter, awaitApart, awaitConnected } = await openPair(t, ofA, ofB);
    await awaitApart();
    t.strictSame(a.frames, []);

    enter(a, `${ofB}w`);
    await awaitConnected();
    await eventually(
      'the reason is gone',
      () => !a.transport.connectionFailures().some(({ replica }) => replica === one),
    );
    t.notMatch([...a.logs, ...b.logs].join(), 'punished');
  });

t.test('[REC-43] an open connection closes when its ends enter different epochs', async (t) => {
  const { a, b, enter, awaitApart, awaitConnected } = await openPair(t, 'g', 'g');
  await awaitConnected();
  enter(a, 'gx');
  a.transport.send(one, frame(1), 'vote');
  t.strictSame(await epochOfFrame(b, 1), lastOf('gx'));

  enter(b, 'gy');
  await awaitApart();
});

t.test('[WIRE-55] a peer that names no hash stays connected, and gets no frame of an unknown kind', async (t) => {
  const { a, b, enter, awaitConnected } = await openPair(t, 'g', 'g', { isOlder: true });
  await awaitConnected();
  for (const node of [a, b]) enter(node, 'gx');
  a.transport.send(one, frame(1), 'vote');
  b.transport.send(zero, frame(2), 'vote');

  await epochOfFrame(b, 1);
  t.equal(await epochOfFrame(a, 2), undefined);
  t.equal(a.seen('disconnected 1') + b.seen('disconnected 0'), 0);
});

t.test('[WIRE-55] a new-epoch counts once, on its own connection, and under the proved key', async (t) => {
  const session = hashOf('s');
  // The cast: the class reads only these fields.
  const peer = { epoch: asEpoch(1), epochHash: hashOf('x'), session } as RemoteEnd;
  const epochs = new ConnectionEpochs({ crypto: native, chainId, epoch: asEpoch(1) }, peer);
  const receive = (change: Partial<NewEpoch>, by = one) => {
    const payload = encodeHandshakePayload({ kind: 'new-epoch', ...lastOf('gxy'), session, ...change });
    const signature = signer(memberKey(by))('new-epoch', payload);
    const signed: Frame = { kind: 'new-epoch', payload, sender: memberKey(by).publicKey, signature };
    return epochs.receive(signed, memberKey(one).publicKey)?.refused;
  };

  t.equal(receive({ session: hashOf('t') }), 'new-epoch-session');
  t.equal(receive({}, zero), 'new-epoch-signature');
  t.equal(receive({ epoch: asEpoch(1) }), 'new-epoch-order');
  t.strictSame(epochs.peer, lastOf('gx'));
  t.equal(receive({}), undefined);
  t.strictSame(epochs.peer, lastOf('gxy'));
  t.equal(receive({}), 'new-epoch-order');
});
