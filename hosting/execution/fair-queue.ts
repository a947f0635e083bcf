// [APP-37] Divides the application's time among clients by their shares (start-time fair queueing: Goyal et
// al., SIGCOMM 1996). app-service.ts sends every `admit` and `query` of a client through this queue.
//
// The application answers one call at a time, and executes blocks in the order of the chain. Once a transaction is
// ordered, nothing can overtake it. So the queue must form here, before the calls and before ordering.
//
// Each time account (access/budget.ts) has one queue for queries and one for submissions. A queue's `served` is the
// time that it has had, divided by the time account's weight. The queue with the least `served` starts its next call.
// The cost is known only afterwards: a call is billed its measured time, and an admitted transaction also the mean time
// that recent transactions took to execute.
//
// Invariants:
//   - An idle time account saves no time: its `served` is raised to that of the queue that started last.
//   - At most eight calls are in the application's process, so a newcomer waits behind few others.
//   - Submissions wait while the application has more than 100 ms of blocks to execute. One passes each second anyway,
//     because the clients of other members may keep the application busy. Queries do not wait for that backlog.
//   - The memory of waiting submissions is bounded, for each time account and in total. Beyond the bound the answer is
//     `busy`.
//
// Example: a transaction takes 1 ms to execute, and A keeps submitting 100 at a time. Each submission adds 100 ms to
// A's `served`. B, with the same weight, arrives with one transaction. B has the lower `served`, so it passes before
// the submissions that A has queued.

import type { Bytes } from '../../crypto/bytes.ts';
import type { TimeAccount } from '../../daemon/access/budget.ts';
import { FairSubmissionQueue } from '../../daemon/access/scheduling.ts';
import type { BlockHeader } from '../../protocol/chain/block.ts';

export const FAIR_QUEUE_LIMITS = {
  /** Calls of clients in the application's process, and the transactions in them. One call may always be there. */
  callsMax: 8,
  transactionsMax: 256,
  /** A query counts as this many transactions. */
  queryTransactions: 64,
  /** Submissions wait while the application has more to execute than this. */
  aheadMs: 100,
  /** One submission passes this often anyway, because other members may keep the application busy. */
  waitMsMax: 1_000,
  /**
   * The bytes of waiting submissions: of one time account, and of all.
   * A time account's first submission has room up to twice the total.
   */
  accountBytesMax: 4 << 20,
  bytesMax: 16 << 20,
  /** Beyond this, time accounts share one queue. */
  queuesMax: 1_024,
} as const;

/** The weight of the past in the mean time of a transaction, at each block. */
const DECAY = 0.75;
/** The mean time is a divisor, so it must stay above zero. */
const TRANSACTION_MICROS_MIN = 0.01;
/** How often waiting submissions check whether the application has caught up. */
const POLL_MS = 5;

/** The memory of a waiting call, without its transactions. */
const JOB_BYTES = 1_024;

type Payer = Pick<TimeAccount, 'share' | 'charge' | 'surcharge'> & Partial<Pick<TimeAccount, 'owner'>>;
type Totals = Pick<BlockHeader, 'transactionTotal' | 'transactionCount'>;
/** Calls the application, and reports the time that this took. */
type Call<Result> = (chargeTime: (micros: number) => void) => Promise<Result>;

interface Queue {
  readonly isQuery: boolean;
  /** The application's time that this time account has had, divided by its share. */
  served: number;
  bytes: number;
  readonly waitingCalls: FairSubmissionQueue<() => void>;
}

export class FairQueue {
  readonly #now: () => number;
  /** A time account has one queue for queries and one for submissions, so that reads do not wait for writes. */
  readonly #queues = new Map<string, Queue>();
  /** `served` of the queue that started a call last. A time account saves no time while it is idle. */
  #virtualTime = 0;
  #bytes = 0;
  readonly #running = { calls: 0, transactions: 0 };
  /** Recent blocks. The first guess is one signature check for each transaction. */
  readonly #recent = { micros: 25_600, transactions: 256 };
  /** The chain's count of transactions: at the last decided block, and at the last executed one. */
  #decided = 0;
  #executed = Number.POSITIVE_INFINITY;
  /** The transactions that have passed, less those that the application could have executed since. */
  #passed = 0;
  #drainedAt = 0;
  #passedAt = 0;
  #timer: NodeJS.Timeout | null = null;

  constructor(now = () => performance.now()) {
    this.#now = now;
  }

  onBlockDecided({ transactionTotal, transactionCount }: Totals): void {
    this.#decided = transactionTotal;
    this.#executed = Math.min(this.#executed, transactionTotal - transactionCount);
  }

  onBlockExecuted({ transactionTotal, transactionCount }: Totals, micros: number): void {
    this.#executed = transactionTotal;
    this.#recent.micros = DECAY * this.#recent.micros + micros;
    this.#recent.transactions = DECAY * this.#recent.transactions + Math.max(1, transactionCount);
  }

  /** Returns the verdict, at once if nothing has to wait, and `busy` if too much waits already. */
  enqueueSubmission<Refusal>(
    account: Payer,
    submitted: readonly Bytes[],
    callApp: Call<'valid' | Refusal> | null,
  ): 'valid' | 'busy' | Promise<'valid' | Refusal> {
    const { length: transactions } = submitted;
    const queue = this.#getOrCreateQueue(account, false);
    const { accountBytesMax, bytesMax } = FAIR_QUEUE_LIMITS;
    const isFull = queue.bytes > accountBytesMax || this.#bytes > (queue.bytes === 0 ? 2 : 1) * bytesMax;
    if (isFull) return 'busy';

    const acceptSubmission = () => {
      this.#passed += transactions;
      queue.served += (transactions * this.#transactionMicros) / account.share.weight;
      return 'valid' as const;
    };
    const canSkipQueue = callApp === null && this.#bytes === 0 && this.#refreshBacklogAndCheckRoom();
    if (canSkipQueue) {
      this.#passedAt = this.#now();
      return acceptSubmission();
    }

    const bytes = submitted.reduce((sum, { length }) => sum + length, 0);
    return this.#enqueue(queue, account, transactions, bytes, async (chargeTime) => {
      const verdict = callApp === null ? 'valid' : await callApp(chargeTime);
      return verdict === 'valid' ? acceptSubmission() : verdict;
    });
  }

  enqueueQuery<Result>(account: Payer, callApp: Call<Result>): Promise<Result> {
    return this.#enqueue(
      this.#getOrCreateQueue(account, true),
      account,
      FAIR_QUEUE_LIMITS.queryTransactions,
      0,
      callApp,
    );
  }

  get #transactionMicros(): number {
    return Math.max(TRANSACTION_MICROS_MIN, this.#recent.micros / this.#recent.transactions);
  }

  #getOrCreateQueue({ share }: Payer, isQuery: boolean): Queue {
    // If nobody competes, earlier calls no longer matter.
    if (this.#bytes === 0 && this.#refreshBacklogAndCheckRoom()) this.#queues.clear();

    const own = `${isQuery} ${share.name}`;
    const name = this.#queues.has(own) || this.#queues.size < FAIR_QUEUE_LIMITS.queuesMax ? own : `${isQuery}`;
    const queue = this.#queues.get(name) ?? {
      served: 0,
      bytes: 0,
      waitingCalls: new FairSubmissionQueue<() => void>(),
      isQuery,
    };
    this.#queues.set(name, queue);
    queue.served = Math.max(queue.served, this.#virtualTime);
    return queue;
  }

  #enqueue<Result>(queue: Queue, account: Payer, size: number, bytes: number, callApp: Call<Result>): Promise<Result> {
    const adjustRunning = (sign: number) => {
      this.#running.calls += sign;
      this.#running.transactions += sign * size;
    };
    const adjustQueuedBytes = (sign: number) => {
      queue.bytes += sign * (JOB_BYTES + bytes);
      this.#bytes += sign * (JOB_BYTES + bytes);
    };
    const chargeTime = (micros: number) => {
      queue.served += micros / account.share.weight;
      if (queue.isQuery) account.surcharge(micros);
      else account.charge(micros);
    };

    return new Promise((resolve) => {
      adjustQueuedBytes(1);
      const startCall = () => {
        queue.waitingCalls.delete(startCall);
        adjustRunning(1);
        const ended = callApp(chargeTime).finally(() => {
          adjustRunning(-1);
          adjustQueuedBytes(-1);
          this.#startQueuedCalls();
        });
        resolve(ended);
      };
      queue.waitingCalls.add(startCall, size, account.owner?.connection);
      this.#startQueuedCalls();
    });
  }

  /** Updates the estimate of the application's backlog. Returns true if a submission may go on to the application. */
  #refreshBacklogAndCheckRoom(): boolean {
    const now = this.#now();
    const perMs = 1_000 / this.#transactionMicros;
    this.#passed = Math.max(0, this.#passed - (now - this.#drainedAt) * perMs);
    this.#drainedAt = now;

    const ahead = Math.max(this.#passed, this.#decided - this.#executed);
    return ahead <= FAIR_QUEUE_LIMITS.aheadMs * perMs || now - this.#passedAt >= FAIR_QUEUE_LIMITS.waitMsMax;
  }

  #startQueuedCalls(): void {
    const running = this.#running;
    while (running.calls < FAIR_QUEUE_LIMITS.callsMax && running.transactions < FAIR_QUEUE_LIMITS.transactionsMax) {
      const hasRoom = this.#refreshBacklogAndCheckRoom();
      let first: Queue | undefined;
      for (const [name, queue] of this.#queues) {
        if (queue.bytes === 0 && queue.served <= this.#virtualTime) this.#queues.delete(name);
        const isReady = queue.waitingCalls.first !== undefined && (queue.isQuery || hasRoom);
        if (isReady && (first === undefined || queue.served < first.served)) first = queue;
      }
      if (first === undefined) break;

      this.#virtualTime = Math.max(this.#virtualTime, first.served);
      if (!first.isQuery) this.#passedAt = this.#now();
      first.waitingCalls.first?.();
    }

    if (this.#bytes === 0) return;
    this.#timer ??= setTimeout(() => {
      this.#timer = null;
      this.#startQueuedCalls();
    }, POLL_MS).unref();
  }
}
