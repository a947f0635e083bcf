// Chooses the transactions of an ABCI block from a block that synod has already decided.
// ProcessProposal can only accept or reject a whole list, so a rejected list is searched by halving, for each submitter
// apart. The number of calls is bounded, and the result depends only on the block and on the program's answers.
// Every member must choose alike, so a change here needs a new version of the driver.
//
// PrepareProposal need not be deterministic, so only the member that takes a transaction calls it, before the order.
//
// Programs rely on its rewrites: CometBFT's `kvstore` accepts `a:b`, and panics unless that has become `a=b`. The user
// gets the hash of the rewritten bytes, because every member can find that one. Under CometBFT the user gets the hash
// of the original, which no block ever has.
//
// Only a rewrite counts. A block has the transactions of several members, so one that the program adds would stand
// anywhere, and many times. A program that drops a transaction may only miss the sender's earlier ones, so
// ProcessProposal decides that after the order. A program with a pool of its own, as the Cosmos SDK offers, answers
// with that pool, which is no rewrite either.

import type { OrderedBlock } from '../../ledger/index.ts';

/** Calls of ProcessProposal: for one submitter's transactions, and for a block. */
const QUEUE_TRIES_MAX = 16;
const BLOCK_TRIES_MAX = 256;

/**
 * [DRV-9] Returns the positions of the transactions that the program gets: all, if it accepts them.
 * Otherwise each submitter has a queue, which is halved a bounded number of times. So a liar loses only its own
 * transactions. The last call of `accepts` is for the returned list, because a program may already execute that one.
 */
export async function selectAcceptedTransactions(
  { submitters }: Pick<OrderedBlock, 'submitters'>,
  accepts: (positions: readonly number[]) => Promise<boolean>,
): Promise<readonly number[]> {
  const all = [...submitters.keys()];
  if (await accepts(all)) return all;

  const queues = new Map<string, number[]>();
  for (const [position, submitter] of submitters.entries()) {
    const key = Buffer.from(submitter).toString('hex');
    queues.set(key, queues.get(key) ?? []);
    queues.get(key)?.push(position);
  }

  let accepted: readonly number[] = [];
  let blockTries = 0;
  // The queues take turns. Each has a stack of parts, with the earliest on top.
  const stacks = [...queues.values()].map((queue) => [queue]);
  for (let round = 0; round < QUEUE_TRIES_MAX; round++)
    for (const stack of stacks) {
      const part = stack.pop();
      if (part === undefined || blockTries++ >= BLOCK_TRIES_MAX) continue;
      const half = part.length >> 1;
      if (await accepts([...accepted, ...part])) accepted = [...accepted, ...part];
      else if (half > 0) stack.push(part.slice(half), part.slice(0, half));
    }

  if (await accepts(accepted)) return accepted;
  throw new Error('ProcessProposal rejects an empty block, or one that it has accepted before');
}

/**
 * Returns the bytes to order for a transaction: the program's answer to PrepareProposal if that is a rewrite,
 * and otherwise the transaction itself. A program may drop a transaction because it sees none of the earlier ones.
 * It may also answer with transactions of its own, or from a pool of its own; it then does so for an empty list too.
 */
export async function maybeRewriteTransaction(tx: Uint8Array, prepare: (txs: Uint8Array[]) => Promise<Uint8Array[]>) {
  const [first, ...more] = await prepare([tx]);
  if (first === undefined || more.length > 0 || Buffer.compare(first, tx) === 0) return tx;
  return (await prepare([])).length === 0 ? first : tx;
}
