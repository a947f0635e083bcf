// Reads a genesis document, and checks a receipt against it offline.

import { type Bytes, fromHex } from '../crypto/bytes.ts';
import { native } from '../crypto/native.ts';
import type { Crypto } from '../crypto/provider.ts';
import { asHash } from '../protocol/base/types.ts';
import { type Genesis, parseGenesis } from '../protocol/chain/genesis.ts';
import type { ProvenTransaction } from '../protocol/verify/verify.ts';
import { ClientError } from './errors.ts';
import { refuseUnknown } from './options.ts';
import { verifyReceiptFile } from './submit/receipt.ts';

/** [REC-23] Returns the genesis with these recovery hashes added. */
export function accepting(genesis: Genesis, recoveries: readonly string[] = []): Genesis {
  if (recoveries.length === 0) return genesis;
  const hashes = recoveries.map((hash) => fromHex(hash));
  if (hashes.some((hash) => hash?.length !== 32)) throw new ClientError('option-invalid', { option: 'recoveries' });
  return { ...genesis, recoveries: [...(genesis.recoveries ?? []), ...hashes.map((hash) => asHash(hash!))] }; // checked above
}

export function readGenesis(crypto: Crypto, document: Bytes): Genesis {
  const genesis = parseGenesis(crypto, document, new TextDecoder().decode(document));
  if ('refused' in genesis)
    throw new ClientError('genesis-invalid', { field: genesis.field, problem: genesis.problem });
  return genesis;
}

/** Returns the chain id for the bytes of a genesis document. */
export const chainIdOf = (genesisBytes: Bytes): Bytes => readGenesis(native, genesisBytes).chainId;

/** Returns what the receipt proves. Throws ClientError receipt-invalid or genesis-invalid, so that no caller can overlook a refusal. */
export function verifyReceipt(
  text: string,
  genesisBytes: Bytes,
  options: { readonly recoveries?: readonly string[] } = {},
): ProvenTransaction {
  refuseUnknown(options, { recoveries: true });
  const genesis = accepting(readGenesis(native, genesisBytes), options.recoveries);
  const proven = verifyReceiptFile(text, { genesis, crypto: native });
  if ('refused' in proven) throw new ClientError('receipt-invalid', { reason: proven.refused });
  return proven;
}
