// A node's whole answer passes only if each field beside its proof equals what the proof shows.

import t from 'tap';
import { OWN_PATHS } from '../../client/app-forms.ts';
import type { ClientError } from '../../client/errors.ts';
import { chainOf } from '../../client/ledger/certified-state.ts';
import { ProofPage } from '../../client/ledger/outcome-page.ts';
import { verifyProofOrAnswer } from '../../client/proofs/saved-answer.ts';
import { verifyProof } from '../../client/proofs/verify-proof.ts';
import { ascii } from '../../crypto/bytes.ts';
import { ReceiptMaker } from '../../daemon/gateway/receipt-maker.ts';
import { committedToJson } from '../../daemon/http/committed.ts';
import { toProvedOutcomes } from '../../hosting/api/outcomes.ts';
import { History } from '../references/proof-vectors.ts';
import { sha256 } from '../support/core/epoch-world.ts';

const history = new History();
const { world } = history;
const payments = [history.sent.applied, history.sent.refused];
const genesis = world.document;
const epochs = chainOf(genesis, {});
const bundleAt = (block: number, at: number) =>
  new ReceiptMaker(sha256, { ...world.blocks.at(block)!, links: [] }).receiptAt(at)!;
const delivered = bundleAt(0, 0);
const height = 1;
const page = new ProofPage(await history.answer(OWN_PATHS.outcomes, ascii('0'), { height, epoch: 0 }));
const outcomes = toProvedOutcomes(payments.map((_, offset) => ({ page, offset })));

function answerOf(wanted: object, bundle = delivered) {
  const usual = { epochs, withReceipts: true, isShared: false };
  return JSON.parse(JSON.stringify(committedToJson(bundle, { first: 0, count: 2 }, { ...usual, ...wanted })));
}

/** Returns the unchecked fields of a file that passes, or the reason and the problem of its refusal. */
const verdictOn = (file: object | string, document = genesis): Promise<string> =>
  verifyProofOrAnswer(typeof file === 'string' ? file : JSON.stringify(file), document).then(
    ({ uncheckedFields }) => `passes without ${uncheckedFields}`,
    ({ details }: ClientError) => `${details.reason}: ${details.problem}. ${details.remedy}`,
  );

function alter(value: unknown): unknown {
  if (Array.isArray(value)) return value.with(0, alter(value[0]));
  return typeof value === 'number' ? value + 1 : String(value).replace(/.$/, (last) => (last === '0' ? '1' : '0'));
}

const answer = answerOf({});

t.test('[PRF-1] a true answer passes, and a changed field is refused by name or reported as unchecked', async (t) => {
  const withoutReceipts = ['bundle', 'firstInBundle', 'firstTransaction', 'position', 'positions'];
  for (const isShared of [false, true])
    for (const [wanted, unchecked] of [
      [{}, ['bundle']],
      [{ outcomes }, ['bundle']],
      [{ outcomes, withReceipts: false }, withoutReceipts],
    ] as [object, string[]][]) {
      const saved = answerOf({ ...wanted, isShared });
      t.equal(await verdictOn(saved), `passes without ${unchecked}`);
      await t.rejects(verifyProof(JSON.stringify(saved), genesis), /claim-unchecked/);

      for (const name of Object.keys(saved).filter((name) => !/proof$/i.test(name) && !unchecked.includes(name)))
        t.match(await verdictOn({ ...saved, [name]: alter(saved[name]) }), new RegExp(`^claim-.*the field "${name}`));
    }
});

t.test('[PRF-1] no further field hides in an answer', async (t) => {
  const shared = answerOf({ isShared: true });
  const withShared = (more: object) => ({ ...shared, sharedProof: { ...shared.sharedProof, ...more } });
  const before = (fields: string) => `{${fields},${JSON.stringify(answer).slice(1)}`;
  const withReceipts = (...order: number[]) => ({
    ...answer,
    proof: { ...answer.proof, receipts: order.map((at) => answer.proof.receipts[at]) },
  });

  for (const [file, expected] of [
    [{ ...answer, paid: true }, /^claim-unchecked.*"paid"/],
    [{ ...answer, kind: 'receipt' }, /^claim-unchecked.*"kind"/],
    [before('"__proto__":{}'), /^claim-unchecked.*"__proto__"/],
    [before('"toString":null'), /^claim-unchecked.*"toString"/],
    [before('"height":9'), /^proof-malformed.*"height" names two fields/],
    [{ ...answer, time: String(answer.time) }, /^claim-false.*"time"/],
    [{ ...answer, bundle: 'pay eve 5' }, /^proof-malformed.*"bundle"/],
    [{ ...answer, positions: answer.positions.slice(0, 1) }, /^claim-false.*"positions" has 1/],
    [{ ...answer, unproven: [{ index: 0, reason: '', paid: true }] }, /^claim-unchecked.*"unproven.0.paid"/],
    [{ ...answer, proof: { ...answer.proof, paid: true } }, /^proof-malformed.*"paid"/],
    [{ ...answer, proof: answer.proof.receipts[0] }, /^claim-unchecked.*"status"/],
    [withReceipts(0), /^claim-false.*"transactionCount"/],
    [withReceipts(0, 0), /^claim-false.*"receipts.1"/],
    [{ ...shared, proof: answer.proof }, /^claim-unchecked.*"proof"/],
    [withShared({ paid: true }), /^claim-unchecked.*"sharedProof.paid"/],
    [withShared({ epochs: ['00'] }), /^claim-false.*"sharedProof.epochs"/],
    [{ proof: answer.proof, height }, /^passes without $/],
  ] as const)
    t.match(await verdictOn(file), expected);
});

t.test('[PRF-1] a repeated outcome proves no count, and no file exhausts the stack or the memory', async (t) => {
  const { proof } = answerOf({ outcomes, withReceipts: false });
  const withOutcomes = (...files: object[]) => ({ transactionCount: 2, proof: { ...proof, outcomes: files } });
  const [first] = proof.outcomes;
  t.equal(await verdictOn(withOutcomes(first, first)), 'passes without transactionCount');

  const nested = '['.repeat(20_000) + ']'.repeat(20_000);
  const deep = { ...first, outcomes: ['NESTED'] };
  for (const file of [deep, withOutcomes(deep)])
    t.match(await verdictOn(JSON.stringify(file).replace('"NESTED"', nested)), /^proof-malformed.*nested too deeply/);

  const { sharedProof } = answerOf({ isShared: true });
  sharedProof.receiptBase.epochs = ['00'.repeat(500_000)];
  sharedProof.receipts = Array(5_000).fill(sharedProof.receipts[0]);
  t.match(await verdictOn({ sharedProof }), /^proof-malformed.*too much for one file/);
});

t.test("[PRF-1] the value of any other application's state is refused, with the way to its proof", async (t) => {
  const value = await history.answer('state', ascii('none'));
  t.match(await verdictOn({ ...value, kind: 'state' }), /^claim-unchecked.*own verifier.*--extract/);
});

t.test('[PRF-1] `fresh` is unchecked, and belongs only to a certified answer', async (t) => {
  const fresh = { root: '0'.repeat(64), index: 0, size: 1, siblings: [], confirmations: [] };
  t.equal(await verdictOn({ ...page.proofFileAt(0, []), fresh }), 'passes without fresh');
  t.match(await verdictOn({ ...answer.proof.receipts[0], fresh }), /^claim-unchecked.*"fresh"/);
});

t.test('[PRF-1] an expected transaction selects its part of an answer', async (t) => {
  const text = JSON.stringify(answer);
  t.match(await verifyProofOrAnswer(text, genesis, { transaction: payments[1] }), {
    parts: { length: 1, 0: { index: 1 } },
  });
  await t.rejects(verifyProofOrAnswer(text, genesis, { transaction: ascii('other') }), /transaction-other/);
});

t.test('[PRF-1] a receipt does not show where its bundle begins among several', async (t) => {
  world.decide(world.bundle(ascii('a')), world.bundle(ascii('b'), ascii('c')));
  const second = answerOf({}, bundleAt(-1, 1));
  t.equal(await verdictOn(second), 'passes without bundle,firstInBundle');
  t.match(await verdictOn({ ...second, firstInBundle: 2 }), /^claim-false.*"firstInBundle"/);
});

t.test("[PRF-1] a retry's outcome does not show the retry's block, but its receipt does", async (t) => {
  history.decide(...payments);
  const retry = bundleAt(-1, 0);
  t.match(
    await verdictOn(answerOf({ outcomes, withReceipts: false }, retry)),
    /^claim-unchecked.*"height".*retry.*--extract/,
  );
  t.equal(await verdictOn(answerOf({ outcomes }, retry)), 'passes without bundle');
});

t.test('a refusal asks for the genesis document only if that may be the cause', async (t) => {
  const [receipt] = answer.proof.receipts;
  const { certificate } = receipt;
  for (const [file, expected] of [
    [{ ...receipt, transaction: btoa('pay eve 5') }, /does not hold this "transaction".*changed or damaged/],
    [{ ...receipt, certificate: { ...certificate, view: 7 } }, /a signature is not valid.*changed or damaged/],
    [{ ...receipt, certificate: { ...certificate, signatures: certificate.signatures.slice(1) } }, /too few members/],
    [answerOf({ withReceipts: false }), /an answer without a proof/],
  ] as const) {
    const verdict = await verdictOn(file);
    t.match(verdict, expected);
    t.notMatch(verdict, /genesis/);
  }
  t.match(await verdictOn(Buffer.from(genesis).toString()), /it is a genesis document/);
  t.match(await verdictOn(answer, Buffer.concat([genesis, ascii('\n')])), /^chain-mismatch.*the right network/);
});
