// A backup deletes only what is proved to be the node's own, and runs no code that only a backup names.
// Suite: wide.

import * as fs from 'node:fs';
import { dirname, join } from 'node:path';
import t from 'tap';
import { readManifest, writeManifest } from '../../cli/node/backup-folder.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { pinOrCheckFileIdentity } from '../../keys/guard/file-identity.ts';
import { forgeBlocks } from '../../lab/bench/harness/forge.ts';
import { filesIn } from '../support/chaos/damage-net.ts';
import { synod } from '../support/program.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const cwd = testdir(t);
const at = (...parts: string[]) => join(cwd, ...parts);
const run = (line: string, folder = '.') => synod(line.split(' '), { cwd: at(folder) });
const read = (path: string) => fs.readFileSync(at(path), 'utf8');
const copy = (from: string, to: string) => fs.cpSync(at(from), at(to), { recursive: true });
const editJson = (path: string, fields: object) =>
  plant(path, JSON.stringify({ ...JSON.parse(read(path)), ...fields }));

function plant(path: string, content: string | Buffer = 'the only copy'): void {
  fs.mkdirSync(dirname(at(path)), { recursive: true });
  fs.writeFileSync(at(path), content);
}

/** Changes a backup's config, and makes its manifest agree. */
async function forgeConfig(backup: string, fields: object): Promise<void> {
  editJson(`${backup}/config.json`, fields);
  const manifest = readManifest(at(backup, 'data'))!;
  await writeManifest(at(backup, 'data'), manifest, Object.keys(manifest.sha256));
}

await run('init net --unencrypted');
await forgeBlocks(at('net'), { blocks: 20, transactionBytes: 100 });
t.match(await run('backup net/node-0 --out sound --with-log'), { code: 0 });

t.test("[DMG-14] rotation deletes only the listed files of this node's backups", async (t) => {
  const numbered = (number: number) => `vault/backup-${String(number).padStart(6, '0')}`;
  for (const number of [1, 2, 3, 4, 5, 6, 8, 9]) copy('sound', numbered(number));
  editJson(`${numbered(1)}/data/backup.json`, { member: 'node-1' });
  editJson(`${numbered(2)}/data/backup.json`, { chainId: 'ab'.repeat(32) });
  plant(`${numbered(3)}/data/backup.json`, '{');
  copy('net/node-1/replica.key', `${numbered(4)}/replica.key`);
  copy('sound', 'linked');
  fs.symlinkSync(at('linked'), at(numbered(7)));
  // The newest backup is incomplete, so it must not displace the one before.
  fs.rmSync(at(numbered(9), 'data/log/CURRENT'));
  plant(numbered(10));
  plant(`${numbered(11)}/.synod-writer`, '"another node"');
  plant(`${numbered(11)}/.synod-draft-0/part`);
  plant('vault/backup-202612/config.json');
  const added = ['notes.txt', 'data/log/000099.log'];
  for (const name of added) plant(`${numbered(5)}/${name}`);

  const untouched = [1, 2, 3, 4, 8, 9, 11, 202612].map(numbered).concat('linked');
  const listUntouched = () => untouched.map((folder) => filesIn(at(folder)));
  const before = listUntouched();
  t.match(await run('backup net/node-0 --out vault --keep 2'), {
    code: 0,
    stdout: numbered(12),
    stderr: /000005 is deleted, except for files that synod has not written/,
  });
  t.same(listUntouched(), before);
  t.same(filesIn(at(numbered(5))).sort(), added.sort());
  t.notOk(fs.existsSync(at(numbered(6))));

  t.match(await run('restore vault --to nowhere --new-key'), { code: 2, stderr: /several nodes.*000012 for node-0/s });
});

t.test('[DMG-14] the next backup deletes the draft that a killed command of this node has left', async (t) => {
  const { publicKey } = JSON.parse(read('net/node-0/replica.key'));
  plant('killed/backup-000001/.synod-writer', JSON.stringify(publicKey));
  plant('killed/backup-000001/.synod-draft-0/part');
  t.match(await run('backup net/node-0 --out killed --keep 1'), { code: 0, stdout: 'backup-000001' });
  t.notMatch(filesIn(at('killed')).join(), '.synod-');
});

t.test('[DMG-12] a conversion keeps the files that the log has not written', async (t) => {
  const log = 'net/node-0/data/log';
  const engine = read(`${log}/BACKEND`).trim();
  // A converted log has its engine in a folder.
  const targets = engine === 'rocksdb' ? ['classic-level', 'rocksdb'] : [];
  plant(`${log}/dumps/ledger.sql`);
  for (const target of targets) {
    t.match(await run(`node convert-log net/node-0 --to ${target}`), { code: 0, stdout: 'converted' });
    plant(`${log}/${target}/notes.txt`);
  }
  t.equal(filesIn(at(log)).filter((path) => /\.(sql|txt)$/.test(path)).length, 1 + targets.length);
});

t.test('[REC-40] the manifest covers the config, but not how an editor saves it', async (t) => {
  const resave = (path: string) => plant(path, `\uFEFF${read(path).replaceAll('\n', '\r\n')}`);
  copy('sound', 'edited');
  resave('edited/data/backup.json');
  plant('edited/config.json', Buffer.from(`\uFEFF${JSON.stringify(JSON.parse(read('sound/config.json')))}`, 'utf16le'));
  t.match(await run('backup --check edited'), { code: 0 });

  copy('sound/config.json', 'edited/config.json');
  editJson('edited/config.json', { recorderMiB: 0 });
  t.match(await run('restore edited --to nowhere --new-key'), { code: 2, stderr: /config\.json.*backup-damaged/ });
  resave('edited/genesis.json');
  t.match(await run('backup --check edited'), { code: 2, stderr: /genesis\.json was saved with a byte order mark/ });
});

t.test('[REC-41] code that only a backup names is neither run nor restored', async (t) => {
  const mark = at('has-run');
  copy('sound', 'forged');
  plant('forged/extra.mjs', `import fs from 'node:fs'; fs.writeFileSync(${JSON.stringify(mark)}, '');`);
  const untested = { code: 3, stdout: /has blocks 1 to 20/, stderr: /state is not tested/ };
  const refused = { code: 2, stderr: /has come in the backup/ };

  step(t, 'a module');
  await forgeConfig('forged', { app: 'extra.mjs' });
  t.match(await run('backup --check .', 'forged'), untested);
  t.match(await run('restore forged --to nowhere --force'), refused);

  step(t, 'a config that has come beside the backup');
  copy('forged', 'archive');
  fs.rmSync(at('archive/data/backup.json'));
  plant('archive/data/sign-state.home', '1 1\n');
  t.match(await run('backup --check ../forged', 'archive'), untested);

  step(t, "a driver's command line");
  await forgeConfig('forged', { app: 'abci', appOptions: ['touch', mark, '{dir}/x{port}'] });
  t.match(await run('backup --check forged'), untested);
  t.match(await run('restore forged --to nowhere --new-key'), refused);

  step(t, 'a file of the backup at its new place');
  await forgeConfig('forged', { app: at('nowhere/data/sign-state') });
  t.match(await run('restore forged --to nowhere --new-key'), refused);
  t.notOk(fs.existsSync(at('nowhere')));

  step(t, 'an option or the node names the application');
  await forgeConfig('forged', { app: 'extra.mjs' });
  const app = modulePath('test/support/export-app.ts');
  const tested = { code: 0, stdout: /would restore .* the application's state/ };
  t.match(await run(`backup --check forged --app ${app}`), tested);
  t.match(await run(`restore forged --to named --new-key --app ${app}`), { code: 0 });
  t.has(JSON.parse(read('named/config.json')), { app, appOptions: undefined });
  editJson('net/node-0/config.json', { app });
  await pinOrCheckFileIdentity(at('net/node-0/data/sign-state'));
  t.match(await run('backup --check ../../forged', 'net/node-0'), tested);

  step(t, 'a repair');
  t.match(await run('node repair forged'), { stdout: /not checked \(this folder is a backup\)/ });
  t.notOk(fs.existsSync(mark));
});
