// The EVM's front beside the own port of the same geth, under a flood, and after a switch of each setting.
// Suite: wide.

import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { WebSocket } from 'ws';
import { abciSetup } from '../../../apps/drivers/abci/setup.ts';
import { evmSetup } from '../../../apps/drivers/evm/setup.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { CHAIN_ID, EthAccount, funding, transactionHash } from '../../../lab/bench/harness/ethereum.ts';
import { eventually } from '../../support/eventually.ts';
import { freePort } from '../../support/hosts/epoch-net.ts';
import { LoneGeth } from '../../support/ledgers/lone-geth.ts';
import { needs, shortFolder } from '../../support/ledgers/programs.ts';

t.setTimeout(0);
const alice = new EthAccount('alice');
const settings = { chainId: CHAIN_ID, alloc: funding([alice]) };
const reference = readFileSync(projectPath('docs/applications/drivers.md'), 'utf8');
const call = (method: string, params: unknown = [], id = '1') =>
  `{"jsonrpc":"2.0","id":${id},"method":"${method}","params":${JSON.stringify(params)}}`;
const notification = '{"jsonrpc":"2.0","method":"eth_chainId"}';
const chainId = call('eth_chainId');

type Asked =
  string | { readonly body?: string; readonly method?: string; readonly headers?: object; readonly ws?: string };

async function ask(url: string, asked: Asked): Promise<string> {
  const { body = chainId, method = 'POST', headers, ws } = typeof asked === 'string' ? { body: asked } : asked;
  if (ws !== undefined) {
    const socket = new WebSocket(url, { origin: ws });
    return once(socket, 'open').then(() => `${socket.terminate()}`, String);
  }
  const answer = await fetch(url, { method, body, headers: { 'content-type': 'application/json', ...headers } });
  return `${answer.status} ${answer.headers.get('access-control-allow-origin')} ${(await answer.text()).trim()}`;
}

const alike: Asked[] = [
  ...['18446744073709551617', '1.0', '-1e400', '"7"', 'null'].map((id) => call('eth_chainId', [], id)),
  ...['{', '[]', '[1]', 'null', '{"jsonrpc":"2.0","id":3}', notification, `[${notification}]`],
  `[${chainId},${notification},${call('net_version', null, '9007199254740993')}]`,
  `[${Array(1_001).fill(chainId)}]`,
  ...['eth_gasPrice', 'eth_syncing', 'eth_nothing', 'txpool_status', 'eth_getBalance'].map((each) => call(each)),
  ...['0x', 'zz', 5, '0x02c0'].map((raw) => call('eth_sendRawTransaction', [raw])),
  call('eth_call', {}),
  call('eth_call', [{ data: '0x60015ffd' }, 'latest']),
  call('eth_getBlockByNumber', ['finalized', true]),
  call('eth_getTransactionCount', ['nobody', 'pending']),
  call('eth_subscribe', ['newHeads']),
  call('debug_traceCall', [{ data: '0x5f' }, 'latest', { timeout: '1h' }]),
  ...['https://shop.example.org', 'https://app.example'].map((origin) => ({ headers: { origin } })),
  ...['https://app.example:8443', 'http://other.example', 'https://app.example.evil'].map((ws) => ({ ws })),
];

/** By words of the reference. */
const different: Record<string, Asked> = {
  'without the methods that sign': call('eth_sign', [alice.address, '0x']),
  '`rpc_modules`': call('rpc_modules'),
  'the block `pending`': call('eth_getBlockByNumber', ['pending', false]),
  'Blob transactions': call('eth_sendRawTransaction', ['0x03c0']),
  'any content type': { headers: { 'content-type': 'text/plain' } },
  'without `jsonrpc`': '{"id":1,"method":"eth_chainId"}',
  'only by POST': { method: 'PATCH' },
  'status 403': { headers: { origin: 'https://evil.example' } },
  'browser extension': { ws: 'chrome-extension://wallet' },
  '64 levels': call('eth_chainId', JSON.parse('['.repeat(70) + ']'.repeat(70))),
};

async function flood(t: Test, lone: LoneGeth): Promise<void> {
  const socket = new WebSocket(lone.url);
  t.teardown(() => socket.terminate());
  await once(socket, 'open');
  const first = once(socket, 'message');
  const tracer = '{step(){for(;;);},fault(){},result(){}}';
  socket.send(call('debug_traceCall', [{ data: '0x5b5f56' }, 'latest', { tracer, TimeOut: '100h' }]));
  for (let count = 0; count < 9_000; count++) socket.send(call('eth_call', [{ data: `0x${'00'.repeat(4_000)}` }]));
  t.equal(await lone.call('eth_estimateGas', { to: alice.address }), '0x5208', 'another user is served');
  await lone.seal();
  t.match(`${await first}`, 'execution timeout', 'the trace ends');
  t.ok(socket.bufferedAmount > 0, 'and the rest of the flood is unread');
}

async function switches(t: Test, lone: LoneGeth): Promise<void> {
  const next = {
    idleSeconds: 90,
    gasLimit: 40e6,
    feeRecipient: alice.address,
    forks: { amsterdam: '2030-01-01T00:00:00Z' },
  };
  t.strictSame(Object.keys(next), evmSetup.switchable);
  const promised = /A switch can change only .*/.exec(reference)![0].match(/\w+(?=`)/g);
  t.strictSame(promised, [...new Set([...evmSetup.switchable, ...abciSetup.switchable])]);
  const before = await lone.seal();
  lone.block = { version: 2, settings: JSON.stringify({ ...settings, ...next }) };
  t.equal((await lone.seal()).number, before.number, 'a minute makes no empty block any more');
  t.match(await lone.seal(), { miner: alice.address, slotNumber: /^0x/, gasLimit: '0x1ca35ef' });
}

t.test('the front', needs('geth'), async (t) => {
  const folder = shortFolder(t, () => lone.app?.close());
  const port = await freePort();
  const origins = ['--http.corsdomain=https://*.example.org, https://APP.example', '--ws.origins=app.example'];
  const lone = new LoneGeth(join(folder, 'state'), settings, [...origins, '--gcmode=archive']);
  lone.program = join(folder, 'geth');
  const own = `--http --ws --http.port ${port} --ws.port ${port} --http.api eth,net,txpool,debug`;
  writeFileSync(lone.program, `#!/bin/sh\n[ $1 = version ] || set -- "$@" ${own}\nexec geth "$@"`, { mode: 0o700 });
  await lone.open();
  lone.isOrdering = true;
  await lone.seal([alice.sign({ nonce: 0, to: '0x', gas: 16e6, data: '0xfe', tip: 0n })]);
  const both = (asked: Asked) => Promise.all([ask(lone.url, asked), ask(`http://127.0.0.1:${port}`, asked)]);
  await eventually('geth has its index', async () => !(await lone.call('eth_syncing')));
  for (const asked of alike) t.equal(...(await both(asked)), JSON.stringify(asked).slice(0, 120));
  for (const [words, asked] of Object.entries(different)) {
    t.not(...(await both(asked)), words);
    t.ok(reference.includes(words), `the reference has: ${words}`);
  }
  const raw = alice.sign({ nonce: 1, tip: 0n, feeCap: BigInt(await lone.call('eth_gasPrice')) });
  await lone.call('eth_sendRawTransaction', raw);
  const isIncluded = async () => (await lone.seal()).transactions.includes(transactionHash(raw));
  await t.resolves(eventually("the node's own price is enough, after a full block", isIncluded));
  lone.isOrdering = false;
  await t.test('a flood', { timeout: 0 }, (t) => flood(t, lone));
  await t.test('switches', { timeout: 0 }, (t) => switches(t, lone));
});
