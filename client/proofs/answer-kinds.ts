// The part of `verifyProof` for proofs about an application's state, such as the outcomes of transactions, the value of
// a key, or an account of the EVM.
//
// Such a proof has a state hash that a quorum has signed, and a Merkle path from that hash to the answer. The files in
// client/ledger/ verify both, and compare the file's other fields with the result. This file words that result.
//
// To add a kind, give it a form in answer-forms.ts, and a function in `answerVerifiers`. Every tool then accepts it.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { sortedJson } from '../../crypto/exact-json.ts';
import { decodeUtf8, jsonForDisplay } from '../../crypto/exact-text.ts';
import { type CertifiedAnswer, NO_CLAIM } from '../app-forms.ts';
import { ClientError } from '../errors.ts';
import { hexToBytes } from '../json.ts';
import { type KnownHistory, verifyState } from '../ledger/certified-state.ts';
import type { ProvenFate } from '../ledger/fate.ts';
import { parseListRange } from '../ledger/list-page.ts';
import type { ProvenOutcome } from '../ledger/outcome-log.ts';
import { verifyAccountProof } from '../ledger/proven-account.ts';
import { verifyFateProof } from '../ledger/proven-fate.ts';
import { verifyListProof } from '../ledger/proven-list.ts';
import { verifyOutcomesProof } from '../ledger/proven-outcome.ts';
import { verifyValueProof } from '../ledger/proven-value.ts';
import { bodyBytesOf, parseUserEnvelope } from '../ledger/user-transaction.ts';
import { describeOutcome, describeUnusedId } from './describe-outcome.ts';
import { invalidProofError } from './not-proved.ts';

interface Answer {
  readonly file: CertifiedAnswer;
  readonly text: string;
  /** The SHA-256 of the expected transaction, in hex. */
  readonly expected: string | undefined;
  readonly document: Bytes;
  readonly known: KnownHistory;
}

/** For each kind: verifies an answer, and returns `lines` for people and `fields` for programs. @throws ClientError */
export const answerVerifiers = {
  value: verifyValueAnswer,
  list: verifyListAnswer,
  outcomes: verifyOutcomesAnswer,
  fate: verifyFateAnswer,
  account: verifyAccountAnswer,
  state: verifyStateAnswer,
};

/** The answer of any other application proves only the application hash, so the file must claim no more. */
function verifyStateAnswer({ file, text, document, known }: Answer) {
  const { height, hash, epoch, trust } = verifyState(text, document, known);
  if (sortedJson({ ...file, ...NO_CLAIM }) !== sortedJson(file))
    throw invalidProofError('claim-unchecked', `only the application's own verifier can check the field "value"`);
  return {
    lines: [`the application hash ${toHex(hash)} after block ${height},`],
    fields: { kind: 'state' as const, epoch, trust, height, hash: toHex(hash) },
  };
}

function describeSubject({ transaction, timer }: ProvenOutcome): string {
  if (transaction) return `the transaction with SHA-256 ${transaction}`;
  return timer ? `the timer ${jsonForDisplay(timer)}` : 'the hook';
}

function verifyOutcomesAnswer({ text, document, known, expected }: Answer) {
  const all = verifyOutcomesProof(text, document, known);
  if (all[0] === undefined) throw new ClientError('outcome-unproven', { because: 'it holds no outcome' });
  const outcomes = all.filter(({ transaction }) => expected === undefined || transaction === expected);
  const lines = outcomes.map((each) => `${describeSubject(each)} ${describeExecution(each)},`);
  const { epoch, trust } = all[0].provedAt;
  return { lines, fields: { kind: 'outcomes' as const, epoch, trust, outcomes } };
}

const describeExecution = (outcome: ProvenOutcome): string =>
  `in block ${outcome.height} of ${new Date(outcome.time).toISOString()}: ${describeOutcome(outcome)}`;

function describeFate(fate: ProvenFate): string {
  if ('number' in fate) return describeExecution(fate);
  const reason =
    fate.status === 'never' ? 'it has expired' : `another body has used its id in block ${fate.first.height}`;
  return `was not applied, and never will be: ${reason}`;
}

/** [FATE-4] Verifies the fate of the transaction in the file, and says which transaction that is. */
function verifyFateAnswer({ text, document, known }: Answer) {
  const proven = verifyFateProof(text, document, undefined, known);
  const { bytes, proof, ...fate } = proven;
  const envelope = parseUserEnvelope(bytes)!;
  const { height, epoch, trust } = fate.provedAt;
  // As text, because parsing could round a number.
  const body = decodeUtf8(bodyBytesOf(bytes));

  return {
    lines: [
      `the transaction with SHA-256 ${fate.transaction} ${describeFate(proven)},`,
      `with the body ${jsonForDisplay(body)} and the id ${jsonForDisplay(fate.id)} of the signer ${envelope.signer},`,
      ...(proven.status === 'never' ? [`as of block ${height}, ${describeUnusedId(proven.unusedSince)},`] : []),
    ],
    fields: { kind: 'fate' as const, ...fate, ...envelope, body, epoch, trust },
  };
}

function verifyValueAnswer({ file, text, document, known }: Answer) {
  const key = decodeUtf8(hexToBytes(file.data)) ?? '';
  const { value, height, time, epoch, trust } = verifyValueProof(text, document, key, known);
  const holds = value === undefined ? 'is absent' : `holds ${jsonForDisplay(value)}`;
  return {
    lines: [`the key ${jsonForDisplay(key)} ${holds} after block ${height} of ${new Date(time).toISOString()},`],
    fields: { kind: 'value' as const, epoch, trust, height, time, key, value },
  };
}

/** [MAP-9] Verifies a page for the range that the file names, and says which range that is. */
function verifyListAnswer({ file, text, document, known }: Answer) {
  const range = parseListRange(hexToBytes(file.data));
  if (range === null) throw new ClientError('list-unproven', { because: 'the file names no range' });
  const { entries, next, height, time, epoch, trust } = verifyListProof(text, document, range, known);

  const end =
    next === null ? 'has no other key' : `has no other key up to ${jsonForDisplay(next)}, and goes on from there,`;
  return {
    lines: [
      ...entries.map(([key, value]) => `the key ${jsonForDisplay(key)} holds ${jsonForDisplay(value)},`),
      `the range ${jsonForDisplay({ ...range, limit: undefined })} ${entries.length === 0 ? 'has no key' : end}`,
      `after block ${height} of ${new Date(time).toISOString()},`,
    ],
    fields: { kind: 'list' as const, epoch, trust, height, time, range, entries, next },
  };
}

/** [DRV-8] Verifies the proof of an EVM account and its storage slots, and describes them. */
async function verifyAccountAnswer({ text, document, known }: Answer) {
  const proven = await verifyAccountProof(text, document, null, known);
  const { address, balance, nonce, blockNumber, timestamp, height, epoch, trust } = proven;

  const toHexNumber = (value: bigint) => `0x${value.toString(16)}`;
  const slots = [...proven.storage].map(([slot, value]) => [toHexNumber(slot), toHexNumber(value)]);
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
