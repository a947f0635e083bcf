// The payments of one request share a proof: at an honest node, and at a liar.

import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import t, { type Test } from 'tap';
import { OWN_PATHS } from '../../client/app-forms.ts';
import {
  LedgerClient,
  splitSharedProof,
  verifyFateProof,
  verifyOutcomeProof,
  verifyReceipt,
} from '../../client/index.ts';
import { chainOf } from '../../client/ledger/certified-state.ts';
import { ProofPage } from '../../client/ledger/outcome-page.ts';
import { ascii, toHex } from '../../crypto/bytes.ts';
import { ReceiptMaker } from '../../daemon/gateway/receipt-maker.ts';
import { committedToJson } from '../../daemon/http/committed.ts';
import { toProvedOutcomes } from '../../hosting/api/outcomes.ts';
import { History } from '../references/proof-vectors.ts';
import { sha256 } from '../support/core/epoch-world.ts';

t.setTimeout(0);

const history = new History().change({ change: 'change-address', name: 'a', address: 'ws://127.0.0.1:1' });
const { applied, refused, second, third } = history.sent;
const payments = [applied, refused, second, third];
history.decide(...payments);
const genesis = history.world.document;
const epochs = chainOf(genesis, { epochs: history.world.links });
const delivered = new ReceiptMaker(sha256, { ...history.world.blocks.at(-1)!, links: [] }).receiptAt(0)!;
const page = new ProofPage(await history.answer(OWN_PATHS.outcomes, ascii('0'), { height: 5, epoch: 1 }));
const outcomes = payments.map((_, offset) => ({ page, offset }));

function answerText(wanted: object): string {
  const usual = { epochs, outcomes: toProvedOutcomes(outcomes), withReceipts: false, isShared: false };
  return JSON.stringify(committedToJson(delivered, { first: 0, count: 4 }, { ...usual, ...wanted }));
}

/** Returns a function that submits all payments to a node with these answers. */
async function payerAt(t: Test, answer: (isShared: boolean) => string) {
  const server = createServer((request, response) => {
    const text = request.method === 'POST' ? answer(request.url!.includes('proofs=shared')) : '{}';
    response.end(text);
  }).listen(0, '127.0.0.1');
  t.teardown(() => server.close().closeAllConnections());
  await once(server, 'listening');

  const ledger = new LedgerClient({ genesis, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` });
  return () => Promise.all(payments.map((bytes) => ledger.submit(bytes)));
}

t.test('a shared proof has each epoch once, and splits into the separate files', async (t) => {
  const text = answerText({ withReceipts: true, isShared: true });
  t.equal(text.split(history.epochs[0]!).length, 2);

  const files = splitSharedProof(JSON.parse(text).sharedProof);
  const { proof } = JSON.parse(answerText({ withReceipts: true }));
  for (const kind of ['receipts', 'outcomes'] as const) t.strictSame(JSON.parse(`[${files[kind]}]`), proof[kind]);
  t.has(verifyReceipt(files.receipts[1]!, genesis), { index: 1 });
  t.has(verifyOutcomeProof(files.outcomes[1]!, genesis, refused), { status: 'refused' });
  t.throws(() => splitSharedProof(undefined), { code: 'proof-invalid' });
});

t.test('a small shared proof cannot fill the memory', async (t) => {
  const { receiptBase, receipts } = JSON.parse(answerText({ withReceipts: true, isShared: true })).sharedProof;
  const longBase = { ...receiptBase, epochs: ['00'.repeat(175_000)] };
  const shared = { receiptBase: longBase, receipts: Array(6_000).fill(receipts[0]), outcomePages: [], epochs: [] };
  t.throws(() => splitSharedProof(shared), { code: 'proof-invalid', message: /holds too much/ });
});

t.test('an answer without its receipts says why, and where they are', async (t) => {
  const longHistory = { proofs: [new Uint8Array(4 << 20)] };
  t.match(JSON.parse(answerText({ withReceipts: true, outcomes: undefined, epochs: longHistory })), {
    proof: undefined,
    omitted: { reason: 'too-large', location: /count=4&above=4&.*proofs=shared/ },
  });
});

t.test('a client cuts the file of each fate from the shared proof', async (t) => {
  const pay = await payerAt(t, (isShared) => answerText({ isShared }));
  const fates = await pay();
  const statuses = fates.map((fate, at) => verifyFateProof(Object(fate).proof, genesis, payments[at]).status);
  t.same(statuses, ['applied', 'refused', 'applied', 'applied']);
});

t.test('[OUT-2] a page with one changed outcome proves no fate', async (t) => {
  const hexOf = (text: string) => toHex(ascii(text));
  const pay = await payerAt(t, (isShared) => answerText({ isShared }).replace(hexOf('"refused"'), hexOf('"ignored"')));
  for (const fate of await pay()) t.has(fate, { status: 'unknown' });
});
