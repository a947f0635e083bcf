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
//   4. Readmission. The vote guard records the terms, and takes the prepared certificate as the lock. Then the replica
//      votes again.
//
// Invariants:
//   - In quarantine the output drops every pledge, and the replica counts among the f faulty ones.
//   - Every height comes from a certificate, so a liar cannot raise the bound. A liar can show too little, but an
//     honest answer makes up for that.
//   - Each new vote has a higher view and a greater height than every forgotten vote, so the two cannot conflict.
//
// Example: the window is 8, and the answers prove height 100, so the bound is 132. The others decide block 133 in
// view 2. They then change to view 3, and the replica votes there.
//
// WHY THE FORGOTTEN VOTES ARE HARMLESS
//
// A theorem prover checks this argument (docs/explain/proof.md). ADR 6 has its assumptions. Let r be the replica, t the
// moment when its last process ended, q the size of a quorum, and W the window. Let Q be the q other replicas that
// answered r's fresh nonce. They answered after t, and at least q - f of them are honest.
//
// *Intersection.* Let C be any q replicas that signed something before t. C has at least q - f - 1 honest replicas
// other than r. If f are faulty, there are at most n - 1 - f honest others. Since 2q > n + f, we have (q - f - 1) + (q
// - f) > n - 1 - f. So C and Q share an honest replica other than r.
//
// *The bound.* An honest replica ignores votes and proposals more than 4 W above its decided height (PBFT-PP-2). The
// exception is the base of a view, but honest replicas first voted for that block as a proposal. So every honest vote
// before t is at most 4 W above a height that an honest replica had decided before t. That height has q commits, and
// one of their signers is honest, not r, and in Q. Before that signer committed, it durably held a prepared certificate
// at least as high, and its lock is never lower than a decided block. If the signer has left a quarantine since, it has
// a commit certificate or a stable checkpoint above that height. An answer includes all three.
//
// *Above the bound.* Let D be a block above the bound, with a commit certificate. That certificate has no vote of r. So
// q others have decided D and all blocks below, and the honest ones remember. Any q view-changes for a later view
// include one of those honest replicas, whatever r reports. In D's own view, any prepared certificate shares an honest
// signer other than r with D's, and so lies on D's chain. r has never voted above D, so it may vote at heights above
// the bound.
//
// *Views.* A view-change has no height, and a forgotten one can still appear in a new-view. So r must not sign a commit
// in a lower view now. A second view-change for the same view, with other certificates, would prove r guilty (ACC-1).
// Two facts bound the views that r may have requested, even if no peer received the requests.
//
// First, no honest replica requests a view more than one above a view that a quorum has requested. View 0 counts as
// requested. The cases are:
//   - A replica requests the view after one that it is active in, or has led. That view's new-view holds q requests.
//   - A replica requests the view after one that q replicas request (PBFT-VC-4).
//   - A replica joins f+1 others (PBFT-VC-3). One of those is honest, and its earlier request obeyed the limit.
//   - A lone requester only makes the others suspect the primary, which leads to the cases above (PBFT-VC-6).
//   - After a restart, a replica retransmits its request with the same bytes, even if the log lost it (GRD-18).
//   - A replica in quarantine requests nothing.
//
// Second, a view that q replicas requested before t is no higher than D's view. Those q and the signers of D's commits
// share an honest replica other than r. That replica voted for D after t, since D is above the bound, and views never
// go back. By this same argument, they do not even go back across a quarantine.
//
// So r never requested a view above D's view plus one. That view comes from a certificate, so a liar cannot push it out
// of reach. r votes again in a view u above D's, which the others opened without r, and requests only views above u:
//
//   before t                              after the return      why they do not conflict
//   vote or proposal, up to D's view      from view u           the views and the heights differ
//   view-change up to D's view + 1        commit from view u    a view-change denies only commits of lower views
//   view-change up to u                   view-change above u   the views differ; D's view + 1 is marked as used
//   new-view or lead, up to D's view      above u               the views differ
//   checkpoint up to the bound            above the bound       the heights differ
//   commit                                view-change above u   it shows the later lock P (see below)
//
// A new-view, even that of u, may contain a forgotten view-change for a view w up to u. That view-change correctly
// reports r's commits in views below w, because r signed all of those before t. If an answer or r's surviving log shows
// a view that r has requested, that view counts too, but it never exceeds the limit above.
//
// *The lock.* A view-change that shows less than a commit of the same key is evidence (ACC-3), and r may have forgotten
// such a commit. So r returns only with a prepared certificate P above the bound, built from prepares that it received
// while following. Each commit of r had q prepares before t, and one of their honest signers, other than r, also
// prepared P after t. So P's view is not lower, and its height is greater. The write that ends the quarantine makes P
// the guard's lock, so neither a crash nor a lost log can remove P.
//
// ACROSS EPOCHS
//
// No machine checks the conclusions of this section. Views and marks restart with each epoch (GRD-10), while heights
// continue. So the argument above applies to one epoch, with its members, its quorum q and its window W. The epoch's
// starting block E counts as decided in that epoch.
//
// *The bound is at least E + 4 W.* A replica votes in an epoch only after it has decided E. So before the epoch's first
// decision, no honest vote is above E + 4 W. An answer from a new epoch may prove no height at all, so the bound counts
// from E.
//
// *The end of the epoch alone does not end a quarantine.* r cannot know whether it has signed anything in e+1. The lost
// marks may belong to e+1, while the surviving or restored log ends in e. So the quarantine continues, and r asks the
// members of e+1 again. The same argument applies there, since it never assumes that r has signed nothing.
//
// *A finished quarantine stays finished.* To be readmitted in e, r has decided a block D of e above the bound B.
// Suppose that r had signed something in e+1 before t. Then r had decided E', the last block of e, with the commits of
// q members of e. One of those is honest, not r, and among the q that answered in e. That member showed a prepared
// certificate of E' or later, so B is above E'. But e has no block above E' (EPO-9), so D cannot exist. Hence r had
// signed nothing in e+1, and may start there like any member, in view 0 and without marks. If the end of the quarantine
// is not durable in the guard's file before e ends, the quarantine continues.
//
// *An end that comes after the answers does end it* (REC-14). Otherwise one operator could restart the quarantine for
// ever, by ending an epoch in every checkpoint interval. Suppose again that r had signed something in e+1 or later
// before t. Then E' was decided before t, and an honest member among the q that answered in e showed its certificate.
// So if every answer proves less than the height of E', r has signed nothing after e. r needs one round trip in an
// epoch for that, and no view change. r never votes in e: the guard enters e+1 first, and a crash before that write
// leaves the quarantine as it was.
//
// *Keys.* A new key has its own sign-state, so replacing the key also ends a quarantine. But a lost disk loses the
// files of all the replica's keys. So repairs and backups create a quarantine for every key of the config, in epoch 0,
// and a start opens it at the log's epoch. A replica in quarantine counts among the f faults of every epoch in which it
// is a member.
//
// REJECTED ALTERNATIVES
//   - *A stable checkpoint above the bound, as in Castro and Liskov's proactive recovery (OSDI 2000).* A checkpoint
//     implies a commit certificate, comes later, and adds nothing, since a vote here covers all blocks below.
//   - *The key's votes that peers hold.* Votes in transit, or held by a liar, would be missing.
//   - *The views that peers claim to be in.* One liar could name any number.
//   - *A readmission decided in the log, or an incarnation number in every view-change.* Either would cancel old
//     statements explicitly. The first changes the replicated state, and the second lets a replica sign two
//     view-changes without producing evidence. Bounds need neither.
//   - *A wait by the clock.* Nothing bounds how late a message comes.

import { equalBytes } from '../../crypto/bytes.ts';
import { asHeight, asView, type Epoch, plus } from '../base/types.ts';
import type { RecoveredLog } from '../chain/log-records.ts';
import { chargeBudget, hasBudgetOrSchedule } from '../engine/budget.ts';
import { certificateBytesMax } from '../wire/certificate.ts';
import type { FetchStanding, StandingMessage, Verified } from '../wire/replica-messages.ts';
import { decodeHardState } from './hard-state.ts';
import { forgottenVoteHeightMax, type Quarantine, type Readmission } from './quarantine-state.ts';
import { isPrimary, type PbftState, peerOf } from './state.ts';
import {
  maybeSetReadmissionTerms,
  recordCommitCertificate,
  recordQuarantineAnswer,
  requestReadmission,
  sendLockToPeer,
} from './voting.ts';

/**
 * Returns the view and the highest accepted height in a surviving log.
 * Call this before following the chain overwrites them.
 */
export function lastLoggedPosition({ hardState, accepted }: RecoveredLog, epoch: Epoch): Readmission {
  const hard = hardState === null ? undefined : decodeHardState(hardState);
  const height = accepted.at(-1)?.height ?? asHeight(0);

  // Views restart in each epoch, so the view of another epoch does not count.
  return { view: hard?.epoch === epoch ? hard.view : asView(0), height };
}

/**
 * [REC-2] Repeats the request to peers that have not answered.
 * [REC-4] Asks for readmission once the view is high enough.
 */
export function advanceQuarantine(s: PbftState, quarantine: Quarantine): void {
  if (s.now >= quarantine.askAt && quarantine.terms === null) {
    quarantine.askAt = plus.millis(s.now, 2 * s.parameters.heartbeatMs);
    for (const [replica, { connected }] of s.peers)
      if (connected && !quarantine.answered.has(replica))
        s.out.sendTo(replica, { kind: 'fetch-standing', epoch: s.epoch, nonce: quarantine.nonce });
  }

  maybeSetReadmissionTerms(s);
  const { terms } = quarantine;
  if (terms === null || quarantine.isReadmissionRequested) return;

  // Wait until the others have entered a view above the terms. This replica sends no view-change for that: if nobody
  // received it, another loss of memory would leave no trace of it (REC-5).
  if (s.view.number <= terms.view || isPrimary(s)) return;
  requestReadmission(s);
}

/**
 * [REC-2] [REC-3] Takes a peer's answer with its highest certificates. Only the first quorum of answers to this nonce
 * counts.
 */
export function onStanding(s: PbftState, signed: Verified<StandingMessage>): void {
  const { quarantine } = s;
  const { message, sender } = signed;

  // Outside a quarantine, the answer brings a commit certificate that this follower has missed (PBFT-HB-3).
  if (message.commit !== null && quarantine === null) recordCommitCertificate(s, message.commit);

  if (quarantine === null || quarantine.terms !== null || !equalBytes(message.nonce, quarantine.nonce)) return;
  if (quarantine.answered.has(sender)) return;

  // Only the first quorum counts. A liar could otherwise answer last, with the block that ends the epoch (REC-14).
  if (quarantine.answered.size >= s.quorums.quorum) return;

  recordQuarantineAnswer(s, signed);
  const bound = forgottenVoteHeightMax(s, quarantine);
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
  const wasAnsweredLately = peer.standingShownAt !== null && s.now - peer.standingShownAt < s.parameters.heartbeatMs;
  if (wasAnsweredLately || !hasBudgetOrSchedule(s, sender, 'repeat')) return;

  chargeBudget(s, sender, 'repeat', 3 * certificateBytesMax(s.quorums.quorum));
  peer.standingShownAt = s.now;
  sendLockToPeer(s, sender, message.nonce);
}
