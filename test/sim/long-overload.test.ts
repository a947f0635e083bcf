// Half an hour of honest overload has no election, although the followers suspect their leader again and again.
// test/protocol/crash/suspicion.test.ts has a short run of the same kind.
// Suite: release, background.

import t from 'tap';
import { StickyUsers } from '../../lab/sim/users/sticky-users.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import { standInKey } from '../../lab/sim/world/signatures.ts';
import { BYTES_PER_MS_OF_MBIT } from '../../lab/sim/world/uplink.ts';
import { mainMemberIds } from '../../protocol/base/modes.ts';

t.setTimeout(0);

const HALF_AN_HOUR_MS = 30 * 60_000;
const USERS = 120;
const TRANSACTION_BYTES = 20_000;
/** Without pruning, the simulated disks would take gigabytes. */
const RETAINED_BLOCKS = 1_024;

for (const protocol of ['multi-paxos', 'cheap-paxos', 'fast-paxos', 'raft'] as const)
  t.test(`CFT-S-6: under ${protocol} a leader stays through half an hour of overload`, async (t) => {
    const cluster = new Cluster({ seed: 1, n: 3, protocol, history: false });
    cluster.faults = { delayMs: [5, 8], loss: 0, repeat: 0, writeMs: [2, 2], inOrder: true };
    for (const { disk } of cluster.nodes) disk.retain = RETAINED_BLOCKS;
    cluster.run(10_000);
    const leader = cluster.primary;

    // Cheap and Fast Paxos start new ballots while they lead, so only the other replicas' events count.
    let electionCount = 0;
    let hasSuspected = false;
    cluster.stepTaps.push(({ id }, { events }) => {
      if (id !== leader) electionCount += events.filter(({ type }) => type === 'view-change-started').length;
    });
    cluster.network.taps.push({
      sent(_from, _to, { message }) {
        hasSuspected ||= message.kind === 'status' && message.suspects;
      },
    });

    for (const uplink of cluster.network.uplinks) uplink.bytesPerMs = 5 * BYTES_PER_MS_OF_MBIT;
    const mains = mainMemberIds(cluster.genesis.initial);
    let servedCount = 0;
    for (let i = 0; i < USERS; i++) {
      const users = new StickyUsers(cluster, standInKey(`user-${i}`));
      const write = () =>
        users.write(mains[i % mains.length]!, TRANSACTION_BYTES, () => {
          servedCount += 1;
          write();
        });
      write();
    }
    cluster.run(HALF_AN_HOUR_MS);

    t.ok(hasSuspected, 'a follower has waited too long');
    t.ok(servedCount > 100 * USERS, `${servedCount} writes were served`);
    t.same({ leader: cluster.primary, electionCount }, { leader, electionCount: 0 });
    t.comment(`${cluster.viewChanges} ballots or terms were begun in all`);
  });
