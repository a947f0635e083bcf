// Importing this module makes the process look as if it ran on another host. Only the twin of `synod app
// check` imports it (twins.ts).
//
// The module changes the clock, the time zone, the host's name and memory, the version of Node, and the last bit of
// inexact Math functions. A deterministic application uses none of these. An application that uses one then differs
// from the reference copy, on a single machine.

import { syncBuiltinESMExports } from 'node:module';
import os from 'node:os';
import { setClock } from './watched.ts';

setClock(Date.UTC(2091, 10, 27, 19, 43));
process.env.TZ = new Date().getTimezoneOffset() <= 0 ? 'Pacific/Marquesas' : 'Pacific/Chatham';

const hostname = os.hostname();
const memory = os.totalmem();
Object.assign(os, { hostname: () => `${hostname}-twin`, totalmem: () => 2 * memory });
syncBuiltinESMExports();
Object.defineProperty(process, 'version', { value: `${process.version}9` });
Object.defineProperty(process.versions, 'node', { value: `${process.versions.node}9` });

// ECMAScript lets each engine round these in its own way (section 21.3.2).
const inexact =
  'acos acosh asin asinh atan atan2 atanh cbrt cos cosh exp expm1 hypot log log10 log1p log2 pow sin sinh tan tanh';
for (const name of inexact.split(' ')) {
  const exact = Object(Math)[name];
  Object(Math)[name] = (...numbers: number[]) => {
    const result = exact(...numbers);
    return Number.isSafeInteger(result) ? result : result * (1 + Number.EPSILON);
  };
}
