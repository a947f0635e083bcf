// One real network goes through a change, a second process and outages.
// The commands, logs, alerts and the board must name the right member.
// Suite: wide.

import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import t from 'tap';
import { checkBackup } from '../../cli/node/doctor/backup.ts';
import { checkDiskSpace, checkOpenFiles } from '../../cli/node/doctor/host.ts';
import { unwrapOrThrow } from '../../cli/shared/errors.ts';
import { NodeApi } from '../../cli/shared/node-api.ts';
import { findFreePortRange } from '../../cli/shared/ports.ts';
import { TokenStore } from '../../daemon/access/tokens.ts';
import { loadConfig } from '../../daemon/config.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import { eventually } from '../support/eventually.ts';
import { EpochNet, GENESIS } from '../support/hosts/epoch-net.ts';
import { evaluate, needsPromtool, type Scrapes } from '../support/hosts/promtool.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const dir = testdir(t);
const net = new EpochNet(t, dir);
net.forbidExits();
/** These remain after node-0 has left, so their numbers differ from their names. */
const names = ['node-1', 'node-2', 'node-3', 'node-4'];
const port = await findFreePortRange('127.0.0.1', 12);
await net.ok(
  'init',
  'net',
  '--unencrypted',
  '--replicas',
  '5',
  '--base-port',
  String(port),
  '--param',
  'viewTimeoutMs=5000',
);

const configOf = (name: string) => join(dir, 'net', name, 'config.json');
const edit = (name: string, fields: object) =>
  writeFileSync(configOf(name), JSON.stringify({ ...net.config(name), ...fields }));
const config = unwrapOrThrow(loadConfig(configOf('node-4')));
const rules = projectPath('deploy/prometheus-alerts.yml');
const states: Record<'healthy' | 'away' | 'stopped' | 'duplicate', Scrapes> = {
  healthy: [],
  away: [],
  stopped: [],
  duplicate: [],
};

async function doctor() {
  const { code, stdout } = await net.synod('doctor', config.file, '--json', '--timeout', '60s');
  const { running, checks } = JSON.parse(stdout);
  return {
    code,
    running,
    ...Object.fromEntries(checks.map((each: Record<string, string>) => [each.check, `${each.result}: ${each.found}`])),
  };
}

/** Waits until the metrics of each replica have its pattern, and returns them all. */
const scraped = (...patterns: RegExp[]): Promise<Scrapes> =>
  eventually(`the metrics have ${patterns.join(', ')}`, async () => {
    const scrape = async (name: string) => (await fetch(`${net.api(name)}/metrics`)).text();
    const texts = await Promise.all(names.map((name) => scrape(name).catch(() => '')));
    return patterns.every((pattern, i) => pattern.test(texts[i]!)) && texts;
  });

t.test('the doctor before a start', async (t) => {
  const squatter = createServer((socket) => socket.destroy()).listen(config.listen);
  chmodSync(config.key, 0o644);
  t.match(await doctor(), {
    code: 1,
    running: false,
    ports: /^fail: .* is taken/,
    'file-modes': /^fail: .*replica.key/,
    peers: /^warn: 0 of 4/,
    backup: /^warn/,
  });
  squatter.close();
  chmodSync(config.key, 0o600);
  t.equal(checkOpenFiles(config, 5, 256).result, 'warn');
  t.equal(checkOpenFiles(config, 5, 65_536).result, 'ok');
  t.equal((await checkDiskSpace({ ...config, diskReserveMiB: 2 ** 32 })).result, 'fail');
  t.match(await net.synod('change', 'list', '--network', 'net'), { code: 4, stdout: /^$/ });
});

t.test('a member is removed: its signature stays in the history, and its gauges go', async (t) => {
  const began = Date.now();
  for (const name of names) net.start(name);
  await net.inEpoch(0, names);
  await scraped(/synod_peer_up\{peer="node-0"\} 0/);
  await net.ok('backup', config.file, '--out', 'early');
  const signed = ['node-0', 'node-1', 'node-3', 'node-4'];
  await net.submit(
    'node-1',
    await net.change(
      'node-1',
      signed.map((name) => `net/operators/${name}.key`),
      ['change', 'member', 'remove', 'node-0'],
    ),
  );
  await net.inEpoch(1, names);
  await net.ok('submit', '--network', 'net', 'hello');
  const [change] = JSON.parse((await net.ok('change', 'list', '--network', 'net', '--json')).stdout);
  t.match(change, { epoch: 1, words: ['remove member node-0'], signed, unsigned: ['node-2'], recovery: false });
  t.ok(change.time >= began);
  t.match(
    (await net.ok('change', 'list', ...GENESIS, '--epochs', config.epochsFile)).stdout,
    /^epoch 1, height \d+, 20.*Z\n.*\n.*node-4; not by node-2\n$/,
  );
  // The board's panels of the lag need a reader.
  const { token } = await new TokenStore(config.dataDir).create('ledger', ['read']);
  await fetch(`${net.api('node-4')}/v1/deliver?timeout=0`, { headers: { authorization: `Bearer ${token}` } });
  states.healthy = await scraped(
    ...names.map(() => /^(?=.*^synod_service\{code="(idle|served)"\} 1$).*(^synod_peer_up\S+ 1\n){3}/ms),
  );
  t.notMatch(states.healthy.join(), /peer="(node-0|\d+)"/);
  await net.nodes.get('node-1')!.printed('"peer":"node-2","msg":"peer connected"');
  t.notMatch(net.nodes.get('node-1')?.stdout, /"(peer|primary)":\d/);
});

t.test('the doctor beside a running replica', async (t) => {
  t.match(checkBackup(config, 1, Date.now()).found, /before the last epoch change/);
  await net.ok('backup', config.file, '--out', 'net/copy');
  t.match(await doctor(), {
    code: 0,
    running: true,
    clock: /^ok/,
    ports: /^ok/,
    peers: /^ok: 3 of 3/,
    versions: /^ok/,
    backup: /^ok/,
  });
  t.match(checkBackup(config, 1, Date.now() + 3 * 86_400_000), { result: 'warn', found: /3 days/ });
  t.match(checkBackup({ ...config, nextKey: join(dir, 'net/node-1/replica.key') }, 1, Date.now()).found, /newest key/);
});

t.test('SIGHUP sets the log level, and then a member dies', async (t) => {
  const node = net.nodes.get('node-1')!;
  for (const [level, text] of [
    ['loud', 'the log level stays'],
    ['debug', '"from":"info","to":"debug"'],
  ] as const) {
    t.notMatch(node.stdout, '"level":"debug"');
    edit('node-1', { log: { level } });
    node.child.kill('SIGHUP');
    await node.printed(text);
  }
  await net.kill(['node-3']);
  await node.printed('dial failed');
  const served = /^(?=.*^synod_service\{code="(idle|served)"\} 1$).*check="member-away",peer="node-3"\} 1/ms;
  states.away = await scraped(served, served, /^$/, served);
});

t.test('a backup is started beside its original, and then the quorum is lost', async (t) => {
  edit('copy', { listen: { host: '127.0.0.1', port: port + 10 }, http: null });
  net.start('copy');
  const duplicate = /synod_check_failing\{check="duplicate-process",peer="node-4"\} 1/;
  states.duplicate = await scraped(duplicate, duplicate);
  // A node makes its verdict from the reports of its last poll, which may be older than the metrics.
  const replicas = names.flatMap((name) => ['--replica', net.api(name)]);
  const healthStatus = await eventually('a verdict with the duplicate', async () => {
    const { stdout } = await net.synod('why', '--timeout', '60s', ...replicas);
    return stdout.includes('[duplicate-process]') && stdout;
  });
  t.match(healthStatus, /two processes use the key of node-4, at 127.0.0.1/);
  await net.kill(['copy']);
  await net.kill(['node-4']);
  await new NodeApi(net.api('node-1')).postTransaction(Uint8Array.of(1), 30_000);
  const stopped = /synod_service\{code="stopped"\} 1/;
  states.stopped = await scraped(stopped, stopped);
  t.match(await doctor(), { running: false, ports: /^ok: free/, peers: /^warn: 2 of 3.*node-3/ });
  await net.kill();
});

t.test('the alerts fire with the name, and only then', needsPromtool, async (t) => {
  const firing = (alert: string, label: string, who: string[], minute = 10) => ({
    minute,
    query: `group by (${label}) (ALERTS{alertstate="firing",alertname=~"Synod${alert}"})`,
    labels: who.map((name) => `{${label}="${name}"}`),
  });
  const check = (after: Scrapes, ...expected: ReturnType<typeof firing>[]) =>
    t.equal(evaluate(dir, rules, [states.healthy, after], expected), '');
  check(states.healthy, firing('.*', 'alertname', [], 70));
  check(
    states.away,
    firing('.*', 'alertname', ['SynodCheckFails', 'SynodReplicaDown']),
    firing('CheckFails', 'peer', ['node-3']),
    firing('ReplicaDown', 'member', ['node-3']),
  );
  check(states.duplicate, firing('CheckFails",check="duplicate-process', 'peer', ['node-4']));
  check(states.stopped, firing('NoNodeServes', 'job', ['synod']), firing('UsersNotServed', 'member', []));
  check(['', '', '', ''], firing('NoNodeServes', 'job', ['synod']), firing('ReplicaDown', 'member', names));

  // The remaining cases get real scrapes with changed values: one list for node-1, and one for the other nodes.
  const status = (values: Record<string, string>) =>
    Object.entries({ idle: '0', served: '0', ...values }).map(
      ([code, value]) => `synod_service{code="${code}"} ${value}`,
    );
  const stopped = status({ stopped: '1' });
  const usersFail = 'synod_check_failing{check="users-fail",peer=""} 1';
  const cases: [what: string, pages: string[], first: string[], others: string[]][] = [
    ['a user fails, and the other nodes are idle', ['UsersNotServed'], [...stopped, usersFail], status({ idle: '1' })],
    ['a balancer has moved the users', [], [...stopped, usersFail], status({ served: '1' })],
    ['a user has given up at once', [], [...status({ partial: '1' }), usersFail], status({ idle: '1' })],
    ['one node is cut off', [], stopped, status({ idle: '1' })],
    ['all nodes share an expired certificate', ['NoNodeServes'], stopped, stopped],
    ['no result can be proved', ['NoNodeServes'], status({ uncertified: '1' }), status({ uncertified: '1' })],
    ['all nodes catch up', [], status({ partial: '1' }), status({ partial: '1' })],
    ['the probe fails', ['ProbeFails'], ['synod_probe_exit_code 1'], []],
    ['the probe fails now and then', [], ['synod_probe_exit_code 1,0,1,0,1,0,1,0,1,0,1'], []],
  ];
  for (const [what, pages, first, others] of cases) {
    const after = states.healthy.map((text, i) => text + (i === 0 ? first : others).join('\n'));
    const expected = firing(
      '.*",severity="critical',
      'alertname',
      pages.map((name) => `Synod${name}`),
    );
    t.equal(evaluate(dir, rules, [states.healthy, after], [expected]), '', what);
  }
});

const board = readFileSync(projectPath('deploy/grafana.json'), 'utf8');

t.test('every query of the board gives series with a name', needsPromtool, async (t) => {
  const panels: { targets: { expr: string }[] }[] = JSON.parse(board).panels;
  const expected = panels
    .flatMap(({ targets }) => targets)
    .map(({ expr }) => ({
      minute: 5,
      query: `group(group by (member) (${expr}) and on (member) synod_member_info)`
        .replaceAll('$job', 'synod')
        .replaceAll('$__rate_interval', '4m'),
      labels: ['{}'],
    }));
  t.equal(
    evaluate(dir, rules, [states.healthy, states.away.map((text) => text && `${text}synod_app_up 1`)], expected),
    '',
  );
});

t.test('the rules and the board name only series that a replica exports', async (t) => {
  for (const name of new Set((board + readFileSync(rules, 'utf8')).match(/\b(synod|process)_(?!probe_exit_code)\w+/g)))
    t.ok(states.healthy[0]?.includes(`# TYPE ${name.replace(/_bucket$/, '')} `), name);
});
