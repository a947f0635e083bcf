// The part of `verifyProof` for proofs about an application's state, such as the outcomes of transactions, the value of
// a key, or an account of the EVM.
//
// Such a proof has a state hash that a quorum has signed, and a Merkle path from that hash to the answer. The files in
// client/ledger/ verify both; this file chooses the verifier and words the result. The file's own description of its
// question is untrusted, and only selects the verifier. The result is made from the values that the verifier returns.
//
// To add a kind, write a function like `valueFacts`, and give it a line in `answerFacts`. Every tool then accepts it.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { decodeUtf8, visibleJson } from '../../crypto/exact-text.ts';
import { BODY_AT } from '../../keys/user-key.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { ClientError } from '../errors.ts';
import { type KnownHistory, verifyState } from '../ledger/certified-state.ts';
import { freshAnswerSchema } from '../ledger/freshness.ts';
import { rangeIn } from '../ledger/list-page.ts';
import { OWN_PATHS } from '../ledger/outcome-log.ts';
import { verifyFateProof } from '../ledger/proven-fate.ts';
import { verifyListProof } from '../ledger/proven-list.ts';
import { type ProvenOutcome, verifyOutcomesProof } from '../ledger/proven-outcome.ts';
import { verifyValueProof } from '../ledger/proven-value.ts';
import { bytesOf, type CertifiedAnswer } from '../ledger/state-statement.ts';
import { envelopeIn } from '../ledger/user-transaction.ts';
import { describeOutcome } from './words.ts';

interface Answer {
  readonly text: string;
  readonly document: Bytes;
  readonly known: KnownHistory;
}

/**
 * Verifies the answer, and returns what it proves: `lines` for people, and `fields` for programs.
 * @throws ClientError
 */
export async function answerFacts({ path, data }: CertifiedAnswer, genesis: Genesis, answer: Answer) {
  // [PRF-1] People read a file's other fields. So each must be one that the chosen verifier compares with the proof.
  const shown = Object.keys(JSON.parse(answer.text)).filter((name) => !Object.hasOwn(freshAnswerSchema.shape, name));
  if (shown.join() === 'fate') return fateFacts(answer);
  if (shown.join() === 'outcomes') return outcomeFacts(answer);
  if (shown.some((name) => name !== 'entries' && name !== 'next'))
    throw new ClientError('state-uncertified', { because: 'the file has a field that its proof does not cover' });
  if (path === OWN_PATHS.list || shown.length > 0) return listFacts(data, answer);
  if (genesis.initial.app?.name === 'evm') return accountFacts(answer);
  if (path === OWN_PATHS.outcome || path === OWN_PATHS.outcomes) return outcomeFacts(answer);
  if (path === 'state') return valueFacts(decodeUtf8(bytesOf(data)) ?? '', answer);
  return stateFacts(answer);
}

/** The answer of any other application proves only the application hash. */
function stateFacts({ text, document, known }: Answer) {
  const { height, hash, epoch, trust } = verifyState(text, document, known);
  return {
    lines: [
      `only the application hash ${toHex(hash)} after block ${height},`,
      "NOT the value in this file, which only the application's own verifier can check against that hash,",
    ],
    fields: { kind: 'state' as const, epoch, trust, height, hash: toHex(hash) },
  };
}

function subjectOf({ transaction, timer }: ProvenOutcome): string {
  if (transaction) return `the transaction with SHA-256 ${transaction}`;
  return timer ? `the timer ${visibleJson(timer)}` : 'the hook';
}

function outcomeFacts({ text, document, known }: Answer) {
  const outcomes = verifyOutcomesProof(text, document, known);
  if (outcomes[0] === undefined) throw new ClientError('outcome-unproven', { because: 'it holds no outcome' });

  const lines = outcomes.map((each) => `${subjectOf(each)} in block ${each.height}: ${describeOutcome(each)},`);
  return { lines, fields: { kind: 'outcomes' as const, epoch: outcomes[0].epoch, trust: outcomes[0].trust, outcomes } };
}

const NEVER_WORDS = {
  'nonce-taken': 'another transaction has used its nonce',
  expired: 'it has expired with its nonce unused',
};

/** [FATE-4] Verifies the fate of the transaction in the file, and says which transaction that is. */
function fateFacts({ text, document, known }: Answer) {
  const { bytes, proof, ...fate } = verifyFateProof(text, document, undefined, known);
  const { signer, nonce, expires } = envelopeIn(bytes)!;
  // As text, because parsing could round a number.
  const body = decodeUtf8(bytes.subarray(BODY_AT));
  const verdict =
    fate.status === 'never'
      ? `was not applied, and never will be: ${NEVER_WORDS[fate.reason]},`
      : `in block ${fate.height}: ${describeOutcome(fate)},`;
  return {
    lines: [
      `the transaction with SHA-256 ${fate.transaction} ${verdict}`,
      `with the body ${visibleJson(body)} and the nonce ${nonce} of the signer ${signer},`,
    ],
    fields: { kind: 'fate' as const, ...fate, signer, nonce, expires, body },
  };
}

function valueFacts(key: string, { text, document, known }: Answer) {
  const { value, height, time, epoch, trust } = verifyValueProof(text, document, key, known);
  const holds = value === undefined ? 'is absent' : `holds ${visibleJson(value)}`;
  return {
    lines: [`the key ${visibleJson(key)} ${holds} after block ${height} of ${new Date(time).toISOString()},`],
    fields: { kind: 'value' as const, epoch, trust, height, time, key, value },
  };
}

/** [MAP-9] Verifies a page for the range that the file names, and says which range that is. */
function listFacts(data: string, { text, document, known }: Answer) {
  const range = rangeIn(bytesOf(data));
  if (range === null) throw new ClientError('list-unproven', { because: 'the file names no range' });
  const { entries, next, height, time, epoch, trust } = verifyListProof(text, document, range, known);
  const end =
    next === null ? 'has no other key' : `has no other key up to ${visibleJson(next)}, and goes on from there,`;
  return {
    lines: [
      ...entries.map(([key, value]) => `the key ${visibleJson(key)} holds ${visibleJson(value)},`),
      `the range ${visibleJson({ ...range, limit: undefined })} ${entries.length === 0 ? 'has no key' : end}`,
      `after block ${height} of ${new Date(time).toISOString()},`,
    ],
    fields: { kind: 'list' as const, epoch, trust, height, time, range, entries, next },
  };
}

/** [DRV-8] Verifies the proof of an EVM account and its storage slots, and describes them. */
async function accountFacts({ text, document, known }: Answer) {
  const { verifyAccountProof } = await import('../ledger/evm.ts');
  const proven = await verifyAccountProof(text, document, null, known);
  const { address, balance, nonce, blockNumber, timestamp, height, epoch, trust } = proven;
  const word = (value: bigint) => `0x${value.toString(16)}`;
  const slots = [...proven.storage].map(([slot, value]) => [word(slot), word(value)]);
  const blockHash = `0x${toHex(proven.hash)}`;
  const codeHash = `0x${toHex(proven.codeHash)}`;
  return {
    lines: [
      `the account ${address} has ${balance} wei and the nonce ${nonce},`,
      ...slots.map(([slot, value]) => `its slot ${slot} holds ${value},`),
      `in EVM block ${blockNumber} ${blockHash} of ${new Date(1_000 * timestamp).toISOString()},`,
    ],
    fields: {
      kind: 'account' as const,
      height,
      epoch,
      trust,
      blockNumber,
      blockHash,
      timestamp,
      address,
      balance: String(balance),
      nonce: String(nonce),
      codeHash,
      storage: Object.fromEntries(slots),
    },
  };
}
