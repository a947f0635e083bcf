// Ends a busy process.
//
// `process.exit` waits for V8's background threads. A compiler thread may just then be waiting for a garbage
// collection, which only the main thread can run. Both then wait for ever, and a replica that has stopped is never
// restarted (nodejs/node#54918, seen in Node 24). A collection right before the exit releases such threads, and leaves
// room for the others to finish. That makes the hang much rarer.

import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

/** Like `process.exit`, after one full garbage collection. */
export function exitNow(code: number): never {
  setFlagsFromString('--expose-gc');
  runInNewContext('gc()');
  process.exit(code);
}
