// A node's status for its users: the real meter, checks, monitor and incidents, in virtual time.

import t from 'tap';
import { IncidentTracker } from '../../daemon/inspect/reports/incidents.ts';
import { assessHealthAtNode } from '../../daemon/inspect/reports/own-node.ts';
import { decodeReport, encodeReport, type SelfReport } from '../../daemon/inspect/reports/self-report.ts';
import { holdingTimes, type NodeFacts } from '../../daemon/inspect/why/checks.ts';
import { assessHealth, healthStatusOf } from '../../daemon/inspect/why/health.ts';
import type { Report } from '../../daemon/inspect/why/schema.ts';
import type { RequestKind } from '../../daemon/inspect/why/service.ts';
import { problems } from '../../daemon/shared/problem-codes.ts';
import { createGrowthMeter, HealthMonitor } from '../../daemon/telemetry/health-monitor.ts';
import { CALLERS, mustOperatorRepair } from '../../daemon/telemetry/own-users.ts';
import {
  classifyAppAnswer,
  HUNG_UP,
  PROBED,
  SERVED,
  ServiceMeter,
  WITHDRAWN,
} from '../../daemon/telemetry/service-meter.ts';
import { asMillis, asReplicaId } from '../../protocol/base/types.ts';
import { admissionCodes } from '../../protocol/wire/layouts.ts';
import { calm } from '../support/wire/fixtures.ts';

const T = 2_000;
const members = [...'abcd'];
const REACHES_ALL = { have: 4, need: 3, of: 4, isCutOff: false };
const HOST = { version: '1', disk: null, oldestMs: null, controls: [], certificate: null, header: null, commits: [] };
const calmReportOf = (id: number): Report => ({
  explanation: calm(asReplicaId(id), asMillis(1e6)),
  draining: false,
  writingMs: 0,
});

/** The member a, or the observer `own`, in a network of four. */
class Node {
  now = 1e6;
  /** What the test changes: the node's facts and report, the members that answer it, and their reports. */
  facts: Partial<NodeFacts> = {};
  report: Partial<Report> = {};
  answering = [0, 1, 2, 3];
  ofOthers: (id: number) => Partial<SelfReport> = () => ({});

  readonly name: string;
  readonly meter = new ServiceMeter(
    { count() {}, observe() {} },
    () => T,
    () => this.now,
  );
  readonly log: string[] = [];
  readonly gauges = new Map<string, number>();
  readonly monitor = new HealthMonitor({
    now: () => this.now,
    meter: {
      gauge: (_, value, labels) =>
        void this.gauges.set(
          Object.values(labels ?? {})
            .join(' ')
            .trim(),
          value,
        ),
    },
    logger: {
      info: (fields) => void this.log.push(`passes ${Object(fields).check}`),
      warn: (fields) => void this.log.push(`fails ${Object(fields).check}`),
      error: (fields) => void this.log.push(`error ${Object(fields).error}`),
    },
  });
  readonly incidents = new IncidentTracker('a', { at: this.now, incidents: [] }, () => {});

  constructor(role: 'member' | 'observer' = 'member') {
    this.meter.judge.updateTokens(new Map(['ledger', 'bob'].map((name) => [name, 'its record'])));
    this.name = role === 'member' ? 'a' : 'own';
    const explanation = { ...calmReportOf(0).explanation, self: asReplicaId(4), quorum: 0, peers: [] };
    if (role === 'observer') this.report = { explanation, reach: REACHES_ALL };
  }

  get selfReport(): SelfReport {
    const report = { ...calmReportOf(0), service: this.meter.collectFigures(0, 0), ...this.report };
    const judged = this.meter.judge.collectFacts();
    const health = this.monitor.assess({ name: this.name, members, report, ...judged, ...this.facts });
    return { ...HOST, ...report, health };
  }

  status(report: SelfReport | null = this.selfReport, problem = '') {
    const asked = [0, 1, 2, 3].map((id) => {
      const other = this.answering.includes(id) ? { ...calmReportOf(id), ...this.ofOthers(id) } : null;
      return { replica: asReplicaId(id), report: members[id] === this.name ? report : other };
    });
    const doubt = { localNode: this.name === 'a' ? asReplicaId(0) : null, down: [], provenMsAgo: null };
    const network = assessHealth({ protocol: 'pbft', names: members, timeoutMs: T, asked, doubt });
    // The health checker turns this cause into its finding about a silent member.
    const causes = network.causes.map((each) => ({ ...each, code: each.code.replace('recording-', 'report-') }));
    const found = assessHealthAtNode(
      { ...network, causes },
      { name: this.name, members, protocol: 'pbft', report, problem },
    );
    return { ...found, ...healthStatusOf(found) };
  }

  answer(user: string, result: string, kind: RequestKind = 'receipt'): this {
    this.meter.beginRequest({ name: user }, kind).end(result);
    return this;
  }

  /** Lets the seconds pass as a node does, with this action in each. Returns the last status. */
  run(seconds: number, act: (second: number) => unknown = () => {}) {
    for (let second = 0; second < seconds; second++) {
      this.now += 1_000;
      act(second);
      this.monitor.sampleFacts();
      const status = this.status();
      const overview = { ...status, service: { code: status.code, ...status.figures }, state: null };
      this.incidents.recordOverview(overview, this.now, this.now);
      this.monitor.publish();
    }
    return this.status();
  }
}

for (const role of ['member', 'observer'] as const) {
  t.test(`[WHY-31] [WHY-32] ${role}: one failing user is an outage, which every view shows`, async (t) => {
    const node = new Node(role);
    const fail = () => node.answer('ledger', 'not-granted');
    t.match(node.run(2, () => node.answer('ledger', SERVED)).headline, `healthy: ${node.name} is ready`);

    const began = node.now + 1_000;
    t.match(node.run(5, fail), { level: 'warning', headline: /^degraded: .* may not serve.*`not-granted`/ });
    t.match(node.run(10, fail), {
      level: 'stopped',
      headline: `${node.name} does not serve its users: ledger got no receipt, and the answer is \`not-granted\``,
      node: { code: 'stopped' },
    });
    t.not(node.status().code, 'stopped', 'the code still describes the network');
    t.equal(node.gauges.get('users-fail'), 1);

    t.equal(node.run(6, () => node.answer('ledger', SERVED)).level, 'well');
    t.equal(node.gauges.get('users-fail'), 0);
    t.strictSame(node.log, ['fails users-fail', 'passes users-fail']);
    const outages = node.incidents.list.incidents.filter(({ level }) => level === 'stopped');
    t.match(outages, [{ began, code: 'users-fail', service: 'stopped' }]);
  });

  t.test(`[WHY-27] ${role}: a node that gives no report is red`, async (t) => {
    const node = new Node(role);
    t.match(node.status(null, 'ECONNREFUSED'), { level: 'stopped', headline: /does not run/, action: /^start/ });
    t.match(node.status(null, 'timeout'), { level: 'stopped', headline: /no report \(timeout\)/ });
  });
}

t.test('[WHY-31] no other success hides a failing user, and rare users and missing answers are seen', async (t) => {
  const beside = new Node();
  const both = () => beside.answer('ledger', 'busy').answer('shop', SERVED).answer('ledger', SERVED, 'block');
  t.equal(beside.run(12, both).level, 'stopped');

  const rare = new Node();
  const levels = Array.from({ length: 5 }, (_, i) => {
    if (i < 4) rare.answer('ledger', 'not-granted');
    return rare.run(59).level;
  });
  t.strictSame(levels, ['well', 'well', 'stopped', 'stopped', 'well'], 'four failures, and then two pauses');

  const many = new Node();
  t.equal(many.run(12, (second) => many.answer(`user-${second}`, 'internal')).level, 'stopped', 'one failure each');

  const waiting = new Node();
  for (let i = 0; i < 3; i++) waiting.meter.beginRequest({ name: 'ledger' }, 'receipt');
  t.match(waiting.run(11), { level: 'stopped', headline: /got no receipt in time/ });
});

t.test('[WHY-31] these failures are no outage', async (t) => {
  const cases: Record<string, (node: Node, second: number) => unknown> = {
    'a user that is not own': (node) => node.meter.beginRequest('guest', 'receipt').end('internal'),
    'uploads that stall': (node) => node.meter.beginRequest({ name: 'ledger', hasSentAll: () => false }, 'receipt'),
    "a ledger's refusals": (node) => node.answer('ledger', 'app-refused'),
    'a read of something absent': (node) => node.answer('ledger', WITHDRAWN, 'value'),
    'a rate limit': (node) => node.answer('ledger', SERVED).answer('ledger', 'busy').answer('ledger', 'busy'),
    'a user that has moved to another node': (node, second) => second < 5 && node.answer('ledger', 'catching-up'),
    'a probe that recovers': (node, second) => node.answer('probe', second % 3 === 0 ? PROBED : 'busy'),
  };
  for (const [what, act] of Object.entries(cases)) {
    const node = new Node();
    node.run(40, (second) => act(node, second));
    t.notOk(
      node.incidents.list.incidents.some(({ level }) => level === 'stopped'),
      what,
    );
  }
});

t.test('an outage ends with the first success, or with the revocation of its token', async (t) => {
  const node = new Node();
  node.run(12, () => node.answer('ann', 'busy').answer('bob', 'busy').answer('bob', 'busy', 'fate'));
  t.equal(node.status().node?.code, 'stopped');
  t.equal(node.run(1, () => node.answer('ann', SERVED)).node?.code, 'served', 'bob has not yet come back');

  t.equal(node.run(1, () => node.answer('bob', 'busy')).node?.code, 'stopped', 'bob has his own trouble');
  node.meter.judge.updateTokens(new Map([['ledger', 'its record']]));
  t.equal(node.status().node?.code, 'served');
});

t.test('[WHY-31] a late read fails, and so do outcomes that all come too late', async (t) => {
  const answerLate = (kind: RequestKind, result: string) => {
    const node = new Node();
    const begin = () => node.meter.beginRequest({ name: 'ledger' }, kind);
    // Each answer comes before a third request is open.
    const open = [begin(), begin()];
    return node.run(40, (second) => {
      if (second % 7 !== 6) return;
      open.shift()!.end(result);
      open.push(begin());
    }).level;
  };
  t.equal(answerLate('value', SERVED), 'stopped');
  t.equal(answerLate('value', HUNG_UP), 'stopped');
  t.equal(answerLate('outcome', SERVED), 'stopped');
  t.equal(answerLate('receipt', SERVED), 'well', 'every outage ends with late receipts');
});

t.test('[WHY-31] one refusal of an expired token is an outage, until the token is served or changed', async (t) => {
  const expiry = { words: 'token ledger expired at noon', remedy: 'rotate it' };
  const repairs = [
    (node: Node) => node.answer('ledger', SERVED, 'block'),
    (node: Node) => node.meter.judge.updateTokens(new Map([['ledger', 'a rotated record']])),
    (node: Node) => node.meter.judge.updateTokens(new Map()),
  ];
  for (const repair of repairs) {
    const node = new Node();
    node.meter.judge.recordExpiry('ledger', { kind: 'receipt', expiry });
    t.match(
      node.run(600, () => node.answer('bob', SERVED)),
      { level: 'stopped', headline: `a does not serve its users: ${expiry.words}`, action: expiry.remedy },
    );
    repair(node);
    t.equal(node.run(1).level, 'well');
  }
});

t.test('[WHY-31] a node without tokens counts its callers as its own, but not their mistakes', async (t) => {
  const statusAfter = (act: (meter: ServiceMeter) => unknown) => {
    const node = new Node();
    node.meter.judge.updateTokens(new Map());
    return node.run(30, () => act(node.meter));
  };
  const getting = (result: string) => statusAfter((meter) => meter.beginRequest('guest', 'receipt').end(result));
  t.match(getting(SERVED).headline, /^healthy/);
  t.equal(
    getting('internal').headline,
    'a does not serve its users: its callers got no receipt, and the answer is `internal`',
  );
  for (const result of ['busy', 'not-granted', 'body-empty']) t.match(getting(result).headline, /^idle/, result);
  t.match(statusAfter((meter) => meter.beginRequest('guest', 'value')).headline, /^idle/, 'reads that wait');
  t.match(statusAfter((meter) => meter.beginRequest('browser', 'block').end(SERVED)).headline, /^idle/, 'browsing');
});

t.test('[WHY-31] one rule sorts every answer of both APIs', async (t) => {
  const steering = /^(pooled|queued|known|expired|sequence-.*)$/;
  const ofApp = ['no-funds', 'app-threw', 'limit-key-bytes'].map(classifyAppAnswer);
  const answers = [...Object.keys(problems), ...admissionCodes.filter((code) => !steering.test(code)), ...ofApp];
  const failing = (name: string) => [...new Set(answers)].filter((code) => mustOperatorRepair(code, 'receipt', name));
  const ofEverybody = failing(CALLERS);

  const unavailable = Object.entries(problems).flatMap(([code, [status]]) => ([500, 503].includes(status) ? code : []));
  const atWill = ['block-pending', 'busy', 'reads-full'];
  t.strictSame(ofEverybody, [...unavailable.filter((code) => !atWill.includes(code)), 'app-threw']);
  t.strictSame(
    failing('ledger')
      .filter((code) => !ofEverybody.includes(code))
      .sort(),
    [
      'busy',
      'host-unknown',
      'not-granted',
      'origin-refused',
      'position-foreign',
      'position-pruned',
      'reads-full',
      'role-not-served',
    ],
  );
  t.notOk(mustOperatorRepair('app-threw', 'value', 'ledger'), 'a query that throws');
  t.ok(mustOperatorRepair('unheard-of', 'block', CALLERS), 'an unforeseen answer');
});

t.test('[WHY-32] a second outage with another cause is a second incident', async (t) => {
  const node = new Node();
  node.run(30, (second) => (node.facts = { selfRequest: { error: 'EPROTO', ms: second * 1_000, isCrowded: false } }));
  node.facts = {};
  node.run(3);
  node.run(12, () => node.answer('ledger', 'not-granted'));
  const outages = node.incidents.list.incidents.filter(({ level }) => level === 'stopped');
  t.match(outages, [{ code: 'self-request' }, { code: 'users-fail' }]);
});

t.test('[WHY-31] the self-request decides, unless a user is served or strangers hold the connections', async (t) => {
  const node = new Node();
  const selfRequest = { error: 'CERT_HAS_EXPIRED', ms: 60_000, isCrowded: false };
  node.facts = { selfRequest, certificate: { problem: { kind: 'refused', words: 'it has expired' }, warnings: [] } };
  t.match(node.run(1), { level: 'stopped', headline: 'a does not serve its users: it has expired' });
  t.equal(node.answer('ledger', SERVED).run(19).level, 'warning', 'a proxy verifies nothing');
  t.equal(node.run(2).level, 'stopped', 'the last old connection has ended');

  node.facts = { selfRequest: { ...selfRequest, isCrowded: true } };
  t.match(node.run(1), { level: 'warning', causes: [{ code: 'http-crowded' }], node: { code: 'idle' } });
});

t.test('[WHY-31] an unready node is red, unless its state ends by itself', async (t) => {
  const levelAfter = (seconds: number, report: Partial<Report>) => {
    const node = new Node('observer');
    node.report = { ...node.report, ...report };
    return node.run(seconds).level;
  };
  const reach = { ...REACHES_ALL, have: 1, isCutOff: true };
  t.strictSame([levelAfter(9, { reach }), levelAfter(11, { reach })], ['warning', 'stopped']);
  t.equal(levelAfter(11, { isReadRefused: true }), 'stopped');
  t.equal(levelAfter(11, { app: { stage: 'failed', height: 1 } }), 'stopped');
  t.equal(levelAfter(60, { app: { stage: 'starting', height: 1 } }), 'warning');
  t.equal(levelAfter(60, { draining: true }), 'warning');
  t.equal(levelAfter(11, { app: { stage: 'starting', height: 1 }, reach }), 'stopped', 'one hides not the other');
});

t.test("[WHY-27] other users and other nodes' checks never make this node red, nor healthy", async (t) => {
  const node = new Node();
  const theirs = new ServiceMeter(
    { count() {}, observe() {} },
    () => T,
    () => node.now,
  );
  const health = { ...node.selfReport.health!, code: 'stopped' } as const;
  node.ofOthers = () => ({ service: theirs.collectFigures(0, 0), health });
  const answerAll = (result: string) => () => {
    for (const user of ['x', 'y', 'z']) theirs.beginRequest({ name: user }, 'receipt').end(result);
  };

  t.match(node.run(2, answerAll(SERVED)), { code: 'served', level: 'well', headline: /^idle: a is ready/ });
  t.match(node.run(30, answerAll('app-threw')), { level: 'well', headline: /^idle: a is ready/ });
});

t.test('[WHY-27] green needs a green network, and its outage is red without users', async (t) => {
  const node = new Node('observer').answer('ledger', SERVED);
  const stopped = {
    app: { stage: 'stopped', height: 1 },
    state: { executed: 1, certified: 1, waitingMs: 0, failingMs: 9_000 },
  } as const;
  node.ofOthers = (id) => (id === 3 ? stopped : {});
  t.match(node.status(), { level: 'warning', headline: /^degraded: users are served, but the application of d/ });

  node.ofOthers = () => stopped;
  t.match(node.run(30), { level: 'stopped', headline: /^no result can be proved/, node: { code: 'uncertified' } });
});

t.test('[WHY-27] members that are silent towards a working observer are no fault', async (t) => {
  for (const answering of [[], [0], [0, 1]]) {
    const node = Object.assign(new Node('observer'), { answering }).answer('ledger', SERVED);
    t.match(node.status(), { level: 'well', headline: /^healthy: own/ }, `${answering.length} answer`);
    t.strictSame(node.status().causes, []);
  }

  const alone = Object.assign(new Node('observer'), { answering: [] });
  alone.report = { ...alone.report, reach: { ...REACHES_ALL, have: 0, isCutOff: true } };
  t.match(alone.run(11), { level: 'stopped', code: 'unknown' }, 'an observer that is cut off calls no network idle');
});

t.test('a report of release 0.5 has no checks, and one of a later release may have unknown ones', async (t) => {
  const node = new Node('observer');
  const asOlder = () => node.status({ ...node.selfReport, health: undefined });
  node.answer('ledger', SERVED);
  t.match(asOlder().headline, /^healthy: own/);

  const report = node.selfReport;
  t.strictSame(decodeReport(encodeReport(report))?.health, report.health);
  const sent = JSON.parse(new TextDecoder().decode(encodeReport(report)));
  t.strictSame(sent.service.requests[0].users, [], 'release 0.5 requires the field');
  const later = decodeReport(encodeReport(Object.assign(report, { health: { code: 'new' } })));
  t.match(later, { version: '1', health: undefined });
});

t.test('[WHY-32] each warning has a check, which alerts only after its holding time', async (t) => {
  const { explanation } = calmReportOf(0);
  const explaining = (more: object) => ({ explanation: { ...explanation, ...more } });
  const clock = { offMs: 0, chainAheadMs: 0, driftMsMax: 60_000, misdated: null };
  const votes = { heard: 1, of: 9, silentSince: null };
  const state = { executed: 1, certified: 1, waitingMs: 0 };
  const warningOf = (kind: string) => ({ certificate: { problem: null, warnings: [{ kind, words: kind }] } });
  const cases: [gauge: string, level: string, facts: Partial<NodeFacts>, report?: Partial<Report>][] = [
    ['network-degraded', 'well', { network: { code: 'slow', mayFail: 1, quorum: 3 } }],
    ['no-failure-tolerated', 'well', { network: { code: 'idle', mayFail: 0, quorum: 3 } }],
    ['requests-keep-failing', 'well', { lastFailure: { kind: 'receipt', answer: 'busy', msAgo: 100_000 } }],
    ['timer-threw', 'warning', { timerThrewMsAgo: 100_000 }],
    ['reader-lags', 'well', { laggingReaders: ['ledger'] }],
    ['view-changes', 'well', { viewChanges: 6 }],
    ['app-restarts', 'well', { appRestarts: 4 }],
    ['disk-nearly-full', 'well', { isDiskLow: true }],
    ['disk-filling', 'well', { diskDaysToFull: 13 }],
    ['damage-found', 'well', { damageAgeMs: 5_000 }],
    ['scrub-old', 'well', { scrubAgeMs: 8 * 86_400_000 }],
    ['backup-old', 'well', { backupAgeMs: Number.POSITIVE_INFINITY }],
    ['backup-old', 'well', { backupAgeMs: 3 * 86_400_000 }],
    ['certificate-chain', 'well', warningOf('chain-outdated')],
    ['certificate-due', 'well', warningOf('expires-soon')],
    ['certificate-not-reloaded', 'warning', warningOf('not-reloaded')],
    ['token-due', 'well', { expiries: { token: 'token ledger expires', grant: '' } }],
    ['grant-due', 'well', { expiries: { token: '', grant: 'the grant of token ledger expires' } }],
    ['monitor-port-unavailable', 'warning', { unboundPorts: [{ words: 'it is taken', isForUsers: false }] }],
    ['clock-drift', 'well', {}, explaining({ clock: { ...clock, offMs: -9_000 } })],
    ['chain-ahead', 'well', {}, explaining({ clock: { ...clock, chainAheadMs: 60_000 } })],
    ['votes-rarely b', 'well', {}, explaining({ peers: explanation.peers.map((peer) => ({ ...peer, votes })) })],
    ['app-diverged', 'well', {}, { state: { ...state, differsAt: 1 } }],
    ['uplink-full', 'well', {}, { isUplinkFull: true }],
    ['uplink-slow', 'warning', {}, { slowUplink: { mbit: 1, needMbit: 5 } }],
    ['proven-faulty c', 'warning', {}, explaining({ proven: [2] })],
    ['throttled d', 'warning', {}, { throttled: [3] }],
    ['duplicate-process d', 'well', {}, { duplicates: [{ replica: 3, addresses: ['::1'] }] }],
    ['damaged', 'warning', {}, { damage: [{ part: 'log', what: 'block 1', at: 0, isHealed: false }] }],
  ];

  for (const [gauge, level, facts, report = {}] of cases) {
    const node = Object.assign(new Node(), { facts, report });
    const holdingMs = holdingTimes.get(gauge.split(' ')[0]!)!;
    t.match(node.run(1).level, level, gauge);
    t.equal(node.gauges.get(gauge), Number(holdingMs === 0), gauge);
    node.now += holdingMs;
    node.run(1);
    t.equal(node.gauges.get(gauge), 1, gauge);
  }

  const harmless = new Node();
  harmless.facts = { viewChanges: 7, peerShutdowns: 6, backupAgeMs: 1.9 * 86_400_000, diskDaysToFull: null };
  t.strictSame(harmless.run(1).node?.checks, [], 'a rolling restart, and a recent backup');
});

t.test('[WHY-32] a fact that throws fails a check, and the other checks go on', async (t) => {
  const node = new Node();
  node.monitor.addSource('its tokens', () => {
    throw new Error('EIO');
  });
  node.monitor.addSource('its disk', () => ({ isDiskLow: true }));
  t.match(node.run(5), {
    headline: /^degraded: .*a cannot check its tokens/,
    node: { checks: [{ code: 'check-failed' }, { code: 'disk-nearly-full' }] },
  });
  t.strictSame(node.log, ['error EIO', 'fails check-failed']);
});

t.test('a growth meter forgets old growth, and outlasts a reset of its counter', async (t) => {
  const growthOf = createGrowthMeter(10);
  t.strictSame([growthOf(50, 0), growthOf(53, 1), growthOf(1, 5), growthOf(1, 12)], [0, 3, 4, 1]);
});
