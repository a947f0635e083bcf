// Finds a transaction by its SHA-256 among undecided bundles, for `synod explain`. No index covers those
// bundles, so the search hashes each transaction.
//
// An unauthenticated client can cause a search, so the work is bounded. A transaction that is not found may therefore
// still be waiting.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import type { Hash } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { costOf } from './pool-limits.ts';

/** The most `costOf` that one search hashes: 2,700 small transactions, which take a few milliseconds. */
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
    cost += costOf(bundle);
    if (cost > SEARCHED_COST_MAX) return undefined;
    const transaction = bundle.transactions.findIndex((each: Bytes) => equalBytes(sha256(each), digest));
    if (transaction >= 0) return { bundle, transaction };
  }
  return undefined;
}
