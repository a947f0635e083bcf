// The parts that ledgers share, and the rules of the examples.
// Suite: long, every Node, no build.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import Accounts from '../../apps/examples/accounts/ledger.ts';
import { users } from '../../apps/examples/accounts/users.ts';
import Auctions, { demoUsers } from '../../apps/examples/auction/ledger.ts';
import AuditLog from '../../apps/examples/audit-log/ledger.ts';
import Tickets from '../../apps/examples/tickets/ledger.ts';
import { Ledger, type OrderedBlock, type TracedStep, transactionHash } from '../../apps/ledger/index.ts';
import { openSqlite } from '../../apps/ledger/sqlite.ts';
import { TestChain } from '../../apps/ledger/test-chain.ts';
import { seededRandom } from '../../cli/app/blocks.ts';
import { MerkleMap, verifyMapProof } from '../../client/ledger/merkle-map.ts';
import { readSigned } from '../../client/ledger/user-transaction.ts';
import { moduleUrl, projectPath } from '../../daemon/process/project-files.ts';
import { BareState } from '../support/bare-state.ts';
import { testdir } from '../support/testdir.ts';

const chainId = new Uint8Array(32).fill(7);
const chainIn = (directory: string) => ({ chainId, name: 'test', directory });
const block = (height: number, transactions: Uint8Array[] = [Uint8Array.of(1)]) => ({
  height,
  hash: chainId,
  time: 9,
  version: 1,
  settings: '{}',
  submitters: [],
  transactions,
});
const once = (id: number) => ({ id: `${id}`, expires: 99 });
const flips = (bytes: Uint8Array) => Array.from(bytes, (byte, at) => bytes.with(at, byte ^ 1));
const { bank, alice, bob } = users;

t.test('[MAP-1] the root depends only on the content, and only true claims have proofs', async (t) => {
  const random = seededRandom('map');
  const keys = ['', '\ud800', '\ud801', '\ufffd', ...'abcdef'];
  const map = new MerkleMap();
  const model = new Map<string, string>();
  for (let round = 0; round < 150; round++) {
    const fresh = new MerkleMap();
    for (const [key, value] of [...model].sort()) fresh.set(key, value);
    assert.deepEqual([map.root(), ...map.entries()], [fresh.root(), ...fresh.entries()]);
    const key = keys[random(keys.length)]!;
    for (const claim of [undefined, '0', '1']) {
      const holds = (of: string) => verifyMapProof(map.root(), key, claim ? Buffer.from(claim) : null, map.prove(of));
      assert.ok(claim === model.get(key) ? holds(key) : !keys.some(holds));
    }
    for (let left = random(4); left >= 0; left--) {
      const changed = keys[random(keys.length)]!;
      const value = random(4);
      for (const each of [map, model]) {
        if (value < 2) each.set(changed, String(value));
        else each.delete(changed);
      }
    }
  }
  for (const key of keys) map.set(key, '1');
  t.notOk(flips(map.prove('a')).some((proof) => verifyMapProof(map.root(), 'a', Buffer.from('1'), proof)));
  t.notOk(verifyMapProof(map.root(), 'a', null, new Uint8Array(0)));
});

t.test('a state undoes refusals, reopens, restores only a true snapshot, and notices damage', async (t) => {
  const root = testdir(t, { a: {}, b: {} });
  const a = chainIn(join(root, 'a'));
  const b = chainIn(join(root, 'b'));
  const state = new BareState();
  state.open(a);
  state.execute(block(1), () => {
    for (const key of ['', 'a\0b', '\ud800', '\t\n', '__proto__', '😀', ...Array(4_200).keys()])
      state.set(String(key), key);
    // These fill more than one chunk of a snapshot.
    for (const key of 'wxyz') state.store.write(key, JSON.stringify('€'.repeat(65_000)));
    return 'applied';
  });
  const { hash } = state.execute(block(2), () => {
    state.delete('1');
    return 'applied';
  });
  const refused = state.execute(block(3), () => {
    for (const key of ['1', '2', '2']) state.set(key, 0);
    state.delete('3');
    return { refused: 'no' };
  });
  t.same(refused.hash, hash);
  t.throws(() => state.set('a', 1), { code: 'state-misused' });
  t.same(new BareState().open(a), { height: 3, hash, chainId, blockHash: block(3).hash });
  const snapshot = await state.snapshots.take();
  async function* chunks(count: number) {
    for (let index = 0; index < count; index++) yield await state.snapshots.chunk(snapshot, index);
  }
  const copy = new BareState();
  copy.open(b);
  t.notSame((await copy.snapshots.restore(snapshot, chunks(1))).hash, hash);
  t.equal(new BareState().open(b).height, 0);
  await copy.snapshots.restore(snapshot, chunks(snapshot.chunks));
  t.same(new BareState().open(b), { height: 3, hash });
  openSqlite(join(b.directory, 'state.sqlite')).exec(`UPDATE items SET value = '6' WHERE value = '5'`);
  const damaged = new BareState();
  damaged.open(b);
  t.throws(() => damaged.get('5'), { code: 'state-damaged' }, 'a read checks its entry');
});

t.test("[MAP-3] a user's signature covers every byte and the chain", async (t) => {
  const transaction = alice.sign(chainId, { a: 1 }, { id: '3', expires: 7 });
  t.same(readSigned(transaction, chainId), { signer: alice.id, id: '3', start: 0, expires: 7, body: { a: 1 } });
  t.ok([...flips(transaction), Uint8Array.of(1)].every((bytes) => 'refused' in readSigned(bytes, chainId)));
  t.same(readSigned(transaction, new Uint8Array(32)), { refused: 'bad-signature' });
  t.same(readSigned(alice.sign(chainId, [] as never, once(0)), chainId), { refused: 'malformed' });
  t.throws(() => alice.sign(chainId, { toJSON: () => null }, once(0)), { code: 'json-inexact' });
});

t.test('accounts: no repeat, overdraft, odd amount or payment to oneself makes money', async (t) => {
  const ledger = new Accounts();
  ledger.open(chainIn(testdir(t)));
  const gift = bank.sign(chainId, { to: alice.id, amount: 5 }, once(0));
  const odd = [6, -1, 0.5, '1'].map((amount, id) => alice.sign(chainId, { to: bob.id, amount }, once(id)));
  ledger.execute(block(1, [gift, gift, ...odd, alice.sign(chainId, { to: alice.id, amount: 5 }, once(4))]));
  t.same(
    [bank, alice, bob].map(({ id }) => ledger.state.get(id)),
    [999_995, 5, undefined],
  );
});

t.test('audit log: revisions have no gaps and never change', async (t) => {
  const log = new AuditLog();
  log.open(chainIn(testdir(t)));
  const writes = [1, 1, 3, 2].map((revision, i) =>
    alice.sign(chainId, { document: 'a', revision, text: `t${i}` }, once(i)),
  );
  t.same(log.execute(block(1, writes)).results, [
    'applied',
    { refused: 'revision-exists' },
    { refused: 'revision-gap' },
    'applied',
  ]);
  t.same(log.state.get(`${alice.id}/a/1`), { text: 't0', time: 9, height: 1 });
});

t.test('auction: the house holds the highest bid, and pays the seller at the deadline', async (t) => {
  const seller = demoUsers[0]!;
  const first = demoUsers[1]!;
  const second = demoUsers[2]!;
  const house = new Auctions();
  const chain = new TestChain(house, { money: { [first.id]: 10, [second.id]: 20 } });
  chain.as(seller).send({ op: 'open', lot: 'vase', endsAt: chain.time + 5 });
  const bid = (user: typeof first, amount: number) => chain.as(user).send({ op: 'bid', lot: 'vase', amount }).refused;
  t.same(
    [bid(first, 9), bid(second, 9), bid(second, 15), bid(first, 16)],
    [undefined, 'outbid', undefined, 'no-funds'],
  );
  chain.time += 5;
  t.match(chain.block(), [{ timer: 'vase', events: [{ sold: 'vase', price: 15, buyer: second.id }] }]);
  t.equal(bid(second, 16), 'lot-closed');
  t.same(
    demoUsers.map(({ id }) => house.state.get(`money/${id}`)),
    [15, 10, 5],
  );
});

t.test("tickets: each owner's list follows the seats, and a long list is returned in parts", async (t) => {
  const sale = new Tickets();
  const chain = new TestChain(sale);
  const seatsOf = ({ id }: typeof bob) => sale.state.scan({ prefix: `owner/${id}/` }).map(([key]) => key.slice(-4));
  for (let seat = 100; seat < 202; seat++) chain.as(alice).send({ op: 'take', seat: `A${seat}` });
  for (const op of ['take', 'give'] as const)
    t.has(chain.as(bob).send({ op, seat: 'A100', to: bob.id }), { refused: 'not-yours' });
  chain.as(alice).send({ op: 'give', seat: 'A150', to: bob.id });
  t.same([seatsOf(alice).length, seatsOf(bob)], [101, ['A150']]);
  t.same(chain.as(alice).send({ op: 'return-all' }).value, { returned: 100, hasMore: true });
  t.same(chain.as(alice).send({ op: 'return-all' }).value, { returned: 1, hasMore: false });
  t.same(sale.state.scan({ prefix: 'seat/' }), [['seat/A150', bob.id]]);
});

t.test('[APP-48] a skipped transaction reaches no method of a ledger, and uses its id for a refusal', async (t) => {
  const [poison, next] = [0, 1].map((id) => alice.sign(chainId, {}, once(id))) as [Uint8Array, Uint8Array];
  const foreign = Uint8Array.of(1);
  const seen: Uint8Array[] = [];
  class Watcher extends Ledger {
    override begin({ transactions }: OrderedBlock) {
      seen.push(...transactions);
    }
    override read(transaction: Uint8Array) {
      seen.push(transaction);
      return super.read(transaction);
    }
    apply(_: unknown, { transactions }: OrderedBlock) {
      seen.push(...transactions);
    }
  }
  const ledger = new Watcher();
  const steps: TracedStep[] = [];
  ledger.open({ ...chainIn(testdir(t)), trace: (more) => steps.push(...more) });
  const skipped = [poison, foreign].map(transactionHash);
  const { results } = ledger.execute({ ...block(1, [foreign, poison, poison, next]), skipped });
  t.same(results, [{ refused: 'skipped' }, { refused: 'skipped' }, { refused: 'id-used' }, 'applied']);
  t.same(seen, [next, next, next]);
  const outcomes = steps.flatMap(({ outcome }) => (outcome ? JSON.parse(outcome) : []));
  t.same(
    outcomes.map(({ id, refused }) => [id, refused]),
    [
      ['0', 'skipped'],
      ['1', undefined],
    ],
  );
});

t.test("the guide's migration converts every account, while users go on", async (t) => {
  const [code] = /\/\/ migrating\.js.*?\n}\n/s.exec(
    readFileSync(projectPath('docs/applications/upgrade-an-application.md'), 'utf8'),
  )!;
  const source = code.replace('synod/ledger', moduleUrl('apps/ledger/index.ts').href);
  const ledger: Ledger = new (await import(`data:text/javascript,${encodeURIComponent(source)}`)).default();
  ledger.init = () => {
    for (let at = 0; at < 250; at++) ledger.state.set(`account/${at}`, 4);
  };
  const chain = new TestChain(ledger);
  for (chain.version of [1, 2, 2, 2]) chain.as(alice).send({});
  t.same(
    ledger.state.scan({ prefix: 'account/' }).map(([, value]) => value),
    Array(251).fill({ balance: 4, frozen: false }),
  );
  t.has(ledger.state.get('migration/2'), { isDone: true });
});
