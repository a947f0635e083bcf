// Submits a transaction until its fate is proved (fate.ts has the proofs). Normally the first answer has that proof.
//
// Each request may reach another node, and any of them may lag, be dead or lie. So no answer of a node ends the wait
// unless it is a proof: a node that says "refused" may still order the transaction.
// Every failure therefore becomes the fate `unknown`, and never an exception, which a caller would take for a refusal.

import { ClientError } from '../errors.ts';
import { backoffMs } from '../net/backoff.ts';
import { type NodeAddress, NodeUnavailable } from './ask-node.ts';
import type { Fate, ParsedTransaction } from './fate.ts';
import type { NodeList } from './node-list.ts';

/** A node that has no outcome after this time may be cut off, so the next request may do better. */
const SUBMIT_MS = 10_000;
/** The pause between two rounds doubles. Each round may add a copy of the transaction to the chain. */
const ROUND_BACKOFF = { firstMs: 100, maxMs: 3_200 };
/** The wait ends when each node has refused, has lied, or has said `pruned` in this many rounds. */
const FUTILE_ROUNDS_MAX = 5;

export interface FateSource {
  readonly nodes: NodeList;
  /**
   * Returns the proved fate, or else the height at which the node claims to have ordered the bytes.
   * Without this function, the first verified answer ends the wait.
   */
  readonly submit?: ((node: NodeAddress, ms: number) => Promise<Fate | number>) | undefined;
  /** Returns the fate that a certified state at this height or a later one shows. */
  queryFate(node: NodeAddress, height: number, ms: number): Promise<Fate>;
}

/** [FATE-7] Returns the proved fate, or else the most that is known when the wait ends. Never throws. */
export async function awaitFate(sent: ParsedTransaction, { nodes, submit, queryFate }: FateSource): Promise<Fate> {
  const deadline = performance.now() + nodes.timeoutMs;
  const attemptMsLeft = () => Math.min(nodes.attemptMs, Math.max(0, Math.ceil(deadline - performance.now())));
  const futileRounds = new Map(nodes.all.map((node) => [node, 0]));
  let reportedError: Error | undefined;
  let prunedFate: Fate | undefined;

  for (let round = 0; ; round++) {
    const node = nodes.current;
    const failures: Error[] = [];
    const recordFailure = (failure: Error) => void failures.push(failure);

    // Submit. The reply normally has the proved fate.
    const reply = await submit?.(node, Math.min(SUBMIT_MS, attemptMsLeft())).catch(recordFailure);
    if (typeof reply === 'object') return reply;

    // A node that claims to have ordered the transaction is asked for the proof. Otherwise the next node is asked.
    const claimedHeight = reply ?? 0;
    const claimsOrdered = claimedHeight > 0;
    if (submit && !claimsOrdered) nodes.failOverFrom(node);
    const fate = await queryFate(claimsOrdered ? node : nodes.current, claimedHeight, attemptMsLeft()).catch(
      recordFailure,
    );
    if (fate !== undefined && 'proof' in fate) return fate;
    if (fate?.status === 'unknown' && !submit) return fate;

    // The round has proved nothing. It counts against the node, unless the node was only unavailable or early.
    nodes.failOverFrom(node);
    const isPruned = fate?.status === 'pruned';
    if (isPruned) prunedFate = fate;
    if (isPruned || failures.some(isRefusalOrLie)) futileRounds.set(node, futileRounds.get(node)! + 1);

    // The latest failure is reported. But a request that the deadline has cut off explains less than an earlier one.
    const cause = pickRootCause(failures);
    reportedError = attemptMsLeft() > 0 ? (cause ?? reportedError) : (reportedError ?? cause);

    const areAllNodesFutile = Math.min(...futileRounds.values()) >= FUTILE_ROUNDS_MAX;
    if (areAllNodesFutile) break;

    const pauseMs = Math.min(backoffMs(ROUND_BACKOFF, round), attemptMsLeft());
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
    if (attemptMsLeft() === 0) break;
  }

  return prunedFate ?? unknownFate(sent, reportedError);
}

const isRefusalOrLie = (failure: Error): boolean => !(failure instanceof NodeUnavailable);

/**
 * Returns the failure that explains a round best: a wrong configuration, or else the first one.
 * Under a wrong genesis document, the node refuses the signature, but only the read finds the cause.
 */
function pickRootCause(failures: readonly Error[]): Error | undefined {
  return failures.find((failure) => failure instanceof ClientError && failure.action === 'fix-config') ?? failures[0];
}

function unknownFate({ transaction, bytes, id, expires }: ParsedTransaction, error: Error | undefined): Fate {
  return { status: 'unknown', transaction, bytes, id, until: expires, ...(error && { error }) };
}
