// A member's part in a linearizable read under PBFT. The read makes no block, and the member sends no message here.
// client/ledger/freshness.ts explains why the member answers with a height that covers its commits.
//
//   a read arrives ──▶ waits, with its height ──that height is decided here──▶ answered
//
// Invariants:
//   - The lock covers the member's commits for decided blocks, also after a restart. If the member has sent a commit
//     for a block that is decided, each later lock is at that block or above it (pbft.ts, steps 2 and 3).
//   - A member in quarantine has forgotten its commits, and answers nothing.
//   - A member never answers at the block that ends its epoch. That is why it waits: otherwise slow members of an ended
//     epoch could answer as a quorum, and hide all writes of the next epoch.

import { READ_TIMEOUTS_MAX, READS_PENDING_MAX } from '../base/bounds.ts';
import { asHeight, type Height } from '../base/types.ts';
import type { PbftState } from './state.ts';
import { baseHeightOf } from './view.ts';

/**
 * Returns a height that covers every decided block for which this replica has sent a commit.
 * A view change may drop the lock's block, and a quiet chain would then never reach that height. But the base of a view
 * covers all that earlier views have decided, so the base limits a lock from an earlier view.
 */
function safeReadHeight({ prepared, view, chainState }: PbftState): Height {
  let height = prepared?.height ?? 0;
  const isLockOfEarlierView = prepared !== null && view.newView !== null && view.number > prepared.view;
  if (isLockOfEarlierView) height = Math.min(height, baseHeightOf(view));
  return asHeight(Math.max(height, chainState.height));
}

/** [FRESH-1] Queues a read, or refuses it at once. */
export function onRead(s: PbftState, id: number): void {
  if (s.quarantine !== null) s.out.reads.push({ id, refused: 'read-unconfirmed' });
  else if (s.reads.length >= READS_PENDING_MAX) s.out.reads.push({ id, refused: 'reads-full' });
  else s.reads.push({ id, since: s.now, height: safeReadHeight(s) });
}

/** [FRESH-1] Answers the reads whose height is decided, and refuses late ones. Must not run after the epoch's end. */
export function answerReads(s: PbftState): void {
  if (s.reads.length === 0) return;

  const covered = safeReadHeight(s);
  const tooLate = s.now - READ_TIMEOUTS_MAX * s.parameters.viewTimeoutMs;
  for (const read of s.reads.splice(0)) {
    const { id, since } = read;
    if (covered < read.height) read.height = covered;

    if (read.height <= s.chainState.height) s.out.reads.push({ id, height: read.height });
    else if (since <= tooLate) s.out.reads.push({ id, refused: 'read-unconfirmed' });
    else s.reads.push(read);
  }
}
