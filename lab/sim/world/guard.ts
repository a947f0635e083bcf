// The vote guard of one key: the real rules (keys/guard/rules.ts) and the real bytes
// (keys/guard/sign-state.ts), on a simulated file.
//
// It has two states: the rules in memory, and the content of the file (`durable`). `beginWrite` takes a snapshot of the
// first, and `onWriteDurable` makes that snapshot the second. A crash between the two loses the write, unless
// replica.ts calls `kept`. `open` rebuilds the rules from the file's bytes, so a field that the format omits is lost
// here too.

import type { Bytes } from '../../../crypto/bytes.ts';
import type { Marks } from '../../../keys/guard/marks.ts';
import type { PledgeLayouts } from '../../../keys/guard/pledges.ts';
import { decodeStoredCertificate, guardRecoveryOf } from '../../../keys/guard/recovery.ts';
import { type AbstentionBound, VoteGuard } from '../../../keys/guard/rules.ts';
import type { SignState, SignStateOwner } from '../../../keys/guard/sign-state.ts';
import {
  decodeSignState,
  encodeSignState,
  initialSignState,
  stateAfterLogLoss,
} from '../../../keys/guard/sign-state.ts';
import { assert } from '../../../protocol/base/assert.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { asEpoch, type Epoch } from '../../../protocol/base/types.ts';
import type { LogPosition } from '../../../protocol/chain/log-records.ts';
import type { CoreRecovery, QuarantineStart } from '../../../protocol/engine/start.ts';
import { checkpointSigningBytes } from '../../../protocol/verify/checkpoint-text.ts';
import { frameSigningBytes } from '../../../protocol/wire/frame.ts';
import type { PrePrepare, ReplicaPledge } from '../../../protocol/wire/replica-messages.ts';

/** The content of a file. It is encoded on demand, because most versions are overwritten unread. */
export class Content {
  #state: SignState | null;
  #bytes: Bytes | null;

  constructor(what: { readonly state: SignState } | { readonly bytes: Bytes }) {
    this.#state = 'state' in what ? what.state : null;
    this.#bytes = 'bytes' in what ? what.bytes : null;
  }

  get state(): SignState {
    this.#state ??= decoded(this.bytes);
    return this.#state;
  }

  get bytes(): Bytes {
    this.#bytes ??= encodeSignState(this.state);
    return this.#bytes;
  }
}

export class SimGuard {
  readonly #layouts: PledgeLayouts;
  /** The content on disk. */
  #content: Content;
  /** The state in memory. It is ahead of the file during a write. */
  #rules: VoteGuard;

  constructor(owner: SignStateOwner) {
    const { chainId } = owner;
    this.#layouts = {
      chainId,
      checkpointSigningBytes: (position) => checkpointSigningBytes(chainId, position),
      frameSigningBytes: (kind, payload) => frameSigningBytes(chainId, kind, payload),
    };
    const state = initialSignState(owner, asEpoch(0), false);
    this.#content = new Content({ state });
    this.#rules = new VoteGuard(this.#layouts, state);
  }

  // ---- the file ---------------------------------------------------------------------------------------------------

  get file(): Bytes {
    return this.#content.bytes;
  }
  set file(bytes: Bytes) {
    this.#content = new Content({ bytes });
  }

  /** The state that would survive a crash now. */
  get durable(): SignState {
    return this.#content.state;
  }

  /** Returns the content to write. */
  beginWrite(): Content {
    return new Content({ state: this.#rules.beginWrite() });
  }

  /** Completes the last write. */
  written(content: Content): void {
    this.#content = content;
    this.#rules.onWriteDurable();
  }

  /** The last write reached the disk, but the process crashed before it learned that. */
  kept(content: Content): void {
    this.#content = content;
  }

  /** Writes the pending state at once. */
  settle(): void {
    this.written(this.beginWrite());
  }

  /** Reloads the state from the file, at the start of a process or an epoch. */
  open(epoch: Epoch): void {
    const state = decoded(this.file);
    assert(epoch >= state.marks.epoch, 'no earlier epoch than the file has seen');
    this.#begin(state);
    if (epoch > state.marks.epoch) this.#rules.beginEpoch(epoch);
  }

  #begin(state: SignState): void {
    this.#rules = new VoteGuard(this.#layouts, state);
    this.settle();
  }

  // ---- while no process has it open -------------------------------------------------------------------------------

  /** [REC-1] Replaces a lost file with a quarantined one (`synod node repair --readmit`). */
  lose(): void {
    this.#begin(initialSignState(this.#rules.content, asEpoch(0), true));
  }

  /** Resets the file to its state before the first signature. */
  forget(): void {
    this.#begin(initialSignState(this.#rules.content, asEpoch(0), false));
  }

  /** [REC-6] The log is given up (`synod node repair --log`). */
  giveUpLog(): void {
    this.#begin(stateAfterLogLoss(decoded(this.file)));
  }

  // ---- state in memory --------------------------------------------------------------------------------------------

  /** The guarded key. */
  get publicKey(): Bytes {
    return this.#rules.content.publicKey;
  }

  get marks(): Marks {
    return this.#rules.content.marks;
  }

  get rules(): VoteGuard {
    return this.#rules;
  }

  /** The write of the log on which the signatures depend. It is stored together with the marks. */
  get floor(): LogPosition {
    return this.#rules.floor;
  }

  get lock(): Certificate | null {
    const { lock } = this.#rules.content;
    return lock === null ? null : decodeStoredCertificate(lock);
  }

  /**
   * [REC-1] True if the guard may have forgotten signatures, so that the replica must not vote until it is readmitted.
   */
  get quarantined(): boolean {
    return this.#rules.content.quarantined;
  }

  /** [GRD-12] The view and height up to which this key has given up voting, because it may have voted there. */
  get abstained(): QuarantineStart['abstained'] {
    return this.#rules.state.abstained;
  }

  get recovery(): CoreRecovery['guard'] {
    return guardRecoveryOf(this.#rules.state);
  }

  // ---- signing ----------------------------------------------------------------------------------------------------

  abstain(givenUp: AbstentionBound): void {
    this.#rules.abstain(givenUp);
  }

  /** The bytes to sign. @throws GuardRefusal */
  pledgeBytes(pledge: ReplicaPledge, payload: Bytes): Bytes {
    return this.#rules.authorizePledge(pledge, payload);
  }

  /** Returns the bytes to sign. @throws GuardRefusal, which means a bug if the core started from correct state */
  proposalBytes({ view, block }: PrePrepare): Bytes {
    const { epoch, height } = block.header;
    return this.#rules.authorizeProposal({ epoch, view, height, hash: block.hash });
  }
}

function decoded(file: Bytes): SignState {
  const state = decodeSignState(file);
  assert(state !== undefined, 'the sign-state file is what was written');
  return state;
}
