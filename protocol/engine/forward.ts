// Brings pooled bundles to the proposer, as fast as the uplink allows (REQ-1, LINK-2 to LINK-4), for every protocol that has one proposer
// at a time. A bundle is forwarded if it fits into the send window. Otherwise it is offered (bodies.ts), and under PBFT to all members.

import { isByzantine } from '../base/modes.ts';
import { QUEUE_MS, transferMs } from '../base/send-window.ts';
import { asMillis, type Hex, type Millis, plus, type ReplicaId } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { UplinkLoad } from '../explanation.ts';
import { FORWARD_BUNDLES_MAX } from '../wire/limits.ts';
import {
  answerRequests,
  type BodyExchange,
  batchOf,
  bytesOf,
  connectedPeers,
  exchangeWith,
  keep,
  lateBytes,
  mayOffer,
  offer,
  referenceOf,
  shareMax,
  sweepBodies,
} from './bodies.ts';
import type { PooledBundle } from './pool.ts';
import { costOf } from './pool-limits.ts';
import type { SharedState } from './state.ts';

/** An offer costs about a kilobyte for each peer in headers and acknowledgements. So a smaller batch waits briefly for more. */
const WORTHWHILE_BYTES = 8 << 10;
/** The pause between offers of one bundle doubles this many times. */
const DOUBLINGS_MAX = 3;
/** The wait for a slow holder grows with the bytes that it has not acknowledged, up to this many. */
const AWAITED_BYTES_MAX = 2 << 20;

/** A message and its acknowledgement wait for several turns of busy event loops. */
const SLACK_TURNS = 4;
const SLACK_MS_MAX = 400;

/** Copies that fill no more than this part of the window leave together, even if it is nearly full. */
const COPIES_SHARE = 3 / 4;

/** A bundle that has left this replica, and that is not yet proposed. */
interface SentBundle {
  readonly bundle: SignedBundle;
  /** The key in the send window, if the bundle was forwarded and not offered. */
  readonly flight: number | null;
  /** When the bundle is offered again, and how often it was. */
  dueAt: Millis;
  repeats: number;
  /** [REQ-6] When a quorum first held the bundle. 'counted' once the bundle counts against the primary. */
  heldAt: Millis | 'counted' | null;
}

export class Forwarder {
  /** The proposer, and `Pool.view`, to which the rest refers. */
  to: ReplicaId | null = null;
  view = 0;
  /** False while there is nobody to send to. Bundles are then not queued. */
  isActive = false;
  /** Unsent bundles, by the replica that they came from. Those behind a gap in their session have their own queue. The queues take turns. */
  waiting = new Map<ReplicaId | 'early', SignedBundle[]>();
  waitingBytes = 0;
  /** By reference, and their memory use. */
  sent = new Map<Hex, SentBundle>();
  sentCost = 0;
  /** [LINK-2] A batch whose copies do not all fit into the window, and the peers that are still to get it. */
  spreading: { readonly batch: SignedBundle[]; to: ReplicaId[]; readonly isOverdue: boolean } | null = null;
  /** [LINK-5] Until then, the primary's uplink counts as full. */
  fullUntil = asMillis(0);
  /** When a bundle last had to wait for room, and when the last offer left. */
  blockedAt: Millis | null = null;
  offeredAt = asMillis(0);
  checkedAt = asMillis(0);
  /** [LINK-7] How late this replica's event loop usually is. */
  lagMs = 0;
}

/**
 * [REQ-1] Sends new bundles, answers requests for bodies, and offers overdue bundles again. `primary` is null if this replica sends no
 * bundles now. It is this replica itself for a primary whose uplink is full.
 */
export function handOn(s: SharedState, primary: ReplicaId | null, timeoutMs: number): void {
  const { forwarder } = s;
  const fresh = s.pool.takeFresh();
  for (const { bundle } of fresh) keep(s, bundle);
  sweepBodies(s);
  // [LINK-7] If the link is known to be the limit, a longer queue would only lose packets.
  s.uplink.slackMs = Math.min(SLACK_MS_MAX, forwarder.lagMs * (s.now < forwarder.fullUntil ? 1 : SLACK_TURNS));
  s.uplink.lateBytes = lateBytes(s);
  answerRequests(s);
  const isNewView = primary !== null && (primary !== forwarder.to || s.pool.view !== forwarder.view);
  if (isNewView) {
    for (const reference of forwarder.sent.keys()) forget(s, reference);
    // A new primary may hold a body, but has not pooled it.
    if (primary !== s.self) exchangeWith(s, primary).held.clear();
    Object.assign(forwarder, { to: primary, view: s.pool.view });
  }
  const isResumed = isNewView || !forwarder.isActive;
  if (forwarder.isActive && (isNewView || primary === null))
    Object.assign(forwarder, { waiting: new Map(), waitingBytes: 0, spreading: null });
  forwarder.isActive = primary !== null;
  if (primary !== null) for (const each of isResumed ? s.pool.unproposed() : fresh) enqueue(s, each, timeoutMs);
  if (s.now >= forwarder.checkedAt) checkSent(s, primary, timeoutMs);
  if (primary !== null) sendWaiting(s, primary, timeoutMs);
}

function enqueue(s: SharedState, entry: PooledBundle, timeoutMs: number): void {
  const { forwarder } = s;
  const { bundle } = entry;
  const source = entry.source ?? s.self;
  const sent = forwarder.sent.get(referenceOf(s.sha256, bundle));
  // [LINK-41] The primary may have refused the bundle before.
  if (sent !== undefined) return void Object.assign(sent, { dueAt: s.now, heldAt: null });
  // A peer is offering this bundle to all. The primary steps in only if that fails.
  if (forwarder.to === s.self && source !== s.self)
    return noteSent(s, bundle, null, timeoutMs + transferMs(bundle.payload.length * (s.members.length - 1)));
  queueOf(s, entry.isEarly ? 'early' : source).push(bundle);
  forwarder.waitingBytes += bundle.payload.length;
}

function queueOf({ forwarder }: SharedState, source: ReplicaId | 'early'): SignedBundle[] {
  const queue = forwarder.waiting.get(source) ?? [];
  forwarder.waiting.set(source, queue);
  return queue;
}

const audienceOf = (s: SharedState, primary: ReplicaId): readonly ReplicaId[] =>
  isByzantine(s.chainState.document.protocol) ? connectedPeers(s) : [primary];

/** [LINK-2] */
function sendWaiting(s: SharedState, primary: ReplicaId, timeoutMs: number): void {
  const { forwarder, uplink, pool } = s;
  if (!spreadCopies(s, timeoutMs)) return;
  // A source that has been served moves to the end of the map, and so comes again in this loop.
  for (const [source, queue] of forwarder.waiting) {
    // Early bundles may never be ordered, so they must leave room for the others.
    if (source === 'early' && !hasShareLeft(s, 1 / 4)) continue;
    const first = queue[0]!; // no queue is empty
    const fits = first.payload.length <= uplink.room;
    const spread = spreadOf(s, first, primary);
    const isFull = s.now < forwarder.fullUntil;
    const isForward = fits && !isFull && spread === 'unsent';
    const to = isForward ? [primary] : audienceOf(s, primary);
    if (!(isForward || mayOffer(s)) || to.length === 0 || !hasShareLeft(s, 1 / 2)) {
      forwarder.blockedAt = s.now;
      return;
    }
    const isSoon = s.bodies.awaited.size > 0 && s.now - forwarder.offeredAt < QUEUE_MS / 2;
    if (!isForward && isSoon && forwarder.waitingBytes < WORTHWHILE_BYTES) return;
    const taken = batchOf(queue, s.parameters, isForward ? uplink.room : bundleBytesFor(s, to.length));
    const other = taken.findIndex((bundle) => spreadOf(s, bundle, primary) !== spread);
    if (other > 0) taken.length = other;
    queue.splice(0, taken.length);
    forwarder.waitingBytes -= bytesOf(taken);
    forwarder.waiting.delete(source);
    if (queue.length > 0) forwarder.waiting.set(source, queue);
    const batch = taken.filter(
      (bundle) => pool.isUnproposed(bundle.digest) && !forwarder.sent.has(referenceOf(s.sha256, bundle)),
    );
    if (batch.length === 0) continue;
    // The primary comes last, so that it proposes nothing that a backup has not been sent.
    const peers = [...to.filter((peer) => peer !== primary), ...to.filter((peer) => peer === primary)];
    if (isForward) forward(s, batch, primary, timeoutMs / 2);
    else forwarder.spreading = { batch, to: peers, isOverdue: spread === 'forwarded' && !isFull };
    if (!spreadCopies(s, timeoutMs)) return;
  }
}

/** Returns how far the body has come. A batch holds bundles that are alike in this, so that no peer gets a body twice. */
function spreadOf(s: SharedState, bundle: SignedBundle, primary: ReplicaId): 'unsent' | 'forwarded' | 'offered' {
  const body = s.bodies.kept.get(referenceOf(s.sha256, bundle));
  if (body === undefined) return 'unsent';
  if (body.offeredBy !== null || body.givenIn.size > 1) return 'offered';
  return body.givenIn.has(primary) ? 'forwarded' : 'unsent';
}

/** [BODY-2] An honest replica uses half of its share of a peer's store, because that peer may decide later. */
function hasShareLeft(s: SharedState, part: number): boolean {
  const { bundles, cost } = shareMax(s);
  return s.forwarder.sent.size < bundles * part && s.forwarder.sentCost < cost * part;
}

const bundleBytesFor = (s: SharedState, copies: number): number =>
  Math.max(WORTHWHILE_BYTES, Math.floor((s.uplink.bytesPerMs * QUEUE_MS) / 2 / copies));

/** A forward gets no acknowledgement. Its bundles leave the window when they are proposed, or when they are overdue. */
function forward(s: SharedState, bundles: readonly SignedBundle[], primary: ReplicaId, pauseMs: number): void {
  s.out.say(primary, { kind: 'forward', bundles });
  for (const bundle of bundles) {
    const flight = ++s.bodies.number;
    s.uplink.sent(flight, bundle.payload.length, s.now);
    keep(s, bundle).givenIn.set(primary, flight);
    noteSent(s, bundle, flight, pauseMs);
    s.pool.markOwed(bundle, s.now);
  }
}

/** [LINK-2] Sends the copies of an offer, and returns false while some must wait. Many large copies at once would overflow the link's queue. */
function spreadCopies(s: SharedState, timeoutMs: number): boolean {
  const { forwarder, uplink } = s;
  if (forwarder.spreading === null) return true;
  const { batch, to, isOverdue } = forwarder.spreading;
  const bytes = bytesOf(batch);
  while (to.length > 0 && mayOffer(s)) {
    const copies = Math.max(1, Math.floor(Math.max(uplink.room, uplink.bytesMax * COPIES_SHARE) / bytes));
    const peers = to.splice(0, copies).filter((peer) => s.peers.get(peer)?.connected === true);
    offer(s, batch, peers, { how: 'bodies', isOverdue });
    forwarder.offeredAt = s.now;
  }
  if (to.length > 0) {
    forwarder.blockedAt = s.now;
    return false;
  }
  forwarder.spreading = null;
  for (const bundle of batch) {
    noteSent(s, bundle, null, timeoutMs + transferMs(uplink.bytes));
    s.pool.markOffered(bundle, s.now);
  }
  return true;
}

function noteSent(s: SharedState, bundle: SignedBundle, flight: number | null, pauseMs: number): void {
  const reference = referenceOf(s.sha256, bundle);
  forget(s, reference);
  s.forwarder.sent.set(reference, {
    bundle,
    flight,
    dueAt: plus.millis(s.now, Math.ceil(pauseMs)),
    repeats: 0,
    heldAt: null,
  });
  s.forwarder.sentCost += costOf(bundle);
}

function forget({ forwarder, uplink }: SharedState, reference: Hex): void {
  const sent = forwarder.sent.get(reference);
  if (sent === undefined) return;
  forwarder.sent.delete(reference);
  forwarder.sentCost -= costOf(sent.bundle);
  if (sent.flight !== null) uplink.forget(sent.flight);
}

/** Notes that these bundles are in a block. */
export function noteArrived(s: SharedState, bundles: readonly SignedBundle[]): void {
  if (s.forwarder.sent.size > 0) for (const bundle of bundles) forget(s, referenceOf(s.sha256, bundle));
}

/** [LINK-3] At each heartbeat: offers again what the primary has not proposed. Only a peer that was never given a body gets it unasked. */
function checkSent(s: SharedState, primary: ReplicaId | null, timeoutMs: number): void {
  const { forwarder } = s;
  forwarder.checkedAt = plus.millis(s.now, s.parameters.heartbeatMs);
  for (const [reference, { bundle }] of forwarder.sent) if (!s.pool.isUnproposed(bundle.digest)) forget(s, reference);
  if (primary === null) return;
  dropUnwaited(s);
  countHeld(s, forwarder.sent.keys(), timeoutMs);
  const isFull = s.now < forwarder.fullUntil;
  const due = [...forwarder.sent.values()].filter(({ dueAt, flight }) => s.now >= dueAt || (isFull && flight !== null));
  const to = audienceOf(s, primary);
  const forwarded = due.filter(({ flight }) => flight !== null).map(({ bundle }) => bundle);
  for (const bundle of forwarded) {
    forget(s, referenceOf(s.sha256, bundle));
    s.pool.markOffered(bundle, s.now);
  }
  if (forwarded.length > 0) forwarder.waiting.set(s.self, [...forwarded, ...queueOf(s, s.self)]);
  forwarder.waitingBytes += bytesOf(forwarded);
  const offered = due.filter(({ flight }) => flight === null).slice(0, FORWARD_BUNDLES_MAX);
  for (const sent of offered) postpone(s, sent, timeoutMs);
  const bundles = offered.map(({ bundle }) => bundle);
  const isOverdue = offered.some(({ heldAt }) => heldAt === 'counted');
  if (bundles.length > 0) offer(s, bundles, to, { how: 'references', isOverdue });
}

/** Takes the bundles that were proposed or dropped meanwhile out of the queues. A blocked queue would otherwise outgrow the pool. */
function dropUnwaited({ forwarder, pool }: SharedState): void {
  for (const [source, queue] of forwarder.waiting) {
    const rest = queue.filter(({ digest }) => pool.isUnproposed(digest));
    forwarder.waitingBytes -= bytesOf(queue) - bytesOf(rest);
    if (rest.length > 0) forwarder.waiting.set(source, rest);
    else forwarder.waiting.delete(source);
  }
}

function postpone(s: SharedState, sent: SentBundle, timeoutMs: number): void {
  sent.dueAt = plus.millis(s.now, Math.ceil((timeoutMs / 2) * 2 ** Math.min(sent.repeats++, DOUBLINGS_MAX)));
}

/**
 * [REQ-6] Lets offered bundles count against the primary once every connected peer holds them. A faulty peer may never say so. So a quorum
 * is enough, after the others have had time to get the bodies.
 */
export function countHeld(s: SharedState, references: Iterable<Hex>, timeoutMs: number): void {
  if (!isByzantine(s.chainState.document.protocol)) return;
  const peers = connectedPeers(s).map((peer) => exchangeWith(s, peer));
  for (const reference of references) {
    const sent = s.forwarder.sent.get(reference);
    if (sent === undefined || sent.flight !== null || sent.heldAt === 'counted') continue;
    const late = peers.filter(({ held }) => !held.has(reference));
    if (peers.length - late.length + 1 < s.quorums.quorum) continue;
    sent.heldAt ??= s.now;
    const arrivedAt = arrivalOf(sent.bundle, sent.heldAt, late);
    // [PACE-1] A primary gains no time by not acknowledging.
    if (s.now >= arrivedAt) s.pool.markOwed(sent.bundle, arrivedAt);
    if (late.length > 0 && s.now < arrivedAt + timeoutMs / 2) continue;
    sent.heldAt = 'counted';
    // The others must start their timers before this replica's ends. Otherwise it would leave the view alone.
    sent.dueAt = asMillis(Math.min(sent.dueAt, s.now + Math.ceil(timeoutMs / 2)));
    s.pool.markHeld(sent.bundle, s.now);
  }
}

/** Returns when the thinnest link would have brought the bundle to these peers too. A quorum has held it since `heldAt`. */
function arrivalOf({ payload }: SignedBundle, heldAt: Millis, late: readonly BodyExchange[]): Millis {
  const waits = late.map(({ bytes, unacknowledged }) =>
    Math.min(transferMs(Math.min(AWAITED_BYTES_MAX, bytes)), (unacknowledged.at(-1)?.dueAt ?? 0) - heldAt),
  );
  return plus.millis(heldAt, late.length === 0 ? 0 : Math.floor(Math.max(transferMs(payload.length), ...waits)));
}

/** [LINK-9] */
export function uplinkLoad(s: SharedState): UplinkLoad {
  const { to, blockedAt, fullUntil, waitingBytes } = s.forwarder;
  const copies = isByzantine(s.chainState.document.protocol) ? s.members.length - 1 : 1;
  const isFull = blockedAt !== null && s.now - blockedAt < s.parameters.viewTimeoutMs;
  const fullPrimary = s.now < fullUntil ? to : null;
  const { bundleBytesMax } = s.parameters;
  return {
    isFull,
    fullPrimary,
    waitingBytes,
    bytesPerSecond: Math.ceil((1_000 * s.uplink.bytesPerMs) / copies),
    bundleBytes: Math.min(bundleBytesMax, bundleBytesFor(s, copies)),
  };
}
