// Full uplinks over time: the report and its diagnosis.

import t from 'tap';
import { diagnose } from '../../../daemon/inspect/why/diagnosis.ts';
import { assessHealth, healthStatusOf } from '../../../daemon/inspect/why/health.ts';
import { diagnoseNetwork } from '../../../daemon/inspect/why/network.ts';
import { UplinkWatch } from '../../../daemon/replica/uplink-watch.ts';
import type { UplinkLoad } from '../../../protocol/explanation.ts';
import { begin, codesOf, T } from '../../support/core/why-cluster.ts';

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
  const watch = new UplinkWatch({ uplinkLoad: () => load });
  /** Lets time pass under this load, and returns the report. */
  return (ms: number, more: Partial<UplinkLoad> = {}) => {
    load = { ...idle, ...more };
    for (const end = now + ms; now < end; now += 100) watch.sample(now);
    return watch.isFull(now);
  };
}

t.test('a burst is not reported, and a pause does not end a report', async (t) => {
  const pass = watching();
  for (let i = 0; i < 3; i++) t.same([pass(1_500, { isFull: true }), pass(1_500)], [false, false]);
  t.ok(pass(2_500, { isFull: true }));
  t.same([pass(4_000), pass(100, { isFull: true }), pass(4_000)], [true, true, true]);
  t.notOk(pass(2_500, { wasFull: true }));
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
  t.match(healthStatusOf(assessHealth({ protocol: 'pbft', names, timeoutMs: T, asked })), {
    level: 'well',
    headline: 'at capacity: the uplinks of node-0 and node-1 are full',
  });
  t.match(action, { code: 'widen', who: [0, 1] });
  t.ok(asked.every(({ report }) => diagnose(report!).ready));
  cluster.nodes[2]!.isDiskLow = true;
  cluster.run(T);
  const later = diagnoseNetwork({ members: 4, quorum: 3, asked: ask() });
  t.same(codesOf(later.causes.map(({ cause }) => cause)), ['disk-low 2', 'uplink-full 0,1']);
});
