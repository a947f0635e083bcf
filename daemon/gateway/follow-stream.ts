// One client's stream of decided blocks. The stream always asks follow-source.ts for its next height, and a new block
// only wakes it. So old and new blocks join without a gap or a duplicate.
//
// The client controls the flow by granting credit, in blocks. At most one bounded read runs, and none while the client
// has a backlog or no credit. So a slow client uses the memory of one frame. The stream ends when it reaches its last
// height, when its next block is missing, or when the node drains.

import { asHeight, type Height } from '../../protocol/base/types.ts';
import type { Follow, FollowEnd } from '../../protocol/wire/client-messages.ts';
import type { TimeAccount } from '../access/budget.ts';
import type { FollowSource } from './follow-source.ts';

/** The most credit that a stream may hold. Grants beyond it are ignored. */
const creditBlocksMax = 65_536;

/** The retry delay for a block that is decided but not yet readable. */
const retryMs = 20;

export interface FollowStreamParts {
  readonly request: Follow;
  readonly source: FollowSource;
  readonly account: TimeAccount;
  /** True if the connection has room for one more frame. */
  isWritable(): boolean;
  /** True if this missing block may still arrive. The stream then ends as at a restart, which every client retries. */
  shouldRetryMissingBlock(height: number): boolean;
  send(frame: Uint8Array, blocks: number): void;
  /** The stream has ended by itself; nothing is called after it. */
  onEnd(code: FollowEnd['code'], lowest: Height): void;
  /** The log could not be read. */
  onFailure(error: unknown): void;
}

export class BlockStream {
  readonly #parts: FollowStreamParts;
  readonly #to: number;
  #next: number;
  #credit: number;
  #stopped = false;
  #pumping = false;
  #woken = false;
  #timer: NodeJS.Timeout | null = null;

  constructor(parts: FollowStreamParts) {
    this.#parts = parts;
    this.#next = parts.request.from;
    this.#to = parts.request.to === 0 ? Number.MAX_SAFE_INTEGER : parts.request.to;
    this.#credit = parts.request.credit;
  }

  addCredit(blocks: number): void {
    this.#credit = Math.min(creditBlocksMax, this.#credit + blocks);
    this.resumeSending();
  }

  /** Sends what can be sent. Call it after new blocks, new credit, or new room on the connection. */
  resumeSending(): void {
    this.#woken = true;
    if (this.#pumping || this.#stopped) return;

    this.#pumping = true;
    this.#sendWhileWritable().then(
      () => {
        this.#pumping = false;
        // Do not lose a wake that came after the last check.
        if (this.#woken) this.resumeSending();
      },
      (error: unknown) => {
        this.#pumping = false;
        if (this.#stopped) return;
        this.#stopped = true;
        this.#parts.onFailure(error);
      },
    );
  }

  stop(): void {
    this.#stopped = true;
    if (this.#timer !== null) clearTimeout(this.#timer);
  }

  drain(): void {
    if (!this.#stopped) this.#endStream('draining');
  }

  async #sendWhileWritable(): Promise<void> {
    while (this.#woken && !this.#stopped) {
      this.#woken = false;
      while (!this.#stopped && this.#parts.isWritable() && (await this.#trySendFrame()));
    }
  }

  /** Sends one frame. Returns false if there is nothing to send before the next wake. */
  async #trySendFrame(): Promise<boolean> {
    const { source, request, account } = this.#parts;
    const lowest = source.lowestAvailableHeight(this.#next);
    if (this.#next === 0) this.#next = Math.max(1, lowest);

    if (this.#next > this.#to) {
      this.#endStream('reached');
      return false;
    }
    if (this.#next < lowest) {
      this.#endStream(this.#parts.shouldRetryMissingBlock(this.#next) ? 'draining' : 'pruned', lowest);
      return false;
    }

    const head = source.headHeight();
    if (this.#next > head || this.#credit === 0) return false;

    const from = asHeight(this.#next);
    const to = asHeight(Math.min(head, this.#to, this.#next + this.#credit - 1));
    const wanted = { from, to, headersOnly: request.headersOnly, endsAtTo: to === this.#to };
    const batch = await account.runExclusive(async () =>
      this.#stopped ? undefined : await source.buildFrame(wanted, account),
    );
    if (this.#stopped) return false;

    if (batch === undefined) {
      // The block was pruned during the read. The next round reports that.
      if (source.lowestAvailableHeight(from) > from) return true;
      // The block is decided and has left the cache, but is not durable yet. Try again soon.
      this.#scheduleRetry();
      return false;
    }

    this.#parts.send(batch.frame, batch.blocks);
    this.#next += batch.blocks;
    this.#credit -= batch.blocks;
    return true;
  }

  #scheduleRetry(): void {
    this.#timer ??= setTimeout(() => {
      this.#timer = null;
      this.resumeSending();
    }, retryMs);
  }

  #endStream(code: FollowEnd['code'], lowest = this.#parts.source.lowestAvailableHeight()): void {
    this.#stopped = true;
    this.#parts.onEnd(code, lowest);
  }
}
