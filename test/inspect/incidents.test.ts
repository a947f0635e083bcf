// A node's incidents: how they are made, kept in a file, and compared with those of the other members.

import { mkdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import {
  INCIDENT_AGE_MS_MAX,
  INCIDENTS_MAX,
  type IncidentList,
  IncidentTracker,
  incidentListSchema,
  mergeIncidentLists,
  QUIET_MS,
  type StoredIncident,
} from '../../daemon/inspect/reports/incidents.ts';
import type { ServiceCode } from '../../daemon/inspect/why/health-types.ts';
import { openIncidentFile } from '../../daemon/telemetry/incident-file.ts';
import { testdir } from '../support/testdir.ts';

const START = 1_800_000_000_000;
const QUIET_S = QUIET_MS / 1000 + 1;

type Look = NonNullable<Parameters<IncidentTracker['recordOverview']>[0]>;

function look(code: ServiceCode, cause?: string, figures = {}): Look {
  const causes =
    cause === undefined
      ? []
      : [{ code: cause, who: ['b'], words: `${cause} at b`, since: null, by: [], isClaim: false, action: null }];
  const levelUnlessStopped = cause === undefined ? 'well' : 'warning';
  return {
    level: code === 'stopped' ? 'stopped' : levelUnlessStopped,
    headline: `${code}: ${causes[0]?.words}`,
    causes,
    service: { code, waitingMs: 0, commitMs: null, usualMs: null, ...figures },
    state: null,
  };
}
const well = look('served');

/** A node that looks once a second. */
function nodeOf(stored: IncidentList = { at: START, incidents: [] }, wall = stored.at) {
  const logged: string[] = [];
  const incidents = new IncidentTracker('a', stored, (event, { code }) => logged.push(`${event} ${code}`));
  const clock = { wall, mono: 0 };
  incidents.recordOverview(well, clock.wall, clock.mono);
  const see = (overview: Look, seconds: number) => {
    for (let i = 0; i < seconds; i++) {
      clock.wall += 1000;
      clock.mono += 1000;
      incidents.recordOverview(overview, clock.wall, clock.mono);
    }
  };
  const told = () => mergeIncidentLists(new Map([['a', incidents.list]]), 1, clock.wall).incidents;
  return { incidents, clock, logged, see, told };
}

t.test('a flapping trouble is one incident, with its worst figures and its settled cause', async (t) => {
  const { see, told, logged } = nodeOf();
  see(look('stopped', 'blip'), 2);
  see(well, QUIET_S);
  t.same([told(), logged], [[], []], 'a short trouble is none');
  see(look('slow', 'view-change'), 3);
  for (let round = 0; round < 10; round++) {
    see(look('stopped'), 3);
    see(look('stopped', `symptom-${round}`, { waitingMs: 9_000 - round }), 2);
    see(look('stopped', 'disk-slow'), 1);
    see(well, 20);
  }
  const felt = 'users were not served, a submission waited at least 9.0 s';
  t.match(told(), { length: 1, 0: { code: 'disk-slow', who: ['b'], words: 'disk-slow at b', felt, isOpen: false } });
  t.equal(told()[0]!.ended - told()[0]!.began, 240_000);
  see(well, QUIET_S);
  t.same(logged, ['began view-change', 'began cause-unknown', 'ended view-change', 'ended disk-slow']);
  see(look('stopped', 'blip'), 1);
  see(well, 20);
  const stalled = look('stopped', 'disk-slow');
  see(stalled, 29);
  see({ ...stalled, headline: 'over', causes: [{ ...stalled.causes[0]!, words: 'over' }] }, 1);
  const [{ began, ended, ...last }] = told() as [ReturnType<typeof told>[number]];
  t.match([told().length, ended - began, last], [2, 30_000, { isOpen: true, words: 'disk-slow at b' }]);
});

t.test('a long warning hides no outage, and many warnings push none out', async (t) => {
  const { see, told, incidents, clock } = nodeOf();
  for (const [overview, seconds] of [
    [look('served', 'member-away'), 600],
    [look('stopped', 'no-quorum'), 30],
    [look('served', 'member-away'), 600],
  ] as const)
    see(overview, seconds);
  t.same(
    told().map(({ code, began, ended }) => `${code} ${(ended - began) / 1000}`),
    ['member-away 600', 'no-quorum 30', 'member-away 600'],
  );
  for (let i = 0; i < 2 * INCIDENTS_MAX; i++) see(look('served', `claim-${i}`), 3);
  t.equal(incidentListSchema.parse(incidents.list).incidents.length, INCIDENTS_MAX);
  t.ok(told().some(({ code }) => code === 'no-quorum'));
  const later = nodeOf(incidents.list, clock.wall + INCIDENT_AGE_MS_MAX + 1);
  t.match(later.incidents.list.incidents, { length: 1, 0: { code: 'not-running' } }, 'old ones expire');
});

t.test('a death, a pause and a clock that is set', async (t) => {
  const first = nodeOf();
  first.see(look('stopped', 'no-quorum'), 10);
  const spans = ({ told, clock }: typeof first) =>
    told().map(({ code, began, ended }) => `${code} ${(clock.wall - began) / 1000} ${(clock.wall - ended) / 1000}`);
  const stored = () => structuredClone(first.incidents.list);
  const late = nodeOf(stored(), first.clock.wall + 3_600_000);
  t.same(spans(late), ['not-running 3600 0', 'no-quorum 3610 3600']);
  t.same(late.logged, ['began not-running', 'ended no-quorum']);
  const soon = nodeOf(stored(), first.clock.wall + 8_000);
  soon.see(look('stopped', 'no-quorum'), 5);
  t.same(spans(soon), ['no-quorum 23 0', 'not-running 13 5'], 'the trouble outlasts the restart');
  t.same(spans(nodeOf(stored(), START - 3_600_000)), ['no-quorum 10 0'], 'a start in the past');
  for (const step of [2 * INCIDENT_AGE_MS_MAX, -3 * INCIDENT_AGE_MS_MAX]) {
    first.clock.wall += step;
    first.see(well, 1);
  }
  t.same(spans(first), ['no-quorum 12 2']);
  first.clock.wall += 29_000;
  first.clock.mono += 29_000;
  first.see(well, 1);
  t.same(spans(first), ['not-running 30 0', 'no-quorum 42 32']);
});

t.test('an incident is confirmed by f+1 members, and a liar changes nothing in it', async (t) => {
  const now = START + 3_600_000;
  const real: StoredIncident = {
    ...{ began: START, ended: START + 30_000, level: 'stopped', code: 'member-away', who: ['node-1'] },
    ...{ words: 'node-1 is away for 30.0 s', service: 'stopped', waitedMs: 30_000, unserved: 0 },
  };
  const list = (change: Partial<StoredIncident>, at = now) => ({ at, incidents: [{ ...real, ...change }] });
  const hour = 3_600_000;
  const honest = {
    a: list({}),
    b: list({ began: real.began + hour, ended: real.ended + hour, words: 'node-1 is away for 2 min' }, now + hour),
  };
  const tell = (lists: Record<string, IncidentList>) =>
    mergeIncidentLists(new Map(Object.entries(lists)), 2, now).incidents;
  const { words, ...figures } = real;
  const confirmed = { ...figures, isOpen: false, accordingTo: { length: 0 } };
  t.match(tell(honest), { length: 1, 0: confirmed }, 'also with a wrong clock');
  for (const lie of [
    { began: 0, ended: 2 ** 48, waitedMs: 1e9, unserved: 1e9 },
    { ended: START, waitedMs: 0, unserved: 0 },
  ])
    t.match(tell({ liar: list(lie), ...honest }), { length: 1, 0: confirmed });
  const added = list({ words: `${words}; node-2 is faulty`, ended: real.ended - 1 });
  t.same(
    tell({ liar: added, a: honest.a }).map((each) => each.words),
    [words],
  );
  const slander = list({ ended: now, words: 'node-2 is away for 30.0 s\u001b' });
  t.match(tell({ liar: slander, ...honest }), [confirmed, { words: /^node-2.*s\?$/, accordingTo: ['liar'] }]);
  t.same(
    tell({ liar: { at: now, incidents: [real, real] } }).map(({ accordingTo }) => accordingTo),
    [['liar'], ['liar']],
    'a member is no witness for itself',
  );
});

t.test('the file outlasts a restart, and its failures stop nothing', async (t) => {
  const folder = testdir(t);
  const path = join(folder, 'incidents.json');
  const warnings: string[] = [];
  const logger = { debug() {}, info() {}, error() {}, warn: (_: object, words: string) => void warnings.push(words) };
  const run = async (overview: Look) => {
    warnings.length = 0;
    const { incidents, close } = await openIncidentFile(folder, 'a', logger);
    const { at } = incidents.list;
    for (let ms = 0; ms <= 4000; ms += 1000) incidents.recordOverview(overview, at + ms, ms);
    await close();
    return incidents.list;
  };
  const before = await run(look('stopped', 'no-quorum'));
  t.same(warnings, ['an incident began']);
  const after = await run(well);
  t.same([after.incidents, after.at], [before.incidents, before.at + 4000]);
  t.equal(Math.round(statSync(path).mtimeMs), after.at);

  writeFileSync(path, JSON.stringify(before.incidents.map((each) => ({ ...each, service: 'lapsed' }))));
  t.match((await run(well)).incidents, [{ service: 'idle' }], 'a stored code that is gone spoils no list');

  for (const damage of ['[{"began":', '[{"began":1}]', `[${' '.repeat(1 << 20)}]`]) {
    writeFileSync(path, damage);
    t.same((await run(well)).incidents, []);
    t.match(warnings, [/unreadable/]);
  }
  rmSync(path);
  mkdirSync(`${path}.partial`);
  t.equal((await run(look('stopped', 'no-quorum'))).incidents.length, 1);
  t.match(warnings, ['an incident began', /cannot be saved/]);
});

t.test('a kill and a rolling upgrade are two incidents', async (t) => {
  const names = [...'abcd'];
  const absences = [{ name: 'b', from: 0, s: 900 }, ...names.map((name, i) => ({ name, from: 2_000 + 30 * i, s: 9 }))];
  const listOf = (by: string): IncidentList => ({
    at: START + 3_000_000,
    incidents: absences.map(({ name, from, s }) => ({
      began: START + 1_000 * from,
      ended: START + 1_000 * (from + s),
      level: 'warning',
      who: [name],
      words: `${name} is away`,
      waitedMs: 0,
      unserved: 0,
      ...(name === by ? { code: 'not-running', service: null } : { code: 'member-away', service: 'served' }),
    })),
  });
  const { incidents } = mergeIncidentLists(new Map(names.map((by) => [by, listOf(by)])), 2, START + 3_000_000);
  t.strictSame(
    incidents.map(({ who, began, ended }) => `${who} ${(ended - began) / 1_000}`),
    ['a,b,c,d 99', 'b 900'],
  );
});

t.test('[WHY-32] no incident says that users were served during an outage', async (t) => {
  const incident = (from: number, to: number, service: 'served' | 'stopped'): StoredIncident => ({
    ...{ began: START + 1_000 * from, ended: START + 1_000 * to, who: ['d'], words: 'd is away', waitedMs: 0 },
    ...{ level: service === 'served' ? 'warning' : 'stopped', code: 'member-away', service, unserved: 0 },
  });
  const at = START + 600_000;
  const tell = (...lists: StoredIncident[][]) =>
    mergeIncidentLists(new Map(lists.map((incidents, by) => [`${by}`, { at, incidents }])), 2, at).incidents.map(
      ({ began, ended, felt, isOpen }) =>
        `${(began - START) / 1_000}-${(ended - START) / 1_000}${isOpen ? '+' : ''} ${felt}`,
    );

  const lasting = incident(0, 600, 'served');
  const outage = incident(100, 130, 'stopped');
  const around = ['100-130 users were not served', '0-100 users were served'];
  t.strictSame(tell([lasting, outage], [lasting, outage]), ['130-600+ users were served', ...around]);
  const brief = [incident(0, 100, 'served'), outage, incident(130, 160, 'served')];
  t.strictSame(tell(brief, brief), ['130-160 users were served', ...around], 'brief warnings are not joined across it');
  t.strictSame(tell([lasting, outage], [lasting]), ['0-600+ a quorum worked', around[0]], 'a claim erases nothing');
});

t.test('a trouble that still lasts is not told as the end of a past one', async (t) => {
  const toldAt = (second: number) => {
    const absence = (name: string, from: number, to: number, code = 'member-away') => ({
      began: START + 1_000 * from,
      ended: START + 1_000 * to,
      level: 'warning' as const,
      code,
      who: [name],
      words: `${name}: ${code}`,
      service: 'served' as const,
      waitedMs: 0,
      unserved: 0,
    });
    const incidents = [absence('d', 0, 10), absence('a', 20, 24, 'primary-silent'), absence('a', 24, 50)];
    const at = START + 1_000 * second;
    const told = mergeIncidentLists(new Map([...'bc'].map((by) => [by, { at, incidents }])), 2, at);
    return told.incidents.map(({ who, words, isOpen }) => [`${who}`, words, isOpen]);
  };
  t.strictSame(toldAt(50), [
    ['a', 'a: member-away', true],
    ['d', 'd: member-away', false],
  ]);
  t.strictSame(toldAt(60), [['d,a', 'd: member-away; then a: primary-silent', false]], 'afterwards it is one event');
});
