// Keeps V8 from collecting the whole heap again and again.
//
// V8 lets the old generation grow by a factor between 1.1 and 4 before the next full collection. A replica keeps few
// new objects, so V8 often chooses 1.1. A full collection then begins as soon as the room that is left is less than the
// young generation, which is at once. Measured on Node 24 with 20 transactions of 60 kB a second: one full collection
// each second, and a quarter of the processor time.

import { setFlagsFromString } from 'node:v8';

/** From now on, the old generation may grow to three times what the last full collection has kept. */
export function letHeapGrow(): void {
  setFlagsFromString('--heap-growing-percent=200');
}
