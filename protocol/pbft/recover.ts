// Starts a PBFT replica from its log and from the file of its vote guard. After a crash the
// replica must contradict nothing that it has sent. The two files are written in parallel, so either may be ahead. But
// a pledge is signed only when both are durable, so a pledge that one file lacks was never sent.
//
// The replica restores its decided blocks, its lock, its view, and the chain that it had accepted in that view. It then
// continues according to what it was doing:
//
//   voting as a follower                     pledges its prepares for the same blocks again
//   asking for a view                      pledges the same view-change again, byte for byte
//   leading a view                         asks for the next view, because its last proposals may not be on disk
//   in a view that only the guard knows    repeats the guard's view-change if there is one, or asks for the next view
//   in quarantine                          restores only the decided blocks, and pledges nothing
//
// A proposal leaves before its write, and only the right to lead the view is durable. That is why a primary never
// continues its view after a restart (PBFT-PP-6).

import type { Bytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import { plus, type ReplicaId, type View } from '../base/types.ts';
import type { RecoveredLog } from '../chain/log-records.ts';
import {
  assertDecoded,
  decodeOwnBlock,
  hardStateOfEpoch,
  inheritChainState,
  isOfOtherEpoch,
  recoverChainState,
} from '../engine/recover.ts';
import type { CoreRecovery } from '../engine/start.ts';
import type { EngineState } from '../engine/state.ts';
import { decodePayload } from '../wire/codec.ts';
import { asVerified, type NewView, type Verified, type ViewChange } from '../wire/replica-messages.ts';
import { decodeHardState, type PbftHardState } from './hard-state.ts';
import { isPrimary, type OwnSignatures, type PbftState, peerOf, primaryOf } from './state.ts';
import * as voting from './voting.ts';

type GuardMarks = CoreRecovery['guard'];

/** Fills a new state from the log and the guard, and pledges again what this replica may have sent before. */
export function recoverReplicaState(
  s: PbftState & EngineState,
  { log, inherited = null, connected, guard, quarantine = null }: CoreRecovery,
): void {
  if (connected !== undefined) markPeersConnected(s, connected);
  if (quarantine !== null) voting.beginQuarantine(s, quarantine);

  // This key's votes in the log are checked against these bounds (REC-9).
  voting.restoreOwnSignatures(s, ownSignatureBoundsIn(s, log, guard));
  if (inherited !== null) inheritChainState(s, inherited);
  if (log !== null) recoverChainState(s, log, (certificate) => voting.recordCommitCertificate(s, certificate));

  // In quarantine the peers send the view, and recovered blocks get no vote (REC-1).
  if (quarantine !== null) return;

  const accepted = (log?.accepted ?? [])
    .filter(({ bytes }) => !isOfOtherEpoch(s, bytes))
    .map(({ view, bytes }) => ({ view, block: decodeOwnBlock(bytes, s) }));
  voting.restoreLock(s, guard.lock);
  for (const { block } of accepted) voting.rememberBlock(s, block, { stored: true });

  const stored = log === null ? null : hardStateOfEpoch(log, s.epoch);
  const hard = stored === null ? null : decodeHardState(stored);
  assert(hard !== undefined, 'the hard state is of a version that this program knows');
  if (hard !== null) recoverLoggedView(s, hard, guard);
  recoverGuardedView(s, guard);
  if (s.view.mode !== 'active') return;

  const blocks = accepted.filter(({ view }) => view === s.view.number).map(({ block }) => block);
  voting.restoreChain(s, blocks);

  // The first primary of an epoch has not led yet, and view 0 needs no new-view (PBFT-PP-6).
  if (s.view.number === 0 && isPrimary(s)) voting.requestLead(s);
}

/** Marks the peers whose connections have stayed open across an epoch change as connected. */
function markPeersConnected(s: PbftState, connected: readonly ReplicaId[]): void {
  for (const id of connected) Object.assign(peerOf(s, id), { connected: true, heardAt: s.now, heard: 'handshake' });
  s.heartbeatAt = plus.millis(s.now, s.parameters.heartbeatMs);
}

/** [REC-9] Returns upper bounds on what this key has signed, by the log and the guard. */
function ownSignatureBoundsIn(s: PbftState, log: RecoveredLog | null, guard: GuardMarks): OwnSignatures {
  const accepted = log?.accepted.findLast(({ bytes }) => !isOfOtherEpoch(s, bytes));
  const heights = [log?.checkpoint, log?.decided.at(-1), accepted, guard.lock].map((at) => at?.height ?? 0);
  return {
    givenUp: Math.max(guard.led ?? -1, guard.abstained ?? -1),
    view: guard.view,
    height: Math.max(s.chainState.height, ...heights, guard.height ?? 0),
  };
}

/**
 * Returns to the view in the log.
 * A pledge that the log lacks was never signed, because signing waits for both writes.
 */
function recoverLoggedView(s: PbftState, hard: PbftHardState, guard: GuardMarks): void {
  const { view, mode, newView, viewChange } = hard;
  if (mode === 'active') return voting.restoreActiveView(s, view, newView && decodeStoredNewView(s, newView));

  assert(viewChange !== null, 'a view that is asked for has its view-change');
  const isOutdated = guard.view > view || hasLedView(s, guard, view);
  voting.restoreRequestedView(s, view, isOutdated ? null : decodeStoredViewChange(s, viewChange));
}

/** Moves on if the guard knows a later view than the log, or if this replica has led the log's view. */
function recoverGuardedView(s: PbftState, guard: GuardMarks): void {
  const { number } = s.view;

  if (guard.view > number && guard.request) {
    // Only the guard knows of this view-change. Pledge the same bytes again, and not a later view (GRD-18).
    voting.restoreRequestedView(s, guard.view, decodeStoredViewChange(s, guard.request));
  } else if (guard.view > number) {
    // This replica entered or led the view, so a quorum had asked for it.
    voting.abandonRestoredView(s, 'restarted in the middle of a view change');
  } else if (hasLedView(s, guard, number)) {
    // The last proposals may not be on disk. So this replica cannot lead the view again, even if it never opened the
    // view (PBFT-PP-6).
    voting.abandonRestoredView(s, 'this replica led the view and has restarted');
  }
}

const hasLedView = (s: PbftState, { led }: GuardMarks, view: View): boolean =>
  primaryOf(s, view) === s.self && led !== null && led >= view;

function decodeStoredViewChange(s: PbftState, payload: Bytes): ViewChange {
  const message = assertDecoded(decodePayload('view-change', payload, s));
  assert(message.kind === 'view-change', 'a stored view-change has that kind');
  return message;
}

/** Decodes the new-view of the hard state, which was verified before it was stored. */
function decodeStoredNewView(s: PbftState, stored: NonNullable<PbftHardState['newView']>): Verified<NewView> {
  const message = assertDecoded(decodePayload('new-view', stored.payload, s));
  assert(message.kind === 'new-view', 'a stored new-view has that kind');
  return asVerified({ ...stored, message });
}
