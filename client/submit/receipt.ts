// The receipts that `submit` and `submitBundle` return: the proof of a transaction's position in the chain.
// receipt-verifier.ts has verified the bundle's proof before a receipt exists. A receipt is only a view of that shared
// proof. The proof of one transaction is derived on demand, in `toJSON`, so that receipts stay cheap at high rates.
// Bytes are handed out as copies, so nothing that a caller does can spoil the proof.

import type { Bytes } from '../../crypto/bytes.ts';
import type { Crypto } from '../../crypto/provider.ts';
import { assert } from '../../protocol/base/assert.ts';
import { asHash, type Hash, type Height, type WallTime } from '../../protocol/base/types.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import {
  buildTransactionReceipt,
  EpochChain,
  type ProvenTransaction,
  type TransactionReceipt,
  type VerifyRefusal,
  verifyTransactionReceipt,
} from '../../protocol/verify/verify.ts';
import { copyBytes } from '../../protocol/wire/bytes.ts';
import { positionFormatter } from '../position.ts';
import type { CommittedBundle } from './receipt-verifier.ts';

/**
 * The verified position of one transaction, from `Client.submit`. As JSON it is a proof that anybody can check offline.
 *
 * @example
 * ```ts
 * import { writeFileSync } from 'node:fs';
 * import type { Client } from 'synod-client';
 *
 * declare const client: Client; // from `connect`, with a key
 *
 * const receipt = await client.submit(new TextEncoder().encode('pay bob 5'));
 * console.log(receipt.height, receipt.index);
 * writeFileSync('receipt.json', JSON.stringify(receipt)); // for `synod verify` or `verifyReceipt`
 * ```
 */
export class Receipt {
  readonly #bundle: CommittedBundle;
  readonly #position: number;

  /** @internal Only a client creates receipts. */
  constructor(bundle: CommittedBundle, position: number) {
    this.#bundle = bundle;
    this.#position = position;
  }

  /** Height of the block. */
  get height(): Height {
    return this.#bundle.block.header.height;
  }
  /** The block's time, by the members' clocks; never below that of a block before it. */
  get time(): WallTime {
    return this.#bundle.block.header.time;
  }
  get blockHash(): Hash {
    return asHash(copyBytes(this.#bundle.block.hash));
  }
  /** Index in the block, from 0. */
  get index(): number {
    return this.#bundle.receipt.firstTransaction + this.#position;
  }
  /** The transaction's position, as `Client.deliver` and the HTTP API give and take it. */
  get position(): string {
    return positionFormatter(this.#bundle.block)(this.index + 1);
  }
  get transaction(): Bytes {
    // The client chose an index within the bundle.
    return copyBytes(this.#bundle.transactions[this.#position]!);
  }

  /**
   * Returns the receipt as a file. Anyone with the genesis document can check it offline (`synod verify`,
   * `verifyReceipt`).
   * This costs a few hashes for each transaction of the bundle, and a check of the certificate.
   */
  toJSON(): TransactionReceipt {
    const { receipt, genesis, crypto, epochs, transactions } = this.#bundle;
    const file = buildTransactionReceipt(receipt, { genesis, crypto, epochs }, transactions, this.#position);
    assert(!('refused' in file), 'a receipt was verified before it was handed out');
    return file;
  }

  /**
   * Verifies the file again, as a third party would.
   * Returns undefined if it no longer counts, such as after the end of its epoch (see `Client.complete`).
   */
  verify(): ProvenTransaction | undefined {
    const { genesis, crypto, epochs, receipt, transactions } = this.#bundle;
    const file = buildTransactionReceipt(receipt, { genesis, crypto, epochs }, transactions, this.#position);
    if ('refused' in file) return undefined;
    const proven = verifyTransactionReceipt(JSON.stringify(file), { genesis, crypto, epochs });
    return 'refused' in proven ? undefined : proven;
  }
}

/** The result of `submitBundle`. The transactions are next to each other in one block. */
export class BundleReceipt {
  readonly #bundle: CommittedBundle;

  /** @internal Only a client creates receipts. */
  constructor(bundle: CommittedBundle) {
    this.#bundle = bundle;
  }

  get height(): Height {
    return this.#bundle.block.header.height;
  }
  get time(): WallTime {
    return this.#bundle.block.header.time;
  }
  get blockHash(): Hash {
    return asHash(copyBytes(this.#bundle.block.hash));
  }
  /** SHA-256 of the signed payload, which identifies the bundle. */
  get digest(): Hash {
    return asHash(copyBytes(this.#bundle.receipt.digest));
  }
  /** The index in the block of the bundle's first transaction. */
  get firstIndex(): number {
    return this.#bundle.receipt.firstTransaction;
  }
  get transactionCount(): number {
    return this.#bundle.transactions.length;
  }

  /**
   * Returns the receipt of one of the bundle's transactions.
   *
   * @throws RangeError unless `position` is a whole number from 0 to `transactionCount - 1`.
   */
  receipt(position: number): Receipt {
    if (!Number.isInteger(position) || position < 0 || position >= this.transactionCount)
      throw new RangeError('receipt: position');
    return new Receipt(this.#bundle, position);
  }
}

/**
 * Verifies a receipt file with only a parsed genesis. Returns the proven transaction, or a refusal
 * (docs/reference/wire.md). Never throws; `verifyReceipt` is the form that does.
 */
export function verifyReceiptFile(
  text: string,
  { genesis, crypto }: { readonly genesis: Genesis; readonly crypto: Crypto },
): ProvenTransaction | VerifyRefusal {
  return verifyTransactionReceipt(text, { genesis, crypto, epochs: new EpochChain({ genesis, crypto }) });
}
