// The commands beside a node that runs, has crashed or has lost its data folder, and two backups at once.
// Suite: wide.

import { existsSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { withBackupLock } from '../../cli/node/backup-lock.ts';
import { readNodeConfig } from '../../cli/shared/network.ts';
import { openStore } from '../../storage/open.ts';
import { DamageNet, filesIn } from '../support/chaos/damage-net.ts';
import { eventually } from '../support/eventually.ts';
import { Program } from '../support/program.ts';

t.setTimeout(0);

const NODE = 'net/node-0';
const REFUSED = { code: 1, stdout: /^$/, stderr: /\[storage-locked\]/ };

async function createNetwork(t: Test, { hasApp }: { hasApp: boolean }) {
  const net = new DamageNet(t, { allowsExits: true });
  await net.writeFiles('raft', hasApp, []);
  writeFileSync(join(net.dir, 'passphrase'), 'secret\n');
  const run = (line: string) => net.synod(...line.split(' '));
  const startAlone = async () => {
    net.start('node-0');
    await eventually('node-0 answers', () => net.status('node-0'));
    return net.nodes.get('node-0')!;
  };
  return { net, run, startAlone };
}

t.test('[REC-51] beside a running node', async (t) => {
  const { net, run, startAlone } = await createNetwork(t, { hasApp: true });
  const node = await startAlone();

  await t.test('no command opens its log, or changes its key', async (t) => {
    const key = readFileSync(net.path('node-0', 'replica.key'));
    for (const line of [
      `start ${NODE} --observe`,
      `node repair ${NODE} --new-key`,
      `node convert-log ${NODE}`,
      `app set-aside ${NODE} --force`,
      `audit export --network ${NODE} --offline --out chain`,
      `recover freeze ${NODE} --out memory`,
      `keys encrypt ${NODE}/replica.key --passphrase-file passphrase`,
    ])
      t.match(await run(line), REFUSED, line);
    t.same(readFileSync(net.path('node-0', 'replica.key')), key);
    t.notOk(existsSync(net.path('node-0', 'config.json.last-error')), 'a second start leaves no error for `why`');
  });

  await t.test('tokens, a next key and a backup still work', async (t) => {
    for (const line of [
      `node token create alice ${NODE} --role read`,
      `keys generate ${NODE}/new.key --unencrypted --sign-state net/genesis.json`,
      `keys encrypt ${NODE}/new.key --passphrase-file passphrase`,
      `backup ${NODE} --out backup`,
    ])
      t.match(await run(line), { code: 0 }, line);
  });

  await t.test('a crash releases the lock, although the application lives on', async (t) => {
    const { pid } = node.child;
    const findChildren = () => readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? undefined;
    const children = (await eventually('the application runs', findChildren)).map(Number);
    for (const child of children) process.kill(child, 'SIGSTOP');
    t.teardown(() => {
      for (const child of children) process.kill(child, 'SIGKILL');
    });

    node.child.kill('SIGKILL');
    await eventually('the node has ended', () => node.child.signalCode !== null);
    t.match(await run(`keys encrypt ${NODE}/replica.key --passphrase-file passphrase`), { code: 0 });
  });
});

t.test('[REC-51] a start does not judge a log that an earlier release has open', async (t) => {
  const { net, run } = await createNetwork(t, { hasApp: false });
  const log = net.path('node-0', 'data/log');
  const engine = await openStore(log);
  t.teardown(() => engine.close());
  writeFileSync(`${log}/CURRENT`, 'damaged');

  const before = filesIn(net.path('node-0'));
  t.match(await run(`start ${NODE} --observe`), REFUSED);
  t.same(filesIn(net.path('node-0')), before);
});

t.test('[REC-51] a failed start leaves no folder in the way of the original', async (t) => {
  const { net, run } = await createNetwork(t, { hasApp: false });
  renameSync(net.path('node-0', 'data'), net.path('node-0', 'elsewhere'));
  t.match(await run(`start ${NODE}`), { code: 1, stderr: /\[guard-missing\]/ });
  t.notOk(existsSync(net.path('node-0', 'data')));
});

t.test('[REC-52] the second backup of a node waits for the first', async (t) => {
  const { net, run, startAlone } = await createNetwork(t, { hasApp: false });
  await startAlone();
  const config = readNodeConfig(net.path('node-0'));

  let second!: Program;
  await withBackupLock(config, async () => {
    second = new Program(['backup', NODE, '--out', 'backups', '--keep', '2'], { cwd: net.dir });
    await second.printed('another backup of node-0 is running');
    t.match(await run('backup net/node-1 --out other --without-log'), { code: 0 }, 'another node does not wait');
    await t.rejects(
      withBackupLock(config, async () => {}, 0),
      { code: 'backup-conflict' },
    );
    t.notOk(existsSync(join(net.dir, 'backups')));
  });
  t.match(await second.ended, { code: 0 });
  t.same(readdirSync(join(net.dir, 'backups')), ['backup-000001']);
});
