// The pool's record of a bundle, of its session and of its client.

import type { Hex, Millis } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { SessionKey } from './client-sessions.ts';

export interface PoolEntry {
  readonly bundle: SignedBundle;
  readonly client: PoolClient;
  readonly session: Queue;
  readonly arrivedAt: Millis;
  /** The counts of decided blocks and waiting bundles at arrival. They bound what a fair primary may order first. */
  readonly blocksBefore: BlockCounters;
  readonly waitingBefore: number;
  /** When the bundle was last forwarded to the primary, and when it was broadcast. */
  forwardedAt: Millis | null;
  spreadAt: Millis | null;
  /** When the bundle was first forwarded to this view's primary. Null if not yet. */
  handedAt: Millis | null;
  /** True if the bundle is in a block that was accepted in this view. */
  proposed: boolean;
}

export interface Queue {
  readonly key: SessionKey;
  readonly bySequence: Map<number, PoolEntry>;
  /** The time and block counts when the session last advanced. Its next bundle could not be ordered earlier. */
  advanced: { readonly at: Millis; readonly blocks: BlockCounters } | null;
}

export interface PoolClient {
  readonly name: Hex;
  readonly sessions: Map<SessionKey, Queue>;
  bundles: number;
  cost: number;
}

/** Counters of decided blocks. */
export interface BlockCounters {
  readonly all: number;
  /** Blocks that had room for one more bundle. */
  readonly roomy: number;
}

/** An overdue bundle, with the data that shows whether the primary is to blame. */
export interface OverdueBundle {
  readonly bundle: SignedBundle;
  readonly since: Millis;
  /** Decided blocks from this view's primary that could have held the bundle but did not. */
  readonly passedOver: BlockCounters;
  /** The number of bundles that a fair primary may order first. */
  readonly waitingBefore: number;
}
