// Decides when a proposer makes a small block (PACE-3, PACE-4). pbft/propose.ts and crash/propose.ts ask here. Pacing
// affects only speed, and never the validity of a block.
//
// A block costs the same votes, writes and signatures however little it holds. So a small block waits while others are
// undecided, and grows meanwhile. Between near members that costs a user almost nothing. Across an ocean it would cost
// up to half a round, which is the time from a proposal to its decision.
//
// So on long paths small blocks are *paced*: they leave evenly, one in each gap, and leave room for one more block in
// the window. Only distance earns more blocks. Their number follows the round without queues, but the gap follows the
// real round. So if processors or links fall behind, the rounds grow, and the blocks become fewer and larger.
//
// Between near members a small block may also wait for the users that the last decision has answered (gathering.ts).
//
// The price: a light load on long paths makes up to 100 blocks a second with four members, and each costs processor
// time and disk space.
//
// Example: four members, a window of 8, and a round of 210 ms. Seven blocks are undecided, and one leaves every 30 ms.
// A bundle waits for 15 ms on average. If the proposer's event loop is 20 ms late, the gap is
// 80 ms.

import type { SignedBundle } from '../chain/bundle.ts';
import { recordDecision, updateHold } from './gathering.ts';
import { ROUND_TRIP_MS_MAX, wasUplinkFull } from './paths.ts';
import type { SharedState } from './state.ts';

/** The least gap for each member, in ms. A block's messages then take less than half of the thinnest uplink. */
const GAP_MS_PER_MEMBER = 2.5;
/**
 * An event loop is often this late although its processor has time.
 * Beyond that, each ms of delay makes the gap this many ms.
 */
const LAG = { usualMs: 10, factor: 8 } as const;

/** The usual voting time is a moving average, which each block moves by its difference divided by this. */
const VOTING_SMOOTHING = 4;

/**
 * [PACE-7] Users are awaited only if a round without queues takes at most `ms`. A busy processor lengthens even the
 * shortest round trip, so `busyMs` is allowed if the real round takes twice as long.
 */
const GATHERING_ROUND = { ms: 10, busyMs: 20 } as const;

export interface Pace {
  /** [PACE-7] The end of the wait for returning users. */
  readonly heldUntil: number;
  /** [PACE-6] The earliest time for a small block. */
  readonly notBefore?: number;
  /** With fewer undecided blocks than this, a small block waits only for a busy processor. */
  readonly eagerDepth: number;
  /**
   * The time from a proposal to its decision if nothing queues, in ms. 0 turns pacing off, as a full uplink requires.
   */
  readonly bareRoundMs: number;
}

/** [PACE-3] [PACE-4] Returns when a small block may be proposed. Infinity if it must wait for a decision. */
function smallBlockDueAt(s: SharedState, { eagerDepth, bareRoundMs }: Pace): number {
  const { chain, pacing, parameters, members } = s;
  if (chain.length === 0) return s.now;

  // The first few undecided blocks wait only for a busy processor.
  const busyGapMs = LAG.factor * Math.max(0, s.paths.lagMs - LAG.usualMs);
  if (chain.length < eagerDepth) return pacing.proposedAt + busyGapMs;

  // Further blocks are spread over the round, if the round is long enough to hold them.
  const gapMsMin = Math.max(GAP_MS_PER_MEMBER * members.length, busyGapMs);
  const depth = Math.min(parameters.window - 1, bareRoundMs / gapMsMin);
  if (chain.length > depth || depth <= eagerDepth) return Number.POSITIVE_INFINITY;

  return pacing.proposedAt + Math.ceil(Math.max(gapMsMin, pacing.votingMs / depth));
}

/** Returns true if a small block may be proposed now. Otherwise notes when to look again. */
export function isSmallBlockDueOrSchedule(s: SharedState, pace: Pace): boolean {
  const at = Math.max(smallBlockDueAt(s, pace), pace.heldUntil, pace.notBefore ?? 0);
  s.pacing.proposeAt = at > s.now ? at : Number.POSITIVE_INFINITY;
  return at <= s.now;
}

/** [PACE-7] Notes which bundles could be proposed, and returns until when a small block waits for returning users. */
export function updateBlockHold({ chain, pacing, now }: SharedState, bundles: Iterable<SignedBundle>): number {
  let waiting = 0;
  for (const { transactions } of bundles) waiting += transactions.length;
  const undecided = chain.reduce((sum, { block }) => sum + block.header.transactionCount, 0);
  return updateHold(pacing.gathering, { waiting, undecided }, now);
}

/** [PACE-7] Notes that the head of the chain has just been decided, so that its users may be about to return. */
export function expectReturningUsers(s: SharedState, bareRoundMs: number): void {
  const { pacing, parameters, chainState, now } = s;
  const { heartbeatMs } = parameters;
  const nearMs = Math.max(GATHERING_ROUND.ms, Math.min(GATHERING_ROUND.busyMs, pacing.votingMs / 2));
  const isNear = bareRoundMs <= nearMs && pacing.votingMs <= heartbeatMs && !wasUplinkFull(s);

  const answered = chainState.head.header.transactionCount;
  recordDecision(
    pacing.gathering,
    { answered, roundMs: pacing.votingMs, waitMsMax: isNear ? heartbeatMs / 2 : 0 },
    now,
  );
}

/** Lets the proposer look at its bundles again, if a small block has waited until now. */
export function maybeResumeProposing(s: SharedState): void {
  if (s.now < s.pacing.proposeAt) return;
  s.pacing.proposeAt = Number.POSITIVE_INFINITY;
  s.mayPropose = true;
}

/** [PACE-1] [PACE-4] Notes how long a block took from its acceptance here to its decision. */
export function recordVotingTime({ pacing }: SharedState, ms: number): void {
  pacing.votingMs += (ms - pacing.votingMs) / VOTING_SMOOTHING;
}

/**
 * [PACE-5] Returns by how many blocks a peer's status may trail this replica, although the peer keeps up. A far peer's
 * status is a round trip and a heartbeat old, and near members may have paced many blocks in that time.
 */
export function trailingBlocksMax({ pacing, members, parameters, now, decidedAt }: SharedState): number {
  const gapMsMin = GAP_MS_PER_MEMBER * members.length;
  const ageMs = ROUND_TRIP_MS_MAX + parameters.heartbeatMs;
  const isPaced = pacing.votingMs > gapMsMin && now - decidedAt < ageMs;
  return parameters.window + (isPaced ? Math.floor(ageMs / gapMsMin) : 0);
}
