// Serves an observer from any reachable node: blocks, a certified checkpoint, and the latest epoch. All of these carry proofs, so both
// members and observers can serve them.

import type { KnownEpochs } from './epochs.ts';
import type { SimNetwork } from './network.ts';
import type { SimReplica } from './replica.ts';
import type { Surroundings } from './surroundings.ts';

export interface ServingWorld {
  readonly nodes: () => readonly SimReplica[];
  readonly network: SimNetwork;
  readonly epochs: KnownEpochs;
}

export function servingOf(world: ServingWorld): Pick<Surroundings, 'blocksFor' | 'checkpointFor' | 'latestEpochFor'> {
  const { network, epochs } = world;
  const inReach = ({ id }: SimReplica) =>
    world.nodes().filter((node) => node.isUp && node.id !== id && !network.isCut(node.id, id));
  return {
    blocksFor: (replica, from) => {
      for (const node of inReach(replica)) {
        if (!node.disk.decided.has(from)) continue;
        const blocks = epochs.certified(node, from);
        if (blocks.length > 0) return blocks;
      }
      return [];
    },
    checkpointFor: (replica, above) => {
      for (const node of inReach(replica)) {
        if (node.disk.stable <= above) continue;
        const state = epochs.certifiedState(node);
        if (state !== null) return state;
      }
      return null;
    },
    // [EPO-18] Any node can supply the epoch proofs.
    latestEpochFor: (replica) =>
      inReach(replica).reduce((a, { epoch: b }) => (b.epoch > a.epoch ? b : a), replica.epoch),
  };
}
