// The health status of a network from its members' requests: four real meters in virtual time, on a network that orders well.

import t from 'tap';
import { diagnose } from '../../daemon/inspect/why/diagnosis.ts';
import { assessHealth, healthStatusOf } from '../../daemon/inspect/why/health.ts';
import type { AppProgress, Report } from '../../daemon/inspect/why/schema.ts';
import { isSlow, overdueMs, type RequestKind, serviceSchema } from '../../daemon/inspect/why/service.ts';
import { type Caller, SERVED, ServiceMeter } from '../../daemon/telemetry/service-meter.ts';
import { asMillis, asReplicaId } from '../../protocol/base/types.ts';
import { calm } from '../support/wire/fixtures.ts';

const T = 2_000;
const ALL = [0, 1, 2, 3];
const many = (prefix: string) => Array.from({ length: 100 }, (_, i) => `${prefix}-${i}`);
const state = (more: Partial<AppProgress> = {}) => ({
  state: { executed: 1, certified: 1, waitingMs: 0, unsigned: [], ...more },
});

/** It is watched from node a. */
class Network {
  now = 0;
  readonly meters = ALL.map(
    () =>
      new ServiceMeter(
        { count() {}, observe() {} },
        () => T,
        () => this.now,
      ),
  );

  answer(ids: number[], result: string, caller: Caller = 'guest'): this {
    for (const id of ids) this.meters[id]!.beginRequest(caller, 'receipt').end(result);
    return this.wait(10);
  }

  wait(ms = 4_000): this {
    this.now += ms;
    return this;
  }

  status(more: (id: number) => Partial<Report> = () => state()) {
    const asked = ALL.map(asReplicaId).map((replica) => {
      const service = serviceSchema.parse(this.meters[replica]!.collectFigures(0, 0));
      const explanation = calm(replica, asMillis(1e6));
      return { replica, report: { explanation, draining: false, writingMs: 0, service, ...more(replica) } };
    });
    const doubt = { localNode: asReplicaId(0), down: [], provenMsAgo: null };
    const found = assessHealth({ protocol: 'pbft', names: [...'abcd'], timeoutMs: T, asked, doubt });
    return { ...found, ...healthStatusOf(found), ready: asked.map(({ report }) => diagnose(report).ready) };
  }
}

t.test('[WHY-35] failed requests do not change the status of the network', async (t) => {
  const net = new Network();
  for (let turn = 0; turn < 30; turn++) for (const name of many('user')) net.answer(ALL, 'app-threw', { name });
  t.match(net.status(), { code: 'idle', level: 'well', headline: /`app-threw`/, ready: [true, true, true, true] });
});

t.test("a guest's slow reads do not make the network slow, and a node's user's do", async (t) => {
  const statusAfter = (caller: Caller) => {
    const net = new Network();
    for (const ms of [...Array(20).fill(1), ...Array(5).fill(2_000)])
      net.meters[0]!.beginRequest(caller, 'value', net.wait(1_000).now - ms).end(SERVED);
    return net.status().code;
  };
  t.strictSame(
    [statusAfter('guest'), statusAfter('browser'), statusAfter({ name: 'ann' })],
    ['served', 'idle', 'slow'],
  );
});

t.test('a meter knows the usual time, and a trouble does not soon become usual', async (t) => {
  const net = new Network();
  const meter = net.meters[0]!;
  const serve = (count: number, ms: number, pauseMs: number) => {
    for (let i = 0; i < count; i++) meter.beginRequest('guest', 'receipt', net.wait(pauseMs).now - ms).end(SERVED);
    return net.status();
  };
  serve(80, 20, 250);
  net.wait(250);
  t.match(serve(9, 9_000, 1), { level: 'well', figures: { commitMs: 20 } }, 'a burst is one sample');
  t.match(serve(400, 900, 250).headline, /^slow, users of a wait 900 ms instead of 20 ms/);
  t.equal(net.wait(11_000).status().code, 'served');
  t.equal(serve(1, 20, 1).level, 'well');
  t.equal(meter.collectFigures(0, 700).writeMs, 700);
  t.same(
    [10_000, 1].map((ms) => net.wait(ms) && meter.collectFigures(0, 0).writeMs),
    [700, 0],
  );
  t.same([100, 2_000, 60_000].map(overdueMs), [3_000, 6_000, 30_000]);
  const slowAt = (kind: RequestKind, ...times: number[]) => times.map((ms) => isSlow({ kind, ms, usualMs: 1 }));
  t.same([...slowAt('receipt', 250, 251), ...slowAt('value', 1_500, 1_501)], [false, true, false, true]);
});

t.test('without users, the trials give the status and the margin', async (t) => {
  const net = new Network();
  const stopped = { ...state({ failingMs: 9_000 }), app: { stage: 'stopped', height: 1 } } as const;
  t.match(net.status(), { level: 'well', margin: { mayFail: 1 } });
  t.match(
    net.status((id) => (id === 0 ? stopped : state())),
    {
      headline:
        /^degraded: a quorum works, and no known user sends requests, but the application of a does not answer at its socket; no further/,
      ready: [false, true, true, true],
    },
  );
  t.match(
    net.status((id) => (id < 2 ? stopped : state())),
    { code: 'uncertified' },
  );
  t.match(
    net.status((id) => state({ unsigned: id === 3 ? [] : [3] })).headline,
    /d answers and has not signed.*; no further/,
  );
  t.match(
    net.status((id) => state({ unsigned: id === 3 ? [1] : [] })),
    { level: 'well', margin: { mayFail: 1 } },
    'a liar',
  );
  t.match(
    net.status(() => state({ lagMs: 12_000, waitingMs: 12_000 })),
    {
      headline: /^no result could be proved for 12.0 s: the application is slow at a, b, c and d/,
      ready: [true, true, true, true],
    },
  );
  const alone = { ...state({ lagMs: 12_000 }), isLagging: true };
  t.same(net.status((id) => (id === 0 ? alone : state())).ready, [false, true, true, true], 'the others are in time');
});

t.test("[WHY-15] the local node's application shows that the others lack theirs, but a peer's does not", async (t) => {
  const onlyAt = (runner: number) =>
    new Network().status((id) => (id === runner ? state({ waitingMs: 20_000 }) : { state: null }));
  t.match(onlyAt(0), { code: 'uncertified', headline: /b, c and d run no application/, causes: [{ isClaim: false }] });
  t.match(
    onlyAt(3).causes.find(({ code }) => code === 'app-missing'),
    { isClaim: true },
  );
});

/** Returns a network whose user has had a receipt every two seconds, each time at another node. */
function busy(): Network {
  const net = new Network();
  for (let turn = 0; turn < 30; turn++) net.answer([turn % 4], SERVED).wait(1_990);
  return net;
}

t.test('[WHY-26] when successes stop, healthy becomes idle, without a warning', async (t) => {
  const net = busy();
  t.match(net.wait(17_999).status(), { code: 'served', level: 'well', headline: /^healthy: / });
  t.match(net.wait(1).status(), { code: 'idle', level: 'well', headline: /^idle: .*last success was 20.0 s ago$/ });
  t.match(net.wait(36e6).status(), { level: 'well', headline: /^idle: .*last success was 10 h ago$/ });
  t.match(net.status(() => ({ ...state(), isUplinkFull: true })).headline, /^idle: .*uplink/);
  t.match(net.answer([1], SERVED).status().headline, /^healthy: /);
  t.match(net.wait(30_000).answer([1], 'app-refused').status().headline, /^idle: /, 'a refusal is no success');
});

t.test('[WHY-26] an idle status has the refusals since the last success at any node', async (t) => {
  const net = new Network();
  for (const meter of net.meters) meter.recordRefusal('token-unknown');
  t.match(
    net.wait().status().headline,
    /^idle: .* since the last start; .*`token-unknown` \(at least 4 times, last 4.0 s/,
  );

  net.answer([0], SERVED).wait(60_000);
  t.notMatch(net.status().headline, 'refused');
  for (const meter of net.meters.slice(0, 2)) meter.recordRefusal('token-unknown');
  t.match(net.wait(600_000).status().headline, /`token-unknown` \(at least 2 times, last 10 min ago\)$/);

  for (const code of many('code')) net.meters[0]!.recordRefusal(code);
  t.match(net.status().headline, '`code-99`', 'the report stays within its bounds');
});

t.test('no quorum is said to work while its applications start', async (t) => {
  const starting = (count: number) =>
    new Network().status((id) => ({ ...state(), ...(id < count && { app: { stage: 'starting', height: 0 } }) })).code;
  t.strictSame([starting(1), starting(2)], ['idle', 'slow']);
});
