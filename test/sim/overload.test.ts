// Whole networks on limited uplinks: overload makes a queue, and never a collapse.
// Suite: long.

import t from 'tap';
import type { Cluster } from '../../lab/sim/world/cluster.ts';
import { EventQueue } from '../../lab/sim/world/timeline.ts';
import { Uplink } from '../../lab/sim/world/uplink.ts';
import { overload } from '../support/core/overload.ts';

t.setTimeout(0);

t.test(
  'an uplink shares its rate, lets a vote wait for the bottleneck only, and drops what a closed connection held',
  async (t) => {
    const timeline = new EventQueue();
    const uplink = new Uplink(timeline);
    uplink.bytesPerMs = 2_000;
    const left: Record<string, number> = {};
    const a = {};
    const b = {};
    const c = {};
    const send = (flow: object, name: string, bytes: number) =>
      uplink.send(flow, {
        kind: name,
        bytes,
        leaves: (ms) => Object.assign(left, { [name]: timeline.now - timeline.start + ms }),
      });
    send(a, 'long', 800_000);
    send(a, 'behind', 2_000);
    send(b, 'short', 400_000);
    send(b, 'lost', 800_000);
    timeline.run(50);
    send(c, 'vote', 2_000);
    timeline.until(() => 'short' in left, 1_000);
    t.equal(uplink.close(b), 1);
    timeline.run(1_000);
    t.same(left, { vote: 153, short: 401, long: 601, behind: 602 });
  },
);

for (const protocol of ['pbft', 'raft', 'multi-paxos', 'cheap-paxos', 'fast-paxos', 'basic-paxos'] as const)
  t.test(
    `LINK-10 LINK-14: ${protocol} keeps its rate and its view at ten times the load that fills its uplinks`,
    async (t) => {
      const network = { protocol, n: 4, mbit: [10], transactionBytes: 8_192, delayMs: 5, warmMs: 2_000, ms: 3_000 };
      const full = overload({ ...network, users: 40 });
      const over = overload({ ...network, users: 400 });
      t.ok(over.rate >= 0.9 * full.rate, `${over.rate} after ${full.rate}`);
      t.ok(protocol === 'pbft' ? over.ofBest >= 0.6 : over.ofLeader >= 0.8, `${over.ofBest}, ${over.ofLeader}`);
      t.ok(over.waitingBytesMax < 1 << 20, `${over.waitingBytesMax} bytes in sockets`);
      // The leader of Fast Paxos closes its fast round once, with a ballot of its own (FST-C-2).
      t.equal(over.viewChanges, protocol === 'fast-paxos' ? 1 : 0);
      t.equal(over.cluster.primary, 0);
    },
  );

t.test(
  'PXS-B-2 REQ-4: an overloaded proposer of Basic Paxos serves all users in turn, and nobody preempts it',
  async (t) => {
    const users = 400;
    const network = { protocol: 'basic-paxos', n: 4, mbit: [10], transactionBytes: 8_192, delayMs: 5 } as const;
    const proposers = new Set<number>();
    const prepare = (cluster: Cluster) =>
      cluster.network.taps.push({
        sent: (from, _, { message }) => void (message.kind === 'accept' && proposers.add(from)),
      });
    const { rate, latencies } = overload({ ...network, users, ms: 30_000, prepare });

    const turnMs = (1_000 * users) / rate;
    t.ok(latencies.at(-1)! < 2 * turnMs, `a wait of ${latencies.at(-1)} ms, and a turn of ${turnMs} ms`);
    t.equal(proposers.size, 1);
  },
);
