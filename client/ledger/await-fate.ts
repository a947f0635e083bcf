// Asks for a transaction's fate until it is proved, and submits the bytes again meanwhile (fate.ts has the proofs).
//
// Behind a balancer, each request may reach another node, and any of them may lag, be dead or lie. So no answer of a
// node ends the wait unless it is a proof: a node that says "refused" may still order the transaction.
// Every failure therefore becomes the fate `unknown`, and never an exception, which a caller would take for a refusal.

import * as z from 'zod';
import { ClientError } from '../errors.ts';
import { callHttp, type NodeAddress, NodeUnavailable } from './ask-node.ts';
import { ANSWER_MS } from './certified-query.ts';
import type { Fate, ReadTransaction } from './fate.ts';
import { parseAs } from './state-statement.ts';

/** A node that has not ordered the bytes in this time may be cut off, so the next request may do better. */
const ORDER_MS = 5_000;
/** The pause between two rounds doubles. Each round may add a copy of the transaction to the chain. */
const PAUSE_MS = { min: 100, max: 3_200 };
/** The wait ends after this many rounds in which a node has refused, has lied, or has said `pruned`. */
const FUTILE_ROUNDS_MAX = 5;
const committedSchema = z.object({ height: z.int().min(0) });

export interface FateSource {
  /** The node to which the bytes are submitted. Without it, the first verified answer ends the wait. */
  readonly submitTo?: NodeAddress;
  /** Returns the fate that a certified state at this height or a later one shows. */
  ask(height: number, signal: AbortSignal): Promise<Fate>;
  readonly timeoutMs: number;
}

/** [FATE-7] Returns the proved fate, or else the most that is known when the wait ends. Never throws. */
export async function awaitFate(sent: ReadTransaction, { submitTo, ask, timeoutMs }: FateSource): Promise<Fate> {
  const { transaction, bytes, expires } = sent;
  const deadline = performance.now() + timeoutMs;
  const left = () => Math.max(0, Math.ceil(deadline - performance.now()));
  const within = (ms: number) => AbortSignal.timeout(Math.min(ms, left()));
  let error: Error | undefined;
  let pruned: Fate | undefined;
  for (let pauseMs = PAUSE_MS.min, futile = 0; ; pauseMs = Math.min(2 * pauseMs, PAUSE_MS.max)) {
    const failures: Error[] = [];
    const failed = (failure: Error) => void failures.push(failure);
    const height = submitTo && (await order(submitTo, bytes, within(2 * ORDER_MS)).catch(failed));
    const fate = await ask(height ?? 0, within(ANSWER_MS)).catch(failed);
    if (fate !== undefined && ('proof' in fate || (fate.status === 'unknown' && !submitTo))) return fate;
    if (fate?.status === 'pruned') pruned = fate;
    if (fate?.status === 'pruned' || failures.some((each) => !(each instanceof NodeUnavailable))) futile += 1;
    // Under a wrong genesis document, the node refuses the signature, but only the read finds the cause.
    const cause = failures.find((each) => each instanceof ClientError && each.action === 'fix-config') ?? failures[0];
    // A request that the deadline has cut off says least.
    error = left() > 0 ? (cause ?? error) : (error ?? cause);
    if (futile < FUTILE_ROUNDS_MAX) await new Promise((resolve) => setTimeout(resolve, Math.min(pauseMs, left())));
    if (futile === FUTILE_ROUNDS_MAX || left() === 0)
      return pruned ?? { status: 'unknown', transaction, bytes, until: expires, ...(error && { error }) };
  }
}

/** Submits the bytes, and returns the height at which the node claims to have ordered them. */
async function order(node: NodeAddress, bytes: Uint8Array, signal: AbortSignal): Promise<number | undefined> {
  const answer = await callHttp(node, `/v1/transactions?receipts=none&timeout=${ORDER_MS}`, signal, bytes);
  if (typeof answer !== 'string')
    throw new ClientError('submit-refused', { because: `${answer.code}: ${answer.message}` });
  return parseAs(committedSchema, answer)?.height;
}
