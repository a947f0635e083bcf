// [GRANT-6] [GRANT-11] Tries the members' right to write on a permissioned chain.
//
// The first replica key of every node submits, before and after the operators suspend one member. After the run's
// changes, some of those keys are members', some were replaced or removed, and some have never joined. The first
// bundles race with the suspension, so some wait in the mempools when the epoch ends.

import { equalBytes, toHex } from '../../../crypto/bytes.ts';
import { fail } from '../failure.ts';
import type { Changes } from '../faults/changes.ts';
import type { Random } from '../random.ts';
import { Courier } from '../users/courier.ts';
import type { Cluster } from '../world/cluster.ts';
import { eventually } from './promises.ts';

/** Above the sessions of no-ops, which use the same keys. */
const FIRST_SESSION = 2 ** 32;

export function checkRights(cluster: Cluster, changes: Changes, courier: Courier, random: Random): void {
  // If a change is decided but its epoch has not begun, a suspension would be signed for the ended epoch.
  eventually(cluster, () => !cluster.checks.ends.has(cluster.latestEpoch.epoch));
  const { members } = cluster.latestEpoch;
  const suspended = random.pick(members);
  const writers = cluster.keys.map((key) => ({
    member: members.find(({ publicKey }) => equalBytes(publicKey, key.publicKey)),
    own: new Courier(cluster, key, FIRST_SESSION),
  }));
  const barred = writers.filter(({ member }) => member === undefined || member === suspended);
  const attempt = () =>
    barred.map(({ member, own }) => {
      const bundle = own.wrap(Uint8Array.of(0));
      cluster.submitToAll(bundle);
      return { member, digest: toHex(bundle.digest) };
    });
  const order = (by: Courier, transaction: Uint8Array, what: string): number => {
    let decidedAt = 0;
    by.deliver(transaction, cluster.latestEpoch.epoch, (height) => {
      decidedAt = height ?? 0;
    });
    return eventually(cluster, () => decidedAt > 0) ? decidedAt : fail('signed-is-ordered', `${what} is not decided`);
  };
  const attempts = attempt();
  const suspendedAt = order(courier, changes.suspension(suspended.name, random), 'a suspension');
  attempts.push(...attempt());
  const allowed = writers.find((writer) => !barred.includes(writer));
  if (allowed !== undefined) order(allowed.own, Uint8Array.of(1), "a member's own transaction");
  for (const { member, digest } of attempts)
    if ((cluster.positionOf(digest) ?? 0) > (member === undefined ? 0 : suspendedAt))
      fail('only-granted-write', `block ${cluster.positionOf(digest)} holds a bundle of a replica key without rights`);
}
