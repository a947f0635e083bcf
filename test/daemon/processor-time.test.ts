// The instruments of a replica must be cheap, and still see what they are there for.

import t from 'tap';
import { LoopDelays } from '../../daemon/process/event-loop-delay.ts';
import { Clock } from '../../daemon/replica/clock.ts';
import { stopwatch } from '../../daemon/replica/stopwatch.ts';
import { eventually } from '../support/eventually.ts';

function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

t.test('STALL-1: each reader sees the whole of a long delay, also if it began while the timer rested', async (t) => {
  const first = new LoopDelays();
  const second = new LoopDelays();
  t.teardown(() => first.close());
  await eventually('a delay is measured', () => first.count > 0);
  first.reset();
  t.ok(second.count > 0, 'a reset concerns one reader');
  second.close();
  const counted = second.count;
  block(300);
  await eventually('a delay is measured', () => first.count > 0);
  t.ok(first.maxMs >= 280, `${first.maxMs} ms`);
  t.equal(second.count, counted, 'a closed reader gets nothing');
});

t.test(
  'SHARE-1: work that begins together shares one reading of the processor time, and is charged in full',
  async (t) => {
    let now = performance.now() + 1_000;
    let usedMs = 0;
    let readings = 0;
    t.capture(performance, 'now', () => now);
    t.capture(process, 'cpuUsage', (before?: NodeJS.CpuUsage) => {
      readings += 1;
      return { user: usedMs * 1_000 - (before?.user ?? 0), system: 0 };
    });
    const work = (ms: number, processorMs = ms) => {
      const elapsed = stopwatch();
      now += ms;
      usedMs += processorMs;
      return elapsed();
    };
    const short = [work(0.5), work(0.5), work(0.5)];
    const shared = readings;
    const long = work(40);
    const interrupted = work(100, 5);
    t.same([short.map((ms) => ms.toFixed(1)), shared], [['0.5', '0.5', '0.5'], 1]);
    t.same([Math.round(long), Math.round(interrupted)], [40, 5]);
  },
);

t.test('STALL-3: the clock reports a wall clock that was set, but not its rounding', async (t) => {
  let now = 0;
  let setMs = 0;
  const clock = new Clock({ wall: () => Math.floor(now) + setMs, monotonic: () => now });
  const aheadAt = (at: number) => {
    now = at;
    return clock.wallAheadMs();
  };
  t.same([1.1, 1.9, 2.1, 2.9].map(aheadAt), [0, 0, 0, 0]);
  setMs = -50;
  t.equal(aheadAt(4), -50);
});
