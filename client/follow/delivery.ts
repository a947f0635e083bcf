// The log as a ledger sees it: the users' transactions, one after another, each with its position. Fabric calls this
// Deliver. The HTTP API, the SDK and `synod follow --after` all give this view, so a position is valid in each of them.
//
// A position is a text that names a point in the log: CHAIN-EPOCH-HEIGHT-COUNT-HASH lies after the first COUNT
// transactions of that block. The hash binds it to one history. With the chain's prefix and the epoch, a node can refuse
// a foreign position at once, even above its own head. Otherwise the node could only wait, as if it were behind.
//
// A transaction's own position is the point just after it. So one text finds the transaction, and goes on from there.
//
// Only the reader stores positions, together with its own state. So a crash can neither skip nor repeat a transaction.

import { type Bytes, equalBytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { asEpoch, asHash, asHeight, type Epoch, type Hash, type Height } from '../../protocol/base/types.ts';
import type { Block } from '../../protocol/chain/block.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { ClientError } from '../errors.ts';
import { isForApp } from '../system.ts';
import type { FollowRequest, FollowStream } from './follow.ts';

/** The position before the first transaction of any chain. */
export const START = 'start';
const POSITION = /^([0-9a-f]{8})-(\d{1,9})-([1-9]\d{0,14})-(\d{1,9})-([0-9a-f]{64})$/;

/** A user's transaction in the log. */
export interface DeliveredTransaction {
  /** Store this text with the transaction's effect, and give it as `after` to go on. */
  readonly position: string;
  readonly height: number;
  /** The agreed time of the block, in milliseconds since 1970. It never runs back. */
  readonly time: number;
  /** The public key that has signed the bundle, in hex. It names a node, a token or a client, and proves no user. */
  readonly submitter: string;
  readonly data: Bytes;
}

/** The options of `Client.deliver`. */
export interface DeliverRequest extends Pick<FollowRequest, 'to' | 'onStatus'> {
  /** The position of the last transaction that the reader has, or `start`. */
  readonly after: string;
}

export interface ReaderPosition {
  readonly epoch: Epoch;
  readonly height: Height;
  /** This many transactions of the block lie before the position, including synod's own. */
  readonly count: number;
  readonly hash: Hash;
}

export type DeliveredBlock = Pick<Block, 'header' | 'hash'> & { readonly bundles: Block['bundles'] | null };

const prefixOf = (chainId: Bytes): string => toHex(chainId.subarray(0, 4));

/** Returns a function that gives the position after so many transactions of this block. */
export function positionsIn({ header, hash }: Pick<Block, 'header' | 'hash'>): (count: number) => string {
  const block = `${prefixOf(header.chainId)}-${header.epoch}-${header.height}`;
  const hex = toHex(hash);
  return (count) => `${block}-${count}-${hex}`;
}

/** True if the text has the form of a position in a block. */
export const isPosition = (text: string): boolean => POSITION.test(text);

/** Returns the position in a text, or why it is none in this chain. `liesIn` must still check it against its block. */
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
  return chain !== prefixOf(epochs.last.chainId) || epochs.rulesOut(position) ? 'position-foreign' : position;
}

/** True if the position is one of this block. */
export const liesIn = (position: ReaderPosition, { header, hash }: Pick<Block, 'header' | 'hash'>): boolean =>
  equalBytes(position.hash, hash) && position.count <= header.transactionCount;

/** Yields the users' transactions of a block that lie after the position. */
export function* transactionsAfter(after: ReaderPosition, block: DeliveredBlock): Generator<DeliveredTransaction> {
  const { height, time } = block.header;
  const skipped = height === after.height ? after.count : 0;
  const positionAt = positionsIn(block);
  let count = 0;
  for (const { client, transactions } of block.bundles ?? []) {
    let submitter: string | undefined;
    for (const data of transactions) {
      count += 1;
      if (count <= skipped || !isForApp(data)) continue;
      submitter ??= toHex(client);
      yield { position: positionAt(count), height, time, submitter, data };
    }
  }
}

/** Yields the transactions of `Client.deliver`, from a stream of verified blocks. */
export async function* deliver(
  client: { readonly epochs: EpochChain; follow(request: FollowRequest): FollowStream },
  { after, ...request }: DeliverRequest,
): AsyncGenerator<DeliveredTransaction, void> {
  const position = parsePosition(after, client.epochs);
  if (typeof position === 'string') throw new ClientError(position);
  if (position.height > (request.to ?? position.height)) return;
  for await (const block of client.follow({ ...request, from: Math.max(1, position.height) })) {
    if (block.header.height === position.height && !liesIn(position, block)) throw new ClientError('position-foreign');
    yield* transactionsAfter(position, block);
  }
}
