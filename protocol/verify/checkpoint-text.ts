// The text that a checkpoint vote signs (c2sp.org/tlog-checkpoint). Signers and verifiers both build the text here.
// checkpoint-note.ts adds the signatures, and parses the result.

import { ascii, type Bytes, toHex } from '../../crypto/bytes.ts';
import { checkpointText } from '../../crypto/note.ts';
import type { Hash } from '../base/types.ts';
import type { CheckpointContent } from '../wire/replica-messages.ts';

/** Returns the first line, which names the log. */
export function checkpointOrigin(chainId: Hash): string {
  return `synod/${toHex(chainId)}`;
}

/**
 * [WIRE-15] Returns the text that a checkpoint vote signs. Its lines are the origin, the height, the log root, the
 * epoch, the block hash, the member set hash and the state digest.
 * @throws Error if the height is not an integer from 0 to 2^53 - 1, or if the log root does not have 32 bytes
 */
export function checkpointSigningText(chainId: Hash, position: CheckpointContent): string {
  return checkpointText({
    origin: checkpointOrigin(chainId),
    // One leaf per block, so the size of the log tree is the height.
    size: position.height,
    root: position.logRoot,
    extensions: [
      `epoch ${position.epoch}`,
      `block ${toHex(position.hash)}`,
      `members ${toHex(position.memberSetHash)}`,
      `state ${toHex(position.stateDigest)}`,
    ],
  });
}

/**
 * Returns `checkpointSigningText` as ASCII bytes.
 * @throws Error if the height is not an integer from 0 to 2^53 - 1, or if the log root does not have 32 bytes
 */
export function checkpointSigningBytes(chainId: Hash, position: CheckpointContent): Bytes {
  return ascii(checkpointSigningText(chainId, position));
}
