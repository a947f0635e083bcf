// The store of the compact blocks that a follower cannot rebuild yet (LANE-7). compact-block.ts has the rules for them.
//
// A faulty primary can leave hundreds of such blocks here, each with thousands of names. So no step may read all those
// names (LANE-15). A copy remembers how far its batches were found, and the view counts the names when a copy comes or
// goes.

import type { Height, ReplicaId } from '../base/types.ts';
import type { BatchName, CompactBlock, Verified } from '../wire/replica-messages.ts';
import type { PbftState } from './state.ts';
import type { WaitingBlock, WaitingCopy } from './view.ts';

/** Stores a peer's copy of a compact block. The height must have no copy from that peer yet. */
export function addWaitingCopy(s: PbftState, signed: Verified<CompactBlock>, from: ReplicaId): void {
  const { header, hash } = signed.message;
  const waiting: WaitingBlock = s.view.compactBlocks.get(header.height) ?? {
    hash,
    since: s.now,
    copies: new Map(),
    wantedFrom: new Set(),
    comparedCopies: 0,
    fetching: null,
    wasFetched: false,
  };

  const copy = { signed, foundBatches: 0, triedInReview: null };
  waiting.copies.set(from, copy);
  s.view.compactBlocks.set(header.height, waiting);
  countNamesOf(s, copy, from, 1);
}

/** Ends the wait of a peer's copy. Its entry stays, so that the peer cannot send another copy for this height. */
export function discardWaitingCopy(s: PbftState, { copies }: WaitingBlock, from: ReplicaId): void {
  const copy = copies.get(from);
  if (copy) countNamesOf(s, copy, from, -1);
  copies.set(from, null);
}

/** Forgets all copies of a height, which has its proposal or is decided. */
export function removeWaitingBlock(s: PbftState, height: Height): void {
  for (const [from, copy] of s.view.compactBlocks.get(height)?.copies ?? []) if (copy) countNamesOf(s, copy, from, -1);
  s.view.compactBlocks.delete(height);
}

function countNamesOf({ view }: PbftState, { signed }: WaitingCopy, from: ReplicaId, change: 1 | -1): void {
  const isFromPrimary = from === signed.sender && signed.message.view === view.number;
  const counts = isFromPrimary ? view.namedByPrimary : view.namedByOthers;

  for (const name of signed.message.batches) {
    const count = (counts.get(name) ?? 0) + change;
    if (count > 0) counts.set(name, count);
    else counts.delete(name);
  }
}

/** [LANE-4] True if some waiting copy names the batch. */
export const isNamedByWaitingBlock = ({ view }: PbftState, name: BatchName): boolean =>
  view.namedByPrimary.has(name) || view.namedByOthers.has(name);
