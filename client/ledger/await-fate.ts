// Submits a transaction until its fate is proved (fate.ts has the proofs). Normally the first answer has that proof.
//
// Each request may reach another node, and any of them may lag, be dead or lie. So no answer of a node ends the wait
// unless it is a proof: a node that says "refused" may still order the transaction.
// Every failure therefore becomes the fate `unknown`, and never an exception, which a caller would take for a refusal.

import { ClientError } from '../errors.ts';
import { backoffMs } from '../net/backoff.ts';
import { type NodeAddress, NodeUnavailable } from './ask-node.ts';
import type { Fate, ReadTransaction } from './fate.ts';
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
  ask(node: NodeAddress, height: number, ms: number): Promise<Fate>;
}

/** [FATE-7] Returns the proved fate, or else the most that is known when the wait ends. Never throws. */
export async function awaitFate(sent: ReadTransaction, { nodes, submit, ask }: FateSource): Promise<Fate> {
  const { transaction, bytes, id, expires } = sent;
  const deadline = performance.now() + nodes.timeoutMs;
  const left = () => Math.min(nodes.attemptMs, Math.max(0, Math.ceil(deadline - performance.now())));
  const futile = new Map(nodes.all.map((node) => [node, 0]));
  let error: Error | undefined;
  let pruned: Fate | undefined;
  for (let round = 0; ; round++) {
    const failures: Error[] = [];
    const failed = (failure: Error) => void failures.push(failure);
    const node = nodes.current;
    const submitted = await submit?.(node, Math.min(SUBMIT_MS, left())).catch(failed);
    if (typeof submitted === 'object') return submitted;
    if (submit && !submitted) nodes.leave(node);
    const fate = await ask(submitted ? node : nodes.current, submitted ?? 0, left()).catch(failed);
    if (fate !== undefined && ('proof' in fate || (fate.status === 'unknown' && !submit))) return fate;
    nodes.leave(node);
    if (fate?.status === 'pruned') pruned = fate;
    if (fate?.status === 'pruned' || failures.some((each) => !(each instanceof NodeUnavailable)))
      futile.set(node, futile.get(node)! + 1);
    // Under a wrong genesis document, the node refuses the signature, but only the read finds the cause.
    const cause = failures.find((each) => each instanceof ClientError && each.action === 'fix-config') ?? failures[0];
    // A request that the deadline has cut off says least.
    error = left() > 0 ? (cause ?? error) : (error ?? cause);
    const isFutile = Math.min(...futile.values()) >= FUTILE_ROUNDS_MAX;
    const pauseMs = backoffMs(ROUND_BACKOFF, round);
    if (!isFutile) await new Promise((resolve) => setTimeout(resolve, Math.min(pauseMs, left())));
    if (isFutile || left() === 0)
      return pruned ?? { status: 'unknown', transaction, bytes, id, until: expires, ...(error && { error }) };
  }
}
