// A user's view of a `Ledger`, through one node that need not be honest. It runs in browsers too.
// Every outcome and value that it returns is verified (certified-state.ts), and comes with a proof that others can
// check. The client remembers the highest height that it has verified, and accepts no older answer. So a user who has
// seen her payment applied never reads a balance from before it.
// The node can still refuse to answer, or stay at that height.

import * as z from 'zod';
import type { Bytes } from '../../crypto/bytes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { ClientError } from '../errors.ts';
import { refuseUnknown } from '../options.ts';
import { callHttp, type NodeAddress, NodeUnavailable } from './ask-node.ts';
import { ANSWER_MS, askCertified, chainOf, type KnownHistory } from './certified-state.ts';
import { OWN_PATHS } from './outcome-log.ts';
import { hashOfTransaction, outcomeOf, outcomesIn, type ProvenOutcome } from './proven-outcome.ts';
import { type ProvenValue, valueIn } from './proven-value.ts';
import { parseAs } from './state-statement.ts';

export interface LedgerRequest extends NodeAddress, KnownHistory {
  /** The genesis document, from a source that the user trusts. */
  readonly genesis: Bytes;
  /** Each call retries for this long while the node is unavailable. Default: 60 seconds. */
  readonly timeoutMs?: number;
}

/** `proof` is a file for `synod verify`, `verifyOutcomeProof` or `verifyValueProof`. */
export type WithProof<Facts> = Facts & { readonly proof: string };

const RETRY_MS = 500;
const encoder = new TextEncoder();
const committedSchema = z.object({ height: z.int().min(0) });

export class LedgerClient {
  /** Users sign for this chain. */
  readonly chainId: Bytes;
  /** The epochs that this client knows. Give `epochs.proofs` to the next client, so that old keys cannot deceive it. */
  readonly epochs: EpochChain;
  /** The highest height that was proved so far. No later answer is older. */
  height = 0;
  readonly #node: NodeAddress;
  readonly #timeoutMs: number;

  /** Opens no connection. @throws ClientError genesis-invalid, genesis-older, option-unknown, option-invalid */
  constructor(request: LedgerRequest) {
    const known = { epochs: true, recoveries: true } as const;
    refuseUnknown(request, { genesis: true, url: true, token: true, key: true, timeoutMs: true, ...known });
    if (!/^(http|ws)s?:\/\//.test(request.url)) throw new ClientError('option-invalid', { option: 'url' });
    this.epochs = chainOf(request.genesis, request);
    this.chainId = this.epochs.last.chainId;
    this.#node = request;
    this.#timeoutMs = request.timeoutMs ?? 60_000;
  }

  /**
   * Submits a transaction through the HTTP API, and returns its outcome. Repeating the call is safe, and returns the same outcome.
   * @throws ClientError submit-refused, no-outcome, outcome-unproven, state-uncertified
   */
  async submit(transaction: Bytes): Promise<WithProof<ProvenOutcome>> {
    if (!this.#node.url.startsWith('http')) throw new ClientError('option-invalid', { option: 'url', need: 'http' });
    const { height } = await this.#patiently('submit-refused', async (signal) => {
      const answer = await callHttp(this.#node, '/v1/transactions?receipts=none&timeout=15000', signal, transaction);
      if (typeof answer !== 'string')
        throw new ClientError('submit-refused', { because: `${answer.code}: ${answer.message}` });
      const committed = parseAs(committedSchema, answer);
      if (committed === null) throw new NodeUnavailable('not ordered so far');
      return committed;
    });
    return this.outcome(transaction, { height });
  }

  /** Returns the outcome of a transaction: its bytes, or their SHA-256 in hex. Waits for `height`. Throws like `submit`. */
  async outcome(transaction: Bytes | string, { height = 0 } = {}): Promise<WithProof<ProvenOutcome>> {
    const hash = hashOfTransaction(transaction);
    const { state, file } = await this.#patiently('no-outcome', (signal) =>
      this.#ask(OWN_PATHS.outcome, hash, height, signal),
    );
    const { outcomes, proven } = outcomesIn(state);
    return { ...outcomeOf(proven, hash), proof: JSON.stringify({ outcomes, ...file }) };
  }

  /**
   * [OUT-4] Yields every outcome from the number `from` on, and waits for new ones. To resume, give the last `number` plus one.
   * Retries until `signal` aborts. Throws no-outcome if the node no longer has the next one.
   */
  async *outcomes({ from = 0, signal }: { readonly from?: number; readonly signal?: AbortSignal } = {}) {
    for (let [next, height] = [from, 0]; signal?.aborted !== true; ) {
      const data = encoder.encode(String(next));
      const found = await tried((ending) => this.#ask(OWN_PATHS.outcomes, data, height, ending), ANSWER_MS, signal);
      if (found instanceof Error) continue;
      const { first, size, outcomes, proven } = outcomesIn(found.state);
      if (first !== next) throw new ClientError('outcome-unproven', { number: next });
      const proof = JSON.stringify({ outcomes, ...found.file });
      for (const outcome of proven) yield { ...outcome, proof } as WithProof<ProvenOutcome>;
      next += proven.length;
      if (next >= size) height = found.state.height + 1;
    }
  }

  /** Returns the value of a key, or undefined as `value` if the key is proved absent. @throws ClientError value-unproven, state-uncertified */
  async value<Value = unknown>(key: string, { height = 0 } = {}): Promise<WithProof<ProvenValue<Value>>> {
    const ask = (signal: AbortSignal) => this.#ask('state', encoder.encode(key), height, signal);
    const { state, file } = await this.#patiently('state-uncertified', ask);
    return { ...valueIn<Value>(state, key), proof: JSON.stringify(file) };
  }

  /** Returns the nonce of this signer's next transaction. */
  async nonce(signer: string): Promise<number> {
    return (await this.value<number>(`nonce/${signer}`)).value ?? 0;
  }

  async #ask(path: string, data: Bytes, height: number, signal: AbortSignal) {
    const question = { path, data, height: Math.max(height, this.height) };
    const found = await askCertified(this.#node, question, this.epochs, signal);
    if ('refused' in found)
      throw new ClientError(path === 'state' ? 'state-uncertified' : 'no-outcome', { because: found.refused });
    this.height = Math.max(this.height, found.state.height);
    return found;
  }

  async #patiently<Value>(code: ClientError['code'], attempt: (signal: AbortSignal) => Promise<Value>): Promise<Value> {
    const deadline = performance.now() + this.#timeoutMs;
    for (let because: string | undefined; ; ) {
      const found = await tried(attempt, Math.min(ANSWER_MS, deadline - performance.now()));
      if (!(found instanceof Error)) return found;
      // The attempt that the deadline has cut off says least.
      if (performance.now() >= deadline) throw new ClientError(code, { because: because ?? found.message });
      because = found.message;
    }
  }
}

/** If a retry may help, returns the error, after a pause. Node 20 may collect a timeout inside `AbortSignal.any` before it fires. */
async function tried<Value>(attempt: (signal: AbortSignal) => Promise<Value>, ms: number, signal?: AbortSignal) {
  const ending = new AbortController();
  const end = () => ending.abort();
  const timer = setTimeout(end, ms);
  signal?.addEventListener('abort', end);
  try {
    return await attempt(ending.signal);
  } catch (error) {
    if (!(error instanceof NodeUnavailable)) throw error;
    return await new Promise<Error>((resolve) => setTimeout(resolve, RETRY_MS, error));
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener('abort', end);
  }
}
