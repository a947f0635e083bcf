// Verifies the proof of an EVM account, and of slots of its storage.
// A quorum certifies the hash of an EVM block. The block's header has the state root, and Ethereum's own Merkle
// Patricia proofs lead from there to the account and its slots. Only this file of the SDK loads the Ethereum libraries.

import { keccak_256 } from '@noble/hashes/sha3.js';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { answerForms } from '../app-forms.ts';
import { ClientError } from '../errors.ts';
import { type CertifiedState, type KnownHistory, verifySavedAnswer } from './certified-state.ts';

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
const bytesToBigInt = (bytes: Bytes = NOTHING): bigint => BigInt(`0x0${toHex(bytes)}`);

/**
 * On success, the account had the returned state at the returned height [DRV-8]. The check needs no network.
 *
 * @param address the account that the proof must be about. With null, any account is returned: then look at its
 *   `address`.
 * @throws {@link ClientError} `value-unproven` if the proof does not show this account, or a code of `verifyState`.
 */
export async function verifyAccountProof(
  text: string,
  genesis: Bytes,
  address: string | null,
  known: KnownHistory = {},
) {
  const { file, state } = verifySavedAnswer(answerForms.account, text, genesis, known);
  const account = file.data === file.value && (await extractProvenAccount(state));
  if (account && (address === null || address.slice(-40).toLowerCase() === account.address.slice(2))) return account;
  throw new ClientError('value-unproven', { key: address ?? '' });
}

function throwEvmMissing(): never {
  throw new ClientError('evm-missing');
}

/** Returns the account that the answer's Merkle proofs show, or false if they do not lead to the certified hash. */
export async function extractProvenAccount({ unverified, ...facts }: CertifiedState): Promise<ProvenAccount | false> {
  // `verifyProof` leads here from the main entry point. With `catch`, a bundler accepts that the packages are absent.
  const { verifyMerkleProof } = await import('@ethereumjs/mpt').catch(throwEvmMissing);
  const { RLP } = await import('@ethereumjs/rlp').catch(throwEvmMissing);

  const keys = unverified.value ?? NOTHING;
  if (keys.length % 32 !== 20) return false;
  const verifyTrieLeaf = async (root: Bytes, key: Bytes, nodes: Bytes[] = []) =>
    equalBytes(root, EMPTY_TRIE) ? null : verifyMerkleProof(keccak_256(key), nodes, { root });

  try {
    // A proof of another form throws, or fails a comparison of hashes.
    const [[header], ...paths] = RLP.decode(unverified.proof) as [[Bytes], ...Bytes[][]];
    if (!equalBytes(keccak_256(header), facts.hash)) return false;
    const fields = RLP.decode(header) as Bytes[];

    const leaf = await verifyTrieLeaf(fields[HEADER.stateRoot]!, keys.subarray(0, 20), paths.shift());
    const [nonce, balance, root = EMPTY_TRIE, codeHash = keccak_256(NOTHING)] = leaf
      ? (RLP.decode(leaf) as Bytes[])
      : [];

    const storage = new Map<bigint, bigint>();
    for (let at = 20; at < keys.length; at += 32) {
      const slot = keys.subarray(at, at + 32);
      const value = await verifyTrieLeaf(root, slot, paths.shift());
      storage.set(bytesToBigInt(slot), value ? bytesToBigInt(RLP.decode(value) as Bytes) : 0n);
    }

    return {
      ...facts,
      address: `0x${toHex(keys.subarray(0, 20))}`,
      blockNumber: Number(bytesToBigInt(fields[HEADER.number])),
      timestamp: Number(bytesToBigInt(fields[HEADER.timestamp])),
      nonce: bytesToBigInt(nonce),
      balance: bytesToBigInt(balance),
      codeHash,
      storage,
    };
  } catch {
    return false;
  }
}
