// `synod console` watches one real network through a change of epoch and several outages.
// Suite: wide.

import { copyFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import type { NetworkOverview, Update } from '../../daemon/inspect/reports/feed.ts';
import type { MergedIncidents } from '../../daemon/inspect/reports/incidents.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet } from '../support/hosts/epoch-net.ts';
import { Program, synod } from '../support/program.ts';
import { described } from '../support/sockets/openapi.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

t.test('[CON-3] the headline names each outage, and no honest member is accused', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const names = ['node-0', 'node-1', 'node-2', 'node-3'];
  await net.init({ parameters: { viewTimeoutMs: 2_000 } });
  for (const name of names) net.start(name);
  await net.inEpoch(0, names);
  const operatorsOf = (...members: string[]) => members.map((name) => `net/operators/${name}.key`);
  const file = await net.change('node-0', operatorsOf('node-1'), ['change', 'param', 'set', 'blockBundlesMax=512']);
  copyFileSync(join(net.dir, file), join(net.dir, `${file}.1`));
  await net.sign(file, operatorsOf('node-0', 'node-2'));
  const signed = names.slice(0, 3);
  const program = new Program(['console', '--network', 'net', '--change', `${file}.1`], { cwd: net.dir });
  net.nodes.set('console', program);
  await program.printed('/#');
  const url = /http:[^#]+(?=\/#)/.exec(program.stdout)![0];
  const read = async (base = url): Promise<Update> => (await described(`${base}/v1/events`)).body;
  const shows = async (words: RegExp, also = (_: NetworkOverview) => true) => {
    let overview!: NetworkOverview;
    const matches = async () => {
      ({ overview } = await read());
      return words.test(overview.headline) && also(overview);
    };
    await eventually(String(words), matches).finally(() => t.comment(overview?.headline));
    t.same(overview.accusations, []);
    return overview;
  };
  const signal = (name: string, which: NodeJS.Signals) => net.nodes.get(name)?.child.kill(which);

  t.match((await shows(/^(healthy|idle)/)).changes, [{ from: 'file', signed: ['node-1'], need: 3 }]);
  const { bundle } = (await described(`${net.api('node-1')}/v1/transactions?timeout=60000`, Buffer.from('x'))).body;
  for (const base of [url, net.api('node-1')]) {
    for (const type of ['block', 'commit'])
      await eventually(type, async () => (await read(base)).entries.some((entry) => entry.type === type));
    t.match(await (await fetch(`${base}/`)).text(), /<script/);
  }
  await eventually('an explanation', async () =>
    /^\{"stage":"decided".*"signers".*"confirmedBy":\["node-.","node-/.test(
      await (await fetch(`${url}/v1/explain/${bundle}`)).text(),
    ),
  );
  t.equal((await fetch(`${url}/v1/events`, { headers: { origin: 'http://other.example' } })).status, 403);

  for (const name of names.slice(2)) signal(name, 'SIGSTOP');
  await shows(/^nothing is ordered.*node-2.*node-3/);
  const submitted = net.submit('node-1', file, '--force');
  const stuck = await shows(/^nothing is ordered/, ({ changes, waiting }) => changes.length === 2 && Boolean(waiting));
  t.match(stuck, { waiting: { oldestMs: Number }, changes: [{ from: 'mempool', signed, unsigned: ['node-3'] }] });
  const metrics = async () => (await fetch(`${net.api('node-0')}/metrics`)).text();
  await eventually('a node judges without a reader', async () =>
    /synod_service.code="stopped". 1/.test(await metrics()),
  );
  for (const name of names.slice(2)) signal(name, 'SIGCONT');
  await submitted;
  const { primary } = await shows(/^(healthy|idle)/, ({ epoch, changes }) => epoch === 1 && changes.length === 0);

  signal(primary!, 'SIGKILL');
  await shows(new RegExp(`^degraded.*${primary}`), (overview) => overview.primary !== primary);

  // The members agree on the incident. An HTTP API alone gives a claim.
  const isConfirmed = ({ who, accordingTo }: MergedIncidents['incidents'][number]) =>
    `${who}` === primary && accordingTo.length === 0;
  await eventually('an incident', async () =>
    (await described(`${url}/v1/incidents`)).body.incidents.some(isConfirmed),
  );
  const why = async (...args: string[]) => (await synod(['why', '--since', '8h', ...args], { cwd: net.dir })).stdout;
  const incident = new RegExp(`\\n  \\S+Z, [^,:]+: .*; .*${primary}`);
  await eventually('synod why tells the incident', async () => incident.test(await why('--network', 'net')));
  const api = net.api(names.find((name) => name !== primary)!);
  const told = await eventually(`${api} tells an incident`, async () => {
    const told = JSON.parse(await why('--replica', api, '--json'));
    return told.incidents?.length > 0 && told;
  });
  t.match(told, { incidentsFrom: [api], incidents: [{ accordingTo: [api] }] });
});
