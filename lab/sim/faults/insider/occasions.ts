// Draws insiders as faults, together with their occasions: honest changes of the epoch, and short restarts.
// The changes keep the members as they are, so they fit any other faults of a run.

import type { Random } from '../../random.ts';
import type { Fault } from '../faults.ts';

/** A kind that is listed twice is drawn twice as often. */
const CHANGES = ['address', 'address', 'bundle-limit', 'bundle-limit', 'rekey', 'parameter', 'operator-key'] as const;
/** The changes in a minute, and the restarts. A run draws one of these for each. */
const PER_MINUTE = [0, 4, 12];

interface InsiderRun {
  readonly n: number;
  /** The time within which the occasions begin and end. */
  readonly ms: number;
  readonly insiders: readonly number[];
  readonly hasOperators: boolean;
}

/** Returns a permanent fault for each insider, and then the occasions. */
export function drawInsiderFaults(random: Random, { n, ms, insiders, hasOperators }: InsiderRun): Fault[] {
  const drawTimes = () =>
    Array.from({ length: Math.ceil((random.pick(PER_MINUTE) * ms) / 60_000) }, () => random.between(100, ms - 1));
  const drawNumber = () => random.between(0, 1_000_000);

  const faults = insiders.map((node): Fault => ({ kind: 'insider', at: 0, lasts: null, node, seed: drawNumber() }));
  for (const at of hasOperators ? drawTimes() : [])
    faults.push({ kind: 'change', at, lasts: 0, what: random.pick(CHANGES), pick: drawNumber() });
  for (const at of drawTimes()) {
    const lasts = Math.min(1 + random.exponential(400), ms - at);
    faults.push({ kind: 'crash', at, lasts, node: random.between(0, n - 1), point: 'now', log: 'kept', guard: 'kept' });
  }
  return faults;
}
