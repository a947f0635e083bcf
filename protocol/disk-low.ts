// When too many disks are nearly full, the chain takes no more load. Operators can still change the network, and every replica goes on voting.

import type { Status } from './messages.ts';
import type { Pool } from './pool.ts';

interface DiskHost {
  readonly diskLow: boolean;
  readonly peers: ReadonlyMap<number, { readonly connected: boolean; readonly status: Status | null }>;
  readonly quorums: { readonly f: number };
  readonly pool: Pool;
  mayPropose: boolean;
}

/** [DISK-2] While f+1 members say that their disks are low, the pool takes and offers control transactions only. */
export function heedDisks(s: DiskHost): void {
  let low = Number(s.diskLow);
  for (const { connected, status } of s.peers.values()) if (connected && status?.diskLow === true) low += 1;
  if (s.pool.controlOnly === low > s.quorums.f) return;
  s.pool.controlOnly = !s.pool.controlOnly;
  // Bundles that were held back are handed on again.
  s.pool.beginView();
  s.mayPropose = true;
}
