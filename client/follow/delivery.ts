// The log as a ledger sees it: the users' transactions, one after another, each with its position. Fabric calls this
// Deliver. The HTTP API, the SDK and `synod follow --after` all give this view, so a position is valid in each of them.
//
// Only the reader stores positions, together with its own state. So a crash can neither skip nor repeat a transaction.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { Block } from '../../protocol/chain/block.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { ClientError } from '../errors.ts';
import { isPositionInBlock, parsePosition, positionFormatter, type ReaderPosition } from '../position.ts';
import { isForApp } from '../system.ts';
import type { FollowRequest, FollowStream } from './follow.ts';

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

export type DeliveredBlock = Pick<Block, 'header' | 'hash'> & { readonly bundles: Block['bundles'] | null };

/** Yields the users' transactions of a block that lie after the position. */
export function* transactionsAfter(after: ReaderPosition, block: DeliveredBlock): Generator<DeliveredTransaction> {
  const { height, time } = block.header;
  const skipped = height === after.height ? after.count : 0;
  const positionAt = positionFormatter(block);

  let count = 0;
  for (const { client, transactions } of block.bundles ?? []) {
    let submitter: string | undefined;
    for (let index = Math.max(0, skipped - count); index < transactions.length; index++) {
      const data = transactions[index]!; // below the length
      if (!isForApp(data)) continue;
      submitter ??= toHex(client);
      yield { position: positionAt(count + index + 1), height, time, submitter, data };
    }
    count += transactions.length;
  }
}

/** Yields the transactions of `Client.deliver`, from a stream of verified blocks. */
export async function* deliverTransactions(
  client: { readonly epochs: EpochChain; follow(request: FollowRequest): FollowStream },
  { after, ...request }: DeliverRequest,
): AsyncGenerator<DeliveredTransaction, void> {
  const position = parsePosition(after, client.epochs);
  if (typeof position === 'string') throw new ClientError(position);
  if (position.height > (request.to ?? position.height)) return;

  for await (const block of client.follow({ ...request, from: Math.max(1, position.height) })) {
    if (block.header.height === position.height && !isPositionInBlock(position, block))
      throw new ClientError('position-foreign');
    yield* transactionsAfter(position, block);
  }
}
