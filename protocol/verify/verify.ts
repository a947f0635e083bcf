// Checks of receipts, blocks, certificates, messages and evidence. Clients, auditors and the daemon all use this code.
// It is portable and pure, and needs none of a core's state.
//
// The problem. Any single replica may lie, so a reader must be able to check what it is told. The only thing that it
// trusts is the genesis document. Each link of the proof has its file:
//   epoch-chain.ts         The genesis document names the first members, and each epoch certifies the next one's.
//   verify-certificate.ts  A quorum of an epoch's members has signed a block's hash.
//   inclusion.ts           If that epoch has ended, the block lies below its end, since old keys may be stolen.
//   in-force.ts            A saved proof needs no such inclusion while its signers' keys are in force.
//   verify-receipt.ts      The block's header has a Merkle root, and the transaction is under that root.
//
// The other files use the same links:
//   verify-chain.ts                      verifies a stream of blocks
//   verify-message.ts                    verifies a peer's frame before a core sees it
//   checkpoint-note.ts                   writes and reads checkpoints in the format of transparency logs
//   conflict.ts, evidence.ts, audit.ts   prove that a member has equivocated
//
// Untrusted bytes never cause an exception. A refusal is a value with a stable code in its field `refused`, so the
// caller must look at every result. docs/reference/wire.md lists the codes and their rules. Functions named `decode...`
// and `parse...` check only the form, and prove nothing.

export { mainMembers } from '../base/modes.ts';
export { SeenSignatures, type SignatureCache } from '../base/signature-cache.ts';
export {
  type Change,
  type Control,
  type ControlBody,
  controlFlaw,
  controlSigningBytes,
  decodeControl,
  encodeControl,
  encodeControlBody,
  isControl,
  joinSigningBytes,
  recoveryIn,
} from '../epoch/control.ts';
export { controlVerdict, isControlValid } from '../epoch/control-verdict.ts';
export { decodeEpoch, type EpochDocument, encodeEpoch, genesisEpoch, signaturesNeeded } from '../epoch/document.ts';
export {
  JOIN_INTERVALS_MAX,
  judgeControl,
  judgeRecovery,
  recoveryChanges,
  type Successor,
} from '../epoch/successor.ts';
export {
  exportCheckpointNote,
  importCheckpointNote,
} from './checkpoint-note.ts';
export { checkpointSigningBytes, checkpointSigningText } from './checkpoint-text.ts';
export type { Conflict, Offence } from './conflict.ts';
export { EpochChain } from './epoch-chain.ts';
export { decodeEpochProof, type EpochProof, encodeEpochProof } from './epoch-proof.ts';
export {
  buildAfterEndEvidence,
  buildEvidence,
  decodeEvidence,
  type EvidencePiece,
  encodeEvidence,
  type ProvenEvidence,
  type Statement,
  verifyEvidence,
} from './evidence.ts';
export {
  firstSpan,
  type Span,
  type VerifyCode,
  type VerifyRefusal,
  verifyCertificate,
  verifyCheckpoint,
} from './verify-certificate.ts';
export { type ChainOptions, ChainVerifier, type ProvenBlock, type TrustedHead } from './verify-chain.ts';
export {
  countsInEpoch,
  decodePeerFrame,
  dependsOnEpoch,
  epochOfFrame,
  epochOfMessage,
  signingBytes,
  type VerifyContext,
  verifyBundle,
  verifyCheckpointProof,
  verifyFrame,
  verifyMessage,
} from './verify-message.ts';
export {
  buildTransactionReceipt,
  certificateFromJson,
  certificateToJson,
  inclusionToJson,
  type ProvenTransaction,
  parseReceipt,
  type TransactionReceipt,
  verifyDecided,
  verifyTransactionReceipt,
} from './verify-receipt.ts';
