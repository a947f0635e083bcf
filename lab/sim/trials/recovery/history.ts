// One history in the trial of a recovery (recovery.ts): its hosts, its users, its operators and its faults.
//
// The old and the recovered history are alike in all of this. They share only the clock, so each has its own chain, its
// own checks and its own record of what the users saw.

import { toHex } from '../../../../crypto/bytes.ts';
import { native } from '../../../../crypto/native.ts';
import type { SimulationKey } from '../../../../keys/simulation-key.ts';
import { assert } from '../../../../protocol/base/assert.ts';
import { mainMemberIds } from '../../../../protocol/base/modes.ts';
import { asEpoch, type Hash } from '../../../../protocol/base/types.ts';
import type { Block } from '../../../../protocol/chain/block.ts';
import { storedParameters } from '../../../../protocol/chain/genesis.ts';
import type { BlockBytes } from '../../../../protocol/chain/log-records.ts';
import { type Change, EpochChain } from '../../../../protocol/verify/verify.ts';
import { decodeStoredBlock, isRefusal } from '../../../../protocol/wire/codec.ts';
import { fail } from '../../failure.ts';
import { drawFaults } from '../../faults/faults.ts';
import { Injector } from '../../faults/injector.ts';
import { nodeOf } from '../../membership.ts';
import type { Plan } from '../../plan.ts';
import { Random } from '../../random.ts';
import { PatientClient } from '../../users/clients.ts';
import { Courier } from '../../users/courier.ts';
import { serviceOf, startReader } from '../../users/load.ts';
import { Operators } from '../../users/operators.ts';
import { keyPair, standInKey } from '../../world/signatures.ts';
import type { HistoryCluster, SwitchedHost } from './hosts.ts';

/** Small bundles, often enough that a few seconds pass checkpoints and the smallest retention. */
const HABITS = { clients: 2, everyMs: 150, ahead: 1, bytesMax: 64, validFor: 3_000, replay: 0.1, sessionBundles: 50 };
const READ_EVERY_MS = 200;
const SEED_MAX = 0xffff_ffff;

export class SimHistory<Host extends SwitchedHost = SwitchedHost> {
  readonly cluster: HistoryCluster<Host>;
  readonly operators: Operators;
  readonly #name: string;
  readonly #random: Random;
  readonly #keyOf: (name: string) => SimulationKey;
  readonly #injector: Injector;
  readonly #courier: Courier;
  /** Every block that a member has written, decided or not, by its hash in hex. */
  readonly #blocks = new Map<string, BlockBytes>();
  readonly #clients: PatientClient[] = [];
  readonly #readers: { stop(): void }[] = [];
  #keysMade = 0;

  /** @param name sets this history's users and new keys apart from those of the other */
  constructor(name: string, cluster: HistoryCluster<Host>, plan: Plan, random: Random) {
    const { base, retain, realSignatures, noticeMs } = plan;
    this.cluster = cluster;
    this.operators = new Operators(cluster, realSignatures);
    this.#name = name;
    this.#random = random;
    this.#keyOf = (key) => (realSignatures ? keyPair : standInKey)(`${name}-${key}`);
    this.#injector = new Injector(cluster, { faults: [], f: 0, seed: this.#drawSeed(), noticeMs, changes: null });
    this.#courier = new Courier(cluster, this.#keyOf('courier'));

    cluster.faults = base;
    for (const { id, disk } of cluster.nodes) {
      disk.retain = retain[id]!;
      disk.archive = [];
    }
    cluster.stepTaps.push((_, { records }) => {
      for (const record of records) if (record.type === 'block') this.#blocks.set(toHex(record.hash), record.bytes);
    });
  }

  #drawSeed(): number {
    return this.#random.between(0, SEED_MAX);
  }

  /** The nodes that store the log in the latest epoch. */
  get mains(): number[] {
    const { latestEpoch } = this.cluster;
    return mainMemberIds(latestEpoch).map((member) => nodeOf(latestEpoch, member));
  }

  /** Returns the verified proofs of this history, up to this epoch. */
  proveEpochsTo(epoch: number, recoveries?: readonly Hash[]): EpochChain {
    const { genesis, crypto, checks } = this.cluster;
    const epochs = new EpochChain({ genesis: { ...genesis, recoveries }, crypto });
    while (epochs.last.epoch < epoch) {
      const ended = epochs.last.epoch;
      const proof = checks.ends.get(asEpoch(ended));
      if (proof === undefined || 'refused' in epochs.addEnd(proof))
        fail('logs-verify', `nothing proves the end of epoch ${ended}`);
    }
    return epochs;
  }

  /** Returns the blocks from height 1 up to the one with this hash, which need not be decided. */
  blocksUpTo(hash: string): Block[] {
    const blocks: Block[] = [];
    for (let next = hash; blocks[0]?.header.height !== 1; next = toHex(blocks[0]!.header.parent)) {
      const bytes = this.#blocks.get(next);
      const block = bytes && decodeStoredBlock(bytes, { sha256: native.sha256, parameters: storedParameters });
      assert(block !== undefined && !isRefusal(block), 'a member has written each block below a certified one');
      blocks.unshift(block);
    }
    return blocks;
  }

  // ---- users --------------------------------------------------------------------------------------------------------

  /** Starts new clients and a reader. */
  startUsers(): void {
    const service = serviceOf(this.cluster);
    for (let i = 0; i < HABITS.clients; i++) {
      const name = `client-${this.#clients.length}`;
      const random = new Random(this.#drawSeed());
      this.#clients.push(new PatientClient(service, { name, key: this.#keyOf(name), random, habits: HABITS }));
    }
    this.#readers.push(startReader(this.cluster, new Random(this.#drawSeed()), READ_EVERY_MS));
  }

  stopUsers(): void {
    for (const user of [...this.#clients, ...this.#readers]) user.stop();
  }

  get isEveryUserServed(): boolean {
    return this.#clients.every(({ isServed }) => isServed);
  }

  get isEverythingOrdered(): boolean {
    return this.#clients.every(({ open }) => open === 0);
  }

  // ---- faults and changes -------------------------------------------------------------------------------------------

  /** In half of the calls, schedules temporary faults of all kinds for the next `ms`. */
  maybeInjectFaults(ms: number): void {
    const { cluster } = this;
    if (this.#random.chance(0.5)) return;
    for (const fault of drawFaults(this.#random, { n: cluster.nodes.length, f: 0, ms, liars: false }))
      cluster.after(fault.at, () => this.#injector.strike(fault));
  }

  heal(): void {
    this.#injector.heal();
  }

  /** Returns an unused replica key for this node. */
  newKey(id: number): SimulationKey {
    const key = this.#keyOf(`node-${id}-${++this.#keysMade}`);
    this.cluster.epochs.bringKey(key);
    return key;
  }

  /** Submits a new window until it is decided or void. */
  changeWindow(): void {
    const { window } = this.cluster.latestEpoch.parameters;
    const value = this.#random.pick([1, 4, 8].filter((other) => other !== window));
    this.#submit({ change: 'set-parameter', parameter: 'window', value });
  }

  /** Submits a new key for this member until it is decided or void. */
  rotateKey(id: number, key = this.newKey(id)): void {
    this.#submit({ change: 'replace-replica-key', name: `node-${id}`, publicKey: key.publicKey }, [key]);
  }

  #submit(change: Change, joining: readonly SimulationKey[] = []): void {
    this.cluster.remark(`the operators of the ${this.#name} history submit: ${change.change}`);
    const [control] = this.operators.bundle([change], joining).transactions;
    this.#courier.deliver(control!, this.cluster.latestEpoch.epoch, () => {});
  }

  describeStatus(): string {
    return this.cluster.nodes
      .map(({ id, isUp, core, disk, epoch }) => {
        const role = core === null ? 'observes' : `is a member of epoch ${epoch.epoch}`;
        return isUp ? `node-${id} ${role} at height ${disk.head}` : `node-${id} is down`;
      })
      .join(', ');
  }
}
