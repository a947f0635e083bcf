// [FINAL-2] Lets a request wait briefly for a height above this node's head.
//
// The problem. A user gets a position from one node, and a load balancer sends the next request to another node. That
// node is ready, but may lack the blocks of the last moment. A 404 would tell the user to stop, so the answer is "not
// yet": the request waits for the block, and gets 503 if the block does not come.
//
// Anybody can name a height that no node has. So a waiting request is not open for the health status, and its 503 is no
// failure of the service, unless this node knows that it is behind.
//
// Invariants:
//   - A wait holds no turn of a time account, and no slot for reads.
//   - The waits are bounded in number and length (limits.ts), and each ends with its request.

import { ABANDONED, type RequestScope } from '../access/scheduling.ts';
import type { RefusalFinality } from '../gateway/finality.ts';
import type { ReplicaPort } from '../ports.ts';
import { WITHDRAWN } from '../telemetry/service-meter.ts';
import type { Exchange } from './exchange.ts';
import type { HttpLimits } from './limits.ts';
import { httpProblem, type Problem, standardProblem } from './problem.ts';

interface HeightWaitsParts {
  readonly replica: Pick<ReplicaPort, 'head' | 'explain' | 'subscribe'>;
  readonly finality: RefusalFinality | undefined;
  readonly limits: Pick<HttpLimits, 'heightWaitsMax' | 'heightWaitMsMax'>;
}

export class HeightWaits {
  readonly #parts: HeightWaitsParts;
  /** Each function ends one wait, and maps to the awaited height. */
  readonly #waits = new Map<() => void, number>();
  #draining = false;

  constructor(parts: HeightWaitsParts) {
    this.#parts = parts;
    parts.replica.subscribe({ onDecided: () => this.#endWaitsUpTo(this.#head) });
  }

  /** Ends all waits, and begins no more. */
  drain(): void {
    this.#draining = true;
    this.#endWaitsUpTo(Number.POSITIVE_INFINITY);
  }

  /**
   * Returns null when the head has reached this height, or else a problem that invites a retry.
   * @param field the part of the request that names the height
   * @throws ABANDONED if the request ends first
   */
  async awaitHeight(height: number, field: string, { owner, counted }: Exchange): Promise<Problem | null> {
    if (height <= this.#head) return null;

    counted?.end(WITHDRAWN);
    const mayWait = !this.#draining && this.#waits.size < this.#parts.limits.heightWaitsMax;
    if (mayWait) await this.#wait(height, owner);
    if (owner.isCancelled) throw ABANDONED;

    if (height <= this.#head) {
      counted?.reopen();
      return null;
    }

    const { replica, finality } = this.#parts;
    const cause = this.#draining ? 'draining' : finality?.reasonToRetry('chain');
    // Any node fetches a block now and then. That does not explain the lack of a height which nobody has shown.
    const isNodeAtFault = cause && (cause !== 'catching-up' || height <= replica.explain().highestSeen);
    const details = { field, retryAfterSeconds: 1 };
    if (!isNodeAtFault)
      return httpProblem('block-pending', `the last decided block is ${this.#head}; ask again`, details);

    counted?.reopen();
    return standardProblem(cause, details);
  }

  get #head(): number {
    return this.#parts.replica.head().height;
  }

  #wait(height: number, owner: RequestScope): Promise<void> {
    return new Promise((resolve) => {
      const endWait = () => {
        clearTimeout(timer);
        this.#waits.delete(endWait);
        resolve();
      };
      const timer = setTimeout(endWait, this.#parts.limits.heightWaitMsMax);
      this.#waits.set(endWait, height);
      void owner.cancelled.then(endWait);
    });
  }

  #endWaitsUpTo(head: number): void {
    for (const [endWait, height] of this.#waits) if (height <= head) endWait();
  }
}
