// The keys that the evidence in signed reports proves guilty. The health checker asks here, and
// does not believe a member that only names a culprit. One valid piece is enough, whoever reports it.
//
// A key stays on record when its reporter goes away, and in later epochs. Guilt belongs to the key, so a member with a
// new key is no longer listed. Verifying costs time, so a member that sends an invalid piece is ignored for a while.

import { type Bytes, toHex } from '../../../crypto/bytes.ts';
import type { Member, ReplicaId } from '../../../protocol/base/types.ts';
import { decodeEvidence, type EvidenceContext, verifyEvidence } from '../../../protocol/verify/evidence.ts';
import type { SelfReport } from './self-report.ts';

/**
 * After an invalid piece, a member's evidence is not read for this long.
 * The member is not blamed, because its build may be newer.
 */
export const EVIDENCE_PAUSE_MS = 10_000;

export class Convictions {
  readonly #context: EvidenceContext;
  /** In hex. Only keys of members get here. */
  readonly #guiltyKeys = new Set<string>();
  readonly #pausedUntil = new Map<ReplicaId, number>();

  constructor(context: EvidenceContext) {
    this.#context = context;
  }

  /**
   * [CON-10] Verifies the new evidence in these reports,
   * and returns the members whose current keys are guilty.
   */
  updateGuiltyMembers(
    members: readonly Member[],
    reports: ReadonlyMap<ReplicaId, SelfReport>,
    now: number,
  ): ReplicaId[] {
    for (const [id, { evidence = [] }] of reports) {
      if (now < (this.#pausedUntil.get(id) ?? now)) continue;
      for (const piece of evidence)
        if (!this.#tryAcceptEvidence(piece)) this.#pausedUntil.set(id, now + EVIDENCE_PAUSE_MS);
    }
    return members.filter(({ publicKey }) => this.#guiltyKeys.has(toHex(publicKey))).map(({ id }) => id);
  }

  /**
   * Records the culprit of a piece. Returns false if the piece proves nothing.
   * A piece against a known culprit is not verified.
   */
  #tryAcceptEvidence(bytes: Bytes): boolean {
    const piece = decodeEvidence(bytes);
    if ('refused' in piece) return false;
    const key = toHex(piece.key);
    if (!this.#guiltyKeys.has(key) && 'refused' in verifyEvidence(bytes, this.#context)) return false;
    this.#guiltyKeys.add(key);
    return true;
  }
}
