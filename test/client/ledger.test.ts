// `Ledger` and its state on disk:
// outcomes and their proofs, copies, timers, limits, faults, scans, and states of another format.
// Suite: long, every Node, no build.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { mkdtempSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { inflateSync } from 'node:zlib';
import t, { type Test } from 'tap';
import { users } from '../../apps/examples/accounts/users.ts';
import { type Effect, Ledger, openSqlite, TestChain } from '../../apps/ledger/index.ts';
import { encodeIndexEntry, TransactionIndex } from '../../apps/ledger/transaction-index.ts';
import { seededRandom } from '../../cli/app/blocks.ts';
import { OWN_PATHS } from '../../client/app-forms.ts';
import { MerkleMap, verifyMapProof } from '../../client/ledger/merkle-map.ts';
import { verifyOutcomes } from '../../client/ledger/outcome-log.ts';
import { ProofPage } from '../../client/ledger/outcome-page.ts';
import type { Signed } from '../../client/ledger/user-transaction.ts';
import { toHex } from '../../crypto/bytes.ts';
import type { Answer, OrderedBlock, Refusal } from '../../hosting/contract/application.ts';
import { BlockProofs } from '../../hosting/execution/block-proofs.ts';
import { BareState } from '../support/bare-state.ts';
import { testdir } from '../support/testdir.ts';

const chainId = new Uint8Array(32).fill(7);
const sha = (...parts: (Uint8Array | string)[]) =>
  parts.reduce((hash, part) => hash.update(part), createHash('sha256')).digest();
const blockOf = (height: number, transactions: Uint8Array[] = [chainId], time = 0): OrderedBlock => ({
  ...{ height, hash: chainId, time, version: 1, settings: '{}' },
  ...{ transactions, submitters: [] },
});
const nested = (depth: number) => '['.repeat(depth) + ']'.repeat(depth);
const overflow = (): never => overflow();

type Script = (ledger: Scripted, body: Signed['body']) => unknown;

/** Takes unsigned JSON. */
class Scripted extends Ledger {
  script: Script = (_, { refused, n }) => (refused ? { refused } : { value: n });

  override read(bytes: Uint8Array) {
    const body = JSON.parse(Buffer.from(bytes).toString());
    return { signer: 'user', id: `${body.id}`, start: body.start ?? 0, expires: 9, body };
  }

  apply({ body }: Signed) {
    return this.script(this, body) as Effect;
  }
}

const json = (body: object) => Buffer.from(JSON.stringify(body));

function opener(t: Test) {
  const root = testdir(t);
  const node = { submit: async () => 0, tick: async () => 0, lowest: () => 0 };
  const newChain = () => ({ chainId, name: 'test', directory: mkdtempSync(join(root, 'state-')), node });
  const open = (chain = newChain()) => {
    const ledger = new Scripted();
    return { ledger, chain, ...ledger.open(chain) };
  };
  return { open, newChain, node };
}

async function proved(hash: Uint8Array, asked: Answer | Refusal | Promise<Answer | Refusal>) {
  const answer = await asked;
  return 'refused' in answer ? answer.refused : verifyOutcomes(hash, answer.value!, answer.proof!);
}

async function copied(from: Pick<Ledger, 'snapshots'>, to: Pick<Ledger, 'snapshots'>, meanwhile = () => {}) {
  const snapshot = await from.snapshots.take();
  meanwhile();
  async function* chunks() {
    for (let index = 0; index < snapshot.chunks; index++) yield await from.snapshots.chunk(snapshot, index);
  }
  assert.deepEqual((await to.snapshots.restore(snapshot, chunks())).hash, snapshot.hash);
}

/** The root as docs/applications/ledger-class.md defines it, without pages. */
function rootOf(entries: Iterable<[string, string]>): string {
  const hashOf = (leaves: Buffer[][], bit: number): Buffer => {
    if (leaves.length === 1) return sha(Uint8Array.of(0), ...leaves[0]!);
    const sides = [0, 1].map((side) => leaves.filter(([path]) => ((path![bit >> 3]! >> (7 - (bit & 7))) & 1) === side));
    if (sides.some(({ length }) => length === 0)) return hashOf(leaves, bit + 1);
    return sha(Uint8Array.of(1, bit), ...sides.map((side) => hashOf(side, bit + 1)));
  };
  const order = (key: string) => Array.from(key, (char) => char.codePointAt(0)!.toString(16).padStart(6, '0')).join('');
  const sorted = [...entries].sort(([a], [b]) => (order(a) < order(b) ? -1 : 1));
  const chain = [[['first'], 'null'] as const, ...sorted].map(([key, text]) => [sha(JSON.stringify(key)), sha(text)]);
  const leaves = chain.map((leaf, at) => [...leaf, chain[at + 1]?.[0] ?? Buffer.alloc(32)]);
  return toHex(hashOf(leaves, 0));
}

t.test('[MAP-1] a state agrees with a model through writes, refusals, scans, restarts and snapshots', async (t) => {
  const random = seededRandom('state');
  const { newChain } = opener(t);
  const letters = ['\0', '\x01', ' ', '"', '\\', 'a', '\ud7ff', '\udc00', '\uffff', '😀'];
  const anyKey = (length = random(4)) => Array.from({ length }, () => letters[random(letters.length)]).join('');
  const order = (key: string) => Array.from(key, (char) => char.codePointAt(0)!.toString(16).padStart(6, '0')).join('');
  let chain = newChain();
  let state = new BareState<number>();
  let model = new Map<string, string>();
  state.open(chain);
  for (let height = 1; height <= 60; height++) {
    const { hash } = state.execute(blockOf(height, [chainId, chainId]), () => {
      const before = new Map(model);
      // The last blocks empty the map again.
      for (const key of height > 56 ? [...model.keys()] : Array.from({ length: random(80) }, () => anyKey())) {
        const value = height > 56 ? 0 : random(5);
        for (const each of [state, model]) if (value === 0) each.delete(key);
        if (value > 0) state.set(key, value);
        if (value > 0) model.set(key, String(value));
      }
      const prefix = anyKey(random(2));
      const after = random(2) ? anyKey() : undefined;
      const keys = [...model.keys()].filter(
        (key) => key.startsWith(prefix) && (after === undefined || order(key) > order(after)),
      );
      assert.deepEqual(
        state.scan({ prefix, limit: 20, ...(after !== undefined && { after }) }),
        keys
          .sort((a, b) => (order(a) < order(b) ? -1 : 1))
          .slice(0, 20)
          .map((key) => [key, Number(model.get(key))]),
      );
      if (random(3) > 0) return 'applied';
      model = before;
      return { refused: 'no' };
    });
    assert.equal(toHex(hash), rootOf(model));
    for (const key of ['a', 'aa', '😀 ', 'none']) {
      const { value, proof } = state.store.query('state', Buffer.from(key)) as Answer;
      assert.ok(
        verifyMapProof(hash, key, value, proof!) &&
          (value && Buffer.from(value).toString()) === (model.get(key) ?? null),
      );
    }
    const last = state;
    const next = new BareState<number>();
    if (height % 9 === 0) {
      chain = newChain();
      next.open(chain);
      await copied(last, next, () =>
        last.execute(blockOf(height + 1), () => {
          last.set('later', 1);
          return 'applied';
        }),
      );
    } else if (height % 4 === 0) assert.deepEqual(next.open(chain).hash, hash);
    else continue;
    state = next;
  }
  t.equal(model.size, 0);
});

t.test('a state that is larger than its memory keeps its hash', async (t) => {
  const chain = opener(t).newChain();
  const map = new MerkleMap();
  const entries = Array.from({ length: 9_000 }, (_, i): [string, string] => [
    `key\0${i}`,
    `"${'x'.repeat(i % 5_000)}"`,
  ]);
  for (const [key, text] of entries) map.set(key, text);
  const first = new BareState<string>();
  first.open(chain);
  first.execute(blockOf(1), () => {
    for (const [key, text] of entries) first.set(key, JSON.parse(text));
    return 'applied';
  });
  const state = new BareState<string>();
  t.has(state.open(chain), { height: 1, hash: map.root() });
  for (const height of [2, 3])
    state.execute(blockOf(height), () => {
      for (const [key] of entries) state.set(key, `${state.get(key)}y`);
      return 'applied';
    });
  t.equal(
    toHex(new BareState().open(chain).hash),
    rootOf(entries.map(([key, text]) => [key, `${text.slice(0, -1)}yy"`])),
  );
});

t.test('[OUT-1] only the occurrence that uses the id has an outcome', async (t) => {
  const { ledger } = opener(t).open();
  const refused = json({ id: 0, refused: 'no' });
  const paid = json({ id: 1, n: 5 });
  const early = json({ id: 9, start: 1 });
  ledger.execute(blockOf(1, [early]));
  const { results } = ledger.execute(blockOf(2, [early, refused, paid, paid, refused]));
  t.same(
    results,
    ['too-early', 'no', null, 'id-used', 'id-used'].map((code) => (code ? { refused: code } : 'applied')),
  );
  const { hash } = ledger.execute(blockOf(3, [paid]));
  const ask = (bytes: Uint8Array) => proved(hash, ledger.query(OWN_PATHS.outcome, sha(bytes)));
  const named = { signer: 'user', id: '1', keptUntil: 90_000_000, bodyHash: toHex(sha(paid)) };
  t.same(await ask(paid), {
    first: 1,
    size: 2,
    outcomes: [{ height: 2, transaction: toHex(sha(paid)), time: 0, ...named, value: 5 }],
  });
  t.match(await ask(refused), { outcomes: [{ refused: 'no' }] });
  t.same([await ask(early), await ask(chainId)], ['uncertified: too-early', 'unknown']);
  ledger.script = ({ state }, { key }) => state.delete(String(key));
  const resets = ['synod/id/', 'timer/1'].map((key, i) => json({ id: 2 + i, key }));
  t.capture(process.stderr, 'write');
  t.same(ledger.execute(blockOf(4, resets)).results, Array(2).fill({ refused: 'app-threw' }));
});

t.test(
  '[OUT-2] every range of the log has a proof, after a restart, a snapshot and pruning too, and no changed byte passes',
  async (t) => {
    const { open, node } = opener(t);
    const random = seededRandom('log');
    let { ledger, chain } = open();
    let size = 0;
    let height = 0;
    const grow = (blocks: number) =>
      Array.from({ length: blocks }, () =>
        ledger.execute(
          blockOf(
            ++height,
            Array.from({ length: random(2) ? 1 : random(90) }, () => json({ id: size, n: size++ })),
          ),
        ),
      ).at(-1)!.hash;
    const from = (hash: Uint8Array, first: number) =>
      proved(hash, ledger.query(OWN_PATHS.outcomes, Buffer.from(String(first))));
    const expectAll = async (hash: Uint8Array, oldest: number) => {
      for (let first = oldest; first <= size; first += 1 + random(12)) {
        const page = Object(await from(hash, first));
        assert.deepEqual([page.first, page.size], [first, size]);
        assert.ok(page.outcomes.every(({ value }: { value: number }, i: number) => value === first + i));
        if (first === size) continue;
        const one = await proved(hash, ledger.query(OWN_PATHS.outcome, sha(json({ id: first, n: first }))));
        assert.deepEqual(Object(one).outcomes, page.outcomes.slice(0, 1));
      }
      if (oldest > 0) t.equal(await from(hash, oldest - 1), `pruned: the oldest is ${oldest}`);
    };
    t.same(await from(open().hash, 0), { first: 0, size: 0, outcomes: [] });
    let hash = grow(30);
    ({ ledger } = open(chain));
    await expectAll(hash, 0);
    const source = ledger;
    const restoredAt = size;
    ({ ledger } = open());
    await copied(source, ledger);
    await ledger.healing.fill(null, 0);
    await expectAll(grow(9), restoredAt);
    const kept = size;
    const lowest = height + 1;
    node.lowest = () => lowest;
    hash = grow(9);
    await expectAll(hash, kept);

    const { value, proof } = (await ledger.query(
      OWN_PATHS.outcome,
      sha(json({ id: kept, n: kept })),
    )) as Required<Answer>;
    const flips = (bytes: Uint8Array) => Array.from(bytes, (byte, at) => bytes.with(at, byte ^ 1));
    t.notOk(flips(proof).some((each) => verifyOutcomes(hash, value!, each)));
    t.notOk([...flips(value!), new Uint8Array()].some((each) => verifyOutcomes(hash, each, proof)));
  },
);

t.test("a proof that is cut from a block's pages equals the one that the ledger gives alone", async (t) => {
  const { ledger } = opener(t).open();
  let id = 0;
  const blocks = [1, 0, 7, 200, 33].map((length) =>
    Array.from({ length }, () => json({ id: id++, n: 'x'.repeat(4_000) })),
  );
  for (const [at, transactions] of blocks.entries()) ledger.execute(blockOf(at + 1, transactions));
  let queries = 0;
  const answer = async (path: string, data: Uint8Array) => {
    const { value, proof } = (await ledger.query(path, data)) as Answer;
    return { value: toHex(value!), proof: toHex(proof!) };
  };
  const proofs = new BlockProofs({
    height: blocks.length,
    queryWithProof: ({ path, data }) => (++queries && answer(path, data)) as never,
  });
  for (const [at, transactions] of blocks.entries()) {
    const [cut] = await Promise.all([proofs.proveBlock(at + 1), proofs.proveBlock(at + 1)]);
    assert.equal(cut?.size, transactions.length);
    for (const hash of transactions.map((bytes) => sha(bytes))) {
      // As in a request, the node cuts a part from the page, and the client cuts from that part.
      const { page, offset } = cut!.get(toHex(hash))!;
      const start = Math.max(0, offset - 3);
      const part = new ProofPage(page.slice(start, Math.min(page.outcomes.length, offset + 3)));
      const { value, proof } = part.proofFileAt(offset - start, []);
      assert.deepEqual({ value, proof }, await answer(OWN_PATHS.outcome, hash));
    }
  }
  t.equal(queries, blocks.length + 2, 'the large block has three pages');
});

t.test('a transaction is found in an earlier run, before later copies, until its run is pruned', async (t) => {
  const database = openSqlite(':memory:');
  const hash = toHex(sha('paid'));
  const flood = (height: number) => Array<string>(1 << 17).fill(encodeIndexEntry(hash, false, height, 0));
  let positions = new TransactionIndex(database);
  positions.add(1, [encodeIndexEntry(hash, true, 1, 2, 0)], 0);
  positions = new TransactionIndex(database);
  for (const height of [2, 3]) positions.add(height, flood(height), 2);
  t.same(positions.find(hash), { height: 1, position: 2, number: 0 });
  positions.add(4, flood(4), 3);
  t.same([positions.find(hash)?.height, positions.find(toHex(sha('other')))], [4, undefined]);
});

t.test('[MAP-6] [MAP-7] odd values and exceptions refuse one transaction, and use up its id', async (t) => {
  const { ledger } = opener(t).open();
  t.capture(process.stderr, 'write');
  const values = [Number.NaN, new Map(), new Date(0), 1n, undefined, [undefined], () => 1];
  const scripts: Script[] = [
    ...values.map(
      (value): Script =>
        ({ state }) =>
          state.set('a', value),
    ),
    ({ state }) => state.scan({ start: 'a' } as never),
    ({ state }) => state.scan({ limit: 0 }),
    (_, { name }) => (name as string).toLowerCase(),
    () => new Array(-1),
    () => inflateSync(chainId),
    () => 'no-funds',
    () => ({ refuse: 'misspelt' }),
    () => ({ refused: undefined }),
  ];
  for (const [id, script] of scripts.entries()) {
    ledger.script = (...given) => {
      ledger.state.set('before', 1);
      return script(...given);
    };
    t.same(ledger.execute(blockOf(id + 1, [json({ id })])).results, [{ refused: 'app-threw' }], String(id));
  }
  const deep = Buffer.from(`{"id":${scripts.length},"a":${nested(10_000)}}`);
  t.same(ledger.execute(blockOf(scripts.length + 1, [deep])).results, [{ refused: 'limit-body-depth' }]);
  t.same(
    ledger.execute(blockOf(scripts.length + 2, [deep, json({ id: 0 })])).results,
    Array(2).fill({ refused: 'id-used' }),
  );
  t.equal(ledger.state.get('before'), undefined);
});

t.test('[MAP-6] a passed limit is a refusal that names it, even if the ledger catches the error', async (t) => {
  class Limited extends Ledger {
    script = (): unknown => undefined;
    hook = (): unknown => undefined;
    override init() {
      for (let i = 0; i <= 1_000; i++) this.state.set(`k/${String(i).padStart(4, '0')}`, i);
    }
    override begin() {
      this.hook();
    }
    override timer() {
      return this.apply();
    }
    apply() {
      this.state.set('before', 1);
      return this.script() as Effect;
    }
  }
  const ledger = new Limited();
  const { state } = ledger;
  const chain = new TestChain(ledger);
  const shared = Array.from({ length: 60 }).reduce((part) => [part, part], 0);
  const cases: [string, () => unknown][] = [
    ['limit-key-chars', () => state.set('k'.repeat(257), 1)],
    ['limit-key-chars', () => state.delete('k'.repeat(257))],
    ['limit-key-chars', () => ledger.schedule('k'.repeat(234), 1)],
    ['limit-value-chars', () => state.set('a', 'x'.repeat(65_535))],
    ['limit-value-chars', () => state.set('a', shared)],
    ['limit-value-chars', () => state.set('a', Array(20_000).fill('x'.repeat(40_000)))],
    ['limit-value-depth', () => state.set('a', JSON.parse(nested(65)))],
    ['limit-scan-entries', () => state.scan({ prefix: 'k/' })],
    ['limit-scan-entries', () => state.scan({ prefix: 'none', limit: 1_001 })],
    ['limit-outcome-chars', () => ({ events: ['x'.repeat(4_096)] })],
    ['limit-refusal-chars', () => ({ refused: 'x'.repeat(65) })],
  ];
  const catching = (work: () => unknown, instead: () => unknown) => () => {
    try {
      return work();
    } catch {
      return instead();
    }
  };
  for (const [refused, script] of cases)
    for (const each of [
      script,
      ...[() => 'applied', () => ({ refused: 'own' }), overrun].map((then) => catching(script, then)),
    ]) {
      ledger.script = each;
      t.has(chain.as(users.alice).send({}), { refused }, String(script));
      t.equal(state.get('before'), undefined);
    }
  function overrun() {
    state.set('other'.repeat(99), 1);
  }

  ledger.script = () => {
    ledger.schedule('k'.repeat(233), 1);
    state.set('k'.repeat(256), 'x'.repeat(65_534));
    return {
      value: [state.scan({ prefix: 'k/', after: 'k/0000' }).length, state.scan({ to: 'k/0150', from: 'k/' }).length],
    };
  };
  t.same(chain.as(users.alice).send({}).value, [1_000, 150], 'at the limits, nothing is refused or cut');
  ledger.script = () => state.scan();
  t.match(chain.block(), [{ timer: String, refused: 'limit-scan-entries' }]);
  ledger.hook = catching(ledger.script, () => {});
  t.throws(() => chain.block(), { code: 'limit-passed', details: { limit: 'scanEntries' } }, 'begin stops');
});

t.test('a state of another format is refused, and its file does not change', async (t) => {
  const { open, newChain } = opener(t);
  for (const [found, table] of [
    [0, 'position'],
    [0, 'head'],
    [1, 'head'],
  ] as const) {
    const chain = newChain();
    const path = join(chain.directory, 'state.sqlite');
    const other = openSqlite(path);
    other.exec(`PRAGMA user_version = ${found}; CREATE TABLE ${table} (height, hash)`);
    other.close();
    const before = readFileSync(path);
    t.throws(() => open(chain), { code: 'state-format', details: { path, found } });
    t.ok(readFileSync(path).equals(before));
  }
});

t.test(
  '[MAP-7] an error that another host might not have stops the ledger, also if it is caught inside the state',
  async (t) => {
    const { open } = opener(t);
    const caught = (work: () => unknown) => {
      try {
        work();
      } catch {
        return { refused: 'caught' };
      }
      return undefined;
    };
    const scripts: Script[] = [
      overflow,
      () => 'x'.repeat(2 ** 31),
      () => readFileSync('/no/such/file'),
      () => Promise.resolve(),
      ({ state }) => caught(() => state.set('a', Object.defineProperty({}, 'b', { get: overflow, enumerable: true }))),
      ({ state }) => caught(() => state.get('stored')),
    ];
    for (const script of scripts) {
      const { ledger, chain } = open();
      openSqlite(join(chain.directory, 'state.sqlite')).exec(`INSERT INTO items VALUES ('sstored', '1')`);
      ledger.script = script;
      t.throws(() => ledger.execute(blockOf(1, [json({ id: 0 })])), String(script));
      t.equal(open(chain).height, 0);
    }
  },
);

t.test('[OUT-5] the first state, the hook, and at most 100 timers in a block, the earliest first', async (t) => {
  class Clock extends Ledger {
    override init({ from }: { from?: number }) {
      for (let i = 149; i >= 0; i--) this.schedule(`t${i}`, from! + i);
    }
    override begin({ height }: OrderedBlock): Effect {
      return height === 1 ? { value: 'first' } : undefined;
    }
    override timer(name: string): Effect {
      this.state.set(name, 1);
      return name === 't1' ? { refused: 'no' } : undefined;
    }
    apply() {}
  }
  const ledger = new Clock();
  const chain = new TestChain(ledger, { from: 10 });
  chain.time = 9;
  t.same(chain.block(), [
    {
      status: 'applied',
      height: 1,
      value: 'first',
      number: 0,
      time: 9,
      provedAt: { height: 1, time: 9, epoch: 0, trust: 'byzantine' },
    },
  ]);
  chain.time = 158;
  const names = () => chain.block().map(({ timer }) => timer);
  t.same(
    names(),
    Array.from({ length: 100 }, (_, i) => `t${i}`),
  );
  t.same([names().length, names().length, ledger.state.get('t0'), ledger.state.get('t1')], [49, 0, 1, undefined]);
  t.match(chain.as(users.alice).send({}), { transaction: String });
});
