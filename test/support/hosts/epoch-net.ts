// A network of processes that join and leave over several epochs. A test drives the nodes through the CLI and the HTTP
// API. It prepares their files through functions, because each start of `synod` costs processor time.

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join, resolve } from 'node:path';
import type { Test } from 'tap';
import { z } from 'zod';
import { resolveGenesisApp } from '../../../cli/genesis/app-option.ts';
import { readControlFile, toWireOrder, updateControlFile } from '../../../cli/shared/control-file.ts';
import { openKeyFile, resolvePublicKey, writeKeyFile } from '../../../cli/shared/key-files.ts';
import { createLocalNetwork, type NetworkPlan } from '../../../cli/shared/network-files.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { Authority } from '../../../keys/authority.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { membersMin } from '../../../protocol/base/modes.ts';
import { addWitness, eventually } from '../eventually.ts';
import { Program, type Run, synod as run } from '../program.ts';

const configSchema = z.looseObject({
  listen: z.object({ host: z.string(), port: z.int() }),
  http: z.object({ host: z.string(), port: z.int() }),
  peers: z.record(z.string(), z.string()),
});
const statusSchema = z.object({
  node: z.object({ name: z.string(), observer: z.boolean().optional() }),
  ready: z.boolean(),
  reason: z.object({ code: z.string(), message: z.string() }).nullable(),
  view: z.int(),
  epoch: z.int(),
  height: z.int(),
  lowest: z.int(),
  gaps: z.array(z.object({ from: z.int(), to: z.int() })).default([]),
  peers: z.array(z.object({ name: z.string(), connected: z.boolean() })),
});

/** In the directory of the test. */
export const GENESIS = ['--network', 'net/genesis.json'] as const;

export async function freePort(): Promise<number> {
  const server = createServer();
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const address = server.address();
  await new Promise((resolve) => server.close(resolve));
  if (address === null || typeof address === 'string') throw new Error('no port');
  return address.port;
}

/** The options of `synod init`. Paths are relative to the directory of the test. */
export interface InitOptions extends Partial<Pick<NetworkPlan, 'protocol' | 'parameters'>> {
  /** Default: as few as the protocol needs. */
  readonly replicas?: number;
  /** Key files, or public keys in hex. Default: an open chain. */
  readonly issuer?: string | readonly string[];
  /** The module of the application. */
  readonly app?: string;
}

/** Its files are in `net`, below `dir`; no process of it outlives the test. */
export class EpochNet {
  readonly dir: string;
  readonly nodes = new Map<string, Program>();
  #changes = 0;
  #forbidsExits = false;

  constructor(t: Test, dir: string) {
    this.dir = dir;
    t.teardown(addWitness({ report: () => this.#states(), check: () => this.#checkExits() }));
    t.teardown(() => this.kill());
  }

  synod = (...args: string[]): Promise<Run> => run(args, { cwd: this.dir });

  ok = async (...args: string[]): Promise<Run> => {
    const ended = await this.synod(...args);
    if (ended.code !== 0) throw new Error(`synod ${args.join(' ')}: ${ended.code} ${ended.stdout}${ended.stderr}`);
    return ended;
  };

  /** Writes the files of a new network with unencrypted keys, as `synod init net` does. */
  init = async ({ protocol = 'pbft', replicas, parameters = {}, issuer, app }: InitOptions = {}): Promise<void> => {
    const toPublicKey = (key: string) => toHex(resolvePublicKey(key.endsWith('.key') ? resolve(this.dir, key) : key));
    const plan = {
      directory: join(this.dir, 'net'),
      name: 'local',
      protocol,
      parameters,
      issuers: issuer === undefined ? undefined : [issuer].flat().map(toPublicKey),
      app: await resolveGenesisApp({ app: app && resolve(this.dir, app) }),
    };
    await createLocalNetwork(plan, replicas ?? membersMin(protocol));
  };

  /** Writes a new unencrypted key, as `synod keys generate` does. */
  generateKey = (file: string): Promise<void> => writeKeyFile(join(this.dir, file), SecretKey.generate(), null);

  /** Adds the signatures of these operators' key files to a change. Unlike `synod change sign`, checks nothing. */
  sign = async (file: string, operators: readonly string[]): Promise<void> => {
    const control = readControlFile(join(this.dir, file));
    const added = operators.map(async (keyFile) => {
      const key = await openKeyFile(resolve(this.dir, keyFile), undefined);
      const signature = await new Authority(key).signControl(control.body.chainId, control.digest);
      return { operatorKey: key.publicKey, signature };
    });
    const signatures = [...control.signatures, ...(await Promise.all(added))];
    await updateControlFile(join(this.dir, file), toWireOrder({ ...control, signatures }));
  };

  start = (name: string, ...more: string[]): void => {
    this.nodes.set(name, new Program(['start', join('net', name, 'config.json'), ...more], { cwd: this.dir }));
  };

  stop = async (name: string): Promise<void> => {
    await this.nodes.get(name)?.end('SIGTERM');
  };

  /** Simulates a crash of these nodes, by default of all. */
  kill = async (names: readonly string[] = [...this.nodes.keys()]): Promise<void> => {
    await Promise.all(names.map((name) => this.nodes.get(name)?.end()));
  };

  /** From now on, every wait fails at once if a node has ended without a signal from the test. */
  forbidExits(): void {
    this.#forbidsExits = true;
  }

  #checkExits(): void {
    for (const [name, { isRunning, child }] of this.nodes)
      if (this.#forbidsExits && !isRunning && !child.killed) throw new Error(`${name} has ended by itself`);
  }

  config = (name: string) =>
    configSchema.parse(JSON.parse(readFileSync(join(this.dir, 'net', name, 'config.json'), 'utf8')));

  api = (name: string): string => `http://${this.config(name).http.host}:${this.config(name).http.port}`;

  /** Returns the headers with which the test asks a node for its status. */
  protected headersFor(_name: string): Record<string, string> {
    return {};
  }

  /** Null: no answer. */
  status = async (name: string): Promise<z.infer<typeof statusSchema> | null> => {
    try {
      const options = { headers: this.headersFor(name), signal: AbortSignal.timeout(2_000) };
      const response = await fetch(`${this.api(name)}/v1/status`, options);
      return statusSchema.parse(await response.json());
    } catch {
      return null;
    }
  };

  /** Returns a line for each node, for the report of a failed wait. */
  async #states(): Promise<string> {
    const lines = [...this.nodes.keys()].map(async (name) => {
      const now = await this.status(name);
      if (now === null) return `${name}: no answer`;
      return `${name}: epoch ${now.epoch}, view ${now.view}, height ${now.height}, ${now.reason?.message ?? 'ready'}`;
    });
    return (await Promise.all(lines)).join('\n');
  }

  /** Waits until these nodes are members in the epoch. A new member briefly remains an observer. */
  inEpoch = (epoch: number, names: readonly string[]): Promise<true> =>
    eventually(`epoch ${epoch} at ${names}`, async () => {
      const all = await Promise.all(names.map(this.status));
      return all.every((each) => each?.ready === true && each.epoch === epoch && each.node.observer !== true);
    });

  /** Prepares a change of this replica's proven epoch, and returns the file. The joining replica signs last. */
  change = async (by: string, operators: readonly string[], args: readonly string[], joining?: readonly string[]) => {
    const known = await this.known(by);
    const file = `change-${++this.#changes}`;
    await this.ok(...args, ...known, '--out', file);
    await this.sign(file, operators);
    if (joining !== undefined) await this.ok('change', 'member', 'promote', file, ...joining);
    return file;
  };

  /** Returns the options that give an offline command the epochs that this replica knows. */
  known = async (by: string): Promise<string[]> => {
    const epochs = await fetch(`${this.api(by)}/v1/epochs`);
    writeFileSync(join(this.dir, 'net.epochs'), new Uint8Array(await epochs.arrayBuffer()));
    return [...GENESIS, '--epochs', 'net.epochs', '--height', '2'];
  };

  /** Submits the change to this replica. Resolves when the next epoch has begun there. */
  submit = async (by: string, file: string, ...more: string[]): Promise<Run> => {
    const where = [...GENESIS, '--replica', this.api(by)];
    const run = await this.ok('change', 'submit', file, ...where, '--timeout', '180s', ...more);
    // Another member may have proved the epoch first. If the change removes this replica, it gives no status.
    const epoch = Number(/^epoch (\d+)/.exec(run.stdout)?.[1]);
    await eventually(`epoch ${epoch} at ${by}`, async () => ((await this.status(by))?.epoch ?? epoch) >= epoch);
    return run;
  };

  /** Starts an observer with its own key. Returns its address. */
  observer = async (name: string, more: object): Promise<string> => {
    mkdirSync(join(this.dir, 'net', name));
    await this.ok('keys', 'generate', `net/${name}/replica.key`, '--unencrypted', '--sign-state', 'net/genesis.json');
    const port = await freePort();
    const httpPort = await freePort();
    const config = {
      genesis: '../genesis.json',
      member: name,
      key: 'replica.key',
      dataDir: 'data',
      listen: { host: '127.0.0.1', port },
      http: { host: '127.0.0.1', port: httpPort },
      ...more,
    };
    writeFileSync(join(this.dir, 'net', name, 'config.json'), JSON.stringify(config));
    this.start(name, '--observe');
    return `ws://127.0.0.1:${port}`;
  };

  /** Waits until a node has nearly caught up with another one that keeps deciding. */
  isClose = (name: string, to: string): Promise<true> =>
    eventually(`${name} is at the head`, async () => {
      const there = await this.status(to);
      const here = await this.status(name);
      return here !== null && there !== null && here.epoch === there.epoch && here.height >= there.height;
    });
}
