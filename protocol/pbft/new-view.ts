// Entering a view: Castro and Liskov, OSDI 1999, section 4.4. view-change.ts covers leaving the previous view.
//
// A new view must keep every block that any replica may have decided. A new-view holds a quorum of signed view-changes,
// and the latest certificate in them names the view's *base*. Every replica computes the base itself. The new primary
// chooses only which view-changes it sends, and any quorum of them covers all decided blocks (pbft.ts).
//
//   new-view arrives ──▶ active, with a base ──the blocks up to the base are here──▶ accepting proposals
//
// `reachBase` walks from the base down to the decided head, and fetches missing blocks from the certificate's signers.
// If the base is only prepared, the replica votes for it again in the new view. That vote also covers the blocks below,
// so they need no votes of their own. `reachDecided` uses the same walk for a commit certificate whose blocks are
// missing.
//
// Invariants:
//   - No proposal of the view is accepted until the chain has reached the base, or the base is dropped.
//   - The base is dropped only if it is decided, or if a later view has decided against it. A conflict with an earlier
//     decision means that more than f replicas are faulty, and the step throws.
//
// Example: the view-changes for view 3 show prepared certificates for height 9 in view 1, and for height 8 in view 2.
// The later view wins, so the base is block 8. The block at height 9 cannot have been decided in view 1, because view 2
// would then have started at or above it.

import { equalBytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import { type Certificate, isLater } from '../base/certificate.ts';
import { asHeight, type Hex } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import { SEGMENT_MAX } from '../chain/provable.ts';
import type { NewView, Verified } from '../wire/replica-messages.ts';
import { compareNewView } from './accuse.ts';
import { accept, append, decideFetched, noteCommitCertificate } from './chain.ts';
import { awaitsBodies } from './compact-block.ts';
import { persistHardState } from './hard-state.ts';
import { noticeOwnViewChange, noticeOwnVote } from './own-signatures.ts';
import { hexOf, type PbftState, primaryOf } from './state.ts';
import { type ActiveView, activeView, type ViewBase } from './view.ts';
import { replaceView } from './view-change.ts';

/**
 * [PBFT-NV-2] Returns the latest certificate by view, then height. In a tie, a commit certificate wins.
 * Null means the genesis block.
 */
export function baseOf(newView: NewView): ViewBase | null {
  let base: ViewBase | null = null;
  for (const { message } of newView.viewChanges) {
    const { commit, prepared } = message;
    if (commit !== null && (base === null || !isLater(base.certificate, commit)))
      base = { kind: 'decided', certificate: commit };
    if (prepared !== null && (base === null || isLater(prepared, base.certificate)))
      base = { kind: 'prepared', certificate: prepared };
  }
  return base;
}

/**
 * Enters the view of a new-view, unless that view has begun here or is over. The caller has checked the signatures, the
 * senders, the number of view-changes and every certificate (verify.ts).
 */
export function onNewView(s: PbftState, signed: Verified<NewView>): void {
  const { message, sender } = signed;
  compareNewView(s, signed);
  if (message.view < s.view.number || (message.view === s.view.number && s.view.mode === 'active')) return;
  if (sender !== primaryOf(s, message.view)) return s.out.refuse(sender, message.kind, 'not-primary');
  enterView(s, signed);
}

/** Makes the view active, computes its base, and stores the new-view. This replica may skip views to get there. */
export function enterView(s: PbftState, signed: Verified<NewView>): void {
  const { view } = signed.message;
  assert(view >= s.view.number, 'views never go back');
  for (const { sender, message } of signed.message.viewChanges) {
    if (sender === s.self) noticeOwnViewChange(s, message.view);
    if (message.prepared !== null) noticeOwnVote(s, message.prepared);
  }
  const entered = activeView(s, view, signed);
  // The guard's mark may be durable before this replica's own new-view comes back.
  entered.leading = s.view.leading && view === s.view.number;
  replaceView(s, entered);
  s.primaryHeardAt = s.now;
  for (const { message } of signed.message.viewChanges)
    if (message.commit !== null) noteCommitCertificate(s, message.commit);
  const base = baseOf(signed.message);
  entered.base = base !== null && base.certificate.height > s.chainState.height ? base : null;
  forgetUnreachable(s);
  for (const height of s.rebuilt.keys()) if (height > (base?.certificate.height ?? 0)) s.rebuilt.delete(height);
  persistHardState(s);
  s.out.events.push({ type: 'view-entered', view, primary: primaryOf(s, view) });
  // Send a status now, so that peers that are behind learn of the view.
  s.heartbeatAt = s.now;
}

/**
 * [PBFT-NV-3] [PBFT-NV-4] Builds the chain from the decided head up to the base, fetching what is missing,
 * and votes for a prepared base.
 */
export function reachBase(s: PbftState): void {
  if (s.view.base === null) return;
  const { kind, certificate } = s.view.base;
  if (certificate.height <= s.chainState.height) {
    s.view.base = null; // decided in the meantime, by catch-up
    return;
  }
  const path = pathTo(s, s.view, certificate);
  if (path === undefined) return;
  for (const [index, block] of path.entries()) {
    const extension = s.chainState.extend(s.chain, block);
    assert(!('refused' in extension), () => `a block that a quorum prepared is valid: ${JSON.stringify(extension)}`);
    const isBase = index === path.length - 1;
    if (isBase && kind === 'prepared') accept(s, extension, { broadcast: true });
    else append(s, extension);
  }
  s.view.base = null;
}

/** [REC-5] Pledges prepares for the blocks that this view accepted during the quarantine, from the base on. */
export function pledgeAccepted(s: PbftState): void {
  const base = s.view.newView === null ? null : baseOf(s.view.newView.message);
  const first = base === null ? 1 : base.certificate.height + (base.kind === 'prepared' ? 0 : 1);
  for (const { block } of s.chain) {
    const { height } = block.header;
    if (height < first || height <= (s.headCertificate?.height ?? 0)) continue; // PBFT-CU-4
    s.out.pledge({ kind: 'prepare', epoch: s.epoch, view: s.view.number, height, hash: block.hash });
  }
}

/**
 * Returns the blocks from the decided head to the certified one.
 * Undefined while one is being fetched, or if the base is dropped.
 */
function pathTo(s: PbftState, view: ActiveView, certificate: Certificate): Block[] | undefined {
  const path = walkBack(s, certificate);
  if (path !== 'apart') return path;
  // A faulty primary can send one replica valid view-changes that show less than those it sends to others. A later view
  // may then decide against this base.
  // But a base cannot contradict a decision of its own view or an earlier one (pbft.ts).
  const head = s.headCertificate;
  const wasDecidedBefore = head !== null && head.height >= s.chainState.height && head.view <= certificate.view;
  assert(!wasDecidedBefore, 'a prepared block extends what was decided before it: more than f replicas are faulty');
  view.base = null;
  return undefined;
}

/**
 * Walks from the certified block down to the decided head.
 * Returns undefined if a block is missing, 'apart' if the path misses the head.
 */
function walkBack(s: PbftState, certificate: Certificate, inTransit = false): Block[] | 'apart' | undefined {
  const holders = certificate.signatures.map((by) => by.replica).filter((id) => !s.accused.has(id));
  const path: Block[] = [];
  let wanted = certificate.hash;
  for (let at: number = certificate.height; at > s.chainState.height; at--) {
    const known = s.known.get(hexOf(wanted));
    if (known === undefined) {
      // [PBFT-NV-4] A block's signers hold the block and its ancestors.
      if (!awaitsBodies(s, asHeight(at), wanted)) s.catchUp.want(s, asHeight(at), wanted, holders, inTransit);
      return undefined;
    }
    path.unshift(known.block);
    wanted = known.block.header.parent;
  }
  return equalBytes(wanted, s.chainState.head.hash) ? path : 'apart';
}

/**
 * [PBFT-CU-4] Fetches the missing blocks of a commit certificate by hash, even from signers that have not decided yet.
 * This replica votes for nothing at or below the certificate. If it is far behind, catch-up fetches ranges instead.
 */
export function reachDecided(s: PbftState): void {
  const certificate = s.headCertificate;
  const distance = certificate === null ? 0 : certificate.height - s.chainState.height;
  if (certificate === null || distance <= 0 || distance > Math.min(2 * s.parameters.window, SEGMENT_MAX)) return;
  const path = walkBack(s, certificate, true); // LINK-21
  if (path === undefined) return;
  assert(path !== 'apart', 'a decided block extends the decided head: more than f replicas are faulty');
  for (const block of path) decideFetched(s, block, block.header.height === certificate.height ? certificate : null);
}

/** Forgets blocks to which no certificate leads. They would pile up while views fail. */
function forgetUnreachable(s: PbftState): void {
  const keep = new Set<Hex>();
  for (const certificate of [s.prepared, s.view.base?.certificate ?? null]) {
    let wanted = certificate?.hash;
    while (wanted !== undefined) {
      keep.add(hexOf(wanted));
      wanted = s.known.get(hexOf(wanted))?.block.header.parent;
    }
  }
  for (const key of s.known.keys()) if (!keep.has(key)) s.known.delete(key);
}
