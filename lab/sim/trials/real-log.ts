// Runs the real log code (storage/) over the history of the simulated disks, in one run out of ten. `npm run sim`
// enters here, and `simulateWithLog` calls run.ts. docs/explain/adr/0014-one-loop.md gives the reasons.
//
// The real log returns promises, which virtual time cannot await. So simulated replicas use a synchronous model of the
// log (world/disk.ts). If the model and the real log behaved differently, the simulator would test the wrong system.
// This file compares them in two passes:
//   1. During the run, each disk records every write, start, copy and read, with the answer of the model.
//   2. After the run, the real log replays that history over a store in memory, and must give the same answers.
//
// The real log may hold more than the model, because it deletes a little with each write and the model deletes at once.
// It must never hold less. Recording changes nothing in the run, so a seed gives the same run with and without it.
//
// Example: node-1 writes block 7, crashes, and restarts. The model recovers with block 7 as accepted. The replay makes
// the same write, opens a copy of the store as a new process would, and must recover block 7 too. Otherwise the run
// fails with `real-log-agrees`.
//
// Answers about blocks that the model has already deleted are not compared. Reads never overlap a write here; the tests
// of storage/ cover that.

import { type Bytes, equalBytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { assert } from '../../../protocol/base/assert.ts';
import type { Hash, Height } from '../../../protocol/base/types.ts';
import { decodeHeader } from '../../../protocol/chain/block.ts';
import { lowestContiguousHeight } from '../../../protocol/chain/gaps.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import type { LogPosition, LogRecord, RecoveredLog } from '../../../protocol/chain/log-records.ts';
import { isIncluded } from '../../../protocol/verify/inclusion.ts';
import { type LogStore, openLogStore } from '../../../storage/log-store.ts';
import type { PinOwner } from '../../../storage/retention-pins.ts';
import { CheckFailure } from '../failure.ts';
import { Random, STREAM, seedOf } from '../random.ts';
import { type RunResult, type SimulationOptions, simulate } from '../run.ts';
import { SimDisk } from '../world/disk.ts';
import { MemoryStore } from '../world/memory-store.ts';
import type { Surroundings } from '../world/replica.ts';
import { checkDamagedBlocks, checkRebuild } from './damaged-logs.ts';

const REAL_LOG_ONE_IN = 10;
/** At this share of the starts, a copy of the log is damaged and built again (damaged-logs.ts). */
const REBUILT_SHARE = 0.2;
/** Few blocks stay in memory, so that most reads go to the disk. */
const RECENT_BYTES_MAX = 4 << 10;
const { sha256 } = native;

interface Step {
  readonly what: string;
  readonly atMs: number;
  readonly run: () => unknown;
}

type Note = (what: string, run: Step['run']) => void;

/**
 * Runs a seed as `simulate` does.
 * If the seed is a multiple of ten, the real log then replays the history of every disk.
 */
export async function simulateWithLog(options: SimulationOptions, open = openLogStore): Promise<RunResult> {
  if (options.seed % REAL_LOG_ONE_IN !== 0) return simulate(options);
  const steps: Step[] = [];
  const logs: RealLog[] = [];
  const random = new Random(seedOf(options.seed, STREAM.damage, 1));
  const diskOf: Surroundings['diskOf'] = (id, { genesis, timeline }) => {
    const log = new RealLog(genesis, open, random);
    logs[id] ??= log;
    return new NotingDisk(log, (what, run) =>
      steps.push({ what: `node-${id}, ${what}`, atMs: timeline.now - timeline.start, run }),
    );
  };
  const result = simulate({ ...options, diskOf });
  if (result.failure !== null) return result;
  const damageAll = () =>
    checkDamagedBlocks(
      logs.map(({ disk }) => disk),
      logs[0]!.genesis,
      random,
    );
  steps.push({ what: 'all nodes', atMs: result.simulatedMs, run: damageAll });
  for (const { what, atMs, run } of steps) {
    try {
      await run();
    } catch (error) {
      const { message, stack = '' } = error instanceof Error ? error : new Error(String(error));
      const check = error instanceof CheckFailure ? error.check : 'real-log-agrees';
      return { ...result, failure: { check, message: `${what}: ${message}`, atMs, stack } };
    }
  }
  return result;
}

/** One replica's log, over all its processes. */
class RealLog {
  readonly genesis: Genesis;
  readonly #random: Random;
  readonly #open: typeof openLogStore;
  #disk = new MemoryStore();
  #store: LogStore | null = null;
  /** The position of every write, in order. The model knows only their numbers. */
  #positions: LogPosition[] = [];

  constructor(genesis: Genesis, open: typeof openLogStore, random: Random) {
    this.genesis = genesis;
    this.#random = random;
    this.#open = open;
  }

  get disk(): MemoryStore {
    return this.#disk;
  }

  get store(): LogStore {
    assert(this.#store !== null, 'a log is opened before it is used');
    return this.#store;
  }

  /** Returns an empty log of the same chain. */
  blank(): RealLog {
    return new RealLog(this.genesis, this.#open, this.#random);
  }

  become(other: RealLog): void {
    this.#disk = other.#disk.copy();
    this.#positions = [...other.#positions];
    this.#store = null;
  }

  /**
   * Ends the process without a warning, and starts the next one.
   * `floor` is the number of the write that the guard remembers.
   */
  async restart(floor: number, retain: number): Promise<RecoveredLog> {
    // The old process keeps the old store, so none of its writes arrives late.
    this.#disk = this.#disk.copy();
    const { log, recovered } = await this.#open(this.#disk, {
      sha256,
      chainId: this.genesis.chainId,
      floor: this.#positions[floor - 1] ?? null,
      retainBlocks: Number.isFinite(retain) ? retain : 'all',
      recentBytesMax: RECENT_BYTES_MAX,
      // No retention pin ends here, so this log keeps at least what the model keeps.
      now: () => 0,
    });
    this.#store = log;
    if (this.#random.chance(REBUILT_SHARE)) await checkRebuild(this.#disk, this.genesis, this.#random);
    return recovered;
  }

  async write(records: readonly LogRecord[]): Promise<void> {
    this.#positions.push(await this.store.write(records));
  }

  moveFloor(floor: number): void {
    const position = this.#positions[floor - 1];
    if (position !== undefined) this.store.moveFloor(position);
  }

  /** Throws unless the log proves that its first block above all gaps is an ancestor of its head. */
  async proveInclusion(): Promise<void> {
    const { store } = this;
    const lowest = lowestContiguousHeight(store);
    const head = store.head;
    if (lowest >= head) return;
    const block = await store.readDecided(lowest);
    const end = await store.readDecided(head);
    assert(block !== undefined && end !== undefined, 'the log holds its oldest block and its head');
    const { logRoot } = decodeHeader(end.bytes.header)!; // the log has checked it
    const inclusion = (await store.readInclusionProof(lowest, head)) ?? null;
    assert(
      isIncluded(sha256, block, inclusion, { ...end, logRoot }),
      `block ${lowest} has an inclusion proof below block ${head}`,
    );
  }
}

/** A model that records its calls and answers for the real log. */
class NotingDisk extends SimDisk {
  readonly #real: RealLog;
  readonly #note: Note;

  constructor(real: RealLog, note: Note) {
    super();
    this.#real = real;
    this.#note = note;
  }

  override copy(): SimDisk {
    const copy = new NotingDisk(this.#real.blank(), this.#note);
    copy.become(this);
    return copy;
  }

  override become(other: SimDisk): void {
    assert(#real in other || other.writes === 0, 'a disk whose history is unknown is empty');
    super.become(other);
    this.#note('copy', () => this.#real.become(#real in other ? other.#real : this.#real.blank()));
  }

  override write(records: readonly LogRecord[]): void {
    super.write(records);
    const { head, lowest, writes } = this;
    this.#note(`write ${writes}`, async () => {
      await this.#real.write(records);
      mustContain(this.#real.store, { head, position: { sequence: writes } });
      // The real log deletes a little with each write, the model all at once.
      assert(this.#real.store.lowest <= lowest, `block ${lowest} is kept`);
    });
  }

  override moveFloor(floor: LogPosition): void {
    super.moveFloor(floor);
    this.#note('floor', () => this.#real.moveFloor(floor.sequence));
  }

  override pin(owner: PinOwner, height: Height): void {
    super.pin(owner, height);
    // The model refuses a retention pin whose state it has deleted, and its owner keeps the old one.
    if (this.pins.expireAndListHeights(this.head).includes(height))
      this.#note(`pin ${height}`, () => this.#real.store.pin(owner, height));
  }

  override recover(): RecoveredLog {
    const found = super.recover();
    const { position, lowest, ...expected } = found;
    this.#note('start', async () => {
      mustContain(await this.#real.restart(0, this.retain), expected);
      await this.#real.proveInclusion();
    });
    return found;
  }

  override lacks(floor: LogPosition): string | null {
    this.#note(`start at floor ${floor.sequence}`, () => this.#real.restart(floor.sequence, this.retain));
    return super.lacks(floor);
  }

  override readBlock(height: Height, hash: Hash) {
    return this.#read(`block ${height}`, super.readBlock(height, hash), (log) => log.readBlock(height, hash));
  }

  override readDecidedRange(query: Parameters<SimDisk['readDecidedRange']>[0]) {
    const range = super.readDecidedRange(query);
    if (query.from < this.lowest) return range;
    return this.#read(`blocks from ${query.from}`, range, (log) => log.readDecidedRange(query));
  }

  override readCheckpoint(height?: Height) {
    return this.#read('checkpoint', super.readCheckpoint(height), (log) => log.readCheckpoint(height));
  }

  override readStateChunk(height: Height, chunk: number): Bytes {
    return this.#read(
      `chunk ${chunk} at ${height}`,
      super.readStateChunk(height, chunk),
      async (log) => (await log.readStateChunk(height, chunk)) ?? new Uint8Array(0),
    );
  }

  /** Returns the model's answer. If the model has none, the real log may still have one, since it deletes later. */
  #read<Answer>(what: string, answer: Answer, ask: (log: LogStore) => Promise<unknown>): Answer {
    if (answer !== undefined) this.#note(what, async () => mustContain(await ask(this.#real.store), answer));
    return answer;
  }
}

/** Throws unless `real` holds all that `model` holds. An object may have more fields, and a map more empty chunks. */
function mustContain(real: unknown, model: unknown, path = 'answer'): void {
  const differs = () => new Error(`the real log and its model differ in ${path}`);
  if (typeof model !== 'object' || model === null || typeof real !== 'object' || real === null) {
    if (real !== model) throw differs();
  } else if (model instanceof Uint8Array) {
    if (!(real instanceof Uint8Array && equalBytes(real, model))) throw differs();
  } else if (model instanceof Map && real instanceof Map) {
    for (const key of new Set([...model.keys(), ...real.keys()]))
      mustContain(real.get(key), model.get(key) ?? new Uint8Array(0), `${path}.${key}`);
  } else {
    for (const key of Object.getOwnPropertyNames(model))
      mustContain(Reflect.get(real, key), Reflect.get(model, key), `${path}.${key}`);
  }
}
