// The files of a party, which is an organisation with one member, one operator and usually one issuer
// (genesis/genesis.ts, docs/manual/found-a-network.md).
//
// A founder's directory holds its replica key, a client key, a sign-state that belongs to no chain yet, and party.json.
// Only party.json is sent to the others. It has the party's name, address and public keys, and each of those keys signs
// it (FND-1). The issuer signs too, or a party could claim the issuer of another one, and take it along when it leaves.
//
// The signatures show that the sender holds these keys. They do not show who the sender is, so each party later checks
// its own entry in the genesis document. The operator and the issuer sign a copy on their own machine, so the host's
// copy has only the replica's signature. party-record.ts keeps the signed copies.

import { mkdirSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { z } from 'zod';
import type { Bytes } from '../../crypto/bytes.ts';
import { toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { dataPaths } from '../../daemon/config.ts';
import { Authority } from '../../keys/authority.ts';
import type { Device } from '../../keys/device.ts';
import { createUnboundSignState } from '../../keys/guard/sign-state-file.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { type Party, partySigningBytes, signParty } from '../../keys/party.ts';
import { type Genesis, NAME_PATTERN } from '../../protocol/chain/genesis.ts';
import { isValidAddress } from '../../protocol/epoch/address.ts';
import { fillFolderAtomically } from '../../storage/files.ts';
import { CommandError, usageError } from './errors.ts';
import { fromCheckedHex, readJsonFile } from './input-files.ts';
import { inspectKeyFile, writeKeyFile } from './key-files.ts';
import { CLIENT_KEY_FILE, DATA_DIRECTORY, encodePrettyJson, REPLICA_KEY_FILE } from './network-files.ts';
import { printNotice } from './output.ts';
import { createFile, updateFile } from './output-files.ts';

export const PARTY_FILE = 'party.json';
const fileBytesMax = 4096;

const key = z
  .string()
  .regex(/^[0-9a-f]{64}$/i)
  .toLowerCase();
const signature = z
  .string()
  .regex(/^[0-9a-f]{128}$/i)
  .toLowerCase();
export const partyFileSchema = z.strictObject({
  'synod-party': z.literal(1),
  party: z.strictObject({
    name: z.string().regex(NAME_PATTERN),
    publicKey: key,
    operatorKey: key,
    address: z.string().refine(isValidAddress),
    issuer: key.optional(),
  }),
  signatures: z.strictObject({ publicKey: signature, operatorKey: signature.optional(), issuer: signature.optional() }),
});
export type PartyFile = z.output<typeof partyFileSchema>;

/** The fields of a party that hold a key, and so need a signature. */
const KEY_ROLES = ['publicKey', 'operatorKey', 'issuer'] as const;
type KeyRole = (typeof KEY_ROLES)[number];

export const signStatePathIn = (directory: string): string => dataPaths(join(directory, DATA_DIRECTORY)).signState;

/** @throws CommandError if no member may have this name or this address */
export function checkNameAndAddress(name: string, address: string): void {
  if (!NAME_PATTERN.test(name)) throw usageError(`${name}: not a name`, 'Use 1 to 32 of a-z, 0-9 and -.');
  if (!isValidAddress(address))
    throw usageError(`--address ${address}: not an address`, 'Give a URL with its port, such as ws://10.0.0.1:7000.');
}

/** Returns the content of a party file that only this replica key has signed. */
export function encodeNewPartyFile(
  secret: SecretKey,
  { name, operatorKey, address, issuer }: Omit<Party, 'publicKey'>,
): Bytes {
  const party = { name, publicKey: toHex(secret.publicKey), operatorKey, address, issuer };
  return encodePrettyJson({ 'synod-party': 1, party, signatures: { publicKey: signParty(secret, party) } });
}

export const describeSigningStep = (file: string): string =>
  `next: take ${file}, which holds no secret, to the operator's machine, for \`synod genesis sign\``;

/**
 * Creates the directory as a whole, so that the key never exists without its sign-state.
 * Returns the path of the party file. The caller has checked the name, the address and the directory.
 */
export async function createParty(
  directory: string,
  party: Pick<Party, 'name' | 'address' | 'issuer'>,
  operatorKey: Bytes,
  passphrase: string | null,
): Promise<string> {
  const secret = SecretKey.generate();
  await fillFolderAtomically(resolve(directory), async (draft) => {
    mkdirSync(join(draft, DATA_DIRECTORY), { mode: 0o700 });
    createFile(join(draft, PARTY_FILE), encodeNewPartyFile(secret, { ...party, operatorKey: toHex(operatorKey) }));
    await writeKeyFile(join(draft, REPLICA_KEY_FILE), secret, passphrase);
    await writeKeyFile(join(draft, CLIENT_KEY_FILE), SecretKey.generate(), passphrase);
    await createUnboundSignState(signStatePathIn(draft), secret.publicKey);
  });
  return join(directory, PARTY_FILE);
}

const invalidPartyError = (file: string, problem: string): CommandError =>
  new CommandError({
    code: 'party-invalid',
    sentence: `${file}: ${problem}`,
    remedy:
      'Use a party.json that `synod genesis sign` has signed with the operator key, and with the issuer key if it names one.',
  });

/** [FND-1] Returns the file's content, if all of its keys have signed it. @throws CommandError */
export const readPartyFile = (file: string): PartyFile => readSignedPartyFile(file, KEY_ROLES);

export const readParty = (file: string): Party => readPartyFile(file).party;

/** [FND-1] Returns the first key that the file names without a valid signature. */
export function findUnsignedRole(
  { party, signatures }: PartyFile,
  roles: readonly KeyRole[] = KEY_ROLES,
): KeyRole | undefined {
  const hasSigned = (signer: Bytes, role: KeyRole): boolean =>
    native.admitKey(signer) === 'ok' &&
    native.verify(signer, partySigningBytes(party), fromCheckedHex(signatures[role] ?? ''));
  return roles.find((role) => party[role] !== undefined && !hasSigned(fromCheckedHex(party[role]), role));
}

/**
 * [FND-1] Shows the party, and adds the signatures of its operator, its issuer, or both. Returns the new content.
 * @throws CommandError, KeyError
 */
export async function signPartyFile(file: string, ...keys: readonly (SecretKey | Device)[]): Promise<PartyFile> {
  const content = readSignedPartyFile(file, ['publicKey']);
  const { party } = content;
  const rolesOf = ({ publicKey }: SecretKey | Device) =>
    (['operatorKey', 'issuer'] as const).filter((role) => party[role] === toHex(publicKey));

  const issuer = party.issuer === undefined ? 'no issuer' : `the issuer ${party.issuer}`;
  const stranger = keys.find((key) => rolesOf(key).length === 0);
  if (stranger !== undefined)
    throw new CommandError({
      code: 'party-invalid',
      sentence: `${file} names the operator key ${party.operatorKey} and ${issuer}, but not your key ${toHex(stranger.publicKey)}`,
      remedy:
        'Nothing was signed. Give the keys that the file names, or make the file again with your own public keys.',
    });

  printNotice(
    `to be signed: the member ${party.name} at ${party.address}, with the replica key ${party.publicKey}, ` +
      `the operator key ${party.operatorKey} and ${issuer}`,
  );
  for (const key of keys)
    for (const role of rolesOf(key)) content.signatures[role] = await new Authority(key).signParty(party);
  await updateFile(file, encodePrettyJson(content));
  return content;
}

function readSignedPartyFile(file: string, signers: readonly KeyRole[]): PartyFile {
  const content = readJsonFile(file, partyFileSchema, fileBytesMax, (problem) => invalidPartyError(file, problem));
  const unsigned = findUnsignedRole(content, signers);
  if (unsigned !== undefined) throw invalidPartyError(file, `its ${unsigned} has not signed it`);
  return content;
}

/** [FND-2] Returns the party of this directory, if the genesis document holds it unchanged. @throws CommandError */
export function requireOwnPartyUnchanged({ initial }: Genesis, directory: string): Party {
  const file = join(directory, PARTY_FILE);
  const { party } = readSignedPartyFile(file, ['publicKey']);
  if (inspectKeyFile(join(directory, REPLICA_KEY_FILE)).publicKey !== party.publicKey)
    throw invalidPartyError(file, `it does not belong to the ${REPLICA_KEY_FILE} beside it`);

  const partyChangedError = (problem: string) =>
    new CommandError({
      code: 'party-changed',
      sentence: `the genesis document has ${problem}`,
      remedy: 'Do not start. Tell the other parties, and have the document assembled again.',
    });
  const member = initial.members.find(({ name }) => name === party.name);
  if (member === undefined) throw partyChangedError(`no member ${party.name}`);

  const listed = {
    publicKey: toHex(member.publicKey),
    operatorKey: member.operatorKey && toHex(member.operatorKey),
    address: member.address,
  };
  for (const field of ['publicKey', 'operatorKey', 'address'] as const)
    if (listed[field] !== party[field])
      throw partyChangedError(`another ${field} for ${party.name}: ${listed[field] ?? 'none'}`);

  if (party.issuer !== undefined && !initial.issuers?.some((issuer) => toHex(issuer) === party.issuer))
    throw partyChangedError(`left out the issuer of ${party.name}, ${party.issuer}`);
  return party;
}
