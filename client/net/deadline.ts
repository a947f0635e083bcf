// [NET-8] The deadline of a download. All readers of the SDK, the node and the commands share this rule:
// a retry after a missed deadline gets twice the time, up to a cap.
//
// The problem: a reader cannot tell a source that withholds from a thin link of its own. A fixed deadline catches the
// liar, but on a thin link it discards every answer shortly before its end, and the reader downloads for ever.
// With doubling, all discarded attempts together take less time than the first deadline that is long enough.
//
// One deadline serves all sources of a reader, because they share the reader's link. A liar can therefore double it,
// by missing it on purpose. The liar gains little, because the sources take turns:
//   - A miss ends the source's turn, so the longer deadline goes to the other sources first.
//   - The turns grow with the deadline, so a liar's share of the time stays the same.
//   - Two fast turns in a row restore the first deadline. One would not do: a liar could undo every doubling with it.
//
// Example: a frame takes 6 s, and the first deadline is 1 s. Three sources miss 1, 2 and 4 s. The fourth gets 8 s and
// delivers, and so do all later ones. When the link becomes fast, the deadline returns to 1 s.
//
// A member's catch-up is part of the pure core, and doubles its deadlines there (protocol/engine/catch-up.ts).

/** Enough for a certified run of 65 of the largest blocks at 1 Mbit/s. */
export const DOWNLOAD_MS_MAX = 600_000;
/** The cap for a single answer of at most one frame. */
export const ANSWER_MS_MAX = 30_000;
/** A turn is fast if no wait in it took more than this part of the deadline. */
const FAST_PART = 1 / 4;
const FAST_TURNS = 2;
/** With more sources, several misses share one doubling. Otherwise ten liars in a row would gain a factor of 1,024. */
const SOURCES_PER_MISS = 10;

/** The words with which a node or a command reports a miss. */
export const LATE_MESSAGE =
  'a download was too slow: the link is thin, or the source withholds; the retry gets more time';

export class AdaptiveDeadline {
  readonly #firstMs: number;
  readonly #maxMs: number;
  #ms: number;
  /** The fast turns in a row, since the last miss. */
  #fastTurns = 0;

  /** A first deadline above `maxMs` stays as it is. */
  constructor(firstMs: number, maxMs = DOWNLOAD_MS_MAX) {
    this.#firstMs = firstMs;
    this.#maxMs = Math.max(firstMs, maxMs);
    this.#ms = firstMs;
  }

  /** The time for the next attempt, in whole milliseconds. */
  get ms(): number {
    return Math.round(this.#ms);
  }

  /** The deadline as a multiple of the first one. The reader multiplies its turns by this factor. */
  get factor(): number {
    return this.#ms / this.#firstMs;
  }

  /** Doubles the deadline. `sourceCount` is the number of sources that take turns. */
  recordMiss(sourceCount = 1): void {
    const missesPerDoubling = Math.max(1, Math.ceil(sourceCount / SOURCES_PER_MISS));
    this.#ms = Math.min(this.#ms * 2 ** (1 / missesPerDoubling), this.#maxMs);
    this.#fastTurns = 0;
  }

  /** Notes a turn in which a source has delivered without a miss, and the longest wait of that turn. */
  recordSuccess(longestWaitMs: number): void {
    const isFast = longestWaitMs <= FAST_PART * this.#ms;
    this.#fastTurns = isFast ? this.#fastTurns + 1 : 0;
    if (this.#fastTurns >= FAST_TURNS) this.reset();
  }

  /** Restores the first deadline. */
  reset(): void {
    this.#ms = this.#firstMs;
    this.#fastTurns = 0;
  }
}

/**
 * Asks all nodes at once, and returns their last answers in the order of `nodes`. While most nodes are late, asks
 * those again with a doubled deadline, up to its cap. A minority causes no retry, so liars cannot prolong the call.
 */
export async function queryAllWithRetry<Node, Answer>(
  nodes: readonly Node[],
  deadline: AdaptiveDeadline,
  queryNode: (node: Node, timeoutMs: number) => Promise<Answer>,
  isLate: (answer: Answer) => boolean,
): Promise<Answer[]> {
  let answers: Answer[] = await Promise.all(nodes.map((node) => queryNode(node, deadline.ms)));

  while (answers.filter(isLate).length > nodes.length / 2) {
    const missedMs = deadline.ms;
    deadline.recordMiss();
    if (deadline.ms === missedMs) break;

    answers = await Promise.all(
      answers.map((last, index) => (isLate(last) ? queryNode(nodes[index]!, deadline.ms) : last)),
    );
  }
  return answers;
}
