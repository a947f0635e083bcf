// The figures about a node's requests in its report: how long they take, and when the last one succeeded.
// daemon/telemetry/service-meter.ts measures them, and health.ts computes the health status from them. No I/O.

import { z } from 'zod';

/** The answers that a user can ask for. */
export const requestKinds = ['receipt', 'outcome', 'fate', 'value', 'block'] as const;
export type RequestKind = (typeof requestKinds)[number];

/** An older success is not recent. */
export const MEMORY_MS = 20_000;
/** A report lists this many codes of refusals. */
export const LISTED_REFUSALS = 8;

const count = z.int().min(0);
/** A sentence quotes this, so it must hold no free text. */
const name = z.string().regex(/^[a-z0-9-]{1,32}$/);

const requestsSchema = z.object({
  kind: z.enum(requestKinds),
  ms: count.nullable().describe('The median time from arrival to answer, in the last seconds.'),
  usualMs: count.nullable().describe("The same, in this node's past."),
});

export const activitySchema = z.object({
  lastSuccessMsAgo: count.nullable().describe("Null if no user request has succeeded since the node's start."),
  refusals: z
    .array(z.object({ code: name, count, firstMsAgo: count, lastMsAgo: count }))
    .max(LISTED_REFUSALS)
    .describe('The requests that were not served since then, by their answer. Requests of strangers count too.'),
});

export const serviceSchema = z.object({
  waitingMs: count.describe('The wait of the oldest submission that could be ordered.'),
  quietMs: count.nullable().describe('The time since a block with submissions was decided here.'),
  writeMs: count.describe('The longest synced write of the last seconds.'),
  activity: activitySchema,
  requests: z.array(requestsSchema).max(requestKinds.length),
});

export type ServiceFigures = z.output<typeof serviceSchema>;
type RequestFigures = z.output<typeof requestsSchema>;
export type Activity = z.output<typeof activitySchema>;

/** Returns the time after which a request is overdue, for a view timeout. A view change takes less. */
export const overdueMs = (timeoutMs: number): number => Math.min(30_000, Math.max(3_000, 3 * timeoutMs));

/** The same for a certified state, for which a node asks only every few seconds. */
export const proofOverdueMs = (timeoutMs: number): number => overdueMs(timeoutMs) + 5_000;

/** No fixed limit suits every network, so "slow" is relative. The times of the other kinds vary more than receipts'. */
export const isSlow = ({ kind, ms, usualMs }: RequestFigures): boolean =>
  usualMs !== null && (ms ?? 0) > Math.max(kind === 'receipt' ? 250 : 1_500, 5 * usualMs);

/** Returns the middle item, which a minority cannot push to an extreme. */
export const median = <Item>(items: readonly Item[], rank: (item: Item) => number): Item | undefined =>
  items.toSorted((a, b) => rank(a) - rank(b))[items.length >> 1];
