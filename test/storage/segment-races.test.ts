// Runs all users of a log at once, on a volume with random delays, errors, damage and crashes. Every answer must be
// true, and the log must be whole and small in the end. A delay is a number of turns of the event loop, so a seed
// repeats its run. `node test/storage/segment-races.test.ts FIRST LAST` runs other seeds.
// Suite: long, every Node.

import { deepStrictEqual, ok, strictEqual } from 'node:assert';
import { setImmediate as nextTurn } from 'node:timers/promises';
import t from 'tap';
import { ascii, equalBytes } from '../../crypto/bytes.ts';
import { Random } from '../../lab/sim/random.ts';
import { asHeight } from '../../protocol/base/types.ts';
import { isBlockMissing } from '../../protocol/chain/gaps.ts';
import type { KeyValueStore } from '../../storage/kv.ts';
import type { LogStore } from '../../storage/log-store.ts';
import { pruneOffline } from '../../storage/segments/offline-pruning.ts';
import { LOSSES, MemoryVolume } from '../support/memory-segments.ts';
import {
  assertWhole,
  blocks,
  frontierRecord,
  HEAD,
  heal,
  openLog,
  peerBlocks,
  scrub,
  writeChain,
} from '../support/sealed-log.ts';
import { chunk, digestsOf, keysIn, reset } from '../support/storage-compliance.ts';

const RETAINED_MIN = 40;
/** A run with more calls to the volume is in a busy loop. */
const CALLS_MAX = 300_000;
const PASSING_ERROR = 'a passing error';

class Run {
  readonly #random: Random;
  readonly #segmentBytes: number;
  readonly #has: Record<'damage' | 'errors' | 'gaps' | 'pruning' | 'stableCheckpoints', boolean>;
  readonly #failures: unknown[] = [];
  #volume = new MemoryVolume();
  #calls = 0;

  constructor(seed: number) {
    const random = new Random(seed);
    this.#random = random;
    this.#segmentBytes = random.pick([2_000, 6_000, 15_000]);
    this.#has = {
      damage: random.chance(0.7),
      errors: random.chance(0.3),
      gaps: random.chance(0.3),
      pruning: random.chance(0.5),
      stableCheckpoints: random.chance(0.7),
    };
  }

  async check(): Promise<void> {
    for (const head of [80, 140]) {
      const log = await this.#open();
      const stopUsers = await this.#useUntil(log, head);
      const volume = this.#volume;
      const crashed = volume.afterCrash(this.#random.pick(LOSSES));
      await Promise.all([stopUsers(), log.close()]);
      strictEqual(volume.openFiles, 0, 'all files are closed');

      this.#volume = crashed;
      if (this.#has.pruning && this.#random.chance(0.3)) await pruneOffline(crashed.folder, 0);
    }

    const log = await this.#open();
    const stopUsers = await this.#useUntil(log, HEAD);
    await stopUsers();
    this.#has.errors = false;
    await this.#assertHeals(log);
  }

  async #assertHeals(log: LogStore): Promise<void> {
    await log.prune();
    await heal(log);
    await heal(log);
    deepStrictEqual([log.gaps, log.hasDamagedSegments, this.#failures], [[], false, []]);
    await log.close();

    const restarted = await openLog(this.#volume.afterCrash().open());
    ok(restarted.lowest <= (this.#has.pruning ? HEAD - RETAINED_MIN : 1), 'the retention holds');
    await scrub(restarted);
    // If retention passes a missing block, the blocks above it have no inclusion proof up to the next stored frontier.
    const hasLogTree = !this.#has.pruning || !(this.#has.damage || this.#has.gaps);
    await assertWhole(restarted, restarted.lowest, { hasLogTree });

    const recent = HEAD - Math.max(restarted.sealed.at(-1)?.to ?? 0, restarted.lowest - 1);
    strictEqual(await keysIn(this.#volume.engine, 'decided'), recent, 'the engine has only recent blocks');
    strictEqual(await keysIn(this.#volume.engine, 'bundle'), 3 * recent, 'the engine has only recent bundles');
  }

  async #open(): Promise<LogStore> {
    const log = await openLog(this.#openSlowStore(), {
      segmentBytes: this.#segmentBytes,
      onDamage: (error, isGap) => void ((isGap && this.#has.damage) || this.#failures.push(error)),
    });
    log.retainAtLeast(RETAINED_MIN);
    return log;
  }

  /** Writes the chain up to `head` beside all other users. Returns the function that stops those users. */
  async #useUntil(log: LogStore, head: number): Promise<() => Promise<void>> {
    const random = this.#random;
    let isRunning = true;
    const repeat = async (turnsMax: number, use: () => unknown) => {
      while (isRunning) {
        try {
          await use();
        } catch (error) {
          if (!new RegExp(`${PASSING_ERROR}|storage-closed`).test(String(error))) this.#failures.push(error);
        }
        await waitTurns(random.between(1, turnsMax));
      }
    };
    const users = [
      repeat(30, () => this.#read(log)),
      repeat(30, () => this.#search(log)),
      repeat(100, () => this.#fill(log)),
      repeat(500, () => scrub(log)),
      repeat(500, () => log.seal()),
      repeat(500, () => this.#has.pruning && this.#prune(log)),
      repeat(900, () => this.#has.damage && this.#damageFile()),
    ];

    while (log.head < head) {
      const next = log.head + 30;
      if (this.#has.gaps && next < head && random.chance(0.2))
        await log.write([chunk(next, 0), frontierRecord(next), reset(blocks[next - 1]!)]);
      await writeChain(log, log.head + 10, this.#has.stableCheckpoints);
      await waitTurns(random.between(0, 800));
    }

    return async () => {
      isRunning = false;
      await Promise.all(users);
      if (this.#failures.length > 0) throw this.#failures[0];
    };
  }

  async #read(log: LogStore): Promise<void> {
    const from = asHeight(this.#random.between(log.lowest, log.head + 1));
    const query = { from, to: asHeight(from + 12), bytesMax: Infinity, toCertificate: true };
    for (const [i, { bytes }] of (await log.readDecidedRange(query)).blocks.entries())
      ok(equalBytes(bytes.body, blocks[from + i - 1]!.bytes.body), `block ${from + i}`);
    await log.readInclusionProof(from, log.head);
  }

  async #search(log: LogStore): Promise<void> {
    if (log.head === 0) return;
    const height = this.#random.between(1, log.head);
    const wasMissing = isBlockMissing(log, height);
    const found = await log.findBundle(digestsOf(height)[0]!);
    ok(found === height || wasMissing || isBlockMissing(log, height), `the bundle of block ${height} is hidden`);
  }

  /** Supplies a part of a gap, or a late certificate. */
  async #fill(log: LogStore): Promise<void> {
    const random = this.#random;
    if (log.gaps.length > 0) {
      const gap = random.pick(log.gaps);
      const from = random.pick([gap.from, random.between(gap.from, gap.to)]);
      strictEqual(await log.fill(peerBlocks(from, Math.min(gap.to, from + 15))), 'stored');
    } else if (random.chance(0.1)) {
      const height = 2 * random.between(0, HEAD / 2 - 1) + 1;
      await log.fill([{ ...peerBlocks(height, height)[0]!, certificate: ascii('late') }]);
    }
  }

  async #prune(log: LogStore): Promise<void> {
    log.setCatchingUp(this.#random.chance(0.5));
    log.pruneBelow(log.head - this.#random.between(20, 150));
    if (this.#random.chance(0.5)) await log.prune();
  }

  #damageFile(): void {
    const random = this.#random;
    const volume = this.#volume;
    if (volume.segmentNames.length === 0) return;
    const name = random.pick(volume.segmentNames);
    const at = random.between(0, volume.files.get(name)!.content.length);

    if (random.chance(0.15)) volume.files.delete(name);
    else if (random.chance(0.2)) volume.damage(name, (bytes) => bytes.subarray(0, at));
    else volume.damage(name, (bytes) => bytes.map((byte, i) => (i === at ? byte ^ 4 : byte)));
  }

  #openSlowStore(): KeyValueStore {
    const kv = this.#volume.open();
    const { folder } = this.#volume;
    const delay = () => {
      ok(this.#calls++ < CALLS_MAX, 'a busy loop');
      return waitTurns(this.#random.between(0, this.#random.chance(0.01) ? 300 : 2));
    };
    const slow =
      <Args extends unknown[], Result>(call: (...args: Args) => Promise<Result>) =>
      (...args: Args) =>
        delay().then(() => call(...args).finally(delay));
    const flaky = <Args extends unknown[], Result>(call: (...args: Args) => Promise<Result>) =>
      slow(async (...args: Args) => {
        if (this.#has.errors && this.#random.chance(0.03)) throw new Error(PASSING_ERROR);
        return call(...args);
      });

    return {
      ...kv,
      get: slow(kv.get),
      getMany: slow(kv.getMany),
      write: slow(kv.write),
      async *range(range) {
        await delay();
        yield* kv.range(range);
      },
      segments: {
        ...folder,
        list: slow(folder.list),
        create: flaky(folder.create),
        rename: flaky(folder.rename),
        remove: flaky(folder.remove),
        sync: flaky(folder.sync),
        open: flaky((name) => folder.open(name).then((file) => file && { ...file, read: slow(file.read) })),
      },
    };
  }
}

async function waitTurns(turns: number): Promise<void> {
  for (let turn = 0; turn < turns; turn++) await nextTurn();
}

t.setTimeout(0);

t.test('[SEG-2] [SEG-3] [SEG-4] [LOG-8] the users of a log may interleave in any way', async (t) => {
  // The sealer's rests follow the clock, which would make two runs of a seed differ.
  performance.now = () => 0;
  const [first = 1, last = 12] = process.argv.slice(2).map(Number);
  for (let seed = first; seed <= last; seed++) await t.resolves(new Run(seed).check(), `seed ${seed}`);
});
