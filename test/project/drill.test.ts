// The parts of the drill that need no hosts: the witness's judgement, and the days of the seeds.

import t from 'tap';
import { Random } from '../../lab/sim/random.ts';
import { badDays, daysOf } from '../support/drill/days.ts';
import {
  type Call,
  type HealthStatus,
  type Probe,
  type Sighting,
  signalsOf,
  wrongSightings,
} from '../support/drill/judgement.ts';

type Story = readonly (readonly [from: number, to: number, end: Call['end']])[];

/** Each letter of `users` is a user with this story. All times are in seconds. */
const callsOf = (users: string, story: Story): Call[] =>
  story.flatMap(([from, to, end]) => [...users].map((user) => ({ user, from: from * 1000, to: to * 1000, end })));

const isWrong = (calls: Call[], signal: Sighting['signal'], from: number, to = from): boolean =>
  wrongSightings([{ signal, from: from * 1000, to: to * 1000, words: '' }], calls).length > 0;

const failures = (length: number, ...times: number[]): Story => times.map((at) => [at, at + length, 'failed']);
const outage: Story = [...failures(10, 0, 10, 20), [30, 31, 'served']];
const three = callsOf('abc', outage);

t.test('green is wrong from ten seconds after three users have failed or become overdue', async (t) => {
  t.notOk(isWrong(three, 'green', 15.9));
  t.ok(isWrong(three, 'green', 16));
  t.ok(isWrong(three, 'green', 20));
  t.notOk(isWrong(three, 'green', 21), 'the next calls were served');
  t.notOk(isWrong(three, 'amber', 16));
  t.notOk(isWrong(callsOf('ab', outage), 'green', 16), 'users count, and not calls');
  t.ok(isWrong([...three, ...callsOf('d', [[15, 16, 'served']])], 'green', 16), 'a served user hides nothing');
  t.ok(isWrong(callsOf('abc', failures(1, 0, 6, 12)), 'green', 11), 'a failure need not be overdue');
  const interrupted = callsOf('abc', [...failures(1, 0), [6, 7, 'served'], ...failures(1, 12)]);
  t.notOk(isWrong(interrupted, 'green', 11), 'a success ends an outage');
});

t.test('red and pages are wrong without an outage', async (t) => {
  for (const signal of ['red', 'page'] as const) {
    t.ok(isWrong([], signal, 1), 'without users');
    t.ok(isWrong(callsOf('abc', [[0, 3, 'served']]), signal, 1), 'with served users');
    t.ok(isWrong(callsOf('a', outage), signal, 20), 'for one user');
    t.ok(isWrong(three, signal, -7), 'before the outage');
    for (const at of [0, 20, 60]) t.notOk(isWrong(three, signal, at));
    t.ok(isWrong(three, signal, 71), 'long after the outage');
  }
  t.ok(isWrong(three, 'red', 61));
  t.notOk(isWrong(three, 'page', 70), 'Prometheus lags');
  t.notOk(isWrong([], 'amber', 1));
});

t.test("a node's word about itself is held against the users and against its own /readyz", async (t) => {
  /** Returns a probe for each second from 0 to 99. */
  const probesOf = (node: string, isUnreadyAt: (second: number) => boolean): Probe[] =>
    Array.from({ length: 100 }, (_, i) => ({ node, from: i * 1000, to: i * 1000 + 5, isReady: !isUnreadyAt(i) }));
  const probes = [...probesOf('east', (second) => second >= 20 && second < 50), ...probesOf('west', () => false)];
  const isWrongAt = (node: string, signal: Sighting['signal'], second: number, calls: Call[] = []) =>
    wrongSightings([{ node, signal, from: second * 1000, to: second * 1000, words: '' }], calls, probes).length > 0;

  t.notOk(isWrongAt('east', 'red', 40), 'the balancer hides this outage');
  t.ok(isWrongAt('west', 'red', 40), "another node's trouble is no reason");
  t.ok(isWrongAt('east', 'red', 10), 'before the trouble');
  t.ok(isWrongAt('east', 'red', 61), 'long after the trouble');
  t.notOk(isWrongAt('west', 'red', 20, callsOf('a', outage)), 'one user is enough');
  t.ok(isWrongAt('west', 'red', 101, three), 'long after the outage');
  t.equal(wrongSightings([{ signal: 'page', from: 4e4, to: 4e4, words: '' }], [], probes).length, 1, 'nobody is paged');

  t.ok(isWrongAt('east', 'green', 31), 'an unready node says that it serves');
  t.notOk(isWrongAt('east', 'green', 29), 'it has ten seconds to notice');
  t.notOk(isWrongAt('east', 'green', 49.5), 'it may have just recovered');
  t.ok(isWrongAt('west', 'green', 16, three), 'a ready node says that it serves during an outage');
});

t.test('a status gives one signal about the network, and one about the node', async (t) => {
  const signals = (level: HealthStatus['level'], service: string, node?: string) =>
    Object.values(signalsOf({ level, service: { code: service }, ...(node && { node: { code: node } }) })).join(' ');
  t.equal(signals('well', 'served', 'idle'), 'green green');
  t.equal(signals('warning', 'served', 'served'), 'green green', 'a warning hides no green');
  t.equal(signals('warning', 'served', 'partial'), 'amber amber', 'only the node judges its users');
  t.equal(signals('stopped', 'served', 'stopped'), 'amber red');
  t.equal(signals('warning', 'stopped', 'served'), 'red amber', "the node's amber hides no red of the network");
  t.equal(signals('stopped', 'unknown'), 'red red', 'release 0.5');
});

t.test('a starved machine causes no false finding', async (t) => {
  t.notOk(isWrong(three, 'green', 5, 18), 'the answer may be from before the outage');
  t.notOk(isWrong(three, 'green', 18, 35), 'or from after it');
  t.notOk(isWrong(three, 'red', 60, 200));
  for (const end of ['served', 'failed', 'open'] as const) {
    const frozen = callsOf('abc', [[0, 60, end]]);
    for (const signal of ['green', 'red'] as const) t.notOk(isWrong(frozen, signal, 59), `${signal}, ${end}`);
  }
});

t.test('any 21 consecutive seeds have every day', async (t) => {
  for (const first of [1, 1_000]) {
    const drawn = Array.from({ length: 21 }, (_, i) => daysOf('1', first + i, new Random(i)));
    t.strictSame([...new Set(drawn.flat())].sort(), Object.keys(badDays).sort());
    t.notOk(
      drawn.some(([day]) => day === 'member-removed'),
      'four members remain',
    );
  }
});
