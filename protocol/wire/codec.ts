// The wire format: frames, payloads and stored forms. Read this file first in protocol/wire/, and import from here.
// docs/reference/wire.md defines the bytes.
//
//   send:     encodeFrame({ kind, payload: encodePayload(message), sender, signature })
//   receive:  decodeFrame(bytes), then decodeMessage(frame, context)
//
// Decoding checks only the form. verify/verify-message.ts also checks signatures and certificates.
//
// The problem. Every received byte may come from an attacker. So these rules hold in the whole folder:
//   - A decoder never throws, whatever the bytes. A refusal is a value with a code, the kind and the field (WIRE-4). An
//     encoder gets our own data, and throws on a bug.
//   - Every list and byte string has a limit, and the cheap checks come before any hashing.
//   - A value has exactly one encoding (base/msgpack.ts), and a signature is checked against the received bytes.
//   - A small value that outlives its frame is copied, or it would keep the whole frame in memory.
//
// Example: a commit is the frame [1, 18, payload, sender, signature], and its payload is [epoch, view, height, hash].
// If the hash has 31 bytes, the result is { refused: 'field-out-of-range', kind: 'commit', field: 'hash' }.
//
// The files, from the outside in:
//   frame.ts, kinds.ts, signed-part.ts        the envelope, the numbers of the kinds, and what a signature covers
//   handshake.ts, rekey.ts, announce.ts       how the ends of a connection prove their keys, and name their epochs
//   replica-messages.ts, client-messages.ts   the types of the messages, and their meaning
//   payload.ts                                chooses the codec for a kind
//   layouts.ts, certificate.ts                the flat messages, as tables (table.ts, fields.ts)
//   replica-payloads.ts, client-payloads.ts   the messages that hold blocks, bundles or other messages
//   encode-block.ts, encode-bundle.ts         blocks and bundles, with a faster reader and writer (cursor.ts)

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
  bundleItemBytes,
  decodeBlockParts,
  decodeStoredBlock,
  encodeBody,
  encodedBodySize,
  encodeStoredBlock,
  reuseOrEncodeBody,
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
  kindOfNumber,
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
