// A member's part in a fresh read. It needs no application, so every member answers challenges.
// hosting/execution/challenges.ts sends them.

import type { ReplicaPort } from '../ports.ts';

/** [FRESH-2] Returns what this member may sign for a challenge that has just arrived. Null if it may sign nothing. */
export async function confirmReadHeight(replica: Pick<ReplicaPort, 'document' | 'readHeight'>) {
  const { epoch } = replica.document;
  const readPoint = await replica.readHeight?.();
  return readPoint && 'height' in readPoint && replica.document.epoch === epoch
    ? { epoch, height: readPoint.height }
    : null;
}
