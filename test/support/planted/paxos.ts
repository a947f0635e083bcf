// Bugs in Paxos, planted one at a time as in pbft.ts:
// the mistakes that the papers warn of, and those of published implementations.

import { SimReplica } from '../../../lab/sim/world/replica.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';
import { asEpoch, asHeight, asView } from '../../../protocol/base/types.ts';
import { Acceptor } from '../../../protocol/paxos/acceptor.ts';
import { Learner } from '../../../protocol/paxos/learner.ts';
import { Proposer } from '../../../protocol/paxos/proposer.ts';
import { type PlantedBug, patched, SpeaksTooSoon } from './pbft.ts';

const { prepare, accept, restore } = Acceptor.prototype;
const { onPromise } = Proposer.prototype;
const { onAccepted } = Learner.prototype;

/** Everything that it promised and accepted is gone after a restart. */
class Amnesia extends SimReplica {
  readonly #empty = this.guard.file;

  override boot(): void {
    this.guard.file = this.#empty;
    this.disk.hardState = null;
    this.disk.accepted.clear();
    super.boot();
  }
}

/** Keeps the values, but forgets which were accepted. */
class ForgetsValues extends SimReplica {
  override boot(): void {
    this.disk.accepted.clear();
    super.boot();
  }
}

/** The default protocol is Multi-Paxos. */
export interface PlantedPaxosBug extends PlantedBug {
  readonly protocol?: Protocol;
}

/** Each bug is listed once for each protocol that it applies to. */
const EVERYWHERE: readonly PlantedPaxosBug[] = (['basic-paxos', 'multi-paxos'] as const).flatMap((protocol) => [
  {
    protocol,
    name: `${protocol}: a promise and an acceptance leave before they are durable`,
    Replica: SpeaksTooSoon,
    seedsMax: 1,
    by: ['durable-before-spoken'],
  },
  {
    protocol,
    name: `${protocol}: a promise does not tell what was accepted`,
    Replica: SimReplica,
    plant: patched(Proposer, {
      onPromise(promise, from, quorum) {
        return onPromise.call(this, { ...promise, accepted: [] }, from, quorum);
      },
    }),
    seedsMax: 60,
    by: ['one-block-per-height', 'one-certificate-per-position', 'no-invariant-breaks', 'exactly-once'],
  },
]);

/** [PXS-P-4] */
export const LATE_PROMISE_FORK: PlantedPaxosBug = {
  name: 'a slot that a late promise has decided counts as free',
  Replica: SimReplica,
  plant: patched(Proposer, {
    onPromise(this: Proposer, promise, ...rest) {
      const isLate = this.phase === 'proposing' && !this.promisers.includes(rest[0]);
      return onPromise.call(this, isLate ? { ...promise, decided: asHeight(0) } : promise, ...rest);
    },
  }),
  seed: 27,
  seedsMax: 200,
  by: ['one-block-per-height', 'one-certificate-per-position', 'no-invariant-breaks'],
};

export const PLANTED_PAXOS: readonly PlantedPaxosBug[] = [
  ...EVERYWHERE,
  LATE_PROMISE_FORK,
  {
    name: 'a restart forgets promises and acceptances',
    Replica: Amnesia,
    seedsMax: 20,
    by: [
      'durable-before-spoken',
      'views-never-run-back',
      'one-block-per-height',
      'one-certificate-per-position',
      'one-vote-per-position',
      'no-invariant-breaks',
    ],
  },
  {
    name: 'a restart forgets what was accepted',
    Replica: ForgetsValues,
    seed: 7,
    seedsMax: 60,
    by: [
      'reads-linearizable',
      'one-block-per-height',
      'one-certificate-per-position',
      'acknowledged-stays',
      'no-invariant-breaks',
      'durable-before-spoken',
    ],
  },
  {
    name: 'one acceptance is enough',
    Replica: SimReplica,
    plant: patched(Learner, {
      onAccepted(slot, cast, replica) {
        onAccepted.call(this, slot, cast, replica, ({ length }) => length >= 1);
      },
    }),
    seed: 13,
    seedsMax: 60,
    by: ['one-block-per-height', 'one-certificate-per-position', 'no-invariant-breaks', 'reads-linearizable'],
  },
  {
    name: 'a promise is not kept',
    Replica: SimReplica,
    plant: patched(Acceptor, {
      accept(this: Acceptor, host, ballot, value) {
        if (ballot >= this.promised) return accept.call(this, host, ballot, value);
        // As if nothing had been promised.
        restore.call(this, host, { epoch: asEpoch(0), promised: ballot, working: null }, asView(0), []);
        return accept.call(this, host, ballot, value);
      },
    }),
    seed: 38,
    seedsMax: 120,
    by: [
      'views-never-run-back',
      'one-block-per-height',
      'one-certificate-per-position',
      'no-invariant-breaks',
      'durable-before-spoken',
    ],
  },
  {
    name: 'a proposer whose prepare was passed promises itself on',
    Replica: SimReplica,
    plant: patched(Acceptor, {
      prepare(this: Acceptor, host, ballot, proposer) {
        if (ballot >= this.promised) return prepare.call(this, host, ballot, proposer);
        restore.call(this, host, { epoch: asEpoch(0), promised: ballot, working: null }, asView(0), []);
        return prepare.call(this, host, ballot, proposer);
      },
    }),
    seed: 27,
    seedsMax: 100,
    by: [
      'views-never-run-back',
      'one-block-per-height',
      'one-certificate-per-position',
      'no-invariant-breaks',
      'durable-before-spoken',
      'everything-is-ordered',
    ],
  },
  {
    name: 'the open slots of an earlier ballot are left open',
    Replica: SimReplica,
    // The leader neither proposes the reported values again, nor fills the gaps between them.
    plant: patched(Proposer, { bindSlot: () => ({ kind: 'missing', values: [] }) }),
    seedsMax: 10,
    by: ['standstill-ends', 'nobody-waits-long', 'everything-is-ordered', 'heads-agree'],
  },
];
