// The edges of certificates, frames and linked headers within one epoch. Each input breaks one condition, or meets a bound exactly.

import t from 'tap';
import type { Bytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { type Certificate, voteSigningBytes } from '../../../protocol/base/certificate.ts';
import { asEpoch, asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import {
  epochOfFrame,
  openFrame,
  type Span,
  verifyCheckpoint,
  verifyClientFrame,
  verifyDecided,
  verifyFrame,
  verifyMessage,
  verifyReceipt,
} from '../../../protocol/verify/verify.ts';
import { verifyVotes } from '../../../protocol/verify/verify-certificate.ts';
import type { Message } from '../../../protocol/wire/codec.ts';
import type {
  Blocks,
  CheckpointCertificate,
  ReplicaMessage,
  StandingMessage,
} from '../../../protocol/wire/replica-messages.ts';
import * as fx from '../../support/wire/fixtures.ts';

const codeOf = (value: object | null): unknown => (value !== null && 'refused' in value ? value.refused : 'ok');
const { epoch, verifyContext: context } = fx;
const raft = { ...context, protocol: 'raft' } as const;
const receiptContext = { genesis: fx.genesis, crypto: native };
const check = (message: ReplicaMessage) => codeOf(verifyMessage(fx.signed(message), context));
const other = fx.hashOf(7);
// The cast: a hash that no decoder gives.
const shortHash = fx.filled(7, 31) as unknown as typeof other;
const noHeader = fx.filled(0, 256);
const noMsgpack = Uint8Array.of(0xc1);
const first = fx.block([fx.bundle(1, [fx.text('one'), fx.text('two')])]);
const above = ({ header, hash }: Block, changes: Parameters<typeof fx.block>[1] = {}) =>
  fx.block([], { height: header.height + 1, parent: hash, ...changes });
const second = above(first);
const within = (start: number, end: Span['end'] = null) => ({ ...context, span: { start: asHeight(start), end } });
const endAt = ({ header: { height, logRoot }, hash }: Block) => ({ height, hash, logRoot });

t.test('[WIRE-17] [EPO-29] a certificate has sound numbers, and lies in the span of its epoch', async (t) => {
  const certificate = fx.certificate(second);
  // The cast: numbers that no decoder gives.
  for (const changes of [{ hash: shortHash }, { view: -1 }, { view: 0.5 }])
    t.equal(codeOf(verifyVotes({ ...certificate, ...changes } as Certificate, context)), 'certificate-malformed');
  t.equal(codeOf(verifyVotes(certificate, { ...context, epoch: asEpoch(1) })), 'certificate-epoch');
  t.equal(codeOf(verifyVotes(certificate, within(1, endAt(second)))), 'ok');
  t.equal(codeOf(verifyVotes(certificate, within(2))), 'certificate-span');
  t.equal(codeOf(verifyVotes(certificate, within(0, endAt(first)))), 'certificate-span');
});

t.test('[WIRE-11] [WIRE-17] a certificate has exactly a quorum of different members, rising', async (t) => {
  const by = (signers: number[], known = context) =>
    codeOf(verifyVotes(fx.certificate(first, 'commit', 0, signers), known));
  t.equal(by([0, 1, 1]), 'certificate-order');
  t.equal(by([0, 1, 0]), 'certificate-order');
  t.equal(by([0, 1, 2, 3]), 'certificate-above-quorum');
  t.equal(by([0, 1, 3], { ...context, members: fx.members.slice(0, 3) }), 'certificate-signer-unknown');
});

t.test("[CFT-PR-1] one member's statement of a decision has view 0", async (t) => {
  const inView = (view: number) => {
    const place = { phase: 'decided', epoch, view: asView(view), height: asHeight(1), hash: first.hash } as const;
    const signature = fx.replicas[0]!.sign(voteSigningBytes(fx.chainId, place));
    return codeOf(verifyVotes({ ...place, signatures: [{ replica: asReplicaId(0), signature }] }, raft));
  };
  t.strictSame([0, 1].map(inView), ['ok', 'certificate-malformed']);
});

t.test('[WIRE-17] [EPO-30] a checkpoint counts from the start of its epoch, until the end is known', async (t) => {
  const checkpoint = fx.checkpoint(first);
  // The cast: numbers that no decoder gives.
  for (const changes of [{ stateDigest: shortHash }, { height: 1.5 }])
    t.equal(
      codeOf(verifyCheckpoint({ ...checkpoint, ...changes } as CheckpointCertificate, context)),
      'certificate-malformed',
    );
  t.equal(codeOf(verifyCheckpoint(checkpoint, { ...context, epoch: asEpoch(1) })), 'certificate-epoch');
  t.equal(codeOf(verifyCheckpoint(checkpoint, within(1))), 'ok');
  t.equal(codeOf(verifyCheckpoint(checkpoint, within(2))), 'certificate-span');
  t.equal(codeOf(verifyCheckpoint(checkpoint, within(0, endAt(second)))), 'certificate-span');
});

t.test('[WIRE-19] [WIRE-20] a frame needs a kind that its sender may send, and a payload of that kind', async (t) => {
  const query = fx.frameOf({ kind: 'query-head' });
  const fetch = fx.frameOf({ kind: 'fetch-checkpoint' });
  t.equal(codeOf(verifyFrame(query, raft)), 'kind-not-allowed');
  t.equal(codeOf(verifyClientFrame(fetch, context)), 'kind-not-allowed');
  t.equal(codeOf(verifyFrame({ ...fetch, payload: noMsgpack }, context)), 'payload-malformed');
  t.equal(codeOf(verifyClientFrame({ ...query, payload: noMsgpack }, context)), 'payload-malformed');
});

t.test('[WIRE-19] the sender is a member, also if the caller names the key', async (t) => {
  const message = { kind: 'fetch-checkpoint' } as const;
  t.equal(codeOf(openFrame(fx.frameOf(message, fx.client), context)), 'sender-unknown');
  t.equal(
    codeOf(verifyMessage({ ...fx.signed(message), sender: asReplicaId(4) }, context, fx.replicas[0]!.publicKey)),
    'sender-unknown',
  );
});

t.test('[WIRE-5] a small payload is copied out of its frame, and a large one is not', async (t) => {
  const isCopied = (bytes: number) => {
    const frame = fx.frameOf({ kind: 'forward', bundles: [fx.bundle(1, [fx.filled(1, bytes)])] });
    return fx.must(openFrame(frame, context)).payload.buffer !== frame.payload.buffer;
  };
  t.strictSame([10, 20_000].map(isCopied), [true, false]);
});

t.test("[EPO-13] another epoch excuses a frame that names it, or a member's forward", async (t) => {
  const strict = { ...context, parameters: { ...fx.parameters, bundleTransactionsMax: 1 } };
  const epochOf = (message: Message, key?: fx.TestKey) => epochOfFrame(fx.frameOf(message, key), strict);
  const block = fx.block(first.bundles, { epoch: 3 });
  const forward = { kind: 'forward', bundles: first.bundles } as const;
  t.equal(epochOf(forward), null);
  t.equal(epochOf(forward, fx.client), undefined);
  t.equal(epochOfFrame({ ...fx.frameOf(forward), payload: noMsgpack }, strict), undefined);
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

t.test('[WIRE-19] a value of Paxos or Raft is of this chain and this epoch', async (t) => {
  const values = [first, fx.block([], { chainId: other }), fx.block([], { epoch: 1 })];
  const expected = ['ok', 'chain-mismatch', 'chain-mismatch'];
  const [term, zero] = [asView(1), asHeight(0)];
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

/** Blocks that claim to follow `first`, each with a certificate and the expected code. */
const successors = [
  { name: 'no flaw', block: second, code: 'ok' },
  { name: 'a skipped height', block: above(first, { height: 3 }), code: 'chain-broken' },
  { name: 'another parent', block: above(first, { parent: other }), code: 'chain-broken' },
  { name: 'other members', block: above(first, { memberSetHash: other }), code: 'certificate-epoch' },
  {
    name: 'votes for another hash',
    block: second,
    votes: fx.certificate({ ...second, hash: other }),
    code: 'certificate-place',
  },
  {
    name: 'votes for another height',
    block: second,
    votes: fx.certificate({ ...first, hash: second.hash }),
    code: 'certificate-place',
  },
  { name: 'prepares', block: second, votes: fx.certificate(second, 'prepare'), code: 'certificate-phase' },
  {
    name: 'two votes',
    block: second,
    votes: fx.certificate(second, 'commit', 0, [0, 1]),
    code: 'certificate-below-quorum',
  },
].map((each) => ({ ...each, certificate: each.votes ?? fx.certificate(each.block) }));
const answer = (blocks: Blocks['blocks'], tail: Blocks['tail'] = null) => check({ kind: 'blocks', blocks, tail });
const uncertified = { block: first, certificate: null };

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
  t.equal(answer([], { links: [], certificate }), 'certificate-place');
});

t.test('[WIRE-25] the headers of a receipt link its block to a certificate', async (t) => {
  const receipt = fx.receipt(first, 0);
  const code = (changes: Partial<typeof receipt>) => codeOf(verifyDecided({ ...receipt, ...changes }, receiptContext));
  for (const { name, block, certificate, code: expected } of successors)
    t.equal(code({ links: [block.headerBytes], certificate }), expected, name);
  t.equal(code({ headerBytes: noHeader }), 'receipt-malformed');
  t.equal(code({ links: [noHeader] }), 'receipt-malformed');
  t.equal(code(fx.receipt(fx.block(first.bundles, { chainId: other }), 0)), 'chain-mismatch');
});

t.test('[WIRE-25] a receipt has at most 64 linking headers', async (t) => {
  const blocks = [second];
  while (blocks.length < 65) blocks.push(above(blocks.at(-1)!));
  const code = (count: number) => codeOf(verifyDecided(fx.receipt(first, 0, blocks.slice(0, count)), receiptContext));
  t.strictSame([64, 65].map(code), ['ok', 'receipt-malformed']);
});

t.test(
  '[WIRE-25] [EPO-8] [EPO-9] no receipt shows a control transaction beside another one, or below a block',
  async (t) => {
    const bundle = fx.bundle(1, [fx.text('synod-v1:control')]);
    const prove = (block: Block, ...links: Block[]) =>
      verifyReceipt(fx.receipt(block, 0, links), receiptContext, bundle.transactions);
    const end = fx.block([bundle]);
    t.equal(codeOf(prove(end)), 'ok');
    t.has(prove(fx.block([bundle, ...first.bundles])), { refused: 'epoch-control', field: 'header' });
    t.has(prove(end, above(end)), { refused: 'epoch-control', field: 'links' });
  },
);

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

t.test('[WIRE-22] view-changes are of this epoch, and of the epoch of their new-view', async (t) => {
  const viewChanges = [0, 1, 2].map((sender) => fx.viewChange(1, sender, null));
  const newView = { kind: 'new-view', epoch, view: asView(1), viewChanges } as const;
  t.equal(check(newView), 'ok');
  t.equal(check({ ...newView, epoch: asEpoch(1) }), 'view-change-place');
  t.equal(check({ ...viewChanges[0]!.message, epoch: asEpoch(1) }), 'view-change-place');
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
