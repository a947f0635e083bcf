// A network of real replicas for the chaos test, with fault injection. No process outlives the test: replicas end with
// their parent, and a separate process resumes a frozen replica.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describeExit, LocalCluster, type LogEntry, type ReplicaExit } from '../../../cli/shared/cluster.ts';
import { findNetwork, type Network } from '../../../cli/shared/network.ts';
import { CONFIG_FILE, createLocalNetwork } from '../../../cli/shared/network-files.ts';
import { fetchStatus, type NodeStatus } from '../../../cli/shared/replica-http.ts';
import { isByzantine, membersMin, type Protocol } from '../../../protocol/base/modes.ts';
import { byzantineQuorums, crashQuorums } from '../../../protocol/base/quorum.ts';
import type { GenesisDocument } from '../../../protocol/chain/genesis.ts';
import type { LieName } from '../liars.ts';
import { programPath } from '../program.ts';

const answerMsMax = 2_000;
/** Starting, stopping and becoming ready again, on a machine that has other things to do. */
export const settleMsMax = 90_000;

export interface StageOptions {
  readonly directory: string;
  /** Default: pbft, of four replicas. */
  readonly protocol?: Protocol;
  readonly replicas?: number;
  readonly issuers?: string[];
  readonly parameters?: NonNullable<GenesisDocument['parameters']>;
  /** For every replica's config.json. */
  readonly config?: Readonly<Record<string, unknown>>;
  /** The lie (liars.ts) of each lying replica, by name; lying-replica.ts runs them. Default: all are honest. */
  readonly lies?: Readonly<Record<string, LieName>>;
  /** Replicas that run correct code but count as faulty, for example because their key runs twice. */
  readonly faulty?: readonly string[];
}

const lyingReplica = programPath('test/support/lying-replica.ts');

export class ChaosStage {
  readonly directory: string;
  readonly network: Network;
  readonly names: readonly string[];
  /** The methods below query, await and compare only these replicas. */
  readonly honest: readonly string[];
  /** The others. */
  readonly accusable: ReadonlySet<string>;
  /** Violations by honest replicas: an unexpected exit, a fatal error, or a false accusation. */
  readonly troubles: string[] = [];
  /** How often each core event and each warning was logged. */
  readonly counts = new Map<string, number>();
  readonly #cluster: LocalCluster;
  /** Callbacks for expected exits: after SIGTERM, or a refused start. */
  readonly #awaited = new Map<string, (exit: ReplicaExit) => void>();
  readonly #quorum: number;
  /** The first so many replicas keep the log (CHP-1). */
  readonly #mains: number;
  readonly #lines = new Map<string, LogEntry[]>();

  private constructor(
    directory: string,
    network: Network,
    quorum: number,
    { protocol, lies = {}, faulty = [] }: StageOptions,
  ) {
    this.#quorum = quorum;
    this.#mains = protocol === 'cheap-paxos' ? quorum : network.replicas.length;
    this.directory = directory;
    this.network = network;
    this.names = network.replicas.map(({ name }) => name);
    this.honest = this.names.filter((name) => lies[name] === undefined && !faulty.includes(name));
    this.accusable = new Set(this.names.filter((name) => !this.honest.includes(name)));
    const members = this.names.map((name) => ({
      name,
      program: lies[name] === undefined ? [programPath('cli/main.ts'), 'start'] : [lyingReplica, lies[name]],
      config: join(directory, name, CONFIG_FILE),
      logFile: join(directory, name, 'replica.log'),
    }));
    this.#cluster = new LocalCluster(members, {
      line: (name, entry) => this.#line(name, entry),
      exit: (name, exit) => {
        const settle = this.#awaited.get(name);
        this.#awaited.delete(name);
        if (settle !== undefined) settle(exit);
        else if (!exit.asked && this.honest.includes(name))
          this.troubles.push(`${name} ended by itself: ${describeExit(exit)}`);
      },
    });
  }

  static async create(options: StageOptions): Promise<ChaosStage> {
    const { directory, protocol = 'pbft', replicas = membersMin(protocol), parameters = {}, config = {} } = options;
    const { configs } = await createLocalNetwork(
      { directory, name: 'chaos', protocol, parameters, issuers: options.issuers },
      replicas,
    );
    // This process would refuse a `retainBlocks` that only the replicas' program accepts.
    const network = findNetwork({ network: directory });
    for (const file of configs)
      writeFileSync(file, JSON.stringify({ ...JSON.parse(readFileSync(file, 'utf8')), ...config }));
    const { quorum } = (isByzantine(protocol) ? byzantineQuorums : crashQuorums)(replicas);
    return new ChaosStage(directory, network, quorum, options);
  }

  #line(name: string, entry: LogEntry | null): void {
    if (entry === null) return;
    const lines = this.#lines.get(name);
    lines?.push(entry);
    const { level, msg, type, code, kind } = entry;
    if (typeof type === 'string') this.#count(type);
    else if (level === 'warn') this.#count(`${msg}${code === undefined ? '' : ` ${code} ${kind}`}`);
    // An honest replica may accuse a liar.
    if (typeof entry.peer === 'string' && this.accusable.has(entry.peer)) return;
    if ((level === 'error' || level === 'fatal') && !this.#awaited.has(name) && this.honest.includes(name))
      this.troubles.push(`${name}: ${msg} ${JSON.stringify(entry)}`);
  }

  #count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  isUp(name: string): boolean {
    return this.#cluster.isRunning(name);
  }

  start(name: string): void {
    this.#lines.set(name, []);
    this.#cluster.start(name);
  }

  /** Returns the replica's log entries since its start. */
  said(name: string): readonly LogEntry[] {
    return this.#lines.get(name) ?? [];
  }

  /** Returns the replica's peak resident memory in MiB. Null if unknown, or if the replica is down. */
  peakMiB(name: string): number | null {
    const pid = this.#cluster.pidOf(name);
    return pid === undefined ? null : peakMiB(pid);
  }

  /** SIGKILL; resolves when the process is gone. */
  async kill(name: string): Promise<void> {
    await this.#cluster.kill(name);
  }

  /** SIGTERM, or no signal for one that will end by itself; resolves when it is gone. */
  ended(name: string, signal?: 'SIGTERM'): Promise<ReplicaExit> {
    const ended = new Promise<ReplicaExit>((resolve) => this.#awaited.set(name, resolve));
    const pid = this.#cluster.pidOf(name);
    if (signal !== undefined && pid !== undefined) process.kill(pid, signal);
    return within(settleMsMax, ended, `${name} did not end`);
  }

  /** Sends SIGSTOP, then SIGCONT, from a shell. So even if this process is killed, the replica resumes and can exit. */
  async freeze(name: string, ms: number): Promise<void> {
    const pid = this.#cluster.pidOf(name);
    if (pid === undefined) return;
    const shell = spawn('/bin/sh', ['-c', `kill -STOP ${pid}; sleep ${(ms / 1000).toFixed(3)}; kill -CONT ${pid}`], {
      stdio: 'ignore',
      detached: true,
    });
    await once(shell, 'exit');
  }

  /** Applies an operating system limit to a running replica. */
  async limit(name: string, limit: string): Promise<void> {
    const shell = spawn('prlimit', ['--pid', String(this.#cluster.pidOf(name)), limit], { stdio: 'ignore' });
    await once(shell, 'exit');
  }

  async status(name: string): Promise<NodeStatus | null> {
    const http = this.network.replicas.find((replica) => replica.name === name)?.http ?? null;
    return http === null || !this.isUp(name) ? null : fetchStatus(http, answerMsMax);
  }

  async statuses(): Promise<readonly (NodeStatus | null)[]> {
    return Promise.all(this.honest.map((name) => this.status(name)));
  }

  /** Returns the primary's name, as reported by the replica in the highest view. */
  async primary(): Promise<string | undefined> {
    const known = (await this.statuses()).filter((status) => status !== null);
    return known.sort((a, b) => b.view - a.view)[0]?.primary.name;
  }

  /**
   * Waits until every replica answers and a quorum is ready. A replica that started first or was frozen may be alone in
   * a view change. Until the others follow, that replica only learns decisions.
   */
  async allUp(): Promise<void> {
    await this.until('all replicas running', async () => {
      const statuses = await this.statuses();
      const ready = statuses.filter((status) => status?.ready === true).length;
      return !statuses.includes(null) && ready >= this.#quorum;
    });
  }

  /** Resolves to the common height of all replicas that keep a log. */
  async allEqual(): Promise<number> {
    let height = -1;
    await this.until('heights equal', async () => {
      const heights = new Set((await this.statuses()).slice(0, this.#mains).map((status) => status?.height));
      height = [...heights][0] ?? -1;
      return heights.size === 1 && height >= 0;
    });
    return height;
  }

  /** Throws, with diagnostics, if the condition does not become true in time. */
  async until(what: string, condition: () => boolean | Promise<boolean>, msMax = settleMsMax): Promise<void> {
    const deadline = performance.now() + msMax;
    while (!(await condition())) {
      if (this.troubles.length > 0) throw new Error(`while waiting for ${what}: ${this.troubles.join('\n')}`);
      if (performance.now() > deadline) throw new Error(`not in ${msMax} ms: ${what}\n${await this.describe()}`);
      await pause(50);
    }
  }

  async describe(): Promise<string> {
    const statuses = await this.statuses();
    const lines = this.honest.map((name, index) => {
      const status = statuses[index];
      if (!this.isUp(name)) return `${name}: not running`;
      if (status === null || status === undefined) return `${name}: no answer`;
      const { view, phase, height, highestSeen, stable, pool, ready, reason, waits } = status;
      const words = waits.map((wait) => wait.words).join('; ');
      return `${name}: view ${view} ${phase}, height ${height} of ${highestSeen}, stable ${stable}, pool ${pool.bundles}, ${ready ? 'ready' : reason?.message}; ${words}`;
    });
    return lines.join('\n');
  }

  async end(): Promise<readonly ReplicaExit[]> {
    return this.#cluster.stopAll();
  }
}

export const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

export async function within<T>(ms: number, promise: Promise<T>, what: string): Promise<T> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(`not in ${ms} ms: ${what}`)), ms);
  });
  try {
    return await Promise.race([promise, late]);
  } finally {
    clearTimeout(timer);
  }
}

/** Returns a process's peak resident memory in MiB; null if unknown. */
function peakMiB(pid: number): number | null {
  if (process.platform !== 'linux') return null;
  const line = /^VmHWM:\s+(\d+) kB$/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'));
  return line === null ? null : Number(line[1]) / 1024;
}
