// Bugs, planted one at a time, to test the simulator's checks. Each overrides one rule of an honest replica from
// outside: by a subclass, a changed input or Ready, or a replaced collaborator.
// Production code has no hooks for these bugs.

import {
  type EncodedPledge,
  Persister,
  type PersisterParts,
  type StoredIn,
  type Write,
} from '../../../daemon/loop/persister.ts';
import { VoteGuard } from '../../../keys/guard/rules.ts';
import { decodeSignState, encodeSignState, initialSignState } from '../../../keys/guard/sign-state.ts';
import type { CheckName } from '../../../lab/sim/checks/checks.ts';
import { type RunResult, type SimulationOptions, simulate } from '../../../lab/sim/run.ts';
import { type Carrier, SimReplica } from '../../../lab/sim/world/replica.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { asEpoch, asHeight, asMillis, asView } from '../../../protocol/base/types.ts';
import type { LogRecord } from '../../../protocol/chain/log-records.ts';
import type { Core, Input, Ready } from '../../../protocol/core.ts';
import { CatchUp } from '../../../protocol/engine/catch-up.ts';
import { Checkpoints } from '../../../protocol/engine/checkpoints.ts';
import { SESSION_BUCKETS, SessionTable } from '../../../protocol/engine/client-sessions.ts';
import type { CoreRecovery } from '../../../protocol/engine/start.ts';
import type { EngineState } from '../../../protocol/engine/state.ts';
import { Turnout } from '../../../protocol/engine/turnout.ts';
import { VoteBox } from '../../../protocol/engine/votes.ts';
import type { PbftState } from '../../../protocol/pbft/state.ts';
import { abandonRestoredView } from '../../../protocol/pbft/voting.ts';
import { encodePayload } from '../../../protocol/wire/codec.ts';
import {
  asVerified,
  type ReplicaMessage,
  type SignedMessage,
  type Verified,
} from '../../../protocol/wire/replica-messages.ts';

export interface PlantedBug {
  readonly name: string;
  readonly Replica: typeof SimReplica;
  /** Replaces a collaborator for one run. Returns a function that undoes this. */
  readonly plant?: () => () => void;
  /** Caught within this many seeds, from 1 on, or the suite fails. */
  readonly seedsMax: number;
  /** A seed known to catch the bug. The others are tried only if this one misses. */
  readonly seed?: number;
  /** True if the operators change the epoch in these runs. Default: false. */
  readonly changes?: boolean;
  /** The checks that may catch the bug first. */
  readonly by: readonly CheckName[];
}

/**
 * Simulates a run with the bug in every replica.
 * The bugs that need faults around the core are in test/sim/promises.test.ts.
 */
export function simulateWith(bug: PlantedBug, options: Omit<SimulationOptions, 'Replica'>): RunResult {
  const takeOut = bug.plant?.();
  try {
    return simulate({ coreOnly: true, changes: bug.changes ?? false, ...options, Replica: bug.Replica });
  } finally {
    takeOut?.();
  }
}

/**
 * Corrupts the state of the current core.
 * Hooks into catch-up, the only collaborator that gets the whole state in each step.
 */
let spoilNow: ((s: PbftState) => void) | null = null;
const { tick } = CatchUp.prototype;
CatchUp.prototype.tick = function (host, ...rest) {
  // The core passes its whole state as the host.
  spoilNow?.(host as PbftState & EngineState);
  tick.call(this, host, ...rest);
};

/** A replica with a bug in its core's input, state or output. */
export class Wrong extends SimReplica {
  protected before(inputs: readonly Input[], _core: Core): readonly Input[] {
    return inputs;
  }
  protected spoil(_s: PbftState): void {}
  protected afterwards(ready: Ready): Ready {
    return ready;
  }

  protected override makeCore(recovery: CoreRecovery): Core {
    const core = super.makeCore(recovery);
    const step = core.step.bind(core);
    core.step = (inputs, now) => {
      spoilNow = (s) => this.spoil(s);
      try {
        return this.afterwards(step(this.before(inputs, core), now));
      } finally {
        spoilNow = null;
      }
    };
    return core;
  }
}

/** Overwrites read-only fields of the state. */
const put = (s: PbftState, fields: Partial<PbftState>): PbftState => Object.assign(s, fields);

class SlowIsNeverJudged extends Wrong {
  protected override spoil(s: PbftState): void {
    s.suspicion.lateMs = 0;
    s.progressAt = s.now;
  }
}

/** The heads of a quorum: a member answers at once, although it has sent a commit for a later block. */
class AnswersWithHead extends Wrong {
  protected override spoil(s: PbftState): void {
    for (const read of s.reads) read.height = s.chainState.height;
  }
}

class QuorumOffByOne extends Wrong {
  readonly #spoilt = new WeakSet<PbftState>();

  protected override spoil(s: PbftState): void {
    if (this.#spoilt.has(s)) return;
    this.#spoilt.add(s);
    const quorums = { ...s.quorums, quorum: s.quorums.quorum - 1 };
    put(s, { quorums, view: { ...s.view, votes: new VoteBox(asEpoch(0), quorums) } });
  }
  protected override accepts(signed: SignedMessage<ReplicaMessage>): Verified<ReplicaMessage> {
    return asVerified(signed);
  }
}

class NewViewOfFewRequests extends Wrong {
  protected override spoil(s: PbftState): void {
    put(s, { quorums: { ...s.quorums, quorum: s.quorums.oneHonest } });
    // Votes still need a true quorum, also in the views to come.
    const votes = new VoteBox(s.epoch, byzantineQuorums(s.quorums.n));
    votes.load((s.view.votes as VoteBox).dump());
    put(s, { view: { ...s.view, votes } });
  }
}

/** Treats a write as durable as soon as it begins. */
class HastyPersister extends Persister {
  readonly #missing = new Set<StoredIn>();

  override get due(): Persister['due'] {
    return this.#missing.size > 0 ? null : super.due;
  }
  override get isWriting(): boolean {
    return this.#missing.size > 0;
  }
  override beginWrite(): Write {
    const write = super.beginWrite();
    if (write.records.length > 0) this.#missing.add('log');
    if (write.guard) this.#missing.add('guard');
    for (const file of this.#missing) super.onFileDurable(file);
    return write;
  }
  override onFileDurable(file: StoredIn): boolean {
    this.#missing.delete(file);
    return this.#missing.size === 0;
  }
}

export class SpeaksTooSoon extends SimReplica {
  protected override persisterOf(parts: PersisterParts): Persister {
    return new HastyPersister(parts);
  }
  /** Its guard would refuse. */
  protected override pledgeBytes(): undefined {}
}

/** The log prunes its journal up to a floor that the guard's file does not hold yet. */
class FloorTooEarly extends SimReplica {
  protected override persisterOf(parts: PersisterParts): Persister {
    const persister = super.persisterOf(parts);
    const begin = persister.beginWrite.bind(persister);
    persister.beginWrite = () => {
      const write = begin();
      parts.log.moveFloor(this.guard.rules.content.floor);
      return write;
    };
    return persister;
  }
}

/** The guard sometimes refuses a pledge, which never happens to an honest core. */
class CountsWhatIsRefused extends SimReplica {
  protected override persisterOf(parts: PersisterParts): Persister {
    const { guard } = this;
    let pledged = 0;
    const rules: PersisterParts['guard']['rules'] = {
      recordAllowedPledges: (batch, refused) => {
        const pledges = batch.pledges.filter(() => ++pledged % 20 !== 0);
        return guard.rules.recordAllowedPledges({ ...batch, pledges }, refused);
      },
      tryRecordLead: (...of) => guard.rules.tryRecordLead(...of),
      readmit: (terms) => guard.rules.readmit(terms),
    };
    const counted = (input: Input): Input =>
      input.type === 'refused' ? { type: 'own', signed: this.world.sign(this.id, input.pledge) } : input;
    const back: PersisterParts['returnToCore'] = (inputs) => parts.returnToCore(inputs.map(counted));
    return super.persisterOf({ ...parts, guard: { rules, floor: guard.floor }, returnToCore: back });
  }
}

/** Pledges that arrive during a write are promised at once, and sent with the pledges of that write. */
class JoinsTheWrite extends SimReplica {
  protected override persisterOf(parts: PersisterParts): Persister {
    const { log, guard, sender, returnToCore } = parts;
    const persister = super.persisterOf(parts);
    const take = persister.sendAndQueueWrite.bind(persister);
    const stored = persister.onFileDurable.bind(persister);
    const late: EncodedPledge[] = [];
    persister.sendAndQueueWrite = (ready) => {
      if (!persister.isWriting) return take(ready);
      const pledges = ready.pledges.map((each) => ({ ...each, payload: encodePayload(each.pledge) }));
      const batch = { pledges, lock: null, log: log.position, decided: log.head };
      late.push(...guard.rules.recordAllowedPledges(batch, () => {}));
      take({ ...ready, pledges: [] });
    };
    persister.onFileDurable = (file) => {
      for (const each of file === 'guard' ? late.splice(0) : []) {
        const signed = sender.signPledge(each)!; // promised, and written as far as the guard knows
        sender.send('all', signed);
        returnToCore([{ type: 'own', signed }]);
      }
      return stored(file);
    };
    return persister;
  }
}

class ForgetfulGuard extends SimReplica {
  readonly #empty = this.guard.file;

  override boot(): void {
    this.guard.file = this.#empty;
    super.boot();
  }
}

class LeadsAgain extends SimReplica {
  override boot(): void {
    const state = decodeSignState(this.guard.file)!; // written here
    this.guard.file = encodeSignState({ ...state, marks: { ...state.marks, led: null } });
    super.boot();
  }
}

class BaseIgnored extends Wrong {
  protected override before(inputs: readonly Input[]): readonly Input[] {
    return inputs.map((input) => {
      if (!('signed' in input) || input.signed.message.kind !== 'new-view') return input;
      const { message } = input.signed;
      const viewChanges = message.viewChanges.map((each) => ({
        ...each,
        message: { ...each.message, prepared: null },
      }));
      const signed = asVerified({ ...input.signed, message: { ...message, viewChanges } });
      return input.type === 'own' ? { type: 'own', signed } : { type: 'message', signed };
    });
  }
}

class LockNotKept extends Wrong {
  protected override spoil(s: PbftState): void {
    put(s, { prepared: null });
  }
}

/** A second proposal takes the place of the first, and the guard is not asked. */
class EquivocationAccepted extends Wrong {
  #second: number | null = null;

  protected override before(inputs: readonly Input[]): readonly Input[] {
    for (const input of inputs)
      if (input.type === 'message' && input.signed.message.kind === 'pre-prepare')
        this.#second = input.signed.message.block.header.height;
    return inputs;
  }
  protected override spoil(s: PbftState): void {
    if (this.#second === null) return;
    const at = s.chain.findIndex(({ block }) => block.header.height === this.#second);
    this.#second = null;
    Object.assign(s.view, { proposed: new Map() });
    if (at >= 0 && !s.view.leading) put(s, { chain: s.chain.slice(0, at) });
  }
  protected override persisterOf(parts: PersisterParts): Persister {
    const { guard } = this;
    const rules: PersisterParts['guard']['rules'] = {
      recordAllowedPledges: ({ pledges }) => pledges,
      tryRecordLead: (...of) => guard.rules.tryRecordLead(...of),
      readmit: (terms) => guard.rules.readmit(terms),
    };
    return super.persisterOf({ ...parts, guard: { rules, floor: guard.floor } });
  }
  protected override pledgeBytes(): undefined {}
}

class CheckpointOfFew extends Wrong {
  readonly #spoilt = new WeakSet<PbftState>();

  protected override spoil(s: PbftState): void {
    if (this.#spoilt.has(s)) return;
    this.#spoilt.add(s);
    const checkpoints = new Checkpoints({ ...s.quorums, quorum: s.quorums.oneHonest }, s.parameters.checkpointInterval);
    if (s.checkpoints.stable !== null) checkpoints.adoptStable(s.checkpoints.stable);
    put(s, { checkpoints });
  }
}

class VotesOfOtherViews extends Wrong {
  protected override makeCore(recovery: CoreRecovery): Core {
    const core = super.makeCore(recovery);
    const wants = core.isWorthVerifying.bind(core);
    core.isWorthVerifying = (message, sender, others) =>
      message.kind === 'prepare' || message.kind === 'commit' || wants(message, sender, others);
    return core;
  }
  protected override before(inputs: readonly Input[], core: Core): readonly Input[] {
    const { view } = core.explain();
    return inputs.map((input) => {
      if (input.type !== 'message') return input;
      const { message } = input.signed;
      if (message.kind !== 'prepare' && message.kind !== 'commit') return input;
      return { type: 'message', signed: asVerified({ ...input.signed, message: { ...message, view } }) };
    });
  }
}

const CATCH_UP_KINDS: readonly string[] = ['blocks', 'block-data', 'checkpoint-proof', 'state-chunk'];

class CatchUpUnverified extends SimReplica {
  protected override accepts(signed: SignedMessage<ReplicaMessage>, carrier: Carrier): Verified<ReplicaMessage> | null {
    return CATCH_UP_KINDS.includes(signed.message.kind) ? asVerified(signed) : super.accepts(signed, carrier);
  }
}

class DecidesWhatIsPrepared extends Wrong {
  protected override spoil(s: PbftState): void {
    const { prepared, headCertificate } = s;
    if (prepared !== null && prepared.height > (headCertificate?.height ?? 0))
      put(s, { headCertificate: { ...prepared, phase: 'commit' } });
  }
}

class DeliversNotAll extends Wrong {
  protected override afterwards(ready: Ready): Ready {
    return { ...ready, deliver: ready.deliver.filter(({ block }) => block.header.height % 20 !== 0) };
  }
}

class NeverAsks extends Wrong {
  protected override afterwards(ready: Ready): Ready {
    return { ...ready, send: ready.send.filter(({ message }) => !message.kind.startsWith('fetch-')) };
  }
}

class ProposesTwice extends Wrong {
  protected override afterwards(ready: Ready): Ready {
    const send = ready.send.flatMap((each): Ready['send'][number][] => {
      const { message } = each;
      if (message.kind !== 'pre-prepare') return [each];
      const { block } = message;
      const hash = block.hash.map((byte) => byte ^ 1) as typeof block.hash; // of the same length
      return [each, { ...each, message: { ...message, block: { ...block, hash } } }];
    });
    return { ...ready, send };
  }
}

/** Reports writes as done, but holds back the last two. */
class LyingDisk extends SimReplica {
  override boot(): void {
    super.boot();
    const held: (readonly LogRecord[])[] = [];
    const write = this.disk.write.bind(this.disk);
    this.disk.write = (records) => {
      held.push(records);
      if (held.length > 2) write(held.shift()!);
    };
  }
  override crash(how: Parameters<SimReplica['crash']>[0]): boolean {
    // The held writes are lost; a restart installs a new wrapper.
    Reflect.deleteProperty(this.disk, 'write');
    return super.crash(how);
  }
}

class TimeRunsBack extends Wrong {
  protected override makeCore(recovery: CoreRecovery): Core {
    const core = super.makeCore(recovery);
    const step = core.step.bind(core);
    let steps = 0;
    core.step = (inputs, now) => step(inputs, asMillis(++steps % 1000 === 0 ? now - 50 : now));
    return core;
  }
}

/** Treats lost marks as no marks, like a replica without REC-1. */
class NoQuarantine extends SimReplica {
  override boot(): void {
    const state = decodeSignState(this.guard.file)!; // written here
    if (state.quarantined) this.guard.file = encodeSignState(initialSignState(state, asEpoch(0), false));
    super.boot();
  }
}

/** Ends the quarantine at a new epoch, although the key may have signed there before the memory was lost. */
class QuarantineOfOneEpoch extends SimReplica {
  protected override makeCore(recovery: CoreRecovery): Core {
    const { epoch } = this.epoch;
    if (recovery.quarantine === null || epoch === 0) return super.makeCore(recovery);
    const state = decodeSignState(this.guard.file)!; // written here
    this.guard.file = encodeSignState(initialSignState(state, epoch, false));
    this.guard.open(epoch);
    return super.makeCore({ ...recovery, quarantine: null, guard: this.guard.recovery });
  }
}

/** As if every epoch began at height 0. */
export class BoundFromNothing extends Wrong {
  readonly #spoilt = new WeakSet<object>();

  protected override spoil({ quarantine }: PbftState): void {
    if (quarantine === null || this.#spoilt.has(quarantine)) return;
    this.#spoilt.add(quarantine);
    if (quarantine.answered.size === 0) Object.assign(quarantine, { proven: asHeight(0) });
  }
}

/** Ends the quarantine as soon as the peers answer, before their proven height is passed. */
class QuarantineTooShort extends Wrong {
  protected override spoil({ quarantine, prepared, quorums, chainState, view, out }: PbftState): void {
    if (quarantine === null || quarantine.isReadmissionRequested || prepared === null) return;
    if (quarantine.answered.size < quorums.quorum) return;
    Object.assign(quarantine, { isReadmissionRequested: true });
    Object.assign(out, { readmit: { view: view.number, height: chainState.height, prepared } });
  }
}

/** Makes the peers' answers look empty. */
const silenced = (input: Input): Input => {
  if (input.type !== 'message' || input.signed.message.kind !== 'standing') return input;
  const message = { ...input.signed.message, commit: null, prepared: null, stable: null, asked: null };
  return { type: 'message', signed: asVerified({ ...input.signed, message }) };
};

/** Counts the peers' answers, but ignores their proofs. */
class BoundOfNoProof extends Wrong {
  protected override before(inputs: readonly Input[]): readonly Input[] {
    return inputs.map(silenced);
  }
}

class BoundWithoutMargin extends Wrong {
  readonly #spoilt = new WeakSet<object>();

  protected override spoil({ quarantine, parameters }: PbftState): void {
    if (quarantine === null || this.#spoilt.has(quarantine)) return;
    this.#spoilt.add(quarantine);
    let { proven } = quarantine;
    Object.defineProperty(quarantine, 'proven', {
      get: () => Math.max(0, proven - 4 * parameters.window),
      set: (height: typeof proven) => {
        proven = asHeight(Math.max(proven, height));
      },
    });
  }
}

class ReadmittedInItsView extends Wrong {
  protected override afterwards(ready: Ready): Ready {
    if (ready.readmit === null) return ready;
    const view = asView(Math.max(0, ready.readmit.view - 2));
    return { ...ready, readmit: { ...ready.readmit, view } };
  }
}

class NoStanding extends Wrong {
  protected override before(inputs: readonly Input[]): readonly Input[] {
    return inputs.filter((input) => input.type !== 'message' || input.signed.message.kind !== 'fetch-standing');
  }
}

/** Gives up on the next primary after T, without waiting for a quorum of requests (PBFT-VC-4). */
class AsksTooEarly extends Wrong {
  protected override spoil(s: PbftState): void {
    const { mode, since } = s.view;
    // The function for restarts does not assert the quorum, so the simulator's check must catch this bug.
    if (mode === 'changing' && s.now - since > s.parameters.viewTimeoutMs) abandonRestoredView(s, 'too early');
  }
}

class AnswerHidesLock extends Wrong {
  protected override afterwards(ready: Ready): Ready {
    const send = ready.send.map(({ to, message }) => ({
      to,
      message: message.kind === 'standing' ? { ...message, prepared: null } : message,
    }));
    return { ...ready, send };
  }
}

export const patched =
  <Class extends { readonly prototype: object }>(cls: Class, methods: Partial<Class['prototype']>) =>
  (): (() => void) => {
    const before: Record<string, unknown> = {};
    for (const name of Object.keys(methods)) before[name] = Reflect.get(cls.prototype, name);
    Object.assign(cls.prototype, methods);
    return () => Object.assign(cls.prototype, before);
  };

const setSession = SessionTable.prototype.set;
const { onWriteDurable } = VoteGuard.prototype;

export const PLANTED: readonly PlantedBug[] = [
  // These two run 900 simulated seconds longer before they are caught.
  // They come first, so that they do not delay the end.
  {
    name: 'nothing is ever asked for',
    Replica: NeverAsks,
    seedsMax: 10,
    by: ['everything-is-ordered', 'heads-agree', 'readmitted'],
  },
  { name: 'nobody answers a replica in quarantine', Replica: NoStanding, seedsMax: 20, by: ['readmitted'] },
  { name: 'a member answers a read with its head', Replica: AnswersWithHead, seedsMax: 10, by: ['reads-linearizable'] },
  {
    name: 'a quorum is one vote too small',
    Replica: QuorumOffByOne,
    seedsMax: 3,
    by: ['certificates-verify', 'one-block-per-height', 'step-of-the-model'],
  },
  {
    name: 'a new view is opened by f + 1 requests',
    Replica: NewViewOfFewRequests,
    seedsMax: 3,
    by: ['certificates-verify', 'step-of-the-model'],
  },
  {
    name: 'a vote leaves before its write is durable',
    Replica: SpeaksTooSoon,
    seedsMax: 1,
    by: ['durable-before-spoken'],
  },
  {
    name: 'the floor of the log moves before the file of the guard holds it',
    Replica: FloorTooEarly,
    seedsMax: 10,
    by: ['durable-before-spoken'],
  },
  {
    name: 'a vote that the guard refuses is counted',
    Replica: CountsWhatIsRefused,
    seedsMax: 3,
    by: ['durable-before-spoken'],
  },
  {
    name: 'a mark counts as durable with a write that began before it',
    Replica: JoinsTheWrite,
    plant: patched(VoteGuard, {
      onWriteDurable(this: VoteGuard) {
        onWriteDurable.call(this);
        if (!this.isWriteDue) return;
        this.beginWrite();
        onWriteDurable.call(this);
      },
    }),
    seedsMax: 3,
    by: ['durable-before-spoken'],
  },
  {
    name: 'the disk says too early that it has written',
    Replica: LyingDisk,
    seedsMax: 2,
    by: ['durable-before-spoken', 'no-invariant-breaks', 'step-of-the-model'],
  },
  {
    name: 'a restart resets the guard',
    Replica: ForgetfulGuard,
    seedsMax: 10,
    by: [
      'one-vote-per-position',
      'views-never-run-back',
      'lock-is-kept',
      'durable-before-spoken',
      'no-invariant-breaks',
      'step-of-the-model',
    ],
  },
  {
    name: 'a primary leads a view again after a restart',
    Replica: LeadsAgain,
    seed: 13,
    seedsMax: 20,
    by: ['one-vote-per-position', 'no-invariant-breaks', 'step-of-the-model'],
  },
  {
    name: 'the base of a new view is not recomputed',
    Replica: BaseIgnored,
    seed: 4,
    seedsMax: 30,
    by: [
      'base-is-kept',
      'one-block-per-height',
      'one-certificate-per-position',
      'no-invariant-breaks',
      'step-of-the-model',
    ],
  },
  { name: 'the lock is not kept', Replica: LockNotKept, seedsMax: 5, by: ['lock-is-kept', 'step-of-the-model'] },
  {
    name: 'a second proposal is accepted, and the guard not asked',
    Replica: EquivocationAccepted,
    seedsMax: 10,
    by: ['one-vote-per-position', 'durable-before-spoken', 'step-of-the-model'],
  },
  {
    name: 'a checkpoint is stable with f + 1 votes',
    Replica: CheckpointOfFew,
    seedsMax: 20,
    by: ['certificates-verify'],
  },
  {
    name: 'votes of another view are counted',
    Replica: VotesOfOtherViews,
    seedsMax: 5,
    by: ['certificates-verify', 'step-of-the-model'],
  },
  {
    name: 'catch-up verifies nothing',
    Replica: CatchUpUnverified,
    seed: 19,
    seedsMax: 40,
    by: ['certificates-verify', 'no-invariant-breaks', 'one-block-per-height', 'step-of-the-model'],
  },
  {
    name: 'what is prepared counts as decided',
    Replica: DecidesWhatIsPrepared,
    seedsMax: 2,
    by: ['certificates-verify', 'step-of-the-model'],
  },
  {
    name: 'a decided block is not delivered',
    Replica: DeliversNotAll,
    seedsMax: 5,
    // A read may name the missing block before the next block is delivered.
    by: ['in-order', 'reads-linearizable'],
  },
  {
    name: 'a primary proposes two blocks at one height',
    Replica: ProposesTwice,
    seedsMax: 1,
    by: ['no-invariant-breaks'],
  },
  {
    name: 'a replica whose marks are lost begins as if it had none',
    Replica: NoQuarantine,
    seed: 9,
    seedsMax: 30,
    by: ['one-vote-per-position', 'views-never-run-back', 'lock-is-kept', 'no-invariant-breaks', 'step-of-the-model'],
  },
  {
    name: 'a quarantine ends when the others have answered, and not later',
    Replica: QuarantineTooShort,
    seedsMax: 40,
    by: ['readmitted-above-votes', 'step-of-the-model'],
  },
  {
    name: 'the bound of a quarantine heeds nothing that its peers have proven',
    Replica: BoundOfNoProof,
    seed: 9,
    seedsMax: 40,
    by: ['readmitted-above-votes', 'step-of-the-model'],
  },
  {
    name: 'the bound of a quarantine has no margin for votes above what is decided',
    Replica: BoundWithoutMargin,
    seed: 286,
    seedsMax: 300,
    by: ['readmitted-above-votes', 'step-of-the-model'],
  },
  {
    name: 'a replica is readmitted in the view it is in',
    Replica: ReadmittedInItsView,
    seed: 22,
    seedsMax: 50,
    by: ['readmitted-above-votes', 'views-never-run-back', 'step-of-the-model'],
  },
  {
    name: 'a quarantine ends with its epoch',
    Replica: QuarantineOfOneEpoch,
    changes: true,
    seed: 13,
    seedsMax: 80,
    by: ['one-vote-per-position', 'views-never-run-back', 'lock-is-kept', 'no-invariant-breaks', 'step-of-the-model'],
  },
  {
    name: 'a view is asked for before a quorum wants the one below',
    Replica: AsksTooEarly,
    seedsMax: 20,
    by: ['step-of-the-model'],
  },
  {
    name: 'an answer to a replica in quarantine hides the lock',
    Replica: AnswerHidesLock,
    seedsMax: 20,
    by: ['step-of-the-model'],
  },
  { name: 'time runs back', Replica: TimeRunsBack, seedsMax: 1, by: ['no-invariant-breaks'] },
  {
    name: 'a checkpoint does not restore the sessions',
    Replica: SimReplica,
    plant: patched(SessionTable, { restoreBucket: () => undefined }),
    seedsMax: 10,
    by: ['no-invariant-breaks', 'session-order', 'exactly-once', 'everything-is-ordered'],
  },
  {
    name: 'a checkpoint forgets all sessions',
    Replica: SimReplica,
    plant: patched(SessionTable, {
      evictExpired(this: SessionTable) {
        for (let bucket = 0; bucket < SESSION_BUCKETS; bucket++) this.restoreBucket(bucket, new Uint8Array(0));
      },
    }),
    seedsMax: 20,
    by: ['exactly-once', 'session-order', 'everything-is-ordered'],
  },
  {
    name: 'a slow primary is never judged',
    Replica: SlowIsNeverJudged,
    seed: 2,
    seedsMax: 20,
    by: ['nobody-is-slowed', 'nobody-waits-long', 'standstill-ends'],
  },
  {
    name: 'nobody counts who votes',
    Replica: SimReplica,
    plant: patched(Turnout, { recordVote: () => {} }),
    seedsMax: 20,
    by: ['silence-is-known'],
  },
  {
    name: 'the table of sessions skips a sequence number',
    Replica: SimReplica,
    plant: patched(SessionTable, {
      set(key, { bucket, session }) {
        setSession.call(this, key, { bucket, session: { ...session, lastSequence: session.lastSequence + 1 } });
      },
    }),
    seed: 5,
    seedsMax: 5,
    by: ['session-order'],
  },
];

/** Returns the known seed if it catches the bug, or else the first that does. Null if none within the budget does. */
export function caughtAt(
  bug: PlantedBug,
  ms: number,
  protocol: Protocol = 'pbft',
): { readonly seed: number; readonly outcome: RunResult } | null {
  const all = Array.from({ length: bug.seedsMax }, (_, i) => i + 1);
  for (const seed of bug.seed === undefined ? all : [bug.seed, ...all]) {
    const outcome = simulateWith(bug, { seed, n: null, ms, realSignatures: false, protocol });
    if (outcome.failure !== null) return { seed, outcome };
  }
  return null;
}
