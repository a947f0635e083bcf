// The nodes of one `LedgerClient`. All calls use the same node until it fails or lies, and then the next one.
// While a stream is behind, the nodes also take turns, because a liar could send each page just in time.

import { ClientError } from '../errors.ts';
import { AdaptiveDeadline } from '../net/deadline.ts';
import { withTakenKey } from '../take-key.ts';
import { checkAddress, type NodeAddress, NodeUnavailable, SlowAnswer } from './ask-node.ts';
import { ANSWER_MS, isFatalEpochError } from './certified-query.ts';

const RETRY_MS = 500;

/** Asks one node, and verifies the answer. */
type Attempt<Value> = (node: NodeAddress, signal: AbortSignal) => Promise<Value>;

export class NodeList {
  readonly all: readonly NodeAddress[];
  readonly timeoutMs: number;
  /** The time for one request. A silent node must leave time for the others. */
  readonly attemptMs: number;
  /** [NET-8] The time for one read. It begins at `attemptMs`, and only an answer that arrives too slowly doubles it. */
  readonly readDeadline: AdaptiveDeadline;
  #currentIndex = 0;
  /** How long streams have waited for pages of a backlog from the current node, in ms. */
  #backlogMs = 0;

  /** @throws ClientError `option-invalid` or `key-invalid` */
  constructor(all: readonly NodeAddress[], timeoutMs: number) {
    if (all.length === 0) throw new ClientError('option-invalid', { option: 'url', need: '`url` or `urls`' });
    all.forEach(checkAddress);
    this.all = all.map(withTakenKey);
    this.timeoutMs = timeoutMs;
    this.attemptMs = Math.ceil(Math.min(ANSWER_MS, timeoutMs / all.length));
    this.readDeadline = new AdaptiveDeadline(this.attemptMs, timeoutMs);
  }

  get current(): NodeAddress {
    return this.all[this.#currentIndex]!;
  }

  /** Moves on from this node, unless another call has already done so. */
  failOverFrom(node: NodeAddress): void {
    if (node !== this.current) return;
    this.#currentIndex = (this.#currentIndex + 1) % this.all.length;
    this.#backlogMs = 0;
  }

  /** Notes the wait for a page that was not the last one. The node's turn ends when such waits exceed a deadline. */
  recordBacklogWait(node: NodeAddress, waitedMs: number): void {
    this.#backlogMs += waitedMs;
    if (this.#backlogMs > this.readDeadline.ms) this.failOverFrom(node);
  }

  /** Repeats `tryEachNode` while a node is unavailable. After the timeout, throws the last failure. */
  async retryUntilTimeout<Value>(attempt: Attempt<Value>): Promise<Value> {
    const deadline = performance.now() + this.timeoutMs;
    for (let last: Error | undefined; ;) {
      const result = await this.tryEachNode(attempt, () =>
        Math.min(this.readDeadline.ms, deadline - performance.now()),
      );
      if (!(result instanceof Error)) return result;
      // An attempt that the deadline has cut off explains less than the one before it.
      if (performance.now() >= deadline) throw last ?? result;
      last = result;
    }
  }

  /**
   * Tries each node once, for `attemptTimeoutMs()`, and returns the first success. If a retry may help at any node,
   * returns that node's error after a pause. Otherwise throws the first node's error.
   * It has its own timer, because Node 20 may collect a timeout inside `AbortSignal.any` before that fires.
   */
  async tryEachNode<Value>(
    attempt: Attempt<Value>,
    attemptTimeoutMs: () => number,
    signal?: AbortSignal,
  ): Promise<Value | ClientError> {
    const failures: unknown[] = [];
    for (const node of [...this.all.slice(this.#currentIndex), ...this.all.slice(0, this.#currentIndex)]) {
      // Without time left, the next call begins at this node. So a slow liar cannot take the time of every call.
      if (failures.length > 0 && attemptTimeoutMs() <= 0) break;

      const beganAt = performance.now();
      const grantedMs = this.readDeadline.ms;
      const cancellation = new AbortController();
      const end = () => cancellation.abort();
      const timer = setTimeout(end, Math.max(0, attemptTimeoutMs()));
      signal?.addEventListener('abort', end);

      try {
        const value = await attempt(node, cancellation.signal);
        this.readDeadline.recordSuccess(performance.now() - beganAt);
        return value;
      } catch (error) {
        if (isFatalEpochError(error)) throw error;
        failures.push(error);
        if (signal?.aborted) break;
        // Calls that run side by side miss the same deadline, and double it once.
        if (error instanceof SlowAnswer && this.readDeadline.ms === grantedMs) this.readDeadline.recordMiss();
        this.failOverFrom(node);
      } finally {
        clearTimeout(timer);
        signal?.removeEventListener('abort', end);
      }
    }

    const transientError = failures.find((error) => error instanceof NodeUnavailable);
    if (transientError === undefined) throw failures[0];
    return await new Promise((resolve) => setTimeout(resolve, RETRY_MS, transientError));
  }
}
