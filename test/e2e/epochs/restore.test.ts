// Encrypted keys over changes of the epoch, and a member that comes back from a backup after its key was replaced.
// Real processes.
// Suite: long.

import { readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { Program } from '../../support/program.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);
const four = [0, 1, 2, 3].map((i) => `node-${i}`);
const PASSPHRASE = 'correct horse';
const encrypted = ['--passphrase-file', 'passphrase'];

t.test('[REC-7] [REC-10] passphrases are read once, and restored members start as they are told', async (t) => {
  const dir = testdir(t);
  const net = new EpochNet(t, dir);
  const { ok, start, stop, config, api, status, inEpoch, nodes, change, submit } = net;
  writeFileSync(join(dir, 'passphrase'), `${PASSPHRASE}\n`);
  const configure = (name: string, more: object) =>
    writeFileSync(join(dir, 'net', name, 'config.json'), JSON.stringify({ ...config(name), ...more }));
  const startEncrypted = (name: string, args = ['start', `net/${name}/config.json`]) => {
    const node = new Program(args, { cwd: dir, env: { SYNOD_PASSPHRASE: PASSPHRASE } });
    nodes.set(name, node);
    return node;
  };
  let orders = 0;
  const order = async () => {
    const headers = { 'content-type': 'application/octet-stream' };
    const post = { method: 'POST', headers, body: `order ${++orders}` };
    const answer = await fetch(`${api('node-0')}/v1/transactions?timeout=60000`, post);
    t.equal(answer.status, 200, 'ordered');
  };
  const newKey = (file: string) => ok('keys', 'generate', file, ...encrypted, '--sign-state', 'net/genesis.json');
  let epoch = 0;
  const rotate = async (name: string, key: string) => {
    const own = ['--key', key];
    const { height } = await eventually(`${name} answers`, () => status(name));
    const at = ['--at', String(height)];
    const operators = [0, 1, 3].map((i) => `net/operators/node-${i}.key`);
    const file = await change(
      'node-0',
      operators,
      ['change', 'member', 'rotate', 'node-2', ...own],
      [...own, ...at, ...encrypted],
    );
    t.match((await submit('node-0', file)).stdout, new RegExp(`^epoch ${++epoch} began`));
  };

  await net.init({ parameters: { viewTimeoutMs: 1_500, window: 2, checkpointInterval: 4 } });
  await ok('keys', 'encrypt', 'net/node-2/replica.key', ...encrypted);
  await newKey('net/node-2/new.key');
  configure('node-2', { nextKey: 'new.key' });
  for (const name of four) if (name !== 'node-2') start(name);
  const { child } = startEncrypted('node-2');
  await inEpoch(0, four);
  const environment = readFileSync(`/proc/${child.pid}/environ`, 'latin1');
  t.match(environment, /\0?PATH=/);
  t.notMatch(environment, PASSPHRASE, 'the passphrase is not to be read there any more');

  await order();
  await rotate('node-2', 'net/node-2/new.key');
  await inEpoch(1, four);

  /** Waits until the node is a member of the current epoch. It may not vote yet. */
  const isBack = (name: string) =>
    eventually(`${name} is in epoch ${epoch}`, async () => {
      const now = await status(name);
      return now?.epoch === epoch && now.node.observer !== true;
    });
  /** The directory is lost, and the backup put in another place. */
  const comeBack = async (from: string, to: string) => {
    await ok('backup', `net/${from}/config.json`, '--out', `backup-${to}`, '--without-log');
    await stop(from);
    renameSync(join(dir, 'net', from), join(dir, `lost-${from}`));
    const { stdout } = await ok('restore', `backup-${to}`, '--to', `net/${to}`);
    const [, command] = /^next: SYNOD_PASSPHRASE=\S+ synod (start \S+(?: --observe)?),/m.exec(stdout) ?? [];
    t.equal(command, `start net/${to}/config.json`, stdout);
    startEncrypted(to, command?.split(' '));
    await isBack(to);
  };
  await comeBack('node-2', 'once');

  // The key is replaced again, and the key of the genesis document no longer exists.
  await stop('once');
  await newKey('net/once/third.key');
  const { nextKey, ...rest } = JSON.parse(readFileSync(join(dir, 'net/once/config.json'), 'utf8'));
  writeFileSync(join(dir, 'net/once/config.json'), JSON.stringify({ ...rest, key: nextKey, nextKey: 'third.key' }));
  rmSync(join(dir, 'net/once/replica.key'));
  startEncrypted('once');
  await isBack('once');
  await rotate('once', 'net/once/third.key');
  await inEpoch(2, ['node-0', 'node-1', 'node-3', 'once']);
  await comeBack('once', 'twice');
  const isReadmitted = async () => {
    await order();
    return (await status('twice'))?.ready === true;
  };
  // [PBFT-VC-6] If the first return has caused a view change, the next one comes 64 T later at the earliest.
  await eventually('the restored member is readmitted', isReadmitted);
  // Three of four are a quorum, so this one votes.
  await stop('node-1');
  await order();
});
