// A network of real replicas with fault injection, liars, and a watch over the honest replicas' logs.
//
// No replica outlives the test, even if the test's process is killed. Each replica stops when its standard input ends,
// and a separate process resumes a frozen replica.

import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import { formatLogEntry, type LogEntry } from '../../../cli/shared/cluster.ts';
import { findNetwork, type Network } from '../../../cli/shared/network.ts';
import { CONFIG_FILE, createLocalNetwork } from '../../../cli/shared/network-files.ts';
import { fetchStatus, type NodeStatus } from '../../../cli/shared/replica-http.ts';
import { isByzantine, membersMin, type Protocol } from '../../../protocol/base/modes.ts';
import { byzantineQuorums, crashQuorums } from '../../../protocol/base/quorum.ts';
import type { GenesisDocument } from '../../../protocol/chain/genesis.ts';
import { addWitness, eventually } from '../eventually.ts';
import { EpochNet } from '../hosts/epoch-net.ts';
import type { LieName } from '../liars.ts';
import { Program, programPath, type Run } from '../program.ts';
import { testdir } from '../testdir.ts';

/** Several waits need an answer from every replica in one round, also on a busy machine. */
const answerMsMax = 8_000;

export interface StageOptions {
  /** Default: pbft, of four replicas. */
  readonly protocol?: Protocol;
  readonly issuers?: string[];
  readonly parameters?: NonNullable<GenesisDocument['parameters']>;
  /** For every replica's config.json. */
  readonly config?: Readonly<Record<string, unknown>>;
  /** More environment variables for some replicas, by name. */
  readonly env?: Readonly<Record<string, Readonly<Record<string, string>>>>;
  /** The lie (liars.ts) of each lying replica, by name; lying-replica.ts runs them. Default: all are honest. */
  readonly lies?: Readonly<Record<string, LieName>>;
  /** Replicas that run correct code but count as faulty, for example because their key runs twice. */
  readonly faulty?: readonly string[];
}

const isError = ({ level }: LogEntry): boolean => level === 'error' || level === 'fatal';

export class ChaosStage extends EpochNet {
  /** The folder of the network's files. */
  readonly directory = join(this.dir, 'net');
  readonly network: Network;
  readonly names: readonly string[];
  /** The methods below query, await and compare only these replicas. */
  readonly honest: readonly string[];
  /** The others. */
  readonly accusable: ReadonlySet<string>;
  /** Violations by honest replicas: an unexpected exit, a fatal error, or a false accusation. Each fails every wait. */
  readonly troubles: string[] = [];
  /** How often each core event and each warning was logged. */
  readonly counts = new Map<string, number>();
  readonly #options: StageOptions;
  readonly #keepsLogs: boolean;
  readonly #quorum: number;
  readonly #entries = new Map<string, LogEntry[]>();
  /** The processes whose exit the test expects. Their errors are no troubles. */
  readonly #ending = new WeakSet<Program>();

  private constructor(t: Test, dir: string, options: StageOptions) {
    super(t, dir);
    const { protocol = 'pbft', lies = {}, faulty = [] } = options;
    this.#options = options;
    this.#keepsLogs = t.saveFixture;
    this.network = findNetwork({ network: this.directory });
    this.names = this.network.replicas.map(({ name }) => name);
    this.honest = this.names.filter((name) => lies[name] === undefined && !faulty.includes(name));
    this.accusable = new Set(this.names.filter((name) => !this.honest.includes(name)));
    this.#quorum = (isByzantine(protocol) ? byzantineQuorums : crashQuorums)(this.names.length).quorum;
    const check = () => {
      if (this.troubles.length > 0) throw new Error(this.troubles.join('\n'));
    };
    t.teardown(addWitness({ check, report: () => this.#waits() }));
  }

  /** Creates a network in the test's directory, and starts no replica. */
  static async create(t: Test, options: StageOptions = {}): Promise<ChaosStage> {
    const { protocol = 'pbft', parameters = {}, config = {}, issuers } = options;
    const dir = testdir(t);
    const plan = { directory: join(dir, 'net'), name: 'chaos', protocol, parameters, issuers };
    const { configs } = await createLocalNetwork(plan, membersMin(protocol));
    // The constructor reads the configs first, and would refuse a `retainBlocks` that only the bundle accepts.
    const stage = new ChaosStage(t, dir, options);
    for (const file of configs)
      writeFileSync(file, JSON.stringify({ ...JSON.parse(readFileSync(file, 'utf8')), ...config }));
    return stage;
  }

  override start = (name: string): void => {
    if (this.isUp(name)) throw new Error(`${name} runs already`);
    const lie = this.#options.lies?.[name];
    const entries: LogEntry[] = [];
    const isWatched = () => this.honest.includes(name) && !this.#ending.has(node);
    const node: Program = new Program([lie ?? 'start', join(this.directory, name, CONFIG_FILE), '--with-parent'], {
      main: programPath(lie === undefined ? 'cli/main.ts' : 'test/support/lying-replica.ts'),
      name,
      input: null,
      env: this.#options.env?.[name] ?? {},
      onLine: (line) => {
        const entry = entryOf(line);
        entries.push(entry);
        this.#count(entry);
        // An honest replica may accuse a liar.
        if (isError(entry) && isWatched() && !this.accusable.has(String(entry.peer)))
          this.troubles.push(`${name}: ${line}`);
      },
    });
    this.nodes.set(name, node);
    this.#entries.set(name, entries);
    void node.ended.then(({ stdout, stderr }) => {
      if (isWatched() && !node.child.killed) this.troubles.push(`${name} ended by itself: ${node.report()}`);
      if (this.#keepsLogs) appendFileSync(join(this.dir, `${name}.log`), stdout + stderr);
    });
  };

  /** Returns the whole status. Unlike `EpochNet`, sends the token that SYNOD_TOKEN_FILE has for the replica. */
  override status = async (name: string): Promise<NodeStatus | null> => {
    const api = this.network.endpoints.find((each) => each.name === name)?.api;
    return api && this.isUp(name) ? fetchStatus(api, answerMsMax) : null;
  };

  #count({ level, msg, type, code, kind }: LogEntry): void {
    if (typeof type !== 'string' && level !== 'warn') return;
    const what = typeof type === 'string' ? type : `${msg}${code === undefined ? '' : ` ${code} ${kind}`}`;
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1);
  }

  /** Returns what each honest replica waits for, for the report of a failed wait. */
  async #waits(): Promise<string> {
    const lines = (await this.statuses()).flatMap((status) => {
      if (status === null) return [];
      const { node, phase, highestSeen, stable, mempool, waits } = status;
      const words = waits.map((wait) => wait.words).join('; ');
      return `${node.name}: ${phase}, has seen ${highestSeen}, stable ${stable}, mempool ${mempool.bundles}; ${words}`;
    });
    return lines.join('\n');
  }

  isUp(name: string): boolean {
    return this.nodes.get(name)?.isRunning ?? false;
  }

  /** Returns the replica's log entries since its start. */
  said(name: string): readonly LogEntry[] {
    return this.#entries.get(name) ?? [];
  }

  /** Returns the last error that the replica has logged since its start, in one line. */
  lastError(name: string): string {
    return formatLogEntry(this.said(name).findLast(isError) ?? {});
  }

  /** Returns the replica's peak resident memory in MiB. Null if unknown, or if the replica is down. */
  peakMiB(name: string): number | null {
    if (process.platform !== 'linux' || !this.isUp(name)) return null;
    const line = /^VmHWM:\s+(\d+) kB$/m.exec(readFileSync(`/proc/${this.#pidOf(name)}/status`, 'utf8'));
    return line === null ? null : Number(line[1]) / 1024;
  }

  #pidOf(name: string): string {
    return String(this.nodes.get(name)?.child.pid);
  }

  /** Waits until the replica has ended, by itself or after this signal. From this call on, it may report errors. */
  ended(name: string, signal?: 'SIGTERM'): Promise<Run> {
    const node = this.nodes.get(name)!;
    this.#ending.add(node);
    return signal === undefined ? eventually(`${name} ends by itself`, () => node.ended) : node.end(signal);
  }

  /**
   * Sends SIGSTOP, then SIGCONT, from a shell that ignores Ctrl-C.
   * So even if this process is killed, the replica resumes and can exit.
   */
  async freeze(name: string, ms: number): Promise<void> {
    if (!this.isUp(name)) return;
    const script = 'trap "" HUP INT TERM; kill -STOP $0; sleep $1; kill -CONT $0';
    await new Program(['-c', script, this.#pidOf(name), (ms / 1000).toFixed(3)], { executable: '/bin/sh' }).ended;
  }

  /** Applies an operating system limit to a running replica. */
  async limit(name: string, limit: string): Promise<void> {
    await new Program(['--pid', this.#pidOf(name), limit], { executable: 'prlimit' }).ended;
  }

  statuses(): Promise<readonly (NodeStatus | null)[]> {
    return Promise.all(this.honest.map(this.status));
  }

  /** Returns the primary's name, as reported by the replica in the highest view. Undefined if no replica answers. */
  async primary(): Promise<string | undefined> {
    const known = (await this.statuses()).filter((status) => status !== null);
    return known.sort((a, b) => b.view - a.view)[0]?.primary.name;
  }

  /** Waits until a primary other than `former` is known, and returns its name. */
  leader(former?: string): Promise<string> {
    return eventually(former === undefined ? 'a replica leads' : `another replica than ${former} leads`, async () => {
      const name = await this.primary();
      return name !== former && name;
    });
  }

  /** Starts all replicas, and waits until they are up. */
  async up(): Promise<void> {
    for (const name of this.names) this.start(name);
    await this.allUp();
  }

  allAnswer(): Promise<true> {
    return eventually('every honest replica answers', async () => !(await this.statuses()).includes(null));
  }

  /**
   * Waits until every replica answers and a quorum is ready. A replica that started first or was frozen may be alone in
   * a view change. Until the others follow, that replica only learns decisions.
   */
  allUp(): Promise<true> {
    return eventually('every honest replica answers, and a quorum is ready', async () => {
      const statuses = await this.statuses();
      return !statuses.includes(null) && statuses.filter((status) => status?.ready).length >= this.#quorum;
    });
  }

  /** Waits until all replicas that keep a log have one height, and returns it. */
  async allEqual(): Promise<number> {
    // In Cheap Paxos only the first replicas keep the log (CHP-1).
    const mains = this.#options.protocol === 'cheap-paxos' ? this.#quorum : this.names.length;
    const { height } = await eventually('the heights are equal', async () => {
      const [first, ...others] = (await this.statuses()).slice(0, mains);
      return others.every((other) => other?.height === first?.height) && first;
    });
    return height;
  }

  /** Stops the honest replicas that run with SIGTERM, and returns how they ended. Then kills the others. */
  async end(): Promise<readonly Run[]> {
    const running = this.honest.filter((name) => this.isUp(name));
    const runs = await Promise.all(running.map((name) => this.nodes.get(name)!.end('SIGTERM')));
    await this.kill();
    return runs;
  }
}

/** Parses a line of a replica's log. A kill may cut the last line short. */
function entryOf(line: string): LogEntry {
  try {
    return { ...JSON.parse(line) };
  } catch {
    return {};
  }
}
