// The error of a proof that fails, with what its holder should do. Every tool shows the same remedy for a reason.

import { ClientError } from '../errors.ts';

/** The chain id is the hash of the genesis document, so an editor that saves the document can change the id. */
export const SAME_GENESIS_BYTES =
  'All nodes need the same bytes: new line ends or a byte order mark make another chain.';
export const CHECK_GENESIS = `Is this the genesis document of the right network, byte for byte? ${SAME_GENESIS_BYTES}`;

const unknownEpoch =
  'It is of an epoch that it does not prove: give --epochs (GET /v1/epochs at the HTTP API of a replica).';
const otherHistory =
  'Do not trust it. It was signed with keys of an epoch that has ended, and is not in the history that ended it.';
const outdated =
  "The network has changed since, and its signatures no longer count. Renew it: `synod verify FILE --renew --network DIR`, or the SDK's `renewProof`.";

const remedies: Readonly<Record<string, string>> = {
  'claim-unchecked':
    'Believe only the proof in this answer. `synod verify FILE --extract NEW-FILE` verifies and saves that proof.',
  'proof-malformed': 'Do not trust it. A proof names its kind, and has only the fields of that kind.',
  'transaction-other': 'The file proves something else. Ask for the proof of the transaction that you expect.',
  'certificate-epoch': unknownEpoch,
  'evidence-epoch': unknownEpoch,
  'state-uncertified': `Do not trust it. If it lacks its epoch proofs, give --epochs. ${CHECK_GENESIS}`,
  'certificate-span': otherHistory,
  'epoch-fork': otherHistory,
  'rules-unknown': 'The chain has switched to rules that this version does not know. Verify with a later version.',
  'recovery-unknown':
    'A quorum of this network had lost its memory, and its operators have recovered it. Ask them for the hash of the recovery, and give it with --recovery.',
  'inclusion-unproven': `${outdated} A chain file must be exported again.`,
  'proof-outdated': outdated,
  'checkpoint-epoch': "Its signers' keys are no longer in force. Fetch a later checkpoint.",
};

/** Returns the error `proof-invalid`. `reason` is a stable code, and `at` names the part of the file that failed. */
export function invalidProofError(reason: string, at = ''): ClientError {
  const remedy = remedies[reason] ?? `Do not trust it. ${CHECK_GENESIS}`;
  return new ClientError('proof-invalid', { reason, at, remedy });
}
