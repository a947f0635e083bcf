// Verifies the proof of a transaction's fate. fate.ts explains which certified answer gives which fate.
// The two files are apart because a ledger's process loads fate.ts, for `TestChain`, and needs no verifier in memory.

import { type Bytes, fromHex } from '../../crypto/bytes.ts';
import { ClientError } from '../errors.ts';
import { chainIdOf } from '../genesis.ts';
import { type CertifiedState, type KnownHistory, verifyState } from './certified-state.ts';
import { type Fate, fateOf, type ProvenFate, type ReadTransaction, readTransaction } from './fate.ts';
import { NONCES } from './outcome-log.ts';
import { outcomesIn } from './proven-outcome.ts';
import { valueIn } from './proven-value.ts';
import type { TransactionReader } from './user-transaction.ts';

/**
 * Returns the fate that a certified answer proves. `file` is that answer as it is saved.
 * @throws ClientError `outcome-unproven` or `value-unproven`
 */
export function fateIn(sent: ReadTransaction, state: CertifiedState, file: object): Fate {
  // An outcome is a JSON object, and a nonce is a number.
  const isOutcome = state.unverified.value?.[0] === 0x7b;
  const found = isOutcome ? outcomesIn(state).proven[0]! : (valueIn<number>(state, NONCES + sent.signer).value ?? 0);
  return fateOf(sent, { ...state, found }, (fate) => JSON.stringify({ fate, ...file }));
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
  const state = verifyState(text, genesis, known);
  const { fate: shown, ...file } = JSON.parse(text);
  const bytes = transaction ?? fromHex(String(shown?.bytes)) ?? new Uint8Array();
  const fate = fateIn(readTransaction(bytes, chainIdOf(genesis), known.read), state, file);
  // A person reads the field `fate`, so a file that shows something else there must not pass.
  if ('proof' in fate && JSON.stringify(JSON.parse(fate.proof).fate) === JSON.stringify(shown)) return fate;
  throw new ClientError('outcome-unproven', { transaction: fate.transaction });
}
