// The size limits of the wire format that are the same on every chain. The limits of blocks and bundles are parameters
// of the epoch instead (chain/genesis.ts).
//
// Decoders refuse a message above a limit, which bounds the work and memory that a peer can cause. Senders must keep to
// the same numbers, so changing one changes the wire format.

import { ACCEPTED_MAX, HORIZON_MAX, WINDOW_MAX } from '../base/bounds.ts';
import { HEADER_BYTES } from '../chain/block.ts';
import { certificateBytesMax } from './certificate.ts';
import { MEMBERS_MAX } from './fields.ts';

/**
 * [REQ-1] Bundles in one message.
 * They have no more transactions than a block may have, and their payloads stay below half a frame.
 */
export const BATCH_BUNDLES_MAX = 128;

/** [LANE-1] The bytes of a batch's name. */
export const NAME_BYTES = 16;
/** Names in one list, and bundles in one compact block: those of the largest block. */
export const NAMES_MAX = 2048;

export const CHANGES_MAX = 32;

/** More than the largest payload: 32 new members. */
export const CONTROL_PAYLOAD_BYTES_MAX = 24 << 10;

/** A transaction: its payload, 128 signatures, 32 joins. */
export const CONTROL_BYTES_MAX = 16 + CONTROL_PAYLOAD_BYTES_MAX + 128 * 101 + CHANGES_MAX * 110 + 32;

/** A header, a handover with 128 keys, a certificate, and a control transaction. */
export const EPOCH_PROOF_BYTES_MAX =
  HEADER_BYTES + 64 + 32 * MEMBERS_MAX + certificateBytesMax(MEMBERS_MAX) + CONTROL_BYTES_MAX;

/** Headers above a block up to the one that is certified. */
export const LINKS_MAX = ACCEPTED_MAX;
/** Blocks in one answer; the frame bounds them further. */
export const BLOCKS_MAX = 4096;
/** Hashes of an inclusion proof; a tree of 2^53 leaves needs no more. */
export const PROOF_HASHES_MAX = 53;
/** Bytes of a chunk of the replicated state. */
export const STATE_CHUNK_BYTES_MAX = 786_432;
/** Bytes of a view-change's payload. */
export const VIEW_CHANGE_BYTES_MAX = 65_536;
/** The most undecided slots that a promise may report. */
export const PROMISED_SLOTS_MAX = HORIZON_MAX;
/** The most slots in one `accepted` message. */
export const ACCEPTED_SLOTS_MAX = WINDOW_MAX;

export const CREDIT_MAX = 4096;
export const RECEIPTS_MAX = 1024;
export const ADMISSIONS_MAX = 1024;
/** The most epoch proofs in one `epochs` message, and their total size. */
export const EPOCH_PROOFS_MAX = 64;
export const EPOCH_PROOFS_BYTES_MAX = 256 << 10;
/** Hashes of a range proof: two for each level. */
export const RANGE_PROOF_HASHES_MAX = 106;

/** [PLACE-1] The round trip that a member reports if it has measured none, or a longer one. */
export const TRIP_MS_UNKNOWN = 10_000;

/** [AUTH-24] The claims of one notice (keys/notice.ts), and its size with them. */
export const CLAIMS_MAX = 1024;
export const CLAIM_BYTES = 48;
export const NOTICE_BYTES_MAX = 256 + CLAIMS_MAX * CLAIM_BYTES;
/** The notices that one node has. It names each by a fingerprint. */
export const NOTICES_MAX = 512;
export const NOTICE_FINGERPRINT_BYTES = 12;
/** The notices in one frame, and their total size. */
export const FRAME_NOTICES_MAX = 64;
export const FRAME_NOTICES_BYTES_MAX = 128 << 10;
