// Fetches and verifies the proof of a transaction's outcome: whether a ledger has applied or refused it.
// A quorum certifies the application hash (certified-state.ts), which covers the log of outcomes (outcome-log.ts).
// If no node proves an outcome, the transaction may still get one later. fate.ts proves that it never will.

import { type Bytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import type { Trust } from '../../protocol/base/modes.ts';
import { ClientError } from '../errors.ts';
import {
  type CertifiedQuery,
  type CertifiedState,
  certifiedQuery,
  type KnownHistory,
  verifyState,
} from './certified-state.ts';
import { type LedgerOutcome, OWN_PATHS, provenOutcome, verifyOutcomes } from './outcome-log.ts';

export interface ProvenOutcome extends LedgerOutcome {
  readonly status: 'applied' | 'refused';
  /** The position in the ledger's log of outcomes, from 0. */
  readonly number: number;
  /** The time of the certified state that proves this outcome, in ms since 1970: that of its block, or a later one. */
  readonly time: number;
  /** The epoch whose members have signed. */
  readonly epoch: number;
  readonly trust: Trust;
}

export interface OutcomeRequest extends Omit<CertifiedQuery, 'path' | 'data' | 'check' | 'consistency'> {
  /** The bytes, or their SHA-256 in hex. */
  readonly transaction: Bytes | string;
}

/** Returns the SHA-256 of a transaction that is given as bytes, or as that hash in hex. */
export function hashOfTransaction(transaction: Bytes | string): Bytes {
  const hash = typeof transaction === 'string' ? fromHex(transaction) : native.sha256(transaction);
  if (hash?.length !== 32) throw new ClientError('option-invalid', { option: 'transaction' });
  return hash;
}

/** [OUT-2] Returns the outcomes in an answer, and the number of the first. @throws ClientError outcome-unproven */
export function outcomesIn({ hash, time, epoch, trust, unverified: { value, proof } }: CertifiedState) {
  const found = value && proof && verifyOutcomes(hash, value, proof);
  if (!found) throw new ClientError('outcome-unproven');
  const proven = found.outcomes.map((each, offset) =>
    provenOutcome(each, found.first + offset, { time, epoch, trust }),
  );
  return { ...found, proven };
}

/** Returns the outcome of the transaction with this hash. @throws ClientError `outcome-unproven`. */
function outcomeOf(outcomes: readonly ProvenOutcome[], hash: Bytes): ProvenOutcome {
  const found = outcomes.find(({ transaction }) => transaction === toHex(hash));
  if (found === undefined) throw new ClientError('outcome-unproven', { transaction: toHex(hash) });
  return found;
}

/**
 * Returns the outcome in a node's answer about this transaction. @throws ClientError `outcome-unproven`
 * The answer must hold no other outcome, because a renewal would not prove that one again.
 */
export function soleOutcomeIn(state: CertifiedState, hash: Bytes) {
  const { outcomes, proven } = outcomesIn(state);
  return { outcomes, outcome: outcomeOf(proven.length === 1 ? proven : [], hash) };
}

/**
 * Fetches the proof of a transaction's outcome, as JSON text for {@link verifyOutcomeProof}. Skips nodes whose answers
 * are not proved.
 *
 * @throws {@link ClientError} `no-outcome` if the nodes know no outcome. The transaction may still get one later.
 * @throws {@link ClientError} `option-invalid` if `transaction` is a string but no SHA-256 in hex.
 * @throws {@link ClientError} with another code of {@link certifiedQuery}.
 */
export async function fetchOutcomeProof({ transaction, ...request }: OutcomeRequest): Promise<string> {
  const data = hashOfTransaction(transaction);
  let outcomes: readonly LedgerOutcome[] = [];
  const check = (state: CertifiedState) => {
    ({ outcomes } = soleOutcomeIn(state, data));
  };
  const text = await certifiedQuery({ ...request, consistency: 'stale', path: OWN_PATHS.outcome, data, check }).catch(
    (error) => {
      throw error.code === 'query-refused' ? new ClientError('no-outcome', error.details) : error;
    },
  );
  return JSON.stringify({ outcomes, ...JSON.parse(text) });
}

/**
 * Verifies a proof offline, and returns all outcomes that it covers.
 *
 * @throws {@link ClientError} `outcome-unproven` if the outcomes do not lead to the certified hash, or a code of {@link
 *   verifyState}.
 */
export function verifyOutcomesProof(text: string, genesis: Bytes, known: KnownHistory = {}): ProvenOutcome[] {
  const { outcomes, proven } = outcomesIn(verifyState(text, genesis, known));
  // A person reads this field, so a file that shows something else there must not pass.
  const { outcomes: shown = outcomes } = JSON.parse(text);
  if (JSON.stringify(shown) !== JSON.stringify(outcomes)) throw new ClientError('outcome-unproven');
  return proven;
}

/**
 * Verifies a proof offline, and returns the outcome of one transaction, given as its bytes or as their SHA-256 in hex.
 *
 * @throws {@link ClientError} `outcome-unproven` if the proof does not cover this transaction, `option-invalid` for a
 *   malformed hash, or a code of {@link verifyState}.
 */
export const verifyOutcomeProof = (text: string, genesis: Bytes, transaction: Bytes | string, known?: KnownHistory) =>
  outcomeOf(verifyOutcomesProof(text, genesis, known), hashOfTransaction(transaction));
