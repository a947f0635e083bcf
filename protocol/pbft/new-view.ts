// Entering a view: Castro and Liskov, OSDI 1999, section 4.4. view-change.ts covers leaving the previous view.
//
// A new view must keep every block that any replica may have decided. A new-view holds a quorum of signed view-changes,
// and the latest certificate in them names the view's *base*. Every replica computes the base itself. The new primary
// chooses only which view-changes it sends, and any quorum of them covers all decided blocks (pbft.ts).
//
//   new-view arrives ──▶ active, with a base ──the blocks up to the base are here──▶ accepting proposals
//
// `extendChainToViewBase` walks from the base down to the decided head, and fetches missing blocks from the
// certificate's signers.
// If the base is only prepared, the replica votes for it again in the new view. That vote also covers the blocks below,
// so they need no votes of their own. `catchUpToCommitCertificate` uses the same walk for a commit certificate whose
// blocks are missing.
//
// Invariants:
//   - No proposal of the view is accepted until the chain has reached the base, or the base is dropped.
//   - The base is dropped only if it is decided, or if a later view has decided against it. A conflict with an earlier
//     decision means that more than f replicas are faulty, and the step throws.
//
// Example: the view-changes for view 3 show prepared certificates for height 9 in view 1, and for height 8 in view 2.
// The later view wins, so the base is block 8. The block at height 9 cannot have been decided in view 1, because view 2
// would then have started at or above it.

import { assert } from '../base/assert.ts';
import { undecidedMax } from '../base/bounds.ts';
import type { Certificate } from '../base/certificate.ts';
import type { Hash, Height } from '../base/types.ts';
import { CERTIFIED_RUN_MAX } from '../chain/provable.ts';
import type { NewView, Verified } from '../wire/replica-messages.ts';
import { checkNewViewForConflicts } from './accuse.ts';
import { isAwaitingBatches } from './compact-block.ts';
import { type PbftState, pathFromHead, primaryOf } from './state.ts';
import { acceptBase, decideFetchedBlock, dropBase, enterView } from './voting.ts';

/**
 * Enters the view of a new-view, unless that view has begun here or is over. The caller has checked the signatures, the
 * senders, the number of view-changes and every certificate (verify.ts).
 */
export function onNewView(s: PbftState, signed: Verified<NewView>): void {
  const { message, sender } = signed;
  checkNewViewForConflicts(s, signed);

  const hasBegunOrEnded = message.view < s.view.number || (message.view === s.view.number && s.view.mode === 'active');
  if (hasBegunOrEnded) return;
  if (sender !== primaryOf(s, message.view)) return s.out.refuse(sender, message.kind, 'not-primary');
  enterView(s, signed);
}

/** [PBFT-NV-3] [PBFT-NV-4] Builds the chain from the decided head up to the base, and fetches missing blocks. */
export function extendChainToViewBase(s: PbftState): void {
  if (s.view.base === null) return;
  const { certificate } = s.view.base;

  // Catch-up may have decided the base's height in the meantime.
  if (certificate.height <= s.chainState.height) return dropBase(s);

  // The whole path stays in memory, so a replica that is far behind lets catch-up decide the lower blocks first.
  if (certificate.height - s.chainState.height > undecidedMax(s.parameters)) return;

  const path = pathFromHead(s, certificate);
  if (path.kind === 'missing') fetchFromSigners(s, certificate, path, { inTransit: false });
  else if (path.kind === 'apart') dropBase(s);
  else acceptBase(s, path.blocks);
}

/**
 * [PBFT-CU-4] Fetches the missing blocks of a commit certificate by hash, even from signers that have not decided yet.
 * This replica votes for nothing at or below the certificate. If it is far behind, catch-up fetches ranges instead.
 */
export function catchUpToCommitCertificate(s: PbftState): void {
  const certificate = s.headCertificate;
  if (certificate === null) return;

  const distance = certificate.height - s.chainState.height;
  if (distance <= 0 || distance > Math.min(2 * s.parameters.window, CERTIFIED_RUN_MAX)) return;

  const path = pathFromHead(s, certificate);
  if (path.kind === 'missing') return fetchFromSigners(s, certificate, path, { inTransit: true }); // LINK-21
  assert(path.kind !== 'apart', 'a decided block extends the decided head: more than f replicas are faulty');

  for (const block of path.blocks)
    decideFetchedBlock(s, block, block.header.height === certificate.height ? certificate : null);
}

/** [PBFT-NV-4] Asks the signers of a certificate for the certified block or an ancestor, which they all hold. */
function fetchFromSigners(
  s: PbftState,
  { signatures }: Certificate,
  { height, hash }: { readonly height: Height; readonly hash: Hash },
  { inTransit }: { readonly inTransit: boolean },
): void {
  if (isAwaitingBatches(s, height, hash)) return;

  const holders = signatures.map(({ replica }) => replica).filter((replica) => !s.accused.has(replica));
  s.catchUp.requestBlockByHash(s, height, hash, holders, inTransit);
}
