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
import type { Extension } from '../engine/chain-state.ts';
import { deliver, endEpoch } from '../engine/deliver.ts';
import { encodeStoredBlock } from '../wire/codec.ts';
import { compareVotes, keepProposals } from './accuse.ts';
import { closeDecided, endAllOrders } from './lanes.ts';
import { noticeOwnVote } from './own-signatures.ts';
import { hexOf, isWaiting, type PbftState } from './state.ts';
import { noteProgress } from './suspicion.ts';

/** [PACE-3] Members count as near after this many rounds of at most this time, less the longer rounds. */
export const NEAR = { rounds: 64, roundMs: 20 } as const;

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
 */
export function append(s: PbftState, extension: Extension): void {
  const { block } = extension;
  const { height } = block.header;
  if (!isWaiting(s) && !s.view.proposed.has(height)) s.movedAt = s.now;
  s.chain.push(extension);
  store(s, block);
  s.out.records.push({ type: 'accepted', height, hash: block.hash, view: s.view.number });
  if (s.view.leading) for (const { digest } of block.bundles) s.view.taken.add(hexOf(digest));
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
 * [PBFT-C-2] [PBFT-C-3] The only function that decides a block: updates the chain state, the log and the mempool, and
 * delivers the block. [PBFT-CU-4] Forgets all undecided state of the height, so this replica never votes there again.
 */
export function decide(s: PbftState, extension: Extension, certificate: Certificate | null): void {
  const { block } = extension;
  const { height } = block.header;
  noteRound(s, height);
  store(s, block);
  deliver(s, extension, certificate);
  s.decidedAt = s.now;
  closeDecided(s, block.bundles);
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

/** [PACE-3] Measures the round of a block that this primary has proposed, and that is now decided. */
function noteRound({ view, now, parameters }: PbftState, height: Height): void {
  const acceptedAt = view.phases.get(height)?.acceptedAt;
  if (!view.leading || acceptedAt === undefined) return;
  const isNear = now - acceptedAt <= Math.min(NEAR.roundMs, parameters.heartbeatMs / 5);
  view.nearRounds = Math.max(0, Math.min(2 * NEAR.rounds, view.nearRounds + (isNear ? 1 : -1)));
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
  for (const map of [s.view.proposals, s.view.proposed]) for (const at of map.keys()) if (at <= height) map.delete(at);
  for (const map of [s.view.commitPledged, s.view.pledged, s.view.phases, s.view.compactBlocks, s.view.sent])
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

/** Discards the accepted chain; its blocks stay known. Their bundles are still in the lanes, for a later block. */
export function giveUpChain(s: PbftState): void {
  s.view.taken.clear();
  endAllOrders(s);
  s.chain = [];
  s.mayPropose = true;
}
