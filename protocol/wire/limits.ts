// Size limits that the wire format shares with the layers above it.

import { HEADER_BYTES } from '../chain/block.ts';
import { certificateBytesMax } from './certificate.ts';
import { MEMBERS_MAX } from './fields.ts';

/** [REQ-1] Bundles in one message. They have no more transactions than a block may have, and their payloads stay below half a frame. */
export const FORWARD_BUNDLES_MAX = 256;

export const CHANGES_MAX = 32;

/** More than the largest payload: 32 new members. */
export const CONTROL_PAYLOAD_BYTES_MAX = 24 << 10;

/** A transaction: its payload, 128 signatures, 32 joins. */
export const CONTROL_BYTES_MAX = 16 + CONTROL_PAYLOAD_BYTES_MAX + 128 * 101 + CHANGES_MAX * 110 + 32;

export const EPOCH_PROOF_BYTES_MAX = 16 + HEADER_BYTES + certificateBytesMax(MEMBERS_MAX) + CONTROL_BYTES_MAX;
