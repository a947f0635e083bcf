// Starts a PBFT replica from its log and from the file of its vote guard. After a crash the
// replica must contradict nothing that it has sent. The two files are written in parallel, so either may be ahead. But
// a pledge is signed only when both are durable, so a pledge that one file lacks was never sent.
//
// The replica restores its decided blocks, its lock, its view, and the chain that it had accepted in that view. It then
// continues according to what it was doing:
//
//   voting as a backup                     pledges its prepares for the same blocks again
//   asking for a view                      pledges the same view-change again, byte for byte
//   leading a view                         asks for the next view, because its last proposals may not be on disk
//   in a view that only the guard knows    repeats the guard's view-change if there is one, or asks for the next view
//   in quarantine    restores only the decided blocks, and pledges nothing
//
// A proposal leaves before its write, and only the right to lead the view is durable. That is why a primary never
// continues its view after a restart (PBFT-PP-6).

import { equalBytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import { next, plus, type ReplicaId } from '../base/types.ts';
import type { RecoveredLog } from '../chain/log-records.ts';
import type { Extension } from '../engine/chain-state.ts';
import { decoded, hardStateIn, inherit, isOfOtherEpoch, known, recoverChainState } from '../engine/recover.ts';
import type { CoreRecovery } from '../engine/start.ts';
import { decodePayload, type WireContext } from '../wire/codec.ts';
import { asVerified } from '../wire/replica-messages.ts';
import { noteCommitCertificate } from './chain.ts';
import { decodeHardState, type PbftHardState } from './hard-state.ts';
import { baseOf } from './new-view.ts';
import { beginQuarantine } from './quarantine.ts';
import { hexOf, isPrimary, type PbftState, peerOf } from './state.ts';
import { activeView, changingView } from './view.ts';
import { startViewChange } from './view-change.ts';

/** Fills a new state from the log and the guard, and pledges again what this replica may have sent before. */
export function recover(
  s: PbftState,
  { log, inherited = null, connected, guard, quarantine = null }: CoreRecovery,
): void {
  const context: WireContext = { sha256: s.sha256, parameters: s.parameters };
  if (connected !== undefined) goOnWith(s, connected);
  if (quarantine !== null) beginQuarantine(s, quarantine);
  rememberOwnSignatures(s, log, guard);
  if (inherited !== null) inherit(s, inherited);
  if (log !== null) recoverChainState(s, log, (certificate) => noteCommitCertificate(s, certificate));
  if (quarantine !== null) return; // REC-1: peers will send the view, and recovered blocks get no vote
  s.prepared = guard.lock;
  if (log !== null)
    for (const { bytes } of log.accepted) {
      if (isOfOtherEpoch(s, bytes)) continue;
      const block = decoded(bytes, context);
      s.known.set(hexOf(block.hash), { block, stored: true });
    }
  const stored = log === null ? null : hardStateIn(log, s.epoch);
  const hard = stored === null ? null : decodeHardState(stored);
  assert(hard !== undefined, 'the hard state is of a version that this program knows');
  recoverView(s, hard, guard, context);
  if (s.view.mode === 'active') recoverChain(s, log, context);
  // A new chain, or one whose first primary has not led yet: view 0 needs no new-view.
  if (s.view.number === 0 && s.view.mode === 'active' && isPrimary(s)) s.out.lead = s.view.number; // PBFT-PP-6
}

/** Marks the peers whose connections have stayed open across an epoch change as connected. */
function goOnWith(s: PbftState, connected: readonly ReplicaId[]): void {
  for (const id of connected) Object.assign(peerOf(s, id), { connected: true, heardAt: s.now, heard: 'handshake' });
  s.heartbeatAt = plus.millis(s.now, s.parameters.heartbeatMs);
}

/** [REC-9] Must run first, because this key's votes in the log are checked against these bounds. */
function rememberOwnSignatures(s: PbftState, log: RecoveredLog | null, guard: CoreRecovery['guard']): void {
  s.ownSignatures.givenUp = Math.max(guard.led ?? -1, guard.abstained ?? -1);
  s.ownSignatures.view = guard.view;
  const accepted = log?.accepted.findLast(({ bytes }) => !isOfOtherEpoch(s, bytes));
  const heights = [log?.checkpoint, log?.decided.at(-1), accepted, guard.lock].map((at) => at?.height ?? 0);
  s.ownSignatures.height = Math.max(s.chainState.height, ...heights, guard.height ?? 0);
}
/**
 * Recovers the highest view in the log or the guard.
 * A pledge that the log lacks was never signed, because signing waits for both writes.
 */
function recoverView(
  s: PbftState,
  hard: PbftHardState | null,
  guard: CoreRecovery['guard'],
  context: WireContext,
): void {
  if (hard !== null) {
    s.view = activeView(s, hard.view, null);
    if (hard.newView !== null) {
      const message = known(decodePayload('new-view', hard.newView.payload, context));
      assert(message.kind === 'new-view', 'a stored new-view has that kind');
      s.view = activeView(s, hard.view, asVerified({ ...hard.newView, message })); // verified before it was stored
    }
    if (hard.mode === 'changing') {
      assert(hard.viewChange !== null, 'a view that is asked for has its view-change');
      const message = known(decodePayload('view-change', hard.viewChange, context));
      assert(message.kind === 'view-change', 'a stored view-change has that kind');
      s.view = changingView(s, hard.view);
      const ledAlready = isPrimary(s) && guard.led !== null && guard.led >= s.view.number;
      if (guard.view <= s.view.number && !ledAlready) s.out.pledge(message); // the same bytes again
    }
  }
  if (guard.view > s.view.number && guard.request) {
    // [GRD-18] Only the guard knows of this view-change. Pledge the same bytes again, not a later view.
    const message = known(decodePayload('view-change', guard.request, context));
    assert(
      message.kind === 'view-change' && message.view === guard.view,
      'the guard holds a view-change for its own view',
    );
    s.view = changingView(s, guard.view);
    s.out.pledge(message);
  } else if (guard.view > s.view.number) {
    // This replica entered or led the view, so a quorum had asked for it.
    startViewChange(s, next.view(guard.view), 'restarted in the middle of a view change');
  } else if (isPrimary(s) && guard.led !== null && guard.led >= s.view.number) {
    // [PBFT-PP-6] The last proposals may not be on disk.
    // This replica cannot lead the view again, even if it never opened it.
    startViewChange(s, next.view(s.view.number), 'this replica led the view and has restarted');
  }
}

/**
 * [PBFT-PP-8] Recovers the blocks accepted in the current view, and pledges their votes again. They must form a chain
 * from the decided head, through the view's base if that is undecided. None may be left out: a vote also covers
 * ancestors, and a forgotten block would let this replica accept another chain in the same view (ADR 1).
 */
function recoverChain(s: PbftState, log: RecoveredLog | null, context: WireContext): void {
  if (s.view.newView !== null) {
    const base = baseOf(s.view.newView.message);
    if (base !== null && base.certificate.height > s.chainState.height) s.view.base = base;
  }
  if (log === null) return;
  const chain: Extension[] = [];
  for (const entry of log.accepted) {
    if (entry.view !== s.view.number || isOfOtherEpoch(s, entry.bytes)) continue;
    const extension = s.chainState.extend(chain, decoded(entry.bytes, context));
    if ('refused' in extension) break;
    chain.push(extension);
  }
  let votedFrom = 0;
  if (s.view.base !== null) {
    const { kind, certificate } = s.view.base;
    const at = chain.findIndex(({ block }) => equalBytes(block.hash, certificate.hash));
    if (at < 0) return; // the base was not reached: nothing above it was accepted
    votedFrom = kind === 'prepared' ? at : at + 1;
    s.view.base = null;
  }
  s.chain = chain;
  for (const { block } of chain.slice(votedFrom)) {
    const { height } = block.header;
    s.view.phases.set(height, { acceptedAt: s.now, preparedAt: null });
    s.out.pledge({ kind: 'prepare', epoch: s.epoch, view: s.view.number, height, hash: block.hash });
  }
}
