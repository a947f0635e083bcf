// A small table of sessions, because no run can open a million. The size is no parameter of a chain, so the other places count as taken.

import { BUCKET_SESSIONS_MAX, SessionTable } from '../../protocol/engine/client-sessions.ts';

export const SMALL_TABLE_PLACES = 24;

/** [SES-5] Leaves only a few places in every table of this process. Returns a function that undoes this. */
export function shrinkTables(): () => void {
  const { prototype } = SessionTable;
  const { sizeOf } = prototype;
  prototype.sizeOf = function (bucket) {
    return sizeOf.call(this, bucket) + BUCKET_SESSIONS_MAX - (bucket === 0 ? SMALL_TABLE_PLACES : 0);
  };
  return () => {
    prototype.sizeOf = sizeOf;
  };
}
