// Verifies a proof or a saved answer in the browser, with the code and the sentences of `synod verify`. receipt.tsx
// loads this file on demand.
//
// The result names everything that it takes on trust: whose genesis document was used, whether the chain is in
// crash-fault mode, and whether the server sent epoch proofs. Without those proofs, the keys that signed may be
// retired. "Not checked" means that the check could not run, and says nothing about the proof.

import { ClientError } from '../../../client/errors.ts';
import { decodeEpochsFile } from '../../../client/proofs/epochs-file.ts';
import { describeNonGenesis } from '../../../client/proofs/not-proved.ts';
import { verifyProofOrAnswer } from '../../../client/proofs/saved-answer.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { decodeSavedText, encodingOf, escapeControls, escapeForDisplay } from '../../../crypto/exact-text.ts';
import { native as crypto } from '../../../crypto/native.ts';
import { type Genesis, type GenesisProblem, parseGenesis } from '../../../protocol/chain/genesis.ts';
import { JSON_CHARS_MAX, RECEIPT_CHARS_MAX } from '../../../protocol/verify/proof-size.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { capitalize, toSentence } from '../format.ts';
import type { Tone } from '../model.ts';
import { fetchOrThrow } from './source.ts';

export interface VerifierResult {
  readonly tone: Tone;
  readonly title: string;
  readonly lines: readonly string[];
}

const BINARY_TAG = 'synod-v1:';

const RECOVERED = [
  'This network has had a disaster recovery, which may have dropped what the file shows.',
  'Ask the operators for its signed file, run "synod recover accept FILE", and use "synod verify".',
];
/** By code: why the chain goes on in epochs that this page cannot follow, so that a valid proof may no longer count. */
const DOUBTS = new Map([
  ['recovery-unknown', RECOVERED],
  ['recovery-missing', RECOVERED],
  ['rules-unknown', ['The chain has switched to rules that this page does not know.', 'Use a later "synod verify".']],
]);

const readBytes = async (from: Blob | Response) => new Uint8Array(await from.arrayBuffer());
const tryFetchBytes = (path: string) =>
  fetchOrThrow(path)
    .then(readBytes)
    .catch(() => null);
const notCheckedResult = (...lines: string[]): VerifierResult => ({ tone: 'warn', title: 'Not checked.', lines });

/** The shared sentences mark commands for a terminal. Never pass a user's text. */
const quoteCommands = (sentence: string): string => sentence.replaceAll('`', '"');

/** Returns the verdict on a proof. Without a proof, returns only what is wrong with the visitor's genesis document. */
export async function checkProofFile(
  proof: File | undefined,
  ownGenesis: File | undefined,
): Promise<VerifierResult | undefined> {
  if ((proof?.size ?? 0) > JSON_CHARS_MAX || (ownGenesis?.size ?? 0) > RECEIPT_CHARS_MAX)
    return notCheckedResult('The file is too large for this page. Choose another file, or use "synod verify".');

  const bytes = await (ownGenesis ? readBytes(ownGenesis) : tryFetchBytes('v1/genesis'));
  if (bytes === null) return notCheckedResult('The server sent no genesis document. Add your own.');
  const genesis = parseGenesis(crypto, bytes, new TextDecoder().decode(bytes));
  if ('refused' in genesis)
    return ownGenesis
      ? notCheckedResult(
          describeWrongGenesis(ownGenesis.name, bytes, genesis),
          "Remove it, or choose the network's genesis.json.",
        )
      : notCheckedResult(`The server's genesis document is invalid [${genesis.refused}]. Add your own.`);
  if (proof === undefined) return undefined;

  // The server can withhold epoch proofs, but it cannot invent them.
  const known = await fetchEpochs(genesis);
  const epochs = known instanceof EpochChain ? known : new EpochChain({ genesis, crypto });
  const basis = ownGenesis
    ? `Checked against your genesis document of "${genesis.name}".`
    : `Checked against the server's genesis document. Add your own, or compare the chain id: ${toHex(genesis.chainId)}.`;

  try {
    const content = decodeProof(await readBytes(proof));
    const { kind, text } = await verifyProofOrAnswer(content, bytes, { epochs: epochs.proofs });
    // [REC-50] Evidence holds in every history.
    const doubt = typeof known === 'string' && kind !== 'witness' ? DOUBTS.get(known) : undefined;
    if (doubt !== undefined) return notCheckedResult(...doubt);

    const [title = '', ...lines] = capitalize(text).split('\n');
    if (known !== epochs)
      lines.push('The server sent no epoch proofs of this chain, so the keys that signed may be retired.');
    return { tone: 'good', title, lines: [...lines, basis] };
  } catch (error) {
    if (!(error instanceof ClientError)) throw error;
    if (error.code !== 'proof-invalid') return notCheckedResult(quoteCommands(error.message), 'Use "synod verify".');
    const { reason, problem, remedy } = error.details;
    return {
      tone: 'bad',
      title: `Not proved [${reason}].`,
      lines: [toSentence(String(problem)), quoteCommands(String(remedy)), basis],
    };
  }
}

/** Returns the server's epochs, or else the code of the server's or the verifier's refusal, if there is one. */
async function fetchEpochs(genesis: Genesis): Promise<EpochChain | string | undefined> {
  const answer = await fetchOrThrow('v1/epochs').then(readBytes, (failure: { code?: string }) => failure.code);
  if (!(answer instanceof Uint8Array)) return answer;
  const epochs = decodeEpochsFile(answer, genesis);
  return epochs instanceof EpochChain ? epochs : epochs.refused;
}

/** Returns a proof in text as an editor or a shell may have saved it, and a binary proof unchanged. */
function decodeProof(bytes: Uint8Array): string | Uint8Array {
  const isBinary = decodeSavedText(bytes.subarray(0, BINARY_TAG.length)) === BINARY_TAG;
  return isBinary ? bytes : (decodeSavedText(bytes) ?? bytes);
}

/** Says why the visitor's file cannot serve as the genesis document. */
function describeWrongGenesis(name: string, bytes: Uint8Array, { field, problem }: GenesisProblem): string {
  const file = `Your file "${escapeForDisplay(name)}"`;
  const otherKind = describeNonGenesis(decodeSavedText(bytes) ?? '');
  if (otherKind !== null) return `${file} ${otherKind}.`;
  if (encodingOf(bytes) !== 'utf-8') return `${file} was saved as UTF-16, but a genesis document counts byte for byte.`;
  return toSentence(escapeControls(`${file} is not a valid genesis document: ${field}: ${problem}`));
}
