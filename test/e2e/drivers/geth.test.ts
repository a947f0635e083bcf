// What the EVM driver needs of geth, tried on one real geth. `npm run test:geth -- PROGRAM` runs this file with another
// version, which must pass and must build the blocks whose hashes stand here.
// Suite: wide.

import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { WebSocket } from 'ws';
import { HEAVIEST } from '../../../apps/drivers/evm/cost.ts';
import { buildGethGenesis, readSettings } from '../../../apps/drivers/evm/genesis.ts';
import { fromPrefixedHex, GethProcess, hex, toHexQuantity } from '../../../apps/drivers/evm/geth.ts';
import { createSenderLookup } from '../../../apps/drivers/evm/senders.ts';
import { readTransaction } from '../../../apps/drivers/evm/transaction.ts';
import { transactionHash as orderedHash } from '../../../apps/ledger/index.ts';
import { readOptions } from '../../../hosting/contract/driver.ts';
import { HelperPrograms } from '../../../hosting/process/context.ts';
import { CHAIN_ID, EthAccount, type EthFields, funding, transactionHash } from '../../../lab/bench/harness/ethereum.ts';
import { Random, seedOf } from '../../../lab/sim/random.ts';
import { eventually } from '../../support/eventually.ts';
import { answersWith } from '../../support/ledgers/balancer.ts';
import { GETH, LoneGeth } from '../../support/ledgers/lone-geth.ts';
import { needs, shortFolder } from '../../support/ledgers/programs.ts';
import { synod } from '../../support/program.ts';

t.setTimeout(0);
const options = process.env.SYNOD_GETH ? { timeout: 0 } : needs('geth');

const [alice, bob, carol, dave] = ['alice', 'bob', 'carol', 'dave'].map((name) => new EthAccount(name)) as [
  EthAccount,
  EthAccount,
  EthAccount,
  EthAccount,
];
const [BURNER, WALLET, STORE] = ['b0', 'a1', '51'].map((byte) => `0x${byte.repeat(20)}`) as [string, string, string];
const contracts = {
  [BURNER]: { code: HEAVIEST[1]!.code },
  // Sends the whole balance to the address 0.
  [WALLET]: { code: '0x5f5f5f5f475f5af100' },
  // Stores the block's number, and writes a log.
  [STORE]: { code: '0x435f555f5fa000' },
};
/** If the driver's rules change these, the driver needs a new version. Another geth that does would fork. */
const OSAKA_HASH = '0x00c76b34145d155ae57e127a8c0acf7c4a6037be14c2f2210a45e1f2a5a262c0';
const AMSTERDAM_HASH = '0xd19f3dcbb3c824f203f94f654e0a718ce851f33428c4c96ec1f7302b577fae58';
const settings = { chainId: CHAIN_ID, alloc: { ...funding([alice, bob, carol, dave]), ...contracts } };

/** Returns a transaction whose fields are near one of geth's limits, and perhaps with one byte changed. */
function drawTransaction(random: Random, isAmsterdam: boolean): string {
  const pick = random.pick.bind(random);
  const type = pick([0, 1, 2, 2, 4, 4] as const);
  const key = `0x${'01'.repeat(32)}`;
  const authorization = () => bob.authorize(WALLET, pick([0, 1]), pick([0, 1, CHAIN_ID]));
  const fields: EthFields = {
    ...{ type, nonce: 0, chainId: random.chance(0.1) ? pick([0, 1]) : CHAIN_ID },
    to: pick(['0x', alice.address, bob.address, STORE]),
    value: pick([0n, 1n]),
    tip: random.chance(0.1) ? 10n ** 12n : pick([0n, 1n]),
    data: `0x${pick(['', '00', 'ff', '00ff'.repeat(40), 'ff'.repeat(900), '00'.repeat(pick([1, 49_152, 49_153]))])}`,
    accessList: pick([[], [], [[STORE, []]], [[STORE, [key, key]]], [[STORE, ['0x01']]], [[STORE]], '0x']),
    more: type === 4 ? [Array.from({ length: pick([0, 1, 1, 2]) }, authorization)] : [],
  };
  const needed =
    readTransaction(fromPrefixedHex(alice.sign(fields)), CHAIN_ID)?.gasNeeded(alice.address, isAmsterdam) ?? 0;
  const least = Number.isFinite(needed) && needed > 0 ? needed : 5_000_000;
  const bytes = fromPrefixedHex(
    alice.sign({ ...fields, gas: pick([least, least, least, least - 1, 2 ** 24, 2 ** 24 + 1]) }),
  );
  // The signature's parity, or one of the first bytes, which hold the lengths.
  const at = pick([bytes.length - 67, bytes.length - 32, random.between(0, Math.min(bytes.length, 150) - 1)]);
  if (random.chance(0.3)) bytes[at] = pick([0, 0x7f, 0x80, 0x81, 0xc0, 0xff, bytes[at]! ^ 1]);
  return hex(bytes);
}

for (const fork of ['Osaka', 'Amsterdam'])
  t.test(`[DRV-15] [DRV-18] under ${fork}, geth builds exactly what the driver admits`, options, async (t) => {
    const seed = Number(process.env.SYNOD_SEED ?? 1);
    t.comment(`SYNOD_SEED=${seed}`);
    const random = new Random(seedOf(seed));
    const isAmsterdam = fork === 'Amsterdam';
    const programs = new HelperPrograms();
    const directory = shortFolder(t, () => programs.stop());
    const chain = { ...programs, chainId: Buffer.of(), name: '', settings: '', options: [], directory };
    const genesis = buildGethGenesis(readSettings(JSON.stringify(settings)), '0x', undefined);
    const geth = new GethProcess(chain, readOptions([GETH, '--cache=64', '--verbosity=0'], 0), genesis);
    await geth.start(isAmsterdam ? 1 : undefined);
    const senders = createSenderLookup(geth.call);
    const { hash } = await geth.call<{ hash: string }>('eth_getBlockByNumber', 'latest', false);
    const attributes = {
      ...{ timestamp: '0x1', prevRandao: hash, parentBeaconBlockRoot: hash, suggestedFeeRecipient: STORE },
      ...{ withdrawals: [], ...(isAmsterdam && { slotNumber: '0x1' }) },
    };
    const counts = { built: 0, refused: 0 };
    const wrong: string[] = [];
    for (let left = Number(process.env.SYNOD_FUZZ ?? 400); left > 0; left--) {
      const raw = drawTransaction(random, isAmsterdam);
      const read = readTransaction(fromPrefixedHex(raw), CHAIN_ID);
      const [sender] = read === null ? [] : await senders.recover([read.signature]);
      const isAdmitted = sender === alice.address && read!.gas >= read!.gasNeeded(sender, isAmsterdam);
      const error = await geth.call('testing_buildBlockV1', hash, attributes, [raw], '0x').then(() => null, String);
      counts[error === null ? 'built' : 'refused'] += 1;
      // A changed byte makes another sender, who has no money. geth must then have no other objection first.
      const isPoor =
        Boolean(sender) &&
        sender !== alice.address &&
        /insufficient funds|nonce too high|fee per gas less|gas limit reached/.test(`${error}`);
      if (
        isAdmitted !== (error === null) ||
        (sender && sender !== alice.address && !isPoor && read!.gas >= read!.gasNeeded(sender, isAmsterdam))
      )
        wrong.push(`${raw.slice(0, 600)}: ${error}`);
    }
    t.same(wrong, []);
    t.ok(counts.built > 50 && counts.refused > 50, `${counts.built} built, ${counts.refused} refused`);
    const deep = Array.from({ length: 30_000 }, (_, at) => `fa${(4 * (29_999 - at)).toString(16).padStart(6, '0')}`);
    t.equal(readTransaction(fromPrefixedHex(`0x02${deep.join('')}`), CHAIN_ID), null, 'deep input');
  });

/** geth's verdicts, which the driver knows by their words. */
async function verdicts(t: Test, lone: LoneGeth): Promise<void> {
  const heavy = [0, 1, 2].map((nonce) => alice.sign({ nonce, gas: 14_900_000, to: '0x', data: '0xfe' }));
  const delegating = dave.sign({
    type: 4,
    nonce: 0,
    gas: 99_000,
    more: [[bob, carol].map((each) => each.authorize(WALLET, 0))],
  });
  const full = await lone.seal([delegating, ...heavy, alice.sign({ nonce: 3, gas: 20_000 })]);
  t.same(full.transactions, [delegating, ...heavy.slice(0, 2)].map(transactionHash), 'DRV-5: a list that overflows');
  t.match(full.withdrawals, [{ amount: '0x0' }], 'DRV-17: the debt');
  await eventually('the log names it', () => lone.output.includes('non-members has a debt of the kind overflow'));
  const thieves = [
    [bob, carol],
    [carol, bob],
  ].map(([from, to]) => from!.sign({ nonce: 1, gas: 60_000, to: to!.address }));
  const { transactions } = await lone.seal([...thieves, dave.sign({ nonce: 1, gas: 60_000, to: STORE })]);
  t.equal(transactions.length, 2, 'DRV-5: of two accounts that drain each other, one gets in');
}

async function theFork(t: Test, lone: LoneGeth): Promise<void> {
  t.same(lone.app.code.versions, [1, 2]);
  const amsterdam = new Date(1_000 * (lone.nextSecond + 1)).toISOString();
  lone.block = { version: 2, settings: JSON.stringify({ ...settings, forks: { amsterdam } }) };
  t.equal((await lone.seal()).slotNumber, undefined, 'not before its time');
  // The first has the gas that Osaka asks for its data, and Amsterdam asks more.
  const stale = dave.sign({ nonce: 2, gas: 25_000, data: `0x${'ff'.repeat(100)}` });
  const fresh = alice.sign({ nonce: 2, gas: 1_000_000, to: STORE });
  t.match(await lone.seal([stale, fresh]), {
    slotNumber: /^0x/,
    transactions: { 0: transactionHash(fresh), length: 1 },
  });
  lone.block = { version: 2, settings: JSON.stringify(settings) };
  const large = dave.sign({ nonce: 2, gas: 29_000_000, to: '0x', data: '0x6101005ff3' });
  t.match(await lone.seal([large]), { slotNumber: /^0x/, transactions: { length: 1 } }, 'no switch takes it back');
}

async function theFront(t: Test, lone: LoneGeth): Promise<void> {
  const { call, url } = lone;
  for (const method of [
    'debug_setHead',
    'admin_exportChain',
    'testing_commitBlockV1',
    'miner_setExtra',
    'eth_sendTransaction',
    'debug_traceBlockFromFile',
  ])
    await t.rejects(call(method, '0x0'), /not available/, `${method}`);
  const post = (body: string, headers = {}) => fetch(url, { method: 'POST', body, headers });
  const deep = `{"id":1,"method":"eth_call","params":${'['.repeat(20_000)}${']'.repeat(20_000)}}`;
  for (const body of ['{', '[]', 'null', '[1]', deep, '{"id":1,"method":"eth_call","params":{}}'])
    t.match(await (await post(body)).text(), /"error":\{"code":-32[67]0[02]/, body.slice(0, 40));
  const batch = await post('[{"id":"a","method":"eth_chainId"},{"id":2,"method":"net_version","params":[]}]');
  t.match(await batch.json(), [
    { id: 'a', result: toHexQuantity(CHAIN_ID) },
    { id: 2, result: `${CHAIN_ID}` },
  ]);
  const statuses = ['https://app.example', 'https://evil.example'].map(
    async (origin) => (await post('[]', { origin })).status,
  );
  t.same(await Promise.all(statuses), [200, 403], 'origins');
  await t.rejects(call('eth_sendRawTransaction', dave.sign({ type: 3, nonce: 3, more: [9, []] })), /no blobs/);
  await t.rejects(call('eth_sendRawTransaction', dave.sign({ nonce: 0 })), /nonce too low/);
  await t.rejects(
    call('eth_sendRawTransaction', new EthAccount('poor').sign({ nonce: 0, feeCap: 0n, tip: 0n, value: 0n })),
    /base fee/,
  );

  lone.isOrdering = true;
  const socket = new WebSocket(url.replace('http', 'ws'));
  t.teardown(() => socket.terminate());
  await once(socket, 'open');
  socket.send('{"id":1,"method":"eth_subscribe","params":["newHeads"]}');
  await once(socket, 'message');
  const keyless = dave.sign({ type: 0, chainId: 0, nonce: 4, to: alice.address });
  const noTip = dave.sign({ nonce: 3, tip: 0n, to: alice.address });
  for (const raw of [keyless, noTip]) t.equal(await call('eth_sendRawTransaction', raw), transactionHash(raw));
  t.equal(await call('eth_getTransactionCount', dave.address, 'pending'), '0x5');
  const announced = once(socket, 'message');
  const first = await lone.seal();
  t.equal(await call('eth_sendRawTransaction', noTip), transactionHash(noTip), 'a balancer may repeat a call');
  t.match(String(await announced), first.hash, 'a subscription');
  const synced = call<object>('eth_sendRawTransactionSync', dave.sign({ nonce: 5, to: alice.address }), 60_000);
  let receipt: object | undefined;
  void synced.then((found) => (receipt = found));
  while (receipt === undefined) await lone.seal();
  t.match(receipt, { status: '0x1' }, 'no tip, no chain id, and nonces out of order');

  const waiting = dave.sign({ nonce: 9 });
  await call('eth_sendRawTransaction', waiting);
  lone.isOrdering = false;
  await lone.seal();
  socket.terminate();
  await lone.app.close();
  await lone.open();
  await lone.seal();
  t.match(
    await call('eth_getTransactionByHash', transactionHash(waiting)),
    { nonce: '0x9' },
    'DRV-12: after a restart',
  );
}

t.test('one geth through its life', options, async (t) => {
  const started: LoneGeth[] = [];
  const folder = shortFolder(t, () => Promise.all(started.map(({ app }) => app?.close())));
  const open = (name: string, ...flags: string[]) => {
    started.push(new LoneGeth(join(folder, name), settings, flags));
    return started.at(-1)!.open();
  };
  // A flag of the driver must outrank this, as it outranks geth's default.
  process.env.GETH_HISTORY_TRANSACTIONS = '10';
  const lone = await open('first', '--http.corsdomain', 'https://app.example');
  lone.notReady = 'no-quorum';
  await answersWith(lone.url, 503);
  t.equal(await lone.call('eth_blockNumber'), '0x0', 'a node that is not ready still answers');
  lone.notReady = 'replaying';
  await eventually('calls are refused', () =>
    lone.call('eth_blockNumber').then(
      () => false,
      (error) => /replays/.test(error),
    ),
  );
  lone.notReady = null;
  await answersWith(lone.url, 200);
  await lone.seal();

  await t.test('verdicts', { timeout: 0 }, (t) => verdicts(t, lone));
  t.equal((await lone.seal()).hash, OSAKA_HASH, 'the blocks of Osaka');
  await t.test('[DRV-21] the fork', { timeout: 0 }, (t) => theFork(t, lone));
  t.equal((await lone.seal()).hash, AMSTERDAM_HASH, 'the blocks of Amsterdam');
  await t.test('the front', { timeout: 0 }, (t) => theFront(t, lone));

  await t.test('[DRV-18] a skipped transaction leaves the backlog', { timeout: 0 }, async (t) => {
    const poison = fromPrefixedHex(alice.sign({ nonce: 3, to: alice.address }));
    await lone.order([poison], Buffer.alloc(32));
    lone.block.skipped = [orderedHash(poison)];
    t.same((await lone.seal()).transactions, []);
  });

  await t.test('[DRV-7] an archive node begins with a snapshot from after the fork', { timeout: 0 }, async (t) => {
    for (let count = 0; count < 130; count++) await lone.seal();
    const stored = transactionHash(dave.sign({ nonce: 1, gas: 60_000, to: STORE }));
    t.match(await lone.call('eth_getTransactionReceipt', stored), { status: '0x1' }, 'an old receipt');
    await t.rejects(lone.call('eth_getStorageAt', STORE, '0x0', '0x3'), /state|trie/);
    await t.rejects(lone.call('debug_traceTransaction', stored), /ask an archive node/);
    const snapshot = await lone.app.takeSnapshot();
    const chunks = [];
    for (let index = 0; index < snapshot.chunks; index++) chunks.push(await lone.app.readChunk(snapshot, index));
    const archive = await open('archive', '--gcmode', 'archive');
    await archive.app.restore(snapshot, chunks);
    await archive.app.close();
    archive.second = lone.second;
    archive.block = lone.block;
    await archive.open();
    // geth indexes in the background.
    const ask = (method: string, ...params: unknown[]) =>
      eventually(`the archive node answers ${method}`, async () => {
        await archive.seal();
        return archive.call(method, ...params).catch(() => null);
      });
    t.equal(Number(await ask('eth_getStorageAt', STORE, '0x0', '0x3')), 3, 'old state');
    t.match(await ask('debug_traceTransaction', stored, { tracer: 'callTracer' }), { to: STORE }, 'an old trace');
    t.match(await ask('eth_getProof', STORE, [], '0x3'), { accountProof: Array }, 'an old proof');
    await t.rejects(archive.call('debug_setHead', '0x0'), /not available/);
  });

  await t.test('[DRV-1] wrong settings stop the driver', { timeout: 0 }, async (t) => {
    lone.block = { version: 2, settings: JSON.stringify({ ...settings, gasLimit: '1' }) };
    await t.rejects(lone.seal(), /wrong settings.*--patch.*gasLimit/);
  });
});

t.test('[DRV-21] a fork waits for a gas limit that is high enough', options, async (t) => {
  const folder = shortFolder(t, () => lone.app?.close());
  const lone = new LoneGeth(join(folder, 'low'), { ...settings, gasLimit: 29_950_000 });
  await lone.open();
  lone.block = { version: 2, settings: JSON.stringify({ ...settings, forks: { amsterdam: '2030-01-01T00:00:00Z' } }) };
  const hasFork = async () => (await lone.seal()).slotNumber !== undefined;
  t.same([await hasFork(), await hasFork(), await hasFork()], [false, false, true]);
});

t.test('a founding warns of a gas limit that this host cannot bear', options, async (t) => {
  const cwd = shortFolder(t, () => {});
  writeFileSync(join(cwd, 'evm.json'), JSON.stringify({ ...settings, gasLimit: 1e9 }));
  const trial = ['--app-option=--any-version', `--app-option=${GETH}`];
  const { code, stderr } = await synod(
    ['init', 'net', '--unencrypted', '--app', 'evm', '--app-settings', 'evm.json', ...trial],
    { cwd },
  );
  t.match([code, stderr], [0, /beware: the worst block takes [\d.]+ s on this host, and may take 15; lower/]);
});
