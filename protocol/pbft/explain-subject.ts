// Reports the progress of one height or one bundle at a PBFT replica, for `synod why`.
// These functions only read the state.
//
// They see only what the core holds: the mempool, the undecided blocks, and the votes of the current view. For a
// decided block or bundle the caller must ask the log.

import { equalBytes } from '../../crypto/bytes.ts';
import type { Hash, Height, ReplicaId } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import { explainBundle } from '../engine/explain.ts';
import type { BundleExplanation, CandidateBlock, HeightExplanation } from '../explanation.ts';
import { allBatches } from './lanes.ts';
import { acceptedBlockAt, hexOf, type PbftState } from './state.ts';

export function explainHeight(s: PbftState, height: Height): HeightExplanation {
  const candidates = height > s.chainState.height ? candidateBlocksAt(s, height) : [];
  return { height, stage: stageOf(s, height, candidates), view: s.view.number, candidates };
}

function stageOf(s: PbftState, height: Height, candidates: readonly CandidateBlock[]): HeightExplanation['stage'] {
  if (height < s.lowest) return 'pruned';
  if (height <= s.chainState.height) return 'decided';
  if (height <= (s.headCertificate?.height ?? 0)) return 'committed';

  const isPrepared = candidates.some(
    ({ prepares, preparedAt }) => preparedAt !== null || prepares.length >= s.quorums.quorum,
  );
  if (isPrepared) return 'prepared';
  return candidates.length > 0 ? 'proposed' : 'unknown';
}

function candidateBlocksAt(s: PbftState, height: Height): CandidateBlock[] {
  const accepted = acceptedBlockAt(s, height)?.block;
  const proposed = s.view.proposed.get(height)?.message.block;

  const hashes: Hash[] = [];
  for (const hash of [accepted?.hash, proposed?.hash, ...s.view.votes.votedHashes(height)])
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
      block: block === undefined ? null : summarizeBlock(block),
      prepares: sortedIds(s.view.votes.voters('prepare', height, hash)),
      commits: sortedIds(s.view.votes.voters('commit', height, hash)),
      acceptedAt: phases?.acceptedAt ?? null,
      preparedAt: phases?.preparedAt ?? null,
    };
  });
}

const summarizeBlock = ({ header }: Block): NonNullable<CandidateBlock['block']> => ({
  proposer: header.proposer,
  bundles: header.bundleCount,
  transactions: header.transactionCount,
});

const sortedIds = (replicas: readonly ReplicaId[]): ReplicaId[] => [...replicas].sort((a, b) => a - b);

/** Returns the progress of a bundle that is accepted, proposed, pooled or in a lane. */
export function explainUndecidedBundle(s: PbftState, digest: Hash): BundleExplanation {
  const proposals = [...s.view.proposals.values()].map(({ message }) => message.block);
  const open = allBatches(s).flatMap(({ bundles, openBundles }) =>
    [...openBundles.values()].map((index) => bundles[index]!),
  );
  return explainBundle(s, digest, [...s.chain.map(({ block }) => block), ...proposals], open);
}
