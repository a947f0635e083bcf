// Follows the core's report on its uplink over time. Tells which uplinks stay full, and paces the answers to catch-up requests meanwhile.

import type { ReplicaId } from '../protocol/base/types.ts';
import type { Core } from '../protocol/core.ts';

export const UPLINK_LIMITS = {
  /** An uplink is reported once it has been full for this long, with no longer break than `breakMs`. */
  reportMs: 2_000,
  breakMs: 1_000,
  /** The report and the pacing last for this long after the uplink was last full. */
  calmMs: 5_000,
  /** One peer's answers get this many times the bytes that ordering can send to one peer. All peers together then outrun the chain. */
  answerFactor: 1.25,
  /** A paced answer holds the blocks for this long, and at least one. */
  answerMs: 200,
} as const;

export class UplinkWatch {
  readonly #core: Pick<Core, 'uplink'>;
  readonly #self: ReplicaId;
  readonly #full = new Map<ReplicaId, { since: number; at: number }>();
  /** When each peer has paid for its answers. */
  readonly #paidAt = new Map<ReplicaId, number>();

  constructor(core: Pick<Core, 'uplink'>, self: ReplicaId) {
    this.#core = core;
    this.#self = self;
  }

  /** Call this after each step. `now` is in milliseconds of any clock, as in the other methods. */
  note(now: number): void {
    const { isFull, fullPrimary } = this.#core.uplink();
    if (isFull) this.#noteFull(this.#self, now);
    if (fullPrimary !== null) this.#noteFull(fullPrimary, now);
  }

  #noteFull(member: ReplicaId, now: number): void {
    const before = this.#full.get(member);
    const goesOn = before !== undefined && (now - before.at < UPLINK_LIMITS.breakMs || this.#isReported(member, now));
    this.#full.set(member, { since: goesOn ? before.since : now, at: now });
  }

  /** [WHY-12] Returns the members whose uplinks stay full, by rising id. */
  full(now: number): ReplicaId[] {
    return [...this.#full.keys()].filter((member) => this.#isReported(member, now)).sort((a, b) => a - b);
  }

  #isReported(member: ReplicaId, now: number): boolean {
    const full = this.#full.get(member);
    return full !== undefined && full.at - full.since >= UPLINK_LIMITS.reportMs && now - full.at < UPLINK_LIMITS.calmMs;
  }

  /** [LINK-23] Returns the rate for one peer's answers, in bytes per ms. Infinity if ordering does not need the uplink. */
  #answerRate(now: number): number {
    const full = this.#full.get(this.#self);
    if (full === undefined || now - full.at >= UPLINK_LIMITS.calmMs) return Number.POSITIVE_INFINITY;
    return (UPLINK_LIMITS.answerFactor * this.#core.uplink().bytesPerSecond) / 1_000;
  }

  /** Returns the size at which an answer with several blocks should end. May be Infinity. */
  answerBytesMax(now: number): number {
    return UPLINK_LIMITS.answerMs * this.#answerRate(now);
  }

  /** Returns how long an answer to this peer must wait, in whole ms. `bytes` returns its size, and is called only if needed. */
  answerDelayMs(peer: ReplicaId, now: number, bytes: () => number): number {
    const rate = this.#answerRate(now);
    if (rate === Number.POSITIVE_INFINITY) return 0;
    const at = Math.max(now, this.#paidAt.get(peer) ?? now);
    this.#paidAt.set(peer, at + bytes() / rate);
    return Math.floor(at - now);
  }
}
