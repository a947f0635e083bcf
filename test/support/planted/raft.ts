// Bugs in Raft, planted as in pbft.ts: violations of the paper's rules, and mistakes of real implementations.

import { SimReplica } from '../../../lab/sim/world/replica.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import { EntryLog } from '../../../protocol/raft/log.ts';
import { Progress } from '../../../protocol/raft/progress.ts';
import { type PlantedBug, patched, SpeaksTooSoon } from './pbft.ts';

const { highestIndexHeldBy } = Progress.prototype;
const end = Object.getOwnPropertyDescriptor(EntryLog.prototype, 'end')!.get!;

/** Replaces the getter `end`. */
const patchedEnd = (change: (found: EntryLog['end']) => EntryLog['end']) => (): (() => void) => {
  Object.defineProperty(EntryLog.prototype, 'end', {
    configurable: true,
    get(this: EntryLog) {
      return change(end.call(this));
    },
  });
  return () => Object.defineProperty(EntryLog.prototype, 'end', { configurable: true, get: end });
};

/** Term and vote are gone after a restart, the entries are not. */
class ForgetsItsVote extends SimReplica {
  readonly #empty = this.guard.file;

  override boot(): void {
    this.guard.file = this.#empty;
    this.disk.hardState = null;
    super.boot();
  }
}

/** Each of these patches removes a rule, for the scenario that needs that rule. */
export const anyLogIsUpToDate = patchedEnd((found) => ({
  ...found,
  decided: asHeight(2 ** 40),
  last: asHeight(2 ** 40),
}));
/** Figure 8: an entry of any term is committed by counting. */
export const anyTermCounts = patched(EntryLog, { canCommitByCounting: (height) => height > 0 });
export const everythingMatches = patched(EntryLog, { matches: () => true });

export const PLANTED_RAFT: readonly PlantedBug[] = [
  {
    name: 'a vote and an append leave before they are durable',
    Replica: SpeaksTooSoon,
    seedsMax: 1,
    by: ['durable-before-spoken'],
  },
  {
    name: 'a restart forgets term and vote',
    Replica: ForgetsItsVote,
    seedsMax: 30,
    by: [
      'views-never-run-back',
      'one-vote-per-position',
      'one-block-per-height',
      'one-certificate-per-position',
      'durable-before-spoken',
      'no-invariant-breaks',
    ],
  },
  {
    name: 'one less than a majority commits an entry',
    Replica: SimReplica,
    plant: patched(Progress, {
      highestIndexHeldBy(quorum) {
        return highestIndexHeldBy.call(this, quorum - 1);
      },
    }),
    seed: 27,
    seedsMax: 60,
    by: ['one-block-per-height', 'one-certificate-per-position', 'no-invariant-breaks', 'acknowledged-stays'],
  },
];
