// Bugs in Fast Paxos, planted one at a time as in pbft.ts: what its paper warns of.

import { SimReplica } from '../../../lab/sim/world/replica.ts';
import type { Quorums } from '../../../protocol/base/quorum.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import { Acceptor } from '../../../protocol/paxos/acceptor.ts';
import { FastPaxos } from '../../../protocol/paxos/fast.ts';
import { pickHighestBallot } from '../../../protocol/paxos/proposer.ts';
import { type PlantedBug, patched } from './pbft.ts';

// The cast exposes protected methods.
const fast = FastPaxos as unknown as { readonly prototype: Record<string, unknown> };
const { accept } = Acceptor.prototype;

const FORKS: PlantedBug['by'] = [
  'one-block-per-height',
  'one-certificate-per-position',
  'no-invariant-breaks',
  'exactly-once',
];

export const PLANTED_FAST: readonly PlantedBug[] = [
  {
    name: 'a fast quorum is one acceptor',
    Replica: SimReplica,
    plant: patched(fast, { isAcceptQuorum: () => true }),
    seedsMax: 20,
    by: FORKS,
  },
  {
    name: 'a majority is enough in a fast round',
    Replica: SimReplica,
    plant: patched(fast, {
      isAcceptQuorum(this: { readonly s: { readonly quorums: Quorums } }, voters: readonly ReplicaId[]) {
        return voters.length >= this.s.quorums.quorum;
      },
    }),
    seed: 6,
    seedsMax: 20,
    by: FORKS,
  },
  {
    name: 'a collision is settled by any value, also where one may have been chosen',
    Replica: SimReplica,
    plant: patched(fast, {
      pickRequiredValue: (reports: Parameters<typeof pickHighestBallot>[0], asked: number) => {
        const bound = pickHighestBallot(reports, asked);
        const last = reports.findLast(({ ballot }) => ballot === bound.ballot)!; // the highest is one of them
        return { ...bound, hash: last.hash, holders: [last.by] };
      },
    }),
    seed: 37,
    seedsMax: 150,
    by: FORKS,
  },
  {
    name: 'an acceptor takes the last value of a fast round, not the first',
    Replica: SimReplica,
    plant: patched(Acceptor, {
      accept(this: Acceptor, host, ballot, value, options) {
        const held = this.acceptedIn(value.header.height);
        // As if the slot were free.
        if (options?.fast === true && held !== undefined) this.discardUpTo(value.header.height);
        return accept.call(this, host, ballot, value, options);
      },
    }),
    seedsMax: 20,
    by: ['one-vote-per-position', 'durable-before-spoken', ...FORKS],
  },
];
