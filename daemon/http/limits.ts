// Every bound of the HTTP door in one place.

export interface HttpLimits {
  readonly connectionsMax: number;
  /** Beyond these: on them only probes are answered. */
  readonly probeConnectionsMax: number;
  /** Requests being answered. */
  readonly requestsMax: number;
  /** Questions of one address that wait for its budget of time. */
  readonly waitingPerAddressMax: number;
  readonly headerBytesMax: number;
  /** From a connection's first byte to the end of its headers. */
  readonly headersMsMax: number;
  /** To the end of the body. */
  readonly requestMsMax: number;
  /** A connection without a request. Longer than a load balancer keeps one (60 s is common), or it sends a request into a closed one. */
  readonly keepAliveMsMax: number;
  /** A connection on which nothing moves at all; longer than a POST may wait. */
  readonly idleMsMax: number;
  /** How often the two times above are looked at. */
  readonly checkMs: number;
  /** Memory of all bodies that are being received. */
  readonly bodiesBytesMax: number;
  /** Memory of all answers that are being sent. */
  readonly answersBytesMax: number;
  /** How long open requests may take when the door closes. */
  readonly closeMsMax: number;
}

/** [BUD-7] An address may hold so many times what is still free. A load balancer is one address, and gets seven eighths. */
export const SHARE_FACTOR = 7;

export const defaultHttpLimits: HttpLimits = {
  connectionsMax: 512,
  probeConnectionsMax: 64,
  requestsMax: 512,
  waitingPerAddressMax: 128,
  headerBytesMax: 8192,
  headersMsMax: 5_000,
  requestMsMax: 15_000,
  keepAliveMsMax: 120_000,
  idleMsMax: 75_000,
  checkMs: 1_000,
  bodiesBytesMax: 32 << 20,
  answersBytesMax: 64 << 20,
  closeMsMax: 2_000,
};
