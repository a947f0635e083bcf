// Limits the bytes that a replica has in flight on its uplink (LINK-1).
//
// The problem. TCP accepts data until the buffers on the path are full. On a thin uplink, a vote or a heartbeat then
// waits for seconds behind block bodies, and peers suspect a replica that works. So bulk senders ask this window for
// `room`, report each message with `recordSent`, and report its acknowledgement with `recordAck`.
//
// The control is by delay, as in LEDBAT (RFC 6817). The shortest round trip is the base, and any time above the base
// counts as a queue. The target is a queue of 60 ms, plus a quarter of the base:
//   below the target  The window grows, by at most the acknowledged bytes, but only if half of it was in use.
//   above the target  The window shrinks, by at most half of those bytes, but only after three late samples in a row.
// The window never falls below what the thinnest supported uplink sends in 60 ms, so sending never stops.
//
// A sender cannot see the queues in its kernel and its routers, but it can see late acknowledgements. So the window
// needs no setting. Each peer's delay is compared with that peer's own shortest round trip, so a far peer does not look
// like a queue.
//
// Example: the base is 40 ms, so the target is 70 ms. In a full window, 100 KB are acknowledged after 75 ms. The queue
// was 35 ms, half of the target, so the window grows by 50 KB.
//
// The window only affects speed, never safety. It reads no clock: the caller passes the time.

import type { Millis } from './types.ts';

/** 5 Mbit/s: the thinnest uplink for which the defaults are made. */
export const THINNEST_BYTES_PER_MS = 625;

/** Returns how long the thinnest uplink needs for these bytes, in ms. */
export const transferMs = (bytes: number): number => bytes / THINNEST_BYTES_PER_MS;

/** The queue that the window aims at, in ms. */
export const QUEUE_MS = 60;
const BYTES_MIN = QUEUE_MS * THINNEST_BYTES_PER_MS;
const BYTES_MAX = 64 << 20;
/** The queue is the least of this many samples, because a busy host delays single acknowledgements. */
const SAMPLES = 3;

interface InFlight {
  readonly bytes: number;
  readonly sentAt: Millis;
  /** The bytes in flight after these were sent. */
  readonly load: number;
  /** The bytes that were acknowledged before these were sent, and when the uplink began on the next ones. */
  readonly before: Delivered;
  /** False if the message's delay says nothing about the link. The sender then reports no acknowledgement. */
  readonly isTimed: boolean;
}

interface Delivered {
  readonly bytes: number;
  readonly at: number;
}

/** All bytes are bytes on the uplink: a body that goes to three peers counts three times. */
export class SendWindow {
  /** How many bytes may be in flight. */
  bytesMax = 2 * BYTES_MIN;
  /** The bytes in flight. */
  bytes = 0;
  /** By the caller's key, in the order of sending. */
  flights = new Map<number, InFlight>();
  /** The round trip without a queue, in ms. Null until the first acknowledgement. */
  baseMs: number | null = null;
  /** [LINK-4] The delay that busy processors explain, in ms. */
  slackMs = 0;
  /** The last round trips less the base and the slack, in ms. */
  delays: readonly number[] = [];
  /**
   * All acknowledged bytes, and the last delivery rates in bytes per ms, as BBR samples them (Cardwell et al.,
   * ACM Queue 2016).
   */
  total: Delivered = { bytes: 0, at: 0 };
  rates: readonly number[] = [];

  /** The bytes that may be sent now. Negative after a message that was larger than the window. */
  get room(): number {
    return this.bytesMax - this.bytes;
  }

  /** The time that a message now waits in queues, in ms. */
  get queueMs(): number {
    return this.delays.length < SAMPLES ? 0 : Math.min(...this.delays);
  }

  /**
   * True if the smallest window does not remove the delay. It is then not this replica's queue:
   * the path has become longer.
   */
  get isPathLonger(): boolean {
    return this.bytesMax === BYTES_MIN && this.queueMs > QUEUE_MS / 2;
  }

  /** The rate that a full window delivers. It is the link's rate only while the window is full. */
  get bytesPerMs(): number {
    return this.bytesMax / ((this.baseMs ?? 0) + QUEUE_MS);
  }

  /** Notes a message. `key` must differ from the keys in flight. */
  recordSent(key: number, bytes: number, now: Millis, { isTimed = true } = {}): void {
    if (this.bytes === 0) this.total = { ...this.total, at: now };
    this.bytes += bytes;
    this.flights.set(key, { bytes, sentAt: now, load: this.bytes, before: this.total, isTimed });
  }

  /**
   * [LINK-1] Notes the acknowledgement of a message, and adapts the window. Ignores a key that is not in flight.
   * @param queuedMs the part of the round trip that was a queue,
   *   if the caller knows better than the shortest round trip does
   */
  recordAck(key: number, now: Millis, queuedMs?: number): void {
    const flight = this.removeFlight(key);
    if (flight === undefined) return;

    const ms = now - flight.sentAt;
    this.total = { bytes: this.total.bytes + flight.bytes, at: now };
    const rate = (this.total.bytes - flight.before.bytes) / Math.max(QUEUE_MS, now - flight.before.at);
    if (flight.bytes > BYTES_MIN) this.rates = [...this.rates, rate].slice(-SAMPLES);

    this.baseMs = Math.min(ms, this.baseMs ?? ms);
    if (this.isPathLonger) this.baseMs += (ms - this.baseMs) / 4;
    if (queuedMs !== undefined) this.baseMs = Math.max(0, ms - queuedMs);
    const delayMs = Math.max(0, ms - this.baseMs - this.slackMs);
    this.delays = [...this.delays, delayMs].slice(-SAMPLES);

    // On a long path the messages leave in bursts, which make a queue although the link is often idle.
    const targetMs = QUEUE_MS + this.baseMs / 4;
    const gain = Math.max(-1 / 2, 1 - delayMs / targetMs);
    // An unused window shows nothing about the link, and a single late acknowledgement shows no queue.
    const isInconclusive = gain > 0 ? 2 * flight.load < this.bytesMax : this.queueMs <= targetMs;
    if (isInconclusive) return;

    const bytes = Math.round(this.bytesMax + gain * (gain > 0 ? flight.bytes : Math.min(flight.bytes, this.bytesMax)));
    this.bytesMax = Math.max(BYTES_MIN, Math.min(BYTES_MAX, bytes));
  }

  /** Removes a message without a measurement, and returns it. */
  removeFlight(key: number): InFlight | undefined {
    const flight = this.flights.get(key);
    this.flights.delete(key);
    this.bytes -= flight?.bytes ?? 0;
    return flight;
  }
}
