// How the EVM driver chooses a block's transactions. A model of geth judges here; e2e/drivers has the real one.
// Suite: long, background.

import t from 'tap';
import { encodeDoneMessage, QUEUE } from '../../apps/drivers/evm/backlog.ts';
import { debtKinds } from '../../apps/drivers/evm/debts.ts';
import { fromPrefixedHex } from '../../apps/drivers/evm/geth.ts';
import { Random, seedOf } from '../../lab/sim/random.ts';
import { GAS_LIMIT, ModelChain, type ModelFields, RICH, WORK } from '../support/ledgers/model-geth.ts';
import { behindObservers, type Move, play, search } from '../support/ledgers/seal-search.ts';

t.setTimeout(0);

let last = 1;
const many = (chain: ModelChain, count: number, fields: Partial<ModelFields> = {}) =>
  Array.from({ length: count }, () => chain.sign({ from: ++last, ...fields }));
const HALF = GAS_LIMIT / 2;

t.test("[DRV-4] queues share one sender's nonces, and the block has synod's order", async (t) => {
  const chain = new ModelChain();
  const raws = [0, 1, 2, 3].map((nonce) => chain.sign({ from: 1, nonce }));
  for (const [index, raw] of raws.entries()) await chain.order(['honest', 'observer'][index % 2]!, [raw]);
  const [rival, better] = [10n ** 20n + 1n, 2n * 10n ** 20n].map((price) => chain.sign({ from: 1, nonce: 1, price }));
  await chain.order('third', [raws[0]!, better!, rival!]);
  t.same(await chain.seal(), raws.with(1, better!), 'only a tenth more replaces a transaction');
  t.equal(chain.work.builds, 1);
});

t.test('[DRV-4] junk closes its queue after 32 reads, and all non-members share one', async (t) => {
  const chain = new ModelChain();
  const [late, good] = many(chain, 2);
  await chain.order('liar', [...many(chain, 1_000, { nonce: 9 }), late!]);
  for (const key of ['a', 'b', 'c']) await chain.order(key, many(chain, 100, { nonce: 9 }));
  await chain.order('honest', [good!]);
  t.equal(chain.work.all, (2 * QUEUE.wasted + 1) * WORK.read);
  t.same(await chain.seal(), [good]);
  t.same([...chain.blamed], ['liar', 'a']);
});

t.test('[DRV-4] copies of a valid transaction are no news, and close their queue too', async (t) => {
  const chain = new ModelChain();
  const { backlog } = chain;
  const copies = Array(10_000).fill(fromPrefixedHex(many(chain, 1)[0]!));
  const news = await backlog.add(
    copies,
    copies.map(() => 'liar'),
    0,
    { members: ['liar'], quorum: 1 },
  );
  t.same([news.length, [...backlog.blamed]], [1, ['liar']]);
});

t.test('[DRV-12] senders who overdraw their accounts cannot make an honest node waste its queue', async (t) => {
  const chain = new ModelChain();
  const price = (RICH * 3n) / 5n / 21_000n;
  const overdrawn = Array.from({ length: 150 }, () => ++last).flatMap((from) =>
    [0, 1].map((nonce) => chain.sign({ from, nonce, price })),
  );
  const [call] = many(chain, 1, { gas: 2_000_000 });
  await chain.send([...overdrawn, call!]);
  t.same([(await chain.seal()).includes(call!), chain.blamed.size], [true, 0]);
  await chain.close();
});

t.test('[DRV-6] a queue with a debt still gets its delegated accounts in, whatever stands before them', async (t) => {
  const chain = new ModelChain();
  const delegated = (gas: number) => chain.sign({ from: chain.delegate(++last), gas, uses: 21_000 });
  for (const queue of ['honest', 'liar']) chain.backlog.debts.charge('delegated', queue, 4 * GAS_LIMIT, 5, 1);
  const victim = delegated(350_000);
  for (let block = 0; block < 2; block++) {
    await chain.order('liar', [delegated(340_000)]);
    await chain.order('third', [delegated(330_000)]);
    await chain.order('honest', [victim]);
    await chain.seal();
  }
  t.ok(chain.blockOf.has(victim));
});

t.test(
  "[DRV-17] a liar cannot bring another queue's transactions under its debt by proposing them first",
  async (t) => {
    const copy: Move = { trick: 'copy one of the honest', by: 'liar', count: 2, gas: 21_000 };
    const { score, what } = await play([copy, { ...copy, trick: 'drain each other', count: 30 }]);
    t.ok(score <= 1, what);

    for (const kind of debtKinds) {
      const chain = new ModelChain();
      chain.backlog.debts.charge(kind, 'liar', 4 * GAS_LIMIT, 5, 1);
      const delegated = [1, 2, 3].map(() => chain.sign({ from: chain.delegate(++last), gas: 400_000 }));
      const victims = [...delegated, ...many(chain, 5, { gas: HALF, uses: 21_000 })];
      for (const queue of ['liar', 'honest']) await chain.order(queue, victims);
      t.equal((await chain.seal()).length, victims.length, `a debt of the kind ${kind}`);
    }
  },
);

t.test('[DRV-17] the same holds for a debt that begins while the block is sealed', async (t) => {
  const chain = new ModelChain();
  const victim = chain.sign({ from: chain.delegate(++last), gas: 2_000_000 });
  const drained = Array.from({ length: 30 }, () => [chain.delegate(++last), chain.delegate(++last)]).flatMap((pair) =>
    pair.map((from, index) => chain.sign({ from, gas: 30_000, drains: pair[1 - index]! })),
  );
  await chain.order('liar', [victim, ...drained]);
  await chain.order('honest', [victim]);
  t.ok((await chain.seal()).includes(victim));
  t.same(
    ['liar', 'honest'].map((queue) => chain.backlog.debts.owes('delegated', queue)),
    [true, false],
  );
});

t.test('[DRV-5] heavy transactions before an invalid one are paid for', async (t) => {
  const chain = new ModelChain();
  const heavy = many(chain, 2, { gas: HALF - 50_000 });
  await chain.order('liar', [...heavy, ...many(chain, 1, { gas: 20_000 })]);
  t.same([await chain.seal(), chain.work.builds], [heavy, 1]);
});

t.test('[DRV-17] a list that overflows leaves a debt, which outlasts a restart and which time pays off', async (t) => {
  const chain = new ModelChain();
  const modest = async (key: string) => {
    await chain.order(key, many(chain, 10, { gas: HALF, uses: 21_000 }));
    return (await chain.seal()).length;
  };
  t.equal(await modest('honest'), 10, 'declared gas does not count while the real gas fits');
  const overflow = async () => {
    await chain.order('honest', many(chain, 3, { gas: HALF }));
    t.equal((await chain.seal()).length, 2);
    chain.restart();
    const seconds = chain.backlog.debts.remainingSeconds('overflow', 'honest');
    t.same([await modest('honest'), await modest('third')], [2, 10], 'only the debtor goes by declared gas');
    while (chain.backlog.debts.owes('overflow', 'honest')) await chain.seal();
    t.equal(await modest('honest'), 10);
    return seconds;
  };
  for (const seconds of [3, 24, 188, 1_500, 1_500]) t.equal(await overflow(), seconds, 'it grows with repetition');
  while (chain.owed > 0) await chain.seal();
  t.equal(await overflow(), 3, 'and is short again when the record is paid off');
});

t.test('[DRV-5] a delegated account that is spent delays only itself', async (t) => {
  const chain = new ModelChain();
  for (let block = 0; block < 3; block++) {
    const [thief, spent, other] = [1, 2, 3].map(() => chain.delegate(++last));
    const pair = [chain.sign({ from: thief!, drains: spent! }), chain.sign({ from: spent!, drains: thief! })];
    const others = [chain.sign({ from: other! }), ...many(chain, 1, { gas: HALF })];
    await chain.order('honest', [...pair, ...others]);
    const sealed = await chain.seal();
    t.same([sealed.length, others.every((raw) => sealed.includes(raw)), sealed.at(-1)], [3, true, others[1]]);
  }
  t.ok(chain.work.all - chain.work.paid < HALF / 10, 'the heavy one ran once');
  t.same([chain.owed, chain.blamed.size], [0, 0]);
});

t.test("[DRV-5] an authorization uses up its signer's nonce, and a stale one keeps nobody out", async (t) => {
  const chain = new ModelChain();
  const authorizing = chain.sign({
    from: 1,
    gas: 99_000,
    authorizes: [
      [2, 0],
      [3, 5],
    ],
  });
  const [rival, free] = [2, 3].map((from) => chain.sign({ from }));
  await chain.order('liar', [authorizing, rival!, free!]);
  t.same([await chain.seal(), chain.work.builds], [[authorizing, free], 1]);
});

t.test('[DRV-18] only an error that the list can explain is a verdict', async (t) => {
  const sealWith = async (fails: (address: string) => string) => {
    const chain = new ModelChain();
    const good = many(chain, 5);
    const bad = chain.sign({ from: 1, fails: fails(`0x${'1'.padStart(40, '0')}`) });
    await chain.order('honest', good.slice(0, 3));
    await chain.order('liar', [bad]);
    await chain.order('third', good.slice(3));
    return { chain, good, bad, sealed: chain.seal() };
  };
  // If geth cannot read an account, it takes the account for empty.
  for (const fails of [
    () => 'pebble: input/output error',
    () => 'gas limit reached',
    (address: string) => `insufficient funds for gas * price + value: address ${address} have 0 want 9`,
    (address: string) => `nonce too high: address ${address}`,
  ]) {
    const { chain, bad, sealed } = await sealWith(fails);
    await t.rejects(sealed, fails(''));
    t.equal(chain.suspect, bad, 'the transaction is named');
    chain.backlog.isSkipped = ({ raw }) => raw === bad;
    t.equal((await chain.seal()).length, 5, 'a skip lets the chain go on');
  }
  const { chain, good, sealed } = await sealWith(() => 'intrinsic gas too low: have 1, want 2');
  t.same(await sealed, good, 'a fault that the driver has missed costs only its queue');
  await chain.order('liar', many(chain, 1));
  t.same([await chain.seal(), [...chain.blamed]], [[], ['liar']]);
});

t.test('[DRV-16] after a heavy block the chain rests for as long as a quorum has worked', async (t) => {
  const chain = new ModelChain();
  await chain.order('liar', many(chain, 1, { gas: HALF }));
  await chain.seal();
  const { head, backlog } = chain;
  const restAfter = async (key: string, ms: number, message = encodeDoneMessage(head)) => {
    await chain.order(key, [message], 1_000 * Number(head.timestamp) + ms);
    return backlog.nextSealTime(1) - Number(head.timestamp);
  };
  for (const key of ['liar', 'liar', 'stranger', 'honest']) t.equal(await restAfter(key, 10), 15, key);
  t.equal(await restAfter('third', 10, encodeDoneMessage({ ...head, hash: '0x00' })), 15, 'another block');
  t.equal(await restAfter('third', 2_100), 4);
  t.equal(await restAfter('fourth', 9_000), 4);
});

t.test('[DRV-12] a user gets the hash only when the log has the transaction, and not for a rival', async (t) => {
  const chain = new ModelChain();
  const [second, first] = [1, 0].map((nonce) => chain.sign({ from: 1, nonce }));
  t.same(await Promise.all(await chain.send([second!])), ['hash'], 'behind a gap it is announced');
  t.same(await chain.seal(), []);
  await chain.order('observer', [first!]);
  await chain.propose();
  t.same(await chain.seal(), [first, second]);

  const [own, rival] = [21_000, 21_001].map((gas) => chain.sign({ from: 1, gas }));
  chain.beforeOwn = () => chain.order('observer', [fromPrefixedHex(rival!)]);
  t.match(await Promise.all(await chain.send([own!])), [/underpriced/]);
  t.same(await chain.seal(), [rival]);
});

t.test('[DRV-6] known attacks stay within the bounds', async (t) => {
  const move = (by: Move['by'], trick: Move['trick'], count: number, gas = 21_000) => ({ by, trick, count, gas });
  const attacks = {
    'half a block, and the place of EIP-7702': [move('liar', 'burn', 2, HALF / 2), move('user', 'authorize', 3)],
    'a few spoilers in the honest queue': [move('user', 'drain each other', 3), move('liar', 'burn', 3, HALF)],
    'full blocks': [
      move('liar', 'burn', 70, 1_000_000),
      move('stranger', 'burn', 300),
      move('liar', 'copy the honest', 1),
    ],
    'gas that is only declared': [move('liar', 'declare gas', 8, 7_000_000), move('stranger', 'burn', 3, HALF)],
    'users who burn': [move('user', 'burn', 70, 1_000_000), move('liar', 'burn', 8, HALF)],
    'accounts that drain each other': [move('liar', 'drain each other', 70, 100_000)],
    'a run that never gets in': [move('liar', 'void a long run', 1_400)],
  };
  for (const [name, attack] of Object.entries(attacks)) {
    const { score, what } = await play(attack);
    t.ok(score <= 1, `${name}: ${what}`);
  }
});

t.test('[DRV-6] [DRV-17] the search finds no attack, but finds one if debts are forgotten', async (t) => {
  const seed = Number(process.env.SYNOD_SEED ?? 1);
  t.comment(`SYNOD_SEED=${seed}`);
  const { score, what, attack } = await search(new Random(seedOf(seed)), 15);
  t.ok(score <= 1, what, { attack });
  const observed = await search(new Random(seedOf(seed)), 8, behindObservers);
  t.ok(observed.score <= 1, `behind observers: ${observed.what}`, observed);
  const weak = () => Object.assign(new ModelChain(), { forgetsDebts: true });
  t.match((await search(new Random(seedOf(1)), 40, weak)).what, /^a waste of 0\.[2-9]|^a waste of 1/);
});
