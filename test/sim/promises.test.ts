// The promises that the simulator tries after every run, and the faults around the core. Each catches a planted bug.
// Suite: long, split, background.

import t from 'tap';
import { native } from '../../crypto/native.ts';
import type { CheckName } from '../../lab/sim/failure.ts';
import { falsified } from '../../lab/sim/faults/falsifier.ts';
import type { FaultKind } from '../../lab/sim/faults/faults.ts';
import { drawPlan, type Plan } from '../../lab/sim/plan.ts';
import { Random } from '../../lab/sim/random.ts';
import { simulate } from '../../lab/sim/run.ts';
import { checkReturn } from '../../lab/sim/trials/promises.ts';
import { SimClient } from '../../lab/sim/users/clients.ts';
import { Cluster, calm } from '../../lab/sim/world/cluster.ts';
import { SimDisk } from '../../lab/sim/world/disk.ts';
import { SimReplica } from '../../lab/sim/world/replica.ts';
import { standInKey } from '../../lab/sim/world/signatures.ts';
import { assert } from '../../protocol/base/assert.ts';
import { grantChangeIn } from '../../protocol/chain/grant.ts';
import type { Input, Ready } from '../../protocol/core.ts';
import { ChainState } from '../../protocol/engine/chain-state.ts';
import { isNoOp } from '../../protocol/engine/no-op.ts';
import { decodeControl, isControl } from '../../protocol/epoch/control.ts';
import type { ReplicaMessage } from '../../protocol/wire/replica-messages.ts';
import { patched, Wrong } from '../support/planted/pbft.ts';
import { npmRunSim } from '../support/program.ts';
import { casesOf, runsIn } from '../support/suite.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

/** Drops its requests for blocks while proposals arrive. */
class CatchesUpOnlyInQuiet extends Wrong {
  #proposedAt = 0;

  override arrive(...[from, signed]: Parameters<SimReplica['arrive']>): void {
    if (['pre-prepare', 'compact-block'].includes(signed.message.kind)) this.#proposedAt = this.world.timeline.now;
    super.arrive(from, signed);
  }
  protected override afterwards(ready: Ready): Ready {
    if (this.world.timeline.now - this.#proposedAt > 1_000) return ready;
    return { ...ready, send: ready.send.filter(({ message }) => !message.kind.startsWith('fetch-')) };
  }
}

/** Ignores the inputs for which `ignores` returns true. */
const ignoring = (ignores: (input: Input, replica: SimReplica) => boolean) =>
  class extends Wrong {
    protected override before(inputs: readonly Input[]): readonly Input[] {
      return inputs.filter((input) => !ignores(input, this));
    }
  };

function isOldControl(transaction: Uint8Array, { epoch }: SimReplica): boolean {
  const control = isControl(transaction) ? decodeControl(native.sha256, transaction) : null;
  return control !== null && 'body' in control && control.body.epoch < epoch.epoch;
}

function trustsStatus(input: Input): boolean {
  const message = input.type === 'message' ? input.signed.message : null;
  assert(message?.kind !== 'status' || message.time > 0, 'a peer has a clock');
  return false;
}

/** Expects all connections at once. */
class FirstConnectionsOnly extends Wrong {
  #connectedIn = 0;

  protected override before(inputs: readonly Input[]): readonly Input[] {
    const count = inputs.filter(({ type }) => type === 'connected').length;
    if (count === 0 || this.#connectedIn === this.life) return inputs;
    this.#connectedIn = this.life;
    assert(this.crashes === 0 || count > 1, 'a replica that starts hears several peers');
    return inputs;
  }
}

const { write } = SimDisk.prototype;
const { apply, beginNextEpoch } = ChainState.prototype;

interface Bug {
  readonly name: string;
  readonly by: CheckName;
  /** The only kind of fault in the runs. Default: none. */
  readonly fault?: FaultKind;
  readonly needs?: (plan: Plan) => boolean;
  readonly Replica?: typeof SimReplica;
  readonly plant?: () => () => void;
}

const BUGS: readonly Bug[] = [
  {
    name: 'a checkpoint from peers deletes the blocks below it',
    by: 'retention-is-kept',
    needs: ({ retain, parameters }) =>
      retain.filter((blocks) => blocks === 8).length === 3 && parameters.checkpointInterval === 16,
    plant: patched(SimDisk, {
      write(this: SimDisk, records) {
        if (records.some(({ type }) => type === 'reset-to-checkpoint')) this.decided.clear();
        write.call(this, records);
      },
    }),
  },
  { name: 'a replica catches up only on a quiet chain', by: 'member-returns', Replica: CatchesUpOnlyInQuiet },
  {
    name: 'nobody makes the sessions of a full table expire',
    by: 'newcomer-is-served',
    fault: 'small-table',
    needs: ({ issuers, habits }) => issuers === undefined && habits.sessionBundles > 50,
    Replica: ignoring((input) => input.type === 'bundle' && input.bundle.transactions.some(isNoOp)),
  },
  {
    name: "one operator's epoch voids what a quorum has signed",
    by: 'signed-is-ordered',
    fault: 'hostile-operator',
    Replica: ignoring(
      (input, replica) =>
        input.type === 'bundle' && input.bundle.transactions.some((one) => isOldControl(one, replica)),
    ),
  },
  {
    name: 'a revocation changes nothing',
    by: 'only-granted-write',
    fault: 'revocation',
    plant: patched(ChainState, {
      apply(this: ChainState, extension) {
        const revokes = extension.block.bundles.some((bundle) => grantChangeIn(bundle)?.share === 0);
        apply.call(this, revokes ? { ...extension, grants: null } : extension);
      },
    }),
  },
  {
    name: 'a suspension changes nothing',
    by: 'only-granted-write',
    fault: 'revocation',
    plant: patched(ChainState, {
      beginNextEpoch(this: ChainState, recovered) {
        const next = beginNextEpoch.call(this, recovered);
        // The document keeps its hash and its bytes, but a search for a member finds no suspension.
        const plain = next.document.members.map(({ isSuspended: _, ...member }) => member);
        Object.defineProperty(next.document.members, 'find', { value: plain.find.bind(plain), configurable: true });
        return next;
      },
    }),
  },
  {
    name: 'a disk that was low stays low',
    by: 'everything-is-ordered',
    fault: 'low-disks',
    Replica: ignoring((input) => input.type === 'disk' && !input.isLow),
  },
  { name: 'a status is trusted', by: 'no-invariant-breaks', fault: 'falsifier', Replica: ignoring(trustsStatus) },
  {
    name: 'a replica expects all its connections at once',
    by: 'no-invariant-breaks',
    fault: 'slow-dialling',
    Replica: FirstConnectionsOnly,
  },
];

const RUNS_MAX = 30;
const base = { n: 4, ms: 3_000, realSignatures: false } as const;

/** Yields the runs that draw what the bug needs, without their other faults. So no test depends on one seed. */
function* runsFor({ fault, needs = () => true }: Pick<Bug, 'fault' | 'needs'>) {
  for (let seed = 1, runs = 0; runs < RUNS_MAX; seed++) {
    const plan = drawPlan({ ...base, seed });
    const only = plan.faults.flatMap(({ kind }, number) => (kind === fault ? [number] : []));
    if (!needs(plan) || plan.spare > 0 || plan.troubleMs > 0 || (fault !== undefined && only.length === 0)) continue;
    runs += 1;
    yield { ...base, seed, only };
  }
}

for (const bug of casesOf(BUGS, []))
  t.test(`${bug.by} catches: ${bug.name}`, async (t) => {
    for (const run of runsFor(bug)) {
      const takeOut = bug.plant?.();
      const { failure } = simulate({ ...run, Replica: bug.Replica ?? SimReplica });
      takeOut?.();
      if (failure?.check !== bug.by) continue;
      t.equal(simulate(run).failure, null, `seed ${run.seed} passes without the bug, and with it: ${failure.message}`);
      return;
    }
    t.fail(`not caught in ${RUNS_MAX} runs`);
  });

/** Returns a busy cluster whose logs keep few blocks. Node 3 is `oneWayMs` away from the others. */
function busyCluster(oneWayMs: number): Cluster {
  const cluster = new Cluster({ history: false, parameters: { checkpointInterval: 16 } });
  cluster.faults = { ...calm, inOrder: true };
  const send = cluster.network.send.bind(cluster.network);
  cluster.network.send = (from, to, signed) =>
    cluster.after(from === 3 || to === 3 ? oneWayMs : 0, () => send(from, to, signed));
  for (const { disk } of cluster.nodes) disk.retain = 8;
  const client = new SimClient(cluster.genesis, 'alice', 1, standInKey('alice'));
  const work = () => {
    cluster.submit(0, client.bundle([Uint8Array.of(1)], { validUntil: cluster.chain.size + 3_000 }));
    cluster.after(40, work);
  };
  work();
  cluster.run(500);
  return cluster;
}

if (runsIn('long'))
  t.test('[LOG-20] a distant member that fell below the retention catches up under load', async (t) => {
    // Node 3 misses the most blocks.
    const last = Object.assign(new Random(0), { next: () => 0.99 });
    t.doesNotThrow(() => checkReturn(busyCluster(150), [0, 1, 2, 3], last));
    const forgetful = busyCluster(150);
    for (const { disk } of forgetful.nodes) disk.pin = () => {};
    t.throws(
      () => checkReturn(forgetful, [0, 1, 2, 3], last),
      /node-3 is at height/,
      'only if its peers hold the state',
    );
  });

if (runsIn('long'))
  t.test('[DMG-4] [LIVE-1] a new view finds undecided blocks that no other honest signer has kept', async (t) => {
    t.equal(simulate({ seed: 4450101, n: null, ms: 60_000, realSignatures: null }).failure, null);
  });

if (runsIn('long'))
  t.test('the falsifier reaches every field of a status', async (t) => {
    const cluster = new Cluster();
    const said: ReplicaMessage[] = [];
    cluster.network.watch = (_from, _to, { message }) => said.push(message);
    cluster.run(200);
    const status = said.find(({ kind }) => kind === 'status')!; // a heartbeat has passed
    const changed = new Set<string>();
    for (let seed = 0; seed < 300; seed++)
      for (const [field, value] of Object.entries(
        falsified(status, cluster.genesis.initial.parameters, new Random(seed)) ?? {},
      ))
        if (String(value) !== String(Reflect.get(status, field))) changed.add(field);
    t.same([...changed, 'kind'].sort(), Object.keys(status).sort());
  });

if (runsIn('long'))
  t.test('npm run sim -- --record refuses a small table, which a replay cannot repeat', async (t) => {
    const [run] = runsFor({ fault: 'small-table' });
    const flags = ['--seed', run!.seed, '--n', base.n, '--ms', base.ms, '--record', testdir(t)].map(String);
    t.match(await npmRunSim([...flags]), { code: 2, stderr: /--record: fault \d+ .* small table.*\[usage\]/ });
  });

if (runsIn('long'))
  t.test("a member's own transaction is still sent when its epoch has just ended", async (t) => {
    const run = { seed: 3392133752, protocol: 'basic-paxos', n: null, ms: 30_000, realSignatures: null } as const;
    t.equal(simulate(run).failure, null);
  });

if (runsIn('long'))
  t.test('[PBFT-CU-8] stale answers of the only source do not starve a returning member', async (t) => {
    const run = { seed: 772021, protocol: 'cheap-paxos', n: null, ms: 8_000, realSignatures: null } as const;
    t.equal(simulate(run).failure, null);
  });

if (runsIn('long'))
  t.test('[CHP-2] a main fails for ever only after delayed messages have stopped blocking the links', async (t) => {
    const run = { seed: 11536921, protocol: 'cheap-paxos', n: null, ms: 8_000, realSignatures: null } as const;
    t.equal(simulate(run).failure, null);
  });

if (runsIn('long'))
  t.test('[LANE-4] a relayed batch of a removed member does not reach a core of the next epoch', async (t) => {
    t.equal(simulate({ seed: 3090342384, n: null, ms: 30_000, realSignatures: null }).failure, null);
  });
