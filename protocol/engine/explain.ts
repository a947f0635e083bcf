// The parts of an explanation (protocol/explanation.ts) that all protocols share. These functions only read the state.
//
// No index covers undecided bundles, so the search for a transaction by its SHA-256 hashes each of them.
// An unauthenticated client can cause a search, so the work is bounded. A transaction that is not found may therefore
// still be waiting.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import { asHeight, type Hash, type Millis, plus, type ReplicaId, type View } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { BundleExplanation, Explanation } from '../explanation.ts';
import { explainDisks } from './disk-low.ts';
import { memoryCostOf } from './mempool-limits.ts';
import { forwardedAt } from './send-queue.ts';
import type { SharedState } from './state.ts';

/** The most `memoryCostOf` that one search hashes: 2,700 small transactions, which take a few milliseconds. */
export const SEARCHED_COST_MAX = 1 << 20;

/**
 * Returns the first bundle that holds the transaction, and the transaction's index.
 * Undefined if not found within the limit.
 */
export function findTransaction(
  sha256: Sha256,
  bundles: Iterable<SignedBundle>,
  digest: Hash,
): { readonly bundle: SignedBundle; readonly transaction: number } | undefined {
  let cost = 0;
  for (const bundle of bundles) {
    cost += memoryCostOf(bundle);
    if (cost > SEARCHED_COST_MAX) return undefined;

    const transaction = bundle.transactions.findIndex((each: Bytes) => equalBytes(sha256(each), digest));
    if (transaction >= 0) return { bundle, transaction };
  }
  return undefined;
}

/**
 * Returns the progress of a bundle, given its digest or that of one of its transactions.
 * Looks in these undecided blocks and in the mempool, and for a transaction also in the `others`.
 */
export function explainBundle(
  s: SharedState,
  digest: Hash,
  blocks: readonly Block[],
  others: readonly SignedBundle[] = [],
): BundleExplanation {
  const proposed = blocks.flatMap(({ bundles }) => bundles);
  const named = s.mempool.get(digest) ?? proposed.find((each) => equalBytes(each.digest, digest));
  const holder = named
    ? undefined
    : findTransaction(s.sha256, [...proposed, ...s.mempool.pooledBundles(), ...others], digest);
  const bundle = named ?? holder?.bundle;
  if (bundle === undefined) return { digest: null, transaction: null, height: null, mempool: null };

  const block = blocks.find(({ bundles }) => bundles.some((each) => equalBytes(each.digest, bundle.digest)));
  const position = s.mempool.queuePosition(bundle.digest);
  const { session, sequence, validUntil } = bundle;
  const nextSequence = s.chainState.nextSequence(s.chain, bundle, plus.height(s.chainState.height, 1));

  return {
    digest: bundle.digest,
    transaction: holder?.transaction ?? null,
    height: block?.header.height ?? null,
    mempool: position
      ? { ...position, forwardedAt: forwardedAt(s, bundle), session, sequence, nextSequence, validUntil }
      : null,
  };
}

/** Returns the latest time. The cast restores the brand that `Math.max` drops. */
export const latestTime = (...times: readonly Millis[]): Millis => Math.max(...times) as Millis;

type VotesOf = (peer: ReplicaId) => Explanation['peers'][number]['votes'];

/** Returns the fields of an explanation that do not depend on the protocol. */
export function explainSharedState(s: SharedState, view: View, votesOf: VotesOf = () => null) {
  const catchUp = s.catchUp.explain(s);
  return {
    at: s.now,
    epoch: s.epoch,
    view,
    self: s.self,
    height: s.chainState.height,
    hash: s.chainState.head.hash,
    stable: s.checkpoints.stableHeight,
    highestSeen: asHeight(Math.max(s.chainState.height, s.catchUp.trustedHeight(s))),
    mempool: { bundles: s.mempool.bundles, bytes: s.mempool.bytes },
    baseTimeoutMs: s.parameters.viewTimeoutMs,
    quorum: s.quorums.quorum,
    window: s.parameters.window,
    // A block that is decided by votes also counts as progress.
    catchUp: catchUp === null ? null : { ...catchUp, since: latestTime(catchUp.since, s.decidedAt) },
    stalls: s.stalls,
    disks: explainDisks(s),
    peers: [...s.peers]
      .sort(([a], [b]) => a - b)
      .map(([replica, peer]) => ({
        replica,
        connected: peer.connected,
        height: peer.status?.height ?? asHeight(0),
        view: peer.status?.view ?? view,
        heardAt: peer.heardAt,
        heard: peer.heard,
        votes: votesOf(replica),
      })),
  } satisfies Partial<Explanation>;
}
