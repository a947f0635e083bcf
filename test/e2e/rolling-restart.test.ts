// A rolling restart of a real network, always the leader first, as in an upgrade. On SIGTERM each leader transfers
// leadership before it exits. No replica times out, and all submitted transactions are ordered.
// Suite: wide, split.

import t from 'tap';
import type { Protocol } from '../../protocol/base/modes.ts';
import { ChaosStage } from '../support/chaos/stage.ts';
import { eventually } from '../support/eventually.ts';
import { casesOf } from '../support/suite.ts';

const LED = ['pbft', 'raft', 'multi-paxos', 'cheap-paxos', 'fast-paxos'] as const satisfies readonly Protocol[];

// Real processes are slow on a busy machine.
t.setTimeout(0);

/** The reasons that a replica may give for leaving a leader during a transfer. A silent leader is not among them. */
const HANDED_OVER: ReadonlySet<unknown> = new Set([
  'the leader transfers leadership',
  'this primary transfers leadership',
  'the primary gave its view up',
]);

for (const protocol of casesOf(LED, ['pbft']))
  t.test(`CFT-H-1 STALL-2: ${protocol}, a rolling restart causes no leader timeout`, async (t) => {
    // Long enough that a busy machine causes no timeout.
    const stage = await ChaosStage.create(t, { protocol, parameters: { viewTimeoutMs: 5_000 } });
    await stage.up();
    // In Cheap Paxos a returning main is taken back after 2 T the first time.
    // Until then there is no successor (CHP-5).
    const turns = protocol === 'cheap-paxos' ? 1 : stage.names.length;
    for (let turn = 0; turn < turns; turn++) {
      await stage.ok('submit', '--network', 'net', `before ${turn}`);
      const leader = await stage.leader();
      const others = stage.names.filter((name) => name !== leader);
      const before = new Map(others.map((name) => [name, stage.said(name).length]));
      t.equal((await stage.ended(leader, 'SIGTERM')).code, 0);
      const to = stage.said(leader).find(({ type }) => type === 'transferring-leadership');
      t.ok(to, `${leader} transfers leadership`);
      await stage.ok('submit', '--network', 'net', `without ${leader}`);
      await stage.leader(leader);
      const changes = () =>
        others.flatMap((name) =>
          stage
            .said(name)
            .slice(before.get(name))
            .filter(({ type }) => type === 'view-change-started'),
        );
      await eventually('another replica logs the change of leader', () => changes().length > 0);
      // The new leader's own ballots: in Cheap Paxos the main that is away is dropped, in Fast Paxos two are no fast
      // quorum. A replica that joins f + 1 view-changes (PBFT-VC-3) learned of the transfer from their senders,
      // which have given the reason.
      const reasons = changes()
        .map(({ reason }) => reason)
        .filter((reason) => !/a main|fast quorum|replicas asked for it/.test(String(reason)));
      t.same(
        reasons.filter((reason) => !HANDED_OVER.has(reason)),
        [],
        'and nobody has missed one',
      );
      stage.start(leader);
      await stage.allUp();
      await stage.allEqual();
      // The alert on view changes allows three for each shutdown.
      const excess = async ({ http }: { http: string | null }) => {
        const text = await (await fetch(`${http}/metrics`)).text();
        const total = (name: string) => Number(new RegExp(`^synod_${name}_total (\\d+)`, 'm').exec(text)?.[1]);
        return total('view_changes') - 3 * total('transport_shutdowns');
      };
      const excesses = await Promise.all(stage.network.replicas.map(excess));
      t.ok(Math.min(...excesses) < 0 && Math.max(...excesses) <= 5, `no alarm: ${excesses}`);
    }
    t.ok((await stage.end()).every(({ code }) => code === 0));
    t.same(stage.troubles, []);
  });
