// Puts proved values into words, for a terminal and for the page.

import { visibleJson } from '../../crypto/exact-text.ts';
import type { LedgerOutcome } from '../ledger/outcome-log.ts';

export function describeOutcome({ refused, value, events }: LedgerOutcome): string {
  if (refused !== undefined) return `refused ${visibleJson(refused)}`;
  return [
    'applied',
    value === undefined ? [] : `value ${visibleJson(value)}`,
    events ? `events ${visibleJson(events)}` : [],
  ]
    .flat()
    .join(', ');
}
