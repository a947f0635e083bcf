// The main file of fresh reads: the proof that an answer has every block that was decided before the reader asked.
// This file runs in browsers too. docs/applications/reads.md has the guarantees.
//
// The problem: a certified state can be of any age, because a node can keep old statements. A user who takes an old
// time or balance for the current one makes wrong payments. So reads are linearizable by default, in four steps:
//   1. The reader sends 32 random bytes with its question: the challenge.
//   2. The node makes a Merkle tree of the challenges of all waiting readers, and sends the root to the members
//      (hosting/execution/challenges.ts). A signature for each reader would be too expensive.
//   3. Each member signs the root, its epoch and a height: a confirmation.
//   4. The node answers at a height that is at least that of each confirmation, and adds the path to the root.
// Nobody could know the root before the reader chose its challenge, so the confirmations are newer than the question.
// Only the reader knows when it chose the challenge. So the proof convinces nobody else, and saved files leave it out.
//
// Under PBFT a receipt needs only one replica that has decided, and that replica may be the faulty one. So the heads of
// all honest members can be below an acknowledged write. But a quorum has sent its commit for that write. A member
// therefore signs a height that covers its commits, after it has decided that height (protocol/pbft/reads.ts). Any
// quorum of confirmations includes one from an honest member that had sent the commit, so the reader needs a quorum.
// In crash-fault mode nobody lies, and a member signs a read point (protocol/crash/reads.ts).
// There, one confirmation is enough.
//
// Example: node-0 alone has decided block 9, and has given a receipt. Then a read reaches node-1, node-2 and node-3,
// whose heads are at 8. Two of them have sent a commit for block 9. Those two confirm 9, when they have decided it.
//
// Rejected alternatives:
//   - Ordering each read would make a block and synced writes, and would need the right to write.
//   - Signed times bound the age of an answer only as far as the clocks agree, and never give linearizability.
//   - Members could sign the challenge together with the application hash. But they execute at different speeds, so
//     they would rarely sign the same state. Separate statements are also shared by all readers and outcomes of a
//     height.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { leafHash, verifyInclusion } from '../../crypto/merkle.ts';
import { native } from '../../crypto/native.ts';
import { isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import { asEpoch, asHash, asHeight } from '../../protocol/base/types.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { encodePayload, frameSigningBytes } from '../../protocol/wire/codec.ts';
import type { Freshness, SignedConfirmation } from '../app-forms.ts';
import { ClientError } from '../errors.ts';
import { hexToBytes } from '../json.ts';
import { randomBytes } from '../runtime.ts';

/** The options of a read. docs/applications/reads.md says what each kind of read guarantees. */
export interface ReadOptions {
  /**
   * With `linearizable`, the default, the answer has every write that anybody saw acknowledged before the call.
   * With `stale`, the answer is still proved and saves a round trip between the members, but it may be of any age.
   */
  readonly consistency?: 'linearizable' | 'stale' | undefined;
  /** The answer is for this height or a later one. The node waits for it. Default: 0. */
  readonly height?: number | undefined;
}

/** Returns a new challenge, or undefined for a stale read. @throws ClientError `option-invalid` */
export function newReadChallenge(consistency: ReadOptions['consistency'] = 'linearizable'): Bytes | undefined {
  if (consistency === 'linearizable') return randomBytes(32);
  if (consistency === 'stale') return undefined;
  throw new ClientError('option-invalid', { option: 'consistency', need: 'linearizable or stale' });
}

export const confirmationPayload = (root: Bytes, { epoch, height }: { epoch: number; height: number }): Bytes =>
  encodePayload({ kind: 'confirmation', epoch: asEpoch(epoch), height: asHeight(height), root: asHash(root) });

export const confirmationsNeeded = (document: EpochDocument): number =>
  isByzantine(document.protocol) ? quorumsOf(document).quorum : 1;

/** True if a member has signed the root in this epoch. */
export function isValidConfirmation(
  { chainId, epoch, members }: EpochDocument,
  root: Bytes,
  by: SignedConfirmation,
): boolean {
  if (by.epoch !== epoch || !members.some(({ publicKey }) => toHex(publicKey) === by.key)) return false;
  const signed = frameSigningBytes(chainId, 'confirmation', confirmationPayload(root, by));
  return native.verify(hexToBytes(by.key), signed, hexToBytes(by.signature));
}

/** [FRESH-3] True if the members of this epoch have confirmed the challenge at `height` or below. */
export function verifyFreshness(document: EpochDocument, challenge: Bytes, height: number, fresh?: Freshness): boolean {
  if (fresh === undefined) return false;

  const { sha256 } = native;
  const root = hexToBytes(fresh.root);
  const leaf = leafHash(sha256, challenge);
  if (!verifyInclusion({ ...fresh, sha256, leaf, root, proof: fresh.siblings.map(hexToBytes) })) return false;

  const byMember = new Map(fresh.confirmations.map((each) => [each.key, each]));
  const valid = [...byMember.values()].filter(
    (each) => each.height <= height && isValidConfirmation(document, root, each),
  );
  return valid.length >= confirmationsNeeded(document);
}
