// Sends batches through the send window, and measures the path to each peer (LINK-1, LINK-3 to LINK-5). A batch is one
// message with some bundles of a member's users. T is the view timeout.
//
// A *flight* is a batch that asks for an acknowledgement, with the batches since the previous flight. A light load
// needs no acknowledgements, so it costs no extra frames. A *probe* is a flight without bundles.
//
// The delays of the acknowledgements show the round trips, and the queue on this replica's uplink. The queue drives
// the send window (base/send-window.ts). Faulty peers can answer early or late, so no figure here depends on f peers
// alone.
//
// Example: the shortest round trips to three peers are 40 ms, and their latest ones 41, 130 and 900 ms. With f = 1 the
// queue counts as 90 ms, and the window shrinks.

import { isByzantine } from '../base/modes.ts';
import { QUEUE_MS, transferMs } from '../base/send-window.ts';
import type { ReplicaId } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { SharedState } from './state.ts';
import type { PeerPath } from './traffic-state.ts';

/** The longest round trip between honest members that the bounds of progress assume. */
export const ROUND_TRIP_MS_MAX = 350;
/** The bytes that a frame takes on the uplink besides its payload: key, signature, and the headers of TLS and TCP. */
export const FRAME_BYTES = 210;
const SIGNATURE_BYTES = 70;
/** A peer gets no more batches while this many bytes are overdue, and twice its part of the window. */
const OVERDUE_BYTES_MIN = 1 << 20;
/** [LINK-3] A peer's round trip is the least of this many measurements. */
const DELAY_SAMPLES = 3;
/** [LINK-1] A flight counts as lost after this many T. Under PBFT the answer to a probe clears it sooner. */
const LOST_TIMEOUTS = { pbft: 20, crash: 2 } as const;
/** [LINK-4] A message and its acknowledgement wait for this many turns of busy event loops. */
const TURNS_PER_ROUND_TRIP = 4;
/** [LINK-5] A full uplink is remembered for this many T. */
const FULL_TIMEOUTS = 20;

export function pathTo({ paths }: SharedState, peer: ReplicaId): PeerPath {
  const known = paths.byPeer.get(peer);
  if (known !== undefined) return known;

  const path = {
    unacknowledged: [],
    delays: [],
    baseMs: Number.POSITIVE_INFINITY,
    ackAt: 0,
    relayBytesPerMs: 0,
    wasExhausted: false,
  };
  paths.byPeer.set(peer, path);
  return path;
}

/** Returns U, the least uplink of an honest member, in bytes per ms. */
export const minUplinkRate = ({ parameters }: SharedState): number => 125 * parameters.uplinkMbit;

/** Returns the bytes that one copy of a batch takes on the uplink. */
export const batchBytes = (bundles: readonly SignedBundle[]): number =>
  bundles.reduce((sum, { payload }) => sum + payload.length + SIGNATURE_BYTES, FRAME_BYTES);

/** [LINK-4] Returns the time that busy event loops add to a round trip, in ms. */
export const eventLoopDelayMs = ({ paths }: SharedState): number => TURNS_PER_ROUND_TRIP * paths.lagMs;

/** [LINK-5] True if the uplink was full within this many T. */
export const wasUplinkFull = ({ paths, now, parameters }: SharedState, timeouts = FULL_TIMEOUTS): boolean =>
  now - paths.fullAt < timeouts * parameters.viewTimeoutMs;

export const connectedPeers = (s: SharedState): ReplicaId[] =>
  [...s.peers.keys()].filter((id) => s.peers.get(id)!.connected); // a key of the map

/** Returns the connected peers that have sent a message within the last T. */
export const livePeers = (s: SharedState): ReplicaId[] =>
  connectedPeers(s).filter((id) => s.now - (s.peers.get(id)!.heardAt ?? 0) <= s.parameters.viewTimeoutMs); // as above

/** Forgets the path when a connection opens or closes, because frames may be lost, and the route may be another. */
export function resetPath(s: SharedState, peer: ReplicaId): void {
  onAck(s, peer, Number.POSITIVE_INFINITY);
  s.paths.byPeer.delete(peer);
  s.paths.pendingAcks.delete(peer);
}

/**
 * [LINK-3] Resets each peer's shortest round trip to its latest one. A route can grow longer while its
 * connection stays open, and the old value would make the new route look like a queue.
 */
export function resetBaseRoundTrips({ paths }: SharedState): void {
  for (const path of paths.byPeer.values()) path.baseMs = path.delays.at(-1) ?? path.baseMs;
}

/**
 * [LINK-3] Returns the round trips to the nearest quorum and to the farthest live peer but `except`, in ms. Faulty
 * peers can make the first no longer than an honest peer's.
 * They could make the second as long as they like, so it has the assumed limit.
 */
export function roundTrips(s: SharedState, except?: ReplicaId): { quorumMs: number; farthestMs: number } {
  const peers = livePeers(s).filter((peer) => pathTo(s, peer).delays.length > 0);

  // Any member can make queues, by asking for blocks.
  // So a queue counts only as far as the send windows of two members make one.
  const roundTripMsTo = (peer: ReplicaId) => Math.min(pathTo(s, peer).baseMs + 2 * QUEUE_MS, ...pathTo(s, peer).delays);
  const others = peers.filter((peer) => peer !== except).map(roundTripMsTo);
  const sorted = peers.map(roundTripMsTo).sort((a, b) => a - b);

  // This replica is one member of the quorum, and the list counts from 0.
  const quorumMs = sorted[s.quorums.quorum - 2];
  if (quorumMs === undefined) return { quorumMs: ROUND_TRIP_MS_MAX, farthestMs: ROUND_TRIP_MS_MAX };

  // The (f+1)th longest round trip is no longer than that to some honest peer.
  const honestMs = sorted.at(-1 - s.quorums.f) ?? 0;
  return { quorumMs, farthestMs: Math.min(Math.max(0, ...others), Math.max(ROUND_TRIP_MS_MAX, honestMs)) };
}

/** [LINK-3] Returns the round trip to the nearest quorum without any queue, in ms. 0 until a quorum is measured. */
export function baseQuorumRoundTripMs(s: SharedState): number {
  const trips = livePeers(s).map((peer) => pathTo(s, peer).baseMs);
  return trips.filter(Number.isFinite).sort((a, b) => a - b)[s.quorums.quorum - 2] ?? 0;
}

/** Returns the bytes that a peer has not acknowledged within its round trip. A long path alone holds many more. */
function overdueBytes({ now }: SharedState, { unacknowledged, baseMs }: PeerPath): number {
  const dueAt = now - Math.min(baseMs, ROUND_TRIP_MS_MAX);
  return unacknowledged.reduce((sum, { bytes, sentAt }) => (sentAt <= dueAt ? sum + bytes : sum), 0);
}

/** [LINK-1] Sends a batch to those of the peers that keep up. Returns its flight, or 0 if it asks for no answer. */
export function sendBatch(
  s: SharedState,
  peers: readonly ReplicaId[],
  bundles: readonly SignedBundle[],
  number = 0,
): number {
  const { paths, uplink, now } = s;
  const bytesMax = Math.max(OVERDUE_BYTES_MIN, (2 * uplink.bytesMax) / peers.length);
  const to = peers.filter((peer) => overdueBytes(s, pathTo(s, peer)) < bytesMax);

  // Bytes without a flight count as gone at a quarter of U. If the rest fills a quarter of the window, a flight begins.
  const drainedBytes = ((now - paths.sinceLastFlight.at) * minUplinkRate(s)) / 4;
  const earlierBytes = Math.max(0, paths.sinceLastFlight.bytes - drainedBytes);
  const bytes = Math.ceil(earlierBytes) + batchBytes(bundles) * to.length;
  const flight = bytes > uplink.bytesMax / 4 ? beginFlight(s, to, bytes) : 0;
  paths.sinceLastFlight = { bytes: flight === 0 ? bytes : 0, at: now };

  s.out.sendTo(to, { kind: 'batch', epoch: s.epoch, number, flight, bundles });
  return flight;
}

/** [LINK-3] Measures the round trips to these peers. */
export function sendProbe(s: SharedState, to: readonly ReplicaId[]): void {
  s.out.sendTo(to, { kind: 'batch', epoch: s.epoch, number: 0, flight: beginFlight(s, to, 0), bundles: [] });
}

function beginFlight(s: SharedState, to: readonly ReplicaId[], bytes: number): number {
  const flight = ++s.paths.flight;
  for (const peer of to) pathTo(s, peer).unacknowledged.push({ flight, bytes: bytes / to.length, sentAt: s.now });
  if (bytes === 0) return flight;

  // The flight stays in the send window until a quorum has it. This replica is one member of that quorum.
  s.paths.missingAcks.set(flight, Math.max(1, Math.min(to.length, s.quorums.quorum - 1)));
  s.uplink.recordSent(flight, bytes, s.now);
  return flight;
}

/** Acknowledges the peers' flights, and gives up lost flights. A peer gets one acknowledgement in n ms at most. */
export function ackAndExpireFlights(s: SharedState): void {
  const { paths, uplink, now } = s;
  const { viewTimeoutMs } = s.parameters;
  uplink.slackMs = Math.min(viewTimeoutMs, wasUplinkFull(s, 1) ? paths.lagMs : eventLoopDelayMs(s));

  for (const [peer, flight] of paths.pendingAcks) {
    if (!s.out.isDueOrSchedule(pathTo(s, peer).ackAt, now)) continue;
    s.out.sendTo(peer, { kind: 'ack', epoch: s.epoch, flight });
    pathTo(s, peer).ackAt = now + s.members.length;
    paths.pendingAcks.delete(peer);
  }

  // [LINK-1] A long queue must not look like a loss, or the window would feed it.
  const lostMs = LOST_TIMEOUTS[isByzantine(s.chainState.document.protocol) ? 'pbft' : 'crash'] * viewTimeoutMs;
  for (const [flight, { sentAt, load }] of uplink.flights) {
    if (now - sentAt <= lostMs + transferMs(load)) break;
    uplink.removeFlight(flight);
    paths.missingAcks.delete(flight);
  }

  for (const { unacknowledged } of paths.byPeer.values())
    while (now - (unacknowledged[0]?.sentAt ?? now) > lostMs + transferMs(uplink.bytes)) unacknowledged.shift();
}

/** [LINK-1] Notes that the peer has every flight up to `seen`. A flight leaves the window when a quorum has it. */
export function onAck(s: SharedState, peer: ReplicaId, seen: number): void {
  const { missingAcks } = s.paths;
  const path = pathTo(s, peer);
  const arrived = path.unacknowledged.filter(({ flight }) => flight <= seen);
  path.unacknowledged = path.unacknowledged.slice(arrived.length);

  for (const { flight, sentAt } of arrived) {
    if (flight === seen) recordRoundTrip(s, path, s.now - sentAt);

    const missing = missingAcks.get(flight) ?? 0;
    if (missing > 1) missingAcks.set(flight, missing - 1);
    if (missing !== 1) continue;

    // This acknowledgement completes the quorum. It measures the delay of the newest flight only.
    missingAcks.delete(flight);

    if (flight === seen) s.uplink.recordAck(flight, s.now, uplinkQueueMs(s));
    else s.uplink.removeFlight(flight);
  }
}

/** [LINK-3] Notes the time from a flight to its acknowledgement by one peer. */
function recordRoundTrip(s: SharedState, path: PeerPath, ms: number): void {
  const { uplink } = s;
  path.delays = [...path.delays, ms].slice(-DELAY_SAMPLES);
  path.baseMs = Math.min(ms, path.baseMs);

  // If even the smallest window shows a delay, the route has grown longer, so the base moves towards the new delay.
  if (uplink.isPathLonger && uplink.bytes <= 2 * uplink.bytesMax) path.baseMs += (ms - path.baseMs) / 4;

  // [LINK-5] Votes and answers are outside the window, and can fill the uplink alone.
  const isWindowMostlyEmpty = 2 * uplink.bytes < uplink.bytesMax;
  if (isWindowMostlyEmpty && isUplinkQueueLong(s)) s.paths.fullAt = s.now;
}

/** True if the queue on the uplink is longer than the send window aims at. */
export const isUplinkQueueLong = (s: SharedState): boolean => uplinkQueueMs(s) > QUEUE_MS + s.uplink.slackMs;

/** [BUDGET-2] True if the path is measured, and its own queue is no longer than the send window aims at. */
export const isPathClear = (s: SharedState, path: PeerPath): boolean =>
  path.delays.length > 0 && pathQueueMs(s, path) <= QUEUE_MS + s.uplink.slackMs;

/** Returns the queue that a measured path shows, in ms. */
function pathQueueMs({ now }: SharedState, { delays, baseMs, unacknowledged }: PeerPath): number {
  const waitingMs = now - (unacknowledged[0]?.sentAt ?? now);
  return Math.max(delays.at(-1)!, waitingMs) - baseMs; // a measured path has a delay
}

/**
 * [LINK-1] Returns the queue on the uplink, in ms.
 * Each peer shows one, and f peers can make the (f+1)th shortest neither short nor long.
 */
function uplinkQueueMs(s: SharedState): number {
  const measured = [...s.paths.byPeer.values()].filter(({ delays }) => delays.length > 0);
  const queues = measured.map((path) => pathQueueMs(s, path)).sort((a, b) => a - b);
  return queues[s.quorums.oneHonest - 1] ?? 0;
}
