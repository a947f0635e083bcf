// Detects a slow primary, without extra messages or clock reads (docs/explain/adr/0008-slow-primary.md).
// Amir et al., Prime, IEEE TDSC 2011, sections 4.2 and 4.3: load is no excuse, and backups compare the primary's delay with their own
// rounds.
// Clement et al., Aardvark, NSDI 2009, section 4.2: the limit adapts, so that honest primaries keep their role.

import type { Millis } from '../base/types.ts';
import { doubled, factorOf, outlasted, type Patience, usualPatience } from '../engine/back-off.ts';

/** How much a new measurement of a round counts. */
const ROUND_WEIGHT = 1 / 16;
/** The primary's allowance, in rounds: one for its own turn, and the rest for delays that a backup cannot see. */
const ALLOWED_ROUNDS = 1.5;
/** A further allowance, in heartbeats, for timers and turns of the event loop. */
const ALLOWED_HEARTBEATS = 0.1;
/** Further delay is forgiven at this rate, so a primary that is only sometimes late keeps its role. */
const FORGIVEN_SHARE = 1 / 4;
/** A primary is replaced when its total delay exceeds this many timeouts. */
const LATE_TIMEOUTS_MAX = 2;
/** [BODY-8] Delay while bodies travel is excused, up to this many timeouts. Time restores the excuse at this rate. */
const EXCUSED_TIMEOUTS_MAX = 8;
const EXCUSED_SHARE = 1 / 32;
/** A round is quick if it takes no longer than this, nor than twice the allowance for timers. */
const QUICK_ROUND_MS = 20;
/** The members count as near when quick rounds outnumber the others by so many. */
const QUICK_ROUNDS_MIN = 64;

export interface Pacing {
  readonly viewTimeoutMs: number;
  readonly heartbeatMs: number;
}

/** A backup's account of the primary's delays, in milliseconds of the core's clock. */
export class Pace {
  /** From the acceptance of a block to its decision, on average: two rounds of votes and the writes between them. Null: none was measured. */
  roundMs: number | null = null;
  /** Quick rounds of this view, less the others. Bounded, so that it follows a change of the network. */
  quickRounds = 0;
  /** The primary's total delay in this view, minus the forgiven part. Never below 0. */
  lateMs = 0;
  /** The time in this view during which something was owed or in flight, and the part of it in which the primary was late. */
  busyMs = 0;
  busyLateMs = 0;
  /** When the bundle that is now owed was forwarded, as of the last update. Null if none is owed. */
  owedSince: Millis | null = null;
  /** Doubles each time a primary is replaced for slowness. */
  patience: Patience;
  /** The delay that was excused because bodies travelled, less the restored part. */
  excusedMs = 0;
  /** The timeout in force (PBFT-VC-4), if it is longer than T. */
  timeoutMs = 0;
  /** [LINK-6] While the primary says that its uplink is full: how long it takes to acknowledge an offer. Otherwise 0. */
  queueMs = 0;
  /** The transfer time of the blocks of about the last 2 T, for all backups. No queue on the primary's uplink can be longer. */
  loadMs = 0;
  /** The time of the last update. */
  keptTo: Millis;

  constructor(now: Millis) {
    this.patience = usualPatience(now);
    this.keptTo = now;
  }

  /** [PACE-2] Records the round time of a block that was accepted and decided in this view. */
  measure(roundMs: number, { heartbeatMs }: Pacing): void {
    const isQuick = roundMs <= Math.min(QUICK_ROUND_MS, 2 * ALLOWED_HEARTBEATS * heartbeatMs);
    this.quickRounds = Math.max(0, Math.min(2 * QUICK_ROUNDS_MIN, this.quickRounds + (isQuick ? 1 : -1)));
    this.roundMs = this.roundMs === null ? roundMs : this.roundMs + (roundMs - this.roundMs) * ROUND_WEIGHT;
  }

  /** [PACE-6] A small block is proposed only while fewer blocks are undecided. Near members save votes by waiting; far ones would lose a round. */
  get eagerDepth(): number {
    return this.quickRounds >= QUICK_ROUNDS_MIN ? 1 : 2;
  }

  /** [PACE-2] Returns how long the primary may take to propose a forwarded bundle: at most half the timeout, and up to T/2 more if its uplink is full. */
  allowedMs({ viewTimeoutMs, heartbeatMs }: Pacing): number {
    const most = Math.max(viewTimeoutMs, this.timeoutMs) / 2;
    const queuesMs = Math.min(viewTimeoutMs / 2, this.loadMs / 2, 2 * this.queueMs); // LINK-6
    if (this.roundMs === null) return most + queuesMs;
    const usual = ALLOWED_ROUNDS * this.roundMs + ALLOWED_HEARTBEATS * heartbeatMs;
    return Math.min(most, usual * factorOf(this.patience)) + queuesMs;
  }

  /** Returns the total delay at which the primary is replaced. */
  lateMsMax({ viewTimeoutMs }: Pacing): number {
    return LATE_TIMEOUTS_MAX * viewTimeoutMs * factorOf(this.patience);
  }

  /** [PACE-3] Accounts for the time since the last update. `owedSince` is null if the primary owed nothing then, or could not be judged. */
  keep(now: Millis, owedSince: Millis | null, isBusy: boolean, pacing: Pacing, awaitsBodies = false): void {
    const elapsed = now - this.keptTo;
    this.owedSince = owedSince;
    if (elapsed <= 0) return;
    const due = owedSince === null ? now : owedSince + this.allowedMs(pacing);
    const late = Math.max(0, now - Math.max(due, this.keptTo));
    const excused = awaitsBodies ? Math.min(late, EXCUSED_TIMEOUTS_MAX * pacing.viewTimeoutMs - this.excusedMs) : 0;
    this.excusedMs = Math.max(0, this.excusedMs + excused - EXCUSED_SHARE * elapsed);
    this.lateMs = Math.max(0, this.lateMs + late - excused - FORGIVEN_SHARE * (elapsed - late));
    if (isBusy || owedSince !== null) {
      this.busyMs += elapsed;
      this.busyLateMs += late;
    }
    this.loadMs *= Math.max(0, 1 - elapsed / (2 * pacing.viewTimeoutMs));
    this.keptTo = now;
    this.patience = outlasted(this.patience, now, pacing.viewTimeoutMs);
  }

  /** [PACE-4] Subtracts a stall of this replica, during which proposals may have arrived in time. */
  forgive(ms: number): void {
    this.lateMs = Math.max(0, this.lateMs - ms);
    this.busyLateMs = Math.max(0, this.busyLateMs - ms);
  }

  isTooSlow(pacing: Pacing, extraMs = 0): boolean {
    return this.lateMs > this.lateMsMax(pacing) + extraMs;
  }

  /** [PACE-5] Gives the next primary more time, because the replaced one may not have been at fault. */
  gaveUp(now: Millis): void {
    this.patience = doubled(this.patience, now);
  }

  beginView(now: Millis): void {
    this.quickRounds = 0;
    this.lateMs = 0;
    this.excusedMs = 0;
    this.busyMs = 0;
    this.busyLateMs = 0;
    this.owedSince = null;
    this.keptTo = now;
  }

  /** The share of the busy time in which the primary was not late, in whole percent. */
  get percent(): number {
    return this.busyMs === 0 ? 100 : Math.round((100 * (this.busyMs - this.busyLateMs)) / this.busyMs);
  }
}
