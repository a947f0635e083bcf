// Verifies the proof of a transaction's outcome: whether a ledger has applied or refused it.
// A quorum certifies the application hash (certified-state.ts), which covers the log of outcomes (outcome-log.ts).
// If no node proves an outcome, the transaction may still get one later. fate.ts proves that it never will.

import { ascii, type Bytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { sortedJson } from '../../crypto/exact-json.ts';
import { native } from '../../crypto/native.ts';
import { answerForms, OWN_PATHS } from '../app-forms.ts';
import { ClientError } from '../errors.ts';
import { takeBytes } from '../take-bytes.ts';
import { type CertifiedState, type KnownHistory, provedAtOf, verifySavedAnswer } from './certified-state.ts';
import { type ProvenOutcome, toProvenOutcome, verifyOutcomes } from './outcome-log.ts';

/** Returns the SHA-256 of a transaction that is given as bytes, or as that hash in hex. */
export function hashOfTransaction(transaction: Bytes | string): Bytes {
  const hash =
    typeof transaction === 'string' ? fromHex(transaction) : native.sha256(takeBytes(transaction, 'transaction'));
  if (hash?.length !== 32) throw new ClientError('option-invalid', { option: 'transaction' });
  return hash;
}

/** [OUT-2] Returns the outcomes in an answer, and the number of the first. @throws ClientError outcome-unproven */
export function extractProvenOutcomes(state: CertifiedState) {
  const { value, proof } = state.unverified;
  const found = value && proof && verifyOutcomes(state.hash, value, proof);
  if (!found) throw new ClientError('outcome-unproven');
  const proven = found.outcomes.map((each, offset) => toProvenOutcome(each, found.first + offset, provedAtOf(state)));
  return { ...found, proven };
}

/** Returns the outcome of the transaction with this hash. @throws ClientError `outcome-unproven`. */
function findOutcomeOrThrow(outcomes: readonly ProvenOutcome[], hash: Bytes): ProvenOutcome {
  const found = outcomes.find(({ transaction }) => transaction === toHex(hash));
  if (found === undefined) throw new ClientError('outcome-unproven', { transaction: toHex(hash) });
  return found;
}

/**
 * Returns the outcome in a node's answer about this transaction. @throws ClientError `outcome-unproven`
 * The answer must hold no other outcome, because a renewal would not prove that one again.
 */
export function extractSoleOutcome(state: CertifiedState, hash: Bytes) {
  const { outcomes, proven } = extractProvenOutcomes(state);
  return { outcomes, outcome: findOutcomeOrThrow(proven.length === 1 ? proven : [], hash) };
}

/**
 * On success, the ledger has had all the returned outcomes. The check needs no network.
 *
 * @throws {@link ClientError} `outcome-unproven` if the outcomes do not lead to the certified hash, or a code of {@link
 *   verifyState}.
 */
export function verifyOutcomesProof(text: string, genesis: Bytes, known: KnownHistory = {}): ProvenOutcome[] {
  const { file, state } = verifySavedAnswer(answerForms.outcomes, text, genesis, known);
  const { first, outcomes, proven } = extractProvenOutcomes(state);

  const matchesQuery =
    file.path === OWN_PATHS.outcomes
      ? file.data === toHex(ascii(`${first}`))
      : outcomes.length === 1 && file.data === outcomes[0]?.transaction;
  if (matchesQuery && sortedJson(file.outcomes ?? outcomes) === sortedJson(outcomes)) return proven;
  throw new ClientError('outcome-unproven', { because: 'the file shows other outcomes than it proves' });
}

/**
 * On success, this transaction has had the returned outcome. Give its bytes, or their SHA-256 in hex. The check needs
 * no network.
 *
 * @throws {@link ClientError} `outcome-unproven` if the proof does not cover this transaction, `option-invalid` for a
 *   malformed hash, or a code of {@link verifyState}.
 */
export const verifyOutcomeProof = (text: string, genesis: Bytes, transaction: Bytes | string, known?: KnownHistory) =>
  findOutcomeOrThrow(verifyOutcomesProof(text, genesis, known), hashOfTransaction(transaction));
