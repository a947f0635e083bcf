// State sync from honest sources and from liars, with real states and simulated connections and time.
// Suite: long.

import { mkdtempSync, readdirSync, truncateSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { type ChunkEntry, decodeChunk, encodeChunk, entryWeight, verifyChunk } from '../../apps/ledger/chunk.ts';
import { type Bytes, concat, toHex } from '../../crypto/bytes.ts';
import { Transfer, type TransferOptions } from '../../daemon/remote/transfer.ts';
import type { Position, Snapshot } from '../../hosting/contract/application.ts';
import { downloadsFolder } from '../../hosting/execution/download.ts';
import { SnapshotOffers } from '../../hosting/execution/snapshots.ts';
import { StateSync } from '../../hosting/execution/state-sync.ts';
import { BareState } from '../support/bare-state.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);
let now = 0;
performance.now = () => now;

const root = testdir(t);
const chainId = new Uint8Array(32);
const folder = () => mkdtempSync(join(root, 'node-'));
function opened(): BareState {
  const state = new BareState();
  state.open({ chainId, name: 'test', directory: folder() });
  return state;
}

const state = opened();
const block = { height: 1, hash: chainId, time: 0, version: 1, settings: '{}', submitters: [] };
const { hash } = state.execute({ ...block, transactions: [chainId] }, () => {
  for (let i = 0; i < 400; i++) state.set(`${i}\t😀\ud800`.repeat(1 + (i % 5)), 'x'.repeat(i % 2 === 0 ? 1 : 25_000));
  return 'applied';
});
const snapshot = await state.snapshots.take();
const chunks = await Promise.all(Array.from({ length: snapshot.chunks }, (_, i) => state.snapshots.chunk(snapshot, i)));

/** Returns a chunk of other entries, with their true weight and the true proof of the last one. */
function recut(index: number, change: (entries: ChunkEntry[]) => ChunkEntry[]): Bytes {
  const entries = change(decodeChunk(chunks[index]!).entries);
  const start = index === 0 ? 0 : decodeChunk(chunks[index - 1]!).weight;
  const weight = entries.reduce((sum, [name, , text]) => sum + entryWeight(name, text), start);
  return encodeChunk(entries, weight, state.store.parts.map.prove(JSON.parse(entries.at(-1)![0])));
}

const lies: Record<string, (index: number) => Bytes> = {
  cut: (index) => recut(index, (entries) => entries.slice(0, -1)),
  joined: (index) => recut(index, (entries) => [...entries, ...decodeChunk(chunks[index + 1] ?? chunks[0]!).entries]),
  padded: (index) => concat(chunks[index]!, Buffer.from(' ')),
  repeated: (index) => chunks[index === 0 ? 1 : index - 1]!,
};

t.test('[MAP-10] only the next chunk passes, in its one true shape', async (t) => {
  const verdicts = (make: (index: number) => Bytes) =>
    chunks.map((_, i) => verifyChunk(hash, make(i), chunks[i - 1] ?? null));
  t.same(
    verdicts((index) => recut(index, (same) => same)),
    [...Array(chunks.length - 1).fill('more'), 'last'],
  );
  const smallAt = (entries: ChunkEntry[]) => entries.findIndex(([, , text]) => text === '"x"');
  const forgeries: typeof lies = {
    thinned: (index) => recut(index, (all) => all.toSpliced(smallAt(all), 1)),
    doubled: (index) => recut(index, (all) => all.toSpliced(smallAt(all), 0, all[smallAt(all)]!)),
    swapped: (index) => recut(index, ([a, b, ...rest]) => [b!, a!, ...rest]),
    edited: (index) => recut(index, ([a, ...rest]) => [[a![0], a![1], `0${a![2].slice(1)}`], ...rest]),
    relinked: (index) => recut(index, ([a, ...rest]) => [[a![0], '"other"', a![2]], ...rest]),
    empty: () => new Uint8Array(),
  };
  for (const [name, lie] of Object.entries({ ...lies, ...forgeries }))
    t.same([...new Set(verdicts(lie))], ['wrong'], name);
});

const CHUNK_MS = 1_000;

interface Manner {
  offer?(wanted: number): { height: number; chunks: number };
  chunk?(index: number): Bytes | null;
  readonly ms?: number;
  /** A connection ends after so many chunks. */
  readonly lasts?: number;
}

/** A node with three sources. The first behaves as given. If `isMoving`, each source has another height. */
class World {
  readonly dataDir = folder();
  readonly sent = [0, 0, 0];
  /** The pause after a futile round. */
  pauseMs = 0;
  readonly #began = now;
  readonly #manners: Manner[];
  readonly #verifies: boolean;
  #closing = new AbortController();
  #stopAt: number | (() => boolean) = 0;

  constructor(first: Manner, { verifies = true, isMoving = false }) {
    const heights = isMoving ? [9, 10, 11] : [9, 9, 9];
    const honest = (i: number) => ({
      // If a source is asked for a higher snapshot than its own, it takes a new one.
      offer: (wanted: number) => {
        if (wanted > heights[i]!) heights[i] = wanted + i;
        return { height: heights[i]!, chunks: chunks.length };
      },
      lasts: 7,
    });
    this.#manners = [{ ...honest(0), ...first }, honest(1), honest(2)];
    this.#verifies = verifies;
  }

  /** The time so far, as a multiple of one honest download. */
  get slowdown(): number {
    return (now - this.#began) / (chunks.length * CHUNK_MS);
  }

  get total(): number {
    return this.sent.reduce((sum, each) => sum + each);
  }

  /** Starts the node, and stops it after so many chunks, or at a condition. Returns true if it has the true state. */
  async run(stopAt: number | (() => boolean) = 20 * chunks.length): Promise<boolean> {
    [this.#closing, this.#stopAt] = [new AbortController(), stopAt];
    const { signal } = this.#closing;
    const { pauseMs } = this;
    const nothing = async () => {};
    const members = [0, 1, 2, 3].map((id) => ({ id, name: `node-${id}`, url: `${id}` }));
    const epochs = { last: { epoch: 0, members, protocol: 'pbft', parameters: {} }, documents: [] };
    const nodes = {
      epochs,
      all: members.slice(0, 3),
      withConnection: ({ id }: { id: number }, use: (line: object) => unknown) => use(this.#lineTo(id)),
      createTransfer: (options: TransferOptions): Transfer =>
        Object.defineProperty(new Transfer(nodes as never, options), 'pauseMs', {
          get() {
            if (this.futileRounds > 0) now += pauseMs;
            return 0;
          },
        }),
    };
    let position: Position | undefined;
    const app = {
      has: { verify: this.#verifies },
      close: nothing,
      verifyChunk: opened().snapshots.verify,
      restore: async (wanted: Snapshot, read: AsyncIterable<Bytes>) =>
        (position = await opened().snapshots.restore(wanted, read)),
    };
    const sync = new StateSync({
      epochs,
      config: { dataDir: this.dataDir },
      host: { clearDraft: nothing, start: async () => ({ ...app, position }) },
      replica: { log: { lowest: 5, head: 9, gaps: [], retainFrom: nothing } },
      peers: { nodes, fetchConfirmedState: async () => ({ hash: toHex(hash) }) },
      logger: { debug: nothing, info: nothing, warn: nothing },
    } as never);
    for (let tries = 0; tries < 20 && !signal.aborted; tries++, now += 1_000)
      if (await sync.restore({ signal } as never, nothing)) return toHex(position!.hash) === toHex(hash);
    return false;
  }

  #lineTo(id: number) {
    const { offer, chunk = (index) => chunks[index] ?? null, ms = CHUNK_MS, lasts = 0 } = this.#manners[id]!;
    let left = lasts;
    const askApp = async (what: string, height: number, part: number) => {
      if (what === 'snapshot') return Buffer.from(JSON.stringify(offer?.(height)));
      if (typeof this.#stopAt === 'number' ? this.total >= this.#stopAt : this.#stopAt()) this.#closing.abort();
      if (left-- <= 0 || this.#closing.signal.aborted) return null;
      now += ms;
      this.sent[id]! += 1;
      return chunk(part / 2);
    };
    return { askApp, isOpen: true, close: () => {} };
  }
}

let fickleHeight = 20;
const liars: Record<string, Manner> = {
  ...Object.fromEntries(Object.entries(lies).map(([name, chunk]) => [name, { chunk }])),
  slow: { ms: 9 * CHUNK_MS },
  'spread over connections': { lasts: 1, ms: 2 * CHUNK_MS },
  endless: { offer: () => ({ height: 9, chunks: 1 << 20 }), chunk: () => chunks[0]!, ms: 1 },
  'withholds the end, and begins again': {
    offer: () => ({ height: fickleHeight, chunks: chunks.length }),
    chunk(index) {
      if (index < chunks.length - 1) return chunks[index]!;
      fickleHeight += 1;
      return null;
    },
  },
};

for (const verifies of [true, false]) {
  const kind = verifies ? 'verified chunks' : 'other chunks';
  t.test(`[APP-8] ${kind}: a liar costs bounded time, and little of the honest sources`, async (t) => {
    for (const [index, [name, liar]] of Object.entries(liars).entries()) {
      const world = new World(liar, { verifies, isMoving: index % 2 === 1 });
      t.ok(await world.run(), name);
      t.ok(
        world.total - world.sent[0]! <= 1.3 * chunks.length && world.slowdown < 7,
        `${world.sent}, ${world.slowdown}`,
      );
      if (name === 'endless' && !verifies) t.equal(world.sent[0], 0, 'no member reports such a size');
    }
  });

  t.test(`${kind}: a download outlasts restarts`, async (t) => {
    const world = new World({}, { verifies, isMoving: true });
    t.same([await world.run(9), await world.run(18), await world.run()], [false, false, true]);
    t.equal(Math.max(...world.sent), chunks.length);
    t.ok(world.total <= chunks.length + 6, 'each other source is measured once in each run');
    t.same(readdirSync(world.dataDir), []);
  });
}

t.test("a restart keeps an honest source's download beside a liar's larger one", async (t) => {
  const offer = () => ({ height: 20, chunks: chunks.length });
  const chunk = (index: number) => (index < chunks.length - 1 ? chunks[index]! : null);
  const world = new World({ offer, chunk, ms: 1, lasts: 99 }, { isMoving: true });
  const honest = () => world.total - world.sent[0]!;
  for (const count of [10, 17]) t.notOk(await world.run(() => honest() >= count));
  t.ok(await world.run());
  t.ok(honest() <= 1.3 * chunks.length, `${world.sent}`);
});

t.test('a quick liar pays for the pauses that it causes', async (t) => {
  let questions = 0;
  const chunk = (index: number) => (questions++ % 2 === 0 ? chunks[index]! : null);
  const world = new World({ chunk, ms: 1, lasts: 1 }, { isMoving: true });
  world.pauseMs = 15 * CHUNK_MS;
  t.ok(await world.run());
  t.ok(world.slowdown < 10, `${world.sent}, ${world.slowdown}`);
});

t.test('verified chunks are continued at any source, from the first damaged one on', async (t) => {
  for (const [damaged, again] of [
    [9, 1],
    [4, chunks.length - 4],
  ] as const) {
    const world = new World({}, {});
    await world.run(10);
    const downloads = downloadsFolder(world.dataDir);
    truncateSync(join(downloads, readdirSync(downloads)[0]!, `${damaged}`), 100);
    t.same([await world.run(), world.total], [true, chunks.length + again]);
  }
});

t.test('a source keeps a snapshot while a peer reads it, but not for ever', async (t) => {
  const position = { height: 1, hash };
  let kept: number[] = [];
  const take = async (heights: number[]) => {
    kept = heights;
    return { ...position, chunks: 100 };
  };
  const chunk = async (...call: (() => boolean)[]) => call.at(-1)!() && chainId;
  const offers = new SnapshotOffers({ position, takeSnapshot: take, readChunk: chunk } as never);
  const offer = offers.findOrTakeSnapshot(1, 'peer');
  for (; position.height < 40; position.height++) offers.app.afterBlock?.(position.height);
  t.match(await offer, { height: 32 }, 'all sources choose a round height');
  const readFor = async (minutes: number) => {
    for (let left = minutes; left > 0; left--) {
      await offers.readSnapshotPart(32, 0, 'peer');
      now += 60_000;
      await offers.findOrTakeSnapshot(++position.height, 'backup');
    }
    return [kept, offers.lowestRead, (await offers.findOrTakeSnapshot(32, 'peer'))?.height];
  };
  t.same(await readFor(30), [[32], 32, 32]);
  now += 120_000;
  t.equal(offers.lowestRead, undefined, 'the reader is gone');
  t.same(await readFor(10), [[], undefined, 80]);
});
