// Hosts as they are: files from Windows, sudo, the volumes of a pod, IPv6, and volumes that come late.
// Suite: wide.

import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import * as fs from 'node:fs';
import { type AddressInfo, connect, createServer } from 'node:net';
import { networkInterfaces, tmpdir } from 'node:os';
import { join } from 'node:path';
import t from 'tap';
import { requireFreeSpace } from '../../cli/node/backup.ts';
import { checkAddressFamily, checkFilePermissions } from '../../cli/node/doctor/host.ts';
import { unwrapOrThrow } from '../../cli/shared/errors.ts';
import { inspectKeyFile, openKeyFile, writeKeyFile } from '../../cli/shared/key-files.ts';
import { loadNodeConfigAsOwner } from '../../cli/shared/network.ts';
import { createLocalNetwork, createSignState, planRemoteReplicas } from '../../cli/shared/network-files.ts';
import { planOutput, updateFile } from '../../cli/shared/output-files.ts';
import { native } from '../../crypto/native.ts';
import { createLocalCredentials, readOwnToken } from '../../daemon/access/local-credentials.ts';
import { loadGenesis, toListenOptions } from '../../daemon/config.ts';
import { writeSavedState } from '../../hosting/execution/saved-state.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { loadKey, saveKey } from '../../keys/keystore.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

/** Returns the folder of one node of a new network. */
async function newNode(parent: string) {
  const directory = join(parent, 'net');
  const { genesis } = await createLocalNetwork({ directory, name: 'hosts', parameters: {} }, 4);
  const node = join(directory, 'node-0');
  return { node, genesis, at: (name: string) => join(node, name) };
}

const fromWindows = (text: string, encoding: BufferEncoding) =>
  Buffer.from(`\uFEFF${text.replaceAll('\n', '\r\n')}`, encoding);

t.test('text files from Windows', async (t) => {
  const dir = testdir(t);
  const { node, at } = await newNode(dir);
  const [config, key] = ['config.json', 'replica.key'].map((name) => fs.readFileSync(at(name), 'utf8'));
  const encryptedWith = async (name: string, passphrase: string) => {
    const ask = { from: 'ask', ask: async () => passphrase } as const;
    const cost = { n: 1 << 15, r: 8, p: 1 };
    await saveKey({ path: at(name), secret: SecretKey.generate(), protection: 'encrypted', passphrase: ask, cost });
    return at(name);
  };
  const encrypted = await encryptedWith('encrypted.key', 'córrect');
  for (const encoding of ['utf8', 'utf16le'] as const) {
    const passphrase = fromWindows('córrect\n', encoding);
    fs.writeFileSync(at('pass'), passphrase);
    await t.resolves(openKeyFile(encrypted, at('pass')), encoding);
    fs.writeFileSync(at('config.json'), fromWindows(config!, encoding));
    fs.writeFileSync(at('replica.key'), fromWindows(key!, encoding));
    fs.writeFileSync(at('recoveries'), fromWindows(`${'ab'.repeat(32)}\n`, encoding));
    await t.resolves(loadKey({ path: loadNodeConfigAsOwner(node).key }));
    t.match(loadGenesis(native, at('genesis.json')), { genesis: { recoveries: { length: 1 } } });
  }
  process.env.SYNOD_PASSPHRASE = '\uFEFFcórrect\r';
  await t.resolves(openKeyFile(encrypted, undefined), 'from the environment');
  fs.writeFileSync(at('pass'), 'córrect', 'latin1');
  await t.rejects(openKeyFile(encrypted, at('pass')), { code: 'key-passphrase-encoding' }, '[EXACT-1]');
  fs.writeFileSync(at('pass'), fromWindows('wrong\n', 'utf8'));
  await t.rejects(openKeyFile(encrypted, at('pass')), { code: 'key-passphrase' });
  fs.writeFileSync(at('genesis.json'), fromWindows(fs.readFileSync(at('genesis.json'), 'utf8'), 'utf8'));
  t.match(await synod(['start', node]), { code: 2, stderr: /byte order mark/ });
});

t.test('a host name may have only IPv6 addresses', async (t) => {
  const hosts = ['10.0.0.1', 'fd00::1', 'north.example'].map((host) => ({ name: null, host, port: 7000 }));
  t.strictSame(
    planRemoteReplicas(hosts).map(({ listen }) => listen.host),
    ['0.0.0.0', '::', '::'],
  );
  const server = createServer((socket) => socket.end()).listen(toListenOptions({ host: '::', port: 0 }));
  t.teardown(() => void server.close());
  await once(server, 'listening');
  for (const { address, internal } of Object.values(networkInterfaces()).flatMap((each) => each ?? []))
    if (internal) await t.resolves(once(connect((server.address() as AddressInfo).port, address).resume(), 'end'));
  const config = {
    ...loadNodeConfigAsOwner((await newNode(testdir(t))).node),
    listen: { host: '0.0.0.0', port: 7000 },
  };
  t.match(await checkAddressFamily(config, 'ws://[::1]:7000'), { result: 'fail' });
  t.equal(await checkAddressFamily(config, 'ws://127.0.0.1:7000'), null);
});

const skip = process.geteuid?.() !== 0 && 'needs root rights';

t.test("a pod's volume and its secrets", async (t) => {
  const { node, at } = await newNode(testdir(t));
  execFileSync('chmod', ['-R', 'g+rwX', node]);
  t.match(
    checkFilePermissions(loadNodeConfigAsOwner(node)),
    { result: 'fail' },
    "a shared folder is not a pod's volume",
  );
  execFileSync('chmod', ['g+s', node, at('data')]);
  t.match(checkFilePermissions(loadNodeConfigAsOwner(node)), { result: 'ok' });
  t.match(await loadKey({ path: at('replica.key') }), { wasShared: true });
  t.equal(fs.statSync(at('replica.key')).mode & 0o777, 0o600);
  await t.test('a group of strangers', { skip }, async (t) => {
    fs.chownSync(at('replica.key'), 0, 54_321);
    fs.chmodSync(at('replica.key'), 0o660);
    await t.rejects(loadKey({ path: at('replica.key') }), { code: 'key-file-mode' });
  });
  fs.chmodSync(at('replica.key'), 0o440);
  fs.symlinkSync('replica.key', at('secret'));
  await t.resolves(loadKey({ path: at('secret') }));
});

t.test("root leaves only files of the node's user", { skip }, async (t) => {
  // Another user may have no access to the checkout.
  const dir = fs.mkdtempSync(join(tmpdir(), 'synod-sudo-'));
  t.teardown(() => fs.rmSync(dir, { recursive: true }));
  const { node, at } = await newNode(dir);
  fs.mkdirSync(join(dir, 'restored'));
  execFileSync('chown', ['-R', '54321:54321', dir]);
  fs.chownSync(dir, 0, 0);
  fs.chmodSync(dir, 0o755);
  fs.writeFileSync(at('../../pass'), 'only root may read this', { mode: 0o600 });
  for (const line of [
    `node token create ops ${node} --role read`,
    `keys generate ${at('new.key')} --sign-state --network ${node} --unencrypted`,
    `keys encrypt ${at('new.key')} --passphrase-file pass`,
    `keys show ${at('new.key')} --check --passphrase-file pass`,
    `recover accept ${'ab'.repeat(32)} --network ${node}`,
    `backup ${node} --out backup --without-log`,
    'restore backup --to restored --force',
  ])
    t.match(await synod(line.split(' '), { cwd: dir }), { code: 0 }, line);

  const genesis = ['--network', join(dir, 'net/genesis.json')];
  const change = at('rotate.json');
  await synod(['change', 'member', 'rotate', 'node-0', '--key', at('new.key'), ...genesis, '--out', change]);
  fs.chownSync(change, 54_321, 54_321);
  for (const line of [
    `change sign ${change} --key net/operators/node-0.key ${genesis.join(' ')}`,
    `change member promote ${change} --key ${at('new.key')} --at 0 --passphrase-file pass`,
    `change show ${change} ${genesis.join(' ')}`,
  ])
    t.match(await synod(line.split(' '), { cwd: dir }), { code: 0 }, line);
  t.equal(
    execFileSync('find', [dir, '-mindepth', '1', '!', '-uid', '54321'], { encoding: 'utf8' }),
    `${join(dir, 'pass')}\n`,
  );
  fs.chownSync(at('data/tokens/ops'), 0, 0);
  t.match(await synod(['doctor', node, '--timeout', '100ms']), { code: 1, stdout: /chown -R 54321 .*tokens\/ops/ });
});

t.test("[KEY-3] root follows no link of the node's user", { skip }, async (t) => {
  const dir = testdir(t);
  const at = (path: string) => join(dir, path);
  fs.mkdirSync(at('private'));
  fs.writeFileSync(at('private/victim'), 'unchanged');
  await writeKeyFile(at('private/other.key'), SecretKey.generate(), null);
  const links = { change: 'private/victim', folder: 'private', device: '/dev/null', key: 'private/other.key' };
  for (const [link, target] of Object.entries(links)) {
    fs.symlinkSync(target, at(link));
    fs.lchownSync(at(link), 54_321, 54_321);
  }
  fs.symlinkSync('change', at('indirect'));

  const refusal = { message: /is a link of user 54321/ };
  const replacing = { kind: { name: 'any file', matches: () => true }, overwrite: true };
  for (const path of ['change', 'indirect', 'folder/victim', 'folder/new', 'device'].map(at)) {
    t.throws(() => planOutput('--out', path, replacing), refusal, path);
    if (path !== at('device')) await t.rejects(updateFile(path, 'changed'), refusal, path);
  }
  await t.rejects(openKeyFile(at('key'), undefined), refusal);
  t.equal(fs.readFileSync(at('private/victim'), 'utf8'), 'unchanged');

  fs.lchownSync(at('change'), 0, 0);
  await updateFile(at('indirect'), 'changed');
  t.equal(fs.readFileSync(at('private/victim'), 'utf8'), 'changed', "root's own links count");
});

t.test("[AUTH-18] the commands' token is void until the node holds its ports", async (t) => {
  const { node } = await newNode(testdir(t));
  const config = loadNodeConfigAsOwner(node);
  const { chainId } = unwrapOrThrow(loadGenesis(native, config.genesis)).genesis;
  fs.mkdirSync(config.dataDir, { recursive: true });
  const { ownToken, saveOwnToken } = await createLocalCredentials(config, [], chainId, [], { warn() {} } as never);
  t.not(readOwnToken(config), ownToken);
  await saveOwnToken();
  t.equal(readOwnToken(config), ownToken);
});

t.test('a hidden link in a backup does not lead root to another file', async (t) => {
  const dir = testdir(t);
  const { node } = await newNode(dir);
  const victim = join(dir, 'victim');
  fs.writeFileSync(victim, '');
  fs.chmodSync(victim, 0o755);
  await synod(['backup', node, '--out', 'backup', '--without-log'], { cwd: dir });
  fs.symlinkSync(victim, join(dir, 'backup/data/.synod-link'));
  const { stderr } = await synod(['restore', 'backup', '--to', 'restored', '--force'], { cwd: dir });
  t.match([stderr, fs.statSync(victim).mode & 0o777], [/is a link.*\[not-a-backup\]/, 0o755]);
});

t.test("a snapshot in a backup does not fill the node's volume", async (t) => {
  const { node } = await newNode(testdir(t));
  async function* chunks() {
    yield new Uint8Array(1);
    yield { length: 2 ** 60 } as Uint8Array;
  }
  const roomFor = (bytes: number) =>
    requireFreeSpace({ ...loadNodeConfigAsOwner(node), diskReserveMiB: 0 }, node, bytes);
  const state = { height: 1, epoch: 0, blockHash: '', hash: '', statements: [], chunks: 2 };
  await t.rejects(writeSavedState(join(node, 'saved'), state, chunks(), undefined, roomFor), {
    code: 'backup-no-room',
  });
  t.same(fs.readdirSync(join(node, 'saved')), ['0']);
});

t.test('the old key may be deleted', async (t) => {
  const dir = testdir(t);
  const { node, at, genesis } = await newNode(dir);
  const secret = SecretKey.generate();
  await saveKey({ path: at('new.key'), secret, protection: 'none' });
  await createSignState(at('new.key.sign-state'), secret, genesis);
  const config = JSON.parse(fs.readFileSync(at('config.json'), 'utf8'));
  fs.writeFileSync(at('config.json'), fromWindows(JSON.stringify({ ...config, nextKey: 'new.key' }), 'utf8'));
  t.match(loadNodeConfigAsOwner(node), { key: at('replica.key'), nextKey: at('new.key') });
  fs.rmSync(at('replica.key'));
  t.match(await synod(['backup', node, '--out', join(dir, 'backup'), '--without-log']), { code: 0 });
  const { key, nextKey } = loadNodeConfigAsOwner(join(dir, 'backup'));
  t.strictSame([inspectKeyFile(key), nextKey], [inspectKeyFile(at('new.key')), null]);
});

t.test('a start before the mount creates nothing, and may be repeated', async (t) => {
  const { node, at } = await newNode(testdir(t));
  fs.rmSync(at('data'), { recursive: true });
  fs.mkdirSync(at('data'));
  t.match(await synod(['start', node]), { code: 1, stderr: /guard-missing/ }, 'the data is missing');
  t.match(await synod(['start', at('data')]), { code: 1, stderr: /config-unreadable/ }, 'the whole node is missing');
  const serve = ['app', 'serve', at('data/main.js'), '--state', at('data/state'), '--socket', 'socket'];
  t.match(await synod(serve, { cwd: node }), { code: 1, stderr: /app-missing/ }, 'the application is missing');
  t.strictSame(fs.readdirSync(at('data')), []);
});
