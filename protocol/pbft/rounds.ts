// Measures the rounds of a primary's own blocks, from proposal to decision. propose.ts uses two results: whether the
// members are near each other, and how many bundles (batches of transactions) it may propose at risk. Both affect only
// speed. T is the view timeout.
//
// A bundle is *at risk* if it is proposed by reference although some live member may lack its body. A faulty sender can
// give a body to only a quorum, and the chain may then wait while the others fetch it. Waiting for all members would
// give each of them a veto. So the primary takes the risk, and limits it for each sender:
//   - A sender has a rate for its bundles at risk. The rate begins at 5 Mbit/s, and doubles every 2 T while it is used
//     up (BODY-9).
//   - If a backup asks for such a body and the block is slow, the sender pauses for 6 f times the lost time (BODY-8).
//     So f senders together delay the chain for at most a sixth of the time.
//   - If the lost time exceeds the allowance (suspicion.ts), the sender's rate begins again.
//
// A pause stops only the sender's bundles at risk. A backup's false request alone causes no pause, because the block is
// not slow.
//
// Example: with f = 1, a member withholds a body from one backup whose vote is needed. The block is decided 100 ms
// later than usual. For the next 600 ms the primary proposes that member's bundles only if all live members hold them,
// or if it can send the bodies itself.

import { THINNEST_BYTES_PER_MS, transferMs } from '../base/send-window.ts';
import type { Height, Hex, ReplicaId } from '../base/types.ts';
import { exchangeWith, neededTripMs, referenceOf, roundTrips, uplinkRate } from '../engine/bodies.ts';
import { busyMs } from '../engine/forward.ts';
import type { PbftState } from './state.ts';

/** Members count as near after this many rounds of at most this time, less the longer rounds. */
const NEAR = { rounds: 64, roundMs: 20 } as const;

/** An uplink that was full counts as full for this many T. */
const FULL_TIMEOUTS = 20;
/** [BODY-8] The round trips of a usual round, which is three messages. The queues of full uplinks can double that. */
const ROUND_TRIPS = { usual: 1.5, full: 3 } as const;
/** [BODY-8] A sender that has delayed the chain pauses for this many times f times the delay. */
const PAUSE_FACTOR = 6;
/** [BODY-9] A rate that is used up doubles after this many T. */
const BOOST_TIMEOUTS = 2;

/**
 * [PACE-3] Returns the number of undecided blocks from which a small block waits. Near members save votes by waiting,
 * and far ones would lose a round.
 */
export const eagerDepth = ({ view }: PbftState): number => (view.nearRounds >= NEAR.rounds ? 1 : 2);

/**
 * The bundles of a block that some live member may lack:
 * the member that sent them, their bytes, and the bytes of the largest.
 */
export interface Risk {
  readonly sender: ReplicaId;
  readonly bytes: number;
  readonly largest: number;
}

/**
 * [BODY-9] Returns the rate for all copies of this sender's bundles at risk, in bytes per ms:
 * what it has earned, up to this replica's uplink.
 */
const riskRate = (s: PbftState, sender: ReplicaId): number =>
  Math.min(
    THINNEST_BYTES_PER_MS * exchangeWith(s, sender).boost.factor,
    wasFull(s) ? uplinkRate(s) : Number.POSITIVE_INFINITY,
  );

/** True if this replica's uplink was full lately. */
export const wasFull = ({ now, forwarder, parameters }: PbftState): boolean =>
  now - (forwarder.blockedAt ?? Number.NEGATIVE_INFINITY) < FULL_TIMEOUTS * parameters.viewTimeoutMs;
const riskMs = (s: PbftState, { sender, bytes }: Risk): number =>
  (bytes * (s.members.length - 1)) / riskRate(s, sender);

/**
 * [BODY-9] Returns a function that tells whether a block with this risk so far may take one more such bundle, of `size`
 * bytes. The sender may have withheld them, and the others must then send them.
 * So the rate of each sender is limited, and so is one stall.
 */
export function riskLimit(s: PbftState): (risk: Risk, size: number) => boolean {
  const risks = [...s.view.risks.values()];
  const atRisk = risks.reduce((sum, { bytes }) => sum + bytes, 0);
  const roundMs = s.parameters.viewTimeoutMs / 4 + 2 * neededTripMs(s);
  const [oldest] = s.view.risks.keys();
  const isSlow = oldest !== undefined && s.now - (s.view.phases.get(oldest)?.acceptedAt ?? s.now) > roundMs;
  // Only the first of several slow blocks shows whose fault it is (BODY-8), so large bundles go one at a time.
  const isLarge = (sender: ReplicaId, size: number) =>
    s.quorums.f * size > riskRate(s, sender) * s.parameters.viewTimeoutMs;
  const hasLarge = s.now < s.view.largeAt || risks.some(({ sender, largest }) => isLarge(sender, largest));
  return (risk, size) => {
    if (isSlow) return false;
    if (isLarge(risk.sender, size) && (hasLarge || isLarge(risk.sender, risk.largest))) return false;
    const fitsInRound = atRisk + risk.bytes < riskRate(s, risk.sender) * roundMs;
    return fitsInRound && (risk.sender === s.self || paidUntil(s, risk.sender) + riskMs(s, risk) <= s.now);
  };
}

/**
 * Returns the time up to which the sender has used its rate. It can save up for one allowance, so that a burst does not
 * wait.
 */
const paidUntil = (s: PbftState, sender: ReplicaId): number =>
  Math.max(s.now - s.suspicion.allowedMs, exchangeWith(s, sender).pausedUntil);

/** [BODY-9] Charges the sender's rate for a proposal with bundles at risk. A rate that is used up doubles every 2 T. */
export function noteRisk(s: PbftState, height: Height, risk: Risk): void {
  const { now } = s;
  const exchange = exchangeWith(s, risk.sender);
  const isUsedUp = exchange.pausedUntil > now - s.suspicion.allowedMs;
  s.view.risks.set(height, { ...risk, isAsked: false });
  exchange.pausedUntil = paidUntil(s, risk.sender) + riskMs(s, risk);
  if (isUsedUp && exchange.pausedUntil > now && now - exchange.boost.at > BOOST_TIMEOUTS * s.parameters.viewTimeoutMs)
    exchange.boost = { factor: (2 * riskRate(s, risk.sender)) / THINNEST_BYTES_PER_MS, at: now };
}

/** [BODY-8] Notes that a backup lacks these bodies. Only a block with such a body can be slow because of its sender. */
export function noteLacked(s: PbftState, lacked: readonly Hex[]): void {
  if (lacked.length === 0) return;
  const references = new Set(lacked);
  for (const { block } of s.chain) {
    const risk = s.view.risks.get(block.header.height);
    if (risk) risk.isAsked ||= block.bundles.some((bundle) => references.has(referenceOf(s.sha256, bundle)));
  }
}

/** [BODY-8] [PACE-3] Measures the round of a block that this primary has proposed, and that is now decided. */
export function noteRound(s: PbftState, height: Height): void {
  const { view, now } = s;
  const acceptedAt = view.phases.get(height)?.acceptedAt;
  if (!view.leading || acceptedAt === undefined) return;
  const isNear = now - acceptedAt <= Math.min(NEAR.roundMs, s.parameters.heartbeatMs / 5);
  view.nearRounds = Math.max(0, Math.min(2 * NEAR.rounds, view.nearRounds + (isNear ? 1 : -1)));
  const risk = view.risks.get(height);
  if (risk?.isAsked === true && risk.sender !== s.self) chargeForDelay(s, risk, acceptedAt);
}

/**
 * [BODY-8] Pauses the sender of a body that a backup has lacked, if the block was slow. The pause is 6 f times the lost
 * time, which counts up to the time of one fetch.
 * So f senders together delay the chain for a sixth of the time at most.
 */
function chargeForDelay(s: PbftState, risk: Risk, acceptedAt: number): void {
  const { view, now } = s;
  // Faulty members that withhold their votes make a far member's vote necessary. That is not the sender's doing.
  const { farthestMs } = roundTrips(
    s,
    (peer) => s.headCertificate?.signatures.some(({ replica }) => replica === peer) ?? true,
  );
  // Only the time beyond a usual round counts, so that a backup's false request does not blame the sender.
  const usualMs = (wasFull(s) ? ROUND_TRIPS.full : ROUND_TRIPS.usual) * farthestMs;
  const lostMs = now - Math.max(acceptedAt + usualMs + busyMs(s), s.decidedAt);
  const fetchMs = s.parameters.viewTimeoutMs / 4 + farthestMs + 2 * s.quorums.f * transferMs(risk.bytes);
  const exchange = exchangeWith(s, risk.sender);
  if (lostMs <= 0) return;
  exchange.pausedUntil = Math.max(now, exchange.pausedUntil) + PAUSE_FACTOR * s.quorums.f * Math.min(lostMs, fetchMs);
  if (lostMs <= s.suspicion.allowedMs) return;
  exchange.boost = { factor: 1, at: exchange.pausedUntil };
  // Each of f senders can cause one such stall before it pauses. Stalls without a gap would fill the backups' accounts.
  view.largeAt = now + Math.min(lostMs, fetchMs);
}
