// Which backups count as the node's backup, and which never replace an older one.
// Suite: wide.

import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { checkBackup } from '../../cli/node/doctor/backup.ts';
import { readNodeConfig } from '../../cli/shared/network.ts';
import { backupNotePath } from '../../daemon/node/backup-note.ts';
import { forgeBlocks } from '../../lab/bench/harness/forge.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const cwd = testdir(t);
const at = (path: string) => join(cwd, path);
const run = (line: string) => synod(line.split(' '), { cwd });

await run('init net --unencrypted');
await forgeBlocks(at('net'), { blocks: 20, transactionBytes: 100 });
const config = readNodeConfig(at('net/node-0'));
const editNote = (fields: object, path = backupNotePath(config)) =>
  writeFileSync(path, JSON.stringify({ ...JSON.parse(readFileSync(path, 'utf8')), ...fields }));
const doctorSays = () => checkBackup(config, 0, Date.now());

t.test('[REC-7] a backup has the log, and one without the log never counts', async (t) => {
  t.match(await run('backup net/node-0 --out keys --without-log'), { code: 0, stdout: 'without its log' });
  t.match(doctorSays(), { result: 'warn', found: 'no backup is recorded' });

  t.match(await run('backup net/node-0 --out whole'), { code: 0 });
  t.match(await run('backup --check whole'), { code: 0, stdout: 'would restore blocks 1 to 20' });
  const note = readFileSync(backupNotePath(config));
  await run('backup net/node-0 --out more-keys --without-log');
  t.same([doctorSays().result, readFileSync(backupNotePath(config))], ['ok', note]);

  editNote({ withLog: false });
  t.match(doctorSays(), { result: 'warn' }, 'the note of an older release');

  for (const option of ['--with-log', '--keep 2', '--check', '--if-older-than 1h'])
    t.match(await run(`backup net/node-0 --out nowhere --without-log ${option}`), { code: 2 }, option);
  t.match(await run('backup net/node-1 --out nowhere'), { code: 1, stderr: /no-log.*--without-log/s });
  t.notOk(existsSync(at('nowhere')));
});

t.test("--if-older-than asks the node's own note", async (t) => {
  const backUpIfDue = () => run('backup net/node-0 --out due --keep 9 --if-older-than 1h');
  const changes = [{ withLog: false }, { at: Date.now() - 3_600_001 }, { at: Date.now() + 86_400_000 }];
  for (const change of changes) {
    editNote(change);
    t.match(await backUpIfDue(), { code: 0, stdout: 'with its log' }, JSON.stringify(change));
  }
  t.match(await backUpIfDue(), { code: 0, stdout: /^$/ });
  t.equal(readdirSync(at('due')).length, changes.length);
});

t.test('[DMG-14] a backup without the log displaces none that has it', async (t) => {
  await run('backup net/node-0 --out series --keep 2');
  await run('backup net/node-0 --out series/backup-000002 --without-log');
  await run('backup net/node-0 --out series --keep 2');
  t.ok(existsSync(at('series/backup-000001')));
});

t.test('[DMG-19] a damaged key gets into no backup, and passes no repair', async (t) => {
  const key = at('net/node-0/replica.key');
  const withChangedField = async (field: string, check: () => Promise<unknown>) => {
    const text = readFileSync(key, 'utf8');
    const change = (_: string, name: string, first: string) => `${name}${first === 'a' ? 'b' : 'a'}`;
    writeFileSync(key, text.replace(RegExp(`("${field}": ?")(.)`), change));
    await check();
    writeFileSync(key, text);
  };
  const backUp = () => run('backup net/node-0 --out guarded --keep 1');
  const refused = { stdout: /^$/, stderr: /\[key-(mismatch|file-invalid)\].*from the newest backup/s };

  await withChangedField('unencrypted', async () => {
    t.match(await backUp(), refused);
    t.match(await run('node repair net/node-0'), { stderr: refused.stderr });
  });

  await backUp();
  writeFileSync(at('passphrase'), 'correct horse', { mode: 0o600 });
  t.match(await run(`keys encrypt ${key} --passphrase-file passphrase`), { code: 0 });
  t.match(await backUp(), { code: 0 }, 'a new encryption is no damage');
  for (const field of ['salt', 'nonce', 'ciphertext'])
    await withChangedField(field, async () => t.match(await backUp(), refused, field));
  t.same(readdirSync(at('guarded')), ['backup-000002']);

  rmSync(key);
  t.match(await run('node repair net/node-0'), { stderr: '[key-file-missing]' });
});
