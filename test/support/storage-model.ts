// Random histories of the log with crashes at any point, and the model they are compared with: plain maps and arrays,
// which remember what every batch left behind.

import type { Test } from 'tap';
import { ascii, toHex } from '../../crypto/bytes.ts';
import { asHash, asHeight, type Hash } from '../../protocol/base/types.ts';
import { isBlockMissing } from '../../protocol/chain/gaps.ts';
import type { LogRecord, RecoveredLog } from '../../protocol/chain/log-records.ts';
import { StorageError } from '../../storage/errors.ts';
import { type LogStore, openLogStore } from '../../storage/log-store.ts';
import { MemoryDisk, type WriteFate } from './memory-disk.ts';
import { fc } from './property.ts';
import {
  accepted,
  type BlockRecord,
  block,
  checkpoint,
  chunk,
  decided,
  hardState,
  options,
  reset,
} from './storage-compliance.ts';

const zero = asHash(new Uint8Array(32));

/** The expected state of the log after a batch. Copied for every batch, so that a crash can go back. */
interface Model {
  sequence: number;
  hardState: string | null;
  head: number;
  headHash: Hash;
  chunkFloor: number;
  /** By height: block and certificate. */
  decided: Map<number, { block: BlockRecord; certificate: string | null }>;
  blocks: Map<string, BlockRecord>;
  accepted: Map<number, { hash: string; view: number }>;
  checkpoints: Map<number, boolean>;
  /** By chunk, then height. */
  chunks: Map<number, Map<number, string>>;
}

const empty = (): Model => ({
  sequence: 0,
  hardState: null,
  head: 0,
  headHash: zero,
  chunkFloor: 0,
  decided: new Map(),
  blocks: new Map(),
  accepted: new Map(),
  checkpoints: new Map(),
  chunks: new Map(),
});

const copy = (model: Model): Model => ({
  ...model,
  decided: new Map(model.decided),
  blocks: new Map(model.blocks),
  accepted: new Map(model.accepted),
  checkpoints: new Map(model.checkpoints),
  chunks: new Map([...model.chunks].map(([number, versions]) => [number, new Map(versions)])),
});

type Step =
  | { readonly type: 'propose'; readonly salt: number; readonly view: number }
  | { readonly type: 'decide'; readonly pick: number; readonly certificate: boolean }
  | { readonly type: 'hard-state'; readonly text: string }
  | { readonly type: 'checkpoint'; readonly stable: boolean; readonly chunks: readonly number[] }
  | { readonly type: 'reset'; readonly ahead: number; readonly chunks: readonly number[] };

type Crash = { readonly interrupted: 'lost' | 'kept' | 'torn'; readonly lose: number } | 'lying-disk' | 'clean';
/** Batches, and what ends the run of the process. */
type Life = { readonly batches: readonly (readonly Step[])[]; readonly end: Crash };

const chunksOf = fc.uniqueArray(fc.integer({ min: 0, max: 4 }), { minLength: 1, maxLength: 4 });
const step: fc.Arbitrary<Step> = fc.oneof(
  { weight: 6, arbitrary: fc.record({ type: fc.constant('propose' as const), salt: fc.nat(3), view: fc.nat(5) }) },
  {
    weight: 8,
    arbitrary: fc.record({ type: fc.constant('decide' as const), pick: fc.nat(3), certificate: fc.boolean() }),
  },
  {
    weight: 3,
    arbitrary: fc.record({
      type: fc.constant('hard-state' as const),
      text: fc.string({ unit: 'grapheme-ascii', maxLength: 9 }),
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({ type: fc.constant('checkpoint' as const), stable: fc.boolean(), chunks: chunksOf }),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      type: fc.constant('reset' as const),
      ahead: fc.integer({ min: 1, max: 5 }),
      chunks: chunksOf,
    }),
  },
);
const life: fc.Arbitrary<Life> = fc.record({
  batches: fc.array(fc.array(step, { minLength: 1, maxLength: 5 }), { maxLength: 14 }),
  end: fc.oneof(
    fc.record({ interrupted: fc.constantFrom('lost', 'kept', 'torn'), lose: fc.nat(3) }),
    fc.constant('lying-disk' as const),
    fc.constant('clean' as const),
  ),
});

/** Turns a step into records, as a core would emit them now, and applies them to the model. */
function play(model: Model, step: Step, counter: number): readonly LogRecord[] {
  switch (step.type) {
    case 'propose': {
      // Two of them share a body, and so do the other two.
      const bodySalt = step.salt >> 1;
      const made = block(model.head + 1, model.headHash, { salt: step.salt, bodySalt, bytes: 20 + bodySalt });
      model.blocks.set(toHex(made.hash), made);
      model.accepted.set(made.height, { hash: toHex(made.hash), view: step.view });
      return [made, accepted(made, step.view)];
    }
    case 'decide': {
      const candidates = [...model.blocks.values()].filter((b) => b.height === model.head + 1);
      const chosen = candidates[step.pick % Math.max(1, candidates.length)];
      if (chosen === undefined) return [];
      for (const sibling of candidates) model.blocks.delete(toHex(sibling.hash));
      // [LOG-22] A block without a certificate comes with the block that proves it.
      const last = step.certificate ? chosen : block(chosen.height + 1, chosen.hash);
      for (const [key, { height }] of model.blocks) if (height === last.height) model.blocks.delete(key);
      model.decided.set(chosen.height, { block: chosen, certificate: null });
      model.decided.set(last.height, { block: last, certificate: `c${last.height}` });
      for (const { height } of [chosen, last]) model.accepted.delete(height);
      model.head = last.height;
      model.headHash = last.hash;
      return step.certificate ? [decided(chosen)] : [decided(chosen, null), last, decided(last)];
    }
    case 'hard-state':
      model.hardState = step.text;
      return [hardState(step.text)];
    case 'checkpoint': {
      const at = model.head;
      if (!model.decided.has(at) || model.checkpoints.has(at)) return [];
      model.checkpoints.set(at, step.stable);
      return [...writeChunks(model, at, step.chunks, counter), checkpoint(at, step.stable ? ascii('q') : null)];
    }
    case 'reset': {
      const at = model.head + step.ahead;
      const to = block(at, zero, { salt: 77 });
      for (const versions of model.chunks.values())
        for (const height of [...versions.keys()]) if (height < at) versions.delete(height);
      for (const [hash, known] of [...model.blocks]) if (known.height <= at) model.blocks.delete(hash);
      for (const height of [...model.accepted.keys()]) if (height <= at) model.accepted.delete(height);
      model.checkpoints = new Map([[at, true]]);
      model.head = at;
      model.headHash = to.hash;
      model.chunkFloor = at;
      return [...writeChunks(model, at, step.chunks, counter), reset(to)];
    }
  }
}

function writeChunks(model: Model, at: number, numbers: readonly number[], counter: number): readonly LogRecord[] {
  return numbers.map((number) => {
    const text = `${number}@${at}#${counter}`;
    const versions = model.chunks.get(number) ?? new Map<number, string>();
    model.chunks.set(number, versions.set(at, text));
    return chunk(at, number, text);
  });
}

const textOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString();

/** The model's answer to "what is recovered", and the log's, in one form. */
function expected(model: Model): unknown {
  const stable = Math.max(0, ...[...model.checkpoints].filter(([, isStable]) => isStable).map(([height]) => height));
  const newest = Math.max(0, ...model.checkpoints.keys());
  const chunks = [...model.chunks]
    .map(([number, versions]) => {
      const at = Math.max(
        -1,
        ...[...versions.keys()].filter((height) => height <= newest && height >= model.chunkFloor),
      );
      return `${number}:${versions.get(at)}`;
    })
    .filter((line) => !line.endsWith('undefined'))
    .sort();
  return {
    sequence: model.sequence,
    hardState: model.hardState,
    checkpoint: newest === 0 ? null : { height: newest, chunks },
    stable,
    decided: [...model.decided.values()]
      .filter(({ block }) => block.height > newest)
      .map(({ block, certificate }) => `${block.height} ${toHex(block.hash)} ${certificate}`),
    accepted: [...model.accepted]
      .sort(([a], [b]) => a - b)
      .map(([height, { hash, view }]) => `${height} ${hash} ${view}`),
  };
}

function actual(recovered: RecoveredLog): unknown {
  const { checkpoint, hardState, stable } = recovered;
  return {
    sequence: recovered.position.sequence,
    hardState: hardState === null ? null : textOf(hardState),
    checkpoint:
      checkpoint === null
        ? null
        : {
            height: Number(checkpoint.height),
            chunks: [...checkpoint.chunks].map(([number, bytes]) => `${number}:${textOf(bytes)}`).sort(),
          },
    stable: Number(stable?.height ?? 0),
    decided: recovered.decided.map(
      ({ height, hash, certificate }) =>
        `${height} ${toHex(hash)} ${certificate === null ? null : textOf(certificate)}`,
    ),
    accepted: recovered.accepted.map(({ height, hash, view }) => `${height} ${toHex(hash)} ${view}`),
  };
}

function same(found: unknown, wanted: unknown, when: string): void {
  const a = JSON.stringify(found);
  const b = JSON.stringify(wanted);
  if (a !== b) throw new Error(`${when}\nfound  ${a}\nwanted ${b}`);
}

/** Checks that all retained data reads back as written. */
async function readBack(log: LogStore, model: Model, retain: number | 'all'): Promise<void> {
  const stable = Math.max(0, ...[...model.checkpoints].filter(([, isStable]) => isStable).map(([height]) => height));
  const keptFrom = retain === 'all' ? 1 : Math.min(model.head - retain, stable);
  same(Number(log.head), model.head, 'head');
  for (let height = 1; height <= model.head; height++) {
    const found = await log.readDecided(asHeight(height));
    const wanted = model.decided.get(height)?.block;
    same(isBlockMissing(log, height), found === undefined, `what the log says of block ${height}`);
    if (found === undefined && height < keptFrom) continue;
    same(
      found && `${toHex(found.hash)} ${toHex(found.bytes.body)}`,
      wanted && `${toHex(wanted.hash)} ${toHex(wanted.bytes.body)}`,
      `block ${height}`,
    );
  }
  for (const known of model.blocks.values()) {
    const found = await log.readBlock(known.height, known.hash);
    if (found === undefined) throw new Error(`undecided block ${known.height} is gone`);
  }
  same(Number((await log.readCheckpoint())?.height ?? 0), stable, 'stable checkpoint');
}

async function history(lives: readonly Life[], retainBlocks: number | 'all'): Promise<void> {
  // The outcome of the current write. A promise that never settles models a write in progress at a crash.
  let fate: WriteFate | Promise<WriteFate> = 'durable';
  const disk = new MemoryDisk({ onWrite: () => fate });
  let past: Model[] = [empty()];
  let floor = { sequence: 0, hash: new Uint8Array(32) as Uint8Array };
  let counter = 0;
  for (const { batches, end } of lives) {
    fate = 'durable';
    const { log, recovered } = await openLogStore(disk.open(), options({ floor, retainBlocks, recentBytesMax: 300 }));
    same(actual(recovered), expected(past.at(-1)!), 'recovered');
    const lies = end === 'lying-disk' ? Math.floor(batches.length / 2) : batches.length;
    for (const [i, steps] of batches.entries()) {
      const model = copy(past.at(-1)!);
      counter += 1;
      const records = steps.flatMap((one) => play(model, one, counter));
      if (records.length === 0) continue;
      model.sequence += 1;
      const last = i === batches.length - 1 && typeof end === 'object';
      if (i >= lies) fate = 'unsynced';
      if (last) fate = new Promise<WriteFate>(() => {});
      const writing = log.write(records);
      if (last) {
        // Let the write reach the disk and hang there.
        await new Promise((resolve) => setImmediate(resolve));
        writing.catch(() => {});
        past.push(model);
        break;
      }
      const before = log.position;
      const position = await writing;
      same(position.sequence, model.sequence, 'sequence');
      // The guard's floor is the position before the batch, as when both write at the same time;
      // sometimes it lags more.
      if (i % 3 !== 1 && i < lies) {
        floor = { sequence: before.sequence, hash: before.hash };
        log.moveFloor(before);
      }
      past.push(model);
      await readBack(log, model, retainBlocks);
    }
    past = await crash(disk, log, past, end, floor.sequence);
  }
  const { recovered, log } = await openLogStore(disk.open(), options({ floor, retainBlocks }));
  same(actual(recovered), expected(past.at(-1)!), 'recovered at the end');
  await log.close();
}

/** Crashes the process, and returns the states that the disk may hold now. */
async function crash(disk: MemoryDisk, log: LogStore, past: Model[], end: Crash, floor: number): Promise<Model[]> {
  const durable = log.position.sequence;
  if (end === 'clean') {
    await log.close();
    return past;
  }
  if (end === 'lying-disk') {
    disk.crash();
    const lost = disk.open();
    // The log may recover any of its earlier states at or above the floor.
    const { recovered } = await openLogStore(lost, options());
    await lost.close();
    if (recovered.position.sequence < floor) throw new Error('a synced write was lost');
    return past.filter((model) => model.sequence <= recovered.position.sequence);
  }
  const written = past.filter((model) => model.sequence <= durable);
  if (past.length > written.length && end.interrupted === 'torn') {
    await checkTorn(disk, past);
    return written;
  }
  disk.crash(end.interrupted);
  const interrupted = end.interrupted === 'kept' ? past : written;
  const lose = Math.min(end.lose, interrupted.at(-1)!.sequence - floor);
  disk.loseLast(lose);
  return interrupted.slice(0, interrupted.length - lose);
}

/** Checks that the log refuses a half-written batch, unless the missing half changed nothing. Then undoes the batch. */
async function checkTorn(disk: MemoryDisk, past: readonly Model[]): Promise<void> {
  disk.crash('torn');
  const kv = disk.open();
  try {
    const { recovered } = await openLogStore(kv, options());
    same(actual(recovered), expected(past.at(-1)!), 'half of a batch was taken for whole');
  } catch (error) {
    if (!(error instanceof StorageError) || error.code !== 'storage-damaged') throw error;
  } finally {
    await kv.close();
  }
  disk.loseLast(1);
}

export async function randomHistories(t: Test): Promise<void> {
  for (const retainBlocks of ['all', 2] as const) {
    await fc.assert(
      fc.asyncProperty(fc.array(life, { minLength: 1, maxLength: 5 }), (lives) => history(lives, retainBlocks)),
      { numRuns: 300 },
    );
    t.pass(`300 histories, retaining ${retainBlocks}`);
  }
}
