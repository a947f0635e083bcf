// Reads a genesis document, and checks a receipt against it offline.
// The genesis document is the root of trust: it names the first members, and each later epoch is proved from there.
// A recovery breaks that chain of proofs, so the caller must accept it explicitly, by its hash.

import { type Bytes, equalBytes, fromHex, toHex } from '../crypto/bytes.ts';
import { native } from '../crypto/native.ts';
import type { Crypto } from '../crypto/provider.ts';
import { asHash } from '../protocol/base/types.ts';
import { type Genesis, parseGenesis } from '../protocol/chain/genesis.ts';
import { EpochChain, type ProvenTransaction, verifyTransactionReceipt } from '../protocol/verify/verify.ts';
import { ClientError, refuseUnknownOptions } from './errors.ts';
import { takeByteList, takeGenesis } from './take-bytes.ts';

/** [REC-23] Returns the genesis with these recovery hashes added. */
export function withAcceptedRecoveries(genesis: Genesis, recoveries: readonly string[] = []): Genesis {
  if (recoveries.length === 0) return genesis;
  const hashes = recoveries.map((hash) => fromHex(hash));
  if (hashes.some((hash) => hash?.length !== 32)) throw new ClientError('option-invalid', { option: 'recoveries' });
  // Checked above.
  return { ...genesis, recoveries: [...(genesis.recoveries ?? []), ...hashes.map((hash) => asHash(hash!))] };
}

/** Returns the parsed genesis document. @throws ClientError `genesis-invalid` or `genesis-older`. */
export function readGenesis(crypto: Crypto, given: Bytes): Genesis {
  const document = takeGenesis(given);
  const genesis = parseGenesis(crypto, document, new TextDecoder().decode(document));
  if ('refused' in genesis) throw new ClientError(genesis.refused, { field: genesis.field, problem: genesis.problem });
  return genesis;
}

/**
 * [PRF-1] Adds consecutive epoch proofs. Returns the code of the first invalid one, or null.
 * A proof of a known epoch is verified too, unless it has the very bytes that were verified before.
 */
export function addEpochProofsInOrder(epochs: EpochChain, proofs: readonly Bytes[]): string | null {
  let last: number | undefined;
  for (const bytes of proofs) {
    const same = epochs.proofs[last ?? 0];
    const next = same && equalBytes(same, bytes) ? { epoch: (last ?? 0) + 1 } : epochs.add(bytes);
    if ('refused' in next) return next.refused;
    if (last !== undefined && next.epoch !== last + 1) return 'certificate-epoch';
    last = next.epoch;
  }
  return null;
}

/**
 * Returns the chain id for the bytes of a genesis document. Users sign their transactions for that id.
 *
 * @throws {@link ClientError} `genesis-invalid` or `genesis-older`.
 */
export const chainIdOf = (genesisBytes: Bytes): Bytes => readGenesis(native, genesisBytes).chainId;

/**
 * Verifies a receipt offline, and returns what it proves. It throws for a bad receipt, so that no caller can overlook a
 * refusal.
 *
 * @param text the receipt as JSON, from `JSON.stringify(receipt)` or from the HTTP API
 * @param options.recoveries hashes, in hex, of the recoveries that the verifier accepts
 * @param options.epochs the epochs that the verifier knows: `client.epochs`, or its `proofs`, which are verified at
 *   each call
 * @throws {@link ClientError} `receipt-invalid`, with the cause in `details.reason`.
 * @throws {@link ClientError} `proof-outdated` if its signers' keys are no longer in force.
 * @throws {@link ClientError} `recovery-missing` if neither `epochs` nor the receipt proves one of `recoveries`.
 * @throws {@link ClientError} `genesis-invalid`, `genesis-older`, `option-unknown` or `option-invalid` for the other
 *   arguments.
 */
export function verifyReceipt(
  text: string,
  genesisBytes: Bytes,
  options: { readonly recoveries?: readonly string[]; readonly epochs?: EpochChain | readonly Bytes[] } = {},
): ProvenTransaction {
  refuseUnknownOptions(options, { recoveries: true, epochs: true });
  const genesis = withAcceptedRecoveries(readGenesis(native, genesisBytes), options.recoveries);

  const { epochs: known = [] } = options;
  const epochs =
    known instanceof EpochChain ? known.accepting(genesis.recoveries) : new EpochChain({ genesis, crypto: native });
  if (
    !equalBytes(epochs.last.chainId, genesis.chainId) ||
    addEpochProofsInOrder(epochs, known instanceof EpochChain ? [] : takeByteList(known, 'epochs'))
  )
    throw new ClientError('option-invalid', { option: 'epochs' });

  const proven = verifyTransactionReceipt(text, { genesis, crypto: native, epochs });
  if (!('refused' in proven)) return proven;
  if (proven.refused === 'recovery-missing')
    throw new ClientError('recovery-missing', { recoveries: epochs.missingRecoveries.map(toHex) });
  const code = proven.refused === 'inclusion-unproven' ? 'proof-outdated' : 'receipt-invalid';
  throw new ClientError(code, { reason: proven.refused });
}

/**
 * [WIRE-40] Returns a receipt or another proof without its epoch proofs. Its size is then fixed, and its verifier must
 * know the epochs.
 *
 * @throws SyntaxError if the text is not JSON.
 */
export function dropEpochs(text: string): string {
  const file = JSON.parse(text);
  return JSON.stringify({ ...file, epochs: 'statements' in file ? [] : undefined });
}
