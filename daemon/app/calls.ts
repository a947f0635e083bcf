// The calls from the daemon to the process of an application. The process answers them one at a time, in order.

import type { ChainFacts, OrderedBlock, Snapshot } from '../../client/ledger/application.ts';
import type { Bytes } from '../../crypto/bytes.ts';

export const CHUNK_BYTES_MAX = 1 << 20;

export type Call =
  | {
      readonly method: 'open';
      readonly module: string;
      readonly pinned: string | undefined;
      readonly chain: ChainFacts;
    }
  | ({ readonly method: 'execute'; readonly packed: Bytes } & Omit<OrderedBlock, 'transactions'>)
  | { readonly method: 'admit'; readonly packed: Bytes }
  | { readonly method: 'query'; readonly path: string; readonly data: Bytes }
  | { readonly method: 'take' }
  | { readonly method: 'chunk'; readonly snapshot: Snapshot; readonly index: number }
  /** One call for each chunk, and then one with null. */
  | { readonly method: 'restore'; readonly snapshot: Snapshot; readonly chunk: Bytes | null };

export type Return =
  | { readonly value: unknown; readonly micros: number }
  | { readonly error: string }
  | { readonly progress: true };

/** Returns one buffer with each transaction after its length. Serializing many small buffers is much slower. */
export function pack(transactions: readonly Bytes[]): Bytes {
  const packed = Buffer.allocUnsafe(transactions.reduce((sum, { length }) => sum + 4 + length, 0));
  let at = 0;
  for (const transaction of transactions) {
    packed.set(transaction, packed.writeUInt32BE(transaction.length, at));
    at += 4 + transaction.length;
  }
  return packed;
}

export function unpack({ buffer, byteOffset, length }: Bytes): Bytes[] {
  const view = new DataView(buffer, byteOffset, length);
  const transactions: Bytes[] = [];
  for (let at = 0; at < length; at += 4 + view.getUint32(at))
    transactions.push(new Uint8Array(buffer, byteOffset + at + 4, view.getUint32(at)));
  return transactions;
}
