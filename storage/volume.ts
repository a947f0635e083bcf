// The one function that measures a volume (test/project/system-errors.test.ts).
//
// The system counts a volume in fragments of `frsize` bytes. `bsize` is the best size of a transfer. The two are equal
// on most file systems, but virtiofs has 4 KiB and 1 MiB. Older versions of Node give only `bsize`.

import { statfs } from 'node:fs/promises';
import { isSystemErrorOf } from '../protocol/base/system-error.ts';

/** In bytes. */
export interface VolumeSpace {
  readonly total: number;
  /** The part that a user without root rights may fill. A user's quota may be lower. */
  readonly free: number;
}

/** Some file systems of FUSE and of networks do not report their size. Only a failed write shows that they are full. */
export const UNMEASURED_VOLUME: VolumeSpace = { total: Number.POSITIVE_INFINITY, free: Number.POSITIVE_INFINITY };

/** Returns the space of the volume that holds this path. Throws a system error if the path cannot be reached. */
export async function measureVolume(path: string): Promise<VolumeSpace> {
  const counts: { blocks: number; bavail: number; bsize: number; frsize?: number } | null = await statfs(path).catch(
    (error) => (isSystemErrorOf(error, 'unsupported') ? null : Promise.reject(error)),
  );
  if (counts === null || counts.blocks === 0) return UNMEASURED_VOLUME;

  const unitBytes = counts.frsize || counts.bsize;
  return { total: counts.blocks * unitBytes, free: counts.bavail * unitBytes };
}
