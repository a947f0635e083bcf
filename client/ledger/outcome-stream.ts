// The stream of a ledger's outcomes, which tells an outage from a quiet chain.
//
// The problem: "no new outcome" is also what a node says if it is cut off, or lies. Its old answers still verify.
// So the stream believes in a quiet chain only after a linearizable read, which no node can answer without a quorum.
//
// The stream alternates between two requests:
//   heartbeat   A linearizable read from the next outcome on. It repeats until it has shown the end of the log.
//   wait        A cheap read that the node holds back until the next block. Its failure means nothing.
// Waits go on for five seconds after a heartbeat. So a node that hides outcomes is noticed at the next heartbeat.
//
// A caller that does not listen for outages gets an exception, so no program can overlook one.
//
// Example: the node is cut off at 12:00:00. The waits bring nothing. The heartbeat of 12:00:05 fails, and the stream
// reports an outage. It reports `live` only when a heartbeat has succeeded, and has delivered all that was missed.

import { ClientError } from '../errors.ts';
import type { ProvenOutcome } from './proven-outcome.ts';

const HEARTBEAT_MS = 5_000;

export type StreamStatus =
  /** Proved: the stream has delivered every outcome that existed at `asOf`, in ms since 1970 by this host's clock. */
  | { readonly status: 'live'; readonly asOf: number; readonly height: number }
  /** The node gives no current answer, so outcomes may be missing. The stream keeps trying. */
  | { readonly status: 'outage'; readonly error: ClientError };

export interface OutcomesRequest {
  /** The number of the first outcome. To resume, give the last `number` plus one. Default: 0. */
  readonly from?: number;
  /** Ends the stream, without an error. */
  readonly signal?: AbortSignal;
  /**
   * Called after each heartbeat, about every five seconds. With this listener, the stream outlasts every outage.
   * Without it, the stream throws when an outage has lasted for the client's `timeoutMs`.
   */
  readonly onStatus?: (status: StreamStatus) => void;
}

/** A verified answer: consecutive outcomes, and the size of the whole log at this height. */
export interface OutcomePage<Outcome> {
  readonly outcomes: readonly Outcome[];
  readonly first: number;
  readonly size: number;
  readonly height: number;
}

/** Makes one request. Returns its error if a retry may help. Without `wait`, the read is linearizable. */
type AskPage<Outcome> = (
  from: number,
  wait: { readonly height: number; readonly ms: number } | null,
) => Promise<OutcomePage<Outcome> | ClientError>;

/** Yields every outcome from `from` on. */
export async function* streamOutcomes<Outcome extends ProvenOutcome>(
  ask: AskPage<Outcome>,
  { from: next = 0, signal, onStatus }: OutcomesRequest,
  timeoutMs: number,
): AsyncGenerator<Outcome, void> {
  let height = 0;
  let heartbeatAt = 0;
  let failingSince: number | null = null;
  while (!signal?.aborted) {
    // biome-ignore lint/plugin: the caller compares this time with its own clock, and never with a block
    const asOf = Date.now();
    const askedAt = performance.now();
    const wait = askedAt < heartbeatAt ? { height: height + 1, ms: heartbeatAt - askedAt } : null;
    const page = await ask(next, wait);
    if (page instanceof ClientError) {
      if (wait !== null || signal?.aborted) continue;
      failingSince ??= askedAt;
      if (onStatus === undefined && performance.now() - failingSince >= timeoutMs) throw page;
      onStatus?.({ status: 'outage', error: page });
      continue;
    }
    // An empty page before the end would let a node stall the stream with true answers.
    if (page.first !== next || (page.outcomes.length === 0 && next < page.size))
      throw new ClientError('outcome-unproven', { number: next });
    failingSince = null;
    yield* page.outcomes;
    next += page.outcomes.length;
    ({ height } = page);
    if (next < page.size) heartbeatAt = 0;
    else if (wait === null) {
      heartbeatAt = performance.now() + HEARTBEAT_MS;
      onStatus?.({ status: 'live', asOf, height });
    }
  }
}
