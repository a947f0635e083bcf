// Bugs in the decision of a node's role (loop/role.ts). Each hides or confuses one fact, as a lost line there would.

import { nextRole, type Role, type Situation } from '../../../loop/role.ts';
import { SimReplica } from '../../../sim/world/replica.ts';
import type { PlantedBug } from './pbft.ts';

const seeing = (wrongly: (situation: Situation) => Partial<Situation>): typeof SimReplica =>
  class extends SimReplica {
    protected override roleIn(situation: Situation): Role {
      return nextRole({ ...situation, ...wrongly(situation) });
    }
  };

/** Each with a short run that catches it. test/sim/roles.test.ts tries them. */
export const PLANTED_ROLES: readonly (Pick<PlantedBug, 'name' | 'Replica' | 'by'> & { seed: number; ms: number })[] = [
  {
    name: 'REC-10: a key goes back to an epoch whose marks it has dropped',
    Replica: seeing(() => ({ marks: null })),
    seed: 13,
    ms: 20_000,
    by: ['no-invariant-breaks'],
  },
  {
    name: 'EPO-19: a member that is left behind stays a member',
    Replica: seeing(({ last }) => (last === 'behind' ? { last: 'gave-up' } : {})),
    seed: 9,
    ms: 20_000,
    by: ['heads-agree'],
  },
  {
    name: 'EPO-32: a node that the latest epoch does not list is refused before its log is there',
    Replica: seeing(({ own, latest }) => ({ own: { ...own, isMember: own.isMember && latest.isMember } })),
    seed: 1,
    ms: 20_000,
    by: ['no-invariant-breaks'],
  },
];
