// The times that every kind of connection gets. They fit the worst link that docs/reference/progress.md allows: a round
// trip of 350 ms, and 120 ms of queue. This file also runs in a browser; dial-options.ts applies the times under Node.

/**
 * The time for TCP to connect to one address, if the host name has a further one.
 * Node then abandons the attempt, so its default of 250 ms would never reach a far host.
 */
export const ADDRESS_ATTEMPT_MS = 750;

/** The time to open a connection, including the handshake. */
export const HANDSHAKE_MS = 5_000;

/**
 * The least timeout for a question on a new connection. The name's lookup, TCP, TLS, the upgrade and the handshake take
 * six round trips. The rest suffices for full queues, or for one address that does not answer.
 */
export const FIRST_ANSWER_MS = 3_000;
