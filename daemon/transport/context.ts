// The things that all parts of one transport share: options, clock, randomness, metrics and log. Tests replace the
// clock and the randomness here.
//
// The context also makes every `Connection`, so that each gets the limits and counters of its traffic. And it reports
// refused handshakes, whose codes may be text from the other side: no such text reaches a log line or a label
// unchecked.

import type { Socket } from 'node:net';
import type { WebSocket } from 'ws';
import { printable } from '../../protocol/base/printable.ts';
import type { Meter } from '../ports.ts';
import { Connection, Flusher } from './connection.ts';
import { LimitedLog, type Log } from './log.ts';
import type { TransportOptions } from './options.ts';
import { type Traffic, TrafficCounters } from './tally.ts';

export interface ContextParts {
  readonly options: TransportOptions;
  readonly meter: Meter;
  readonly log: Log;
  /** A monotonic clock, in milliseconds. */
  readonly now: () => number;
  /** At least 0, less than 1. */
  readonly random: () => number;
}

export class Context {
  readonly options: TransportOptions;
  readonly log: Log;
  readonly now: () => number;
  readonly random: () => number;
  readonly tally: TrafficCounters;
  readonly #refusals: LimitedLog;
  readonly #flusher = new Flusher();

  constructor({ options, meter, log, now, random }: ContextParts) {
    this.options = options;
    this.log = log;
    this.now = now;
    this.random = random;
    this.tally = new TrafficCounters(meter);
    this.#refusals = new LimitedLog(log, options.refusalLogsPerSecondMax);
  }

  connection({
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
      flow: this.tally.frames[traffic],
      flusher: this.#flusher,
      now,
      random,
    });
  }

  /** @param code ours, or text from the other side, which is not safe as a label */
  handshakeRefused(code: string, address: string, direction: 'in' | 'out', peer?: string): void {
    this.tally.count('synod_transport_handshakes_refused_total', { direction, code: label(code) });
    const fields = { code: printable(code), address, direction, peer };
    // The reason of our own dials has its own line, which strangers cannot hide.
    if (direction === 'out') this.log.debug(fields, 'handshake refused');
    else this.#refusals.warn(fields, 'handshake refused', this.now());
  }
}

/** Returns the code as a metric label, or 'other' if it does not look like one of ours. */
function label(code: string): string {
  return /^[a-z][a-z-]{0,39}$/.test(code) ? code : 'other';
}
