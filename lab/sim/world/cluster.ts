// A whole cluster in one thread and in virtual time. This is the main file of world/. The runs of seeds, the search,
// the playground and many tests of protocol/ are built on it.
//
// The cores, the loop, the rules of the vote guard, certificates and sessions are the real
// code. Disks, clocks and links are simulated. The cluster connects these parts, and shows the checks (checks/) all
// that a replica sends, stores and decides.
//
// The way of a message:
//   1. A replica signs it, and the checks see it.
//   2. If `tamper` is set, it may drop or replace the message. A replacement is signed with the sender's key.
//   3. The network delays, loses, duplicates or corrupts it.
//   4. The receiver's loop verifies it, and gives it to the core.
//
// Invariants:
//   - Time passes only inside `run` and `until`, and all randomness comes from the seed. Equal options and equal calls
//     give equal runs, and `trace.digest()` is a hash that shows it.
//   - A replica is checked unless it is listed in `byzantine`. A test that alters a replica's messages should list it
//     there.
//   - The numbers in this class are node numbers, which never change. Cores use the member numbers of their epoch
//     (../membership.ts).
//
// Example:
//   const cluster = new Cluster({ n: 4, seed: 7 });
//   cluster.crash(0); // the first primary
//   const bundle = new SimClient(cluster.genesis, 'alice').bundle([Uint8Array.of(1)]);
//   cluster.submitToAll(bundle);
//   cluster.until(() => cluster.has(1, bundle), 10_000); // true, after a view change
//
// The other files of this folder:
//   timeline.ts, clock.ts               virtual time, and each replica's view of it
//   replica.ts, hosts.ts                one process, and two processes with one key
//   disk.ts, guard.ts, keyring.ts       what survives a crash
//   network.ts, uplink.ts               links and bandwidth
//   signers.ts, signatures.ts           signing and verifying
//   epochs.ts                           the keys of each epoch
//   setting.ts                          the genesis document

import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { Crypto } from '../../../crypto/provider.ts';
import { encodeUtf8 } from '../../../crypto/utf8.ts';
import type { SimulationKey } from '../../../keys/simulation-key.ts';
import { InvariantViolation } from '../../../protocol/base/assert.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { isByzantine } from '../../../protocol/base/modes.ts';
import { asHeight, asReplicaId, type Height, type ReplicaId } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Genesis, GenesisDocument } from '../../../protocol/chain/genesis.ts';
import type { Audience, Decided, Ready } from '../../../protocol/core.ts';
import { type EpochDocument, genesisEpoch, primaryOfView } from '../../../protocol/epoch/document.ts';
import { SeenSignatures } from '../../../protocol/verify/verify.ts';
import { describeMessage } from '../../../protocol/wire/describe.ts';
import type { ReplicaMessage, SignedMessage, Verified } from '../../../protocol/wire/replica-messages.ts';
import { compactBlockOf } from '../../../protocol/wire/replica-messages.ts';
import { CheckFailure, Checks, fail } from '../checks/checks.ts';
import { ModelChecks } from '../checks/model-checks.ts';
import { deserved, memberIn, nodeOf } from '../membership.ts';
import { Random, STREAM, seedOf } from '../random.ts';
import { KnownEpochs } from './epochs.ts';
import { Hosts, isAmong, type Reaches } from './hosts.ts';
import { type Faults, SimNetwork, type Tamper, type Weather } from './network.ts';
import { type CrashPoint, type InterruptedWrites, SimReplica, type Surroundings } from './replica.ts';
import { settingOf } from './setting.ts';
import { keyPair, standInCrypto, standInKey } from './signatures.ts';
import { Signers } from './signers.ts';
import { EventQueue } from './timeline.ts';

export { calm, type Faults, type Tamper } from './network.ts';

/** Real signatures that are remembered as valid. */
const SEEN_MAX = 32_768;

/** The bounds of a replica are checked once in this many steps. */
const STEPS_PER_LOOK = 32;

export interface ClusterOptions extends Pick<Surroundings, 'diskOf'>, Pick<Genesis, 'recoveries'> {
  /** 4 to 128; 3 to 128 in crash-fault mode. Default: 4. */
  readonly n?: number;
  /** Additional nodes that start as observers. Default: none. */
  readonly spare?: number;
  readonly seed?: number;
  /** Of the first epoch. Default: pbft. */
  readonly protocol?: Protocol;
  readonly parameters?: GenesisDocument['parameters'];
  /** Public keys in hex. Default: an open chain. */
  readonly issuers?: string[] | undefined;
  /**
   * Uses Ed25519, and encodes and decodes every message. Default:
   * stand-in signatures, and messages are passed as objects.
   */
  readonly realSignatures?: boolean;
  /** The rules of the genesis document. By default the oldest. */
  readonly rules?: number;
  /** Whether each member has an operator, who may end the epoch. Default: no. */
  readonly operators?: boolean;
  /**
   * Whether to record `delivered`, `executedAt`, `events`, `refusals` and `evidence`, which grow with time.
   * Default: yes.
   */
  readonly history?: boolean;
  /** If false, the checks see decisions and resources, but not what replicas send and store. That is faster. */
  readonly checksMessages?: boolean;
  /** The class of the replicas. A planted bug is a subclass. */
  readonly Replica?: typeof SimReplica;
  /** The time of another cluster, beside which this one runs. */
  readonly timeline?: EventQueue;
}

/** An event that a core has reported. */
class ClusterEvent {
  readonly at: ReplicaId;
  /** Milliseconds from the start. */
  readonly time: number;
  readonly type: string;
  readonly #fields: object;

  constructor(at: ReplicaId, time: number, type: string, fields: object) {
    this.at = at;
    this.time = time;
    this.type = type;
    this.#fields = fields;
  }

  /** The fields as JSON, built on demand. */
  get detail(): string {
    return JSON.stringify(this.#fields);
  }
}

/** A message that one replica refused from another. */
interface ClusterRefusal {
  readonly at: ReplicaId;
  readonly from: ReplicaId;
  readonly code: string;
  readonly kind: string;
}

export class Cluster {
  readonly genesis: Genesis;
  /** Verifies the kind of signatures that this cluster's keys make. */
  readonly crypto: Crypto;
  /** By node number. Tests use them to sign in a replica's name. */
  readonly keys: readonly SimulationKey[];
  readonly operators: readonly SimulationKey[];
  readonly nodes: readonly SimReplica[];
  /** The processes behind each name: `nodes`, and any second hosts with the same keys. */
  readonly hosts: Hosts;
  readonly timeline: EventQueue;
  readonly trace = new Trace();
  readonly checks: Checks;
  readonly network: SimNetwork;
  /** The adversary's random stream. */
  readonly random: Random;
  /** The blocks that each replica has delivered since its last start, in order. */
  readonly delivered: Decided[][];
  readonly refusals: ClusterRefusal[] = [];
  readonly evidence: { readonly at: ReplicaId; readonly culprit: ReplicaId }[] = [];
  readonly events: ClusterEvent[] = [];
  tamper: Tamper | null = null;
  /** If set, receives each step's output, that of liars too. */
  watch: ((id: number, ready: Ready) => void) | null = null;
  /** The same for listeners that stay for the whole run. */
  readonly stepTaps: ((replica: SimReplica, ready: Ready) => void)[] = [];
  /**
   * Replicas that the adversary controls. Their output is not checked. If such a core throws, its process just ends.
   */
  readonly byzantine = new Set<number>();
  /** Replicas that unknowingly run on an older disk. The checks allow them to contradict their earlier signatures. */
  readonly rolledBack = new Set<number>();
  /** Replicas that were ever rolled back. Their messages from that time may arrive after the repair. */
  readonly wasRolledBack = new Set<number>();
  /** True once untrusted parts have bugs (faults/sabotage.ts). Honest replicas may then refuse each other. */
  isSabotaged = false;
  /** Called at each point of a write. True if the process crashes there. */
  strikes: (replica: SimReplica, point: CrashPoint) => boolean = () => false;
  /** Returns the extra time that a write of this replica takes. */
  slowMs: (replica: ReplicaId) => number = () => 0;
  /** Returns the time that one connection of a restarted replica takes to come up. */
  dialMs: () => number = () => 0;
  /** Called when a core throws. True if the error is expected, so that only the process ends. */
  forgives: (replica: SimReplica, error: unknown) => boolean = () => false;
  viewChanges = 0;
  readmissions = 0;
  /** Completed turns of all replicas. */
  turns = 0;
  readonly #hasHistory: boolean;
  readonly #checksMessages: boolean;
  readonly epochs: KnownEpochs;
  readonly #signers: Signers;
  /** By epoch. */
  readonly #models = new Map<number, ModelChecks>();
  /** Replicas in whose name a test or the adversary has signed. */
  readonly #impersonated = new Set<number>();
  /** The messages that `tamper` has seen, with the replicas that signed them. */
  readonly #authors = new WeakMap<ReplicaMessage, ReplicaId>();
  readonly #heights: number[];
  /** For each pair of nodes: the time before which their connection is not up. */
  readonly #upAt: number[][];
  /** Heights that each replica has delivered, across restarts. */
  readonly #deliveredEver: Set<number>[];

  constructor({
    n: memberCount = 4,
    spare = 0,
    seed = 1,
    protocol = 'pbft',
    parameters = {},
    realSignatures = false,
    operators: withOperators = false,
    history = true,
    checksMessages = true,
    Replica = SimReplica,
    diskOf,
    issuers,
    rules,
    recoveries,
    timeline = new EventQueue(),
  }: ClusterOptions = {}) {
    const setting = settingOf(memberCount, parameters, {
      realSignatures,
      protocol,
      operators: withOperators,
      issuers,
      rules,
    });
    const genesis = recoveries === undefined ? setting.genesis : { ...setting.genesis, recoveries };
    const n = memberCount + spare;
    const more = (kind: string) =>
      Array.from({ length: spare }, (_, i) => (realSignatures ? keyPair : standInKey)(`${kind}-${memberCount + i}`));
    const keys = [...setting.keys, ...more('replica')];
    const operators = [...setting.operators, ...more('operator')];
    this.timeline = timeline;
    this.genesis = genesis;
    this.operators = operators;
    this.keys = keys;
    this.random = new Random(seed);
    this.#hasHistory = history;
    this.#checksMessages = checksMessages;
    this.crypto = realSignatures ? native : standInCrypto;
    this.epochs = new KnownEpochs(this.crypto, realSignatures ? new SeenSignatures(SEEN_MAX) : undefined);
    this.epochs.know(genesisEpoch(native.sha256, genesis));
    this.#signers = new Signers({
      epochs: this.epochs,
      chainId: genesis.chainId,
      isReal: realSignatures,
      keys,
      nodeOf: (id) => this.nodes[id],
      refused: this.#refused,
    });
    const contextOf = (epoch: number) => this.epochs.contextOf(epoch);
    this.checks = new Checks(contextOf, n, (id) => {
      const { guard, disk } = this.nodes[id]!;
      const { marks, lock } = guard.durable;
      return { marks, lock, disk };
    });
    this.delivered = keys.map(() => []);
    this.#deliveredEver = keys.map(() => new Set());
    this.#heights = keys.map(() => 0);
    this.#upAt = keys.map(() => keys.map(() => 0));
    this.network = new SimNetwork({
      n,
      seed: seedOf(seed, STREAM.network),
      timeline: this.timeline,
      receiver: {
        arrive: (from, to, signed) => this.#arrive(from, to, signed),
        arriveBytes: (from, to, bytes) => {
          for (const host of this.hosts.at(to, from)) host.arriveBytes(from, bytes);
        },
        arrivePartly: (from, to) => this.nodes[to]!.arrivePartly(from),
        frameOf: (signed) => this.frameOf(signed),
        isUp: (id) => this.nodes[id]!.isUp || this.hosts.second(id)?.isUp === true,
      },
    });
    const surroundings = { ...this.#surroundings(seedOf(seed, STREAM.writeTimes)), diskOf };
    this.nodes = keys.map((_, id) => new Replica(asReplicaId(id), surroundings));
    // Only peers see a second host; the checks do not observe it.
    const signing = this.#signers.among((id) => this.hosts.second(id)).surroundings;
    const apart = { ...surroundings, ...signing, observe: () => {}, followed: () => {}, strikes: () => false };
    this.hosts = new Hosts(this.nodes, (id) => new Replica(id, apart));
    for (const { id } of this.nodes) this.boot(id);
  }

  /** The key of a node in its epoch. */
  keyOf(id: number): SimulationKey {
    return this.#signers.keyOf(id);
  }

  readonly #refused: Surroundings['refused'] = (at, from, code, kind) => {
    if (this.#hasHistory) this.refusals.push({ at, from, code, kind });
  };

  #surroundings(seed: number): Surroundings {
    const diskRandom = this.keys.map((_, id) => new Random(seedOf(seed, id)));
    return {
      timeline: this.timeline,
      genesis: this.genesis,
      crypto: this.crypto,
      writeMs: (id) => diskRandom[id]!.between(...this.faults.writeMs) + this.slowMs(id),
      ...this.#signers.surroundings,
      refused: this.#refused,
      send: (from, to, signed) => this.#send(from, to, signed),
      answer: (from, to, signed) => this.#answer(from, to, signed),
      blocksFor: (replica, from) => {
        for (const node of this.#inReach(replica)) {
          const blocks = node.disk.decided.has(from) ? this.epochs.certified(node, from) : [];
          if (blocks.length > 0) return blocks;
        }
        return [];
      },
      checkpointFor: (replica, above, skipsTo) => {
        for (const node of this.#inReach(replica)) {
          // A node that wants blocks takes a checkpoint only on the word of a node that has pruned them.
          if (skipsTo === null && this.epochs.hasSkippedAsAuxiliary(node, above + 1)) continue;
          const state = node.disk.stable > above ? this.epochs.certifiedState(node) : null;
          if (state !== null && state.certificate.epoch >= (skipsTo ?? 0)) return state;
        }
        return null;
      },
      latestEpochFor: (replica) => latestOf([replica, ...this.#inReach(replica)]),
      counted: ({ id }, signed) => !this.#isChecked(id) || this.rolledBack.has(id) || this.checks.counted(id, signed),
      observe: (replica, ready) =>
        this.#observe(replica, this.#hasHistory || this.isSabotaged ? ready : deserved(this, replica, ready)),
      followed: ({ id }, block) => this.byzantine.has(id) || this.checks.followed(id, block),
      began: (replica, kept) => this.#began(replica, kept),
      broke: (replica, error) => this.#broke(replica, error),
      strikes: (replica, point) => this.strikes(replica, point),
    };
  }

  /** [EPO-18] [EPO-21] The nodes that may serve this one. Their answers carry proofs, so observers count too. */
  #inReach({ id }: SimReplica): SimReplica[] {
    return this.nodes.filter((node) => node.isUp && node.id !== id && !this.network.isCut(node.id, id));
  }

  // ---- time ---------------------------------------------------------------------------------------------------------

  get now(): number {
    return this.timeline.now;
  }
  get start(): number {
    return this.timeline.start;
  }

  after(ms: number, run: () => void): void {
    this.timeline.after(ms, run);
  }

  /** Runs until the condition holds. False if `ms` of virtual time pass first. */
  until(condition: () => boolean, ms: number): boolean {
    return this.timeline.until(condition, ms);
  }

  run(ms: number): void {
    this.timeline.run(ms);
  }

  between([low, high]: readonly [number, number]): number {
    return this.random.between(low, high);
  }

  // ---- the network --------------------------------------------------------------------------------------------------

  get faults(): Faults {
    return this.network.faults;
  }
  set faults(faults: Faults) {
    this.network.faults = faults;
  }
  get partition(): readonly (readonly number[])[] | null {
    return this.network.partition;
  }
  set partition(sides: readonly (readonly number[])[] | null) {
    this.network.partition = sides;
  }
  get messages(): number {
    return this.network.messages;
  }

  setWeather(from: number, to: number, weather: Weather): void {
    this.network.setWeather(from, to, weather);
  }

  // ---- start and crash ----------------------------------------------------------------------------------------------

  boot(id: number, node = this.nodes[id]!): void {
    try {
      node.boot();
    } catch (error) {
      return this.#broke(node, error);
    }
    if (node === this.nodes[id]) this.delivered[id]!.length = 0;
    this.#starts(node);
    for (const other of this.nodes) {
      const isMine = other.id !== node.id && this.hosts.at(id, other.id).includes(node);
      if (isMine) this.#dial(id, other.id);
    }
  }

  #dial(a: number, b: number): void {
    const ms = this.dialMs();
    this.#upAt[a]![b] = this.now + ms;
    this.#upAt[b]![a] = this.now + ms;
    const connect = () => {
      if (!this.network.isSevered(a, b)) this.connect(a, b);
    };
    if (ms === 0) connect();
    else this.after(ms, connect);
  }

  #starts(node: SimReplica): void {
    const { id, epoch } = node;
    this.epochs.know(epoch);
    if (node.core === null) return; // it observes
    const { height } = node.core.explain();
    this.#heights[id] = height;
    const mayBeBehind = node.guard.quarantined || this.rolledBack.has(id) || this.hosts.second(id) !== undefined;
    this.checks.booted(node.id, height, epoch.epoch, mayBeBehind);
    this.#modelOf(node)?.started(id, node.guard.quarantined);
    this.trace.add(this.now);
    this.trace.add(-1 - id);
    this.#say(id, () => `starts in epoch ${epoch.epoch} at height ${height}`);
  }

  /** [EPO-22] Connects a new core to its peers. The connections to the nodes of `kept` have stayed open. */
  #began(node: SimReplica, kept: readonly number[] = []): void {
    this.#starts(node);
    const foreseen = node.core?.explain().peers.filter(({ connected }) => connected) ?? [];
    for (const other of this.nodes) {
      if (other === node) continue;
      if (kept.includes(other.id)) {
        // [EPO-23] A peer with a new key proves it on the old connection.
        const isForeseen = foreseen.some(({ replica }) => nodeOf(node.epoch, replica) === other.id);
        if (!isForeseen) this.#tell('connected', node, other);
      } else if (!this.network.isSevered(node.id, other.id)) {
        this.#tell('disconnected', other, node);
        this.connect(node.id, other.id);
      }
    }
  }

  /** True while the connection between two replicas is still coming up, after a start. */
  isDialling(a: number, b: number): boolean {
    return this.now < this.#upAt[a]![b]!;
  }

  /** Returns the time at which the last connection among these replicas comes up, or has come up. */
  lastConnectionAt(ids: readonly number[]): number {
    return Math.max(...ids.flatMap((a) => ids.map((b) => this.#upAt[a]![b]!)));
  }

  /** Connects the two replicas if both are running. */
  connect(a: number, b: number): void {
    if (!this.isDialling(a, b)) this.#tellBoth('connected', a, b);
  }

  disconnect(a: number, b: number): void {
    this.#tellBoth('disconnected', a, b);
  }

  #tellBoth(type: 'connected' | 'disconnected', a: number, b: number): void {
    for (const one of this.hosts.at(a, b))
      for (const other of this.hosts.at(b, a)) {
        if (one.core === null || other.core === null) continue;
        this.#tell(type, one, other);
        this.#tell(type, other, one);
      }
  }

  /** Names the peer by its number in the receiver's epoch. Ignores a peer that is not a member there. */
  #tell(type: 'connected' | 'disconnected', to: SimReplica, about: SimReplica): void {
    if (type === 'disconnected') this.network.close(to.id, about.id);
    const peer = memberIn(to.epoch, about.id);
    if (to.core === null || peer === null) return;
    // No simulated liar reads the secret, so it need only differ from earlier ones.
    const secret = native.sha256(encodeUtf8(`${to.id} ${this.now}`));
    to.input(type === 'connected' ? { type, peer, secret } : { type, peer });
  }

  crash(id: number, interrupted?: InterruptedWrites): void {
    this.#end(this.nodes[id]!, interrupted);
  }

  #end(node: SimReplica, interrupted: InterruptedWrites = { log: 'lost', guard: 'lost' }): void {
    if (!node.crash(interrupted)) return;
    const { id } = node;
    this.#say(id, () => `crashes; of what it was writing, log ${interrupted.log}, guard ${interrupted.guard}`);
    for (const other of this.nodes) {
      if (other.id === id || !this.hosts.at(id, other.id).includes(node)) continue;
      for (const peer of this.hosts.at(other.id, id)) this.#tell('disconnected', peer, node);
    }
  }

  /**
   * Starts a second process with this replica's key and an empty disk. The replica then counts as faulty.
   * By default both reach all peers.
   */
  twin(id: number, reaches: Reaches = () => true): SimReplica {
    this.byzantine.add(id);
    const second = this.hosts.add(asReplicaId(id), reaches);
    this.boot(id, second);
    return second;
  }

  #broke(replica: SimReplica, error: unknown): void {
    if (this.byzantine.has(replica.id)) return this.#end(replica);
    if (error instanceof CheckFailure) throw error;
    if (this.forgives(replica, error)) return this.#end(replica);
    // [PBFT-C-3] The replica has seen the fork, and stops permanently.
    if (this.checks.mayFork && error instanceof InvariantViolation) return this.#end(replica);
    const message = error instanceof Error ? error.message : String(error);
    fail('no-invariant-breaks', `node-${replica.id}: ${message}`, error);
  }

  // ---- signing ------------------------------------------------------------------------------------------------------

  /** Signs in a replica's name. The replica then counts as faulty, unless it has sent this very message itself. */
  sign<M extends ReplicaMessage>(id: ReplicaId, message: M): Verified<M> {
    if (this.#authors.get(message) !== id) this.#impersonated.add(id);
    return this.#signers.sign(id, message);
  }

  frameOf(signed: SignedMessage<ReplicaMessage>): Bytes {
    return this.#signers.frameOf(signed);
  }

  // ---- messages -----------------------------------------------------------------------------------------------------

  #send(host: SimReplica, to: Audience, signed: SignedMessage<ReplicaMessage>): void {
    const { id, epoch } = host;
    this.#check(host, signed);
    for (const other of this.nodes) {
      const number = other.id === id ? null : memberIn(epoch, other.id);
      if (number !== null && isAmong(number, to)) this.#sendOne(host, other.id, signed);
    }
  }

  #answer(host: SimReplica, to: ReplicaId, signed: SignedMessage<ReplicaMessage>): void {
    this.#check(host, signed);
    this.#sendOne(host, to, signed);
  }

  #isChecked(id: number): boolean {
    return this.#checksMessages && !this.byzantine.has(id);
  }

  #check(host: SimReplica, signed: SignedMessage<ReplicaMessage>): void {
    const { id, member } = host;
    if (this.rolledBack.has(id) && signed.sender === member) this.checks.saidUnknowing(id, signed);
    else if (this.#isChecked(id)) this.checks.said(id, signed, signed.sender === member);
    if (signed.sender === member) this.#modelOf(host)?.said(id, signed.message);
  }

  /** True if the model makes no claim about this replica (checks/model-checks.ts). */
  readonly isFaulty = (id: number): boolean =>
    this.byzantine.has(id) || this.wasRolledBack.has(id) || this.#impersonated.has(id);

  /** Returns the model of the replica's epoch, if that runs PBFT. */
  #modelOf({ epoch }: SimReplica): ModelChecks | undefined {
    if (this.#checksMessages && isByzantine(epoch.protocol) && !this.#models.has(epoch.epoch)) {
      this.#models.set(epoch.epoch, new ModelChecks(epoch, this.isFaulty, () => this.checks.mayFork));
    }
    return this.#models.get(epoch.epoch);
  }

  #sendOne(host: SimReplica, to: ReplicaId, signed: SignedMessage<ReplicaMessage>): void {
    const from = host.id;
    if (!this.hosts.at(from, to).includes(host) || this.isDialling(from, to)) return;
    let sent = signed;
    if (this.tamper !== null) {
      if (signed.sender === host.member) this.#authors.set(signed.message, from);
      const message = this.tamper(from, to, signed.message);
      if (message === null) return;
      if (message !== signed.message) sent = this.sign(from, message);
    }
    const compactBlock = sent === signed ? compactBlockOf(signed.message) : null;
    this.network.send(from, to, compactBlock === null ? sent : this.#signers.sign(from, compactBlock));
  }

  /** Sends a message in a replica's name, as an adversary with its key would. */
  inject(from: number, to: number, message: ReplicaMessage): void {
    const sender = asReplicaId(from);
    this.network.carry(sender, asReplicaId(to), this.sign(sender, message));
  }

  #arrive(from: ReplicaId, to: ReplicaId, signed: SignedMessage<ReplicaMessage>): void {
    const hosts = this.hosts.at(to, from);
    if (hosts.every(({ core }) => core === null)) return;
    this.trace.add(this.now);
    this.trace.add(from * 256 + to);
    this.trace.addDigest(signed.signature);
    if (this.trace.sink !== null) this.#say(to, () => `hears node-${from}: ${describeMessage(signed.message)}`);
    for (const host of hosts) host.arrive(from, signed);
  }

  /** A line of the trace that is about no single replica. */
  remark(text: string): void {
    this.trace.sink?.(`${this.clockText()} ${text}`);
  }

  /** Writes a line of the trace, if there is a sink. */
  #say(id: number, text: () => string): void {
    this.trace.sink?.(`${this.clockText()} node-${id} ${text()}`);
  }

  /** Seconds since the start, with milliseconds. */
  clockText(): string {
    return ((this.now - this.start) / 1000).toFixed(3).padStart(9);
  }

  // ---- decisions ----------------------------------------------------------------------------------------------------

  #observe(replica: SimReplica, ready: Ready): void {
    const { id } = replica;
    this.watch?.(id, ready);
    for (const tap of this.stepTaps) tap(replica, ready);
    if (this.#isChecked(id)) this.checks.kept(id, ready);
    this.#modelOf(replica)?.stepped(id, ready);
    if (this.#hasHistory) {
      for (const refusal of ready.refusals) this.refusals.push({ at: id, ...refusal });
      for (const { culprit } of ready.evidence) this.evidence.push({ at: id, culprit });
    }
    let installed: number | null = null;
    for (const event of ready.events) {
      if (event.type === 'readmitted') {
        this.readmissions += 1;
        // [REC-14] Votes above the end of an epoch are void with it.
        // checks/model-checks.ts checks the conditions of that way out.
        if (!this.byzantine.has(id) && ready.ended?.endsQuarantine !== true) this.checks.readmitted(id, event);
      }
      // [REC-3] The key may have voted for any block of the earlier epochs.
      if (event.type === 'quarantine-bounded' && event.height < replica.epoch.start.height)
        fail('readmitted-above-votes', `node-${id} takes ${event.height} as its bound, below the start of its epoch`);
      if (event.type === 'view-change-started') this.viewChanges += 1;
      if (event.type === 'checkpoint-installed' && 'height' in event) installed = event.height;
      if (!this.#hasHistory && this.trace.sink === null) continue;
      const { type, ...detail } = event;
      if (this.#hasHistory) this.events.push(new ClusterEvent(id, this.now - this.start, type, detail));
      this.#say(id, () => `${type} ${JSON.stringify(detail)}`);
    }
    for (const decided of ready.deliver) {
      const { height } = decided.block.header;
      if (installed === height - 1) this.checks.installed(id, installed);
      this.#delivered(replica, decided);
    }
    if (installed !== null && installed > this.#heights[id]!) {
      this.checks.installed(id, installed);
      this.#heights[id] = installed;
    }
    if (!this.isFaulty(id)) this.checks.history.answers(id, ready.reads, this.#heights[id]!, replica.epoch);
    this.turns += 1;
    if (this.turns % STEPS_PER_LOOK !== 0 || this.byzantine.has(id)) return;
    const use = replica.resourceUse();
    if (use !== null) this.checks.bounds(id, use);
  }

  #delivered({ id }: SimReplica, decided: Decided): void {
    const { height } = decided.block.header;
    this.#heights[id] = height;
    if (this.byzantine.has(id)) return;
    this.checks.decided(id, decided);
    if (this.#hasHistory) {
      this.delivered[id]!.push(decided);
      this.#deliveredEver[id]!.add(height);
    }
    this.#say(id, () => `decides height ${height}`);
  }

  /** The block hashes that honest replicas share, in hex, by height. */
  get chain(): Map<number, string> {
    return this.checks.chain;
  }

  submit(to: number, bundle: SignedBundle): void {
    this.nodes[to]!.input({ type: 'bundle', bundle });
  }

  submitToAll(bundle: SignedBundle): void {
    for (const id of this.live()) this.submit(id, bundle);
  }

  /** The decided head of a replica; 0 while it is down. */
  height(id: number): Height {
    return asHeight(this.nodes[id]!.core === null ? 0 : this.#heights[id]!);
  }

  /**
   * Returns the height at which this replica itself executed a bundle, even before a restart;
   * undefined if it never did.
   */
  executedAt(id: number, bundle: SignedBundle): number | undefined {
    const at = this.positionOf(toHex(bundle.digest));
    return at !== undefined && this.#deliveredEver[id]!.has(at) ? at : undefined;
  }

  has(id: number, bundle: SignedBundle): boolean {
    return this.executedAt(id, bundle) !== undefined;
  }

  /** The latest epoch that any replica has begun. */
  get latestEpoch(): EpochDocument {
    return latestOf(this.nodes);
  }

  /** The primary of the latest epoch and view that a running replica has reached. */
  get primary(): number {
    return this.primaryAmong(this.nodes.map(({ id }) => id));
  }

  /** Returns the primary of the latest epoch and view that one of these nodes has reached. */
  primaryAmong(ids: readonly number[]): number {
    const nodes = ids.map((id) => this.nodes[id]!);
    const epoch = latestOf(nodes);
    const views = nodes.map((node) => (node.epoch.epoch === epoch.epoch ? (node.core?.explain().view ?? 0) : 0));
    return nodeOf(epoch, primaryOfView(epoch, Math.max(...views)));
  }

  live(): number[] {
    return this.nodes.filter((node) => node.core !== null).map((node) => node.id);
  }

  /** Returns the bundle's height in the shared chain. */
  positionOf(digest: string): number | undefined {
    return this.checks.executed.get(digest);
  }
}

const latestOf = (nodes: readonly SimReplica[]): EpochDocument =>
  nodes.map(({ epoch }) => epoch).reduce((a, b) => (b.epoch > a.epoch ? b : a));

/** A hash of a run: runs with the same hash are identical, message by message. May also write readable lines. */
class Trace {
  /** Four cells of 32 bits: enough against accidental collisions, but not against an adversary. */
  readonly #cells = Uint32Array.of(0x9e3779b9, 0x243f6a88, 0xb7e15162, 0x8aed2a6b);
  #mixed = 0;
  /** If set, receives each line. */
  sink: ((line: string) => void) | null = null;

  /** Adds one number, of 53 bits at most. */
  add(value: number): void {
    this.#mix(value | 0);
    this.#mix(Math.floor(value / 0x1_0000_0000) | 0);
  }

  /** Adds the first eight bytes of a value that is already a digest. */
  addDigest(bytes: Uint8Array): void {
    this.#mix((bytes[0]! << 24) | (bytes[1]! << 16) | (bytes[2]! << 8) | bytes[3]!);
    this.#mix((bytes[4]! << 24) | (bytes[5]! << 16) | (bytes[6]! << 8) | bytes[7]!);
  }

  #mix(word: number): void {
    const cells = this.#cells;
    const i = this.#mixed & 3;
    this.#mixed += 1;
    let h = Math.imul(cells[i]! ^ word, 0x85ebca6b);
    h = Math.imul(h ^ (h >>> 15), 0xc2b2ae35) ^ cells[(i + 1) & 3]!;
    cells[i] = h ^ (h >>> 13);
  }

  /** 32 characters of hex. */
  digest(): string {
    return [...this.#cells].map((cell) => cell.toString(16).padStart(8, '0')).join('');
  }
}
