// Divides an observer's bundles among its carriers, and says when a bundle is late. relay.ts does the sending.
//
// The problem: a bundle may wait because its carrier is faulty, or because all uplinks are full. Copies help in the
// first case, and make the second one worse. So a carrier is judged by the waits at the other carriers. The *usual
// wait* is the (f+1)th shortest of those, which f fast liars cannot lower. Open bundles count too, so an overload or a
// view change raises the usual wait at once.
//
// A lone user would stay with one carrier, which could then never be compared. So an idle carrier without a recent
// measurement gets the next bundle that is free to choose, and its old measurements are dropped.
//
// A bundle's *patience* is three usual waits, and at least a view timeout and a second. A bundle is late if
//   - its carrier's queue has not advanced for that long, or
//   - it has waited for that long beyond the time that the bundles ahead of it need on the least uplink, or
//   - it has waited for ten seconds, whatever the carriers do.
// Each of these times grows by the transfer of the bundle itself.
//
// A carrier that fails is *avoided* for a pause that doubles, like an outlier in Envoy's balancer. If most carriers
// fail, the cause lies elsewhere, and none is avoided.
//
// The SDK has another balancer (client/submit/flow.ts), which spreads one session, whose bundles wait for each other.
//
// Example: three members order a bundle in 40 ms, and the fourth takes 600 ms. No bundle is late. But after four slow
// bundles the fourth member is avoided for 5 s, and after four more for 10 s.

import { Backoff } from '../../client/net/backoff.ts';
import type { ReplicaConnection } from '../../client/net/replica-connection.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';

const PATIENCE = { usualWaits: 3, minMs: 1_000, maxMs: 10_000 };
/** A carrier is slow if so many bundles take this many usual waits and the margin, before its average recovers. */
const SLOW = { bundles: 4, usualWaits: 4, marginMs: 100 };
const AVOID_BACKOFF = { firstMs: 5_000, maxMs: 60_000 };
/** For this long after the answer `queued`, a carrier's uplink counts as full. */
const SATURATED_MS = 10_000;
/** After this time without a decided bundle, a carrier is measured anew. */
const STALE_MS = 10_000;
/** The weight of a new measurement in a moving average. */
const SAMPLE_WEIGHT = 1 / 4;
const BYTES_PER_MS_OF_MBIT = 125;

/** A bundle that only one carrier has got. */
export interface Assignment {
  readonly carrier: ReplicaConnection;
  readonly sentAt: number;
  readonly bytes: number;
  /** The carrier's open bytes before this bundle. */
  readonly bytesAhead: number;
}

class CarrierStats {
  /** Oldest first. */
  readonly open = new Set<Assignment>();
  readonly backoff = new Backoff(AVOID_BACKOFF);
  openBytes = 0;
  /** The moving averages of a bundle's wait, and of the open bytes that included the bundle. */
  mean: { ms: number; bytes: number } | null = null;
  measuredAt = Number.NEGATIVE_INFINITY;
  slowBundles = 0;
  /** When the carrier's oldest bundle was last decided. */
  advancedAt = 0;
  avoidedUntil = 0;
  saturatedUntil = 0;
}

/** Returns the time in which the least uplink of an honest member sends these bytes to all other members. */
export const broadcastMs = ({ members, parameters }: EpochDocument, bytes: number): number =>
  (bytes * (members.length - 1)) / (BYTES_PER_MS_OF_MBIT * parameters.uplinkMbit);

export interface BalancerParts {
  /** Returns the carriers, in the same order at every observer. */
  readonly carriers: () => readonly ReplicaConnection[];
  readonly document: () => EpochDocument;
  readonly now: () => number;
}

export class Balancer {
  readonly #parts: BalancerParts;
  readonly #stats = new WeakMap<ReplicaConnection, CarrierStats>();

  constructor(parts: BalancerParts) {
    this.#parts = parts;
  }

  /**
   * Returns the carriers in the order in which a session uses them, the avoided ones last.
   * The SDK sends to several observers, and those should choose the same member.
   */
  rankCarriersFor(session: number): ReplicaConnection[] {
    const carriers = this.#parts.carriers();
    const first = session % carriers.length;
    const rotated = [...carriers.slice(first), ...carriers.slice(0, first)];
    return rotated.sort((a, b) => Number(this.isAvoided(a)) - Number(this.isAvoided(b)));
  }

  /** Returns the carrier with the fewest open bytes that is not avoided. A faster carrier thus gets more bundles. */
  leastLoaded(carriers: readonly ReplicaConnection[]): ReplicaConnection | undefined {
    const usable = carriers.filter((carrier) => !this.isAvoided(carrier));
    return (
      this.findIdleCarrier(usable) ?? usable.sort((a, b) => this.#statsOf(a).openBytes - this.#statsOf(b).openBytes)[0]
    );
  }

  /** [RLY-8] Returns the first carrier without open bundles, and prefers one that has no recent measurement. */
  findIdleCarrier(carriers: readonly ReplicaConnection[]): ReplicaConnection | undefined {
    const idle = carriers.filter((carrier) => this.#statsOf(carrier).open.size === 0);
    return idle.find((carrier) => this.#isMeasurementStale(carrier)) ?? idle[0];
  }

  assign(carrier: ReplicaConnection, bytes: number): Assignment {
    const stats = this.#statsOf(carrier);
    const assignment = { carrier, bytes, bytesAhead: stats.openBytes, sentAt: this.#parts.now() };
    stats.open.add(assignment);
    stats.openBytes += bytes;
    return assignment;
  }

  release(assignment: Assignment): void {
    const stats = this.#statsOf(assignment.carrier);
    if (stats.open.delete(assignment)) stats.openBytes -= assignment.bytes;
  }

  /** [RLY-8] Measures the bundle's wait, and avoids a carrier that stays much slower than the others. */
  recordDecided(assignment: Assignment): void {
    const { carrier, sentAt } = assignment;
    const stats = this.#statsOf(carrier);
    const now = this.#parts.now();
    const [oldest] = stats.open;
    if (assignment === oldest) stats.advancedAt = now;

    const ms = now - sentAt;
    const bytes = assignment.bytesAhead + assignment.bytes;
    if (stats.mean === null || this.#isMeasurementStale(carrier)) stats.mean = { ms, bytes };
    stats.measuredAt = now;
    stats.mean.ms += SAMPLE_WEIGHT * (ms - stats.mean.ms);
    stats.mean.bytes += SAMPLE_WEIGHT * (bytes - stats.mean.bytes);

    const usualMs = this.#usualWaitMs(carrier, bytes) ?? Number.POSITIVE_INFINITY;
    const slowMs = SLOW.usualWaits * usualMs + SLOW.marginMs;
    if (ms > slowMs) stats.slowBundles += 1;
    else if (stats.mean.ms <= slowMs) stats.slowBundles = 0;
    if (stats.slowBundles >= SLOW.bundles) this.avoidCarrier(carrier);
  }

  /** [RLY-8] Returns the assignments that are late now. */
  findLateAssignments(): Set<Assignment> {
    const document = this.#parts.document();
    const now = this.#parts.now();
    const late = new Set<Assignment>();

    for (const carrier of this.#parts.carriers()) {
      const { open, advancedAt } = this.#statsOf(carrier);
      if (open.size === 0) continue;

      const usualMs = this.#usualWaitMs(carrier) ?? 0;
      const patienceMs = Math.max(PATIENCE.minMs, document.parameters.viewTimeoutMs, PATIENCE.usualWaits * usualMs);
      for (const assignment of open) {
        const { sentAt, bytes, bytesAhead } = assignment;
        const queueMs = Math.min(Math.max(0, advancedAt - sentAt), broadcastMs(document, bytesAhead));
        const allowedMs = Math.min(PATIENCE.maxMs, patienceMs + queueMs) + broadcastMs(document, bytes);
        if (now - sentAt > allowedMs) late.add(assignment);
      }
    }
    return late;
  }

  /** [RLY-8] Gives the carrier no bundles of its own for a while. */
  avoidCarrier(carrier: ReplicaConnection): void {
    const stats = this.#statsOf(carrier);
    const now = this.#parts.now();
    stats.slowBundles = 0;
    if (this.isAvoided(carrier)) return;

    const hadRecovered = now > stats.avoidedUntil + AVOID_BACKOFF.maxMs;
    if (hadRecovered) stats.backoff.reset();
    stats.avoidedUntil = now + stats.backoff.takePauseMs();

    const carriers = this.#parts.carriers();
    const avoided = carriers.filter((each) => this.isAvoided(each));
    if (2 * avoided.length > carriers.length) for (const each of avoided) this.#statsOf(each).avoidedUntil = now;
  }

  isAvoided(carrier: ReplicaConnection): boolean {
    return this.#parts.now() < this.#statsOf(carrier).avoidedUntil;
  }

  #isMeasurementStale(carrier: ReplicaConnection): boolean {
    return this.#parts.now() > this.#statsOf(carrier).measuredAt + STALE_MS;
  }

  markSaturated(carrier: ReplicaConnection): void {
    this.#statsOf(carrier).saturatedUntil = this.#parts.now() + SATURATED_MS;
  }

  isSaturated(carrier: ReplicaConnection): boolean {
    return this.#parts.now() < this.#statsOf(carrier).saturatedUntil;
  }

  /**
   * Returns the usual wait at the other carriers, or undefined if at most f of them were measured.
   * If a carrier usually has fewer than `bytes` open, its wait is scaled up, so that a heavy session is not a fault.
   */
  #usualWaitMs(judged: ReplicaConnection, bytes = 0): number | undefined {
    const now = this.#parts.now();
    const waits = this.#parts.carriers().flatMap((carrier) => {
      const { open, mean } = this.#statsOf(carrier);
      const [oldest] = open;
      const isMeasured = mean !== null || oldest !== undefined;
      if (carrier === judged || !isMeasured) return [];

      const meanMs = mean === null ? 0 : mean.ms * Math.max(1, bytes / mean.bytes);
      return Math.max(meanMs, now - (oldest?.sentAt ?? now));
    });
    return waits.sort((a, b) => a - b)[quorumsOf(this.#parts.document()).oneHonest - 1];
  }

  #statsOf(carrier: ReplicaConnection): CarrierStats {
    const stats = this.#stats.get(carrier) ?? new CarrierStats();
    this.#stats.set(carrier, stats);
    return stats;
  }
}
