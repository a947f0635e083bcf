// Certificates and checkpoint notes. A valid one passes, and each single change is refused with its code.

import t from 'tap';
import { type Bytes, concat, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { portable } from '../../../crypto/portable.ts';
import { type Certificate, voteSigningBytes } from '../../../protocol/base/certificate.ts';
import { asEpoch, asHash, asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import { type Block, decodeHeader } from '../../../protocol/chain/block.ts';
import {
  checkpointSigningText,
  exportCheckpointNote,
  importCheckpointNote,
  SeenSignatures,
  type SignatureCache,
  type Span,
  type VerifyContext,
  verifyCertificate,
  verifyCheckpoint,
  verifyMessage,
} from '../../../protocol/verify/verify.ts';
import { verifyVotes } from '../../../protocol/verify/verify-certificate.ts';
import type { CheckpointCertificate } from '../../../protocol/wire/replica-messages.ts';
import * as fx from '../../support/wire/fixtures.ts';
import { codeOf, verifyContext as context, epoch } from '../../support/wire/fixtures.ts';
import { b1, b2, b3, blocks, first, type other, second, singleChanges } from '../../support/wire/proofs.ts';

const raft = { ...context, protocol: 'raft' } as const;
// The cast: a hash that no decoder gives.
const shortHash = fx.filled(7, 31) as unknown as typeof other;
const within = (start: number, end: Span['end'] = null) => ({ ...context, span: { start: asHeight(start), end } });
const endAt = ({ header: { height, logRoot }, hash }: Block) => ({ height, hash, logRoot });

t.test('[WIRE-11] [WIRE-17] a certificate has exactly a quorum of different members, rising', async (t) => {
  const by = (signers: number[], known = context) =>
    codeOf(verifyVotes(fx.certificate(first, 'commit', 0, signers), known));
  t.equal(by([0, 1, 1]), 'certificate-order');
  t.equal(by([0, 1, 0]), 'certificate-order');
  t.equal(by([0, 1, 2, 3]), 'certificate-above-quorum');
  t.equal(by([0, 1, 3], { ...context, members: fx.members.slice(0, 3) }), 'certificate-signer-unknown');
});

t.test('WIRE-15 WIRE-16: a stable checkpoint is a C2SP signed note', async (t) => {
  const position = fx.positionOf(b1);
  const chain = toHex(fx.chainId);
  const textOf = checkpointSigningText(fx.chainId, position);
  t.equal(
    textOf,
    `synod/${chain}\n1\n${Buffer.from(position.logRoot).toString('base64')}\nepoch 0\nblock ${toHex(position.hash)}\nmembers ${toHex(position.memberSetHash)}\nstate ${toHex(position.stateDigest)}\n`,
  );
  const checkpoint = fx.checkpoint(b1);
  const signers = context;
  const note = exportCheckpointNote(checkpoint, signers);
  t.ok(note.startsWith(`${textOf}\n\u2014 synod/${chain}/replica-0 `));
  t.equal(note.split('\n').filter((line) => line.startsWith('\u2014')).length, 3);
  t.match(note, `\u2014 synod/${chain}/replica-0 `);
  const back = fx.must(importCheckpointNote(note, signers));
  t.strictSame(
    back.signatures.map(({ replica }) => replica),
    [0, 1, 3],
  );
  t.equal(verifyCheckpoint(back, context), null);
  const stranger = `${note}\u2014 witness.example/w ${Buffer.alloc(80, 7).toString('base64')}\n`;
  t.equal(codeOf(importCheckpointNote(stranger, signers)), 'ok', 'the lines of others are theirs');
  const refused = (changed: string, changes: object = {}) =>
    codeOf(importCheckpointNote(changed, { ...signers, ...changes }));
  const lines = note.split('\n');
  t.equal(refused(lines.filter((line) => !line.includes('replica-3')).join('\n')), 'note-below-quorum');
  t.equal(refused(note.replace('epoch 0', 'epoch 1')), 'note-signature');
  t.equal(refused(note.replace('epoch 0', 'epoch 00')), 'checkpoint-malformed');
  t.equal(refused(note.replace('epoch 0', 'epoch 0\nmore')), 'checkpoint-malformed');
  t.equal(refused(note.replace(/state .*\n/, '')), 'checkpoint-malformed');
  t.equal(refused(note.replace(/block [0-9a-f]/, 'block g')), 'checkpoint-malformed');
  t.equal(refused(note.replace('\n1\n', '\n0\n')), 'checkpoint-malformed');
  t.equal(refused(note.replace('\n1\n', '\n2\n')), 'note-signature');
  t.equal(refused(note, { chainId: fx.hashOf(3) }), 'checkpoint-origin');
  t.equal(refused(textOf), 'note-malformed');
  t.equal(refused(''), 'note-malformed');
  for (let i = 0; i < note.length; i += 3) {
    const changed = `${note.slice(0, i)}${note[i] === 'A' ? 'B' : 'A'}${note.slice(i + 1)}`;
    const result = importCheckpointNote(changed, signers);
    if (!('refused' in result)) t.fail(`a note changed at ${i} passes`);
  }
  t.throws(() =>
    exportCheckpointNote(
      { ...checkpoint, signatures: [{ replica: asReplicaId(9), signature: new Uint8Array(64) }] },
      signers,
    ),
  );
  t.equal(decodeHeader(b1.headerBytes)?.logRoot.length, asHash(position.logRoot).length);
});

t.test('WIRE-17: certificates', async (t) => {
  const good = fx.certificate(b1, 'commit', 3);
  for (const crypto of [native, portable]) t.equal(verifyCertificate(good, { ...context, crypto }), null, crypto.name);
  const refused = (certificate: Certificate) => codeOf(verifyCertificate(certificate, context));
  t.equal(refused(fx.certificate(b1, 'commit', 3, [0, 1, 2, 3])), 'certificate-above-quorum');
  t.equal(refused(fx.certificate(b1, 'commit', 3, [0, 1])), 'certificate-below-quorum');
  t.equal(refused({ ...good, signatures: [] }), 'certificate-below-quorum');
  t.equal(refused(fx.certificate(b1, 'commit', 3, [0, 0, 1])), 'certificate-order', 'one replica twice');
  t.equal(refused(fx.certificate(b1, 'commit', 3, [1, 0, 2])), 'certificate-order');
  const [s0, s1, s3] = good.signatures as [
    Certificate['signatures'][0] & object,
    Certificate['signatures'][0] & object,
    Certificate['signatures'][0] & object,
  ];
  const unknown = { ...s3, replica: asReplicaId(4) };
  t.equal(refused({ ...good, signatures: [s0, s1, unknown] }), 'certificate-signer-unknown');
  t.equal(
    refused({ ...good, signatures: [s0, s1, { ...s3, replica: asReplicaId(2) }] }),
    'certificate-signature',
    'under another name',
  );
  t.equal(refused({ ...good, epoch: asEpoch(1) }), 'certificate-epoch');
  t.equal(refused({ ...good, phase: 'prepare' }), 'certificate-signature', 'a commit is no prepare');
  t.equal(
    codeOf(verifyCertificate(good, { ...context, chainId: fx.hashOf(1) })),
    'certificate-signature',
    'another chain',
  );
  for (const [path, changed] of singleChanges(good)) t.not(refused(changed as Certificate), 'ok', `${path} is refused`);
  const checkpoint = fx.checkpoint(b1);
  t.equal(verifyCheckpoint(checkpoint, context), null);
  t.equal(refused({ ...good, hash: asHash(new Uint8Array(31)) }), 'certificate-malformed');
  t.equal(refused({ ...good, height: asHeight(-1) }), 'certificate-malformed');
  for (const [path, changed] of singleChanges(checkpoint)) {
    t.not(codeOf(verifyCheckpoint(changed as typeof checkpoint, context)), 'ok', `${path} is refused`);
  }
});

t.test('WIRE-17: a signature that was checked is not checked again, and no other passes for it', async (t) => {
  let calls = 0;
  const crypto = {
    ...native,
    verify: (key: Bytes, message: Bytes, signature: Bytes) => {
      calls += 1;
      return native.verify(key, message, signature);
    },
  };
  const seen: SignatureCache = new SeenSignatures(64);
  const once = { ...context, crypto, seen };
  const good = fx.certificate(b1);
  t.equal(verifyCertificate(good, once), null);
  t.equal(calls, 3);
  t.equal(verifyCertificate(good, once), null);
  t.equal(calls, 3, 'the second time for nothing');
  const commit = fx.signed(
    { kind: 'commit', epoch: fx.epoch, view: asView(0), height: b2.header.height, hash: b2.hash },
    1,
  );
  t.equal(codeOf(verifyMessage(commit, once)), 'ok');
  t.equal(calls, 4);
  t.equal(verifyCertificate(fx.certificate(b2), once), null);
  t.equal(calls, 6, 'a vote that came alone counts in the certificate');
  t.equal(
    codeOf(verifyCertificate({ ...good, view: asView(1) }, once)),
    'certificate-signature',
    'the same signature, other bytes',
  );
  const moved = good.signatures.map((each, i) => ({ ...each, replica: asReplicaId(i) }));
  t.equal(
    codeOf(verifyCertificate({ ...good, signatures: moved }, once)),
    'certificate-signature',
    'the same signature, another key',
  );
  const longer = good.signatures.map((each) => ({ ...each, signature: concat(each.signature, new Uint8Array(1)) }));
  t.equal(codeOf(verifyCertificate({ ...good, signatures: longer }, once)), 'certificate-signature', '65 bytes');
  const [signature] = good.signatures.map((each) => each.signature) as [Bytes];
  seen.add(fx.members[0]!.publicKey, new Uint8Array(5000), signature);
  t.notOk(seen.has(fx.members[0]!.publicKey, new Uint8Array(5000), signature), 'long messages are not kept');
  for (let i = 0; i < 500; i++)
    seen.add(
      fx.members[0]!.publicKey,
      fx.filled(i),
      fx.filled(i, 64).map((_, at) => (at === 0 ? i >> 8 : i)),
    );
  t.notOk(seen.has(fx.members[0]!.publicKey, fx.text('x'), signature));
});

t.test('[WIRE-17] [EPO-29] a certificate has valid numbers, and lies in the span of its epoch', async (t) => {
  const certificate = fx.certificate(second);
  // The cast: numbers that no decoder gives.
  for (const changes of [{ hash: shortHash }, { view: -1 }, { view: 0.5 }])
    t.equal(codeOf(verifyVotes({ ...certificate, ...changes } as Certificate, context)), 'certificate-malformed');
  t.equal(codeOf(verifyVotes(certificate, { ...context, epoch: asEpoch(1) })), 'certificate-epoch');
  t.equal(codeOf(verifyVotes(certificate, within(1, endAt(second)))), 'ok');
  t.equal(codeOf(verifyVotes(certificate, within(2))), 'certificate-span');
  t.equal(codeOf(verifyVotes(certificate, within(0, endAt(first)))), 'certificate-span');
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

t.test('EPO-29: signatures count above the start of their epoch, and up to its end', async (t) => {
  const { hash, header } = b3;
  const end = { height: header.height, hash, logRoot: header.logRoot };
  const codeIn = (of: typeof b1, span: VerifyContext['span']) =>
    codeOf(verifyCertificate(fx.certificate(of), { ...context, span }));
  t.equal(codeIn(b2, { start: asHeight(1), end: null }), 'ok');
  t.equal(codeIn(b1, { start: asHeight(1), end: null }), 'certificate-span');
  t.equal(codeIn(b3, { start: asHeight(0), end }), 'ok');
  t.equal(codeIn(blocks[3]!, { start: asHeight(0), end }), 'certificate-span');
  t.equal(codeIn(fx.block(b3.bundles, { height: 3, parent: fx.hashOf(1) }), { start: asHeight(0), end }), 'epoch-fork');
  t.equal(
    codeIn(b2, { start: asHeight(0), end }),
    'inclusion-unproven',
    'below the end the signatures alone are not enough',
  );
});

t.test("[CFT-PR-1] one member's statement of a decision has view 0", async (t) => {
  const inView = (view: number) => {
    const position = { phase: 'decided', epoch, view: asView(view), height: asHeight(1), hash: first.hash } as const;
    const signature = fx.replicas[0]!.sign(voteSigningBytes(fx.chainId, position));
    return codeOf(verifyVotes({ ...position, signatures: [{ replica: asReplicaId(0), signature }] }, raft));
  };
  t.strictSame([0, 1].map(inView), ['ok', 'certificate-malformed']);
});
