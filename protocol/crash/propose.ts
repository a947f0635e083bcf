// Picks the bundles for the next slot, in every crash-fault protocol. `maybePickBundles` returns
// null while a proposer must wait, for example for room in a window, or until a small block is due (engine/pacing.ts).
//
// Several slots are undecided at a time, and their bundles are still in the mempool. So `extendPredictedChain` predicts
// the blocks of those slots, and the mempool picks on top of the prediction. A wrong prediction is harmless, because
// value.ts leaves out every bundle that is invalid when its slot is decided.

import { PROPOSED_INTERVALS } from '../base/bounds.ts';
import { asHeight, type Height } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { blockTransactionsMax } from '../chain/genesis.ts';
import { isSmallBlockDueOrSchedule, updateBlockHold } from '../engine/pacing.ts';
import { exactBlockShareOf } from '../engine/send-queue.ts';
import { controlIn } from '../verify/epoch-chain.ts';
import { payloadBytes, targetBlockBytes } from './flow-control.ts';
import type { CrashState } from './state.ts';
import { buildBlockFromValue } from './value.ts';

/** With this many blocks undecided, a small block waits until it is due (engine/pacing.ts). */
const EAGER_DEPTH = 2;
const WORTHWHILE_BYTES = 48 << 10;

/**
 * Returns the bundles for `slot`, which is above all of `s.chain`. Null if the proposer must wait, or has nothing to
 * propose.
 */
export function maybePickBundles(s: CrashState, slot: Height): readonly SignedBundle[] | null {
  const { window, checkpointInterval } = s.parameters;
  if (!s.mayPropose || s.chain.length >= window) return null;

  // Nothing new is proposed during a leadership transfer (CFT-H-1), or above the block that ends the epoch (EPO-9).
  if (s.transfer !== null) return null;
  if (s.chainState.endsEpoch(s.chain)) return null;

  // Proposals wait at the high water mark (PBFT-PP-7), and while the send window is full (LINK-10).
  if (slot > s.checkpoints.anchorHeight + PROPOSED_INTERVALS * checkpointInterval) return null;
  if (s.chain.length > 0 && s.feed.window.room <= 0) return null;

  const bundles = pickBundles(s);
  if (bundles.length === 0) {
    s.mayPropose = false;
    return null;
  }

  const { window: sent } = s.feed;
  const bareRoundMs = 2 * sent.bytes < sent.bytesMax ? (sent.baseMs ?? 0) : 0; // PACE-4
  const pace = { eagerDepth: EAGER_DEPTH, bareRoundMs, heldUntil: updateBlockHold(s, bundles) };
  if (isSmallBlock(s, bundles) && !isSmallBlockDueOrSchedule(s, pace)) return null;

  s.pacing.proposedAt = s.now;
  return bundles;
}

/** [PACE-3] True if the bundles fill less than half of a block, by its bytes and by each of its other limits. */
function isSmallBlock(s: CrashState, bundles: readonly SignedBundle[]): boolean {
  const hasFewBytes = payloadBytes(bundles) < Math.min(WORTHWHILE_BYTES, targetBlockBytes(s) / 2);
  return hasFewBytes && bundles.reduce((sum, bundle) => sum + exactBlockShareOf(s, bundle), 0) < 1 / 2;
}

/** [LINK-10] Returns the bundles for a block on top of `s.chain`, as many as suit the uplink. */
export function pickBundles(s: CrashState): SignedBundle[] {
  const picked = s.mempool.pick(s.chain, s.chainState, { ...s.parameters, blockBytesMax: targetBlockBytes(s) });
  return postponeChanges(s, filterAuthorised(s, picked));
}

/**
 * [CFT-V-5] Leaves the changes out of the first block after a single-operator change, if other bundles wait. A change
 * pushes all other bundles out of its block (EPO-8), so one operator's changes in a row would starve the users.
 */
function postponeChanges({ chainState, chain }: CrashState, bundles: SignedBundle[]): SignedBundle[] {
  const { ownChanges, start } = chainState.document;
  if (ownChanges === undefined || chainState.height + chain.length > start.height) return bundles;

  const ordinary = bundles.filter((bundle) => controlIn([bundle]) === null);
  return ordinary.length > 0 ? ordinary : bundles;
}

/**
 * [BLK-12] Returns the bundles that have authority, as far as they fit into a block. A chosen value cannot be refused,
 * so this is the last check: a forged change in a value would stop every replica permanently (EPO-37).
 */
function filterAuthorised({ chainState, chain, parameters }: CrashState, bundles: readonly SignedBundle[]) {
  const height = asHeight(chainState.height + chain.length + 1);
  const transactionsMax = blockTransactionsMax(parameters);
  const authorised: SignedBundle[] = [];
  let bytes = 0;
  let transactions = 0;

  for (const bundle of bundles) {
    if (!chainState.isAuthorised(bundle, height)) continue;
    bytes += bundle.payload.length;
    transactions += bundle.transactions.length;
    const hasRoom =
      authorised.length < parameters.blockBundlesMax &&
      bytes <= parameters.blockBytesMax &&
      transactions <= transactionsMax;
    if (!hasRoom) break;
    authorised.push(bundle);
  }
  return authorised;
}

/**
 * Extends `s.chain` with the blocks that the proposed values would become.
 * [EPO-9] Stops at a block that ends the epoch.
 */
export function extendPredictedChain(s: CrashState, valueAt: (slot: Height) => Block | undefined): void {
  while (!s.chainState.endsEpoch(s.chain)) {
    const value = valueAt(asHeight(s.chainState.height + s.chain.length + 1));
    if (value === undefined) return;
    s.chain.push(buildBlockFromValue(s.chainState, s.chain, value));
    s.chainValueHashes.push(value.hash);
  }
}
