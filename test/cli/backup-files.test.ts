// A backup on other people's systems: read-only media, foreign and added files. And the tokens that a backup holds.
// Suite: wide.

import { spawnSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import t from 'tap';
import { TokenStore } from '../../daemon/access/tokens.ts';
import { forgeBlocks } from '../../lab/bench/harness/forge.ts';
import { filesIn, harms } from '../support/chaos/damage-net.ts';
import { type RunOptions, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const cwd = testdir(t);
const at = (...parts: string[]) => join(cwd, ...parts);
const run = (line: string, options: RunOptions = {}) => synod(line.split(' '), { cwd, ...options });

function plant(path: string): void {
  mkdirSync(dirname(at(path)), { recursive: true });
  writeFileSync(at(path), 'planted');
}

let copies = 0;
function copyBackup(): string {
  const copy = `copy-${++copies}`;
  cpSync(at('backups/backup-000001'), at(copy), { recursive: true });
  return copy;
}

await run('init net --unencrypted');
await forgeBlocks(at('net'), { blocks: 200, transactionBytes: 100, segmentBytes: 50_000 });
const shop = await new TokenStore(at('net/node-0/data')).create('shop', ['submit']);
await new TokenStore(at('net/node-0/data')).create('old', ['read']);
for (const name of ['.DS_Store', '@eaDir/thumbnail', 'segments/.DS_Store']) plant(`net/node-0/data/log/${name}`);
t.match(await run('backup net/node-0 --out backups --keep 2'), { code: 0 }, "with foreign files in the node's log");

const FOREIGN = ['.DS_Store', '._000005.log', 'Thumbs.db', '@eaDir/CURRENT'];
const isForeign = (path: string) => FOREIGN.some((name) => path.endsWith(name));

/** Returns a copy of the numbered backups, with foreign files in every folder. */
function copyWithForeignFiles(name: string): string {
  cpSync(at('backups'), at(name), { recursive: true });
  const inner = ['.', 'data', 'data/log', 'data/log/segments'].map((folder) => `backup-000001/${folder}`);
  for (const folder of ['.', ...inner]) for (const file of FOREIGN) plant(join(name, folder, file));
  return name;
}

t.test('[REC-40] foreign files are reported, and neither hashed nor restored', async (t) => {
  t.same(filesIn(at('backups')).filter(isForeign), [], 'nor backed up');
  const medium = copyWithForeignFiles('visited');
  const stderr = /writes no such file: .*\.DS_Store.* and 6 more/;
  t.match(await run(`backup --check ${medium}`), { code: 0, stderr });
  t.match(await run(`restore ${medium} --to clean --new-key`), { code: 0, stderr });
  t.same(filesIn(at('clean')).filter(isForeign), []);

  // A file manager has looked into the folder of a killed backup.
  plant('visited/backup-000002/.DS_Store');
  t.match(await run('backup net/node-0 --out visited --keep 2 --check'), { code: 0, stdout: /backup-000003/ });
  t.ok(existsSync(at('visited/backup-000001/config.json')), 'that folder does not count as a backup');
});

const canMount = spawnSync('unshare', ['--map-root-user', '--mount', 'true']).status === 0;

t.test('[REC-40] a read-only medium is enough', { skip: !canMount && 'needs user namespaces' }, async (t) => {
  const medium = copyWithForeignFiles('medium');
  const script = `mount --bind ${medium} ${medium} && mount -o remount,ro,bind ${medium} && exec "$@"`;
  const through = ['unshare', '--map-root-user', '--mount', 'sh', '-c', script, 'sh'];
  t.match(await run(`${medium}/new`, { through, executable: 'touch' }), { code: 1 }, 'the medium takes no write');

  const hash = 'ab'.repeat(32);
  t.match(await run(`backup --check ${medium}`, { through }), { code: 0 });
  t.match(await run(`restore ${medium} --to ours --new-key --recovery ${hash}`, { through }), { code: 0 });
  t.equal(readFileSync(at('ours/recoveries'), 'utf8'), `${hash}\n`);

  await run('backup net/node-1 --out keys --without-log');
  t.match(await run(`restore keys --to theirs --new-key --history ${medium}`, { through }), { code: 0 });
});

t.test('[REC-40] a check and a restore change nothing, even if they find damage', async (t) => {
  const backup = copyBackup();
  const segment = filesIn(at(backup)).find((path) => path.endsWith('.segment'))!;
  harms.flip(at(backup, segment), 0.5);
  const changeTimes = () =>
    ['.', ...readdirSync(at(backup), { recursive: true, encoding: 'utf8' })].map(
      (path) => `${path} ${statSync(at(backup, path), { bigint: true }).ctimeNs}`,
    );

  const before = changeTimes();
  t.match(await run(`backup --check ${backup}`), { code: 9 });
  t.match(await run(`restore ${backup} --to unchanged --new-key --recovery ${'cd'.repeat(32)}`), { code: 9 });
  t.same(changeTimes(), before);
});

t.test('[REC-40] a link, and an own name outside the manifest, are refused', async (t) => {
  const pruned = `data/log/segments/${'1'.padStart(16, '0')}-${'9'.padStart(16, '0')}.pruned`;
  for (const path of ['data/log/000099.log', pruned, 'data/tokens/intruder', 'data/app/0', 'recoveries']) {
    const backup = copyBackup();
    plant(join(backup, path));
    if (path === 'recoveries') writeFileSync(at(backup, path), 'ab'.repeat(32));
    t.match(await run(`restore ${backup} --to nowhere --new-key`), { code: 2, stderr: `${path} was added` });
  }

  const backup = copyBackup();
  symlinkSync(at('net/genesis.json'), at(backup, 'data/log/.DS_Store'));
  t.match(await run(`restore ${backup} --to nowhere --force`), { code: 2, stderr: /is a link.*not-a-backup/ });
  t.notOk(existsSync(at('nowhere')));
});

t.test('[DMG-13] a backup that has lost a revocation is refused', async (t) => {
  const tokens = new TokenStore(at('net/node-1/data'));
  await tokens.create('stolen', ['submit']);
  await tokens.revoke('stolen');
  await run('backup net/node-1 --out revoked --without-log');

  // The file is empty, and some transports drop such files.
  rmSync(at('revoked', filesIn(at('revoked')).find((path) => path.includes('revoked.'))!));
  t.match(await run('restore revoked --to nowhere --new-key'), { code: 2, stderr: /revoked\.\w+ is missing/ });
});

t.test('[AUTH-15] [AUTH-16] the commands bring a token back with its client key', async (t) => {
  const { salt } = JSON.parse(readFileSync(at('net/node-0/data/tokens/shop'), 'utf8'));
  const withSalt = filesIn(at('backups')).filter((path) => readFileSync(at('backups', path)).includes(salt));
  t.same(withSalt, ['backup-000001/held-tokens.json'], 'the folder `data` has no salt');

  const { stdout } = await run('restore backups --to held --new-key');
  t.match(stdout, '`synod node token import held --from-backup old shop`');
  t.match((await run('node token list held')).stdout, /old \(unconfirmed\).*shop \(unconfirmed\)/s);
  t.match(await run('node token import held'), { code: 2, stderr: /--from-backup old shop/ });
  t.match(await run('node token import held --from-backup shopp'), { code: 2, stderr: /On hold are: old, shop/ });

  const tokens = new TokenStore(at('held/data'));
  t.same([tokens.areLost, tokens.authenticate(shop.token)], [true, null]);
  t.match(await run('node token import held --from-backup shop'), { code: 0, stderr: /stay unconfirmed.*: old/ });
  t.match([tokens.areLost, tokens.authenticate(shop.token)], [false, { clientKey: shop.clientKey }]);
  t.match(await run('node token import held --none'), { code: 0, stderr: /discarded: old/ });

  t.match((await run('node token create new held --role read --json')).stderr, 'Make a new backup');
  t.match((await run('node token revoke shop held')).stderr, `synod grant revoke ${shop.clientKey}`);
});

t.test('[AUTH-16] a restore takes the revocations of every backup that it is shown', async (t) => {
  const tokens = new TokenStore(at('net/node-0/data'));
  await tokens.create('kept', ['submit']);
  await run('backup net/node-0 --out series --keep 2');
  await tokens.revoke('old');
  await run('backup net/node-0 --out series --keep 2');
  await tokens.revoke('shop');
  await run('backup net/node-0 --out elsewhere --with-log');

  const restored = await run('restore series/backup-000001 --to informed --new-key');
  t.match(restored, { code: 0, stdout: '--from-backup kept shop`' });
  t.match(await run('node token import informed --from-backup old'), { code: 2, stderr: 'On hold are: kept, shop.' });

  const withHistory = await run('restore series --to better-informed --new-key --history elsewhere/data');
  t.match(withHistory, { code: 0, stdout: '--from-backup kept`' });
});
