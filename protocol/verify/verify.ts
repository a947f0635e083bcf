// Verification of certificates, messages, chains and receipts, for ledgers, clients, auditors and the daemon. The code is portable, pure
// and independent of protocol state. Each refusal is a value with a stable code. docs/reference/wire.md lists the codes and their rules.

export { mainMembers, type Trust } from '../base/modes.ts';
export { type Seen, SeenSignatures, verifyOnce } from '../base/seen.ts';
export {
  type Change,
  type Control,
  type ControlBody,
  type ControlFlaw,
  controlFlaw,
  controlSigningBytes,
  decodeControl,
  decodeControlBody,
  encodeControl,
  encodeControlBody,
  isControl,
  type Join,
  joinSigningBytes,
  recoveryIn,
} from '../epoch/control.ts';
export { type ControlVerdict, controlVerdict, isControlValid } from '../epoch/control-verdict.ts';
export {
  decodeEpoch,
  type EpochDocument,
  encodeEpoch,
  genesisEpoch,
  signaturesNeeded,
} from '../epoch/document.ts';
export {
  type ControlCode,
  type ControlRefusal,
  JOIN_INTERVALS_MAX,
  judgeControl,
  judgeRecovery,
  nextEpoch,
  type Successor,
} from '../epoch/successor.ts';
export {
  Audit,
  type AuditReport,
  type Branch,
  type Continuation,
  type Culprit,
  type Fork,
  type Need,
} from './audit.ts';
export {
  checkpointSigningBytes,
  checkpointSigningText,
  exportCheckpointNote,
  importCheckpointNote,
  memberVerifierKey,
  type NoteProblem,
  type NoteSigners,
} from './checkpoint-note.ts';
export type { Conflict, Offence } from './conflict.ts';
export { decodeEpochProof, EpochChain, type EpochProof, encodeEpochProof } from './epoch-chain.ts';
export {
  decodeEvidence,
  type EvidenceContext,
  type EvidencePiece,
  encodeEvidence,
  evidenceAfterEnd,
  evidenceOf,
  type ProvenEvidence,
  type Statement,
  verifyEvidence,
} from './evidence.ts';
export {
  firstSpan,
  type SignerSet,
  type Span,
  type VerifyCode,
  type VerifyRefusal,
  verifyCertificate,
  verifyCheckpoint,
} from './verify-certificate.ts';
export { type ChainOptions, ChainVerifier, type ProvenBlock, type TrustedHead } from './verify-chain.ts';
export {
  countsIn,
  epochIn,
  epochOfFrame,
  openFrame,
  signingBytes,
  type VerifyContext,
  verifyBundle,
  verifyCheckpointProof,
  verifyClientFrame,
  verifyFrame,
  verifyMessage,
} from './verify-message.ts';
export {
  certificateForm,
  certificateOf,
  type DecidedHeader,
  genesisSigners,
  inclusionForm,
  type ProvenRange,
  type ProvenTransaction,
  parseReceipt,
  type ReceiptContext,
  type TransactionReceipt,
  transactionReceipt,
  verifyDecided,
  verifyReceipt,
  verifyTransactionReceipt,
} from './verify-receipt.ts';
