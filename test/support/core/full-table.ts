// A full table of sessions, without the million sessions that it takes.

import type { Test } from 'tap';
import { BUCKET_SESSIONS_MAX, SessionTable } from '../../../protocol/engine/client-sessions.ts';

/** Makes every bucket but `spared` count as full, in all tables, until the test ends or calls the returned function. */
export function fillOtherBuckets(t: Test, spared: number): () => void {
  const { prototype } = SessionTable;
  const { sizeOf } = prototype;
  prototype.sizeOf = function (bucket) {
    return bucket === spared ? sizeOf.call(this, bucket) : BUCKET_SESSIONS_MAX;
  };
  const undo = () => {
    prototype.sizeOf = sizeOf;
  };
  t.teardown(undo);
  return undo;
}
