// Finds the tokens and the grants of this node that are due for renewal (../shared/expiry.ts). No I/O.
//
// A grant belongs to this node if its key is that of a token, of an entry of `clients`, or of the node itself. Other
// firms' grants are their own matter. A warning goes on after the end, because a ledger that stops at its first refusal
// leaves no other trace.

import type { Grants } from '../../protocol/engine/grants.ts';
import type { NodeFacts } from '../inspect/why/checks.ts';
import { isRenewalDue } from '../shared/expiry.ts';

export interface OwnToken {
  readonly name: string;
  readonly roles: readonly string[];
  readonly clientKey: string;
  readonly until?: string | undefined;
}

export interface OwnCredentials {
  /** Without the revoked ones. */
  readonly tokens: readonly OwnToken[];
  /** The other keys that may have a grant, in hex, each with the words for its holder. */
  readonly keys: readonly (readonly [holder: string, key: string])[];
  readonly grants: Grants;
}

interface Expiry {
  readonly subject: string;
  readonly end: number;
}

/** [WHY-34] Returns a sentence for the tokens that are due, and one for the grants. */
export function findExpiries({ tokens, keys, grants }: OwnCredentials, now: number): NodeFacts['expiries'] {
  const ofTokens = tokens.flatMap(({ name, until }) =>
    until === undefined ? [] : { subject: `token ${name}`, end: Date.parse(until) },
  );

  const submitters = tokens.filter(({ roles }) => roles.includes('submit'));
  const holders = [...submitters.map(({ name, clientKey }) => [`token ${name}`, clientKey] as const), ...keys];
  const ofGrants = holders.flatMap(([holder, key]) => {
    // A key that several issuers have granted works until its last grant ends.
    const ends = grants.flatMap((list) => list.grants.get(key)?.end ?? []);
    return ends.length === 0 ? [] : { subject: `the grant of ${holder}`, end: Math.max(...ends) };
  });

  return { token: describeDue(ofTokens, now), grant: describeDue(ofGrants, now) };
}

/** A check's text is cut if it is long, so the next end comes first, and the oldest one last. */
const describeDue = (expiries: readonly Expiry[], now: number): string =>
  expiries
    .filter(({ end }) => isRenewalDue(end, now))
    .sort((a, b) => Math.abs(a.end - now) - Math.abs(b.end - now))
    .map(({ subject, end }) => `${subject} ${end > now ? 'expires' : 'expired'} at ${new Date(end).toISOString()}`)
    .join('; ');
