// The acceptor's side of a leader lease: Gray and Cheriton, Leases (SOSP 1989); Chandra, Griesemer and Redstone, Paxos
// Made Live (PODC 2007), section 5.2. During a lease no other proposer gets this acceptor's promise. So a leader with
// leases from a majority knows that nobody else leads, and answers reads without asking (crash/reads.ts). Only
// Multi-Paxos has leases, and they are off by default.
//
// The holder counts nine tenths of the lease from sending its request, and the acceptor counts all of it from receipt.
// So the holder's lease ends first, if no clock runs more than a ninth faster than another. The clocks must be
// monotonic, and must keep running while the process is paused. Otherwise a read may be stale, but the log stays safe.
//
// Leases are not written to disk. After a restart an acceptor therefore assumes that it has just granted a lease to an
// unknown holder.

import { type Millis, plus, type ReplicaId } from '../base/types.ts';

/** Bounds the error from rounding two clocks to whole milliseconds. */
const ROUNDING_MS = 2;

/** [PXS-R-2] Returns how long the holder relies on a lease, from the time of its request. */
export const usableLeaseMs = (leaseMs: number): number => Math.max(0, Math.floor((leaseMs * 9) / 10) - ROUNDING_MS);

export class Lease {
  /** Null after a restart, when the holder is unknown. */
  #holder: ReplicaId | null = null;
  #until: Millis;

  /** [PXS-R-3] Assumes that a whole lease was granted just before the start. */
  constructor(now: Millis, leaseMs: number) {
    this.#until = now;
    this.onRestart(now, leaseMs);
  }

  onRestart(now: Millis, leaseMs: number): void {
    this.#until = plus.millis(now, leaseMs);
  }

  /**
   * [PXS-R-2] Grants or renews the lease. Returns false, and grants nothing, if another proposer may still hold one.
   */
  tryGrant(to: ReplicaId, now: Millis, leaseMs: number): boolean {
    if (this.forbidsPromiseTo(to, now)) return false;
    this.#holder = to;
    this.#until = plus.millis(now, leaseMs);
    return true;
  }

  /** [PXS-R-2] True if a promise to this proposer would break the lease. */
  forbidsPromiseTo(proposer: ReplicaId, now: Millis): boolean {
    return now < this.#until && this.#holder !== proposer;
  }

  dump() {
    return { holder: this.#holder, until: this.#until };
  }

  load({ holder, until }: ReturnType<Lease['dump']>): void {
    this.#holder = holder;
    this.#until = until;
  }
}
