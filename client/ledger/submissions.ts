// Submits a ledger's transactions by HTTP, and returns the unverified proofs of their outcomes.
// The transactions of one moment share a request, because a browser has only six connections to a node.

import * as z from 'zod';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { ClientError } from '../errors.ts';
import { type CertifiedAnswer, certifiedAnswerSchema } from './answer-forms.ts';
import { callHttp, type NodeAddress } from './ask-node.ts';
import type { ReadTransaction } from './fate.ts';
import { OUTCOMES_PER_REQUEST } from './outcome-log.ts';
import { parseAs } from './state-statement.ts';

const answerSchema = z.object({
  height: z.int().min(0),
  proof: z.object({ outcomes: z.array(certifiedAnswerSchema).max(OUTCOMES_PER_REQUEST) }).optional(),
});
/** An upper bound for the bytes that a bundle adds to each of its transactions. */
const FRAMING_BYTES = 256;

/** The node's claims: the height at which it has ordered a transaction, and the answer about its outcome. */
interface Submitted {
  readonly height: number;
  readonly answer: CertifiedAnswer | undefined;
}

export class Submissions {
  readonly #epochs: EpochChain;
  /** The request that leaves in the next turn of the event loop. */
  #next: { node: NodeAddress; ms: number; all: Bytes[]; bytes: number; reply: ReturnType<typeof post> } | undefined;

  constructor(epochs: EpochChain) {
    this.#epochs = epochs;
  }

  /** Takes about `ms` at most. @throws NodeUnavailable, ClientError */
  async submit(node: NodeAddress, { bytes, transaction }: ReadTransaction, ms: number): Promise<Submitted> {
    const request = this.#join(node, bytes, ms);
    let reply = await request.reply;
    // A node refuses a whole request for one transaction.
    if ('code' in reply && request.all.length > 1) reply = await post(node, [bytes], this.#epochs, ms);
    if ('code' in reply) throw new ClientError('submit-refused', { because: `${reply.code}: ${reply.message}` });
    return { height: reply.height, answer: reply.proof?.outcomes.find(({ data }) => data === transaction) };
  }

  #join(node: NodeAddress, transaction: Bytes, ms: number) {
    const { bundleBytesMax, bundleTransactionsMax } = this.#epochs.last.parameters;
    const bytes = transaction.length + FRAMING_BYTES;
    const next = this.#next;
    const isAlike = next?.node === node && Math.abs(next.ms - ms) < ms / 4;
    const countMax = Math.min(OUTCOMES_PER_REQUEST, bundleTransactionsMax);
    if (isAlike && next.all.length < countMax && next.bytes + bytes <= bundleBytesMax) {
      next.all.push(transaction);
      next.bytes += bytes;
      return next;
    }
    const all = [transaction];
    const reply = new Promise((resolve) => setTimeout(resolve)).then(() => {
      if (this.#next?.all === all) this.#next = undefined;
      return post(node, all, this.#epochs, ms);
    });
    this.#next = { node, ms, all, bytes, reply };
    return this.#next;
  }
}

async function post(node: NodeAddress, all: readonly Bytes[], epochs: EpochChain, ms: number) {
  const query = `wait=outcome&receipts=none&epoch=${epochs.last.epoch}&timeout=${Math.ceil(0.8 * ms) + 1}`;
  const body = all.length === 1 ? all[0] : JSON.stringify({ encoding: 'hex', transactions: all.map(toHex) });
  const text = await callHttp(node, `/v1/transactions?${query}`, AbortSignal.timeout(ms), body);
  return typeof text === 'string' ? (parseAs(answerSchema, text) ?? { height: 0 }) : text;
}
