// Skipped transactions: those that the operators have signed to leave out, because they stop the application.
// A skip names a transaction by its hash, and so also covers every later copy of the same bytes.
//
// A `Ledger`'s own `read` parses the bytes of strangers, and so may be the code that fails. It never sees a skipped
// transaction, so only a transaction in synod's own format gets the outcome `skipped`.

import { hash } from 'node:crypto';
import { toHex } from '../../crypto/bytes.ts';
import type { OrderedBlock, Refusal } from './application.ts';

/** Returns the SHA-256 of a transaction, in 32 bytes. `block.skipped`, `synod why` and outcomes name it by this. */
export const transactionHash = (transaction: Uint8Array): Uint8Array => hash('sha256', transaction, 'buffer');

export const transactionHashHex = (transaction: Uint8Array): string => hash('sha256', transaction);

/** The result of a skipped transaction. */
export const SKIPPED: Refusal = { refused: 'skipped' };

/**
 * [APP-48] Returns the block without its skipped transactions.
 * `isSkipped` goes by the positions in the given block, and is empty if the chain has no skips.
 */
export function withoutSkipped(block: OrderedBlock): { kept: OrderedBlock; isSkipped: readonly boolean[] } {
  if (block.skipped === undefined) return { kept: block, isSkipped: [] };

  const hashes = new Set(block.skipped.map(toHex));
  const isSkipped = block.transactions.map((transaction) => hashes.has(transactionHashHex(transaction)));
  if (!isSkipped.includes(true)) return { kept: block, isSkipped };

  const dropSkipped = <Item>(items: readonly Item[]) => items.filter((_, position) => !isSkipped[position]);
  const indexes = dropSkipped(block.indexes ?? [...isSkipped.keys()]);
  const kept = {
    ...block,
    transactions: dropSkipped(block.transactions),
    submitters: dropSkipped(block.submitters),
    indexes,
  };
  return { kept, isSkipped };
}
