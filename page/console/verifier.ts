// Verifies a receipt in the browser, with the code of `synod verify`. receipt.tsx loads this file on demand.
//
// The result names everything that it takes on trust: whose genesis document was used, whether the chain is in
// crash-fault mode, and whether the server sent epoch proofs. Without those proofs, the keys that signed may be
// retired. "Not checked" means that the check could not run, and says nothing about the receipt.

import { toHex } from '../../crypto/bytes.ts';
import { native as crypto } from '../../crypto/native.ts';
import { decodeEpochsFile } from '../../inspect/proofs/epochs-file.ts';
import { parseGenesis } from '../../protocol/chain/genesis.ts';
import { EpochChain, verifyTransactionReceipt } from '../../protocol/verify/verify.ts';
import { RECEIPT_CHARS_MAX } from '../../protocol/verify/verify-receipt.ts';
import { count } from '../format.ts';
import type { Tone } from '../model.ts';
import { ask } from './source.ts';

export interface VerifierResult {
  readonly tone: Tone;
  readonly title: string;
  readonly lines: readonly string[];
}

const REMEDIES: Record<string, string> = {
  'inclusion-unproven': 'Its epoch has ended. Run "synod verify --complete" to fetch the missing proof.',
  'rules-unknown': 'The chain has switched to rules that this version does not know. Verify with a later version.',
  'recovery-unknown': 'It depends on a recovery. Run "synod verify --recovery" with the hash from the operators.',
};

const bytesOf = async (from: Blob | Response) => new Uint8Array(await from.arrayBuffer());
const served = (path: string) =>
  ask(path)
    .then(bytesOf)
    .catch(() => null);
const unchecked = (...lines: string[]): VerifierResult => ({ tone: 'warn', title: 'Not checked.', lines });

export async function check(receipt: File, ownGenesis: File | undefined): Promise<VerifierResult> {
  if (Math.max(receipt.size, ownGenesis?.size ?? 0) > RECEIPT_CHARS_MAX)
    return unchecked('The file is larger than any receipt or genesis document. Choose another file.');
  const [bytes, proofs] = await Promise.all([
    ownGenesis ? bytesOf(ownGenesis) : served('v1/genesis'),
    served('v1/epochs'),
  ]);
  if (bytes === null) return unchecked('The server sent no genesis document. Add your own.');
  const genesis = parseGenesis(crypto, bytes, new TextDecoder().decode(bytes));
  if ('refused' in genesis)
    return unchecked(`The genesis document is invalid [${genesis.refused}]. Choose the network's genesis.json.`);
  // The server can withhold epoch proofs, but it cannot invent them.
  const known = proofs && decodeEpochsFile(proofs, genesis);
  const epochs = known instanceof EpochChain ? known : new EpochChain({ genesis, crypto });
  const proven = verifyTransactionReceipt(await receipt.text(), { genesis, crypto, epochs });
  const basis = ownGenesis
    ? `Checked against your genesis document of "${genesis.name}".`
    : `Checked against the server's genesis document. Add your own, or compare the chain id: ${toHex(genesis.chainId)}.`;
  if ('refused' in proven)
    return {
      tone: 'bad',
      title: `Not proved [${proven.refused}].`,
      lines: [
        REMEDIES[proven.refused] ?? 'The receipt is damaged, forged or from another chain. Do not rely on it.',
        basis,
      ],
    };
  const { height, index, transaction, trust } = proven;
  return {
    tone: 'good',
    title: `Proved: this transaction is number ${index} in block ${height}.`,
    lines: [
      `${count(transaction.length, 'byte')}, SHA-256 ${toHex(crypto.sha256(transaction))}.`,
      trust === 'byzantine' ? 'A quorum has signed.' : 'In crash-fault mode this holds only if no member lies.',
      basis,
      ...(known === epochs ? [] : ['The server sent no usable epoch proofs, so the keys that signed may be retired.']),
    ],
  };
}
