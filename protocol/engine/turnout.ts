// Counts which peers vote under PBFT, so that `synod why` can name a member that is connected and does not vote. No
// decision on a block depends on the count, but pbft/placement.ts moves the lead only to members that vote.
//
// Certificates cannot show who votes, because the votes beyond a quorum are dropped unread (LOOP-2). A far member would
// always seem silent. So the core samples a few heights, and for those it verifies every vote, even a late one.
//
//   begun, above all known votes ──▶ decided ──half a view timeout for late votes──▶ counted
//
// A member has voted in a sample if both its prepare and its commit name the decided block. It counts as silent if it
// has missed the last two samples, or if its status shows that it cannot vote. A sample is discarded if this replica
// itself has missed the votes, for example during catch-up.

import { type Height, type Hex, hexOf, type Millis, plus, type ReplicaId, type View } from '../base/types.ts';
import type { TurnoutView } from '../explanation.ts';
import type { Status, Vote } from '../wire/replica-messages.ts';

/** The number of samples that are remembered. */
const SAMPLES_MAX = 16;
/**
 * The least time between two samples, as a share of the view timeout.
 * This keeps the extra signature checks few at full load.
 */
const SPACING = 1 / 8;
/** A vote may come later than the decision by this share of the view timeout. */
const LATE = 1 / 2;
/** A member that missed only one sample may just have stalled. */
const MISSED_MIN = 2;

interface HeightTurnout {
  readonly height: Height;
  /** When the first vote was received. Null if none was. */
  begunAt: Millis | null;
  decidedAt: Millis | null;
  /** The block that a quorum committed. Null until then. */
  hash: Hex | null;
  /** Each member's first vote. */
  readonly prepare: Map<ReplicaId, Hex>;
  readonly commit: Map<ReplicaId, Hex>;
}

/**
 * From a connected member's statuses: whether it can vote, since when, and this replica's height at the last status.
 */
interface VoterStatus {
  readonly canVote: boolean;
  readonly since: Millis;
  readonly height: Height;
}

/** How far this replica has come. */
interface OwnProgress {
  readonly now: Millis;
  readonly height: Height;
  /** By how many blocks a member that keeps up may trail. */
  readonly window: number;
}

export class Turnout {
  /** By rising height. Only the last one may be undecided. */
  samples: HeightTurnout[] = [];
  readonly members = new Map<ReplicaId, VoterStatus>();

  /**
   * True if the count needs this vote:
   * its height is sampled, and no such vote has been received from the sender.
   */
  needsVote(kind: Vote['kind'], height: Height, sender: ReplicaId): boolean {
    const sample = this.#sampleAt(height);
    return sample !== undefined && !sample[kind].has(sender);
  }

  /** Records a verified vote of the current view. */
  recordVote({ kind, height, hash }: Vote, sender: ReplicaId, now: Millis): void {
    const sample = this.#sampleAt(height);
    if (sample === undefined || sample[kind].has(sender)) return;

    sample.begunAt ??= now;
    sample[kind].set(sender, hexOf(hash));
  }

  #sampleAt(height: Height): HeightTurnout | undefined {
    const last = this.samples.at(-1);
    if (last === undefined || height > last.height) return undefined;
    return this.samples.findLast((sample) => sample.height === height);
  }

  /** Records whether a member could vote. On a quiet chain there are no votes, so only statuses show this. */
  recordStatus(sender: ReplicaId, status: Status, ownView: View, { now, height, window }: OwnProgress): void {
    const before = this.members.get(sender);
    const keepsUp = status.height + window >= (before?.height ?? height);
    const able = status.voting && status.active && status.view === ownView && keepsUp;
    this.members.set(sender, { canVote: able, since: before?.canVote === able ? before.since : now, height });
  }

  /**
   * Marks a sample as decided. Discards the sample if no quorum of commits was received,
   * because then this replica missed the votes.
   */
  recordDecision(height: Height, now: Millis, { quorum, primary }: { quorum: number; primary: ReplicaId }): void {
    const last = this.samples.at(-1);
    if (last === undefined || last.decidedAt !== null || last.height > height) return;

    const votes = [...last.commit.values()];
    // This replica's own vote is not in the list.
    const hash = votes.find((vote) => votes.filter((each) => each === vote).length >= quorum - 1);
    if (hash === undefined) {
      this.samples.pop();
      return;
    }

    // The primary sends no prepare, because its proposal counts as one (PBFT-PP-5).
    last.prepare.set(primary, hash);
    last.hash = hash;
    last.decidedAt = now;
  }

  /** True if it is time for another sample. */
  isSampleDue(now: Millis, viewTimeoutMs: number): boolean {
    const last = this.samples.at(-1);
    if (last === undefined) return true;
    return last.decidedAt !== null && now - (last.begunAt ?? last.decidedAt) >= SPACING * viewTimeoutMs;
  }

  /** Starts a sample. `height` must be above every vote so far, or some of its votes may already have been dropped. */
  beginSample(height: Height): void {
    this.samples.push({ height, begunAt: null, decidedAt: null, hash: null, prepare: new Map(), commit: new Map() });
    if (this.samples.length > SAMPLES_MAX) this.samples.shift();
  }

  /** Discards unfinished samples, because late votes of the previous view are no longer accepted. */
  beginView(now: Millis, viewTimeoutMs: number): void {
    this.samples = this.samples.filter((sample) => isSampleClosed(sample, now, viewTimeoutMs));
  }

  /** Discards the sample of the epoch's last block, because the core has ended before its late votes came. */
  beginEpoch(start: Height): void {
    this.samples = this.samples.filter(({ height, decidedAt }) => decidedAt !== null && height < start);
  }

  ofMember(member: ReplicaId, now: Millis, viewTimeoutMs: number): TurnoutView {
    const status = this.members.get(member);
    if (status === undefined) return { heard: 0, of: 0, silentSince: null };

    const { canVote, since } = status;
    const samples = this.samples.filter(
      (sample) => isSampleClosed(sample, now, viewTimeoutMs) && (sample.begunAt ?? since) >= since && canVote,
    );

    const hasVoted = ({ hash, prepare, commit }: HeightTurnout) =>
      prepare.get(member) === hash && commit.get(member) === hash;
    const missed = samples.slice(samples.findLastIndex(hasVoted) + 1);
    const silentSince = missed.length >= MISSED_MIN ? (missed[0]?.begunAt ?? since) : null;
    return { heard: samples.filter(hasVoted).length, of: samples.length, silentSince: canVote ? silentSince : since };
  }
}

const isSampleClosed = ({ decidedAt }: HeightTurnout, now: Millis, viewTimeoutMs: number): boolean =>
  decidedAt !== null && now > plus.millis(decidedAt, LATE * viewTimeoutMs);
