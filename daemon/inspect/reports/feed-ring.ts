// The newest entries of the event feed (feed.ts): blocks, commit times, view changes and epochs. All readers share one
// ring, and each keeps only its position, which is the value of `end` at its last read.
//
// So a slow reader costs no memory, and never holds the node up. If a reader falls more than 512 entries behind, it
// misses the oldest ones without notice.

import type { FeedEntry } from './feed.ts';

/** The first update of a connection has at most this many entries. */
export const RING_ENTRIES_MAX = 512;
/** The usual time between two updates. */
export const UPDATE_MS = 500;

export class FeedRing {
  /** The number of entries ever added. */
  end = 0;
  readonly #entries: FeedEntry[] = [];

  add(entry: FeedEntry): void {
    this.end += 1;
    if (this.#entries.push(entry) > RING_ENTRIES_MAX) this.#entries.shift();
  }

  /** Returns the entries that were added since `end` had this value, as far as they are kept. */
  entriesSince(position: number): FeedEntry[] {
    return this.#entries.slice(Math.max(0, this.#entries.length - (this.end - position)));
  }

  /** Returns for how long a block above this height has been known. Null if the ring has none. */
  behindMs(height: number, now: number): number | null {
    const next = this.#entries.find((entry) => entry.type === 'block' && entry.height > height);
    return next === undefined ? null : Math.max(0, now - next.at);
  }
}
