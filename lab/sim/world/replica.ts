// One simulated replica: the real core and the real loop (daemon/loop/), with a simulated network and disk, in a
// process that can crash at any time. This class does for the simulator what daemon/ does for a real node. It reaches
// the cluster only through `Surroundings`. Planted bugs may override the `protected` members.
//
// The process is in one of three states:
//   down      `isUp` is false. Only the log (disk.ts) and the files of the vote guard (keyring.ts) remain.
//   member    `core` is set. Inputs wake the loop, and each turn of the loop takes no virtual time.
//   observer  The node is no member of its epoch, or is behind. It has no core, and polls other nodes for blocks.
// `boot` chooses between member and observer by the daemon's own rule (daemon/loop/role.ts). It runs after a crash, and
// also at the end of an epoch or of an observer's role.
//
// Invariants:
//   - After a crash, the core is built only from what the disk and the guard's file hold.
//   - No timer of an earlier process fires. Each start and crash raises `life`, and a timer checks that number.
//   - The log and the guard are two files with separate writes. Either may finish first, and a crash keeps or loses
//     each unfinished write as a whole. `CrashPoint` names the moments at which a fault can strike.
//
// Example: the core accepts a proposal, and wants to send a prepare. Both writes begin. The log's write completes after
// 2 ms, and a fault strikes at 'log-written' and loses the guard's write. The prepare was never signed, because that
// needs both writes. After the restart, the core finds the accepted block in its log, and no mark of it in its guard.

import { ascii, type Bytes, equalBytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import type { Crypto } from '../../../crypto/provider.ts';
import { type AuxiliaryMembership, MainsWatch, needsOnlyCheckpoint } from '../../../daemon/loop/auxiliary.ts';
import { CarryOverQueue } from '../../../daemon/loop/carry-over-queue.ts';
import { FetchServer } from '../../../daemon/loop/fetch-server.ts';
import { type FrameDecoder, PeerInbox, type ReceivedFrame } from '../../../daemon/loop/inbox.ts';
import { type FetchAnswer, type FetchRequest, isFetchRequest, isRelayable } from '../../../daemon/loop/kinds.ts';
import { LOOP_LIMITS } from '../../../daemon/loop/limits.ts';
import { Loop } from '../../../daemon/loop/loop.ts';
import { nextCoreStart, type Predecessor, readdressFrames } from '../../../daemon/loop/next-epoch.ts';
import { LAZY_WRITE_MS_MAX } from '../../../daemon/loop/pending-write.ts';
import { Persister, type PersisterParts, type StoredIn } from '../../../daemon/loop/persister.ts';
import {
  isObserverAtGoal,
  mayGiveUp,
  nextRole,
  type ObserverGoal,
  type Role,
  type RoleFacts,
  type RoleHistory,
} from '../../../daemon/loop/role.ts';
import { assert } from '../../../protocol/base/assert.ts';
import { undecidedMax } from '../../../protocol/base/bounds.ts';
import { isAuxiliaryIn, isByzantine } from '../../../protocol/base/modes.ts';
import { asReplicaId, type Epoch, type ReplicaId } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { Genesis } from '../../../protocol/chain/genesis.ts';
import { storedParameters } from '../../../protocol/chain/genesis.ts';
import type { LogRecord, RecoveredLog } from '../../../protocol/chain/log-records.ts';
import { unprovableBlocks } from '../../../protocol/chain/provable.ts';
import type { Audience, Core, EpochEnd, Input, Ready } from '../../../protocol/core.ts';
import { makeCore } from '../../../protocol/cores.ts';
import { epochOfLog } from '../../../protocol/engine/begin-epoch.ts';
import type { BlockSigner } from '../../../protocol/engine/crash-proof.ts';
import type { FetchedState } from '../../../protocol/engine/observer.ts';
import { Observer } from '../../../protocol/engine/observer.ts';
import type { CoreRecovery, QuarantineStart } from '../../../protocol/engine/start.ts';
import { type EpochDocument, genesisEpoch } from '../../../protocol/epoch/document.ts';
import { lastLoggedPosition } from '../../../protocol/pbft/quarantine.ts';
import type {
  CertifiedBlock,
  ReplicaMessage,
  ReplicaPledge,
  SignedMessage,
  Verified,
} from '../../../protocol/wire/replica-messages.ts';
import { RetentionPins } from '../../../storage/retention-pins.ts';
import { fail, type ResourceUse } from '../checks/checks.ts';
import { memberIn, nodeOf } from '../membership.ts';
import { SimClock } from './clock.ts';
import { SimDisk } from './disk.ts';
import type { Content, SimGuard } from './guard.ts';
import { Keyring } from './keyring.ts';
import type { EventQueue } from './timeline.ts';
import { Alarm } from './timeline.ts';

/** An observer's polling interval. */
const OBSERVE_MS = 40;

/** The interval at which a member checks whether its epoch has ended (EPO-19). */
const SCOUT_MS = 3_000;

/** How long an observer that may give up waits for a block (EPO-32). The daemon's minute is longer than most runs. */
const GIVE_UP_MS = 3_000;

/** The cluster as a replica sees it. */
export interface Surroundings {
  readonly timeline: EventQueue;
  readonly genesis: Genesis;
  readonly crypto: Crypto;
  /** Returns an empty disk. Default: a plain SimDisk. */
  readonly diskOf?: ((replica: ReplicaId, world: Surroundings) => SimDisk) | undefined;
  /** In milliseconds, a new draw for each write. */
  writeMs(replica: ReplicaId): number;
  /** `payload`: of the message, if it is encoded already. `bytes`: what the guard lets the replica sign. */
  sign<M extends ReplicaMessage>(replica: ReplicaId, message: M, payload?: Bytes, bytes?: Bytes): Verified<M>;
  /** Returns the daemon's frame decoder for the replica's epoch. The decoder reports its refusals to `refused`. */
  createDecoderFor(replica: SimReplica): FrameDecoder<SimFrame>;
  /** Records that the replica has refused a frame of the node `from`. */
  refused(replica: ReplicaId, from: ReplicaId, code: string, kind: string): void;
  /** [EPO-23] Returns the key that the node `from` has proved on its connection, unless the replica's epoch has it. */
  newKeyOf(replica: SimReplica, from: ReplicaId, signed: SignedMessage<ReplicaMessage>): Bytes | undefined;
  /** [EPO-14] True if a key that is no longer a member's has signed the message. */
  hasRetiredKey(replica: SimReplica, signed: SignedMessage<ReplicaMessage>): boolean;
  /** Returns the replica's signature that a block is decided. */
  signDecided(replica: ReplicaId, position: Parameters<BlockSigner['sign']>[0]): Bytes;
  /** `to` are members of the sender's epoch. */
  send(from: SimReplica, to: Audience, signed: SignedMessage<ReplicaMessage>): void;
  /** `to` is the node that sent the request. */
  answer(from: SimReplica, to: ReplicaId, signed: SignedMessage<ReplicaMessage>): void;
  /** Certified blocks from this height on, as some replica serves them; often none. */
  blocksFor(replica: SimReplica, from: number): readonly CertifiedBlock[];
  /** Reports that the replica has verified and stored such a block. */
  followed(replica: SimReplica, block: Block): void;
  /**
   * Returns a stable checkpoint above this height, with its state. Null if no reachable node has one.
   * @param skipsTo the epoch that an auxiliary must reach; null if the replica would prefer blocks
   */
  checkpointFor(replica: SimReplica, above: number, skipsTo: Epoch | null): FetchedState | null;
  /** Returns the latest epoch that this replica or a reachable node can prove. */
  latestEpochFor(replica: SimReplica): EpochDocument;
  /** Reports that the replica has a new core. It needs new connections, except to the nodes of `kept`. */
  began(replica: SimReplica, kept?: readonly number[]): void;
  /** Reports that the core now counts its own pledge. */
  counted(replica: SimReplica, signed: SignedMessage<ReplicaMessage>): void;
  /** Reports a Ready, after its messages were sent. */
  observe(replica: SimReplica, ready: Ready): void;
  /** The core threw. */
  broke(replica: SimReplica, error: unknown): void;
  /** Reports a possible crash point. True if the replica crashed. */
  strikes(replica: SimReplica, point: CrashPoint): boolean;
}

/** The points of a write at which a process may crash. */
export type CrashPoint = 'write-begun' | 'log-written' | 'guard-written' | 'spoken' | 'epoch-ended';

/** The fate of the writes that a crash interrupts. */
export interface InterruptedWrites {
  readonly log: 'lost' | 'kept';
  readonly guard: 'lost' | 'kept';
}

/** A frame on its way: the signed message, or bytes if the network has corrupted it. */
export type SimFrame = SignedMessage<ReplicaMessage> | Bytes;

/** The member whose connection has brought a frame. */
export type Carrier = Omit<ReceivedFrame<SimFrame>, 'frame'>;

/** The epoch that has just ended in this process. */
type Ended = Predecessor & { readonly endsQuarantine: boolean };

export class SimReplica {
  /** The permanent node number. In the first epoch it is also the member number. */
  readonly id: ReplicaId;
  /** The member number in `epoch`. Null for an observer. */
  member: ReplicaId | null;
  /** True if the node is a member of this epoch, or was one of an earlier epoch. */
  wasMember = false;
  readonly disk: SimDisk;
  /** The guard of the current or most recent key. */
  guard: SimGuard;
  readonly keyring: Keyring;
  readonly clock: SimClock;
  /** Null: the process is down. */
  core: Core | null = null;
  /** The epoch that this replica is in. */
  epoch: EpochDocument;
  #ending: EpochEnd | null = null;
  /** Increases with every start and stop, which cancels the timers of the previous process. */
  life = 0;
  crashes = 0;
  /** The process hangs until then. */
  stalledUntil = 0;
  /**
   * [DISK-2] True if the node tells its core that its disk is nearly full. A fault sets this, and writes still succeed.
   */
  isDiskLow = false;
  /** The adversary's filter for inputs, if any. */
  inputFilter: ((inputs: readonly Input[]) => readonly Input[]) | null = null;
  /** Reads that the next step takes first. They cause no step, so a run is the same with and without them. */
  readonly reads: Input[] = [];
  protected readonly world: Surroundings;
  readonly #server: FetchServer;
  /** This field and the next five belong to the running core. */
  #decoder: FrameDecoder<SimFrame> | null = null;
  #inbox: PeerInbox<SimFrame> | null = null;
  #loop: Loop<SimFrame> | null = null;
  #persister: Persister | null = null;
  #carryOver: CarryOverQueue | null = null;
  /** The writes in progress. */
  readonly #writing: { log: readonly LogRecord[] | null; guard: Content | null } = { log: null, guard: null };
  #lazy = false;
  /** True if a pledge was signed since the last completed write. */
  #hasPledged = false;
  #woken = false;
  /** Rings when the core needs its next step. */
  readonly #alarm: Alarm;
  #alarmLife = 0;
  #turns = 0;
  #isObserving = false;
  /** True if the operator starts this node with `--observe`, as after any refusal. */
  #mayObserve = false;
  /** How the last role of this process ended. `boot` takes it. */
  #last: RoleHistory['last'] = 'none';

  constructor(id: ReplicaId, world: Surroundings) {
    this.id = id;
    this.world = world;
    this.disk = world.diskOf?.(id, world) ?? new SimDisk();
    const { genesis, timeline } = world;
    this.epoch = genesisEpoch(native.sha256, genesis);
    this.member = memberIn(this.epoch, id);
    const publicKey = genesis.initial.members[id]?.publicKey ?? new Uint8Array(32); // replaced when the node joins
    this.keyring = new Keyring(genesis.chainId);
    this.guard = this.keyring.guardOf(publicKey);
    this.clock = new SimClock(timeline);
    this.#alarm = new Alarm(timeline, () => this.#ring());
    const { sha256 } = native;
    this.#server = new FetchServer({
      log: this.disk,
      sha256,
      wire: { sha256, parameters: storedParameters },
      isAuxiliaryAt: () => this.isAuxiliary,
    });
  }

  /** True if the process runs, as a member or an observer. */
  get isUp(): boolean {
    return this.core !== null || this.#isObserving;
  }

  /** True if the node is an auxiliary in the epoch from which it has last started. */
  get isAuxiliary(): boolean {
    return this.#listingIn(this.epoch).isAuxiliary;
  }

  // ---- start and crash ----------------------------------------------------------------------------------------------

  boot(before: Ended | null = null): void {
    this.life += 1;
    this.#stops();
    this.#woken = false;
    this.#lazy = false;
    this.stalledUntil = 0;
    this.#isObserving = false;
    this.#ending = null;
    this.disk.pins = new RetentionPins(() => this.world.timeline.now);
    const log = this.recoverLog();
    this.#openEpoch(log);
    const lack = this.member === null ? null : this.disk.lacks(this.guard.durable.floor);
    if (lack !== null) fail('durable-before-spoken', `the log of node-${this.id} ${lack}`);
    const last = this.#last;
    this.#last = 'none';
    if (last === 'none') this.#learnEpochs(); // EPO-32
    const goal = this.#goalAfter(last);
    if (goal !== null) return this.#observe(goal);
    assert(this.member !== null, 'a member is listed in its epoch');
    this.guard.open(this.epoch.epoch);
    if (before?.endsQuarantine) {
      this.guard.rules.endQuarantine(); // REC-14
      this.guard.settle();
    }
    const quarantine = this.#quarantine(log);
    const guard = this.guard.recovery;
    const start = before === null ? { log, connected: [] } : nextCoreStart(before, this.disk, quarantine && log);
    this.core = this.makeCore({ ...start, quarantine, guard });
    if (start.log === null) this.#assertAlike(this.core, { log, connected: start.connected, guard });
    if (before !== null) this.core.inheritFrom(before.core);
    this.#runs(this.core, this.member);
    this.wake();
    // Without operators no epoch ends.
    if (this.world.genesis.initial.members[0]?.operatorKey === undefined) return;
    this.#scout(null);
    if (this.isAuxiliary) this.#watchMains();
  }

  /** Returns the log from which the next role starts. */
  protected recoverLog(): RecoveredLog {
    return this.disk.recover();
  }

  /** Returns null unless the epoch lists this node with a key that the node has. By default it has all its keys. */
  protected memberNumberIn(document: EpochDocument): ReplicaId | null {
    return memberIn(document, this.id);
  }

  /** [EPO-35] Returns the goal if the next role is that of an observer, and null if the node is a member now. */
  #goalAfter(last: RoleHistory['last']): ObserverGoal | null {
    const own = this.#listingIn(this.epoch);
    const latest = this.#listingIn(this.disk.latestEpoch ?? this.epoch);
    const marks = own.isMember ? this.guard.durable.marks.epoch : null;
    const role = this.roleIn({ mayObserve: this.#mayObserve, last, own, latest, guardEpoch: marks });
    if (role.kind === 'member') return null;
    if (role.kind === 'observer')
      return isObserverAtGoal(role.until, own, latest.epoch) ? this.#goalAfter('arrived') : role.until;
    assert(!own.isMember, 'no member is refused');
    this.#mayObserve = true;
    return this.#goalAfter('none');
  }

  protected roleIn(situation: RoleFacts): Role {
    return nextRole(situation);
  }

  #listingIn(document: EpochDocument): AuxiliaryMembership {
    const member = this.memberNumberIn(document);
    return {
      epoch: document.epoch,
      isMember: member !== null,
      isAuxiliary: member !== null && isAuxiliaryIn(document, member),
    };
  }

  /** [EPO-18] Asks the reachable nodes for later epochs, and returns the latest that is known. */
  #learnEpochs(): Epoch {
    const { disk } = this;
    const heard = this.world.latestEpochFor(this);
    if (disk.latestEpoch === null || heard.epoch > disk.latestEpoch.epoch) disk.latestEpoch = heard;
    return disk.latestEpoch.epoch;
  }

  /** Ends the current role, and begins the next one. If that role cannot start, the process ends, as at any start. */
  #goOn(last: RoleHistory['last'], ...from: Parameters<SimReplica['boot']>): void {
    this.#last = last;
    try {
      this.boot(...from);
    } catch (error) {
      this.world.broke(this, error);
    }
  }

  #runs(core: Core, self: ReplicaId): void {
    const { world, disk, clock } = this;
    const { timeline } = world;
    const decoder = world.createDecoderFor(this);
    const inbox = new PeerInbox<SimFrame>({
      core,
      decoder: { ...decoder, verify: (signed, carrier) => this.accepts(signed, carrier) },
      now: () => timeline.now,
      onRefused: (from, code, kind) => world.refused(this.id, asReplicaId(nodeOf(this.epoch, from)), code, kind),
      onDropped: () => {},
    });
    const persister = this.persisterOf({
      viewTimeoutMs: this.epoch.parameters.viewTimeoutMs,
      now: () => timeline.now,
      log: disk,
      guard: this.guard,
      sender: {
        signAndSend: (to, message) => {
          // PBFT-PP-5: the signature of a proposal is a vote.
          const bytes = message.kind === 'pre-prepare' ? this.guard.proposalBytes(message) : undefined;
          world.send(this, to, world.sign(this.id, message, undefined, bytes));
        },
        signPledge: ({ pledge, payload }) => {
          this.#hasPledged = true;
          return world.sign(this.id, pledge, payload, this.pledgeBytes(pledge, payload));
        },
        send: (to, signed) => world.send(this, to, signed),
        onGuardRefusal: (_, { code }) => {
          assert(code !== 'guard-quarantined', 'a replica in quarantine signs nothing that binds');
          assert(code !== 'guard-log-behind', 'the log is not behind what was promised on it');
        },
      },
      returnToCore: (inputs) => {
        for (const input of inputs) if (input.type === 'own') world.counted(this, input.signed);
        loop.enqueueFromPersister(inputs);
      },
    });
    const { epoch, protocol } = this.epoch;
    const loop = new Loop({
      self,
      inbox,
      log: disk,
      blockSigner: isByzantine(protocol)
        ? undefined
        : { self, epoch, sign: (position) => world.signDecided(this.id, position) },
      wallAheadMs: () => clock.wallAheadMs(),
      isDiskLow: () => this.isDiskLow,
      drainStalls: () => {
        const ms = persister.takeStallMs();
        return ms > 0 ? [{ type: 'stalled', what: 'disk', ms }] : [];
      },
      step: (inputs, now) => core.step([...this.reads.splice(0), ...(this.inputFilter?.(inputs) ?? inputs)], now),
      deliver: () => {}, // `observe` gets the blocks
      persistThenSend: (ready) => persister.sendAndQueueWrite(ready),
      serveRequest: ({ to, request, bytesMax }, done) =>
        done(this.#serve(asReplicaId(nodeOf(this.epoch, to)), request, bytesMax)),
      fetchFromOwnLog: (request, take) => take(this.answer(request)),
      scheduleTurn: () => this.wake(),
    });
    this.#decoder = decoder;
    this.#inbox = inbox;
    this.#persister = persister;
    this.#loop = loop;
  }

  protected persisterOf(parts: PersisterParts): Persister {
    return new Persister(parts);
  }

  /** Stops the core, and drops the writes in progress. */
  #stops(): void {
    this.core = null;
    this.#decoder = null;
    this.#carryOver = null;
    this.#inbox = null;
    this.#loop = null;
    this.#persister = null;
    Object.assign(this.#writing, { log: null, guard: null });
  }

  /** [EPO-12] Checks that the inherited state equals the state recovered from the log. */
  #assertAlike(core: Core, recovery: CoreRecovery): void {
    if (!equalBytes(core.encodeKeyframe(), this.#coreFrom(recovery).encodeKeyframe()))
      fail(
        'no-invariant-breaks',
        `node-${this.id} begins epoch ${this.epoch.epoch} with a state that differs from its log`,
      );
  }

  /** [EPO-12] Reads the current epoch from the log. A new key gets its own guard file. */
  #openEpoch(log: RecoveredLog): void {
    this.epoch = epochOfLog(native.sha256, this.world.genesis, log);
    this.member = this.memberNumberIn(this.epoch);
    if (this.member === null) return;
    this.wasMember = true;
    const { publicKey } = this.epoch.members[this.member]!; // as just found
    this.guard = this.keyring.guardOf(publicKey);
  }

  /** [EPO-17] Fetches blocks from any node until the goal is reached, as daemon/node/observer.ts does. */
  #observe(goal: ObserverGoal): void {
    const { genesis } = this.world;
    this.#isObserving = true;
    this.member = null;
    const observer = new Observer(
      { crypto: this.world.crypto, genesis },
      this.disk.writes === 0 ? null : this.disk.recover(),
    );
    let progressAt = this.world.timeline.now;
    const pull = () => {
      const { now } = this.world.timeline;
      const own = this.#listingIn(observer.document);
      const latest = this.#listingIn(this.disk.latestEpoch ?? this.epoch);
      const skipsBlocks = needsOnlyCheckpoint(goal, own, latest); // CHP-10
      const needsState = !skipsBlocks || own.epoch < latest.epoch;
      const blocks = skipsBlocks ? [] : this.fetchBlocks(observer);
      const state =
        blocks.length === 0 && needsState ? this.fetchState(observer, skipsBlocks ? latest.epoch : null) : null;
      if (state !== null) this.disk.write(observer.install(state)); // EPO-20
      const records = this.applyBlocks(observer, blocks);
      if (records.length > 0) this.disk.write(records);
      for (const { block } of blocks) this.world.followed(this, block);
      if (blocks.length > 0 || state !== null) progressAt = now;
      const givesUp = (skipsBlocks ? own.isMember : mayGiveUp(goal)) && this.mayReturnTo(observer.document.epoch);
      if (isObserverAtGoal(goal, this.#listingIn(observer.document), this.#learnEpochs())) this.#goOn('arrived');
      else if (givesUp && now - progressAt >= GIVE_UP_MS) this.#goOn('gave-up');
      else return this.#soon(OBSERVE_MS, pull);
      this.world.began(this);
    };
    this.#soon(OBSERVE_MS, pull);
  }

  protected fetchBlocks({ height }: Observer): readonly CertifiedBlock[] {
    return this.world.blocksFor(this, height + 1);
  }

  protected fetchState({ height }: Observer, skipsTo: Epoch | null): FetchedState | null {
    return this.world.checkpointFor(this, height, skipsTo);
  }

  /** Applies the blocks that an observer has fetched, and returns the records to write. */
  protected applyBlocks(observer: Observer, blocks: readonly CertifiedBlock[]): LogRecord[] {
    return blocks.flatMap(({ block, certificate }) => observer.take(block, certificate));
  }

  /** [EPO-32] True if an observer that finds no blocks may vote in this ended epoch again. */
  protected mayReturnTo(_epoch: Epoch): boolean {
    return true;
  }

  /** [EPO-19] Ends the member's role if its epoch has provably ended, and no peer leads it to the end. */
  #scout(stuckAt: number | null): void {
    this.#soon(SCOUT_MS, () => {
      if (this.core === null || this.#learnEpochs() <= this.epoch.epoch) return this.#scout(null);
      if (stuckAt !== this.disk.head) return this.#scout(this.disk.head);
      this.#goOn('behind');
    });
  }

  /** [CHP-9] Ends an auxiliary's role when the mains have left its epoch, as daemon/node/epoch-scout.ts does. */
  #watchMains(): void {
    const { timeline } = this.world;
    const { epoch, parameters } = this.epoch;
    const hasReturned = (this.disk.latestEpoch?.epoch ?? 0) > epoch;
    const watch = new MainsWatch({ viewTimeoutMs: parameters.viewTimeoutMs, hasReturned, now: timeline.now });

    const checkMains = () => {
      const isDue = watch.recordAndCheckDue(this.core?.mainsPosition ?? 'here', timeline.now);
      if (isDue && this.#learnEpochs() > epoch) return this.#goOn('behind');
      this.#soon(parameters.heartbeatMs, checkMains);
    };
    this.#soon(parameters.heartbeatMs, checkMains);
  }

  /** [REC-1] Makes the log's traces of this key's votes durable before catch-up overwrites them, as the daemon does. */
  #quarantine(log: RecoveredLog): QuarantineStart | null {
    if (!this.guard.quarantined) return null;
    this.guard.abstain(lastLoggedPosition(log, this.epoch.epoch));
    this.guard.settle();
    const nonce = native.sha256(ascii(`nonce ${this.id} ${this.life}`));
    return { nonce, abstained: this.guard.abstained };
  }

  /** Creates the core from the recovered state. */
  protected makeCore(recovery: CoreRecovery): Core {
    return this.#coreFrom(recovery);
  }

  #coreFrom(recovery: CoreRecovery): Core {
    const { epoch: document } = this;
    const { genesis, crypto } = this.world;
    const self = this.member!; // only a member has a core
    const options = { genesis, document, self, crypto };
    return makeCore(options, recovery, this.clock.now());
  }

  /** Ends the process. False if it was already down. */
  crash({ log, guard }: InterruptedWrites): boolean {
    if (!this.isUp) return false;
    this.#isObserving = false;
    const writing = this.#writing;
    if (writing.log !== null && log === 'kept') this.disk.write(writing.log);
    if (writing.guard !== null && guard === 'kept') this.guard.kept(writing.guard);
    this.#stops();
    this.clock.stop();
    this.life += 1;
    this.crashes += 1;
    return true;
  }

  // ---- inputs -------------------------------------------------------------------------------------------------------

  input(input: Input): void {
    if (input.type !== 'bundle') this.#loop?.enqueueInput(input);
    else if (this.#carryOver?.hasWaitingBundles) this.#carryOver.tryEnqueue(input.bundle, this.epoch.protocol);
    else this.#loop?.submit(input.bundle);
  }

  /**
   * Receives a message, which waits for a turn. This method stands for the transport: a retired key is only a client's,
   * so its requests are answered at once, and its other messages never reach the inbox.
   */
  arrive(from: ReplicaId, signed: SignedMessage<ReplicaMessage>): void {
    if (this.core === null) return;
    const { message } = signed;
    if (!isRelayable(message.kind) && this.world.hasRetiredKey(this, signed)) {
      if (isFetchRequest(message)) this.#serve(from, message);
    } else this.#enqueue(from, { frame: signed, key: this.world.newKeyOf(this, from, signed) });
  }

  /** [CFT-S-5] Tells a core in crash-fault mode that a slow frame of this node is still arriving. */
  arrivePartly(node: ReplicaId): void {
    const peer = this.core === null || isByzantine(this.epoch.protocol) ? null : memberIn(this.epoch, node);
    if (peer !== null) this.input({ type: 'receiving', peer });
  }

  /** Ignores a node that is a member only of another epoch. It retransmits in that epoch. */
  #enqueue(node: ReplicaId, arrived: Omit<ReceivedFrame<SimFrame>, 'from'>): void {
    const from = memberIn(this.epoch, node);
    if (from !== null) this.#loop?.enqueueFrame({ from, ...arrived });
  }

  /** Sends a node the answer to its request, and returns the bytes of the answer. */
  #serve(to: ReplicaId, request: FetchRequest, bytesMax?: number): number {
    const answer = this.answer(request, to, bytesMax);
    if (answer === null) return 0;
    const signed = this.world.sign(this.id, answer);
    this.world.answer(this, to, signed);
    return signed.payload.length;
  }

  /** Answers a catch-up request from the disk. Null if the data is missing. */
  answer(request: FetchRequest, from?: ReplicaId, bytesMax?: number): FetchAnswer | null {
    const answer = this.#server.answer(request, from, bytesMax);
    assert(!(answer instanceof Promise), 'a simulated disk answers at once');
    return answer;
  }

  /**
   * Receives bytes that are corrupted, or of another history. They wait for a turn like any other frame.
   * @param sentIn [REC-42] the epoch that the sender had announced on its connection
   */
  arriveBytes(from: ReplicaId, bytes: Bytes, sentIn?: EpochDocument): void {
    this.#enqueue(from, { frame: bytes, sentIn });
  }

  protected accepts(
    signed: SignedMessage<ReplicaMessage>,
    carrier: Carrier = { from: signed.sender },
  ): Verified<ReplicaMessage> | null {
    return this.#decoder!.verify(signed, carrier); // only a running core has an inbox
  }

  // ---- a turn -------------------------------------------------------------------------------------------------------

  protected wake(): void {
    if (this.#woken) return;
    this.#woken = true;
    this.#soon(Math.max(0, this.stalledUntil - this.world.timeline.now), () => this.#turn());
  }

  /** Schedules a call. A restart cancels it, and a stall postpones it. */
  #soon(ms: number, run: () => void): void {
    const { life } = this;
    const { timeline } = this.world;
    timeline.after(ms, () => {
      if (this.life !== life) return;
      if (this.stalledUntil > timeline.now) return this.#soon(this.stalledUntil - timeline.now, run);
      run();
    });
  }

  #turn(): void {
    const loop = this.#loop;
    if (loop === null) return;
    this.#woken = false;
    try {
      const ready = loop.runTurn(this.clock.now());
      if (ready === null) return;
      this.#ending = ready.ended;
      this.world.observe(this, ready);
      this.#persistSoon();
    } catch (error) {
      this.world.broke(this, error);
      return;
    }
    if (this.#loop !== loop) return; // crashed during the turn
    this.#turns += 1;
    this.#alarmLife = this.life;
    this.#alarm.set(this.clock.until(loop.wakeAt));
  }

  /** Called if no turn has run since the alarm was set. */
  #ring(): void {
    if (this.life !== this.#alarmLife) return;
    const restMs = this.stalledUntil - this.world.timeline.now;
    if (restMs <= 0) return this.wake();
    const turns = this.#turns;
    this.#soon(restMs, () => {
      if (this.#turns === turns) this.wake();
    });
  }

  // ---- persist, then send -------------------------------------------------------------------------------------------

  #persistSoon(): void {
    const persister = this.#persister;
    if (persister === null) return;
    const { due } = persister;
    if (due === 'now') return this.#persist(persister);
    if (due === null) {
      if (this.#ending !== null && !persister.isWriting) this.#nextEpoch(this.#ending);
      return;
    }
    if (this.#lazy) return;
    this.#lazy = true;
    this.#soon(LAZY_WRITE_MS_MAX, () => {
      this.#lazy = false;
      if (persister.due !== null) this.#persist(persister);
    });
  }

  /**
   * Begins the writes of the log and of the guard's file. Either may be durable first, and a crash may come between.
   */
  #persist(persister: Persister): void {
    const writing = this.#writing;
    const { records, guard } = persister.beginWrite();
    // [LOG-22] The real log would refuse this write.
    const [bare] = unprovableBlocks(records.filter((record) => record.type === 'decided'));
    if (bare !== undefined) fail('blocks-are-served', `node-${this.id} writes block ${bare.height} without a proof`);
    writing.log = records.length > 0 ? records : null;
    writing.guard = guard ? this.guard.beginWrite() : null;
    const { log, guard: content } = writing;
    if (this.world.strikes(this, 'write-begun')) return;
    if (log !== null)
      this.#soon(this.world.writeMs(this.id), () => {
        this.disk.write(log);
        this.#stored('log', persister);
      });
    if (content !== null)
      this.#soon(this.world.writeMs(this.id), () => {
        this.guard.written(content);
        this.#stored('guard', persister);
      });
  }

  #stored(file: StoredIn, persister: Persister): void {
    this.#writing[file] = null;
    this.#hasPledged = false;
    if (!persister.onFileDurable(file)) {
      this.world.strikes(this, `${file}-written`);
      return;
    }
    if (this.#hasPledged && this.world.strikes(this, 'spoken')) return;
    this.#persistSoon();
  }

  /**
   * [EPO-12] Starts the next epoch once the end of this one is durable. Works like a restart, but keeps the mempool.
   */
  #nextEpoch({ next, waiting, endsQuarantine }: EpochEnd): void {
    if (this.world.strikes(this, 'epoch-ended')) return;
    const { epoch: ended, world } = this;
    const core = this.core!; // it has ended, and did not crash
    const { bundles, frames } = this.#loop!.unprocessedInputs(); // as above
    const peers = core.explain().peers.flatMap(({ replica, connected }) => (connected ? replica : []));
    const carryOver = this.#carryOver ?? this.#newCarryOver();

    this.#goOn('epoch-ended', { core, ended, next, peers, endsQuarantine: endsQuarantine === true });
    const loop = this.#loop;
    if (loop === null) return world.began(this); // it observes

    this.#carryOver = carryOver;
    const destination = { to: next, crypto: world.crypto, submit: loop.submit.bind(loop) };
    carryOver.begin([...waiting, ...bundles], ended.protocol, destination);
    for (const arrived of readdressFrames({ ended, next }, frames)) loop.enqueueFrame(arrived);
    world.began(
      this,
      peers.map((peer) => nodeOf(ended, peer)),
    );
  }

  #newCarryOver(): CarryOverQueue {
    // A simulated client retransmits, and needs no refusal.
    return new CarryOverQueue({ refuse: () => {}, now: () => this.clock.now(), defer: (run) => this.#soon(1, run) });
  }

  /** Returns the bytes that the guard lets this replica sign. */
  protected pledgeBytes(pledge: ReplicaPledge, payload: Bytes): Bytes | undefined {
    return this.guard.pledgeBytes(pledge, payload);
  }

  /** The age of the write in progress, or 0. As in daemon/replica/persist-then-send.ts. */
  get writingMs(): number {
    return this.#persister?.writingMs ?? 0;
  }

  // ---- use of resources ---------------------------------------------------------------------------------------------

  resourceUse(): ResourceUse | null {
    if (this.core === null) return null;
    const { disk } = this;
    return {
      explanation: this.core.explain(),
      inFlightMax: undecidedMax(this.epoch.parameters),
      undecidedOnDisk: disk.blockCount - disk.decided.size,
      decidedOnDisk: disk.decided.size,
      // The retained blocks, or all blocks from the stable or a pinned checkpoint on (LOG-8, LOG-20).
      decidedMax: Math.max(disk.retain, disk.head - Math.min(disk.stable, disk.pinnedFrom) + 1),
      marks: this.guard.marks.votes.size,
      inbox: (this.#loop?.queuedInputs ?? 0) + (this.#inbox?.size ?? 0),
      inboxMax: LOOP_LIMITS.framesPerPeerMax * this.world.genesis.initial.members.length * 2,
    };
  }
}
