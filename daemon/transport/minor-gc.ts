// Frees the buffers of a stream of blocks by minor garbage collections. The sender (gateway/follow-source.ts) and the
// receiver (node/observer.ts) report the bytes that they have finished with.
//
// Off-heap memory makes V8 run full collections, although a minor collection of one millisecond would free those
// buffers. Measured on a replica that streams its log: collections took 51 % of the processor time, and 2 % with a
// minor one every 8 MiB. A heap that has shrunk tolerates less. A replica's second stream caused 54 full collections
// and took 3.5 to 5 s of processor time. With a minor collection every 2 MiB it took 1.6 to 2.2 s.

import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

setFlagsFromString('--expose-gc');
// The cast is needed because the exposed `gc` has no type.
const collectGarbage = runInNewContext('gc') as (options: { readonly type: 'minor' }) => void;
setFlagsFromString('--no-expose-gc');

/** Less than the amount that triggers a full collection. */
const spentBytesMax = 2 << 20;

/** Counts off-heap memory that is garbage, or soon will be. */
export class MinorGcTrigger {
  #bytes = 0;

  /** Runs a minor collection when the limit is reached. */
  countGarbage(bytes: number): void {
    this.#bytes += bytes;
    if (this.#bytes < spentBytesMax) return;
    this.#bytes = 0;
    collectGarbage({ type: 'minor' });
  }
}
