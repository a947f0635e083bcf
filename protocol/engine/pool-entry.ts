// The pool's record of a bundle, of its session and of its client.

import type { Hex, Millis } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import type { SessionKey } from './client-sessions.ts';

export interface Entry {
  readonly bundle: SignedBundle;
  readonly client: Client;
  readonly session: Queue;
  readonly arrivedAt: Millis;
  /** Blocks decided here, and bundles waiting here, when it came: what a fair primary may put before it. */
  readonly blocksBefore: Blocks;
  readonly waitingBefore: number;
  /** When it was last handed on to the primary, and to everyone. */
  forwardedAt: Millis | null;
  spreadAt: Millis | null;
  /** When it was first handed on to the primary of this view; null: not yet. */
  handedAt: Millis | null;
  /** It stands in a block that was accepted in this view. */
  proposed: boolean;
}

export interface Queue {
  readonly key: SessionKey;
  readonly bySequence: Map<number, Entry>;
  /** When the session last moved, and the blocks until then: only from then on could its next bundle be ordered. */
  advanced: { readonly at: Millis; readonly blocks: Blocks } | null;
}

export interface Client {
  readonly name: Hex;
  readonly sessions: Map<SessionKey, Queue>;
  bundles: number;
  cost: number;
}

/** Counters of decided blocks. */
export interface Blocks {
  readonly all: number;
  /** Those that had room for one more bundle. */
  readonly roomy: number;
}

/** A bundle that has waited, with what says whether the primary is to blame. */
export interface Waiting {
  readonly bundle: SignedBundle;
  readonly since: Millis;
  /** Blocks that were decided without it, while it could have stood in them and this view's primary proposed. */
  readonly passedOver: Blocks;
  /** Bundles that may rightly stand before it. */
  readonly waitingBefore: number;
}
