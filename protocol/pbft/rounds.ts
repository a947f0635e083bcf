// What a primary learns from the rounds of its own blocks: whether the members are near, and who has held up the chain (propose.ts).

import { THINNEST_BYTES_PER_MS, transferMs } from '../base/send-window.ts';
import type { Height, Hex, ReplicaId } from '../base/types.ts';
import { exchangeWith, neededTripMs, referenceOf, roundTrips, uplinkRate } from '../engine/bodies.ts';
import { busyMs } from '../engine/forward.ts';
import type { PbftState } from './state.ts';

/** Members count as near after this many rounds of at most this time, less the longer rounds. */
const NEAR = { rounds: 64, roundMs: 20 } as const;

/** An uplink that was full counts as full for this many T. */
const FULL_TIMEOUTS = 20;

/** [PACE-3] A small block is proposed only while fewer blocks are undecided. Near members save votes by waiting; far ones would lose a round. */
export const eagerDepth = ({ view }: PbftState): number => (view.nearRounds >= NEAR.rounds ? 1 : 2);

/** The bundles of a block that some live member may lack: the member that sent them, and their bytes. */
export interface Risk {
  readonly sender: ReplicaId;
  readonly bytes: number;
}

/** [BODY-9] Returns the rate of all such bundles together, in bytes per ms. Each member gets its part, as if it had this replica's uplink. */
const riskRate = (s: PbftState): number => (wasFull(s) ? uplinkRate(s) : THINNEST_BYTES_PER_MS * s.bodies.boost.factor);
const wasFull = ({ now, forwarder, parameters }: PbftState): boolean =>
  now - (forwarder.blockedAt ?? Number.NEGATIVE_INFINITY) < FULL_TIMEOUTS * parameters.viewTimeoutMs;
const riskMs = (s: PbftState, bytes: number): number => (bytes * (s.members.length - 1)) / riskRate(s);

/**
 * [BODY-9] Returns a function that tells whether a block with this risk so far may take one more such bundle.
 * The sender may have withheld them, and the others must then send them. So the rate of each sender is limited, and so is one stall.
 */
export function riskLimit(s: PbftState): (risk: Risk) => boolean {
  const atRisk = [...s.view.risks.values()].reduce((sum, { bytes }) => sum + bytes, 0);
  const roundMs = s.parameters.viewTimeoutMs / 4 + 2 * neededTripMs(s);
  const [oldest] = s.view.risks.keys();
  const isSlow = oldest !== undefined && s.now - (s.view.phases.get(oldest)?.acceptedAt ?? s.now) > roundMs;
  const room = isSlow ? 0 : riskRate(s) * roundMs - atRisk;
  return ({ sender, bytes }) => bytes < room && (sender === s.self || paidUntil(s, sender) + riskMs(s, bytes) <= s.now);
}

/** A sender can save up for one allowance, so that a burst of its users does not wait. */
const paidUntil = (s: PbftState, sender: ReplicaId): number =>
  Math.max(s.now - s.suspicion.allowedMs, exchangeWith(s, sender).pausedUntil);

/** [BODY-9] Notes a proposal. An idle uplink may be much faster than it has shown, so a rate that is used doubles every 2 T until the uplink is full. */
export function noteRisk(s: PbftState, height: Height, risk: Risk): void {
  const { bodies, now } = s;
  const { viewTimeoutMs } = s.parameters;
  s.view.risks.set(height, { ...risk, isAsked: false });
  if (risk.sender === s.self) return;
  const until = paidUntil(s, risk.sender) + riskMs(s, risk.bytes);
  exchangeWith(s, risk.sender).pausedUntil = until;
  if (wasFull(s)) bodies.boost = { factor: 1, at: now };
  else if (now - bodies.boost.at > 2 * viewTimeoutMs && until > now)
    bodies.boost = { factor: 2 * bodies.boost.factor, at: now };
}

/** [BODY-8] Notes that a backup lacks these bodies. Only a block with such a body can be slow because of its sender. */
export function noteLacked(s: PbftState, lacked: readonly Hex[]): void {
  const references = new Set(lacked);
  for (const { block } of lacked.length > 0 ? s.chain : []) {
    const risk = s.view.risks.get(block.header.height);
    if (risk) risk.isAsked ||= block.bundles.some((bundle) => references.has(referenceOf(s.sha256, bundle)));
  }
}

/**
 * [BODY-8] [PACE-3] Measures the round of a block that this primary has proposed, and that is now decided. If the block has held up the chain
 * while a backup lacked a body, its sender pauses for 6 f times as long, up to the time of a fetch. So f senders together hold up the chain for a sixth of the time at most.
 */
export function noteRound(s: PbftState, height: Height): void {
  const { view, now } = s;
  const acceptedAt = view.phases.get(height)?.acceptedAt;
  if (!view.leading || acceptedAt === undefined) return;
  const isNear = now - acceptedAt <= Math.min(NEAR.roundMs, s.parameters.heartbeatMs / 5);
  view.nearRounds = Math.max(0, Math.min(2 * NEAR.rounds, view.nearRounds + (isNear ? 1 : -1)));
  const risk = view.risks.get(height);
  if (risk?.isAsked !== true || risk.sender === s.self) return;
  // Faulty members that withhold their votes make a far member's vote necessary. That is not the sender's doing.
  const { farthestMs } = roundTrips(
    s,
    (peer) => s.headCertificate?.signatures.some(({ replica }) => replica === peer) ?? true,
  );
  // A round is three messages. On full uplinks their queues can double its time, and a backup's false request must not blame the sender.
  const usualMs = (wasFull(s) ? 3 : 1.5) * farthestMs;
  const lostMs = now - Math.max(acceptedAt + usualMs + busyMs(s), s.decidedAt);
  const fetchMs = s.parameters.viewTimeoutMs / 4 + farthestMs + 2 * s.quorums.f * transferMs(risk.bytes);
  const exchange = exchangeWith(s, risk.sender);
  exchange.pausedUntil =
    Math.max(lostMs > 0 ? now : 0, exchange.pausedUntil) + 6 * s.quorums.f * Math.max(0, Math.min(lostMs, fetchMs));
}
