// What a chain of epochs and the offline verifiers do with a recovery whose hash they have, and whose proof they lack.
// test/e2e/crash/named-recovery.test.ts has real nodes.
// Suite: long.

import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import {
  verifyOutcomesProof,
  verifyProof,
  verifyReceipt,
  verifyReceiptFile,
  verifyState,
  verifyValueProof,
} from '../../client/index.ts';
import { hexToBytes } from '../../client/json.ts';
import { chainOf } from '../../client/ledger/certified-state.ts';
import { addNewEpochProofs } from '../../client/net/epochs.ts';
import { CHAIN_TAG, encodeChainBlockRecord } from '../../client/proofs/chain-records.ts';
import { encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { type Bytes, concat, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import type { Hash } from '../../protocol/base/types.ts';
import { validUntilOfReplacement } from '../../protocol/epoch/replaced-recovery.ts';
import { certificateToJson, type EpochChain } from '../../protocol/verify/verify.ts';
import { History, type ProofVectors } from '../references/proof-vectors.ts';
import { controlFor, encodeEnd, opened, recovering, rekey, sha256 } from '../support/core/epoch-world.ts';
import { python, VERIFY_PY, withoutPython } from '../support/hosts/python.ts';
import { testdir } from '../support/testdir.ts';

const old = new History();
const { world } = old;
const { document } = world;

/** Returns a recovery at this block. By default it ends epoch 0. */
function recoveryAt(height: number, { replaces, epoch }: { replaces?: Hash; epoch?: EpochChain['last'] } = {}) {
  const base = world.blocks[height - 1]!;
  const { certificate } = base;
  const { headerBytes } = base.block;
  const ended = epoch ?? base.epoch;
  const key = `d${ended.epoch + 2}`;

  const changes = recovering(ended, headerBytes, certificate, rekey('d', key));
  const body = replaces === undefined ? {} : { validUntil: validUntilOfReplacement(replaces) };
  const control = controlFor(ended, { changes, by: ['a', 'b', 'c'], joins: { [key]: 0 }, body });
  return { proof: encodeEnd(ended, { headerBytes, certificate, control }), hash: opened(control).digest };
}

const first = recoveryAt(2);
const recovered = chainOf(document, { epochs: [first.proof], recoveries: [first.hash] });
const second = recoveryAt(2, { epoch: recovered.last });
const replacement = recoveryAt(1, { replaces: first.hash });
const abandonedEnd = hexToBytes(new History().change(rekey('c', 'c2'), 'c2').epochs[0]!);

/** Tries a node's proofs as a client does. */
function learn(epochs: EpochChain, ...proofs: Bytes[]) {
  const trial = epochs.copy();
  addNewEpochProofs(trial, proofs);
  return epochs.adopt(trial);
}

t.test('[REC-49] a chain keeps only proofs that lead to all named recoveries, in any order', async (t) => {
  const hashes = [first.hash, second.hash];
  for (const recoveries of [hashes, hashes.toReversed(), [...hashes, ...hashes]]) {
    const epochs = chainOf(document, { recoveries });
    for (const proofs of [[], [abandonedEnd], [first.proof]]) t.equal(learn(epochs, ...proofs), 'recovery-missing');
    t.match(epochs, { last: { epoch: 0 }, missingRecoveries: { length: 2 } });
    t.equal(epochs.endBlockOf(epochs.last.epoch), undefined, 'a copy shares no end');

    t.equal(learn(epochs, first.proof, second.proof), null);
    t.strictSame([epochs.recoveredEpochs, epochs.missingRecoveries], [[1, 2], []]);
    t.match(addNewEpochProofs(epochs, [abandonedEnd]), { code: 'recovery-missing' }, 'the hash has chosen: no fork');
  }
});

t.test('[REC-49] a replacement stands for the recovery that it names, and for no other', async (t) => {
  const hashes = [first.hash, replacement.hash];
  for (const recoveries of [hashes, hashes.toReversed()]) {
    const epochs = chainOf(document, { recoveries });
    t.equal(learn(epochs, first.proof), 'recovery-missing');
    t.equal(learn(epochs, replacement.proof), null);
    t.equal(epochs.last.start.height, 1);
  }
  const other = chainOf(document, { recoveries: [second.hash, replacement.hash] });
  t.equal(learn(other, replacement.proof), 'recovery-missing');
});

t.test('[REC-35] [REC-49] a missing recovery hides no unaccepted one', async (t) => {
  const epochs = chainOf(document, { recoveries: [replacement.hash] });
  learn(epochs, first.proof);
  t.strictSame(epochs.unacceptedRecovery?.hash, first.hash);
});

t.test('[REC-50] with only the hash, every proof that lacks the recovery is refused', async (t) => {
  const { histories, cases }: ProofVectors = JSON.parse(
    readFileSync(projectPath('docs/reference/proof-vectors.json'), 'utf8'),
  );
  const blocks = world.blocks.map(({ block, certificate }) => encodeChainBlockRecord({ ...block, certificate }));
  const files = [
    ...cases.filter(({ history, facts }) => history === 'genesis' && facts).map(({ proof }) => JSON.stringify(proof)),
    concat(CHAIN_TAG, world.genesis.chainId, ...blocks),
    encodeEpochsFile(world.genesis.chainId, [abandonedEnd]),
  ];
  t.equal(histories.genesis?.genesis, Buffer.from(document).toString());

  const kinds = new Set<string>();
  for (const file of files) {
    const { kind } = await verifyProof(file, document);
    const refusal = { code: 'proof-invalid', details: { reason: 'recovery-missing' } };
    await t.rejects(verifyProof(file, document, { recoveries: [first.hash] }), refusal, kind);
    kinds.add(kind);
  }
  t.equal([...kinds].sort().join(' '), 'block chain epochs fate list outcomes receipt state submission value');

  const withProof = { epochs: [first.proof], recoveries: [first.hash] };
  for (const file of files) {
    const facts = await verifyProof(file, document, withProof).catch(() => null);
    t.ok(facts === null || ('height' in facts && facts.height <= 2), 'up to the base');
  }
});

t.test('[REC-24] a chain file with dropped blocks is refused like a dropped receipt', async (t) => {
  const blocks = world.blocks.map(({ block, certificate }) => encodeChainBlockRecord({ ...block, certificate }));
  const known = { epochs: [replacement.proof], recoveries: [replacement.hash] };
  const refusal = { code: 'proof-invalid', details: { reason: 'certificate-span', remedy: 'Do not trust the file.' } };
  for (const from of [0, 1]) {
    const file = concat(CHAIN_TAG, world.genesis.chainId, ...blocks.slice(from));
    await t.rejects(verifyProof(file, document, known), refusal, `from block ${from + 1}`);
  }
});

t.test('[REC-50] the verifiers of single kinds refuse too', async (t) => {
  const known = { recoveries: [first.hash] };
  const recoveries = [toHex(first.hash)];
  const missing = { code: 'recovery-missing', details: { recoveries } };
  const value = JSON.stringify(await old.value());
  t.throws(() => verifyValueProof(value, document, 'note/Müller', known), missing);
  t.throws(() => verifyState(value, document, known), missing);
  const outcome = JSON.stringify(await old.answer('synod/outcome', sha256(old.sent.applied)));
  t.throws(() => verifyOutcomesProof(outcome, document, known), missing);

  const dropped = JSON.stringify(old.receipt(3, 0));
  const epochs = chainOf(document, {});
  t.throws(() => verifyReceipt(dropped, document, { epochs, recoveries }), missing);
  const genesis = { ...world.genesis, recoveries: [first.hash] };
  t.match(verifyReceiptFile(dropped, { genesis, crypto: native }), { refused: 'recovery-missing' });
  t.strictSame(epochs.missingRecoveries, [], "the caller's chain is unchanged");
});

/** A dropped receipt, and then a true one that brings the recovery's proof. */
const mixed = JSON.stringify({
  kind: 'submission',
  receipts: [
    old.receipt(3, 0),
    old.receipt(2, 0, {
      certificate: certificateToJson(world.prepare(world.blocks[1]!.block)),
      epochs: [toHex(first.proof)],
      recoveries: [toHex(first.hash)],
    }),
  ],
  outcomes: [],
});

t.test('[REC-50] a recovery in a later part of a file refuses an earlier part', async (t) => {
  await t.rejects(verifyProof(mixed, document, { recoveries: [first.hash] }), /certificate-span/);

  const { receipts, ...rest } = JSON.parse(mixed);
  const kept = JSON.stringify({ ...rest, receipts: [old.receipt(2, 0), receipts[1]] });
  t.match(await verifyProof(kept, document, { recoveries: [first.hash] }), { parts: { length: 2 } }, 'or proves it');
});

t.test('[REC-50] the example in Python gives the same answers', { skip: withoutPython }, async (t) => {
  const cwd = testdir(t, {
    dropped: JSON.stringify(old.receipt(3, 0)),
    base: JSON.stringify(old.receipt(1, 0)),
    mixed,
  });
  writeFileSync(join(cwd, 'genesis'), document);
  writeFileSync(join(cwd, 'epochs'), encodeEpochsFile(world.genesis.chainId, [replacement.proof]));
  const verify = (...args: string[]) =>
    python([VERIFY_PY, 'genesis', ...args, '--recovery', toHex(first.hash)], { cwd });

  t.match(verify('dropped'), { status: 3, stdout: /^$/, stderr: /may have dropped this.*--epochs/ });
  t.match(verify('mixed'), { status: 3, stderr: /not in the history that ended its epoch/ });

  const replaced = ['--epochs', 'epochs', '--recovery', toHex(replacement.hash)];
  t.match(verify('dropped', ...replaced), { status: 3 });
  t.match(verify('base', ...replaced), { status: 0 });
});
