// Brings a member's pooled bundles to the proposer, and notices if the proposer leaves them out (REQ-1, REQ-2, REQ-5,
// REQ-6, LINK-2). A bundle is a client's signed batch of transactions, and the pool is the mempool. Every protocol that
// has one proposer at a time uses this file. T is the view timeout.
//
// HOW A BODY TRAVELS
//
//   pool ──▶ waiting ──▶ forwarded to the primary ──(not proposed in time)──┐
//               │                                                           ▼
//               └──(offering mode, or no room in the window)──────▶ offered to all ──(still not proposed)──▶ overdue
//
// A *forward* is the short way: the body goes to the primary, which passes it on with its proposal. An *offer* (batch
// dissemination, bodies.ts) sends the body to all members over this member's own uplink. The proposal then needs only a
// reference. An offer takes one more message delay, but it spares the primary's uplink.
//
// WHEN THE MODE CHANGES
//
// A member begins by forwarding. Under PBFT it offers all its bundles for the next 16 T (`offersUntil`) if:
//   - a forwarded bundle is not proposed within T/8 and two round trips, or
//   - its lane is overdue (see below), or
//   - a bundle has to wait for room in the send window.
//
// Each such event starts the 16 T again, and afterwards the member tries forwarding again. A member also offers for as
// long as it has been behind the others for more than 10 T. In either mode, a bundle is offered if the window has no
// room for it, or could not hold the primary's copies of it. The choice depends only on what became of this member's
// own bundles, because no backup could check a primary's claim about its uplink.
//
// In crash-fault mode both kinds of message go only to the leader, and there is no offering mode. The rest of this
// comment matters only under PBFT.
//
// THE CLOCK OF THE LANE
//
// The bundles that have left and are undecided are this member's *lane*. The primary keeps the same lane, and takes
// from it in order. So one clock is enough: that of the first bundle that the primary *owes*. A bundle is owed if a
// block could hold it, and if it was forwarded or a quorum has acknowledged its offer. Only the decision of that first
// bundle moves the clock on, so a primary gains nothing by ordering later ones. pbft/suspicion.ts compares the clock
// with the *allowance*, the time that a bundle may wait.
//
// Only the member itself knows that it has sent a bundle to everybody, so at first only that member times the bundle.
// But one member cannot depose the primary. So the member calls its late bundles *overdue*, and the others *adopt*
// them. Each adopter sends the body to the members that may lack it, and then times the bundle in its own lane. So a
// liar cannot make the others blame a primary for a body that the primary never got.
//
// For 16 T after its clock has exceeded the allowance, a member calls each new bundle overdue at once, unless its
// uplink is full. So being left out costs its users one round trip, and not a second allowance.
//
// Example, with T = 0.5 s and near members: node-3 forwards a bundle, and the primary ignores it. After 0.1 s node-3
// offers the bundle to all, and stays in offering mode for at least 8 s. After 0.2 s it calls the bundle overdue, and
// node-1 and node-2 adopt it. Now three backups time the primary, which must order the bundle or lose its view
// (docs/explain/progress.md).

import { toHex } from '../../crypto/bytes.ts';
import { isByzantine } from '../base/modes.ts';
import { QUEUE_MS, transferMs } from '../base/send-window.ts';
import { asMillis, type Height, type Hex, hexOf, type Millis, type ReplicaId } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { blockTransactionsMax } from '../chain/genesis.ts';
import type { UplinkLoad } from '../explanation.ts';
import { FORWARD_BUNDLES_MAX } from '../wire/limits.ts';
import {
  answerRequests,
  type BodyExchange,
  BundleBatch,
  bytesOf,
  connectedPeers,
  enterLane,
  exchangeWith,
  holds,
  isRepairing,
  isWithinShare,
  keep,
  livePeers,
  neededTripMs,
  offer,
  pausesForLag,
  referenceOf,
  releaseDecided,
  sweepBodies,
  uplinkRate,
} from './bodies.ts';
import { BLOCK_OPENINGS_MAX } from './client-sessions.ts';
import { isSelfAuthorised } from './grants.ts';
import { costOf } from './pool-limits.ts';
import type { SharedState } from './state.ts';

/**
 * An offer costs about this much for each peer, in headers and acknowledgements.
 * So a small batch waits briefly for more.
 */
const OFFER_BYTES = 1 << 10;
const WORTHWHILE_BYTES = 8 * OFFER_BYTES;
/** After a forward was late, or the window was full, all bundles are offered for this many T. */
const OFFERING_TIMEOUTS = 16;
/** A lane holds what the primary owes it in this many T. An adopted bundle waits behind all of that. */
const LANE_TIMEOUTS = 10;
/** The most references that are offered again in one heartbeat. */
const REPEATED_MAX = 32;
/** However small a bundle is, it counts as at least this share of a block. Its signature costs more than its bytes. */
const BLOCK_SHARE_MIN = 1 / 128;

/** The flight of an adopted bundle. No offer has this number, so the bundle's clock waits for no acknowledgement. */
const ADOPTED = 0;

/** [BODY-2] The part of its share in a peer's store that the lane may fill, by the kind of the next bundle. */
const STORE_PART = { early: 1 / 4, usual: 1 / 2, urgent: 3 / 4, adopted: 3 / 4 } as const;
/** [REQ-5] The lanes of all members together hold this many windows of blocks. A lane may always hold two blocks. */
const LANE_SIZE = { windowsOfAll: 4, blocksMin: 2 } as const;
/** [BODY-2] The references of the lane are offered again after this many T, so that the peers keep the bodies. */
const REPEAT_TIMEOUTS = 4;
/** [LINK-2] This many offers may always be in flight, so that the uplink works while an acknowledgement travels. */
const OFFERS_IN_FLIGHT = 2;
/** [LINK-4] A message and its acknowledgement wait for this many turns of busy event loops. */
const TURNS_PER_ROUND_TRIP = 4;
/** [REQ-5] A body that a backup lacks is owed only after this many times its transfer time to all members. */
const LACKED_FACTOR = 1.5;
/** [REQ-6] All adoptions together get the uplink divided by this: a third, or an eighth while the uplink is full. */
const ADOPTION_DIVISOR = { usual: 3, blocked: 8 } as const;

/** A bundle in this member's lane. */
interface SentBundle {
  readonly bundle: SignedBundle;
  /** The key in the send window, or ADOPTED. */
  readonly flight: number;
  readonly isOffered: boolean;
  readonly sentAt: Millis;
  /** True if the lane held an earlier bundle when this one left. */
  readonly isQueued: boolean;
  /**
   * When the bundle's clock starts:
   * when it left, or when a quorum has acknowledged its offer, or when it was last stuck.
   */
  at: number;
  /** The height at which the bundle is proposed in this view. Null if it is not. */
  height: Height | null;
  /** True if no block could hold the bundle at the last heartbeat, even behind those before it. */
  isStuck: boolean;
  /** True if the bundle is offered, and a live backup had not acknowledged it at the last heartbeat. */
  isLacked: boolean;
  /** When the reference was last offered again. Null if it never was. */
  repeatedAt: Millis | null;
}

export class Forwarder {
  /** The proposer to which the lane was sent. Null makes the lane go out again. */
  to: ReplicaId | null = null;
  /** Unsent bundles by digest, oldest first. `clients` has the same digests as a fair queue of the clients. */
  waiting = new Map<Hex, SignedBundle>();
  clients = new Map<string, Hex[]>();
  /** [REQ-4] True if the oldest bundle leaves next, and false if the next client's does. */
  isOldestNext = true;
  waitingBytes = 0;
  /** Bundles that leave before all others: signed changes, grants, and those that have left once already. */
  urgent: SignedBundle[] = [];
  /** By reference, in the order of sending. */
  lane = new Map<Hex, SentBundle>();
  /** The lane's use of a peer's store, and the blocks that its bundles fill, without the stuck ones. */
  used = { bundles: 0, cost: 0 };
  blocks = 0;
  /** [REQ-5] The time up to which the primary has served the lane. */
  servedUntil = 0;
  /** [PACE-2] When the last bundle was decided, if that was late. */
  lateAt: Millis | null = null;
  /** [LINK-2] Until then, this member is in offering mode: it offers all its bundles, and forwards none. */
  offersUntil = 0;
  /** [REQ-6] Until then, this member calls each bundle overdue as soon as it leaves. */
  overdueUntil = 0;
  /** When a bundle last had to wait for room, when the last offer left, and when the lane is checked next. */
  blockedAt: Millis | null = null;
  offeredAt = asMillis(0);
  checkAt = 0;
  /** [REQ-2] The others' height at some time, and the latest such time whose blocks are all decided here. */
  others = { height: 0, at: 0 };
  knownUntil = 0;
  /** [PLACE-1] The transactions of this member's users since its last report. */
  submitted = 0;
  /** [LINK-4] How late this replica's event loop usually is. */
  lagMs = 0;
}

/** [LINK-4] Returns the time that busy event loops add to a round trip, in ms. */
export const busyMs = ({ forwarder }: SharedState): number => TURNS_PER_ROUND_TRIP * forwarder.lagMs;

const isPbft = (s: SharedState): boolean => isByzantine(s.chainState.document.protocol);

/** Returns how often a body must be sent: to every other member under PBFT, and otherwise only to the leader. */
const copiesOf = (s: SharedState): number => (isPbft(s) ? s.members.length - 1 : 1);

/**
 * [REQ-1] Sends new bundles, answers requests for bodies, and repeats late bundles.
 * `primary` is null if no bundles can leave now.
 */
export function forwardBundles(s: SharedState, primary: ReplicaId | null, allowedMs: number, mayAdopt = false): void {
  const { forwarder } = s;
  sweepBodies(s);
  s.uplink.slackMs = Math.min(s.parameters.viewTimeoutMs, isBlocked(s) ? forwarder.lagMs : busyMs(s));
  answerRequests(s);
  const fresh = s.pool.takeFresh();
  const isNew = primary !== forwarder.to;
  if (isNew) sendAgain(s, primary);
  if (primary === null) return;
  for (const bundle of isNew ? s.pool.waiting() : fresh) enqueue(s, bundle);
  if (s.now >= forwarder.checkAt) checkLane(s, allowedMs);
  const isSaturated = forwarder.waitingBytes * (s.members.length - 1) > uplinkRate(s) * s.parameters.viewTimeoutMs;
  // [LINK-1] [BODY-4] New bundles wait while a connection lags, or while the chain waits for a body from here.
  if (isSaturated && isBlocked(s) && pausesForLag(s)) forwarder.blockedAt = s.now;
  else if (forwarder.lane.size === 0 || !isRepairing(s)) sendWaiting(s, primary, allowedMs);
  if (mayAdopt) for (const peer of s.peers.keys()) adoptFrom(s, peer, allowedMs);
}

/** Returns the peers that get offers: all connected ones under PBFT, and otherwise only the leader. */
const audienceOf = (s: SharedState): ReplicaId[] =>
  connectedPeers(s).filter((peer) => isPbft(s) || peer === s.forwarder.to);

/**
 * [PBFT-NV-6] Begins again with another proposer.
 * The offered bodies are with all members, so their references are enough.
 */
function sendAgain(s: SharedState, primary: ReplicaId | null): void {
  const { forwarder } = s;
  const isShared = primary !== null && isPbft(s);
  const offered = [...forwarder.lane.values()].filter(({ isOffered }) => isOffered && isShared);
  for (const reference of forwarder.lane.keys()) forget(s, reference);
  Object.assign(forwarder, {
    to: primary,
    waiting: new Map(),
    clients: new Map(),
    waitingBytes: 0,
    urgent: [],
    lateAt: null,
    overdueUntil: 0,
  });
  for (const part of inParts(offered)) sendOffer(s, part, []);
}

/** Returns the bundles in parts whose references fit into one offer. */
function inParts(sent: readonly SentBundle[]): SignedBundle[][] {
  return Array.from({ length: Math.ceil(sent.length / FORWARD_BUNDLES_MAX) }, (_, i) =>
    sent.slice(i * FORWARD_BUNDLES_MAX, (i + 1) * FORWARD_BUNDLES_MAX).map(({ bundle }) => bundle),
  );
}

/**
 * [PBFT-HB-2] Tells a peer that has just connected which bodies it should have. [LINK-3] Under PBFT the offer leaves
 * even if it is empty. Its answer shows the bare round trip, which a link that is full from the start would never show.
 */
export function offerLaneTo(s: SharedState, peer: ReplicaId): void {
  const parts = inParts([...s.forwarder.lane.values()].filter(({ isOffered }) => isOffered));
  if (parts.length === 0 && isPbft(s)) parts.push([]);
  if (audienceOf(s).includes(peer)) for (const part of parts) offer(s, part, { to: [peer] });
}

// ---- from the pool into the lane ------------------------------------------------------------------------------------

/** Queues a pooled bundle for sending, unless it already waits or is in the lane. */
function enqueue(s: SharedState, bundle: SignedBundle): void {
  const { lane, waiting, clients, urgent } = s.forwarder;
  const digest = hexOf(bundle.digest);
  const client = toHex(bundle.client);
  const sent = lane.get(referenceOf(s.sha256, bundle));
  // [LINK-40] The gap before the bundle has closed, and a leader's pool may have refused the bundle until now.
  if (sent !== undefined) sent.repeatedAt = null;
  if (sent !== undefined || waiting.has(digest)) return;
  if (isSelfAuthorised(bundle) && bundle.sequence === 1) return void urgent.push(bundle);
  waiting.set(digest, bundle);
  s.forwarder.waitingBytes += bundle.payload.length;
  const queue = clients.get(client);
  if (queue === undefined) clients.set(client, [digest]);
  else queue.push(digest);
}

/**
 * [REQ-4] Returns the next bundle to leave; urgent ones come first. Otherwise the oldest bundle alternates with a fair
 * queue of the clients, so that neither can starve the other.
 */
function peek({ urgent, waiting, clients, isOldestNext }: Forwarder): SignedBundle | undefined {
  if (urgent.length > 0 || waiting.size === 0) return urgent[0];
  if (isOldestNext) return waiting.values().next().value;
  const queue = clients.values().next().value!; // a bundle waits, so some client has a queue
  return waiting.get(queue[0]!); // an empty queue is deleted
}

/** Takes the bundle that `peek` has returned. It is the first one of its client. */
function take(forwarder: Forwarder, bundle: SignedBundle): void {
  if (forwarder.urgent.shift() !== undefined) return;
  const client = toHex(bundle.client);
  const rest = forwarder.clients.get(client)!; // the bundle waits
  forwarder.waiting.delete(rest.shift()!); // as above
  forwarder.waitingBytes -= bundle.payload.length;
  forwarder.isOldestNext = !forwarder.isOldestNext;
  forwarder.clients.delete(client);
  if (rest.length > 0) forwarder.clients.set(client, rest);
}

/**
 * [REQ-5] True if the lane may grow.
 * The lanes of all members together hold about four windows, and each is owed within LANE_TIMEOUTS.
 */
function isLaneShort(s: SharedState, allowedMs: number): boolean {
  const { viewTimeoutMs, window } = s.parameters;
  const owedBlocks = (LANE_TIMEOUTS * viewTimeoutMs) / blockMsOf(s, allowedMs);
  const fairBlocks = window * Math.min(1, LANE_SIZE.windowsOfAll / s.members.length);
  return s.forwarder.blocks < Math.max(LANE_SIZE.blocksMin, Math.min(owedBlocks, fairBlocks));
}

/** True if the lane holds a bundle that is neither adopted nor stuck. */
function hasOwn({ lane }: Forwarder): boolean {
  for (const { flight, isStuck } of lane.values()) if (flight !== ADOPTED && !isStuck) return true;
  return false;
}

/** True if the lane may take the next waiting bundle. */
function laneHasRoom(s: SharedState, allowedMs: number): boolean {
  const { forwarder } = s;
  if (forwarder.urgent.length > 0) return isWithinShare(s, forwarder.used, STORE_PART.urgent);
  // Adopted bundles must not keep out all of this member's own.
  return (isLaneShort(s, allowedMs) || !hasOwn(forwarder)) && isWithinShare(s, forwarder.used, STORE_PART.usual);
}

/** [LINK-2] Sends waiting bundles, as far as the lane and the send window have room. */
function sendWaiting(s: SharedState, primary: ReplicaId, allowedMs: number): void {
  const { forwarder, uplink, pool, parameters } = s;
  const copies = copiesOf(s);
  const hasRoom = () => laneHasRoom(s, allowedMs);
  for (let first = peek(forwarder); first !== undefined && hasRoom(); first = peek(forwarder)) {
    const { length } = first.payload;
    // A forward needs room for one copy here. The primary's window is probably like this one, and must hold all copies.
    const isForward = s.now >= forwarder.offersUntil && length <= uplink.room && length * copies <= uplink.bytesMax;
    if (!isForward && !mayOffer(s)) {
      forwarder.blockedAt = s.now;
      if (copies > 1) keepOffering(s);
      return;
    }
    // An offer has a fixed cost, so a small one waits for more bundles if another offer has just left.
    const isSoon = s.bodies.awaited.size > 0 && s.now - forwarder.offeredAt < QUEUE_MS / 2;
    if (!isForward && isSoon && forwarder.urgent.length === 0 && forwarder.waitingBytes < WORTHWHILE_BYTES) return;
    const batch = new BundleBatch(
      parameters,
      isForward ? Math.min(uplink.room, uplink.bytesMax / copies) : bundleBytesFor(s, copies),
    );
    const flight = s.bodies.number + 1; // the number that the message will get
    for (let next = peek(forwarder); next !== undefined && hasRoom() && batch.fits(next); next = peek(forwarder)) {
      take(forwarder, next);
      // [LINK-40] Early bundles may never be ordered, so they must leave room for the others.
      // The pool reports them again.
      const mustWait = pool.isEarly(next.digest) && !isWithinShare(s, forwarder.used, STORE_PART.early);
      if (pool.has(next.digest) && !mustWait && batch.add(next)) noteSent(s, next, flight, !isForward);
    }
    if (batch.bundles.length === 0) continue;
    if (isForward) sendForward(s, batch.bundles, primary);
    else sendOffer(s, batch.bundles, audienceOf(s), s.now < forwarder.overdueUntil && !isBlocked(s));
  }
}

/** [LINK-2] Switches to offering mode, or extends it. */
function keepOffering({ forwarder, now, parameters }: SharedState): void {
  forwarder.offersUntil = now + OFFERING_TIMEOUTS * parameters.viewTimeoutMs;
}

/** [LINK-2] True if another offer may leave: the window has room, or few offers are in flight. */
const mayOffer = ({ uplink, bodies }: SharedState): boolean =>
  uplink.room > 0 || bodies.awaited.size < OFFERS_IN_FLIGHT;

/** Returns the payload bytes of one offer: its copies take half of the queue that the send window aims at. */
const bundleBytesFor = (s: SharedState, copies: number): number =>
  Math.max(WORTHWHILE_BYTES, Math.floor((s.uplink.bytesPerMs * QUEUE_MS) / 2 / copies));

/**
 * Sends bodies to the primary. A forward gets no acknowledgement, so it leaves the window when one of its bundles is
 * proposed, or is late.
 */
function sendForward(s: SharedState, bundles: readonly SignedBundle[], primary: ReplicaId): void {
  const flight = ++s.bodies.number;
  if (primary === s.self) return;
  s.out.say(primary, { kind: 'forward', bundles });
  s.uplink.sent(flight, bytesOf(bundles), s.now);
}

/** Offers the bundles to all, and puts them at the end of the lane. Only the peers in `withBodies` get the bodies. */
function sendOffer(
  s: SharedState,
  bundles: readonly SignedBundle[],
  withBodies: readonly ReplicaId[],
  isOverdue = false,
): void {
  const to = audienceOf(s);
  const flight = offer(s, bundles, { to, withBodies, isOverdue });
  s.bodies.awaited.set(flight, Math.max(1, Math.min(to.length, s.quorums.quorum - 1)));
  // The acknowledgement of a reference shows nothing about the uplink.
  s.uplink.sent(flight, withBodies.length < to.length ? 0 : bytesOf(bundles) * to.length, s.now);
  s.forwarder.offeredAt = s.now;
  for (const bundle of bundles) noteSent(s, bundle, flight, true);
}

/**
 * Puts a bundle at the end of the lane, and stores its body for peers that ask. A primary also queues it for a block.
 */
function noteSent(s: SharedState, bundle: SignedBundle, flight: number, isOffered: boolean): void {
  const { forwarder } = s;
  const reference = referenceOf(s.sha256, bundle);
  if (forwarder.lane.get(reference)?.flight === flight) return;
  forget(s, reference);
  const isStuck = s.pool.isEarly(bundle.digest);
  forwarder.lane.set(reference, {
    bundle,
    flight,
    isOffered,
    sentAt: s.now,
    isQueued: forwarder.lane.size > 0,
    at: s.now,
    height: null,
    isStuck,
    isLacked: false,
    repeatedAt: null,
  });
  forwarder.used.bundles += 1;
  forwarder.used.cost += costOf(bundle);
  if (!isStuck) forwarder.blocks += blockShareOf(s, bundle);
  keep(s, bundle);
  if (forwarder.to === s.self) enterLane(s, s.self, bundle, isOffered);
}

/** Takes a bundle out of the lane. The pool keeps the bundle. */
function forget(s: SharedState, reference: Hex): void {
  const { forwarder } = s;
  const sent = forwarder.lane.get(reference);
  if (sent === undefined) return;
  forwarder.lane.delete(reference);
  forwarder.used.bundles -= 1;
  forwarder.used.cost -= costOf(sent.bundle);
  if (!sent.isStuck) forwarder.blocks -= blockShareOf(s, sent.bundle);
  if (!sent.isOffered) s.uplink.forget(sent.flight);
}

/** Notes that the bundles with these references are proposed at this height. */
export function noteProposed(s: SharedState, references: readonly Hex[], height: Height): void {
  for (const reference of references) {
    const sent = s.forwarder.lane.get(reference);
    if (sent === undefined) continue;
    sent.height = height;
    if (!sent.isOffered) s.uplink.forget(sent.flight);
  }
}

// ---- the clock of the lane ------------------------------------------------------------------------------------------

/** Returns the share of a block that the bundle takes, by the limit that it comes nearest to. */
function blockShareOf({ parameters }: SharedState, { payload, transactions, sequence }: SignedBundle): number {
  return Math.max(
    payload.length / parameters.blockBytesMax,
    transactions.length / blockTransactionsMax(parameters),
    1 / parameters.blockBundlesMax,
    sequence === 1 ? 1 / BLOCK_OPENINGS_MAX : BLOCK_SHARE_MIN,
  );
}

/**
 * [REQ-5] Returns the time in which a lane is owed one block. An honest primary gives each member a block in n, and
 * decides a window in less than half of the allowance. The lane is owed a quarter of that rate, and never more than
 * half a block in each allowance.
 */
const blockMsOf = ({ members, parameters }: SharedState, allowedMs: number): number =>
  allowedMs * Math.max(2, (2 * members.length) / parameters.window);

/**
 * [REQ-5] Returns the extra time that the primary gets for a body that a backup lacks, in ms. A primary limits the rate
 * of such bodies (BODY-9). So it owes only two thirds of the rate at which this member's uplink can offer them.
 */
const lackedMsOf = (s: SharedState, { bundle, isLacked }: SentBundle): number =>
  isLacked ? (LACKED_FACTOR * bundle.payload.length * (s.members.length - 1)) / uplinkRate(s) : 0;

/**
 * [REQ-5] Returns when this bundle's clock starts: a gap after the previous bundle was served, and not before this one
 * is owed. The gap grows with the bundle's size, so a long lane does not make an honest primary late.
 */
function clockStartOf(s: SharedState, sent: SentBundle, allowedMs: number): number {
  const shareMs = Math.min(allowedMs * 2, blockMsOf(s, allowedMs) * blockShareOf(s, sent.bundle));
  return Math.max(sent.at, s.forwarder.servedUntil + Math.max(lackedMsOf(s, sent), sent.isQueued ? shareMs : 0));
}

/**
 * [REQ-2] Returns the first bundle of the lane that the primary owes: it has arrived, could be ordered, and is not
 * known to be decided. With `isUnproposed`, skips proposed bundles. Also moves the clocks on for the bundles that are
 * unacknowledged or certified.
 */
function firstOwed(s: SharedState, isUnproposed = false): SentBundle | undefined {
  const certified = s.headCertificate?.height ?? 0;
  for (const sent of s.forwarder.lane.values()) {
    if (s.bodies.awaited.has(sent.flight)) sent.at = Math.max(sent.at, s.now);
    else if (sent.height !== null && sent.height <= certified) s.forwarder.servedUntil = s.now;
    else if (!sent.isStuck && !(isUnproposed && sent.height !== null)) return sent;
  }
  return undefined;
}

/** [REQ-5] Returns since when the primary owes the lane's first bundle. Null if it owes none. */
export function owedSince(s: SharedState, allowedMs: number): number | null {
  const sent = firstOwed(s);
  return sent === undefined ? null : clockStartOf(s, sent, allowedMs);
}

/**
 * [REQ-5] Takes decided bundles out of the lane. Only the first owed bundle moves the clock on, so the primary cannot
 * skip one.
 */
export function noteDecided(s: SharedState, bundles: readonly SignedBundle[], allowedMs: number): void {
  const { forwarder } = s;
  releaseDecided(s, bundles);
  if (forwarder.lane.size === 0) return;
  for (const bundle of bundles) {
    const reference = referenceOf(s.sha256, bundle);
    const sent = forwarder.lane.get(reference);
    if (sent === undefined) continue;
    sent.height = null;
    if (sent === firstOwed(s)) {
      const start = clockStartOf(s, sent, allowedMs);
      forwarder.servedUntil = Math.min(s.now, start);
      // The younger bundles of a late block do not make up for the oldest.
      if (forwarder.lateAt !== s.now) forwarder.lateAt = s.now > start + allowedMs ? s.now : null;
    }
    forget(s, reference);
  }
}

/** Checks the lane, twice in a heartbeat: updates the state of each bundle, and acts on the late ones. */
function checkLane(s: SharedState, allowedMs: number): void {
  const { forwarder, pool } = s;
  const { heartbeatMs, viewTimeoutMs } = s.parameters;
  forwarder.checkAt = s.now + heartbeatMs / 2;
  updateKnownUntil(s);
  // Faulty members can keep this replica behind. It then leaves the timing to the adopters.
  const isBehind = isPbft(s) && isOld(s, forwarder.knownUntil);
  if (isBehind) Object.assign(forwarder, { offersUntil: s.now + viewTimeoutMs, overdueUntil: s.now + viewTimeoutMs });
  // Drop the first waiting bundles if they have left the pool.
  for (let next = peek(forwarder); next !== undefined && !pool.has(next.digest); next = peek(forwarder))
    take(forwarder, next);
  if (forwarder.lane.size === 0) return;
  reviewLane(s, allowedMs, isBehind);
  resendLate(s, allowedMs);
}

/** True if this time is longer ago than a whole lane may take. */
const isOld = ({ now, parameters }: SharedState, at: number): boolean =>
  now - at > LANE_TIMEOUTS * parameters.viewTimeoutMs;

/**
 * [REQ-2] Moves `knownUntil` to the latest noted time at which the others had decided no more than this replica has
 * now. A replica that is behind cannot know which of its bundles are decided, so it judges its lane as of that time.
 */
function updateKnownUntil(s: SharedState): void {
  const { forwarder, chainState } = s;
  const others = { height: s.catchUp.believed(s), at: s.now };
  for (const { height, at } of [forwarder.others, others])
    if (height <= chainState.height) Object.assign(forwarder, { knownUntil: at, others });
}

/**
 * Finds the bundles of the lane that are lacked or stuck, removes those that have left the pool, and counts the rest.
 */
function reviewLane(s: SharedState, allowedMs: number, isBehind: boolean): void {
  const { forwarder, chainState, pool } = s;
  const tryNext = chainState.draft([], { isOneBlock: false });
  const backups = livePeers(s).flatMap((peer) => (peer === forwarder.to ? [] : exchangeWith(s, peer)));
  forwarder.blocks = 0;
  for (const [reference, sent] of forwarder.lane) {
    sent.isLacked = sent.isOffered && backups.some((backup) => !holds(s, backup, reference));
    sent.isStuck = !pool.has(sent.bundle.digest) || pool.isPaused(sent.bundle) || tryNext(sent.bundle) !== null;
    // The primary does not owe such a bundle yet, so its clock starts again.
    if (sent.isStuck || s.bodies.awaited.has(sent.flight)) sent.at = Math.max(sent.at, s.now);
    // If this replica is behind, an old bundle is probably decided, and must not keep new ones out of the lane.
    if (!sent.isStuck && !(isBehind && isOld(s, sent.sentAt)))
      forwarder.blocks += Math.max(blockShareOf(s, sent.bundle), lackedMsOf(s, sent) / blockMsOf(s, allowedMs));
    // The height was decided without this bundle.
    if (sent.height !== null && sent.height <= chainState.height) sent.height = null;
    if (!pool.has(sent.bundle.digest)) forget(s, reference);
  }
}

/** [LINK-2] [REQ-6] Acts on late bundles: switches to offering, offers the forwarded ones, and repeats references. */
function resendLate(s: SharedState, allowedMs: number): void {
  const { forwarder } = s;
  const { viewTimeoutMs } = s.parameters;
  const now = forwarder.knownUntil;
  // The time within which a bundle should be in a proposal.
  const proposedMs = isPbft(s) ? viewTimeoutMs / 8 + 2 * neededTripMs(s) + busyMs(s) : viewTimeoutMs / 2;
  const lateForwards = [...forwarder.lane.values()].filter(
    ({ isOffered, height, at }) => isPbft(s) && !isOffered && height === null && now - at > proposedMs,
  );
  const unproposed = firstOwed(s, true);
  const isTooLate = now > (owedSince(s, allowedMs) ?? now) + allowedMs;
  const isOverdue =
    isTooLate || (unproposed !== undefined && now > clockStartOf(s, unproposed, allowedMs) + proposedMs);
  if (isPbft(s) && (isOverdue || lateForwards.length > 0)) keepOffering(s);
  if (isPbft(s) && isTooLate) forwarder.overdueUntil = forwarder.offersUntil;
  // The late forwards leave the lane, and are the next bundles to be offered.
  for (const { bundle } of lateForwards) forget(s, referenceOf(s.sha256, bundle));
  forwarder.urgent.push(...lateForwards.map(({ bundle }) => bundle));
  repeatReferences(s, isOverdue, proposedMs);
}

/**
 * [BODY-2] Offers references of the lane again: once as soon as a bundle is stuck or overdue, and otherwise at
 * intervals. A reference also repairs a lost offer, and keeps the body in the peers' stores.
 */
function repeatReferences(s: SharedState, isOverdue: boolean, proposedMs: number): void {
  const { lane, knownUntil: now } = s.forwarder;
  const repeatMs = REPEAT_TIMEOUTS * s.parameters.viewTimeoutMs;
  const isDue = ({ sentAt, at, isStuck, repeatedAt, flight }: SentBundle) => {
    const isFirst = repeatedAt === null && (isStuck || (isOverdue && now - at > proposedMs));
    return !s.bodies.awaited.has(flight) && (isFirst || now - (repeatedAt ?? sentAt) > repeatMs);
  };
  const repeated = [...lane.values()].filter(isDue).slice(0, REPEATED_MAX);
  for (const sent of repeated) sent.repeatedAt = s.now;
  const bundles = repeated.map(({ bundle }) => bundle);
  if (bundles.length > 0) offer(s, bundles, { to: audienceOf(s), isOverdue: isOverdue && isPbft(s) });
}

/**
 * [REQ-6] Adopts the bundles that the peer calls overdue, if a quorum holds them. The members that may lack them get
 * the bodies. The primary then gets them too, and so cannot propose them before the others have them.
 */
function adoptFrom(s: SharedState, peer: ReplicaId, allowedMs: number): void {
  const exchange = exchangeWith(s, peer);
  if (
    exchange.overdue.size === 0 ||
    s.now < exchange.adoptAt ||
    !isWithinShare(s, s.forwarder.used, STORE_PART.adopted)
  )
    return;
  // More adoptions do not help while the earlier ones are undecided.
  const bytesMax = ((QUEUE_MS + neededTripMs(s)) * uplinkRate(s)) / s.quorums.f;
  const { cost } = s.pool.usedBy(peer);
  // [REQ-5] A full lane or uplink takes one bundle of each peer.
  // That is enough to depose a primary that leaves the peer out.
  const isShort = isLaneShort(s, allowedMs) && !isBlocked(s);
  if (cost > (isShort ? 2 * bytesMax : 0)) return;
  const batch = new BundleBatch(s.parameters, bytesMax, isShort ? REPEATED_MAX : 1);
  const lacking = new Set<ReplicaId>();
  for (const [reference, at] of exchange.overdue) {
    const body = s.bodies.kept.get(reference);
    const unconfirmed = livePeers(s).filter((id) => !holds(s, exchangeWith(s, id), reference));
    const isWaiting = body !== undefined && s.bodies.lanes.get(peer)?.has(reference) === true;
    // The other backups get the time to say that they hold the body.
    const isHeard = unconfirmed.every((id) => id === s.forwarder.to) || s.now > at + neededTripMs(s);
    const isHeld = isHeard && livePeers(s).length - unconfirmed.length >= s.quorums.quorum - 1;
    if (isWaiting && !(isHeld && batch.fits(body.bundle))) break;
    exchange.overdue.delete(reference);
    if (!isWaiting || s.pool.admit(body.bundle, s, peer, true) !== 'pooled') continue;
    batch.add(body.bundle);
    for (const id of unconfirmed) lacking.add(id);
  }
  if (batch.bundles.length > 0) sendAdopted(s, exchange, batch.bundles, lacking);
}

/**
 * [REQ-6] Offers bundles that were just adopted from one peer, and makes that peer's next adoption wait for the uplink.
 */
function sendAdopted(
  s: SharedState,
  exchange: BodyExchange,
  bundles: readonly SignedBundle[],
  lacking: ReadonlySet<ReplicaId>,
): void {
  const withBodies = connectedPeers(s).filter((id) => lacking.has(id) || (lacking.size > 0 && id === s.forwarder.to));
  const bytes = bytesOf(bundles) * withBodies.length;
  const sources = 1 + [...s.bodies.exchanges.values()].filter(({ adoptAt }) => adoptAt > s.now).length;
  const divisor = isBlocked(s) ? ADOPTION_DIVISOR.blocked : ADOPTION_DIVISOR.usual;
  exchange.adoptAt = s.now + (divisor * sources * (bytes + OFFER_BYTES * s.peers.size)) / uplinkRate(s);
  // The members that get references acknowledge while the bodies still travel.
  // So the clock starts when the bodies must have left.
  const at = s.now + s.uplink.bytes / uplinkRate(s) + transferMs(bytes);
  sendOffer(s, bundles, withBodies);
  for (const bundle of bundles) {
    const sent = s.forwarder.lane.get(referenceOf(s.sha256, bundle))!; // just sent
    Object.assign(sent, { at, flight: ADOPTED, repeatedAt: s.now });
  }
}

/**
 * Returns when `forwardBundles` next has something to do without an input.
 * Infinity if the next heartbeat is early enough.
 */
export function nextForwardingAt({ forwarder, bodies, now }: SharedState): number {
  let at = forwarder.lane.size > 0 && forwarder.checkAt > now ? forwarder.checkAt : Number.POSITIVE_INFINITY;
  for (const { asked, answerAt, overdue, adoptAt } of bodies.exchanges.values()) {
    if (asked.size > 0 && answerAt > now) at = Math.min(at, answerAt);
    if (overdue.size > 0 && adoptAt > now) at = Math.min(at, adoptAt);
  }
  return Math.ceil(at);
}

/** [LINK-5] True if the uplink is full: a bundle has had to wait for room within the last T. */
const isBlocked = ({ forwarder: { blockedAt }, now, parameters }: SharedState): boolean =>
  blockedAt !== null && now - blockedAt < parameters.viewTimeoutMs;

/** [LINK-5] Returns the load of this member's uplink, by which the APIs size and delay new bundles. */
export function uplinkLoad(s: SharedState): UplinkLoad {
  const { offersUntil, waitingBytes } = s.forwarder;
  const copies = copiesOf(s);
  return {
    isFull: isBlocked(s),
    isOffering: s.now < offersUntil,
    waitingBytes,
    bytesPerSecond: Math.ceil((1_000 * s.uplink.bytesPerMs) / copies),
    bundleBytes: Math.min(s.parameters.bundleBytesMax, bundleBytesFor(s, copies)),
    lagMs: s.forwarder.lagMs,
  };
}

/** Returns when this pooled bundle left for another replica. Null if it has not. */
export function forwardedAt(s: SharedState, bundle: SignedBundle): Millis | null {
  const sent = s.forwarder.to === s.self ? undefined : s.forwarder.lane.get(referenceOf(s.sha256, bundle));
  return sent?.sentAt ?? null;
}
