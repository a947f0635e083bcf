// The messages between a node and its application's process: calls, their returns, and the application's submissions.
// The process answers the calls one at a time and in order, so a return needs no id. frames.ts carries the messages.
// A block may have thousands of transactions, so they travel packed in one buffer, and so do their submitters' keys.

import type { Bytes } from '../../crypto/bytes.ts';
import type { AppContext, ChainFacts, OrderedBlock, Position, Snapshot } from '../contract/application.ts';

export const CHUNK_BYTES_MAX = 1 << 20;
/** In a watched block, the application's process writes a line here for each call of `chain.executing`. */
export const WATCH_FD = 4;

/** The part of `AppContext` that is data, and that the node knows. */
export type OpenFacts = ChainFacts & Partial<Pick<AppContext, 'settings'>>;

export type Call =
  | {
      readonly method: 'open';
      readonly module: string;
      readonly pinned: string | undefined;
      readonly options: readonly string[];
      readonly maySubmit: boolean;
      readonly chain: OpenFacts;
    }
  | (Omit<OrderedBlock, 'transactions' | 'submitters' | 'indexes' | 'keepsIds'> & {
      readonly method: 'execute';
      /** As the epoch names it, so that a process that cannot keep ids refuses a block that keeps them. */
      readonly version: number;
      readonly packed: Bytes;
      readonly submitters: Bytes;
      /** As JSON, because a long text travels more cheaply than a list. */
      readonly indexes?: string | undefined;
      readonly lowest?: number;
      /** True if the process must report each transaction before it executes that one. */
      readonly isWatched?: boolean;
    })
  | { readonly method: 'admit'; readonly packed: Bytes }
  | { readonly method: 'query'; readonly path: string; readonly data: Bytes }
  | { readonly method: 'scrub'; readonly cursor: string }
  | { readonly method: 'fill'; readonly batch: Bytes | null; readonly lowest: number }
  | { readonly method: 'take'; readonly kept: readonly number[] }
  | { readonly method: 'verify'; readonly certified: Position; readonly chunk: Bytes; readonly previous: Bytes | null }
  | { readonly method: 'chunk'; readonly snapshot: Snapshot; readonly index: number; readonly mayPostpone?: true }
  /** One call for each chunk, and then one with null. */
  | { readonly method: 'restore'; readonly snapshot: Snapshot; readonly chunk: Bytes | null };

export type Return =
  | { readonly value: unknown; readonly micros: number }
  | { readonly error: string }
  | { readonly progress: true }
  /** Packed transactions. The next ones come only after the node's answer. */
  | { readonly submit: Bytes };

/** The fate of the first `count` transactions of a `submit`. The application's process sends the others again. */
export type Submitted = { readonly count: number } & ({ readonly height: number } | { readonly refused: string });

interface NodeStatus {
  readonly quorumTime: number | null;
  readonly notReady: string | null;
  /** True if the chain has ever had issuers. A node that does not say so counts as permissioned. */
  readonly isPermissioned?: boolean;
}

/** The answer to `submit` and the node's status are no calls, and wait for none. */
export type ToApp = Call | { readonly submitted: Submitted } | NodeStatus;

/** Returns one buffer with each transaction after its length. Serializing many small buffers is much slower. */
export function packTransactions(transactions: readonly Bytes[]): Bytes {
  const packed = Buffer.allocUnsafe(transactions.reduce((sum, { length }) => sum + 4 + length, 0));
  let at = 0;
  for (const transaction of transactions) {
    packed.set(transaction, packed.writeUInt32BE(transaction.length, at));
    at += 4 + transaction.length;
  }
  return packed;
}

export function unpackTransactions({ buffer, byteOffset, length }: Bytes): Bytes[] {
  const view = new DataView(buffer, byteOffset, length);
  const transactions: Bytes[] = [];
  for (let at = 0; at < length; at += 4 + view.getUint32(at))
    transactions.push(new Uint8Array(buffer, byteOffset + at + 4, view.getUint32(at)));
  return transactions;
}

const KEY_BYTES = 32;

/** Returns each key with the number of its repeats, since the transactions of a bundle share one key. */
export function packKeys(keys: readonly Bytes[]): Bytes {
  const firsts = [...keys.keys()].filter((index) => keys[index] !== keys[index - 1]);
  const packed = Buffer.allocUnsafe(firsts.length * (KEY_BYTES + 4));
  for (const [run, first] of firsts.entries()) {
    packed.set(keys[first]!, run * (KEY_BYTES + 4));
    packed.writeUInt32BE((firsts[run + 1] ?? keys.length) - first, run * (KEY_BYTES + 4) + KEY_BYTES);
  }
  return packed;
}

export function unpackKeys(packed: Bytes): Bytes[] {
  const view = new DataView(packed.buffer, packed.byteOffset, packed.length);
  const keys: Bytes[] = [];
  for (let at = 0; at < packed.length; at += KEY_BYTES + 4) {
    const key = packed.subarray(at, at + KEY_BYTES);
    for (let left = view.getUint32(at + KEY_BYTES); left > 0; left--) keys.push(key);
  }
  return keys;
}
