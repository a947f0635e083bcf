// Proves one value of a ledger's state: a quorum certifies the application hash, and a Merkle proof leads from the value to that hash.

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
