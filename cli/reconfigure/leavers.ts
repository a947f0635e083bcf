// Lists what the holder of a removed or replaced replica key keeps.
//
// The epoch ends the rights of that key. But the same people, or a thief on their host, may hold other keys, and the
// chain does not know who holds a key. So the list goes by the names of the grants, and also names the other grants.

import { equalBytes, toHex } from '../../crypto/bytes.ts';
import type { EpochDocument, Successor } from '../../protocol/verify/verify.ts';
import type { GrantLists } from '../shared/replica-http.ts';

const OTHERS_SHOWN_MAX = 12;

/** Returns lines for the plan of a change; none if no replica key leaves. `lists` is undefined if no node gave them. */
export function describeRetainedAccess(
  { members }: EpochDocument,
  next: Successor,
  lists: GrantLists | undefined,
): string[] {
  const issuers = (next.issuers ?? []).map(toHex);
  const replicaKeys = [...members, ...next.members].map(({ publicKey }) => toHex(publicKey));
  const grants = (lists?.issuers ?? [])
    .flatMap(({ issuer, grants }) => (issuers.includes(issuer) ? grants : []))
    .filter(({ client }) => !replicaKeys.includes(client));

  const leavers = members.filter((old) => !next.members.some(({ publicKey }) => equalBytes(publicKey, old.publicKey)));
  return leavers.flatMap(({ name, operatorKey }) => {
    const retained = ['the blocks that it has read, its tokens, and its other keys under `clients` in any config'];
    if (next.members.some((each) => each.operatorKey && operatorKey && equalBytes(each.operatorKey, operatorKey)))
      retained.push('its operator key (`synod change member operator`)');

    const own = grants.filter((grant) => `${grant.name}-`.startsWith(`${name}-`));
    for (const grant of own) retained.push(`the grant ${grant.name} (\`synod grant revoke ${grant.client}\`)`);
    const others = grants.filter((grant) => !own.includes(grant)).map((grant) => grant.name || grant.client);
    if (others.length > OTHERS_SHOWN_MAX) others.push(`${others.splice(OTHERS_SHOWN_MAX).length} more`);
    if (others.length > 0) retained.push(`any of these grants that it holds: ${others.join(', ')}`);

    if (issuers.length === 0) retained.push('the right to write, like anybody on an open chain');
    else retained.push(`any of these issuers' keys that it holds: ${issuers.join(', ')}`);
    if (issuers.length > 0 && lists === undefined)
      retained.push('its grants, which no node has shown (`synod grant list`)');

    return [
      `the old replica key of ${name} loses its rights, but ${name} keeps:`,
      ...retained.map((each) => `  ${each}`),
    ];
  });
}
