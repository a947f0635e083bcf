// Verifies the proof of a transaction's fate. fate.ts explains which certified answer gives which fate.
// The two files are apart because a ledger's process loads fate.ts, for `TestChain`, and needs no verifier in memory.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { sortedJson } from '../../crypto/exact-json.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';
import { answerForms } from '../app-forms.ts';
import { ClientError } from '../errors.ts';
import { chainIdOf } from '../genesis.ts';
import { hexToBytes } from '../json.ts';
import { type CertifiedState, type KnownHistory, provedAtOf, verifySavedAnswer } from './certified-state.ts';
import {
  deriveFate,
  type Fate,
  fateQuestion,
  type ParsedTransaction,
  type ProvenFate,
  readTransaction,
} from './fate.ts';
import { hashSignerAndId, ID_KEY_PREFIX, type IdBucket, parseIdBucket, toBitString } from './id-bucket.ts';
import { extractProvenOutcomes } from './proven-outcome.ts';
import { isValueProved } from './proven-value.ts';
import type { TransactionReader } from './user-transaction.ts';

/**
 * Returns the fate that a certified answer proves. `file` is that answer as it is saved.
 * @throws ClientError `outcome-unproven`
 */
export function extractProvenFate(sent: ParsedTransaction, state: CertifiedState, file: object): Fate {
  // An outcome is a JSON object, and a bucket is a string.
  const evidence =
    state.unverified.value?.[0] === 0x7b
      ? extractProvenOutcomes(state).proven[0]!
      : extractProvenBucket(hashSignerAndId(sent), state);
  if (evidence === null) throw new ClientError('outcome-unproven', { transaction: sent.transaction });
  return deriveFate(sent, evidence, provedAtOf(state), (fate) => JSON.stringify({ fate, ...file, kind: 'fate' }));
}

/** Returns the bucket of the id with this name, or null if the certified answer proves no such bucket. */
export function extractProvenBucket(name: string, state: CertifiedState): IdBucket | null {
  const { value } = state.unverified;
  const bucket = value && parseIdBucket(decodeUtf8(value) ?? '');
  return bucket && toBitString(name).startsWith(bucket.prefix) && isValueProved(state, ID_KEY_PREFIX + bucket.prefix)
    ? bucket
    : null;
}

/**
 * On success, the transaction has the returned fate: `applied`, `refused`, `conflict` or `never`. The check needs no
 * network.
 *
 * @param transaction the bytes that you ask about. Without them, the answer is about the bytes in the file: check that
 *   those are the payment that you mean.
 * @param known.read the reader of a ledger that overrides `read`
 * @throws {@link ClientError} `outcome-unproven` if the file proves no fate of this transaction, or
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
  const { file, state } = verifySavedAnswer(answerForms.fate, text, genesis, known);
  const { fate: shown, ...answer } = file;
  const sent = readTransaction(transaction ?? hexToBytes(shown.bytes), chainIdOf(genesis), known.read);
  const fate = extractProvenFate(sent, state, answer);

  const matchesQuery = file.data === toHex(fateQuestion(sent));
  if (matchesQuery && 'proof' in fate && sortedJson(JSON.parse(fate.proof).fate) === sortedJson(shown)) return fate;
  throw new ClientError('outcome-unproven', { transaction: fate.transaction });
}
