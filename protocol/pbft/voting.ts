// [GEN-4] The only module that writes the voting state of a PBFT replica, or makes it vote. The voting state is the
// view, the accepted chain, the lock, the counted votes, the decided chain and the quarantine.
//
// Agreement rests on this state, so a bug in an optimisation must not reach it. `PbftState` therefore shows the voting
// state as read-only, and only `writable` below lifts that. The other files decide *when* a step is due, and call this
// module. The module asserts the step's condition, so a wrong call stops the replica before it signs. Diem's
// SafetyRules have the same role, but keep their own copy of the state; this module keeps none.
//
// Each step of the proved model (docs/explain/proof.md) has one function:
//
//   view-change   requestViewChange    prepared   lockIfPrepared             lose-log   restoreOwnSignatures
//   new-view      enterView            commit     pledgeCommit               forget     beginQuarantine
//   drop-base     dropBase             decided    recordCommitCertificate    answer     sendLockToPeer
//   prepare       pledgePrepare                                              readmit    requestReadmission
//
// The other functions record verified messages, move blocks along the chain, or restore the state after a restart.
// voting-effects.ts tells the lanes and the timers of each change.
//
//   decided head ◀── accepted ◀── accepted ◀── accepted (the tip)
//
// Invariants:
//   - Each accepted block extends the one before it, and all were accepted in the current view. So this replica's
//     prepares of one view lie on one chain.
//   - A block's log record is in the same Ready as its prepare, so the vote leaves only when the block is durable. The
//     signers of a certificate can therefore serve the block.
//   - A block is decided only if a commit certificate covers it. The certificate may be that of a later block.
//   - If the others have decided against an accepted block, this replica leaves the view before it votes again
//     (PBFT-PP-9).
//
// Example: the head is block 4, and blocks 5 to 7 are accepted. A commit certificate for block 6 decides blocks 5 and
// 6, even if the commits for block 5 never arrived.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import { type Certificate, isLater } from '../base/certificate.ts';
import { asView, type Height, type Hex, hexOf, next, type ReplicaId, type View } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import { CERTIFIED_RUN_MAX } from '../chain/provable.ts';
import type { Audience } from '../core.ts';
import type { Extension } from '../engine/chain-state.ts';
import { adoptState, type CheckpointState, deliver, endEpoch } from '../engine/deliver.ts';
import type { QuarantineStart } from '../engine/start.ts';
import type { EngineState } from '../engine/state.ts';
import type { Tally, VoteBox } from '../engine/votes.ts';
import { encodeStoredBlock } from '../wire/codec.ts';
import type { NewView, PrePrepare, StandingMessage, Verified, ViewChange, Vote } from '../wire/replica-messages.ts';
import { checkCertificateForConflicts } from './accuse.ts';
import { buildViewChange, encodeHardState, hardStateOf } from './hard-state.ts';
import { assertOwnViewChangeRemembered, assertOwnVoteRemembered } from './own-signatures.ts';
import { forgottenVoteHeightMax, type Quarantine, type Readmission } from './quarantine-state.ts';
import {
  acceptedBlockAt,
  isPrimary,
  lastAcceptedBlock,
  type OwnSignatures,
  type PbftState,
  pathFromHead,
  viewChangeSenders,
  votingHorizonOf,
} from './state.ts';
import { createActiveView, createChangingView, type ProposalForm, type ViewState, viewBaseOf } from './view.ts';
import * as effects from './voting-effects.ts';

// ---- write access -------------------------------------------------------------------------------------------------

/** Makes a field's read-only collection writable. */
type Unlocked<Field> =
  Field extends ReadonlyMap<infer Key, infer Value>
    ? Map<Key, Value>
    : Field extends ReadonlySet<infer Value>
      ? Set<Value>
      : Field extends ViewState['votes']
        ? VoteBox
        : Field;

type Writable<Holder> = { -readonly [Name in keyof Holder]: Unlocked<Holder[Name]> };

/** The state as its owner sees it. These are the same objects, so no copy can go stale. */
type VotingState = EngineState &
  PbftState & {
    view: Writable<ViewState>;
    chain: Extension[];
    prepared: Certificate | null;
    headCertificate: Certificate | null;
    quarantine: Writable<Quarantine> | null;
    readonly ownSignatures: Writable<OwnSignatures>;
    readonly viewChanges: Tally<Verified<ViewChange>>;
  };

const writable = (state: PbftState): VotingState => state as VotingState;

// ---- leaving a view -----------------------------------------------------------------------------------------------

/** The step `view-change`. [PBFT-VC-1] Stops voting below `view`, and asks for that view. */
export function requestViewChange(state: PbftState, view: View, reason: string): void {
  assert(view > state.view.number, 'views never go back');
  assert(mayRequestView(state, view), 'a quorum has asked for the view before');
  pledgeViewChange(writable(state), view, reason);
}

/** [PBFT-VC-2] Leaves all lower views, and pledges a view-change with the lock. */
function pledgeViewChange(s: VotingState, view: View, reason: string): void {
  assert(s.quarantine === null, 'a replica in quarantine asks for no view');
  assert(isLockAboveCommits(s), 'the lock is no earlier than any commit of this replica');

  effects.beforeViewIsRequested(s, view, reason);
  replaceView(s, createChangingView(s, view));
  persistView(s);
  s.out.pledge(buildViewChange(s));

  for (const [replica, { message }] of s.viewChanges.entries()) if (message.view < view) s.viewChanges.delete(replica);
}

/** [PBFT-VC-3] [PBFT-VC-4] True if a quorum has asked for the view before this one, as far as this replica can tell. */
function mayRequestView(s: PbftState, view: View): boolean {
  const hasQuorumAsked = s.view.mode === 'active' || viewChangeSenders(s).length >= s.quorums.quorum;
  if (hasQuorumAsked && view === next.view(s.view.number)) return true;

  // One of f+1 replicas is honest, and has obeyed the same condition.
  return viewChangeSenders(s, view).length >= s.quorums.oneHonest;
}

/** True if the lock covers the commits of this view. The lock never falls, so it also covers those of earlier views. */
function isLockAboveCommits({ view, prepared }: PbftState): boolean {
  if (prepared === null || prepared.view < view.number) return view.commitPledged.size === 0;
  return prepared.view > view.number || [...view.commitPledged].every((height) => height <= prepared.height);
}

/** Keeps a member's view-change, unless the member has asked for this view or a later one before. */
export function recordViewChange(state: PbftState, signed: Verified<ViewChange>): void {
  const s = writable(state);
  const { message, sender } = signed;
  const previous = s.viewChanges.get(sender);
  if (previous === undefined || message.view > previous.message.view)
    s.viewChanges.set(sender, String(message.view), signed);
}

/** Counts this replica's own view-change for the current view, which is now durable and signed. */
export function recordOwnViewChange(state: PbftState, signed: Verified<ViewChange>): void {
  const s = writable(state);
  assert(s.view.mode === 'changing' && signed.message.view === s.view.number, 'this replica asks for that view');

  s.view.ownViewChange = signed;
  s.viewChanges.set(s.self, String(s.view.number), signed);
}

/** Forgets all that belongs to the current view. The lock and the blocks are durable, and stay. */
function replaceView(s: VotingState, view: ViewState): void {
  discardChain(s);
  effects.beforeViewIsReplaced(s, view.number);
  s.view = view as Writable<ViewState>;
}

function persistView(s: VotingState): void {
  s.out.records.push({ type: 'hard-state', bytes: encodeHardState(hardStateOf(s)) });
}

// ---- entering a view ----------------------------------------------------------------------------------------------

/** [PBFT-NV-1] At the primary of the requested view: pledges a new-view with a quorum of the view-changes. */
export function pledgeNewView(state: PbftState): void {
  const s = writable(state);
  const { view, epoch, quorums } = s;
  const viewChanges = s.viewChanges.entriesWithKey(String(view.number)).map(([, signed]) => signed);
  assert(view.mode === 'changing' && isPrimary(s) && !view.newViewPledged, 'a primary opens its view once');
  assert(viewChanges.length >= quorums.quorum, 'a quorum has asked for the view');

  view.newViewPledged = true;
  requestLead(s);
  s.out.pledge({ kind: 'new-view', epoch, view: view.number, viewChanges: viewChanges.slice(0, quorums.quorum) });
}

/** [PBFT-PP-6] Asks the guard to record that this replica leads the current view. */
export function requestLead(state: PbftState): void {
  assert(isPrimary(state), 'only its primary leads a view');
  writable(state).out.lead = state.view.number;
}

/** [PBFT-PP-6] Lets this replica propose, because the guard has recorded that it leads the current view. */
export function beginLeading(state: PbftState): void {
  assert(isPrimary(state), 'only its primary leads a view');
  writable(state).view.leading = true;
}

/**
 * The step `new-view`. [PBFT-NV-2] Makes the view active, computes its base, and stores the new-view.
 * This replica may skip views to get there.
 */
export function enterView(state: PbftState, signed: Verified<NewView>): void {
  const s = writable(state);
  const { view, viewChanges } = signed.message;
  const isAhead = view > s.view.number || (view === s.view.number && s.view.mode === 'changing');
  const askers = new Set(viewChanges.filter(({ message }) => message.view === view).map(({ sender }) => sender));
  assert(isAhead, 'views never go back');
  assert(askers.size >= s.quorums.quorum, 'a base follows from the locks of a quorum');

  for (const { sender, message } of viewChanges) {
    if (sender === s.self) assertOwnViewChangeRemembered(s, message.view);
    if (message.prepared !== null) assertOwnVoteRemembered(s, message.prepared);
  }

  // The guard's mark may be durable before this replica's own new-view comes back.
  const leading = s.view.leading && view === s.view.number;
  replaceView(s, { ...createActiveView(s, view, signed), leading });
  for (const { message } of viewChanges) if (message.commit !== null) recordCommitCertificate(s, message.commit);

  setPendingViewBase(s);
  forgetUnreachableBlocks(s);
  persistView(s);
  effects.afterViewIsEntered(s);
}

/** Sets the base that the view's new-view names, unless that block is decided here. */
function setPendingViewBase(s: VotingState): void {
  const base = s.view.newView === null ? null : viewBaseOf(s.view.newView.message);
  if (base !== null && base.certificate.height > s.chainState.height) s.view.base = base;
}

/** [PBFT-NV-3] Accepts the blocks from the decided head up to the base, and votes for a base that is only prepared. */
export function acceptBase(state: PbftState, path: readonly Block[]): void {
  const s = writable(state);
  const { base } = s.view;
  assert(base !== null, 'the view waits for its base');

  for (const block of path) {
    const extension = s.chainState.extend(s.chain, block);
    assert(!('refused' in extension), () => `a block that a quorum prepared is valid: ${JSON.stringify(extension)}`);
    appendAcceptedBlock(s, extension);
  }

  const last = lastAcceptedBlock(s);
  assert(equalBytes(last.hash, base.certificate.hash), 'the path ends at the base');
  s.view.base = null;
  if (base.kind === 'prepared') pledgePrepare(s, last.header.height);
}

/** The step `drop-base`. [PBFT-NV-2] Lets the view start from the decided head, which the base does not extend. */
export function dropBase(state: PbftState): void {
  const s = writable(state);
  assert(s.view.base !== null, 'the view waits for its base');
  const { certificate } = s.view.base;

  if (certificate.height > s.chainState.height) {
    assert(pathFromHead(s, certificate).kind === 'apart', 'a dropped base does not extend the decided head');

    // A faulty primary can send one replica valid view-changes that show less than those it sends to others. A later
    // view may then decide against this base. But a base cannot contradict a decision of its own or an earlier view.
    const head = s.headCertificate;
    const wasDecidedBefore = head !== null && head.height >= s.chainState.height && head.view <= certificate.view;
    assert(!wasDecidedBefore, 'a prepared block extends what was decided before it: more than f replicas are faulty');
  }

  s.view.base = null;
}

// ---- accepting blocks ---------------------------------------------------------------------------------------------

/** Keeps the first proposal for a height of the active view, until the chain has reached that height. */
export function recordProposal(state: PbftState, signed: Verified<PrePrepare>): void {
  const { view } = writable(state);
  const { height } = signed.message.block.header;
  assert(signed.message.view === view.number && !view.proposed.has(height), 'a view has one proposal for a height');

  view.proposed.set(height, signed);
  view.proposals.set(height, signed);
}

/** Forgets the proposal at this height, which is now accepted or refused. */
export function removeProposal(state: PbftState, height: Height): void {
  writable(state).view.proposals.delete(height);
}

/** [PBFT-PP-5] Sends the proposal for an accepted block. Its signature is a prepare, which leaves without a write. */
export function sendProposal(state: PbftState, to: Audience, height: Height, form: ProposalForm): void {
  const s = writable(state);
  const block = acceptedBlockAt(s, height)?.block;
  assert(s.view.leading && block !== undefined, 'a primary proposes only the blocks of its accepted chain');
  assertMayPrepare(s, height);

  const whole = { kind: 'pre-prepare', epoch: s.epoch, view: s.view.number, block } as const;
  s.out.sendTo(to, form === 'whole' ? whole : { ...whole, compactBlock: form });
}

/** Appends a validated block to the chain, and writes the block and its acceptance in this view to the log. */
export function appendAcceptedBlock(state: PbftState, extension: Extension): void {
  const s = writable(state);
  const { block } = extension;
  assert(equalBytes(block.header.parent, lastAcceptedBlock(s).hash), 'an accepted block extends the tip');
  effects.beforeBlockIsAccepted(s, block);

  s.chain.push(extension);
  persistBlock(s, block);
  s.out.records.push({ type: 'accepted', height: block.header.height, hash: block.hash, view: s.view.number });
}

/** Discards the accepted chain. Its blocks stay known. */
function discardChain(s: VotingState): void {
  effects.beforeChainIsDiscarded(s);
  s.chain = [];
}

/** Keeps an undecided block whose body matches its header. The block counts only with a quorum of votes. */
export function rememberBlock(state: PbftState, block: Block, { stored } = { stored: false }): void {
  writable(state).known.set(hexOf(block.hash), { block, stored });
}

/** Writes the block to the log, unless it is there already. */
function persistBlock(s: VotingState, block: Block): void {
  if (s.known.get(hexOf(block.hash))?.stored === true) return;

  rememberBlock(s, block, { stored: true });
  s.out.records.push({ type: 'block', height: block.header.height, hash: block.hash, bytes: encodeStoredBlock(block) });
}

/** Forgets blocks to which no certificate leads. They would pile up while views fail. */
function forgetUnreachableBlocks(s: VotingState): void {
  const reachable = new Set<Hex>();
  for (const certificate of [s.prepared, s.view.base?.certificate ?? null]) {
    let hash = certificate?.hash;
    while (hash !== undefined) {
      reachable.add(hexOf(hash));
      hash = s.known.get(hexOf(hash))?.block.header.parent;
    }
  }

  for (const key of s.known.keys()) if (!reachable.has(key)) s.known.delete(key);
}

// ---- voting -------------------------------------------------------------------------------------------------------

/** The step `prepare`. [PBFT-P-1] Pledges a prepare for the accepted block at this height. */
export function pledgePrepare(state: PbftState, height: Height, { broadcast } = { broadcast: true }): void {
  const s = writable(state);
  const block = acceptedBlockAt(s, height)?.block;
  assert(block !== undefined, 'a prepare is for a block of the accepted chain');
  assertMayPrepare(s, height);

  s.ownSignatures.height = Math.max(s.ownSignatures.height, height);
  effects.beforePrepare(s, height);

  // A replica in quarantine only follows (REC-1), and a height that is known to be decided gets no vote (PBFT-CU-4).
  if (s.quarantine !== null || isCertified(s, height)) return;
  s.out.pledge({ kind: 'prepare', epoch: s.epoch, view: s.view.number, height, hash: block.hash }, { broadcast });
}

/** Asserts the condition of the step `prepare`, for a block of the accepted chain. */
function assertMayPrepare(s: PbftState, height: Height): void {
  const { view } = s;
  assert(view.mode === 'active', 'a replica does not vote in a view that it has left');
  assert(view.base === null, 'a prepared block extends the base of its view');
  assert(!view.contradicted, 'the prepares of one view lie on one chain');

  // Some heights were within a horizon earlier: the base's, at the honest replicas that prepared it first, and any
  // height that this replica has reached before.
  const wasWithinHorizon = height <= s.ownSignatures.height || height === firstVotedHeight(s);
  assert(height <= votingHorizonOf(s) || wasWithinHorizon, 'a prepared block is within the horizon');
}

/** Returns the lowest height that gets votes in this view. A vote for the base covers the blocks below it. */
function firstVotedHeight({ view }: PbftState): number {
  const base = view.newView === null ? null : viewBaseOf(view.newView.message);
  if (base === null) return 1;
  return base.kind === 'prepared' ? base.certificate.height : base.certificate.height + 1;
}

/** Pledges the prepares for the whole accepted chain, after a restart or a quarantine. */
function pledgePreparesForChain(s: VotingState): void {
  const firstHeight = firstVotedHeight(s);
  for (const { block } of s.chain) if (block.header.height >= firstHeight) pledgePrepare(s, block.header.height);
}

const isCertified = (s: PbftState, height: Height): boolean => height <= (s.headCertificate?.height ?? 0);

/** [PBFT-P-3] Counts a member's first prepare or commit at a height of the active view. */
export function recordVote(
  state: PbftState,
  { message, sender, signature }: Verified<Vote>,
): ReturnType<VoteBox['add']> {
  const { view, epoch } = writable(state);
  const isOfActiveView = view.mode === 'active' && message.epoch === epoch && message.view === view.number;
  assert(isOfActiveView, 'a vote counts only in its own view');

  return view.votes.add(message.kind, message.height, message.hash, sender, signature);
}

/** Counts this replica's own vote, which is now durable and signed, and keeps it for retransmission. */
export function recordOwnVote(state: PbftState, signed: Verified<Vote>): void {
  const { pledged } = writable(state).view;
  const { height } = signed.message;

  recordVote(state, signed);
  pledged.set(height, [...(pledged.get(height) ?? []), signed]);
}

/** [PBFT-P-2] [PBFT-C-1] Pledges a commit for each accepted block that a quorum has prepared. */
export function commitPreparedBlocks(state: PbftState): void {
  const s = writable(state);
  const isQuarantined = s.quarantine !== null;

  for (const { block } of s.chain) {
    const { height } = block.header;
    const needsNoCommit = s.view.commitPledged.has(height) || isCertified(s, height); // PBFT-CU-4
    if (needsNoCommit && !isQuarantined) continue;

    // A replica in quarantine must not vote (REC-1). It still tracks the highest certificate, which becomes its lock
    // when it is readmitted (REC-4).
    const certificate = lockIfPrepared(s, block);
    if (certificate !== undefined && !isQuarantined) pledgeCommit(s, certificate);
  }
}

/**
 * The step `prepared`. [PBFT-P-2] Returns the block's certificate if a quorum has prepared the block in this view.
 * If that certificate is the latest one, it becomes the lock.
 */
function lockIfPrepared(s: VotingState, { header, hash }: Block): Certificate | undefined {
  const certificate = s.view.votes.tryBuildCertificate('prepare', s.view.number, header.height, hash);
  if (certificate === undefined) return undefined;
  assert(certificate.signatures.length >= s.quorums.quorum, 'a quorum has prepared the block');

  effects.afterBlockIsPrepared(s, header.height);
  if (s.prepared === null || isLater(certificate, s.prepared)) s.prepared = certificate;
  return certificate;
}

/** The step `commit`. [PBFT-C-1] Pledges a commit. If the block's certificate is the lock, the same write stores it. */
function pledgeCommit(s: VotingState, certificate: Certificate): void {
  const { epoch, view, height, hash } = certificate;
  assert(s.view.mode === 'active' && view === s.view.number, 'a replica does not vote in a view that it has left');
  assert(s.prepared !== null && !isLater(certificate, s.prepared), 'the lock covers every commit');

  s.view.commitPledged.add(height);
  if (certificate === s.prepared) s.out.lock = certificate;
  s.out.pledge({ kind: 'commit', epoch, view, height, hash });
  s.out.events.push({ type: 'prepared', view, height });
}

/** Pledges the checkpoint vote that is still due after a restart or at the start of an epoch, if there is one. */
export function resumeCheckpointVote(state: PbftState): void {
  const s = writable(state);
  s.checkpoints.castScheduledVote(s);
}

// ---- deciding -----------------------------------------------------------------------------------------------------

/**
 * The step `decided`. [PBFT-C-3] Keeps the highest commit certificate, whose signatures the caller has verified.
 * Hashes below the head are not kept, but a fork there also shows at later heights.
 */
export function recordCommitCertificate(state: PbftState, certificate: Certificate): void {
  const s = writable(state);
  const { phase, signatures, height, hash } = certificate;
  assert(phase === 'commit' && signatures.length >= s.quorums.quorum, 'a quorum has committed to the block');

  checkCertificateForConflicts(s, certificate);
  assertOwnVoteRemembered(s, certificate);
  for (const decided of [s.headCertificate, { height: s.chainState.height, hash: s.chainState.head.hash }])
    assert(
      decided?.height !== height || equalBytes(decided.hash, hash),
      'a decided block never changes: more than f replicas are faulty',
    );

  if (s.headCertificate !== null && height <= s.headCertificate.height) return;
  s.headCertificate = certificate;
  s.progressAt = s.now;
}

/**
 * [PBFT-C-2] Decides all blocks that the highest commit certificate covers, if they are in the accepted chain.
 * Otherwise catch-up fetches them.
 */
export function decideCertifiedBlocks(state: PbftState): void {
  const s = writable(state);
  const certificate = s.headCertificate;
  if (certificate === null) return;

  const last = acceptedBlockAt(s, certificate.height);
  if (last === undefined || !equalBytes(last.block.hash, certificate.hash)) return;

  // The path to a view's base can be longer than the log allows. Catch-up then brings the certificates in between
  // (LOG-22).
  const count = certificate.height - s.chainState.height;
  if (count > CERTIFIED_RUN_MAX) return;

  for (const extension of s.chain.slice(0, count)) {
    // The later blocks stay in the chain, because the mempool judges by their grants (GRANT-7).
    s.chain.shift();
    decideBlock(s, extension, extension === last ? certificate : null);
  }
}

/**
 * [PBFT-CU-2] Decides a fetched block, by the rules for every block.
 * @param certificate null if the caller has linked the block by hashes to a later block with a commit certificate
 */
export function decideFetchedBlock(state: PbftState, block: Block, certificate: Certificate | null): void {
  const s = writable(state);
  if (certificate !== null) {
    assert(equalBytes(certificate.hash, block.hash), 'the certificate is that of the block');
    recordCommitCertificate(s, certificate); // PBFT-VC-2
  }

  const accepted = s.chain[0];
  if (accepted !== undefined && equalBytes(accepted.block.hash, block.hash)) {
    s.chain.shift();
    return decideBlock(s, accepted, certificate);
  }

  abandonChain(s);
  const extension = s.chainState.extend([], block);
  assert(!('refused' in extension), () => `a block with a commit certificate is valid: ${JSON.stringify(extension)}`);
  decideBlock(s, extension, certificate);
}

/** [PBFT-CU-3] Restarts the chain state, the log and the window from a stable checkpoint. */
export function installCheckpoint(state: PbftState, checkpoint: CheckpointState): void {
  const s = writable(state);
  const { hash, height } = checkpoint.certificate;

  // Unless the checkpoint is the last accepted block, this replica cannot tell whether it is on the accepted chain.
  if (equalBytes(lastAcceptedBlock(s).hash, hash)) discardChain(s);
  else abandonChain(s);

  adoptState(s, checkpoint);
  forgetVotesUpTo(s, height);
  effects.afterCheckpointIsInstalled(s);
}

/**
 * [PBFT-PP-9] Discards an accepted chain against which the others may have decided.
 * If this replica has voted for that chain, it votes no more in this view.
 */
function abandonChain(s: VotingState): void {
  if (s.chain.length > 0 && s.quarantine === null) s.view.contradicted = true;
  discardChain(s);
}

/** [PBFT-C-2] [PBFT-C-3] The only function that decides a block: makes it the head, logs it, and delivers it. */
function decideBlock(s: VotingState, extension: Extension, certificate: Certificate | null): void {
  const { block } = extension;
  const { height } = block.header;

  persistBlock(s, block);
  deliver(s, extension, certificate);
  effects.afterBlockIsDecided(s, block);
  forgetVotesUpTo(s, height);

  if (s.chainState.ended === null) {
    s.checkpoints.castScheduledVote(s);
    if (height % s.parameters.checkpointInterval === 0) s.checkpoints.takeAndVote(s, block);
    return;
  }

  assert(certificate !== null, 'nothing extends the block that ends an epoch, so its certificate is its own');
  const isReadmitted = isQuarantineOverAt(s, height);
  if (isReadmitted) s.out.events.push({ type: 'readmitted', view: s.view.number, height });
  endEpoch(s, block, certificate, isReadmitted);
}

/** [PBFT-CU-4] Forgets the votes and blocks up to a decided height, so this replica never votes there again. */
function forgetVotesUpTo(s: VotingState, decidedHeight: Height): void {
  const { votes, proposals, proposed, commitPledged, pledged } = s.view;
  effects.beforeVotesAreForgotten(s, decidedHeight);

  votes.forgetUpTo(decidedHeight);
  for (const byHeight of [proposals, proposed, commitPledged, pledged])
    for (const height of byHeight.keys()) if (height <= decidedHeight) byHeight.delete(height);
  for (const [key, { block }] of s.known) if (block.header.height <= decidedHeight) s.known.delete(key);
}

// ---- quarantine (quarantine.ts has the argument) ------------------------------------------------------------------

/** The step `forget`. [REC-1] Starts the quarantine. From now on the output drops every pledge. */
export function beginQuarantine(state: PbftState, { nonce, abstained }: QuarantineStart): void {
  const s = writable(state);
  assert(s.prepared === null && s.chain.length === 0, 'a quarantine begins without a memory');

  s.quarantine = {
    nonce,
    answered: new Set(),
    // Every voter of this epoch has decided its start block, and votes only above that block (REC-10).
    proven: s.chainState.document.start.height,
    viewFrom: (abstained.view ?? -1) + 1,
    signedHeight: abstained.height,
    since: s.now,
    askAt: s.now,
    terms: null,
    isReadmissionRequested: false,
  };
  muteIfQuarantined(s);
}

/** [REC-1] Makes the current output drop all pledges, exactly if this replica is in quarantine. */
export function muteIfQuarantined(state: PbftState): void {
  writable(state).out.muted = state.quarantine !== null;
}

/** The step `answer`. [REC-2] Shows a peer the lock and the highest certificates, in answer to its nonce. */
export function sendLockToPeer(state: PbftState, peer: ReplicaId, nonce: Bytes): void {
  const s = writable(state);
  assert(s.quarantine === null, 'a replica in quarantine has forgotten its lock');
  assert(isLockAboveCommits(s), 'the lock is no earlier than any commit of this replica');

  s.out.sendTo(peer, {
    kind: 'standing',
    epoch: s.epoch,
    nonce,
    commit: s.headCertificate,
    prepared: s.prepared,
    stable: s.checkpoints.stable,
    asked: s.viewChanges.get(peer) ?? null,
  });
}

/** [REC-3] Raises the bound on this key's forgotten votes by a peer's answer. */
export function recordQuarantineAnswer(state: PbftState, { message, sender }: Verified<StandingMessage>): void {
  const { quarantine, self } = writable(state);
  assert(quarantine !== null && equalBytes(message.nonce, quarantine.nonce), 'the peer has answered after the loss');

  const { commit, prepared, stable, asked } = message;
  quarantine.answered.add(sender);
  for (const proof of [commit, prepared, stable])
    if (proof !== null && proof.height > quarantine.proven) quarantine.proven = proof.height;

  // This replica's own signature cannot be forged.
  if (asked?.sender === self) quarantine.viewFrom = Math.max(quarantine.viewFrom, asked.message.view);
}

/** [REC-4] Sets the terms of the return, once the chain has passed every height that this key may have signed. */
export function maybeSetReadmissionTerms(state: PbftState): void {
  const { quarantine, headCertificate, prepared, chainState } = writable(state);
  if (quarantine === null || quarantine.terms !== null) return;

  const bound = forgottenVoteHeightMax(state, quarantine);
  if (bound === null || headCertificate === null) return;
  if (headCertificate.height <= bound || chainState.height < headCertificate.height) return;

  // The lock must be later than every commit of this key, so that no view-change denies one of them (ACC-3).
  if (prepared === null || prepared.height <= bound) return;

  quarantine.terms = { view: asView(Math.max(headCertificate.view, quarantine.viewFrom - 1)), height: bound };
}

/** The step `readmit`. [REC-4] Asks the guard to record the terms, and to take the prepared certificate as the lock. */
export function requestReadmission(state: PbftState): void {
  const s = writable(state);
  const { quarantine, prepared } = s;
  assert(quarantine?.terms != null, 'a quorum has answered, and a block above the bound is decided');
  assert(prepared !== null && prepared.height > quarantine.terms.height, 'a block above the bound is prepared');
  assert(s.view.number > quarantine.terms.view, 'the replica gives up the views up to that of the decision');

  quarantine.isReadmissionRequested = true;
  s.out.readmit = { ...quarantine.terms, prepared };
}

/** [REC-5] Ends the quarantine, because the guard has recorded the terms. The replica then votes in its view. */
export function endQuarantine(state: PbftState, { view, height }: Readmission): void {
  const s = writable(state);
  s.quarantine = null;
  muteIfQuarantined(s);

  s.ownSignatures.givenUp = Math.max(s.ownSignatures.givenUp, view);
  s.ownSignatures.view = Math.max(s.ownSignatures.view, view + 1);
  s.out.events.push({ type: 'readmitted', view, height });

  // The lock may have risen during the guard's write.
  s.out.lock = s.prepared;
  pledgePreparesForChain(s);
}

/**
 * [REC-14] True if the block that ends the epoch was decided after the loss of memory.
 * The key has then signed nothing in a later epoch.
 */
const isQuarantineOverAt = ({ quarantine, quorums }: PbftState, end: Height): boolean =>
  quarantine !== null &&
  quarantine.answered.size >= quorums.quorum &&
  end > Math.max(quarantine.proven, quarantine.signedHeight);

// ---- restarting (recover.ts reads the log and the guard) ----------------------------------------------------------

/**
 * The step `lose-log`. [REC-6] [REC-9] Takes the bounds on what this key has signed.
 * They include the views that the key has given up, in which the guard refuses votes.
 */
export function restoreOwnSignatures(state: PbftState, bounds: OwnSignatures): void {
  assert(state.headCertificate === null, 'the bounds are known before a certificate is checked against them');
  Object.assign(writable(state).ownSignatures, bounds);
}

/** Takes the lock from the guard's file. */
export function restoreLock(state: PbftState, lock: Certificate | null): void {
  assert(state.prepared === null, 'a lock never falls');
  writable(state).prepared = lock;
}

/** Returns to the view in which this replica was voting. */
export function restoreActiveView(state: PbftState, view: View, newView: Verified<NewView> | null): void {
  restoreView(writable(state), createActiveView(state, view, newView));
}

/**
 * Returns to the view for which this replica was asking.
 * @param request the stored view-change, to be pledged again with the same bytes; null to pledge nothing
 */
export function restoreRequestedView(state: PbftState, view: View, request: ViewChange | null): void {
  const s = writable(state);
  assert(request === null || request.view === view, 'the stored view-change is for that view');

  restoreView(s, createChangingView(s, view));
  if (request !== null) s.out.pledge(request);
}

/**
 * Asks for the view after the highest one in the log or the guard, because this replica cannot continue that view.
 * The caller has seen that this replica entered or led that view, so a quorum had asked for it.
 */
export function abandonRestoredView(state: PbftState, reason: string): void {
  const restoredView = asView(Math.max(state.view.number, state.ownSignatures.view));
  pledgeViewChange(writable(state), next.view(restoredView), reason);
}

function restoreView(s: VotingState, view: ViewState): void {
  assert(view.number >= s.view.number && s.chain.length === 0, 'a view is restored before its chain');
  s.view = view as Writable<ViewState>;
}

/**
 * [PBFT-PP-8] Accepts again the blocks that this replica had accepted in the active view, and pledges their prepares.
 * None may be left out: a vote also covers ancestors, and a forgotten block would let this replica accept another chain
 * in the same view (ADR 1).
 */
export function restoreChain(state: PbftState, blocks: readonly Block[]): void {
  const s = writable(state);
  const chain: Extension[] = [];
  for (const block of blocks) {
    const extension = s.chainState.extend(chain, block);
    if ('refused' in extension) break;
    chain.push(extension);
  }

  // If the base was not reached, nothing above it was accepted.
  setPendingViewBase(s);
  const baseHash = s.view.base?.certificate.hash;
  if (baseHash !== undefined && !chain.some(({ block }) => equalBytes(block.hash, baseHash))) return;

  s.view.base = null;
  s.chain = chain;
  pledgePreparesForChain(s);
}
