// Stores the bodies of undecided bundles, and exchanges them between replicas (BODY-1 to BODY-5). This is batch
// dissemination; Castro, Practical Byzantine Fault Tolerance, 2001, section 5.1.5, calls it separate request
// transmission. forward.ts decides when a member sends its bundles, and this file is the exchange itself.
//
// A bundle is a client's signed batch of transactions. Its *body* is all its bytes, and its *reference* is a hash of 32
// bytes. A primary that sent every body to every backup would be limited by its own uplink. So members can send their
// bodies to each other, and a proposal then needs only the references. Three messages do this:
//
//   forward   member to primary    bodies; the primary does not answer
//   offer     member to all        bodies or only references, and the number of the offer
//   holding   answer to an offer   the references that the receiver holds, and those that it lacks
//
// A holding acknowledges the offer, and asks for the lacked bodies. The primary gets a copy, and so learns which
// bundles it can propose by reference (pbft/propose.ts). The delays of the acknowledgements also measure the round
// trips, and drive the send window (base/send-window.ts). A retransmission is only a reference, so a body travels again
// only if the receiver says that it lacks the body.
//
// Bodies go first, and the timers start afterwards. A block of 512 KiB takes 2.5 s to reach three peers at 5 Mbit/s,
// which is five view timeouts. But on full links ordering consists only of small messages, so no timeout must grow with
// the size of a block. Narwhal does the same with certificates of availability, which synod does not need (see the
// invariants). The price: an offer costs each peer two more signature checks and an answer, and a member serves its own
// clients at only its uplink's rate divided by n-1.
//
// Crash-fault mode has no references in proposals, so its rate is that of the leader's uplink. References would need
// another message and another recovery rule in each of five protocols.
//
// A peer's body goes through these states:
//
//   stored, in its sender's lane ──▶ in an accepted block ──▶ decided ──▶ dropped by a sweep
//
// A *lane* is the queue of one member's unproposed bundles, in the order of arrival. A primary fills its blocks from
// the lanes. A sweep also drops a body that can no longer be ordered, or that was not offered for 20 T, where T is the
// view timeout. In crash-fault mode only the leader gets offers, and it puts the bundles into its pool (mempool)
// instead of a lane.
//
// Invariants:
//   - The store is separate from the pool. The pool has quotas for clients, and refuses a second bundle with the same
//     sequence number. The store must not, because a proposal may name any body.
//   - Whatever a peer sends, it fills only its own share of the store and its own lane. It gets answers only at its own
//     rate.
//   - Agreement does not depend on this file, because a backup votes only for a block whose bodies it has. A false
//     holding costs time, and never safety.
//
// Example: of four members, node-0 is the primary. node-2 offers a body of 100 KiB to the other three. node-1 and
// node-3 each send a holding to node-2 and to node-0. Now node-0 knows that all members hold the body, and its proposal
// names the bundle in 32 bytes. The 300 KiB have used the uplink of node-2, and not that of the primary.

import { concat } from '../../crypto/bytes.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import { isByzantine } from '../base/modes.ts';
import { QUEUE_MS, THINNEST_BYTES_PER_MS, transferMs } from '../base/send-window.ts';
import { asHash, asMillis, type Hex, hexOf, type Millis, type ReplicaId } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { blockTransactionsMax, type Parameters } from '../chain/genesis.ts';
import { FORWARD_BUNDLES_MAX } from '../wire/limits.ts';
import type { Holding, Offer } from '../wire/replica-messages.ts';
import { costOf } from './pool-limits.ts';
import type { SharedState } from './state.ts';

/** The room for the bodies of all peers together. Each peer has an equal share. */
const STORE = { bundles: 6144, cost: 96 << 20 } as const;
/** A body that is not pooled is kept for this many T after it was last offered. */
const KEPT_TIMEOUTS = 20;
/** A peer gets no more bodies while it has not acknowledged this many bytes, and twice its part of the window. */
const UNACKNOWLEDGED_BYTES_MIN = 1 << 20;
/** The longest round trip between honest members that the bounds of progress assume. */
export const ROUND_TRIP_MS_MAX = 350;

const REFERENCE_BYTES = 32;
/** [LINK-3] A peer's round trip is the least of this many measurements. */
const DELAY_SAMPLES = 3;
/** [LINK-1] In crash-fault mode an unacknowledged offer counts as lost after this many T. */
const CRASH_LOST_TIMEOUTS = 2;
/** [REQ-6] All members are told of one overdue body at most once in this many T. */
const ANNOUNCE_TIMEOUTS = 2;
/** [BODY-4] The answers to f peers get the uplink divided by this. Each answer costs at least `bytesMin`. */
const ANSWERS = { uplinkDivisor: 3, bytesMin: 1_024 } as const;
/** [LINK-1] A lagging connection can idle the uplink for one T in this many. */
const PAUSE_PERIOD_TIMEOUTS = 6;

export interface KeptBody {
  readonly bundle: SignedBundle;
  /** The peer whose share holds the body. Null if the bundle is pooled here, or decided. */
  offeredBy: ReplicaId | null;
  at: Millis;
  /** When all members were last told that the body is here. */
  announcedAt: Millis | null;
}

/** The exchange with one peer. */
export interface BodyExchange {
  /** By reference: when the peer last said that it holds the body. */
  readonly held: Map<Hex, Millis>;
  /** The references that the peer waits for. */
  readonly asked: Set<Hex>;
  /** The offers that the peer has not acknowledged, oldest first, with their bodies. */
  unacknowledged: { readonly number: number; readonly bundles: readonly SignedBundle[]; readonly sentAt: Millis }[];
  /** The times from the last three offers to their acknowledgements, and the shortest such time on this connection. */
  delays: readonly number[];
  baseMs: number;
  /** The number of the peer's last offer. */
  seen: number;
  /** The peer's part of the store. */
  readonly share: { bundles: number; cost: number };
  /** [SHARE-1] How many more holdings of the peer are free. */
  holdingsDue: number;
  /** [BODY-4] A rate limit: the time at which the peer will have paid for the references that it has offered. */
  namedAt: number;
  /** [BODY-4] The same limit for the bodies that the peer has asked for. */
  answerAt: number;
  /** The number of the last offer that answered a request of the peer. */
  answered: number;
  /** [BODY-7] How often the peer has not sent the bodies of a block that it has voted for. */
  failures: number;
  /** [REQ-6] By reference: when the peer called the bundle overdue. */
  readonly overdue: Map<Hex, Millis>;
  /** [REQ-6] The earliest time of the next adoption from this peer. */
  adoptAt: number;
  /** [BODY-8] Until then, this replica proposes none of the peer's bodies that some member may lack. */
  pausedUntil: number;
  /** [BODY-9] The factor on the rate of those bodies, and when it last changed. */
  boost: { readonly factor: number; readonly at: number };
}

export class Bodies {
  /** By reference. */
  kept = new Map<Hex, KeptBody>();
  /** By sender, as a fair queue: the unproposed references, and whether each was offered to all. */
  lanes = new Map<ReplicaId, Map<Hex, boolean>>();
  exchanges = new Map<ReplicaId, BodyExchange>();
  /** The last key of the send window. An offer's key is its number. */
  number = 0;
  /** By offer in the send window: the acknowledgements that are still missing. */
  awaited = new Map<number, number>();
  /** [PACE-1] The usual time from accepting a block to its commit certificate. */
  votingMs = 0;
  /** [PACE-4] When this replica last proposed a block, and when a small block that waits is due (pacing.ts). */
  proposedAt = 0;
  proposeAt = Number.POSITIVE_INFINITY;
  /** [LINK-1] The end of the last pause for a lagging connection, and the earliest start of the next. */
  pause = { until: 0, nextAt: 0 };
  sweptAt = asMillis(0);
}

const references = new WeakMap<SignedBundle, Hex>();

/**
 * [BODY-1] Returns the hash of the bundle's digest and signature.
 * A client can sign one payload twice, and a block names one signature.
 */
export function referenceOf(sha256: Sha256, bundle: SignedBundle): Hex {
  const known = references.get(bundle);
  if (known !== undefined) return known;
  const reference = hexOf(asHash(sha256(concat(bundle.digest, bundle.signature))));
  references.set(bundle, reference);
  return reference;
}

/** Returns the exchange with this peer, and creates it at the first use. */
export function exchangeWith({ bodies }: SharedState, peer: ReplicaId): BodyExchange {
  const known = bodies.exchanges.get(peer);
  if (known !== undefined) return known;
  const exchange: BodyExchange = {
    held: new Map(),
    asked: new Set(),
    unacknowledged: [],
    delays: [],
    baseMs: Number.POSITIVE_INFINITY,
    seen: 0,
    share: { bundles: 0, cost: 0 },
    holdingsDue: 0,
    namedAt: 0,
    answerAt: 0,
    answered: 0,
    failures: 0,
    overdue: new Map(),
    adoptAt: 0,
    pausedUntil: 0,
    boost: { factor: 1, at: 0 },
  };
  bodies.exchanges.set(peer, exchange);
  return exchange;
}

export const connectedPeers = (s: SharedState): ReplicaId[] =>
  [...s.peers.keys()].filter((id) => s.peers.get(id)!.connected); // a key of the map

/** Returns the connected peers that were heard within the last T. */
export const livePeers = (s: SharedState): ReplicaId[] =>
  connectedPeers(s).filter((id) => s.now - (s.peers.get(id)!.heardAt ?? 0) <= s.parameters.viewTimeoutMs); // as above

/**
 * [BODY-2] True if the peer has lately said that it holds the body.
 * A peer drops a body after a while, and does not say so.
 */
export const holds = ({ now, parameters }: SharedState, { held }: BodyExchange, reference: Hex): boolean =>
  now - (held.get(reference) ?? Number.NEGATIVE_INFINITY) <= (KEPT_TIMEOUTS / 2) * parameters.viewTimeoutMs;

/**
 * Forgets what the peer holds, awaits and has shown about the path. Call it when a connection opens or closes: frames
 * may be lost, the peer may have restarted, and the path may be another.
 */
export function resetExchange(s: SharedState, peer: ReplicaId): void {
  const exchange = exchangeWith(s, peer);
  acknowledge(s, exchange, Number.POSITIVE_INFINITY);
  exchange.held.clear();
  exchange.asked.clear();
  Object.assign(exchange, { delays: [], baseMs: Number.POSITIVE_INFINITY });
}

/**
 * [LINK-3] Resets each peer's shortest round trip to the least of its latest ones. A route can grow longer while its
 * connection stays open, and the old value would make the new route look like a queue.
 */
export function forgetShortestTrips({ bodies }: SharedState): void {
  for (const exchange of bodies.exchanges.values()) exchange.baseMs = Math.min(...exchange.delays);
}

/**
 * [LINK-3] Returns the round trips to the nearest quorum and to the farthest live peer that `counts`, in ms. Faulty
 * peers can make the first no longer than an honest peer's.
 * They could make the second as long as they like, so it has the assumed limit.
 */
export function roundTrips(s: SharedState, counts = (_: ReplicaId) => true): { quorumMs: number; farthestMs: number } {
  const peers = livePeers(s).filter((peer) => exchangeWith(s, peer).delays.length > 0);
  // Any member can make queues, by asking for blocks.
  // So a queue counts only as far as the send windows of two members make one.
  const msTo = (peer: ReplicaId) =>
    Math.min(exchangeWith(s, peer).baseMs + 2 * QUEUE_MS, ...exchangeWith(s, peer).delays);
  const others = peers.filter(counts).map(msTo);
  const sorted = peers.map(msTo).sort((a, b) => a - b);
  // This replica is one member of the quorum, and the list counts from 0.
  const quorumMs = sorted[s.quorums.quorum - 2];
  if (quorumMs === undefined) return { quorumMs: ROUND_TRIP_MS_MAX, farthestMs: ROUND_TRIP_MS_MAX };
  // The (f+1)th longest round trip is no longer than that to some honest peer.
  const honestMs = sorted.at(-1 - s.quorums.f) ?? 0;
  return { quorumMs, farthestMs: Math.min(Math.max(0, ...others), Math.max(ROUND_TRIP_MS_MAX, honestMs)) };
}

/** [LINK-3] Returns the round trip to the nearest quorum without any queue, in ms. 0 until a quorum is measured. */
export function bareTripMs(s: SharedState): number {
  const trips = livePeers(s).map((peer) => exchangeWith(s, peer).baseMs);
  return trips.filter(Number.isFinite).sort((a, b) => a - b)[s.quorums.quorum - 2] ?? 0;
}

/**
 * [PACE-1] Returns the round trip by which the primary is judged, in ms. The primary's own does not count. A backup
 * beyond the nearest quorum counts only as far as votes take that long, which they do if near members withhold theirs.
 */
export function neededTripMs(s: SharedState): number {
  const { quorumMs, farthestMs } = roundTrips(s, (peer) => peer !== s.forwarder.to);
  return Math.max(quorumMs, Math.min(farthestMs, s.bodies.votingMs));
}

// ---- the store ------------------------------------------------------------------------------------------------------

/** [BODY-2] True if `used` is less than this part of one peer's share of the store. */
export const isWithinShare = ({ members }: SharedState, used: BodyExchange['share'], part = 1): boolean =>
  used.bundles * (members.length - 1) < part * STORE.bundles && used.cost * (members.length - 1) < part * STORE.cost;

/** [BODY-2] True if the sender's share of the store has room for another body. */
export const hasShare = (s: SharedState, sender: ReplicaId): boolean =>
  isWithinShare(s, s.bodies.exchanges.get(sender)?.share ?? { bundles: 0, cost: 0 });

/** Stores the body, or keeps it longer. From now on it counts against the share of `offeredBy`. */
export function keep(s: SharedState, bundle: SignedBundle, offeredBy: ReplicaId | null = null): KeptBody {
  const reference = referenceOf(s.sha256, bundle);
  const body = s.bodies.kept.get(reference) ?? { bundle, offeredBy: null, at: s.now, announcedAt: null };
  s.bodies.kept.set(reference, body);
  count(s, body, -1);
  body.offeredBy = offeredBy;
  body.at = s.now;
  count(s, body, 1);
  return body;
}

/** Adds the body to its sender's share of the store, or subtracts it. */
function count(s: SharedState, { bundle, offeredBy }: KeptBody, sign: 1 | -1): void {
  if (offeredBy === null) return;
  const { share } = exchangeWith(s, offeredBy);
  share.bundles += sign;
  share.cost += sign * costOf(bundle);
}

/**
 * Puts a stored body into a member's lane.
 * A body that was only forwarded moves to the end when it is offered, as it does at its sender.
 */
export function enterLane(s: SharedState, member: ReplicaId, bundle: SignedBundle, isOffered: boolean): void {
  const reference = referenceOf(s.sha256, bundle);
  const lane = s.bodies.lanes.get(member) ?? new Map<Hex, boolean>();
  s.bodies.lanes.set(member, lane);
  if (lane.get(reference) === true) return;
  lane.delete(reference);
  lane.set(reference, isOffered);
  s.mayPropose = true;
}

export function leaveLanes({ bodies }: SharedState, reference: Hex): void {
  for (const [member, lane] of bodies.lanes) if (lane.delete(reference) && lane.size === 0) bodies.lanes.delete(member);
}

/**
 * Frees the shares of decided bodies.
 * The bodies stay until a sweep, because a member that lacks one may still ask for it.
 */
export function releaseDecided(s: SharedState, bundles: readonly SignedBundle[]): void {
  if (s.bodies.kept.size === 0) return;
  for (const bundle of bundles) {
    const reference = referenceOf(s.sha256, bundle);
    leaveLanes(s, reference);
    if (s.bodies.kept.has(reference)) keep(s, bundle);
  }
}

/** [BODY-2] Twice in T: drops the bodies that nobody needs, and takes lost offers out of the window. */
export function sweepBodies(s: SharedState): void {
  const { bodies, now } = s;
  const { viewTimeoutMs } = s.parameters;
  if (now - bodies.sweptAt < viewTimeoutMs / 2) return;
  bodies.sweptAt = now;
  const exchanges = [...bodies.exchanges.values()];
  for (const [reference, body] of bodies.kept) {
    if (now - body.at < viewTimeoutMs / 2 || s.pool.has(body.bundle.digest)) continue;
    // A client could otherwise fill an honest peer's share with the rivals of decided bundles.
    const isAwaited = body.offeredBy !== null && isPossible(s, body.bundle);
    if (isAwaited && now - body.at <= KEPT_TIMEOUTS * viewTimeoutMs) continue;
    bodies.kept.delete(reference);
    count(s, body, -1);
    leaveLanes(s, reference);
    for (const { held } of exchanges) held.delete(reference);
  }
  forgetLostOffers(s);
}

/** Stops waiting for the acknowledgements of old offers, and takes those offers out of the send window. */
function forgetLostOffers(s: SharedState): void {
  const { bodies, now } = s;
  const { viewTimeoutMs } = s.parameters;
  for (const exchange of bodies.exchanges.values())
    exchange.unacknowledged = exchange.unacknowledged.filter(
      ({ sentAt }) => now - sentAt <= KEPT_TIMEOUTS * viewTimeoutMs,
    );
  // [LINK-1] A long queue must not look like a loss, or the window would feed it.
  // Under PBFT the answer to a probe clears a lost offer.
  const lostMs = (isByzantine(s.chainState.document.protocol) ? KEPT_TIMEOUTS : CRASH_LOST_TIMEOUTS) * viewTimeoutMs;
  for (const number of bodies.awaited.keys()) {
    const { sentAt = now, load = 0 } = s.uplink.flights.get(number) ?? {};
    if (now - sentAt <= lostMs + transferMs(load)) continue;
    s.uplink.forget(number);
    bodies.awaited.delete(number);
  }
}

// ---- receiving ------------------------------------------------------------------------------------------------------

/**
 * True unless the bundle is ruled out.
 * Its sender may be a few blocks ahead, so a bundle that is only too early here is possible.
 */
export function isPossible(s: SharedState, bundle: SignedBundle): boolean {
  const problem = s.pool.chainStateProblem(bundle, s);
  return problem === null || problem === 'valid-until-too-far' || problem === 'sequence-gap';
}

/** [BODY-3] Takes a peer's bundle: under PBFT into that peer's lane, and in crash-fault mode into the pool. */
export function takeFrom(s: SharedState, peer: ReplicaId, bundle: SignedBundle, isOffered: boolean): void {
  if (!hasShare(s, peer) || !isPossible(s, bundle)) return;
  keep(s, bundle, peer);
  if (isByzantine(s.chainState.document.protocol)) return enterLane(s, peer, bundle, isOffered);
  if (isWithinShare(s, s.pool.usedBy(peer))) s.pool.admit(bundle, s, peer);
  s.mayPropose = true;
}

/**
 * [BODY-3] Stores the bodies, and tells the sender and the primary what is here.
 * Everybody is told of an overdue body, at most once in 2 T.
 */
export function onOffer(s: SharedState, offer: Offer, sender: ReplicaId, primary: ReplicaId | null): void {
  const exchange = exchangeWith(s, sender);
  exchange.seen = offer.number;
  expectHoldings(s);
  // [BODY-4] References cost their sender as little as the answer costs here, so the sender pays for that answer.
  const named = exchange.namedAt - s.now > s.parameters.viewTimeoutMs ? [] : offer.references;
  exchange.namedAt = Math.max(exchange.namedAt, s.now) + priceOf(s, REFERENCE_BYTES * named.length);
  const known = named.flatMap((reference) => s.bodies.kept.get(reference)?.bundle ?? []);
  for (const bundle of [...known, ...offer.bundles]) takeFrom(s, sender, bundle, true);
  const all = [...named, ...offer.bundles.map((bundle) => referenceOf(s.sha256, bundle))];
  // `takeFrom` has stamped each body that it kept with the current time.
  const held = all.filter((reference) => s.bodies.kept.get(reference)?.at === s.now);
  noteHeld(s, exchange, held);
  const to = new Set([sender, held.length > 0 ? (primary ?? sender) : sender]);
  for (const reference of offer.isOverdue ? held : []) {
    const body = s.bodies.kept.get(reference)!; // it is held
    if (body.announcedAt === null || s.now - body.announcedAt >= ANNOUNCE_TIMEOUTS * s.parameters.viewTimeoutMs) {
      for (const peer of s.peers.keys()) to.add(peer);
      body.announcedAt = s.now;
    }
    if (!exchange.overdue.has(reference)) trim(exchange.overdue.set(reference, s.now));
  }
  to.delete(s.self);
  sayHolding(s, [...to], {
    offeredBy: sender,
    held,
    lacked: named.filter((reference) => !s.bodies.kept.has(reference)),
  });
}

/** Sends a `holding`, which also acknowledges the offers of `offeredBy` so far. */
export function sayHolding(
  s: SharedState,
  to: readonly ReplicaId[],
  fields: Pick<Holding, 'offeredBy' | 'held' | 'lacked'>,
): void {
  s.out.say(to, { kind: 'holding', epoch: s.epoch, seen: exchangeWith(s, fields.offeredBy).seen, ...fields });
}

/** [SHARE-1] Allows each peer one more holding without a charge, because an offer causes one. */
function expectHoldings(s: SharedState): void {
  for (const peer of s.peers.keys()) {
    const exchange = exchangeWith(s, peer);
    exchange.holdingsDue = Math.min(FORWARD_BUNDLES_MAX, exchange.holdingsDue + 1);
  }
}

/** [BODY-4] Notes what the peer holds, and queues the bodies that it asks this replica for. */
export function onHolding(s: SharedState, { offeredBy, seen, held, lacked }: Holding, sender: ReplicaId): void {
  const exchange = exchangeWith(s, sender);
  exchange.holdingsDue = Math.max(-FORWARD_BUNDLES_MAX, exchange.holdingsDue - 1);
  noteHeld(s, exchange, held);
  for (const reference of held) exchange.asked.delete(reference);
  for (const reference of lacked) exchange.held.delete(reference);
  s.mayPropose ||= held.length > 0;
  if (offeredBy !== s.self) return;
  acknowledge(s, exchange, seen);
  // A body that is on its way to the peer is not sent twice.
  const sent = lacked.length === 0 ? [] : exchange.unacknowledged.flatMap(({ bundles }) => bundles);
  const coming = new Set(sent.map((bundle) => referenceOf(s.sha256, bundle)));
  for (const reference of lacked) if (!coming.has(reference)) exchange.asked.add(reference);
  trim(exchange.asked);
}

function noteHeld({ now }: SharedState, { held }: BodyExchange, references: readonly Hex[]): void {
  for (const reference of references) held.set(reference, now);
  trim(held);
}

/** Forgets the oldest references if there are far more than the store can hold. */
function trim(references: Set<Hex> | Map<Hex, Millis>): void {
  for (const oldest of references.keys()) {
    if (references.size <= 2 * STORE.bundles) break;
    references.delete(oldest);
  }
}

/**
 * [LINK-1] Notes that the peer has every offer up to `seen`.
 * An offer leaves the window when all but f of its receivers have it.
 */
function acknowledge(s: SharedState, exchange: BodyExchange, seen: number): void {
  const { awaited } = s.bodies;
  const arrived = exchange.unacknowledged.filter(({ number }) => number <= seen);
  exchange.unacknowledged = exchange.unacknowledged.slice(arrived.length);
  for (const { number, sentAt } of arrived) {
    if (number === seen) measure(s, exchange, s.now - sentAt);
    const missing = awaited.get(number) ?? 0;
    // The offer is delivered with the last acknowledgement that it needs. Only the newest offer's delay is known.
    if (missing > 1) awaited.set(number, missing - 1);
    if (missing !== 1) continue;
    awaited.delete(number);
    if (number === seen) s.uplink.delivered(number, s.now, queueMs(s));
    else s.uplink.forget(number);
  }
}

/** [LINK-3] Notes the time from an offer to its acknowledgement by this peer. */
function measure(s: SharedState, exchange: BodyExchange, ms: number): void {
  const { uplink } = s;
  exchange.delays = [...exchange.delays, ms].slice(-DELAY_SAMPLES);
  exchange.baseMs = Math.min(ms, exchange.baseMs);
  // If even the smallest window shows a delay, the route has grown longer, so the base moves towards the new delay.
  if (uplink.isPathLonger && uplink.bytes <= 2 * uplink.bytesMax) exchange.baseMs += (ms - exchange.baseMs) / 4;
  // [LINK-5] Answers to catch-up requests are outside the window, and can fill the uplink alone.
  if (2 * uplink.bytes < uplink.bytesMax && queueMs(s) > QUEUE_MS + uplink.slackMs) s.forwarder.blockedAt = s.now;
}

/**
 * [LINK-1] Returns the queue on the uplink, in ms.
 * Each peer shows one, and f peers can make the (f+1)th shortest neither short nor long.
 */
function queueMs(s: SharedState): number {
  const measured = [...s.bodies.exchanges.values()].filter(({ delays }) => delays.length > 0);
  const queueOf = ({ delays, baseMs, unacknowledged }: BodyExchange) => {
    const waitingMs = s.now - (unacknowledged[0]?.sentAt ?? s.now);
    return Math.max(delays.at(-1)!, waitingMs) - baseMs; // a measured peer has a delay
  };
  const queues = measured.map(queueOf).sort((a, b) => a - b);
  return queues[s.quorums.oneHonest - 1] ?? 0;
}

// ---- sending --------------------------------------------------------------------------------------------------------

export const bytesOf = (bundles: readonly SignedBundle[]): number =>
  bundles.reduce((sum, { payload }) => sum + payload.length, 0);

/** [REQ-1] The bundles of one message or block. The first one always fits. */
export class BundleBatch {
  readonly bundles: SignedBundle[] = [];
  #bytes: number;
  #transactions: number;
  readonly #bundlesMax: number;

  constructor(parameters: Parameters, bytesMax: number, bundlesMax = FORWARD_BUNDLES_MAX) {
    this.#bytes = Math.min(bytesMax, parameters.blockBytesMax);
    this.#transactions = blockTransactionsMax(parameters);
    this.#bundlesMax = bundlesMax;
  }

  fits({ payload, transactions }: SignedBundle): boolean {
    const { length } = this.bundles;
    return (
      length === 0 ||
      (length < this.#bundlesMax && payload.length <= this.#bytes && transactions.length <= this.#transactions)
    );
  }

  /** Adds the bundle if it fits, and returns whether it did. */
  add(bundle: SignedBundle): boolean {
    if (!this.fits(bundle)) return false;
    this.bundles.push(bundle);
    this.#bytes -= bundle.payload.length;
    this.#transactions -= bundle.transactions.length;
    return true;
  }
}

/** [BODY-5] True if the peer has so many bytes unacknowledged that it gets only references. */
function isClogged(s: SharedState, { unacknowledged }: BodyExchange): boolean {
  const bytes = unacknowledged.reduce((sum, { bundles }) => sum + bytesOf(bundles), 0);
  return bytes >= Math.max(UNACKNOWLEDGED_BYTES_MIN, (2 * s.uplink.bytesMax) / (s.members.length - 1));
}

/**
 * [BODY-5] Sends one offer to the peers `to`, and returns its number. The peers in `withBodies` get the bodies, unless
 * they have stopped acknowledging. The others get the references.
 */
export function offer(
  s: SharedState,
  bundles: readonly SignedBundle[],
  {
    to,
    withBodies = [],
    isOverdue = false,
  }: { to: readonly ReplicaId[]; withBodies?: readonly ReplicaId[]; isOverdue?: boolean },
): number {
  const number = ++s.bodies.number;
  const served = withBodies.filter((peer) => !isClogged(s, exchangeWith(s, peer)));
  const others = to.filter((peer) => !served.includes(peer));
  const common = { kind: 'offer', epoch: s.epoch, number, isOverdue } as const;
  if (served.length > 0) s.out.say(served, { ...common, references: [], bundles });
  if (others.length > 0)
    s.out.say(others, { ...common, references: bundles.map((bundle) => referenceOf(s.sha256, bundle)), bundles: [] });
  for (const peer of to)
    exchangeWith(s, peer).unacknowledged.push({ number, bundles: served.includes(peer) ? bundles : [], sentAt: s.now });
  expectHoldings(s);
  return number;
}

/**
 * Returns this replica's uplink in bytes per ms:
 * what the send window has shown, and at least what the bounds of progress assume.
 */
export const uplinkRate = ({ uplink }: SharedState): number => Math.max(THINNEST_BYTES_PER_MS, uplink.shownBytesPerMs);

/** [BODY-4] Returns the price of an answer, in ms. The answers to f peers get a third of the uplink together. */
const priceOf = (s: SharedState, bytes: number): number =>
  (ANSWERS.uplinkDivisor * s.quorums.f * bytes) / uplinkRate(s);

/** True if a block is undecided, and none has been decided for T/2. */
const isStalled = (s: SharedState): boolean =>
  s.chain.length > 0 && s.now - s.decidedAt > s.parameters.viewTimeoutMs / 2;
const awaitsAnswer = ({ unacknowledged, answered }: BodyExchange): boolean =>
  unacknowledged.some(({ number }) => number === answered);

/**
 * [BODY-4] True while the chain may be waiting for an answer that this replica has sent lately.
 * New bundles would only delay it.
 */
export const isRepairing = (s: SharedState): boolean =>
  isStalled(s) && [...s.bodies.exchanges.values()].some((each) => each.answerAt > s.now && awaitsAnswer(each));

/**
 * [LINK-1] True while new bundles wait for a lagging connection. A full uplink gives all connections equal shares, so
 * one that has had to carry more would never catch up.
 * A peer can pretend to lag, so the uplink idles for a sixth of the time at most.
 */
export function pausesForLag(s: SharedState): boolean {
  const { bodies, now } = s;
  const { viewTimeoutMs } = s.parameters;
  if (now >= bodies.pause.until && now < bodies.pause.nextAt) return false;
  const queuedMs = queueMs(s);
  const lags = ({ delays, baseMs, unacknowledged }: BodyExchange) =>
    (delays.at(-1) ?? 0) - baseMs > queuedMs + viewTimeoutMs / 2 &&
    unacknowledged.some(({ bundles }) => bundles.length > 0);
  if (!livePeers(s).some((peer) => lags(exchangeWith(s, peer)))) return false;
  if (now >= bodies.pause.nextAt)
    bodies.pause = {
      until: now + queuedMs + viewTimeoutMs,
      nextAt: now + queuedMs + PAUSE_PERIOD_TIMEOUTS * viewTimeoutMs,
    };
  return true;
}

/**
 * [BODY-4] Sends the bodies that peers have asked for, as soon as each peer has acknowledged the last ones,
 * and paid for them.
 */
export function answerRequests(s: SharedState): void {
  // The chain may be waiting for the peer, so the peer then has credit for a block.
  const creditMs = isStalled(s) ? priceOf(s, s.parameters.blockBytesMax) : 0;
  for (const [peer, exchange] of s.bodies.exchanges) {
    if (exchange.asked.size === 0 || s.now + creditMs < exchange.answerAt || isClogged(s, exchange)) continue;
    if (awaitsAnswer(exchange)) continue;
    const batch = new BundleBatch(s.parameters, ((QUEUE_MS + roundTrips(s).quorumMs) * uplinkRate(s)) / s.quorums.f);
    const accepted = new Map(
      s.chain.flatMap(({ block }) => block.bundles).map((each) => [referenceOf(s.sha256, each), each]),
    );
    for (const reference of exchange.asked) {
      const bundle = s.bodies.kept.get(reference)?.bundle ?? accepted.get(reference);
      if (bundle !== undefined && !batch.add(bundle)) break;
      exchange.asked.delete(reference);
    }
    // An empty answer has a price too, because finding nothing takes time.
    exchange.answerAt =
      Math.max(exchange.answerAt, s.now) + priceOf(s, Math.max(ANSWERS.bytesMin, bytesOf(batch.bundles)));
    if (batch.bundles.length > 0) exchange.answered = offer(s, batch.bundles, { to: [peer], withBodies: [peer] });
  }
}
