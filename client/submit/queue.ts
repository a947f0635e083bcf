// A bounded queue that gathers transactions into bundles, in order, until they are signed.
//
// Like Nagle's algorithm: if nothing is in flight, a transaction leaves at the end of the turn. Otherwise it waits
// until its bundle is full or a short delay has passed. Only the open bundle has a timer.
// The queue keeps the bytes and lists that it gets, so they must be the client's own copies (take-bytes.ts).

import type { Bytes } from '../../crypto/bytes.ts';
import type { Parameters } from '../../protocol/chain/genesis.ts';
import { isGrant } from '../../protocol/chain/grant.ts';
import { isControl } from '../../protocol/verify/verify.ts';
import { ClientError } from '../errors.ts';
import type { Settings } from '../options.ts';
import type { Waiter } from './waiter.ts';

/** The transactions of one future bundle. Waiters are in the order of their transactions. */
export interface QueuedBundle {
  readonly transactions: Bytes[];
  readonly waiters: Waiter[];
  /** Bytes of the payload, never less than the encoding takes. */
  bytes: number;
}

/** Upper bounds of the encoding overhead for a bundle and for each transaction (protocol/wire/encode-bundle.ts). */
const bundleOverheadBytes = 96;
const transactionOverheadBytes = 5;

export class SubmitQueue {
  /** The parameters of the current epoch. */
  #parameters: Parameters;
  readonly #settings: Settings;
  /** Called when `takeBundle` may return a batch. */
  readonly #onBundleReady: () => void;
  #closedBundles: QueuedBundle[] = [];
  /** The index of the first batch in `#closedBundles` that was not taken. */
  #firstUntaken = 0;
  #openBundle: QueuedBundle | null = null;
  /** The open bundle has waited long enough. */
  #hasDelayPassed = false;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #transactions = 0;
  #bytes = 0;
  #drained: { readonly promise: Promise<void>; readonly resolve: () => void } | null = null;

  constructor(parameters: Parameters, settings: Settings, onBundleReady: () => void) {
    this.#parameters = parameters;
    this.#settings = settings;
    this.#onBundleReady = onBundleReady;
  }

  /** Applies the limits of a new epoch. Existing batches stay unchanged, and the replicas check them. */
  setParameters(parameters: Parameters): void {
    this.#parameters = parameters;
  }

  /** Transactions that wait. */
  get size(): number {
    return this.#transactions;
  }

  /** True if there is room for a transaction of ordinary size. */
  get writable(): boolean {
    const { queueTransactionsMax, queueBytesMax } = this.#settings;
    return this.#transactions < queueTransactionsMax && this.#bytes < queueBytesMax;
  }

  /** Resolves when the queue is at most half full; at once if it is. */
  drained(): Promise<void> {
    if (this.#isHalfEmpty()) return Promise.resolve();

    if (this.#drained === null) {
      let resolve = () => {};
      const promise = new Promise<void>((done) => {
        resolve = done;
      });
      this.#drained = { promise, resolve };
    }
    return this.#drained.promise;
  }

  /** Throws ClientError: transaction-empty, transaction-too-large, client-queue-full. */
  push(transaction: Bytes, waiter: Waiter): void {
    this.checkTransaction(transaction);

    // A control transaction gets its own bundle. Otherwise the rest of the bundle would be refused with it [EPO-8].
    if (isControl(transaction) || isGrant(transaction)) return this.pushBundle([transaction], waiter);
    this.#throwIfFull(1, transaction.length);

    const addedBytes = transaction.length + transactionOverheadBytes;
    const wouldOverflow =
      this.#openBundle !== null && this.#openBundle.bytes + addedBytes > this.#parameters.bundleBytesMax;
    if (wouldOverflow) this.#closeOpenBundle();

    this.#openBundle ??= this.#startBundle();
    const bundle = this.#openBundle;
    bundle.transactions.push(transaction);
    bundle.waiters.push(waiter);
    bundle.bytes += addedBytes;
    this.#addToTotals(1, transaction.length);

    const transactionsMax = Math.min(this.#settings.bundleTransactionsMax, this.#parameters.bundleTransactionsMax);
    if (bundle.transactions.length >= transactionsMax) this.#closeOpenBundle();
  }

  /**
   * Queues a separate bundle after all earlier transactions. Throws ClientError:
   * as push, bundle-empty, bundle-too-large.
   */
  pushBundle(transactions: Bytes[], waiter: Waiter): void {
    if (transactions.length === 0) throw new ClientError('bundle-empty');

    let bytes = bundleOverheadBytes;
    for (const transaction of transactions) {
      this.checkTransaction(transaction);
      bytes += transaction.length + transactionOverheadBytes;
    }
    const { bundleBytesMax, bundleTransactionsMax } = this.#parameters;
    if (bytes > bundleBytesMax || transactions.length > bundleTransactionsMax)
      throw new ClientError('bundle-too-large', { transactions: transactions.length, bytes, bundleBytesMax });
    this.#throwIfFull(transactions.length, bytes);

    if (this.#openBundle !== null) this.#closeOpenBundle();
    this.#closedBundles.push({ transactions, waiters: [waiter], bytes });
    this.#addToTotals(transactions.length, totalBytes(transactions));
    this.#onBundleReady();
  }

  /**
   * Returns the next bundle to sign, or undefined. If `idle`, nothing is in flight, and the open bundle does not wait.
   * The bundle ends with the transaction that reaches `bytesWanted`, unless the caller made the bundle.
   */
  takeBundle(idle: boolean, bytesWanted = Number.POSITIVE_INFINITY): QueuedBundle | undefined {
    const mayTakeOpen = idle || this.#hasDelayPassed;
    const oldest = this.#closedBundles[this.#firstUntaken] ?? (mayTakeOpen ? this.#openBundle : null);
    if (oldest === null) return undefined;

    // If only a part is taken, the rest stays at the front of the queue.
    const batch = splitOffFront(oldest, bytesWanted);
    if (batch === this.#openBundle) this.#clearOpenBundle();
    else if (batch === oldest) this.#dropOldestClosed();
    this.#addToTotals(-batch.transactions.length, -totalBytes(batch.transactions));

    if (this.#drained !== null && this.#isHalfEmpty()) {
      this.#drained.resolve();
      this.#drained = null;
    }
    return batch;
  }

  /** Advances an index, and compacts the array only rarely, because `shift` would move a long array every time. */
  #dropOldestClosed(): void {
    this.#firstUntaken += 1;
    if (this.#firstUntaken >= 1024 || this.#firstUntaken === this.#closedBundles.length) {
      this.#closedBundles = this.#closedBundles.slice(this.#firstUntaken);
      this.#firstUntaken = 0;
    }
  }

  /** Empties the queue and fails all its waiters. */
  failAll(error: ClientError): void {
    for (let batch = this.takeBundle(true); batch !== undefined; batch = this.takeBundle(true)) {
      for (const waiter of batch.waiters) waiter.onFailed(error);
    }
  }

  checkTransaction(transaction: Bytes): void {
    const { transactionBytesMax } = this.#parameters;
    if (transaction.length === 0) throw new ClientError('transaction-empty');
    if (transaction.length > transactionBytesMax)
      throw new ClientError('transaction-too-large', { bytes: transaction.length, transactionBytesMax });
  }

  #throwIfFull(transactions: number, bytes: number): void {
    const { queueTransactionsMax, queueBytesMax } = this.#settings;
    // An empty queue takes anything that fits into a bundle, or a small maximum would refuse it for ever.
    if (this.#transactions === 0) return;
    if (this.#transactions + transactions > queueTransactionsMax || this.#bytes + bytes > queueBytesMax)
      throw new ClientError('client-queue-full', { queueTransactionsMax, queueBytesMax });
  }

  #addToTotals(transactions: number, bytes: number): void {
    this.#transactions += transactions;
    this.#bytes += bytes;
  }

  #isHalfEmpty(): boolean {
    const { queueTransactionsMax, queueBytesMax } = this.#settings;
    return this.#transactions <= queueTransactionsMax / 2 && this.#bytes <= queueBytesMax / 2;
  }

  #startBundle(): QueuedBundle {
    const { bundleDelayMs } = this.#settings;
    if (bundleDelayMs === 0) this.#hasDelayPassed = true;
    else
      this.#timer = setTimeout(() => {
        this.#hasDelayPassed = true;
        this.#onBundleReady();
      }, bundleDelayMs);

    // If nothing is in flight, the bundle leaves at the end of the turn.
    this.#onBundleReady();
    return { transactions: [], waiters: [], bytes: bundleOverheadBytes };
  }

  #closeOpenBundle(): void {
    if (this.#openBundle === null) return;
    this.#closedBundles.push(this.#openBundle);
    this.#clearOpenBundle();
    this.#onBundleReady();
  }

  #clearOpenBundle(): void {
    this.#openBundle = null;
    this.#hasDelayPassed = false;
    clearTimeout(this.#timer);
  }
}

/**
 * Removes the first transactions from the batch, and returns them.
 * Returns the batch itself if nothing would be left.
 */
function splitOffFront(batch: QueuedBundle, bytesWanted: number): QueuedBundle {
  const { transactions, waiters } = batch;
  if (batch.bytes <= bytesWanted) return batch;

  let count = 0;
  let bytes = 0;
  while (count < waiters.length && bytes < bytesWanted)
    bytes += transactions[count++]!.length + transactionOverheadBytes;

  // A bundle of `pushBundle` has only one waiter, so this test also keeps that bundle whole.
  if (count === waiters.length) return batch;

  batch.bytes -= bytes;
  return {
    transactions: transactions.splice(0, count),
    waiters: waiters.splice(0, count),
    bytes: bytes + bundleOverheadBytes,
  };
}

function totalBytes(transactions: readonly Bytes[]): number {
  let bytes = 0;
  for (const transaction of transactions) bytes += transaction.length;
  return bytes;
}
