// Tells which firm each issuer of a change belongs to, and stops a change that removes another firm's issuer.
//
// The chain holds only the issuers' keys, and keys look alike. A wrong key in a removal stops all users of a firm that
// stays, and leaves those of the leaving firm. So the plan matches the keys against the signed party files that this
// machine keeps (shared/party-record.ts). The replicas know nothing of this check: a quorum may remove any issuer.
//
// Example: a change removes the member east and the issuer of north. The draft fails, and so does `change sign` for
// each operator who keeps the file of north, unless the command has `--issuer-of north`.

import { Option } from 'commander';
import { toHex } from '../../crypto/bytes.ts';
import type { EpochDocument, Successor } from '../../protocol/verify/verify.ts';
import { CommandError } from '../shared/errors.ts';
import { collectValues } from '../shared/options.ts';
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
  return [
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
