// An operator's day in one node's folder, on a permissioned chain: no command is told where the network is.
// Suite: wide.

import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { eventually } from '../support/eventually.ts';
import { Program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

t.test("[AUTH-12] the main commands work in a node's folder, without the folders of the others", async (t) => {
  const root = testdir(t);
  const issuer = join(root, 'issuer.key');
  await synod(['keys', 'generate', issuer, '--unencrypted']);
  await synod(['init', 'net', '--unencrypted', '--issuer', issuer, '--param', 'viewTimeoutMs=10000'], { cwd: root });
  const nodes = [0, 1, 2, 3].map((id) => {
    renameSync(join(root, `net/node-${id}`), join(root, `host-${id}`));
    return new Program(['start'], { cwd: join(root, `host-${id}`) });
  });
  const stop = () => Promise.all(nodes.map((node) => node.end('SIGTERM')));
  t.teardown(stop);
  const cwd = join(root, 'host-0');
  renameSync(join(root, 'net/client.key'), join(cwd, 'client.key'));
  const run = (...args: string[]) => synod(args, { cwd });
  const ok = async (stdout: RegExp, ...args: string[]) =>
    t.match(await run(...args), { code: 0, stdout }, args.join(' '));
  /** Waits until a command that only reads prints these words. */
  const prints = (words: RegExp, ...args: string[]) =>
    eventually(`synod ${args.join(' ')} prints ${words}`, async () => {
      const ended = await run(...args);
      return words.test(ended.stdout) && ended;
    });

  const probe = await eventually('node-0 is ready', async () => {
    const ended = await run('node', 'probe', '--ready');
    return ended.code === 0 && ended;
  });
  t.equal(probe.stdout, '');
  const isWell = /^(healthy|idle): node-0 is ready to submit and deliver; 4 of 4 vote(?!.*computed this health)/s;
  t.match(await prints(isWell, 'why'), { code: 0 });
  await ok(/^decided at height/, 'grant', 'add', 'client.key', '--key', issuer, '--name', 'node-1-shop');
  await eventually('every node has the grant', async () => {
    const { replicas } = JSON.parse((await run('status', '--json')).stdout);
    return replicas.every(({ height = 0 }) => height >= 1);
  });
  await ok(/^height \d+ {2}index 0/, 'submit', 'hello', '--receipt', 'hello.receipt');
  await ok(/^proved: this transaction of 5 bytes/, 'verify', 'hello.receipt', '--network', '.');
  await ok(/ {2}0 {2}hello\n/, 'follow', '--from', 'oldest', '--to', '2');
  await ok(/^node-0 +0 +node-0 .*\nnode-1 .*\nnode-2 .*\nnode-3 /m, 'status');
  await ok(/decided/, 'why', '1');
  await ok(/the chain is permissioned.* node-1-shop /s, 'grant', 'list');
  await ok(/^no changes/, 'change', 'list');
  await ok(/^no evidence against anybody, says node-0/, 'audit', 'evidence');
  t.match((await run('change', 'param', 'set', 'window=5', '--plan')).stdout, /window: \d+ now, 5 then/);
  await prints(/^ports +ok +the replica runs.*\npeers +ok +3 of 3 answer/m, 'doctor');
  await ok(/blocks 1 to/, 'audit', 'export', '--out', 'net.chain');
  await ok(/nothing is proved against anybody/, 'audit', 'forks', 'net.chain', '--network', '.');
  await ok(/node-0, with its log/, 'backup', '--out', join(root, 'backup'));
  const { stdout: plan } = await run('change', 'member', 'rotate', 'node-1', '--key', issuer, '--plan');
  t.match(plan, /node-1 keeps:.*its operator key.*the grant node-1-shop \(`synod grant revoke/s);

  // As on an installed host, the commands cannot open the replica key.
  await nodes[0]!.end('SIGTERM');
  const key = readFileSync(join(cwd, 'replica.key'));
  writeFileSync(join(cwd, 'replica.key'), '');
  const othersAnswer = /^node-1 +\d+ .*\nnode-2 +\d+ .*\nnode-3 +\d+ /m;
  t.ok(await prints(othersAnswer, 'status'), 'while the own node is down');
  writeFileSync(join(cwd, 'replica.key'), key);
  rmSync(join(cwd, 'data/reader.json'));
  t.ok(await prints(othersAnswer, 'status'), 'without the file, the replica key signs a pass');
  await stop();
  await ok(/blocks 1 to/, 'audit', 'export', '--offline', '--out', 'own.chain');
  await ok(/^no evidence against anybody, says node-0/, 'audit', 'evidence', '--offline');
  await ok(/\nidentical\n$/, 'node', 'replay', '--quiet');
  await ok(/nothing to repair; next: synod start\n$/, 'node', 'repair');
});
