// The alert rules, with targets that vanish, never answer, stay down for days, or change their names.
// test/e2e/monitoring.test.ts gives the same rules the metrics of real nodes.
// Suite: wide.

import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { evaluateSeries, type InputSeries, needsPromtool } from '../support/hosts/promtool.ts';
import { testdir } from '../support/testdir.ts';

const dir = testdir(t);
const rules = projectPath('deploy/prometheus-alerts.yml');

const ALWAYS = '1x1600';
const VANISHES = '1x10 stale';
const GOES_DOWN = '1x10 0x1600';

const series = (name: string, target: string, values: string): InputSeries => ({
  series: `${name}{${target}}`,
  values,
});

/** Returns the series of a node that serves whenever it answers. */
const node = (target: string, member: string, answers: string): InputSeries[] => [
  series('synod_member_info', `${target},member="${member}"`, answers),
  series('synod_service', `${target},code="served"`, answers),
];

const A = 'job="synod-north",instance="a"';
const B = 'job="synod-north",instance="b"';
const OTHER = 'job="synod-south",instance="c"';
const UNUSUAL = 'job="ledger",instance="a"';

/** Another job serves, and a job of another program is down. Neither may change the alerts of a case. */
const bystanders = [
  series('up', OTHER, ALWAYS),
  ...node(OTHER, 'south', ALWAYS),
  series('up', 'job="node",instance="d"', '0x1600'),
];
const page = (job = 'synod-north') => `{alertname="SynodNoNodeServes",job="${job}"}`;
const down = (labels: string) => `{alertname="SynodReplicaDown",${labels}}`;
const northIsOut = [page(), down(`${A},member="north"`)];

const cases: [what: string, input: InputSeries[], alerts: string[], minutes?: number[]][] = [
  ['all is well', [series('up', A, ALWAYS), ...node(A, 'north', ALWAYS)], []],
  ['an outage lasts for days', [series('up', A, GOES_DOWN), ...node(A, 'north', VANISHES)], northIsOut, [30, 1_500]],
  ['a pod stays pending', [series('up', A, VANISHES), ...node(A, 'north', VANISHES)], northIsOut, [30, 1_500]],
  ['a node has never started', [series('up', A, '0x60')], [page(), down(A)]],
  ['another exporter has the port', [series('up', A, ALWAYS)], [page(), down(A)]],
  [
    'the next pod has another address, and does not start',
    [series('up', A, VANISHES), ...node(A, 'north', VANISHES), series('up', B, '_x11 0x60')],
    [...northIsOut, down(B)],
  ],
  [
    'one of two hosts vanishes',
    [series('up', A, VANISHES), ...node(A, 'north', VANISHES), series('up', B, ALWAYS), ...node(B, 'second', ALWAYS)],
    [down(`${A},member="north"`)],
  ],
  [
    'a job has a name of its own',
    [series('up', UNUSUAL, GOES_DOWN), ...node(UNUSUAL, 'north', VANISHES)],
    [page('ledger'), down(`${UNUSUAL},member="north"`)],
  ],
  [
    'an address has two names, and a check fails there',
    [
      ...[series('up', A, GOES_DOWN), ...node(A, 'north', VANISHES)],
      ...[series('up', B, ALWAYS), ...node(B, 'second', ALWAYS)],
      series('synod_member_info', `${B},member="renamed"`, '_x20 1x60'),
      series('synod_check_failing', `${B},check="backup-old"`, ALWAYS),
    ],
    [down(`${A},member="north"`), `{alertname="SynodCheckFails",${B}}`],
  ],
];

/** The name of a node with two names is not defined, so only `SynodReplicaDown` shows its label `member`. */
const FIRING = `group by (alertname, job, instance, member) (ALERTS{alertstate="firing",alertname="SynodReplicaDown"})
  or group by (alertname, job, instance) (ALERTS{alertstate="firing",alertname!="SynodReplicaDown"})`;

t.test('a job without a serving node pages, and a missing node warns', needsPromtool, async (t) => {
  for (const [what, input, labels, minutes = [30]] of cases) {
    const expected = minutes.map((minute) => ({ minute, query: FIRING, labels }));
    t.equal(evaluateSeries(dir, rules, [...bystanders, ...input], expected), '', what);
  }
});

t.test('a Prometheus that knows of no node pages', needsPromtool, async (t) => {
  const expected = { minute: 5, query: FIRING, labels: ['{alertname="SynodNoNodeServes"}'] };
  t.equal(evaluateSeries(dir, rules, [series('up', 'job="node"', ALWAYS)], [expected]), '');
});
