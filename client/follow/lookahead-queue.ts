// Holds a source's frames of blocks for a moment, so that other threads can verify their signatures first, for
// follow.ts. Without the queue, the threads would be idle while the consumer works on the previous frame.
//
// The queue never waits for a thread. It hands on one frame with a lookahead in each turn of the event loop, in order.
// If a verdict is still missing then, the stream's own thread computes it. A frame without a lookahead is handed on as
// soon as it is the oldest, so a stream at the head gets no delay.

import type { FollowBlocks } from '../../protocol/wire/client-messages.ts';
import type { CertificateLookahead, Lookahead } from '../certificate-lookahead.ts';

/** With more frames than this, the oldest one is handed on at once. A frame has at most 1 MiB. */
const FRAMES_MAX = 4;

export class LookaheadQueue {
  readonly #lookahead: CertificateLookahead;
  readonly #onFrame: (frame: FollowBlocks) => void;
  /** Between calls, the oldest entry has a lookahead. */
  readonly #entries: { readonly frame: FollowBlocks; readonly started: Lookahead | null }[] = [];
  #timer: ReturnType<typeof setTimeout> | undefined;

  /** @param onFrame may call `clear` */
  constructor(lookahead: CertificateLookahead, onFrame: (frame: FollowBlocks) => void) {
    this.#lookahead = lookahead;
    this.#onFrame = onFrame;
  }

  get isEmpty(): boolean {
    return this.#entries.length === 0;
  }

  push(frame: FollowBlocks): void {
    this.#entries.push({ frame, started: this.#lookahead.maybeStart(frame.blocks) });
    this.#handOnDueFrames();
  }

  /** Hands on all frames now. */
  flush(): void {
    while (!this.isEmpty) this.#handOnOldest();
  }

  /** Drops all frames. */
  clear(): void {
    for (const { started } of this.#entries.splice(0)) started?.end();
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  #handOnDueFrames(): void {
    while (this.#entries[0]?.started === null || this.#entries.length > FRAMES_MAX) this.#handOnOldest();
    if (this.isEmpty) return;

    this.#timer ??= setTimeout(() => {
      this.#timer = undefined;
      this.#handOnOldest();
      this.#handOnDueFrames();
    }, 0);
  }

  #handOnOldest(): void {
    const oldest = this.#entries.shift();
    if (oldest === undefined) return;
    this.#onFrame(oldest.frame);
    oldest.started?.end();
  }
}
