// Lists the access that remains after a removal, a suspension, a new replica key or a revocation.
//
// The epoch ends the rights of one replica key, and a revocation ends one issuer's grant. But the same people, or a
// thief on their host, may hold other keys, and the chain does not know who holds a key. So the lists go by the names
// of the grants, which are only their issuers' claims. A party that keeps its issuer key can grant itself a new key at
// once, so the plan prints the change that removes its issuer, and each issuer that no party file names.

import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { type Grant, NO_END } from '../../protocol/chain/grant.ts';
import type { EpochDocument, Successor } from '../../protocol/verify/verify.ts';
import { commandLine } from '../shared/output.ts';
import type { GrantLists } from '../shared/replica-http.ts';
import { issuerOfFlags, type PlannedIssuer } from './issuer-plan.ts';

const NAMES_SHOWN_MAX = 12;

type ListedGrant = GrantLists['issuers'][number]['grants'][number];

/** Returns the change that ends all grants of this issuer. The last issuer needs a successor, or the chain opens. */
const issuerRemovalCommand = (issuer: string, issuerCount: number, members: readonly string[] = []): string =>
  commandLine`synod change param issuers ${issuerCount > 1 ? ['--remove', issuer] : 'NEW-ISSUER-KEY'} ${issuerOfFlags(members)} --out issuers.json`;

function joinGrantNames(grants: readonly ListedGrant[]): string {
  const names = grants.map(({ name, client }) => name || client);
  if (names.length > NAMES_SHOWN_MAX) names.push(`${names.splice(NAMES_SHOWN_MAX).length} more`);
  return names.join(', ');
}

function describeIssuer({ issuer, parties }: PlannedIssuer, lists: GrantLists | undefined): string {
  const subject = `the issuer ${issuer}${parties.length === 0 ? '' : ` of ${parties.join(' and ')}`}`;
  const grants = lists?.issuers.find((list) => list.issuer === issuer)?.grants;
  if (grants === undefined) return subject;
  return `${subject} (${grants.length === 0 ? 'no grants' : `grants: ${joinGrantNames(grants)}`})`;
}

function describeEffectOnIssuer(planned: PlannedIssuer, lists: GrantLists | undefined): string {
  const effect = planned.effect === 'leaves' ? 'leaves, and its grants end' : planned.effect;
  const line = `${describeIssuer(planned, lists)} ${effect}`;
  if (planned.parties.length > 0) return line;
  if (planned.formerParties.length === 0) return `${line}; no party file here names it`;
  return `${line}; only an outdated party file of ${planned.formerParties.join(' and ')} names it`;
}

/**
 * Returns lines for the plan of a change; none if the members, their keys and the issuers stay as they are.
 * `lists` is undefined if no node gave them.
 */
export function describeRetainedAccess(
  epoch: EpochDocument,
  next: Successor,
  planned: readonly PlannedIssuer[],
  lists: GrantLists | undefined,
): string[] {
  const issuers = (next.issuers ?? []).map(toHex);
  const replicaKeys = [...epoch.members, ...next.members].map(({ publicKey }) => toHex(publicKey));
  const grants = (lists?.issuers ?? [])
    .flatMap(({ issuer, grants }) => (issuers.includes(issuer) ? grants : []))
    .filter(({ client }) => !replicaKeys.includes(client));

  const memberLines = epoch.members.flatMap(({ name, publicKey, operatorKey, isSuspended }) => {
    const successor = next.members.find((each) => equalBytes(each.publicKey, publicKey));
    const isNewlySuspended = !isSuspended && successor?.isSuspended;
    if (successor !== undefined && !isNewlySuspended) return [];

    const retained = isNewlySuspended
      ? ['its vote, and the right to read']
      : ['the blocks that it has read, its tokens, and its other keys under `clients` in any config'];
    if (next.members.some((each) => each.operatorKey && operatorKey && equalBytes(each.operatorKey, operatorKey)))
      retained.push('its operator key (`synod change member operator`)');
    retained.push(...describeRetainedGrants(name, grants), ...describeRetainedIssuers(name, planned, lists));

    const loss = isNewlySuspended
      ? `the replica key of ${name} may no longer write`
      : `the old replica key of ${name} loses its rights`;
    return [`${loss}, but ${name} keeps:`, ...retained.map((each) => `  ${each}`)];
  });

  const concernsIssuers = memberLines.length > 0 || planned.some(({ effect }) => effect !== 'stays');
  const issuerLines = concernsIssuers ? planned.map((each) => describeEffectOnIssuer(each, lists)) : [];
  const opensChain = planned.length > 0 && issuers.length === 0;
  return [...issuerLines, ...memberLines, ...(opensChain ? WITHOUT_ISSUERS : [])];
}

const WITHOUT_ISSUERS = [
  'anybody may then write, but each node keeps its blocks closed until its own config has "reading": "open"',
  'an observer or a program that reads with a grant needs an entry under `clients` at the members first',
];

function describeRetainedGrants(member: string, grants: readonly ListedGrant[]): string[] {
  const own = grants.filter(({ name }) => `${name}-`.startsWith(`${member}-`));
  const others = grants.filter((grant) => !own.includes(grant));

  const lines = own.map(
    ({ name, client }) => `the grant ${name} (\`${commandLine`synod grant revoke ${client}`}\`, by its issuer)`,
  );
  if (others.length > 0) lines.push(`any of these grants that it holds: ${joinGrantNames(others)}`);
  return lines;
}

function describeRetainedIssuers(
  member: string,
  planned: readonly PlannedIssuer[],
  lists: GrantLists | undefined,
): string[] {
  const issuers = planned.filter(({ effect }) => effect !== 'leaves');
  if (issuers.length === 0) return ['the right to write, like anybody on an open chain'];

  const lines = lists === undefined ? ['any grants of the issuers that stay (`synod grant list`)'] : [];
  const mayBeHeld = issuers.filter(
    ({ effect, parties }) => effect === 'stays' && (parties.length === 0 || parties.includes(member)),
  );
  if (mayBeHeld.length > 0)
    lines.push(
      "any of these issuers' keys that it holds, with which it can grant itself a new key; remove its issuer next:",
    );
  for (const each of mayBeHeld)
    lines.push(
      `  ${describeIssuer(each, lists)}`,
      `    ${issuerRemovalCommand(each.issuer, issuers.length, each.nextParties)}`,
    );
  return lines;
}

/**
 * Returns a sentence for each reason why a client can still write after one issuer's revocation.
 * `shown` has the lists of each node that has answered.
 */
export function describeRemainingRights(
  { issuer: revoker, client }: Pick<Grant, 'issuer' | 'client'>,
  { members, issuers = [] }: EpochDocument,
  shown: readonly GrantLists[],
): string[] {
  // For a member's key, only the epoch decides (GRANT-6, GRANT-11).
  const member = members.find(({ publicKey }) => equalBytes(publicKey, client));
  if (member?.isSuspended) return [];
  if (member !== undefined)
    return [
      `this key can still write, because it is the replica key of ${member.name}; ` +
        `the operators can stop that with \`${commandLine`synod change member suspend ${member.name} --out suspend.json`}\``,
    ];

  if (shown.length === 0)
    return issuers.length < 2
      ? []
      : [
          'this key can still write if another issuer has granted it, and no node has shown the grants here; ' +
            "run `synod grant list` in a running node's folder",
        ];

  const granting = shown.flatMap(({ issuers, time = Date.now() }) => {
    const isActive = (grant: ListedGrant) => grant.client === toHex(client) && (grant.end ?? NO_END) > time;
    return issuers.filter(({ grants }) => grants.some(isActive)).map(({ issuer }) => issuer);
  });
  return [...new Set(granting)]
    .filter((issuer) => issuer !== toHex(revoker))
    .map(
      (issuer) =>
        `this key can still write, because the issuer ${issuer} has granted it; ask that issuer to revoke the key, ` +
        `or have the operators remove the issuer with \`${issuerRemovalCommand(issuer, issuers.length)}\``,
    );
}
