// Stock ABCI programs in production: a liar, kills under load, a power failure, a backup, and a skip.
// Suite: wide, split.

import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { setTimeout as pause } from 'node:timers/promises';
import t, { type Test } from 'tap';
import { txHashHex } from '../../../apps/drivers/abci/results.ts';
import { callRpc } from '../../../apps/drivers/shared/setup.ts';
import type { BundleReceipt } from '../../../client/index.ts';
import { sha256 } from '../../../hosting/contract/driver.ts';
import { eventually } from '../../support/eventually.ts';
import { answersWith, balance } from '../../support/ledgers/balancer.ts';
import { HONEST, LedgerNet, LIAR, MEMBERS } from '../../support/ledgers/ledger-net.ts';
import { installTools, needs } from '../../support/ledgers/programs.ts';
import { runsIn } from '../../support/suite.ts';

t.setTimeout(0);

type Found = { height: string; tx_result: { code: number } };
const find = (url: string, tx: Uint8Array) =>
  callRpc<Found>(url, 'tx', { hash: Buffer.from(txHashHex(tx), 'hex').toString('base64') });

const broadcast = (url: string, tx: Uint8Array | string, how = 'commit') =>
  callRpc<Found & { hash: string }>(url, `broadcast_tx_${how}`, { tx: Buffer.from(tx).toString('base64') });
/** Happens before the backup, whose check then replays it. */
type Story = (net: LedgerNet) => Promise<void>;

/** The block may also hold another bundle, such as a tick. */
async function resultsOf(net: LedgerNet, { height, firstIndex, transactionCount }: BundleReceipt): Promise<unknown[]> {
  const { results } = await net.get('node-1', `results/${height}`);
  return results.slice(firstIndex, firstIndex + transactionCount);
}

/** Sends again until the transaction is executed, and returns its height. */
async function send(net: LedgerNet, name: string, tx: Uint8Array): Promise<string> {
  const { height } = await eventually(`${name} has executed a transaction`, async () => {
    const found = await find(net.rpc(name), tx)
      .catch(() => broadcast(net.rpc(name), tx))
      .catch(() => null);
    return found?.tx_result?.code === 0 && found;
  });
  return height;
}

/** `next` makes a user's next transaction. Returns the number of those that were executed. */
async function underKills(
  t: Test,
  net: LedgerNet,
  users: number,
  next: () => Promise<Uint8Array>,
  more?: Story,
): Promise<number> {
  const liar = await net.liar();
  const junk = [Buffer.from('malformed'), Buffer.from('a=b=c'), Buffer.of(0)];
  const good = await next();
  const { rpc } = net;
  const receipt = await liar.submitBundle([junk[0]!, good, ...junk.slice(1)]);
  const { height } = receipt;
  const verdicts = (await resultsOf(net, receipt)).map((each) => each === 'applied');
  t.same(verdicts, [false, true, false, false], 'DRV-9: only the malformed transactions fail');
  t.same(await resultsOf(net, await liar.submitBundle([good])), [{ refused: 'repeated' }], 'DRV-31');
  t.match(await find(rpc('node-1'), good), { height: String(height), tx_result: { code: 0 } }, 'the first stands');

  const executed = new Map([[good, String(height)]]);
  let isOver = false;
  const load = Array.from({ length: users }, async (_, index) => {
    while (!isOver) {
      const tx = await next();
      executed.set(tx, await send(net, HONEST[index % HONEST.length]!, tx));
      if (liar.writable) liar.submitBundle(junk).catch(() => undefined);
      await pause(100);
    }
  });
  await net.crash(LIAR, ['replica']);
  net.isLying = true;
  net.up(LIAR);
  const goesOn = (wanted = executed.size + 2 * users) =>
    eventually(`${wanted} transactions are executed`, () => executed.size >= wanted);
  await net.torment(goesOn).finally(() => {
    isOver = true;
  });
  await Promise.all(load);
  await net.agree();
  for (const name of MEMBERS) {
    const heights = [];
    for (const tx of executed.keys()) heights.push((await find(rpc(name), tx)).height);
    t.same(heights, [...executed.values()], `${name} has all ${executed.size} results, each in its block`);
    t.notMatch(net.supervisors.get(name)!.stdout, /panic/);
  }
  await t.rejects(broadcast(rpc('node-2'), good), /tx already exists in cache/, 'DRV-31: elsewhere, after a restart');
  await more?.(net);
  await net.ok('backup', 'net/node-1', '--out', 'backup', '--with-log');
  const { stdout } = await net.ok('backup', 'net/node-1', '--check', 'backup');
  t.match(stdout, /would restore blocks 1 to .*\(certified at height/, 'a fresh program reaches that hash');
  return executed.size;
}

async function start(net: LedgerNet, settings: object, options: string[]): Promise<void> {
  await net.found({ app: 'abci', settings, options });
  for (const name of MEMBERS) net.up(name);
  await net.agree();
}

async function keysAndValues(t: Test, command: string[], more?: Story): Promise<LedgerNet> {
  const net = new LedgerNet(t);
  await start(net, {}, command);
  let count = 0;
  await underKills(t, net, 6, async () => Buffer.from(`k${++count}=v${count}`), more);
  for (const name of MEMBERS) {
    const data = Buffer.from(`k${count}`).toString('hex');
    const found = await callRpc(net.rpc(name), 'abci_query', { path: '/store', data });
    t.match(found, { response: { value: Buffer.from(`v${count}`).toString('base64') } });
  }
  return net;
}

/** kvstore panics in Commit at a colon, which only PrepareProposal removes. */
async function colons(t: Test, net: LedgerNet): Promise<void> {
  const { hash, height } = await broadcast(net.rpc('node-1'), 'a:b');
  t.equal(hash, txHashHex(Buffer.from('a=b')), 'the user gets the hash of the rewritten bytes');
  await net.get('node-2', `results/${height}`);
  t.match(await find(net.rpc('node-2'), Buffer.from('a=b')), { height });
  await t.rejects(broadcast(net.rpc('node-2'), 'a:b', 'sync'), /Internal error tx already exists in cache$/);

  const liar = await net.liar();
  const txs = ['p=1', 'p=1', 'q=1', 'c:d', 'r=1'].map((text) => Buffer.from(text));
  const poison = txHashHex(txs[3]!).toLowerCase();
  const stopped = await liar.submitBundle(txs);
  await eventually('why advises the skip', async () => {
    const { stdout } = await net.synod('why', '--network', 'net/node-1');
    return stdout.includes(`synod change app skip ${poison}`);
  });
  await net.decide('change', 'app', 'skip', poison.toUpperCase());
  await net.agree();
  const results = await resultsOf(net, stopped);
  t.same(results, ['applied', { refused: 'repeated' }, 'applied', { refused: 'skipped' }, 'applied'], 'APP-48');
  const { block } = await callRpc<{ block: { data: object } }>(net.rpc('node-1'), 'block', { height: stopped.height });
  t.same(block.data, { txs: ['p=1', 'q=1', 'r=1'].map(btoa) }, 'the results of the failed tries are gone');
  await t.rejects(broadcast(net.rpc('node-1'), 'c:d'), /signed to skip/);

  writeFileSync(net.path('next.json'), JSON.stringify({ refusePattern: ':', idleSeconds: 1 }));
  await net.decide('change', 'app', 'switch', '2', '--settings', 'next.json');
  const filtered = await liar.submitBundle([Buffer.from('e:f')]);
  t.same(await resultsOf(net, filtered), [{ refused: 'filtered' }], 'DRV-32: a switch ends the whole kind');
}

async function behindABalancer(t: Test, net: LedgerNet): Promise<void> {
  for (const name of ['node-4', 'node-5']) await net.join(name);
  const { url, balancer } = await balance(t, net);
  const txs = Array.from({ length: 80 }, (_, index) => Buffer.from(`balanced${index}=1`));
  for (const tx of txs) await broadcast(url, tx, 'sync');
  const { height } = await eventually('the last is executed', () => find(url, txs.at(-1)!).catch(() => null));
  for (const name of MEMBERS.slice(2)) await net.crash(name);
  for (const name of ['node-4', 'node-5']) await answersWith(net.rpc(name), 503);
  await eventually('the balancer knows', () => /backend .?ready.? has no server/.test(balancer.stderr));
  t.match(await find(url, txs.at(-1)!), { height }, 'without a quorum, no node is ready, and reads go on');
}

if (runsIn('wide'))
  t.test("CometBFT's kvstore, over TCP", needs('abci-cli'), async (t) => {
    const command = 'abci-cli kvstore --address tcp://127.0.0.1:{port} --persist {dir}'.split(' ');
    const net = await keysAndValues(t, command, (net) => colons(t, net));
    const url = net.rpc('node-1');
    for (const time of ['once', 'again'])
      t.match(await broadcast(url, 'no', 'sync'), { code: 2 }, `CheckTx refuses ${time}`);
    const search = (query: string, more = {}) => callRpc(url, 'tx_search', { query, ...more });
    t.match(await search("app.key='k2' AND tx.height>=1"), { total_count: '1' });
    t.match(await search("app.noindex_key='index is working'"), { total_count: '0' });
    t.match(await search('tx.height > 0', { per_page: '2', page: '2' }), { txs: { length: 2 } });
    await t.rejects(search("app.key='a' OR 1=1"), /a query has/);
    await t.rejects(callRpc(url, 'block', { height: '999999' }), /not available/);
    await t.rejects(callRpc(url, 'constructor'), /Method not found/);
    for (const body of ['{', 'null', `[${'0,'.repeat(99)}0]`])
      t.match(await (await fetch(url, { method: 'POST', body })).json(), { error: { code: Number } }, body.slice(0, 9));
    await t.test('observers behind a balancer', needs('haproxy'), (t) => behindABalancer(t, net));
  });

// It panics at a wrong height, and at a malformed transaction.
if (runsIn('release'))
  t.test("CometBFT's strict e2e application", needs('cometbft-e2e'), async (t) => {
    const config = 'chain_id = "test"\\nlisten = "{socket}"\\ndir = "{dir}"\\n';
    await keysAndValues(t, ['sh', '-c', `printf '${config}' > {dir}/app.toml && exec cometbft-e2e {dir}/app.toml`]);
  });

if (runsIn('release'))
  t.test('an application of the Cosmos SDK, with cosmjs', needs('cosmos-app'), async (t) => {
    const net = new LedgerNet(t);
    installTools(net.dir);
    const require = createRequire(net.path('package.json'));
    const { SigningStargateClient, StargateClient } = require('@cosmjs/stargate');
    const wallet = await require('@cosmjs/proto-signing').DirectSecp256k1HdWallet.fromMnemonic(
      `${'test '.repeat(11)}junk`,
    );
    const [{ address }] = await wallet.getAccounts();
    const genesis = `{"chain_id":"cosmos-test","app_state":${execFileSync('cosmos-app', ['genesis', address])}}`;
    writeFileSync(net.path('cosmos.json'), genesis);
    const options = ['--genesis', 'cosmos.json', 'cosmos-app', 'serve', '{socket}', '{dir}'];
    await start(net, { genesisSha256: sha256(genesis).toString('hex') }, options);

    const client = await SigningStargateClient.connectWithSigner(net.rpc('node-1'), wallet, {
      broadcastPollIntervalMs: 100,
    });
    // The Cosmos SDK answers no query before block 1, which the driver orders without any user.
    await eventually('the application has its first block', () => client.getSequence(address).catch(() => null));

    const friend = 'cosmos1pkptre7fdkl6gfrzlesjjvhxhlc3r4gmmk8rs6';
    const amount = [{ denom: 'stake', amount: '1' }];
    const fee = { amount: [], gas: '200000' };
    const { code, height, transactionHash } = await client.sendTokens(address, friend, amount, fee);
    t.equal(code, 0);
    t.match(await client.searchTx(`transfer.recipient='${friend}'`), [{ hash: transactionHash }]);
    t.match(await client.getBlock(height), { header: { chainId: 'cosmos-test' }, txs: { length: 1 } });
    let { accountNumber, sequence } = await client.getSequence(address);
    const message = {
      typeUrl: '/cosmos.bank.v1beta1.MsgSend',
      value: { fromAddress: address, toAddress: friend, amount },
    };
    const next = async (): Promise<Uint8Array> => {
      const signed = await client.sign(address, [message], fee, '', {
        accountNumber,
        sequence: sequence++,
        chainId: 'cosmos-test',
      });
      return require('cosmjs-types/cosmos/tx/v1beta1/tx').TxRaw.encode(signed).finish();
    };
    const burst = [];
    while (burst.length < 100) burst.push(await next());
    // Blocks are committed meanwhile, so this needs the pending transactions to be checked again.
    for (const tx of burst) await client.broadcastTxSync(tx);
    await eventually(
      'the burst is executed',
      async () => (await client.getSequence(address).catch(() => null))?.sequence === sequence,
    );
    const executed = 1 + burst.length + (await underKills(t, net, 1, next));
    for (const name of MEMBERS)
      t.match(await (await StargateClient.connect(net.rpc(name))).getBalance(friend, 'stake'), {
        amount: String(executed),
      });
  });
