// Frames of peers and clients. A valid one passes, and each single change is refused with its code.

import t from 'tap';
import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { asEpoch, asHeight, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import { HEADER_BYTES } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { survivesEpochChange } from '../../../protocol/engine/begin-epoch.ts';
import { signersOf } from '../../../protocol/verify/epoch-chain.ts';
import {
  checkpointSigningText,
  decodePeerFrame,
  epochOfFrame,
  signingBytes,
  type VerifyContext,
  verifyCheckpointProof,
  verifyFrame,
  verifyMessage,
} from '../../../protocol/verify/verify.ts';
import type { Message } from '../../../protocol/wire/codec.ts';
import type {
  Blocks,
  CheckpointCertificate,
  ReplicaMessage,
  SignedMessage,
  StandingMessage,
} from '../../../protocol/wire/replica-messages.ts';
import { epoch1, stateAt4 } from '../../support/core/three-epochs.ts';
import * as fx from '../../support/wire/fixtures.ts';
import { codeOf, verifyContext as context, epoch } from '../../support/wire/fixtures.ts';
import { b1, b2, b3, first, noHeader, other, second, successors, verdict } from '../../support/wire/proofs.ts';

const three = [0, 1, 2].map((i) => fx.viewChange(5, i, i === 2 ? null : b1));
function standing(changes: object = {}): ReplicaMessage {
  return {
    kind: 'standing',
    epoch: fx.epoch,
    nonce: fx.filled(9),
    commit: fx.certificate(b2),
    prepared: fx.certificate(b2, 'prepare'),
    stable: fx.checkpoint(b1),
    asked: three[1]!,
    ...changes,
  };
}
const messages: readonly ReplicaMessage[] = [
  {
    kind: 'status',
    epoch: fx.epoch,
    view: asView(1),
    active: true,
    height: asHeight(7),
    hash: fx.hashOf(1),
    stable: asHeight(0),
    lowest: asHeight(1),
    time: asWallTime(5),
    voting: true,
    diskLow: false,
    suspects: false,
  },
  fx.batch(b1.bundles),
  { kind: 'ack', epoch: fx.epoch, flight: 1 },
  fx.compactBlock(b1, 2),
  { kind: 'fetch-blocks', from: asHeight(1), to: asHeight(9) },
  {
    kind: 'blocks',
    blocks: [
      { block: b1, certificate: null },
      { block: b2, certificate: fx.certificate(b2) },
    ],
    tail: null,
  },
  { kind: 'blocks', blocks: [], tail: null },
  { kind: 'fetch-block', height: asHeight(5), hash: fx.hashOf(2) },
  { kind: 'block-data', block: b1 },
  { kind: 'checkpoint', ...fx.positionOf(b1) },
  { kind: 'fetch-checkpoint' },
  { kind: 'checkpoint-proof', checkpoint: fx.checkpoint(b1), headerBytes: b1.headerBytes },
  { kind: 'fetch-state', height: asHeight(64), chunk: 1 },
  { kind: 'state-chunk', height: asHeight(64), chunk: 3, bytes: fx.filled(1), proof: [fx.hashOf(1)] },
  { kind: 'pre-prepare', epoch: fx.epoch, view: asView(2), block: b1 },
  { kind: 'prepare', epoch: fx.epoch, view: asView(2), height: asHeight(3), hash: fx.hashOf(4) },
  { kind: 'commit', epoch: fx.epoch, view: asView(2), height: asHeight(3), hash: fx.hashOf(4) },
  three[0]!.message,
  { kind: 'new-view', epoch: fx.epoch, view: asView(5), viewChanges: three },
  { kind: 'fetch-standing', epoch: fx.epoch, nonce: fx.filled(9) },
  standing(),
  fx.shownVotes([b1]),
];

const raft = { ...context, protocol: 'raft' } as const;
const check = (message: ReplicaMessage) => codeOf(verifyMessage(fx.signed(message), context));
const noMsgpack = Uint8Array.of(0xc1);
const answer = (blocks: Blocks['blocks'], tail: Blocks['tail'] = null) => check({ kind: 'blocks', blocks, tail });
const uncertified = { block: first, certificate: null };

t.test('[WIRE-53] each shown vote has the signature of the named member, for that very position', async (t) => {
  const shown = fx.shownVotes([b1, fx.block([])]);
  const [one, other] = shown.votes;
  const framed: Partial<typeof shown>[] = [
    { signer: asReplicaId(1) },
    { phase: 'commit' },
    { view: asView(9) },
    { height: asHeight(9) },
    { votes: [one!, { ...other!, hash: fx.hashOf(1) }] },
    { votes: [{ ...one!, hash: fx.hashOf(1) }, other!] },
  ];
  t.equal(check(shown), 'ok');
  for (const change of framed) t.equal(check({ ...shown, ...change }), 'certificate-signature');
  t.equal(check({ ...shown, signer: asReplicaId(9) }), 'sender-unknown');
});

t.test('[WIRE-5] a small payload is copied out of its frame, and a large one is not', async (t) => {
  const isCopied = (bytes: number) => {
    const frame = fx.frameOf(fx.batch([fx.bundle(1, [fx.filled(1, bytes)])]));
    return fx.must(decodePeerFrame(frame, context)).payload.buffer !== frame.payload.buffer;
  };
  t.strictSame([10, 20_000].map(isCopied), [true, false]);
});

t.test('WIRE-18 WIRE-19: a frame is accepted only from its sender, on its chain, as its kind', async (t) => {
  for (const message of messages) {
    const frame = fx.frameOf(message, fx.replicas[1]!);
    const verified = verifyFrame(frame, context);
    if ('refused' in verified) {
      t.fail(`${message.kind}: ${verified.refused} ${verified.field}`);
      continue;
    }
    t.equal(verified.sender, 1, message.kind);
    const changed = Uint8Array.from(frame.signature);
    changed[7]! ^= 1;
    t.equal(
      codeOf(verifyFrame({ ...frame, signature: changed }, context)),
      'signature-invalid',
      `${message.kind}, its signature changed`,
    );
    t.equal(
      codeOf(verifyFrame({ ...frame, sender: fx.members[2]!.publicKey }, context)),
      'signature-invalid',
      `${message.kind} in another’s name`,
    );
    t.equal(
      codeOf(verifyFrame({ ...frame, sender: fx.client.publicKey }, context)),
      'sender-unknown',
      `${message.kind} of a stranger`,
    );
    t.equal(
      codeOf(verifyFrame(frame, { ...context, chainId: fx.hashOf(5) })),
      'signature-invalid',
      `${message.kind} on another chain`,
    );
    // Changing any byte of the payload breaks either the signature or the format.
    // [LANE-7] Only the header's body hash binds a compact block's batches and picks, which come last.
    const signedBytes =
      message.kind === 'compact-block'
        ? Buffer.from(frame.payload).indexOf(message.batches[0]!, 0, 'hex')
        : frame.payload.length;
    for (let i = 0; i < signedBytes; i += frame.payload.length > 600 ? 11 : 1) {
      const payload = Uint8Array.from(frame.payload);
      payload[i]! ^= 1;
      if (codeOf(verifyFrame({ ...frame, payload }, context)) === 'ok')
        t.fail(`${message.kind}: byte ${i} is not signed`);
    }
  }
  const commit = fx.frameOf(messages.find(({ kind }) => kind === 'commit')!);
  t.equal(codeOf(verifyFrame({ ...commit, kind: 'prepare' }, context)), 'signature-invalid', 'a commit is no prepare');
  const fetch = fx.frameOf({ kind: 'fetch-state', height: asHeight(3), chunk: 5 });
  t.equal(
    codeOf(verifyFrame({ ...fetch, kind: 'fetch-blocks' }, context)),
    'signature-invalid',
    'one payload, another kind',
  );
  t.equal(codeOf(verifyFrame(fx.frameOf({ kind: 'query-head' }), context)), 'kind-not-allowed');
  t.equal(codeOf(verifyFrame({ ...commit, payload: Uint8Array.of(0xc1) }, context)), 'payload-malformed');
  const opened = decodePeerFrame({ ...commit, signature: new Uint8Array(64) }, context);
  t.notOk('refused' in opened, 'opening looks at no signature');
  const outsider: SignedMessage<ReplicaMessage> = { ...fx.signed(messages[14]!), sender: asReplicaId(4) };
  t.equal(codeOf(verifyMessage(outsider, context)), 'sender-unknown');
  // A proposal is its primary's own prepare.
  const proposal = fx.signed({ kind: 'pre-prepare', epoch: fx.epoch, view: asView(2), block: b1 });
  const prepare = fx.signed({
    kind: 'prepare',
    epoch: fx.epoch,
    view: asView(2),
    height: b1.header.height,
    hash: b1.hash,
  });
  t.equal(toHex(proposal.signature), toHex(prepare.signature));
  t.equal(
    toHex(signingBytes(fx.chainId, fx.signed({ kind: 'checkpoint', ...fx.positionOf(b1) }).message, new Uint8Array(0))),
    toHex(fx.text(checkpointSigningText(fx.chainId, fx.positionOf(b1)))),
  );
});

t.test(
  'WIRE-18 CFT-W-2: in crash-fault mode a frame and its bundles are accepted on trust from the sender',
  async (t) => {
    const trusted: VerifyContext = { ...context, protocol: 'multi-paxos' };
    const [good] = b1.bundles as [SignedBundle];
    const forged: SignedBundle = { ...good, signature: fx.replicas[0]!.sign(good.payload) };
    const value = fx.block([forged, fx.bundle(2, [fx.text('b')])]);
    const head = { epoch: fx.epoch, term: asView(9), prev: asHeight(2), prevTerm: asView(1), decided: asHeight(1) };
    const carriers: readonly [VerifyContext, ReplicaMessage][] = [
      [trusted, fx.batch([forged, good])],
      [trusted, { kind: 'block-data', block: value }],
      [trusted, { kind: 'accept', epoch: fx.epoch, ballot: asView(5), value }],
      [
        { ...trusted, protocol: 'fast-paxos' },
        { kind: 'fast-accept', epoch: fx.epoch, ballot: asView(5), value },
      ],
      [
        { ...trusted, protocol: 'raft' },
        { kind: 'append-entries', ...head, entry: { term: asView(7), value } },
      ],
      [
        { ...trusted, protocol: 'raft' },
        { kind: 'append-entries', ...head, entry: null },
      ],
    ];
    for (const [who, message] of carriers) {
      const frame = fx.frameOf(message, fx.replicas[1]!);
      t.equal(codeOf(verifyFrame(frame, who)), 'ok', message.kind);
      t.equal(codeOf(verifyFrame({ ...frame, sender: fx.members[2]!.publicKey }, who)), 'signature-invalid');
      for (let i = 0; i < frame.payload.length; i += frame.payload.length > 900 ? 3 : 1) {
        const payload = Uint8Array.from(frame.payload);
        payload[i]! ^= 1;
        if (codeOf(verifyFrame({ ...frame, payload }, who)) === 'ok')
          t.fail(`${message.kind}: byte ${i} is not signed`);
      }
    }
    const passes = (bundle: SignedBundle, from: Protocol, protocol: Protocol) =>
      survivesEpochChange(bundle, { from, to: { ...context.document, protocol }, crypto: context.crypto });
    t.ok(passes(forged, 'raft', 'multi-paxos'));
    t.notOk(passes(forged, 'raft', 'pbft'), 'who may lie is shown the signature');
    t.ok(passes(good, 'raft', 'pbft'));
    t.ok(passes(forged, 'pbft', 'pbft'), 'and whoever could lie before has been shown it');
  },
);

t.test('WIRE-19: a value of another chain or epoch is refused in every kind of message', async (t) => {
  const at = { epoch: fx.epoch, ballot: asView(5) };
  const head = { epoch: fx.epoch, term: asView(9), prev: asHeight(0), prevTerm: asView(0), decided: asHeight(0) };
  for (const [changes, code] of [
    [{}, 'ok'],
    [{ chainId: fx.hashOf(5) }, 'chain-mismatch'],
    [{ epoch: 1 }, 'chain-mismatch'],
  ] as const) {
    const value = fx.block(b1.bundles, changes);
    t.equal(verdict({ kind: 'accept', ...at, value }, { protocol: 'multi-paxos' }), code);
    t.equal(verdict({ kind: 'fast-accept', ...at, value }, { protocol: 'fast-paxos' }), code);
    const entry = { term: asView(7), value };
    t.equal(verdict({ kind: 'append-entries', ...head, entry }, { protocol: 'raft' }), code);
  }
});

t.test('WIRE-19: checkpoints from a peer', async (t) => {
  const proof = (changes: object, headerBytes = b1.headerBytes): ReplicaMessage => ({
    kind: 'checkpoint-proof',
    checkpoint: { ...fx.checkpoint(b1), ...changes },
    headerBytes,
  });
  t.equal(verdict(proof({})), 'ok');
  t.equal(verdict(proof({}, b2.headerBytes)), 'checkpoint-header');
  t.equal(verdict(proof({ height: asHeight(2) })), 'checkpoint-header');
  t.equal(verdict(proof({ logRoot: fx.hashOf(1) })), 'checkpoint-header');
  t.equal(
    verdict(proof({ stateDigest: fx.hashOf(1) })),
    'certificate-signature',
    'a forged state under the right root',
  );
  t.equal(verdict(proof({ memberSetHash: fx.hashOf(1) })), 'certificate-signature');
  t.equal(verdict(proof({ signatures: fx.checkpoint(b1, [0, 1]).signatures })), 'certificate-below-quorum');
  t.equal(verdict(proof({}, new Uint8Array(HEADER_BYTES))), 'checkpoint-header');
});

t.test('[WIRE-19] a frame needs a kind that its sender may send, and a payload of that kind', async (t) => {
  const query = fx.frameOf({ kind: 'query-head' });
  const fetch = fx.frameOf({ kind: 'fetch-checkpoint' });
  t.equal(codeOf(verifyFrame(query, raft)), 'kind-not-allowed');
  t.equal(codeOf(verifyFrame({ ...fetch, payload: noMsgpack }, context)), 'payload-malformed');
});

t.test('[WIRE-19] the sender is a member, also if the caller names the key', async (t) => {
  const message = { kind: 'fetch-checkpoint' } as const;
  t.equal(codeOf(decodePeerFrame(fx.frameOf(message, fx.client), context)), 'sender-unknown');
  t.equal(
    codeOf(verifyMessage({ ...fx.signed(message), sender: asReplicaId(4) }, context, fx.replicas[0]!.publicKey)),
    'sender-unknown',
  );
});

t.test('[WIRE-19] a value of Paxos or Raft is of this chain and this epoch', async (t) => {
  const values = [first, fx.block([], { chainId: other }), fx.block([], { epoch: 1 })];
  const expected = ['ok', 'chain-mismatch', 'chain-mismatch'];
  const term = asView(1);
  const zero = asHeight(0);
  t.strictSame(
    values.map((value) => check({ kind: 'accept', epoch: value.header.epoch, ballot: term, value })),
    expected,
  );
  const append = { kind: 'append-entries', epoch, term, prev: zero, prevTerm: asView(0), decided: zero } as const;
  t.strictSame(
    values.map((value) => check({ ...append, entry: { term, value } })),
    expected,
  );
});

t.test('[WIRE-19] a checkpoint and its header agree in each field', async (t) => {
  const prove = (checkpoint: CheckpointCertificate, headerBytes: Bytes = first.headerBytes) =>
    check({ kind: 'checkpoint-proof', checkpoint, headerBytes });
  t.equal(prove(fx.checkpoint(first)), 'ok');
  t.equal(prove(fx.checkpoint(first, [0, 1])), 'certificate-below-quorum');
  t.equal(prove(fx.checkpoint(first), noHeader), 'checkpoint-header');
  t.equal(prove(fx.checkpoint({ ...first, hash: other })), 'checkpoint-header');
  for (const changes of [{ height: asHeight(2) }, { logRoot: other }])
    t.equal(prove(fx.checkpoint({ ...first, header: { ...first.header, ...changes } })), 'checkpoint-header');
  const foreign = fx.block([], { chainId: other });
  t.equal(prove(fx.checkpoint(foreign), foreign.headerBytes), 'checkpoint-header');
});

t.test('[WIRE-19] the checkpoint at the start of an epoch has a header of the epoch before', async (t) => {
  const context = { ...signersOf(epoch1, native), parameters: epoch1.parameters, document: epoch1 };
  const { certificate: checkpoint, headerBytes } = stateAt4;
  t.equal(verifyCheckpointProof({ kind: 'checkpoint-proof', checkpoint, headerBytes }, context), null);
});

t.test('WIRE-20: bundles in the messages of replicas', async (t) => {
  const [good] = b1.bundles as [SignedBundle];
  const forged: SignedBundle = { ...good, signature: fx.replicas[0]!.sign(good.payload) };
  t.equal(verdict(fx.batch([good, forged])), 'bundle-signature');
  const dirty = fx.block([forged]);
  t.equal(verdict({ kind: 'pre-prepare', epoch: fx.epoch, view: asView(0), block: dirty }), 'bundle-signature');
  t.equal(verdict({ kind: 'block-data', block: dirty }), 'bundle-signature');
  const tailed = (links: readonly (typeof b1)[], certificate: Certificate): ReplicaMessage => ({
    kind: 'blocks',
    blocks: [{ block: b1, certificate: null }],
    tail: { links: links.map((link) => link.headerBytes), certificate },
  });
  t.equal(verdict(tailed([b2, b3], fx.certificate(b3))), 'ok', 'headers up to a certified one prove what lies below');
  t.equal(verdict(tailed([], fx.certificate(b1))), 'chain-uncertified', 'LOG-22: a tail needs a header');
  t.equal(verdict(tailed([b3], fx.certificate(b3))), 'chain-broken', 'a gap in the headers');
  t.equal(verdict(tailed([b2], fx.certificate(b3))), 'certificate-position');
  t.equal(verdict(tailed([b2], fx.certificate(b2, 'prepare'))), 'certificate-phase');
  t.equal(verdict(tailed([b2], fx.certificate(b2, 'commit', 0, [0, 1]))), 'certificate-below-quorum');
  const elsewhere = fx.block(b1.bundles, { chainId: fx.hashOf(5) });
  t.equal(verdict({ kind: 'pre-prepare', epoch: fx.epoch, view: asView(0), block: elsewhere }), 'chain-mismatch');
  t.equal(verdict(fx.compactBlock(elsewhere)), 'chain-mismatch');
});

t.test('WIRE-21, LOG-22: at most 64 headers lie between a block of an answer and its certificate', async (t) => {
  const chain = fx.chain(66);
  const certificate = fx.certificate(chain[65]!);
  const entries = chain.map((block) => ({ block, certificate: block === chain[65] ? certificate : null }));
  const tail = { links: chain.slice(30).map(({ headerBytes }) => headerBytes), certificate };
  for (const [from, code] of ['chain-uncertified', 'ok'].entries()) {
    t.equal(verdict({ kind: 'blocks', blocks: entries.slice(from), tail: null }), code);
    t.equal(verdict({ kind: 'blocks', blocks: entries.slice(from, 30), tail }), code);
  }
});

t.test('WIRE-21: decided blocks from a peer', async (t) => {
  const part = (...list: readonly (readonly [typeof b1, Certificate | null])[]): ReplicaMessage => ({
    kind: 'blocks',
    blocks: list.map(([block, certificate]) => ({ block, certificate })),
    tail: null,
  });
  t.equal(verdict(part([b1, null], [b2, null], [b3, fx.certificate(b3)])), 'ok', 'one certificate covers all below it');
  t.equal(verdict(part([b1, fx.certificate(b1)], [b2, null])), 'chain-uncertified');
  t.equal(verdict(part([b1, null], [b3, fx.certificate(b3)])), 'chain-broken', 'a gap');
  t.equal(verdict(part([b2, null], [b1, fx.certificate(b1)])), 'chain-broken');
  t.equal(
    verdict(part([fx.block(b1.bundles, { time: 5 }), null], [b2, fx.certificate(b2)])),
    'chain-broken',
    'another parent',
  );
  t.equal(verdict(part([b1, fx.certificate(b2)])), 'certificate-position');
  t.equal(verdict(part([b1, fx.certificate(b1, 'prepare')])), 'certificate-phase');
  t.equal(verdict(part([b1, fx.certificate(b1, 'commit', 0, [0, 1])])), 'certificate-below-quorum');
  t.equal(verdict(part([b1, { ...fx.certificate(b1), view: asView(1) }])), 'certificate-signature');
  const bad = { ...fx.certificate(b1), view: asView(1) };
  t.equal(
    verdict(part([b1, bad], [b2, fx.certificate(b2)])),
    'certificate-signature',
    'one that is not needed must hold too',
  );
  const tailed = (links: readonly (typeof b1)[], certificate: Certificate): ReplicaMessage => ({
    kind: 'blocks',
    blocks: [{ block: b1, certificate: null }],
    tail: { links: links.map((link) => link.headerBytes), certificate },
  });
  t.equal(verdict(tailed([b2, b3], fx.certificate(b3))), 'ok', 'headers up to a certified one prove what lies below');
  t.equal(verdict(tailed([], fx.certificate(b1))), 'chain-uncertified', 'LOG-22: a tail needs a header');
  t.equal(verdict(tailed([b3], fx.certificate(b3))), 'chain-broken', 'a gap in the headers');
  t.equal(verdict(tailed([b2], fx.certificate(b3))), 'certificate-position');
  t.equal(verdict(tailed([b2], fx.certificate(b2, 'prepare'))), 'certificate-phase');
  t.equal(verdict(tailed([b2], fx.certificate(b2, 'commit', 0, [0, 1]))), 'certificate-below-quorum');
  const elsewhere = fx.block(b1.bundles, { chainId: fx.hashOf(5) });
  t.equal(verdict(part([elsewhere, fx.certificate(elsewhere)])), 'chain-mismatch');
  // A certificate proves one block, and not the height:
  // forged history would come with the certificate of the real block.
  const forged = fx.block(b1.bundles, { time: 5 });
  t.equal(forged.header.height, b1.header.height);
  t.equal(verdict(part([forged, fx.certificate(b1)])), 'certificate-position', 'of another block of this height');
  t.equal(verdict(tailed([], fx.certificate(forged))), 'certificate-position', 'at the end of the headers, too');
  const leaping = fx.block(b2.bundles, { height: 3, parent: b1.hash });
  t.equal(verdict(part([b1, null], [leaping, fx.certificate(leaping)])), 'chain-broken', 'a height is left out');
  t.equal(verdict(tailed([leaping], fx.certificate(leaping))), 'chain-broken', 'in the headers, too');
  const hollow = { ...b2, headerBytes: new Uint8Array(HEADER_BYTES) };
  t.equal(verdict(tailed([hollow], fx.certificate(b2))), 'chain-broken', 'no header');
});

t.test('[WIRE-21] the blocks of an answer form one chain up to a certificate', async (t) => {
  for (const { name, block, certificate, code } of successors)
    t.equal(answer([uncertified, { block, certificate }]), code, name);
  t.equal(answer([uncertified]), 'chain-uncertified');
});

t.test('[WIRE-21] the tail of an answer links its last block to a certificate', async (t) => {
  for (const { name, block, certificate, code } of successors)
    t.equal(answer([uncertified], { links: [block.headerBytes], certificate }), code, name);
  const certificate = fx.certificate(second);
  t.equal(answer([uncertified], { links: [noHeader], certificate }), 'chain-broken');
  t.equal(answer([], { links: [second.headerBytes], certificate }), 'chain-broken');
  t.equal(answer([], { links: [], certificate }), 'certificate-position');
});

t.test('WIRE-22: view changes', async (t) => {
  const change = (changes: object): ReplicaMessage => ({ ...three[0]!.message, ...changes });
  t.equal(verdict(change({ commit: null, prepared: null })), 'ok');
  t.equal(verdict(change({ commit: fx.certificate(b1, 'prepare') })), 'certificate-phase');
  t.equal(verdict(change({ prepared: fx.certificate(b1) })), 'certificate-phase');
  t.equal(verdict(change({ prepared: fx.certificate(b1, 'prepare', 0, [0, 1]) })), 'certificate-below-quorum');
  t.equal(
    verdict(change({ prepared: { ...fx.certificate(b1, 'prepare'), height: asHeight(2) } })),
    'certificate-signature',
    'an invented base',
  );
  t.equal(verdict(change({ epoch: asEpoch(1) })), 'view-change-position');
  const opens = (viewChanges: typeof three, changes: object = {}): ReplicaMessage => ({
    kind: 'new-view',
    epoch: fx.epoch,
    view: asView(5),
    viewChanges,
    ...changes,
  });
  const [v0, v1, v2] = three as [(typeof three)[0] & object, (typeof three)[0] & object, (typeof three)[0] & object];
  t.equal(verdict(opens([v0, v1, v2])), 'ok');
  t.equal(verdict(opens([v2, v1, v0])), 'ok', 'in any order');
  t.equal(verdict(opens([v0, v1])), 'new-view-below-quorum');
  t.equal(verdict(opens([v0, v1, v1])), 'view-change-twice');
  t.equal(verdict(opens([v0, v1, { ...v2, sender: asReplicaId(9) }])), 'sender-unknown');
  t.equal(verdict(opens([v0, v1, { ...v2, sender: asReplicaId(3) }])), 'view-change-signature', 'in another’s name');
  t.equal(verdict(opens([v0, v1, fx.viewChange(6, 2, null)])), 'view-change-position', 'for another view');
  t.equal(verdict(opens([v0, v1, v2], { view: asView(6) })), 'view-change-position');
  t.equal(verdict(opens([v0, v1, v2], { epoch: asEpoch(1) })), 'view-change-position', 'for another epoch');
  t.equal(verdict(opens([v0, v1, { ...v2, signature: v1.signature }])), 'view-change-signature');
  const hollow = fx.signed(change({ prepared: fx.certificate(b1, 'prepare', 0, [0, 1]) }) as typeof v0.message, 2);
  t.equal(verdict(opens([v0, v1, hollow])), 'certificate-below-quorum', 'signed, and invalid inside');
});

t.test('[WIRE-22] view-changes are of this epoch, and of the epoch of their new-view', async (t) => {
  const viewChanges = [0, 1, 2].map((sender) => fx.viewChange(1, sender, null));
  const newView = { kind: 'new-view', epoch, view: asView(1), viewChanges } as const;
  t.equal(check(newView), 'ok');
  t.equal(check({ ...newView, epoch: asEpoch(1) }), 'view-change-position');
  t.equal(check({ ...viewChanges[0]!.message, epoch: asEpoch(1) }), 'view-change-position');
});

t.test('WIRE-29: the proofs of a peer’s position', async (t) => {
  t.equal(verdict(standing()), 'ok');
  t.equal(verdict(standing({ commit: null, prepared: null, stable: null, asked: null })), 'ok');
  t.equal(verdict(standing({ commit: fx.certificate(b2, 'prepare') })), 'certificate-phase');
  t.equal(verdict(standing({ prepared: fx.certificate(b2) })), 'certificate-phase');
  t.equal(verdict(standing({ commit: { ...fx.certificate(b2), height: asHeight(900) } })), 'certificate-signature');
  t.equal(verdict(standing({ stable: fx.checkpoint(b1, [0, 1]) })), 'certificate-below-quorum');
  const asked = three[1]!;
  t.equal(verdict(standing({ asked: { ...asked, sender: asReplicaId(9) } })), 'sender-unknown');
  t.equal(verdict(standing({ asked: { ...asked, sender: asReplicaId(2) } })), 'view-change-signature', 'made up');
  t.equal(verdict(standing({ epoch: asEpoch(1) })), 'view-change-position', 'of another epoch');
});

t.test('[WIRE-29] the checkpoint and the view-change in a standing hold', async (t) => {
  const asked = fx.viewChange(1, 0, null);
  const code = (changes: Partial<StandingMessage>) =>
    check({ kind: 'standing', epoch, nonce: other, commit: null, prepared: null, stable: null, asked, ...changes });
  t.equal(code({}), 'ok');
  t.equal(code({ stable: fx.checkpoint(first, [0, 1]) }), 'certificate-below-quorum');
  t.equal(code({ asked: { ...asked, sender: asReplicaId(4) } }), 'sender-unknown');
  t.equal(code({ asked: { ...asked, sender: asReplicaId(1) } }), 'view-change-signature');
});

t.test('[EPO-13] another epoch excuses a frame that names it', async (t) => {
  const strict = { ...context, parameters: { ...fx.parameters, bundleTransactionsMax: 1 } };
  const epochOf = (message: Message, key?: fx.TestKey) => epochOfFrame(fx.frameOf(message, key), strict);
  const block = fx.block(first.bundles, { epoch: 3 });
  const batch = fx.batch(first.bundles, { epoch: asEpoch(3) });
  t.equal(epochOf(batch), 3);
  t.equal(epochOfFrame({ ...fx.frameOf(batch), payload: noMsgpack }, strict), undefined);
  t.equal(epochOf({ kind: 'fetch-checkpoint' }), undefined);
  t.equal(epochOf({ kind: 'query-head' }), undefined);
  t.equal(epochOf({ kind: 'fetch-standing', epoch: asEpoch(3), nonce: other }), 3);
  t.equal(epochOf({ kind: 'block-data', block }), 3);
  t.equal(epochOf({ kind: 'blocks', blocks: [{ block, certificate: null }], tail: null }), 3);
  t.equal(
    epochOf({
      kind: 'checkpoint-proof',
      checkpoint: { ...fx.checkpoint(block), epoch: asEpoch(3) },
      headerBytes: block.headerBytes,
    }),
    3,
  );
});
