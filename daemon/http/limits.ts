// All limits of the HTTP API, with their defaults. A node takes thousands of connections, so a limit for each
// connection alone would not bound the memory. Bodies, queued submissions and unsent answers therefore each have a
// limit for all connections together.
//
// A running node takes the numbers of connections and requests from node/socket-limits.ts, which fits them to the limit
// of open files.

export interface HttpLimits {
  readonly connectionsMax: number;
  /** Extra connections above connectionsMax, on which only probes are answered. */
  readonly probeConnectionsMax: number;
  /** Requests being answered. */
  readonly requestsMax: number;
  /** Open requests of one connection. One more closes the connection. */
  readonly pipelinedMax: number;
  /** Open requests of all connections, without the first two of each. One more closes its connection. */
  readonly pipelinedTotalMax: number;
  readonly headerBytesMax: number;
  /** From a connection's first byte to the end of its headers. */
  readonly headersMsMax: number;
  /** To the end of the body, also if the request is refused. */
  readonly requestMsMax: number;
  /** So much of a refused request's body is discarded, so that its sender gets to read the refusal (HTTP-16). */
  readonly discardedBytesMax: number;
  /**
   * For a connection between requests.
   * Must exceed a load balancer's timeout (often 60 s), or the balancer may use a closed connection.
   */
  readonly keepAliveMsMax: number;
  /** For a connection without any traffic. Longer than a POST may wait. */
  readonly idleMsMax: number;
  /** How often headersMsMax and requestMsMax are checked. */
  readonly checkMs: number;
  /** Memory of all bodies that are being received. */
  readonly bodiesBytesMax: number;
  /** Memory of the requests that wait for a bundle. */
  readonly queuedBytesMax: number;
  /** Memory of the answers that are being sent, for each group of routes, besides one larger answer (HTTP-5). */
  readonly answersBytesMax: number;
  /**
   * Answers to submissions that are written in one turn of the event loop.
   * Fewer would make smaller bundles, which cost more.
   */
  readonly answersPerTurnMax: number;
  /** Requests that wait for a height above the head. A further one gets its 503 at once. */
  readonly heightWaitsMax: number;
  /** Longer than a block travels between two nodes. */
  readonly heightWaitMsMax: number;
  /** When the API closes: how long open submissions may still wait, and then how long all answers may take. */
  readonly closeMsMax: number;
}

/**
 * An address may hold this many times the free room. A load balancer is one address, and gets seven eighths.
 */
export const SHARE_FACTOR = 7;

/** Each byte of an answer to a GET is charged as this many hashed bytes, for encoding and copying it. */
export const ANSWER_PASSES = 4;

export const defaultHttpLimits: HttpLimits = {
  connectionsMax: 12_288,
  probeConnectionsMax: 64,
  requestsMax: 12_288,
  pipelinedMax: 32,
  pipelinedTotalMax: 16_384,
  headerBytesMax: 8192,
  headersMsMax: 5_000,
  requestMsMax: 15_000,
  discardedBytesMax: 64 << 20,
  keepAliveMsMax: 120_000,
  idleMsMax: 75_000,
  checkMs: 1_000,
  bodiesBytesMax: 64 << 20,
  queuedBytesMax: 64 << 20,
  answersBytesMax: 64 << 20,
  answersPerTurnMax: 256,
  heightWaitsMax: 1024,
  heightWaitMsMax: 1_000,
  closeMsMax: 2_000,
};
