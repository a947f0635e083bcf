// Full uplinks over time: the report, its diagnosis, and the pace of answers.

import t from 'tap';
import { diagnose } from '../../inspect/why/diagnosis.ts';
import { healthStatusOf, judge } from '../../inspect/why/health.ts';
import { diagnoseNetwork } from '../../inspect/why/network.ts';
import { UplinkWatch } from '../../loop/uplink-watch.ts';
import { asReplicaId } from '../../protocol/base/types.ts';
import type { UplinkLoad } from '../../protocol/explanation.ts';
import { begin, codesOf, T } from '../support/core/why-cluster.ts';

const primary = asReplicaId(0);
const peer = asReplicaId(2);

function watching() {
  const idle: UplinkLoad = {
    isFull: false,
    wasFull: false,
    waitingBytes: 0,
    bytesPerSecond: 160_000,
    bundleBytes: 1,
    lagMs: 0,
  };
  let load = idle;
  let now = 0;
  const watch = new UplinkWatch({ uplink: () => load });
  /** Lets time pass under this load, and returns the report. */
  const pass = (ms: number, more: Partial<UplinkLoad> = {}) => {
    load = { ...idle, ...more };
    for (const end = now + ms; now < end; now += 100) watch.note(now);
    return watch.isFull(now);
  };
  return {
    pass,
    delay: (to = peer) => watch.answerDelayMs(to, now, () => 100_000),
    size: () => watch.answerBytesMax(now),
  };
}

t.test('a burst is not reported, and a pause does not end a report', async (t) => {
  const { pass } = watching();
  for (let i = 0; i < 3; i++) t.same([pass(1_500, { isFull: true }), pass(1_500)], [false, false]);
  t.ok(pass(2_500, { isFull: true }));
  t.same([pass(4_000), pass(100, { isFull: true }), pass(4_000)], [true, true, true]);
  t.notOk(pass(2_500, { wasFull: true }));
});

t.test('[LINK-23] answers are paced for each peer, and only while ordering needs the uplink', async (t) => {
  const { pass, delay, size } = watching();
  pass(100, { wasFull: true });
  t.same([delay(), delay()], [0, 0]);
  pass(100, { isFull: true });
  t.same([delay(), delay(), delay(), delay(primary)], [0, 500, 1_000, 0]);
  t.equal(size(), 40_000);
  pass(1_000);
  t.equal(delay(), 500, 'the pacing itself makes room for a moment');
  pass(5_000);
  t.same([delay(), delay(), size()], [0, 0, Infinity]);
});

t.test('`synod why` names every full uplink last, and every replica stays ready', async (t) => {
  const { cluster } = begin();
  const said = [true, true, undefined, false];
  const ask = () =>
    cluster.nodes.map(({ id, core }) => ({
      replica: id,
      report: core && { explanation: core.explain(), draining: false, writingMs: 0, isUplinkFull: said[id] },
    }));
  const asked = ask();
  const { action } = diagnoseNetwork({ members: 4, quorum: 3, asked });
  const names = asked.map(({ replica }) => `node-${replica}`);
  t.match(healthStatusOf(judge({ protocol: 'pbft', names, timeoutMs: T, asked })), {
    level: 'well',
    headline: 'at capacity: users are served, and the uplinks of node-0 and node-1 are full',
  });
  t.match(action, { code: 'widen', who: [0, 1] });
  t.ok(asked.every(({ report }) => diagnose(report!).ready));
  cluster.nodes[2]!.isDiskLow = true;
  cluster.run(T);
  const later = diagnoseNetwork({ members: 4, quorum: 3, asked: ask() });
  t.same(codesOf(later.causes.map(({ cause }) => cause)), ['disk-low 2', 'uplink-full 0,1']);
});
