// A closed, pruned ledger: what holds the log, backups of running and stopped nodes, and the loss of all four hosts.
// Suite: wide.

import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import t from 'tap';
import { checkSnapshot } from '../../../cli/node/backup-check.ts';
import { readManifest, writeManifest } from '../../../cli/node/backup-folder.ts';
import { loadNodeFiles } from '../../../cli/shared/node-files.ts';
import { certifiedQuery, connect, verifyState } from '../../../client/index.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { hashOf } from '../../support/counter-app.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, GENESIS } from '../../support/hosts/epoch-net.ts';
import { Program, programPath } from '../../support/program.ts';
import { step } from '../../support/step.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

t.test('a ledger comes back from its backups', async (t) => {
  const net = new EpochNet(t, testdir(t));
  const { ok, synod } = net;
  await net.init({ parameters: { viewTimeoutMs: 5_000, checkpointInterval: 16 } });
  const names = [0, 1, 2, 3].map((i) => `node-${i}`);
  const path = (...parts: string[]) => join(net.dir, ...parts);
  const key = SecretKey.generate();
  for (const name of names) {
    const config = net.config(name);
    const http = { ...config.http, roles: { read: { access: 'open' } } };
    const closed = { reading: 'closed', clients: { test: toHex(key.publicKey) }, recorderMiB: 0 };
    writeFileSync(path('net', name, 'config.json'), JSON.stringify({ ...config, http, ...closed }));
    mkdirSync(path('net', name, 'data/app'));
  }
  writeFileSync(path('net/node-2/data/app/durable'), '5');
  writeFileSync(path('net/node-3/data/app/plain'), '');
  const main = programPath('test/support/hosts/short-log.ts');
  const start = (name: string) => net.nodes.set(name, new Program([`net/${name}/config.json`], { cwd: net.dir, main }));
  names.forEach(start);
  await net.inEpoch(0, names);
  const genesis = readFileSync(path('net/genesis.json'));
  const replicas = names.map((name) => ({ name, url: `ws://127.0.0.1:${net.config(name).listen.port}` }));
  const client = await connect({ genesis, replicas, key });
  t.teardown(() => client.close());
  /** The height of each transaction. */
  const ordered: number[] = [];
  const order = async (count: number) => {
    for (let i = 0; i < count; i++) ordered.push((await client.submit(Buffer.from('one'))).height);
  };
  const get = async (name: string, route: string) =>
    JSON.parse(await (await fetch(`${net.api(name)}/v1/${route}`)).text());
  const lowest = async (name: string) => (await net.status(name))?.lowest ?? 0;
  const executed = (name: string) =>
    eventually(`${name} has executed`, async () => {
      const why = await get(name, 'why').catch(() => null);
      return why?.appState?.certified >= ordered.at(-1)! && !why.app;
    });
  const held = (name: string) =>
    eventually(`${name} says what pins its log`, async () =>
      (await get(name, 'why')).causes.find(({ code }: { code: string }) => code === 'log-pinned'),
    );

  step(t, 'an application that lacks a durable state or snapshots pins the log');
  await order(40);
  for (const name of names) await executed(name);
  await eventually(
    'node-0 and node-1 have pruned',
    async () => (await lowest('node-0')) > 16 && (await lowest('node-1')) > 16,
  );
  await eventually('node-2 has pruned up to its durable state', async () => (await lowest('node-2')) === 5);
  t.match(await held('node-2'), { stage: 'durable', height: 5 }, 'the pin is named');
  const { lowest: first } = await eventually('node-3 answers', () => net.status('node-3'));
  t.match([first, await held('node-3')], [1, { stage: 'whole' }], 'no snapshots');
  rmSync(path('net/node-2/data/app/durable'));

  step(t, 'each kind of backup says what it holds');
  const [old, plain, whole] = await Promise.all([
    ok('backup', 'net/node-1', '--out', 'backup/node-1', '--with-log'),
    ok('backup', 'net/node-2', '--out', 'backup/node-2', '--without-log'),
    ok('backup', 'net/node-3', '--out', 'backup/node-3', '--check'),
  ]);
  t.match(old.stdout, /and the application's certified state at height 4\d/);
  t.match(plain.stdout, /without its log and its application's state/);
  t.match(whole.stdout, /blocks 1 to .* builds its state again .* would restore/);

  step(t, 'backups rotate under load');
  await order(40);
  await eventually('node-2 prunes again', async () => (await lowest('node-2')) > 48);
  const rotate = ['backup', 'net/node-0', '--out', 'backup/node-0', '--keep', '1'];
  await ok(...rotate);
  let isBusy = true;
  const load = (async () => {
    while (isBusy) await order(1).then(() => pause(200));
  })();
  t.match((await ok(...rotate, '--check')).stdout, /'s certified state.* would restore/, 'under load');
  isBusy = false;
  await load;
  t.same(readdirSync(path('backup/node-0')), ['backup-000002'], 'only the newest backup is kept');
  const newest = 'backup/node-0/backup-000002/data';
  const manifest = readManifest(path(newest))!;

  step(t, 'a changed backup is refused');
  cpSync(path('backup/node-1'), path('forged'), { recursive: true });
  const chunk = path('forged/data/app/1');
  writeFileSync(chunk, readFileSync(chunk, 'utf8').replace('"count":', '"count":1'));
  t.match(await synod('restore', 'forged', '--to', 'nowhere'), { stderr: /data\/app .*\[backup-damaged\]/ });
  await writeManifest(path('forged/data'), readManifest(path('forged/data'))!, []);
  t.match(await synod('backup', 'net/node-1', '--check', 'forged'), { code: 3, stderr: /would not restore/ });
  const forged = await loadNodeFiles(path('forged'));
  await t.rejects(checkSnapshot(forged, path('forged')), /not the confirmed one/, 'the check of every backup');

  step(t, 'a state is set aside, and comes back from a backup');
  await eventually('the backup of node-1 holds its log no longer', async () => {
    await order(1);
    return (await lowest('node-1')) > 50;
  });
  for (const name of names) await executed(name);
  await net.stop('node-1');
  t.match((await ok('app', 'set-aside', 'net/node-1')).stdout, /from a snapshot of another node/);
  await Promise.all(names.map(net.stop));
  t.match(await synod('app', 'set-aside', 'net/node-2'), { stderr: /\[app-no-source\]/ }, 'nobody answers');
  t.match(await synod('backup', 'net/node-1', '--out', 'x', '--with-log'), { stderr: /\[backup-without-state\]/ });
  t.match((await ok('backup', 'net/node-2', '--out', 'stopped', '--check')).stdout, /'s certified state/);
  t.match(await synod('app', 'set-aside', 'net/node-1', '--from', 'backup/node-1'), { stderr: /\[app-no-source\]/ });
  await ok('app', 'set-aside', 'net/node-1', '--from', 'stopped');
  start('node-1');
  await eventually('no peer is needed', async () => {
    const why = await get('node-1', 'why').catch(() => null);
    return why?.appState?.executed >= ordered.at(-1)!;
  });
  await net.stop('node-1');

  step(t, 'the network recovers from backups alone');
  // All hosts burn, and `stopped` with them.
  const last = manifest.log!.to;
  await Promise.all(
    names.map(async (name) => {
      rmSync(path('net', name), { recursive: true });
      const { stdout } = await ok('restore', `backup/${name}`, '--to', `net/${name}`, '--new-key', '--history', newest);
      t.match(stdout, `every block after ${last} is lost`);
      t.match(stdout, 'warning: the node had no token', 'AUTH-15');
      await ok('recover', 'freeze', `net/${name}`, '--out', `${name}.memory`);
    }),
  );
  const keys = names.flatMap((name) => ['--key', `${name}=net/${name}/new.key`]);
  const memories = names.map((name) => `${name}.memory`);
  await synod('recover', 'draft', ...memories, ...keys, ...GENESIS, '--out', 'recovery.json', '--force');
  for (const name of names)
    await ok('change', 'member', 'promote', 'recovery.json', '--key', `net/${name}/new.key`, '--at', '0');
  for (const name of names.slice(1))
    await ok('change', 'sign', 'recovery.json', '--key', `net/operators/${name}.key`, ...GENESIS);
  await Promise.all(
    names.map((name) => ok('recover', 'accept', 'recovery.json', '--network', `net/${name}/config.json`)),
  );
  names.forEach(start);
  await net.inEpoch(1, names);
  const recoveries = [Buffer.from(readFileSync(path('net/node-0/recoveries'), 'utf8').trim(), 'hex')];
  const proof = await certifiedQuery({ genesis, recoveries, urls: names.map(net.api), path: 'count', height: last });
  const count = ordered.filter((height) => height <= last).length;
  t.same(Buffer.from(verifyState(proof, genesis, { recoveries }).hash), hashOf(count), 'only later blocks are lost');
});
