// Adaptive tolerance: each futile attempt doubles it, and a long period without one halves it. Clement et al., Aardvark, NSDI 2009, section
// 4.2: the demands adapt, so that some replica still leads when all are slow.

import type { Millis } from '../base/types.ts';

const DOUBLINGS_MAX = 8;
/** The tolerance halves after this many view timeouts without a change. */
const STEP_TIMEOUTS = 256;

export interface Patience {
  readonly doublings: number;
  readonly since: Millis;
}

export const usualPatience = (now: Millis): Patience => ({ doublings: 0, since: now });

export const factorOf = ({ doublings }: Patience): number => 2 ** doublings;

export function doubled({ doublings }: Patience, now: Millis): Patience {
  return { doublings: Math.min(doublings + 1, DOUBLINGS_MAX), since: now };
}

/** Returns the patience at `now`: halved if it has not changed for long enough. */
export function outlasted(patience: Patience, now: Millis, viewTimeoutMs: number): Patience {
  const { doublings, since } = patience;
  if (doublings === 0 || now - since < STEP_TIMEOUTS * viewTimeoutMs) return patience;
  return { doublings: doublings - 1, since: now };
}
