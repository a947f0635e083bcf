// When too many disks are nearly full, the chain takes no more load. Operators and issuers can still act, and every replica goes on voting.

import type { ReplicaId } from '../base/types.ts';
import type { Explanation } from '../explanation.ts';
import type { Status } from '../wire/replica-messages.ts';
import type { Pool } from './pool.ts';

interface DiskHost {
  readonly self: ReplicaId;
  readonly diskLow: boolean;
  readonly peers: ReadonlyMap<ReplicaId, { readonly connected: boolean; readonly status: Status | null }>;
  readonly quorums: { readonly f: number };
  readonly pool: Pool;
  readonly forwarder: { to: ReplicaId | null };
  mayPropose: boolean;
}

/** [DISK-2] While f+1 members report low disks, the pool admits and offers only control and grant transactions. */
export function heedDisks(s: DiskHost): void {
  if (s.pool.controlOnly === lowDisks(s).length > s.quorums.f) return;
  s.pool.controlOnly = !s.pool.controlOnly;
  // Forward the bundles that were held back again.
  s.forwarder.to = null;
  s.mayPropose = true;
}

export function explainDisks(s: DiskHost): Explanation['disks'] {
  return { low: lowDisks(s).sort((a, b) => a - b), lowMax: s.quorums.f };
}

function lowDisks(s: DiskHost): ReplicaId[] {
  const low = s.diskLow ? [s.self] : [];
  for (const [id, { connected, status }] of s.peers) if (connected && status?.diskLow === true) low.push(id);
  return low;
}
