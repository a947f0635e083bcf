// Four firms with one host each follow docs/manual/found-a-network.md as printed, and the page's claims are checked.
// One firm also runs Prometheus with the page's config, and must be paged in an outage.
// second-host.test.ts follows the page with two hosts.
// Suite: release, alone.

import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { basename, join } from 'node:path';
import { json } from 'node:stream/consumers';
import t, { type Test } from 'tap';
import { enterOwnNetwork, type Site, whyNoHosts } from '../../support/drill/machines.ts';
import { blockOf } from '../../support/drill/pages.ts';
import { eventually } from '../../support/eventually.ts';
import {
  type Firm,
  type Firms,
  fill,
  ledgerMachineOf,
  listPorts,
  withFoundedFirms,
} from '../../support/hosts/founding-firms.ts';
import { foundingCommands, foundingPage } from '../../support/hosts/founding-page.ts';
import { needs } from '../../support/ledgers/programs.ts';
import { Program } from '../../support/program.ts';
import { step } from '../../support/step.ts';

const skip = whyNoHosts() || needs('prometheus').skip;
if (!skip) enterOwnNetwork();
t.setTimeout(0);

/** Starts Prometheus with the page's config. Returns the critical alerts that have reached the Alertmanager. */
async function startPaging(t: Test, site: Site, firm: Firm): Promise<ReadonlySet<string>> {
  const pages = new Set<string>();
  const alertmanager = createServer(async (request, response) => {
    const alerts = (await json(request)) as { labels: Record<string, string> }[];
    for (const { labels } of alerts) if (labels.severity === 'critical') pages.add(labels.alertname!);
    response.end();
  }).listen(0, '127.0.0.1');
  t.teardown(() => void alertmanager.close());
  await once(alertmanager, 'listening');

  // This process has no name server.
  const ALERTMANAGER = `127.0.0.1:${(alertmanager.address() as AddressInfo).port}`;
  const values = { ...firm.values, HOST: firm.host.ip, ALERTMANAGER };
  const config = blockOf('found', 'yaml').replace(/.*# only with a second host\n/, '');
  writeFileSync(join(site.folder, 'prometheus.yml'), fill(config, { values }));
  const rules = /`(\S+prometheus-alerts\.yml)`/.exec(foundingPage)![1]!;
  writeFileSync(join(site.folder, basename(rules)), (await firm.host.root.quietly(`cat ${rules}`)).stdout);

  const options = ['--config.file=prometheus.yml', '--storage.tsdb.path=series', '--web.listen-address=127.0.0.1:9090'];
  site.machines.push(new Program(options, { executable: 'prometheus', cwd: site.folder }));
  await eventually('Prometheus scrapes the member', async () => {
    const answer = await fetch('http://127.0.0.1:9090/api/v1/query?query=synod_service').catch(() => null);
    return (await answer?.text())?.includes(`synod-${firm.name}`);
  });
  return pages;
}

async function checkClaims(t: Test, site: Site, firms: Firms): Promise<void> {
  const [north, , east, west] = firms;
  const { root } = north.host;

  step(t, 'the host listens on the ports of the table, and on no others');
  t.strictSame(await listPorts(north.host), foundingPage.match(/(?<=^\| )\d+(?= \|)/gm));

  step(t, 'the timer writes to the mounted folder, also after another run of the script, and the backup has the token');
  for (const wrong of ['relative', '/missing/synod', '"/mnt/a b"', ''])
    t.match((await root.attempt(`sh /opt/synod/enable.sh --backups ${wrong}`)).text, '[enable-usage]');
  const { ELSEWHERE } = north.values;
  await root.run(`grep -rq ${north.values.CLIENT} ${ELSEWHERE}`);
  await root.run('sh /opt/synod/enable.sh; systemctl is-enabled synod-backup.timer');
  const count = async (folder?: string) => Number((await root.quietly(`ls ${folder} | wc -l`)).stdout);
  t.strictSame([await count(ELSEWHERE), await count('/var/backups/synod')], [2, 0]);
  t.match((await root.run('systemctl show -P InaccessiblePaths synod-app')).stdout, ELSEWHERE!);

  step(t, 'the script warns of a folder on which no volume is mounted');
  t.match((await root.run('sh /opt/synod/enable.sh --backups /mnt/local')).text, 'warning: /mnt/local is on this host');

  step(t, 'an outage of the ledger pages its firm');
  const pages = await startPaging(t, site, north);
  t.strictSame([...pages], []);
  for (const { host } of [east, west]) await host.root.run('systemctl stop synod');
  const submit = fill(foundingCommands.find(({ line }) => line.startsWith('curl'))!.line, north);
  const isPaged = async () => {
    await ledgerMachineOf(north, firms).quietly(`${submit} --max-time 20`);
    return pages.size > 0;
  };
  await eventually('a critical alert reaches the Alertmanager', isPaged, { pauseMs: 1_000 });
  t.pass([...pages].join());
}

t.test('four firms go from empty hosts to paged, backed-up ledgers', { skip, timeout: 0 }, (t) =>
  withFoundedFirms(t, { hostsOfNorth: 1 }, (site, firms) => checkClaims(t, site, firms)),
);
