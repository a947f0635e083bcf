// Proposals without their bodies (BODY-6 to BODY-9, LINK-5, ADR 29). While its uplink is full, the primary proposes only bundles that a quorum
// holds, and sends their references. A backup rebuilds the block, and then treats it as any pre-prepare. So no vote depends on this file.

import { equalBytes } from '../../crypto/bytes.ts';
import { QUEUE_MS, transferMs } from '../base/send-window.ts';
import { type Height, type Hex, next, plus, type ReplicaId } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { Audience } from '../core.ts';
import { admitFrom, connectedPeers, exchangeWith, keep, offer, referenceOf, sayHolding } from '../engine/bodies.ts';
import { blockOf, encodePayload, isRefusal } from '../wire/codec.ts';
import { FORWARD_BUNDLES_MAX } from '../wire/limits.ts';
import { asVerified, type Holding, type PrePrepare, type Verified } from '../wire/replica-messages.ts';
import { isPrimary, type PbftState, primaryOf } from './state.ts';
import { startViewChange } from './view-change.ts';

/** The uplink counts as full for this many T at first, and at most. The time doubles if the uplink fills again at once. */
const FULL_TIMEOUTS = { min: 4, max: 64 } as const;
/** Less than this in T is no load. */
const LOAD_BYTES_MIN = 16 << 10;
/** Links lose packets only if they have a queue, which shows in the rounds. */
const LOSS_ROUNDS = 8;
const DOUBTED_TIMEOUTS = 64;

// ---- the primary --------------------------------------------------------------------------------------------------

export const isFull = (s: PbftState): boolean => s.now < s.forwarder.fullUntil;

/** [BODY-6] Returns a test of whether a quorum holds a bundle. Doubted peers do not count, and fewer holders are enough if they must. */
function heldByQuorum(s: PbftState): (bundle: SignedBundle) => boolean {
  const peers = connectedPeers(s).map((peer) => exchangeWith(s, peer));
  const trusted = peers.filter(({ doubtedUntil }) => s.now >= doubtedUntil);
  const need = trusted.length === peers.length ? s.quorums.quorum - 1 : Math.min(s.quorums.quorum - 1, trusted.length);
  const spreading = new Set(s.forwarder.spreading?.batch.map((bundle) => referenceOf(s.sha256, bundle)));
  return (bundle) => {
    const reference = referenceOf(s.sha256, bundle);
    return !spreading.has(reference) && trusted.filter(({ held }) => held.has(reference)).length >= need;
  };
}

/** [LINK-4] Returns the bundles for the next block, and whether their references are enough. Null if the window has no room for them. */
export function chooseBundles(s: PbftState): { bundles: SignedBundle[]; isOutline: boolean } | null {
  const { pool, chain, chainState, parameters, uplink } = s;
  const isHeld = heldByQuorum(s);
  preferHeld(s, isHeld);
  if (isFull(s)) return { bundles: pool.pick(chain, chainState, parameters, isHeld), isOutline: true };
  const picked = pool.pick(chain, chainState, parameters);
  const isOutline = picked.every(isHeld);
  const fitting = isOutline ? picked : within(picked, uplink.room / (s.members.length - 1));
  s.view.blockedSince = fitting.length === picked.length ? null : (s.view.blockedSince ?? s.now);
  if (s.view.blockedSince === null) return { bundles: picked, isOutline };
  const isTooLarge = fitting.length === 0 && uplink.flights.size === 0;
  if (isTooLarge || s.now - s.view.blockedSince > parameters.viewTimeoutMs / 4 + uplink.slackMs) {
    becomeFull(s);
    return chooseBundles(s);
  }
  return fitting.length === 0 ? null : { bundles: fitting, isOutline };
}

/** [BODY-10] Pools the refused bundles that a quorum holds. Backups time those, while a rival that only the primary has could not be proposed. */
function preferHeld(s: PbftState, isHeld: (bundle: SignedBundle) => boolean): void {
  for (const reference of s.bodies.rivals) {
    const { bundle, offeredBy } = s.bodies.kept.get(reference)!; // a rival leaves with its body
    if (!isHeld(bundle)) continue;
    s.bodies.rivals.delete(reference);
    s.pool.evictRival(bundle, (rival) => !isHeld(rival));
    if (offeredBy !== null) admitFrom(s, bundle, offeredBy);
  }
}

function within(bundles: SignedBundle[], bytesMax: number): SignedBundle[] {
  let bytes = 0;
  for (const [count, { payload }] of bundles.entries()) {
    bytes += payload.length;
    if (bytes > bytesMax) return bundles.slice(0, count);
  }
  return bundles;
}

/** Sends a proposal as an outline. */
function sayOutline(s: PbftState, block: Block, to: Audience): void {
  const references = block.bundles.map((bundle) => referenceOf(s.sha256, bundle));
  s.out.say(to, { kind: 'pre-prepare', epoch: s.epoch, view: s.view.number, block, references });
}

/** Sends a new proposal. A whole block stays in the send window until it is prepared. */
export function sayNewProposal(s: PbftState, block: Block, isOutline: boolean): void {
  const { height, payloadBytes } = block.header;
  s.view.proposedBytes += payloadBytes;
  if (isOutline) return sayOutline(s, block, 'all');
  s.out.say('all', { kind: 'pre-prepare', epoch: s.epoch, view: s.view.number, block });
  const bytes = payloadBytes * (s.members.length - 1);
  s.uplink.sent(-height, bytes, s.now);
  for (const bundle of block.bundles) {
    const { givenIn } = keep(s, bundle);
    for (const peer of s.peers.keys()) givenIn.set(peer, s.bodies.number + 1);
  }
}

/** [PBFT-HB-2] Retransmits a proposal as an outline, to the peers that have not voted. The offer makes them ask for bodies that were lost. */
export function sayProposalAgain(s: PbftState, block: Block, to: ReplicaId | 'all'): void {
  const voters = s.view.votes.voters('prepare', block.header.height, block.hash);
  const peers = to === 'all' ? [...s.peers.keys()].filter((peer) => !voters.includes(peer)) : [to];
  if (peers.length > 0) sayOutline(s, block, to === 'all' ? peers : to);
  const able = connectedPeers(s).filter((peer) => peers.includes(peer));
  for (let at = 0; at < block.bundles.length && able.length > 0; at += FORWARD_BUNDLES_MAX)
    offer(s, block.bundles.slice(at, at + FORWARD_BUNDLES_MAX), able, { how: 'references' });
}

/** [LINK-5] Notes that a quorum has the proposal. If the uplink has a standing queue, bodies must travel apart. */
export function notePrepared(s: PbftState, height: Height): void {
  const flight = s.uplink.flights.get(-height);
  if (flight === undefined) return;
  s.uplink.delivered(-height, s.now);
  const isQueued = s.uplink.queueMs > QUEUE_MS / 2 && transferMs(flight.load) > QUEUE_MS;
  if (isQueued && !isFull(s)) becomeFull(s);
}

function becomeFull(s: PbftState): void {
  const { view, forwarder, now } = s;
  const { viewTimeoutMs } = s.parameters;
  const isAgain = now - forwarder.fullUntil < FULL_TIMEOUTS.min * viewTimeoutMs;
  view.fullMs = Math.min(
    FULL_TIMEOUTS.max * viewTimeoutMs,
    Math.max(FULL_TIMEOUTS.min * viewTimeoutMs, isAgain ? 2 * view.fullMs : 0),
  );
  forwarder.fullUntil = plus.millis(now, view.fullMs);
  view.blockedSince = null;
  view.loadedAt = now;
  announceFull(s);
}

/** [LINK-5] At each heartbeat: tells the backups that the uplink is still full, unless the load has ended. */
export function announceFull(s: PbftState): void {
  const { view, now } = s;
  if (!view.leading || !isFull(s)) return;
  if (view.proposedBytes + s.pool.bytes >= LOAD_BYTES_MIN) Object.assign(view, { proposedBytes: 0, loadedAt: now });
  if (now - view.loadedAt > s.parameters.viewTimeoutMs) s.forwarder.fullUntil = now;
  else sayHolding(s, [...s.peers.keys()], { offeredBy: s.self, isFull: true });
}

/** Handles the parts of a `holding` that concern the primary: its word that it is full, and a backup's warning or request to it. */
export function heedHolding(s: PbftState, { isFull: saysFull, lacked }: Holding, sender: ReplicaId): void {
  if (saysFull && sender === primaryOf(s, s.view.number)) {
    if (!isFull(s)) s.forwarder.checkedAt = s.now;
    s.forwarder.fullUntil = plus.millis(s.now, s.parameters.viewTimeoutMs);
  }
  if (!s.view.leading) return;
  if (saysFull && !isFull(s)) becomeFull(s);
  if (lacked.length > 0) doubtHolders(s, lacked);
}

/** [BODY-9] A backup lacks bodies of the block that waits for votes. So a peer that holds them and has not voted made that transfer necessary. */
function doubtHolders(s: PbftState, lacked: readonly Hex[]): void {
  const block = s.chain.find(({ block }) => !s.view.commitPledged.has(block.header.height))?.block;
  const acceptedAt = block && s.view.phases.get(block.header.height)?.acceptedAt;
  if (block === undefined || acceptedAt === undefined) return;
  if (s.now - acceptedAt < s.parameters.viewTimeoutMs / 4 + (s.uplink.baseMs ?? 0)) return;
  const inBlock = new Set(block.bundles.map((bundle) => referenceOf(s.sha256, bundle)));
  const missing = lacked.filter((reference) => inBlock.has(reference));
  const voters = s.view.votes.voters('prepare', block.header.height, block.hash);
  for (const [peer, exchange] of s.bodies.exchanges)
    if (!voters.includes(peer) && missing.length > 0 && missing.every((reference) => exchange.held.has(reference)))
      exchange.doubtedUntil = plus.millis(s.now, DOUBTED_TIMEOUTS * s.parameters.viewTimeoutMs);
}

// ---- the backups --------------------------------------------------------------------------------------------------

/** [LINK-6] At each heartbeat: warns a primary that is becoming late. It cannot see how long its proposals take to arrive here. */
export function warnPrimary(s: PbftState): void {
  const isLate = s.view.mode === 'active' && s.pace.lateMs > s.parameters.viewTimeoutMs / 2;
  if (isLate && !isFull(s)) sayHolding(s, [primaryOf(s, s.view.number)], { offeredBy: s.self, isFull: true });
}

/** [BODY-7] Returns the proposals whose bodies have all arrived. Asks the primary for bodies that are late. */
export function rebuildOutlines(s: PbftState): Verified<PrePrepare>[] {
  const rebuilt: Verified<PrePrepare>[] = [];
  for (const [height, pending] of s.view.outlines) {
    const { message, sender, signature } = pending.signed;
    const { references, epoch, view } = message;
    while (pending.found < references.length && s.bodies.kept.has(references[pending.found]!)) pending.found += 1;
    const lacked =
      pending.found < references.length && (pending.hasAsked || !isLate(s, height))
        ? null
        : references.filter((reference) => !s.bodies.kept.has(reference));
    if (lacked === null) continue;
    if (lacked.length > 0) {
      Object.assign(pending, { found: 0, hasAsked: true });
      sayHolding(s, [sender], { offeredBy: sender, lacked });
      continue;
    }
    s.view.outlines.delete(height);
    const bundles = references.map((reference) => s.bodies.kept.get(reference)!.bundle); // none is lacked
    const block = blockOf(message.headerBytes, bundles, s, 'outline');
    if (isRefusal(block)) {
      startViewChange(s, next.view(view), `the primary's outline does not match its header: ${block.refused}`);
      return [];
    }
    const whole = { kind: 'pre-prepare', epoch, view, block } as const;
    // The outline's signature covers the header, the header covers the bodies, and each body was verified when it arrived.
    rebuilt.push(asVerified<PrePrepare>({ sender, message: whole, payload: encodePayload(whole), signature }));
  }
  return rebuilt;
}

/** [BODY-7] True if the bodies of an outline should have arrived. If the others have prepared the block, only this replica waits for it. */
function isLate(s: PbftState, height: Height): boolean {
  const pending = s.view.outlines.get(height);
  if (pending === undefined) return true;
  const { viewTimeoutMs } = s.parameters;
  const isPrepared =
    s.view.votes.quorumHash('prepare', height) !== undefined || height <= (s.headCertificate?.height ?? 0);
  const ms = isPrepared
    ? viewTimeoutMs / 2 + transferMs(pending.signed.message.header.payloadBytes)
    : viewTimeoutMs / 4;
  return s.now - pending.at >= ms;
}

/** [BODY-7] True while the bodies of this block are expected, so that fetching the whole block would send them twice. */
export const awaitsBodies = (s: PbftState, height: Height, hash: Block['hash']): boolean =>
  !isLate(s, height) && equalBytes(s.view.outlines.get(height)!.signed.message.hash, hash); // a missing outline is late

export const primaryDelayMs = (s: PbftState): number =>
  s.bodies.exchanges.get(primaryOf(s, s.view.number))?.delayMs ?? 0;

/** [LINK-8] Returns how much longer the timers of the order run. A full uplink loses packets, and TCP needs 200 ms or more to repeat one. */
export function lossMs(s: PbftState): number {
  const most = 2 * s.parameters.viewTimeoutMs;
  if (s.forwarder.fullUntil === 0 || s.now >= s.forwarder.fullUntil + most) return 0;
  return Math.min(most, s.pace.loadMs, LOSS_ROUNDS * Math.max(primaryDelayMs(s), s.pace.roundMs ?? most));
}

/** [BODY-8] Returns the time that the primary gets to bring the next block's bodies to f backups. 0 if that block did not come as an outline. */
export function bodiesMs(s: PbftState): number {
  const height = plus.height(s.chainState.height, 1);
  if (s.view.commitPledged.has(height)) return 0;
  const bytes = isPrimary(s) ? s.chain[0]?.block.header.payloadBytes : s.view.outlined.get(height);
  return transferMs(Math.min(bytes ?? 0, s.parameters.blockBytesMax) * s.quorums.f);
}
