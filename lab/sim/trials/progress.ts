// The check `keeps-ordering`: after recovery, a chain must not pause for longer than a new chain would. run.ts runs it
// after long trouble, and in some other runs.
//
// Timeouts grow while views fail. If they never shrank again, the chain would still pass the other checks, but every
// later view change would take minutes. So the first ten blocks may be slow, and each of the next 40 has a tight limit.

import { isExcused } from '../checks/excuses.ts';
import { fail } from '../failure.ts';
import type { Cluster } from '../world/cluster.ts';

/** [PBFT-VC-4] After so many blocks, the timeouts must be as short as before the trouble. */
const RECOVERY_BLOCKS = 10;
/** The longest pause during those blocks, in units of T. */
const RECOVERY_TIMEOUTS_MAX = 256;
const WATCHED_BLOCKS = 40;
/** The time that a client may take to find a healthy replica, in units of T. */
const CLIENT_TIMEOUTS = 6;

/** Fails if the chain pauses for longer than it takes to skip every faulty primary. A client must keep submitting. */
export function checkProgress(cluster: Cluster, healed: readonly number[]): void {
  const { members, parameters } = cluster.nodes[healed[0]!]!.epoch; // a quorum is healed
  const next = (timeouts: number, when: string) => {
    const height = cluster.chain.size;
    const ms = timeouts * parameters.viewTimeoutMs;
    if (!cluster.until(() => cluster.chain.size > height, ms))
      fail('keeps-ordering', `the chain stops at height ${height} for ${ms} ms, ${when}`);
  };
  const recoveryBlocks = isExcused('recovering') ? RECOVERY_BLOCKS : 0;
  for (let i = 0; i < recoveryBlocks; i++) next(RECOVERY_TIMEOUTS_MAX, 'though all faults have ended');

  // A primary with pending work gets two timeouts, and each failed view doubles them at most.
  const faultyCount = isExcused('faulty-members', members.length > healed.length) ? members.length - healed.length : 0;
  const viewChanges = 2 * (2 ** (faultyCount + 1) - 1);
  for (let i = 0; i < WATCHED_BLOCKS; i++) next(viewChanges + CLIENT_TIMEOUTS, 'after it had recovered');
}
