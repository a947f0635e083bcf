// The edges of epochs, epoch proofs, streams, receipts and evidence. Each input breaks one condition, or meets a bound exactly.

import t from 'tap';
import { type Bytes, concat, toHex } from '../../../crypto/bytes.ts';
import { leafHash } from '../../../crypto/merkle.ts';
import { native } from '../../../crypto/native.ts';
import type { Crypto } from '../../../crypto/provider.ts';
import { FRONTIER_INTERVAL } from '../../../crypto/sparse-tree.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { encodeMsgpack } from '../../../protocol/base/msgpack.ts';
import { asEpoch, asHash, asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import { type Block, type BlockHeader, blockHash, encodeHeader } from '../../../protocol/chain/block.ts';
import { parameterNames } from '../../../protocol/chain/genesis.ts';
import type { LogRecord } from '../../../protocol/chain/log-records.ts';
import { fits, goesOn } from '../../../protocol/engine/begin-epoch.ts';
import { Observer } from '../../../protocol/engine/observer.ts';
import { addressOf, givenByConfig } from '../../../protocol/epoch/address.ts';
import { controlIn, signersOf } from '../../../protocol/verify/epoch-chain.ts';
import {
  type ChainOptions,
  ChainVerifier,
  type Change,
  type Control,
  controlFlaw,
  controlVerdict,
  decodeControl,
  decodeEpoch,
  decodeEpochProof,
  EpochChain,
  type EpochDocument,
  type EvidencePiece,
  encodeControl,
  encodeEpoch,
  encodeEpochProof,
  encodeEvidence,
  isControl,
  isControlSound,
  judgeControl,
  judgeRecovery,
  parseReceipt,
  type Statement,
  signingBytes,
  type TransactionReceipt,
  transactionReceipt,
  verifyCheckpointProof,
  verifyDecided,
  verifyEvidence,
  verifyTransactionReceipt,
} from '../../../protocol/verify/verify.ts';
import { RECEIPT_CHARS_MAX } from '../../../protocol/verify/verify-receipt.ts';
import type { StreamedBlock, WireReceipt } from '../../../protocol/wire/client-messages.ts';
import { encodeCertificate, encodePayload } from '../../../protocol/wire/codec.ts';
import { CONTROL_BYTES_MAX } from '../../../protocol/wire/limits.ts';
import type { PbftPledge } from '../../../protocol/wire/replica-messages.ts';
import {
  adding,
  controlFor,
  type Draft,
  EpochWorld,
  opened,
  operatorKey,
  rekey,
  replicaKey,
  sha256,
} from '../../support/core/epoch-world.ts';
import { filled, hashOf, must, text } from '../../support/wire/fixtures.ts';

const codeOf = (value: object | null): unknown => (value !== null && 'refused' in value ? value.refused : 'ok');
const abc = ['a', 'b', 'c'];
const moving = (name: string, address: string | null = 'ws://moved:1'): Change => ({
  change: 'change-address',
  name,
  address,
});
const move: Draft = { changes: [moving('b')], by: abc };
const other = hashOf(7);
const noHeader = filled(0, 256);
const noMsgpack = Uint8Array.of(0xc1);
const noSignature = filled(1, 64);
const tag = text('synod-v1:control');

// One history, which no test extends. Block 4 ends epoch 0, block 7 ends epoch 1, and block 8 is the head.
const world = new EpochWorld(undefined, { parameters: { window: 2, checkpointInterval: 6 } });
const epoch0 = world.epoch;
const epoch1 = world.idle(3).end(move);
const stateAt4 = world.checkpoint();
const epoch2 = world.idle(2).end({ changes: [moving('c')], by: abc });
world.idle(1);
const { genesis } = world;
const [link1, link2] = [world.links[0]!, world.links[1]!];
const entry = (height: number) => world.blocks[height - 1]!;
const block = (height: number) => entry(height).block;
const transactionsAt = (height: number) => block(height).bundles[0]!.transactions;
const ending = transactionsAt(4)[0]!;
const headAt = (height: number) => ({
  height: asHeight(height),
  hash: block(height).hash,
  epoch: block(height).header.epoch,
});

/** The block at this height with another header. */
function altered(height: number, changes: Partial<BlockHeader>): Block {
  const header = { ...block(height).header, ...changes };
  const headerBytes = encodeHeader(header);
  return { ...block(height), header, headerBytes, hash: blockHash(sha256, headerBytes) };
}

/** A block of epoch 0 that extends the end of epoch 0. */
const pastEnd = altered(5, { epoch: epoch0.epoch, memberSetHash: epoch0.hash });
const certify = (of: Block) => world.certify(of, epoch0);
const weakened = (certificate: Certificate) => ({ ...certificate, signatures: certificate.signatures.slice(1) });
const linkOf = (of: Block, control: Bytes, certificate = certify(of)) =>
  encodeEpochProof({ headerBytes: of.headerBytes, certificate, control });

const prepared2 = world.prepare(block(2), epoch0);
const recoveryAt = ({ headerBytes: header }: Block, draft: Partial<Draft> = {}) =>
  controlFor(epoch0, {
    changes: [{ change: 'recover', header, certificate: encodeCertificate(prepared2) }],
    by: abc,
    ...draft,
  });
/** Ends epoch 0 at block 2 instead. */
const recovery = recoveryAt(block(2));
const recoveryProof = linkOf(block(2), recovery, prepared2);

/** A chain that accepts `recovery` and knows these epoch proofs. */
function chainOf(...links: Bytes[]): EpochChain {
  const epochs = new EpochChain({ genesis: { ...genesis, recoveries: [opened(recovery).digest] }, crypto: native });
  for (const link of links) must(epochs.add(link));
  return epochs;
}

const knowing = (...links: Bytes[]) => ({ genesis, crypto: native, epochs: chainOf(...links) });

/** The control transaction with invalid signatures in one of its lists. */
function forged(transaction: Bytes, list: 'signatures' | 'joins' = 'signatures'): Bytes {
  const control = opened(transaction);
  return encodeControl({ ...control, [list]: control[list].map((each) => ({ ...each, signature: noSignature })) });
}

const judge = (draft: Partial<Draft>, height = 6, epoch = epoch0) =>
  judgeControl(epoch, opened(controlFor(epoch, { ...move, ...draft })), asHeight(height));

t.test('[EPO-25] an address from a config counts until an epoch moves that member', async (t) => {
  const epochs = chainOf(link1);
  const given = givenByConfig(epochs, 'b', 'ws://tunnel:1');
  const first = epoch0.members[1]!.address;
  t.equal(addressOf(first, given), 'ws://tunnel:1');
  t.equal(addressOf(undefined, given), 'ws://tunnel:1');
  t.equal(addressOf('ws://moved:1', given), 'ws://moved:1');
  t.equal(addressOf(first, givenByConfig(epochs, 'b', undefined)), first);
});

t.test('[EPO-15] a waiting bundle must meet each limit of the next epoch', async (t) => {
  const bundle = new EpochWorld().bundle('one', 'three');
  const exact = { bundleBytesMax: bundle.payload.length, bundleTransactionsMax: 2, transactionBytesMax: 5 };
  const limits = { ...epoch0.parameters, ...exact };
  t.ok(fits(bundle, limits));
  for (const [name, value] of Object.entries(exact)) t.notOk(fits(bundle, { ...limits, [name]: value - 1 }), name);
});

t.test('[CFT-W-2] waiting bundles are checked again only when crash-fault mode ends', async (t) => {
  const signed = block(1).bundles[0]!;
  const unsigned = { ...signed, signature: noSignature };
  const passage = (from: Protocol, protocol: Protocol) => ({ from, to: { ...epoch1, protocol }, crypto: native });
  t.ok(goesOn(signed, passage('raft', 'pbft')));
  t.notOk(goesOn(unsigned, passage('raft', 'pbft')));
  t.ok(goesOn(unsigned, passage('pbft', 'pbft')));
  t.ok(goesOn(unsigned, passage('raft', 'raft')));
});

t.test('[EPO-2] [EPO-8] a control transaction begins with all 16 bytes of the tag, and stands alone', async (t) => {
  t.strictSame([tag, ending, tag.subarray(0, 15), text('synod-v1:controL')].map(isControl), [true, true, false, false]);
  t.equal(controlIn([{ transactions: [ending] }]), ending);
  t.equal(controlIn([{ transactions: [text('x')] }]), null);
  t.equal(controlIn([{ transactions: [ending, text('x')] }]), null);
  t.equal(controlIn([{ transactions: [ending] }, { transactions: [text('x')] }]), null);
});

t.test('[WIRE-33] a control transaction has its tag, a bounded size, a body, and no key twice', async (t) => {
  const decode = (bytes: Bytes) => decodeControl(sha256, bytes);
  const control = opened(controlFor(epoch0, { changes: [rekey('a', 'a2')], by: ['a'], joins: { a2: 0 } }));
  const changed = (changes: Partial<Control>) => decode(encodeControl({ ...control, ...changes }));
  t.has(changed({ joins: [...control.joins, ...control.joins] }), { field: 'joins.publicKey' });
  t.has(changed({ signatures: [...control.signatures, ...control.signatures] }), { field: 'signatures.operatorKey' });
  t.has(changed({ payload: noMsgpack }), { msgpack: 'msgpack-type' });
  t.has(decode(concat(filled(0, 16), ending.subarray(16))), { field: 'tag' });
  t.has(decode(concat(tag, filled(0, CONTROL_BYTES_MAX - 16))), { msgpack: 'msgpack-trailing' });
  t.has(decode(concat(tag, filled(0, CONTROL_BYTES_MAX - 15))), { refused: 'field-out-of-range' });
  const changes: Change[] = [{ change: 'set-policy', policy: { signatures: 'quorum' } }];
  t.strictSame(opened(controlFor(epoch0, { changes, by: [] })).body.changes, changes);
});

t.test('[WIRE-33] a new replica key or operator key of small order is refused', async (t) => {
  const flawOf = (change: Change) =>
    codeOf(controlFlaw(native, genesis.chainId, opened(controlFor(epoch0, { changes: [change], by: [] }))));
  t.equal(flawOf({ change: 'replace-replica-key', name: 'a', publicKey: filled(0) }), 'control-key');
  t.equal(flawOf({ change: 'replace-operator-key', name: 'a', operatorKey: filled(0) }), 'control-key');
  t.equal(flawOf(adding('e')), 'ok');
});

t.test('[EPO-4] [EPO-7] [EPO-8] only a sound control transaction goes to the core', async (t) => {
  const joining = controlFor(epoch0, { changes: [adding('e')], by: abc, joins: { e: 0 } });
  const cases: [string, Bytes[], string][] = [
    ['an ordinary transaction', [text('x')], 'sound'],
    ['a new member', [joining], 'sound'],
    ['not alone', [ending, text('x')], 'invalid'],
    ['forged operators', [forged(ending)], 'invalid'],
    ['a forged join', [forged(joining, 'joins')], 'invalid'],
    ['malformed', [tag], 'unfit'],
    ['a recovery', [recovery], 'unfit'],
    ['the signatures of strangers are not checked', [forged(controlFor(epoch0, { ...move, by: ['x'] }))], 'unfit'],
    ['an unknown member', [controlFor(epoch0, { changes: [moving('x')], by: abc })], 'unfit'],
  ];
  const epoch = { ...epoch0 };
  for (const [name, transactions, verdict] of cases) {
    t.equal(controlVerdict({ transactions }, native, epoch), verdict, name);
    t.equal(isControlSound({ transactions }, native, epoch), verdict === 'sound', name);
  }
});

t.test('[EPO-4] the signatures in a copy of a control transaction are not checked again', async (t) => {
  const epoch = { ...epoch0 };
  const refusing: Crypto = { ...native, verify: () => false };
  const verdicts = [refusing, native, refusing].map((crypto) =>
    controlVerdict({ transactions: [ending] }, crypto, epoch),
  );
  t.strictSame(verdicts, ['invalid', 'sound', 'sound']);
});

t.test('[EPO-2] a control transaction is good for its chain, up to its last height', async (t) => {
  t.equal(codeOf(judge({ body: { chainId: other } })), 'control-chain');
  t.equal(codeOf(judge({ body: { validUntil: asHeight(6) } })), 'ok');
  t.equal(codeOf(judge({ body: { validUntil: asHeight(5) } })), 'control-expired');
});

t.test('[EPO-3] one operator changes the key and the address of its own member, and nothing else', async (t) => {
  const own = { changes: [moving('b'), rekey('b', 'b2')], by: ['b'], joins: { b2: 0 } };
  t.equal(codeOf(judge(own, 6)), 'ok');
  t.equal(codeOf(judge(own, 5)), 'control-too-soon');
  t.equal(codeOf(judgeControl(epoch0, opened(controlFor(epoch0, own)), null)), 'ok', 'at some height');
  t.equal(codeOf(judge({ ...own, by: ['a'] })), 'control-unauthorised');
  t.equal(codeOf(judge({ ...own, by: ['x'] })), 'control-signer-unknown');
  t.equal(codeOf(judge({ changes: [moving('a'), moving('b')], by: ['b'] })), 'control-unauthorised');
  t.equal(codeOf(judge({ changes: [{ change: 'remove-member', name: 'b' }], by: ['b'] })), 'control-unauthorised');
});

t.test('[WIRE-33] a change sets or removes an operator key or an address', async (t) => {
  const after = (change: Change, joins = {}) => must(judge({ changes: [change], joins })).members.at(-1)!;
  const key = operatorKey('e').publicKey;
  t.equal(after(moving('d')).address, 'ws://moved:1');
  t.equal(after(moving('d', null)).address, undefined);
  t.equal(toHex(after({ change: 'replace-operator-key', name: 'd', operatorKey: key }).operatorKey!), toHex(key));
  t.equal(after({ change: 'replace-operator-key', name: 'd', operatorKey: null }).operatorKey, undefined);
  t.equal(toHex(after(adding('e'), { e: 0 }).operatorKey!), toHex(key));
  const bare = after(
    { change: 'add-member', name: 'e', publicKey: replicaKey('e').publicKey, operatorKey: null, address: null },
    { e: 0 },
  );
  t.strictSame([bare.operatorKey, bare.address], [undefined, undefined]);
});

t.test('[EPO-5] the next epoch has at most 128 members, enough operators, and room for its own end', async (t) => {
  const withMembers = (count: number): EpochDocument => {
    const more = Array.from({ length: count - 4 }, (_, i) => ({
      id: asReplicaId(i),
      name: `m${i}`,
      publicKey: filled(i),
    }));
    const members = [...more, ...epoch0.members].map((member, id) => ({ ...member, id: asReplicaId(id) }));
    return { ...epoch0, members, policy: { signatures: 3 } };
  };
  const growing = { changes: [adding('e')], joins: { e: 0 } };
  t.equal(codeOf(judge(growing, 6, withMembers(127))), 'ok');
  t.equal(codeOf(judge(growing, 6, withMembers(128))), 'control-member-count');
  const policy = (signatures: number) =>
    codeOf(judge({ changes: [{ change: 'set-policy', policy: { signatures } }] }, 6, withMembers(5)));
  t.strictSame([4, 5].map(policy), ['ok', 'control-policy']);
  const room = (value: number) =>
    codeOf(judge({ changes: [{ change: 'set-parameter', parameter: 'transactionBytesMax', value }] }));
  t.strictSame([1408, 1407].map(room), ['ok', 'control-parameter'], '1,024 bytes, and 128 for each signature');
});

t.test('[EPO-5] every change must apply, and together they must change something', async (t) => {
  t.equal(codeOf(judge({ changes: [moving('b'), moving('x')] })), 'control-name-unknown');
  t.equal(codeOf(judge({ changes: [moving('b'), moving('b', epoch0.members[1]!.address)] })), 'control-nothing');
});

t.test('[EPO-4] each new replica key signs for itself', async (t) => {
  const changes = [adding('e'), adding('f')];
  t.equal(codeOf(judge({ changes, joins: { e: 0, f: 0 } })), 'ok');
  t.equal(codeOf(judge({ changes, joins: { e: 0 } })), 'control-join-missing');
});

t.test('[REC-21] the base of a recovery is a block of this epoch, in Byzantine mode', async (t) => {
  const code = (control: Bytes, epoch = epoch0) => codeOf(judgeRecovery(epoch, opened(control)));
  t.equal(code(recovery), 'ok', 'no other change is needed');
  t.equal(code(ending), 'control-recovery');
  t.equal(code(recovery, { ...epoch0, protocol: 'raft' }), 'control-recovery');
  for (const changes of [{ epoch: asEpoch(1) }, { memberSetHash: other }, { chainId: other }, { height: asHeight(0) }])
    t.equal(code(recoveryAt(altered(2, changes))), 'control-recovery', Object.keys(changes).join());
  t.equal(code(recoveryAt(block(2), { body: { validUntil: asHeight(1) } })), 'control-expired');
  t.equal(code(recoveryAt(block(2), { by: ['a', 'b'] })), 'control-unauthorised');
});

t.test('[WIRE-32] an epoch document has one encoding, which keeps every field', async (t) => {
  const changed = { ...epoch1, policy: { signatures: 2 }, parameters: { ...epoch1.parameters, retainBlocksMin: 9 } };
  const shape = ({ policy, parameters, members }: EpochDocument) => [
    policy,
    parameters,
    members.map(({ address }) => address),
  ];
  for (const each of [epoch1, changed]) t.strictSame(shape(must(decodeEpoch(sha256, encodeEpoch(each)))), shape(each));
  const upTo = (last: (typeof parameterNames)[number]) => {
    const values = parameterNames.slice(0, parameterNames.indexOf(last) + 1).map((name) => epoch1.parameters[name]);
    const members = epoch1.members.map(({ name, publicKey }) => [name, publicKey, null, null]);
    return decodeEpoch(sha256, encodeMsgpack([1, genesis.chainId, 1, 4, other, 'pbft', members, values, 0]));
  };
  t.equal(codeOf(upTo('heartbeatMs')), 'ok');
  t.has(upTo('leaseMs'), { refused: 'field-out-of-range', field: 'parameters' });
  t.has(decodeEpoch(sha256, noMsgpack), { msgpack: 'msgpack-type' });
});

t.test('[WIRE-34] an epoch proof needs a header of a known epoch, and its commit certificate', async (t) => {
  const add = (link: Bytes) => codeOf(chainOf().add(link));
  const under = (certificate: Certificate) => add(linkOf(block(4), ending, certificate));
  t.has(chainOf().add(noMsgpack), { msgpack: 'msgpack-type' });
  t.equal(add(linkOf(block(4), new Uint8Array(0))), 'field-out-of-range');
  t.equal(add(link2), 'certificate-epoch');
  t.equal(add(linkOf(altered(4, { chainId: other }), ending)), 'chain-mismatch');
  t.equal(under(world.prepare(block(4), epoch0)), 'certificate-phase');
  t.equal(under(certify({ ...block(4), hash: other })), 'certificate-place');
  t.equal(under(certify({ ...block(3), hash: block(4).hash })), 'certificate-place');
  t.equal(under(weakened(entry(4).certificate)), 'certificate-below-quorum');
});

t.test('[WIRE-34] [EPO-8] an epoch proof needs a valid control transaction, even with a certificate', async (t) => {
  const add = (link: Bytes) => codeOf(chainOf().add(link));
  const holding = (control: Bytes) =>
    add(linkOf(altered(4, { transactionRoot: asHash(leafHash(sha256, control)) }), control));
  t.equal(holding(ending), 'ok');
  t.equal(holding(tag), 'payload-malformed');
  t.equal(holding(forged(ending)), 'epoch-control');
  t.equal(holding(controlFor(epoch0, { ...move, by: ['a'] })), 'epoch-control');
  t.equal(add(linkOf(altered(4, { transactionCount: 2 }), ending)), 'epoch-control');
  t.equal(add(linkOf(block(3), ending)), 'epoch-control');
});

t.test('[REC-22] [REC-23] an accepted hash does not replace the signatures of a recovery', async (t) => {
  const add = (control: Bytes, certificate = prepared2) => chainOf().add(linkOf(block(2), control, certificate));
  t.equal(codeOf(add(forged(recovery))), 'epoch-control');
  t.has(add(recovery, { ...prepared2, phase: 'decided' }), {
    refused: 'certificate-phase',
    field: 'certificate.phase',
  });
  const unknown = recoveryAt(block(2), { body: { validUntil: asHeight(9) } });
  t.equal(codeOf(add(unknown)), 'recovery-unknown');
  t.equal(codeOf(add(forged(unknown))), 'epoch-control', 'nobody is asked to accept a forgery');
});

t.test('[REC-24] a chain tells the base of a recovery from other blocks and from an ordinary end', async (t) => {
  const [recovered, ordinary] = [chainOf(recoveryProof), chainOf(link1)];
  t.strictSame([recovered.lastRecovered, ordinary.lastRecovered], [1, 0]);
  t.equal(recovered.recoveredAt(epoch0.epoch, headAt(2))?.epoch, 1);
  t.equal(recovered.recoveredAt(epoch0.epoch, { ...headAt(2), hash: other }), null);
  t.equal(recovered.recoveredAt(epoch0.epoch, { ...headAt(2), height: asHeight(3) }), null);
  t.equal(ordinary.recoveredAt(epoch0.epoch, headAt(4)), null);
});

t.test('[EPO-30] an end rules out its rivals and every greater height', async (t) => {
  const epochs = chainOf(link1);
  for (const height of [3, 4, 5]) t.notOk(epochs.rulesOut(headAt(height)));
  t.ok(epochs.rulesOut({ ...headAt(4), hash: other }));
  t.ok(epochs.rulesOut({ ...headAt(4), height: asHeight(5) }));
});

t.test('[EPO-31] an epoch proof is known only if its block is a known end', async (t) => {
  const epochs = chainOf(link1);
  t.ok(epochs.knows(link1));
  for (const link of [link2, recoveryProof, noMsgpack, linkOf({ ...block(4), headerBytes: noHeader }, ending)])
    t.notOk(epochs.knows(link));
});

t.test('[EPO-11] a replica appends its own epochs without a gap, and replaces none', async (t) => {
  const epochs = chainOf();
  const append = (next: EpochDocument, link: Bytes) => epochs.append(next, must(decodeEpochProof(link)));
  t.notOk(append(epoch2, link2));
  t.ok(append(epoch1, link1));
  t.ok(append(epoch1, link1));
  t.notOk(append({ ...epoch1, hash: other }, link1));
  t.strictSame(epochs.proofs.map(toHex), [toHex(link1)]);
  t.equal(epochs.signersOf(epoch2.epoch), undefined);
});

t.test('[CFT-PR-1] proofs rest on trust from the first epoch in crash-fault mode on', async (t) => {
  const epochs = chainOf();
  epochs.append({ ...epoch1, protocol: 'raft' }, must(decodeEpochProof(link1)));
  epochs.append(epoch2, must(decodeEpochProof(link2)));
  t.strictSame(
    [0, 1, 2].map((epoch) => epochs.trustUpTo(asEpoch(epoch))),
    ['byzantine', 'crash-fault', 'crash-fault'],
  );
  const context = { genesis, crypto: native, epochs };
  t.equal(must(transactionReceipt(receiptAt(8), context, transactionsAt(8), 0)).trust, 'crash-fault');
});

const heightsOf = (records: readonly LogRecord[], type: LogRecord['type']) =>
  records.flatMap((record) => (record.type === type && 'height' in record ? [record.height] : []));

t.test('[EPO-17] an observer keeps certificates, and writes a checkpoint at each interval and each end', async (t) => {
  const observer = new Observer({ sha256, genesis }, null);
  const records: LogRecord[] = [];
  const epochs = [observer.head.epoch];
  for (const { block, certificate } of world.blocks) {
    records.push(...observer.take(block, block.header.height < 4 ? null : certificate));
    epochs.push(observer.head.epoch);
  }
  t.strictSame(epochs, [0, 0, 0, 0, 0, 1, 1, 1, 2], 'an end belongs to the epoch that it ends');
  t.strictSame(heightsOf(records, 'checkpoint'), [4, 6, 7]);
  const certified = records.filter((record) => record.type === 'decided' && record.certificate !== null);
  t.strictSame(heightsOf(certified, 'decided'), [4, 5, 6, 7, 8]);
});

t.test('[EPO-17] [LOG-15] an observer keeps the frontiers of the log tree', async (t) => {
  const { genesis, blocks } = new EpochWorld().idle(FRONTIER_INTERVAL);
  const observer = new Observer({ sha256, genesis }, null);
  const records = blocks.flatMap(({ block }) => observer.take(block, null));
  t.strictSame(heightsOf(records, 'log-tree'), [FRONTIER_INTERVAL - 1]);
});

t.test('[REC-24] an observer at the base enters the next epoch when it learns of the recovery', async (t) => {
  const observer = new Observer({ sha256, genesis }, null);
  for (const height of [1, 2]) observer.take(block(height), null);
  t.strictSame(heightsOf(observer.recover(chainOf(recoveryProof).last), 'checkpoint'), [2]);
  t.equal(observer.document.epoch, 1);
});

t.test('[EPO-20] an observer installs the state of a later epoch, and goes on there', async (t) => {
  const observer = new Observer({ sha256, genesis }, null);
  const all = Array.from(
    { length: 257 },
    (_, chunk) => [chunk, stateAt4.chunks.get(chunk) ?? new Uint8Array(0)] as const,
  );
  const records = observer.install({ ...stateAt4, chunks: new Map(all) });
  const written = records.map((record) => (record.type === 'state-chunk' ? record.chunk : record.type));
  const used = all.filter(([, bytes]) => bytes.length > 0).map(([chunk]) => chunk);
  t.strictSame(written, [...used, 'log-tree', 'reset-to-checkpoint']);
  observer.take(block(5), null);
  t.has(observer.head, { height: 5, epoch: 1 });
});

t.test('[WIRE-19] the checkpoint at the start of an epoch has a header of the epoch before', async (t) => {
  const context = { ...signersOf(epoch1, native), parameters: epoch1.parameters, document: epoch1 };
  const { certificate: checkpoint, headerBytes } = stateAt4;
  t.equal(verifyCheckpointProof({ kind: 'checkpoint-proof', checkpoint, headerBytes }, context), null);
});

/** Begins in epoch 0, knows these epoch proofs, and lets two blocks wait. */
function follower(links: Bytes[], options: Partial<ChainOptions> = {}): ChainVerifier {
  const epochs = chainOf(...links);
  const { parameters } = epoch0;
  return new ChainVerifier({
    ...epochs.signersOf(epoch0.epoch)!,
    parameters,
    epochs,
    trusted: null,
    pendingMax: 2,
    ...options,
  });
}

const headerOnly = ({ headerBytes }: Block, certificate: Certificate | null = null): StreamedBlock => ({
  headerBytes,
  bundles: null,
  certificate,
});
const bare = (height: number) => headerOnly(block(height));
const certified = (height: number) => headerOnly(block(height), entry(height).certificate);
const placed = (height: number) => ({ ...certified(height), place: world.placeAt(height) });

/** Returns for each block the heights that it proves, or the code of its refusal. */
const fed = (verifier: ChainVerifier, ...blocks: Parameters<ChainVerifier['feed']>[0][]) =>
  blocks.map((each) => {
    const proven = verifier.feed(each);
    return 'refused' in proven ? proven.refused : proven.map(({ header }) => header.height);
  });

t.test('[WIRE-23] a follower refuses a block with one flaw, and then takes the right one', async (t) => {
  const verifier = follower([], { trusted: headAt(1) });
  const cases: [StreamedBlock, string][] = [
    [{ ...bare(2), headerBytes: noHeader }, 'payload-malformed'],
    [headerOnly(altered(2, { memberSetHash: other })), 'certificate-epoch'],
    [headerOnly(altered(2, { height: asHeight(3) })), 'chain-broken'],
    [headerOnly(altered(2, { parent: other })), 'chain-broken'],
    [headerOnly(block(2), prepared2), 'certificate-phase'],
    [headerOnly(block(2), certify({ ...block(2), hash: other })), 'certificate-place'],
    [headerOnly(block(2), certify({ ...block(3), hash: block(2).hash })), 'certificate-place'],
    [headerOnly(block(2), weakened(entry(2).certificate)), 'certificate-below-quorum'],
    [{ ...certified(2), bundles: block(1).bundles }, 'block-body-mismatch'],
  ];
  for (const [flawed, code] of cases) t.equal(codeOf(verifier.feed(flawed)), code);
  t.strictSame(fed(verifier, { ...certified(2), bundles: block(2).bundles }), [[2]]);
});

t.test('[WIRE-23] the count of blocks without a certificate begins again at each certificate', async (t) => {
  t.strictSame(fed(follower([], { pendingMax: 1 }), bare(1), bare(2), certified(2), bare(3)), [
    [],
    'chain-uncertified',
    [1, 2],
    [],
  ]);
});

t.test('[EPO-28] in an ended epoch a bounded number of blocks wait for a place', async (t) => {
  const verifier = follower([link1], { trusted: epoch0.start });
  t.strictSame(fed(verifier, bare(1)), [[]]);
  t.notOk(verifier.lacksPlace);
  t.strictSame(fed(verifier, certified(2)), [[]]);
  t.ok(verifier.lacksPlace);
  t.strictSame(fed(verifier, certified(3), placed(3)), ['place-unproven', [1, 2, 3]]);
});

t.test('[EPO-28] [EPO-29] a place proves no forged block below it, and a rival end does not wait', async (t) => {
  t.strictSame(fed(follower([link1]), headerOnly(altered(1, { logRoot: other })), placed(2)), [[], 'chain-broken']);
  t.strictSame(fed(follower([link1]), headerOnly(altered(4, { parent: other })), headerOnly(pastEnd)), [
    'epoch-fork',
    'certificate-span',
  ]);
});

t.test('[EPO-30] a follower stops if its head does not lead to the end', async (t) => {
  const from = (height: number) => follower([link1], { trusted: { ...headAt(height), hash: other } });
  t.strictSame(fed(from(1), certified(2), placed(3)), [[], 'history-fork']);
  t.strictSame(fed(from(4), certified(5)), ['history-fork']);
});

t.test('[WIRE-41] the blocks of a chain file need parents and certificates before their place comes', async (t) => {
  const verifier = follower([link1], { trusted: epoch0.start, placesLater: true });
  t.strictSame(fed(verifier, headerOnly(altered(1, { parent: other })), bare(1), certified(2)), [
    'chain-broken',
    [],
    [1, 2],
  ]);
  t.ok(verifier.unplaced);
  t.strictSame(fed(verifier, placed(3)), [[3]]);
  t.notOk(verifier.unplaced);
});

t.test('[EPO-9] [EPO-11] an end has its own certificate, and only the next epoch follows it', async (t) => {
  const late = headerOnly(pastEnd, certify(pastEnd));
  const expected = ['chain-uncertified', [4], 'certificate-epoch', [5]];
  t.strictSame(fed(follower([]), { ...entry(4), certificate: null }, entry(4), late, entry(5)), expected);
  t.strictSame(fed(follower([link1]), bare(4), certified(4), late, certified(5)), expected, 'headers only');
  t.strictSame(fed(follower([], { epochs: undefined }), entry(4), late), [[4], 'certificate-span'], 'one epoch');
  t.strictSame(fed(follower([], { goesPastEnd: true }), entry(4), late), [[4], [5]], 'an audit reads on');
});

t.test('[REC-22] a recovery counts even if its base holds a control transaction', async (t) => {
  const control = recoveryAt(block(4));
  const certificate = world.prepare(block(4), epoch0);
  const epochs = new EpochChain({ genesis: { ...genesis, recoveries: [opened(control).digest] }, crypto: native });
  must(epochs.add(linkOf(block(4), control, certificate)));
  t.strictSame(fed(follower([], { ...epochs.signersOf(epoch0.epoch), epochs }), { block: block(4), certificate }), [
    [4],
  ]);
});

t.test('[EPO-11] [WIRE-27] a follower enters a known epoch only from its start, or with its first block', async (t) => {
  const from = (trusted: ChainOptions['trusted']) => fed(follower([link1], { trusted }), certified(5));
  t.strictSame(from(null), [[5]]);
  t.strictSame(from(epoch1.start), [[5]]);
  t.strictSame(from({ ...epoch1.start, hash: other }), ['certificate-epoch']);
  t.strictSame(from({ ...epoch1.start, height: asHeight(3) }), ['certificate-epoch']);
  t.strictSame(fed(follower([link1]), bare(3), certified(5), certified(4)), [[], 'certificate-epoch', [3, 4]]);
});

t.test('[REC-22] a prepared certificate proves the base of a recovery, and no ordinary end', async (t) => {
  const check = (height: number, certificate: Certificate, link: Bytes) =>
    verifyDecided({ ...receiptAt(height), certificate }, knowing(link));
  const refusal = { refused: 'certificate-phase', field: 'certificate.phase' };
  t.equal(codeOf(check(2, prepared2, recoveryProof)), 'ok');
  t.has(check(2, { ...prepared2, phase: 'decided' }, recoveryProof), refusal);
  t.has(check(4, world.prepare(block(4), epoch0), link1), refusal);
});

/** The receipt of the only bundle at this height. */
function receiptAt(height: number): WireReceipt {
  const { headerBytes, bundles } = block(height);
  const { certificate } = entry(height);
  return {
    digest: bundles[0]!.digest,
    headerBytes,
    links: [],
    certificate,
    firstTransaction: 0,
    transactionCount: 1,
    proof: [],
    place: null,
  };
}

const fileAt = (height: number, changes: Partial<WireReceipt> = {}, links = [link1, link2]) =>
  must(transactionReceipt({ ...receiptAt(height), ...changes }, knowing(...links), transactionsAt(height), 0));
const checkFile = (file: TransactionReceipt, ...links: Bytes[]) =>
  codeOf(verifyTransactionReceipt(JSON.stringify(file), knowing(...links)));

t.test('[EPO-28] [WIRE-40] a receipt holds the place of its block or of its last header', async (t) => {
  const above = { links: [block(2).headerBytes], certificate: entry(2).certificate };
  const codes = [1, 2, 3].map((height) => checkFile(fileAt(1, { ...above, place: world.placeAt(height) }, []), link1));
  t.strictSame(codes, ['ok', 'ok', 'place-unproven']);
});

t.test('[EPO-29] a certificate inside the span proves no header at the start of the epoch', async (t) => {
  const low = altered(5, { height: asHeight(4) });
  const high = altered(5, { parent: low.hash });
  const receipt = { headerBytes: low.headerBytes, links: [high.headerBytes], certificate: world.certify(high, epoch1) };
  t.equal(codeOf(verifyDecided(receipt, knowing(link1))), 'chain-broken');
});

t.test('[WIRE-40] a receipt has exactly the epoch proofs up to its epoch, in order, or none', async (t) => {
  const file = fileAt(8);
  const withProofs = (...links: Bytes[]) => ({ ...file, epochs: links.map(toHex) });
  t.equal(checkFile(file), 'ok');
  t.equal(checkFile({ ...file, epochs: undefined }, link1, link2), 'ok');
  t.equal(checkFile(withProofs(link1), link1, link2), 'receipt-malformed');
  t.equal(checkFile(withProofs(link2, link1), link1, link2), 'certificate-epoch');
  t.equal(codeOf(verifyTransactionReceipt(JSON.stringify(file), { genesis, crypto: native })), 'certificate-epoch');
});

t.test('[WIRE-26] [REC-23] a receipt names its chain, its trust, its recoveries and its transaction', async (t) => {
  const file = fileAt(2, { certificate: prepared2 }, [recoveryProof]);
  t.equal(checkFile(file), 'ok');
  t.equal(checkFile({ ...file, recoveries: undefined }), 'receipt-trust');
  t.equal(checkFile({ ...file, trust: 'crash-fault' }), 'receipt-trust');
  t.equal(checkFile({ ...file, chainId: toHex(other) }), 'chain-mismatch');
  t.equal(checkFile({ ...file, transaction: '?' }), 'receipt-malformed');
  t.equal(checkFile({ ...file, transaction: 'AAAA' }), 'receipt-range');
});

t.test('[WIRE-26] the length of a receipt and its replica numbers are bounded', async (t) => {
  const file = fileAt(1, {}, []);
  const padded = (length: number) => codeOf(parseReceipt(JSON.stringify(file).padEnd(length)));
  t.strictSame([RECEIPT_CHARS_MAX, RECEIPT_CHARS_MAX + 1].map(padded), ['ok', 'receipt-malformed']);
  const signedBy = (replica: number) => {
    const certificate = { ...file.certificate, signatures: [{ replica, signature: toHex(noSignature) }] };
    return codeOf(parseReceipt(JSON.stringify({ ...file, certificate })));
  };
  t.strictSame([127, 128].map(signedBy), ['ok', 'receipt-malformed']);
});

t.test('[WIRE-26] no file is made from a receipt without a header, or for other transactions', async (t) => {
  const cut = (receipt: WireReceipt) => codeOf(transactionReceipt(receipt, knowing(), transactionsAt(1), 0));
  t.equal(cut({ ...receiptAt(1), headerBytes: noHeader }), 'receipt-malformed');
  t.equal(cut(receiptAt(2)), 'receipt-range');
});

/** As member a signs it. */
function stated(message: PbftPledge): Statement {
  const payload = encodePayload(message);
  return {
    kind: message.kind,
    payload,
    signature: replicaKey('a').sign(signingBytes(genesis.chainId, message, payload)),
  };
}

const voteFor = ({ header: { epoch, height }, hash }: Block) =>
  stated({ kind: 'commit', epoch, view: asView(0), height, hash });
const accuse = (piece: Pick<EvidencePiece, 'first' | 'second'> & Partial<EvidencePiece>) => {
  const bytes = encodeEvidence({
    chainId: genesis.chainId,
    epoch: epoch0.epoch,
    key: replicaKey('a').publicKey,
    links: [],
    ...piece,
  });
  return codeOf(verifyEvidence(bytes, { genesis, crypto: native }));
};

t.test(
  '[EVD-1] [EVD-2] two statements must be well formed, in order, and of a known epoch of this chain',
  async (t) => {
    const first = voteFor({ ...block(1), hash: hashOf(1) });
    const second = voteFor({ ...block(1), hash: hashOf(2) });
    t.equal(accuse({ first, second }), 'ok');
    t.equal(
      accuse({ first, second, links: [new Uint8Array(256)] }),
      'evidence-no-conflict',
      'a link that is no header',
    );
    t.equal(accuse({ first, second: first }), 'evidence-order');
    t.equal(accuse({ first, second, chainId: other }), 'chain-mismatch');
    t.equal(accuse({ first, second, epoch: epoch1.epoch }), 'evidence-epoch');
    t.equal(accuse({ first, second: voteFor(block(5)) }), 'evidence-epoch');
    t.equal(accuse({ first: { ...first, payload: Uint8Array.of(0) }, second }), 'payload-malformed');
    t.has(verifyEvidence(noMsgpack, knowing()), { msgpack: 'msgpack-type' });
    const status = [1, first.payload, first.signature];
    t.has(verifyEvidence(encodeMsgpack([genesis.chainId, 0, other, status, status, []]), knowing()), {
      refused: 'field-out-of-range',
      field: 'first.kind',
    });
  },
);

t.test('[EVD-6] one vote convicts only with the headers from an end of its own epoch', async (t) => {
  const piece = { first: voteFor(pastEnd), second: ending, links: [block(4).headerBytes, pastEnd.headerBytes] };
  t.equal(accuse(piece), 'ok');
  t.equal(accuse({ ...piece, links: [...piece.links, new Uint8Array(256)] }), 'evidence-no-conflict');
  t.equal(accuse({ ...piece, links: [] }), 'evidence-no-conflict');
  t.equal(accuse({ ...piece, first: voteFor(block(4)) }), 'evidence-no-conflict');
  t.equal(accuse({ ...piece, first: voteFor(block(5)) }), 'evidence-epoch');
  t.equal(accuse({ ...piece, first: { ...piece.first, signature: noSignature } }), 'signature-invalid');
  t.equal(accuse({ ...piece, second: recovery }), 'epoch-control');
  const foreign = altered(4, { memberSetHash: other });
  const above = altered(5, { ...pastEnd.header, parent: foreign.hash });
  t.equal(
    accuse({ ...piece, first: voteFor(above), links: [foreign.headerBytes, above.headerBytes] }),
    'certificate-epoch',
  );
});
