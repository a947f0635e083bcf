// What the hard state on a replica's disk says of an epoch, whichever protocol of the crash-fault family wrote it: for the checks.

import type { Epoch } from '../protocol/base/types.ts';
import { hardStateIn } from '../protocol/engine/recover.ts';
import { decodeHardState } from '../protocol/paxos/hard-state.ts';
import { decodeHardState as decodeRaftState } from '../protocol/raft/hard-state.ts';
import type { SimDisk } from './disk.ts';

const acceptorOn = (disk: SimDisk, epoch: Epoch) => {
  const bytes = hardStateIn(disk, epoch);
  return bytes === null ? undefined : decodeHardState(bytes);
};

/** Term, vote and end of the log of a Raft server; undefined: none are there. */
export function serverOn(disk: SimDisk, epoch: Epoch): ReturnType<typeof decodeRaftState> {
  const bytes = hardStateIn(disk, epoch);
  return bytes === null ? undefined : decodeRaftState(bytes);
}

/** The ballot of the working set that the disk says was noted; 0: none. */
export const workingOn = (disk: SimDisk, epoch: Epoch): number => acceptorOn(disk, epoch)?.working?.ballot ?? 0;

/** Up to here an auxiliary may have forgotten; 0: nothing. */
export const forsakenOn = (disk: SimDisk, epoch: Epoch): number => acceptorOn(disk, epoch)?.working?.floor ?? 0;

/** The highest ballot that the disk says was promised; 0: none. */
export const promisedOn = (disk: SimDisk, epoch: Epoch): number => acceptorOn(disk, epoch)?.promised ?? 0;
