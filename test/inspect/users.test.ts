// The health status from what users get: four real meters in virtual time, on a network that orders well.

import t from 'tap';
import { diagnose } from '../../daemon/inspect/why/diagnosis.ts';
import { assessHealth, healthStatusOf } from '../../daemon/inspect/why/health.ts';
import type { AppProgress, Report } from '../../daemon/inspect/why/schema.ts';
import { isSlow, overdueMs, type RequestKind, serviceSchema } from '../../daemon/inspect/why/service.ts';
import { ANONYMOUS, classifyAppAnswer, SERVED, ServiceMeter, WITHDRAWN } from '../../daemon/telemetry/service-meter.ts';
import { asMillis, asReplicaId } from '../../protocol/base/types.ts';
import { calm } from '../support/wire/fixtures.ts';

const T = 2_000;
const ALL = [0, 1, 2, 3];
const three = ['ann', 'bob', 'cy'];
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

  answer(ids: number[], users: string[], result: string, kind: RequestKind = 'outcome'): this {
    for (const id of ids) for (const user of users) this.meters[id]!.beginRequest(user, kind).end(result);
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

t.test('three failing users are an outage, which leaves all nodes ready and ends without traffic', async (t) => {
  const net = new Network().answer(ALL, many('earlier'), SERVED);
  for (const [i, user] of three.entries()) net.answer([i + 1], [user], classifyAppAnswer('app-threw'));
  net.answer(ALL, three, SERVED, 'receipt');
  t.equal(net.status().level, 'well', 'a retry may still succeed');
  t.match(net.wait(10_000).status(), {
    level: 'stopped',
    headline:
      /^users are not served, 3 of 3 users \(ann, bob and cy\) got no outcome at b, c and d: the application throws/,
    ready: [true, true, true, true],
  });
  t.equal(net.wait(60_000).status().level, 'stopped', 'nobody has been served since');
  t.equal(net.wait(120_000).status().level, 'well');
});

t.test('[WHY-23] one user, one member, or a few users among many cause amber, by name', async (t) => {
  const told = (net: Network, headline: RegExp) => t.match(net.wait().status(), { level: 'warning', headline });
  told(new Network().answer(ALL, Array(999).fill('ann'), 'app-threw'), /^1 of 1 user \(ann\) got no outcome/);
  told(new Network().answer([3], many('invented'), 'app-threw'), /at d \(by its own report\)/);
  told(new Network().answer([3], many('invented'), 'app-threw').answer(ALL, ['ann'], 'app-threw'), /ann/);
  told(new Network().answer(ALL, three, 'app-threw').answer(ALL, many('a'), SERVED), /^3 of 35 users/);
  told(new Network().answer([0, 1, 2], three, 'app-threw').answer([3], three, SERVED), /^3 of 3 users/);
});

t.test("a ledger's refusal, a retry, and an answer from other nodes are service", async (t) => {
  for (const net of [
    new Network().answer(ALL, three, classifyAppAnswer('no-funds')),
    new Network().answer(ALL, three, WITHDRAWN),
    new Network().answer(ALL, ['operator'], 'control-refused'),
    new Network().answer(ALL, [ANONYMOUS], 'body-empty'),
    new Network().answer(ALL, three, 'app-threw').wait(20_000).answer([1], ['dan'], SERVED),
    new Network().answer(ALL, three, 'busy').answer(ALL, three, SERVED),
    new Network().answer([0], three, 'draining').answer([1, 2], three, SERVED),
  ])
    t.equal(net.wait().status().level, 'well');
  const often = new Network();
  for (let i = 0; i < 5; i++) often.answer([0], three, 'busy').answer([0], three, SERVED);
  t.match(often.status().headline, /must retry failed requests/);
  for (let i = 0; i < 5; i++) often.answer(Array(19).fill(0), three, 'app-threw').answer([0], three, SERVED);
  t.equal(often.status().level, 'stopped', 'one success in twenty is no service');
});

t.test('a user whose credential ends becomes a stranger only later', async (t) => {
  const net = new Network();
  const nameOf = (name?: string) => net.meters[0]!.resolveUserName('key', name);
  t.same([nameOf(), nameOf('ann'), nameOf(), net.wait(300_000) && nameOf()], [undefined, 'ann', 'ann', undefined]);
});

t.test('requests without an answer become overdue, also if their senders give up', async (t) => {
  const net = new Network();
  const open = three.map((user) => net.meters[0]!.beginRequest(user, 'value'));
  t.equal(net.wait(overdueMs(T)).status().level, 'well');
  t.match(net.wait(1).status(), { level: 'stopped', headline: /got no value at a; the cause is unknown$/ });
  for (const request of open) request.end(WITHDRAWN);
  t.equal(net.wait(10_000).status().level, 'stopped');
  t.equal(net.answer([0], three, SERVED, 'value').status().level, 'well');
  for (const user of three) net.meters[0]!.beginRequest(user, 'value', net.now - 8_000).end(SERVED);
  t.equal(net.status().level, 'stopped', 'a read that is answered too late has failed');
  t.same([100, 2_000, 60_000].map(overdueMs), [3_000, 6_000, 30_000]);
});

t.test('a user whose outcomes keep coming, but all too late, is not served', async (t) => {
  const net = new Network();
  const [first, last] = [0, 1].map(() => net.meters[0]!.beginRequest('ann', 'outcome'));
  net.wait(12_000);
  first?.end(SERVED);
  t.equal(net.status().code, 'partial');
  last?.end(SERVED);
  t.equal(net.status().level, 'well');
});

t.test('a meter knows the usual time, and a trouble does not soon become usual', async (t) => {
  const net = new Network();
  const meter = net.meters[0]!;
  const serve = (count: number, ms: number, pauseMs: number) => {
    for (let i = 0; i < count; i++) meter.beginRequest('ann', 'receipt', net.wait(pauseMs).now - ms).end(SERVED);
    return net.status();
  };
  serve(80, 20, 250);
  net.wait(250);
  t.match(serve(9, 9_000, 1), { level: 'well', figures: { commitMs: 20, users: 1 } }, 'a burst is one sample');
  t.match(serve(400, 900, 250).headline, /^slow, users of a wait 900 ms instead of 20 ms/);
  t.equal(net.wait(11_000).status().code, 'served');
  t.equal(serve(1, 20, 1).level, 'well');
  t.equal(meter.collectFigures(0, 700).writeMs, 700);
  t.same(
    [10_000, 1].map((ms) => net.wait(ms) && meter.collectFigures(0, 0).writeMs),
    [700, 0],
  );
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

/** Returns a network whose three users have had a receipt every two seconds, each time at another node. */
function busy(): Network {
  const net = new Network();
  for (let turn = 0; turn < 30; turn++) net.answer([turn % 4], three, SERVED, 'receipt').wait(1_990);
  return net;
}

t.test('[WHY-26] when successes stop, healthy becomes idle, without a warning', async (t) => {
  const net = busy();
  t.match(net.wait(17_999).status(), { code: 'served', level: 'well', headline: /^healthy: / });
  t.match(net.wait(1).status(), { code: 'idle', level: 'well', headline: /^idle: .*last success was 20.0 s ago$/ });
  t.match(net.wait(36e6).status(), { level: 'well', headline: /^idle: .*last success was 10 h ago$/ });
  t.match(net.status(() => ({ ...state(), isUplinkFull: true })).headline, /^idle: .*uplink/);
  t.match(net.answer([1], [ANONYMOUS], SERVED).status().headline, /^healthy: /);
  t.match(
    net.wait(30_000).answer([1], [ANONYMOUS], 'app-refused').status().headline,
    /^idle: /,
    'a refusal is no success',
  );
});

t.test('[WHY-26] an idle status has the refusals since the last success at any node', async (t) => {
  const net = new Network();
  for (const meter of net.meters) meter.recordRefusal('token-unknown');
  t.match(
    net.wait().status().headline,
    /^idle: .* since the last start; .*`token-unknown` \(at least 4 times, last 4.0 s/,
  );

  net.answer([0], three, SERVED).wait(60_000);
  t.notMatch(net.status().headline, 'refused');
  for (const meter of net.meters.slice(0, 2)) meter.recordRefusal('token-unknown');
  t.match(net.wait(600_000).status().headline, /`token-unknown` \(at least 2 times, last 10 min ago\)$/);

  for (const code of many('code')) net.meters[0]!.recordRefusal(code);
  t.match(net.status().headline, '`code-99`', 'the report stays within its bounds');
});

t.test('[WHY-26] successes at members of release 0.4 count', async (t) => {
  const net = busy();
  const asOlder = (id: number) => ({
    ...state(),
    service: { ...net.meters[id]!.collectFigures(0, 0), activity: undefined },
  });
  t.match(net.status(asOlder).headline, /^healthy: /);
  t.match(net.wait(58_000).status(asOlder).headline, /^idle: .*last success was 60.0 s ago$/);
});

t.test('[WHY-23] a mild failure is no service, counts when it lasts, and is never red', async (t) => {
  for (const result of [classifyAppAnswer('no-funds'), 'hung-up', 'bad-request']) {
    const net = new Network();
    t.match(net.answer(ALL, three, result).wait().status(), { code: 'idle', level: 'well', headline: result });
    for (let turn = 0; turn < 100; turn++) net.answer(ALL, three, result).wait();
    t.match(net.status(), { code: 'partial', level: 'warning', headline: result });
    t.match(net.answer(ALL, three, SERVED).status(), { code: 'served' });
  }
});

t.test('no quorum is said to work while its applications start', async (t) => {
  const starting = (count: number) =>
    new Network().status((id) => ({ ...state(), ...(id < count && { app: { stage: 'starting', height: 0 } }) })).code;
  t.strictSame([starting(1), starting(2)], ['idle', 'slow']);
});
