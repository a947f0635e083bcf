// The figures about what users get, and how the figures of several nodes combine. daemon/telemetry/service-meter.ts
// measures them, and health.ts computes the health status from them. No I/O.
//
// A user is a token or a known client key. Users are counted by name, because one user may reach every node through a
// load balancer. Each kind of request is counted alone, so that receipts cannot hide missing outcomes.
//
// Example: `shop` is refused by node-1, and a second later served by node-2 and node-3. That is one served user.

import { z } from 'zod';
import type { ReplicaId } from '../../../protocol/base/types.ts';

/** The answers that a user can ask for. */
export const requestKinds = ['receipt', 'outcome', 'fate', 'value', 'block'] as const;
export type RequestKind = (typeof requestKinds)[number];

/** A report lists this many users for each kind of request, by name, and `OUTAGE_USERS` more that fail. */
export const LISTED_USERS = 32;
/** Fewer users than this cause no outage by their own failures. */
export const OUTAGE_USERS = 3;
/** An older success is not recent. An older failure counts only while nobody has been served since. */
export const MEMORY_MS = 20_000;
/** These answers are no service, but a user or the ledger may have chosen them. So they never make an outage. */
export const isMildFailure = (code = ''): boolean => /^(app-refused|bad-request|hung-up|timer-threw)$/.test(code);
/** A user fails only after this time, which leaves room for a retry. */
export const RETRY_MS = 3_000;
/** A report lists this many codes of refusals. */
export const LISTED_REFUSALS = 8;

const count = z.int().min(0);
/** A sentence quotes this, so it must hold no free text. */
const name = z.string().regex(/^[a-z0-9-]{1,32}$/);

const userSchema = z.object({
  name,
  ageMs: count.describe('The time since the last answer, or since the present wait began.'),
  failure: z.object({ code: name, ms: count }).optional().describe('Why the user is not served, and for how long.'),
  mustRetry: z.boolean().describe('True if many answers come only after a failure.'),
});

const habitSchema = z.object({
  name,
  successes: count,
  beats: count.describe('The successes, if those within one second count once.'),
  firstMsAgo: count,
  lastMsAgo: count,
});

const requestsSchema = z.object({
  kind: z.enum(requestKinds),
  ms: count.nullable().describe('The median time from arrival to answer, in the last seconds.'),
  usualMs: count.nullable().describe("The same, in this node's past."),
  users: z.array(userSchema).max(LISTED_USERS + OUTAGE_USERS),
  habits: z.array(habitSchema).max(LISTED_USERS).optional().describe("Known users' successes of the last minutes."),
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
  answer: name.optional().describe('The most frequent recent error, also for unauthenticated clients.'),
  activity: activitySchema.optional().describe('Release 0.4 does not send this.'),
  readers: z
    .object({ name, open: count })
    .optional()
    .describe('The user with most waiting reads, if many keep waiting.'),
  requests: z.array(requestsSchema).max(requestKinds.length),
});

export type ServiceFigures = z.output<typeof serviceSchema>;
export type RequestFigures = z.output<typeof requestsSchema>;
export type Activity = z.output<typeof activitySchema>;
export type Habit = z.output<typeof habitSchema>;
/** One user, as the member `id` reports it. */
export type SeenUser = z.output<typeof userSchema> & { readonly id: ReplicaId };

/** Returns the time after which a request is overdue, for a view timeout. A view change takes less. */
export const overdueMs = (timeoutMs: number): number => Math.min(30_000, Math.max(3_000, 3 * timeoutMs));

/** The same for a certified state, for which a node asks only every few seconds. */
export const proofOverdueMs = (timeoutMs: number): number => overdueMs(timeoutMs) + 5_000;

/** No fixed limit suits every network, so "slow" is relative. The times of the other kinds vary more than receipts'. */
export const isSlow = ({ kind, ms, usualMs }: Omit<RequestFigures, 'users' | 'habits'>): boolean =>
  usualMs !== null && (ms ?? 0) > Math.max(kind === 'receipt' ? 250 : 1_500, 5 * usualMs);

/** Returns the middle item, which a minority cannot push to an extreme. */
export const median = <Item>(items: readonly Item[], rank: (item: Item) => number): Item | undefined =>
  items.toSorted((a, b) => rank(a) - rank(b))[items.length >> 1];

export const distinctValues = <Item, Key extends keyof Item>(items: readonly Item[], key: Key): Item[Key][] => [
  ...new Set(items.map((item) => item[key])),
];

/** Returns the entries of each user. */
export function groupByName<Entry extends { readonly name: string }>(seen: readonly Entry[]): Entry[][] {
  const users = new Map<string, Entry[]>(seen.map(({ name }) => [name, []]));
  for (const user of seen) users.get(user.name)?.push(user);
  return [...users.values()];
}

/**
 * [WHY-23] Sorts the users of one kind of request. A failure ends if other members have served the user since.
 * If those members may all be liars, the user still counts as `retrying`, or as failing if that is better attested.
 * `served` has only the answers since the failures began, because earlier ones say nothing about an outage.
 */
export function classifyUsers(seen: readonly SeenUser[], areEnoughWitnesses: (some: readonly SeenUser[]) => boolean) {
  const failing: SeenUser[] = [];
  const retrying = seen.filter(({ mustRetry, ageMs }) => mustRetry && ageMs < MEMORY_MS);
  const servedMsAgo = Math.min(...seen.flatMap(({ failure, ageMs }) => (failure ? [] : ageMs)));

  for (const same of groupByName(seen)) {
    const failed = same.filter(
      ({ failure, ageMs }) => failure && (failure.code === 'overdue' || ageMs < Math.max(MEMORY_MS, servedMsAgo)),
    );
    const failedMsAgo = Math.min(...failed.map(({ ageMs }) => ageMs));
    const later = same.filter(({ failure, ageMs }) => !failure && ageMs < failedMsAgo);
    if (!areEnoughWitnesses(later)) (later.length < failed.length ? failing : retrying).push(...failed);
  }

  const medianByFailureTime = (some: SeenUser[]) => median(some, (user) => user.failure?.ms ?? 0);
  // Each member counts once, however many users it lists.
  const failure = medianByFailureTime(
    distinctValues(failing, 'id').flatMap((id) => medianByFailureTime(failing.filter((user) => user.id === id)) ?? []),
  )?.failure;
  const served = seen.filter((user) => !user.failure && user.ageMs < (failure?.ms ?? 0));
  return { failing, retrying, served, answer: failure?.code ?? '' };
}

export const mostFrequent = (names: readonly string[]): string | undefined =>
  groupByName(names.map((name) => ({ name }))).sort((a, b) => b.length - a.length)[0]?.[0]?.name;
