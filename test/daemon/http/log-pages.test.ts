// Tests how much GET /v1/deliver reads from the log, and what readers share. deliver.test.ts tests the answers.

import t, { type Test } from 'tap';
import { parsePosition } from '../../../client/position.ts';
import { PageDraft, type RenderedBlocks } from '../../../daemon/http/page-draft.ts';
import { SizedCache } from '../../../daemon/shared/sized-cache.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { noOpTransaction } from '../../../protocol/engine/no-op.ts';
import { EpochChain } from '../../../protocol/verify/verify.ts';
import { MemoryVolume } from '../../support/memory-segments.ts';
import { pageAt, readAll } from '../../support/sockets/delivery.ts';
import { bundleOf, context, world } from '../../support/sockets/gateway-world.ts';
import { described } from '../../support/sockets/openapi.ts';
import * as fixture from '../../support/wire/fixtures.ts';

type Blocks = readonly (readonly SignedBundle[])[];

const blocksOf = (blocks: number, count: number): Blocks =>
  Array.from({ length: blocks }, () => [bundleOf('b', { count })]);
const heightsUpTo = (last: number): number[] => Array.from({ length: last }, (_, i) => i + 1);

/** Starts a node that has these blocks only in its log. `reads` has the heights of the bodies of each read. */
async function nodeWithLog(test: Test, blocks: Blocks, { isSealed = false } = {}) {
  const node = await world(test, { gateway: { recentBlocksMax: 0 }, ...(isSealed && { volume: new MemoryVolume() }) });
  await node.replica.decide(blocks);
  if (isSealed) await node.replica.sealAll();

  const { log } = node.replica;
  const readRange = log.readDecidedRange.bind(log);
  const reads: number[][] = [];
  log.readDecidedRange = async (query) => {
    const range = await readRange(query);
    if (!query.headersOnly) reads.push(range.blocks.map(({ height }) => height));
    return range;
  };
  return { ...node, reads };
}

for (const [place, isSealed] of Object.entries({ 'the engine': false, segments: true }))
  t.test(`HTTP-21: small pages from ${place} read each block once, and none too early`, async (t) => {
    const { url, reads } = await nodeWithLog(t, [...blocksOf(12, 1), ...blocksOf(2, 25)], { isSealed });
    const all = await readAll(url, 'limit=10');
    t.strictSame(reads, [heightsUpTo(10), [11, 12, 13], [14]]);
    t.equal(all.length, 62);
    t.strictSame(all, await readAll(url));
  });

t.test('HTTP-21: a new reader in the middle of a block reads no more than its page needs', async (t) => {
  const { url, reads } = await nodeWithLog(t, blocksOf(4, 25));
  const all = await readAll(url);
  // The end of a block needs only that block's header.
  for (const [count, heights] of Object.entries({ 25: [2], 15: [1], 66: [3, 4] })) {
    reads.length = 0;
    const at = Number(count);
    const { transactions } = await pageAt(url, all[at - 1]!.position, 'limit=10');
    t.strictSame([transactions, reads], [all.slice(at, at + 10), [heights]]);
  }
});

t.test('HTTP-21: full pages read each large block once', async (t) => {
  const { url, reads } = await nodeWithLog(
    t,
    Array.from({ length: 6 }, () => [bundleOf('large', { bytes: 100_000 })]),
  );
  t.equal((await readAll(url)).length, 12);
  t.strictSame(reads.flat(), heightsUpTo(6));
});

t.test('HTTP-21: no-ops leave no page short, and a run of them takes few reads', async (t) => {
  const noOps = Array.from({ length: 300 }, (_, i) => [fixture.bundle(i + 1, [noOpTransaction()])]);
  const { url, reads } = await nodeWithLog(t, [...noOps, ...blocksOf(1, 2)]);

  const empty = await pageAt(url, 'start', 'limit=1&timeout=0');
  t.has(empty, { transactions: { length: 0 }, current: false });
  t.strictSame([reads.flat(), reads.length], [heightsUpTo(256), 9], 'one request reads at most 256 blocks');
  t.has(await pageAt(url, empty.next, 'limit=1&timeout=0'), { transactions: { length: 1, 0: { height: 301 } } });
});

t.test('HTTP-21: a kept block serves no foreign position, and no pruned one', async (t) => {
  const { url, replica } = await nodeWithLog(t, blocksOf(1, 25));
  const { next } = await pageAt(url, 'start', 'limit=10');
  const codeAt = async (after: string) =>
    (await described(`${url}/v1/deliver?limit=1&after=${after}`)).body.error?.code;

  t.equal(await codeAt(next.replace(/[0-9a-f]{64}$/, 'f'.repeat(64))), 'position-foreign');
  t.equal(await codeAt(next), undefined);

  // The log now answers as after pruning block 1.
  Object.defineProperty(replica.log, 'lowest', { value: 2 });
  replica.log.readDecidedRange = async () => ({ blocks: [], proof: [] });
  t.equal(await codeAt(next), 'position-pruned');
});

t.test('HTTP-21: a block that does not follow the kept one is never delivered', async (t) => {
  const { url, replica, errors } = await nodeWithLog(t, blocksOf(2, 5));
  const { next } = await pageAt(url, 'start', 'limit=3');

  const other = await nodeWithLog(t, blocksOf(2, 5));
  replica.log.readDecidedRange = other.replica.log.readDecidedRange;
  t.equal((await fetch(`${url}/v1/deliver?after=${next}`)).status, 500);
  t.match(errors.splice(0), [{ message: /block 1 was replaced/ }]);
  t.equal((await described(`${url}/v1/deliver?after=${next}`)).body.error.code, 'position-foreign');
});

t.test('a whole block is rendered once, and pages of any size are the same with and without it', async (t) => {
  const block = fixture.block([bundleOf('b', { count: 3 })], { height: 1 });
  let renderings = 0;
  const counted = {
    ...block,
    get bundles() {
      renderings += 1;
      return block.bundles;
    },
  };
  const start = parsePosition('start', new EpochChain(context));
  if (typeof start === 'string') throw new Error(start);
  const pageOf = (limit: number, rendered?: RenderedBlocks) => {
    const draft = new PageDraft(start, limit);
    draft.addBlock(counted, rendered);
    return String(draft.toJson({ next: draft.next!, current: true, head: 1 }));
  };

  const rendered: RenderedBlocks = new SizedCache(1 << 20);
  for (const limit of [4, 5, 6]) pageOf(limit, rendered);
  t.equal(renderings, 1);
  for (const limit of [1, 2, 3, 4]) t.equal(pageOf(limit, rendered), pageOf(limit));
});

t.test('the cache of blocks keeps its limit in bytes, or else only its newest entry', async (t) => {
  const cache = new SizedCache<string, string>(10);
  const keysAfterSetting = (key: string, bytes: number) => {
    cache.set(key, key, bytes);
    return [...'abcde'].map((each) => cache.get(each) ?? '').join('');
  };
  const sizes = [
    ['a', 5],
    ['b', 5],
    ['a', 5],
    ['c', 1],
    ['d', 11],
    ['e', 1],
  ] as const;
  t.strictSame(
    sizes.map(([key, bytes]) => keysAfterSetting(key, bytes)),
    ['a', 'ab', 'ab', 'ac', 'd', 'e'],
  );
});
