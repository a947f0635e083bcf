// A host's link to the other hosts, with a limited rate. network.ts sends through it if a fault or an attack has set a
// limit.
//
// A message first waits in the socket of its connection. The connections are served round robin, as TCP flows share a
// link, and fill one queue of 100 ms at the bottleneck. So a vote overtakes the blocks that wait in other sockets, but
// not the bytes that are already in that queue.
//
// Example: at 5 Mbit/s, a block of 1 MB needs about 1.7 s. A vote that is sent just after it, on another connection,
// leaves after about 100 ms.

import type { EventQueue } from './timeline.ts';

/** The payload of a TCP segment, and the headers of TCP, IP and Ethernet. */
const SEGMENT_BYTES = 1448;
const SEGMENT_HEADER_BYTES = 66;
/** The sender's key and signature, and the headers of the frame, WebSocket and TLS. */
const FRAME_HEADER_BYTES = 132;

export const BYTES_PER_MS_OF_MBIT = 125;
/** The time that one more byte of a long message takes on a link. */
export const WIRE_BYTES_PER_BYTE = 1 + SEGMENT_HEADER_BYTES / SEGMENT_BYTES;

/** Returns the bytes that a message with this payload takes on a link. */
export function wireBytes(payloadBytes: number): number {
  const bytes = payloadBytes + FRAME_HEADER_BYTES;
  return bytes + SEGMENT_HEADER_BYTES * Math.ceil(bytes / SEGMENT_BYTES);
}

export interface Parcel {
  /** The kind of the message, for the meter. */
  readonly kind: string;
  /** The bytes that have not entered the bottleneck's queue yet. */
  bytes: number;
  /** Called when the last byte enters that queue. It leaves the host after `ms` whole milliseconds. */
  leaves(ms: number): void;
  /** Called when some bytes enter that queue, and others still wait. */
  advances?(): void;
}

export class Uplink {
  /** Infinity: no limit. A change applies to the bytes that still wait in sockets. */
  bytesPerMs = Number.POSITIVE_INFINITY;
  /** The length of the bottleneck's queue. A kernel that paces its connections keeps that queue much shorter. */
  bottleneckMs = 100;
  readonly #timeline: EventQueue;
  /** The connections that have something to send, in the order in which they are served. */
  readonly #flows = new Map<object, Parcel[]>();
  /** When the bottleneck's queue is empty, in ms from the start. */
  #freeAt = 0;
  #isPumping = false;
  /** The time that each kind of message has taken since `#meteredFrom`, in ms. */
  readonly #meter = new Map<string, number>();
  #meteredFrom: number;

  constructor(timeline: EventQueue) {
    this.#timeline = timeline;
    this.#meteredFrom = timeline.now;
  }

  restartMeter(): void {
    this.#meter.clear();
    this.#meteredFrom = this.#timeline.now;
  }

  /** Returns the shares of the uplink that the kinds of messages have taken, such as `status 9 %, commit 4 %`. */
  describe(): string {
    const percentOf = (ms: number) => Math.round((100 * ms) / (this.#timeline.now - this.#meteredFrom));
    const kinds = [...this.#meter].filter(([, ms]) => percentOf(ms) > 0).sort(([, a], [, b]) => b - a);
    return kinds.map(([kind, ms]) => `${kind} ${percentOf(ms)} %`).join(', ') || 'idle';
  }

  /** False if a message may bypass this uplink. */
  get isLimited(): boolean {
    return this.bytesPerMs !== Number.POSITIVE_INFINITY || this.#isPumping;
  }

  /** The bytes that wait in sockets. */
  get waitingBytes(): number {
    return [...this.#flows.values()].flat().reduce((sum, { bytes }) => sum + bytes, 0);
  }

  /** Queues a parcel behind the others of the connection `flow`. */
  send(flow: object, parcel: Parcel): void {
    const parcels = this.#flows.get(flow);
    if (parcels === undefined) this.#flows.set(flow, [parcel]);
    else parcels.push(parcel);
    if (this.#isPumping) return;
    this.#isPumping = true;
    // Wait for the other messages of this turn, so that the copies of a broadcast share the link.
    this.#timeline.after(0, () => this.#pump());
  }

  /** Drops what waits in a connection's socket. Returns the number of parcels. */
  close(flow: object): number {
    const count = this.#flows.get(flow)?.length ?? 0;
    this.#flows.delete(flow);
    return count;
  }

  #pump(): void {
    const now = this.#timeline.now - this.#timeline.start;
    this.#freeAt = Math.max(this.#freeAt, now);
    // A connection that is set again moves to the end, where this loop meets it again.
    for (const [flow, parcels] of this.#flows) {
      if (this.#freeAt >= now + this.bottleneckMs) break;
      for (let quantum = Math.max(SEGMENT_BYTES, this.bytesPerMs); quantum > 0 && parcels.length > 0;) {
        const parcel = parcels[0]!;
        const bytes = Math.min(quantum, parcel.bytes);
        quantum -= bytes;
        parcel.bytes -= bytes;
        this.#freeAt += bytes / this.bytesPerMs;
        this.#meter.set(parcel.kind, (this.#meter.get(parcel.kind) ?? 0) + bytes / this.bytesPerMs);
        if (parcel.bytes === 0) parcels.shift()?.leaves(Math.floor(this.#freeAt - now));
        else parcel.advances?.();
      }
      this.#flows.delete(flow);
      if (parcels.length > 0) this.#flows.set(flow, parcels);
    }
    this.#isPumping = this.#flows.size > 0;
    if (this.#isPumping)
      this.#timeline.after(Math.floor(this.#freeAt - now - this.bottleneckMs) + 1, () => this.#pump());
  }
}
