// The things that all parts of one transport share: options, clock, randomness, metrics and log. Tests replace the
// clock and the randomness here.
//
// The context also makes every `Connection`, so that each gets the limits and counters of its traffic. And it reports
// refused handshakes, whose codes may be text from the other side: no such text reaches a log line or a label
// unchecked.

import type { Socket } from 'node:net';
import type { WebSocket } from 'ws';
import { printable } from '../../protocol/base/printable.ts';
import type { Logger, Meter } from '../ports.ts';
import { Connection, WriteCoalescer } from './connection.ts';
import type { TransportOptions } from './options.ts';
import { RateLimitedLogger } from './rate-limited-logger.ts';
import { type Traffic, TrafficCounters } from './traffic-counters.ts';

export interface TransportContextParts {
  readonly options: TransportOptions;
  readonly meter: Meter;
  readonly logger: Logger;
  /** A monotonic clock, in milliseconds. */
  readonly now: () => number;
  /** At least 0, less than 1. */
  readonly random: () => number;
}

export class TransportContext {
  readonly options: TransportOptions;
  readonly logger: Logger;
  readonly now: () => number;
  readonly random: () => number;
  readonly metrics: TrafficCounters;
  readonly #refusalLogger: RateLimitedLogger;
  readonly #flusher = new WriteCoalescer();

  constructor({ options, meter, logger, now, random }: TransportContextParts) {
    this.options = options;
    this.logger = logger;
    this.now = now;
    this.random = random;
    this.metrics = new TrafficCounters(meter);
    this.#refusalLogger = new RateLimitedLogger(logger, options.refusalLogsPerSecondMax);
  }

  createConnection({
    ws,
    socket,
    traffic,
  }: {
    readonly ws: WebSocket;
    readonly socket: Socket;
    readonly traffic: Traffic;
  }): Connection {
    const { options, now, random } = this;
    return new Connection({
      ws,
      socket,
      options,
      limits: options[traffic],
      flow: this.metrics.frames[traffic],
      flusher: this.#flusher,
      now,
      random,
    });
  }

  /** @param code ours, or text from the other side, which is not safe as a label */
  reportRefusedHandshake(code: string, address: string, direction: 'in' | 'out', peer?: string): void {
    this.metrics.count('synod_transport_handshakes_refused_total', { direction, code: toMetricLabel(code) });
    const fields = { code: printable(code), address, direction, peer };
    // The reason of our own dials has its own line, which strangers cannot hide.
    if (direction === 'out') this.logger.debug(fields, 'handshake refused');
    else this.#refusalLogger.warn(fields, 'handshake refused', this.now());
  }
}

/** Returns the code as a metric label, or 'other' if it does not look like one of ours. */
function toMetricLabel(code: string): string {
  return /^[a-z][a-z-]{0,39}$/.test(code) ? code : 'other';
}
