// Moves the lead to a member that is near the users (PLACE-1 to PLACE-5). Every bundle travels
// through the primary, so a far primary slows every receipt. geography.ts has the arithmetic. A move is an ordinary
// view change, so agreement does not depend on this file.
//
// Every four seconds each member sends its `distances`: its round trips, its load, and a challenge. The peers send the
// challenge back in an `echo`. Nobody can guess a challenge, so a liar cannot answer early. Both ends report each round
// trip, and the longer report counts, so a liar can only seem farther.
//
// Every replica computes whether another member would be a better primary. If so, a *move* is due after 20 seconds.
// Only the primary acts on that: it gives up its view. Views rise by one, so the lead passes the members in between.
// Each of those leads for one allowance (suspicion.ts), and gives up its view only if its own figures ask for the move
// too.
//
// A member that has lost or given up the lead is *barred*: no move goes to it or past it. The bar doubles each time, so
// neither a faulty member nor a changing load can make the lead swing for long.
//
// AWARE (Berger et al., 2020) orders its measurements in the log, so that all replicas decide alike. Here only the
// primary decides, so the replicas need not agree on any figure. The shortest round trip of a connection counts,
// because any member can cause a queue. The price: a route that grows longer is noticed only with the next connection.
// Also, each step of a move is a view change, and the lead passes members that may be faulty.
//
// Example: the members are in Frankfurt, Singapore, London and Paris. Frankfurt restarts, so Singapore leads, and
// Frankfurt is barred for 30 s. All replicas find London better. After 20 s Singapore gives up its view, and London
// leads.

import { type Bytes, concat, equalBytes } from '../../crypto/bytes.ts';
import { asReplicaId, asView, next, type ReplicaId } from '../base/types.ts';
import { eventLoopDelayMs, FRAME_BYTES, livePeers, minUplinkRate, wasUplinkFull } from '../engine/paths.ts';
import type { DistanceView } from '../explanation.ts';
import { TRIP_MS_UNKNOWN } from '../wire/limits.ts';
import type { Distances, Echo } from '../wire/replica-messages.ts';
import { findBetterPrimary, type Geography, predictReceiptTimes } from './geography.ts';
import { isPrimary, type PbftState, primaryOf } from './state.ts';

/** The time between two reports, and the least such time, which applies after a new connection. */
const REPORT = { everyMs: 4_000, soonestMs: 1_000 } as const;
/** A member's report counts for this many intervals between reports. */
const FRESH_REPORTS = 3;
/** A move is due when another member has been better for this long. */
const STEADY_MS = 20_000;
/** The first bar, and the longest. A member that stays without a new bar for the longest time begins again. */
const BAR = { firstMs: 30_000, longestMs: 3_600_000 } as const;
/** After its operator's command, a member asks not to be moved to for this long. */
const DECLINES_MS = 600_000;
/** Round trips that differ by less than this count as equal. */
const NOISE_MS = 4;
/** A report or an echo takes about this many bytes on the uplink. */
const PROBE_BYTES = FRAME_BYTES + 64;
/**
 * The share of the load that a report takes over from the previous one, and the load that even an idle member is given.
 */
const LOAD = { memory: 7 / 8, least: 4 } as const;

// ---- measuring ------------------------------------------------------------------------------------------------------

/**
 * [PLACE-1] Forgets the round trip to a peer, and measures it again soon. Call it when a connection opens, because the
 * path may be another one.
 */
export function remeasureRoundTrip({ placement }: PbftState, peer: ReplicaId, secret: Bytes | undefined): void {
  placement.shortestMs.delete(peer);
  placement.secret = secret ?? placement.secret;
  placement.reportAt = Math.min(placement.reportAt, (placement.probe?.at ?? 0) + REPORT.soonestMs);
}

/** [PLACE-1] True if the message is worth a signature check. So a peer gets two echoes a second at most. */
export function isDistanceMessageUseful(
  { placement, now }: PbftState,
  message: Distances | Echo,
  sender: ReplicaId,
): boolean {
  const { probe, reports } = placement;
  if (message.kind === 'distances') return now - (reports.get(sender)?.at ?? -Infinity) >= REPORT.soonestMs / 2;
  return probe !== null && !probe.answered.has(sender) && equalBytes(message.challenge, probe.challenge);
}

/** [PLACE-1] Stores a peer's report and echoes its challenge, or measures the round trip by a peer's echo. */
export function onDistanceMessage(s: PbftState, message: Distances | Echo, sender: ReplicaId): void {
  const { placement, now } = s;
  if (!isDistanceMessageUseful(s, message, sender)) return;

  if (message.kind === 'distances') {
    const { tripsMs, load, mayLead, challenge } = message;
    placement.reports.set(sender, { tripsMs, load, mayLead, at: now });
    return s.out.sendTo(sender, { kind: 'echo', epoch: s.epoch, challenge });
  }

  const { at, answered } = placement.probe!; // the echo is wanted
  answered.add(sender);
  placement.shortestMs.set(sender, Math.min(now - at, placement.shortestMs.get(sender) ?? TRIP_MS_UNKNOWN));
}

/** Returns the round trip to each member, by id. Null for a peer that is silent or not measured yet. */
function ownRoundTrips(s: PbftState): (number | null)[] {
  const live = livePeers(s);
  const roundTripTo = (peer: ReplicaId) => (live.includes(peer) ? (s.placement.shortestMs.get(peer) ?? null) : null);
  return s.members.map(({ id }) => (id === s.self ? 0 : roundTripTo(id)));
}

/** [PLACE-1] Sends this member's figures with a new challenge. */
function broadcastDistances(s: PbftState, secret: Bytes): void {
  const { placement, queue, now } = s;
  const figures = {
    tripsMs: ownRoundTrips(s).map((ms) => ms ?? TRIP_MS_UNKNOWN),
    load: Math.floor(LOAD.memory * (placement.reports.get(s.self)?.load ?? 0)) + queue.submitted,
    mayLead: now >= placement.declinesUntil && !wasUplinkFull(s) && !s.diskLow,
  };
  queue.submitted = 0;

  const challenge = s.sha256(concat(secret, placement.probe?.challenge ?? secret));
  placement.probe = { challenge, at: now, answered: new Set() };
  placement.reports.set(s.self, { ...figures, at: now });
  placement.reportAt = now + REPORT.everyMs;

  s.out.sendTo('all', { kind: 'distances', epoch: s.epoch, challenge, ...figures });
}

function freshReportOf({ placement, now }: PbftState, member: ReplicaId) {
  const latest = placement.reports.get(member);
  return latest !== undefined && now - latest.at <= FRESH_REPORTS * REPORT.everyMs ? latest : undefined;
}

function geographyOf(s: PbftState): Geography {
  const reports = s.members.map(({ id }) => freshReportOf(s, id));
  const reportedTripMs = (from: number, to: number) => reports[from]?.tripsMs[to] ?? TRIP_MS_UNKNOWN;

  return {
    trips: reports.map((_, a) =>
      reports.map((_, b) => (a === b ? 0 : Math.max(reportedTripMs(a, b), reportedTripMs(b, a)))),
    ),
    weights: reports.map((each) => (each === undefined ? 0 : each.load + LOAD.least)),
    quorum: s.quorums.quorum,
    f: s.quorums.f,
  };
}

// ---- moving ---------------------------------------------------------------------------------------------------------

/** [PLACE-4] True if the member could lead at the time `at`, as far as this replica knows now. */
function isFitToLead(s: PbftState, member: ReplicaId, at: number): boolean {
  const { placement } = s;
  if ((placement.bars.get(member)?.until ?? 0) > at || s.accused.has(member)) return false;
  if (member === s.self) return s.quarantine === null;

  const status = livePeers(s).includes(member) ? s.peers.get(member)?.status : null;
  const votes = s.turnout.ofMember(member, s.now, s.parameters.viewTimeoutMs);
  return status?.voting === true && status.height >= placement.heightBefore && votes.silentSince === null;
}

/**
 * [PLACE-3] Returns the difference between two round trips that shows no distance, in ms. A challenge can wait behind
 * its copies for all other peers, and so can its echo. A member with a fast uplink must not look nearer for that.
 */
const roundTripNoiseMs = (s: PbftState): number =>
  NOISE_MS + eventLoopDelayMs(s) + (2 * s.peers.size * PROBE_BYTES) / minUplinkRate(s);

/** [PLACE-3] [PLACE-4] Looks for a better primary among the members that a move can reach. */
function planPrimaryMove(s: PbftState): void {
  const { placement, view, now } = s;
  const geography = geographyOf(s);
  const primary = primaryOf(s, view.number);
  const receiptMs = predictReceiptTimes(geography, primary)[s.self]!; // a member
  placement.receiptMs = receiptMs < TRIP_MS_UNKNOWN / 2 ? Math.round(receiptMs) : null;

  // A move that is under way keeps its target.
  if (view.mode !== 'active' || (isPrimaryMoving(s) && now - view.since < REPORT.everyMs)) return;

  // The lead moves one view at a time, so it cannot get past a member that is unfit to lead.
  const since = placement.move?.since ?? now;
  const successors = s.members.slice(1).map((_, i) => primaryOf(s, asView(view.number + 1 + i)));
  const firstUnfit = successors.findIndex((member) => !isFitToLead(s, member, Math.max(now, since + STEADY_MS)));
  const reachable = firstUnfit < 0 ? successors : successors.slice(0, firstUnfit);
  const candidates = reachable.filter((member) => freshReportOf(s, member)?.mayLead);

  const better = findBetterPrimary(geography, primary, candidates, roundTripNoiseMs(s));
  const steps = better === null ? 0 : 1 + successors.indexOf(asReplicaId(better));
  placement.move = steps === 0 ? null : { from: view.number, to: asView(view.number + steps), since };
  placement.heightBefore = s.chainState.height;
}

/**
 * True if this replica expects the primary to give up its view.
 * Replicas find a move at different times, so half the time is enough.
 */
export const isPrimaryMoving = ({ placement: { move }, view, now }: PbftState): boolean =>
  move !== null && view.number < move.to && now - move.since >= STEADY_MS / 2;

/**
 * [PLACE-1] [PLACE-4] Call it at each heartbeat.
 * Returns the better primary if this replica must now give up its view, or else null.
 */
export function updatePrimaryPlacement(s: PbftState): ReplicaId | null {
  const { placement, view, now } = s;
  const isReportDue = placement.secret !== null && now >= placement.reportAt;
  if (isReportDue) {
    broadcastDistances(s, placement.secret!); // just checked
    planPrimaryMove(s);
  }

  const { move } = placement;
  if (move === null || !isPrimary(s) || !isPrimaryMoving(s)) return null;
  const nextPrimary = primaryOf(s, next.view(view.number));
  if (!isFitToLead(s, nextPrimary, now)) return null;

  // The first primary of a move waits until the figures are steady. Each later one leads for one allowance.
  const isDue =
    view.number === move.from
      ? isReportDue && now - move.since >= STEADY_MS
      : now - view.since >= s.suspicion.allowedMs;
  return isDue ? primaryOf(s, move.to) : null;
}

/** [STALL-2] Notes the operator's wish that this member does not lead. */
export function declineLeadership({ placement, now }: PbftState): void {
  placement.declinesUntil = now + DECLINES_MS;
}

/** [PLACE-5] Notes that this replica leaves its view. The primary is barred, unless the lead has only passed it. */
export function maybeBarOutgoingPrimary(s: PbftState, isBlamed: boolean): void {
  const { placement, view, now } = s;
  const { move, bars } = placement;

  // A move ends when it reaches its target, or when the view changes for another reason.
  const isStepOfMove = move !== null && !isBlamed && isPrimaryMoving(s);
  if (!isStepOfMove || next.view(view.number) === move.to) placement.move = null;

  const isIntermediatePrimary = isStepOfMove && view.number > move.from;
  if (isIntermediatePrimary) return;

  const primary = primaryOf(s, view.number);
  const previousBar = bars.get(primary);
  const wasBarredLately = previousBar !== undefined && now - previousBar.until < BAR.longestMs;
  const doubledMs = wasBarredLately ? 2 * previousBar.ms : 0;
  // With a long view timeout, the time for which the primary was late can exceed the first bar.
  const ms = Math.min(BAR.longestMs, Math.max(BAR.firstMs, doubledMs, 2 * Math.round(s.suspicion.lateMs)));
  bars.set(primary, { until: now + ms, ms });
}

/**
 * [PLACE-5] Takes over the bars from the core of the previous epoch.
 * Members keep their names across epochs, and may get other ids.
 */
export function inheritPlacement({ placement, members }: PbftState, previous: PbftState): void {
  const { secret, probe, declinesUntil, bars } = previous.placement;
  Object.assign(placement, { secret, probe, declinesUntil, reportAt: (probe?.at ?? 0) + REPORT.soonestMs });

  for (const [previousId, bar] of bars) {
    const member = members.find(({ name }) => name === previous.members[previousId]?.name);
    if (member !== undefined) placement.bars.set(member.id, bar);
  }
}

export function explainDistance(s: PbftState): DistanceView {
  const { receiptMs, move } = s.placement;
  return { tripsMs: ownRoundTrips(s), receiptMs, betterPrimary: move === null ? null : primaryOf(s, move.to) };
}
