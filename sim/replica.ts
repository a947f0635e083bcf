// One replica: the real core, and around it the real loop (loop/), with a simulated network and disk, in a process that ends whenever the
// simulation wants it to. What a planted bug may override is `protected`.

import { ascii, type Bytes, equalBytes } from '../crypto/bytes.ts';
import { native } from '../crypto/native.ts';
import { type Answer, isRequest, type Request } from '../loop/kinds.ts';
import { LOOP_LIMITS } from '../loop/limits.ts';
import { Loop } from '../loop/loop.ts';
import { LAZY_WRITE_MS_MAX } from '../loop/pending.ts';
import { Persister, type PersisterParts, type StoredIn } from '../loop/persister.ts';
import { Server } from '../loop/server.ts';
import { assert } from '../protocol/base/assert.ts';
import { undecidedMax } from '../protocol/base/bounds.ts';
import { isByzantine } from '../protocol/base/modes.ts';
import type { ReplicaId } from '../protocol/base/types.ts';
import { storedParameters } from '../protocol/chain/genesis.ts';
import type { LogRecord, RecoveredLog } from '../protocol/chain/log-records.ts';
import type { Core, EpochEnd, Input } from '../protocol/core.ts';
import { makeCore } from '../protocol/cores.ts';
import { epochOf, fits } from '../protocol/engine/begin-epoch.ts';
import { Observer } from '../protocol/engine/observer.ts';
import type { Inheritance } from '../protocol/engine/recover.ts';
import type { QuarantineStart, Recovery } from '../protocol/engine/start.ts';
import { type EpochDocument, genesisEpoch } from '../protocol/epoch/document.ts';
import { tracesIn } from '../protocol/pbft/quarantine.ts';
import type { ReplicaMessage, ReplicaPledge, Signed, Verified } from '../protocol/wire/replica-messages.ts';
import { fail, type Held } from './checks.ts';
import { SimClock } from './clock.ts';
import { SimDisk } from './disk.ts';
import type { Content, SimGuard } from './guard.ts';
import { type Heard, type SimInbox, simInbox } from './inbox.ts';
import { Keyring } from './keyring.ts';
import { memberIn } from './membership.ts';
import type { Interrupted, Surroundings } from './surroundings.ts';
import { Alarm } from './timeline.ts';

/** Between two looks of a node that is no member. */
const OBSERVE_MS = 40;

/** Between two looks of a member at whether its epoch is over (EPO-19). */
const SCOUT_MS = 3_000;

export type { CrashPoint, Interrupted, Surroundings } from './surroundings.ts';

export class SimReplica {
  /** Its place among the nodes: for ever, and in the first epoch its number as a member. */
  readonly id: ReplicaId;
  /** Its number as a member of `epoch`; null: it is none, and observes. */
  member: ReplicaId | null;
  /** In this epoch or an earlier one. */
  wasMember = false;
  readonly disk: SimDisk;
  /** Of its key in this epoch, or of the last one that it had. */
  guard: SimGuard;
  readonly keyring: Keyring;
  readonly clock: SimClock;
  /** Null: the process is down. */
  core: Core | null = null;
  /** The epoch that this replica is in. */
  epoch: EpochDocument;
  #ending: EpochEnd | null = null;
  /** Grows with every start and every end: what an older incarnation planned is void. */
  life = 0;
  crashes = 0;
  /** The process hangs until then. */
  stalledUntil = 0;
  /** What an adversary lets through of that which comes in; null: all. */
  hold: ((inputs: readonly Input[]) => readonly Input[]) | null = null;
  protected readonly world: Surroundings;
  readonly #server: Server;
  /** Of the core that runs, as are the three below it. */
  #inbox: SimInbox | null = null;
  #loop: Loop<Heard> | null = null;
  #persister: Persister | null = null;
  /** What is being written, and not on the disk yet. */
  readonly #writing: { log: readonly LogRecord[] | null; guard: Content | null } = { log: null, guard: null };
  #lazy = false;
  /** A pledge was signed since this was last put down. */
  #hasPledged = false;
  #woken = false;
  /** When the core wants to be asked again. */
  readonly #alarm: Alarm;
  #alarmLife = 0;
  #turns = 0;
  #isObserving = false;

  constructor(id: ReplicaId, world: Surroundings) {
    this.id = id;
    this.world = world;
    this.disk = world.diskOf?.(id, world) ?? new SimDisk();
    const { genesis, timeline } = world;
    this.epoch = genesisEpoch(native.sha256, genesis);
    this.member = memberIn(this.epoch, id);
    const publicKey = genesis.members[id]?.publicKey ?? new Uint8Array(32); // of its own once it is a member
    this.keyring = new Keyring(genesis.chainId);
    this.guard = this.keyring.guardOf(publicKey);
    this.clock = new SimClock(timeline);
    this.#alarm = new Alarm(timeline, () => this.#ring());
    const { sha256 } = native;
    this.#server = new Server({
      log: this.disk,
      sha256,
      wire: { sha256, parameters: storedParameters(genesis.parameters) },
    });
  }

  /** The process runs, as a member or as one that observes. */
  get isUp(): boolean {
    return this.core !== null || this.#isObserving;
  }

  // ---- life and death -----------------------------------------------------------------------------------------------

  boot(inherited: Inheritance | null = null): void {
    this.life += 1;
    this.#stops();
    this.#woken = false;
    this.#lazy = false;
    this.stalledUntil = 0;
    this.#isObserving = false;
    this.#ending = null;
    const log = this.disk.recover();
    this.#openEpoch(log);
    // [EPO-19] Its marks have seen a later epoch than the log that is left: it follows to where it was.
    if (this.member === null || this.keyring.isAhead(this.epoch.epoch)) return this.#observe();
    this.guard.open(this.epoch.epoch);
    const lack = this.disk.lacks(this.guard.floor);
    if (lack !== null) fail('durable-before-spoken', `the log of node-${this.id} ${lack}`);
    const quarantine = this.#quarantine(log);
    const guard = this.guard.recovery;
    if (inherited === null || quarantine !== null) this.core = this.makeCore({ log, quarantine, guard });
    else {
      this.core = this.makeCore({ log: null, inherited, connected: [], quarantine, guard });
      this.#assertAlike(this.core, { log, connected: [], guard });
    }
    this.#runs(this.core, this.member);
    this.wake();
    // Without operators no epoch ends.
    if (this.world.genesis.members[0]?.operatorKey !== undefined) this.#scout(null);
  }

  #runs(core: Core, self: ReplicaId): void {
    const { world, disk, clock } = this;
    const { timeline } = world;
    const inbox = simInbox(this, core, { ...world, check: (signed) => this.accepts(signed) });
    const persister = this.persisterOf({
      viewTimeoutMs: world.genesis.parameters.viewTimeoutMs,
      now: () => timeline.now,
      log: disk,
      guard: this.guard,
      voice: {
        sendStatement: (to, message) => {
          // PBFT-PP-5: the signature of a proposal is a vote.
          const bytes = message.kind === 'pre-prepare' ? this.guard.proposalBytes(message) : undefined;
          world.send(this, to, world.sign(this.id, message, undefined, bytes));
        },
        sign: ({ pledge, payload }) => {
          this.#hasPledged = true;
          return world.sign(this.id, pledge, payload, this.pledgeBytes(pledge, payload));
        },
        send: (to, signed) => world.send(this, to, signed),
        refused: (_, { code }) => {
          assert(code !== 'guard-quarantined', 'a replica in quarantine signs nothing that binds');
          assert(code !== 'guard-log-behind', 'the log is not behind what was promised on it');
        },
      },
      back: (inputs) => {
        for (const input of inputs) if (input.type === 'own') world.counted(this, input.signed);
        loop.back(inputs);
      },
    });
    const { epoch, protocol } = this.epoch;
    const loop = new Loop({
      self,
      inbox,
      log: disk,
      witness: isByzantine(protocol) ? undefined : { self, epoch, sign: (place) => world.signDecided(this.id, place) },
      wallAheadMs: () => clock.wallAheadMs(),
      stalls: () => {
        const ms = persister.takeStallMs();
        return ms > 0 ? [{ type: 'stalled', what: 'disk', ms }] : [];
      },
      step: (inputs, now) => core.step(this.hold === null ? inputs : this.hold(inputs), now),
      deliver: () => {}, // `observe` is shown it
      speak: (ready) => persister.take(ready),
      wake: () => this.wake(),
    });
    this.#inbox = inbox;
    this.#persister = persister;
    this.#loop = loop;
  }

  protected persisterOf(parts: PersisterParts): Persister {
    return new Persister(parts);
  }

  /** What ran runs no more, and what it was writing is lost. */
  #stops(): void {
    this.core = null;
    this.#inbox = null;
    this.#loop = null;
    this.#persister = null;
    Object.assign(this.#writing, { log: null, guard: null });
  }

  /** [EPO-12] [FLR-1] What a core inherits is what it would find in the log. */
  #assertAlike(core: Core, recovery: Recovery): void {
    if (!equalBytes(core.snapshot(), this.#coreFrom(recovery).snapshot()))
      fail('no-invariant-breaks', `node-${this.id} begins epoch ${this.epoch.epoch} otherwise than its log has it`);
  }

  /** [EPO-12] The log says which epoch goes on. A key that is new in it begins with a file of its own. */
  #openEpoch(log: RecoveredLog): void {
    this.epoch = epochOf(native.sha256, this.world.genesis, log);
    this.member = memberIn(this.epoch, this.id);
    if (this.member === null) return;
    this.wasMember = true;
    const { publicKey } = this.epoch.members[this.member]!; // as just found
    this.guard = this.keyring.guardOf(publicKey);
  }

  /** [EPO-17] As daemon/epochs/observe.ts does: blocks of whoever has them, until this one is a member of the latest epoch that anybody can prove. */
  #observe(): void {
    const { genesis } = this.world;
    this.#isObserving = true;
    this.member = null;
    const observer = new Observer(
      { sha256: native.sha256, genesis },
      this.disk.writes === 0 ? null : this.disk.recover(),
    );
    const pull = () => {
      const blocks = this.world.blocksFor(this, observer.height + 1);
      const state = blocks.length === 0 ? this.world.checkpointFor(this, observer.height) : null;
      if (state !== null) this.disk.write(observer.install(state)); // EPO-20
      for (const { block, certificate } of blocks) {
        this.disk.write(observer.take(block, certificate));
        this.world.followed(this, block);
      }
      const { document } = observer;
      if (memberIn(document, this.id) === null || document.epoch < this.world.latestEpochFor(this))
        return this.#soon(OBSERVE_MS, pull);
      this.boot();
      this.world.began(this);
    };
    this.#soon(OBSERVE_MS, pull);
  }

  /** [EPO-19] Its epoch is over, as somebody can prove, and it gets no further in it: nobody there answers to its key, or it to theirs. */
  #scout(stuckAt: number | null): void {
    this.#soon(SCOUT_MS, () => {
      if (this.core === null || this.world.latestEpochFor(this) <= this.epoch.epoch) return this.#scout(null);
      if (stuckAt !== this.disk.head) return this.#scout(this.disk.head);
      this.#stops();
      this.life += 1;
      this.#observe();
    });
  }

  /** [REC-1] As daemon/node.ts: what the log still shows of this key's words is durable before following overwrites it. */
  #quarantine(log: RecoveredLog): QuarantineStart | null {
    if (!this.guard.quarantined) return null;
    this.guard.abstain(tracesIn(log, this.epoch.epoch));
    this.guard.settle();
    const nonce = native.sha256(ascii(`nonce ${this.id} ${this.life}`));
    return { nonce, abstained: this.guard.abstained };
  }

  /** What starts from the recovered state. */
  protected makeCore(recovery: Recovery): Core {
    return this.#coreFrom(recovery);
  }

  #coreFrom(recovery: Recovery): Core {
    const { epoch: document } = this;
    const { genesis } = this.world;
    const self = this.member!; // only a member has a core
    const options = { genesis, document, self, sha256: native.sha256 };
    return makeCore(options, recovery, this.clock.now());
  }

  /** The process ends here. False: it was down already. */
  crash({ log, guard }: Interrupted): boolean {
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

  // ---- what comes in ------------------------------------------------------------------------------------------------

  input(input: Input): void {
    if (input.type === 'bundle') this.#loop?.submit(input.bundle);
    else this.#loop?.input(input);
  }

  /** A message at the door. Requests are answered at once; all else waits for a turn, as in the daemon. */
  arrive(from: ReplicaId, signed: Signed<ReplicaMessage>): void {
    if (this.core === null) return;
    const { message } = signed;
    if (isRequest(message)) {
      if (this.accepts(this.world.heard(this, signed) ?? signed) === null) return;
      const answer = this.answer(message);
      if (answer !== null) this.world.answer(this, from, this.world.sign(this.id, answer));
      return;
    }
    const member = memberIn(this.epoch, from);
    // A node that is a member in another epoch alone says it again there.
    if (member !== null) this.#loop?.frame({ from: member, frame: { signed, from } });
  }

  /** What a replica that is behind asks for, from this one's disk; null: it is not there. */
  answer(request: Request): Answer | null {
    const answer = this.#server.answer(request);
    assert(!(answer instanceof Promise), 'a simulated disk answers at once');
    return answer;
  }

  /** Bytes that were changed on their way. If they still hold a message, it arrives like any other. */
  arriveBytes(from: ReplicaId, bytes: Bytes): void {
    const signed = this.core === null ? null : this.acceptsBytes(bytes);
    if (signed !== null) this.arrive(from, signed);
  }

  protected accepts(signed: Signed<ReplicaMessage>): Verified<ReplicaMessage> | null {
    return this.world.verify(this.id, signed);
  }

  protected acceptsBytes(bytes: Bytes): Verified<ReplicaMessage> | null {
    return this.world.verifyBytes(this.id, bytes);
  }

  // ---- a turn -------------------------------------------------------------------------------------------------------

  protected wake(): void {
    if (this.#woken) return;
    this.#woken = true;
    this.#soon(Math.max(0, this.stalledUntil - this.world.timeline.now), () => this.#turn());
  }

  /** In this life only, and not while the process hangs. */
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
      const ready = loop.turn(this.clock.now());
      if (ready === null) return;
      this.#ending = ready.ended;
      this.world.observe(this, ready);
      this.#persistSoon();
    } catch (error) {
      this.world.broke(this, error);
      return;
    }
    if (this.#loop !== loop) return; // it crashed in the middle of it
    this.#turns += 1;
    this.#alarmLife = this.life;
    this.#alarm.set(this.clock.until(loop.wakeAt));
  }

  /** There was no turn since the one that asked for it. */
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

  /** Two files: either may be durable first, and a crash may come between. */
  #persist(persister: Persister): void {
    const writing = this.#writing;
    const { records, guard } = persister.begin();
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
    if (!persister.stored(file)) {
      this.world.strikes(this, `${file}-written`);
      return;
    }
    if (this.#hasPledged && this.world.strikes(this, 'spoken')) return;
    this.#persistSoon();
  }

  /** [EPO-12] The end of the epoch is durable: what follows is what a start of the process would do, without its loss of the pool. */
  #nextEpoch({ waiting }: EpochEnd): void {
    if (this.world.strikes(this, 'epoch-ended')) return;
    const ledger = this.core?.successor ?? null;
    const { bundles, frames } = this.#loop!.leave(); // it has ended, and did not crash
    this.boot(ledger === null ? null : { ledger, lowest: this.disk.lowest });
    for (const bundle of [...waiting, ...bundles])
      if (fits(bundle, this.epoch.parameters)) this.input({ type: 'bundle', bundle });
    this.world.began(this);
    for (const { frame } of frames) this.arrive(frame.from, frame.signed); // EPO-22
  }

  /** What the guard lets this replica sign. */
  protected pledgeBytes(pledge: ReplicaPledge, payload: Bytes): Bytes | undefined {
    return this.guard.pledgeBytes(pledge, payload);
  }

  /** How long the write under way has taken; 0: none is. As in daemon/replica/persist-then-send.ts. */
  get writingMs(): number {
    return this.#persister?.writingMs ?? 0;
  }

  // ---- what it holds ------------------------------------------------------------------------------------------------

  held(): Held | null {
    if (this.core === null) return null;
    const { disk } = this;
    return {
      explanation: this.core.explain(),
      inFlightMax: undecidedMax(this.epoch.parameters),
      undecidedOnDisk: disk.blockCount - disk.decided.size,
      decidedOnDisk: disk.decided.size,
      // What the retention asks for, and what lies above the stable checkpoint (LOG-8).
      decidedMax: Math.max(disk.retain, disk.head - disk.stable + 1),
      marks: this.guard.marks.votes.size,
      inbox: (this.#loop?.waiting ?? 0) + (this.#inbox?.size ?? 0),
      inboxMax: LOOP_LIMITS.framesPerPeerMax * this.world.genesis.members.length * 2,
    };
  }
}
