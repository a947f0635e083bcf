// Owns the resources of `synod demo` (run.ts): its directory, the network's files and the replicas' processes.
//
// The demo waits for conditions through `waitUntil`, which throws once the stage has ended. So after an error or
// Ctrl-C, no such wait keeps the process alive. A replica that ends without being asked is reported at once, so that
// the demo fails with the reason and not with a timeout.
//
// The user may save files in the directory while the demo runs, so the demo removes only what it has created.

import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmdirSync, rmSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { mainMemberIds, type Protocol } from '../../../protocol/base/modes.ts';
import { describeExit, LocalCluster, type ReplicaExit } from '../../shared/cluster.ts';
import { CommandError } from '../../shared/errors.ts';
import { findNetwork, type KnownReplica, type Network } from '../../shared/network.ts';
import { CONFIG_FILE, createLocalNetwork } from '../../shared/network-files.ts';
import { arePortsFree } from '../../shared/ports.ts';
import { type LoggedEvent, ReplicaMonitor } from './watch.ts';

const startMsMax = 30_000;

/** In the demo's directory: the folder in which a receipt is verified. */
export const AUDITOR_FOLDER = 'auditor';

/** The README names this folder. */
const DEFAULT_DIRECTORY = 'data/demo';

/** The `curl` lines of the README name this port, which is the first replica's HTTP port. */
export const README_HTTP_PORT = 7080;

/** Returns the base port that gives the README's port. Undefined if a port is taken, or SYNOD_PORTS gives a range. */
export async function findReadmeBasePort(replicas: number): Promise<number | undefined> {
  const basePort = README_HTTP_PORT - replicas;
  return !process.env.SYNOD_PORTS && (await arePortsFree('127.0.0.1', basePort, 2 * replicas)) ? basePort : undefined;
}

export interface StageOptions {
  readonly protocol: Protocol;
  readonly replicas: number;
  readonly directory: string | undefined;
  readonly keep: boolean;
  readonly onEvent: (event: LoggedEvent) => void;
  /** Called when a replica exits unexpectedly. */
  readonly onUnexpectedExit: (complaint: CommandError) => void;
}

/** The paths that the demo has created. */
interface OwnPaths {
  /** In its directory. These are removed with their content. */
  readonly entries: readonly string[];
  /** Its directory and those above it, the innermost first. These are removed if they are empty. */
  readonly folders: readonly string[];
}

export class Stage {
  readonly directory: string;
  readonly network: Network;
  readonly cluster: LocalCluster;
  readonly watch: ReplicaMonitor;
  /** Aborted when the stage ends, which cancels all waits. */
  readonly #ending = new AbortController();
  readonly #keep: boolean;
  readonly #own: OwnPaths;

  private constructor(directory: string, network: Network, own: OwnPaths, options: StageOptions) {
    this.directory = directory;
    this.network = network;
    this.#keep = options.keep;
    this.#own = own;
    this.watch = new ReplicaMonitor(network, options.onEvent);

    const members = network.replicas.map(({ name }) => ({
      name,
      config: join(directory, name, CONFIG_FILE),
      logFile: join(directory, name, 'replica.log'),
    }));
    this.cluster = new LocalCluster(members, {
      line: (name, entry) => {
        if (entry !== null) this.watch.onLogLine(name, entry);
      },
      exit: (name, exit) => {
        if (!exit.wasRequested) options.onUnexpectedExit(replicaEndedError(name, exit, directory));
      },
    });
  }

  static async create(options: StageOptions): Promise<Stage> {
    const wanted = resolve(options.directory ?? DEFAULT_DIRECTORY);
    const missing = listMissingFolders(wanted);
    const directory = options.directory === undefined ? createDemoDirectory() : wanted;
    const folders = directory === wanted ? missing : [directory];
    const before = listNames(directory);

    const plan = { directory, name: 'demo', protocol: options.protocol, parameters: {} };
    await createLocalNetwork(plan, options.replicas, await findReadmeBasePort(options.replicas));
    const entries = [...listNames(directory), AUDITOR_FOLDER].filter((name) => !before.includes(name));
    return new Stage(directory, findNetwork({ network: directory }), { entries, folders }, options);
  }

  /** True if the directory holds anything that the demo has not created. */
  get hasOtherFiles(): boolean {
    return listNames(this.directory).some((name) => !this.#own.entries.includes(name));
  }

  /** The replicas that store the log. In Cheap Paxos not all do. */
  get storingReplicas(): readonly KnownReplica[] {
    return this.network.replicas.slice(0, mainMemberIds(this.network.genesis.initial).length);
  }

  /** Resolves when every replica says that it is ready. */
  async startReplicas(): Promise<void> {
    this.cluster.startAll();
    this.watch.start();

    const names = this.network.replicas.map(({ name }) => name);
    const areAllReady = () => names.every((name) => this.watch.statusOf(name)?.ready === true);
    if (await this.waitUntil(areAllReady, startMsMax)) return;

    const late = names.filter((name) => this.watch.statusOf(name)?.ready !== true);
    const reasons = late.map((name) => `${name}: ${this.watch.statusOf(name)?.reason?.message ?? 'no answer'}`);
    throw new CommandError({
      code: 'not-ready',
      sentence: `not every replica was ready after ${startMsMax / 1000} s (${reasons.join('; ')})`,
      remedy: `Their logs are in ${this.directory}/*/replica.log; run again with --keep to read them.`,
    });
  }

  /** Returns false if the condition does not become true in time. Throws when the stage ends. */
  async waitUntil(condition: () => boolean, msMax = Number.POSITIVE_INFINITY): Promise<boolean> {
    const deadline = performance.now() + msMax;
    while (!condition()) {
      this.#ending.signal.throwIfAborted();
      if (performance.now() > deadline) return false;
      await sleep(5);
    }
    return true;
  }

  /** No process of the demo is left when this resolves. */
  async tearDown(): Promise<readonly ReplicaExit[]> {
    this.#ending.abort();
    const exits = await this.cluster.stopAll();
    await this.watch.stop();
    if (!this.#keep) this.#removeOwnPaths();
    return exits;
  }

  #removeOwnPaths(): void {
    for (const name of this.#own.entries) rmSync(join(this.directory, name), { recursive: true, force: true });
    for (const folder of this.#own.folders) if (existsSync(folder) && listNames(folder).length === 0) rmdirSync(folder);
  }
}

/**
 * Uses the working directory. The system's temporary directory is often in memory, so writes would not reach a disk.
 */
function createDemoDirectory(): string {
  mkdirSync('data', { recursive: true });
  // If another demo has the folder, `mkdirSync` returns undefined.
  return (
    mkdirSync(resolve(DEFAULT_DIRECTORY), { recursive: true, mode: 0o700 }) ??
    mkdtempSync(resolve(`${DEFAULT_DIRECTORY}-`))
  );
}

const listNames = (folder: string): string[] => (existsSync(folder) ? readdirSync(folder) : []);

/** Returns this absolute path and the folders above it, as far as they do not exist. */
const listMissingFolders = (path: string): string[] =>
  existsSync(path) ? [] : [path, ...listMissingFolders(dirname(path))];

function replicaEndedError(name: string, exit: ReplicaExit, directory: string): CommandError {
  return new CommandError({
    code: 'replica-ended',
    sentence: `${name} ended by itself: ${describeExit(exit)}`,
    remedy: `Its log is ${join(directory, name, 'replica.log')}; run again with --keep to read it.`,
  });
}
