// Reads untrusted Ethereum transactions and exported blocks, which are encoded in RLP.
// Every member must judge a transaction alike. A library's decoder recurses, so its answer for deeply nested input
// would depend on the host's stack. This reader looks only at the top level of a list, and leaves the full check to
// geth.

import { open } from 'node:fs/promises';
import { RLP } from '@ethereumjs/rlp';
import { keccak_256 } from '@noble/hashes/sha3.js';
import { bytesOf, hex } from './geth.ts';

/** Returns the span of the content of the RLP item at `at` (Yellow Paper, appendix B). It may lie beyond the bytes. */
function itemAt(bytes: Buffer, at: number): { start: number; end: number } {
  const first = bytes.readUInt8(at);
  if (first < 0x80) return { start: at, end: at + 1 };
  const short = first - (first < 0xc0 ? 0x80 : 0xc0);
  if (short <= 55) return { start: at + 1, end: at + 1 + short };
  const start = at + 1 + short - 55;
  return { start, end: start + bytes.readUIntBE(at + 1, short - 55) };
}

const LEGACY = 0;
export const SET_CODE = 4;
/**
 * By type (EIP-2718): the number of fields, and the positions of some. The value comes two after the gas.
 * Blobs are left out.
 */
const layouts = new Map([
  [LEGACY, { count: 9, nonce: 0, feeCap: 1, gas: 2 }],
  [1, { count: 11, nonce: 1, feeCap: 2, gas: 3 }],
  [2, { count: 12, nonce: 1, feeCap: 3, gas: 4 }],
  [SET_CODE, { count: 13, nonce: 1, feeCap: 3, gas: 4 }],
]);

const typeOf = ([first = 0]: Uint8Array): number => (first >= 0xc0 ? LEGACY : first || -1);

/** geth's builder crashes on a blob transaction without its blobs, so only these may reach it. */
export const hasKnownType = (transaction: Uint8Array): boolean => layouts.has(typeOf(transaction));

export interface RawTransaction {
  /** In hex. */
  readonly raw: string;
  readonly type: number;
  readonly nonce: bigint;
  readonly feeCap: bigint;
  readonly gas: bigint;
  /** The most that the sender can pay, in wei. */
  readonly cost: bigint;
  /** The input of the precompile ecrecover: 256 hex digits. */
  readonly signature: string;
}

/** Returns null for most malformed transactions. geth makes the full check. */
export function readTransaction(raw: string): RawTransaction | null {
  const bytes = bytesOf(raw);
  const type = typeOf(bytes);
  const prefix = bytes.subarray(0, type === LEGACY ? 0 : 1);
  try {
    const { count, ...positions } = layouts.get(type)!; // queues hold only known types
    const list = itemAt(bytes, prefix.length);
    const items = [itemAt(bytes, list.start)];
    while (items.length < count) items.push(itemAt(bytes, items.at(-1)!.end));
    if (list.end !== bytes.length || items.at(-1)!.end !== list.end) return null;
    const number = (position: number) => {
      const { start, end } = items.at(position)!;
      if (end - start > 32) throw new RangeError('a number is too long');
      return BigInt(`0x0${bytes.toString('hex', start, end)}`);
    };
    const v = number(-3);
    const feeCap = number(positions.feeCap);
    const gas = number(positions.gas);
    // EIP-155 signs the chain id too.
    const chain = type === LEGACY && v >= 35n ? [(v - 35n) / 2n, 0, 0].map((each) => RLP.encode(each)) : [];
    const signed = RLP.encode(Buffer.concat([bytes.subarray(list.start, items.at(-4)!.end), ...chain]));
    signed[0]! += 0xc0 - 0x80; // makes the string a list
    const parity = type === LEGACY ? (v + 1n) % 2n : v % 2n;
    const words = [27n + parity, number(-2), number(-1)].map((each) => each.toString(16).padStart(64, '0'));
    const signature = hex(keccak_256(Buffer.concat([prefix, signed]))).slice(2) + words.join('');
    const cost = feeCap * gas + number(positions.gas + 2);
    return { raw, type, nonce: number(positions.nonce), feeCap, gas, cost, signature };
  } catch (error) {
    if (error instanceof RangeError) return null;
    throw error;
  }
}

/** More than the prefix of a block and its header. */
const HEAD_BYTES = 1_024;

/**
 * [DRV-7] Throws unless the headers in a file of `geth export` lead to this hash.
 * That costs far less than executing its blocks.
 */
export async function checkHeaders(file: string, last: Uint8Array, progress?: () => void): Promise<void> {
  const handle = await open(file);
  const head = Buffer.alloc(HEAD_BYTES);
  let hash = hex(new Uint8Array(32));
  try {
    for (let at = 0; (await handle.read(head, 0, HEAD_BYTES, at)).bytesRead > 0; progress?.()) {
      const block = itemAt(head, 0);
      const header = itemAt(head, block.start);
      const parent = itemAt(head, header.start);
      if (hex(head.subarray(parent.start, parent.end)) !== hash) throw new Error('the blocks are no chain');
      hash = hex(keccak_256(head.subarray(block.start, header.end)));
      at += block.end;
    }
  } finally {
    await handle.close();
  }
  if (hash !== hex(last)) throw new Error('the blocks do not lead to the certified one');
}
