// [SEG-4] Searches the log for a bundle, at a cost that the requester pays.
//
// The log has one index for its recent blocks, and one for each segment. A search of an old log may so read thousands
// of files. It therefore runs in steps, the newest blocks first, and leaves out the heights that cannot hold the
// bundle.

import type { Hash, Height } from '../../protocol/base/types.ts';
import { lowestContiguousHeight } from '../../protocol/chain/gaps.ts';
import type { LogStore } from '../../storage/log-store.ts';
import type { HeightRange } from '../../storage/segments/names.ts';
import type { TimeAccount } from '../access/budget.ts';

const STEP_SEGMENTS_MAX = 16;
/** This many steps run at once. Further steps wait in a queue. */
const RUNNING_STEPS_MAX = 8;

export const ALL_HEIGHTS: HeightRange = { from: 1, to: Number.POSITIVE_INFINITY };

type SearchedLog = Pick<LogStore, 'findBundle' | 'limitToSegments' | 'lowest' | 'gaps'>;

interface SearchResult {
  /** Undefined if no searched block holds the bundle. */
  readonly height: Height | undefined;
  /** Below this height, the search may have skipped blocks that the log lacked at that moment. */
  readonly lowest: number;
}

export class BundleSearch {
  readonly #log: SearchedLog;
  #running = 0;
  readonly #queue: (() => void)[] = [];

  constructor(log: SearchedLog) {
    this.#log = log;
  }

  get queuedSteps(): number {
    return this.#queue.length;
  }

  /** Returns the heights of the engine's recent blocks and of this many segments. */
  newestHeights(segments: number): HeightRange {
    return this.#log.limitToSegments(ALL_HEIGHTS, segments);
  }

  /**
   * Searches the stored blocks of `heights` for the bundle.
   * @throws StorageError; ABANDONED if the account's owner has left
   */
  async findHeight(digest: Hash, heights: HeightRange, account?: TimeAccount): Promise<SearchResult> {
    let lowest = 1;
    for (let rest = heights; ; ) {
      const part = this.#log.limitToSegments(rest, STEP_SEGMENTS_MAX);
      const runStep = () => {
        account?.surcharge((1 + part.segments) * account.prices.lookup);
        return this.#runWithConcurrencyLimit(() => this.#log.findBundle(digest, part));
      };

      const height = await (rest === heights || account === undefined ? runStep() : account.runExclusive(runStep));
      lowest = Math.max(lowest, lowestContiguousHeight(this.#log));
      if (height !== undefined || part.from <= rest.from) return { height, lowest };
      rest = { from: rest.from, to: part.from - 1 };
    }
  }

  async #runWithConcurrencyLimit<Result>(step: () => Promise<Result>): Promise<Result> {
    // A finished step passes its slot on, so the count does not change.
    if (this.#running >= RUNNING_STEPS_MAX) await new Promise<void>((resolve) => this.#queue.push(resolve));
    else this.#running += 1;

    try {
      return await step();
    } finally {
      const next = this.#queue.shift();
      if (next === undefined) this.#running -= 1;
      else next();
    }
  }
}
