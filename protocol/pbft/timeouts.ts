// How long a replica waits for others before it asks for the next view. Castro and Liskov, OSDI 1999, section 4.4, double the timeout with each view that
// fails. After minutes of trouble one silent primary would then cost minutes. So timeouts come back with the network, and the longest are rare.

import type { Height, Millis, View } from '../base/types.ts';
import { type State, seesQuorum } from './state.ts';

/** The timeout is T doubled so often, at most. */
const DOUBLINGS_MAX = 8;
/** So many views that fail in a row double it in every view. The longer timeouts are for every second, fourth, eighth view. */
const USUAL_DOUBLINGS_MAX = 3;
/** More are not counted: they allow no longer timeout. */
const FAILED_MAX = 34;
/** Rounds that say how long a round takes here. More than half of them must be slow before the timeout follows. */
const ROUNDS = 9;

/** How long recent views and rounds took. */
export interface Timing {
  /** Views that failed. Each block that is decided halves them, and so does each heartbeat of a quorum on a quiet chain. */
  failed: number;
  /** From acceptance to decision, in ms, of the last rounds. No two of them overlap. */
  rounds: readonly number[];
  /** When the last of them ended. */
  roundAt: Millis;
  /** T doubled so often gives a usual round twice the time that it takes. */
  needed: number;
}

export const newTiming = (now: Millis): Timing => ({ failed: 0, rounds: [], roundAt: now, needed: 0 });

/** [PBFT-VC-4] How long this replica waits for others in its view, in ms. */
export function timeoutOf(s: State): number {
  const doublings = Math.max(doublingsFor(s), s.timing.needed);
  return s.parameters.viewTimeoutMs * 2 ** Math.min(doublings, DOUBLINGS_MAX);
}

/** What the views that failed ask for. With twice as many of them the longest timeout is twice as long. */
function doublingsFor({ timing: { failed }, view, quorums }: State): number {
  if (failed <= USUAL_DOUBLINGS_MAX) return failed;
  const more = Math.floor(Math.log2(failed + 1 - USUAL_DOUBLINGS_MAX));
  return USUAL_DOUBLINGS_MAX + Math.min(more, rarity(view.number, quorums.n));
}

/**
 * 0 for every second view, 1 for every fourth, and so on. All replicas reckon the same, so they are patient in the same view. Each primary gets its
 * share of the patient views: with an even number of members that takes one more step a turn.
 */
function rarity(view: View, n: number): number {
  let place = n % 2 === 0 ? view + Math.floor(view / n) : view;
  let twos = 0;
  for (; place % 2 === 0 && twos < DOUBLINGS_MAX; place /= 2) twos += 1;
  return twos;
}

/** [PBFT-VC-4] */
export function noteFailedView({ timing }: State): void {
  timing.failed = Math.min(timing.failed + 1, FAILED_MAX);
}

/** [PBFT-VC-4] A block is decided: half of the failed views are forgotten, and its round is measured if this replica accepted the block in its view. */
export function noteDecided(s: State, height: Height): void {
  forgetFailedViews(s);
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
export function noteHeartbeat(s: State): void {
  if (s.timing.failed > 0 && isQuiet(s) && hearsQuorum(s)) forgetFailedViews(s);
}

function forgetFailedViews({ timing }: State): void {
  timing.failed >>= 1;
}

/** Nothing waits to be ordered: while something does, only a decision says that the timeout is long enough. */
const isQuiet = (s: State): boolean =>
  s.chain.length === 0 &&
  s.view.base === null &&
  s.view.proposals.size === 0 &&
  s.pool.overdue(s.ledger, s.now, 1).length === 0;

/** Whether a quorum, this replica included, has lately said that it is active in this view. */
function hearsQuorum(s: State): boolean {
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
