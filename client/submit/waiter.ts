// A waiter stands for one call of `submit` or `submitBundle`, and travels with its transactions from the queue to the
// receipt. The pipeline calls the waiter when the result is certain, and the waiter settles the caller's promise.

import type { ClientError } from '../errors.ts';
import { BundleReceipt, Receipt } from './receipt.ts';
import type { CommittedBundle } from './receipt-verifier.ts';

/** Exactly one of `onCommitted` and `onFailed` is called, once. */
export interface Waiter {
  /** Called at most once, before `onCommitted`. Null if the caller does not wait for acceptance. */
  onAccepted: ((replica: string) => void) | null;
  /**
   * `position` is the waiter's index in its bundle.
   * That is the transaction's index, unless the waiter is for the whole bundle.
   */
  onCommitted(bundle: CommittedBundle, position: number): void;
  onFailed(error: ClientError): void;
}

/** Makes the caller's result from a committed bundle. */
export type ReceiptFactory<R> = (bundle: CommittedBundle, position: number) => R;
export const receiptOf: ReceiptFactory<Receipt> = (bundle, position) => new Receipt(bundle, position);
export const bundleReceiptOf: ReceiptFactory<BundleReceipt> = (bundle) => new BundleReceipt(bundle);

/**
 * A class instead of closures:
 * each transaction in flight has one waiter, and fewer objects mean less garbage collection.
 */
export class CommittedWaiter<R> implements Waiter {
  onAccepted: ((replica: string) => void) | null = null;
  readonly #makeReceipt: ReceiptFactory<R>;
  readonly #resolve: (receipt: R) => void;
  readonly #reject: (error: ClientError) => void;

  constructor(makeReceipt: ReceiptFactory<R>, resolve: (receipt: R) => void, reject: (error: ClientError) => void) {
    this.#makeReceipt = makeReceipt;
    this.#resolve = resolve;
    this.#reject = reject;
  }

  onCommitted(bundle: CommittedBundle, position: number): void {
    this.#resolve(this.#makeReceipt(bundle, position));
  }

  onFailed(error: ClientError): void {
    this.#reject(error);
  }
}
