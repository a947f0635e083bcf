// Pages of lists: a stored state against a model, lies of a node, forged snapshots, and lost rows.
// Suite: long, every Node, no build.

import assert from 'node:assert/strict';
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { openSqlite } from '../../apps/ledger/sqlite.ts';
import { seededRandom } from '../../cli/app/blocks.ts';
import { LIST_LIMITS, OWN_PATHS } from '../../client/app-forms.ts';
import { encodeListProof, type ListPage, type ListRange, verifyListPage } from '../../client/ledger/list-page.ts';
import {
  compareKeys,
  encodeLeaf,
  type MapKey,
  MerkleMap,
  proveLeaves,
  SENTINEL,
  treePathOf,
  updateTree,
} from '../../client/ledger/merkle-map.ts';
import { LOG_KEY } from '../../client/ledger/outcome-log.ts';
import { BareState } from '../support/bare-state.ts';
import { testdir } from '../support/testdir.ts';

const chainId = new Uint8Array(32).fill(7);
const LETTERS = ['\0', '\x01', '\t', '\n', '"', 'a', '\ud7ff', '\ud83d', '\ude00', '\ue000', '\ufeff', '\uffff', '😀'];
const random = seededRandom('lists');
const anyKey = (length = random(4)) => Array.from({ length }, () => LETTERS[random(LETTERS.length)]).join('');
/** The order of the documents, without `compareKeys`. */
const rank = (key: string) => Array.from(key, (char) => char.codePointAt(0)!.toString(16).padStart(6, '0')).join('');
const sorted = (keys: Iterable<string>) => [...keys].sort((a, b) => (rank(a) < rank(b) ? -1 : 1));

function anyRange(): ListRange {
  const sometimes = () => (random(3) === 0 ? anyKey() : undefined);
  const prefix = random(2) === 0 ? anyKey(1).replace(/\ud83d$/, 'a') : undefined;
  return { prefix, from: sometimes(), to: sometimes(), after: sometimes(), limit: 1 + random(6) };
}

const keysIn = (keys: readonly string[], { prefix = '', from = '', to, after }: ListRange) =>
  keys.filter(
    (key) =>
      rank(key).startsWith(rank(prefix)) &&
      rank(key) >= rank(from) &&
      (to === undefined || rank(key) < rank(to)) &&
      (after === undefined || rank(key) > rank(after)),
  );

class Chain {
  state = new BareState();
  hash: Uint8Array;
  readonly facts;
  #height = 0;

  constructor(root: string) {
    this.facts = { chainId, name: 'test', directory: mkdtempSync(join(root, 'state-')) };
    this.hash = this.state.open(this.facts).hash;
  }

  restart(): void {
    this.state = new BareState();
    assert.deepEqual(this.state.open(this.facts).hash, this.hash);
  }

  block(work: (state: BareState) => unknown, isRefused = false): void {
    const facts = { height: ++this.#height, hash: chainId, time: 0, version: 1, settings: '{}', submitters: [] };
    this.hash = this.state.execute({ ...facts, transactions: [chainId] }, () => {
      work(this.state);
      return isRefused ? { refused: 'no' } : 'applied';
    }).hash;
  }

  answer(range: object) {
    const answer = this.state.store.query(OWN_PATHS.list, Buffer.from(JSON.stringify(range)));
    return answer as { value: Uint8Array; proof: Uint8Array };
  }

  page(range: ListRange) {
    const { value, proof } = this.answer(range);
    return verifyListPage(this.hash, range, value, proof);
  }
}

function filled(t: Test, keys: readonly string[], value: unknown = 1): Chain {
  const chain = new Chain(testdir(t));
  chain.block((state) => keys.map((key) => state.set(key, value)));
  return chain;
}

t.test('[MAP-8] [MAP-9] the pages of any range are its entries, through writes, refusals and restarts', async (t) => {
  const chain = new Chain(testdir(t));
  const map = new MerkleMap();
  t.same(chain.page({}), { entries: [], next: null }, 'an empty state');
  for (let height = 1; height <= 60; height++) {
    const isRefused = random(4) === 0;
    chain.block((state) => {
      for (let left = random(40); left > 0; left--) {
        const key = anyKey();
        const isRemoved = random(3) === 0;
        if (isRemoved) state.delete(key);
        else state.set(key, height);
        if (random(9) === 0) state.scan({ from: key, limit: 2 });
        if (isRefused) continue;
        if (isRemoved) map.delete(key);
        else map.set(key, String(height));
      }
    }, isRefused);
    if (random(9) === 0) await chain.state.snapshots.take();
    if (random(4) === 0) chain.restart();
    assert.deepEqual(chain.hash, map.root());
    const keys = Array.from(map.entries(), ([key]) => key);
    assert.deepEqual([keys, keys.toReversed().sort(compareKeys)], [sorted(keys), keys]);
    for (const range of [anyRange(), anyRange(), anyRange()]) {
      const expected = keysIn(keys, range).map((key) => [key, Number(map.get(key))]);
      const found = [];
      for (let after: string | null | undefined = range.after; after !== null;) {
        const page: ListPage = chain.page({ ...range, after })!;
        assert.deepEqual(page.entries, expected.slice(found.length, found.length + range.limit!));
        found.push(...page.entries);
        after = page.next;
      }
      assert.deepEqual(found, expected);
      assert.deepEqual(chain.state.scan({ ...range, limit: undefined }), expected);
    }
  }
});

t.test('[MAP-9] of all pages that a node can build from true leaves, only true ones pass', async (t) => {
  let passed = 0;
  for (let round = 0; round < 14; round++) {
    const keys = sorted(new Set(Array.from({ length: round % 7 }, () => anyKey(random(3)))));
    const all: MapKey[] = [LOG_KEY, SENTINEL, ...keys];
    const pages = new Map<number, Uint8Array>();
    const nextOf = (at: number) => (at === 0 || at + 1 === all.length ? undefined : treePathOf(all[at + 1]!));
    const root = updateTree(
      pages,
      all.map((key, at) => encodeLeaf(treePathOf(key), '1', nextOf(at))),
    );
    const ranges = [{}, { after: keys[1] }, { from: keys[1], to: keys[4] }, anyRange(), anyRange()];
    // Every subset of the leaves, with every key as the one that follows.
    for (let subset = 1; subset < 2 ** all.length; subset++) {
      const shown = all.filter((_, at) => (subset >> at) & 1);
      const proof = encodeListProof('1', proveLeaves(pages, shown.map(treePathOf)));
      const lines = shown.map((key, at) => JSON.stringify(key) + (at === 0 ? '' : '\t1'));
      for (const following of [...keys, null])
        for (const range of ranges) {
          const page = verifyListPage(
            root,
            range,
            Buffer.from([...lines, JSON.stringify(following)].join('\n')),
            proof,
          );
          if (page === null) continue;
          const expected = keysIn(keys, range);
          const found = page.entries.map(([key]) => key);
          assert.deepEqual(found, expected.slice(0, found.length));
          assert.equal(page.next, found.length === expected.length ? null : found.at(-1));
          assert.ok(found.length <= ((range as ListRange).limit ?? 100));
          passed += 1;
        }
    }
  }
  t.ok(passed >= 14 * 5, 'each range has a true page');
});

t.test('[MAP-9] no changed byte, added entry or page of another range passes', async (t) => {
  const chain = filled(t, ['a', 'b/1', 'b/2', 'b/3', 'c', ...Array.from({ length: 40 }, (_, i) => `d/${i}`)]);
  const range = { prefix: 'b/' };
  const { value, proof } = chain.answer(range);
  const passes = (lines: Uint8Array, bytes = proof) => verifyListPage(chain.hash, range, lines, bytes) !== null;
  const changes = (bytes: Uint8Array) => [
    ...Array.from(bytes, (byte, at) => [bytes.with(at, byte ^ 1), bytes.subarray(0, at)]).flat(),
    Uint8Array.of(...bytes, 0),
  ];
  t.ok(passes(value));
  t.notOk(changes(value).some((each) => passes(each)));
  t.notOk(changes(proof).some((each) => passes(value, each)));
  const text = Buffer.from(value).toString();
  for (const added of ['"b/2"\t1\n', '"b/15"\t1\n', 'null\t1\n'])
    t.notOk(passes(Buffer.from(text.replace('"b/2"', `${added}"b/2"`))));
  for (const other of [{ prefix: 'b/2' }, { after: 'b/1', ...range }, { prefix: 'b/0' }, { prefix: 'e' }, {}])
    t.notOk(passes(chain.answer(other).value, chain.answer(other).proof), JSON.stringify(other));
  t.notOk(passes(value, Buffer.alloc(1 << 20, 1)), 'an endless descent');
  for (const bad of [{ limit: 257 }, { limit: 0 }, { prefix: '\ud83d' }, { start: 'a' }, { to: 1 }])
    t.same(chain.answer(bad), { refused: 'malformed' });
});

t.test('[MAP-9] a page is bounded in bytes, shares its siblings, and says that the list goes on', async (t) => {
  const keys = Array.from({ length: 300 }, (_, i) => String(1_000 + i));
  const chain = filled(t, keys);
  t.same([chain.page({})?.next, chain.page({ limit: 256 })?.next], ['1099', '1255']);
  t.ok(chain.answer({ limit: 256 }).proof.length < 256 * 32);
  chain.block((state) => keys.map((key, at) => state.set(key, 'x'.repeat(at === 0 ? 65_000 : 1_000))));
  t.equal(chain.page({})?.next, '1000');
  t.ok(chain.answer({ after: '1000' }).value.length < LIST_LIMITS.bytes + 100);
  t.equal(chain.page({ after: '1000' })?.next, '1048');
});

t.test('a lost or a stray row stops a scan, a page, and a write next to it', async (t) => {
  const root = testdir(t);
  const uses = [
    (chain: Chain) => chain.state.scan(),
    (chain: Chain) => chain.answer({ from: 'b' }),
    (chain: Chain) => chain.block((state) => state.set('b', 1)),
    (chain: Chain) => chain.block((state) => state.set('d', 1)),
    (chain: Chain) => chain.block((state) => state.delete('e')),
  ];
  const lost = "DELETE FROM items WHERE key = 'sc'";
  for (const damage of [lost, "INSERT INTO items VALUES ('sbb', '1'), ('sdd', '1')"])
    for (const use of uses) {
      const chain = new Chain(root);
      chain.block((state) => ['a', 'c', 'e'].map((key) => state.set(key, 1)));
      await chain.state.snapshots.take();
      openSqlite(join(chain.facts.directory, 'state.sqlite')).exec(damage);
      chain.restart();
      t.throws(() => use(chain), { code: 'state-damaged' }, String(use));
    }
});
