// What a member takes from one epoch into the next (EPO-12, EPO-22): the state of its core, its connections, and the
// frames that still wait. The waiting bundles go through carry-over-queue.ts. The daemon and the simulator both use
// these functions.
//
// Members may have other numbers in the next epoch. So a connection and a frame follow the key of their peer.

import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { assert } from '../../protocol/base/assert.ts';
import type { ReplicaId } from '../../protocol/base/types.ts';
import { type Extent, lowestContiguousHeight } from '../../protocol/chain/gaps.ts';
import type { RecoveredLog } from '../../protocol/chain/log-records.ts';
import type { Core } from '../../protocol/core.ts';
import type { CoreRecovery } from '../../protocol/engine/start.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { ReceivedFrame } from './inbox.ts';

/** An epoch that has ended, and the epoch that follows it. */
export interface EpochPair {
  readonly ended: EpochDocument;
  readonly next: EpochDocument;
}

/** The part of a core's initial state that does not come from the vote guard. */
export type CoreStart = Pick<CoreRecovery, 'log' | 'inherited'> & { readonly connected: readonly ReplicaId[] };

export interface Predecessor extends EpochPair {
  /** The core that has decided the last block of `ended`. */
  readonly core: Core;
  /** The connected peers, by their numbers in `ended`. */
  readonly peers: readonly ReplicaId[];
}

/**
 * [EPO-12] Returns the state from which the next core starts: that of the previous core, or else `recovered`.
 * @param recovered the log, if a quarantined guard has had to read it
 */
export function nextCoreStart(before: Predecessor, log: Extent, recovered: RecoveredLog | null): CoreStart {
  const chainState = before.core.successor;
  assert(
    chainState !== null && equalBytes(chainState.document.hash, before.next.hash),
    'the core before leaves the state of this epoch',
  );

  const connected = renumberPeers(before);
  if (recovered !== null) return { log: recovered, connected };
  return { log: null, inherited: { chainState, lowest: lowestContiguousHeight(log) }, connected };
}

/** Returns the numbers of the peers in the next epoch. Omits the peers whose keys are no longer members' keys. */
function renumberPeers({ ended, next, peers }: Predecessor): ReplicaId[] {
  const keys = new Set(peers.map((peer) => toHex(ended.members[peer]!.publicKey))); // a peer is a member
  return next.members.filter(({ publicKey }) => keys.has(toHex(publicKey))).map(({ id }) => id);
}

/**
 * [EPO-22] Returns the waiting frames with their senders' numbers in the next epoch. A frame belongs to the member that
 * has its key, and is dropped if there is none. [EPO-23] If that key is new, it must belong to the same member.
 */
export function readdressFrames<Frame>(
  { ended, next }: EpochPair,
  frames: readonly ReceivedFrame<Frame>[],
): ReceivedFrame<Frame>[] {
  const memberByKey = new Map(next.members.map((member) => [toHex(member.publicKey), member]));
  return frames.flatMap(({ from, frame, key, sentIn }) => {
    const sender = ended.members[from]!; // only members have queues
    const member = memberByKey.get(toHex(key ?? sender.publicKey));
    const isSameMember = member !== undefined && (key === undefined || member.name === sender.name);
    return isSameMember ? [{ from: member.id, frame, sentIn }] : [];
  });
}
