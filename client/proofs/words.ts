// Puts proved values into words, for a terminal and for the page.

import type { LedgerOutcome } from '../ledger/outcome-log.ts';

/** Returns JSON that is safe for a terminal, though strangers have chosen its strings. */
export const safeJson = (value: unknown): string =>
  JSON.stringify(value).replace(
    /[\p{Cc}\p{Cf}]/gu,
    (char) => `\\u${char.codePointAt(0)!.toString(16).padStart(4, '0')}`,
  );

export function describeOutcome({ refused, value, events }: LedgerOutcome): string {
  if (refused !== undefined) return `refused ${safeJson(refused)}`;
  return ['applied', value === undefined ? [] : `value ${safeJson(value)}`, events ? `events ${safeJson(events)}` : []]
    .flat()
    .join(', ');
}
