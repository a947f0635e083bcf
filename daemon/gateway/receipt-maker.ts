// A decided block with its proof, and the receipts that are made from it. receipt-tracker.ts makes one `ReceiptMaker`
// for each block, whether the block comes from the replica or from the log.
//
// A receipt is a chain of three proofs. A Merkle range proof ties the bundle's transactions to the block's header. The
// `links` are the headers from there up to a certified block, because not every block has a certificate of its own. The
// certificate shows that this last block is decided.

import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import type { MerkleTree } from '../../crypto/tree.ts';
import type { Certificate } from '../../protocol/base/certificate.ts';
import type { Hash } from '../../protocol/base/types.ts';
import type { Block, EpochInclusion } from '../../protocol/chain/block.ts';
import type { SignedBundle } from '../../protocol/chain/bundle.ts';
import { transactionTree } from '../../protocol/chain/transaction-tree.ts';
import type { WireReceipt } from '../../protocol/wire/client-messages.ts';

/** A block with its proof: the headers up to a certified block, and that certificate. */
export interface CertifiedChain {
  readonly block: Block;
  readonly links: readonly Bytes[];
  readonly certificate: Certificate;
  /** If the block's epoch has ended: the proof that the block lies below the end. */
  readonly inclusion?: EpochInclusion | null;
}

/** A bundle in a decided block. */
export interface DecidedBundle {
  readonly receipt: WireReceipt;
  readonly bundle: SignedBundle;
  /** Makes the receipts of the bundle's block. */
  readonly maker: ReceiptMaker;
}

/** Makes the receipts of one block. The tree is built once, with the block or for the first receipt. */
export class ReceiptMaker {
  readonly chain: CertifiedChain;
  readonly #sha256: Sha256;
  /** Index of the first transaction of each bundle. */
  readonly #starts: number[] = [];

  constructor(sha256: Sha256, chain: CertifiedChain) {
    this.#sha256 = sha256;
    this.chain = chain;

    let start = 0;
    for (const bundle of chain.block.bundles) {
      this.#starts.push(start);
      start += bundle.transactions.length;
    }
  }

  /** @param index of a bundle of the block */
  receiptAt(index: number): DecidedBundle | null {
    const { block, links, certificate, inclusion = null } = this.chain;
    const bundle = block.bundles[index];
    const firstTransaction = this.#starts[index];
    if (bundle === undefined || firstTransaction === undefined) return null;

    const transactionCount = bundle.transactions.length;
    const proof = this.#treeOfBlock().rangeProof(firstTransaction, firstTransaction + transactionCount);
    const { headerBytes } = block;
    const receipt = {
      digest: bundle.digest,
      headerBytes,
      links,
      certificate,
      firstTransaction,
      transactionCount,
      proof,
      inclusion,
    };
    return { receipt, bundle, maker: this };
  }

  findReceipt(digest: Hash): DecidedBundle | null {
    return this.receiptAt(this.chain.block.bundles.findIndex((bundle) => equalBytes(bundle.digest, digest)));
  }

  /** Returns the bundle that holds the transaction at this index of the block. */
  receiptForTransaction(transactionIndex: number): DecidedBundle | null {
    return this.receiptAt(this.#starts.findLastIndex((start) => start <= transactionIndex));
  }

  /** Returns the proof of one transaction under the header's transaction root, from the leaf up. */
  inclusionProof(transactionIndex: number): Bytes[] {
    return this.#treeOfBlock().inclusionProof(transactionIndex);
  }

  #treeOfBlock(): MerkleTree {
    return transactionTree(this.#sha256, this.chain.block.bundles);
  }
}
