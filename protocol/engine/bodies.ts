// The bodies of undecided bundles, and their exchange between replicas (BODY-1 to BODY-5, ADR 29). An `offer` carries bodies or their
// references, and a `holding` acknowledges it. Castro, Practical Byzantine Fault Tolerance, 2001, section 5.1.5: separate request transmission.
// This store is apart from the pool: its bodies start no timer, and no quota of a client refuses them.

import { concat } from '../../crypto/bytes.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import { isByzantine } from '../base/modes.ts';
import { transferMs } from '../base/send-window.ts';
import { asHash, asMillis, type Hex, hexOf, type Millis, plus, type ReplicaId } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { blockTransactionsMax, type Parameters } from '../chain/genesis.ts';
import { FORWARD_BUNDLES_MAX } from '../wire/limits.ts';
import type { Holding, Offer } from '../wire/replica-messages.ts';
import { costOf } from './pool-limits.ts';
import type { SharedState } from './state.ts';

/** The room for the bodies of all peers together, and the least room of one peer. */
const STORE = { bundles: 6144, cost: 96 << 20 } as const;
const SHARE_MIN = { bundles: 64, cost: 2 << 20 } as const;
/** A body that is not pooled is kept for this many T after it was last offered. */
const KEPT_TIMEOUTS = 20;
/** The most references that are remembered as held, or as asked for, by one peer. */
const REMEMBERED_MAX = 8192;
/** A peer gets no more bodies while it has not acknowledged this many bytes, and twice its part of the window. */
const UNACKNOWLEDGED_BYTES_MIN = 1 << 20;
const MESSAGE_BYTES_MAX = 512 << 10;
/** The credit of a peer for holdings: what f faulty peers can make it send at once. This many references count as one more holding. */
const HOLDINGS_DUE_MAX = STORE.bundles / 3;
const REFERENCES_PER_HOLDING = 64;
/** A backup takes this many overdue bundles from a peer in each heartbeat. One is enough to start a timer. */
const OVERDUE_TAKEN_MAX = 4;

/** Each acknowledgement leaves this part of the longest delay. */
const DELAY_MEMORY = 7 / 8;

export interface KeptBody {
  readonly bundle: SignedBundle;
  /** The peer whose share holds the body. Null if the body is here only because the bundle is pooled. */
  readonly offeredBy: ReplicaId | null;
  at: Millis;
  /** The `Pool.view` in which the primary was last told that the body is here. */
  toldIn: number | null;
  /** By peer: the number of the last offer that carried the body to that peer, or that was sent behind the body. */
  readonly givenIn: Map<ReplicaId, number>;
}

/** The exchange with one peer. */
export interface BodyExchange {
  /** The references that the peer says it holds, and those that it waits for. */
  readonly held: Set<Hex>;
  readonly asked: Set<Hex>;
  /** The offers with bodies that the peer has not acknowledged, oldest first, and their bytes. The thinnest uplink delivers each by `dueAt`. */
  unacknowledged: {
    readonly number: number;
    readonly bytes: number;
    readonly isAnswer: boolean;
    readonly sentAt: Millis;
    readonly dueAt: number;
  }[];
  bytes: number;
  /** [LINK-6] The longest recent time from an offer to the peer's acknowledgement, in ms. */
  delayMs: number;
  /** The number of the peer's last offer. */
  seen: number;
  /** The peer's part of the store. */
  readonly share: { bundles: number; cost: number };
  /** [SHARE-7] How many more holdings of the peer are free. */
  holdingsDue: number;
  overdueAt: Millis;
  /** The earliest time of the next answer. */
  answerAt: Millis;
  /** [BODY-9] Until then, the peer does not count as a holder. */
  doubtedUntil: Millis;
}

export class Bodies {
  /** By reference. Every pooled bundle is here too. */
  kept = new Map<Hex, KeptBody>();
  exchanges = new Map<ReplicaId, BodyExchange>();
  /** The last key of the send window. An offer's key is its number. */
  number = 0;
  /** By offer: the acknowledgements that are missing until the offer has left the window. */
  awaited = new Map<number, number>();
  /** [BODY-10] Offered bodies that the pool refused for a rival. */
  rivals = new Set<Hex>();
  sweptAt = asMillis(0);
}

const references = new WeakMap<SignedBundle, Hex>();

/** [BODY-1] Returns the hash of the bundle's digest and signature. A client can sign one payload twice, and a block names one signature. */
export function referenceOf(sha256: Sha256, bundle: SignedBundle): Hex {
  const known = references.get(bundle);
  if (known !== undefined) return known;
  const reference = hexOf(asHash(sha256(concat(bundle.digest, bundle.signature))));
  references.set(bundle, reference);
  return reference;
}

export function exchangeWith({ bodies }: SharedState, peer: ReplicaId): BodyExchange {
  const known = bodies.exchanges.get(peer);
  if (known !== undefined) return known;
  const exchange: BodyExchange = {
    held: new Set(),
    asked: new Set(),
    unacknowledged: [],
    bytes: 0,
    delayMs: 0,
    seen: 0,
    share: { bundles: 0, cost: 0 },
    holdingsDue: HOLDINGS_DUE_MAX,
    overdueAt: asMillis(0),
    answerAt: asMillis(0),
    doubtedUntil: asMillis(0),
  };
  bodies.exchanges.set(peer, exchange);
  return exchange;
}

export function connectedPeers(s: SharedState): ReplicaId[] {
  const found: ReplicaId[] = [];
  for (const [id, { connected }] of s.peers) if (connected) found.push(id);
  return found;
}

/** Called when a connection opens or closes. Frames may be lost, and the peer may have restarted. */
export function resetExchange(s: SharedState, peer: ReplicaId): void {
  const exchange = exchangeWith(s, peer);
  acknowledge(s, exchange, Number.POSITIVE_INFINITY);
  exchange.held.clear();
  exchange.asked.clear();
}

// ---- the store ------------------------------------------------------------------------------------------------------

/** Returns how much of the store one peer may fill. */
export function shareMax({ members }: SharedState): BodyExchange['share'] {
  const peers = members.length - 1;
  return {
    bundles: Math.max(SHARE_MIN.bundles, STORE.bundles / peers),
    cost: Math.max(SHARE_MIN.cost, STORE.cost / peers),
  };
}

/** Stores the body, unless it is here already. */
export function keep(s: SharedState, bundle: SignedBundle, offeredBy: ReplicaId | null = null): KeptBody {
  const reference = referenceOf(s.sha256, bundle);
  const known = s.bodies.kept.get(reference);
  if (known !== undefined) return known;
  const body = { bundle, offeredBy, at: s.now, toldIn: null, givenIn: new Map() };
  s.bodies.kept.set(reference, body);
  count(s, body, 1);
  return body;
}

function count(s: SharedState, { bundle, offeredBy }: KeptBody, sign: 1 | -1): void {
  if (offeredBy === null) return;
  const { share } = exchangeWith(s, offeredBy);
  share.bundles += sign;
  share.cost += sign * costOf(bundle);
}

function drop(s: SharedState, reference: Hex): void {
  const body = s.bodies.kept.get(reference);
  if (body === undefined) return;
  s.bodies.kept.delete(reference);
  s.bodies.rivals.delete(reference);
  count(s, body, -1);
  for (const { held } of s.bodies.exchanges.values()) held.delete(reference);
}

export function dropDecided(s: SharedState, bundles: readonly SignedBundle[]): void {
  if (s.bodies.kept.size > 0) for (const bundle of bundles) drop(s, referenceOf(s.sha256, bundle));
}

/** [BODY-2] Once in T: drops the bodies that nobody has ordered, and takes lost offers out of the window. */
export function sweepBodies(s: SharedState): void {
  const { bodies, now } = s;
  const { viewTimeoutMs } = s.parameters;
  if (now - bodies.sweptAt < viewTimeoutMs) return;
  bodies.sweptAt = now;
  // Faulty peers can offer bodies to one backup alone, which then tells the primary.
  expectHoldings(s, HOLDINGS_DUE_MAX / KEPT_TIMEOUTS);
  for (const [reference, { bundle, offeredBy, at }] of bodies.kept) {
    // A client could otherwise fill an honest peer's share with the rivals of decided bundles.
    const isAwaited = offeredBy !== null && s.pool.chainStateProblem(bundle, s) === null;
    const keptMs = isAwaited ? KEPT_TIMEOUTS * viewTimeoutMs : 0;
    if (now - at > keptMs && !s.pool.has(bundle.digest)) drop(s, reference);
  }
  for (const number of bodies.awaited.keys()) {
    const { sentAt = now, load = 0 } = s.uplink.flights.get(number) ?? {};
    if (now - sentAt <= viewTimeoutMs + transferMs(load)) continue;
    s.uplink.forget(number);
    bodies.awaited.delete(number);
  }
}

// ---- receiving ------------------------------------------------------------------------------------------------------

/** [BODY-2] True if the sender fills less than `shares` times its share of the store. */
export function hasShare(s: SharedState, sender: ReplicaId, shares = 1): boolean {
  const share = s.bodies.exchanges.get(sender)?.share;
  const most = shareMax(s);
  return share === undefined || (share.bundles < shares * most.bundles && share.cost < shares * most.cost);
}

/** True if the body is not here, and a block could still hold it. */
export const isNewBody = (s: SharedState, bundle: SignedBundle): boolean =>
  !s.bodies.kept.has(referenceOf(s.sha256, bundle)) && s.pool.chainStateProblem(bundle, s) === null;

/** [BODY-3] Stores the bodies, and tells the sender and the primary what is here. A replica that leads also pools the bundles. */
export function onOffer(s: SharedState, offer: Offer, sender: ReplicaId, primary: ReplicaId | null): void {
  const exchange = exchangeWith(s, sender);
  exchange.seen = offer.number;
  const leads = primary === null || primary === s.self;
  if (leads) expectHoldings(s, weightOf(offer.references.length + offer.bundles.length));
  for (const bundle of offer.bundles) if (isNewBody(s, bundle)) keep(s, bundle, sender);
  // A backup needs only a sample of the overdue bundles: it offers each of them to all.
  let takes = leads ? Number.POSITIVE_INFINITY : 0;
  if (!leads && offer.isOverdue && s.now >= exchange.overdueAt) {
    exchange.overdueAt = plus.millis(s.now, s.parameters.heartbeatMs);
    takes = OVERDUE_TAKEN_MAX;
  }
  const held: Hex[] = [];
  let isNews = takes > 0;
  for (const reference of [...offer.references, ...offer.bundles.map((bundle) => referenceOf(s.sha256, bundle))]) {
    const body = s.bodies.kept.get(reference);
    if (body === undefined) continue;
    if (sender === body.offeredBy || sender === primary) body.at = s.now;
    held.push(reference);
    isNews ||= body.toldIn !== s.pool.view;
    body.toldIn = s.pool.view;
    if (takes-- > 0) admitFrom(s, body.bundle, sender);
    const pooled = s.pool.get(body.bundle.digest);
    if (primary === s.self && (pooled === undefined || referenceOf(s.sha256, pooled) !== reference))
      s.bodies.rivals.add(reference);
  }
  if (leads) noteHeld(exchange, held);
  s.mayPropose = true;
  const lacked = offer.references.filter((reference) => !s.bodies.kept.has(reference));
  sayHolding(s, leads || primary === sender || !isNews ? [sender] : [sender, primary], {
    offeredBy: sender,
    held,
    lacked,
  });
}

/** [BODY-10] Pools a peer's bundle, unless the peer has a whole share there. Otherwise bodies that nobody else holds could fill the pool. */
export function admitFrom(s: SharedState, bundle: SignedBundle, peer: ReplicaId): void {
  const [used, most] = [s.pool.usedBy(peer), shareMax(s)];
  if (used.bundles < most.bundles && used.cost < most.cost) s.pool.admit(bundle, s, peer);
}

export function sayHolding(
  s: SharedState,
  to: readonly ReplicaId[],
  { offeredBy, held = [], lacked = [], isFull = false }: Pick<Holding, 'offeredBy'> & Partial<Holding>,
): void {
  const seen = offeredBy === s.self ? 0 : exchangeWith(s, offeredBy).seen;
  s.out.say(to, { kind: 'holding', epoch: s.epoch, offeredBy, seen, held, lacked, isFull });
}

const weightOf = (references: number): number => 1 + references / REFERENCES_PER_HOLDING;

function expectHoldings(s: SharedState, weight: number): void {
  for (const id of s.peers.keys()) {
    const exchange = exchangeWith(s, id);
    exchange.holdingsDue = Math.min(HOLDINGS_DUE_MAX, exchange.holdingsDue + weight);
  }
}

/** [SHARE-7] True if the peer has sent no more holdings than the offers explain. */
export const expectsHolding = (s: SharedState, sender: ReplicaId): boolean =>
  (s.bodies.exchanges.get(sender)?.holdingsDue ?? 1) > 0;

/** [BODY-4] Notes what the peer holds, and queues the bodies that it lacks, unless they are still on their way. */
export function onHolding(s: SharedState, { offeredBy, seen, held, lacked }: Holding, sender: ReplicaId): void {
  const exchange = exchangeWith(s, sender);
  exchange.holdingsDue = Math.max(-1, exchange.holdingsDue - weightOf(held.length + lacked.length));
  noteHeld(exchange, held);
  for (const reference of lacked) exchange.held.delete(reference);
  s.mayPropose ||= held.length > 0;
  if (offeredBy !== s.self) return;
  acknowledge(s, exchange, seen);
  for (const reference of lacked) {
    const givenIn = s.bodies.kept.get(reference)?.givenIn;
    // A connection keeps the order of its offers. So a peer that has seen a later offer will never get the earlier one.
    if (givenIn !== undefined && seen >= (givenIn.get(sender) ?? 0) && exchange.asked.size < REMEMBERED_MAX)
      exchange.asked.add(reference);
  }
}

function noteHeld({ held, asked }: BodyExchange, references: readonly Hex[]): void {
  for (const reference of references) {
    held.add(reference);
    asked.delete(reference);
  }
  for (const oldest of held) {
    if (held.size <= REMEMBERED_MAX) break;
    held.delete(oldest);
  }
}

function acknowledge(s: SharedState, exchange: BodyExchange, seen: number): void {
  const { awaited } = s.bodies;
  for (const { number, bytes, isAnswer, sentAt } of exchange.unacknowledged.filter(({ number }) => number <= seen)) {
    if (number === seen) exchange.delayMs = Math.max(s.now - sentAt, Math.floor(DELAY_MEMORY * exchange.delayMs));
    exchange.bytes -= bytes;
    const missing = awaited.get(number) ?? 0;
    if (missing > 1) {
      awaited.set(number, missing - 1);
      continue;
    }
    awaited.delete(number);
    // A single peer acknowledges an answer, and may choose the time. So an answer is not measured.
    if (number === seen && !isAnswer) s.uplink.delivered(number, s.now);
    else s.uplink.forget(number);
  }
  exchange.unacknowledged = exchange.unacknowledged.filter(({ number }) => number > seen);
}

// ---- sending --------------------------------------------------------------------------------------------------------

export const bytesOf = (bundles: readonly SignedBundle[]): number =>
  bundles.reduce((sum, { payload }) => sum + payload.length, 0);

/** [REQ-1] Returns the first bundles, as far as they fit into one message and into `bytesMax`. The first one always fits. */
export function batchOf(bundles: Iterable<SignedBundle>, parameters: Parameters, bytesMax: number): SignedBundle[] {
  const batch: SignedBundle[] = [];
  let bytes = Math.min(bytesMax, MESSAGE_BYTES_MAX);
  let transactions = blockTransactionsMax(parameters);
  for (const bundle of bundles) {
    bytes -= bundle.payload.length;
    transactions -= bundle.transactions.length;
    if (batch.length > 0 && (bytes < 0 || transactions < 0 || batch.length === FORWARD_BUNDLES_MAX)) break;
    batch.push(bundle);
  }
  return batch;
}

/** [LINK-2] True if another offer may leave. Two may always be in flight, so that the uplink works while an acknowledgement travels. */
export function mayOffer({ uplink, bodies, now }: SharedState): boolean {
  if (uplink.room > 0) return true;
  // An offer that the thinnest link would have delivered does not count, because a faulty peer could withhold the acknowledgement.
  const isOnItsWay = ({ sentAt = 0, load = 0 }) => now - sentAt <= (uplink.baseMs ?? 0) + transferMs(load);
  return [...bodies.awaited.keys()].filter((number) => isOnItsWay(uplink.flights.get(number) ?? {})).length < 2;
}

/** [LINK-1] Returns the recent copies that slower peers have not acknowledged. A connection that has lost packets needs the queue to drain. */
export function lateBytes({ bodies, now, parameters }: SharedState): number {
  let sum = 0;
  for (const { unacknowledged } of bodies.exchanges.values())
    for (const { number, bytes, sentAt } of unacknowledged)
      if (!bodies.awaited.has(number) && now - sentAt < 2 * parameters.viewTimeoutMs) sum += bytes;
  return sum;
}

function isClogged(s: SharedState, { bytes }: BodyExchange): boolean {
  return bytes >= Math.max(UNACKNOWLEDGED_BYTES_MIN, (2 * s.uplink.bytesMax) / (s.members.length - 1));
}

/**
 * [BODY-5] Offers one batch. Each peer gets the bodies, unless it has been given all of them, or has stopped acknowledging. Such a peer
 * gets the references. `how` is 'answer' for bodies that the peer has asked for, and 'references' if nobody is to get bodies.
 */
export function offer(
  s: SharedState,
  batch: readonly SignedBundle[],
  to: readonly ReplicaId[],
  { how, isOverdue = false }: { readonly how: 'bodies' | 'answer' | 'references'; readonly isOverdue?: boolean },
): void {
  const number = ++s.bodies.number;
  const kept = batch.map((bundle) => keep(s, bundle));
  const bytes = bytesOf(batch);
  const isAnswer = how === 'answer';
  const lacks = (peer: ReplicaId) =>
    how === 'bodies' && kept.some(({ offeredBy, givenIn }) => offeredBy === null && !givenIn.has(peer));
  const getBodies = to.filter((peer) => isAnswer || (lacks(peer) && !isClogged(s, exchangeWith(s, peer))));
  const others = to.filter((peer) => !getBodies.includes(peer));
  const common = { kind: 'offer', epoch: s.epoch, number, isOverdue } as const;
  expectHoldings(s, weightOf(batch.length));
  if (others.length > 0)
    s.out.say(others, { ...common, references: batch.map((bundle) => referenceOf(s.sha256, bundle)), bundles: [] });
  if (getBodies.length === 0) return;
  s.out.say(getBodies, { ...common, references: [], bundles: batch });
  for (const peer of getBodies) {
    const exchange = exchangeWith(s, peer);
    const aheadMs = Math.max(0, (exchange.unacknowledged.at(-1)?.dueAt ?? 0) - s.now);
    const copies = getBodies.length;
    const dueAt = s.now + Math.min(aheadMs, transferMs(exchange.bytes * copies)) + transferMs(bytes * copies);
    exchange.unacknowledged.push({ number, bytes, isAnswer, sentAt: s.now, dueAt });
    exchange.bytes += bytes;
    for (const { givenIn } of kept) givenIn.set(peer, number);
  }
  const faulty = isByzantine(s.chainState.document.protocol) ? s.quorums.f : 0;
  s.bodies.awaited.set(number, Math.max(1, Math.min(getBodies.length, s.members.length - 1 - faulty)));
  s.uplink.sent(number, bytes * getBodies.length, s.now);
}

/** [BODY-4] Sends the bodies that peers have asked for. Each peer gets one answer at a time, so that asking cannot take the whole uplink. */
export function answerRequests(s: SharedState): void {
  for (const [peer, exchange] of s.bodies.exchanges) {
    const { asked, unacknowledged } = exchange;
    if (asked.size === 0 || s.now < exchange.answerAt) continue;
    if (unacknowledged.some(({ isAnswer }) => isAnswer) || isClogged(s, exchange)) continue;
    for (const reference of asked) if (!s.bodies.kept.has(reference)) asked.delete(reference);
    const waiting = [...asked].map((reference) => s.bodies.kept.get(reference)!.bundle); // the others were just deleted
    const batch = batchOf(waiting, s.parameters, s.uplink.bytesMax / Math.max(1, s.quorums.f));
    for (const bundle of batch) asked.delete(referenceOf(s.sha256, bundle));
    // A second copy is needed only after a loss. So those get half of the peer's even part of the uplink.
    const repeated = bytesOf(batch.filter((bundle) => keep(s, bundle).givenIn.has(peer)));
    exchange.answerAt = plus.millis(s.now, Math.floor((2 * (s.members.length - 1) * repeated) / s.uplink.bytesPerMs));
    if (batch.length > 0) offer(s, batch, [peer], { how: 'answer' });
  }
}
