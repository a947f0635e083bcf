// When an uplink counts as slower than the chain's parameter, and what an operator is told.

import t from 'tap';
import { diagnose } from '../../daemon/inspect/why/diagnosis.ts';
import { assessHealth, healthStatusOf } from '../../daemon/inspect/why/health.ts';
import type { ReplicaPort } from '../../daemon/ports.ts';
import { UplinkMeter } from '../../daemon/telemetry/uplink-meter.ts';
import { begin, T } from '../support/core/why-cluster.ts';

const thin = { mbit: 2, queueMs: 80, isFull: true, lagMs: 5, uplinkMbit: 5 };

/** Returns a function that lets seconds pass, by default on a thin and full uplink, and returns the finding. */
function metering(meter = new UplinkMeter()) {
  let now = 0;
  let bytes = 0;
  return (seconds: number, changes: Partial<typeof thin> = {}) => {
    const { mbit, queueMs, isFull, lagMs, uplinkMbit } = { ...thin, ...changes };
    const replica = { document: { parameters: { uplinkMbit } }, uplinkLoad: () => ({ isFull, lagMs }) };
    for (let i = 0; i < seconds; i++) {
      now += 1_000;
      bytes += 125_000 * mbit;
      meter.recordSample(now, { bytes, queueMs }, replica as ReplicaPort);
    }
    return meter.slow;
  };
}

t.test('a low rate counts only while the uplink is the limit', async (t) => {
  t.same(metering()(20), { mbit: 2, needMbit: 5 });
  t.notOk(metering()(60, { mbit: 4.5 }), 'headers take the rest');
  t.notOk(metering()(60, { isFull: false }), 'a light load');
  t.notOk(metering()(60, { queueMs: 3 }), 'peers are far or down, or some are busy');
  t.notOk(metering()(60, { lagMs: 80 }), 'this processor is busy');
  const pass = metering();
  for (let i = 0; i < 5; i++) t.notOk(pass(4) ?? pass(4, { queueMs: 0 }), 'bursts');
  const steady = metering();
  t.ok(steady(7) ?? steady(2, { queueMs: 0 }) ?? steady(7), 'one fast ping hides nothing');
});

t.test('[WHY-33] an uplink is full only if it carries its rate, and pings wait behind that', async (t) => {
  const isFullWith = (changes: Partial<typeof thin>) => {
    const meter = new UplinkMeter();
    metering(meter)(5, changes);
    return meter.isFull;
  };
  t.ok(isFullWith({ mbit: 4.5 }));
  t.notOk(isFullWith({ mbit: 0.5 }), 'a delay alone');
  t.notOk(isFullWith({ mbit: 50, lagMs: 80 }), 'a starved processor on a wide uplink');
  t.notOk(isFullWith({ mbit: 50, queueMs: 3 }), 'some peers are busy');
});

t.test('a finding outlasts a pause, and ends with its remedy or with age', async (t) => {
  const after = (seconds: number, changes: Partial<typeof thin>) => {
    const pass = metering();
    pass(16);
    return pass(seconds, changes);
  };
  t.ok(after(30, { isFull: false }));
  t.notOk(after(61, { isFull: false }));
  t.notOk(after(16, { mbit: 10 }));
  t.notOk(after(1, { uplinkMbit: 2 }));
});

t.test('the health status gives the rate and the remedy, and the member stays ready', async (t) => {
  const slow = { isUplinkFull: true, slowUplink: metering()(20) };
  const asked = begin().cluster.nodes.map(({ id, core }) => ({
    replica: id,
    report: { explanation: core!.explain(), draining: false, writingMs: 0, ...(id === 1 && slow) },
  }));
  const names = asked.map(({ replica }) => `node-${replica}`);
  t.match(healthStatusOf(assessHealth({ protocol: 'pbft', names, timeoutMs: T, asked })), {
    level: 'warning',
    headline: /the uplink of node-1 carries only 2.0 Mbit\/s/,
    action: /give node-1 more bandwidth.*uplinkMbit/,
  });
  t.ok(asked.every(({ report }) => diagnose(report).ready));
});
