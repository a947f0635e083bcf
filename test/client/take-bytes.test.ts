// Every export that takes bytes checks and copies them. client.test.ts has the calls of a connected client, and
// test/e2e/sdk-realm.test.ts has bytes of another realm on a real network.

import { readFileSync } from 'node:fs';
import { runInNewContext } from 'node:vm';
import t from 'tap';
import { Ledger, TestChain } from '../../apps/ledger/index.ts';
import * as sdk from '../../client/index.ts';
import { verifyAccountProof } from '../../client/ledger/evm.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import type { ProofVectors } from '../references/proof-vectors.ts';
import { notBytes } from '../support/not-bytes.ts';
import { sources } from '../support/sources.ts';

const vectors: ProofVectors = JSON.parse(readFileSync(projectPath('docs/reference/proof-vectors.json'), 'utf8'));
const genesis = Buffer.from(vectors.histories.genesis!.genesis);
const proofOf = (kind: string): string =>
  JSON.stringify(
    vectors.cases.find(({ history, facts, proof }) => history === 'genesis' && facts && Object(proof).kind === kind)!
      .proof,
  );

class Echo extends Ledger {
  apply = () => ({ value: 1 });
}

/** No call gets as far as a connection. */
const url = 'http://127.0.0.1:1';
const hash = new Uint8Array(32);
const user = new sdk.UserKey(hash);
const ledger = new sdk.LedgerClient({ genesis, url });
const chain = new TestChain(new Echo());

/** By the code of its refusal: each place for bytes. */
const entrances: Record<string, readonly ((value: never) => unknown)[]> = {
  'genesis-invalid': [
    (genesis) => sdk.chainIdOf(genesis),
    (genesis) => sdk.connect({ genesis, replicas: [] }),
    (genesis) => new sdk.LedgerClient({ genesis, url }),
    (genesis) => sdk.verifyProof('', genesis),
    (genesis) => sdk.verifyReceipt('', genesis),
    (genesis) => sdk.verifyState('', genesis),
    (genesis) => sdk.renewProof('', { genesis }),
    (genesis) => verifyAccountProof('', genesis, null),
  ],
  'key-invalid': [
    (key) => sdk.connect({ genesis, replicas: [], key }),
    (key) => new sdk.LedgerClient({ genesis, url, key }),
    (key) => sdk.fetchValueProof({ genesis, urls: [{ url, key }], key: 'a' }),
  ],
  'key-seed-invalid': [(seed) => new sdk.UserKey(seed)],
  'transaction-invalid': [
    (transaction) => ledger.submit(transaction),
    (transaction) => ledger.fate(transaction),
    (transaction) => sdk.verifyFateProof(proofOf('fate'), genesis, transaction),
    (transaction) => chain.submit(transaction),
    (transaction) => chain.fate(transaction),
  ],
  'option-invalid': [
    sdk.isGrant,
    sdk.isNoOp,
    (transaction) => ledger.outcome(transaction),
    (transaction) => chain.block([transaction]),
    (transaction) => sdk.readSigned(transaction, hash),
    (transaction) => sdk.verifyProof('', genesis, { transaction }),
    (chainId) => sdk.readSigned(hash, chainId),
    (data) => sdk.certifiedQuery({ genesis, urls: [url], path: 'a', data }),
    (proof) => sdk.verifyReceipt('', genesis, { epochs: [proof] }),
    (proof) => sdk.verifyState('', genesis, { epochs: [proof] }),
    (recovery) => new sdk.LedgerClient({ genesis, url, recoveries: [recovery] }),
    (root) => sdk.verifyMapProof(root, 'a', null, hash),
    (value) => sdk.verifyMapProof(hash, 'a', value, hash),
    (proof) => sdk.verifyMapProof(hash, 'a', null, proof),
    (file) => sdk.verifyProof(typeof file === 'string' ? (null as never) : file, genesis),
    (chunk) => sdk.verifyProof(streamOf([chunk]), genesis),
  ],
};

async function* streamOf(chunks: Iterable<Uint8Array>) {
  yield* chunks;
}

t.test('[EXACT-2] no export takes another type for bytes', async (t) => {
  for (const [code, calls] of Object.entries(entrances))
    for (const call of calls) {
      const codes = notBytes.map((value) => (async () => call(value))().then(String, (error) => error.code));
      t.strictSame([...new Set(await Promise.all(codes))], [code], String(call));
    }
  for (const chainId of notBytes) t.throws(() => user.sign(chainId, {}, { id: 'a' }), TypeError);
});

t.test('[EXACT-2] a caller may fill its buffers again while a proof is verified', async (t) => {
  const file = Buffer.from(proofOf('value'));
  const expected = await sdk.verifyProof(file, genesis);

  const given = [Buffer.from(file), Buffer.from(genesis)] as const;
  const verifying = sdk.verifyProof(...given);
  for (const bytes of given) bytes.fill(0);
  t.strictSame(await verifying, expected);

  const buffer = Buffer.alloc(100);
  function* readIntoBuffer() {
    for (let at = 0; at < file.length; at += buffer.length) yield buffer.subarray(0, file.copy(buffer, 0, at));
  }
  t.strictSame(await sdk.verifyProof(streamOf(readIntoBuffer()), genesis), expected);

  for (const { chainId } of [ledger, chain]) chainId.fill(0);
  t.strictSame(ledger.chainId, sdk.chainIdOf(genesis));
  t.match(chain.submit(user.sign(chain.chainId, {}, { id: 'a', expires: chain.time })), { status: 'applied' });
});

t.test('[EXACT-2] bytes of another realm count as bytes', async (t) => {
  const foreign = (bytes: Uint8Array): Uint8Array => runInNewContext('Uint8Array').from(bytes);
  t.match(await sdk.verifyProof(foreign(Buffer.from(proofOf('receipt'))), foreign(genesis)), { kind: 'receipt' });
  const signed = new sdk.UserKey(foreign(hash)).sign(foreign(chain.chainId), {}, { id: 'b', expires: chain.time });
  t.match(chain.submit(foreign(signed)), { status: 'applied', signer: user.id });

  const { exports } = JSON.parse(readFileSync(projectPath('package.json'), 'utf8'));
  const reached = new Set(Object.values<string>(exports).map((path) => path.replace(/^\.\/dist\/(.*)js$/, '$1ts')));
  const byPath = new Map(sources.map((source) => [source.path, source]));
  for (const path of reached) for (const { target } of byPath.get(path)?.imports ?? []) reached.add(target);
  const ofSdk = sources.filter(({ path }) => /^(client|crypto|keys)\//.test(path) || reached.has(path));
  const bound = ofSdk.filter(({ text }) => /instanceof (Uint8Array|ArrayBuffer|Buffer)/.test(text));
  t.strictSame(
    bound.map(({ path }) => path),
    [],
    'files that use `instanceof` in place of `isBytes`',
  );
});
