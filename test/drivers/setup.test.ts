// The options and settings of the drivers, and what the commands say about wrong ones. No real program runs here.
// Suite: long, every Node.

import { chmodSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import t from 'tap';
import { type RpcParts, serveRpc } from '../../apps/drivers/abci/rpc.ts';
import { loadAbciGenesis as abciGenesis } from '../../apps/drivers/abci/setup.ts';
import { buildGethGenesis, readSettings } from '../../apps/drivers/evm/genesis.ts';
import { checkGeth, GETH_VERSIONS } from '../../apps/drivers/evm/geth.ts';
import { settingsReader } from '../../apps/drivers/shared/setup.ts';
import { checkDriverSwitch } from '../../cli/shared/driver-trial.ts';
import { projectPath, resolveAppModule } from '../../daemon/process/project-files.ts';
import { readOptions, sha256 } from '../../hosting/contract/driver.ts';
import { codeHashOf } from '../../hosting/process/code-hash.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';
import { INEXACT_JSON, LOOKALIKES, UNPORTABLE_JSON } from '../support/wire/nasty.ts';

const ADDRESS = `0x${'ab'.repeat(20)}`;
const settings = { chainId: 7, alloc: { [ADDRESS]: { balance: '1' } } };
const read = (more: object) => readSettings(JSON.stringify({ ...settings, ...more }));

t.test("the driver's options end where the program begins", async (t) => {
  t.match(readOptions([], 8545), { host: '127.0.0.1', port: 8545, command: { length: 0 } });
  const options = readOptions(['--rpc', 'a:1', '--any-version', '--rpc=[::1]:9', 'geth', '--rpc', 'x'], 1);
  t.match(options, { host: '::1', port: 9, anyVersion: true, command: ['geth', '--rpc', 'x'] });
  t.throws(() => readOptions(['--cache', '9'], 1), /--cache is unknown before the program/);
  t.throws(() => readOptions(['--rpc', '8545'], 1), /--rpc 8545 is not an address/);
});

t.test('DRV-1: a genesis file must have its hash, and a wrong switch brings no earlier settings back', async (t) => {
  const text = JSON.stringify({ chain_id: 'large', alloc: { ['CD'.repeat(20)]: { balance: '0x2' } } });
  const file = join(testdir(t, { 'genesis.json': text }), 'genesis.json');
  const genesisSha256 = sha256(text).toString('hex');
  const alloc = { [ADDRESS]: { balance: '1' }, [`0x${'cd'.repeat(20)}`]: { balance: '0x2' } };
  t.match(buildGethGenesis(read({ genesisSha256 }), '0x01', file), { alloc, extraData: '0x01' }, 'DRV-2');
  t.match(abciGenesis(JSON.stringify({ genesisSha256 }), file), { chain_id: 'large' });
  t.throws(() => buildGethGenesis(read({ genesisSha256 }), '0x', undefined), /give the file/);
  t.throws(() => buildGethGenesis(read({ genesisSha256: '0'.repeat(64) }), '0x', file), /give the file/);
  t.throws(() => buildGethGenesis(read({}), '0x', file), /leave out --genesis/);

  const clean = '{\n"chain_id": "saved"\n}\n';
  for (const saved of [
    Buffer.from(`\ufeff${clean}`, 'utf16le'),
    Buffer.from(`\ufeff${clean.replaceAll('\n', '\r\n')}`),
  ]) {
    writeFileSync(file, saved);
    for (const hash of [sha256(clean).toString('hex'), sha256(saved).toString('hex').toUpperCase()])
      t.match(abciGenesis(JSON.stringify({ genesisSha256: hash }), file), { chain_id: 'saved' }, 'as people save it');
  }

  const settingsOf = settingsReader(JSON.stringify(settings), readSettings);
  t.equal(settingsOf(JSON.stringify({ ...settings, idleSeconds: 9 })).idleSeconds, 9);
  t.throws(() => settingsOf('{"idleSeconds":9}'), /--patch.*settings.chainId/);
});

t.test('wrong settings are named by their field', async (t) => {
  t.throws(() => read({ gaslimit: 1 }), /gaslimit/);
  const rich = { balance: `0x${'f'.repeat(64)}` };
  t.throws(
    () => buildGethGenesis(read({ alloc: { [ADDRESS]: rich, ['cd'.repeat(20)]: rich } }), '0x', undefined),
    /2\^256/,
  );
  t.throws(() => read({ alloc: {} }), /settings.alloc: fund at least one/);
  t.throws(() => read({ alloc: { [ADDRESS]: { balance: 5 } } }), /alloc.0xab\w+.balance/);
  t.throws(
    () => abciGenesis('{"consensus_params":{"abci":{"vote_extensions_enable_height":"5"}}}', undefined),
    /vote ext/,
  );
  t.throws(() => abciGenesis('{"initial_height":"100"}', undefined), /initial_height/);
});

t.test('only a tested geth starts, and no flag opens another namespace', async (t) => {
  const geth = join(testdir(t), 'geth');
  const check = (version: string, ...args: string[]) => {
    writeFileSync(geth, `#!/bin/sh\necho Geth; echo Version: ${version}\n`);
    chmodSync(geth, 0o755);
    return checkGeth(readOptions(args, 1));
  };
  const tested = `${GETH_VERSIONS[0]}-stable`;
  await t.resolves(check(tested, geth, '--cache', '64', '--http.corsdomain=*'));
  await t.rejects(check('1.13.15-stable', geth), /has version 1.13.15-stable.*go install .*--any-version/);
  await t.rejects(check(`${GETH_VERSIONS[0]}-unstable`, geth), /has version/);
  await t.resolves(check('1.13.15-stable', '--any-version', geth));
  for (const flag of ['--http.api', '-ws.api=testing', '--ipcpath=x', '--authrpc.addr', '--override.osaka=9'])
    await t.rejects(check(tested, geth, flag), /is the driver's to set/, flag);
  for (const page of ['docs/applications/run-an-application.md', 'docs/applications/ethereum.md', '.ci/ledgers'])
    t.match(readFileSync(projectPath(page), 'utf8'), GETH_VERSIONS[0]!, `${page} names the newest`);
  t.match(readFileSync(projectPath('docs/applications/drivers.md'), 'utf8'), GETH_VERSIONS.join(', '));
});

t.test('a command says what is missing before it writes anything', async (t) => {
  const cwd = testdir(t, { 'evm.json': JSON.stringify(settings) });
  const run = (...args: string[]) => synod(args, { cwd, env: { PATH: cwd } });
  const hosts = ['--unencrypted', '--hosts', 'a:1,b:1,c:1,d:1', '--app', 'evm'];
  const issuer = ['--issuer', 'd75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a'];
  const refusals: [string[], RegExp][] = [
    [['dev', '--network', 'net', '--app', 'evm'], /geth is not installed; run `go install .*\[driver-unusable\]/],
    [['dev', '--network', 'net', '--app', 'abci'], /give the program's command/],
    [
      ['app', 'serve', 'abci', '--state', 'net', '--socket', 's', '--', 'nothing', '{socket}'],
      /nothing is not installed/,
    ],
    [['init', 'net', ...hosts, '--app-settings', 'evm.json'], /needs a permissioned chain/],
    [['init', 'net', ...hosts, ...issuer], /settings.chainId/],
  ];
  for (const [args, stderr] of refusals) t.match(await run(...args), { code: 2, stderr }, args.join(' '));
  t.notOk(existsSync(join(cwd, 'net')));
  t.match(
    await synod(['init', 'net', ...hosts, ...issuer, '--app-settings', 'evm.json', '--app-option', 'no-geth'], { cwd }),
    { code: 0, stderr: /beware: the settings were not tried on the program: no-geth is not installed/ },
    'with all that it needs',
  );
  t.match(JSON.parse(readFileSync(join(cwd, 'net/genesis.json'), 'utf8')), {
    parameters: { timeDriftMsMax: 2_000 },
    app: { name: 'evm', code: sha256('synod/evm').toString('hex'), settings: JSON.stringify(settings) },
  });
  t.not(codeHashOf(resolveAppModule('abci')), codeHashOf(resolveAppModule('evm')));
});

t.test('[DRV-21] a fork needs a quorum whose geths know it', async (t) => {
  // Without geth, only the driver checks.
  const { PATH } = process.env;
  process.env.PATH = '';
  t.teardown(() => void Object.assign(process.env, { PATH }));
  t.capture(process.stderr, 'write');
  const first = {
    name: 'evm',
    version: 1,
    code: codeHashOf(resolveAppModule('evm')),
    settings: JSON.stringify(settings),
  };
  const next = {
    ...first,
    version: 2,
    settings: JSON.stringify({ ...settings, forks: { amsterdam: '2030-01-01T00:00:00Z' } }),
  };
  const check = (offers: number[][]) => checkDriverSwitch({ first, current: first, next }, offers, 3);
  await t.rejects(check([[1, 2], [1, 2], [1], []]), /2 members report a program that knows the version 2, and 3 must/);
  await t.resolves(check([[1, 2], [1, 2], [1, 2], []]));
});

t.test('[EXACT-1] a genesis reaches the program exactly, or is refused', async (t) => {
  const file = join(testdir(t), 'genesis.json');
  const fromFile = (content: Buffer) => {
    writeFileSync(file, content);
    return abciGenesis(JSON.stringify({ genesisSha256: sha256(content).toString('hex') }), file);
  };
  for (const text of [...INEXACT_JSON, ...UNPORTABLE_JSON]) {
    t.throws(() => abciGenesis(`{"app_state":${text}}`, undefined), SyntaxError);
    t.throws(() => fromFile(Buffer.from(`{"app_state":${text}}`)), SyntaxError);
  }
  t.throws(() => fromFile(Buffer.from('{"app_state":"M\xfcller"}', 'latin1')), /genesis.json: not UTF-8/);
  t.throws(() => fromFile(Buffer.from('{\n"a" 1}')), /genesis.json: not JSON: .* line 2, column 5/);
  const withGas = (gas: bigint) => abciGenesis(`{"consensus_params":{"block":{"max_gas":"${gas}"}}}`, undefined);
  t.equal(withGas(2n ** 63n - 1n).consensus_params.block.max_gas, 2n ** 63n - 1n);
  t.throws(() => withGas(2n ** 63n), /max_gas/);
  t.throws(() => read({ alloc: { [ADDRESS]: {}, ['AB'.repeat(20)]: {} } }), /alloc: give each address once/);
});

t.test("[EXACT-1] the RPC hands the program a caller's bytes, or refuses them", async (t) => {
  const added: Buffer[] = [];
  const add = async (tx: Buffer) => added.push(tx) && { check: { code: 0, data: Buffer.of() } };
  const server = await serveRpc(readOptions([], 0), { mempool: { add }, node: {} } as unknown as RpcParts);
  t.teardown(() => void server.close().closeAllConnections());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const get = async (query: string) => (await fetch(`${url}/broadcast_tx_sync?${query}`)).json();
  const post = async (params: string) => {
    const body = Buffer.from(`{"id":1,"method":"broadcast_tx_sync","params":${params}}`, 'latin1');
    return (await fetch(url, { method: 'POST', body })).json();
  };
  for (const bytes of LOOKALIKES) {
    await get(`tx=0x${bytes.toString('hex').toUpperCase()}`);
    await get(`tx="${bytes.toString('hex').replace(/../g, '%$&')}"`);
    await post(`{"tx":"${bytes.toString('base64')}"}`);
    t.strictSame(added.splice(0), [bytes, bytes, bytes]);
  }
  for (const query of ['tx=0xaaa', 'tx=0xaazz', 'tx="a"&tx="b"'])
    t.match(await get(query), { error: { data: /give tx once, as 0xHEX/ } }, query);
  for (const [params, data] of [
    ['{"tx":"name=value"}', /params.tx: write the bytes in base64/],
    ['{"tx":"YQ==","tx":"Yg=="}', /"tx" names two fields/],
    ['{"tx":"YQ==","note":"\xfc"}', /not UTF-8/],
  ] as const)
    t.match(await post(params), { error: { data } }, params);
  t.strictSame(added, []);
});
