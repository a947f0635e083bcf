// Puts proved values into words, for a terminal and for the page.

import { jsonForDisplay } from '../../crypto/exact-text.ts';
import type { LedgerOutcome } from '../ledger/outcome-log.ts';

/** [FATE-10] Says for which time the proof of the fate `never` also covers other transactions with the same id. */
export function describeUnusedId(unusedSince: number): string {
  if (unusedSince === 0) return 'its id is unused since the chain began';
  return `its id is unused since ${new Date(unusedSince).toISOString()}, but may have been used before`;
}

export function describeOutcome({ refused, value, events }: LedgerOutcome): string {
  if (refused !== undefined) return `refused ${jsonForDisplay(refused)}`;
  return [
    'applied',
    value === undefined ? [] : `value ${jsonForDisplay(value)}`,
    events ? `events ${jsonForDisplay(events)}` : [],
  ]
    .flat()
    .join(', ');
}
