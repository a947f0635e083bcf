// The primary's part: which bundles go into the next block, and when the block leaves (PBFT-PP-2, LANE-6, PACE-3). A
// bundle is a client's signed list of transactions. `proposeBlocks` runs near the end of each step.
//
// A primary proposes only after its vote guard has recorded that it leads the view. After a restart it never leads that
// view again. So a proposal can leave at once, without waiting for a write, and still never has a rival.
//
// The lanes (lanes.ts) take turns in being first. The first lane may fill half of the block, and all lanes get equal
// shares of the rest. A lane offers its settled batches, and unsettled ones within its credit. Each bundle is tried
// against the chain state, so the block is always valid. The proposal travels as a compact block, which only names the
// bundles (compact-block.ts).
//
// A signed change that has waited for a view timeout does not depend on the lanes. The primary takes it from its own
// mempool, and sends it in a whole block, before any other block (LANE-14). So the operators can remove a member,
// whatever that member has done to the lanes.

import { PROPOSED_INTERVALS } from '../base/bounds.ts';
import { asReplicaId, type Hex, hexOf, plus, type ReplicaId } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { blockTransactionsMax } from '../chain/genesis.ts';
import type { BlockProblem } from '../engine/chain-state.ts';
import { BLOCK_OPENINGS_MAX, sessionKey } from '../engine/client-sessions.ts';
import { isSmallBlockDueOrSchedule, updateBlockHold } from '../engine/pacing.ts';
import { wasUplinkFull } from '../engine/paths.ts';
import { exactBlockShareOf } from '../engine/send-queue.ts';
import { blockClock } from '../engine/wall-clock.ts';
import type { CompactBlock } from '../wire/replica-messages.ts';
import { isAnyUplinkSaturated, nextPacedSendAt } from './broadcast.ts';
import { proposeBlock } from './chain.ts';
import {
  batchesOf,
  isBatchSettled,
  isOlderThanTimeouts,
  laneCreditBytes,
  laneOf,
  markBatchProposed,
  STUCK_TIMEOUTS,
  totalBlockShareOf,
} from './lanes.ts';
import type { HeldBatch } from './lanes-state.ts';
import { acceptedTip, type PbftState } from './state.ts';
import { sendProposal } from './voting.ts';
import { bareRoundMsOf, NEAR } from './voting-effects.ts';

/** [PACE-6] The bytes of a compact block and a commit on the uplink. */
const BLOCK_BYTES = 830;
/**
 * [LANE-13] So many invalid bundles of each lane are tried again for every block. A member can fill its lane with
 * thousands of them, and no peer pays for the work of a proposal.
 */
const RETRIES_MAX = 32;
/**
 * [LANE-6] This share of a block is reserved for the lane that is first. Neither other lanes nor early bundles that
 * follow their predecessors out of turn may take it. So each lane gets half a block in every n blocks, which is the
 * rate at which its batches become due (LANE-8).
 */
const FIRST_LANE_SHARE = 1 / 2;

/** The bundles of the next block. */
interface BundleSelection {
  /** Each bundle with its batch. */
  readonly bundles: Map<SignedBundle, HeldBatch>;
  /** The share of a block that they fill, by the limit that they come nearest to. */
  share: number;
}

/** [PBFT-PP-2] [PBFT-PP-6] [PBFT-PP-7] Proposes what the lanes hold, as far as the window allows. */
export function proposeBlocks(s: PbftState): void {
  const { view } = s;
  if (!view.leading || view.mode !== 'active' || view.base !== null) return;

  const { window, checkpointInterval } = s.parameters;
  while (s.mayPropose && s.chain.length < window && !s.chainState.endsEpoch(s.chain)) {
    const height = plus.height(acceptedTip(s).height, 1);
    const highWaterMark = s.checkpoints.anchorHeight + PROPOSED_INTERVALS * checkpointInterval;
    if (height > highWaterMark || tryProposeOverdueChange(s)) return;

    const { bundles, share } = selectBundlesForBlock(s);
    const [firstBatch] = bundles.values();
    s.mayPropose = firstBatch !== undefined;
    if (firstBatch === undefined) return;

    const heldUntil = updateBlockHold(s, bundles.keys());
    s.mayPropose = share >= 1 / 2 || isSmallProposalDueOrSchedule(s, heldUntil);
    if (!s.mayPropose) return;

    const block = proposeBlock(s, [...bundles.keys()], blockClock(s));
    if (block === null) return;

    // The lanes take turns in being first (LANE-6).
    s.lanes.firstLane = firstBatch.owner + 1;
    s.pacing.proposedAt = s.now;
    view.pacedAt = nextPacedSendAt(s, view.pacedAt, BLOCK_BYTES, wasUplinkFull(s, 1) ? 1 / 8 : 1 / 4);

    view.sentProposals.set(height, buildCompactBlock(s, block, bundles));
    trySendProposal(s, block, 'all');
  }
}

/**
 * [LANE-14] Proposes the oldest valid change that has waited in the mempool for T, and returns true if there is one.
 * Anybody can submit copies of a change, so the search runs only once in a heartbeat.
 */
function tryProposeOverdueChange(s: PbftState): boolean {
  const { view } = s;
  if (s.now < view.changeSearchAt) return false;
  view.changeSearchAt = s.now + s.parameters.heartbeatMs;

  for (const { bundle, arrivedAt } of s.mempool.controlEntries()) {
    if (!isOlderThanTimeouts(s, arrivedAt, 1)) break;
    const isValid = s.chainState.draft(s.chain)(bundle) === null;
    const block = isValid ? proposeBlock(s, [bundle], blockClock(s)) : null;
    if (block === null) continue;

    view.sentProposals.set(block.header.height, 'whole');
    return trySendProposal(s, block, 'all');
  }

  return false;
}

/** Returns the content of a block's compact block. [EPO-8] A control transaction may have pushed chosen bundles out. */
function buildCompactBlock(
  s: PbftState,
  block: Block,
  chosen: BundleSelection['bundles'],
): Pick<CompactBlock, 'batches' | 'picks'> {
  // A pick is an index into the bundles of all named batches, in the order in which the block first uses the batches.
  const offsets = new Map<HeldBatch, number>();
  let bundleCount = 0;
  const picks = block.bundles.map((bundle) => {
    const batch = chosen.get(bundle)!; // the block has only chosen bundles
    const offset = offsets.get(batch) ?? bundleCount;
    offsets.set(batch, offset);
    bundleCount = Math.max(bundleCount, offset + batch.bundles.length);

    markBatchProposed(s, batch);
    return offset + batch.openBundles.get(hexOf(bundle.digest))!; // only open bundles are chosen
  });

  return { batches: [...offsets.keys()].map(({ name }) => name), picks };
}

/**
 * [PACE-3] [PACE-6] True if a small block may leave now. Near members save votes by waiting, and far ones would lose a
 * round.
 */
function isSmallProposalDueOrSchedule(s: PbftState, heldUntil: number): boolean {
  return isSmallBlockDueOrSchedule(s, {
    heldUntil,
    eagerDepth: s.view.nearRounds >= NEAR.rounds ? 1 : 2,
    bareRoundMs: bareRoundMsOf(s),
    notBefore: s.chain.length > 0 || isAnyUplinkSaturated(s) ? Math.ceil(s.view.pacedAt) : 0,
  });
}

/** [LANE-6] Returns the batches of a lane that may be proposed: the settled ones, and then those within the credit. */
function proposableBatchesOf(s: PbftState, owner: ReplicaId): HeldBatch[] {
  const batches = batchesOf(s, owner).filter(
    ({ stuckAt }) => !isOlderThanTimeouts(s, stuckAt, STUCK_TIMEOUTS.proposed),
  );
  const ready = batches.filter((batch) => isBatchSettled(s, batch));

  // The batches that are already ordered on credit stay ready. The others share the rest of the credit, in their order.
  const isCreditSuspended = s.now < laneOf(s, owner).creditAt;
  const unsettled = isCreditSuspended ? [] : batches.filter((batch) => !isBatchSettled(s, batch));
  let credit = unsettled.reduce(
    (rest, { isOnCredit, bytes }) => (isOnCredit ? rest - bytes : rest),
    laneCreditBytes(s),
  );
  for (const batch of unsettled) {
    if (!batch.isOnCredit && batch.openBundles.size > 0) credit -= batch.bytes;
    if (batch.isOnCredit || credit >= 0) ready.push(batch);
  }

  return ready;
}

/** True if the bundle is in no undecided block, and its copy in this batch does not wait for the next heartbeat. */
const isProposableBundle = ({ view }: PbftState, { name }: HeldBatch, digest: Hex): boolean =>
  !view.proposedBundles.has(digest) && !view.refused.has(digest) && !view.refusedByBatch.get(name)?.has(digest);

function hasProposableBundle(s: PbftState, batch: HeldBatch): boolean {
  for (const digest of batch.openBundles.keys()) if (isProposableBundle(s, batch, digest)) return true;
  return false;
}

/** [LANE-13] Ends the wait of the refused bundle with this key. Returns it, if its batch is ready. */
function releaseRefusedBundle(
  s: PbftState,
  key: string,
  ready: readonly HeldBatch[][],
): [HeldBatch, SignedBundle] | undefined {
  const waiting = s.view.refusedEarly.get(key);
  if (waiting === undefined) return undefined;
  s.view.refusedEarly.delete(key);
  s.view.refusedByBatch.get(waiting.name)?.delete(waiting.digest);

  const batch = s.lanes.held.get(waiting.name);
  const index = batch?.openBundles.get(waiting.digest);
  if (batch === undefined || index === undefined || !ready[batch.owner]?.includes(batch)) return undefined;
  return [batch, batch.bundles[index]!]; // an index of the batch
}

/** [LANE-6] Fills a block from the lanes. The lane with the smallest share so far gives the next batch. */
function selectBundlesForBlock(s: PbftState): BundleSelection {
  const { parameters, members } = s;
  const choice: BundleSelection = { bundles: new Map(), share: 0 };
  const tryAddToDraft = s.chainState.draft(s.chain);
  let used = { bytes: 0, transactions: 0, openings: 0 };
  /** Bundles that came before their predecessors. A client may spread its session over the members. */
  const earlyBundles = new Map<string, Parameters<typeof offerBundle>>();
  const readyByOwner = members.map(({ id }) => proposableBatchesOf(s, id));
  const chosenDigests = new Set<Hex>();
  const invalidCounts = new Map<ReplicaId, number>();
  let outOfTurnShare = 0;
  /** The successors that would take the first lane's share. They get the room that the lanes leave. */
  const postponedSuccessors: Parameters<typeof offerBundle>[] = [];

  /** Records when to try an invalid bundle again: after its predecessor, or after the next heartbeat. */
  function deferInvalidBundle(batch: HeldBatch, bundle: SignedBundle, problem: BlockProblem | 'disk-low'): void {
    const count = (invalidCounts.get(batch.owner) ?? 0) + 1;
    invalidCounts.set(batch.owner, count);

    // The check of a control transaction is expensive, so even the first one waits.
    const digest = hexOf(bundle.digest);
    if (problem === 'block-control') s.view.refused.add(digest);

    // Only the copy in this batch waits: the bundle may be valid in a later batch, and the followers then time it.
    // A chosen bundle never waits, because this block may not leave yet.
    const { refusedByBatch } = s.view;
    const mustWait = count > RETRIES_MAX && !chosenDigests.has(digest);
    if (mustWait) refusedByBatch.set(batch.name, (refusedByBatch.get(batch.name) ?? new Set<Hex>()).add(digest));
    if (problem !== 'block-bundle-out-of-sequence') return;

    const key = `${sessionKey(bundle)}:${bundle.sequence}`;
    earlyBundles.set(key, [batch, bundle]);
    if (mustWait) s.view.refusedEarly.set(key, { name: batch.name, digest });
  }

  /** Returns the next bundle of the session, if it was tried too early, and ends its wait. */
  function releaseNextInSession(bundle: SignedBundle): Parameters<typeof offerBundle> | undefined {
    if (earlyBundles.size + s.view.refusedEarly.size === 0) return undefined;
    const key = `${sessionKey(bundle)}:${bundle.sequence + 1}`;
    const released = releaseRefusedBundle(s, key, readyByOwner);
    return earlyBundles.get(key) ?? released;
  }

  /** Adds the bundle if it is valid. Returns false if the block has no room for it. */
  function offerBundle(batch: HeldBatch, bundle: SignedBundle): boolean {
    const bytes = used.bytes + bundle.payload.length;
    const transactions = used.transactions + bundle.transactions.length;
    const openings = used.openings + Number(bundle.sequence === 1);
    const share = Math.max(
      bytes / parameters.blockBytesMax,
      transactions / blockTransactionsMax(parameters),
      openings / BLOCK_OPENINGS_MAX,
      (choice.bundles.size + 1) / parameters.blockBundlesMax,
    );
    if (share > 1 && choice.bundles.size > 0) {
      choice.share = 1;
      return false;
    }

    const problem = s.mempool.isPaused(bundle) ? 'disk-low' : tryAddToDraft(bundle);
    if (problem !== null) {
      deferInvalidBundle(batch, bundle, problem);
      return true;
    }

    choice.bundles.set(bundle, batch);
    chosenDigests.add(hexOf(bundle.digest));
    choice.share = Math.max(choice.share, share);
    used = { bytes, transactions, openings };

    const successor = releaseNextInSession(bundle);
    if (successor === undefined) return true;

    outOfTurnShare += exactBlockShareOf(s, successor[1]);
    if (outOfTurnShare <= 1 - FIRST_LANE_SHARE) return offerBundle(...successor);
    postponedSuccessors.push(successor);
    return true;
  }

  const owners = members.map(({ id }) => asReplicaId((id + s.lanes.firstLane) % members.length));
  const lanes = owners
    .map((owner) => ({ ready: readyByOwner[owner]!.filter((batch) => hasProposableBundle(s, batch)), blocks: 0 }))
    .filter(({ ready }) => ready.length > 0);

  while (lanes.length > 0) {
    const lane = lanes.reduce((a, b) => (b.blocks < a.blocks ? b : a));
    const batch = lane.ready.shift()!; // an empty lane is removed
    const countBefore = choice.bundles.size;
    const open = [...batch.openBundles].filter(([digest]) => isProposableBundle(s, batch, digest));
    const fits = open.every(([, index]) => offerBundle(batch, batch.bundles[index]!)); // an index of the batch

    // Only chosen bundles count, because a client can fill an honest lane with bundles that are not valid yet.
    const chosen = batch.bundles.filter((bundle) => choice.bundles.get(bundle) === batch);
    // The first lane is the first that gives a bundle. Its reserved share does not count.
    const uncountedShare = countBefore === 0 ? FIRST_LANE_SHARE : 0;
    if (choice.bundles.size > countBefore) lane.blocks += totalBlockShareOf(s, chosen) - uncountedShare;
    if (!fits || lane.ready.length === 0) lanes.splice(lanes.indexOf(lane), 1);
  }

  // The list grows during this loop, because a chosen bundle appends its own successor.
  for (const successor of postponedSuccessors) offerBundle(...successor);
  return choice;
}

/** Sends a block's proposal, if this replica has proposed the block in this view. Returns true if it has. */
export function trySendProposal(s: PbftState, block: Block, to: 'all' | ReplicaId): boolean {
  const form = s.view.sentProposals.get(block.header.height);
  if (form !== undefined) sendProposal(s, to, block.header.height, form);
  return form !== undefined;
}
