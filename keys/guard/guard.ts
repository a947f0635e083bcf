// The vote guard: the only way to get a replica's signature on a protocol message. Read this file first in keys/guard/.
//
// The problem. A replica that signs two different votes at one position (epoch, view, height and phase) is Byzantine,
// whether the cause is a crash, a restored backup or a bug in a core. So the guard holds the key, and checks every
// pledge (a message that binds the replica) against a durable record of what the key may have signed. That record is
// the sign-state file. It is separate from the log, which is large, and is pruned, repaired and sometimes deleted.
// Losing the log should cost a transfer, and not the vote. The file also checks the log: it holds the floor, a position
// that the log must reach (GRD-13). The price under PBFT is a second synced write for each vote.
//
// There are three ways to sign:
//   a pledge     Call `recordPledges`, which checks the pledge and makes its mark durable. Then call `sign`.
//   a proposal   Call `recordLead` once for the view, which is durable. Then `signProposal` needs no disk for each
//                block. In return, the key never votes in that view again after a restart.
//   a statement  A message that binds nobody, such as a status. `signStatement` signs it at once.
//
// Invariants:
//   - No signature on a pledge exists before its mark is durable. So a crash can lose a vote, but never its record.
//   - A refusal records nothing and signs nothing. After a conflicting vote, the guard refuses all further votes of
//     that view until the process ends.
//   - Writes never overlap. Calls that arrive during a write share the next one.
//   - After a failed write the durable state is unknown, so the guard signs nothing until a restart (GRD-14).
//   - A file lock allows only one process to use the file. A missing or damaged file is never replaced by guessing.
//
// The file and the log are written in parallel, so a vote waits for the longer sync, and not for their sum. Either
// write may survive a crash alone, but the vote was not sent. If only the marks survive, the core has forgotten its
// vote, and three rules keep that safe:
//   - The floor is the last position that was confirmed before the batch. So a log that has lost only the concurrent
//     batch still reaches the floor.
//   - The highest prepared certificate is in the same write as the mark of the commit. So no lost log can hide that
//     certificate from a view change.
//   - A contradiction ends voting in its view (GRD-17). A vote also counts for its block's ancestors, so refusing one
//     height would not be enough.
//
// In crash-fault mode the floor is written once in 64 batches, so a loss of synced writes is detected only if it
// reaches below the floor. Checksums and the lock detect neither a whole file that is valid but old, nor a copy on a
// second host (ADR 6, "Copies").
//
// Example: the core commits block A in view 3 at height 7. `recordPledges` writes the mark, `sign` signs, and the host
// crashes. After the restart, a core that has lost the end of its log asks to commit block B at that position. The
// guard finds A's mark, and refuses with `guard-conflict`. Block A may be signed again, and gets the same signature.
//
// The files, from the rules down to the disk:
//   pledges.ts              derives a pledge's position, digest and signing bytes
//   marks.ts, rules.ts      what may be signed, and when. They do no I/O, so the simulator runs them too.
//   sign-state.ts           the content of the file, and its encoding
//   slots.ts, slot-file.ts  two alternating slots that survive a torn write, and the file lock
//   sign-state-file.ts      opens the file, and repairs it without the secret key
//   file-identity.ts        detects a file that was copied or restored
//   recovery.ts             tells a starting core what the guard remembers

import type { Bytes } from '../../crypto/bytes.ts';
import { asEpoch, type Epoch, type Hash, type Height, type View } from '../../protocol/base/types.ts';
import type { LogPosition } from '../../protocol/chain/log-records.ts';
import type { NoOpCause } from '../../protocol/engine/no-op.ts';
import { frameSigningBytes } from '../../protocol/wire/frame.ts';
import type { CheckpointContent, ReplicaPledge } from '../../protocol/wire/replica-messages.ts';
import { GuardError } from '../errors.ts';
import { type SecretKey, signBytes } from '../keypair.ts';
import type { FrameSigningBytes } from '../statement.ts';
import type { PledgeLayouts } from './pledges.ts';
import { type AbstentionBound, type GuardState, type PledgeBatch, type ProposalPosition, VoteGuard } from './rules.ts';
import { encodeSignState, initialSignState, isBoundToChain, type SignState, stateForNewEpoch } from './sign-state.ts';
import { openSignState } from './sign-state-file.ts';
import { SlotFile } from './slot-file.ts';

export interface GuardOptions {
  /** The sign-state file, in an existing directory. */
  readonly path: string;
  readonly secret: SecretKey;
  readonly chainId: Hash;
  /**
   * An epoch later than the file's keeps only the marks of checkpoints. An earlier one is refused.
   * Null means the file's epoch.
   */
  readonly epoch: Epoch | null;
  /** Creates the file if it is missing. Only for a key that has never signed. An existing file is opened unchanged. */
  readonly create: boolean;
  /** The UTF-8 text of the checkpoint note, its final newline included. */
  readonly checkpointSigningBytes: (position: CheckpointContent) => Bytes;
  /** Returns the signed bytes of a frame of this chain. Default: the layout of protocol/wire/frame.ts. */
  readonly frameSigningBytes?: FrameSigningBytes;
}

export interface Guard {
  /** 32 bytes. */
  readonly publicKey: Bytes;

  /** Rebuilt at each access. For recovery and tests. */
  readonly state: GuardState;

  /** The position that the log must have reached at the next start. As durable as the marks. */
  readonly floor: LogPosition;

  /**
   * For the loop, which records pledges first and then waits for `flushToDisk`.
   * @throws GuardError guard-poisoned, guard-closed
   */
  readonly rules: Pick<VoteGuard, 'recordAllowedPledges' | 'tryRecordLead' | 'readmit' | 'endQuarantine'>;

  /** Resolves when every change until now is durable. @throws GuardError guard-poisoned */
  flushToDisk(): Promise<void>;

  /**
   * All or nothing: checks every pledge, then makes the marks durable with one write and one data sync. Calls may
   * overlap; the waiting calls share the next write.
   * @throws GuardRefusal (nothing has changed), GuardError guard-poisoned or guard-closed
   */
  recordPledges(batch: PledgeBatch): Promise<void>;

  /**
   * Returns the signature, 64 bytes. May be repeated: the same pledge has the same signature.
   * @throws GuardRefusal guard-not-promised unless exactly this pledge was remembered since the start, and is durable
   */
  sign(pledge: ReplicaPledge, payload: Bytes): Bytes;

  /**
   * Records durably that this replica leads `view`. It may propose in that view until it restarts. @throws GuardRefusal
   */
  recordLead(view: View): Promise<void>;

  /** Signs at once (64 bytes). No mark is needed, because the view is burned at the next start. @throws GuardRefusal */
  signProposal(position: ProposalPosition): Bytes;

  /**
   * Signs at once (64 bytes) that a block is decided, in crash-fault mode (CFT-PR-1). Signs only one block per height
   * since the process started.
   * @throws GuardRefusal guard-conflict
   */
  signDecided(position: Omit<ProposalPosition, 'view'>): Bytes;

  /** Signs this key's no-op bundle for a height (64 bytes). A no-op binds nobody, so a quarantine allows it. */
  signNoOp(height: Height, cause?: NoOpCause): Bytes;

  /** Signs a non-binding message (64 bytes). @throws GuardRefusal guard-binding-kind, guard-unknown-kind */
  signStatement(kind: string, payload: Bytes): Bytes;

  /**
   * Records durably that nothing is signed at or below `view` or `height`. For a replica that has lost its memory.
   * Repair passes the highest view and height that any peer has seen from this key. @throws GuardError
   */
  abstain(options: { readonly view: View; readonly height: Height }): Promise<void>;

  /**
   * [REC-4] Like `abstain`. The same write also forbids a view-change for the next view,
   * ends the quarantine and sets the lock.
   * @throws GuardError; GuardRefusal guard-lock-too-large
   */
  readmit(options: { readonly view: View; readonly height: Height; readonly lock: Bytes }): Promise<void>;

  /**
   * [GRD-10] Moves to a later epoch. Drops the lock, the led view, and all marks except those of checkpoints. The
   * change becomes durable with the epoch's first mark. Until then nothing binding is signed, and opening the file for
   * that epoch gives the same state. Only statements may be in progress during the call.
   * @throws GuardError guard-epoch-passed if the guard is already in that epoch or a later one
   */
  beginEpoch(epoch: Epoch): void;

  /** Returns the `state` that `beginEpoch` would produce now. Changes nothing. @throws GuardError guard-epoch-passed */
  previewStateIn(epoch: Epoch): GuardState;

  /** Replaces the floor after a repair of the log. Otherwise the floor only rises. @throws GuardError */
  resetFloor(log: LogPosition): Promise<void>;

  /** Waits for pending writes, then closes and unlocks the file. The guard signs nothing more. */
  close(): Promise<void>;
}

/**
 * Locks and reads the sign-state file, and returns its guard once that state is durable.
 * @throws GuardError guard-missing, guard-damaged, guard-wrong-owner, guard-unbound, guard-epoch-passed, guard-locked,
 * guard-lock-unavailable, guard-poisoned; a system error
 */
export async function openGuard(options: GuardOptions): Promise<Guard> {
  const { path, create, chainId } = options;
  const owner = { publicKey: options.secret.publicKey, chainId };

  let opened = await openSignState(path, owner);
  if (opened === undefined && create) {
    await SlotFile.create(path, encodeSignState(initialSignState(owner, options.epoch ?? asEpoch(0), false)));
    opened = await openSignState(path, owner);
  }
  if (opened === undefined) throw new GuardError('guard-missing', { path });

  const { file, state } = opened;
  try {
    if (!isBoundToChain(state)) throw new GuardError('guard-unbound', { path });
    const epoch = options.epoch ?? state.marks.epoch;
    if (epoch < state.marks.epoch) throw new GuardError('guard-epoch-passed', { path, epoch, file: state.marks.epoch });

    const guard = new FileGuard(options, file, epoch === state.marks.epoch ? state : stateForNewEpoch(state, epoch));
    await guard.flushToDisk();
    return guard;
  } catch (error) {
    await file.close();
    throw error;
  }
}

/** The rules of rules.ts over the sign-state file. */
class FileGuard implements Guard {
  readonly publicKey: Bytes;
  readonly #options: GuardOptions;
  readonly #rules: VoteGuard;
  readonly #file: SlotFile;
  #currentWrite: Promise<void> | null = null;
  /** The next write. It includes all changes made until it begins. */
  #nextWrite: Promise<void> | null = null;
  /** Set once; from then on nothing is signed. */
  #unusableCode: 'guard-poisoned' | 'guard-closed' | null = null;
  #writeError: unknown;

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

  previewStateIn(epoch: Epoch): GuardState {
    this.#assertLaterEpoch(epoch);
    return this.#rules.previewStateIn(epoch);
  }

  get floor(): LogPosition {
    return this.#rules.floor;
  }

  get rules(): VoteGuard {
    return this.#rulesIfUsable;
  }

  async recordPledges(batch: PledgeBatch): Promise<void> {
    this.#rulesIfUsable.recordPledges(batch);
    await this.flushToDisk();
  }

  sign(pledge: ReplicaPledge, payload: Bytes): Bytes {
    return this.#signBytes(this.#rulesIfUsable.authorizePledge(pledge, payload));
  }

  async recordLead(view: View): Promise<void> {
    this.#rulesIfUsable.recordLead(view);
    await this.flushToDisk();
  }

  signProposal(position: ProposalPosition): Bytes {
    return this.#signBytes(this.#rulesIfUsable.authorizeProposal(position));
  }

  signDecided(position: Omit<ProposalPosition, 'view'>): Bytes {
    return this.#signBytes(this.#rulesIfUsable.authorizeDecision(position));
  }

  signStatement(kind: string, payload: Bytes): Bytes {
    return this.#signBytes(this.#rulesIfUsable.authorizeStatement(kind, payload));
  }

  signNoOp(height: Height, cause?: NoOpCause): Bytes {
    return this.#signBytes(this.#rulesIfUsable.noOpSigningBytes(height, this.publicKey, cause));
  }

  async abstain(givenUp: AbstentionBound): Promise<void> {
    this.#rulesIfUsable.abstain(givenUp);
    await this.flushToDisk();
  }

  async readmit(terms: Parameters<Guard['readmit']>[0]): Promise<void> {
    this.#rulesIfUsable.readmit(terms);
    await this.flushToDisk();
  }

  beginEpoch(epoch: Epoch): void {
    const rules = this.#rulesIfUsable;
    this.#assertLaterEpoch(epoch);
    rules.beginEpoch(epoch);
  }

  async resetFloor(log: LogPosition): Promise<void> {
    this.#rulesIfUsable.resetFloor(log);
    await this.flushToDisk();
  }

  async close(): Promise<void> {
    if (this.#unusableCode === 'guard-closed') return;
    this.#unusableCode = 'guard-closed';

    // A failed write is reported to its own caller.
    await Promise.allSettled([this.#currentWrite, this.#nextWrite]);
    await this.#file.close();
  }

  /**
   * Resolves when every change is durable. Also called at the start, since the content that was read may come from a
   * write whose sync failed.
   */
  flushToDisk(): Promise<void> {
    if (!this.#rules.isWriteDue) return this.#currentWrite ?? Promise.resolve();
    return this.#startOrJoinWrite();
  }

  /** Starts a write, or joins the next one. Writes never overlap, so one slot of the file is always whole. */
  #startOrJoinWrite(): Promise<void> {
    if (this.#nextWrite !== null) return this.#nextWrite;
    if (this.#currentWrite === null) return this.#writeSignState();

    this.#nextWrite = this.#currentWrite.then(() => {
      this.#nextWrite = null;
      return this.#writeSignState();
    });
    return this.#nextWrite;
  }

  /**
   * [GRD-14] A failed write may or may not have reached the disk.
   * The guard then does not know its durable state, and signs nothing.
   */
  #writeSignState(): Promise<void> {
    this.#currentWrite = this.#file.write(encodeSignState(this.#rules.beginWrite())).then(
      () => {
        this.#currentWrite = null;
        this.#rules.onWriteDurable();
      },
      (cause: unknown) => {
        this.#unusableCode ??= 'guard-poisoned';
        this.#writeError = cause;
        throw new GuardError('guard-poisoned', { path: this.#options.path }, cause);
      },
    );
    return this.#currentWrite;
  }

  #signBytes(bytes: Bytes): Bytes {
    return signBytes(this.#options.secret, bytes);
  }

  #assertLaterEpoch(epoch: Epoch): void {
    const { path } = this.#options;
    const fileEpoch = this.#rules.content.marks.epoch;
    if (epoch <= fileEpoch) throw new GuardError('guard-epoch-passed', { path, epoch, file: fileEpoch });
  }

  /** Returns the rules if this guard may still sign. @throws GuardError guard-poisoned, guard-closed */
  get #rulesIfUsable(): VoteGuard {
    if (this.#unusableCode !== null)
      throw new GuardError(this.#unusableCode, { path: this.#options.path }, this.#writeError);
    return this.#rules;
  }
}
