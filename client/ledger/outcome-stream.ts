// The stream of a ledger's outcomes, which tells an outage from a quiet chain.
//
// The problem: "no new outcome" is also what a node says if it is cut off, or lies. Its old answers still verify.
// So the stream believes in a quiet chain only after a linearizable read, which no node can answer without a quorum.
//
// At the end of the log, the node holds each request back until the next block, for five seconds at most.
// One request in five seconds is linearizable: the *heartbeat*. So a node that hides outcomes is noticed there.
//
// A caller that does not listen for outages gets an exception, so no program can overlook one.
//
// Example: the node is cut off at 12:00:00. The next heartbeat fails, and the stream
// reports an outage. It reports `live` only when a heartbeat has succeeded, and has delivered all that was missed.

import { ClientError } from '../errors.ts';
import type { ProvenOutcome } from './outcome-log.ts';

const HEARTBEAT_MS = 4_500;
/** If a node answers early without a new block, the next request waits this long. */
const PAUSE_MS = 500;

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
  readonly size: number;
  readonly height: number;
}

/** Makes one request, which the node holds back while it is at the height `seen`. Returns an error that may pass. */
type FetchOutcomePage<Outcome> = (
  from: number,
  isHeartbeat: boolean,
  seen?: number,
) => Promise<OutcomePage<Outcome> | ClientError>;

/** Yields every outcome from `from` on. */
export async function* streamOutcomes<Outcome extends ProvenOutcome>(
  fetchPage: FetchOutcomePage<Outcome>,
  { from: next = 0, signal, onStatus }: OutcomesRequest,
  timeoutMs: number,
): AsyncGenerator<Outcome, void> {
  let seen: number | undefined;
  let heartbeatAt = 0;
  let failingSince: number | null = null;

  while (!signal?.aborted) {
    // biome-ignore lint/plugin: the caller compares this time with its own clock, and never with a block
    const asOf = Date.now();
    const askedAt = performance.now();
    const isHeartbeat = askedAt >= heartbeatAt;
    const page = await fetchPage(next, isHeartbeat, seen);

    if (page instanceof ClientError) {
      seen = undefined;
      heartbeatAt = 0;
      if (!isHeartbeat || signal?.aborted) continue;
      failingSince ??= askedAt;
      if (onStatus === undefined && performance.now() - failingSince >= timeoutMs) throw page;
      onStatus?.({ status: 'outage', error: page });
      continue;
    }

    failingSince = null;
    yield* page.outcomes;
    next += page.outcomes.length;

    const { height, size } = page;
    if (isHeartbeat && next >= size) {
      heartbeatAt = askedAt + HEARTBEAT_MS;
      onStatus?.({ status: 'live', asOf, height });
    }

    if (height === seen && performance.now() < askedAt + PAUSE_MS)
      await new Promise((end) => setTimeout(end, PAUSE_MS));
    seen = next < size ? undefined : height;
  }
}
