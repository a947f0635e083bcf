// [SEG-4] [SEG-8] Searches the log for a bundle, at a bounded cost that the requester pays.
//
// The problem. The engine's index finds a recent bundle at once. But to show that a bundle is absent, the log must read
// the index of each segment, and the list of digests of each other block (storage/bundle-lists.ts). A year of light
// load leaves 40,000 files, and a log without segments has a million lists. No request may read all of those.
//
// So a search runs in steps, and stops after STEPS_MAX of them. The first step is small. Each further one waits for the
// requester's time account, and does not begin if the requester has left. The result names the heights that were
// searched, and the height at which the next request can go on. A request goes on in one of two ways:
//   HTTP, `synod why`   The answer has a link, which holds all that the next request needs. Any node can serve it.
//   bundles of the SDK  The client repeats its frame, and the node remembers the searched heights (receipt-tracker.ts).
//
// Invariant: a height counts as searched only if checked data has shown that its block lacks the bundle. So a pruned
// block, a gap and the rest of a search that has stopped are alike: the bundle may be there.
//
// Example: a log has 1,000 files of ten blocks, and lacks the blocks 31 to 40. A search upwards from block 1 reports
// the heights 1 to 30 and 41 to 2,590 as searched, and stops at block 2,591.

import { asHeight, type Hash, type Height } from '../../protocol/base/types.ts';
import { gapsWithout, withGap } from '../../protocol/chain/gaps.ts';
import type { LogStore } from '../../storage/log-store.ts';
import type { OnListsRead, SearchLimits } from '../../storage/reader.ts';
import type { SearchDirection, SearchPart } from '../../storage/segments/catalog.ts';
import { SEGMENT_BLOCKS } from '../../storage/segments/format.ts';
import { type HeightRange, intersect } from '../../storage/segments/names.ts';
import type { TimeAccount } from '../access/budget.ts';

/** One request reads at most 258 segments, or the lists of 32,896 other blocks. */
const STEPS_MAX = 17;
const FIRST_STEP = { segmentsMax: 2, engineBlocksMax: 128 };
const LATER_STEP = { segmentsMax: 16, engineBlocksMax: 2048 };
/** This many lists, read together, cost as much as one lookup. */
const LISTS_PER_LOOKUP = 16;
/** This many steps run at once. Further steps wait in a queue. */
const RUNNING_STEPS_MAX = 8;

export const ALL_HEIGHTS: HeightRange = { from: 1, to: Number.POSITIVE_INFINITY };

const NO_HEIGHTS: SearchPart = { from: 1, to: 0, segments: 0 };

type SearchedLog = Pick<LogStore, 'findBundle' | 'limitSearch' | 'head' | 'lowest' | 'gaps'>;

export interface SearchPlan {
  /** Rising. */
  readonly heights: readonly HeightRange[];
  readonly direction: SearchDirection;
  /** For a search upwards: returns true if no block above this one can hold the bundle. */
  readonly isLastBlock?: (height: Height) => Promise<boolean>;
}

export interface SearchResult {
  /** Undefined if no searched block holds the bundle. */
  readonly height: Height | undefined;
  /** The heights whose blocks lack the bundle, rising. */
  readonly searched: readonly HeightRange[];
  /** The next height to search, if the search has stopped early. Null if it has left out only missing blocks. */
  readonly stoppedAt: number | null;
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
    return this.#log.limitSearch(ALL_HEIGHTS, { ...FIRST_STEP, segmentsMax: 1, direction: 'down' });
  }

  /** Returns the heights of this many segments, and of the blocks above them. Unsealed blocks count like segments. */
  newestHeights(segments: number): HeightRange {
    const engineBlocksMax = (segments + 1) * SEGMENT_BLOCKS;
    return this.#log.limitSearch(ALL_HEIGHTS, { segmentsMax: segments, engineBlocksMax, direction: 'down' });
  }

  /**
   * Searches the stored blocks of the plan for the bundle, as far as one request may.
   * @throws StorageError; ABANDONED if the account's owner has left
   */
  async findHeight(digest: Hash, plan: SearchPlan, account?: TimeAccount): Promise<SearchResult> {
    const { direction, isLastBlock } = plan;
    const { head } = this.#log;
    let rest = this.#storedPartsOf(intersect(plan.heights, { from: 1, to: head }));
    let searched: readonly HeightRange[] = [];

    for (let step = 0; ; step++) {
      const range = direction === 'up' ? rest[0] : rest.at(-1);
      if (range === undefined && step > 0) return { height: undefined, searched, stoppedAt: null };
      if (range !== undefined && step === STEPS_MAX)
        return { height: undefined, searched, stoppedAt: direction === 'up' ? range.from : range.to };

      // Even without any heights, the first step asks the engine's index.
      const limits: SearchLimits = { ...(step === 0 ? FIRST_STEP : LATER_STEP), direction };
      const part = range === undefined ? NO_HEIGHTS : this.#log.limitSearch(range, limits);
      const runStep = () => this.#searchPart(digest, part, account);
      const { height, stored } = await (step === 0 || account === undefined
        ? runStep()
        : account.runExclusive(runStep));
      if (height !== undefined) return { height, searched, stoppedAt: null };

      searched = stored.reduce(withGap, searched);
      rest = range === undefined ? [] : this.#storedPartsOf(gapsWithout(rest, part));
      if (rest.length > 0 && (await isLastBlock?.(asHeight(part.to)))) rest = [];
    }
  }

  /** Runs one step. `stored` has the heights that the log has had both before and after the step. */
  async #searchPart(digest: Hash, part: SearchPart, account: TimeAccount | undefined) {
    const chargeForLists: OnListsRead = (lists) => {
      const bytes = lists.reduce((sum, { length }) => sum + length, 0);
      account?.surcharge((lists.length / LISTS_PER_LOOKUP) * account.prices.lookup + bytes * account.prices.byte);
    };

    account?.surcharge((1 + part.segments) * account.prices.lookup);
    const storedBefore = this.#storedPartsOf([{ from: part.from, to: part.to }]);
    const height = await this.#runWithConcurrencyLimit(() => this.#log.findBundle(digest, part, chargeForLists));
    return { height, stored: this.#storedPartsOf(storedBefore) };
  }

  /** Returns these heights without the pruned blocks and the gaps. */
  #storedPartsOf(ranges: readonly HeightRange[]): readonly HeightRange[] {
    const { lowest, gaps } = this.#log;
    return gaps.reduce(gapsWithout, intersect(ranges, { ...ALL_HEIGHTS, from: lowest }));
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
