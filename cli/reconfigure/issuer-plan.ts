// Tells which firm each issuer of a change belongs to, and stops a change that removes another firm's issuer, or
// leaves that of a removed firm behind.
//
// The chain holds only the issuers' keys, and keys look alike. A wrong key in a removal stops all users of a firm that
// stays, and leaves those of the leaving firm. So the plan matches the keys against the signed party files that this
// machine keeps (shared/party-record.ts). The replicas know nothing of this check: a quorum may remove any issuer.
//
// Example: a change removes the member east and the issuer of north. The draft fails, and so does `change sign` for
// each operator who keeps the file of north, unless the command has `--issuer-of north`.

import { Option } from 'commander';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import type { EpochDocument, Successor } from '../../protocol/verify/verify.ts';
import { CommandError } from '../shared/errors.ts';
import { collectValues } from '../shared/options.ts';
import { commandLine } from '../shared/output.ts';
import type { PartyFile } from '../shared/party-files.ts';
import { matchIssuers } from '../shared/party-record.ts';

export interface PlannedIssuer {
  /** In hex. */
  readonly issuer: string;
  readonly effect: 'stays' | 'joins' | 'leaves';
  /** The members whose party files name this issuer, before or after the change. Empty if no file does. */
  readonly parties: readonly string[];
  /** Those of `parties` that are members after the change. */
  readonly nextParties: readonly string[];
  /** Firms whose files name this issuer, but which have left, or have a new operator key. */
  readonly formerParties: readonly string[];
  /** True if an earlier change has removed this issuer, and this one adds it again. */
  readonly isReturning: boolean;
}

/** Returns every issuer of the last epoch and of the next one. `documents` begins with epoch 0. */
export function planIssuers(
  documents: readonly EpochDocument[],
  next: Successor,
  partyFiles: readonly PartyFile[],
): PlannedIssuer[] {
  const hasIssuer = ({ issuers = [] }: Successor, issuer: string) => issuers.some((key) => toHex(key) === issuer);
  const now = matchIssuers(documents, partyFiles);
  const joining = (next.issuers ?? []).filter((key) => !now.some(({ issuer }) => issuer === toHex(key)));
  const issuers = [...(documents.at(-1)?.issuers ?? []), ...joining];

  return matchIssuers([...documents, { members: next.members, issuers }], partyFiles).map(({ issuer, parties }) => {
    const before = now.find((each) => each.issuer === issuer);
    const effectOnPresent = hasIssuer(next, issuer) ? 'stays' : 'leaves';
    return {
      issuer,
      effect: before === undefined ? 'joins' : effectOnPresent,
      parties: [...new Set([...(before?.parties ?? []), ...parties])],
      nextParties: parties,
      formerParties: before?.formerParties ?? [],
      isReturning: before === undefined && documents.some((document) => hasIssuer(document, issuer)),
    };
  });
}

/**
 * [FND-11] Returns the issuers of this member of the last epoch. `own` are those of this member alone. `possible` are
 * unmatched ones that may be its own: an outdated file of the member names them, or no file names its issuer.
 */
export function findIssuersOfMember(
  documents: readonly EpochDocument[],
  partyFiles: readonly PartyFile[],
  name: string,
) {
  const member = documents.at(-1)?.members.find((each) => each.name === name);
  const memberKeys = [member?.publicKey, member?.operatorKey].flatMap((key) => (key ? toHex(key) : []));
  const matches = matchIssuers(documents, partyFiles);
  const named = matches.filter(({ issuer, parties }) => parties.includes(name) || memberKeys.includes(issuer));

  const own = named.filter(({ parties }) => parties.every((party) => party === name));
  const possible = matches
    .filter((match) => match.parties.length === 0 && !named.includes(match))
    .filter(({ formerParties }) => named.length === 0 || formerParties.includes(name));
  return { own: own.map(({ issuer }) => issuer), possible };
}

/** [FND-11] Throws if the removal of this member alone would leave an issuer that is, or may be, its firm's. */
export function requireNoIssuerLeftBehind(
  documents: readonly EpochDocument[],
  partyFiles: readonly PartyFile[],
  name: string,
): void {
  const { own, possible } = findIssuersOfMember(documents, partyFiles, name);
  // A chain's only issuer is the common one, unless a party file says otherwise.
  const isOnlyIssuer = documents.at(-1)?.issuers?.length === 1;
  const suspects = possible.filter(({ formerParties }) => !isOnlyIssuer || formerParties.includes(name));
  if (own.length + suspects.length === 0) return;

  const issuerFlags = suspects.length === 0 ? [] : ['--issuer', 'KEY'];
  throw new CommandError({
    code: 'issuer-left-behind',
    sentence:
      own.length > 0
        ? `${name} would keep its issuer ${own.join(', ')}, with which it can admit itself again`
        : `${name} may hold the issuer ${suspects.map(({ issuer }) => issuer).join(' or ')}, with which it could admit itself again`,
    remedy: [
      `Nothing was written. To remove the firm with its issuer, run \`${commandLine`synod change party remove ${name} ${issuerFlags} --out remove.json`}\`.`,
      'If every issuer is to stay, add --keep-issuer.',
    ],
  });
}

/** [FND-11] Throws if this member's operator key is an issuer. A key is often replaced because it was stolen. */
export function requireOperatorIsNoIssuer({ members, issuers = [] }: EpochDocument, name: string): void {
  const key = members.find((member) => member.name === name)?.operatorKey;
  if (key === undefined || !issuers.some((issuer) => equalBytes(issuer, key))) return;

  throw new CommandError({
    code: 'issuer-left-behind',
    sentence: `the old operator key of ${name}, ${toHex(key)}, would stay an issuer, and could admit anybody`,
    remedy: [
      'Nothing was written. First replace that issuer with `synod change param issuers --add NEW-KEY --remove OLD-KEY`.',
      'If the key is to stay an issuer for now, add --keep-issuer.',
    ],
  });
}

/** Returns the issuers that the change takes from members that stay. None if it opens the chain to everybody. */
function issuersTakenFromMembers(issuers: readonly PlannedIssuer[]): PlannedIssuer[] {
  if (issuers.every(({ effect }) => effect === 'leaves')) return [];
  return issuers.filter(({ effect, nextParties }) => effect === 'leaves' && nextParties.length > 0);
}

const describeTakenIssuer = ({ issuer, nextParties }: PlannedIssuer): string =>
  `the change removes the issuer ${issuer} of ${nextParties.join(' and ')}, ` +
  `which ${nextParties.length === 1 ? 'stays a member' : 'stay members'}`;

export function issuerWarnings(issuers: readonly PlannedIssuer[]): string[] {
  const returning = issuers.filter(({ isReturning }) => isReturning);
  const leftBehind = issuers.filter(
    ({ effect, parties, nextParties }) => effect === 'stays' && parties.length > 0 && nextParties.length === 0,
  );
  return [
    ...leftBehind.map(
      ({ issuer, parties }) => `the issuer ${issuer} of ${parties.join(' and ')} stays, and can still admit anybody`,
    ),
    ...issuersTakenFromMembers(issuers).map(describeTakenIssuer),
    ...returning.map(({ issuer }) => `an earlier change removed the issuer ${issuer}; check that it was not stolen`),
  ];
}

export const issuerOfOption = () =>
  new Option(
    '--issuer-of <name>',
    'confirm that the change removes an issuer of this member, although the member stays; repeat for several',
  ).argParser(collectValues);

/** Returns the options that confirm the removal of an issuer of these members. */
export const issuerOfFlags = (names: readonly string[]): string[] => names.flatMap((name) => ['--issuer-of', name]);

/** [FND-11] Throws if the change removes the issuer of a member that stays, unless `confirmed` names that member. */
export function requireConfirmedIssuerRemovals(issuers: readonly PlannedIssuer[], confirmed: readonly string[] = []) {
  const taken = issuersTakenFromMembers(issuers).find(({ nextParties }) =>
    nextParties.some((name) => !confirmed.includes(name)),
  );
  if (taken === undefined) return;

  throw new CommandError({
    code: 'issuer-of-other-party',
    sentence: describeTakenIssuer(taken),
    remedy: [
      "Nothing was signed or written. `synod node party list` shows each firm's issuer.",
      `If all grants of that issuer are to end, add ${issuerOfFlags(taken.nextParties).join(' ')}.`,
    ],
  });
}
