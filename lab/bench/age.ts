// `npm run bench -- --only age`: measures whether a node's chores grow with the age of its chain.
//
// The bench forges a log of small blocks (harness/forge.ts), starts four real members on copies of it, and takes one
// member through each chore. It does so for two sizes of the log, and prints the ratio of each cost. Linux only.
//
// The engine holds between none and one segment's worth of blocks, and its chores follow that size. The two logs are
// therefore cut to the same number of unsealed blocks: half a segment.
//
// A year of light load has 40,960 segments, and would take weeks to forge. So a second table compares a log of five
// segments with the same log split into one file for each block. That shows what the number of files costs.

import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { DATA_DIRECTORY } from '../../cli/shared/network-files.ts';
import { toHex } from '../../crypto/bytes.ts';
import { NO_DEBUGGER } from '../../daemon/process/debugger.ts';
import { DamageRecord } from '../../daemon/shared/damage-record.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { isTable, parseTableRecords, parseTableUnits } from '../../storage/damage/engine-files.ts';
import type { Backend } from '../../storage/engine-location.ts';
import { directoryBytes } from '../../storage/files.ts';
import { parseKey } from '../../storage/layout.ts';
import { SEGMENTS_FOLDER } from '../../storage/segments/folder.ts';
import { SEGMENT_BLOCKS } from '../../storage/segments/format.ts';
import { fileNameOf, parseFileNames } from '../../storage/segments/names.ts';
import { BenchCluster, daemon } from './harness/cluster.ts';
import { copyForgedLog, forgeBlocks, logDirOf, splitSegments } from './harness/forge.ts';
import { pause } from './harness/pause.ts';
import { ioBytesOf, usageOf } from './harness/process-stats.ts';
import { table } from './report.ts';

const MEMBER = 'node-1';
const SMALL_BYTES = 256;
const LARGE_BYTES = 100_000;
const SAMPLE_MS = 20;
const OPEN_SAMPLE_MS = 100;
const CHORE_MS_MAX = 600_000;
const PROGRESS_BLOCKS = 100_000;
const MIB = 2 ** 20;
const SECTOR_BYTES = 512;
const YEAR_FILES = 5 * SEGMENT_BLOCKS;

interface Cost {
  cpuSeconds: number;
  ioMiB: number;
  memoryMiB: number;
  /** The time without an answer of the HTTP API. Only for a chore that begins with a start. */
  closedSeconds?: number;
}

type Chores = Record<string, () => Promise<Cost>>;

export interface AgePlan {
  /** The blocks of the older log. The younger one has a tenth. */
  readonly blocks: number;
  readonly engine: Backend;
}

/** Returns the tables of costs. */
export async function measureAge({ blocks, engine }: AgePlan, say: (what: string) => void): Promise<string> {
  const young = await measureChores(blocks / 10, engine, say);
  const old = await measureChores(blocks, engine, say);
  const { few, many } = await measureFiles(engine, say);
  return [
    compareCosts(`Age, with ${engine}: ${young.description} / ${old.description}`, young.costs, old.costs),
    compareCosts(`A year's files, with ${engine}: 5 files / ${YEAR_FILES} files`, few, many),
  ].join('\n\n');
}

function compareCosts(title: string, young: Map<string, Cost>, old: Map<string, Cost>): string {
  const rows = [...young].map(([chore, before]) => {
    const after = old.get(chore)!; // both logs have had all chores
    const cells = (['cpuSeconds', 'ioMiB', 'memoryMiB', 'closedSeconds'] as const).flatMap((unit) => {
      const first = before[unit];
      const second = after[unit];
      if (first === undefined || second === undefined) return ['', ''];
      return [`${first.toFixed(1)} / ${second.toFixed(1)}`, (second / first).toFixed(2)];
    });
    return [chore, ...cells];
  });

  const units = ['processor s', 'MiB read and written', 'peak MiB', 'ports closed, s'];
  return table(title, [['chore', ...units.flatMap((unit) => [unit, 'ratio'])], ...rows]);
}

function measureChores(roughBlocks: number, backend: Backend, say: (what: string) => void) {
  return withAgedMember(roughBlocks, backend, say, async (member, blocks) => {
    const description = `${blocks} blocks in ${Math.round((await directoryBytes(member.logDir)) / MIB)} MiB`;
    const chores = {
      'a start': () => member.restart('SIGTERM'),
      'a start after a kill': () => member.restart('SIGKILL'),
      'healing a bit in the engine': () => member.healEngine(),
      'healing a bit in a segment': () => member.healSegment(),
      ...lostSectorChores(member),
      'the first backup, which reads all': () => member.backUp(),
      'the second backup, which copies all': () => member.backUp(),
      'a later daily backup': () => member.backUp(),
      'ordering through three sealings': () => member.orderUntilSealed(3),
    };
    return { description, costs: await runChores(chores, (chore) => say(`age, ${blocks} blocks: ${chore}`)) };
  });
}

function measureFiles(backend: Backend, say: (what: string) => void) {
  return withAgedMember(YEAR_FILES, backend, say, async (member, _, oldest) => {
    const absent = toHex(randomBytes(32));
    const chores = {
      'a start': () => member.restart('SIGTERM'),
      'one question for an unknown bundle': () => member.ask(`/v1/bundles/${absent}`),
      'one explanation of an unknown hash': () => member.ask(`/v1/explain/${absent}`),
      'the oldest bundle, by its location': () => member.findBundle(`/v1/bundles/${oldest}?above=0`),
      'the oldest bundle, by all links': () => member.findBundle(`/v1/bundles/${oldest}`),
      ...lostSectorChores(member),
    };

    const few = await runChores(chores, (chore) => say(`age, 5 files: ${chore}`));
    await member.splitFiles();
    return { few, many: await runChores(chores, (chore) => say(`age, ${YEAR_FILES} files: ${chore}`)) };
  });
}

/** The first repair leaves an engine with one checkpoint. So no older checkpoint can make up for the second loss. */
const lostSectorChores = (member: AgedMember): Chores => ({
  "a lost sector of a block's body": () => member.healSector('body'),
  'a lost sector of the state': () => member.healSector('chunk'),
});

async function runChores(chores: Chores, onChore: (chore: string) => void): Promise<Map<string, Cost>> {
  const costs = new Map<string, Cost>();
  for (const [chore, run] of Object.entries(chores)) {
    onChore(chore);
    costs.set(chore, await run());
  }
  return costs;
}

/** Runs four members on a forged log. `measure` also gets the number of blocks, and the digest of the oldest bundle. */
async function withAgedMember<Result>(
  roughBlocks: number,
  backend: Backend,
  say: (what: string) => void,
  measure: (member: AgedMember, blocks: number, oldest: string) => Promise<Result>,
): Promise<Result> {
  const blocks = (Math.max(1, Math.floor(roughBlocks / SEGMENT_BLOCKS)) + 0.5) * SEGMENT_BLOCKS;
  let oldest = '';
  const onBlock = (height: number, { digest }: SignedBundle) => {
    if (height === 1) oldest = toHex(digest);
    if (height % PROGRESS_BLOCKS === 1) say(`age: forging block ${height} of ${blocks}`);
  };

  const cluster = await BenchCluster.start({
    replicas: 4,
    standIns: { sign: false, sync: false },
    profileDirectory: null,
    viewTimeoutMs: null,
    recorderMiB: [0],
    async prepare({ directory, names }) {
      await forgeBlocks(directory, { blocks, transactionBytes: SMALL_BYTES, backend, onBlock });
      copyForgedLog(directory, names.slice(1));
    },
  });

  try {
    return await measure(new AgedMember(cluster), blocks, oldest);
  } finally {
    await cluster.stop();
  }
}

/** Each method runs one chore, and returns its cost. */
class AgedMember {
  readonly logDir: string;
  readonly #cluster: BenchCluster;

  constructor(cluster: BenchCluster) {
    this.#cluster = cluster;
    this.logDir = logDirOf(cluster.directory, MEMBER);
  }

  async restart(signal: NodeJS.Signals): Promise<Cost> {
    await this.#cluster.kill(MEMBER, signal);
    return this.#measureStart((isOpen) => isOpen);
  }

  async splitFiles(): Promise<void> {
    await this.#cluster.kill(MEMBER, 'SIGTERM');
    splitSegments(this.logDir);
    await this.#measureStart((isOpen) => isOpen);
  }

  async ask(path: string): Promise<Cost> {
    await this.#cluster.ready();
    return this.#measureUntil(async () => Boolean(await (await fetch(this.#cluster.api(MEMBER) + path)).text()));
  }

  /** Follows the links of a search to the bundle. */
  findBundle(path: string): Promise<Cost> {
    let next = path;
    return this.#measureUntil(async () => {
      const response = await fetch(this.#cluster.api(MEMBER) + next);
      const text = await response.text();
      const link = response.headers.get('location');
      if (!response.ok && link === null) throw new Error(`bench: ${next} answers ${text}`);
      next = link ?? next;
      return response.ok;
    });
  }

  /** Zeroes the sector in which a record of the engine begins: the body of a block, or a chunk of the state. */
  async healSector(kind: 'body' | 'chunk'): Promise<Cost> {
    // The guard knows no forged vote. Without a later vote, a forged one from a peer would look like a rollback.
    await this.#cluster.ready();
    await this.#submit(SMALL_BYTES);

    // A start moves the write-ahead log into a table.
    await this.restart('SIGTERM');
    await this.#cluster.kill(MEMBER, 'SIGTERM');
    const records = this.#listTables()
      .flatMap(readTableRecords)
      .filter((record) => record.kind === kind);
    const isOnlyVersion = ({ chunk }: TableRecord) => records.filter((other) => other.chunk === chunk).length === 1;
    const record = kind === 'body' ? records[records.length >> 1] : records.findLast(isOnlyVersion);
    if (record === undefined) throw new Error(`bench: no table has a ${kind} to damage`);
    zeroSector(record.path, record.at);

    const damagedAt = Date.now();
    return this.#measureStart((isOpen) => isOpen && this.#isHealedSince(damagedAt));
  }

  /** After an early kill, the next start checks the tables, and builds a new engine. */
  async healEngine(): Promise<Cost> {
    await this.#cluster.kill(MEMBER);
    flipBit(this.#listTables().sort((a, b) => statSync(b).size - statSync(a).size)[0]!); // a start writes a table

    const damagedAt = Date.now();
    return this.#measureStart(() => this.#isHealedSince(damagedAt));
  }

  /** A reader meets the damage, so the cost does not include the scrubber's way to that file. */
  async healSegment(): Promise<Cost> {
    await this.restart('SIGTERM');
    const file = this.#listSegments().at(-1)!; // the log has at least one
    flipBit(join(this.logDir, SEGMENTS_FOLDER, fileNameOf(file)), 100);

    const damagedAt = Date.now();
    const healing = this.#measureUntil(() => this.#isHealedSince(damagedAt));
    await (await fetch(`${this.#cluster.api(MEMBER)}/v1/blocks/${file.from}`)).arrayBuffer();
    return healing;
  }

  async backUp(): Promise<Cost> {
    const args = [daemon, 'backup', MEMBER, '--out', 'backups', '--keep', '3', '--check'];
    const child = spawn(process.execPath, [NO_DEBUGGER, ...args], {
      cwd: this.#cluster.directory,
      stdio: ['ignore', 'ignore', 'inherit'],
    });
    const cost = await measureUntil(child.pid, () => (child.exitCode ?? child.signalCode) !== null, Infinity);
    if (child.exitCode !== 0) throw new Error('bench: the backup has failed');
    return cost;
  }

  async orderUntilSealed(segments: number): Promise<Cost> {
    await this.#cluster.ready();
    const wanted = this.#listSegments().length + segments;
    return this.#measureUntil(() => this.#submit(LARGE_BYTES).then(() => this.#listSegments().length >= wanted));
  }

  async #submit(bytes: number): Promise<void> {
    const request = {
      method: 'POST',
      body: randomBytes(bytes),
      headers: { 'content-type': 'application/octet-stream' },
    };
    await (await fetch(`${this.#cluster.api('node-0')}/v1/transactions`, request)).arrayBuffer();
  }

  #listTables(): string[] {
    return readdirSync(this.logDir)
      .filter(isTable)
      .map((name) => join(this.logDir, name));
  }

  #listSegments() {
    return parseFileNames(readdirSync(join(this.logDir, SEGMENTS_FOLDER)));
  }

  #isHealedSince(time: number): boolean {
    const { all } = new DamageRecord(join(this.#cluster.directory, MEMBER, DATA_DIRECTORY));
    return all.some(({ part, isHealed, at }) => part === 'log' && isHealed && at > time);
  }

  /** Starts the member. The cost includes the time for which its HTTP API gives no answer. */
  async #measureStart(isDone: (isOpen: boolean) => boolean): Promise<Cost> {
    let sampledAt = performance.now();
    let closedSeconds = 0;
    this.#cluster.startReplica(MEMBER);

    const cost = await this.#measureUntil(async () => {
      const isOpen = (await this.#cluster.status(MEMBER)) !== null;
      if (!isOpen) closedSeconds += (performance.now() - sampledAt) / 1000;
      sampledAt = performance.now();

      const isOver = isDone(isOpen);
      // Frequent questions would add to the member's cost.
      if (isOpen && !isOver) await pause(OPEN_SAMPLE_MS);
      return isOver;
    });
    return { ...cost, closedSeconds };
  }

  #measureUntil(isDone: () => boolean | Promise<boolean>): Promise<Cost> {
    return measureUntil(this.#cluster.pidOf(MEMBER), isDone, CHORE_MS_MAX);
  }
}

/** Samples a process until the condition holds, and returns its cost in that time. */
async function measureUntil(pid: number | undefined, isDone: () => boolean | Promise<boolean>, msMax: number) {
  const deadline = performance.now() + msMax;
  const cpuBefore = usageOf(pid)?.cpuSeconds ?? 0;
  const ioBefore = ioBytesOf(pid);

  const cost: Cost = { cpuSeconds: 0, ioMiB: 0, memoryMiB: 0 };
  for (let isOver = false; !isOver; await pause(SAMPLE_MS)) {
    if (performance.now() > deadline) throw new Error(`bench: a chore has not ended in ${msMax} ms`);
    isOver = await isDone();
    const usage = usageOf(pid);
    if (usage === null) continue;

    cost.cpuSeconds = usage.cpuSeconds - cpuBefore;
    cost.ioMiB = Math.max(cost.ioMiB, (ioBytesOf(pid) - ioBefore) / MIB);
    cost.memoryMiB = Math.max(cost.memoryMiB, usage.residentBytes / MIB);
  }
  return cost;
}

/** Changes the file in place; by default, in its middle. */
function flipBit(path: string, at = statSync(path).size >> 1): void {
  const bytes = readFileSync(path);
  bytes[at]! ^= 1;
  writeFileSync(path, bytes, { flag: 'r+' });
}

type TableRecord = ReturnType<typeof readTableRecords>[number];

/** Returns the key of each record in a table of the engine, and the place of its value. */
function readTableRecords(path: string) {
  const file = readFileSync(path);
  return [...parseTableUnits(file)]
    .flatMap((unit) => [...parseTableRecords(unit)])
    .flatMap(({ key, value }) => {
      const parsed = parseKey(key);
      return parsed === undefined ? [] : { ...parsed, path, at: value.byteOffset - file.byteOffset };
    });
}

/** Changes the file in place. */
function zeroSector(path: string, at: number): void {
  const bytes = readFileSync(path);
  const start = at - (at % SECTOR_BYTES);
  writeFileSync(path, bytes.fill(0, start, Math.min(bytes.length, start + SECTOR_BYTES)), { flag: 'r+' });
}
