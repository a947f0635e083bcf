// A position is a text that names a point in the log: CHAIN-EPOCH-HEIGHT-COUNT-HASH lies after the first COUNT
// transactions of that block. The hash binds it to one history. With the chain's prefix and the epoch, a node can
// refuse a foreign position at once, even above its own head. Otherwise the node could only wait, as if it were behind.
//
// A transaction's own position is the point just after it. So one text finds the transaction, and goes on from there.

import { type Bytes, equalBytes, fromHex, toHex } from '../crypto/bytes.ts';
import { asEpoch, asHash, asHeight, type Epoch, type Hash, type Height } from '../protocol/base/types.ts';
import type { Block } from '../protocol/chain/block.ts';
import type { EpochChain } from '../protocol/verify/verify.ts';

/** The position before the first transaction of any chain. */
export const START = 'start';
const POSITION = /^([0-9a-f]{8})-(\d{1,9})-([1-9]\d{0,14})-(\d{1,9})-([0-9a-f]{64})$/;

export interface ReaderPosition {
  readonly epoch: Epoch;
  readonly height: Height;
  /** This many transactions of the block lie before the position, including synod's own. */
  readonly count: number;
  readonly hash: Hash;
}

const chainIdPrefix = (chainId: Bytes): string => toHex(chainId.subarray(0, 4));

/** The parts of a position that name its block. The hashes are in hex. */
export interface BlockLabel {
  readonly chainId: string;
  readonly epoch: number;
  readonly height: number;
  readonly blockHash: string;
}

/** Returns the position after `count` transactions of this block. */
export const formatPosition = ({ chainId, epoch, height, blockHash }: BlockLabel, count: number): string =>
  `${chainId.slice(0, 8)}-${epoch}-${height}-${count}-${blockHash}`;

/** Returns a function that gives the position after so many transactions of this block. */
export function positionFormatter({ header, hash }: Pick<Block, 'header' | 'hash'>): (count: number) => string {
  const { chainId, epoch, height } = header;
  const block = { chainId: chainIdPrefix(chainId), epoch, height, blockHash: toHex(hash) };
  return (count) => formatPosition(block, count);
}

/** True if the text has the form of a position in a block. */
export const isPosition = (text: string): boolean => POSITION.test(text);

/**
 * Returns the position in a text, or why it is none in this chain.
 * `isPositionInBlock` must still check it against its block.
 */
export function parsePosition(
  text: string,
  epochs: EpochChain,
): ReaderPosition | 'position-invalid' | 'position-foreign' {
  if (text === START) return { ...epochs.at(asEpoch(0))!.start, epoch: asEpoch(0), count: 0 }; // always known

  const [, chain, epoch, height, count, hash] = POSITION.exec(text) ?? [];
  if (hash === undefined) return 'position-invalid';

  const position = {
    epoch: asEpoch(Number(epoch)),
    height: asHeight(Number(height)),
    count: Number(count),
    hash: asHash(fromHex(hash)!), // by the pattern
  };
  return chain !== chainIdPrefix(epochs.last.chainId) || epochs.rulesOutBlock(position) ? 'position-foreign' : position;
}

/** True if the position is one of this block. */
export const isPositionInBlock = (
  position: ReaderPosition,
  { header, hash }: Pick<Block, 'header' | 'hash'>,
): boolean => equalBytes(position.hash, hash) && position.count <= header.transactionCount;
