// The bounds of the pool, and what a bundle counts against them.

import type { SignedBundle } from '../chain/bundle.ts';

export const POOL_LIMITS = {
  poolBundlesMax: 16_384,
  /** In bytes of memory (`costOf`). */
  poolCostMax: 160 << 20,
  /** How far ahead of the last decided one a session's sequence may run. */
  sessionWindowMax: 4_096,
} as const;

/** Memory that a transaction takes beside its bytes: a view of them, and the hash of its leaf (350 bytes of heap, measured). */
const TRANSACTION_COST = 384;

/** Bytes of memory that a bundle takes. Its length says little: a thousand transactions of one byte each are 3 KiB of it, and a hundred times that here. */
export const costOf = ({ payload, transactions }: SignedBundle): number =>
  payload.length + TRANSACTION_COST * transactions.length;
