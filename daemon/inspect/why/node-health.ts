// The form in which a node reports its own health: whether it serves its users, and the checks that fail there.
// checks.ts computes it. A report may come from a faulty member, so every list and text is bounded.

import { z } from 'zod';
import { printableUpTo } from '../../../protocol/base/printable.ts';
import type { JsonOf } from '../../../protocol/base/types.ts';
import { MEMBERS_MAX } from '../../../protocol/wire/fields.ts';
import { activitySchema } from './service.ts';

export const CHECKS_MAX = 32;
const CHECK_TEXT_MAX = 600;

const count = z.int().min(0);
const text = z.string().max(CHECK_TEXT_MAX);

export const failingCheckSchema = z.object({
  code: z.string().regex(/^[a-z-]{1,32}$/),
  words: text,
  remedy: text,
  peers: z.array(z.string().max(64)).max(MEMBERS_MAX).describe('The other members that the check concerns.'),
  effect: z
    .enum(['blocks', 'degrades', 'warns'])
    .describe('blocks: users may fail. degrades: the status is amber. warns: the status stays green.'),
  isOfReplica: z.boolean().describe("True if the check repeats a part of the node's report that the network weighs."),
  isAlerting: z.boolean().describe('True if the check has failed for its holding time.'),
});

export const nodeHealthSchema = z.object({
  code: z.enum(['idle', 'served', 'partial', 'stopped']),
  failingMs: count,
  activity: activitySchema,
  checks: z.array(failingCheckSchema).max(CHECKS_MAX),
});

export type FailingCheck = JsonOf<typeof failingCheckSchema>;
export type NodeHealth = Omit<z.output<typeof nodeHealthSchema>, 'checks'> & {
  readonly checks: readonly FailingCheck[];
};

/** Returns the check with texts that fit the schema, and that are safe to print. */
export function toPrintableCheck(check: FailingCheck): FailingCheck {
  const clean = printableUpTo(CHECK_TEXT_MAX);
  return { ...check, words: clean(check.words), remedy: clean(check.remedy) };
}
