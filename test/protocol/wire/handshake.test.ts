// The handshake: each side proves its key, and no message of one handshake is valid in another.

import t from 'tap';
import { concat } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { asEpoch } from '../../../protocol/base/types.ts';
import { encodePayload, frameSigningBytes } from '../../../protocol/wire/codec.ts';
import { Handshake, type HandshakeMessage, type HandshakeStep, transcript } from '../../../protocol/wire/handshake.ts';
import * as fx from '../../support/wire/fixtures.ts';

const bin = (length: number) => new Uint8Array(length);
const frame = fx.frameOf({ kind: 'query-bundle', question: 7, digest: fx.hashOf(3) });

interface Side {
  readonly key: fx.TestKey;
  readonly machine: Handshake;
}

function side(role: 'replica' | 'client', at: 'initiator' | 'responder', key: fx.TestKey, changes: object = {}): Side {
  const nonce = fx.sha256(concat(key.publicKey, fx.text(at)));
  const options = {
    crypto: native,
    chainId: fx.chainId,
    epoch: fx.epoch,
    members: fx.members,
    side: at,
    role,
    key: key.publicKey,
    nonce,
    expected: null,
    ...changes,
  };
  return { key, machine: new Handshake(options) };
}
const signFrame = (message: HandshakeMessage, key: fx.TestKey, chainId = fx.chainId) => {
  const payload = encodePayload(message);
  return {
    kind: message.kind,
    payload,
    sender: key.publicKey,
    signature: key.sign(frameSigningBytes(chainId, message.kind, payload)),
  };
};
function resultOf(step: HandshakeStep | undefined) {
  if (step === undefined) return 'waiting';
  return 'refused' in step ? step.refused : step.peer;
}

/** Runs both sides to the end, and returns the result of each. */
function run(a: Side, b: Side): { readonly initiator: unknown; readonly responder: unknown } {
  let toB = a.machine.start().map((message) => signFrame(message, a.key));
  b.machine.start();
  let ofA: HandshakeStep | undefined;
  let ofB: HandshakeStep | undefined;
  for (let turn = 0; turn < 4 && toB.length > 0; turn++) {
    const toA: typeof toB = [];
    for (const each of toB) {
      ofB = b.machine.receive(each);
      if ('send' in ofB) toA.push(...ofB.send.map((message) => signFrame(message, b.key)));
    }
    toB = [];
    for (const each of toA) {
      ofA = a.machine.receive(each);
      if ('send' in ofA) toB.push(...ofA.send.map((message) => signFrame(message, a.key)));
    }
  }
  return { initiator: resultOf(ofA), responder: resultOf(ofB) };
}

t.test('WIRE-13 WIRE-14: the handshake', async (t) => {
  const [r0, r1, r2] = fx.replicas as [fx.TestKey, fx.TestKey, fx.TestKey];
  const peers = run(
    side('replica', 'initiator', r0, { expected: r1.publicKey }),
    side('replica', 'responder', r1, { epoch: asEpoch(3) }),
  );
  t.match(peers.initiator, { role: 'replica', replica: 1, epoch: 3 }, 'each knows the other, and its epoch');
  t.match(peers.responder, { role: 'replica', replica: 0, epoch: 0 });
  const guest = run(side('client', 'initiator', fx.client), side('replica', 'responder', r1));
  t.match(guest.responder, { role: 'client', replica: null, epoch: 0 });
  t.match(guest.initiator, { role: 'replica', replica: 1 });

  const stranger = fx.keyOf(fx.filled(0x77));
  const other = fx.hashOf(0x33);
  const refused: readonly (readonly [string, Side, Side, 'initiator' | 'responder', string])[] = [
    [
      'another replica than was called',
      side('replica', 'initiator', r0, { expected: r2.publicKey }),
      side('replica', 'responder', r1),
      'initiator',
      'handshake-unexpected-peer',
    ],
    [
      'a stranger that calls itself a replica',
      side('replica', 'initiator', stranger),
      side('replica', 'responder', r1),
      'responder',
      'handshake-not-a-member',
    ],
    [
      'a stranger that answers as a replica',
      side('client', 'initiator', fx.client),
      side('replica', 'responder', stranger),
      'initiator',
      'handshake-not-a-member',
    ],
    [
      'a client that answers',
      side('client', 'initiator', fx.client),
      side('client', 'responder', r1),
      'initiator',
      'handshake-not-a-replica',
    ],
    [
      'another chain',
      side('replica', 'initiator', r0, { chainId: other }),
      side('replica', 'responder', r1),
      'responder',
      'handshake-chain',
    ],
    ['itself', side('replica', 'initiator', r1), side('replica', 'responder', r1), 'responder', 'handshake-self'],
  ];
  for (const [name, a, b, who, code] of refused) t.equal(run(a, b)[who], code, name);
  t.end();
});

t.test('WIRE-13 WIRE-14: no message of one handshake is valid in another', async (t) => {
  const [r0, r1, r2] = fx.replicas as [fx.TestKey, fx.TestKey, fx.TestKey];
  const begin = (changes: object = {}) => {
    const a = side('replica', 'initiator', r0);
    const b = side('replica', 'responder', r1, changes);
    b.machine.start();
    const helloA = signFrame(a.machine.start()[0]!, r0);
    const answer = b.machine.receive(helloA);
    const helloB = signFrame('send' in answer ? answer.send[0]! : { kind: 'auth', transcript: fx.hashOf(0) }, r1);
    const step = a.machine.receive(helloB);
    const authA = signFrame('send' in step ? step.send[0]! : { kind: 'auth', transcript: fx.hashOf(0) }, r0);
    return { a, b, helloA, helloB, authA };
  };
  const fresh = begin();
  t.match(resultOf(fresh.b.machine.receive(fresh.authA)), { replica: 0 }, 'valid so far');

  const later = begin({ nonce: fx.filled(0x42) });
  t.equal(resultOf(later.b.machine.receive(fresh.authA)), 'handshake-transcript', 'an auth of an earlier connection');
  const mirror = begin();
  t.equal(resultOf(mirror.a.machine.receive(mirror.authA)), 'handshake-key-changed', 'its own auth sent back');
  t.equal(
    resultOf(begin().a.machine.receive(signFrame({ kind: 'auth', transcript: fx.hashOf(1) }, r1))),
    'handshake-transcript',
  );
  const { authA, a } = begin();
  const echoed = { ...authA, sender: r1.publicKey };
  t.equal(
    resultOf(a.machine.receive(echoed)),
    'handshake-transcript',
    'its own auth under the other name: the direction differs',
  );
  const relay = side('replica', 'responder', r2);
  relay.machine.start();
  relay.machine.receive(fresh.helloA);
  t.equal(
    resultOf(relay.machine.receive(fresh.authA)),
    'handshake-transcript',
    'an auth that was made for another replica',
  );
  const forged = begin();
  const bad = { ...forged.authA, signature: bin(64) };
  t.equal(resultOf(forged.b.machine.receive(bad)), 'handshake-signature');
  t.equal(resultOf(forged.b.machine.receive(forged.authA)), 'handshake-order', 'after a refusal there is nothing');
  const swapped = begin();
  t.equal(resultOf(swapped.b.machine.receive({ ...swapped.authA, sender: r2.publicKey })), 'handshake-key-changed');

  t.equal(resultOf(begin().b.machine.receive(frame)), 'handshake-order', 'another kind');
  const twice = begin();
  t.equal(resultOf(twice.b.machine.receive(twice.helloA)), 'handshake-order', 'a second hello');
  const early = side('replica', 'responder', r1);
  t.equal(resultOf(early.machine.receive(twice.helloA)), 'handshake-order', 'before the start');
  const torn = side('replica', 'responder', r1);
  torn.machine.start();
  t.equal(resultOf(torn.machine.receive({ ...twice.helloA, payload: bin(3) })), 'payload-malformed');
  t.strictSame(torn.machine.start(), [], 'one start only');
});

const speaking = (at: 'initiator' | 'responder', wireMin: number, wireMax: number): Side =>
  side('replica', at, fx.replicas[at === 'initiator' ? 0 : 1]!, { build: { version: at, wireMin, wireMax, rules: 1 } });

t.test('VER-1: both ends choose the highest common format', async (t) => {
  for (const [min, max, wire] of [
    [1, 2, 2],
    [3, 3, 3],
    [1, 9, 4],
    [4, 5, 4],
  ] as const)
    t.has(run(speaking('initiator', min, max), speaking('responder', 2, 4)), {
      initiator: { wire, build: { version: 'responder' } },
      responder: { wire, build: { version: 'initiator' } },
    });
  for (const [min, max] of [
    [1, 1],
    [5, 6],
    [4, 2],
  ] as const)
    t.equal(run(speaking('initiator', min, max), speaking('responder', 2, 4)).responder, 'handshake-version');
});

t.test('VER-2 VER-3: unknown fields of a hello are signed, and a refusal waits for the proof', async (t) => {
  for (const isCovered of [true, false]) {
    const a = speaking('initiator', 7, 8);
    const b = speaking('responder', 1, 1);
    b.machine.start();
    const plain = signFrame(a.machine.start()[0]!, a.key);
    // One more field in the array: [1, [2]].
    const payload = Uint8Array.of(plain.payload[0]! + 1, ...plain.payload.subarray(1), 0x92, 1, 0x91, 2);
    const step = b.machine.receive({
      ...plain,
      payload,
      signature: a.key.sign(frameSigningBytes(fx.chainId, 'hello', payload)),
    });
    if ('refused' in step) throw new Error(step.refused);
    const hash = transcript(fx.sha256, 1, {
      chainId: fx.chainId,
      initiatorKey: a.key.publicKey,
      responderKey: b.key.publicKey,
      initiatorHello: isCovered ? payload : plain.payload,
      responderHello: encodePayload(step.send[0]!),
    });
    const end = b.machine.receive(signFrame({ kind: 'auth', transcript: hash }, a.key));
    if (isCovered)
      t.has(end, { refused: 'handshake-version', proved: { send: [{ kind: 'auth' }], peer: { replica: 0 } } });
    else t.strictSame(end, { refused: 'handshake-transcript' });
  }
});
