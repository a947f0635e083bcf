// The entry point `synod/evm`: proves an account of an EVM network, and slots of its storage.
// A quorum certifies the hash of an EVM block. The block's header has the state root, and Ethereum's own Merkle
// Patricia proofs lead from there to the account and its slots. Only this file of the SDK loads the Ethereum libraries.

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

import { keccak_256 } from '@noble/hashes/sha3.js';
import { type Bytes, equalBytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { ClientError } from '../errors.ts';
import {
  type CertifiedQuery,
  type CertifiedState,
  certifiedQuery,
  type KnownHistory,
  verifyState,
} from './certified-state.ts';

export interface AccountRequest extends Omit<CertifiedQuery, 'path' | 'data' | 'check'> {
  /** 20 bytes in hex. */
  readonly address: string;
  /** Up to 32 slots in the account's storage. */
  readonly slots?: readonly bigint[];
}

/** An absent account or slot is proved to be zero. `hash` is that of the EVM block. */
export interface ProvenAccount extends Omit<CertifiedState, 'unverified'> {
  /** In lower case, with 0x. */
  readonly address: string;
  readonly blockNumber: number;
  /** Seconds since 1970. A proof shows the account at this time, not now. */
  readonly timestamp: number;
  readonly nonce: bigint;
  /** In wei. */
  readonly balance: bigint;
  readonly codeHash: Bytes;
  /** The value of each slot that the proof covers. */
  readonly storage: ReadonlyMap<bigint, bigint>;
}

/** The positions of fields in a header (Yellow Paper, section 4.4). */
const HEADER = { stateRoot: 3, number: 8, timestamp: 11 } as const;
const NOTHING = new Uint8Array(0);
const EMPTY_TRIE = keccak_256(Uint8Array.of(0x80)); // the RLP of no bytes
const numberOf = (bytes: Bytes = NOTHING): bigint => BigInt(`0x0${toHex(bytes)}`);

/**
 * Fetches the proof of an account, as JSON text for {@link verifyAccountProof}. Skips nodes whose answers are not
 * proved.
 *
 * @throws {@link ClientError} `option-invalid` if the address or a slot is malformed.
 * @throws {@link ClientError} with a code of {@link certifiedQuery} if no node proves the account.
 */
export async function fetchAccountProof({ address, slots = [], ...request }: AccountRequest): Promise<string> {
  const words = slots.map((slot) => slot.toString(16).padStart(64, '0'));
  const data = fromHex((address.replace(/^0x/, '') + words.join('')).toLowerCase());
  if (data?.length !== 20 + 32 * slots.length) throw new ClientError('option-invalid', { option: 'address or slots' });
  const check = async (state: CertifiedState) =>
    equalBytes(state.unverified.value ?? NOTHING, data) && (await accountIn(state));
  return certifiedQuery({ ...request, path: 'account', data, check });
}

/**
 * [DRV-8] Verifies a proof offline, and returns the account that it shows.
 *
 * @param address the account that the proof must be about. With null, any account is returned: then look at its
 *   `address`.
 * @throws {@link ClientError} `value-unproven` if the proof does not show this account, or a code of {@link
 *   verifyState}.
 */
export async function verifyAccountProof(
  text: string,
  genesis: Bytes,
  address: string | null,
  known: KnownHistory = {},
) {
  const account = await accountIn(verifyState(text, genesis, known));
  if (account && (address === null || address.slice(-40).toLowerCase() === account.address.slice(2))) return account;
  throw new ClientError('value-unproven', { key: address ?? '' });
}

function missing(): never {
  throw new ClientError('evm-missing');
}

/** Returns the account that the answer's Merkle proofs show, or false if they do not lead to the certified hash. */
async function accountIn({ unverified, ...facts }: CertifiedState): Promise<ProvenAccount | false> {
  // `verifyProof` leads here from the main entry point. With `catch`, a bundler accepts that the packages are absent.
  const { verifyMerkleProof } = await import('@ethereumjs/mpt').catch(missing);
  const { RLP } = await import('@ethereumjs/rlp').catch(missing);
  const keys = unverified.value ?? NOTHING;
  if (keys.length % 32 !== 20) return false;
  const leafOf = async (root: Bytes, key: Bytes, nodes: Bytes[] = []) =>
    equalBytes(root, EMPTY_TRIE) ? null : verifyMerkleProof(keccak_256(key), nodes, { root });
  try {
    // A proof of another form throws, or fails a comparison of hashes.
    const [[header], ...paths] = RLP.decode(unverified.proof) as [[Bytes], ...Bytes[][]];
    if (!equalBytes(keccak_256(header), facts.hash)) return false;
    const fields = RLP.decode(header) as Bytes[];
    const leaf = await leafOf(fields[HEADER.stateRoot]!, keys.subarray(0, 20), paths.shift());
    const [nonce, balance, root = EMPTY_TRIE, codeHash = keccak_256(NOTHING)] = leaf
      ? (RLP.decode(leaf) as Bytes[])
      : [];
    const storage = new Map<bigint, bigint>();
    for (let at = 20; at < keys.length; at += 32) {
      const slot = keys.subarray(at, at + 32);
      const value = await leafOf(root, slot, paths.shift());
      storage.set(numberOf(slot), value ? numberOf(RLP.decode(value) as Bytes) : 0n);
    }
    return {
      ...facts,
      address: `0x${toHex(keys.subarray(0, 20))}`,
      blockNumber: Number(numberOf(fields[HEADER.number])),
      timestamp: Number(numberOf(fields[HEADER.timestamp])),
      nonce: numberOf(nonce),
      balance: numberOf(balance),
      codeHash,
      storage,
    };
  } catch {
    return false;
  }
}
