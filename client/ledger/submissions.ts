// Submits a ledger's transactions by HTTP, and returns the fates that the answer proves.
// The transactions of one moment share a request, because a browser has only six connections to a node.
// They also share a page of outcomes, which is verified once. Each payment's file is then cut from that page.

import * as z from 'zod/mini';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import {
  certifiedAnswerSchema,
  OUTCOMES_PER_REQUEST,
  OWN_PATHS,
  pageAnswerSchema,
  questionFields,
} from '../app-forms.ts';
import { ClientError } from '../errors.ts';
import { hexSchema, hexToBytes, tryParseJsonAs } from '../json.ts';
import { addEpochProofsOrThrow, callHttp, fetchNamedRecoveries, type NodeAddress } from './ask-node.ts';
import { verifyAnswer } from './certified-query.ts';
import { deriveFate, type Fate, fateQuestion, type ParsedTransaction } from './fate.ts';
import { type PageAnswer, ProofPage } from './outcome-page.ts';
import { extractProvenOutcomes } from './proven-outcome.ts';

const answerSchema = z.object({
  height: z.int().check(z.minimum(0)),
  proof: z.optional(z.object({ outcomes: z.array(certifiedAnswerSchema).check(z.maxLength(OUTCOMES_PER_REQUEST)) })),
  sharedProof: z.optional(
    z.object({
      outcomePages: z.array(pageAnswerSchema).check(z.maxLength(OUTCOMES_PER_REQUEST)),
      epochs: z.array(hexSchema),
    }),
  ),
});
/** An upper bound for the bytes that a bundle adds to each of its transactions. */
const FRAMING_BYTES = 256;

/** By a transaction's SHA-256 in hex: makes the proved fate of that transaction. */
type FateMakers = Map<string, (sent: ParsedTransaction) => Fate>;

/** The height at which the node claims to have ordered a request, and the proved fates; or the node's refusal. */
type Reply =
  { readonly height: number; readonly fates: FateMakers } | { readonly code: string; readonly message: string };

export class SubmissionBatcher {
  readonly #epochs: EpochChain;
  /** The request that leaves in the next turn of the event loop. */
  #nextRequest: { node: NodeAddress; ms: number; all: Bytes[]; bytes: number; reply: Promise<Reply> } | undefined;

  constructor(epochs: EpochChain) {
    this.#epochs = epochs;
  }

  /**
   * Returns the proved fate, or else the height at which the node claims to have ordered the transaction.
   * Takes about `ms` at most. @throws NodeUnavailable, ClientError
   */
  async submit(node: NodeAddress, sent: ParsedTransaction, ms: number): Promise<Fate | number> {
    const { bytes, transaction } = sent;
    const request = this.#addToNextRequest(node, bytes, ms);
    let reply = await request.reply;

    // One bad transaction makes a node refuse the whole request, so each transaction is then sent alone.
    if ('code' in reply && request.all.length > 1) reply = await this.#postTransactions(node, [bytes], ms);
    if ('code' in reply) throw new ClientError('submit-refused', { because: `${reply.code}: ${reply.message}` });
    return reply.fates.get(transaction)?.(sent) ?? reply.height;
  }

  /** Adds the transaction to the next request if it fits there. Otherwise schedules a new request. */
  #addToNextRequest(node: NodeAddress, transaction: Bytes, ms: number) {
    const { bundleBytesMax, bundleTransactionsMax } = this.#epochs.last.parameters;
    const bytes = transaction.length + FRAMING_BYTES;

    const next = this.#nextRequest;
    const hasSameNodeAndTimeout = next?.node === node && Math.abs(next.ms - ms) < ms / 4;
    const countMax = Math.min(OUTCOMES_PER_REQUEST, bundleTransactionsMax);
    if (hasSameNodeAndTimeout && next.all.length < countMax && next.bytes + bytes <= bundleBytesMax) {
      next.all.push(transaction);
      next.bytes += bytes;
      return next;
    }

    const all = [transaction];
    const reply = new Promise((resolve) => setTimeout(resolve)).then(() => {
      if (this.#nextRequest?.all === all) this.#nextRequest = undefined;
      return this.#postTransactions(node, all, ms);
    });
    this.#nextRequest = { node, ms, all, bytes, reply };
    return this.#nextRequest;
  }

  async #postTransactions(node: NodeAddress, all: readonly Bytes[], ms: number): Promise<Reply> {
    const signal = AbortSignal.timeout(ms);
    await fetchNamedRecoveries(node, this.#epochs, signal);

    const query = `wait=outcome&receipts=none&epoch=${this.#epochs.last.epoch}&timeout=${Math.ceil(0.8 * ms) + 1}`;
    const body = all.length === 1 ? all[0] : JSON.stringify({ encoding: 'hex', transactions: all.map(toHex) });
    const sharing = all.length > 1 ? '&proofs=shared' : '';
    const text = await callHttp(node, `/v1/transactions?${query}${sharing}`, signal, body);
    if (typeof text !== 'string') return text;

    const { height = 0, proof, sharedProof } = tryParseJsonAs(answerSchema, text) ?? {};
    addEpochProofsOrThrow(this.#epochs, (sharedProof ?? proof?.outcomes[0])?.epochs.map(hexToBytes) ?? []);
    const pages = sharedProof?.outcomePages ?? proof?.outcomes ?? [];
    return { height, fates: new Map(pages.flatMap((page) => [...verifyPage(page, this.#epochs)])) };
  }
}

/** Verifies a page of outcomes. Its fates have the same files as those of `extractProvenFate`. @throws ClientError */
function verifyPage(answer: PageAnswer, epochs: EpochChain): FateMakers {
  const question = { path: OWN_PATHS.fate, data: new Uint8Array(), height: 0 };
  const { state, file } = verifyAnswer({ ...questionFields(question), ...answer, epochs: [] }, question, epochs);
  const { proven } = extractProvenOutcomes(state);
  const page = proven.length > 1 ? new ProofPage(answer) : null;

  // All files end with this one string, so a long history of epochs costs its time and memory once.
  const sharedEnd = JSON.stringify({
    ...file,
    kind: 'fate',
    data: undefined,
    value: undefined,
    proof: undefined,
  }).slice(1);

  const fates: FateMakers = new Map();
  for (const [offset, outcome] of proven.entries())
    fates.set(outcome.transaction ?? '', (sent) => {
      const { value, proof } = page?.slice(offset, offset + 1) ?? answer;
      const own = `"data":"${toHex(fateQuestion(sent))}","value":"${value}","proof":"${proof}"`;
      return deriveFate(
        sent,
        outcome,
        outcome.provedAt,
        (fate) => `{"fate":${JSON.stringify(fate)},${own},${sharedEnd}`,
      );
    });
  return fates;
}
