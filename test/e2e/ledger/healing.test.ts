// Damage to the applications' files of real nodes: on one and on all, with whole and pruned logs; and a total loss.
// Suite: release.

import assert from 'node:assert/strict';
import { existsSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { openSqlite } from '../../../apps/ledger/sqlite.ts';
import { checkStoppedState } from '../../../cli/node/repair-state.ts';
import { loadNodeFiles } from '../../../cli/shared/node-files.ts';
import { LedgerClient, UserKey } from '../../../client/index.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { DamageRecord } from '../../../daemon/shared/damage-record.ts';
import { readSavedState } from '../../../hosting/execution/saved-state.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet, GENESIS } from '../../support/hosts/epoch-net.ts';
import { balanceOf } from '../../support/ledgers/balances.ts';
import { shortFolder } from '../../support/ledgers/programs.ts';
import { Program, programPath } from '../../support/program.ts';
import { step } from '../../support/step.ts';

t.setTimeout(0);

t.test("an application's files heal", async (t) => {
  const end = () => Promise.all([supervisor, ...net.nodes.values()].map((each) => each.end('SIGTERM')));
  const net: EpochNet = new EpochNet(
    t,
    shortFolder(t, async () => void (await end())),
  );
  const { ok, synod } = net;
  const all = [0, 1, 2, 3];
  const names = all.map((i) => `node-${i}`);
  const data = (i: number, ...parts: string[]) => join(net.dir, `net/node-${i}/data`, ...parts);
  const app = modulePath('test/support/ledgers/balances.ts');
  await net.init({ parameters: { viewTimeoutMs: 5_000, checkpointInterval: 16 } });
  const serve = ['app', 'serve', app, '--state', 'supervised', '--socket', 'app.sock'];
  const supervisor: Program = new Program(serve, { cwd: net.dir });
  const inState = (i: number, name: string) => (i === 3 ? join(net.dir, 'supervised', name) : data(i, 'app', name));
  for (const [i, name] of names.entries()) {
    const host = i === 3 ? { appSocket: join(net.dir, 'app.sock') } : { app };
    writeFileSync(data(i, '../config.json'), JSON.stringify({ ...net.config(name), ...host, recorderMiB: 0 }));
  }
  // The logs are whole in the first steps, because the chain is short.
  const main = programPath('test/support/hosts/short-log.ts');
  const start = (i: number) =>
    net.nodes.set(names[i]!, new Program([data(i, '../config.json')], { cwd: net.dir, main }));
  const stopAll = () => Promise.all(names.map(net.stop));
  const genesis = readFileSync(join(net.dir, 'net/genesis.json'));
  const recoveries: Buffer[] = [];
  const at = (i: number) => new LedgerClient({ genesis, recoveries, url: net.api(names[i]!), timeoutMs: 180_000 });
  const user = new UserKey(new Uint8Array(32));
  let serial = 0;
  const send = async (body: Record<string, unknown>, i = 0) => {
    const bytes = user.sign(at(i).chainId, body, { id: `${serial++}`, expires: Date.now() + 1_800_000 });
    const fate = await at(i).submit(bytes);
    assert.ok(fate.status === 'applied', fate.status);
    return { bytes, value: fate.value, height: fate.height };
  };
  const reached = (height: number) => Promise.all(all.map((i) => at(i).value('none', { height })));
  /** The client tries again only after an answer that says so. */
  const outcomeAt = async (i: number, { bytes }: { bytes: Uint8Array }) => (await at(i).outcome(bytes)).value;
  const change = (i: number, sql: string) => {
    const database = openSqlite(inState(i, 'state.sqlite'));
    database.exec(`PRAGMA busy_timeout = 60000; ${sql}; PRAGMA wal_checkpoint`);
    database.close();
  };
  const rotBalance = (i: number, account: number) =>
    change(i, `UPDATE items SET value = '${balanceOf(account + 1)}' WHERE key = 'saccount/${account}'`);
  const rotOutcome = (i: number, memo: unknown) =>
    change(i, `UPDATE outcomes SET text = replace(text, '${memo}', 'rot')`);
  const recorded = (i: number) =>
    (['state', 'outcomes'] as const).filter((part) => new DamageRecord(data(i)).has(part));
  const healed = () => eventually('all are healed', async () => all.every((i) => recorded(i).length === 0));
  const check = async (i: number) =>
    (await checkStoppedState(await loadNodeFiles(data(i, '..')), new DamageRecord(data(i))))?.words;
  const node = (i: number) => net.nodes.get(names[i]!)!;
  const logOf = (i: number) => node(i).stdout + node(i).stderr;

  all.forEach(start);
  await net.inEpoch(0, names);
  await send({ fill: 300 });
  const first = await send({ memo: 'first' });
  await reached(first.height);

  step(t, '[HEAL-3] all states are damaged, and heal from their whole logs');
  await stopAll();
  // A check also moves the balances from the journal into their table.
  t.match(await Promise.all([0, 1].map(check)), [/^sound at height/, /^sound at height/]);
  rotBalance(0, 100);
  rotBalance(1, 101);
  t.match(await synod('backup', 'net/node-1', '--out', 'bad', '--with-log'), {
    stderr: /state-damaged.*\[backup-without-state\]/s,
  });
  rmSync(inState(2, ''), { recursive: true });
  t.match(await check(2), /^damaged \(the state has gone back/);
  truncateSync(inState(3, 'synod-epoch'), 9);
  t.same(all.map(recorded), [[], ['state'], ['state'], []]);
  all.forEach(start);
  t.equal((await at(0).value('account/100')).value, balanceOf(100));
  for (const i of all) t.equal(await outcomeAt(i, first), 'first');
  await healed();
  for (const i of all) await eventually('the old state is gone', async () => !existsSync(inState(i, '.synod-damaged')));
  await node(0).printed('state-damaged: an entry, in query');
  await node(1).printed('an entry, in scrub');
  await node(3).printed('the file synod-epoch');

  step(t, 'an outcome that is damaged at all nodes comes from the log');
  for (const i of all) rotOutcome(i, 'first');
  t.same(await Promise.all(all.map((i) => outcomeAt(i, first))), Array(4).fill('first'));
  await healed();

  step(t, 'a damaged outcome comes from a peer, while the application runs on');
  while ((await send({})).height < 22);
  const paid = await send({ memo: 'paid' });
  await reached(paid.height);
  const hasFallback = async (i: number) => {
    const lowest = (await net.status(names[i]!))?.lowest ?? 0;
    return (
      lowest > 1 && (readSavedState(data(i, 'app-fallback'))?.height ?? 0) >= Math.floor((lowest + paid.height) / 2)
    );
  };
  for (const i of all) await eventually('a pruned log has a fallback', () => hasFallback(i));
  const logged = logOf(3).length;
  rotOutcome(3, 'paid');
  t.equal(await outcomeAt(3, paid), 'paid');
  await healed();
  t.notMatch(logOf(3).slice(logged), /is restarted/);

  step(t, 'all states are damaged with pruned logs, and one fallback too');
  await stopAll();
  truncateSync(data(2, 'app-fallback/0'), 100);
  t.match(await check(2), /^damaged \(the fallback/);
  for (const i of all) rotBalance(i, 200);
  all.forEach(start);
  const last = await send({ account: 200 });
  t.equal(last.value, balanceOf(200));
  await reached(last.height);
  for (const i of all) t.equal(await outcomeAt(i, paid), 'paid');
  await healed();
  const sourceOf = (i: number) => /restored from (its fallback|a snapshot)/.exec(logOf(i))?.[1];
  const sources = await Promise.all(all.map((i) => eventually(`${names[i]} names its source`, () => sourceOf(i))));
  t.same(sources, ['its fallback', 'its fallback', 'a snapshot', 'its fallback']);

  step(t, 'after a total loss, a payment below the end of the backup is proved');
  const backups = await Promise.all(
    names.map((name, i) => ok('backup', `net/${name}`, '--out', name, ...(i === 2 ? [] : ['--without-log']))),
  );
  t.match(backups[2]!.stdout, /certified state at height \d+, with all outcomes but the first \d+/);
  await stopAll();
  rmSync(inState(3, ''), { recursive: true });
  const each = (work: (name: string) => Promise<unknown>) => Promise.all(names.map(work));
  await each(async (name) => {
    rmSync(join(net.dir, 'net', name), { recursive: true });
    await ok('restore', name, '--to', `net/${name}`, '--new-key', '--history', 'node-2');
    await ok('recover', 'freeze', `net/${name}`, '--out', `${name}.memory`);
  });
  const keys = names.flatMap((name) => [`${name}.memory`, '--key', `${name}=net/${name}/new.key`]);
  await synod('recover', 'draft', ...keys, ...GENESIS, '--out', 'recovery.json', '--force');
  for (const name of names)
    await ok('change', 'member', 'promote', 'recovery.json', '--key', `net/${name}/new.key`, '--at', '0');
  for (const name of names.slice(1))
    await ok('change', 'sign', 'recovery.json', '--key', `net/operators/${name}.key`, ...GENESIS);
  await each((name) => ok('recover', 'accept', 'recovery.json', '--network', `net/${name}`));
  all.forEach(start);
  await net.inEpoch(1, names);
  recoveries.push(Buffer.from(readFileSync(data(0, '../recoveries'), 'utf8').trim(), 'hex'));
  for (const i of all) t.has(await at(i).fate(paid.bytes), { status: 'applied', value: 'paid' });
});
