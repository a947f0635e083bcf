// How the lanes, the timers and the search for evidence follow a change of the voting state. voting.ts calls these
// functions, and they see the voting state as read-only. So a mistake here can cost progress, but never agreement.

import { type Height, hexOf, type View } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import { expectReturningUsers } from '../engine/pacing.ts';
import { baseQuorumRoundTripMs } from '../engine/paths.ts';
import { retainPrimaryPrepares } from './accuse.ts';
import { closeDecidedBundles, releaseAllProposedBatches } from './lanes.ts';
import { isPrimaryMoving } from './placement.ts';
import { isAwaitingDecision, type PbftState, primaryOf } from './state.ts';
import { recordViewEnd, reduceTimeoutBackoff } from './suspicion.ts';
import { baseHeightOf } from './view.ts';
import { removeWaitingBlock } from './waiting-blocks.ts';

/** [PACE-3] Members count as near after this many rounds of at most this time, less the longer rounds. */
export const NEAR = { rounds: 64, roundMs: 20 } as const;

/** A round is three messages: the proposal, the prepares and the commits. */
const TRIPS_PER_ROUND = 1.5;

/** [PACE-4] Returns the time from a proposal to its decision if nothing queues, in ms. */
export const bareRoundMsOf = (s: PbftState): number => TRIPS_PER_ROUND * baseQuorumRoundTripMs(s);

/** Counts and announces the view change. A move of the primary is not counted, because it is no reason for an alert. */
export function beforeViewIsRequested(s: PbftState, view: View, reason: string): void {
  if (!isPrimaryMoving(s)) s.viewChangeCount += 1;
  s.out.events.push({ type: 'view-change-started', view, reason });
}

/** Judges the view that ends, and restarts the clocks. The view object is also replaced when only its mode changes. */
export function beforeViewIsReplaced(s: PbftState, nextView: View): void {
  retainPrimaryPrepares(s, Number.POSITIVE_INFINITY);
  if (nextView > s.view.number) recordViewEnd(s);

  s.progressAt = s.now;
  s.turnout.beginView(s.now, s.parameters.viewTimeoutMs);
}

/** Drops the compact blocks that the view does not keep, and announces the view. */
export function afterViewIsEntered(s: PbftState): void {
  const { view } = s;
  const baseHeight = baseHeightOf(view);
  for (const height of s.relayableBlocks.keys()) if (height > baseHeight) s.relayableBlocks.delete(height);

  s.primaryHeardAt = s.now;
  s.out.events.push({ type: 'view-entered', view: view.number, primary: primaryOf(s, view.number) });

  // Send a status now, so that peers that are behind learn of the view.
  s.heartbeatAt = s.now;
}

/** Starts the wait for a decision, and keeps the primary from proposing the block's bundles again. */
export function beforeBlockIsAccepted(s: PbftState, { header, bundles }: Block): void {
  if (!isAwaitingDecision(s) && !s.view.proposed.has(header.height)) s.progressAt = s.now;
  s.view.phases.delete(header.height);
  if (s.view.leading) for (const { digest } of bundles) s.view.proposedBundles.add(hexOf(digest));
}

/** Frees the bundles of the accepted chain. They are still in the lanes, for a later block. */
export function beforeChainIsDiscarded(s: PbftState): void {
  s.view.proposedBundles.clear();
  releaseAllProposedBatches(s);
  s.mayPropose = true;
}

/** Starts the clock of the block's round, unless that clock runs already. */
export function beforePrepare({ view, now }: PbftState, height: Height): void {
  if (!view.phases.has(height)) view.phases.set(height, { acceptedAt: now, preparedAt: null });
}

/** Notes when a quorum had prepared the block. */
export function afterBlockIsPrepared({ view, now }: PbftState, height: Height): void {
  const phases = view.phases.get(height);
  if (phases !== undefined) phases.preparedAt ??= now;
}

/** Takes the block's bundles out of the lanes, and credits the primary with progress. */
export function afterBlockIsDecided(s: PbftState, { header, bundles }: Block): void {
  measureRound(s, header.height);
  if (s.view.leading) expectReturningUsers(s, bareRoundMsOf(s));
  s.decidedAt = s.now;
  closeDecidedBundles(s, bundles);
  reduceTimeoutBackoff(s);
  s.mayPropose = true;
}

/** [PACE-3] Measures the round of a block that this primary has proposed, and that is now decided. */
function measureRound({ view, now, parameters }: PbftState, height: Height): void {
  const acceptedAt = view.phases.get(height)?.acceptedAt;
  if (!view.leading || acceptedAt === undefined) return;

  const isNear = now - acceptedAt <= Math.min(NEAR.roundMs, parameters.heartbeatMs / 5);
  view.nearRounds = Math.max(0, Math.min(2 * NEAR.rounds, view.nearRounds + (isNear ? 1 : -1)));
}

/** Drops the bundles that the installed state rules out. */
export function afterCheckpointIsInstalled(s: PbftState): void {
  s.decidedAt = s.now;
  s.out.admissions.push(...s.mempool.evictInvalid(s.chainState));
}

/** Keeps the primary's prepares as possible evidence, and forgets the clocks and compact blocks of decided heights. */
export function beforeVotesAreForgotten(s: PbftState, decidedHeight: Height): void {
  const { phases, compactBlocks, sentProposals } = s.view;
  retainPrimaryPrepares(s, decidedHeight);

  for (const height of compactBlocks.keys()) if (height <= decidedHeight) removeWaitingBlock(s, height);
  for (const byHeight of [phases, sentProposals])
    for (const height of byHeight.keys()) if (height <= decidedHeight) byHeight.delete(height);
}
