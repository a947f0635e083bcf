// The limits of the mempool, and the cost of a bundle.
//
// The cost is memory, and not bytes on the wire, because many tiny transactions take far more memory than their bytes.
// mempool.ts, pbft/lanes.ts and explain.ts all count with this cost.

import type { SignedBundle } from '../chain/bundle.ts';

export const MEMPOOL_LIMITS = {
  mempoolBundlesMax: 16_384,
  /** In bytes of memory (`memoryCostOf`). */
  mempoolCostMax: 160 << 20,
  /** How far a session's sequence number may run ahead of its last decided one. */
  sessionWindowMax: 4_096,
  /** [LINK-40] An early bundle is admitted only within this part of the mempool's limits, and of its client's. */
  earlyShare: 0.25,
  /** [LINK-40] For how many view timeouts an early bundle waits for its session to advance. */
  earlyTimeoutsMax: 8,
} as const;

/** The memory overhead of a transaction: a view of its bytes, and its leaf hash (350 bytes of heap, measured). */
const TRANSACTION_COST = 384;

/**
 * Returns a bundle's memory use in bytes.
 * A thousand one-byte transactions take 3 KiB on the wire, but a hundred times that in memory.
 */
export const memoryCostOf = ({ payload, transactions }: SignedBundle): number =>
  payload.length + TRANSACTION_COST * transactions.length;
