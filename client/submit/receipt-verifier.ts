// Verifies the receipts that replicas send for bundles, for the pipeline. A receipt is valid if a certificate proves
// its block, and a Merkle proof leads from the bundle's transactions to that block's header. The block must be later
// than the bundle's signing, or a replica could show an older transaction with the same bytes.
//
// A block's certificate is checked once, even if the block holds many bundles of this client. So the proof of the block
// in a later receipt is never checked, and must never reach the caller (PRF-6). All receipts of a block get the proof
// that was checked. Comparing the two proofs would not do, because honest members may have different certificates.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import { leafHash, verifyRange } from '../../crypto/merkle.ts';
import type { Crypto } from '../../crypto/provider.ts';
import type { Epoch, Hash } from '../../protocol/base/types.ts';
import { blockHash } from '../../protocol/chain/block.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { type EpochChain, type VerifyCode, verifyDecided } from '../../protocol/verify/verify.ts';
import type { VerifiedHeader } from '../../protocol/verify/verify-receipt.ts';
import type { WireReceipt } from '../../protocol/wire/client-messages.ts';
import type { ChainView } from '../net/chain-view.ts';
import { digestKey } from './digest-key.ts';

/** A bundle in a decided block, with its proof. The receipts of its transactions share this object. */
export interface CommittedBundle {
  readonly genesis: Genesis;
  readonly crypto: Crypto;
  readonly epochs: EpochChain;
  readonly block: VerifiedHeader;
  /** Has only verified fields. */
  readonly receipt: WireReceipt;
  readonly transactions: readonly Bytes[];
}

export interface BundleClaim {
  readonly receipt: WireReceipt;
  /** The digest of the bundle that the client sent. */
  readonly digest: Hash;
  /** The head that was proven when the bundle was signed. */
  readonly signedAt: number;
  readonly transactions: readonly Bytes[];
}

/** Why a receipt is refused. An honest replica sends no such receipt. */
export type ReceiptRefusal = VerifyCode | 'receipt-other-bundle' | 'receipt-proof';

/** Decided blocks kept: about 2 KiB each. */
const blocksMax = 512;

export class ReceiptVerifier {
  readonly #genesis: Genesis;
  readonly #crypto: Crypto;
  readonly #chain: ChainView;
  readonly #epochs: EpochChain;
  #verifiedBlocks = new BoundedCache<VerifiedHeader>(blocksMax);
  #lastBlock: VerifiedHeader | null = null;
  /** The last epoch that was known when these blocks were proven. */
  #epoch: Epoch;

  constructor(genesis: Genesis, crypto: Crypto, chain: ChainView, epochs: EpochChain) {
    this.#epochs = epochs;
    this.#epoch = epochs.last.epoch;
    this.#genesis = genesis;
    this.#crypto = crypto;
    this.#chain = chain;
  }

  /** Returns the bundle with its fully verified proof, or a refusal. */
  verifyReceipt(claim: BundleClaim): CommittedBundle | { readonly refused: ReceiptRefusal } {
    const { receipt, digest, transactions, signedAt } = claim;
    const namesBundle = equalBytes(receipt.digest, digest) && receipt.transactionCount === transactions.length;
    if (!namesBundle) return { refused: 'receipt-other-bundle' };

    const block = this.#verifyBlock(receipt);
    if ('refused' in block) return block;

    // The proof covers only the transactions' bytes, which an earlier bundle may have had too.
    if (block.header.height <= signedAt) return { refused: 'receipt-other-bundle' };

    if (!this.#provesInclusion(receipt, block, transactions)) return { refused: 'receipt-proof' };

    const { firstTransaction, transactionCount, proof } = receipt;
    const checked = { ...block.checked, digest, firstTransaction, transactionCount, proof };
    return {
      genesis: this.#genesis,
      crypto: this.#crypto,
      epochs: this.#epochs,
      block,
      receipt: checked,
      transactions,
    };
  }

  #provesInclusion(
    { firstTransaction, proof }: WireReceipt,
    { header }: VerifiedHeader,
    transactions: readonly Bytes[],
  ): boolean {
    const { sha256 } = this.#crypto;
    const leaves = transactions.map((transaction) => leafHash(sha256, transaction));
    const { transactionCount: size, transactionRoot: root } = header;
    return verifyRange({ sha256, leaves, start: firstTransaction, size, proof, root });
  }

  /** Returns the receipt's block if a certificate proves it. A newly proved block may raise the client's head. */
  #verifyBlock(receipt: WireReceipt): VerifiedHeader | { readonly refused: ReceiptRefusal } {
    const { headerBytes, links, certificate, inclusion } = receipt;
    this.#clearCacheIfEpochChanged();

    // The receipts of one block arrive together, so most of them do not even need the header's hash.
    if (this.#lastBlock !== null && equalBytes(this.#lastBlock.checked.headerBytes, headerBytes))
      return this.#lastBlock;

    const key = digestKey(blockHash(this.#crypto.sha256, headerBytes));
    const cached = this.#verifiedBlocks.get(key);
    if (cached !== undefined) {
      this.#lastBlock = cached;
      return cached;
    }

    const block = verifyDecided(
      { headerBytes, links, certificate, inclusion },
      { genesis: this.#genesis, crypto: this.#crypto, epochs: this.#epochs },
    );
    if ('refused' in block) return { refused: block.refused };

    this.#chain.recordCertificate(certificate);
    this.#verifiedBlocks.set(key, block);
    this.#lastBlock = block;
    return block;
  }

  /** [EPO-30] Clears the cache when an epoch has ended: then a certificate alone no longer proves a block. */
  #clearCacheIfEpochChanged(): void {
    const epoch = this.#epochs.last.epoch;
    if (epoch === this.#epoch) return;
    this.#epoch = epoch;
    this.#lastBlock = null;
    this.#verifiedBlocks = new BoundedCache(blocksMax);
  }
}
