// A full table of sessions, without the million sessions that it takes.

import type { Test } from 'tap';
import { BUCKET_SESSIONS_MAX, SessionTable } from '../../../protocol/engine/client-sessions.ts';

/** Makes every bucket but `spared` count as full, in all tables, until the test ends or calls the returned function. */
export function fillOtherBuckets(t: Test, spared: number): () => void {
  const { prototype } = SessionTable;
  const { bucketSize } = prototype;
  prototype.bucketSize = function (bucket) {
    return bucket === spared ? bucketSize.call(this, bucket) : BUCKET_SESSIONS_MAX;
  };
  const undo = () => {
    prototype.bucketSize = bucketSize;
  };
  t.teardown(undo);
  return undo;
}
