// Reports the progress of one height or one bundle (list of transactions) at a PBFT replica, for `synod explain`.
// These functions only read the state.
//
// They see only what the core holds: the pool, the undecided blocks, and the votes of the current view. For a decided
// block or bundle the caller must ask the log.

import { equalBytes } from '../../crypto/bytes.ts';
import { type Hash, type Height, plus, type ReplicaId } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { findTransaction } from '../engine/search.ts';
import { forwardedAt } from '../engine/send-queue.ts';
import type { BundleExplanation, Candidate, HeightExplanation } from '../explanation.ts';
import { acceptedAt, hexOf, type PbftState } from './state.ts';

export function explainHeight(s: PbftState, height: Height): HeightExplanation {
  const candidates = height > s.chainState.height ? candidatesAt(s, height) : [];
  return { height, stage: stageOf(s, height, candidates), view: s.view.number, candidates };
}

function stageOf(s: PbftState, height: Height, candidates: readonly Candidate[]): HeightExplanation['stage'] {
  if (height < s.lowest) return 'pruned';
  if (height <= s.chainState.height) return 'decided';
  if (height <= (s.headCertificate?.height ?? 0)) return 'committed';
  const prepared = candidates.some(
    ({ prepares, preparedAt }) => preparedAt !== null || prepares.length >= s.quorums.quorum,
  );
  if (prepared) return 'prepared';
  return candidates.length > 0 ? 'proposed' : 'unknown';
}

function candidatesAt(s: PbftState, height: Height): Candidate[] {
  const accepted = acceptedAt(s, height)?.block;
  const proposed = s.view.proposed.get(height)?.message.block;
  const hashes: Hash[] = [];
  for (const hash of [accepted?.hash, proposed?.hash, ...s.view.votes.hashes(height)])
    if (hash !== undefined && !hashes.some((other) => equalBytes(other, hash))) hashes.push(hash);
  return hashes.map((hash) => {
    const isAccepted = accepted !== undefined && equalBytes(accepted.hash, hash);
    const block =
      [accepted, proposed].find((each) => each !== undefined && equalBytes(each.hash, hash)) ??
      s.known.get(hexOf(hash))?.block;
    const phases = isAccepted ? s.view.phases.get(height) : undefined;
    return {
      hash,
      accepted: isAccepted,
      block: block === undefined ? null : contents(block),
      prepares: rising(s.view.votes.voters('prepare', height, hash)),
      commits: rising(s.view.votes.voters('commit', height, hash)),
      acceptedAt: phases?.acceptedAt ?? null,
      preparedAt: phases?.preparedAt ?? null,
    };
  });
}

const contents = ({ header }: Block): NonNullable<Candidate['block']> => ({
  proposer: header.proposer,
  bundles: header.bundleCount,
  transactions: header.transactionCount,
});

const rising = (replicas: readonly ReplicaId[]): ReplicaId[] => [...replicas].sort((a, b) => a - b);

export function explainBundle(s: PbftState, digest: Hash): BundleExplanation {
  const found = bundleWith(s, digest);
  if (found === undefined) return { digest: null, transaction: null, height: null, pool: null };
  const { bundle, transaction } = found;
  const position = s.pool.position(bundle.digest);
  const next = plus.height(s.chainState.height, 1);
  return {
    digest: bundle.digest,
    transaction,
    height: heightOf(s, bundle.digest),
    pool:
      position === undefined
        ? null
        : {
            ...position,
            forwardedAt: forwardedAt(s, bundle),
            session: bundle.session,
            sequence: bundle.sequence,
            nextSequence: s.chainState.nextSequence(s.chain, bundle, next),
            validUntil: bundle.validUntil,
          },
  };
}

/** Finds a bundle in the pool or in an undecided block, by its digest or by that of one of its transactions. */
function bundleWith(s: PbftState, digest: Hash): { bundle: SignedBundle; transaction: number | null } | undefined {
  const pooled = s.pool.get(digest);
  if (pooled !== undefined) return { bundle: pooled, transaction: null };
  for (const bundle of undecided(s)) if (equalBytes(bundle.digest, digest)) return { bundle, transaction: null };
  return findTransaction(s.sha256, undecidedAndWaiting(s), digest);
}

function* undecidedAndWaiting(s: PbftState): Generator<SignedBundle> {
  yield* undecided(s);
  yield* s.pool.waiting();
  for (const { bundles, open } of s.lanes.held.values()) for (const index of open.values()) yield bundles[index]!; // its own
}

function* blocks(s: PbftState): Generator<Block> {
  for (const { block } of s.chain) yield block;
  for (const { message } of s.view.proposals.values()) yield message.block;
}

function* undecided(s: PbftState): Generator<SignedBundle> {
  for (const block of blocks(s)) yield* block.bundles;
}

function heightOf(s: PbftState, digest: Hash): Height | null {
  for (const block of blocks(s))
    if (block.bundles.some((bundle) => equalBytes(bundle.digest, digest))) return block.header.height;
  return null;
}
