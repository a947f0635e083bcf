// Bugs in reads, planted one at a time as in pbft.ts: what the papers warn of (Ongaro's dissertation, section 6.4;
// Paxos Made Live, section 5.2).

import { SimReplica } from '../../../lab/sim/world/replica.ts';
import type { Core, ReadAnswer, Ready } from '../../../protocol/core.ts';
import { Lease } from '../../../protocol/crash/lease.ts';
import type { CoreRecovery } from '../../../protocol/engine/start.ts';
import type { PlantedPaxosBug } from './paxos.ts';
import { patched } from './pbft.ts';

/** A replica that believes it leads answers with its head, without confirmation. */
class Unconfirmed extends SimReplica {
  protected override makeCore(recovery: CoreRecovery): Core {
    const core = super.makeCore(recovery);
    const step = core.step.bind(core);
    core.step = (inputs, now): Ready => {
      const { primary, self, phase, height } = core.explain();
      if (primary !== self || phase === 'view-change') return step(inputs, now);
      const reads = inputs.flatMap((input): ReadAnswer[] => (input.type === 'read' ? [{ id: input.id, height }] : []));
      const ready = step(
        inputs.filter(({ type }) => type !== 'read'),
        now,
      );
      return { ...ready, reads: [...ready.reads, ...reads] };
    };
    return core;
  }
}

/**
 * Too rare for seeded runs: an acceptor restarts while cut off from its leader,
 * and a third replica waits to lead (reads.test.ts).
 */
export const PLANTED_LEASES = {
  'a restarted acceptor does not wait out what it may have granted': patched(Lease, { onRestart: () => undefined }),
  'an acceptor promises to others while its grant lasts': patched(Lease, { forbidsPromiseTo: () => false }),
};

export const PLANTED_READS: readonly PlantedPaxosBug[] = (['raft', 'multi-paxos'] as const).map((protocol) => ({
  protocol,
  name: `${protocol}: a leader answers a read without asking whether it still leads`,
  Replica: Unconfirmed,
  seedsMax: 10,
  by: ['reads-linearizable'],
}));
