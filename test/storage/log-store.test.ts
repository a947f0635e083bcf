// The log on a disk in memory: its gaps, its retention and the compliance suite.
// The cases are quick, so the mutants run all of them.

import t from 'tap';
import { ascii, concat } from '../../crypto/bytes.ts';
import { Frontier } from '../../crypto/frontier.ts';
import { leafHash } from '../../crypto/merkle.ts';
import { isFrontierKept } from '../../crypto/sparse-tree.ts';
import { asHash, asHeight } from '../../protocol/base/types.ts';
import { decodeHeader, logLeafData } from '../../protocol/chain/block.ts';
import { describeMissingBlock, lowestContiguousHeight } from '../../protocol/chain/gaps.ts';
import type { LogRecord } from '../../protocol/chain/log-records.ts';
import { isIncluded } from '../../protocol/verify/inclusion.ts';
import { addChecksum, decodeBounds, encodeBounds, encodeDecidedParts, keys } from '../../storage/layout.ts';
import { type LogOptions, type LogStore, openLogStore } from '../../storage/log-store.ts';
import { journalEntriesMin } from '../../storage/retention.ts';
import { PIN_LIMITS, RetentionPins } from '../../storage/retention-pins.ts';
import { MemoryDisk } from '../support/memory-disk.ts';
import {
  accepted,
  type BlockRecord,
  block,
  chain,
  checkpoint,
  compliance,
  decided,
  digestsOf,
  hardState,
  keysIn,
  options,
  reset,
  sha256,
} from '../support/storage-compliance.ts';

const blocks = chain(400, { bytes: 8 });
const at = (height: number): BlockRecord => blocks[height - 1]!;
const growing = Frontier.empty(sha256);
const frontiers = blocks.map(({ bytes }) => {
  growing.append(leafHash(sha256, logLeafData(decodeHeader(bytes.header)!)));
  return growing.clone();
});
const tree = (height: number): LogRecord => ({
  type: 'log-tree',
  height: asHeight(height),
  hashes: frontiers[height - 1]!.state().hashes.map(asHash),
});
const decide = (from: number, to: number): LogRecord[] =>
  blocks.slice(from - 1, to).flatMap((b) => [b, decided(b), ...(isFrontierKept(b.height) ? [tree(b.height)] : [])]);
const skipTo = (height: number): LogRecord[] => [tree(height), reset(at(height))];
const filled = (some: readonly BlockRecord[]) =>
  some.map((b) => ({ ...b, certificate: ascii(`c${b.height}`), bundles: digestsOf(b.height) }));
const fill = async (log: LogStore, from: number, to: number) =>
  (await log.fill(filled(blocks.slice(from - 1, to)))) === 'stored';

async function open(disk: MemoryDisk, more: Partial<LogOptions> = {}) {
  disk.crash();
  const kv = disk.open();
  return { kv, ...(await openLogStore(kv, options({ recentBytesMax: 0, ...more }))) };
}

/** A log with the blocks 1 to 70, 201 to 210 and 301 to 330. */
async function withGaps() {
  const disk = new MemoryDisk();
  const { log, kv } = await open(disk);
  const rival = block(71, at(70).hash, { salt: 9 });
  await log.write([...decide(1, 70), at(71), rival, accepted(rival)]);
  await log.write([...skipTo(100), ...skipTo(200), ...decide(201, 210)]);
  await log.write([...skipTo(300), ...decide(301, 330)]);
  return { disk, log, kv };
}

/** Returns the readable blocks as text. Throws if the index disagrees. */
async function stored(log: LogStore): Promise<string> {
  const runs: string[] = [];
  for (let from = 1; from <= log.head; from++) {
    const found = await log.readDecidedRange({ from: asHeight(from), to: asHeight(1_000), bytesMax: 1 << 30 });
    const last = found.blocks.at(-1)?.height;
    if ((await log.findBundle(digestsOf(from)[0]!)) !== (last && from)) throw new Error(`the index at ${from}`);
    if (last === undefined) continue;
    runs.push(`${from}-${last}`);
    from = last;
  }
  return runs.join(' ');
}

/** Returns those of the heights whose inclusion below the head the log proves. Throws if a proof is wrong. */
async function included(log: LogStore, ...heights: number[]): Promise<number[]> {
  const end = { ...at(log.head), logRoot: asHash(frontiers[log.head - 1]!.root()) };
  const proved: number[] = [];
  for (const height of heights) {
    const position = await log.readInclusionProof(asHeight(height), log.head);
    if (position === undefined) continue;
    if (!isIncluded(sha256, at(height), position, end)) throw new Error(`a wrong inclusion proof of ${height}`);
    proved.push(height);
  }
  return proved;
}

t.test('LOG-10: checkpoints leave gaps, and every decided block stays readable', async (t) => {
  const { disk, log: first } = await withGaps();
  const pins = async (log: LogStore) => {
    t.equal(await stored(log), '1-70 201-210 301-330');
    t.same([log.lowest, lowestContiguousHeight(log), log.head], [1, 301, 330]);
    t.same(log.gaps, [
      { from: 71, to: 200 },
      { from: 211, to: 300 },
    ]);
    t.equal(await log.readBlock(asHeight(71), at(71).hash), undefined, 'an undecided block is gone');
    t.same(await included(log, 5, 100, 301, 329), [301, 329]);
  };
  await pins(first);
  const { log, recovered } = await open(disk, { floor: first.position });
  await log.prune();
  await pins(log);
  t.equal(recovered.lowest, 301, 'peers are offered no block below a gap');
  t.equal(describeMissingBlock(log, 80), 'blocks 71 to 200 are missing here');
  t.equal(describeMissingBlock({ lowest: 9, gaps: [] }, 5), 'the lowest stored block is 9');
});

t.test('LOG-10: a short gap does not hide the frontier of its checkpoint', async (t) => {
  const { log } = await open(new MemoryDisk());
  await log.write([...decide(1, 70), ...skipTo(80), ...decide(81, 90)]);
  t.same(await included(log, 81, 89), [81, 89]);
});

t.test('LOG-10: a log that begins at a checkpoint lacks all blocks below', async (t) => {
  const disk = new MemoryDisk();
  await (await open(disk)).log.write(skipTo(100));
  const { log } = await open(disk);
  t.same([log.lowest, log.head, log.gaps], [101, 100, [{ from: 1, to: 100 }]]);
  await log.write(decide(101, 102));
  t.ok(await fill(log, 1, 100));
  t.same([log.lowest, log.gaps, await included(log, 1, 64, 100)], [1, [], [1, 64, 100]]);
});

t.test('LOG-18: gaps are filled in any order, and then every block has its inclusion proof', async (t) => {
  const { disk, log: first } = await withGaps();
  t.ok(await fill(first, 100, 199));
  t.ok(await fill(first, 211, 300));
  t.equal(await stored(first), '1-70 100-199 201-330');
  t.ok(await fill(first, 200, 200));
  const { log } = await open(disk, { floor: first.position });
  t.same(log.gaps, [{ from: 71, to: 99 }]);
  t.ok(await fill(log, 71, 99));
  const { log: last } = await open(disk, { floor: log.position });
  t.same([await stored(last), last.gaps], ['1-330', []]);
  const heights = [1, 63, 70, 71, 100, 127, 128, 192, 200, 211, 256, 300, 329];
  t.same(await included(last, ...heights), heights);
});

t.test('LOG-18: blocks that do not link to their neighbours are refused, and the log goes on', async (t) => {
  const { log } = await withGaps();
  t.equal(await log.fill(filled([block(71, at(69).hash)])), 'unlinked', 'below');
  t.equal(await log.fill(filled([block(200, at(199).hash, { salt: 9 })])), 'unlinked', 'above');
  t.equal(await log.fill(filled([at(100), block(102, at(100).hash)])), 'unlinked', 'a height is left out');
  await log.write(decide(331, 331));
  t.equal(await stored(log), '1-70 201-210 301-331');
});

/** Returns the blocks of a source that has certificates only at these heights. */
const sparse = (from: number, to: number, ...certified: number[]) =>
  filled(blocks.slice(from - 1, to)).map((b) => (certified.includes(b.height) ? b : { ...b, certificate: null }));
const decideSparse = (...range: Parameters<typeof sparse>): LogRecord[] =>
  sparse(...range).flatMap((b) => [at(b.height), decided(b, b.certificate)]);

async function scrub(log: LogStore) {
  for await (const _ of log.scrub());
  return log.gaps.map(({ from, to }) => `${from}-${to}`).join();
}

t.test('LOG-22: a write that leaves a block without its proof is refused, and nothing of it is stored', async (t) => {
  for (const records of [
    decideSparse(66, 131, 131),
    decideSparse(66, 68, 67),
    [...decideSparse(66, 66), ...skipTo(100), ...decide(101, 101)],
  ]) {
    const disk = new MemoryDisk();
    const { log } = await open(disk);
    await log.write(decideSparse(1, 65, 65));
    await t.rejects(log.write(records), /written with its proof/);
    t.equal(await stored((await open(disk)).log), '1-65');
  }
});

t.test('LOG-22: a fill stores only what the log can prove, and gives stored blocks their certificates', async (t) => {
  for (const recentBytesMax of [0, 1 << 20]) {
    const { log } = await open(new MemoryDisk(), { recentBytesMax });
    await log.write([...skipTo(200), ...decideSparse(201, 260, 260)]);
    const offer = async (...range: Parameters<typeof sparse>) => [await log.fill(sparse(...range)), await scrub(log)];
    t.same(await offer(1, 66, 66), ['unprovable', '1-200'], 'a certificate that is too far away');
    t.same(await offer(1, 100, 65), ['unprovable', '66-200'], 'a stream that ends early');
    t.same(await offer(66, 200, 120, 180), ['unprovable', '181-200'], 'two sources that do not join');
    t.same(await offer(196, 200), ['stored', '181-195'], "the log's own certificate is near enough");
    t.same(await offer(181, 230, 230), ['stored', '']);
    const query = { from: asHeight(181), to: asHeight(181), bytesMax: 0, toCertificate: true };
    t.equal((await log.readDecidedRange(query)).proof.at(-1)?.height, 230);
  }
});

t.test('LOG-22 DMG-8: a block with its checksums and without a proof is damage, which peers heal', async (t) => {
  for (const heals of [false, true]) {
    const { log, kv } = await open(new MemoryDisk(), heals ? { onDamage: () => {} } : {});
    await log.write(decideSparse(1, 150, 10, 50, 100, 150));
    const key = keys.decided(50);
    await kv.write([
      { type: 'put', key, value: addChecksum(key, concat(...encodeDecidedParts(at(50).hash, null))).value },
    ]);
    if (!heals) {
      await t.rejects(scrub(log), { code: 'storage-damaged', fields: { height: 35, why: 'unprovable' } });
      continue;
    }
    t.equal(await scrub(log), '11-35');
    t.same([await log.fill(sparse(11, 60, 60)), await scrub(log)], ['stored', '']);
  }
});

t.test(
  'LOG-22 DMG-3: a damaged block takes the proof of those below, and its repair loses no certificate',
  async (t) => {
    const { log, kv } = await open(new MemoryDisk(), { onDamage: () => {} });
    await log.write(decideSparse(1, 100, 10, 50, 100));
    for (const { height, hash } of [at(20), at(50)])
      await kv.write([{ type: 'put', key: keys.header(height, hash), value: new Uint8Array(400) }]);
    t.equal(await scrub(log), '11-50');
    t.same([await log.fill(sparse(50, 50)), log.gaps], ['stored', [{ from: 11, to: 20 }]]);
    t.same([await log.fill(sparse(20, 20)), await scrub(log)], ['stored', '']);
  },
);

t.test('LOG-12 LOG-18: a fill, a deletion and a write run one after another', async (t) => {
  const { disk, log } = await withGaps();
  log.pruneBelow(40);
  const writes = async () => {
    for (let height = 331; height <= 340; height++) await log.write(decide(height, height));
  };
  await Promise.all([fill(log, 71, 200), log.prune(), writes(), fill(log, 211, 300)]);
  await log.prune();
  t.equal(await stored((await open(disk, { floor: log.position })).log), '40-340');
});

t.test('LOG-8: the retention drops old ranges and gaps without a new block, and no block more', async (t) => {
  const { disk, log, kv } = await withGaps();
  const keeping = async (count: number) => {
    log.pruneBelow(log.head - count);
    await log.prune();
    return [await stored(log), log.lowest, log.gaps[0]?.from, await keysIn(kv, 'body')];
  };
  t.same(await keeping(329), ['1-70 201-210 301-330', 1, 71, 110]);
  t.same(await keeping(328), ['2-70 201-210 301-330', 2, 71, 109]);
  t.same(await keeping(200), ['201-210 301-330', 201, 130, 40]);
  t.ok(await fill(log, 120, 140), 'the retention has passed some of these');
  t.same(await keeping(200), ['130-140 201-210 301-330', 130, 141, 51]);
  log.retainAtLeast(125);
  t.same(await keeping(0), ['205-210 301-330', 205, 211, 36]);
  log.retainAtLeast(0);
  log.retainFrom(208);
  t.same(await keeping(0), ['208-210 301-330', 208, 211, 33]);
  log.retainFrom(Number.POSITIVE_INFINITY);
  t.same(await keeping(0), ['301-330', 301, 300, 30], 'nothing above the stable checkpoint');
  await log.write([checkpoint(320)]);
  t.same(await keeping(0), ['320-330', 320, undefined, 11]);
  t.same([await keysIn(kv, 'header'), await keysIn(kv, 'decided'), await keysIn(kv, 'bundle')], [11, 11, 33]);
  t.equal(await stored((await open(disk, { floor: log.position })).log), '320-330');
});

t.test('the lowest block keeps its inclusion proof, whatever the retention has deleted', async (t) => {
  const { log } = await open(new MemoryDisk());
  await log.write([...decide(1, 200), checkpoint(200)]);
  for (const lowest of [63, 64, 130]) {
    log.pruneBelow(lowest);
    await log.prune();
    t.same(await included(log, lowest - 1, lowest), [lowest]);
  }
});

t.test('LOG-18: a fill also gives the frontier at the head', async (t) => {
  const { log, kv } = await open(new MemoryDisk());
  await log.write(skipTo(127));
  await kv.write([{ type: 'del', key: keys.tree(127) }]);
  await fill(log, 100, 127);
  await fill(log, 1, 99);
  t.equal(await keysIn(kv, 'tree'), 2);
});

t.test('LOG-8: a deletion that was planned is dropped if the retention has grown since', async (t) => {
  const disk = new MemoryDisk();
  await (await open(disk)).log.write([...decide(1, 50), checkpoint(50)]);
  const { log } = await open(disk, { retainBlocks: 10 });
  await log.reclaim(); // waits for the plan
  log.retainAtLeast(11);
  await log.write([hardState('x')]);
  t.equal(log.lowest, 1);
  await log.reclaim();
  await log.write([hardState('y')]);
  t.equal(log.lowest, 39, 'a write carries the next plan');
});

t.test('LOG-8 LOG-18: a deletion that was planned before a fill leaves nothing behind', async (t) => {
  const { disk } = await withGaps();
  const { log, kv } = await open(disk);
  log.pruneBelow(70);
  await log.prune();
  log.pruneBelow(130);
  await Promise.all([log.write([hardState('x')]), fill(log, 71, 140), log.prune()]);
  await log.prune();
  t.same([await stored(log), await keysIn(kv, 'body')], ['130-140 201-210 301-330', 51]);
});

t.test('a reclaim covers the deletions of an earlier process, once', async (t) => {
  const { disk, log: first } = await withGaps();
  first.pruneBelow(30);
  await first.prune();
  const { log, kv } = await open(disk);
  const calls = t.capture(kv, 'reclaim', async () => {});
  await log.reclaim();
  await log.reclaim();
  const columns = ['body', 'decided', 'header', 'bundles'] as const;
  t.same(
    calls().map(({ args }) => args),
    columns.map((name) => [keys.at(name, 0), keys.at(name, 30)]),
  );
});

t.test(
  'a compaction waits for the end of a long deletion, so that it copies no block that is about to go',
  async (t) => {
    const { log, kv } = await open(new MemoryDisk(), { segmentBytes: 1_000 });
    await log.write([...decide(1, 330), checkpoint(330)]);
    const lowestAtCompaction: number[] = [];
    kv.reclaim = async () => void lowestAtCompaction.push(log.lowest);
    log.pruneBelow(300);
    await log.prune();
    t.same(lowestAtCompaction, [257, 300]);
  },
);

t.test('LOG-3: the journal is trimmed up to the floor, and keeps its minimum', async (t) => {
  const disk = new MemoryDisk();
  const { log, kv } = await open(disk);
  const floor = await log.write([hardState('first')]).then(() => log.write([hardState('second')]));
  log.moveFloor(floor);
  for (let height = 1; height <= 300; height++) await log.write([...decide(height, height), checkpoint(height)]);
  t.equal(await keysIn(kv, 'journal'), 301);
  await t.resolves(open(disk.copy(), { floor }));
  log.moveFloor(log.position);
  await log.write([hardState('last')]);
  t.equal(await keysIn(kv, 'journal'), journalEntriesMin);
});

t.test('LOG-2: the record of the bounds holds the gaps, and a wrong length is damage', async (t) => {
  const bounds = { lowest: 5, purged: 3, chunkFloor: 300, gaps: [{ from: 71, to: 99 }] };
  const bytes = encodeBounds(bounds);
  const decoded = (length: number) => decodeBounds(addChecksum(keys.bounds, bytes.slice(0, length)).value);
  t.strictSame([decoded(40), decoded(24)], [bounds, { ...bounds, gaps: [] }]);
  for (const length of [8, 23, 32]) t.throws(() => decoded(length), { code: 'storage-damaged' });
});

t.test('LOG-8: a block whose header is damaged is deleted with its body, and no other block', async (t) => {
  const disk = new MemoryDisk();
  const { log, kv } = await open(disk);
  await log.write([...decide(1, 10), checkpoint(10)]);
  await kv.write([{ type: 'put', key: keys.header(4, at(4).hash), value: ascii('damaged') }]);
  log.pruneBelow(5);
  await log.prune();
  t.same([await stored(log), await keysIn(kv, 'body')], ['5-10', 6]);
});

compliance(t, 'memory', async () => {
  const disk = new MemoryDisk();
  return async () => {
    disk.crash();
    return disk.open();
  };
});

t.test('LOG-20: a held checkpoint keeps its state and the blocks above it, while they are read', async (t) => {
  let now = 0;
  const { log, kv } = await open(new MemoryDisk(), { retainBlocks: 5, now: () => now });
  /** Adds checkpoints that each change chunk 1. */
  const growTo = async (end: number) => {
    for (let height = log.head + 10; height <= end; height += 10) {
      const chunk = { type: 'state-chunk', height: asHeight(height), chunk: 1, bytes: ascii(`${height}`) } as const;
      await log.write([...decide(height - 9, height), chunk, checkpoint(height)]);
    }
    await log.prune();
  };
  const chunkAt = (height: number) => log.readStateChunk(asHeight(height), 1);
  await growTo(30);
  log.pin(1, asHeight(10));
  log.pin(2, asHeight(30));
  await growTo(80);
  t.same([await chunkAt(10), await chunkAt(30), await chunkAt(40)], [undefined, ascii('30'), undefined]);
  t.equal(log.lowest, 30, 'a state that is gone cannot be held');
  t.equal(await keysIn(kv, 'chunk'), 3, 'the versions in between are deleted');
  const readAfter = async (ms: number, height: number) => {
    now += ms;
    await log.readDecidedRange({ from: asHeight(height), to: asHeight(height), bytesMax: 1 });
    await growTo(log.head + 10);
    return log.lowest;
  };
  t.same([await readAfter(9_000, 31), await readAfter(9_000, 50)], [30, 30]);
  log.pruneBelow(45, { overridesPins: true });
  t.equal(await readAfter(9_000, 100), 45, 'the limit of a disk that is nearly full binds');
  t.equal(await readAfter(2_000, 110), 115, 'a reader at the head needs no pin');
  t.equal(await keysIn(kv, 'chunk'), 2);
});

t.test('LOG-20: a read of a block beyond the limit of the size renews a pin', async (t) => {
  let now = 0;
  const { log } = await open(new MemoryDisk(), { now: () => now });
  await log.write([...decide(1, 10), checkpoint(10)]);
  log.pin(1, asHeight(10));
  await log.write([...decide(11, 50), checkpoint(50)]);
  log.pruneBelow(40);

  now = 9_000;
  await log.readDecidedRange({ from: asHeight(11), to: asHeight(11), bytesMax: 1 });
  const lowestAt = (ms: number) => {
    now = ms;
    return log.prune().then(() => log.lowest);
  };
  t.same([await lowestAt(18_000), await lowestAt(20_000)], [10, 40]);
});

t.test('LOG-20: holds are bounded in number and length', async (t) => {
  const pins = new RetentionPins(() => 0);
  const log = { head: 20, stable: 20, previousStable: 10 };
  for (let client = 0; client < 20; client++) pins.set(`client ${client}`, 10, log);
  for (const height of [10, 20]) pins.set(1, height, log);
  t.same(pins.expireAndListHeights(20), [...Array(PIN_LIMITS.pinsMax).fill(10), 20]);
  t.same(pins.expireAndListHeights(20 + PIN_LIMITS.blocksMax), [20]);
});

t.test('LOG-8: a planned deletion spares the blocks that are asked for before its write', async (t) => {
  const keepers = {
    nobody: () => {},
    pin: (log: LogStore) => log.pin(1, asHeight(10)),
    application: (log: LogStore) => log.retainFrom(10),
    chain: (log: LogStore) => log.retainAtLeast(100),
  };
  for (const [name, keep] of Object.entries(keepers)) {
    const { log } = await open(new MemoryDisk());
    await log.write([...decide(1, 10), checkpoint(10)]);
    log.pruneBelow(15);
    log.retainAtLeast(100);
    await log.write([...decide(11, 20), checkpoint(20)]);
    log.retainAtLeast(0);
    await log.write(decide(21, 21));
    await log.reclaim(); // waits for the plan

    keep(log);
    await log.write(decide(22, 22));
    t.equal(log.lowest <= 10, name !== 'nobody', name);
  }
});
