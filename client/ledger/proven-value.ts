// Fetches and verifies the proof of one value in a ledger's state, or of a key's absence.
// A quorum certifies the application hash (certified-state.ts), and a Merkle proof leads from the value to that hash.
// The verifier names the key itself, and never takes it from the file. So a proof about another key does not pass.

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

/** Fetches a proof for `verifyValueProof`, as JSON text. Skips replicas whose answers are not proved. */
export function fetchValueProof({ key, ...request }: ValueRequest): Promise<string> {
  return certifiedQuery({
    ...request,
    path: 'state',
    data: new TextEncoder().encode(key),
    check: (state) => holds(state, key),
  });
}

/** [MAP-1] Returns the key's value and its height, or throws ClientError. Needs no network. */
export function verifyValueProof<Value = unknown>(
  text: string,
  genesisBytes: Uint8Array,
  key: string,
  known: KnownHistory = {},
): ProvenValue<Value> {
  return valueIn(verifyState(text, genesisBytes, known), key);
}

export function valueIn<Value>(state: CertifiedState, key: string): ProvenValue<Value> {
  if (!holds(state, key)) throw new ClientError('value-unproven', { key });
  const { unverified, ...facts } = state;
  const { value } = unverified;
  return { ...facts, value: value === null ? undefined : JSON.parse(new TextDecoder().decode(value)) };
}

const holds = ({ hash, unverified }: CertifiedState, key: string): boolean =>
  verifyMapProof(hash, key, unverified.value, unverified.proof ?? new Uint8Array(0));
