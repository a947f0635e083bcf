// Measures the rate of this member's uplink, so that `synod why` blames the uplink only if it was measured.
//
// The meter sends nothing. The bytes that go to the peers show the uplink's rate only while the uplink limits them.
// A full send window does not prove that, because it also fills if peers are down, far or busy. So the meter counts
// only while the window stays full and the pings to *every* answering peer mostly wait in a queue:
//   - A far peer shows no queue, because each ping is compared with the fastest one on its connection.
//   - A busy or lying peer delays only its own pings, and a peer that is down is left out.
//   - The delay of this process's own event loop is excused.
// [WHY-33] Such an uplink is *full* if it carries about `uplinkMbit` or more, and *slow* if it carries less.
// If all peers are overloaded at once and this host is not, the meter cannot tell that from a slow uplink.

import { QUEUE_MS } from '../../protocol/base/send-window.ts';
import type { ReplicaPort } from '../ports.ts';

/** One measurement takes this long, so that buffers and the age of the last ping hardly change it. */
const SPAN_MS = 15_000;
/** This share of a measurement's samples must show a queue, and so must the last sample. */
const QUEUED_MIN = 2 / 3;
/** A measurement is reported for this long, so that a pause in the load does not hide it. */
const VALID_MS = 60_000;
/** A full uplink is measured over this many samples, so that it is named within seconds. */
const FULL_SAMPLES = 4;
/** A rate below this share of `uplinkMbit` is slow. The rest allows for the headers of TCP and TLS, and for errors. */
const SHARE_MIN = 0.75;

/** All bytes ever sent to peers, and the shortest queue to any answering peer in ms. */
export type Outflow = Readonly<{ bytes: number; queueMs: number }>;

const mbitOf = (bytes: number, ms: number): number => (8 * bytes) / (1_000 * ms);

export class UplinkMeter {
  /** The measured rate and `uplinkMbit`, in Mbit/s. Undefined unless a recent measurement was too low. */
  slow: { readonly mbit: number; readonly needMbit: number } | undefined;
  /** True if, in the last seconds, the pings have waited and the uplink has carried about `uplinkMbit` or more. */
  isFull = false;
  #measuredAt = 0;
  #recent: readonly { readonly at: number; readonly bytes: number; readonly showsQueue: boolean }[] = [];
  /** The start of the running measurement, its samples, and how many of them showed a queue. */
  #span: { readonly at: number; readonly bytes: number; samples: number; queued: number } | null = null;

  /** Call this about once a second. `now` is in milliseconds. */
  recordSample(now: number, { bytes, queueMs }: Outflow, replica: ReplicaPort): void {
    const needMbit = replica.document.parameters.uplinkMbit;
    if (now - this.#measuredAt > VALID_MS || needMbit !== this.slow?.needMbit) this.slow = undefined;

    const { isFull = false, lagMs = 0 } = replica.uplinkLoad?.() ?? {};
    const showsQueue = queueMs > QUEUE_MS / 4 + 2 * lagMs;
    this.#measureFullness({ at: now, bytes, showsQueue }, needMbit);

    if (!isFull) this.#span = null;
    else this.#span ??= { at: now, bytes, samples: 0, queued: 0 };
    const span = this.#span;
    if (span === null) return;

    span.samples += 1;
    if (!showsQueue) return;
    span.queued += 1;
    if (now - span.at < SPAN_MS) return;

    this.#span = null;
    if (span.queued < QUEUED_MIN * span.samples) return;
    const mbit = mbitOf(bytes - span.bytes, now - span.at);
    this.slow = mbit < SHARE_MIN * needMbit ? { mbit, needMbit } : undefined;
    this.#measuredAt = now;
  }

  #measureFullness(sample: { at: number; bytes: number; showsQueue: boolean }, needMbit: number): void {
    const first = this.#recent[0] ?? sample;
    this.#recent = [...this.#recent, sample].slice(-FULL_SAMPLES);

    const queued = this.#recent.filter(({ showsQueue }) => showsQueue).length;
    const mbit = mbitOf(sample.bytes - first.bytes, Math.max(1, sample.at - first.at));
    this.isFull = 2 * queued >= FULL_SAMPLES && mbit >= SHARE_MIN * needMbit;
  }
}
