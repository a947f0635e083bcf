// Chooses a near member to send to, in place of a far primary.
//
// A bundle that goes to the primary needs five delays: there, three rounds, and back. A member beside the client saves
// the last one, because it sees the decision itself.
// But that member may be slow or faulty, and no answer of it can be trusted to say so.
//
// So the client first learns how long receipts take through the primary. The near member must keep to that time.
// Otherwise the client returns to the primary, and uses no near member for a while.
// That pause covers all members, so faulty ones cannot take turns.
//
// Example: receipts through the primary took 300 ms.
// If a bundle has none after 600 ms, the client sends to the primary for a minute.

import type { Settings } from '../options.ts';

/** In units of the time through the primary: the limits for the mean of the receipts, and for one bundle. */
const MEAN_MAX = 1.25;
const WAIT_MAX = 2;

interface Measured {
  readonly trusted: boolean;
  /** The shortest round trip in ms. Null while it is not known. */
  readonly distanceMs: number | null;
}

export class NearMemberSelector<Member extends Measured> {
  /** The member that gets the bundles. Null if the primary does. */
  member: Member | null = null;
  readonly #settings: Pick<Settings, 'nearMs' | 'suspicionMs'>;
  /** How long receipts took through the primary, when `member` was chosen. */
  #directMs = 0;
  #pause = { ms: 0, until: Number.NEGATIVE_INFINITY };

  constructor(settings: Pick<Settings, 'nearMs' | 'suspicionMs'>) {
    this.#settings = settings;
  }

  /** Chooses a member if one is much nearer than the primary, through which receipts take `directMs` now. */
  maybeChooseMember(primary: Member, members: readonly Member[], directMs: number, now: number): void {
    if (now < this.#pause.until) return;

    let limitMs = ((primary.distanceMs ?? 0) - this.#settings.nearMs) / 2;
    for (const member of members) {
      if (!member.trusted || member.distanceMs === null || member.distanceMs >= limitMs) continue;
      this.member = member;
      this.#directMs = directMs;
      limitMs = member.distanceMs;
    }
  }

  /**
   * Gives the member up if it has failed.
   * Receipts take `meanMs`, and the oldest bundle has waited for `waitedMs`.
   */
  maybeDropMember(meanMs: number, waitedMs: number, now: number): void {
    if (this.member === null) return;
    if (this.member.trusted && meanMs <= MEAN_MAX * this.#directMs && waitedMs <= WAIT_MAX * this.#directMs) return;

    const isRepeated = now - this.#pause.until < this.#pause.ms;
    const ms = isRepeated ? 2 * this.#pause.ms : this.#settings.suspicionMs;
    this.#pause = { ms, until: now + ms };
    this.member = null;
  }
}
