// A handover names the next epoch's keys in a fixed layout, like the next validator set in a CometBFT header (ADR 43).
//
// The problem. The next epoch follows from a control transaction by many rules (successor.ts). A verifier in another
// language should not have to port them. So the members apply the rules, and sign the result:
//   - The block that ends an epoch has the handover's hash in its header. Every replica computes that hash before it
//     votes, so the block's ordinary certificate covers the next keys. There is no new message and no new record.
//   - A recovery has no such block. Its signed payload holds the hash, so the accepted hash of the recovery covers it.
// An epoch proof carries the handover itself (verify/epoch-chain.ts).
//
// A handover also says how far earlier statements about the application's state remain true.
// That is `revokedFromHeight`:
//   ordinary end  the next epoch's first block, about which no earlier epoch may speak
//   patch        the first block that the application executes anew (APP-28), or from which it skips (APP-47)
//   recovery      the ended epoch's first block. The base may be a prepared block, from another branch than a decided
//                 one.
//
// Example: block 500 ends epoch 2 with a patch from block 480. The handover names epoch 3, the same four keys, a
// quorum of 3, and 480. A saved outcome with statements for block 479 stays valid, and one for block 480 does not.
//
// We rejected two other designs:
//   - The operators could sign the next members. But one member may replace its own key while signatures are collected,
//     and would so void every change (EPO-34).
//   - The old members could sign a handover after the end. But members that leave may stop at once, and each node would
//     have to collect, store and restore those signatures.
//
// The operators of a recovery can sign the next members, because a recovery names exactly one epoch.

import type { Bytes } from '../../crypto/bytes.ts';
import { domainTag, LayoutWriter } from '../base/layout.ts';
import { isByzantine, quorumsOf } from '../base/modes.ts';
import { isSameApp } from '../chain/app.ts';
import type { EpochDocument } from './document.ts';

/** How an epoch ends: the next one's settings, the last block's height, and whether a recovery chose that block. */
export interface Succession {
  readonly next: Pick<EpochDocument, 'rules' | 'protocol' | 'members' | 'app' | 'skips'>;
  readonly height: number;
  readonly isRecovery: boolean;
}

const tag = domainTag('synod-v1:next');
/** The size without the keys. The last of these bytes counts the keys. */
export const HANDOVER_PREFIX_BYTES = 16 + 8 + 8 + 8 + 1 + 1 + 1 + 1;

/** [PRF-4] Returns the first block for which the statements of this and all earlier epochs no longer count. */
export function revokedFromHeight(epoch: EpochDocument, { next, height, isRecovery }: Succession): number {
  const { app, skips = [] } = next;
  const rewritten = app === undefined || isSameApp(epoch.app, app) ? Number.POSITIVE_INFINITY : app.from;
  return Math.min(rewritten, ...skips.map(({ from }) => from), (isRecovery ? epoch.start.height : height) + 1);
}

/** [PRF-2] Returns the handover with which this epoch ends (docs/reference/proofs.md). */
export function encodeHandover(epoch: EpochDocument, succession: Succession): Bytes {
  const { next, isRecovery } = succession;
  const layout = new LayoutWriter(HANDOVER_PREFIX_BYTES + 32 * next.members.length)
    .bytes(tag, 16)
    .u64(epoch.epoch + 1)
    .u64(next.rules)
    .u64(revokedFromHeight(epoch, succession))
    .u8(Number(isRecovery))
    .u8(Number(isByzantine(next.protocol)))
    .u8(quorumsOf(next).quorum)
    .u8(next.members.length);
  for (const { publicKey } of next.members) layout.bytes(publicKey, 32);
  return layout.done();
}
