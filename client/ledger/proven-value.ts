// Fetches and verifies the proof of one value in a ledger's state, or of a key's absence.
// A quorum certifies the application hash (certified-state.ts), and a Merkle proof leads from the value to that hash.
// The verifier names the key itself, and never takes it from the file. So a proof about another key does not pass.

import { parseExact } from '../../crypto/exact-json.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';
import { encodeUtf8, isWellFormed } from '../../crypto/utf8.ts';
import { ClientError } from '../errors.ts';
import {
  type CertifiedQuery,
  type CertifiedState,
  certifiedQuery,
  type KnownHistory,
  verifyState,
} from './certified-state.ts';
import { verifyMapProof } from './merkle-map.ts';

export interface ValueRequest extends Omit<CertifiedQuery, 'path' | 'data' | 'check'> {
  readonly key: string;
}

export interface ProvenValue<Value> extends Omit<CertifiedState, 'unverified'> {
  /** Undefined if the key is proved to be absent. */
  readonly value: Value | undefined;
}

/**
 * Fetches the proof of a key's value or absence, as JSON text for {@link verifyValueProof}. Skips nodes whose answers
 * are not proved.
 *
 * @throws {@link ClientError} with a code of {@link certifiedQuery} if no node proves the value.
 *
 * @example
 * ```ts
 * import { readFileSync } from 'node:fs';
 * import { fetchValueProof, verifyValueProof } from 'synod-client';
 *
 * const genesis = readFileSync('net/genesis.json');
 * const proof = await fetchValueProof({ genesis, urls: ['http://127.0.0.1:8000'], key: 'lot/vase' });
 * const { value, height } = verifyValueProof(proof, genesis, 'lot/vase'); // needs no network
 * console.log(value, height);
 * ```
 */
export function fetchValueProof({ key, ...request }: ValueRequest): Promise<string> {
  return certifiedQuery({
    ...request,
    path: 'state',
    data: keyQuestion(key),
    check: (state) => isProved(state, key),
  });
}

/**
 * [MAP-1] Verifies a proof offline, and returns the key's value with its height.
 *
 * @throws {@link ClientError} `value-unproven` if the proof is not about this key, or a code of {@link verifyState}.
 */
export function verifyValueProof<Value = unknown>(
  text: string,
  genesisBytes: Uint8Array,
  key: string,
  known: KnownHistory = {},
): ProvenValue<Value> {
  return valueIn(verifyState(text, genesisBytes, known), key);
}

/** Returns the key's value in a certified answer. @throws ClientError `value-unproven`. */
export function valueIn<Value>(state: CertifiedState, key: string): ProvenValue<Value> {
  if (!isProved(state, key)) throw new ClientError('value-unproven', { key });
  const { unverified, ...facts } = state;
  const { value } = unverified;
  return { ...facts, value: value === null ? undefined : (exactValue(value, key) as Value) };
}

/** [EXACT-1] An application that is no `Ledger` may store JSON that `JSON.parse` would change. */
function exactValue(bytes: Uint8Array, key: string): unknown {
  try {
    return parseExact(decodeUtf8(bytes) ?? '');
  } catch (error) {
    throw new ClientError('value-unproven', { key, because: Object(error).message });
  }
}

/** [EXACT-1] Returns the data of the query `state`. @throws ClientError `option-invalid` */
export function keyQuestion(key: string): Uint8Array {
  if (typeof key === 'string' && isWellFormed(key)) return encodeUtf8(key);
  throw new ClientError('option-invalid', { option: 'key', need: 'a string without unpaired surrogates' });
}

const isProved = ({ hash, unverified }: CertifiedState, key: string): boolean =>
  verifyMapProof(hash, key, unverified.value, unverified.proof ?? new Uint8Array(0));
