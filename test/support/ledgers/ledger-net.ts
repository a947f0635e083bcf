// A network with a driver, as in production: founded by many hands, permissioned, and with a supervisor at each node.

import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import type { Test } from 'tap';
import { findFreePortRange } from '../../../cli/shared/ports.ts';
import { type Client, chainIdOf, connect } from '../../../client/index.ts';
import { toHex } from '../../../crypto/bytes.ts';
import { loadKey } from '../../../keys/keystore.ts';
import { childOf } from '../../../lab/bench/harness/process-stats.ts';
import { Random, seedOf } from '../../../lab/sim/random.ts';
import { eventually } from '../eventually.ts';
import { EpochNet } from '../hosts/epoch-net.ts';
import { Program, programPath } from '../program.ts';
import { shortFolder } from './programs.ts';

export const MEMBERS = ['node-0', 'node-1', 'node-2', 'node-3'];
/** It leads the first view. */
export const LIAR = 'node-0';
export const HONEST = MEMBERS.slice(1);
const PATIENCE_MS = 240_000;
const KINDS = ['replica', 'supervisor', 'driver', 'program'] as const;

export interface LedgerPlan {
  readonly app: 'evm' | 'abci';
  readonly settings: object;
  /** The local options, without `--rpc` and `--rpc-open`. */
  readonly options: readonly string[];
}

export class LedgerNet extends EpochNet {
  readonly supervisors = new Map<string, Program>();
  readonly random: Random;
  /** While this is set, the liar's replica shows different blocks to different members. */
  isLying = false;
  #plan!: LedgerPlan;
  #port = 0;
  readonly #clients: Client[] = [];

  constructor(t: Test) {
    super(
      t,
      shortFolder(t, () => this.#end()),
    );
    const seed = Number(process.env.SYNOD_SEED ?? Date.now() % 1e6);
    t.comment(`SYNOD_SEED=${seed}`);
    this.random = new Random(seedOf(seed));
  }

  path = (...parts: string[]): string => join(this.dir, ...parts);
  rpc = (name: string): string => `http://127.0.0.1:${this.#port + 12 + Number(name.at(-1))}`;

  get genesis(): Buffer {
    return readFileSync(this.path('net/genesis.json'));
  }

  async get(name: string, route: string) {
    return JSON.parse(await (await fetch(`${this.api(name)}/v1/${route}`)).text());
  }

  async found(plan: LedgerPlan): Promise<void> {
    const { ok } = this;
    this.#plan = plan;
    this.#port = await findFreePortRange('127.0.0.1', 18);
    mkdirSync(this.path('net'));
    writeFileSync(this.path('settings.json'), JSON.stringify(plan.settings));
    await Promise.all(['issuer', ...MEMBERS].map((name) => this.generateKey(`${name}.key`)));
    const each = (work: (name: string, index: number) => Promise<unknown>) => Promise.all(MEMBERS.map(work));
    await each(async (name, index) => {
      const party = ['--party', name, '--address', `ws://127.0.0.1:${this.#port + index}`, '--operator', `${name}.key`];
      await ok('keys', 'generate', `net/${name}`, ...party, '--unencrypted');
      await ok('genesis', 'sign', `net/${name}/party.json`, '--key', `${name}.key`);
    });
    await ok(
      ...['genesis', 'assemble', ...MEMBERS.map((name) => `net/${name}/party.json`), '--out', 'net/genesis.json'],
      ...['--name', 'test', '--app', plan.app, '--app-settings', 'settings.json', '--issuer', 'issuer.key'],
      ...['--param', 'viewTimeoutMs=3000', '--param', 'heartbeatMs=500', '--param', 'checkpointInterval=16'],
    );
    await each(async (name, index) => {
      const [listen, http] = [index, 6 + index].map((offset) => `127.0.0.1:${this.#port + offset}`);
      const own = ['--party', `net/${name}`, '--listen', listen!, '--http', http!];
      await ok('genesis', 'accept', 'net/genesis.json', '--chain', toHex(chainIdOf(this.genesis)), ...own);
      this.#attach(name);
    });
  }

  /** Starts an observer, `node-4` or `node-5`, with a new key that has a grant, and with no state. */
  async join(name: string): Promise<void> {
    mkdirSync(this.path('net', name));
    await this.generateKey(`net/${name}/replica.key`);
    const index = Number(name.at(-1));
    await this.ok('grant', 'add', `net/${name}/replica.key`, '--key', 'issuer.key', '--network', 'net/node-1');
    const at = (offset: number) => ({ host: '127.0.0.1', port: this.#port + offset });
    const peers = Object.fromEntries(MEMBERS.map((member, id) => [member, `ws://127.0.0.1:${this.#port + id}`]));
    const files = { genesis: '../genesis.json', key: 'replica.key', dataDir: 'data' };
    writeFileSync(
      this.path('net', name, 'config.json'),
      JSON.stringify({ ...files, member: name, peers, listen: at(index), http: at(6 + index) }),
    );
    this.#attach(name);
    this.up(name, '--observe');
  }

  /** Gives a node its supervisor, and lets the test read. */
  #attach(name: string): void {
    const config = this.config(name);
    const more = { appSocket: this.path(`${name}.sock`), reading: 'open', recorderMiB: 0 };
    const http = {
      ...config.http,
      roles: { read: { access: 'open' }, submit: { access: 'open' }, metrics: { access: 'open' } },
    };
    writeFileSync(this.path('net', name, 'config.json'), JSON.stringify({ ...config, ...more, http }));
  }

  /** Starts the processes of a node that do not run. The nodes keep as few blocks as they can. */
  up = (name: string, ...flags: string[]): void => {
    const { app, options } = this.#plan;
    const isGone = (each?: Program) => each?.isRunning !== true;
    const serve = ['app', 'serve', app, '--state', `${name}.state`, '--socket', `${name}.sock`, '--'];
    const rpc = ['--rpc', this.rpc(name).slice('http://'.length), '--rpc-open'];
    // A killed driver leaves its temporary folder behind.
    const position = { cwd: this.dir, env: { TMPDIR: this.dir } };
    if (isGone(this.supervisors.get(name)))
      this.supervisors.set(name, new Program([...serve, ...rpc, ...options], position));
    if (!isGone(this.nodes.get(name))) return;
    const lie = name === LIAR && this.isLying ? ['equivocates'] : [];
    const main = programPath(lie.length > 0 ? 'test/support/lying-replica.ts' : 'test/support/hosts/short-log.ts');
    const args = [...lie, `net/${name}/config.json`, ...flags];
    this.nodes.set(name, new Program(args, { cwd: this.dir, main, input: null }));
  };

  /** Returns a client with the liar's key. A node takes no connection from its own key. */
  async liar(): Promise<Client> {
    const passphrase = { from: 'environment', name: 'NONE' } as const;
    const { secret } = await loadKey({ path: this.path('net', LIAR, 'replica.key'), passphrase });
    const replicas = MEMBERS.filter((name) => name !== LIAR).map((name) => ({
      name,
      url: `ws://127.0.0.1:${this.config(name).listen.port}`,
    }));
    const options = { connectTimeoutMs: PATIENCE_MS };
    const client = await connect({ genesis: this.genesis, replicas, key: secret, options });
    this.#clients.push(client);
    return client;
  }

  /** Kills processes of a node, and resolves when the test's own children among them are gone. */
  async crash(name: string, kinds: readonly (typeof KINDS)[number][] = KINDS): Promise<void> {
    const own = { replica: this.nodes.get(name), supervisor: this.supervisors.get(name) };
    const driver = childOf(own.supervisor?.child.pid);
    const pids = { driver, program: childOf(driver) };
    const ends = kinds.map((kind) => {
      if (kind === 'replica' || kind === 'supervisor') return own[kind]?.end();
      return pids[kind] !== undefined && killIfThere(pids[kind]);
    });
    await Promise.all(ends);
  }

  /**
   * Kills one process of each kind, at random moments, and then all at once.
   * `goesOn` waits until users are served again.
   */
  async torment(goesOn: () => Promise<unknown>): Promise<void> {
    for (const kind of [...KINDS, this.random.pick(KINDS)]) {
      const victim = this.random.pick(MEMBERS);
      await pause(this.random.pick([0, 130, 370, 610, 890]));
      await this.crash(victim, [kind]);
      this.up(victim);
      await goesOn();
    }
    await Promise.all(MEMBERS.map((name) => this.crash(name)));
    this.isLying = false;
    for (const name of MEMBERS) this.up(name);
    await goesOn();
  }

  /** Waits until these nodes state one application hash, at a height that is new. */
  async agree(names: readonly string[] = MEMBERS): Promise<void> {
    await eventually(`${names} state one application hash`, async () => {
      const all = await Promise.all(names.map(this.status));
      if (!all.every((each) => each !== null)) return false;
      const route = `statements/${Math.max(...all.map(({ height }) => height))}`;
      const stated = await Promise.all(names.map((name) => this.get(name, route).catch(() => ({}))));
      return stated.every(({ hash }) => hash !== undefined && hash === stated[0].hash);
    });
    // A driver learns a moment after its node that the replay has ended.
    const replays = async (name: string) => (await (await fetch(this.rpc(name))).text()) === 'replaying\n';
    for (const name of names)
      await eventually(`${name} takes calls`, async () => !(await replays(name).catch(() => true)));
  }

  /** Has a change signed by three operators, and ordered. */
  async decide(...args: string[]): Promise<void> {
    rmSync(this.path('change.json'), { force: true });
    // The plan needs a report of each member, which may be late.
    const plan = () => this.synod(...args, '--network', 'net/node-1', '--out', 'change.json');
    await eventually('the change is written', async () => (await plan()).code === 0);
    const known = (await this.known('node-1')).slice(0, -2); // without a height
    for (const name of HONEST) await this.ok('change', 'sign', 'change.json', '--key', `${name}.key`, ...known);
    await this.submit('node-1', 'change.json');
  }

  async #end(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.close()));
    await Promise.all([...this.supervisors.keys()].map((name) => this.crash(name)));
  }
}

function killIfThere(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL');
  } catch {
    // It has just ended.
  }
}
