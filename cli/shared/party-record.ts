// The record of the issuers: the signed party files (party-files.ts) that tell which issuer belongs to which party.
//
// The chain holds only the issuers' bare keys. So the party files that name an issuer are kept in one file beside the
// genesis file, such as genesis.parties.json. That file travels with the genesis file, and is part of each backup.
// Only commands read it; a running node does not.
//
// Nobody who passes the record on is trusted. Each entry carries its signatures, and `matchIssuers` compares its keys
// with the verified epochs. So files from anybody may be added, and none ever replaces another:
//
//   a faulty assembler or party                   the result
//   claims the issuer of another party            It lacks that issuer's signature, so its file is invalid.
//   leaves a file out, or damages it              The issuer is unmatched, and people must confirm it.
//   gives a file of other keys under a name       No epoch has those keys, so the file matches nothing.
//   gives a file of an earlier attempt to found   That attempt had another replica key, so the file matches nothing.
//   gives a file of a replaced operator key       The file names only a former party, and the issuer is unmatched.
//
// Example: south rotates its replica key in epoch 1. Its file still matches, because epoch 0 has both of its keys, and
// its operator is the same. In epoch 2 south gets a new operator key. Its issuer is then unmatched, until south has
// signed a new file.

import { existsSync } from 'node:fs';
import { z } from 'zod';
import { toHex } from '../../crypto/bytes.ts';
import type { Party } from '../../keys/party.ts';
import type { EpochSettings } from '../../protocol/chain/genesis.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { dropRootToOwnerOf } from './drop-root.ts';
import { CommandError } from './errors.ts';
import { readJsonFile, tryReadJsonFile } from './input-files.ts';
import { encodePrettyJson } from './network-files.ts';
import { printNotice } from './output.ts';
import { updateFile } from './output-files.ts';
import { findUnsignedRole, type PartyFile, partyFileSchema, readPartyFile } from './party-files.ts';

const FILES_MAX = 1_024;
/** Enough for `FILES_MAX` files with the longest names and addresses, also in UTF-16. */
const RECORD_BYTES_MAX = 4 << 20;

const recordSchema = z.object({ parties: z.array(z.unknown()).max(FILES_MAX) });

/** Returns the path of the record that belongs to this genesis file. */
export const partyRecordPathOf = (genesisFile: string): string => `${genesisFile.replace(/\.json$/, '')}.parties.json`;

export const encodePartyRecord = (parties: readonly PartyFile[]): Uint8Array => encodePrettyJson({ parties });

/** A file without an issuer says nothing that the chain does not say, so the record leaves it out. */
export const namesIssuer = ({ party }: PartyFile): boolean => party.issuer !== undefined;

/** Returns the valid entries of a record, and reports the others. @throws CommandError party-record-invalid */
function readPartyRecord(path: string): PartyFile[] {
  const { parties } = readJsonFile(path, recordSchema, RECORD_BYTES_MAX, (problem) =>
    invalidRecordError(path, problem),
  );

  const valid = parties
    .flatMap((entry) => partyFileSchema.safeParse(entry).data ?? [])
    .filter((file) => findUnsignedRole(file) === undefined);
  if (valid.length < parties.length)
    printNotice(
      `${path}: ignored ${parties.length - valid.length} of ${parties.length} party files, which are damaged or not signed [party-invalid]`,
    );
  return valid;
}

const invalidRecordError = (path: string, problem: string): CommandError =>
  new CommandError({
    code: 'party-record-invalid',
    sentence: `${path}: ${problem}`,
    remedy: "Delete that file, and give another party's genesis.parties.json to `synod node party add`.",
  });

/** Returns the content of one signed party file, or of a record. @throws CommandError */
export const readPartyFiles = (path: string): PartyFile[] =>
  tryReadJsonFile(path, recordSchema, RECORD_BYTES_MAX) === undefined ? [readPartyFile(path)] : readPartyRecord(path);

/** Returns the files beside this genesis file. A damaged record counts as empty: it must not stop an urgent change. */
export function readKeptPartyFiles(genesisFile: string): PartyFile[] {
  const path = partyRecordPathOf(genesisFile);
  try {
    return existsSync(path) ? readPartyRecord(path) : [];
  } catch (error) {
    printNotice(`no party file counts, because of ${errorMessageOf(error)} [party-record-invalid]`);
    return [];
  }
}

/**
 * Adds verified files to the record beside this genesis file. Writes only if one is new, and root then first becomes
 * the owner of the genesis file, for good. @throws CommandError party-record-invalid
 */
export async function keepPartyFiles(genesisFile: string, files: readonly PartyFile[]): Promise<void> {
  const given = files.filter(namesIssuer);
  if (given.length === 0) return;

  const path = partyRecordPathOf(genesisFile);
  const kept = existsSync(path) ? readPartyRecord(path) : [];
  const statementOf = ({ party }: PartyFile): string => JSON.stringify(party, Object.keys(party).sort());
  const known = new Set(kept.map(statementOf));
  if (given.every((file) => known.has(statementOf(file)))) return;

  const merged = [...new Map([...kept, ...given].map((file) => [statementOf(file), file])).values()];
  if (merged.length > FILES_MAX) throw invalidRecordError(path, `it would hold more than ${FILES_MAX} party files`);
  dropRootToOwnerOf([genesisFile]);
  await updateFile(path, encodePartyRecord(merged));
}

type Epochs = readonly Pick<EpochSettings, 'members' | 'issuers'>[];

/** [FND-10] Tells whether a file is of a member of the last epoch, of an earlier member or operator, or of neither. */
export function membershipOf(party: Party, epochs: Epochs): 'current' | 'former' | 'unknown' {
  const findOperated = ({ members }: Epochs[number]) =>
    members.find(
      ({ name, operatorKey }) => name === party.name && operatorKey && toHex(operatorKey) === party.operatorKey,
    );

  const members = epochs.map(findOperated);
  if (!members.some((member) => member !== undefined && toHex(member.publicKey) === party.publicKey)) return 'unknown';
  return members.at(-1) === undefined ? 'former' : 'current';
}

export interface IssuerMatch {
  /** In hex. */
  readonly issuer: string;
  /** The members whose files name this issuer. None if the issuer is unmatched, and several if they share it. */
  readonly parties: readonly string[];
  /** The parties that have named this issuer, but have left or have a new operator key. */
  readonly formerParties: readonly string[];
}

/** [FND-10] Returns the parties of each issuer of the last epoch. `epochs` begins with the genesis document's. */
export function matchIssuers(epochs: Epochs, files: readonly PartyFile[]): IssuerMatch[] {
  return (epochs.at(-1)?.issuers ?? []).map(toHex).map((issuer) => {
    const claims = files.map(({ party }) => party).filter((party) => party.issuer === issuer);
    const namesOf = (membership: 'current' | 'former'): string[] => [
      ...new Set(claims.filter((party) => membershipOf(party, epochs) === membership).map(({ name }) => name)),
    ];

    const parties = namesOf('current');
    return { issuer, parties, formerParties: namesOf('former').filter((name) => !parties.includes(name)) };
  });
}

/** Returns the words that follow an issuer's key, such as "of north". */
export function describeIssuerOwner({ parties, formerParties }: IssuerMatch): string {
  if (parties.length > 0) return `of ${parties.join(' and ')}`;
  if (formerParties.length === 0) return "unmatched: no member's party file names it";
  return `unmatched: it was of ${formerParties.join(' and ')}, which has left or has a new operator key`;
}
