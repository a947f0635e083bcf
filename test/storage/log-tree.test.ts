// Tests proofs of a block's inclusion in an ended epoch, built from a mostly pruned tree,
// and the log that stores the data for them.
// Suite: long, every Node.

import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import { Frontier, inclusionProof, leafHash, merkleRoot } from '../../crypto/merkle.ts';
import { native } from '../../crypto/native.ts';
import { isFrontierKept, type SparseTree, sparseInclusionProof } from '../../crypto/sparse-tree.ts';
import { asHash, asHeight, type Height } from '../../protocol/base/types.ts';
import { decodeHeader, logLeafData } from '../../protocol/chain/block.ts';
import type { LogRecord } from '../../protocol/chain/log-records.ts';
import { isIncluded } from '../../protocol/verify/inclusion.ts';
import type { Backend } from '../../storage/engine-location.ts';
import type { KeyValueStore } from '../../storage/kv.ts';
import { keys } from '../../storage/layout.ts';
import { type LogStore, openLogStore } from '../../storage/log-store.ts';
import { firstNeededHeader } from '../../storage/log-tree.ts';
import { openStore } from '../../storage/open.ts';
import { backends } from '../support/backends.ts';
import { MemoryDisk } from '../support/memory-disk.ts';
import { fc } from '../support/property.ts';
import {
  type BlockRecord,
  chain,
  checkpoint,
  decided,
  keysIn,
  options,
  reset,
  settle,
} from '../support/storage-compliance.ts';

t.setTimeout(0);

const { sha256 } = native;

// The arithmetic.

const leaves = Array.from({ length: 3_000 }, (_, i) => leafHash(sha256, Uint8Array.of(i >> 8, i & 255)));

/**
 * The retained part of a tree: frontiers from `base` on, as the log stores them, and the leaves after the first one.
 */
function keptFrom(base: number, counts = { frontiers: 0, leaves: 0 }): SparseTree {
  const frontier = Frontier.empty(sha256);
  const kept = [frontier.state()];
  for (const [i, leaf] of leaves.entries()) {
    frontier.append(leaf);
    if (i + 1 === base || isFrontierKept(i + 1)) kept.push(frontier.state());
  }
  const here = kept.filter(({ size }) => size >= base);
  return {
    sha256,
    roots: new BoundedCache(100),
    frontier: async (size) => {
      counts.frontiers += 1;
      return here.findLast((each) => each.size <= size) ?? { size: 0, hashes: [] };
    },
    leaves: async (start, end) => {
      counts.leaves += end - start;
      return start < base ? [] : leaves.slice(start, end);
    },
  };
}

const inHex = (hashes: readonly Bytes[] | null) => hashes?.map(toHex).join(' ') ?? null;

t.test('the same proofs as from all leaves', async (t) => {
  const whole = keptFrom(0);
  let wrong = 0;
  for (let size = 1; size <= 200; size++)
    for (let index = 0; index < size; index++) {
      const wanted = inclusionProof(sha256, leaves.slice(0, size), index);
      if (inHex(await sparseInclusionProof(whole, { index, size })) !== inHex(wanted)) wrong += 1;
    }
  t.equal(wrong, 0, 'every leaf of every tree of up to 200');
  await fc.assert(
    fc.asyncProperty(fc.nat(2_900), fc.nat(2_999), fc.nat(2_999), async (base, a, b) => {
      const index = Math.max(base, Math.min(a, b));
      const size = Math.max(base, a, b) + 1;
      const wanted = inclusionProof(sha256, leaves.slice(0, size), index);
      return inHex(await sparseInclusionProof(keptFrom(base), { index, size })) === inHex(wanted);
    }),
    { numRuns: 300 },
  );
});

t.test('a proof needs few reads, and none is built if data is missing', async (t) => {
  const counts = { frontiers: 0, leaves: 0 };
  await sparseInclusionProof(keptFrom(0, counts), { index: 640, size: 2_950 });
  t.ok(counts.frontiers <= 12 && counts.leaves <= 3 * 64 + 12, JSON.stringify(counts));
  t.equal(await sparseInclusionProof(keptFrom(1_000), { index: 990, size: 2_000 }), null);
  const withoutFrontiers = { ...keptFrom(0), frontier: async () => ({ size: 0, hashes: [] }) };
  t.equal(await sparseInclusionProof(withoutFrontiers, { index: 900, size: 2_000 }), null);
});

// The log.

const leafOf = ({ bytes }: BlockRecord): Bytes => leafHash(sha256, logLeafData(decodeHeader(bytes.header)!));

/** A chain as a core writes it, with the frontiers of its log tree. */
class Written {
  readonly blocks = chain(400, { bytes: 10 });
  readonly #leaves = this.blocks.map(leafOf);
  readonly #frontiers: Frontier[] = [];

  constructor() {
    const frontier = Frontier.empty(sha256);
    for (const leaf of this.#leaves) {
      frontier.append(leaf);
      this.#frontiers.push(frontier.clone());
    }
  }

  tree(height: number): LogRecord {
    const hashes = this.#frontiers[height - 1]!.state().hashes.map(asHash);
    return { type: 'log-tree', height: asHeight(height), hashes };
  }

  records(from: number, to: number): readonly LogRecord[] {
    return this.blocks
      .slice(from - 1, to)
      .flatMap((block) => [block, decided(block), ...(isFrontierKept(block.height) ? [this.tree(block.height)] : [])]);
  }

  /** Returns the heights from `from` to `end` whose inclusion the log cannot prove, if `end` ends an epoch. */
  async unproven(log: LogStore, from: number, end: number): Promise<readonly number[]> {
    const { height, hash } = this.blocks[end - 1]!;
    const epochEnd = { height, hash, logRoot: asHash(merkleRoot(sha256, this.#leaves.slice(0, end))) };
    const out: number[] = [];
    for (let at = from; at < end; at++) {
      const block = this.blocks[at - 1]!;
      const position = await log.readInclusionProof(block.height, height);
      if (position === undefined || !isIncluded(sha256, block, position, epochEnd)) out.push(at);
    }
    return out;
  }
}

const written = new Written();
const at = (height: number): Height => asHeight(height);

type Reopen = () => Promise<KeyValueStore>;

async function onDisk(t: Test, backend: Backend): Promise<Reopen> {
  const path = await mkdtemp(join(tmpdir(), 'synod-log-tree-'));
  t.teardown(() => rm(path, { recursive: true, force: true }));
  return () => openStore(join(path, 'log'), { backend });
}

async function inMemory(): Promise<Reopen> {
  const disk = new MemoryDisk();
  return async () => disk.open();
}

const engines: Readonly<Record<string, (t: Test) => Promise<Reopen>>> = {
  memory: inMemory,
  ...Object.fromEntries(backends.map((backend) => [backend, (t: Test) => onDisk(t, backend)])),
};

for (const [engine, fresh] of Object.entries(engines)) {
  t.test(`${engine}: every block that is here has its proof`, async (t) => {
    const reopen = await fresh(t);
    const kept = options({ retainBlocks: 20, recentBytesMax: 0 });
    let kv = await reopen();
    let { log } = await openLogStore(kv, kept);
    await log.write(written.records(1, 130));
    for (const end of [1, 2, 63, 64, 65, 127, 128, 129, 130])
      t.same(await written.unproven(log, 1, end), [], `the end is ${end}`);
    t.equal(await log.readInclusionProof(at(130), at(130)), undefined);
    t.equal(await log.readInclusionProof(at(1), at(131)), undefined, 'the end is not here yet');

    for (let height = 131; height <= 300; height++)
      await log.write([...written.records(height, height), ...(height % 50 === 0 ? [checkpoint(height)] : [])]);
    while (log.lowest < 280) await settle(log);
    t.equal(log.lowest, 280);
    t.same(await written.unproven(log, 280, 300), []);
    t.equal(await log.readInclusionProof(at(279), at(300)), undefined, 'a block that is pruned');
    t.equal(await log.readBlock(at(279), written.blocks[278]!.hash), undefined);
    t.equal(await keysIn(kv, 'header'), 300 - firstNeededHeader(280) + 1);
    t.equal(await keysIn(kv, 'tree'), 1);
    const floor = log.position;
    await log.close();

    kv = await reopen();
    ({ log } = await openLogStore(kv, { ...kept, floor }));
    t.same(await written.unproven(log, 280, 300), [], 'after a restart');
    // The replica takes the peers' state at 317 and continues from there.
    await log.write([written.tree(317), reset(written.blocks[316]!)]);
    await log.write(written.records(318, 400));
    await settle(log, 8);
    for (const end of [319, 320, 321, 384, 385, 400])
      t.same(await written.unproven(log, 318, end), [], `a state was taken, and the end is ${end}`);
    await log.close();
  });
}

t.test('a tail that is lost is written again', async (t) => {
  const disk = new MemoryDisk();
  const first = await openLogStore(disk.open(), options());
  for (let height = 1; height <= 150; height++) await first.log.write(written.records(height, height));
  disk.crash();
  disk.loseLast(30);
  const { log } = await openLogStore(disk.open(), options());
  t.equal(log.head, 120);
  t.same(await written.unproven(log, 1, 120), []);
  await log.write(written.records(121, 200));
  t.same(await written.unproven(log, 1, 200), []);
  await log.close();
});

t.test('a damaged frontier is damage', async (t) => {
  const disk = new MemoryDisk();
  const { log } = await openLogStore(disk.open(), options());
  await log.write(written.records(1, 200));
  t.ok(disk.flipBit(keys.tree(127), 5));
  await t.rejects(log.readInclusionProof(at(130), at(200)), {
    code: 'storage-damaged',
    fields: { kind: 'tree', height: 127 },
  });
  await log.close();
});
