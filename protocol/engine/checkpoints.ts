// Checkpoints: Castro and Liskov, OSDI 1999, section 4.3. Every protocol uses this file.
//
// A log cannot grow for ever, but a lagging replica may need what the others have deleted. So at regular heights each
// replica hashes its chain state (chain-state.ts), and signs the digest. With a quorum of equal votes the checkpoint is
// *stable*. Its certificate proves the state to any replica, which can then skip the blocks below (catch-up.ts).
//
//   taken ──state is durable──▶ voted for ──a quorum of equal votes──▶ stable
//
// Invariants:
//   - A vote is a pledge, so it leaves only after the state's chunks are durable. An honest signer can therefore serve
//     the state that it has signed.
//   - If a quorum signs another state than this replica has computed, this replica is broken, and the step throws.
//   - Each member has one vote at a height. A second, different vote is evidence.
//   - The stable height never falls. Proposers stay within four intervals above it (PBFT-PP-7).
//
// Example: with an interval of 64, each of four replicas votes after it has decided block 128. When a replica has three
// equal votes, it writes the certificate to its log, and forgets all votes up to that height.

import { toHex } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import type { Quorums } from '../base/quorum.ts';
import { asHeight, type Epoch, type Height, type ReplicaId } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { LogRecord } from '../chain/log-records.ts';
import type { CoreEvent, Evidence } from '../core.ts';
import { encodeCheckpointCertificate, encodeCheckpointContent } from '../wire/codec.ts';
import type { CheckpointCertificate, CheckpointContent, CheckpointVote, Verified } from '../wire/replica-messages.ts';
import type { ChainState } from './chain-state.ts';
import { Tally } from './votes.ts';

/** The part of a core that checkpoints use. */
export interface CheckpointHost {
  readonly chainState: ChainState;
  readonly epoch: Epoch;
  readonly out: {
    readonly records: LogRecord[];
    readonly events: CoreEvent[];
    readonly evidence: { push(evidence: Evidence): unknown };
    pledge(pledge: CheckpointVote): void;
    refuse(from: ReplicaId, kind: string, code: string): void;
  };
}

interface StableHost {
  readonly out: Pick<CheckpointHost['out'], 'records' | 'events'>;
}

/** Votes for checkpoints are kept for this many intervals above the stable one. */
const INTERVALS_MAX = 16;

const checkpointKey = (content: CheckpointContent): string =>
  [
    content.epoch,
    content.height,
    toHex(content.hash),
    toHex(content.logRoot),
    toHex(content.memberSetHash),
    toHex(content.stateDigest),
  ].join(':');

/**
 * Returns the records of an unsigned checkpoint at the head.
 * [EPO-10] At the start of an epoch, the new members sign it in their epoch.
 */
export function takeUnsignedCheckpoint(chainState: ChainState): LogRecord[] {
  const { changed } = chainState.checkpoint();
  return checkpointRecords(checkpointContentOf(chainState), changed);
}

/**
 * Returns the record that the log needs to prove that a block belongs to an ended epoch (verify/inclusion.ts).
 */
export function logTreeRecord({ height, logFrontier }: ChainState): LogRecord {
  return { type: 'log-tree', height, hashes: logFrontier };
}

/** Returns what a checkpoint vote signs. The checkpoint at the head must have just been taken or restored. */
export function checkpointContentOf({ document, height, head, logRoot, stateDigest }: ChainState): CheckpointContent {
  const { epoch, hash: memberSetHash } = document;
  return { epoch, height, hash: head.hash, logRoot, memberSetHash, stateDigest };
}

function checkpointRecords(
  content: CheckpointContent,
  changed: ReturnType<ChainState['checkpoint']>['changed'],
): LogRecord[] {
  const { height } = content;
  return [
    ...changed.map(({ chunk, bytes }) => ({ type: 'state-chunk', height, chunk, bytes }) as const),
    { type: 'checkpoint', height, content: encodeCheckpointContent(content), certificate: null },
  ];
}

export class Checkpoints {
  readonly #quorums: Quorums;
  readonly #interval: number;
  /** The start of the epoch, which is a checkpoint at any height (EPO-10). */
  readonly #start: Height;
  #votes: Map<Height, Tally<Verified<CheckpointVote>>> = new Map();
  /** The checkpoints that this replica computed and that are not yet stable. */
  #ownUnstable: Map<Height, CheckpointContent> = new Map();
  #stable: CheckpointCertificate | null = null;
  /** The height of a vote that must still be cast after a restart or at the start of an epoch. */
  #scheduledVoteHeight: Height | null = null;

  constructor(quorums: Quorums, interval: number, start: Height = asHeight(0)) {
    this.#quorums = quorums;
    this.#interval = interval;
    this.#start = start;
  }

  get stable(): CheckpointCertificate | null {
    return this.#stable;
  }

  get stableHeight(): Height {
    return this.#stable?.height ?? asHeight(0);
  }

  /**
   * The height at which the window starts (PBFT-PP-7).
   * Blocks up to the start of the epoch are decided even without a stable checkpoint.
   */
  get anchorHeight(): Height {
    return asHeight(Math.max(this.#start, this.stableHeight));
  }

  /**
   * [PBFT-CP-1] Takes a checkpoint at the block just decided:
   * hashes the state, writes the changes, and votes once they are durable.
   */
  takeAndVote(host: CheckpointHost, block: Block): void {
    const { changed } = host.chainState.checkpoint();
    const { height } = block.header;
    const content = checkpointContentOf(host.chainState);
    host.out.records.push(...checkpointRecords(content, changed));

    if (height <= this.stableHeight) return;
    this.#ownUnstable.set(height, content);
    host.out.pledge({ kind: 'checkpoint', ...content });
    this.#maybeBecomeStable(host, height);
  }

  /** Schedules the vote for a stored checkpoint that is not yet stable, after a restart or at the start of an epoch. */
  scheduleVote(content: CheckpointContent): void {
    this.#ownUnstable.set(content.height, content);
    this.#scheduledVoteHeight = content.height;
  }

  /**
   * Casts the scheduled vote. Called at the first heartbeat, or after the first block,
   * so that the vote does not delay that block.
   */
  castScheduledVote(host: CheckpointHost): void {
    const content = this.#scheduledVoteHeight === null ? undefined : this.#ownUnstable.get(this.#scheduledVoteHeight);
    this.#scheduledVoteHeight = null;
    if (content !== undefined) host.out.pledge({ kind: 'checkpoint', ...content });
  }

  /** Counts a checkpoint vote, this replica's own included. A second, different vote of the sender is evidence. */
  onVote(host: CheckpointHost, signed: Verified<CheckpointVote>): void {
    const { message, sender } = signed;
    if (message.height <= this.stableHeight) return;

    const isCheckpointHeight = message.height % this.#interval === 0 || message.height === this.#start;
    if (!isCheckpointHeight) return host.out.refuse(sender, message.kind, 'not-a-checkpoint-height');

    const horizon = Math.max(this.stableHeight, host.chainState.height) + INTERVALS_MAX * this.#interval;
    if (message.height > horizon) return;

    let tally = this.#votes.get(message.height);
    if (tally === undefined) {
      tally = new Tally();
      this.#votes.set(message.height, tally);
    }

    const before = tally.get(sender);
    if (before !== undefined) {
      if (checkpointKey(before.message) === checkpointKey(message)) return;
      host.out.evidence.push({ culprit: sender, first: before, second: signed }); // ACC-1
      host.out.refuse(sender, message.kind, 'equivocation');
      return;
    }

    tally.set(sender, checkpointKey(message), signed);
    this.#maybeBecomeStable(host, message.height);
  }

  /**
   * [PBFT-CP-2] Makes a checkpoint stable once a quorum's votes match ours.
   * If a quorum signs a different state, this replica is broken.
   */
  #maybeBecomeStable(host: CheckpointHost, height: Height): void {
    const own = this.#ownUnstable.get(height);
    const tally = this.#votes.get(height);
    if (own === undefined || tally === undefined) return;

    for (const [, { message }] of tally.entries()) {
      const equal = tally.entriesWithKey(checkpointKey(message));
      if (equal.length < this.#quorums.quorum) continue;

      assert(
        checkpointKey(message) === checkpointKey(own),
        () => `the state at height ${height} differs from what a quorum signed`,
      );
      const signatures = equal
        .slice(0, this.#quorums.quorum)
        .map(([replica, vote]) => ({ replica, signature: Uint8Array.from(vote.signature) }));
      this.#becomeStable(host, { ...own, signatures });
      return;
    }
  }

  #becomeStable(host: StableHost, certificate: CheckpointCertificate): void {
    this.adoptStable(certificate);
    host.out.records.push({
      type: 'checkpoint',
      height: certificate.height,
      content: encodeCheckpointContent(certificate),
      certificate: encodeCheckpointCertificate(certificate),
    });
    host.out.events.push({ type: 'checkpoint-stable', height: certificate.height });
  }

  /** Adopts a verified stable checkpoint from the log or from a peer. Ignores older ones. */
  adoptStable(certificate: CheckpointCertificate): void {
    if (certificate.height <= this.stableHeight && this.#stable !== null) return;

    this.#stable = certificate;
    for (const map of [this.#votes, this.#ownUnstable])
      for (const at of map.keys()) if (at <= certificate.height) map.delete(at);
  }

  /** Accepts a peer's verified stable checkpoint at or below the head. */
  learnStable(host: StableHost & Pick<CheckpointHost, 'chainState'>, certificate: CheckpointCertificate): void {
    if (certificate.height <= this.stableHeight || certificate.height > host.chainState.height) return;

    // Without its own checkpoint to compare with, this replica waits for a later one.
    const own = this.#ownUnstable.get(certificate.height);
    if (own === undefined) return;

    assert(
      checkpointKey(own) === checkpointKey(certificate),
      () => `the state at height ${certificate.height} differs from what a quorum signed`,
    );
    this.#becomeStable(host, certificate);
  }

  needsVote(vote: CheckpointVote): boolean {
    return vote.height > this.stableHeight;
  }

  /** Returns this replica's lowest unstable checkpoint and the replicas whose votes match it. Null if there is none. */
  lowestUnstable(): { readonly height: Height; readonly voters: readonly ReplicaId[] } | null {
    const [height, own] = [...this.#ownUnstable].sort(([a], [b]) => a - b)[0] ?? [];
    if (height === undefined || own === undefined) return null;
    const equal = this.#votes.get(height)?.entriesWithKey(checkpointKey(own)) ?? [];
    return { height, voters: equal.map(([replica]) => replica) };
  }

  /** Returns this replica's votes for unstable checkpoints, for retransmission. */
  ownVotes(self: ReplicaId): Verified<CheckpointVote>[] {
    return [...this.#votes.values()].flatMap((tally) => tally.get(self) ?? []);
  }

  dump() {
    const votes = [...this.#votes].map(([height, tally]) => [height, tally.dump()] as const);
    return { votes, own: this.#ownUnstable, stable: this.#stable, resumed: this.#scheduledVoteHeight };
  }

  load({ votes, own, stable, resumed }: ReturnType<Checkpoints['dump']>): void {
    this.#votes = new Map();
    for (const [height, dumped] of votes) {
      const tally = new Tally<Verified<CheckpointVote>>();
      tally.load(dumped);
      this.#votes.set(height, tally);
    }
    this.#ownUnstable = own;
    this.#stable = stable;
    this.#scheduledVoteHeight = resumed;
  }
}
