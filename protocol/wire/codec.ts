// The single import for the wire format: frames, payloads and stored forms. docs/reference/wire.md defines the bytes.
//
//   send:     encodeFrame({ kind, payload: encodePayload(message), sender, signature })
//   receive:  decodeFrame(bytes), then decodeMessage(frame, context) or, with signatures and certificates, verify/verify.ts
//
// Nothing here throws on any bytes: a refusal is a value with a code (WIRE-4).

export {
  certificateBytesMax,
  decodeCertificate,
  decodeCheckpointCertificate,
  decodeCheckpointContent,
  encodeCertificate,
  encodeCheckpointCertificate,
  encodeCheckpointContent,
} from './certificate.ts';
export {
  blockBytesOnWire,
  blockOf,
  bodyBytes,
  bodyOf,
  bundleItemBytes,
  decodeStoredBlock,
  encodeBody,
  encodeStoredBlock,
} from './encode-block.ts';
export { type BundleBytes, decodeBundle, encodeBundlePayload, type WireContext } from './encode-bundle.ts';
export { MEMBERS_MAX } from './fields.ts';
export {
  decodeFrame,
  encodeFrame,
  FRAME_OVERHEAD_BYTES,
  FRAME_VERSION,
  type Frame,
  frameSigningBytes,
  kindInFrame,
  PAYLOAD_BYTES_MAX,
} from './frame.ts';
export {
  type GatewayKind,
  type HandshakeKind,
  isClientKind,
  isGatewayKind,
  isReplicaKind,
  type Kind,
  kindNumbers,
  kindOf,
  type ReplicaKind,
} from './kinds.ts';
export { admissionCodes } from './layouts.ts';
export {
  ADMISSIONS_MAX,
  BLOCKS_MAX,
  CREDIT_MAX,
  EPOCH_PROOFS_BYTES_MAX,
  EPOCH_PROOFS_MAX,
  LINKS_MAX,
  PROOF_HASHES_MAX,
  RANGE_PROOF_HASHES_MAX,
  RECEIPTS_MAX,
  STATE_CHUNK_BYTES_MAX,
} from './limits.ts';
export { decodeMessage, decodePayload, encodePayload, type Message } from './payload.ts';
export { isRefusal, type StoredKind, type WireCode, type WireRefusal } from './refusal.ts';
export { certifiedBlockBytes } from './replica-payloads.ts';
export { signedPart } from './signed-part.ts';
