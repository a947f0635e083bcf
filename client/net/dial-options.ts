// The options of every socket that reaches a node under Node: those of members, observers, the SDK and the commands.
// They are explicit, because Node's defaults depend on its version and on its command line.

import { ADDRESS_ATTEMPT_MS } from './dial-times.ts';
import { abortableDnsLookup } from './lookup.ts';

/** Returns the options for a new socket. Abort the signal when the socket is no longer wanted. */
export const dialOptions = (signal?: AbortSignal) => ({
  lookup: abortableDnsLookup(signal),
  autoSelectFamily: true,
  autoSelectFamilyAttemptTimeout: ADDRESS_ATTEMPT_MS,
});
