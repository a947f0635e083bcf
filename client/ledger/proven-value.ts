// Verifies the proof of one value in a ledger's state, or of a key's absence.
// A quorum certifies the application hash (certified-state.ts), and a Merkle proof leads from the value to that hash.
// The verifier names the key itself, and never takes it from the file. So a proof about another key does not pass.

import { toHex } from '../../crypto/bytes.ts';
import { parseExact } from '../../crypto/exact-json.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';
import { encodeUtf8, isWellFormed } from '../../crypto/utf8.ts';
import { answerForms } from '../app-forms.ts';
import { ClientError } from '../errors.ts';
import { type CertifiedState, type KnownHistory, verifySavedAnswer } from './certified-state.ts';
import { verifyMapProof } from './merkle-map.ts';

export interface ProvenValue<Value> extends Omit<CertifiedState, 'unverified'> {
  /** Undefined if the key is proved to be absent. */
  readonly value: Value | undefined;
}

/**
 * On success, the key had the returned value at the returned height [MAP-1]. The check needs no network.
 *
 * @throws {@link ClientError} `value-unproven` if the proof is not about this key, or a code of {@link verifyState}.
 */
export function verifyValueProof<Value = unknown>(
  text: string,
  genesisBytes: Uint8Array,
  key: string,
  known: KnownHistory = {},
): ProvenValue<Value> {
  const { file, state } = verifySavedAnswer(answerForms.value, text, genesisBytes, known);
  if (!isWellFormed(key) || file.data !== toHex(encodeUtf8(key))) throw new ClientError('value-unproven', { key });
  return extractProvenValue(state, key);
}

/** Returns the key's value in a certified answer. @throws ClientError `value-unproven`. */
export function extractProvenValue<Value>(state: CertifiedState, key: string): ProvenValue<Value> {
  if (!isValueProved(state, key)) throw new ClientError('value-unproven', { key });
  const { unverified, ...facts } = state;
  const { value } = unverified;
  return { ...facts, value: value === null ? undefined : (parseValueExactly(value, key) as Value) };
}

/** [EXACT-1] An application that is no `Ledger` may store JSON that `JSON.parse` would change. */
function parseValueExactly(bytes: Uint8Array, key: string): unknown {
  try {
    return parseExact(decodeUtf8(bytes) ?? '');
  } catch (error) {
    throw new ClientError('value-unproven', { key, because: Object(error).message });
  }
}

/** [EXACT-1] Returns the data of the query `state`. @throws ClientError `option-invalid` */
export function encodeKeyQuery(key: string): Uint8Array {
  if (typeof key === 'string' && isWellFormed(key)) return encodeUtf8(key);
  throw new ClientError('option-invalid', { option: 'key', need: 'a string without unpaired surrogates' });
}

/** True if the answer's Merkle proof shows the value of this key. */
export const isValueProved = ({ hash, unverified }: CertifiedState, key: string): boolean =>
  verifyMapProof(hash, key, unverified.value, unverified.proof ?? new Uint8Array(0));
