// The time that a connection gives a pong, with a socket that takes all data at once, as a kernel does.

import { EventEmitter } from 'node:events';
import t from 'tap';
import { Connection, WriteCoalescer } from '../../../daemon/transport/connection.ts';
import { type ConnectionLimits, defaultOptions as options } from '../../../daemon/transport/options.ts';

/** Sends so many bytes to a reader that answers its first `pongs` pings. Returns the seconds until it is cut off. */
function secondsUntilCut(limits: ConnectionLimits, bytes: number, pongs = 0): number {
  let now = 0;
  const ping = (payload: string) => pongs-- > 0 && ws.emit('pong', Buffer.from(payload));
  const ws: EventEmitter = Object.assign(new EventEmitter(), { send() {}, terminate() {}, ping });
  const socket = Object.assign(new EventEmitter(), { writableLength: 0, cork() {}, uncork() {} });
  const parts = {
    ws,
    socket,
    options,
    limits,
    flow: { countSent() {} },
    flusher: new WriteCoalescer(),
    random: Math.random,
  };
  const connection = new Connection({ ...parts, now: () => now } as never);

  connection.send(new Uint8Array(bytes));
  for (; connection.isOpen; now += options.sweepMs) connection.checkLiveness(now);
  return Math.floor(now / 1_000);
}

t.test("[NET-9] a client's pong gets time for the data ahead of its ping, up to a cap", async (t) => {
  t.equal(secondsUntilCut(options.client, 0), 15);
  t.equal(secondsUntilCut(options.client, 1 << 20), 75);
  t.equal(secondsUntilCut(options.client, 64 << 20), 255);
  t.equal(secondsUntilCut(options.client, 1 << 20, 1), 17, 'data that the client has read counts no more');
  t.equal(secondsUntilCut(options.vote, 1 << 20), 6, 'a dead member is noticed as fast as ever');
});
