// Quarantine (non-voting recovery after amnesia): a replica that has forgotten its votes follows the chain without
// voting, until those votes can no longer matter. Otherwise it could sign a conflicting vote, or leave its lock out of
// a view-change. Castro and Liskov estimate a recovering replica's highest sequence number in the same way ("Proactive
// recovery in a Byzantine-fault-tolerant system", OSDI 2000, section 4).
//
//   1. Asking. The replica sends a fresh nonce, and a quorum of other replicas answers with their highest certificates.
//      No honest replica votes more than four windows above a decided block. So the highest proved height plus four
//      windows is a *bound* on all forgotten votes (REC-2, REC-3).
//   2. Following. The replica waits until it has decided a block above the bound, and has seen one prepared there. The
//      bound and the view of that decision are the *terms* of its return (REC-4).
//   3. Waiting for a view. The replica's status asks for a view above the terms, and the others change the view for it.
//      The replica sends no view-change itself, because it may have sent a different one before (REC-5).
//   4. Readmission. The vote guard (double-sign protection) records the terms, and takes the prepared certificate as
//      the lock. Then the replica votes again.
//
// Invariants:
//   - In quarantine the outbox drops every pledge, and the replica counts among the f faulty ones.
//   - Every height comes from a certificate, so a liar cannot raise the bound. A liar can show too little, but an
//     honest answer makes up for that.
//   - Each new vote has a higher view and a greater height than every forgotten vote, so the two cannot conflict.
//
// ADR 6 has the whole argument, and a theorem prover checks it (docs/explain/proof.md).
//
// Example: the window is 8, and the answers prove height 100, so the bound is 132. The others decide block 133 in
// view 2. They then change to view 3, and the replica votes there.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import { horizonAbove } from '../base/bounds.ts';
import type { Epoch, Height, Millis, ReplicaId, View } from '../base/types.ts';
import { asHeight, asView, plus } from '../base/types.ts';
import type { RecoveredLog } from '../chain/log-records.ts';
import type { QuarantineStart } from '../engine/start.ts';
import type { FetchStanding, StandingMessage, Verified } from '../wire/replica-messages.ts';
import { noteCommitCertificate } from './chain.ts';
import { decodeHardState } from './hard-state.ts';
import { pledgeAccepted } from './new-view.ts';
import { isPrimary, type PbftState, peerOf } from './state.ts';

export interface Quarantine {
  readonly nonce: Bytes;
  readonly answered: Set<ReplicaId>;
  /**
   * The highest height that an answer proves to be prepared, decided or stable,
   * and at least the one that the epoch starts from.
   */
  proven: Height;
  /** In this view and above, the key is not known to have signed anything, except a view-change for this view. */
  viewFrom: number;
  /** The highest height that this key is known to have signed. */
  signedHeight: Height;
  readonly since: Millis;
  askAt: Millis;
  /**
   * The limits for future votes, set once a block above the bound is decided.
   * Voting resumes when the others enter a higher view.
   */
  terms: Readmission | null;
  /** True once the guard has been asked to record the terms. */
  asked: boolean;
}

/** No vote is signed at or below this view or height, and no view-change for the next view. */
export interface Readmission {
  readonly view: View;
  readonly height: Height;
}

/** [REC-1] Starts the quarantine. From now on the outbox drops every pledge. */
export function beginQuarantine(s: PbftState, { nonce, abstained }: QuarantineStart): void {
  s.quarantine = {
    nonce,
    answered: new Set(),
    // [REC-10] Every voter of this epoch has decided its start block, and votes only above that block.
    proven: s.chainState.document.start.height,
    viewFrom: (abstained.view ?? -1) + 1,
    signedHeight: abstained.height,
    since: s.now,
    askAt: s.now,
    terms: null,
    asked: false,
  };
  s.out.muted = true;
}

/**
 * Returns the view and the highest accepted height in a surviving log.
 * Call this before following the chain overwrites them.
 */
export function tracesIn({ hardState, accepted }: RecoveredLog, epoch: Epoch): Readmission {
  const hard = hardState === null ? undefined : decodeHardState(hardState);
  // Views restart in each epoch.
  if (hard?.epoch !== epoch) return { view: asView(0), height: accepted.at(-1)?.height ?? asHeight(0) };
  return { view: hard.view, height: accepted.at(-1)?.height ?? asHeight(0) };
}

/** [REC-3] Returns a height above which no vote of this key exists anywhere. Null if too few peers have answered. */
export function boundOf(s: PbftState, { answered, proven, signedHeight }: Quarantine): Height | null {
  if (answered.size < s.quorums.quorum) return null;
  return asHeight(Math.max(horizonAbove(proven, s.parameters), signedHeight));
}

/**
 * [REC-2] Repeats the request to peers that have not answered.
 * [REC-4] Asks for readmission once the view is high enough.
 */
export function onQuarantineTime(s: PbftState, quarantine: Quarantine): void {
  if (s.now >= quarantine.askAt && quarantine.terms === null) {
    quarantine.askAt = plus.millis(s.now, 2 * s.parameters.heartbeatMs);
    for (const [replica, { connected }] of s.peers)
      if (connected && !quarantine.answered.has(replica))
        s.out.say(replica, { kind: 'fetch-standing', epoch: s.epoch, nonce: quarantine.nonce });
  }
  quarantine.terms ??= termsOf(s, quarantine);
  const { terms } = quarantine;
  // [REC-5] Send no view-change: if nobody received it, another loss of memory would leave no trace of it (ADR 6).
  if (terms === null || quarantine.asked || s.view.number <= terms.view || isPrimary(s)) return;
  assert(s.prepared !== null, 'the terms rest on a prepared certificate');
  quarantine.asked = true;
  s.out.readmit = { ...terms, prepared: s.prepared };
}

/** [REC-4] Returns the terms once the chain has passed every height that this key may have signed. Null until then. */
function termsOf(s: PbftState, quarantine: Quarantine): Readmission | null {
  const bound = boundOf(s, quarantine);
  const { headCertificate: certificate, prepared } = s;
  if (bound === null || certificate === null) return null;
  if (certificate.height <= bound || s.chainState.height < certificate.height) return null;
  // The certificate must be later than every commit of this key,
  // so that view-changes with it deny none of them (ACC-3).
  if (prepared === null || prepared.height <= bound) return null;
  return { view: asView(Math.max(certificate.view, quarantine.viewFrom - 1)), height: bound };
}

/**
 * [REC-2] [REC-3] Takes a peer's answer with its highest certificates. Only the first quorum of answers to this nonce
 * counts.
 */
export function onStanding(s: PbftState, signed: Verified<StandingMessage>): void {
  const { quarantine } = s;
  const { message, sender } = signed;
  if (message.commit !== null && quarantine === null) noteCommitCertificate(s, message.commit); // PBFT-HB-3
  if (quarantine === null || quarantine.terms !== null || !equalBytes(message.nonce, quarantine.nonce)) return;
  if (quarantine.answered.has(sender)) return;
  // A liar could otherwise answer last, with the block that ends the epoch (REC-14).
  if (quarantine.answered.size >= s.quorums.quorum) return;
  quarantine.answered.add(sender);
  const { commit, prepared, stable, asked } = message;
  for (const proof of [commit, prepared, stable])
    if (proof !== null && proof.height > quarantine.proven) quarantine.proven = proof.height;
  // This replica's own signature cannot be forged.
  if (asked !== null && asked.sender === s.self)
    quarantine.viewFrom = Math.max(quarantine.viewFrom, asked.message.view);
  const bound = boundOf(s, quarantine);
  if (bound !== null) s.out.events.push({ type: 'quarantine-bounded', height: bound });
}

/**
 * [REC-2] Answers a peer in quarantine.
 * A replica that is in quarantine itself has forgotten the answer, and stays silent.
 */
export function onFetchStanding(s: PbftState, { message, sender }: Verified<FetchStanding>): void {
  const peer = peerOf(s, sender);
  if (s.quarantine !== null) return;
  // Limit the rate: the answer is large, and the sender may be faulty.
  if (peer.standingShownAt !== null && s.now - peer.standingShownAt < s.parameters.heartbeatMs) return;
  peer.standingShownAt = s.now;
  const asked = s.viewChanges.get(sender) ?? null;
  s.out.say(sender, {
    kind: 'standing',
    epoch: s.epoch,
    nonce: message.nonce,
    commit: s.headCertificate,
    prepared: s.prepared,
    stable: s.checkpoints.stable,
    asked,
  });
}

/**
 * [REC-5] Ends the quarantine once the guard has recorded the terms.
 * The replica then votes normally in its current view.
 */
export function onReadmitted(s: PbftState, { view, height }: Readmission): void {
  s.quarantine = null;
  s.ownSignatures.givenUp = Math.max(s.ownSignatures.givenUp, view);
  s.ownSignatures.view = Math.max(s.ownSignatures.view, view + 1);
  s.out.muted = false;
  s.out.events.push({ type: 'readmitted', view, height });
  s.out.lock = s.prepared; // it may have risen during the write
  pledgeAccepted(s);
}
