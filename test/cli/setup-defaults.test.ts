// The commands that found a network or set up a node give no more access than the chain does, read values and files
// as they are meant, and refuse before they write.
// Suite: long.

import * as fs from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { applySetting } from '../../cli/shared/config-setting.ts';
import { unwrapOrThrow } from '../../cli/shared/errors.ts';
import { inspectKeyFile, resolvePublicKey } from '../../cli/shared/key-files.ts';
import { findFreePortRange } from '../../cli/shared/ports.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { accessModeOf, listOpenFields } from '../../daemon/access/openness.ts';
import { loadConfig, loadGenesis } from '../../daemon/config.ts';
import { loadKeyPair } from '../../daemon/http/key-pair.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { PrivateCa } from '../support/certificates.ts';
import { Program, synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const cwd = testdir(t);
const at = (path: string) => join(cwd, path);
const run = (line: string, ...more: string[]) => synod([...line.split(' '), ...more], { cwd });
const configOf = (folder: string) => unwrapOrThrow(loadConfig(at(`${folder}/config.json`)));
const utf16 = (text: string) => Buffer.from(`\uFEFF${text.replaceAll('\n', '\r\n')}`, 'utf16le');

const issuer = toHex(SecretKey.generate().publicKey);
const plainTokens = { code: 2, stderr: /tokens at http:.*without TLS.*--allow-http/s };
await run(`init closed --unencrypted --issuer ${issuer.toUpperCase()}`);

t.test('a network beyond loopback needs --issuer or --open', async (t) => {
  const init = 'init net --unencrypted --protocol raft';
  for (const where of ['--hosts 127.0.0.1:7000,b:7000,c:7000', '--host 0.0.0.0'])
    t.match(await run(`${init} ${where}`), { code: 2, stderr: /no issuer.*--issuer.*--open/s }, where);
  t.match(await run(`${init} --host 0.0.0.0 --base-port 7000 --issuer ${issuer}`), plainTokens);
  for (const hosts of ['a:7000,a:7000,c:7000', 'a:7000,a:8000,c:7000'])
    t.match(await run(`${init} --open --hosts ${hosts}`), { code: 2, stderr: /two replicas would listen at a:/ });
  t.notOk(fs.existsSync(at('net')));

  t.match(await run(`${init} --hosts 127.0.0.1:7000,127.0.0.1:7001,127.0.0.1:7002`), { code: 0 });
  t.equal(configOf('net/node-0').listen.host, '127.0.0.1', 'a network on loopback listens only there');
});

t.test('a new observer gives no more access than its chain', async (t) => {
  const made = await run('observe closed/genesis.json --init --unencrypted', "o'neil $1");
  t.match(made, { code: 0, stderr: String.raw`synod node token create NAME 'o'\''neil $1' --role` });
  await run('observe net/genesis.json early --init --unencrypted');
  await run('observe closed/genesis.json shared --init --unencrypted --leave-open');

  for (const role of ['read', 'submit'] as const) {
    t.equal(accessModeOf(configOf("o'neil $1"), role, true), 'token');
    t.equal(accessModeOf(configOf('early'), role, false), 'open');
    t.equal(accessModeOf(configOf('early'), role, true), 'token', 'the chain has got an issuer since its genesis');
    t.equal(accessModeOf(configOf('shared'), role, true), 'open');
  }
  t.match(await run('observe net/genesis.json early --init --http 0.0.0.0:8100'), { code: 2, stderr: /access-open/ });
});

t.test('[REC-7] a restore opens a permissioned chain only with --leave-open', async (t) => {
  await run('observe closed/genesis.json public --init --unencrypted --leave-open --http 0.0.0.0:8100');
  for (const name of ['shared', 'public']) await run(`backup ${name} --out ${name}.backup --without-log`);
  const restore = (name: string, line: string) => run(`restore ${name}.backup --force --to ${line}`);

  t.match(await restore('shared', 'shut'), { code: 0, stdout: /now requires tokens.*--leave-open/ });
  t.same(listOpenFields(configOf('shut')), []);
  t.match(await restore('shared', 'ajar --leave-open'), { code: 0, stdout: /warning: .*without a token/ });
  t.same(listOpenFields(configOf('ajar')), listOpenFields(configOf('shared')));

  t.match(await restore('public', 'plain'), plainTokens);
  t.match(await restore('public', 'plain --allow-http'), { code: 0 });
  t.same(listOpenFields(configOf('plain')), []);
});

t.test('a passphrase in the environment encrypts the key of a new observer, which then starts', async (t) => {
  const port = await findFreePortRange('127.0.0.1', 1);
  const env = { SYNOD_PASSPHRASE: 'a long passphrase' };
  const observer = new Program(['observe', 'closed/genesis.json', 'trial', '--port', `${port}`], { cwd, env });
  t.teardown(() => observer.end());
  await observer.printed('observing');
  t.ok(inspectKeyFile(at('trial/replica.key')).encrypted);
});

t.test('no config takes tokens without TLS beyond loopback, unless an option says so', async (t) => {
  const { chainId } = unwrapOrThrow(loadGenesis(native, at('closed/genesis.json'))).genesis;
  const chain = toHex(chainId).toUpperCase();
  const joinAs = `genesis join closed/genesis.json --chain ${chain} --to pod --name a --address ws://a:1 --unencrypted`;
  const plainPort = '--tls-cert c --tls-key k --set http.roles.read={"host":"::","port":1,"tls":false}';
  const pod = 'observe closed/genesis.json pod --init --unencrypted --http 0.0.0.0:8000';
  for (const line of [`${joinAs} --set http.host=10.0.0.1`, `${joinAs} ${plainPort}`, pod])
    t.match(await run(line), plainTokens, line);
  t.notOk(fs.existsSync(at('pod')));

  t.match(await run(`${pod} --allow-http`), { code: 0 });
  t.match(await run(pod), { code: 0 }, 'the pod of an older chart starts on its volume');
  t.match(await run('observe closed/genesis.json shared --init --close --http 0.0.0.0:8000'), plainTokens);
});

t.test('[AUTH-30] every command that writes a config refuses the same exposures', async (t) => {
  const linesFor = (network: string) => {
    const genesis = `${network}/genesis.json`;
    const chain = toHex(unwrapOrThrow(loadGenesis(native, at(genesis))).genesis.chainId);
    return {
      join: `genesis join ${genesis} --chain ${chain} --name a --address ws://127.0.0.1:1 --unencrypted --to`,
      observe: `observe ${genesis} --init --unencrypted`,
    };
  };
  const local = linesFor('net');
  const closed = linesFor('closed');
  const listen = '--listen 0.0.0.0:7000';
  const cases: [command: string, options: string, consent: string][] = [
    [local.join, listen, '--open'],
    [local.join, '--set http.host=::', '--open'],
    [local.join, '--set listen.behindProxy=true', '--open'],
    [local.observe, `--close ${listen}`, '--open'],
    [local.observe, '--leave-open --set listen.host=::', '--open'],
    [closed.join, `--set reading=open ${listen}`, '--leave-open'],
    [closed.observe, `--set reading=open ${listen}`, '--leave-open'],
  ];

  for (const [index, [command, options, consent]] of cases.entries()) {
    const line = `${command} door-${index} ${options}`;
    t.match(await run(line), { code: 2, stderr: new RegExp(`anybody who reaches.*or add ${consent} `, 's') }, line);
    t.notOk(fs.existsSync(at(`door-${index}`)));
    t.match(await run(`${line} ${consent}`), { code: 0 }, consent);
  }

  const saved = fs.readFileSync(at('early/config.json'));
  t.match(await run(`${local.observe} early --close ${listen}`), { code: 2, stderr: /--open/ }, 'an edit');
  t.strictSame(fs.readFileSync(at('early/config.json')), saved);
  t.match(await run(`${local.observe} door-3 --port 8200`), { code: 0 }, 'an earlier exposure stays allowed');
});

t.test('--set reads a value by the type of its field', async (t) => {
  const document = {};
  const settings = ['dataDir=2030', 'member=true', 'retainBlocks=all', 'retainMiB=100', 'scrub.percent=2.5'];
  for (const setting of [
    ...settings,
    'http=null',
    'appOptions=["1.000"]',
    'listen.behindProxy=true',
    'sources.a=ws://a',
  ])
    applySetting(document, setting);
  t.strictSame(document, {
    dataDir: '2030',
    member: 'true',
    retainBlocks: 'all',
    retainMiB: 100,
    scrub: { percent: 2.5 },
    http: null,
    appOptions: ['1.000'],
    listen: { behindProxy: true },
    sources: { a: 'ws://a' },
  });

  for (const setting of [
    'retainMiB=100.000',
    'retainBlocks=1e6',
    'scrub.percent=1.000',
    'limits={"clientsMax":10.000}',
    'listen={"port":1,"port":2}',
    'listen.behindProxy=no',
    'http.names=a',
    'constructor.name=a',
  ])
    t.throws(() => applySetting({}, setting), { message: /^--set / }, setting);
});

t.test('a bad config or genesis file is refused with its cause, and without its content', async (t) => {
  const file = at('bad.json');
  const cases: [string, RegExp][] = [
    ['{\n  "key": secret\n}', /^not JSON: unexpected character at line 2, column 10$/],
    ['{"key": 1, "key": 2}', /"key" names two fields/],
    [' '.repeat((1 << 20) + 1), /larger than/],
  ];
  for (const [text, problem] of cases) {
    fs.writeFileSync(file, text);
    t.match(loadConfig(file), { problem });
    t.match(loadGenesis(native, file), { problem });
  }
});

t.test('a config, a public key and TLS files read alike from Windows', async (t) => {
  const { retainBlocks: _, ...document } = JSON.parse(fs.readFileSync(at('net/node-0/config.json'), 'utf8'));
  fs.writeFileSync(
    at('net/node-0/config.json'),
    utf16(JSON.stringify({ ...document, clients: { a: issuer.toUpperCase() } })),
  );
  t.match(configOf('net/node-0'), { retainBlocks: 'all', clients: { a: issuer } });

  const blob = Buffer.from(`0000000b${Buffer.from('ssh-ed25519').toString('hex')}00000020${issuer}`, 'hex');
  fs.writeFileSync(at('issuer.pub'), utf16(`ssh-ed25519 ${blob.toString('base64')} me\n`));
  t.equal(toHex(resolvePublicKey(at('issuer.pub'))), issuer);
  t.throws(() => resolvePublicKey(issuer.slice(1)), { message: /^the public key: .* is invalid/ });

  const files = new PrivateCa(cwd).issue('tls', { hosts: 'DNS:localhost' });
  for (const file of [files.certFile, files.keyFile]) fs.writeFileSync(file, utf16(fs.readFileSync(file, 'utf8')));
  await t.resolves(loadKeyPair(files));
});

t.test('no key is written unless all files of the command can be', async (t) => {
  fs.writeFileSync(at('next.key.sign-state'), 'of another key');
  t.match(await run('keys generate next.key --unencrypted --sign-state closed'), { code: 2, stderr: /output-exists/ });
  t.match(await run('keys generate next.key nowhere/b.key --unencrypted'), { code: 2, stderr: /output-unusable/ });
  t.match(await run('keys generate next.key ./next.key --unencrypted'), { code: 2, stderr: /named twice/ });
  t.notOk(fs.existsSync(at('next.key')));
});
