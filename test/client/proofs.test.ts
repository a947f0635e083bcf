// The published vectors of proofs, for the SDK and for the example in Python; and the kinds that only the SDK knows.
// Suite: long.

import { readFileSync } from 'node:fs';
import t, { type Test } from 'tap';
import { type ClientError, verifyProof } from '../../client/index.ts';
import { hexToBytes } from '../../client/json.ts';
import { CHAIN_TAG, encodeChainBlockRecord } from '../../client/proofs/chain-records.ts';
import { encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { concat, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { blockToJson } from '../../daemon/http/to-json.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import { asHash, asHeight, asReplicaId, asWallTime } from '../../protocol/base/types.ts';
import { blockHash, encodeHeader, NO_HANDOVER } from '../../protocol/chain/block.ts';
import { EpochChain, exportCheckpointNote, judgeRecovery } from '../../protocol/verify/verify.ts';
import { History, type ProofVectors } from '../references/proof-vectors.ts';
import { controlFor, EpochWorld, opened, recovering, rekey, sha256 } from '../support/core/epoch-world.ts';
import { VERIFY_PY, withExample, withoutPython } from '../support/hosts/python.ts';

const read = (path: string) => readFileSync(projectPath(path), 'utf8');
const published = read('docs/reference/proof-vectors.json');
const { histories, cases }: ProofVectors = JSON.parse(published);
const by = ['a', 'b', 'c'];
const reasonOf = (error: ClientError) => ({ reason: error.details.reason ?? error.code });

/** Unlike tap's `has`, also compares the lengths of lists. */
function hasFacts(test: Test, found: object, facts: object, name: string) {
  test.has(found, facts, name);
  if ('entries' in facts) test.strictSame((found as typeof facts).entries, facts.entries, name);
}

t.test('[PRF-1] [PRF-3] [PRF-4] [PRF-5] the SDK agrees with every published vector', async (t) => {
  for (const { name, history, proof, facts, reason } of cases) {
    const { genesis, epochs, recoveries } = histories[history]!;
    const known = { epochs: epochs.map(hexToBytes), recoveries: recoveries.map(hexToBytes) };
    const found = await verifyProof(JSON.stringify(proof), Buffer.from(genesis), known).catch(reasonOf);
    hasFacts(t, found, facts ?? { reason }, name);
  }
});

t.test('[PRF-2] the example in Python agrees with every published vector', { skip: withoutPython }, async (t) => {
  const script = `
vectors = json.load(sys.stdin.buffer)
def run(case):
    history = vectors['histories'][case['history']]
    chain = Chain(history['genesis'].encode(), [unhex(each) for each in history['recoveries']])
    for proof in history['epochs']: chain.add_epoch(unhex(proof))
    try: return chain.verify(json.dumps(case['proof']).encode())
    except NotProved as error: return {'notProved': str(error)}
print(json.dumps([run(case) for case in vectors['cases']]))`;
  const results = withExample(script, published);
  for (const [at, { name, facts, reason }] of cases.entries()) {
    if (facts !== undefined) hasFacts(t, results[at], facts, name);
    else t.match(results[at], { notProved: reason === 'proof-outdated' ? /^outdated/ : /./ }, name);
  }
  t.ok(readFileSync(VERIFY_PY, 'utf8').split('\n').length < 460, 'it stays short');
});

t.test('both verifiers refuse a file that shows a field twice', { skip: withoutPython }, async (t) => {
  const { genesis } = histories.genesis!;
  const { proof } = cases.find(({ name }) => name === 'an empty list')!;
  const text = `{"entries": [["a", "forged"]], "entries": [], ${JSON.stringify(proof).slice(1)}`;
  await t.rejects(verifyProof(text, Buffer.from(genesis)), { code: 'proof-invalid' });
  const script =
    'genesis, text = json.load(sys.stdin)\nprint(json.dumps(Chain(genesis.encode()).verify(text.encode())))';
  t.throws(() => withExample(script, JSON.stringify([genesis, text])), /a field appears twice/);
});

t.test("the example in Python judges Ed25519's edge cases by our rule", { skip: withoutPython }, async (t) => {
  const vectorsIn = (name: string): Record<string, string>[] => JSON.parse(read(`test/vectors/${name}.json`));
  const signed = [
    ...vectorsIn('speccheck_cases').map((each) => [each.pub_key!, each.message!, each.signature!]),
    ...vectorsIn('cctv_ed25519vectors').map((each) => [each.key!, toHex(Buffer.from(each.msg!)), each.sig!]),
  ];
  const found = withExample(
    'print(json.dumps([is_signed(*map(unhex, each)) for each in json.load(sys.stdin)]))',
    JSON.stringify(signed),
  );
  const differing = signed.filter(
    ([key, message, signature], at) =>
      found[at] !== native.verify(hexToBytes(key!), hexToBytes(message!), hexToBytes(signature!)),
  );
  t.strictSame(differing, []);
});

t.test('[PRF-1] [PRF-5] blocks, chain files, checkpoints and epochs; and how long each lasts', async (t) => {
  const world = new EpochWorld().idle(4);
  const { chainId } = world.genesis;
  const { block, certificate } = world.blocks[0]!;
  const served = blockToJson({ block, certificate, links: [] }, 'base64');
  const files = {
    block: JSON.stringify(served),
    chain: concat(CHAIN_TAG, chainId, encodeChainBlockRecord({ ...block, certificate, inclusion: null })),
    checkpoint: exportCheckpointNote(world.checkpoint().certificate, { ...world.epoch, crypto: native }),
  };
  const verdict = (file: string | Uint8Array) =>
    verifyProof(file, world.document, { epochs: world.links }).catch(reasonOf);
  for (const [kind, file] of Object.entries(files)) t.has(await verdict(file), { kind });
  for (const file of [files.block, files.chain]) {
    await t.resolves(verifyProof(file, world.document, { transaction: block.bundles[0]!.transactions[0] }));
    await t.rejects(verifyProof(file, world.document, { transaction: chainId }), /transaction-other/);
  }
  const cosigned = `${files.checkpoint}\u2014 bank.example ${btoa('x'.repeat(68))}\n`;
  t.has(await verdict(cosigned), { reason: 'proof-malformed' });
  for (const file of [files.chain, Buffer.from(files.checkpoint)]) {
    const changed = await Promise.all([...file].map((byte, at) => verdict(file.with(at, byte ^ 1))));
    t.strictSame(
      changed.filter((each) => 'kind' in each),
      [],
      'every byte counts',
    );
  }
  const bundles = [{ ...served.bundles[0], transactions: [btoa('another')] }];
  t.has(await verdict(JSON.stringify({ ...served, bundles })), { reason: 'block-body-mismatch' });
  t.has(await verdict(files.checkpoint.replace('\n4\n', '\n5\n')), { reason: 'note-signature' });

  world.end({ changes: [rekey('d', 'd2')], by, joins: { d2: 0 } });
  for (const [kind, file] of Object.entries(files)) t.has(await verdict(file), { kind }, 'no signer has left');
  const misplaced = encodeChainBlockRecord({ ...block, certificate, inclusion: world.inclusionAt(2) });
  t.has(await verdict(concat(CHAIN_TAG, chainId, misplaced)), { reason: 'inclusion-unproven' });
  world.end({ changes: [rekey('c', 'c2')], by, joins: { c2: 0 } });
  for (const file of Object.values(files))
    t.match(await verdict(file), { reason: /inclusion-unproven|checkpoint-epoch/ });

  const epochs = encodeEpochsFile(chainId, world.links);
  async function* byteByByte() {
    for (const byte of epochs) yield Uint8Array.of(byte);
  }
  t.has(await verifyProof(byteByByte(), world.document), { kind: 'epochs', epoch: 2 });
});

t.test('[PRF-1] a verifier that expects a transaction refuses the proof of anything else', async (t) => {
  const named = (name: string) => cases.find((each) => each.name === name)!.proof;
  const { sent } = new History();
  const verdict = (proof: object, transaction: Uint8Array) =>
    verifyProof(JSON.stringify(proof), Buffer.from(histories.genesis!.genesis), { transaction }).catch(reasonOf);
  for (const { name, proof } of cases.filter(({ history, facts }) => history === 'genesis' && facts))
    t.has(await verdict(proof, sent.open), { reason: 'transaction-other' }, name);
  t.has(await verdict(named('a fate: refused'), sent.refused), { status: 'refused' });
  t.has(await verdict(named('several outcomes'), sent.third), { outcomes: [{ value: 'other' }] });
  const receipts = [1, 2].map((index) => new History().receipt(1, index));
  const both = { ...named('a submission'), receipts };
  t.match(await verdict(both, sent.second), { parts: { length: 1, 0: { index: 2 } } }, 'without the other outcome');
});

t.test('[PRF-2] no replica accepts a block, and no verifier an end, that names other next members', async (t) => {
  const world = new EpochWorld();
  const control = controlFor(world.epoch, { changes: [rekey('d', 'd2')], by, joins: { d2: 0 } });
  const other = asHash(sha256(control));
  const naming = (transaction: Uint8Array | string, handoverHash: typeof other) => {
    const proposal = { bundles: [world.bundle(transaction)], time: asWallTime(0), proposer: asReplicaId(0) };
    const { block } = world.chainState.build([], proposal)!;
    const header = { ...block.header, handoverHash };
    const headerBytes = encodeHeader(header);
    return { ...block, header, headerBytes, hash: blockHash(sha256, headerBytes) };
  };
  for (const block of [naming(control, other), naming(control, NO_HANDOVER), naming('ordinary', other)])
    t.strictSame(world.chainState.extend([], block), { refused: 'block-wrong-members' });
  const forged = naming(control, other);
  const end = { headerBytes: forged.headerBytes, certificate: world.certify(forged), control };
  t.has(new EpochChain({ genesis: world.genesis, crypto: native }).addEnd(end), { field: 'header.handoverHash' });

  const { block, certificate } = world.idle(1).blocks[0]!;
  const judged = (changes: ReturnType<typeof recovering>) =>
    judgeRecovery(sha256, world.epoch, opened(controlFor(world.epoch, { changes, by, joins: { d2: 0 } })));
  const base = recovering(world.epoch, block.headerBytes, certificate);
  t.has(judged([...base, rekey('d', 'd2')]), { field: 'changes.0.handoverHash' }, 'the hash lacks the new key');
  const app = { name: 'notes', version: 2, code: '00'.repeat(32), settings: '{}' };
  const patch = { change: 'set-app', app, from: asHeight(1) } as const;
  t.has(judged([...base, patch]), { refused: 'control-recovery', field: 'changes.1' }, '[PRF-4] no patch');
});
