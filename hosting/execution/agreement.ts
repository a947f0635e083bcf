// Compares this node's application hash with the signed statements of the members. The result is how far the state is
// certified, and which members differ. A nondeterministic application would otherwise split a network unnoticed.
//
// Once a second, a round asks all other nodes for their statements at this node's height, and verifies each one.
// On a quiet chain every third second is enough. That round is part of the node's trial of itself.
// The node is in one of three states:
//   agrees    `difference` is null.
//   differs   So many members sign other hashes that this node's hash can get no quorum. No other hash has a quorum
//             either, so nobody knows which state is right. The node still signs, so that the split can be diagnosed.
//   wrong     A quorum has signed another hash. The node signs nothing more, and answers no query. A note in the
//             state's folder keeps this finding across restarts.
// The node agrees again when a quorum signs its hash at or above the height of the first difference.
//
// Invariants:
//   - Faulty members alone cannot make a node differ: at least f+1 other members must sign other hashes.
//   - A statement counts only if it names the block that this node has at that height.
//   - Each higher certified state is stored as a high-water mark (certified.ts), whether or not it is this node's.
//
// Example: of four members, three sign hash A at height 90, and this node has B. The last agreement was at height 80.
// A binary search over the heights 81 to 90 finds the first difference, say 84. `synod why` then names block 84.

import { setTimeout as pause } from 'node:timers/promises';
import type { StateAtHeight, StateStatement } from '../../client/app-forms.ts';
import { groupMembersByHash } from '../../daemon/inspect/why/app-states.ts';
import { sampledHeights } from '../../daemon/inspect/why/hash-samples.ts';
import type { AppProgress } from '../../daemon/inspect/why/schema.ts';
import { proofOverdueMs } from '../../daemon/inspect/why/service.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import type { SigningInput } from '../../protocol/app/signing.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import type { ReplicaId } from '../../protocol/base/types.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import type { Certified, HighWaterMarks } from './certified.ts';
import { type Executor, type ExecutorParts, hex, STATES_MAX } from './executor.ts';
import { HeightCache } from './height-cache.ts';

const COMPARE_MS = 1_000;
const QUIET_ROUND_EVERY = 3;
/** The mark lies with the state, so a copy of the state has it, and a replaced state does not. */
export const DIVERGED_MARK = 'synod-diverged';

interface Parts extends Pick<ExecutorParts, 'host' | 'pauses' | 'replica' | 'peers' | 'logger' | 'signal'> {
  readonly executor: Executor;
  readonly highWaterMarks: HighWaterMarks;
  readonly statements: { sign(state: StateAtHeight): StateStatement | null };
  /** True while this node executes old blocks, for which the others may have no statements. */
  isLate(): boolean;
}

/** The verified hashes at one height. Late answers are still added. */
interface ComparisonRound {
  readonly height: number;
  readonly hashes: Map<ReplicaId, string>;
  readonly isCertified: boolean;
  /** True if so many members sign other hashes that this node's hash can get a quorum only with a liar's help. */
  readonly differs: boolean;
}

export class StateAgreement {
  /** Resolves after the abort. */
  readonly ended: Promise<void>;
  /**
   * [APP-7] The first height at which this node differs, and whether a quorum has signed another state.
   * Null while it agrees.
   */
  difference: { readonly height: number; readonly isWrong: boolean } | null = null;
  readonly #parts: Parts;
  readonly #executedAt = new HeightCache<number>(STATES_MAX);
  /** By name: when each member last signed this node's hash. */
  readonly #signedAt = new Map<string, number>();
  #certifiedHeight: number | null = null;
  /** The highest height at which a quorum has signed this node's hash. */
  #agreedHeight = -1;
  #waitingSince: number | null = null;
  #lastRound: ComparisonRound | null = null;
  #split: AppProgress['split'];

  constructor(parts: Parts) {
    this.#parts = parts;
    this.ended = this.#compareUntilStopped();
  }

  /**
   * Reads from the state's folder whether this state was found to be wrong. Call this after each start of the
   * application.
   */
  async loadDivergedMark(): Promise<void> {
    const mark = await this.#parts.host.readNote(DIVERGED_MARK);
    if (this.difference?.isWrong) this.difference = null;
    if (mark !== null)
      this.difference = { height: Number(/^\d{1,15}/.exec(Buffer.from(mark).toString())), isWrong: true };
  }

  /**
   * Returns what this node reports about its application: how far it is executed and certified, and sample
   * hashes for a comparison.
   */
  get progress(): AppProgress {
    const { height: executed, states } = this.#parts.executor;
    const differsAt = this.difference?.height;
    return {
      executed,
      certified: this.#certifiedHeight,
      waitingMs: this.#waitingSince === null ? 0 : Math.round(performance.now() - this.#waitingSince),
      hashes: sampledHeights(executed).flatMap((height) => {
        const hash = states.get(height)?.hash;
        return hash === undefined || height < (differsAt ?? 0) ? [] : { height, hash };
      }),
      differsAt,
      split: this.#split,
      unsigned: this.#membersNotSigning,
    };
  }

  /** True if a quorum has lately signed this node's hash, or the node is not meant to get signatures. */
  get canProve(): boolean {
    const { n, quorum } = quorumsOf(this.#parts.replica.document);
    return this.#isUncertifiedObserver || n - this.#membersNotSigning.length >= quorum;
  }

  /** True at an observer that has never seen a certified state. Such an observer may be unable to reach the members. */
  get #isUncertifiedObserver(): boolean {
    const { document, self } = this.#parts.replica;
    return this.#certifiedHeight === null && document.members[self] === undefined;
  }

  get #membersNotSigning(): ReplicaId[] {
    const { members, parameters } = this.#parts.replica.document;
    const since = performance.now() - proofOverdueMs(parameters.viewTimeoutMs);
    return members.flatMap(({ id, name }) => ((this.#signedAt.get(name) ?? since) > since ? [] : id));
  }

  /** Notes that the application has reached this height. */
  onHeightExecuted(height: number): void {
    this.#executedAt.set(height, performance.now());
    if (height > (this.#certifiedHeight ?? 0)) this.#waitingSince ??= performance.now();
  }

  async #compareUntilStopped(): Promise<void> {
    const { executor, replica, pauses, highWaterMarks, signal, isLate } = this.#parts;
    for (let tick = 1; await pause(COMPARE_MS, true, { signal }).catch(() => false); tick++) {
      this.#updateHashGroups();

      // [APP-33] If the others certify a later state, the one that this node has signed no longer counts.
      if (pauses.statePause !== undefined && replica.head().height > executor.height)
        await this.#compareHashesAt(replica.head().height);

      const { height } = executor;
      // [SIGN-5] A doubt ends only with statements of the latest epoch, which may have begun since the last round.
      const isCurrent = highWaterMarks.record.certified?.epoch === replica.document.epoch;
      const isQuiet =
        height === this.#agreedHeight && this.#split === undefined && isCurrent && this.#membersNotSigning.length === 0;
      if (isQuiet && tick % QUIET_ROUND_EVERY !== 0) continue;

      const round = await this.#compareHashesAt(height);
      if (round === null) continue;
      this.#lastRound = round;
      if (round.differs) await this.#findAndRecordDivergence(round);
      else if (round.isCertified && height >= (this.difference?.height ?? 0)) await this.#setDivergence(null);
      if (round.isCertified) continue;

      if (this.#isUncertifiedObserver || isLate()) this.#waitingSince = null;
      // The other members' applications may be too far behind to answer for this height, so try a lower one.
      const middle = Math.ceil(((this.#certifiedHeight ?? executor.states.lowest) + height) / 2);
      if (!round.differs && middle < height) await this.#compareHashesAt(middle);
    }
  }

  /**
   * Asks all members, and returns as soon as a quorum agrees, so slow members delay nothing.
   * Null if this node lacks the block's hash.
   */
  async #compareHashesAt(height: number): Promise<ComparisonRound | null> {
    const { executor, replica, peers, statements } = this.#parts;
    const { document, self } = replica;
    const { n, quorum, oneHonest } = quorumsOf(document);
    const own = executor.states.get(height);
    const blockHash = own?.blockHash ?? (replica.head().height === height ? hex(replica.head().hash) : undefined);
    if (blockHash === undefined) return null;

    const hashes = new Map(own === undefined || document.members[self] === undefined ? [] : [[self, own.hash]]);
    const ownStatement = own && statements.sign(own);
    const signed = new Map(ownStatement ? [[self, ownStatement]] : []);
    const recordSigner = (id: ReplicaId) => this.#signedAt.set(document.members[id]!.name, performance.now());
    if (ownStatement) recordSigner(self);

    const findEqualQuorum = () => {
      const all = [...signed.values()];
      return all
        .map(({ hash, time }) => all.filter((each) => each.hash === hash && each.time === time))
        .find(({ length }) => length >= quorum);
    };
    const quorumReached = deferred<void>();
    const answers = peers.nodeIds.map(async (nodeId) => {
      const answer = await peers.fetchVerifiedStatement(nodeId, height, document);
      if (answer?.blockHash !== blockHash || answer.replica === self) return;
      if (own !== undefined && answer.time !== own.time) return;

      const { replica: id, ...statement } = answer;
      hashes.set(id, statement.hash);
      signed.set(id, statement);
      if (statement.hash === own?.hash) recordSigner(id);
      if (findEqualQuorum()) quorumReached.resolve();
    });
    await Promise.race([quorumReached.promise, Promise.all(answers)]);

    const dissenters = [...hashes].filter(([id, hash]) => id !== self && hash !== own?.hash);
    const differs = own !== undefined && dissenters.length >= Math.max(oneHonest, n - quorum + 1);
    const certificate = findEqualQuorum();
    if (certificate === undefined) return { height, hashes, isCertified: false, differs };

    // The certified state is recorded even if it is not this node's.
    const { hash } = certificate[0]!; // a quorum is not empty
    const state = { height, blockHash, hash, epoch: document.epoch, statements: certificate };
    await this.#persistSigningStep({ type: 'certified', state });
    if (hash === own?.hash) this.#agreedHeight = height;

    if (height > (this.#certifiedHeight ?? -1)) {
      this.#certifiedHeight = height;
      this.#waitingSince = this.#executedAt.get(height + 1) ?? null;
    }
    return { height, hashes, isCertified: true, differs };
  }

  #persistSigningStep(input: SigningInput<Certified>): Promise<void> {
    const { highWaterMarks, logger } = this.#parts;
    highWaterMarks.tryApply(input);
    return highWaterMarks
      .flush()
      .catch((error) => logger.warn({ error: errorMessageOf(error) }, 'the record of signed states is not updated'));
  }

  /** Searches the first height that differs, unless it is known. */
  async #findAndRecordDivergence({ height, isCertified }: ComparisonRound): Promise<void> {
    const known = this.difference;
    let high = known?.height ?? height;
    for (let low = known?.height ?? Math.max(this.#agreedHeight + 1, this.#parts.executor.states.lowest); low < high;) {
      const middle = Math.floor((low + high) / 2);
      if ((await this.#compareHashesAt(middle))?.differs) high = middle;
      else low = middle + 1;
    }

    await this.#persistSigningStep({ type: 'differs', height: high });
    await this.#setDivergence({ height: high, isWrong: isCertified || known?.isWrong === true });
  }

  /**
   * Records a new finding in the log and in the state's folder. Does nothing if the kind of finding is the same as
   * before.
   */
  async #setDivergence(difference: StateAgreement['difference']): Promise<void> {
    const { host, logger } = this.#parts;
    const before = this.difference;
    if (difference?.isWrong === before?.isWrong) return;

    const mark = difference?.isWrong ? Buffer.from(`${difference.height}\n`) : null;
    await host
      .writeNote(DIVERGED_MARK, mark)
      .catch((error) => logger.warn({ error: errorMessageOf(error) }, 'the mark of a diverged state is not updated'));

    this.difference = difference;
    if (difference === null) logger.info({ height: this.#agreedHeight }, 'the application agrees with a quorum again');
    else logger.error({ code: 'app-diverged', ...difference }, 'the application differs from those of other members');
  }

  /**
   * Notes which members share a hash, if they are split. Runs a while after a round, so that its late answers
   * count.
   */
  #updateHashGroups(): void {
    if (this.#lastRound === null) return;
    const groups = groupMembersByHash(this.#lastRound.hashes);
    const height = this.difference?.height ?? this.#split?.height ?? this.#lastRound.height;
    this.#split = groups.length > 1 ? { height, groups } : undefined;
  }
}
