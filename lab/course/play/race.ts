// The race of the playground: one payment under all six protocols, each sized for two faults. It has three heats: all
// is well, node-0 is dead, and node-0 lies.
//
// The counts of message delays and synced writes are measured, not looked up. A message takes 50 ms and a write 10 ms
// (play.ts), so 120 ms are two delays and two writes. test/protocol/crash/figures.test.ts compares the figures in the
// documents with these counts.
//
// The crash-fault cores wait for 1.25 view timeouts, and PBFT for one. The playground scales the view timeouts to make
// those waits equal, so that the race compares protocols and not settings.

import { isByzantine, type Protocol } from '../../../protocol/base/modes.ts';
import { heardAt, lookOf } from './moment.ts';
import { DELAY_MS, type Run, SILENCE_MS, WRITE_MS } from './play.ts';
import { act, type Script } from './script.ts';

export const HEATS = ['well', 'dead', 'liar'] as const;
export type Heat = (typeof HEATS)[number];

const START_MS = 100;

/** Alice goes to node-1, which does not lead. In the last heat she goes to node-0, which leads and lies. */
export function raceScript(heat: Heat, protocol: Protocol): Script {
  // The mains of Cheap Paxos are the first three.
  const victims = protocol === 'cheap-paxos' ? [1, 2] : [3, 4];
  const acts = {
    well: [act(START_MS, 'pay', 1)],
    dead: [act(START_MS, 'kill', 0), act(START_MS, 'pay', 1)],
    liar: [act(0, 'steal', 0), ...victims.map((id) => act(0, 'deceive', id)), act(START_MS, 'pay', 0)],
  }[heat];
  return { protocol, n: isByzantine(protocol) ? 7 : 5, seed: 1, ms: heat === 'well' ? 1_000 : 2_400, acts };
}

export interface RaceCounts {
  /** From the payment's arrival at Alice's replica until that has decided it. */
  readonly ms: number;
  readonly isDone: boolean;
  /**
   * The part of `ms` after the timer for a dead node-0 has run out, or 0. The timer begins at the last heartbeat, which
   * is not at the same moment in all lanes. So only this part compares the protocols.
   */
  readonly afterTimerMs: number;
  /**
   * The message delays and the synced writes in sequence that make up this time.
   * They mean nothing if a timer had to run out.
   */
  readonly delays: number;
  readonly writes: number;
  /** Once for each recipient, without heartbeats and repeats. */
  readonly messages: number;
}

export function countsAt(run: Run, at: number): RaceCounts {
  const { to } = run.submissions[0]!; // every heat has a payment
  const done =
    run.decisions.find(({ id, payments }) => id === to && payments.length > 0)?.at ?? Number.POSITIVE_INFINITY;
  const ms = Math.round(Math.max(0, Math.min(at, done, run.ms) - START_MS - DELAY_MS));
  const flights = run.flights.filter(
    (each) => each.at >= START_MS && each.at <= at && lookOf(run, each).shape !== 'minor',
  );
  const arrived = run.flights.filter((each) => each.until <= Math.min(at, done) && lookOf(run, each).shape !== 'minor');
  // No decision has five writes in sequence, so the remainder is that of the writes.
  const passed = done <= at ? ms : Math.round(Math.max(0, ...arrived.map(({ until }) => until - START_MS - DELAY_MS)));
  const delays = Math.floor(passed / DELAY_MS);
  const writes = Math.floor((passed % DELAY_MS) / WRITE_MS);
  const afterTimerMs = Math.round(Math.max(0, Math.min(at, done) - heardAt(run, 0, to, at) - SILENCE_MS));
  return { ms, afterTimerMs, isDone: done <= at, delays, writes, messages: flights.length };
}
