// [FATE-5] Moves the time of a quiet chain on when a user's question depends on it.
//
// A transaction expires by the time of blocks, and a quiet chain makes none. Two questions therefore need a new block:
//   synod/fate    The expiry has passed by this node's clock, but not by the last block.
//   synod/nonce   The user is about to sign, and counts the expiry from the time of the answer.
// A member then submits its own filler (no-op), which needs no grant on a closed chain. An observer has no vote key, so
// it passes the wish on to the nodes that it follows.
//
// Anybody who may read can ask, so there is a bound: no node acts unless its last block is five seconds old.
// The block that a node has asked for also counts as recent for five seconds from its arrival, whatever its time.
// Otherwise a slow network, or a clock that is ahead, would make every new block look old.
// Strangers can thus add a block every five seconds to a quiet chain, and none to a busy one.
// The node's clock only causes a block. The proof rests on the block's agreed time.

import { setTimeout as pause } from 'node:timers/promises';
import type { Question } from '../../client/ledger/ask-node.ts';
import { OWN_PATHS } from '../../client/ledger/outcome-log.ts';

/** The application's progress, as daemon/app/executor.ts reports it. */
interface ExecutedBlocks {
  readonly height: number;
  readonly states: { get(height: number): { readonly time: number } | undefined };
  reach(height: number, late: Promise<unknown>): Promise<void>;
}

/** A block of this age or less has a recent time. */
const RECENT_MS = 5_000;
/** A question waits this long for the new block. The node asks for another block only after that time. */
const BLOCK_MS_MAX = 2_000;
/** A block that arrives within this time still counts as the one that was asked for. */
const LATE_MS_MAX = 30_000;

export class ChainTime {
  readonly #executor: ExecutedBlocks;
  readonly #makeBlock: () => void;
  /** The wait for the block that was asked for. All questions share it. */
  #moving: Promise<unknown> | null = null;
  /** When the last such block arrived, by the monotonic clock. */
  #movedAt = Number.NEGATIVE_INFINITY;

  constructor(executor: ExecutedBlocks, makeBlock: () => void) {
    this.#executor = executor;
    this.#makeBlock = makeBlock;
  }

  /**
   * Waits for a new block if the question needs one. Returns false if the question must not be answered now, because a
   * user would sign a transaction that has already expired.
   */
  async prepare({ path, data }: Question): Promise<boolean> {
    if (path !== OWN_PATHS.fate && path !== OWN_PATHS.nonce) return true;
    if (performance.now() < this.#movedAt + RECENT_MS) return true;
    const { height, states } = this.#executor;
    const time = states.get(height)?.time ?? 0;
    const expires = path === OWN_PATHS.fate ? Number.parseInt(Buffer.from(data).toString('latin1', 0, 17), 10) : time;
    if (!(time <= expires && Math.max(expires, time + RECENT_MS) < Date.now())) return true;
    this.#moving ??= this.#move(height + 1);
    await this.#moving;
    return path === OWN_PATHS.fate || this.#executor.height > height;
  }

  async #move(height: number): Promise<void> {
    this.#makeBlock();
    const arrival = this.#executor.reach(height, pause(LATE_MS_MAX, undefined, { ref: false })).then(() => {
      if (this.#executor.height >= height) this.#movedAt = performance.now();
    });
    await Promise.race([arrival, pause(BLOCK_MS_MAX, undefined, { ref: false })]);
    this.#moving = null;
  }
}
