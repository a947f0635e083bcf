// The chain of accepted blocks above the decided head (`s.chain`), and how its blocks are added, decided and discarded.
// The other rules of this folder say when, and this file does it.
//
//   decided head ◀── accepted ◀── accepted ◀── accepted (the tip)
//
// `accept` adds a block at the tip, and pledges a prepare for it. `decide` makes the lowest block the head.
// `giveUpChain` discards all accepted blocks, at a view change or if the others have decided another chain.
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

import { equalBytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import type { Certificate } from '../base/certificate.ts';
import type { Height } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import { enterLane, keep, leaveLanes, referenceOf } from '../engine/bodies.ts';
import type { Extension } from '../engine/chain-state.ts';
import { deliver, endEpoch } from '../engine/deliver.ts';
import { noteDecided, noteProposed } from '../engine/forward.ts';
import { encodeStoredBlock } from '../wire/codec.ts';
import { compareVotes, keepProposals } from './accuse.ts';
import { noticeOwnVote } from './own-signatures.ts';
import { noteRound } from './rounds.ts';
import { hexOf, isWaiting, type PbftState } from './state.ts';
import { noteProgress } from './suspicion.ts';

/**
 * [PBFT-P-1] Appends the block and pledges its prepare.
 * [PBFT-CU-4] A height that is known to be decided gets no prepare.
 */
export function accept(s: PbftState, extension: Extension, { broadcast }: { broadcast: boolean }): void {
  append(s, extension);
  const { height } = extension.block.header;
  s.ownSignatures.height = Math.max(s.ownSignatures.height, height);
  s.view.phases.set(height, { acceptedAt: s.now, preparedAt: null });
  if (s.headCertificate !== null && height <= s.headCertificate.height) return;
  s.out.pledge(
    { kind: 'prepare', epoch: s.epoch, view: s.view.number, height, hash: extension.block.hash },
    { broadcast },
  );
}

/**
 * Appends the block to the chain, and writes the block and its acceptance in this view to the log.
 * Its bundles leave the lanes.
 */
export function append(s: PbftState, extension: Extension): void {
  const { block } = extension;
  const { height } = block.header;
  if (!isWaiting(s) && !s.view.proposed.has(height)) s.movedAt = s.now;
  s.chain.push(extension);
  store(s, block);
  s.out.records.push({ type: 'accepted', height, hash: block.hash, view: s.view.number });
  // A backup without bundles of its own need not compute the references.
  const references = s.bodies.kept.size === 0 ? [] : block.bundles.map((bundle) => referenceOf(s.sha256, bundle));
  noteProposed(s, references, height);
  for (const reference of references) leaveLanes(s, reference);
}

function store(s: PbftState, block: Block): void {
  const key = hexOf(block.hash);
  const known = s.known.get(key);
  if (known?.stored === true) return;
  s.known.set(key, { block, stored: true });
  const bytes = encodeStoredBlock(block);
  s.out.records.push({ type: 'block', height: block.header.height, hash: block.hash, bytes });
}

/**
 * [PBFT-C-3] Keeps the highest commit certificate.
 * Hashes below the head are not kept, but a fork there also shows at later heights.
 */
export function noteCommitCertificate(s: PbftState, certificate: Certificate): void {
  compareVotes(s, certificate);
  noticeOwnVote(s, certificate);
  for (const decided of [s.headCertificate, { height: s.chainState.height, hash: s.chainState.head.hash }])
    assert(
      decided?.height !== certificate.height || equalBytes(decided.hash, certificate.hash),
      'a decided block never changes: more than f replicas are faulty',
    );
  if (s.headCertificate !== null && certificate.height <= s.headCertificate.height) return;
  s.headCertificate = certificate;
  s.movedAt = s.now;
}

/**
 * [PBFT-C-2] [PBFT-C-3] The only function that decides a block: updates the chain state, the log and the pool, and
 * delivers the block. [PBFT-CU-4] Forgets all undecided state of the height, so this replica never votes there again.
 */
export function decide(s: PbftState, extension: Extension, certificate: Certificate | null): void {
  const { block } = extension;
  const { height } = block.header;
  noteRound(s, height);
  store(s, block);
  deliver(s, extension, certificate);
  s.decidedAt = s.now;
  noteDecided(s, block.bundles, s.suspicion.allowedMs);
  noteProgress(s);
  s.mayPropose = true;
  forgetUndecided(s, height);
  if (s.chainState.ended !== null) {
    assert(certificate !== null, 'nothing extends the block that ends an epoch, so its certificate is its own');
    const isReadmitted = endsQuarantine(s, height);
    if (isReadmitted) s.out.events.push({ type: 'readmitted', view: s.view.number, height });
    return endEpoch(s, block, certificate, isReadmitted);
  }
  s.checkpoints.sayResumed(s);
  if (height % s.parameters.checkpointInterval === 0) s.checkpoints.take(s, block);
}

/**
 * [REC-14] True if the block that ends the epoch was decided after the loss of memory.
 * The key has then signed nothing in a later epoch.
 */
const endsQuarantine = ({ quarantine, quorums }: PbftState, end: Height): boolean =>
  quarantine !== null &&
  quarantine.answered.size >= quorums.quorum &&
  end > Math.max(quarantine.proven, quarantine.signedHeight);

/** Forgets the votes, proposals and blocks up to a height that is now decided. */
export function forgetUndecided(s: PbftState, height: Height): void {
  keepProposals(s, height);
  s.view.votes.forgetUpTo(height);
  s.carrying.forget(height);
  for (const map of [s.view.proposals, s.view.proposed]) for (const at of map.keys()) if (at <= height) map.delete(at);
  for (const set of [s.view.commitPledged, s.view.outlined])
    for (const at of set) if (at <= height) set.delete(at as Height); // a height
  for (const map of [s.view.pledged, s.view.phases, s.view.outlines, s.view.risks])
    for (const at of map.keys()) if (at <= height) map.delete(at);
  for (const [key, { block }] of s.known) if (block.header.height <= height) s.known.delete(key);
}

/** [PBFT-CU-2] Decides a fetched block that a commit certificate covers, by the rules for every block. */
export function decideFetched(s: PbftState, block: Block, certificate: Certificate | null): void {
  if (certificate !== null) noteCommitCertificate(s, certificate); // PBFT-VC-2
  const accepted = s.chain[0];
  if (accepted !== undefined && equalBytes(accepted.block.hash, block.hash)) {
    s.chain.shift();
    return decide(s, accepted, certificate);
  }
  // Drop the accepted blocks: the others decided a different one.
  // PBFT-PP-9: in quarantine it has voted for neither
  if (accepted !== undefined && s.quarantine === null) s.view.contradicted = true;
  giveUpChain(s);
  const extension = s.chainState.extend([], block);
  assert(!('refused' in extension), () => `a block with a commit certificate is valid: ${JSON.stringify(extension)}`);
  decide(s, extension, certificate);
}

/**
 * [PBFT-NV-6] Discards the accepted chain; its blocks stay known. Their bundles go into the lane of their proposer, so
 * that a later primary can propose them again. A member sends only its own bundles anew, because a faulty proposer may
 * have padded its blocks.
 */
export function giveUpChain(s: PbftState): void {
  for (const { header, bundles } of s.chain.map(({ block }) => block)) {
    s.carrying.forget(header.height);
    for (const bundle of bundles) {
      keep(s, bundle, header.proposer);
      enterLane(s, header.proposer, bundle, false);
    }
  }
  s.chain = [];
  s.mayPropose = true;
}
