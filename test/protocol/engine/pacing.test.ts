// Small blocks on long and on short paths, in virtual time.
// Suite: long, background.

import t from 'tap';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { type Region, spread } from '../../support/core/regions.ts';

t.setTimeout(0);

const WORLD: readonly Region[] = ['Frankfurt', 'Virginia', 'Tokyo', 'Singapore'];
const OUTLIER: readonly Region[] = ['Frankfurt', 'London', 'Paris', 'Tokyo'];

/** Returns the median wait of the users at member 1, and the blocks in a second. */
function served(
  regions: readonly Region[],
  perSecond: number,
  { protocol = 'pbft' as Protocol, lagMs = 0, uplinkMbit = 5 } = {},
) {
  const { cluster, load } = spread(regions, { perSecond, at: [1], protocol, uplinkMbit });
  for (const node of cluster.nodes) node.input({ type: 'lag', ms: lagMs });
  cluster.run(2_000);
  const before = cluster.chain.size;
  const seconds = perSecond < 10 ? 6 : 2;
  const { medianMs } = load.measure(1_000 * seconds);
  return { medianMs, blocksPerSecond: (cluster.chain.size - before) / seconds };
}

for (const protocol of ['pbft', 'raft', 'multi-paxos'] as const)
  t.test(`[PACE-4] ${protocol}: across continents, a light load waits hardly longer than a lone user`, async (t) => {
    const lone = served(WORLD, 1, { protocol });
    const busy = served(WORLD, 80, { protocol });
    t.ok(busy.medianMs <= 1.12 * lone.medianMs, `${busy.medianMs} ms against ${lone.medianMs}`);
  });

t.test('[PACE-4] the gap has a floor that follows n, and a late event loop makes fewer blocks', async (t) => {
  // [PACE-6] On thin uplinks the gap is longer.
  const rested = served(OUTLIER, 200, { uplinkMbit: 100 }).blocksPerSecond;
  t.ok(rested > 70 && rested <= 100, `${rested} blocks a second`);
  const late = served(WORLD, 80, { lagMs: 30 }).blocksPerSecond;
  t.ok(late <= 1_000 / (8 * 20) + 1, `${late} blocks a second`);
});

t.test(
  '[PACE-5] a far backup of a fast chain is not silent, makes no uplink full, and finds no primary late',
  async (t) => {
    const { cluster } = spread(OUTLIER, { perSecond: 200 });
    cluster.run(2_000);
    const problems = new Set<string>();
    for (let look = 0; look < 30; look++) {
      cluster.run(70);
      for (const { id, core } of cluster.nodes) {
        const { peers, pace, phase } = core!.explain(); // none crashes
        const { isFull, wasFull } = core!.uplinkLoad();
        if (peers.some(({ votes }) => votes?.silentSince !== null)) problems.add(`${id} finds a peer silent`);
        if (isFull || wasFull) problems.add(`${id} finds its uplink full`);
        if (pace?.lateMs) problems.add(`${id} finds the primary late`);
        if (phase === 'catching-up') problems.add(`${id} catches up`);
      }
    }
    t.same([...problems], []);
  },
);

t.test('[PACE-5] a Raft leader under a paced load finds a far successor', async (t) => {
  const { cluster } = spread(WORLD, { perSecond: 80, protocol: 'raft' });
  cluster.run(3_000);
  for (let transfers = 0; transfers < 3; transfers++) {
    const leader = cluster.primary;
    cluster.nodes[leader]!.input({ type: 'transfer-leadership' }); // a member
    cluster.run(2_030);
    t.not(cluster.primary, leader);
  }
});

/** Returns the transactions in a block, if six users each submit again soon after their member has decided. */
function blockSizeOfReturningUsers(protocol: Protocol, oneWayMs: number): number {
  const cluster = new Cluster({ n: 4, protocol, history: false });
  cluster.faults = { delayMs: [0, 0], loss: 0, repeat: 0, writeMs: [3, 4], inOrder: true };
  cluster.network.distanceMs = (from, to) => (from === to ? 0 : oneWayMs);
  cluster.run(2_000);

  const member = cluster.primaryAmong([0, 1, 2, 3]);
  const others = [0, 1, 2, 3].filter((id) => id !== member).slice(0, 2);
  const users = [member, member, ...others, ...others].map((at, index) => ({
    at,
    client: new SimClient(cluster.genesis, '', index + 1, standInKey('users')),
  }));
  const submit = ({ at, client }: (typeof users)[number]) =>
    cluster.submit(at, client.bundle([new Uint8Array(8)], { validUntil: cluster.chain.size + 500 }));
  const sizes: number[] = [];
  cluster.watch = (at, { deliver }) => {
    for (const { block } of deliver) {
      if (at === member) sizes.push(block.header.transactionCount);
      for (const { session } of block.bundles) {
        const user = users[session - 1];
        if (user?.at === at) cluster.after(0, () => submit(user));
      }
    }
  };
  for (const [index, user] of users.entries()) cluster.after(2 * index, () => submit(user));

  while (sizes.length < 120) cluster.run(100);
  return sizes.slice(-40).reduce((sum, size) => sum + size) / 40;
}

for (const protocol of ['pbft', 'raft', 'multi-paxos'] as const)
  t.test(`[PACE-7] ${protocol}: near members put returning users into one block, and far ones do not`, async (t) => {
    const near = blockSizeOfReturningUsers(protocol, 1);
    const far = blockSizeOfReturningUsers(protocol, 15);
    t.ok(near > 5.5, `${near} transactions in a block`);
    t.ok(far < 4, `${far} transactions in a block`);
  });
