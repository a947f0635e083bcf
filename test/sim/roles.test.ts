// The simulator runs the daemon's decision of a node's role (daemon/loop/role.ts), so it must find bugs there.
// Each planted bug hides one fact from the decision, as a lost condition would.
// Suite: long, background.

import t, { type Test } from 'tap';
import { nextRole, type Role, type RoleFacts } from '../../daemon/loop/role.ts';
import { simulate } from '../../lab/sim/run.ts';
import { Operators } from '../../lab/sim/users/operators.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import { SimReplica } from '../../lab/sim/world/replica.ts';

t.setTimeout(0);

const seeing = (wrongly: (situation: RoleFacts) => Partial<RoleFacts>): typeof SimReplica =>
  class extends SimReplica {
    protected override roleIn(situation: RoleFacts): Role {
      return nextRole({ ...situation, ...wrongly(situation) });
    }
  };

/** These seeds are tried only if the known one misses the bug, because runs have changed. */
const SEEDS_MAX = 300;

const BUGS = [
  {
    name: 'REC-10: a key goes back to an epoch whose marks it has dropped',
    Replica: seeing(() => ({ guardEpoch: null })),
    known: { seed: 13, ms: 20_000 },
    failure: { check: 'no-invariant-breaks', message: /no earlier epoch than the file has seen/ },
  },
  {
    name: 'EPO-19: a member that its epoch has left behind stays a member',
    Replica: seeing(({ last }) => (last === 'behind' ? { last: 'gave-up' } : {})),
    known: { seed: 278, ms: 8_000, coreOnly: true },
    failure: { check: 'heads-agree' },
  },
];

for (const { name, Replica, known, failure: expected } of BUGS)
  t.test(`EPO-35: a planted bug is caught. ${name}`, async (t) => {
    for (const seed of [known.seed, ...Array(SEEDS_MAX).keys()]) {
      const run = { ...known, seed, n: null, realSignatures: false, changes: true };
      const { failure } = simulate({ ...run, Replica });
      if (failure === null) continue;
      t.match(failure, expected, `seed ${seed}: ${failure.message}`);
      t.equal(simulate(run).failure, null, 'the run passes without the bug');
      return;
    }
    t.fail(`not caught in ${SEEDS_MAX} seeds`);
  });

/** Only node-0 decides the end of the epoch, tells node-1 of it, and dies. True if the others end the epoch too. */
function endsAgain(t: Test, Replica: typeof SimReplica): boolean {
  const cluster = new Cluster({ operators: true, Replica });
  const isThrough = (id: number) => cluster.nodes[id]!.epoch.epoch === 1;
  cluster.run(20);
  cluster.tamper = (_, to, message) => (message.kind === 'commit' && to !== 0 ? null : message);
  cluster.submit(0, new Operators(cluster).bundle([{ change: 'set-parameter', parameter: 'window', value: 4 }]));
  cluster.until(() => isThrough(0), 400);
  cluster.crash(1);
  cluster.boot(1);
  cluster.crash(0);
  cluster.tamper = null;
  t.strictSame(cluster.live(), [2, 3], 'node-1 observes, so no quorum votes');
  return cluster.until(() => [1, 2, 3].every(isThrough), 60_000);
}

t.test('EPO-35: a planted bug is caught. EPO-32: an observer that gives up never votes again', async (t) => {
  t.ok(endsAgain(t, SimReplica));
  t.notOk(
    endsAgain(
      t,
      seeing(({ last }) => (last === 'gave-up' ? { last: 'arrived' } : {})),
    ),
  );
});
