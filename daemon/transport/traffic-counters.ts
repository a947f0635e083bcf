// Accumulates the transport's metrics in plain numbers, and passes them to the meter at every sweep. Updating a
// labelled counter would cost more than sending the frame. So the transport's counters in a scrape can be one sweep
// old, a quarter of a second.

import type { Bytes } from '../../crypto/bytes.ts';
import { kindInFrame } from '../../protocol/wire/frame.ts';
import type { Channel, Meter } from '../ports.ts';
import type { SeriesName } from '../telemetry/series.ts';

/** The subject of a metric: a peer channel, or the clients. */
export type Traffic = Channel | 'client';

/** Series above this limit are counted as `other`. Codes come from a closed set, so the limit is only a precaution. */
const seriesMax = 512;

export class TrafficCounters {
  readonly #meter: Meter;
  readonly #counts = new Map<
    string,
    { readonly name: SeriesName<'counter'>; readonly labels: Record<string, string>; by: number }
  >();
  readonly frames = { vote: new FrameCounters(), bulk: new FrameCounters(), client: new FrameCounters() };

  constructor(meter: Meter) {
    this.#meter = meter;
  }

  count(name: SeriesName<'counter'>, labels: Readonly<Record<string, string>> = {}, by = 1): void {
    const key = `${name} ${Object.values(labels).join(' ')}`;
    const known = this.#counts.get(key);
    if (known !== undefined) known.by += by;
    else if (this.#counts.size < seriesMax) this.#counts.set(key, { name, labels: { ...labels }, by });
    else this.#meter.count('synod_transport_other_total', {}, by);
  }

  gauge(name: SeriesName<'gauge'>, value: number, labels: Readonly<Record<string, string>> = {}): void {
    this.#meter.gauge(name, value, labels);
  }

  /** Passes all counts to the meter. */
  flush(): void {
    for (const entry of this.#counts.values()) {
      if (entry.by > 0) this.#meter.count(entry.name, entry.labels, entry.by);
      entry.by = 0;
    }

    for (const [traffic, flow] of Object.entries(this.frames)) {
      const labels = { channel: traffic };
      for (const [name, by] of flow.takeAndReset())
        if (by > 0) this.#meter.count(`synod_transport_${name}_total`, labels, by);
      for (const [kind, by] of flow.bytesOut)
        this.#meter.count('synod_transport_bytes_out_total', { ...labels, kind }, by);
      flow.bytesOut.clear();
    }
  }
}

/** Hot counters of one kind of traffic. */
export class FrameCounters {
  framesIn = 0;
  bytesIn = 0;
  framesOut = 0;
  /** By kind of message. */
  readonly bytesOut = new Map<string, number>();
  /** Never reset. */
  bytesOutTotal = 0;
  dropped = 0;
  throttled = 0;

  countSent(frame: Bytes): void {
    const kind = kindInFrame(frame) ?? 'other';
    this.framesOut += 1;
    this.bytesOutTotal += frame.length;
    this.bytesOut.set(kind, (this.bytesOut.get(kind) ?? 0) + frame.length);
  }

  takeAndReset() {
    const out = [
      ['frames_in', this.framesIn],
      ['bytes_in', this.bytesIn],
      ['frames_out', this.framesOut],
      ['frames_dropped', this.dropped],
      ['throttled', this.throttled],
    ] as const;
    this.framesIn = this.bytesIn = this.framesOut = this.dropped = this.throttled = 0;
    return out;
  }
}
