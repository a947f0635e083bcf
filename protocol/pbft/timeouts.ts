// How long a replica waits before it asks for the next view. Castro and Liskov, OSDI 1999, section 4.4, double the timeout with each failed
// view. After minutes of trouble, one silent primary would then cost minutes. Here timeouts shrink when the network recovers, and the
// longest are rare.

import type { Height, Millis, View } from '../base/types.ts';
import { isWaiting, type PbftState, seesQuorum } from './state.ts';

/** The base timeout T is doubled at most this many times. */
const DOUBLINGS_MAX = 8;
/** Up to this many doublings apply in every view. Longer timeouts apply only in every second, fourth or eighth view. */
const USUAL_DOUBLINGS_MAX = 3;
/** More failed views would not lengthen the timeout. */
const FAILED_MAX = 34;
/** The number of measured rounds. More than half must be slow before the timeout grows. */
const ROUNDS = 9;

/** How long recent views and rounds took. */
export interface Timing {
  /** Views that failed. Each block that is decided halves them, and so does each heartbeat of a quorum on a quiet chain. */
  failed: number;
  /** From acceptance to decision, in ms, of the last rounds. No two of them overlap. */
  rounds: readonly number[];
  /** When the last of them ended. */
  roundAt: Millis;
  /** The doublings of T that are needed to cover twice the median round. */
  needed: number;
}

export const newTiming = (now: Millis): Timing => ({ failed: 0, rounds: [], roundAt: now, needed: 0 });

/** [PBFT-VC-4] How long this replica waits for others in its view, in ms. */
export function timeoutOf(s: PbftState): number {
  const doublings = Math.max(doublingsFor(s), s.timing.needed);
  return s.parameters.viewTimeoutMs * 2 ** Math.min(doublings, DOUBLINGS_MAX);
}

/** Returns the doublings due to failed views. Twice as many failures double the longest timeout. */
function doublingsFor({ timing: { failed }, view, quorums }: PbftState): number {
  if (failed <= USUAL_DOUBLINGS_MAX) return failed;
  const more = Math.floor(Math.log2(failed + 1 - USUAL_DOUBLINGS_MAX));
  return USUAL_DOUBLINGS_MAX + Math.min(more, rarity(view.number, quorums.n));
}

/**
 * Returns 0 for every second view, 1 for every fourth, and so on. So all replicas use long timeouts in the same views.
 * If n is even, each rotation shifts by one, so that every primary gets its share of those views.
 */
function rarity(view: View, n: number): number {
  let place = n % 2 === 0 ? view + Math.floor(view / n) : view;
  let twos = 0;
  for (; place % 2 === 0 && twos < DOUBLINGS_MAX; place /= 2) twos += 1;
  return twos;
}

/** [PBFT-VC-4] */
export function noteFailedView({ timing }: PbftState): void {
  timing.failed = Math.min(timing.failed + 1, FAILED_MAX);
}

/** [PBFT-VC-4] A block is decided: half of the failed views are forgotten, and its round is measured if this replica accepted the block in its view. */
export function noteDecided(s: PbftState, height: Height): void {
  // A block that is fetched between views does not show that this replica's timeout is long enough.
  if (s.view.mode === 'active') forgetFailedViews(s);
  const { timing } = s;
  const acceptedAt = s.view.phases.get(height)?.acceptedAt;
  // After trouble many blocks are decided at once: together they are one slow round.
  if (acceptedAt === undefined || acceptedAt < timing.roundAt) return;
  timing.rounds = [...timing.rounds, s.now - acceptedAt].slice(-ROUNDS);
  timing.roundAt = s.now;
  const usual = [...timing.rounds].sort((a, b) => a - b)[timing.rounds.length >> 1] ?? 0;
  timing.needed = Math.max(0, Math.ceil(Math.log2((2 * usual) / s.parameters.viewTimeoutMs)));
}

/** [PBFT-VC-4] At each heartbeat: on a quiet chain no block shows that the network is well, but the statuses of a quorum do. */
export function noteHeartbeat(s: PbftState): void {
  if (s.timing.failed > 0 && isQuiet(s) && hearsQuorum(s)) forgetFailedViews(s);
}

function forgetFailedViews({ timing }: PbftState): void {
  timing.failed >>= 1;
}

/** True if nothing waits to be ordered. Otherwise only a decision shows that the timeout is long enough. */
const isQuiet = (s: PbftState): boolean =>
  !isWaiting(s) && s.view.base === null && s.pool.overdue(s.chainState, s.now, 1).length === 0;

/** True if a quorum, including this replica, has recently reported that it is active in this view. */
function hearsQuorum(s: PbftState): boolean {
  if (s.view.mode !== 'active' || !seesQuorum(s)) return false;
  let heard = 1;
  for (const { heardAt, status } of s.peers.values())
    if (
      status?.active === true &&
      status.view === s.view.number &&
      s.now - (heardAt ?? 0) <= 2 * s.parameters.heartbeatMs
    )
      heard += 1;
  return heard >= s.quorums.quorum;
}
