// Bugs in Cheap Paxos, planted as in pbft.ts. Each lets replicas choose a value without knowing the earlier choices.

import { SimReplica } from '../../../lab/sim/world/replica.ts';
import type { Height, ReplicaId } from '../../../protocol/base/types.ts';
import { Acceptor } from '../../../protocol/paxos/acceptor.ts';
import { CheapPaxos } from '../../../protocol/paxos/cheap.ts';
import type { Acceptance } from '../../../protocol/paxos/learner.ts';
import { MultiPaxos } from '../../../protocol/paxos/multi.ts';
import { type PlantedBug, patched } from './pbft.ts';

const { recordWorkingSet } = Acceptor.prototype;
// The cast exposes protected methods.
const multi = MultiPaxos.prototype as unknown as {
  isPromiseQuorum: object;
  isAcceptQuorum: (voters: readonly ReplicaId[], slot: Height, cast: Acceptance) => boolean;
};
const cheap = CheapPaxos as unknown as { readonly prototype: Record<string, unknown> };

const LOST: PlantedBug['by'] = [
  'one-block-per-height',
  'one-certificate-per-position',
  'no-invariant-breaks',
  'exactly-once',
  'acknowledged-stays',
  'in-order',
  'durable-before-spoken',
  'reads-linearizable',
];

/** Too rare for seeded runs: the last main fails just as the dropped one returns (cheap.test.ts). */
export const answersWithNoMain = patched(cheap, { isPromiseQuorum: multi.isPromiseQuorum });

export const PLANTED_CHEAP: readonly PlantedBug[] = [
  {
    name: 'one main of the working set is enough',
    Replica: SimReplica,
    plant: patched(cheap, { isAcceptQuorum: () => true }),
    seed: 31,
    seedsMax: 40,
    by: ['everything-is-ordered', 'heads-agree', ...LOST],
  },
  {
    name: 'all of a working set but one are enough',
    Replica: SimReplica,
    plant: patched(cheap, {
      isAcceptQuorum(
        this: { readonly acceptor: Acceptor },
        voters: readonly ReplicaId[],
        slot: Height,
        cast: Acceptance,
      ) {
        const { working } = this.acceptor;
        if (multi.isAcceptQuorum.call(this, voters, slot, cast)) return true;
        if (working === null || working.ballot !== cast.ballot || slot <= working.cutoff) return false;
        return working.members.filter((member) => !voters.includes(member)).length <= 1;
      },
    }),
    seed: 31,
    seedsMax: 80,
    by: ['everything-is-ordered', 'heads-agree', ...LOST],
  },
  {
    name: 'a working set is forgotten over a restart',
    Replica: SimReplica,
    plant: patched(Acceptor, {
      recordWorkingSet(this: Acceptor, host, working, leader) {
        const { records } = host.out;
        const before = records.length;
        const done = recordWorkingSet.call(this, host, working, leader);
        for (let i = records.length - 1; i >= before; i--) if (records[i]!.type === 'hard-state') records.splice(i, 1);
        return done;
      },
    }),
    seedsMax: 10,
    by: ['durable-before-spoken', ...LOST],
  },
];
