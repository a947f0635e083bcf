// Secret keys and their files: who can read them, and what they sign.
// Suite: long, every Node, no build.

import { readdirSync } from 'node:fs';
import { chmod, copyFile, readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { inspect } from 'node:util';
import t from 'tap';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { clientSigner } from '../../keys/client-key.ts';
import { publishFileExclusively } from '../../keys/exclusive-file.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { loadKey, saveKey } from '../../keys/keystore.ts';
import { bundleSigningBytes } from '../../protocol/chain/bundle.ts';
import { frameSigningBytes } from '../../protocol/wire/frame.ts';
import {
  A,
  assertNoSecret,
  chainId,
  folder,
  freshGuard,
  newPath,
  rejection,
  Script,
  secret,
  seed,
  url,
  verifies,
} from '../support/guard-kit.ts';

// Real syncs and real processes: on a busy machine they take several times as long as on an idle one.
t.setTimeout(0);

t.test('a secret key signs as RFC 8032 specifies, and exposes only its public half', async (t) => {
  t.equal(toHex(secret.publicKey), 'd75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a');
  t.throws(() => SecretKey.fromSeed(new Uint8Array(31)), { code: 'key-seed-invalid' });
  t.notOk(equalBytes(SecretKey.generate().publicKey, SecretKey.generate().publicKey));
  const guard = await freshGuard();
  const shown = [secret, { secret }, guard, clientSigner(secret, chainId)].flatMap((value) => [
    inspect(value, { depth: 20, showHidden: true, getters: true }),
    JSON.stringify(value),
    String(value),
    `${secret}`,
    inspect(structuredClone({ ...secret })),
  ]);
  assertNoSecret(t, shown.join('\n'));
  t.match(inspect(secret), /SecretKey\(of d75a/);
  t.match(JSON.stringify(secret), /redacted/);
  await guard.close();
});

t.test('KEY-2: a key file is private, durable, and never overwritten', async (t) => {
  const path = newPath();
  await saveKey({ path, secret, protection: 'none' });
  t.equal((await stat(path)).mode & 0o777, 0o600);
  const before = await readFile(path, 'utf8');
  await t.rejects(saveKey({ path, secret: SecretKey.generate(), protection: 'none' }), { code: 'key-file-exists' });
  t.equal(await readFile(path, 'utf8'), before);
  t.strictSame(Object.keys(JSON.parse(before)), ['synod-key', 'publicKey', 'unencrypted']);
  const loaded = await loadKey({ path });
  t.notOk(loaded.encrypted);
  t.ok(equalBytes(loaded.secret.publicKey, secret.publicKey));
  await t.rejects(saveKey({ path: join(folder, 'no', 'where'), secret, protection: 'none' }), { code: 'key-file-io' });
  t.strictSame(
    readdirSync(folder).filter((name) => name.endsWith('.new')),
    [],
    'no drafts are left',
  );
});

t.test('KEY-2: without hard links a file is still never overwritten', async (t) => {
  for (const code of ['EPERM', 'ENOTSUP']) {
    const noLinks = () => Promise.reject(Object.assign(new Error('no links here'), { code }));
    const first = newPath();
    const second = newPath();
    const path = newPath();
    await writeFile(first, 'first');
    await writeFile(second, 'second');
    await publishFileExclusively(first, path, noLinks);
    await t.rejects(publishFileExclusively(second, path, noLinks), { code: 'EEXIST' });
    t.equal(await readFile(path, 'utf8'), 'first');
  }
});

t.test('KEY-2: an encrypted file holds no plain secret and opens with its passphrase alone', async (t) => {
  const path = newPath();
  const ask = (passphrase: string) => ({ from: 'ask', ask: async () => passphrase }) as const;
  const cost = { n: 2 ** 15, r: 8, p: 1 };
  await saveKey({ path, secret, protection: 'encrypted', passphrase: ask('correct horse'), cost });
  assertNoSecret(t, await readFile(path, 'utf8'));
  const { secret: opened, encrypted } = await loadKey({ path, passphrase: ask('correct horse') });
  t.ok(encrypted);
  t.ok(equalBytes(clientSigner(opened, chainId).signBundle(A), clientSigner(secret, chainId).signBundle(A)));
  await t.rejects(loadKey({ path }), { code: 'key-passphrase-missing' });
  await t.rejects(loadKey({ path, passphrase: ask('') }), { code: 'key-passphrase-missing' });
  const wrong = await rejection(loadKey({ path, passphrase: ask('wrong horse') }));
  t.match(wrong, { name: 'KeyError', code: 'key-passphrase' });
  t.notMatch(inspect(wrong), /wrong horse/);

  process.env.SYNOD_TEST_PASSPHRASE = 'correct horse';
  await loadKey({ path, passphrase: { from: 'environment', name: 'SYNOD_TEST_PASSPHRASE' } });
  t.notOk('SYNOD_TEST_PASSPHRASE' in process.env, 'children do not inherit it');
  const passphraseFile = newPath();
  await writeFile(passphraseFile, 'correct horse\n');
  await loadKey({ path, passphrase: { from: 'file', path: passphraseFile } });
  await t.rejects(loadKey({ path, passphrase: { from: 'file', path: newPath() } }), { code: 'key-file-io' });

  // The envelope belongs to the public key beside it.
  const other = JSON.parse(await readFile(path, 'utf8'));
  other.publicKey = toHex(SecretKey.generate().publicKey);
  const moved = newPath();
  await writeFile(moved, JSON.stringify(other), { mode: 0o600 });
  await t.rejects(loadKey({ path: moved, passphrase: ask('correct horse') }), { code: 'key-passphrase' });
  // A key file is refused if its cost makes guessing cheap.
  other.encrypted.kdf.n = 2;
  await writeFile(moved, JSON.stringify(other), { mode: 0o600 });
  await t.rejects(loadKey({ path: moved, passphrase: ask('correct horse') }), { code: 'key-file-invalid' });
});

t.test('KEY-3: a file that others can read, or whose halves differ, is refused without quoting it', async (t) => {
  const path = newPath();
  await t.rejects(loadKey({ path }), { code: 'key-file-missing' });
  await saveKey({ path, secret, protection: 'none' });
  for (const mode of [0o640, 0o604, 0o610, 0o644]) {
    await chmod(path, mode);
    await t.rejects(loadKey({ path }), { code: 'key-file-mode', message: /chmod 600/ });
  }
  for (const mode of [0o400, 0o440]) {
    await chmod(path, mode);
    await loadKey({ path });
  }
  await t.test('a file of another user', { skip: process.geteuid?.() !== 0 && 'needs root rights' }, async (t) => {
    const owned = newPath();
    await copyFile(path, owned);
    const { chown } = await import('node:fs/promises');
    await chmod(owned, 0o600);
    await chown(owned, 65_534, 65_534);
    await t.rejects(loadKey({ path: owned }), { code: 'key-file-owner' });
  });
  const publicKey = toHex(secret.publicKey);
  const unencrypted = toHex(seed);
  const malformed = [
    '',
    '{',
    `{"unencrypted":"${unencrypted}`,
    JSON.stringify({ 'synod-key': 2, publicKey, unencrypted }),
    JSON.stringify({ 'synod-key': 1, publicKey, unencrypted: unencrypted.slice(2) }),
    JSON.stringify({ 'synod-key': 1, publicKey, unencrypted, more: 1 }),
    JSON.stringify({ 'synod-key': 1, publicKey, encrypted: {}, unencrypted }),
    JSON.stringify({ 'synod-key': 1, publicKey, unencrypted }) + ' '.repeat(8192),
  ];
  for (const text of malformed) {
    const bad = newPath();
    await writeFile(bad, text, { mode: 0o600 });
    const error = await rejection(loadKey({ path: bad }));
    t.match(error, { code: 'key-file-invalid' });
    assertNoSecret(t, inspect(error));
  }
  const mixed = newPath();
  await writeFile(mixed, JSON.stringify({ 'synod-key': 1, publicKey: '00'.repeat(32), unencrypted }), { mode: 0o600 });
  const error = await rejection(loadKey({ path: mixed }));
  t.match(error, { code: 'key-mismatch' });
  assertNoSecret(t, inspect(error));
  await t.rejects(loadKey({ path: folder }), { code: 'key-file-invalid' });
});

t.test('a seed is not left in the heap once a key was loaded and used', async (t) => {
  // Uses a separate process, which gets the seed only from the key file.
  const path = newPath();
  const file = newPath();
  const other = SecretKey.generate();
  await saveKey({
    path,
    secret: other,
    protection: 'encrypted',
    passphrase: { from: 'ask', ask: async () => 'x' },
    cost: { n: 2 ** 15, r: 8, p: 1 },
  });
  const plain = newPath();
  await saveKey({ path: plain, secret: other, protection: 'none' });
  const hex: string = JSON.parse(await readFile(plain, 'utf8')).unencrypted;
  const child = new Script(`
    const { loadKey } = await import(${url('keys/keystore.ts')});
    const { clientSigner } = await import(${url('keys/client-key.ts')});
    const { writeHeapSnapshot } = await import('node:v8');
    const { secret } = await loadKey({ path: ${JSON.stringify(path)}, passphrase: { from: 'ask', ask: async () => 'x' } });
    clientSigner(secret, new Uint8Array(32)).signBundle(new Uint8Array(32));
    writeHeapSnapshot(${JSON.stringify(file)});
    console.log('done');
  `);
  t.equal(await child.line(), 'done');
  await child.end();
  const heap = await readFile(file, 'latin1');
  t.ok(heap.length > 1000);
  t.notOk(heap.includes(hex) || heap.includes(Buffer.from(hex, 'hex').toString('base64').slice(0, 40)));
});

t.test('KEY-4: a client signs bundles and statements of its chain', async (t) => {
  const signer = clientSigner(secret, chainId);
  t.ok(equalBytes(signer.publicKey, secret.publicKey));
  t.ok(verifies(bundleSigningBytes(chainId, A), signer.signBundle(A)));
  t.notOk(verifies(bundleSigningBytes(A, A), signer.signBundle(A)), 'of this chain');
  t.ok(verifies(frameSigningBytes(chainId, 'hello', A), signer.signStatement('hello', A)));
  t.throws(() => signer.signStatement('prepare', A), { code: 'guard-binding-kind' });
  t.throws(() => signer.signStatement('submit', A), { code: 'guard-binding-kind' });
});
