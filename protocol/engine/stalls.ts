// Records the time that this replica has lost in its event loop, including garbage collection, and on its disk. `synod
// why` reports the record.
//
// A stalled replica reads its peers' messages late, and could mistake that for their silence. So shell.ts also extends
// the protocol's timers by each stall: a replica blames itself before others (STALL-1; docs/explain/adversary.md, A32).

import type { Millis } from '../base/types.ts';
import type { Input, Stall } from '../core.ts';
import type { StallsView } from '../explanation.ts';

export const noStalls: StallsView = { loop: null, disk: null, loopMs: 0, diskMs: 0 };

/** Returns the record with one more stall. */
export function withStall(stalls: StallsView, now: Millis, what: Stall['what'], ms: number): StallsView {
  const last = stalls[what];
  // A stall of the disk is reported in pieces, which count as one.
  const continuesLast = what === 'disk' && last !== null && now - last.at <= 2 * ms;
  const stall = { at: now, ms: continuesLast ? last.ms + ms : ms };
  return { ...stalls, [what]: stall, [`${what}Ms`]: stalls[`${what}Ms`] + ms };
}

/** Returns the total reported time of one kind of stall, in ms. */
export function stalledMs(inputs: readonly Input[], what: Stall['what']): number {
  let ms = 0;
  for (const input of inputs) if (input.type === 'stalled' && input.what === what) ms += input.ms;
  return ms;
}

/** Returns the reported work that the primary and peers beyond their share have caused, in ms. */
export const imposedWorkMs = (inputs: readonly Input[]): number =>
  inputs.find((input) => input.type === 'imposed-work')?.ms ?? 0;
