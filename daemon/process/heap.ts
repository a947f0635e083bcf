// Sizes V8's heap: room for old objects, so that full collections are rare, and a limit for young ones.
//
// V8 lets the old generation grow by a factor between 1.1 and 4 before the next full collection. A replica keeps few
// new objects, so V8 often chooses 1.1. A full collection then begins as soon as the room that is left is less than the
// young generation, which is at once. Measured on Node 24 with 20 transactions of 60 kB a second: one full collection
// each second, and a quarter of the processor time.
//
// The young generation doubles under load, up to 128 MiB. Its limit can be set only on Node's command line, which
// synod does not always write. But its factor of growth can be changed at any time.

import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8';
import { MEMORY_BUDGET } from '../../storage/memory-budget.ts';

/** From now on, the old generation may grow to three times what the last full collection has kept. */
export function tuneHeapGrowth(): void {
  setFlagsFromString('--heap-growing-percent=200');

  let factor = 1;
  setFlagsFromString('--semi-space-growth-factor=1');
  new PerformanceObserver(() => {
    const young = getHeapSpaceStatistics().find(({ space_name }) => space_name === 'new_space');
    const halfBytes = young ? young.space_used_size + young.space_available_size : 0;
    const wanted = 4 * halfBytes > MEMORY_BUDGET.youngObjects ? 1 : 2;
    if (wanted !== factor) setFlagsFromString(`--semi-space-growth-factor=${wanted}`);
    factor = wanted;
  }).observe({ type: 'gc' });
}
