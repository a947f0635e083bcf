// Loaded into a replica before its own code, for siege.ts. Logs the processor time of each long turn of the event loop.
// Linux only.
//
// A timer reads the time that the main thread has run. The difference between two readings is one turn, and up to
// PROBE_MS of others. Wall time would not do: on a shared machine it also counts the time in which other processes ran.

import { existsSync, openSync, readSync, writeSync } from 'node:fs';

const PROBE_MS = 5;
const STATISTICS = '/proc/thread-self/schedstat';

if (existsSync(STATISTICS)) {
  const file = openSync(STATISTICS, 'r');
  const buffer = Buffer.alloc(64);
  let before = 0;
  setInterval(() => {
    const ranMs = Number.parseInt(buffer.toString('latin1', 0, readSync(file, buffer, 0, buffer.length, 0)), 10) / 1e6;
    if (ranMs - before > PROBE_MS) writeSync(1, `${JSON.stringify({ time: new Date(), turnMs: ranMs - before })}\n`);
    before = ranMs;
  }, PROBE_MS).unref();
}
