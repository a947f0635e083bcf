// [SEG-4] Searches the log for a bundle, at a cost that the asker pays.
//
// The log has one index for its recent blocks, and one for each segment. A search of an old log may so read thousands
// of files. It therefore runs in steps, the newest blocks first, and leaves out the heights that cannot hold the bundle.

import type { Hash, Height } from '../../protocol/base/types.ts';
import type { LogStore } from '../../storage/log-store.ts';
import type { HeightRange } from '../../storage/segments/names.ts';
import type { TimeAccount } from '../access/budget.ts';

const STEP_SEGMENTS_MAX = 16;
/** This many steps run at once. Further steps wait in a queue. */
const RUNNING_STEPS_MAX = 8;

export const ALL_HEIGHTS: HeightRange = { from: 1, to: Number.POSITIVE_INFINITY };

export class BundleSearch {
  readonly #log: Pick<LogStore, 'findBundle' | 'limitToSegments'>;
  #running = 0;
  readonly #queue: (() => void)[] = [];

  constructor(log: Pick<LogStore, 'findBundle' | 'limitToSegments'>) {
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
   * Returns the height of the bundle, or undefined if no stored block of `heights` holds it.
   * @throws StorageError; ABANDONED if the account's owner has left
   */
  async findHeight(digest: Hash, heights: HeightRange, account?: TimeAccount): Promise<Height | undefined> {
    for (let rest = heights; ; ) {
      const part = this.#log.limitToSegments(rest, STEP_SEGMENTS_MAX);
      const runStep = () => {
        account?.surcharge((1 + part.segments) * account.prices.lookup);
        return this.#runInSlot(() => this.#log.findBundle(digest, part));
      };

      const height = await (rest === heights || account === undefined ? runStep() : account.run(runStep));
      if (height !== undefined || part.from <= rest.from) return height;
      rest = { from: rest.from, to: part.from - 1 };
    }
  }

  async #runInSlot<Result>(step: () => Promise<Result>): Promise<Result> {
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
