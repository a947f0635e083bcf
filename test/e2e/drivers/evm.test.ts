// Four stock geths in production: a liar, kills under load, a power failure, proofs, a fork, a backup, and observers
// that join after pruning. The log is pruned only after 160 EVM blocks, so this takes at least as many seconds.
// Suite: release, alone.

import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { cpSync, existsSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { RLP } from '@ethereumjs/rlp';
import t, { type Test } from 'tap';
import { checkHeaders } from '../../../apps/drivers/evm/export-file.ts';
import { fromPrefixedHex, hex, toHexQuantity } from '../../../apps/drivers/evm/geth.ts';
import { callRpc } from '../../../apps/drivers/shared/setup.ts';
import { fetchAccountProof, verifyAccountProof } from '../../../client/ledger/evm.ts';
import { CHAIN_ID, EthAccount, funding, transactionHash } from '../../../lab/bench/harness/ethereum.ts';
import { eventually } from '../../support/eventually.ts';
import { balance } from '../../support/ledgers/balancer.ts';
import { HONEST, LedgerNet, LIAR, MEMBERS } from '../../support/ledgers/ledger-net.ts';
import { needs } from '../../support/ledgers/programs.ts';

t.setTimeout(0);

const users = Array.from({ length: 8 }, (_, index) => new EthAccount(`user ${index}`));
const [alice, bob, carol, mallory] = ['alice', 'bob', 'carol', 'mallory'].map((name) => new EthAccount(name)) as [
  EthAccount,
  EthAccount,
  EthAccount,
  EthAccount,
];
const PAYEE = `0x${'bb'.repeat(20)}`;
const settings = { chainId: CHAIN_ID, idleSeconds: 1, alloc: funding([...users, alice, bob, carol, mallory]) };

type EthReceipt = Record<'blockHash' | 'status', string>;
type EthBlock = Record<'slotNumber' | 'hash' | 'number' | 'gasLimit' | 'timestamp' | 'extraData', string>;

class EvmNet extends LedgerNet {
  /** On a busy machine a node may be behind for a moment. */
  call = async <Result>(name: string, method: string, ...params: unknown[]): Promise<Result> => {
    const answer = await eventually(`${name} is not behind`, () =>
      callRpc<Result>(this.rpc(name), method, params).then(
        (result) => ({ result }),
        (error: unknown) => !/is behind/.test(`${error}`) && { error },
      ),
    );
    if ('error' in answer) throw answer.error;
    return answer.result;
  };
  block = (name: string, number = 'latest') => this.call<EthBlock>(name, 'eth_getBlockByNumber', number, false);
  receipt = (name: string, raw: string) =>
    this.call<EthReceipt | null>(name, 'eth_getTransactionReceipt', transactionHash(raw));

  /** Waits until the node's newest block has this property. A node that starts does not answer yet. */
  hasHead = (name: string, what: string, holds: (head: EthBlock) => boolean = () => true) =>
    eventually(`${name} has ${what}`, () => this.block(name).then(holds, () => false));
  hasReceipt = (name: string, raw: string) =>
    eventually(`${name} has the receipt of ${transactionHash(raw)}`, () => this.receipt(name, raw).catch(() => null));

  /** Sends again until there is a receipt, as a wallet does, and at a wallet's pace. */
  send(raw: string, name: string): Promise<EthReceipt> {
    return eventually(`${name} has executed ${transactionHash(raw)}`, async () => {
      await this.call(name, 'eth_sendRawTransaction', raw).catch(() => undefined);
      await pause(200);
      return this.receipt(name, raw).catch(() => null);
    });
  }
}

/** Returns transactions that no block can hold. Some pass the precheck. */
function poison(): Buffer[] {
  const faults = [
    { gas: 20_000 },
    { chainId: 1 },
    { nonce: 7 },
    { gas: 2 ** 30 },
    { feeCap: 1n },
    { value: 10n ** 30n },
  ];
  const blob = mallory.sign({ type: 3, nonce: 0, more: [9, [`0x01${'00'.repeat(31)}`]] });
  const signed = [...faults.map((fault) => mallory.sign({ nonce: 0, ...fault })), blob];
  return [
    ...signed.map(fromPrefixedHex),
    Buffer.from('garbage'),
    Buffer.of(2, 0xff, 0xff),
    Buffer.of(0xc0),
    randomBytes(9_000),
  ];
}

async function besideALiar(t: Test, net: EvmNet): Promise<void> {
  const liar = await net.liar();
  const authority = Buffer.concat([Buffer.of(5), RLP.encode([CHAIN_ID, PAYEE, 0])]);
  const kinds = {
    legacy: alice.sign({ type: 0, nonce: 0 }),
    'an access list': alice.sign({ type: 1, nonce: 1 }),
    '100 kB of data': alice.sign({ nonce: 2, gas: 5_000_000, data: hex(randomBytes(100_000)) }),
    'set code': alice.sign({
      type: 4,
      nonce: 3,
      gas: 100_000,
      more: [[[CHAIN_ID, PAYEE, 0, ...bob.signature(authority)]]],
    }),
    'a delegated sender': bob.sign({ nonce: 1 }),
  };
  const junk = poison();
  for (const [kind, raw] of Object.entries(kinds)) {
    // This copy has the same sender and nonce, and an access list that geth cannot decode.
    const copy = fromPrefixedHex(raw.replace(/c0(01|80)(a0|9f)/, '80$1$2'));
    const lies = [...(hex(copy) === raw ? [] : [copy]), ...junk];
    const timer = setInterval(() => liar.writable && liar.submitBundle(lies).catch(() => undefined), 200);
    const { status } = await net.send(raw, 'node-1').finally(() => clearInterval(timer));
    t.equal(status, '0x1', `DRV-5: beside a liar, ${kind}`);
  }
  // Each creates a contract whose code loops for ever.
  const burners = [2, 3, 4, 5].map((nonce) =>
    bob.sign({ nonce, gas: 16e6, feeCap: 10n ** 10n, to: '0x', data: '0x5b5f56' }),
  );
  const burnt = await Promise.all(burners.toReversed().map((raw) => net.send(raw, 'node-2')));
  t.ok(new Set(burnt.map(({ blockHash }) => blockHash)).size > 1, 'DRV-12: more gas than a block has');
  t.equal(await net.call('node-1', 'eth_getTransactionCount', mallory.address, 'latest'), '0x0', 'no poison counts');
}

/** Returns the block in which each transaction with a receipt was. */
async function underKills(net: EvmNet): Promise<Map<string, string>> {
  const receipts = new Map<string, string>();
  let isOver = false;
  const load = users.map(async (user, index) => {
    for (let nonce = 0; !isOver; nonce += 4) {
      const raws = [0, 1, 2, 3].map((more) => user.sign({ nonce: nonce + more, to: PAYEE }));
      const name = HONEST[index % HONEST.length]!;
      await Promise.all(raws.map(async (raw) => receipts.set(raw, (await net.send(raw, name)).blockHash)));
    }
  });
  await net.crash(LIAR, ['replica']);
  net.isLying = true;
  net.up(LIAR);
  const goesOn = (wanted = receipts.size + 40) =>
    eventually(`there are ${wanted} receipts`, () => receipts.size >= wanted);
  await net.torment(goesOn).finally(() => {
    isOver = true;
  });
  await Promise.all(load);
  return receipts;
}

async function proofs(t: Test, net: EvmNet, balance: bigint): Promise<void> {
  const { genesis } = net;
  const { height } = await eventually('node-1 answers', () => net.status('node-1'));
  const prove = (address: string, slots: bigint[]) =>
    fetchAccountProof({ genesis, urls: MEMBERS.map(net.api), address, slots, height });
  const text = await prove(PAYEE, [3n]);
  t.match(
    await verifyAccountProof(text, genesis, PAYEE),
    { balance, nonce: 0n },
    'DRV-8: no payment is lost or doubled',
  );
  const nobody = `0x${'cc'.repeat(20)}`;
  const absent = await verifyAccountProof(await prove(nobody, [0n]), genesis, nobody);
  t.same([absent.balance, absent.storage.get(0n)], [0n, 0n], 'an absent account');
  const file = JSON.parse(text);
  const [header, nodes, ...rest] = RLP.decode(`0x${file.proof}`) as Uint8Array[][];
  const withProof = (...parts: unknown[]) => ({ proof: hex(RLP.encode(parts as Uint8Array[][])).slice(2) });
  for (const [lie, fields] of Object.entries({
    'a path that is cut short': withProof(header, nodes!.slice(0, -1), ...rest),
    'no path': withProof(header, [], ...rest),
    'a header with one more byte': withProof([Buffer.concat([header![0]!, Buffer.of(0)])], nodes, ...rest),
    "another account's path": { value: alice.address.slice(2) },
    'no proof': { proof: null },
  }))
    await t.rejects(
      verifyAccountProof(JSON.stringify({ ...file, ...fields }), genesis, null),
      { code: 'value-unproven' },
      lie,
    );
  await t.rejects(verifyAccountProof(text, genesis, alice.address), { code: 'value-unproven' }, 'another account');
  const fewer = JSON.stringify({ ...file, statements: file.statements.slice(0, 2) });
  await t.rejects(verifyAccountProof(fewer, genesis, PAYEE), { code: 'state-uncertified' });
}

/** Raises the gas limit, and schedules Amsterdam for now. */
async function theSwitch(t: Test, net: EvmNet): Promise<void> {
  const next = { ...settings, gasLimit: 40e6, forks: { amsterdam: new Date().toISOString() } };
  for (const [slip, version, stderr] of [
    [{ gasLimit: '40000000' }, '2', /settings.gasLimit/],
    [{ chainId: 5 }, '2', /settings.chainId: only .* can change/],
    [{}, '1', /need the version 2/],
  ] as const) {
    writeFileSync(net.path('settings.json'), JSON.stringify({ ...next, ...slip }));
    const args = [
      'change',
      'app',
      'switch',
      version,
      '--settings',
      'settings.json',
      '--network',
      'net/node-1',
      '--out',
      'wrong.json',
    ];
    // The plan needs a report of each member, which may be late.
    await eventually(`the switch is refused with ${stderr}`, async () =>
      stderr.test((await net.synod(...args)).stderr),
    );
  }
  t.notOk(existsSync(net.path('wrong.json')), 'nothing wrong is written');
  writeFileSync(net.path('settings.json'), JSON.stringify(next));
  await net.decide('change', 'app', 'switch', '2', '--settings', 'settings.json');
  t.match((await net.synod('doctor', 'net/node-1')).stdout, /^worst-block +\w+ +the worst block takes [\d.]+ s/m);
}

/** Two observers behind the page's HAProxy. Each transfer follows the pending nonce, and one observer dies midway. */
async function behindABalancer(t: Test, net: EvmNet): Promise<void> {
  const { url } = await balance(t, net);
  const raws: string[] = [];
  for (let index = 0; index < 40; index++) {
    const nonce = Number(await callRpc(url, 'eth_getTransactionCount', [carol.address, 'pending']));
    raws.push(carol.sign({ nonce, to: PAYEE, value: BigInt(index + 1) }));
    await callRpc(url, 'eth_sendRawTransaction', [raws.at(-1)]);
  }
  // These wait behind a gap, so no block can have them while their observer lives.
  const [gap = '', ...later] = Array.from({ length: 20 }, (_, index) => carol.sign({ nonce: 40 + index, to: PAYEE }));
  await Promise.all(later.map((raw) => net.call('node-5', 'eth_sendRawTransaction', raw)));
  await net.crash('node-5');
  await callRpc(url, 'eth_sendRawTransaction', [gap]);
  for (const raw of [...raws, gap, ...later]) await net.hasReceipt('node-4', raw);
  t.pass('DRV-12: every hash has its receipt, and nothing was sent twice');
}

t.test('an EVM network in production', needs('geth'), async (t) => {
  const net = new EvmNet(t);
  // A local flag must not change a block.
  await net.found({ app: 'evm', settings, options: ['geth', '--cache', '64', '--miner.gaslimit', '5000000'] });
  for (const name of MEMBERS) net.up(name);
  await net.agree();
  await net.hasHead('node-1', 'a block');
  await eventually('the debt has a series', async () =>
    /^synod_app_debt_seconds 0$/m.test(await (await fetch(`${net.api('node-1')}/metrics`)).text()),
  );
  const first = await net.block('node-1', '0x0');
  t.match(
    [first.extraData, Number(first.gasLimit)],
    [`0x${(await net.get('node-1', 'why')).chain.chainId}`, 30e6],
    'DRV-2',
  );

  await besideALiar(t, net);
  await net.ok('backup', 'net/node-2', '--out', 'old', '--with-log');
  await net.stop('node-3');
  cpSync(net.path('node-3.state'), net.path('earlier'), { recursive: true });
  net.up('node-3');
  const receipts = await underKills(net);
  // A power failure may also undo what geth has not synced.
  await net.crash('node-3');
  rmSync(net.path('node-3.state'), { recursive: true, maxRetries: 20 });
  renameSync(net.path('earlier'), net.path('node-3.state'));
  net.up('node-3');
  await net.agree();
  const hasAll = async (name: string) => {
    await net.hasReceipt(name, [...receipts.keys()][0]!);
    const lost = [];
    for (const [raw, blockHash] of receipts)
      if ((await net.receipt(name, raw))?.blockHash !== blockHash) lost.push(raw);
    t.same(lost, [], `${name} has all ${receipts.size} receipts, each in its block`);
  };
  for (const name of MEMBERS) await hasAll(name);
  await proofs(t, net, BigInt(receipts.size));

  await theSwitch(t, net);
  await net.hasHead('node-1', 'a higher gas limit', ({ gasLimit }) => Number(gasLimit) > 30e6);
  t.match(await net.block('node-1'), { slotNumber: /^0x/ }, 'DRV-21: the fork has begun');
  t.match(
    await net.send(alice.sign({ nonce: 4, to: PAYEE }), 'node-2'),
    { status: '0x1' },
    'APP-40: also in the next epoch',
  );

  const { stdout } = await net.ok('backup', 'net/node-1', '--out', 'new', '--check');
  t.match(stdout, /'s certified state.* would restore/, 'DRV-7');
  await net.crash('node-2');
  for (const folder of ['net/node-2', 'node-2.state']) rmSync(net.path(folder), { recursive: true, maxRetries: 20 });
  await net.ok('restore', 'old', '--to', 'net/node-2', '--leave-open');
  net.up('node-2');
  t.match(
    await net.send(alice.sign({ nonce: 5, to: PAYEE }), 'node-2'),
    { status: '0x1' },
    'a restored node needs no new grant',
  );
  await net.agree();
  await hasAll('node-2');

  for (const name of MEMBERS) {
    await net.hasHead(name, '128 blocks', ({ number }) => Number(number) > 128);
    await eventually(`the log of ${name} is pruned`, async () => ((await net.status(name))?.lowest ?? 0) > 2);
  }
  // On a slow machine the other two have needed a snapshot, and dropped the blocks below it.
  for (const name of ['node-0', 'node-1']) {
    const { lowest } = await eventually(`${name} answers`, () => net.status(name));
    const { number } = await net.block(name);
    const safe = await net.block(name, toHexQuantity(Number(number) - 160));
    t.ok(lowest <= Number(safe.extraData) + 1, 'it keeps the blocks that a killed geth needs');
  }
  await net.join('node-4');
  await net.join('node-5');
  await net.hasHead('node-4', 'the chain', ({ number }) => Number(number) > 128);
  await net.nodes.get('node-4')!.printed('restored from a snapshot');
  await hasAll('node-4');
  await t.test('observers behind a balancer', needs('haproxy'), (t) => behindABalancer(t, net));

  const last = await net.block('node-1');
  t.ok(Number(last.timestamp) <= Date.now() / 1_000, 'DRV-4: the time is not ahead');
  await net.agree();
  await net.stop('node-1');
  const geth = (folder: string, ...args: string[]) =>
    execFileSync('geth', ['--datadir', folder, '--cache', '64', ...args], { cwd: net.dir, stdio: 'pipe' });
  geth('node-1.state/geth', 'export', 'chain.rlp', '0', String(Number(last.number)));
  geth('fresh', 'init', 'node-1.state/genesis.json');
  geth('fresh', 'import', '--nocompaction', 'chain.rlp');
  geth('fresh', 'export', 'again.rlp');
  await t.resolves(checkHeaders(net.path('again.rlp'), fromPrefixedHex(last.hash)), 'a fresh geth imports the chain');
  await t.rejects(checkHeaders(net.path('chain.rlp'), fromPrefixedHex(first.hash)), /certified/, 'DRV-7: another head');
  const chain = readFileSync(net.path('chain.rlp'));
  chain[100]! ^= 1;
  writeFileSync(net.path('chain.rlp'), chain);
  await t.rejects(
    checkHeaders(net.path('chain.rlp'), fromPrefixedHex(last.hash)),
    /do not form a chain/,
    'DRV-7: another header',
  );
});
