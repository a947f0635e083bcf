// [SEG-4] Searches the log for a bundle, at a cost that the requester pays.
//
// The engine's index finds a recent bundle at once. But to show that a bundle is absent, the log must read the index of
// each segment, and the list of digests of each other block (storage/bundle-lists.ts). An old log has thousands of
// files, and a log of release 0.4 a million lists. So a search runs in steps, the newest blocks first, and leaves out
// the heights that cannot hold the bundle. The first step is small. Each further one waits for the requester's time
// account, and does not begin if the requester has left.

import type { Hash, Height } from '../../protocol/base/types.ts';
import { lowestContiguousHeight } from '../../protocol/chain/gaps.ts';
import type { LogStore } from '../../storage/log-store.ts';
import type { OnListsRead, SearchLimits } from '../../storage/reader.ts';
import { SEGMENT_BLOCKS } from '../../storage/segments/format.ts';
import type { HeightRange } from '../../storage/segments/names.ts';
import type { TimeAccount } from '../access/budget.ts';

const FIRST_STEP: SearchLimits = { segmentsMax: 16, engineBlocksMax: 128 };
const LATER_STEP: SearchLimits = { segmentsMax: 16, engineBlocksMax: 4096 };
/** This many lists, read together, cost as much as one lookup. */
const LISTS_PER_LOOKUP = 16;
/** This many steps run at once. Further steps wait in a queue. */
const RUNNING_STEPS_MAX = 8;

export const ALL_HEIGHTS: HeightRange = { from: 1, to: Number.POSITIVE_INFINITY };

type SearchedLog = Pick<LogStore, 'findBundle' | 'limitSearch' | 'lowest' | 'gaps'>;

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

  /** The heights of the last moments, whose search takes one short step. */
  get recentHeights(): HeightRange {
    return this.#log.limitSearch(ALL_HEIGHTS, { ...FIRST_STEP, segmentsMax: 1 });
  }

  /** Returns the heights of this many segments, and of the blocks above them. Unsealed blocks count like segments. */
  newestHeights(segments: number): HeightRange {
    const limits = { segmentsMax: segments, engineBlocksMax: (segments + 1) * SEGMENT_BLOCKS };
    return this.#log.limitSearch(ALL_HEIGHTS, limits);
  }

  /**
   * Searches the stored blocks of `heights` for the bundle.
   * @throws StorageError; ABANDONED if the account's owner has left
   */
  async findHeight(digest: Hash, heights: HeightRange, account?: TimeAccount): Promise<SearchResult> {
    const chargeForLists: OnListsRead = (lists) => {
      const bytes = lists.reduce((sum, { length }) => sum + length, 0);
      account?.surcharge((lists.length / LISTS_PER_LOOKUP) * account.prices.lookup + bytes * account.prices.byte);
    };

    let lowest = 1;
    for (let rest = heights; ; ) {
      const part = this.#log.limitSearch(rest, rest === heights ? FIRST_STEP : LATER_STEP);
      const runStep = () => {
        account?.surcharge((1 + part.segments) * account.prices.lookup);
        return this.#runWithConcurrencyLimit(() => this.#log.findBundle(digest, part, chargeForLists));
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
