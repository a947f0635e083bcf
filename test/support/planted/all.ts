// Every planted bug, with the protocol whose runs must catch it.

import type { Protocol } from '../../../protocol/base/modes.ts';
import { PLANTED_CHEAP } from './cheap.ts';
import { PLANTED_FAST } from './fast.ts';
import { PLANTED_HAND_OVER } from './leadership-transfer.ts';
import { PLANTED_PAXOS } from './paxos.ts';
import { PLANTED, type PlantedBug } from './pbft.ts';
import { PLANTED_RAFT } from './raft.ts';
import { PLANTED_READS } from './reads.ts';

/** Gives the protocol to each bug that does not name its own. */
const under = (protocol: Protocol, bugs: readonly (PlantedBug & { readonly protocol?: Protocol })[]) =>
  bugs.map((bug) => ({ ...bug, protocol: bug.protocol ?? protocol }));

export const ALL_PLANTED = [
  ...under('pbft', PLANTED),
  ...under('multi-paxos', PLANTED_PAXOS),
  ...under('fast-paxos', PLANTED_FAST),
  ...under('cheap-paxos', PLANTED_CHEAP),
  ...under('raft', PLANTED_RAFT),
  ...under('raft', PLANTED_HAND_OVER),
  ...under('raft', PLANTED_READS),
];
