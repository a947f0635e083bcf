// Verifies a proof of any kind in the browser, with the code of `synod verify`. receipt.tsx loads this file on demand.
//
// The result names everything that it takes on trust: whose genesis document was used, whether the chain is in
// crash-fault mode, and whether the server sent epoch proofs. Without those proofs, the keys that signed may be
// retired. "Not checked" means that the check could not run, and says nothing about the proof.

import { ClientError } from '../../../client/errors.ts';
import { decodeEpochsFile } from '../../../client/proofs/epochs-file.ts';
import { verifyProof } from '../../../client/proofs/verify-proof.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { native as crypto } from '../../../crypto/native.ts';
import { parseGenesis } from '../../../protocol/chain/genesis.ts';
import { JSON_CHARS_MAX, RECEIPT_CHARS_MAX } from '../../../protocol/verify/proof-size.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import type { Tone } from '../model.ts';
import { fetchOrThrow } from './source.ts';

export interface VerifierResult {
  readonly tone: Tone;
  readonly title: string;
  readonly lines: readonly string[];
}

const readBytes = async (from: Blob | Response) => new Uint8Array(await from.arrayBuffer());
const tryFetchBytes = (path: string) =>
  fetchOrThrow(path)
    .then(readBytes)
    .catch(() => null);
const notCheckedResult = (...lines: string[]): VerifierResult => ({ tone: 'warn', title: 'Not checked.', lines });

export async function checkProofFile(proof: File, ownGenesis: File | undefined): Promise<VerifierResult> {
  if (proof.size > JSON_CHARS_MAX || (ownGenesis?.size ?? 0) > RECEIPT_CHARS_MAX)
    return notCheckedResult('The file is too large for this page. Choose another file, or use "synod verify".');

  const [bytes, proofs] = await Promise.all([
    ownGenesis ? readBytes(ownGenesis) : tryFetchBytes('v1/genesis'),
    tryFetchBytes('v1/epochs'),
  ]);
  if (bytes === null) return notCheckedResult('The server sent no genesis document. Add your own.');
  const genesis = parseGenesis(crypto, bytes, new TextDecoder().decode(bytes));
  if ('refused' in genesis)
    return notCheckedResult(`The genesis document is invalid [${genesis.refused}]. Choose the network's genesis.json.`);

  // The server can withhold epoch proofs, but it cannot invent them.
  const known = proofs && decodeEpochsFile(proofs, genesis);
  const epochs = known instanceof EpochChain ? known : new EpochChain({ genesis, crypto });
  const basis = ownGenesis
    ? `Checked against your genesis document of "${genesis.name}".`
    : `Checked against the server's genesis document. Add your own, or compare the chain id: ${toHex(genesis.chainId)}.`;

  try {
    const { text } = await verifyProof(await readBytes(proof), bytes, { epochs: epochs.proofs });
    const [title = '', ...lines] = text.replace(/^./, (first) => first.toUpperCase()).split('\n');
    if (known !== epochs) lines.push('The server sent no usable epoch proofs, so the keys that signed may be retired.');
    return { tone: 'good', title, lines: [...lines, basis] };
  } catch (error) {
    if (!(error instanceof ClientError) || error.code !== 'proof-invalid') throw error;
    return {
      tone: 'bad',
      title: `Not proved [${error.details.reason}].`,
      lines: [String(error.details.remedy), basis],
    };
  }
}
