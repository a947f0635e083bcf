// A busy network with a ledger, whose files the tests damage. By default, a node that ends by itself
// fails the test.

import {
  closeSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { inspect } from 'node:util';
import type { Test } from 'tap';
import { LedgerClient, UserKey } from '../../../client/index.ts';
import type { Damage } from '../../../daemon/inspect/why/damage.ts';
import { modulePath } from '../../../daemon/process/project-files.ts';
import { Random, seedOf } from '../../../lab/sim/random.ts';
import type { Backend } from '../../../storage/engine-location.ts';
import { findEngine } from '../../../storage/open.ts';
import { eventually, reportOfWitnesses } from '../eventually.ts';
import { EpochNet } from '../hosts/epoch-net.ts';
import { testdir } from '../testdir.ts';
import { badSectorMark, type ReadFault, SECTOR_BYTES } from './mock-disk.ts';

const PATIENCE_MS = 180_000;
export const app = modulePath('test/support/ledgers/registers.ts');

/** Each changes a file in place, as a disk would. `at` is a position from 0 to 1. */
export const harms = {
  flip(path: string, at: number) {
    const bytes = readFileSync(path);
    const index = Math.floor(at * bytes.length);
    if (bytes.length > 0) overwrite(path, index, Uint8Array.of(bytes[index]! ^ 1));
  },
  truncate: (path: string, at: number) => truncateSync(path, Math.floor(at * statSync(path).size)),
  delete: (path: string) => rmSync(path),
  sector(path: string, at: number) {
    const { size } = statSync(path);
    const start = Math.floor((at * size) / 512) * 512;
    overwrite(path, start, new Uint8Array(Math.min(512, size - start)));
  },
  /** Only a process on the mock disk gets the error. */
  unreadable(path: string, at: number, fault?: ReadFault) {
    const start = Math.floor((at * statSync(path).size) / SECTOR_BYTES) * SECTOR_BYTES;
    overwrite(path, start, badSectorMark(fault));
  },
};

function overwrite(path: string, at: number, bytes: Uint8Array): void {
  const fd = openSync(path, 'r+');
  writeSync(fd, bytes, 0, bytes.length, at);
  closeSync(fd);
}

/** Returns the paths of all files below a folder, relative to it. */
export const filesIn = (folder: string): string[] =>
  readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((name) => statSync(join(folder, name), { throwIfNoEntry: false })?.isFile())
    .sort();

export class DamageNet extends EpochNet {
  readonly random: Random;
  names: string[] = [];
  /** The hashes of the recoveries that the users accept. */
  recoveries: Uint8Array[] = [];
  readonly #user = new UserKey(new Uint8Array(32).fill(7));
  #payments = 0;

  constructor(t: Test, { allowsExits = false } = {}) {
    super(t, testdir(t));
    if (!allowsExits) this.forbidExits();
    const seed = Number(process.env.SYNOD_SEED ?? 1);
    t.comment(`SYNOD_SEED=${seed}`);
    this.random = new Random(seedOf(seed));
  }

  path = (name: string, ...parts: string[]): string => join(this.dir, 'net', name, ...parts);

  /** Writes the files, and starts the nodes. The `patients` scrub quickly. By default all nodes do. */
  async found(protocol: string, hasApp = true, patients?: readonly string[]): Promise<void> {
    await this.writeFiles(protocol, hasApp, patients);
    await this.up();
  }

  async writeFiles(protocol: string, hasApp: boolean, patients?: readonly string[]): Promise<void> {
    const parameters = ['viewTimeoutMs=1000', 'checkpointInterval=16', 'window=2'].flatMap((each) => ['--param', each]);
    await this.ok(
      'init',
      'net',
      '--unencrypted',
      '--protocol',
      protocol,
      ...parameters,
      ...(hasApp ? ['--app', app] : []),
    );
    this.names = readdirSync(join(this.dir, 'net')).filter((name) => name.startsWith('node-'));
    for (const name of this.names) {
      const scrub = (patients ?? this.names).includes(name) ? { percent: 50, pauseSeconds: 1 } : {};
      writeFileSync(
        this.path(name, 'config.json'),
        JSON.stringify({ ...this.config(name), scrub, ...(hasApp && { app }) }),
      );
    }
    // A test may damage the config.
    const apis = new Map(this.names.map((name) => [name, this.api(name)]));
    this.api = (name) => apis.get(name)!;
  }

  async up(names = this.names): Promise<void> {
    for (const name of names) this.start(name);
    await this.whole(names);
  }

  /** Gives the log of a stopped node this engine. */
  async useEngine(name: string, backend: Backend): Promise<void> {
    const engine = await findEngine(this.path(name, 'data/log'));
    if (engine?.backend !== backend) await this.ok('node', 'convert-log', this.path(name), '--to', backend);
  }

  /** The status is 0 without an answer. */
  async get(name: string, route: string, init: RequestInit = {}) {
    try {
      const response = await fetch(`${this.api(name)}${route}`, { ...init, signal: AbortSignal.timeout(20_000) });
      return { status: response.status, text: await response.text() };
    } catch {
      return { status: 0, text: '' };
    }
  }

  async damage(name: string): Promise<Damage[] | undefined> {
    const { status, text } = await this.get(name, '/v1/why');
    return status === 200 ? JSON.parse(text).damage : undefined;
  }

  /** Waits until these nodes are ready members, and know of no gap and no damage. */
  async whole(names = this.names): Promise<void> {
    for (const name of names)
      await eventually(`${name} is whole`, async () => {
        const status = await this.status(name);
        const isServing = status?.ready && !status.node.observer && status.gaps.length === 0;
        return isServing && (await this.damage(name))?.every(({ isHealed }) => isHealed);
      });
  }

  /** Waits until these nodes have completed a pass that began after this call, and are whole. */
  async scrubbed(names = this.names, haveJustStarted = false): Promise<void> {
    const passes = async (name: string) =>
      Number(/^synod_scrub_passes_total (\d+)/m.exec((await this.get(name, '/metrics')).text)?.[1] ?? 0);
    const one = async (name: string) => {
      // The counter begins again with each role.
      let lowest = haveJustStarted ? -1 : Number.POSITIVE_INFINITY;
      await eventually(`the scrubber of ${name} completes a pass`, async () => {
        const now = await passes(name);
        lowest = Math.min(lowest, now);
        return now >= lowest + 2;
      });
    };
    await Promise.all(names.map(one));
    await this.whole(names);
  }

  /** Has a text ordered in a network without an application, and returns its height. */
  async order(name: string, text: string): Promise<number> {
    const init = { method: 'POST', body: text, headers: { 'content-type': 'application/octet-stream' } };
    const answer = await eventually(`${name} has a text ordered`, async () => {
      const answer = await this.get(name, '/v1/transactions', init);
      return answer.status === 200 && answer;
    });
    return JSON.parse(answer.text).height;
  }

  ledger(name: string): LedgerClient {
    const genesis = readFileSync(join(this.dir, 'net/genesis.json'));
    return new LedgerClient({ genesis, recoveries: this.recoveries, url: this.api(name), timeoutMs: PATIENCE_MS });
  }

  /** Writes a register through this node. Throws unless the outcome is proved. */
  async pay(name: string, user = this.#user) {
    const value = ++this.#payments;
    const outcome = await this.ledger(name)
      .as(user)
      .send({ key: `k${value}`, value }, { lifetimeMs: 2 * PATIENCE_MS });
    if (outcome.status !== 'applied') throw new Error(`a payment is ${inspect(outcome)}\n${await reportOfWitnesses()}`);
    return { ...outcome, value };
  }

  /** Runs `work` while a user pays through each node. Returns the payments. */
  async whileBusy(work: () => Promise<void>) {
    const paid: Awaited<ReturnType<DamageNet['pay']>>[] = [];
    let isOver = false;
    const users = this.names.map(async (name, index) => {
      for (const user = new UserKey(new Uint8Array(32).fill(20 + index)); !isOver; await pause(1000))
        paid.push(await this.pay(name, user));
    });
    await Promise.all([work().finally(() => (isOver = true)), ...users]);
    return paid;
  }

  /** Returns the engine's files that have this text, each with the text's position. */
  find(name: string, text: string): { path: string; at: number }[] {
    return readdirSync(this.path(name, 'data/log'))
      .filter((file) => /\.(log|ldb|sst)$/.test(file))
      .flatMap((file) => {
        const path = this.path(name, 'data/log', file);
        const bytes = readFileSync(path);
        return bytes.includes(text) ? { path, at: (bytes.indexOf(text) + 0.5) / bytes.length } : [];
      });
  }
}
