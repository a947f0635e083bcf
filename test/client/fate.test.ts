// The rules behind a transaction's fate, and `send` under random delays, with a real ledger and without a network.

import assert from 'node:assert/strict';
import { setImmediate as turn } from 'node:timers/promises';
import t from 'tap';
import { seeded } from '../../cli/app/blocks.ts';
import { ClientError } from '../../client/errors.ts';
import { awaitFate } from '../../client/ledger/await-fate.ts';
import { type Fate, fateOf, readTransaction } from '../../client/ledger/fate.ts';
import { AttemptJournal, type SenderParts, type SentFate, UserSender } from '../../client/ledger/sender.ts';
import { readSigned, type Signed } from '../../client/ledger/user-transaction.ts';
import { ChainTime } from '../../daemon/gateway/chain-time.ts';
import { UserKey } from '../../keys/user-key.ts';
import { Archive } from '../../ledger/archive.ts';
import { type Effect, Ledger, TestChain } from '../../ledger/index.ts';
import { TabStorage } from '../support/ledgers/tab-storage.ts';

const DAY_MS = 24 * 3_600_000;
const alice = new UserKey(new Uint8Array(32).fill(2));

/** Counts how often each order was paid. */
class Orders extends Ledger<number> {
  apply({ body: { order, refused } }: Signed): Effect {
    this.state.set(`order/${order}`, (this.state.get(`order/${order}`) ?? 0) + 1);
    return refused ? { refused: 'no' } : undefined;
  }
}

function world() {
  const ledger = new Orders();
  const chain = new TestChain(ledger);
  const sign = (nonce: number, body = {}, expires = chain.time) => alice.sign(chain.chainId, body, { nonce, expires });
  const paid = (order: unknown) => ledger.state.get(`order/${order}`) ?? 0;
  const nonce = () => ledger.state.get(`nonce/${alice.id}`) ?? 0;
  /** Returns the sender of a new tab, which reaches the chain directly unless `parts` says otherwise. */
  const tab = (parts: Partial<SenderParts> = {}) => {
    const all: SenderParts = {
      chainId: chain.chainId,
      storage: undefined,
      check: (bytes) => readTransaction(bytes, chain.chainId),
      next: async () => ({ nonce: nonce(), time: chain.time }),
      submit: async (bytes) => chain.submit(bytes),
      ...parts,
    };
    return new UserSender(alice, all, new AttemptJournal(all));
  };
  const unknown = (bytes: Uint8Array): Fate => {
    const { transaction, expires } = readTransaction(bytes, chain.chainId);
    return { status: 'unknown', transaction, bytes, until: expires };
  };
  return { chain, sign, paid, nonce, tab, unknown };
}

t.test('[FATE-1] [FATE-4] each fate, and the last millisecond before an expiry', async (t) => {
  const { chain, sign, nonce } = world();
  const first = sign(0);
  const equal = sign(0);
  const late = sign(2);
  t.has(chain.submit(late), { status: 'unknown', until: chain.time });
  t.has(chain.submit(first), { status: 'applied', signer: alice.id, nonce: 0 });
  t.has(chain.submit(equal), { status: 'never', reason: 'nonce-taken' }, 'an equal payment is another transaction');
  t.has(chain.submit(sign(1, { refused: true })), { status: 'refused', refused: 'no' });
  chain.time += 1;
  t.has(chain.submit(late), { status: 'never', reason: 'expired' });
  t.equal(nonce(), 2, 'an expired transaction uses no nonce');
  t.has(chain.submit(first), { status: 'applied', height: 2 }, 'a copy after the expiry changes no fate');
  const facts = { time: chain.time, epoch: 0, trust: 'byzantine' } as const;
  const judge = (bytes: Uint8Array, found: Parameters<typeof fateOf>[1]['found']) =>
    fateOf(readTransaction(bytes, chain.chainId), { ...facts, found }, () => '');
  t.has(judge(first, 1), { status: 'pruned' }, 'a used nonce after the expiry is not "never"');
  const next = chain.as(alice).send({});
  const stranger = chain.as(new UserKey(new Uint8Array(32))).send({});
  for (const other of [next, stranger]) t.throws(() => judge(first, other), { code: 'outcome-unproven' });
  t.throws(() => chain.fate(alice.sign(new Uint8Array(32), {}, { nonce: 0 })), { code: 'transaction-invalid' });
  chain.time -= 1;
  t.throws(() => chain.block(), /never goes back/);
});

t.test('[FATE-2] `init` may write a nonce, and `begin` may not', async (t) => {
  class Moving extends Orders {
    override init() {
      this.state.set('nonce/a', 5);
    }
    override begin() {
      this.state.delete('nonce/a');
    }
  }
  const chain = new TestChain(new Moving());
  t.throws(() => chain.block(), { code: 'value-invalid' });
});

t.test("[FATE-3] a ledger's own `read` cannot apply a user's transaction under another envelope", async (t) => {
  for (const [change, outcomes] of [
    [{}, 1],
    [{ signer: 'alice' }, 0],
    [{ nonce: 0, expires: 2 ** 50 }, 0],
    [{ expires: undefined as never }, 0],
  ] as const) {
    class Renaming extends Orders {
      override read(bytes: Uint8Array) {
        return { ...readSigned(bytes, this.state.chainId), ...change };
      }
    }
    const chain = new TestChain(new Renaming());
    t.equal(chain.block([alice.sign(chain.chainId, {}, { nonce: 0, expires: chain.time })]).length, outcomes);
  }
});

/** Takes unsigned JSON, which has many encodings. */
class Lenient extends Orders {
  // Only a node's copy keeps the index.
  override open = (chain: Parameters<Ledger['open']>[0]) => super.open({ ...chain, node: {} as never });
  override read = (bytes: Uint8Array): Signed => JSON.parse(Buffer.from(bytes).toString());
}
const json = (value: unknown) => Buffer.from(JSON.stringify(value));

t.test('[FATE-8] a twin that takes the nonce is the same payment', async (t) => {
  const ledger = new Lenient();
  const chain = new TestChain(ledger);
  let salts = 0;
  const send = (change: object, submit: (bytes: Uint8Array) => Fate) => {
    const parts: SenderParts = {
      chainId: chain.chainId,
      storage: undefined,
      check: (bytes) => readTransaction(bytes, chain.chainId, ledger.read),
      next: async () => ({ nonce: ledger.state.get('nonce/a') ?? 0, time: chain.time }),
      submit: async (bytes) => submit(bytes),
    };
    const sign = (_: unknown, body: object, envelope: object) =>
      json({ signer: 'a', salt: `${salts++}`, body, ...envelope, ...change });
    return new UserSender({ id: 'a', sign }, parts, new AttemptJournal(parts)).send({ order: 'x', note: 1 });
  };
  const fate = await send({}, (bytes) => {
    if (salts === 1) chain.block([json({ ...ledger.read(bytes), body: { note: 1, order: 'x' } })]);
    return chain.submit(bytes);
  });
  t.same([fate.status, ledger.state.get('order/x')], ['applied', 1]);
  for (const change of [{ salt: 'other' }, { salt: undefined }, { body: {} }, { expires: 2 ** 50 }])
    t.has(chain.fate(json({ ...ledger.read(fate.bytes), ...change })), { status: 'never' });
  for (const change of [{ salt: undefined }, { signer: 'A' }, { nonce: 0 }, { expires: 2 ** 50 }])
    await t.rejects(
      send(change, () => assert.fail('sent')),
      { code: 'transaction-invalid' },
    );
});

t.test('[FATE-8] a twin without a salt is the same payment too', async (t) => {
  const chain = new TestChain(new Lenient());
  const payment = { signer: 'a', nonce: 0, expires: 2 ** 50, body: { order: 'x' } };
  chain.block([json({ ...payment, padding: 1 })]);
  t.has(chain.fate(json(payment)), { status: 'applied' });
  t.has(chain.fate(json({ ...payment, body: { order: 'y' } })), { status: 'never' });
});

t.test('[FATE-3] [FATE-4] every signer that can use a nonce can ask for its fate', async (t) => {
  const ledger = new Lenient();
  const chain = new TestChain(ledger);
  const outcomes = (signer: string) => chain.block([json({ signer, nonce: 0, expires: chain.time, body: {} })]).length;
  t.same(['\ud800', 'a'.repeat(251), 'a'.repeat(250), ' "\n'].map(outcomes), [0, 0, 1, 1]);
  const ask = async (signer: string) => {
    const answer = await ledger.query('synod/fate', Buffer.from(`1 0 ${signer}`));
    return 'value' in answer && answer.value && JSON.parse(Buffer.from(answer.value).toString()).signer;
  };
  t.equal(await ask(' "\n'), ' "\n');
  const { find } = Archive.prototype;
  t.teardown(() => Object.assign(Archive.prototype, { find }));
  Archive.prototype.find = () => ({ height: 3, position: 0, number: 0 });
  t.equal(await ask('b'), null, 'after a collision in the index, the answer is the unused nonce');
});

t.test('[FATE-9] the bytes of an open intent are not `never` while it may be signed again', async (t) => {
  const { chain, paid, tab, unknown } = world();
  const storage = new TabStorage(new Map());
  const journal = new AttemptJournal({ chainId: chain.chainId, storage } as never);
  const fate = (bytes: Uint8Array) =>
    journal.ofIntent(readTransaction(bytes, chain.chainId), chain.fate(bytes), async (other) => chain.fate(other));
  const abandon = async (order: string) => {
    const { bytes } = await tab({ storage, submit: async (each) => unknown(each) }).send({ order });
    await tab({ storage }).send({ order: 'next' });
    return bytes;
  };
  const first = await abandon('a');
  t.has(await fate(first), { status: 'unknown' });
  await tab({ storage }).resume();
  const second = await abandon('b');
  chain.time += 60_001;
  chain.block();
  t.same([(await fate(first)).status, paid('a'), (await fate(second)).status, paid('b')], ['applied', 1, 'never', 0]);
});

t.test('[FATE-6] an id has one fate, and calls without an id are payments of their own', async (t) => {
  const { chain, paid, tab } = world();
  const sender = tab();
  const body = { order: 'a' };
  const clicks = [sender.send(body), sender.send(body)];
  body.order = 'b';
  clicks.push(sender.send(body, { id: 'b' }), sender.send(body, { id: 'b' }));
  t.match(await Promise.all(clicks), [{ nonce: 0 }, { nonce: 1 }, { nonce: 2 }, { nonce: 2 }]);
  t.same([paid('a'), paid('b'), await sender.resume()], [2, 1, []]);
  await t.rejects(sender.send({ order: 'c' }, { id: 'b' }), { code: 'id-reused' });
  await t.rejects(sender.send({}, { lifetimeMs: 1 }), { code: 'option-invalid' });

  const shared = new Map<string, string>();
  const stored = tab({ storage: new TabStorage(shared) });
  await stored.send({ order: 'd' });
  chain.time += 2 * DAY_MS;
  await stored.send({ order: 'e' });
  t.equal(shared.size, 1, 'a told intent leaves the storage after a day');
});

t.test('[FATE-6] [FATE-7] `send` throws only before it has sent, and a reload finds what it has sent', async (t) => {
  const { chain, sign, paid, tab, unknown } = world();
  const shared = new Map<string, string>();
  const storage = new TabStorage(shared);
  const down = new ClientError('node-unreachable');
  await t.rejects(tab({ storage, next: () => Promise.reject(down) }).send({ order: 'a' }), down);
  const full = Object.assign(new TabStorage(shared), { isClosed: true });
  await t.rejects(tab({ storage: full }).send({ order: 'a' }), /closed/);
  t.same([shared.size, paid('a')], [0, 0]);

  const open = await tab({ storage, submit: async (bytes) => unknown(bytes) }).send({ order: 'a' });
  t.has(open, { status: 'unknown', until: chain.time + 60_000 });
  chain.submit(sign(0));
  t.match(await tab({ storage, next: () => Promise.reject(down) }).resume(), [{ status: 'unknown', error: down }]);
  t.match(await tab({ storage }).resume(), [{ status: 'applied', id: open.id, nonce: 1, body: { order: 'a' } }]);

  await tab({ storage, submit: async (bytes) => unknown(bytes) }).send({ order: 'b' }, { id: 'b' });
  chain.submit(sign(2));
  chain.time += 60_001;
  t.match(await tab({ storage }).resume(), [{ status: 'never', id: 'b' }], 'an expired intent is not signed again');
  t.has(await tab({ storage }).send({ order: 'b' }, { id: 'b' }), { status: 'never' });
  t.same([paid('a'), paid('b')], [1, 0]);
});

t.test('[FATE-6] tabs that race, lose answers and read old nonces pay each order as they tell it', async (t) => {
  const seed = process.env.SYNOD_SEED ?? '1';
  t.comment(`SYNOD_SEED=${seed}`);
  const random = seeded(seed);
  const { chain, paid, nonce, tab, unknown } = world();
  const delay = async (turns: number) => {
    for (let left = random(turns); left > 0; left--) await turn();
  };
  const withheld: Uint8Array[] = [];
  const seen = new Set<string>();
  for (let round = 0; round < 25; round++) {
    const shared = new Map<string, string>();
    const open = () => {
      const storage = new TabStorage(shared);
      const look = () => ({ nonce: Math.max(0, nonce() - Number(random(4) === 0)), time: chain.time });
      // A write reaches the other tabs late, but before the transaction reaches a node.
      const own = new Map<string, string>();
      const view = () => new TabStorage(new Map([...shared, ...own]));
      const lagging = {
        get length() {
          return view().length;
        },
        key: (index: number) => view().key(index),
        getItem: (key: string) => view().getItem(key),
        setItem: (key: string, value: string) => void own.set(key, value),
        removeItem: storage.removeItem,
      };
      const submit = async (bytes: Uint8Array) => {
        await delay(4);
        for (const [key, value] of own) shared.set(key, value);
        if (random(12) === 0) chain.time += 40_000;
        if (random(3) === 0) chain.block(withheld.splice(0));
        if (random(5) === 0 && withheld.push(bytes)) return unknown(bytes);
        const fate = chain.submit(bytes);
        await delay(4);
        return random(5) === 0 ? unknown(bytes) : fate;
      };
      return tab({ storage: lagging, next: () => delay(4).then(look), submit });
    };
    const told: SentFate[] = [];
    const click = async (sender: UserSender, order: string) => {
      let fate = await sender.send({ order }, { id: order });
      for (; !('proof' in fate); fate = await sender.send({ order }, { id: order }))
        if (random(2) === 0) told.push(...(await open().resume()));
      told.push(fate);
    };
    const orders = [0, 1].map((order) => `${round}/${order}`);
    await Promise.all(
      [open(), open(), open()].flatMap((each, i) => [0, 1].map((j) => click(each, orders[(i + j) % 2]!))),
    );
    chain.block(withheld.splice(0));
    for (const { id, status } of told) {
      seen.add(status);
      if (status !== 'unknown') assert.equal(paid(id), status === 'applied' ? 1 : 0, `${id} is ${status}`);
    }
  }
  t.same([...seen].sort(), ['applied', 'never', 'unknown']);
});

t.test('[FATE-7] a failure of any kind is the fate `unknown`, with its cause', async (t) => {
  const { chain, sign } = world();
  const sent = readTransaction(sign(0), chain.chainId);
  const error = new ClientError('state-uncertified');
  const fate = await awaitFate(sent, { ask: () => Promise.reject(error), timeoutMs: 1 });
  t.has(fate, { status: 'unknown', until: sent.expires, bytes: sent.bytes, error });
});

t.test('a node makes a block only if a question needs it, and one serves many questions', async (t) => {
  const blocksFor = async (ageMs: number, path: string, expiresInMs = 0) => {
    const now = Date.now();
    // The new block has the old time, as it would if this node's clock were ahead.
    let height = 0;
    let decided = () => {};
    const subscribe = (events: { decided(): void }) => ({ decided } = events);
    const chain = { head: () => ({ height }), chainTime: () => now - ageMs, quorumTime: () => Date.now(), subscribe };
    const time = new ChainTime(chain as never, () => void turn().then(() => ++height && decided()));
    const ask = () => time.passFor(path, Buffer.from(`${now + expiresInMs} 0 a`));
    assert.deepEqual([...(await Promise.all([ask(), ask()])), await ask()], [height, height, 0]);
    return height;
  };
  t.equal(await blocksFor(DAY_MS, 'synod/nonce'), 1);
  t.equal(await blocksFor(DAY_MS, 'synod/fate', -1_000), 1);
  t.equal(await blocksFor(DAY_MS, 'synod/fate', DAY_MS), 0, 'the expiry has not come');
  t.equal(await blocksFor(DAY_MS, 'synod/fate', -2 * DAY_MS), 0, 'the last block proves the expiry');
  t.equal(await blocksFor(DAY_MS, 'state'), 0);
  t.equal(await blocksFor(-DAY_MS, 'synod/nonce'), 0, 'the last block is recent');
});
