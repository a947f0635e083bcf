// A bounded queue that gathers transactions into bundles, in order, until they are signed.
//
// Like Nagle's algorithm: if nothing is in flight, a transaction leaves at the end of the turn. Otherwise it waits
// until its bundle is full or a short delay has passed. Only the open bundle has a timer.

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
  /** Called when `take` may return a batch. */
  readonly #ready: () => void;
  #closed: QueuedBundle[] = [];
  /** The index of the first batch in `#closed` that was not taken. */
  #first = 0;
  #open: QueuedBundle | null = null;
  /** The open bundle has waited long enough. */
  #ripe = false;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #transactions = 0;
  #bytes = 0;
  #drained: { readonly promise: Promise<void>; readonly resolve: () => void } | null = null;

  constructor(parameters: Parameters, settings: Settings, ready: () => void) {
    this.#parameters = parameters;
    this.#settings = settings;
    this.#ready = ready;
  }

  /** Applies the limits of a new epoch. Existing batches stay unchanged, and the replicas check them. */
  enter(parameters: Parameters): void {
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
    if (this.#halfEmpty()) return Promise.resolve();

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
    this.check(transaction);

    // A control transaction gets its own bundle. Otherwise the rest of the bundle would be refused with it [EPO-8].
    if (isControl(transaction) || isGrant(transaction)) return this.pushBundle([transaction], waiter);
    this.#room(1, transaction.length);

    const addedBytes = transaction.length + transactionOverheadBytes;
    const wouldOverflow = this.#open !== null && this.#open.bytes + addedBytes > this.#parameters.bundleBytesMax;
    if (wouldOverflow) this.#close();

    this.#open ??= this.#begin();
    const bundle = this.#open;
    bundle.transactions.push(transaction);
    bundle.waiters.push(waiter);
    bundle.bytes += addedBytes;
    this.#count(1, transaction.length);

    const transactionsMax = Math.min(this.#settings.bundleTransactionsMax, this.#parameters.bundleTransactionsMax);
    if (bundle.transactions.length >= transactionsMax) this.#close();
  }

  /**
   * Queues a separate bundle after all earlier transactions. Throws ClientError:
   * as push, bundle-empty, bundle-too-large.
   */
  pushBundle(transactions: readonly Bytes[], waiter: Waiter): void {
    if (transactions.length === 0) throw new ClientError('bundle-empty');

    let bytes = bundleOverheadBytes;
    for (const transaction of transactions) {
      this.check(transaction);
      bytes += transaction.length + transactionOverheadBytes;
    }
    const { bundleBytesMax, bundleTransactionsMax } = this.#parameters;
    if (bytes > bundleBytesMax || transactions.length > bundleTransactionsMax)
      throw new ClientError('bundle-too-large', { transactions: transactions.length, bytes, bundleBytesMax });
    this.#room(transactions.length, bytes);

    if (this.#open !== null) this.#close();
    this.#closed.push({ transactions: [...transactions], waiters: [waiter], bytes });
    this.#count(transactions.length, sumOf(transactions));
    this.#ready();
  }

  /**
   * Returns the next bundle to sign, or undefined. If `idle`, nothing is in flight, and the open bundle does not wait.
   * The bundle ends with the transaction that reaches `bytesWanted`, unless the caller made the bundle.
   */
  take(idle: boolean, bytesWanted = Number.POSITIVE_INFINITY): QueuedBundle | undefined {
    const mayTakeOpen = idle || this.#ripe;
    const oldest = this.#closed[this.#first] ?? (mayTakeOpen ? this.#open : null);
    if (oldest === null) return undefined;

    // If only a part is taken, the rest stays at the front of the queue.
    const batch = cut(oldest, bytesWanted);
    if (batch === this.#open) this.#reset();
    else if (batch === oldest) this.#dropOldestClosed();
    this.#count(-batch.transactions.length, -sumOf(batch.transactions));

    if (this.#drained !== null && this.#halfEmpty()) {
      this.#drained.resolve();
      this.#drained = null;
    }
    return batch;
  }

  /** Advances an index, and compacts the array only rarely, because `shift` would move a long array every time. */
  #dropOldestClosed(): void {
    this.#first += 1;
    if (this.#first >= 1024 || this.#first === this.#closed.length) {
      this.#closed = this.#closed.slice(this.#first);
      this.#first = 0;
    }
  }

  /** Empties the queue and fails all its waiters. */
  fail(error: ClientError): void {
    for (let batch = this.take(true); batch !== undefined; batch = this.take(true)) {
      for (const waiter of batch.waiters) waiter.failed(error);
    }
  }

  check(transaction: Bytes): void {
    const { transactionBytesMax } = this.#parameters;
    // [EXACT-1] JavaScript callers may pass a string or an array, whose items would be converted silently.
    if (!(transaction instanceof Uint8Array))
      throw new ClientError('option-invalid', { option: 'transaction', need: 'a Uint8Array' });
    if (transaction.length === 0) throw new ClientError('transaction-empty');
    if (transaction.length > transactionBytesMax)
      throw new ClientError('transaction-too-large', { bytes: transaction.length, transactionBytesMax });
  }

  #room(transactions: number, bytes: number): void {
    const { queueTransactionsMax, queueBytesMax } = this.#settings;
    // An empty queue takes anything that fits into a bundle, or a small maximum would refuse it for ever.
    if (this.#transactions === 0) return;
    if (this.#transactions + transactions > queueTransactionsMax || this.#bytes + bytes > queueBytesMax)
      throw new ClientError('client-queue-full', { queueTransactionsMax, queueBytesMax });
  }

  #count(transactions: number, bytes: number): void {
    this.#transactions += transactions;
    this.#bytes += bytes;
  }

  #halfEmpty(): boolean {
    const { queueTransactionsMax, queueBytesMax } = this.#settings;
    return this.#transactions <= queueTransactionsMax / 2 && this.#bytes <= queueBytesMax / 2;
  }

  #begin(): QueuedBundle {
    const { bundleDelayMs } = this.#settings;
    if (bundleDelayMs === 0) this.#ripe = true;
    else
      this.#timer = setTimeout(() => {
        this.#ripe = true;
        this.#ready();
      }, bundleDelayMs);

    // If nothing is in flight, the bundle leaves at the end of the turn.
    this.#ready();
    return { transactions: [], waiters: [], bytes: bundleOverheadBytes };
  }

  #close(): void {
    if (this.#open === null) return;
    this.#closed.push(this.#open);
    this.#reset();
    this.#ready();
  }

  #reset(): void {
    this.#open = null;
    this.#ripe = false;
    clearTimeout(this.#timer);
  }
}

/**
 * Removes the first transactions from the batch, and returns them.
 * Returns the batch itself if nothing would be left.
 */
function cut(batch: QueuedBundle, bytesWanted: number): QueuedBundle {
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

function sumOf(transactions: readonly Bytes[]): number {
  let bytes = 0;
  for (const transaction of transactions) bytes += transaction.length;
  return bytes;
}
