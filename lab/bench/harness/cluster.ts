// Runs a cluster for the bench. This is the main file of harness/, and nearly every part of the bench begins with
// `BenchCluster.start`.
//
// The bench must measure what users would run. So the replicas are real `synod start` processes, with files as `synod
// init` makes them, and the bench watches only from outside, through the HTTP API, the logs and /proc. Only ceiling
// runs differ: they start the replicas with stand-ins (replica.ts).
//
// Invariants:
//   - `start` resolves only when every replica is ready, because a missing replica would change the measurement.
//     Otherwise it tries again with a fresh cluster, four times in all.
//   - The files lie below the working directory. The system's temporary directory is often in memory, where a synced
//     write costs nothing.
//   - A replica that ends by itself is reported. After `stop`, no process and none of the cluster's files are left.
//
// Example: failover.ts starts a cluster and a worker with a load. It asks `lead` for the primary, ends that process
// with `kill`, and later brings it back with `startReplica` and `ready`. It calls `stop` in a `finally`.
//
// The other files of this folder:
//   hosts.ts, relay.ts, regions.ts    where the members run, and the links between them
//   task.ts, worker.ts                worker processes
//   load.ts, http-users.ts            loads through the SDK and through HTTP
//   subscribers.ts                    readers of a ledger
//   systems.ts                        CometBFT and etcd, for comparisons
//   replica.ts, stand-ins.ts          ceiling runs
//   changes.ts, ethereum.ts           signed epoch changes and Ethereum transactions
//   forge.ts, inputs.ts               old logs, and seeded random inputs
//   histogram.ts, process-stats.ts, turn-probe.ts, hot-spots.ts    the instruments

import { mkdirSync, mkdtempSync, readFileSync, rmdirSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { z } from 'zod';
import { describeExit, LocalCluster } from '../../../cli/shared/cluster.ts';
import { findNetwork } from '../../../cli/shared/network.ts';
import { CONFIG_FILE, createNetwork, DATA_DIRECTORY } from '../../../cli/shared/network-files.ts';
import { NodeApi } from '../../../cli/shared/node-api.ts';
import { fetchStatus, type NodeStatus } from '../../../cli/shared/replica-http.ts';
import { TokenStore } from '../../../daemon/access/tokens.ts';
import type { Address, NodeConfigDocument } from '../../../daemon/config.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import type { AppVersion } from '../../../protocol/chain/app.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import { type Host, hostAndPort, onLoopback } from './hosts.ts';
import { pause } from './pause.ts';
import { type Usage, usageOf } from './process-stats.ts';
import type { StandIns } from './stand-ins.ts';

export const daemon = modulePath('cli/main.ts');
const standInReplica = modulePath('lab/bench/harness/replica.ts');
/** The members share this machine's processors, so more of them take longer to start. */
const readyMs = { least: 20_000, perMember: 5_000 } as const;
const attemptsMax = 4;
const logLinesMax = 30;

export interface ClusterOptions {
  /**
   * A number of replicas on the loopback interface, or their hosts.
   * On given hosts a chain has the default size of bundles.
   */
  readonly replicas: number | readonly Host[];
  /** Default: pbft. */
  readonly protocol?: Protocol;
  readonly standIns: StandIns;
  /** Where each process leaves a CPU profile; null: none is made. */
  readonly profileDirectory: string | null;
  /** Null: the default of a new chain. */
  readonly viewTimeoutMs: number | null;
  /** Sizes of the flight recorders, assigned to the replicas in rotation. Empty: the default. */
  readonly recorderMiB: readonly number[];
  readonly limits?: NodeConfigDocument['limits'];
  /** The application that the genesis document names. */
  readonly app?: AppVersion | undefined;
  /** More arguments for `synod start`. */
  readonly args?: readonly string[];
  /** A module that each replica loads first. */
  readonly preload?: URL;
  /** Called after the network's files are created, before any replica starts. */
  readonly prepare?: (cluster: BenchCluster) => Promise<void>;
}

const configSchema = z.looseObject({ http: z.object({ host: z.string(), port: z.int() }) });

export class BenchCluster {
  readonly directory: string;
  readonly genesis: Genesis;
  readonly names: readonly string[];
  readonly #root: string;
  readonly #options: ClusterOptions;
  /** The running replicas, and those of them that will exit by themselves. */
  readonly #started = new Set<string>();
  readonly #leaving = new Set<string>();
  readonly #processes = new LocalCluster([], {
    exit: (name, exit) => {
      this.#started.delete(name);
      if (!this.#leaving.delete(name) && !exit.wasRequested)
        process.stderr.write(`bench: ${name} ended by itself: ${describeExit(exit)}\n`);
    },
  });

  private constructor(root: string, options: ClusterOptions) {
    this.#root = root;
    this.directory = join(root, 'net');
    this.#options = options;
    const { genesis, replicas } = findNetwork({ network: this.directory });
    this.genesis = genesis;
    this.names = replicas.map(({ name }) => name);
  }

  /**
   * Resolves when every replica is ready. On a busy machine one replica may abandon the first view before the others
   * start, and stay out of it. Then the cluster restarts, because a missing replica would change the measurement.
   */
  static async start(options: ClusterOptions): Promise<BenchCluster> {
    for (let attempt = 1; ; attempt++) {
      const cluster = await BenchCluster.#create(options);
      try {
        for (const name of cluster.names) cluster.startReplica(name);
        await cluster.ready();
        return cluster;
      } catch (error) {
        await cluster.stop();
        if (attempt === attemptsMax) throw error;
        process.stderr.write(
          `${error instanceof Error ? error.message : String(error)}\nbench: restarting the cluster\n`,
        );
      }
    }
  }

  static async #create(options: ClusterOptions): Promise<BenchCluster> {
    const root = makeDirectory();
    try {
      const { protocol = 'pbft', viewTimeoutMs, recorderMiB } = options;
      const hosts = typeof options.replicas === 'number' ? await onLoopback(options.replicas) : options.replicas;
      // 500 transactions of 1 KiB are one bundle; all else is the default.
      const bundles = hosts === options.replicas ? {} : { bundleBytesMax: 524_288 };
      const parameters = { ...bundles, ...(viewTimeoutMs === null ? {} : { viewTimeoutMs }) };
      const plan = { directory: join(root, 'net'), name: 'bench', protocol, parameters, app: options.app };
      const replicas = hosts.map(({ listen, api }, i) => ({
        name: `node-${i}`,
        listen,
        http: api,
        url: urlOf(listen),
      }));
      const { configs } = await createNetwork({ ...plan, replicas, passphrase: null, passphraseFile: null });
      for (const [i, config] of configs.entries()) {
        const peers = hosts[i]!.peers.map((peer, j) => [`node-${j}`, urlOf(peer)]).filter((_, j) => j !== i);
        setField(config, 'peers', Object.fromEntries(peers));
        // An observer dials the users' address of a host, which may differ from the members' one.
        const { listen, api } = hosts[i]!;
        if (listen.host !== api.host) setField(config, 'listen', { ...listen, host: '0.0.0.0' });
        if (options.limits !== undefined) setField(config, 'limits', options.limits);
        if (recorderMiB.length > 0) setField(config, 'recorderMiB', recorderMiB[i % recorderMiB.length]!);
      }
      const cluster = new BenchCluster(root, options);
      await options.prepare?.(cluster);
      return cluster;
    } catch (error) {
      removeDirectory(root);
      throw error;
    }
  }

  startReplica(name: string, more: readonly string[] = this.#options.args ?? []): void {
    const { standIns, profileDirectory, preload, replicas } = this.#options;
    const profile =
      profileDirectory === null
        ? []
        : ['--cpu-prof', `--cpu-prof-dir=${profileDirectory}`, `--cpu-prof-name=${name}-${Date.now()}.cpuprofile`];
    const switches = [...(standIns.sign ? ['--no-sign'] : []), ...(standIns.sync ? ['--no-sync'] : [])];
    const node = [...profile, ...(preload === undefined ? [] : ['--import', preload.href])];
    const program = [...node, switches.length > 0 ? standInReplica : daemon, ...switches, 'start', ...more];
    const config = join(this.directory, name, CONFIG_FILE);
    const launcher = typeof replicas === 'number' ? [] : (replicas[this.names.indexOf(name)]?.launcher ?? []);
    this.#processes.start(name, { name, launcher, program, config, logFile: this.logOf(name) });
    this.#started.add(name);
  }

  /** Resolves when these nodes report that they are ready. */
  async ready(names = this.names): Promise<void> {
    const deadline = performance.now() + this.#readyMsMax;
    for (const name of names) {
      while ((await this.status(name))?.ready !== true) {
        if (!this.#started.has(name)) throw new Error(`bench: ${name} did not start`);
        if (performance.now() > deadline) throw new Error(await this.#whyNotReady(name));
        await pause(50);
      }
    }
  }

  get #readyMsMax(): number {
    return Math.max(readyMs.least, readyMs.perMember * this.names.length);
  }

  async #whyNotReady(name: string): Promise<string> {
    const reason = (await this.status(name))?.reason?.message ?? 'no answer';
    const log = readFileSync(this.logOf(name), 'utf8').split('\n').slice(-logLinesMax).join('\n');
    return `bench: ${name} was not ready in ${this.#readyMsMax} ms (${reason}); its log ends with\n${log}`;
  }

  /** Returns the log's path. If there are profiles, the log is stored with them, because it helps to explain them. */
  logOf(name: string): string {
    return join(this.#options.profileDirectory ?? this.#root, `${name}.log`);
  }

  async status(name: string): Promise<NodeStatus | null> {
    return await fetchStatus(new NodeApi(this.api(name)), 2_000);
  }

  /** Reads the replica's metrics once. Returns a function that adds up all series whose beginning matches a pattern. */
  async scrape(name: string): Promise<(pattern: string) => number> {
    const text = await (await fetch(`${this.api(name)}/metrics`)).text();
    return (pattern) =>
      [...text.matchAll(new RegExp(`^${pattern}\\b.* (\\S+)$`, 'gm'))].reduce(
        (sum, [, value]) => sum + Number(value),
        0,
      );
  }

  /** Returns the URL of the replica's HTTP API. */
  api(name: string): string {
    const { http } = configSchema.parse(JSON.parse(readFileSync(join(this.directory, name, CONFIG_FILE), 'utf8')));
    return `http://${http.host}:${http.port}`;
  }

  /** Returns a new token with which a ledger submits and reads at this node. */
  async createToken(name: string): Promise<string> {
    const tokens = new TokenStore(join(this.directory, name, DATA_DIRECTORY));
    return (await tokens.create('bench', ['submit', 'read'])).token;
  }

  /** Suppresses the warning when this replica exits by itself. */
  expectEnd(name: string): void {
    this.#leaving.add(name);
  }

  /** Returns the highest reported view with its primary, and the highest height. */
  async lead(): Promise<{ readonly view: number; readonly height: number; readonly primary: string }> {
    const statuses = await Promise.all(this.names.map((name) => this.status(name)));
    const known = statuses.filter((status) => status !== null).sort((a, b) => b.view - a.view);
    const first = known[0];
    if (first === undefined) throw new Error('bench: no replica answers');
    return {
      view: first.view,
      primary: first.primary.name,
      height: Math.max(...known.map(({ height }) => height)),
    };
  }

  pidOf(name: string): number | undefined {
    return this.#processes.pidOf(name);
  }

  usage(): ReadonlyMap<string, Usage> {
    const found = new Map<string, Usage>();
    for (const name of this.#started) {
      const usage = usageOf(this.#processes.pidOf(name));
      if (usage !== null) found.set(name, usage);
    }
    return found;
  }

  /** By default, simulates a crash. Resolves when the process has exited. */
  kill(name: string, signal?: NodeJS.Signals): Promise<void> {
    return this.#processes.kill(name, signal);
  }

  /** No process and no file is left when this resolves. */
  async stop(): Promise<void> {
    await this.#processes.stopAll();
    removeDirectory(this.#root);
  }
}

const urlOf = (address: Address): string => `ws://${hostAndPort(address)}`;

export function setField(config: string, name: keyof NodeConfigDocument, value: unknown): void {
  const document: object = JSON.parse(readFileSync(config, 'utf8')); // written a line ago
  writeFileSync(config, JSON.stringify({ ...document, [name]: value }));
}

/**
 * Uses the working directory, because the system's temporary directory is often in memory,
 * so writes would not reach a disk.
 */
export function makeDirectory(): string {
  mkdirSync('data', { recursive: true });
  return mkdtempSync(resolve('data', 'bench-'));
}

export function removeDirectory(directory: string): void {
  rmSync(directory, { recursive: true, force: true });
  try {
    rmdirSync(resolve('data'));
  } catch {
    // The directory is not empty.
  }
}
