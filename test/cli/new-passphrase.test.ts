// No command encrypts a key with a passphrase whose end a person cannot see.
// Suite: wide.

import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { findGenesis } from '../../cli/shared/network.ts';
import { toHex } from '../../crypto/bytes.ts';
import { encrypt } from '../../crypto/encrypt.ts';
import { encryptionContextOf } from '../../keys/key-file.ts';
import { exportSeed, SecretKey } from '../../keys/keypair.ts';
import { saveKey } from '../../keys/keystore.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const cwd = testdir(t);
const run = (line: string, SYNOD_PASSPHRASE?: string) => synod(line.split(' '), { cwd, env: { SYNOD_PASSPHRASE } });
writeFileSync(join(cwd, 'blank.txt'), 'secret \r\n');

t.test('[KEY-7] every kind of invisible end is refused, and named', async (t) => {
  for (const hex of ['0020', '0009', '000A', '0000', '007F', '00A0', '00AD', '200B', '2800', '3000', '3164', 'E0020']) {
    const ask = async () => `secret${String.fromCodePoint(Number.parseInt(hex, 16))}`;
    const key = { path: join(cwd, 'never.key'), secret: SecretKey.generate() };
    await t.rejects(saveKey({ ...key, protection: 'encrypted', passphrase: { from: 'ask', ask } }), {
      code: 'key-passphrase-end',
      message: `U+${hex}`,
    });
  }
});

t.test('[KEY-7] each command that writes a key refuses before it changes a file', { timeout: 0 }, async (t) => {
  const issuer = toHex(SecretKey.generate().publicKey);
  await run(`init net --protocol raft --issuer ${issuer} --unencrypted`);
  const chain = toHex(findGenesis({ network: join(cwd, 'net') }).genesis.chainId);
  const operator = '--address ws://127.0.0.1:4 --operator net/client.key';
  const listFiles = () => [readdirSync(cwd, { recursive: true }).sort(), readFileSync(join(cwd, 'net/client.key'))];
  await run('node repair net/node-0');
  const before = listFiles();

  for (const line of [
    'keys generate one.key',
    'keys generate one.key two.key',
    `keys generate firm --party firm ${operator}`,
    'keys encrypt net/client.key',
    'init other',
    `genesis join net/genesis.json --chain ${chain} --to late --name late ${operator}`,
    'observe net/genesis.json watcher --init --close',
    'node repair net/node-0 --new-key',
  ]) {
    const refusal = { code: 2, stderr: /space U\+0020, path .*blank.txt.*\[key-passphrase-end\]/ };
    t.match(await run(`${line} --passphrase-file blank.txt`), refusal, line);
    t.same(listFiles(), before);
  }
  t.match(await run('keys generate one.key', 'secret\n'), { code: 2, stderr: /line feed U\+000A, variable SYNOD_/ });
});

t.test('[KEY-7] an existing key opens as before, and can get a visible passphrase', { timeout: 0 }, async (t) => {
  const secret = SecretKey.generate();
  const publicKey = toHex(secret.publicKey);
  const context = encryptionContextOf(publicKey);
  const encrypted = await encrypt({ secret: exportSeed(secret), passphrase: 'secret ', context });
  writeFileSync(join(cwd, 'old.key'), JSON.stringify({ 'synod-key': 1, publicKey, encrypted }), { mode: 0o600 });

  t.match(await run('keys decrypt old.key --passphrase-file blank.txt'), { code: 0 });
  t.match(await run('keys show old.key --check'), { code: 0, stdout: `${publicKey}  not encrypted, opens` });
  writeFileSync(join(cwd, 'visible.txt'), '\uFEFFtwo words\r\n');
  t.match(await run('keys encrypt old.key --passphrase-file visible.txt'), { code: 0 });
  t.match(await run('keys show old.key --check'), { code: 2 });
  t.match(await run('keys show old.key --check', 'two words'), { code: 0, stdout: `${publicKey}  encrypted, opens` });
});
