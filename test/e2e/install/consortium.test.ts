// Four firms run every command of docs/how-to/found-a-network.md as printed, on hosts of the drill with a real systemd.
// The test only fills in the page's variables, types the passphrases, and carries the files that the page names.
// One firm also runs Prometheus with the page's config, and must be paged in an outage.
// Suite: release, alone.

import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { json } from 'node:stream/consumers';
import t, { type Test } from 'tap';
import { PrivateCa } from '../../support/certificates.ts';
import {
  enterOwnNetwork,
  Host,
  laptop,
  type Said,
  type Shell,
  Site,
  whyNoHosts,
} from '../../support/drill/machines.ts';
import { blockOf } from '../../support/drill/pages.ts';
import { firstRelease } from '../../support/drill/releases.ts';
import { eventually } from '../../support/eventually.ts';
import { type FoundingCommand, foundingCommands, foundingPage } from '../../support/hosts/founding-page.ts';
import { needs } from '../../support/ledgers/programs.ts';
import { Program } from '../../support/program.ts';
import { step } from '../../support/step.ts';

const skip = whyNoHosts() || needs('prometheus').skip;
if (!skip) enterOwnNetwork();
t.setTimeout(0);

const NAMES = ['north', 'south', 'east', 'west'];

interface Firm {
  readonly name: string;
  readonly host: Host;
  readonly own: Shell;
  /** The page's variables, as far as the firm knows them. */
  readonly values: Record<string, string>;
}

/** The variables that a firm copies from the output of a command. */
const PRINTED_VALUES = {
  OPERATOR: /^(\w+) +operator\.key$/m,
  ISSUER: /^(\w+) +issuer\.key$/m,
  CHAIN: /^chain id (\w+)$/m,
  TOKEN: /^https:\S+ (synod_\w+)$/m,
  CLIENT: /client key is (\w+)/,
};

function fill(text: string, { values }: Firm): string {
  return text.replace('synod-VERSION-linux-x64', values.RELEASE!).replace(/\$([A-Z_]+)/g, (_, name: string) => {
    if (values[name] === undefined) throw new Error(`no earlier step gives $${name}`);
    return values[name];
  });
}

/** Gives each firm what the page's section "Prepare" demands. */
async function prepareFirms(site: Site): Promise<Firm[]> {
  const { folder } = await firstRelease(site.folder);
  const RELEASE = basename(folder);
  const archive = `${folder}.tar.gz`;
  execFileSync('tar', ['-cf', archive, '-I', 'gzip -1', '-C', dirname(folder), RELEASE]);
  const ca = new PrivateCa(site.folder);

  const firms: Firm[] = [];
  for (const [index, name] of NAMES.entries()) {
    const host = await Host.boot(site, name, index + 1, '');
    const own = laptop(site, name, join(site.folder, `laptop-of-${name}`, RELEASE), `the keys of ${name}`);
    const HOST = `${name}.example`;
    const { certFile, keyFile } = ca.issue(name, { hosts: `DNS:${HOST}` });
    const files = { 'tls.crt': certFile, 'tls.key': keyFile, 'ca.crt': ca.file };
    for (const [as, file] of Object.entries(files)) await host.root.write(as, readFileSync(file));
    for (const shell of [host.root, own]) cpSync(archive, shell.path(basename(archive)));

    const hosts = NAMES.map((each, i) => `10.0.0.${i + 1} ${each}.example`).join('\n');
    await host.root.run(`echo '${hosts}' >>/etc/hosts`);
    await host.root.run('install -d -m 0755 /mnt /mnt/vault && mount -t tmpfs -o mode=755 tmpfs /mnt/vault');
    const ADDRESS = `ws://${host.ip}:7000`;
    firms.push({ name, host, own, values: { RELEASE, NAME: name, ADDRESS, HOST, ELSEWHERE: '/mnt/vault/synod' } });
  }
  return firms;
}

/** Returns the machine of a firm's ledger. To cross the network, the test uses the next firm's host for that. */
const ledgerMachineOf = (firm: Firm, firms: readonly Firm[]): Shell =>
  firms[(firms.indexOf(firm) + 1) % firms.length]!.host.root;

/** Carries the files that the page's sentences move before this command. */
function carryFilesFor(line: string, firm: Firm, firms: readonly Firm[]): void {
  const { host, own } = firm;
  if (line.includes('genesis sign')) host.root.send('/var/lib/synod/party.json', own);
  if (line.includes('genesis show')) for (const shell of [host.root, own]) firms[0]!.own.send('genesis.json', shell);
  if (line.includes('grant submit')) own.send('grant.json', host.root);
  if (line.includes('synod verify')) ledgerMachineOf(firm, firms).send('hello.json', own);
  if (!line.includes('genesis assemble')) return;

  for (const { name, own: sender, values } of firms) {
    cpSync(sender.path('party.json'), own.path(`${name}.json`));
    firm.values[`ISSUER_${name.toUpperCase()}`] = values.ISSUER!;
  }
}

async function runCommand({ place, line }: FoundingCommand, firm: Firm, firms: readonly Firm[]): Promise<Said> {
  const command = fill(line, firm);
  if (/own machine|assembler/.test(place)) return firm.own.run(command);

  const passphrase = `the replica of ${firm.name}`;
  const shell = place.includes('ledger') ? ledgerMachineOf(firm, firms) : firm.host.root;
  const typed = `echo '${passphrase}' | ${line.includes('--operator') ? `SYNOD_PASSPHRASE='${passphrase}' ` : ''}`;
  if (!/^(curl|synod why)/.test(line)) return shell.run(typed + command);

  // A person is slower than the firm's member, which may learn of a grant or a peer a moment later.
  const attempt = async () => {
    const said = await shell.attempt(command);
    return said.ok && said;
  };
  return eventually(command, attempt, { pauseMs: 2_000 });
}

async function followPage(t: Test, firms: readonly Firm[]): Promise<void> {
  for (const command of foundingCommands) {
    const runners = command.place.includes('assembler') ? firms.slice(0, 1) : firms;
    for (const firm of runners) carryFilesFor(command.line, firm, firms);

    const runs = runners.map(async (firm) => {
      const { text } = await runCommand(command, firm, firms);
      for (const [name, pattern] of Object.entries(PRINTED_VALUES)) {
        const value = pattern.exec(text)?.[1];
        if (value !== undefined) firm.values[name] ??= value;
      }
      if (/genesis show|enable\.sh/.test(command.line)) t.notMatch(text, 'warning');
      if (command.line.includes('synod verify')) t.match(text, /^proved: this transaction of 5 bytes/);
    });
    for (const end of await Promise.allSettled(runs)) if (end.status === 'rejected') throw end.reason;
    t.pass(command.line);
  }
}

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
  writeFileSync(join(site.folder, 'prometheus.yml'), fill(blockOf('found', 'yaml'), { ...firm, values }));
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

async function checkClaims(t: Test, site: Site, firms: readonly Firm[]): Promise<void> {
  const [north, , east, west] = firms as [Firm, Firm, Firm, Firm];
  const { root } = north.host;

  step(t, 'the host listens on the ports of the table, and on no others');
  const sockets = (await root.quietly('cat /proc/net/tcp /proc/net/tcp6 || true')).stdout;
  const ports = [...sockets.matchAll(/:(\w{4}) 0+:0000 0A/g)].map(([, port]) => `${Number.parseInt(port!, 16)}`);
  t.strictSame(ports.sort(), foundingPage.match(/(?<=^\| )\d+(?= \|)/gm));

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

t.test('four firms go from empty hosts to paged, backed-up ledgers', { skip, timeout: 0 }, async (t) => {
  const site = new Site(mkdtempSync(join(tmpdir(), 'synod-recipe-')), console.error);
  try {
    const firms = await prepareFirms(site);
    await followPage(t, firms);
    await checkClaims(t, site, firms);
  } catch (error) {
    for (const { root } of site.hosts) await root.attempt('journalctl --no-pager -o cat -n 30');
    throw error;
  } finally {
    await site.close();
    rmSync(site.folder, { recursive: true });
  }
});
