// The bounds of progress, as docs/reference/progress.md states them. trials/ and search/ measure against them. Each
// bound follows from the chain's parameters and the true distances, so no check needs a second run to compare with.
//
// The numbers are written here again, so that no change to the protocol's own constants can loosen a check. T is the
// view timeout, and U is the least uplink.

import { isByzantine } from '../../../protocol/base/modes.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import type { EpochDocument } from '../../../protocol/epoch/document.ts';
import { isExcused } from './excuses.ts';

/** The median and the rate are promised over this many T. */
export const MEASURED_TIMEOUTS = 120;
/** A view changes for a readmission at most once in this many T. */
export const READMISSION_TIMEOUTS = 64;
/** The bounds hold from this many T after the end of an outage. Only the bound on a standstill holds at once. */
export const SETTLED_TIMEOUTS = 180;

/** A measured round trip includes at most this much of a queue, and two liars can imitate this round trip. */
const QUEUE_MS = 120;
const IMITATED_TRIP_MS = 350;
/** A bundle counts as at least this share of a block. */
const BLOCK_SHARE_MIN = 1 / 128;

/** 5 Mbit/s. */
const CRASH_FAULT_BYTES_PER_MS = 625;
/** In crash-fault mode, the timers that an outage has doubled run out within this many T. */
const CRASH_FAULT_BACKOFF_TIMEOUTS = 64;

/** Returns the allowance that follows from a round trip, in ms. */
export const allowanceMs = (T: number, tripMs: number): number => Math.max(0.6 * T, T / 4 + 3.5 * tripMs);

/**
 * Returns the bounds for bundles that take `bytes` on the wire. docs/reference/progress.md adds the transfers of a
 * bundle's whole batch, but users cannot see a batch, so these bounds are a little stricter.
 * @param tripMs the longest round trip between two honest members, without queues
 */
export function boundsOf({ members, parameters }: EpochDocument, tripMs: number, bytes: number) {
  const { viewTimeoutMs: T, heartbeatMs, uplinkMbit, window, blockBytesMax, blockBundlesMax } = parameters;
  const n = members.length;
  const { f } = byzantineQuorums(n);
  const U = 125 * uplinkMbit; // bytes per ms
  const R = Math.max(tripMs + QUEUE_MS, isExcused('imitated-distance', f > 1) ? IMITATED_TRIP_MS : 0);
  const A = allowanceMs(T, R);
  const relayMs = bytes / (U / (16 * f * f));
  const transferMs = Math.ceil(((n - 1) * bytes) / U + relayMs);
  const newViewMs = (100 * n ** 3) / U;
  const blockShare = Math.max(bytes / blockBytesMax, 1 / blockBundlesMax, BLOCK_SHARE_MIN);
  return {
    /** Bound 1: the longest wait of a member's oldest bundle, behind this many faulty primaries in a row. */
    waitMs: (faultyPrimaries: number) => 20 * T * (faultyPrimaries + 1) + transferMs,
    /** Bound 2: the rate of each member. A lane is owed W/(4n) blocks in each A, for 70 of 120 T. */
    bundlesPerMs: Math.min(1 / relayMs, window / (7 * n) / blockShare / A),
    /** Bound 3: the median wait at a member that is not behind, and gets a bundle every `gapMs` on average. */
    medianMs: (gapMs: number) => T + 2 * R + 3 * heartbeatMs + transferMs + A + 2 * gapMs,
    /** Bound 4: the longest time from the first honest member's decision to the last one's. */
    behindMs: 6 * T + 2 * R + transferMs,
    /** Bound 5: the longest standstill in which this many primaries are tried, each with this timeout. */
    standstillMs: (primaries: number, timeoutMs: number) => {
      const increaseMs = isExcused('doubled-timeout', timeoutMs > T) ? Math.min(timeoutMs, 16 * T) - T : 0;
      return primaries * (6 * T + 2 * increaseMs + newViewMs) + transferMs;
    },
  };
}
export type ProgressBounds = ReturnType<typeof boundsOf>;

/**
 * Returns the bound on the wait of a member's oldest bundle, by the number of faulty or sick leaders in a row, in ms.
 *
 * Under PBFT that is bound 1. In crash-fault mode it is 10 T, and twice the time of the bundle's copies to all members
 * at 5 Mbit/s. Each sick leader after the first doubles the bound.
 */
export function waitBoundOf(epoch: EpochDocument, tripMs: number, bytes: number): (leaders: number) => number {
  if (isByzantine(epoch.protocol)) return boundsOf(epoch, tripMs, bytes).waitMs;

  const copiesMs = ((epoch.members.length - 1) * bytes) / CRASH_FAULT_BYTES_PER_MS;
  const oneLeaderMs = Math.ceil(10 * epoch.parameters.viewTimeoutMs + 2 * copiesMs);
  return (leaders) => oneLeaderMs * 2 ** Math.max(0, leaders - 1);
}

/**
 * Returns the bound on a standstill, by the number of leaders that are tried and by their timeout, in ms.
 *
 * Under PBFT that is bound 5. In crash-fault mode it is the bound on a wait, after the longest backoff that an outage
 * can leave behind.
 */
export function standstillBoundOf(epoch: EpochDocument, tripMs: number, bytes: number): ProgressBounds['standstillMs'] {
  if (isByzantine(epoch.protocol)) return boundsOf(epoch, tripMs, bytes).standstillMs;

  const backoffMs = CRASH_FAULT_BACKOFF_TIMEOUTS * epoch.parameters.viewTimeoutMs;
  return (leaders) => backoffMs + waitBoundOf(epoch, tripMs, bytes)(leaders);
}

/** The service to one member's users in `ms`. */
export interface MemberService {
  readonly member: number;
  readonly ms: number;
  /** The mean time between two users. */
  readonly gapMs: number;
  /** The bundles that the member has decided, and those that waited at some moment of the first half of the time. */
  readonly decided: number;
  readonly early: number;
  /** A user who still waits counts with his wait so far. */
  readonly medianMs: number;
  /** The longest time for which the member lacked a block that another honest member had decided. */
  readonly behindMs: number;
}

/** How near a measurement has come to its bound. A `share` above 1 breaks the bound. */
export interface Harm {
  readonly share: number;
  readonly sentence: string;
}

export const worstOf = (harms: readonly Harm[]): Harm => harms.reduce((a, b) => (b.share > a.share ? b : a));

export const harmOfTime = (what: string, ms: number, msMax: number): Harm => ({
  share: ms / msMax,
  sentence: `${what} ${ms} ms, of ${Math.round(msMax)} allowed`,
});

/** True if a member's load is at most half of the promised rate, so that bound 3 holds for the member. */
export const isMedianPromised = (bounds: ProgressBounds, { gapMs }: MemberService): boolean =>
  !isExcused('high-load', bounds.bundlesPerMs * gapMs < 2);

/** Judges a member by its rate alone. */
export function harmOfRate(bounds: ProgressBounds, { member, ms, decided, early }: MemberService): Harm {
  const owed = Math.min(early, Math.floor(bounds.bundlesPerMs * ms));
  // One more bundle may be on its way.
  return { share: owed / (decided + 1), sentence: `node-${member} decides ${decided} bundles, of ${owed} owed` };
}

/** Judges a member by its rate, and also by its median if its load is at most half of the promised rate. */
export function slowingOf(bounds: ProgressBounds, service: MemberService): Harm {
  const { member, gapMs, medianMs, behindMs } = service;
  const rate = harmOfRate(bounds, service);
  if (rate.share > 1 || !isMedianPromised(bounds, service)) return rate;

  const excusedMs = isExcused('member-behind', behindMs > 0) ? behindMs : 0;
  return harmOfTime(`the median wait at node-${member} is`, medianMs, bounds.medianMs(gapMs) + excusedMs);
}
