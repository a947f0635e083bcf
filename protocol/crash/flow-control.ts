// Fits a proposer's values to its uplink, in every crash-fault protocol. A proposer sends each value to every follower.
// On a thin link its heartbeats would wait behind those bytes, and the followers would elect another leader.
//
// So a value stays in a send window (base/send-window.ts) until its slot is decided. The window shrinks if values wait
// behind each other, and grows otherwise. The window gives three answers:
//   - `targetBlockBytes`: how large a block should be, so that about three blocks fill the window.
//   - `inFlightAllowanceMs`: how long the values in flight may still need. The protocols add that time to their
//     timeouts, so that a slow transfer does not look like a failure.
//   - `uplinkLoadOf`: whether the uplink is full, so that the APIs slow their clients down.
//
// Also, a follower that is far behind gets no new values (`selectRecipients`), and catches up from any peer. All of
// this affects only speed, and never which value is chosen.

import { hasLeader } from '../base/modes.ts';
import { QUEUE_MS, transferMs } from '../base/send-window.ts';
import { asMillis, type ReplicaId } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { recordVotingTime } from '../engine/pacing.ts';
import type { UplinkLoad } from '../explanation.ts';
import type { CrashState } from './state.ts';

/** The weight of the earlier values in the measured rate. */
const RATE_DECAY = 7 / 8;
/** A transfer is in time if the uplink keeps this share of its measured rate. */
const RATE_SHARE = 1 / 4;
/** The window holds at least this many blocks, so that the uplink works while acknowledgements travel. */
const WINDOW_BLOCKS = 3;
/** The bytes that a value has on the wire besides its payloads: for each bundle's signature, and for the header. */
const OVERHEAD_BYTES = { bundle: 64, value: 512 } as const;

export const payloadBytes = (bundles: readonly SignedBundle[]): number =>
  bundles.reduce((sum, { payload }) => sum + payload.length, 0);

/**
 * [LINK-10] Returns the payload bytes at which a block is full.
 * The window holds three blocks, and more if the round trip is long.
 */
export function targetBlockBytes({ feed: { window, followers }, parameters, chainState }: CrashState): number {
  const undecidedMax = hasLeader(chainState.document) ? parameters.window : 1;
  const blocks = Math.min(undecidedMax, WINDOW_BLOCKS + (window.baseMs ?? 0) / QUEUE_MS);
  return Math.min(parameters.blockBytesMax, Math.floor(window.bytesMax / blocks / followers.length));
}

/** Notes a value that leaves now. A value from an earlier round may be chosen at any moment, so it is not timed. */
export function recordValueSent({ feed, now }: CrashState, { header, bundles }: Block, isNew = true): void {
  const bytes = payloadBytes(bundles) + bundles.length * OVERHEAD_BYTES.bundle + OVERHEAD_BYTES.value;
  feed.window.removeFlight(header.height);
  feed.window.recordSent(header.height, bytes * feed.followers.length, now, { isTimed: isNew });
}

/** [LINK-10] Adapts the window to the time for which the chosen value has waited behind earlier ones. */
export function recordValueChosen(s: CrashState, { header, bundles }: Block): void {
  const { feed, now, parameters, self, uplink } = s;
  const { window, busy, deliveredAt } = feed;
  const flight = window.flights.get(header.height);
  if (!flight?.isTimed || header.proposer !== self) return;

  const ms = now - Math.max(deliveredAt, flight.sentAt);
  feed.busy = { bytes: RATE_DECAY * busy.bytes + flight.bytes, ms: RATE_DECAY * busy.ms + ms };
  feed.deliveredAt = now;
  recordVotingTime(s, now - flight.sentAt);

  // A value's own transfer time is not queueing delay. It counts only if it is long, and a smaller block would help.
  const ownFrom = bundles.length > 1 ? now - parameters.viewTimeoutMs / 2 : 0;
  const firstByteAt = Math.max(flight.sentAt + (window.baseMs ?? ms), deliveredAt, ownFrom);
  window.slackMs = uplink.slackMs; // LINK-4
  window.recordAck(header.height, asMillis(Math.min(now, firstByteAt)));
}

/** Takes the values up to a height out of the window, without a measurement. */
export function discardSentUpTo({ feed, chainState }: CrashState, upTo: number): void {
  for (const slot of feed.window.flights.keys()) if (slot <= upTo) feed.window.removeFlight(slot);
  for (const slot of feed.sent.keys()) if (slot <= chainState.height) feed.sent.delete(slot);
}

/**
 * [LINK-13] Returns how long the values in flight may need to be chosen if nothing fails, in ms,
 * rounded down to whole heartbeats.
 */
export function inFlightAllowanceMs({ feed: { window, busy }, parameters }: CrashState): number {
  const measured = busy.bytes === 0 ? Number.POSITIVE_INFINITY : (window.bytes * busy.ms) / busy.bytes / RATE_SHARE;
  const ms = (window.baseMs ?? 0) + Math.min(transferMs(window.bytes), measured);
  return parameters.heartbeatMs * Math.floor(ms / parameters.heartbeatMs);
}

/**
 * [LINK-11] Returns the peers that get a new value.
 * A follower that lacks a block from 2 T to 4 T ago is left to its catch-up.
 */
export function selectRecipients(s: CrashState): 'all' | ReplicaId[] {
  const { feed, now, peers } = s;
  const sinceMs = now - feed.marks.at;
  const periodMs = 2 * s.parameters.viewTimeoutMs;
  if (sinceMs >= periodMs) feed.marks = { at: now, last: s.chainState.height, before: feed.marks.last };

  const isLagging = (id: ReplicaId) =>
    (peers.get(id)?.status?.height ?? feed.marks.before) < feed.marks.before && feed.followers.includes(id);
  return feed.followers.some(isLagging) ? [...peers.keys()].filter((id) => !isLagging(id)) : 'all';
}

/** [LINK-5] Returns the load on the uplink of a replica that proposes. */
export function uplinkLoadOf(s: CrashState): UplinkLoad {
  const { window, busy, followers } = s.feed;
  const waitingBytes = Math.max(0, s.mempool.bytes - Math.floor(window.bytes / followers.length));
  const bytesPerMs = busy.ms === 0 ? window.bytesPerMs : busy.bytes / busy.ms;
  return {
    isFull: window.bytes > 0 && waitingBytes * followers.length > Math.max(0, window.room),
    wasFull: false,
    waitingBytes,
    bytesPerSecond: Math.ceil((1000 * bytesPerMs) / followers.length),
    bundleBytes: Math.min(s.parameters.bundleBytesMax, targetBlockBytes(s)),
    lagMs: s.paths.lagMs,
  };
}
