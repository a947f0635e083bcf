// Counts which of the others vote. A vote beyond a quorum is thrown away unread (LOOP-2), so certificates and counted votes cannot tell. The
// core therefore takes in every vote at some places, also a late one. Its signature is checked like that of any other vote.

import { type Height, type Hex, hexOf, type Millis, plus, type ReplicaId, type View } from '../base/types.ts';
import type { TurnoutView } from '../explanation.ts';
import type { Status, Vote } from '../wire/replica-messages.ts';

/** So many places are remembered. */
const PLACES_MAX = 16;
/** A place is begun after this share of the view timeout at the earliest. At full load few votes more are checked. */
const SPACING = 1 / 8;
/** A vote may come later than the decision by this share of the view timeout. */
const LATE = 1 / 2;
/** A member that has missed one place may have been held up. */
const MISSED_MIN = 2;

interface Place {
  readonly height: Height;
  /** When the first vote for it was heard; null: none was. */
  begunAt: Millis | null;
  decidedAt: Millis | null;
  /** The block that a quorum committed; null: not yet. */
  hash: Hex | null;
  /** Each member's first vote. */
  readonly prepare: Map<ReplicaId, Hex>;
  readonly commit: Map<ReplicaId, Hex>;
}

/** A connected member by its statuses: whether it can vote here, since when, and the height of this replica at the last one. */
interface Member {
  readonly able: boolean;
  readonly since: Millis;
  readonly height: Height;
}

/** The position of this replica. */
interface Position {
  readonly now: Millis;
  readonly height: Height;
  readonly window: number;
}

export class Turnout {
  /** By rising height. Only the last one may be undecided. */
  places: Place[] = [];
  readonly members = new Map<ReplicaId, Member>();

  /** [WHY-8] True if this vote is wanted for the count: its height is one of the places, and the sender has not been heard there. */
  wants(kind: Vote['kind'], height: Height, sender: ReplicaId): boolean {
    const place = this.#at(height);
    return place !== undefined && !place[kind].has(sender);
  }

  /** A vote of the view at hand whose signature was checked. */
  heard({ kind, height, hash }: Vote, sender: ReplicaId, now: Millis): void {
    const place = this.#at(height);
    if (place === undefined || place[kind].has(sender)) return;
    place.begunAt ??= now;
    place[kind].set(sender, hexOf(hash));
  }

  #at(height: Height): Place | undefined {
    const last = this.places.at(-1);
    return last === undefined || height > last.height
      ? undefined
      : this.places.findLast((place) => place.height === height);
  }

  /** On a quiet chain nobody votes: there a member's statuses tell whether it could. */
  status(sender: ReplicaId, status: Status, ownView: View, { now, height, window }: Position): void {
    const before = this.members.get(sender);
    const keepsUp = status.height + window >= (before?.height ?? height);
    const able = status.voting && status.active && status.view === ownView && keepsUp;
    this.members.set(sender, { able, since: before?.able === able ? before.since : now, height });
  }

  /** A place is decided. If this replica has not heard a quorum for it, this replica was the one that missed the votes. */
  decided(height: Height, now: Millis, { quorum, primary }: { quorum: number; primary: ReplicaId }): void {
    const last = this.places.at(-1);
    if (last === undefined || last.decidedAt !== null || last.height > height) return;
    const votes = [...last.commit.values()];
    // Its own vote is not among them.
    const hash = votes.find((vote) => votes.filter((each) => each === vote).length >= quorum - 1);
    if (hash === undefined) {
      this.places.pop();
      return;
    }
    last.prepare.set(primary, hash); // PBFT-PP-5
    last.hash = hash;
    last.decidedAt = now;
  }

  /** True if it is time for another place. */
  isDue(now: Millis, viewTimeoutMs: number): boolean {
    const last = this.places.at(-1);
    if (last === undefined) return true;
    return last.decidedAt !== null && now - (last.begunAt ?? last.decidedAt) >= SPACING * viewTimeoutMs;
  }

  /** `height`: above all that anybody has voted for, or votes for it may have been thrown away already. */
  begin(height: Height): void {
    this.places.push({ height, begunAt: null, decidedAt: null, hash: null, prepare: new Map(), commit: new Map() });
    if (this.places.length > PLACES_MAX) this.places.shift();
  }

  /** Late votes of the view before are not heard any more. */
  beginView(now: Millis, viewTimeoutMs: number): void {
    this.places = this.places.filter((place) => isOver(place, now, viewTimeoutMs));
  }

  of(member: ReplicaId, now: Millis, viewTimeoutMs: number): TurnoutView {
    const status = this.members.get(member);
    if (status === undefined) return { heard: 0, of: 0, silentSince: null };
    const { able, since } = status;
    const places = this.places.filter(
      (place) => isOver(place, now, viewTimeoutMs) && (place.begunAt ?? since) >= since && able,
    );
    const hasVoted = ({ hash, prepare, commit }: Place) => prepare.get(member) === hash && commit.get(member) === hash;
    const missed = places.slice(places.findLastIndex(hasVoted) + 1);
    const silentSince = missed.length >= MISSED_MIN ? (missed[0]?.begunAt ?? since) : null;
    return { heard: places.filter(hasVoted).length, of: places.length, silentSince: able ? silentSince : since };
  }
}

const isOver = ({ decidedAt }: Place, now: Millis, viewTimeoutMs: number): boolean =>
  decidedAt !== null && now > plus.millis(decidedAt, LATE * viewTimeoutMs);
