// Verifies the proof of a transaction's fate. fate.ts explains which certified answer gives which fate.
// The two files are apart because a ledger's process loads fate.ts, for `TestChain`, and needs no verifier in memory.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { sortedJson } from '../../crypto/exact-json.ts';
import { ClientError } from '../errors.ts';
import { chainIdOf } from '../genesis.ts';
import { answerForms } from './answer-forms.ts';
import { type CertifiedState, type KnownHistory, verifySaved } from './certified-state.ts';
import { type Fate, fateOf, fateQuestion, type ProvenFate, type ReadTransaction, readTransaction } from './fate.ts';
import { NONCES } from './outcome-log.ts';
import { outcomesIn } from './proven-outcome.ts';
import { valueIn } from './proven-value.ts';
import { bytesOf } from './state-statement.ts';
import type { TransactionReader } from './user-transaction.ts';

/**
 * Returns the fate that a certified answer proves. `file` is that answer as it is saved.
 * @throws ClientError `outcome-unproven` or `value-unproven`
 */
export function fateIn(sent: ReadTransaction, state: CertifiedState, file: object): Fate {
  // An outcome is a JSON object, and a nonce is a number.
  const isOutcome = state.unverified.value?.[0] === 0x7b;
  const found = isOutcome ? outcomesIn(state).proven[0]! : (valueIn<number>(state, NONCES + sent.signer).value ?? 0);
  return fateOf(sent, { ...state, found }, (fate) => JSON.stringify({ fate, ...file, kind: 'fate' }));
}

/**
 * Verifies the proof of a fate offline, and returns the fate: `applied`, `refused` or `never`.
 *
 * @param transaction the bytes that you ask about. Without them, the answer is about the bytes in the file: check that
 *   those are the payment that you mean.
 * @param known.read the reader of a ledger that overrides `read`
 * @throws {@link ClientError} `outcome-unproven` or `value-unproven` if the file proves no fate of this transaction, or
 *   shows another one; `transaction-invalid`; or a code of {@link verifyState}.
 *
 * @example
 * ```ts
 * import { readFileSync } from 'node:fs';
 * import { verifyFateProof } from 'synod-client';
 *
 * const fate = verifyFateProof(readFileSync('fate.json', 'utf8'), readFileSync('net/genesis.json'));
 * console.log(fate.transaction, fate.status);
 * ```
 */
export function verifyFateProof(
  text: string,
  genesis: Bytes,
  transaction?: Bytes,
  known: KnownHistory & { readonly read?: TransactionReader } = {},
): ProvenFate {
  const { file, state } = verifySaved(answerForms.fate, text, genesis, known);
  const { fate: shown, ...answer } = file;
  const sent = readTransaction(transaction ?? bytesOf(shown.bytes), chainIdOf(genesis), known.read);
  const fate = fateIn(sent, state, answer);
  const isAsked = file.data === toHex(fateQuestion(sent));
  if (isAsked && 'proof' in fate && sortedJson(JSON.parse(fate.proof).fate) === sortedJson(shown)) return fate;
  throw new ClientError('outcome-unproven', { transaction: fate.transaction });
}
