// A founding with a dishonest assembler or party, and the binding of a founder's sign-state.

import { hash } from 'node:crypto';
import { cpSync, existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { chainIdToWords, describeGenesis } from '../../cli/genesis/describe-genesis.ts';
import { genesisCommand } from '../../cli/genesis/genesis.ts';
import { initCommand } from '../../cli/genesis/init.ts';
import { keysCommand } from '../../cli/genesis/keys.ts';
import { backupCommand } from '../../cli/node/backup.ts';
import { checkPorts } from '../../cli/node/doctor/host.ts';
import { repairCommand } from '../../cli/node/repair.ts';
import { unwrapOrThrow } from '../../cli/shared/errors.ts';
import { openKeyFile } from '../../cli/shared/key-files.ts';
import { loadNodeFiles, withSignStateLocks } from '../../cli/shared/node-files.ts';
import { createParty, readParty, signPartyFile } from '../../cli/shared/party-files.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { loadConfig, loadGenesis } from '../../daemon/config.ts';
import { maybeBindFounderKey, probeGuard } from '../../daemon/node/node-keys.ts';
import { projectPath } from '../../daemon/process/project-files.ts';
import { identityNotePathOf, pinOrCheckFileIdentity } from '../../keys/guard/file-identity.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { signParty } from '../../keys/party.ts';
import { editorOf } from '../support/editor.ts';
import { testdir } from '../support/testdir.ts';

const root = testdir(t);
const at = (path: string) => join(root, path);
const run = (...args: string[]) => genesisCommand().parseAsync(args, { from: 'user' });
const read = (file: string) => JSON.parse(readFileSync(file, 'utf8'));
const load = (file: string) => unwrapOrThrow(loadGenesis(native, file)).genesis;
const accept = (file: string, chain = load(file).chainId) =>
  run('accept', file, '--party', at('north'), '--chain', toHex(chain));
let copies = 0;
function changed(file: string, fields: object): string {
  const copy = at(`${copies++}.json`);
  writeFileSync(copy, JSON.stringify({ ...read(file), ...fields }));
  return copy;
}

const thief = SecretKey.generate();
const thiefKey = toHex(thief.publicKey);
const issuer = toHex(SecretKey.generate().publicKey);
const files = await Promise.all(
  ['north', 'south', 'east', 'west'].map(async (name) => {
    const operator = SecretKey.generate();
    const file = at(`${name}.json`);
    cpSync(await createParty(at(name), { name, address: `ws://${name}:7000` }, operator.publicKey, null), file);
    await signPartyFile(file, operator);
    return file;
  }),
);
const honest = at('genesis.json');
await run('assemble', ...files, '--name', 'harbour', '--issuer', issuer, '--param', 'window=4', '--out', honest);
const [own, ...others] = read(honest).members;
const withOwn = (fields: object) => changed(honest, { members: [{ ...own, ...fields }, ...others] });
const forgeries = [{ name: 'thief' }, { address: 'ws://thief:1' }, { publicKey: thiefKey }, { operatorKey: thiefKey }];

t.test('[FND-1] both keys sign every field of a party', async (t) => {
  const file = files[0]!;
  t.throws(() => readParty(at('north/party.json')), { message: /operatorKey has not signed/ });
  await t.rejects(signPartyFile(file, thief), { message: /but not your key/ }, 'a host cannot swap the operator');
  for (const fields of forgeries)
    t.throws(() => readParty(changed(file, { party: { ...own, ...fields } })), { code: 'party-invalid' });
  for (const [held, claimed] of [
    ['publicKey', 'operatorKey'],
    ['operatorKey', 'publicKey'],
  ] as const) {
    const party = { ...own, [held]: thiefKey };
    const signatures = { ...read(file).signatures, [held]: signParty(thief, party) };
    t.throws(() => readParty(changed(file, { party, signatures })), {
      message: new RegExp(`${claimed} has not signed`),
    });
  }
  await t.rejects(run('assemble', ...files, file, '--name', 'a', '--out', at('a')), {
    message: /both have the address/,
  });
});

t.test('[FND-2] a party refuses a changed entry, and a document that it has not compared', async (t) => {
  for (const file of [...forgeries, { operatorKey: undefined }, { address: undefined }].map(withOwn)) {
    await t.rejects(run('show', file, '--party', at('north')), { code: 'party-changed' });
    await t.rejects(accept(file), { code: 'party-changed' });
  }
  await t.rejects(accept(changed(honest, {}), load(honest).chainId), { code: 'genesis-differs' });
  t.notOk(existsSync(at('north/config.json')));
  cpSync(at('east/party.json'), at('west/party.json'));
  await t.rejects(run('show', honest, '--party', at('west')), { code: 'party-invalid' });
});

t.test("a party sees the assembler's choices, and every bit of the chain id", async (t) => {
  const shown = (file: string) => describeGenesis(load(file), Date.now()).join('\n');
  for (const part of [issuer, /window +4 +\(default: 8\)/, 'tolerates 1 faulty', '3 of 4 operators'])
    t.match(shown(honest), part);
  t.notMatch(shown(honest), 'warning');
  t.match(shown(changed(honest, { policy: { signatures: 1 } })), /warning: .*take over/);
  t.match(shown(changed(honest, { policy: { signatures: 4 } })), /warning: .*unable to replace/);
  t.match(shown(changed(honest, { protocol: 'raft' })), /warning: .*fork/);
  t.match(shown(changed(honest, { createdAt: Number.MAX_SAFE_INTEGER })), /warning: .*future/);
  const list = chainIdToWords(Uint8Array.from({ length: 256 }, (_, byte) => byte));
  t.equal(
    hash('sha256', list.join(' ')),
    'ebb1a99bda0f399614579b642ce6ae021a1aff5c62872ab0d4fa6a2aac5d39d2',
    'the list never changes',
  );
  t.equal(new Set(list).size, 256);
  const spoken = shown(honest)
    .split(/chain id \w+/)[1]
    ?.match(/[a-z]+/g);
  t.strictSame(
    spoken?.map((word) => list.indexOf(word)),
    [...load(honest).chainId],
  );
});

t.test('[VER-7] the assembler can neither delete nor lower the rules', async (t) => {
  for (const rules of [undefined, 3]) {
    const file = changed(honest, { rules });
    await t.rejects(run('show', file), { code: 'genesis-older' });
    await t.rejects(accept(file, load(honest).chainId), { code: 'genesis-older' });
  }
});

t.test('no network is founded that its operators could never change', async (t) => {
  const keyless = others.map(({ operatorKey: _, ...member }: typeof own) => member);
  for (const [fields, message] of [
    [{ parameters: { transactionBytesMax: 300 } }, /parameters.transactionBytesMax.*at least 1408/],
    [{ members: [own, ...keyless] }, /3 signatures of 1 operators/],
  ] as const) {
    const file = changed(honest, fields);
    t.throws(() => load(file), { message }, 'no node starts with it');
    await t.rejects(run('show', file), { message });
    await t.rejects(accept(file, load(honest).chainId), { message });
  }
  const small = ['--param', 'transactionBytesMax=300'];
  const refusal = { message: /transactionBytesMax: at least/ };
  await t.rejects(
    run('assemble', ...files.slice(0, 3), '--protocol', 'raft', '--open', '--name', 'a', '--out', at('a'), ...small),
    refusal,
  );
  await t.rejects(initCommand().parseAsync([at('b'), '--unencrypted', ...small], { from: 'user' }), refusal);
});

t.test('a party is warned of harmful parameters, and of a shared address', async (t) => {
  const genesis = load(honest);
  const warnings = (fields: object) =>
    describeGenesis({ ...genesis, initial: { ...genesis.initial, ...fields } }, Date.now()).filter((line) =>
      line.startsWith('warning: '),
    );
  const harmful = {
    blockBytesMax: [2_048],
    blockBundlesMax: [1],
    bundleBytesMax: [2_048],
    bundleTransactionsMax: [1],
    transactionBytesMax: [1_408],
    window: [1],
    checkpointInterval: [4, 4_096],
    validUntilHorizon: [64, 10_000_000],
    timeDriftMsMax: [100, 3_600_000],
    viewTimeoutMs: [50, 600_000],
    heartbeatMs: [10, 60_000],
    retainBlocksMin: [1_000_000_000],
    clientMempoolPercent: [1, 100],
    uplinkMbit: [1, 1_000],
  };
  for (const [name, values] of Object.entries(harmful))
    for (const value of values)
      t.match(warnings({ parameters: { ...genesis.initial.parameters, [name]: value } }), [`${name} is ${value},`]);
  const members = genesis.initial.members.map((each) =>
    each.id === 2 ? { ...each, address: 'ws://SOUTH:7000' } : each,
  );
  t.match(warnings({ members }), ['south and east have the same address']);
});

t.test('a party is warned if an operator key is also an issuer', async (t) => {
  const shown = describeGenesis(load(changed(honest, { issuers: [issuer, own.operatorKey] })), Date.now());
  t.match(shown.at(-1), /^warning: the operator key of north is also an issuer/);
});

t.test('one command makes several keys, and none if a file exists', async (t) => {
  const generate = (...args: string[]) =>
    keysCommand().parseAsync(['generate', ...args, '--unencrypted'], { from: 'user' });
  await generate(at('one.key'), at('two.key'));
  t.not(read(at('one.key')).publicKey, read(at('two.key')).publicKey);

  await t.rejects(generate(at('three.key'), at('two.key')), { message: /two.key: the file already exists/ });
  await t.rejects(generate(at('three.key'), at('four.key'), '--sign-state', honest), { message: /only one path/ });
  t.notOk(existsSync(at('three.key')));
});

t.test('the passphrase of the environment encrypts every key of the command', async (t) => {
  const keys = [at('operator.key'), at('issuer.key')];
  process.env.SYNOD_PASSPHRASE = 'for both';
  await keysCommand().parseAsync(['generate', ...keys], { from: 'user' });
  for (const key of keys) t.ok(read(key).encrypted);
});

t.test('[FND-4] a sign-state is bound once, and only to a chain that has its key', async (t) => {
  const rival = changed(honest, { name: 'rival' });
  await accept(rival);
  await accept(honest);
  const written = at('north/config.json');
  t.ok(editorOf(written)(JSON.parse(readFileSync(written, 'utf8'))), 'an editor finds its schema');
  const configIn = (directory: string) => unwrapOrThrow(loadConfig(at(`${directory}/config.json`)));
  const config = configIn('north');
  const key = { path: config.key, secret: await openKeyFile(config.key, undefined) };
  const bind = (file: string) => maybeBindFounderKey(config, [key], load(file));
  cpSync(at('north'), at('copy'), { recursive: true });
  await t.rejects(maybeBindFounderKey(configIn('copy'), [key], load(honest)), { code: 'guard-copied' });
  t.equal(await bind(withOwn({ publicKey: thiefKey })), false);
  await t.rejects(probeGuard(config, key, load(honest).chainId), { code: 'guard-unbound' });

  const results = await Promise.allSettled([bind(honest), bind(rival)]);
  t.strictSame(results.map(({ status }) => status).sort(), ['fulfilled', 'rejected'], 'one of two starts wins');
  const [winner, loser] = results[0].status === 'fulfilled' ? [honest, rival] : [rival, honest];
  const bound = readFileSync(config.signState);
  t.equal(await bind(winner), false);
  await t.rejects(bind(loser), { code: 'guard-wrong-owner' });
  await t.rejects(accept(loser), { code: 'guard-wrong-owner' });
  await t.rejects(accept(winner), { message: /already started/ });
  t.ok(readFileSync(config.signState).equals(bound));
  t.equal(await probeGuard(config, key, load(winner).chainId), true);
});

await run('accept', honest, '--party', at('south'), '--chain', toHex(load(honest).chainId));
const south = unwrapOrThrow(loadConfig(at('south/config.json')));

t.test('[FND-4] no repair makes an unbound sign-state usable once the replica has run', async (t) => {
  const repair = (...args: string[]) => repairCommand().parseAsync([south.file, ...args], { from: 'user' });
  mkdirSync(south.logDir);
  writeFileSync(join(south.logDir, 'BACKEND'), 'classic-level\n');
  for (const option of ['--log', '--moved']) await t.rejects(repair(option), { code: 'guard-copied' });
  await repair('--readmit', '--log', '--force');
  await t.rejects(repair('--undo'), { code: 'nothing-to-undo' });
});

t.test("[REC-8] a new copy is refused even if it has the original's inode", async (t) => {
  const { birthtimeMs, ctimeMs } = statSync(root);
  const skip = (birthtimeMs === 0 || birthtimeMs === ctimeMs) && 'this file system has no birth times';
  if (skip) return void t.pass('the copy is refused', { skip });
  const copy = at('reused');
  writeFileSync(copy, '');
  writeFileSync(identityNotePathOf(copy), `${statSync(copy, { bigint: true }).ino} 1\n`);
  await t.rejects(pinOrCheckFileIdentity(copy), { code: 'guard-copied' });
});

t.test('the doctor checks the ports of roles', async (t) => {
  const http = { ...south.http!, roles: { metrics: south.listen } };
  t.match(await checkPorts({ ...south, http }, false), { result: 'fail', found: /named twice/ });
});

t.test("[REC-7] a founder's backup has its client key", async (t) => {
  // In crash-fault mode a backup asks no peers.
  const raft = changed(honest, { protocol: 'raft' });
  await run('accept', raft, '--party', at('east'), '--chain', toHex(load(raft).chainId));
  await backupCommand().parseAsync([at('east/config.json'), '--out', at('backup'), '--without-log'], { from: 'user' });
  t.ok(readFileSync(at('backup/client.key')).equals(readFileSync(at('east/client.key'))));
});

const joinAs = (name: string, file: string, ...more: string[]) =>
  run(
    ...['join', file, '--chain', toHex(load(file).chainId), '--to', at(`new-${name}`), '--name', name],
    ...['--address', 'ws://10.0.0.5:7000', '--unencrypted', ...more],
  );

t.test('a later node keeps all blocks unless its operator sets a limit', async (t) => {
  await joinAs('archive', honest);
  t.equal(unwrapOrThrow(loadConfig(at('new-archive/config.json'))).retainBlocks, 'all');
});

t.test('options give a node TLS, a name and a port for its metrics', async (t) => {
  await t.rejects(joinAs('secure', honest, '--tls-cert', 'tls.crt'), { message: /need each other/ });
  const metrics = ['--metrics', '0.0.0.0:9100'];
  await joinAs('secure', honest, '--tls-cert', at('c'), '--tls-key', at('k'), '--host-name', 'a.example', ...metrics);
  await joinAs('plain', honest, ...metrics);

  const roles = { metrics: { host: '0.0.0.0', port: 9100, access: 'open', tls: false } };
  const plain = { host: '127.0.0.1', port: 8000, roles };
  t.strictSame(read(at('new-plain/config.json')).http, plain);
  t.strictSame(read(at('new-secure/config.json')).http, {
    ...plain,
    names: ['a.example'],
    tls: { certFile: at('c'), keyFile: at('k') },
  });
});

t.test('[EPO-40] an invalid address in the genesis document stops a founding, but no later node', async (t) => {
  const file = withOwn({ address: 'ws://north:70000' });
  t.match(describeGenesis(load(file), 0).join('\n'), 'ws://north:70000, is not a valid URL');
  await t.rejects(run('accept', file, '--party', at('east'), '--chain', toHex(load(file).chainId)), {
    message: /north has no usable address/,
  });

  await joinAs('late', file);
  t.strictSame([...unwrapOrThrow(loadConfig(at('new-late/config.json'))).peers.keys()], ['south', 'east', 'west']);
});

t.test('a later node gets all its files, or none', async (t) => {
  await t.rejects(joinAs('fifth', honest, '--chain', thiefKey), { code: 'genesis-differs' });
  await t.rejects(joinAs('fifth', honest, '--address', 'host'), { message: /not an address/ });
  for (const setting of ['retainBlocks', 'retainBlocks=few', 'retainBloks=5000', 'key.a=1', '__proto__.a=1'])
    await t.rejects(joinAs('fifth', honest, '--set', setting), { message: /--set/ }, setting);
  t.notOk(existsSync(at('new-fifth')));

  await joinAs('fifth', honest, '--set', 'retainBlocks=5000', '--set', 'peers.west=ws://10.0.0.9:1');
  const config = unwrapOrThrow(loadConfig(at('new-fifth/config.json')));
  t.strictSame([config.retainBlocks, config.http?.host, config.appSocket], [5000, '127.0.0.1', undefined]);
  t.strictSame([...config.peers.values()], ['ws://north:7000', 'ws://south:7000', 'ws://east:7000', 'ws://10.0.0.9:1']);
  const key = { path: config.key, secret: await openKeyFile(config.key, undefined) };
  await t.rejects(joinAs('fifth', honest), { code: 'directory-not-empty' });
  t.equal(await probeGuard(config, key, load(honest).chainId), true);
});

t.test('[REC-7] a member that has joined later is backed up while it holds its sign-state', async (t) => {
  await joinAs('sixth', changed(honest, { protocol: 'raft' }));
  const config = at('new-sixth/config.json');
  const backUp = () =>
    backupCommand().parseAsync([config, '--out', at('backup-sixth'), '--without-log'], { from: 'user' });
  await withSignStateLocks((await loadNodeFiles(config)).keys, backUp);
  t.ok(existsSync(at('backup-sixth/data/sign-state')));
});

t.test("the config names the socket of the application's unit, except at an auxiliary", async (t) => {
  const app = { name: 'bank', version: 1, code: thiefKey, settings: '{}' };
  const file = changed(honest, { app, protocol: 'cheap-paxos', members: [own, ...others.slice(0, 2)] });
  for (const name of ['south', 'east']) await joinAs(name, file);
  const unit = readFileSync(projectPath('deploy/synod-app.service'), 'utf8');
  t.match(unit, `--socket ${read(at('new-south/config.json')).appSocket} `);
  t.equal(read(at('new-east/config.json')).appSocket, undefined);
});
