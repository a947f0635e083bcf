// `npm run bench -- --only age`: measures whether a node's chores grow with the age of its chain.
//
// The bench forges a log of small blocks (harness/forge.ts), starts four real members on copies of it, and takes one
// member through each chore. It does so for two sizes of the log, and prints the ratio of each cost. Linux only.
//
// The engine holds between none and one segment's worth of blocks, and its chores follow that size. The two logs are
// therefore cut to the same number of unsealed blocks: half a segment.

import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { DATA_DIRECTORY } from '../../cli/shared/network-files.ts';
import { NO_DEBUGGER } from '../../daemon/process/debugger.ts';
import { DamageRecord } from '../../daemon/shared/damage-record.ts';
import { isTable } from '../../storage/damage/engine-files.ts';
import type { Backend } from '../../storage/engine-location.ts';
import { directoryBytes } from '../../storage/files.ts';
import { SEGMENTS_FOLDER } from '../../storage/segments/folder.ts';
import { SEGMENT_BLOCKS } from '../../storage/segments/format.ts';
import { fileNameOf, parseFileNames } from '../../storage/segments/names.ts';
import { BenchCluster, daemon } from './harness/cluster.ts';
import { copyForgedLog, forgeBlocks, logDirOf } from './harness/forge.ts';
import { pause } from './harness/pause.ts';
import { ioBytesOf, usageOf } from './harness/process-stats.ts';
import { table } from './report.ts';

const MEMBER = 'node-1';
const SMALL_BYTES = 256;
const LARGE_BYTES = 100_000;
const SAMPLE_MS = 20;
const CHORE_MS_MAX = 600_000;
const PROGRESS_BLOCKS = 100_000;
const MIB = 2 ** 20;

interface Cost {
  cpuSeconds: number;
  ioMiB: number;
  memoryMiB: number;
}

export interface AgePlan {
  /** The blocks of the older log. The younger one has a tenth. */
  readonly blocks: number;
  readonly engine: Backend;
}

/** Returns the table of costs. */
export async function measureAge({ blocks, engine }: AgePlan, say: (what: string) => void): Promise<string> {
  const young = await measureChores(blocks / 10, engine, say);
  const old = await measureChores(blocks, engine, say);

  const rows = [...young.costs].map(([chore, before]) => {
    const after = old.costs.get(chore)!; // both logs have had all chores
    const cells = (['cpuSeconds', 'ioMiB', 'memoryMiB'] as const).flatMap((unit) => [
      `${before[unit].toFixed(1)} / ${after[unit].toFixed(1)}`,
      (after[unit] / before[unit]).toFixed(2),
    ]);
    return [chore, ...cells];
  });

  const heading = ['chore', 'processor s', 'ratio', 'MiB read and written', 'ratio', 'peak MiB', 'ratio'];
  return table(`Age, with ${engine}: ${young.description} / ${old.description}`, [heading, ...rows]);
}

async function measureChores(roughBlocks: number, backend: Backend, say: (what: string) => void) {
  const blocks = (Math.max(1, Math.floor(roughBlocks / SEGMENT_BLOCKS)) + 0.5) * SEGMENT_BLOCKS;
  const onBlock = (height: number) =>
    height % PROGRESS_BLOCKS === 1 && say(`age: forging block ${height} of ${blocks}`);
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
    const member = new AgedMember(cluster);
    const description = `${blocks} blocks in ${Math.round((await directoryBytes(member.logDir)) / MIB)} MiB`;
    const chores = {
      'a start': () => member.restart('SIGTERM'),
      'a start after a kill': () => member.restart('SIGKILL'),
      'healing a bit in the engine': () => member.healEngine(),
      'healing a bit in a segment': () => member.healSegment(),
      'the first backup, which reads all': () => member.backUp(),
      'a second daily backup': () => member.backUp(),
      'ordering through three sealings': () => member.orderUntilSealed(3),
    };

    const costs = new Map<string, Cost>();
    for (const [chore, run] of Object.entries(chores)) {
      say(`age, ${blocks} blocks: ${chore}`);
      costs.set(chore, await run());
    }
    return { description, costs };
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
    this.#cluster.startReplica(MEMBER);
    return this.#measureUntil(async () => (await this.#cluster.status(MEMBER)) !== null);
  }

  /** After an early kill, the next start checks the tables, and builds a new engine. */
  async healEngine(): Promise<Cost> {
    await this.#cluster.kill(MEMBER);
    const tables = readdirSync(this.logDir)
      .filter(isTable)
      .map((name) => join(this.logDir, name));
    flipBit(tables.sort((a, b) => statSync(b).size - statSync(a).size)[0]!); // a start writes a table

    const damagedAt = Date.now();
    this.#cluster.startReplica(MEMBER);
    return this.#measureUntil(() => this.#isHealedSince(damagedAt));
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
    const submit = async () => {
      const request = {
        method: 'POST',
        body: randomBytes(LARGE_BYTES),
        headers: { 'content-type': 'application/octet-stream' },
      };
      await (await fetch(`${this.#cluster.api('node-0')}/v1/transactions`, request)).arrayBuffer();
    };
    return this.#measureUntil(() => submit().then(() => this.#listSegments().length >= wanted));
  }

  #listSegments() {
    return parseFileNames(readdirSync(join(this.logDir, SEGMENTS_FOLDER)));
  }

  #isHealedSince(time: number): boolean {
    const { all } = new DamageRecord(join(this.#cluster.directory, MEMBER, DATA_DIRECTORY));
    return all.some(({ part, isHealed, at }) => part === 'log' && isHealed && at > time);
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
