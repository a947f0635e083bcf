// Turns the reports of two processes with one key into causes. A replica's transport notices the duplicate among its
// peers, and the report names the member and the addresses. No I/O.
//
// One replica's diagnosis repeats what that replica saw. A network's diagnosis names a member or an address only if
// more replicas report it than may lie. So a liar cannot make an operator stop an honest process.

import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { Cause } from './causes.ts';
import type { Report } from './schema.ts';

/** A member whose key is used by several processes at once, and their IP addresses. */
export type Duplicate = NonNullable<Report['duplicates']>[number];

type DuplicateCause = Extract<Cause, { code: 'duplicate-process' }>;

const duplicateProcessCause = (id: ReplicaId, addresses: readonly string[]): DuplicateCause => ({
  code: 'duplicate-process',
  who: [id],
  since: null,
  addresses,
});

export const duplicateProcessCauses = ({ explanation, duplicates = [] }: Report): DuplicateCause[] =>
  explanation.peers.flatMap(({ replica }) => {
    const duplicate = duplicates.find((each) => each.replica === replica);
    return duplicate === undefined ? [] : [duplicateProcessCause(replica, duplicate.addresses)];
  });

/** Returns only the members and addresses that more than `liarsMax` replicas report. */
export function confirmedDuplicates(
  respondents: readonly { readonly replica: ReplicaId; readonly diagnosis: { readonly causes: readonly Cause[] } }[],
  liarsMax: number,
): { cause: Cause; by: ReplicaId[] }[] {
  const claims = respondents.flatMap(({ replica, diagnosis }) =>
    diagnosis.causes.flatMap((cause) => (cause.code === 'duplicate-process' ? [{ ...cause, replica }] : [])),
  );

  const reportersOf = (some: typeof claims) => [...new Set(some.map(({ replica }) => replica))];
  return [...new Set(claims.flatMap(({ who }) => who))].flatMap((id) => {
    const about = claims.filter(({ who }) => who.includes(id));
    const addresses = [...new Set(about.flatMap((claim) => claim.addresses))].filter(
      (address) => reportersOf(about.filter((claim) => claim.addresses.includes(address))).length > liarsMax,
    );
    const by = reportersOf(about);
    return by.length > liarsMax ? [{ cause: duplicateProcessCause(id, addresses), by }] : [];
  });
}
