// The vote guard: the one way to a replica's signature. It refuses to sign two different things at one place, ever: across
// crashes, restarts and bugs of the protocol above it. The rules are vote-guard.ts and marks.ts, without I/O; the file is slots.ts and
// slot-file.ts; the reasons for a file of its own are docs/adr/0004-vote-guard.md.
//
// Order of a pledge: `promise` (checked, then durable), then `sign`. Order of a proposal: `lead` (durable, once a view), then
// `signProposal` as often as there are blocks, without waiting for the disk. After a refusal nothing has changed; after a failing
// write nothing is signed any more.

import type { Bytes } from '../crypto/bytes.ts';
import { asEpoch, type Epoch, type Hash, type Height, type View } from '../protocol/base/types.ts';
import type { LogPosition } from '../protocol/chain/log-records.ts';
import { frameSigningBytes } from '../protocol/wire/frame.ts';
import type { CheckpointPlace, ReplicaPledge } from '../protocol/wire/replica-messages.ts';
import { GuardError } from './errors.ts';
import { type SecretKey, signBytes } from './keypair.ts';
import type { PledgeLayouts } from './pledges.ts';
import { beginEpoch, encodeSignState, firstState, type SignState } from './sign-state.ts';
import { openSignState } from './sign-state-file.ts';
import { SlotFile } from './slot-file.ts';
import type { FrameSigningBytes } from './statement.ts';
import { type GivenUp, type GuardState, type PledgeBatch, type ProposalPlace, VoteGuard } from './vote-guard.ts';

export interface GuardOptions {
  /** The sign-state file, in an existing directory. */
  readonly path: string;
  readonly secret: SecretKey;
  readonly chainId: Hash;
  /** A later epoch than the file's begins with no marks but those of checkpoints; an earlier one is refused. Null: the file's own. */
  readonly epoch: Epoch | null;
  /** Makes the file where there is none: only for a key that has never signed. A file that is there is opened as it is. */
  readonly create: boolean;
  /** The UTF-8 text of the checkpoint note, its final newline included. */
  readonly checkpointSigningBytes: (place: CheckpointPlace) => Bytes;
  /** What a frame of this chain signs. Default: the layout of protocol/wire/frame.ts. */
  readonly frameSigningBytes?: FrameSigningBytes;
}

export interface Guard {
  /** 32 bytes. */
  readonly publicKey: Bytes;
  /** Made anew with each call, for recovery and tests. */
  readonly state: GuardState;
  /** Where the log must be at the next start: as durable as the marks. */
  readonly floor: LogPosition;
  /** For the loop, which promises first and then waits for `settle`. @throws GuardError guard-poisoned, guard-closed */
  readonly rules: Pick<VoteGuard, 'rememberAllowed' | 'leadIfAllowed' | 'readmit'>;
  /** Resolves when every change until now is durable. @throws GuardError guard-poisoned */
  settle(): Promise<void>;
  /**
   * All or nothing: checks every pledge, then makes the marks durable with one write and one data sync. May be called again
   * before it has resolved; what is waiting then shares the next write.
   * @throws GuardRefusal (nothing has changed), GuardError guard-poisoned or guard-closed
   */
  remember(batch: PledgeBatch): Promise<void>;
  /**
   * 64 bytes. As often as wanted: the same pledge has the same signature.
   * @throws GuardRefusal guard-not-promised unless exactly this pledge was promised since the start, and is durable
   */
  sign(pledge: ReplicaPledge, payload: Bytes): Bytes;
  /** Makes durable that this replica leads `view`: from now on it proposes there, until it restarts. @throws GuardRefusal */
  lead(view: View): Promise<void>;
  /** 64 bytes, at once: no mark is needed, because the view is burned at the next start. @throws GuardRefusal */
  signProposal(place: ProposalPlace): Bytes;
  /**
   * 64 bytes, at once: this replica's word that a block is decided, in a chain whose members are trusted (CFT-PR-1). At one height it says one
   * block since its start. @throws GuardRefusal guard-conflict
   */
  signDecided(place: Omit<ProposalPlace, 'view'>): Bytes;
  /** 64 bytes over a message that binds nobody. @throws GuardRefusal guard-binding-kind, guard-unknown-kind */
  signStatement(kind: string, payload: Bytes): Bytes;
  /**
   * For a replica whose memory was lost: makes durable that nothing is signed at or below `view`, nor at or below `height`.
   * Repair calls it with the highest of both that any peer holds from this key. @throws GuardError
   */
  abstain(options: { readonly view: View; readonly height: Height }): Promise<void>;
  /**
   * [REC-4] The same, and no view-change for the view after it is signed, the quarantine is over, and the lock is this one, in one write.
   * @throws GuardError; GuardRefusal guard-lock-too-large
   */
  readmit(options: { readonly view: View; readonly height: Height; readonly lock: Bytes }): Promise<void>;
  /**
   * [GRD-10] Goes on in a later epoch, with no marks but those of checkpoints, no lock and no lead. Durable with the first mark in it: until then nothing
   * that binds is signed there, and whoever opens the file for that epoch comes to the same. Nothing else may be under way but statements.
   * @throws GuardError guard-epoch-passed: it is there already, or farther
   */
  beginEpoch(epoch: Epoch): void;
  /** What `state` will say after `beginEpoch`, as long as nothing else comes in between. Changes nothing. @throws GuardError guard-epoch-passed */
  stateIn(epoch: Epoch): GuardState;
  /** After the log was repaired: deliberately replaces the floor, which else only rises. @throws GuardError */
  resetFloor(log: LogPosition): Promise<void>;
  /** Waits for the writes under way, then gives the file and its lock back. Nothing is signed any more. */
  close(): Promise<void>;
}

/** @throws GuardError guard-missing, guard-damaged, guard-wrong-owner, guard-epoch-passed, guard-locked, guard-lock-unavailable; a system error */
export async function openGuard(options: GuardOptions): Promise<Guard> {
  const { path, create, chainId } = options;
  const owner = { publicKey: options.secret.publicKey, chainId };
  let opened = await openSignState(path, owner);
  if (opened === undefined && create) {
    await SlotFile.create(path, encodeSignState(firstState(owner, options.epoch ?? asEpoch(0), false)));
    opened = await openSignState(path, owner);
  }
  if (opened === undefined) throw new GuardError('guard-missing', { path });
  const { file, state } = opened;
  try {
    const epoch = options.epoch ?? state.marks.epoch;
    if (epoch < state.marks.epoch) throw new GuardError('guard-epoch-passed', { path, epoch, file: state.marks.epoch });
    const guard = new FileGuard(options, file, epoch === state.marks.epoch ? state : beginEpoch(state, epoch));
    await guard.settle();
    return guard;
  } catch (error) {
    await file.close();
    throw error;
  }
}

/** The rules of vote-guard.ts over the sign-state file. */
class FileGuard implements Guard {
  readonly publicKey: Bytes;
  readonly #options: GuardOptions;
  readonly #rules: VoteGuard;
  readonly #file: SlotFile;
  #writing: Promise<void> | null = null;
  /** A write that has not begun: whatever changes until then goes with it. */
  #waiting: Promise<void> | null = null;
  /** Set once; from then on nothing is signed. */
  #ended: 'guard-poisoned' | 'guard-closed' | null = null;
  #cause: unknown;

  constructor(options: GuardOptions, file: SlotFile, state: SignState) {
    this.publicKey = options.secret.publicKey;
    this.#options = options;
    const { chainId, checkpointSigningBytes, frameSigningBytes: frameBytes } = options;
    const layouts = {
      chainId,
      checkpointSigningBytes,
      frameSigningBytes: frameBytes ?? ((kind, payload) => frameSigningBytes(chainId, kind, payload)),
    } satisfies PledgeLayouts;
    this.#rules = new VoteGuard(layouts, state);
    this.#file = file;
  }

  get state(): GuardState {
    return this.#rules.state;
  }

  stateIn(epoch: Epoch): GuardState {
    this.#assertLater(epoch);
    return this.#rules.stateIn(epoch);
  }

  get floor(): LogPosition {
    return this.#rules.floor;
  }

  get rules(): VoteGuard {
    return this.#alive;
  }

  async remember(batch: PledgeBatch): Promise<void> {
    this.#alive.remember(batch);
    await this.settle();
  }

  sign(pledge: ReplicaPledge, payload: Bytes): Bytes {
    return this.#signed(this.#alive.pledgeBytes(pledge, payload));
  }

  async lead(view: View): Promise<void> {
    this.#alive.lead(view);
    await this.settle();
  }

  signProposal(place: ProposalPlace): Bytes {
    return this.#signed(this.#alive.proposalBytes(place));
  }

  signDecided(place: Omit<ProposalPlace, 'view'>): Bytes {
    return this.#signed(this.#alive.decidedBytes(place));
  }

  signStatement(kind: string, payload: Bytes): Bytes {
    return this.#signed(this.#alive.statementBytes(kind, payload));
  }

  async abstain(givenUp: GivenUp): Promise<void> {
    this.#alive.abstain(givenUp);
    await this.settle();
  }

  async readmit(terms: Parameters<Guard['readmit']>[0]): Promise<void> {
    this.#alive.readmit(terms);
    await this.settle();
  }

  beginEpoch(epoch: Epoch): void {
    const rules = this.#alive;
    this.#assertLater(epoch);
    rules.beginEpoch(epoch);
  }

  async resetFloor(log: LogPosition): Promise<void> {
    this.#alive.resetFloor(log);
    await this.settle();
  }

  async close(): Promise<void> {
    if (this.#ended === 'guard-closed') return;
    this.#ended = 'guard-closed';
    // A write that fails now has told its own caller.
    await Promise.allSettled([this.#writing, this.#waiting]);
    await this.#file.close();
  }

  /** At the start, too: what was read may be a write whose sync failed. */
  settle(): Promise<void> {
    if (!this.#rules.isWriteDue) return this.#writing ?? Promise.resolve();
    return this.#flush();
  }

  /** Writes never overlap: the slots take turns. */
  #flush(): Promise<void> {
    if (this.#waiting !== null) return this.#waiting;
    if (this.#writing === null) return this.#write();
    this.#waiting = this.#writing.then(() => {
      this.#waiting = null;
      return this.#write();
    });
    return this.#waiting;
  }

  /** [GRD-14] A write that fails may have reached the disk or not. A guard that cannot know what it has promised signs nothing. */
  #write(): Promise<void> {
    this.#writing = this.#file.write(encodeSignState(this.#rules.beginWrite())).then(
      () => {
        this.#writing = null;
        this.#rules.written();
      },
      (cause: unknown) => {
        this.#ended ??= 'guard-poisoned';
        this.#cause = cause;
        throw new GuardError('guard-poisoned', { path: this.#options.path }, cause);
      },
    );
    return this.#writing;
  }

  #signed(bytes: Bytes): Bytes {
    return signBytes(this.#options.secret, bytes);
  }

  #assertLater(epoch: Epoch): void {
    const { path } = this.#options;
    const file = this.#rules.content.marks.epoch;
    if (epoch <= file) throw new GuardError('guard-epoch-passed', { path, epoch, file });
  }

  /** The rules, while this guard may sign. @throws GuardError guard-poisoned, guard-closed */
  get #alive(): VoteGuard {
    if (this.#ended !== null) throw new GuardError(this.#ended, { path: this.#options.path }, this.#cause);
    return this.#rules;
  }
}
