// Moves the time of a quiet chain on when a user's question depends on it.
//
// Transactions and bundles expire by the time of blocks, and a quiet chain makes none. Three questions need a new one:
//   synod/fate    The expiry has passed by the quorum's clock, but not by the last block.
//   a location    The same holds for the expiry of a bundle.
//   synod/time    The user is about to sign, and counts the expiry from the time of the answer.
// A fresh read that has found no quorum also asks for a block (challenges.ts).
// A member then submits its own no-op, which needs no grant on a permissioned chain. An observer has no vote key, so
// it asks the nodes that it follows for `synod/time`. A node acts on that question also if it has no application.
//
// Anybody who may read can ask, so there is a bound: no node acts unless its last block is five seconds old.
// The block that a node has asked for also counts as recent for five seconds from its arrival, whatever its time.
// Otherwise a slow network would make every new block look old.
// Strangers can thus add a block every five seconds to a quiet chain, and none to a busy one.
// The clock only causes a block. The proof rests on the block's agreed time.
//
// Regular empty blocks would fill the log of a chain that nobody uses. Expiry by height alone would need thousands of
// no-ops. A node that only forgets a bundle cannot say "never", because other members may still hold it.

import { OWN_PATHS } from '../../client/app-forms.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import { asHeight } from '../../protocol/base/types.ts';
import type { ReplicaPort } from '../ports.ts';
import type { RemoteNodes } from '../remote/remote-nodes.ts';
import { nextBlockTime } from '../shared/quorum-clock.ts';

/** A block of this age or less has a recent time. */
const RECENT_MS = 5_000;
/** A question waits this long for the new block. The node asks for another block only after that time. */
const BLOCK_MS_MAX = 2_000;
/** A block that arrives within this time still counts as the one that was asked for. */
const LATE_MS_MAX = 30_000;

type Chain = Pick<ReplicaPort, 'head' | 'chainTime' | 'quorumTime' | 'subscribe'>;

export class ChainTime {
  readonly #chain: Chain;
  readonly #requestBlock: () => void;
  /** The wait for the block that was asked for. All questions share it. */
  #pendingAdvance: Promise<unknown> | null = null;
  #resolveBlockWait = () => {};
  /** By the monotonic clock: when the awaited block was asked for, and when the last such block arrived. */
  #askedAt = Number.NEGATIVE_INFINITY;
  #advancedAt = Number.NEGATIVE_INFINITY;

  constructor(chain: Chain, makeBlock: () => void) {
    this.#chain = chain;
    this.#requestBlock = makeBlock;
    chain.subscribe({ onDecided: () => this.#onBlockDecided() });
  }

  /**
   * Asks for a block after this time if one is due, and waits briefly for that block.
   * Returns the block's height, also if the block has not come. Returns 0 if none is due.
   *
   * @param expires in milliseconds since 1970. Default: the time of the last block.
   */
  async maybeAdvance(expires?: number): Promise<number> {
    const time = this.#chain.chainTime();
    const isDue = time <= (expires ?? time) && Math.max(expires ?? 0, time + RECENT_MS) < nextBlockTime(this.#chain);
    if (!isDue || performance.now() < this.#advancedAt + RECENT_MS) return 0;

    const height = this.#chain.head().height + 1;
    this.#pendingAdvance ??= this.#requestBlockAndWait().finally(() => {
      this.#pendingAdvance = null;
    });
    await this.#pendingAdvance;
    return height;
  }

  /** Like `maybeAdvance`, for a question to a ledger. */
  async maybeAdvanceForQuery(path: string, data: Bytes): Promise<number> {
    if (path === OWN_PATHS.fate)
      return this.maybeAdvance(Number.parseInt(Buffer.from(data).toString('latin1', 0, 17), 10));
    return path === OWN_PATHS.time ? this.maybeAdvance() : 0;
  }

  #requestBlockAndWait(): Promise<void> {
    this.#askedAt = performance.now();
    return new Promise((resolve) => {
      this.#resolveBlockWait = resolve;
      setTimeout(resolve, BLOCK_MS_MAX).unref();
      this.#requestBlock();
    });
  }

  #onBlockDecided(): void {
    if (performance.now() < this.#askedAt + LATE_MS_MAX) this.#advancedAt = performance.now();
    this.#askedAt = Number.NEGATIVE_INFINITY;
    this.#resolveBlockWait();
  }
}

/** At an observer: asks every node a question that needs a recent block, and ignores the answers. */
export function askForRecentBlock(nodes: RemoteNodes): void {
  const question = { path: Buffer.from(OWN_PATHS.time), data: new Uint8Array(), height: asHeight(0), challenge: null };
  for (const nodeId of nodes.ids)
    void nodes.connectionTo(nodeId)?.query({ kind: 'query-proof', ...question }, 'app-here');
}
