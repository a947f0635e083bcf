// Tests what a network promises to its users, in the last phase of every run (run.ts): a stopped member returns while
// clients go on, a signed epoch change is decided, and no log has lost a block that its retention covers.
//
// These trials run on the cluster that the faults have left behind, with its permanent faults still active. So they
// find damage that a fresh cluster would not show. `healed` are the members without a permanent fault.

import { isExcused } from '../checks/excuses.ts';
import { fail } from '../failure.ts';
import type { Changes } from '../faults/changes.ts';
import type { Random } from '../random.ts';
import type { Courier } from '../users/courier.ts';
import type { Cluster } from '../world/cluster.ts';

/** Ends a run that hangs. Under PBFT, waits.ts fails much sooner if a bundle waits too long. */
export const LIVENESS_MS_MAX = 300_000;
/**
 * The blocks that a member misses. The largest number exceeds every retention and checkpoint interval that is drawn.
 */
const MISSED_BLOCKS = [2, 10, 80];
/** The others may lack a quorum while a member is away. */
const AWAY_MS_MAX = 4_000;
const RETURN_MS_MAX = 30_000;
/** Ends a hopeless wait early, while the chain is busy with other bundles. */
const LIVENESS_BLOCKS_MAX = 600;

/** Runs until the condition holds. False if too much time or too many blocks pass first. */
export function eventually(cluster: Cluster, condition: () => boolean): boolean {
  const last = cluster.chain.size + LIVENESS_BLOCKS_MAX;
  cluster.until(() => condition() || cluster.chain.size > last, LIVENESS_MS_MAX);
  return condition();
}

/** Stops a member for a while. Fails unless the member then reaches the head. Clients must keep submitting. */
export function checkReturn(
  cluster: Cluster,
  healed: readonly number[],
  random: Random,
  absence = { blocks: MISSED_BLOCKS, msMax: AWAY_MS_MAX },
): void {
  const { chain } = cluster;
  // A member that keeps all blocks has the most to lose.
  const archives = healed.filter((id) => cluster.nodes[id]!.disk.retain === Infinity);
  const away = random.pick(archives.length > 0 && random.chance(0.5) ? archives : healed);
  const until = chain.size + random.pick(absence.blocks);
  cluster.crash(away);
  cluster.until(() => chain.size >= until, absence.msMax);
  cluster.boot(away);
  const missed = chain.size;
  if (!eventually(cluster, () => chain.size > missed))
    fail('member-returns', `the chain stays at height ${missed} after node-${away} has returned`);
  const lagMax = isExcused('within-window') ? cluster.latestEpoch.parameters.window : 0;
  if (cluster.until(() => cluster.height(away) > Math.max(missed, chain.size - lagMax - 1), RETURN_MS_MAX)) return;
  fail('member-returns', `node-${away} is at height ${cluster.height(away)} of ${chain.size} while clients go on`);
}

/**
 * Fails unless a change that a quorum has signed is decided.
 * A hostile operator first gets the time to end the epoch alone.
 */
export function checkChange(cluster: Cluster, changes: Changes, courier: Courier, random: Random): void {
  const { epoch } = cluster.latestEpoch;
  const control = changes.signed(random);
  if (changes.hasHostile) cluster.until(() => cluster.checks.ends.has(epoch), RETURN_MS_MAX);
  // The change arrives while the replicas switch to the next epoch, or afterwards.
  if (changes.hasHostile) cluster.run(random.between(0, 200));
  // [DISK-2] Low disks hold back no change.
  if (random.chance(0.25)) for (const node of cluster.nodes) node.isDiskLow = true;
  let height: number | null | undefined;
  courier.deliver(control, epoch, (at) => {
    height = at;
  });
  if (!eventually(cluster, () => height !== undefined))
    fail('signed-is-ordered', `a change of epoch ${epoch} is not decided in epoch ${cluster.latestEpoch.epoch}`);
  for (const node of cluster.nodes) node.isDiskLow = false;
  if (height !== null) return;

  // A change from the safety phase came first.
  if (!isExcused('voided-change')) fail('signed-is-ordered', `a change of epoch ${epoch} is void`);
  // Until a node has begun the next epoch, a new change would be void at once, again and again.
  if (!eventually(cluster, () => cluster.latestEpoch.epoch > epoch))
    fail('signed-is-ordered', `epoch ${epoch} has ended, and no node begins the next one`);
  checkChange(cluster, changes, courier, random);
}

/** [LOG-8] Fails if an honest node has deleted a decided block that its retention covers. */
export function checkRetention(cluster: Cluster): void {
  for (const { id, disk } of cluster.nodes)
    for (const height of cluster.byzantine.has(id) ? [] : disk.everDecided)
      if (height > disk.head - disk.retain && !disk.decided.has(height))
        fail(
          'retention-is-kept',
          `node-${id} has deleted block ${height} of ${disk.head}, and must keep ${disk.retain}`,
        );
}
