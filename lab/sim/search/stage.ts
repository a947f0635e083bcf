// The network on which attacks (trial.ts) and the cells of the honest grid (grid.ts) are played: fixed distances,
// limited uplinks, fast disks, and no loss.

import { Cluster, type ClusterOptions } from '../world/cluster.ts';
import { BYTES_PER_MS_OF_MBIT } from '../world/uplink.ts';
import { LAYOUTS } from './attack.ts';

export function stageOf(layout: keyof typeof LAYOUTS, mbitOf: (id: number) => number, options: ClusterOptions) {
  const cluster = new Cluster({ history: false, ...options });
  cluster.faults = { delayMs: [0, 1], loss: 0, repeat: 0, writeMs: [1, 3] };
  cluster.network.distanceMs = (from, to) => LAYOUTS[layout](from) + LAYOUTS[layout](to);
  for (const { id, disk } of cluster.nodes) {
    disk.retain = 512;
    cluster.network.uplinks[id]!.bytesPerMs = BYTES_PER_MS_OF_MBIT * mbitOf(id);
  }
  return cluster;
}
