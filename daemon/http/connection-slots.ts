// Limits the connections of the HTTP API and their pipelined requests, for all ports together.
//
// Every connection needs a slot. If none is free, the connection that has been idle longest is closed. If none is idle,
// the new connection takes a spare slot. While spare slots are in use, http-api.ts answers only probes and metrics. So
// a flood of users does not make a supervisor restart a healthy node.

import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import type { Meter } from '../ports.ts';
import type { HttpLimits } from './limits.ts';

export class ConnectionSlots {
  readonly #limits: HttpLimits;
  readonly #meter: Meter;
  /** For each connection, the functions that end its open requests. */
  readonly #connections = new Map<Duplex, Set<() => void>>();
  /** Connections without a request, longest idle first. */
  readonly #idleSockets = new Set<Duplex>();
  /** Open requests, without the first two of each connection. */
  #pipelined = 0;
  /** When a connection last found no free slot. */
  #fullAt = Number.NEGATIVE_INFINITY;

  constructor(limits: HttpLimits, meter: Meter) {
    this.#limits = limits;
    this.#meter = meter;
  }

  /** The number of connections. */
  get size(): number {
    return this.#connections.size;
  }

  /** The limit for all ports together. */
  get socketsMax(): number {
    return this.#limits.connectionsMax + this.#limits.probeConnectionsMax;
  }

  /** True if the spare slots for probes are in use. */
  get isFull(): boolean {
    return this.#connections.size > this.#limits.connectionsMax;
  }

  /** Gives the connection a slot, if need be that of an idle one. Destroys the connection if no slot is left. */
  takeSlot(socket: Socket): void {
    if (this.#connections.size >= this.#limits.connectionsMax) this.#fullAt = performance.now();
    if (this.#connections.size >= this.socketsMax) return void socket.destroy();
    const open = new Set<() => void>();
    this.#connections.set(socket, open);

    // Close an idle connection to make room.
    const [longest] = this.#idleSockets;
    if (this.isFull && longest !== undefined) {
      this.releaseSlot(longest);
      longest.destroy();
    }

    this.#idleSockets.add(socket);
    this.#meter.gauge('synod_http_connections', this.#connections.size);
    socket.once('close', () => {
      this.releaseSlot(socket);
      // Node emits no `close` for a pipelined response that still waits for its turn.
      for (const endRequest of open) endRequest();
    });
  }

  releaseSlot(socket: Duplex): void {
    this.#idleSockets.delete(socket);
    this.#connections.delete(socket);
    this.#meter.gauge('synod_http_connections', this.#connections.size);
  }

  wasFullSince(time: number): boolean {
    return this.#fullAt >= time;
  }

  /** From now on, a new connection may displace this one. */
  markIdle(socket: Duplex): void {
    this.#idleSockets.add(socket);
  }

  markBusy(socket: Duplex): void {
    this.#idleSockets.delete(socket);
  }

  countOpenRequests(socket: Duplex): number {
    return this.#connections.get(socket)?.size ?? 0;
  }

  /**
   * [HTTP-4] Counts a request, and returns the function that ends it. Null if the connection takes no more requests.
   * `onEnded` is called once, at the latest when the connection closes.
   */
  tryOpenRequest(socket: Duplex, onEnded: () => void): (() => void) | null {
    const open = this.#connections.get(socket);
    if (open === undefined || open.size >= this.#limits.pipelinedMax) return null;

    const pipelined = open.size < 2 ? 0 : 1;
    if (this.#pipelined + pipelined > this.#limits.pipelinedTotalMax) return null;
    this.#pipelined += pipelined;

    const endRequest = () => {
      if (!open.delete(endRequest)) return;
      this.#pipelined -= pipelined;
      if (!socket.destroyed) this.#idleSockets.add(socket);
      onEnded();
    };
    open.add(endRequest);
    return endRequest;
  }

  /** Unlike Node's `closeAllConnections`, this also ends unfinished TLS handshakes. */
  destroyAll(): void {
    for (const socket of this.#connections.keys()) socket.destroy();
  }
}
