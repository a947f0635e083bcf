// Parses a raw Bitcoin block, whose transactions are the input of `synod demo`. To synod they are opaque bytes.
//
// The block's header has a Merkle root that depends on every byte and on the order of the transactions. So the root is
// an independent test that synod has lost, changed and reordered nothing.
//
// The format is 80 bytes of header, a count, and the transactions (Bitcoin developer reference, "Block chain" and
// "Transactions"). The parser reads only the serialization from before segwit, and refuses trailing bytes and sizes
// that are not in their shortest form.

import { type Bytes, concat } from '../../../crypto/bytes.ts';
import type { Sha256 } from '../../../crypto/provider.ts';

export interface BitcoinBlock {
  /** As displayed: byte-reversed hex. */
  readonly hash: string;
  /** 32 bytes, in header order. */
  readonly merkleRoot: Bytes;
  /** Each transaction's own bytes, in order. */
  readonly transactions: readonly Bytes[];
}

export type BitcoinProblem = { readonly problem: string };

const HEADER_BYTES = 80;
/** The smallest transaction: version, one input without script, one output without script, lock time. */
const TRANSACTION_BYTES_MIN = 60;

/** Never throws, even on hostile input. */
export function parseBitcoinBlock(sha256: Sha256, bytes: Bytes): BitcoinBlock | BitcoinProblem {
  const reader = new Reader(bytes);
  const header = reader.readBytes(HEADER_BYTES);
  const count = reader.readCompactSize();
  const transactions: Bytes[] = [];
  if (count > bytes.length / TRANSACTION_BYTES_MIN) reader.fail('more transactions than fit');

  while (transactions.length < count && reader.problem === null) {
    const start = reader.offset;
    skipTransaction(reader);
    transactions.push(bytes.subarray(start, reader.offset));
  }

  if (reader.problem === null && reader.offset !== bytes.length) reader.fail('bytes after the last transaction');
  if (reader.problem === null && count === 0) reader.fail('no transaction');
  if (reader.problem !== null) return { problem: `not a Bitcoin block: ${reader.problem} at byte ${reader.offset}` };
  return { hash: toReversedHex(doubleSha256(sha256, header)), merkleRoot: header.slice(36, 68), transactions };
}

/**
 * The root over transactions in this order: double SHA-256 of each, then of pairs, the last one of an odd level with
 * itself. 32 zero bytes for none, as Bitcoin Core has it.
 */
export function bitcoinMerkleRoot(sha256: Sha256, transactions: readonly Bytes[]): Bytes {
  let level = transactions.map((transaction) => doubleSha256(sha256, transaction));
  while (level.length > 1) {
    const parents: Bytes[] = [];
    for (let i = 0; i < level.length; i += 2) {
      const left = level[i]!;
      parents.push(doubleSha256(sha256, concat(left, level[i + 1] ?? left)));
    }
    level = parents;
  }
  return level[0] ?? new Uint8Array(32);
}

/** Hashes are shown byte-reversed in the Bitcoin world. */
export function toReversedHex(hash: Bytes): string {
  return Buffer.from(hash).reverse().toString('hex');
}

const doubleSha256 = (sha256: Sha256, bytes: Bytes) => sha256(sha256(bytes));

function skipTransaction(reader: Reader): void {
  reader.readBytes(4); // version

  const inputs = reader.readCompactSize();
  if (inputs === 0) reader.fail('a transaction without input (or in segwit form)');
  for (let i = 0; i < inputs && reader.problem === null; i++) {
    reader.readBytes(36); // previous output
    reader.readBytes(reader.readCompactSize()); // script
    reader.readBytes(4); // sequence
  }

  const outputs = reader.readCompactSize();
  if (outputs === 0) reader.fail('a transaction without output');
  for (let i = 0; i < outputs && reader.problem === null; i++) {
    reader.readBytes(8); // value
    reader.readBytes(reader.readCompactSize()); // script
  }

  reader.readBytes(4); // lock time
}

/** Reads bytes in order. After the first problem it keeps that problem, and returns only empty values. */
class Reader {
  offset = 0;
  problem: string | null = null;
  readonly #bytes: Bytes;
  readonly #view: DataView;

  constructor(bytes: Bytes) {
    this.#bytes = bytes;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  }

  fail(problem: string): void {
    this.problem ??= problem;
  }

  readBytes(length: number): Bytes {
    if (this.problem !== null || length > this.#bytes.length - this.offset) {
      this.fail('the bytes end too early');
      return new Uint8Array(0);
    }
    this.offset += length;
    return this.#bytes.subarray(this.offset - length, this.offset);
  }

  /** One byte, or a marker and 2, 4 or 8 bytes little-endian; the shortest form only. */
  readCompactSize(): number {
    const first = this.readBytes(1)[0] ?? 0;
    if (first < 0xfd) return first;

    // The markers 0xfd, 0xfe and 0xff announce 2, 4 and 8 bytes.
    const width = 2 << (first - 0xfd);
    const at = this.offset;
    if (this.readBytes(width).length === 0) return 0;
    if (width === 2) return this.#requireShortestForm(this.#view.getUint16(at, true), 0xfd);
    if (width === 4) return this.#requireShortestForm(this.#view.getUint32(at, true), 0x1_0000);

    // A value beyond 2^53 is rounded, but no valid length is that large, so it fails at the next `readBytes`.
    const value = this.#view.getUint32(at + 4, true) * 2 ** 32 + this.#view.getUint32(at, true);
    return this.#requireShortestForm(value, 0x1_0000_0000);
  }

  #requireShortestForm(value: number, least: number): number {
    if (value < least) this.fail('a size in more bytes than it needs');
    return value;
  }
}
