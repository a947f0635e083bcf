// How the drivers choose a block's transactions. A model of geth judges the lists here; e2e/drivers has the real one.

import { randomBytes } from 'node:crypto';
import { EventEmitter, once } from 'node:events';
import { RLP } from '@ethereumjs/rlp';
import t from 'tap';
import { EthAccount, type EthFields } from '../../bench/harness/ethereum.ts';
import { acceptedOf } from '../../drivers/abci/propose.ts';
import { readTransaction } from '../../drivers/evm/encoding.ts';
import { bytesOf, type Geth, hex, quantity } from '../../drivers/evm/geth.ts';
import { Senders } from '../../drivers/evm/precheck.ts';
import { Backlog, chooseBlock } from '../../drivers/evm/seal.ts';
import { keepTime } from '../../ledger/index.ts';

const GAS_LIMIT = 60_000_000;
const BALANCE = 10n ** 18n;
const [alice, bob, carol] = ['alice', 'bob', 'carol'].map((name) => new EthAccount(name)) as [
  EthAccount,
  EthAccount,
  EthAccount,
];
const keyOf = (submitter: number) => new Uint8Array(32).fill(submitter);

/** What the model knows about each transaction that was signed here. `used` is null if geth refuses it in any state. */
const known = new Map<string, { sender: string; nonce: number; gas: number; used: number | null }>();
const senderBySignature = new Map<string, string>();

function signed(account: EthAccount, fields: EthFields, used: number | null = 21_000): string {
  const raw = account.sign(fields);
  known.set(raw, { sender: account.address, nonce: fields.nonce, gas: fields.gas ?? 21_000, used });
  senderBySignature.set(readTransaction(raw)?.signature ?? '', account.address);
  return raw;
}

const run = (account: EthAccount, count: number, first = 0) =>
  Array.from({ length: count }, (_, index) => signed(account, { nonce: first + index }));

/** `ordered` has the transactions with their submitters, in synod's order. */
async function seal(
  ordered: [submitter: number, raws: string[]][],
  { number = 0, delegated = '', gasLimit = GAS_LIMIT } = {},
) {
  const backlog = new Backlog();
  for (const [submitter, raws] of ordered)
    for (const raw of raws) backlog.add(bytesOf(raw), keyOf(submitter), gasLimit);
  const work = { builds: 0, recovered: 0, blamed: new Set<string>() };
  const answers: Record<string, (first: never) => string> = {
    eth_getTransactionCount: () => '0x0',
    eth_getBalance: () => String(BALANCE),
    eth_getCode: (address) => (address === delegated ? '0xef0100' : '0x'),
    eth_call({ input }: { input: string }) {
      const signatures = input.slice(2).match(/.{256}/g) ?? [];
      work.recovered += signatures.length;
      return `0x${signatures.map((each) => (senderBySignature.get(each) ?? '0x').slice(2).padStart(64, '0')).join('')}`;
    },
  };
  const build = async (raws: readonly string[]) => {
    work.builds++;
    const nonces = new Map<string, number>();
    let gasUsed = 0;
    for (const raw of raws) {
      const { sender = '', nonce, gas = 0, used = null } = known.get(raw) ?? {};
      if (used === null || nonce !== (nonces.get(sender) ?? 0) || gasUsed + gas > gasLimit) return null;
      nonces.set(sender, nonce + 1);
      gasUsed += used;
    }
    return {
      executionRequests: [],
      executionPayload: {
        blockHash: '',
        transactions: raws,
        gasUsed: quantity(gasUsed),
        gasLimit: quantity(gasLimit),
        baseFeePerGas: '0x7',
      },
    };
  };
  const geth = (async (method: string, first: never) => answers[method]!(first)) as Geth;
  const blame = (key: string) => work.blamed.add(key.slice(0, 2));
  const { executionPayload } = await chooseBlock({
    backlog,
    number,
    gasLimit,
    senders: new Senders(geth),
    build,
    blame,
  });
  return { raws: executionPayload.transactions, ...work };
}

t.test('the signed bytes are those of the example in EIP-155', async (t) => {
  const r = '28ef61340bd939bc2195fe537567866003e1a15d3c71ff63e1590620aa636276';
  const s = '67cbe9d8997f761aecb703304b3800ccf555c9f3dc64214b297fb1966a3b6d83';
  const raw = `0xf86c098504a817c800825208943535353535353535353535353535353535353535880de0b6b3a76400008025a0${r}a0${s}`;
  t.match(readTransaction(raw), {
    nonce: 9n,
    cost: 10n ** 18n + 21_000n * 20n * 10n ** 9n,
    signature: `daf5a779ae972f972197303d7b574746c7ef83eadac0f2791ad23db92e4c8e53${'1b'.padStart(64, '0')}${r}${s}`,
  });
  for (let length = 4; length < raw.length; length += 2) t.equal(readTransaction(raw.slice(0, length)), null);
  t.equal(readTransaction(`${raw}00`), null);
  t.equal(readTransaction(hex(RLP.encode([randomBytes(33), ...Array(8).fill(1)]))), null, 'a long number');
  for (let round = 0; round < 2_000; round++) {
    const changed = bytesOf(raw).fill(randomBytes(1), 1 + (round % 109), 2 + (round % 109));
    readTransaction(hex(changed)); // never throws
  }
});

t.test("DRV-5: a valid list keeps synod's order, has each transaction once, and costs one build", async (t) => {
  const [[a0, a1], [b0]] = [run(alice, 2), run(bob, 1)] as [[string, string], [string]];
  const sealed = await seal([
    [1, [a0]],
    [2, [b0, a0]],
    [1, [a1]],
  ]);
  t.match(sealed, { builds: 1, recovered: 0 });
  t.strictSame(sealed.raws, [a0, b0, a1]);
});

t.test('DRV-4: a queue takes no blobs, and no more than its limits', async (t) => {
  const backlog = new Backlog();
  const add = (submitter: Uint8Array, first: number, bytes = 8) =>
    backlog.add(Buffer.concat([Buffer.of(first), randomBytes(bytes - 1)]), submitter, 2_100_000);
  for (const type of [0, 3, 5, 0x80]) add(keyOf(1), type);
  t.equal(backlog.all.size, 0);
  for (let count = 0; count < 150; count++) add(keyOf(1), 2);
  for (let count = 0; count < 20; count++) add(keyOf(2), 0xf8, 128 << 10);
  t.strictSame(
    [...backlog.queues.values()].map(({ raws }) => raws.length),
    [100, 16],
  );
  for (let count = 0; count < 300; count++) add(randomBytes(32), 2);
  t.equal(backlog.queues.size, 256);
});

t.test('DRV-5: whatever a liar orders first, the honest transactions are in the same block', async (t) => {
  const honest = run(alice, 3);
  const lies = {
    garbage: ['0x02ffff', '0xc0'],
    'a later nonce first': [honest[2]!],
    'a copy that geth cannot decode': [signed(alice, { nonce: 0, value: 2n }, null)],
    'too little gas': [signed(carol, { nonce: 0, gas: 20_000 }, null)],
    'too much gas': [signed(carol, { nonce: 0, gas: 2 ** 30, feeCap: 8n })],
    'too low a fee': [signed(carol, { nonce: 0, feeCap: 6n }, null)],
    'too little money': [signed(carol, { nonce: 0, value: BALANCE }, null)],
    'set code': [signed(alice, { type: 4, nonce: 0, more: [[]] }, null)],
  };
  for (const [lie, raws] of Object.entries(lies))
    for (const number of [0, 1])
      t.strictSame(
        (
          await seal(
            [
              [1, raws],
              [2, honest],
            ],
            { number },
          )
        ).raws,
        honest,
        lie,
      );
});

t.test('DRV-5: a flood costs one slice, whether the precheck or only geth knows its fault', async (t) => {
  const honest = run(alice, 400);
  const floods = [
    run(carol, 400, 1e6),
    Array.from({ length: 400 }, (_, nonce) => signed(carol, { nonce, gas: 1 }, null)),
  ];
  for (const flood of floods) {
    const { raws, recovered, builds, blamed } = await seal([
      [1, flood],
      [2, honest],
    ]);
    t.strictSame([raws, recovered, blamed], [honest, honest.length + 64, new Set(['01'])]);
    t.ok(builds <= 7, `${builds} builds`);
  }
});

t.test("DRV-5: a user's rival transactions, or a delegated account, spoil no honest queue", async (t) => {
  const rivals = [1n, 2n].map((value) => signed(carol, { nonce: 0, value }));
  const first = run(alice, 2);
  const second = run(bob, 2);
  const { raws, blamed } = await seal([
    [1, [rivals[0]!, ...first]],
    [2, [rivals[1]!, ...second]],
  ]);
  t.same([raws.length, raws.filter((raw) => rivals.includes(raw)).length, blamed.size], [5, 1, 0]);
  // Its first transaction empties the account.
  const drained = [signed(carol, { nonce: 0 }), signed(carol, { nonce: 1, value: 3n }, null)];
  const sealed = await seal([[1, [...drained, ...first]]], { delegated: carol.address });
  t.strictSame(sealed.raws, [...first, drained[0]]);
});

t.test('DRV-5: declared gas crowds nobody out, and too much work still fills a block', async (t) => {
  const boasts = [0, 1, 2, 3, 4].map((nonce) => signed(carol, { nonce, gas: 16e6, feeCap: 8n }));
  for (const number of [0, 1])
    t.equal(
      (
        await seal(
          [
            [1, [...boasts, '0xc0']],
            [2, run(alice, 2)],
          ],
          { number },
        )
      ).raws.length,
      7,
    );
  const { raws } = await seal(
    [
      [1, run(alice, 50)],
      [2, run(bob, 50)],
    ],
    { gasLimit: 70 * 21_000 },
  );
  t.equal(raws.length, 70);
});

t.test("DRV-5: a user's valid but unlucky transactions hide nothing behind them", async (t) => {
  const last = signed(alice, { nonce: 0 });
  const first = (fields: Partial<EthFields>) =>
    Array.from({ length: 64 }, (_, nonce) => signed(carol, { nonce, ...fields }));
  const cases = {
    'each could cost the whole balance': first({ feeCap: BALANCE / 22_000n }),
    'set code': first({ type: 4, more: [[]] }),
    'a rival empties the account': first({ value: 5n }),
  };
  const rival = signed(carol, { nonce: 0, feeCap: 8n, value: BALANCE - 8n * 21_000n });
  for (const [name, raws] of Object.entries(cases))
    for (const number of [0, 1]) {
      const sealed = await seal(
        [
          [2, [rival]],
          [1, [...raws, last]],
        ],
        { number },
      );
      t.same([sealed.raws.includes(last), sealed.blamed.size], [true, 0], name);
    }
});

t.test('DRV-6: to keep others out a submitter must fill the block, and even then only every other one', async (t) => {
  const [[one], [other]] = [run(alice, 1), run(bob, 1)] as [[string], [string]];
  const countsBeside = async (gas: number, number: number) => {
    const heavy = [0, 1, 2, 3].map((nonce) => signed(carol, { nonce, gas, feeCap: 8n }, gas));
    const ordered: [number, string[]][] = [
      [1, [...heavy, signed(carol, { nonce: 4, gas: 16e6, feeCap: 8n })]],
      [2, [one]],
      [3, [other]],
    ];
    const blocks = [await seal(ordered, { number }), await seal(ordered, { number: number + 1 })];
    return [one, other].map((raw) => blocks.filter(({ raws }) => raws.includes(raw)).length);
  };
  const counts = new Set<number>();
  for (let number = 0; number < 20; number += 2) {
    t.same(await countsBeside(14e6, number), [2, 2], 'a nearly full block has room for them');
    for (const count of await countsBeside(15e6, number)) counts.add(count);
  }
  t.same([...counts].sort(), [1, 2]);
});

t.test('DRV-13: a driver that lags ticks once', async (t) => {
  const looks = new EventEmitter();
  let height = 0;
  let ticks = 0;
  const node = { submit: async () => 0, tick: async () => 100 + ticks++ };
  const ended = keepTime(node, () => {
    if (ticks === 2) throw new Error('enough');
    looks.emit('look');
    return { height, dueAt: 0 };
  });
  for (let count = 0; count < 4; count++) await once(looks, 'look');
  t.equal(ticks, 1);
  height = 100;
  await t.rejects(ended, /enough/);
});

t.test('DRV-9: an ABCI liar loses only its own transactions, and buys few calls', async (t) => {
  const choose = async (submitters: number[], isBad: (position: number) => boolean) => {
    const calls: (readonly number[])[] = [];
    const positions = await acceptedOf({ submitters: submitters.map(keyOf) }, async (tried) => {
      calls.push(tried);
      return !tried.some(isBad);
    });
    t.strictSame(calls.at(-1), positions, 'the last call is for the chosen list');
    return { positions, calls: calls.length };
  };
  t.strictSame(await choose([1, 2, 1], () => false), { positions: [0, 1, 2], calls: 1 });
  t.strictSame((await choose([1, 1, 1, 1, 1], (position) => position === 1)).positions, [0, 2, 3, 4]);
  const flood = [...Array(5_000).fill(1), 2, 2];
  t.strictSame(await choose(flood, (position) => position < 5_000), { positions: [5_000, 5_001], calls: 19 });
  const many = Array.from({ length: 2_000 }, (_, position) => position % 250);
  t.equal((await choose(many, () => true)).calls, 258);
  await t.rejects(
    acceptedOf({ submitters: [] }, async () => false),
    /rejects an empty block/,
  );
});
