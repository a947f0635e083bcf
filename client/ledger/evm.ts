// The entry point `synod/evm`: proves an account of an EVM network, and slots of its storage.

/**
 * Proves the balance, nonce and storage of an account on a network that runs `--app evm`.
 *
 * @example
 * ```ts
 * import { readFileSync } from 'node:fs';
 * import { fetchAccountProof, verifyAccountProof } from 'synod-client/evm';
 *
 * const genesis = readFileSync('net/genesis.json');
 * const address = '0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266';
 * const urls = ['http://127.0.0.1:8000']; // synod's HTTP API, not geth's RPC
 * const proof = await fetchAccountProof({ genesis, urls, address, slots: [0n] });
 * const { balance, storage, blockNumber } = await verifyAccountProof(proof, genesis, address);
 * console.log(balance, storage.get(0n), blockNumber);
 * ```
 *
 * @module
 */

import { equalBytes, fromHex } from '../../crypto/bytes.ts';
import { ClientError } from '../errors.ts';
import { type CertifiedQuery, certifiedQuery } from './certified-query.ts';
import type { CertifiedState } from './certified-state.ts';
import { extractProvenAccount } from './proven-account.ts';

export { type ProvenAccount, verifyAccountProof } from './proven-account.ts';

export interface AccountRequest extends Omit<CertifiedQuery, 'path' | 'data' | 'check'> {
  /** 20 bytes in hex. */
  readonly address: string;
  /** Up to 32 slots in the account's storage. */
  readonly slots?: readonly bigint[];
}

/**
 * On success, {@link verifyAccountProof} accepts the returned JSON text for this account. Nodes whose answers are not
 * proved are skipped.
 *
 * @throws {@link ClientError} `option-invalid` if the address or a slot is malformed.
 * @throws {@link ClientError} with a code of {@link certifiedQuery} if no node proves the account.
 */
export async function fetchAccountProof({ address, slots = [], ...request }: AccountRequest): Promise<string> {
  const words = slots.map((slot) => slot.toString(16).padStart(64, '0'));
  const data = fromHex((address.replace(/^0x/, '') + words.join('')).toLowerCase());
  if (data?.length !== 20 + 32 * slots.length) throw new ClientError('option-invalid', { option: 'address or slots' });
  const check = async (state: CertifiedState) =>
    equalBytes(state.unverified.value ?? new Uint8Array(), data) && (await extractProvenAccount(state));
  return certifiedQuery({ ...request, path: 'account', data, check });
}
