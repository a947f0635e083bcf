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
  writable(): boolean;
  /** True if this missing block may still arrive. The stream then ends as at a restart, which every client retries. */
  shouldRetry(height: number): boolean;
  send(frame: Uint8Array, blocks: number): void;
  /** The stream has ended by itself; nothing is called after it. */
  ended(code: FollowEnd['code'], lowest: Height): void;
  /** The log could not be read. */
  failed(error: unknown): void;
}

export class ServedStream {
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

  grant(blocks: number): void {
    this.#credit = Math.min(creditBlocksMax, this.#credit + blocks);
    this.wake();
  }

  /** Sends what can be sent. Call it after new blocks, new credit, or new room on the connection. */
  wake(): void {
    this.#woken = true;
    if (this.#pumping || this.#stopped) return;

    this.#pumping = true;
    this.#pump().then(
      () => {
        this.#pumping = false;
        // Do not lose a wake that came after the last check.
        if (this.#woken) this.wake();
      },
      (error: unknown) => {
        this.#pumping = false;
        if (this.#stopped) return;
        this.#stopped = true;
        this.#parts.failed(error);
      },
    );
  }

  stop(): void {
    this.#stopped = true;
    if (this.#timer !== null) clearTimeout(this.#timer);
  }

  drain(): void {
    if (!this.#stopped) this.#end('draining');
  }

  async #pump(): Promise<void> {
    while (this.#woken && !this.#stopped) {
      this.#woken = false;
      while (!this.#stopped && this.#parts.writable() && (await this.#sendSome()));
    }
  }

  /** Sends one frame. Returns false if there is nothing to send before the next wake. */
  async #sendSome(): Promise<boolean> {
    const { source, request, account } = this.#parts;
    const lowest = source.lowest(this.#next);
    if (this.#next === 0) this.#next = Math.max(1, lowest);

    if (this.#next > this.#to) {
      this.#end('reached');
      return false;
    }
    if (this.#next < lowest) {
      this.#end(this.#parts.shouldRetry(this.#next) ? 'draining' : 'pruned', lowest);
      return false;
    }

    const head = source.head();
    if (this.#next > head || this.#credit === 0) return false;

    const from = asHeight(this.#next);
    const to = asHeight(Math.min(head, this.#to, this.#next + this.#credit - 1));
    const wanted = { from, to, headersOnly: request.headersOnly, endsAtTo: to === this.#to };
    const batch = await account.run(async () => (this.#stopped ? undefined : await source.frame(wanted, account)));
    if (this.#stopped) return false;

    if (batch === undefined) {
      // The block was pruned during the read. The next round reports that.
      if (source.lowest(from) > from) return true;
      // The block is decided and has left the cache, but is not durable yet. Try again soon.
      this.#wakeLater();
      return false;
    }

    this.#parts.send(batch.frame, batch.blocks);
    this.#next += batch.blocks;
    this.#credit -= batch.blocks;
    return true;
  }

  #wakeLater(): void {
    this.#timer ??= setTimeout(() => {
      this.#timer = null;
      this.wake();
    }, retryMs);
  }

  #end(code: FollowEnd['code'], lowest = this.#parts.source.lowest()): void {
    this.#stopped = true;
    this.#parts.ended(code, lowest);
  }
}
