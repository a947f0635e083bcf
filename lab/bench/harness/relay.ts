// Imitates thin and long links in user space: a TCP proxy that delays what it forwards. hosts.ts puts one between each
// pair of members. All connections of a host share one token bucket and one queue, as they share an uplink.
//
// The relay differs from a real link in two ways. No packet is lost: a sender that fills the queue waits, and its bytes
// pile up in the buffers of the loopback interface. And the relay runs in the bench's main process, so other work in
// that process adds to the delays.

import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import type { Address } from '../../../daemon/config.ts';
import { pause } from './pause.ts';

/**
 * The shape of an uplink, in the relay and in the kernel:
 * its queue, its bucket, and the largest piece that it sends at once.
 */
export const SHAPE = { queueMs: 100, burstBytes: 65_536, pieceBytes: 16_000 } as const;
/** An Ethernet frame of 1,514 bytes carries 1,448 bytes of a TCP stream. */
const PAYLOAD_SHARE = 1_448 / 1_514;

export class Uplink {
  readonly #bytesPerMs: number;
  #freeAt = Number.NEGATIVE_INFINITY;

  /** `mbit` is in Mbit/s, and may be infinite. */
  constructor(mbit: number) {
    this.#bytesPerMs = 125 * mbit * PAYLOAD_SHARE;
  }

  /** Queues bytes at the time `nowMs`, and returns the milliseconds until they have left. */
  queue(bytes: number, nowMs: number): number {
    this.#freeAt = Math.max(this.#freeAt, nowMs - SHAPE.burstBytes / this.#bytesPerMs) + bytes / this.#bytesPerMs;
    return Math.max(0, this.#freeAt - nowMs);
  }
}

/**
 * Returns an address that leads to `target`, and adds `delayMs` in each direction.
 * The relay does not keep this process alive.
 */
export async function relayTo(target: Address, dialer: Uplink, listener: Uplink, delayMs: number): Promise<Address> {
  const server = createServer({ noDelay: true, allowHalfOpen: true }, (near) => {
    const far = connect({ ...target, noDelay: true, allowHalfOpen: true });
    carry(near, far, dialer, delayMs);
    carry(far, near, listener, delayMs);
  });
  await once(server.listen(0, target.host).unref(), 'listening');
  // The cast: a TCP server that listens has a port.
  return { host: target.host, port: (server.address() as AddressInfo).port };
}

function carry(from: Socket, to: Socket, uplink: Uplink, delayMs: number): void {
  /** Each timer runs the oldest step, because timers of different lengths may fire out of order. */
  const steps: (() => void)[] = [];
  const afterUplink = (bytes: number, step: () => void): number => {
    const queuedMs = uplink.queue(bytes, performance.now());
    steps.push(step);
    if (queuedMs + delayMs < 1) steps.shift()?.();
    else setTimeout(() => steps.shift()?.(), Math.round(queuedMs + delayMs));
    return queuedMs;
  };
  const pump = async () => {
    for await (const first of from.iterator({ destroyOnReturn: false })) {
      // TCP sends all waiting bytes together. If each small write queued alone, votes would fall ever further behind.
      const chunk: Buffer = from.readableLength > 0 ? Buffer.concat([first, from.read(from.readableLength)]) : first;
      for (let at = 0; at < chunk.length; at += SHAPE.pieceBytes) {
        const piece = chunk.subarray(at, at + SHAPE.pieceBytes);
        const queuedMs = afterUplink(piece.length, () => to.write(piece));
        if (queuedMs > SHAPE.queueMs) await pause(queuedMs - SHAPE.queueMs);
      }
      while (to.writableNeedDrain) await pause(1);
    }
  };
  // A broken connection ends like a closed one.
  from.on('error', () => undefined);
  const close = () => afterUplink(0, () => to.destroySoon());
  pump().then(close, close);
}
