// Stops new load while too many disks are nearly full. Each status says whether its sender's disk is low, and every
// core calls `updateDiskPressure` in each step.
//
// Up to f members may fail without stopping the chain, so the limit is f+1 low disks. That also keeps f liars from
// stopping the load. Control and grant transactions still pass, so that operators and issuers can act. Every replica
// goes on voting, because a low disk makes no block invalid.

import type { ReplicaId } from '../base/types.ts';
import type { Explanation } from '../explanation.ts';
import type { Status } from '../wire/replica-messages.ts';
import type { Mempool } from './mempool.ts';

interface DiskHost {
  readonly self: ReplicaId;
  readonly diskLow: boolean;
  readonly peers: ReadonlyMap<ReplicaId, { readonly connected: boolean; readonly status: Status | null }>;
  readonly quorums: { readonly f: number };
  readonly mempool: Mempool;
  mayPropose: boolean;
}

/** [DISK-2] While f+1 members report low disks, the mempool admits and offers only control and grant transactions. */
export function updateDiskPressure(s: DiskHost): void {
  const areTooManyLow = membersLowOnDisk(s).length > s.quorums.f;
  if (s.mempool.controlOnly === areTooManyLow) return;
  s.mempool.controlOnly = areTooManyLow;
  s.mayPropose = true;
}

export function explainDisks(s: DiskHost): Explanation['disks'] {
  return { low: membersLowOnDisk(s).sort((a, b) => a - b), lowMax: s.quorums.f };
}

function membersLowOnDisk(s: DiskHost): ReplicaId[] {
  const low = s.diskLow ? [s.self] : [];
  for (const [id, { connected, status }] of s.peers) if (connected && status?.diskLow === true) low.push(id);
  return low;
}
