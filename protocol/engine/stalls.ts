// Tracks the time that this replica lost in its event loop (including garbage collection) and on its disk. A replica blames itself before
// others (docs/explain/adversary.md, A32). A primary that stalls too often transfers leadership before the others must replace it.

import type { Millis, ReplicaId } from '../base/types.ts';
import type { Parameters } from '../chain/genesis.ts';
import type { Input, Stall } from '../core.ts';
import type { StallsView } from '../explanation.ts';
import { doubled, factorOf, outlasted, type Patience, usualPatience } from './back-off.ts';

/** Stalls are forgotten at this rate, so a primary may lose this share of its time. */
const FORGOTTEN_SHARE = 1 / 8;
/** A primary transfers leadership if its stalls add up to more than this many view timeouts. */
const STALLED_TIMEOUTS_MAX = 2;

/** A peer has stalled if this many heartbeats lie between two of its statuses. That is remembered for this many view timeouts. */
const LATE_HEARTBEATS = 1.5;
const REMEMBERED_TIMEOUTS = 4;

export interface LastStall {
  readonly at: Millis;
  readonly ms: number;
}

export class Stalls {
  /** The stall time in this view, minus the forgotten part. Never below 0. */
  ms = 0;
  /** The last stall of each kind since the start. Null if there was none. */
  loop: LastStall | null = null;
  disk: LastStall | null = null;
  /** Totals since the start. */
  loopMs = 0;
  diskMs = 0;
  /** Doubles with each leadership transfer, because a transfer does not help if all replicas stall. */
  patience: Patience;
  keptTo: Millis;
  /** [STALL-7] Until when each peer counts as stalling too. */
  peers = new Map<ReplicaId, number>();

  constructor(now: Millis) {
    this.patience = usualPatience(now);
    this.keptTo = now;
  }

  note(now: Millis, what: Stall['what'], ms: number): void {
    this.ms += ms;
    const last = this[what];
    // A stall that is reported in pieces counts as one.
    const goesOn = last !== null && now - last.at <= 2 * ms;
    this[what] = { at: now, ms: goesOn && what === 'disk' ? last.ms + ms : ms };
    if (what === 'loop') this.loopMs += ms;
    else this.diskMs += ms;
  }

  /** [STALL-7] Notes the time between a peer's last two statuses, by that peer's clock. */
  heard(peer: ReplicaId, ms: number, { now, parameters }: { now: Millis; parameters: Parameters }): void {
    if (ms > LATE_HEARTBEATS * parameters.heartbeatMs)
      this.peers.set(peer, now + REMEMBERED_TIMEOUTS * parameters.viewTimeoutMs);
  }

  keep(now: Millis, viewTimeoutMs: number): void {
    this.ms = Math.max(0, this.ms - FORGOTTEN_SHARE * (now - this.keptTo));
    this.keptTo = now;
    this.patience = outlasted(this.patience, now, viewTimeoutMs);
  }

  msMax(viewTimeoutMs: number): number {
    return STALLED_TIMEOUTS_MAX * viewTimeoutMs * factorOf(this.patience);
  }

  /** [STALL-2] */
  handedOver(now: Millis): void {
    this.patience = doubled(this.patience, now);
  }

  beginView(): void {
    this.ms = 0;
  }
}

/** Returns the total reported time of one kind of stall, in ms. */
export function stalledMs(inputs: readonly Input[], what: Stall['what']): number {
  let ms = 0;
  for (const input of inputs) if (input.type === 'stalled' && input.what === what) ms += input.ms;
  return ms;
}

export function explainStalls(stalls: Stalls, viewTimeoutMs: number): StallsView {
  const { ms, loop, disk, loopMs, diskMs } = stalls;
  return { ms: Math.round(ms), msMax: stalls.msMax(viewTimeoutMs), loop, disk, loopMs, diskMs };
}
