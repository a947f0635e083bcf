// A running network as the users of the part `features` see it: through HTTP with a token, the SDK, and commands.
//
// A site also measures processor time, in two parts. The caller is this process with the commands that it has run. The
// nodes are the members with their applications, and their time includes what they would spend if they were idle.

import { ok } from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { Agent, type IncomingMessage, type RequestOptions, request } from 'node:http';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { findNetwork } from '../../../cli/shared/network.ts';
import { DATA_DIRECTORY } from '../../../cli/shared/network-files.ts';
import { type Client, connect } from '../../../client/index.ts';
import { TokenStore } from '../../../daemon/access/tokens.ts';
import { NO_DEBUGGER } from '../../../daemon/process/debugger.ts';
import { SecretKey } from '../../../keys/keypair.ts';
import { BenchCluster, type ClusterOptions, daemon } from '../harness/cluster.ts';
import { median } from '../harness/histogram.ts';
import type { SeededInputs } from '../harness/inputs.ts';
import { childOf, endedChildrenCpuSeconds, usageOf } from '../harness/process-stats.ts';

/** The member that users ask. It is not the first primary, like most firms' members. */
export const MEMBER = 'node-1';
const COMMAND_MS_MAX = 300_000;
const OUTPUT_BYTES_MAX = 2 ** 28;

export interface SiteOptions {
  readonly inputs: SeededInputs;
  readonly profileDirectory: string | null;
}

export interface Cost {
  readonly seconds: number;
  readonly cpuSeconds: { readonly caller: number; readonly nodes: number };
}

export interface Call extends Pick<RequestOptions, 'localAddress'> {
  readonly node?: string;
  /** Makes the request a POST. A string is sent as JSON. */
  readonly body?: Uint8Array | string;
}

export function startCluster({ profileDirectory }: SiteOptions, more: Partial<ClusterOptions>): Promise<BenchCluster> {
  const standIns = { sign: false, sync: false };
  return BenchCluster.start({ replicas: 4, standIns, profileDirectory, viewTimeoutMs: null, recorderMiB: [], ...more });
}

export class Site {
  readonly cluster: BenchCluster;
  readonly options: SiteOptions;
  readonly inputs: SeededInputs;
  readonly #agent = new Agent({ keepAlive: true });
  readonly #apis = new Map<string, Promise<{ url: string; token: string }>>();
  readonly #clients: Client[] = [];

  constructor(cluster: BenchCluster, options: SiteOptions) {
    this.cluster = cluster;
    this.options = options;
    this.inputs = options.inputs;
  }

  /** Returns the address of a node's HTTP API, and a token for it. */
  apiOf(node: string): Promise<{ url: string; token: string }> {
    const create = async () => {
      const tokens = new TokenStore(this.pathOf(node, DATA_DIRECTORY));
      const { token } = await tokens.create('bench', ['submit', 'read', 'metrics']);
      return { url: this.cluster.api(node), token };
    };
    const api = this.#apis.get(node) ?? create();
    this.#apis.set(node, api);
    return api;
  }

  /** Returns a path below the network's directory, in which the commands run. */
  pathOf(...names: string[]): string {
    return join(this.cluster.directory, ...names);
  }

  /** Sends a request, and returns the unread response. Rejects unless its status is 200. */
  async openResponse(path: string, { node = MEMBER, body, ...options }: Call = {}): Promise<IncomingMessage> {
    const { url, token } = await this.apiOf(node);
    const type = typeof body === 'string' ? 'application/json' : 'application/octet-stream';
    const headers = { authorization: `Bearer ${token}`, ...(body === undefined ? {} : { 'content-type': type }) };
    const method = body === undefined ? 'GET' : 'POST';

    const sent = request(url + path, { ...options, method, headers, agent: this.#agent }).end(body);
    const [response] = await once(sent, 'response');
    if (response.statusCode !== 200) throw new Error(`${path} answers ${await text(response)}`);
    return response;
  }

  async fetchText(path: string, call?: Call): Promise<string> {
    return await text(await this.openResponse(path, call));
  }

  /** The caller chooses the type unchecked, and then checks the fields that show the work. */
  async fetchJson<Answer>(path: string, call?: Call): Promise<Answer> {
    return JSON.parse(await this.fetchText(path, call));
  }

  /** Returns a new client of the SDK. `closeClients` closes it. */
  async connectClient(): Promise<Client> {
    const { genesis, replicas } = findNetwork({ network: this.cluster.directory });
    const client = await connect({ genesis, replicas, key: SecretKey.generate() });
    this.#clients.push(client);
    return client;
  }

  async closeClients(): Promise<void> {
    await Promise.all(this.#clients.splice(0).map((client) => client.close()));
  }

  /** Runs `synod`, and returns its output. Rejects unless it exits with 0. */
  async runCommand(...args: string[]): Promise<string> {
    const { profileDirectory } = this.options;
    const profileName = `--cpu-prof-name=synod-${args[0]}-${Date.now()}.cpuprofile`;
    const profile = profileDirectory === null ? [] : ['--cpu-prof', `--cpu-prof-dir=${profileDirectory}`, profileName];
    const options = { cwd: this.cluster.directory, timeout: COMMAND_MS_MAX, maxBuffer: OUTPUT_BYTES_MAX };
    return (await promisify(execFile)(process.execPath, [NO_DEBUGGER, ...profile, daemon, ...args], options)).stdout;
  }

  /** Measures one run of `synod`, whose output must match. */
  measureCommand(args: readonly string[], expected: RegExp): Promise<Cost> {
    return this.measure(async () => {
      const output = await this.runCommand(...args);
      ok(expected.test(output), `synod ${args[0]} prints ${output}`);
    });
  }

  /** Like `measureCommand`, for a command that asks no node. The idle cost of the nodes is left out. */
  async measureOfflineCommand(args: readonly string[], expected: RegExp): Promise<Cost> {
    const { seconds, cpuSeconds } = await this.measureCommand(args, expected);
    return { seconds, cpuSeconds: { ...cpuSeconds, nodes: 0 } };
  }

  /** Measures so many calls, one after the other. Each is one unit of work. */
  async measureCalls(units: number, call: () => Promise<unknown>): Promise<Cost & { units: number; waitMs: number }> {
    const waits: number[] = [];
    const cost = await this.measure(async () => {
      while (waits.length < units) {
        const began = performance.now();
        await call();
        waits.push(performance.now() - began);
      }
    });
    return { ...cost, units, waitMs: median(waits) };
  }

  /** No member may end during the work, because its whole life would count as the caller's. */
  async measure(work: () => Promise<unknown>): Promise<Cost> {
    const before = this.#readClocks();
    await work();
    const after = this.#readClocks();
    return {
      seconds: after.seconds - before.seconds,
      cpuSeconds: { caller: after.caller - before.caller, nodes: after.nodes - before.nodes },
    };
  }

  async stop(): Promise<void> {
    this.#agent.destroy();
    await this.closeClients();
    await this.cluster.stop();
  }

  #readClocks(): Record<'seconds' | 'caller' | 'nodes', number> {
    const members = this.cluster.names.map((name) => this.cluster.pidOf(name));
    const processes = [...members, ...members.map(childOf)];
    const { user, system } = process.cpuUsage();
    return {
      seconds: performance.now() / 1_000,
      caller: (user + system) / 1e6 + endedChildrenCpuSeconds(),
      nodes: processes.reduce((sum: number, pid) => sum + (usageOf(pid)?.cpuSeconds ?? 0), 0),
    };
  }
}

/** Runs so many copies of a task at the same time. */
export const runTogether = <Result>(count: number, task: (index: number) => Promise<Result>): Promise<Result[]> =>
  Promise.all(Array.from({ length: count }, (_, index) => task(index)));
