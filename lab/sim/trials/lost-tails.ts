// [DMG-7] The check `damage-heals` under PBFT: the logs of all replicas lose their last writes at once.
//
// Each replica restarts as daemon/node/log-healer.ts leaves it. Its log is that of an earlier moment, which differs
// between replicas. Its key has given up the view (REC-6). The later blocks are stored without a decision or a promise,
// and only one replica salvages each of them. So some blocks that users have receipts for are decided in no log, and
// only the locks in the sign-states remember them. The chain must go on from those blocks, and all other checks still
// apply.
//
// A key that has signed in the next epoch never votes in the earlier one again. So that key cannot help to decide the
// earlier epoch's last block anew (SECURITY.md). If no damaged log would keep that block, one replica with such a key
// loses nothing. The same holds for a key whose lock is more than four windows above all damaged logs, because no
// replica may vote that far above its decided height (PBFT-PP-2).

import { toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { decodeStoredCertificate } from '../../../keys/guard/recovery.ts';
import { horizonAbove } from '../../../protocol/base/bounds.ts';
import { asHeight } from '../../../protocol/base/types.ts';
import type { LogRecord } from '../../../protocol/chain/log-records.ts';
import { epochOfLog } from '../../../protocol/engine/begin-epoch.ts';
import { isExcused } from '../checks/excuses.ts';
import { fail } from '../failure.ts';
import type { Random } from '../random.ts';
import type { Cluster } from '../world/cluster.ts';
import type { SimDisk } from '../world/disk.ts';
import { eventually } from './promises.ts';

const APART_MS_MAX = 60;

const blocksOf = ({ decided, accepted }: SimDisk) => [...decided, ...accepted];

/** Returns one replica for each block, by the block's hash in hex. The replica is drawn from those that store it. */
function drawKeepers(cluster: Cluster, healed: readonly number[], random: Random): Map<string, number> {
  const holders = new Map<string, number[]>();
  for (const id of healed)
    for (const [, { hash }] of blocksOf(cluster.nodes[id]!.disk))
      holders.set(toHex(hash), [...(holders.get(toHex(hash)) ?? []), id]);
  return new Map([...holders].map(([hash, ids]) => [hash, random.pick(ids)]));
}

/** Returns a replica whose key has signed in an epoch that none of these copies of the logs reaches, or undefined. */
function findSignerBeyond(cluster: Cluster, healed: readonly number[], copies: readonly SimDisk[]): number | undefined {
  const reached = Math.max(
    ...copies.map((copy) => epochOfLog(native.sha256, cluster.genesis, copy.copy().recover()).epoch),
  );
  const signedEpochOf = (id: number) => cluster.nodes[id]!.guard.durable.marks.epoch;

  const [latest] = healed.toSorted((a, b) => signedEpochOf(b) - signedEpochOf(a));
  return latest !== undefined && signedEpochOf(latest) > reached ? latest : undefined;
}

/** Returns the replica with the highest lock, if none of these copies of the logs may vote on that block. */
function findLockBeyond(cluster: Cluster, healed: readonly number[], copies: readonly SimDisk[]): number | undefined {
  const reached = asHeight(Math.max(...copies.map(({ head }) => head)));
  const lockedHeightOf = (id: number) => {
    const { lock } = cluster.nodes[id]!.guard.durable;
    return lock === null ? 0 : decodeStoredCertificate(lock).height;
  };

  const [highest] = healed.toSorted((a, b) => lockedHeightOf(b) - lockedHeightOf(a));
  const horizon = horizonAbove(reached, cluster.latestEpoch.parameters);
  return highest !== undefined && lockedHeightOf(highest) > horizon ? highest : undefined;
}

/** Returns a replica whose log must stay whole for the chain to go on, or undefined. */
function findSpared(cluster: Cluster, healed: readonly number[], copies: readonly SimDisk[]): number | undefined {
  const signer = findSignerBeyond(cluster, healed, copies);
  if (isExcused('signed-in-later-epoch', signer !== undefined)) {
    cluster.remark(`node-${signer} has signed in a later epoch, and keeps its log`);
    return signer;
  }

  const locked = findLockBeyond(cluster, healed, copies);
  if (!isExcused('locked-far-above', locked !== undefined)) return undefined;
  cluster.remark(`node-${locked} has a lock far above all damaged logs, and keeps its log`);
  return locked;
}

/** Adds the damaged replicas to `faulty`. Clients must keep submitting. */
export function checkLostTails(
  cluster: Cluster,
  healed: readonly number[],
  random: Random,
  faulty = new Set<number>(),
): void {
  // A replica that has lost writes counts among the f, so the bounds on waits promise nothing from now on.
  if (isExcused('damaged-logs')) for (const id of healed) faulty.add(id);

  const copies = healed.map((id) => {
    const copy = cluster.nodes[id]!.disk.copy();
    cluster.run(random.next() * APART_MS_MAX);
    return copy;
  });
  cluster.remark('the logs of all replicas are damaged');
  for (const id of healed) cluster.crash(id);
  const keepers = drawKeepers(cluster, healed, random);
  const spared = findSpared(cluster, healed, copies);

  for (const [index, id] of healed.entries()) {
    if (id === spared) continue;
    const node = cluster.nodes[id]!;
    const copy = copies[index]!;
    const salvaged = blocksOf(node.disk)
      .filter(([height, { hash }]) => height > copy.head && keepers.get(toHex(hash)) === id)
      .map(
        ([at, { hash }]): LogRecord => ({
          type: 'block',
          height: asHeight(at),
          hash,
          bytes: node.disk.block(at, hash)!,
        }),
      );
    node.disk.become(copy);
    node.disk.recover();
    if (salvaged.length > 0) node.disk.write(salvaged);
    node.keyring.giveUpLog();
    cluster.checks.lostLog(node.id);
  }
  const goal = cluster.chain.size + 2;
  for (const id of healed) cluster.boot(id);
  if (!eventually(cluster, () => healed.every((id) => cluster.height(id) >= goal)))
    fail('damage-heals', `after damage to all logs, the heights stay at ${healed.map((id) => cluster.height(id))}`);
}
