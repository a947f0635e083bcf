// The files of a party, which is an organisation that takes part in founding a network (genesis.ts,
// docs/how-to/found-a-network.md).
//
// The party's directory holds its replica key, a client key, a sign-state that belongs to no chain yet, and party.json.
// Only party.json is sent to the others. It has the party's name, address and two public keys, and both keys sign it
// (FND-1). The signatures show that the sender holds these keys. They do not show who the sender is, so each party
// later checks its own entry in the genesis document. The operator signs a copy on its own machine, so the host's copy
// has only the replica's signature.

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
import { CommandError, usageError } from '../shared/errors.ts';
import { fromCheckedHex, readJsonFile } from '../shared/input-files.ts';
import { inspectKeyFile, writeKeyFile } from '../shared/key-files.ts';
import { CLIENT_KEY_FILE, DATA_DIRECTORY, encodePrettyJson, REPLICA_KEY_FILE } from '../shared/network-files.ts';
import { printNotice } from '../shared/output.ts';
import { createFile, updateFile } from '../shared/output-files.ts';

const PARTY_FILE = 'party.json';
const fileBytesMax = 4096;

const key = z
  .string()
  .regex(/^[0-9a-f]{64}$/i)
  .toLowerCase();
const signature = z
  .string()
  .regex(/^[0-9a-f]{128}$/i)
  .toLowerCase();
const schema = z.strictObject({
  'synod-party': z.literal(1),
  party: z.strictObject({
    name: z.string().regex(NAME_PATTERN),
    publicKey: key,
    operatorKey: key,
    address: z.string().refine(isValidAddress),
  }),
  signatures: z.strictObject({ publicKey: signature, operatorKey: signature.optional() }),
});

export const signStatePathIn = (directory: string): string => dataPaths(join(directory, DATA_DIRECTORY)).signState;

/** @throws CommandError if no member may have this name or this address */
export function checkNameAndAddress(name: string, address: string): void {
  if (!NAME_PATTERN.test(name)) throw usageError(`${name}: not a name`, 'Use 1 to 32 of a-z, 0-9 and -.');
  if (!isValidAddress(address))
    throw usageError(`--address ${address}: not an address`, 'Give a URL with its port, such as ws://10.0.0.1:7000.');
}

/**
 * Creates the directory as a whole, so that the key never exists without its sign-state.
 * Returns the path of the party file. The caller has checked the name, the address and the directory.
 */
export async function createParty(
  directory: string,
  { name, address }: Pick<Party, 'name' | 'address'>,
  operatorKey: Bytes,
  passphrase: string | null,
): Promise<string> {
  const secret = SecretKey.generate();
  const party = { name, publicKey: toHex(secret.publicKey), operatorKey: toHex(operatorKey), address };
  const signatures = { publicKey: signParty(secret, party) };

  await fillFolderAtomically(resolve(directory), async (draft) => {
    mkdirSync(join(draft, DATA_DIRECTORY), { mode: 0o700 });
    createFile(join(draft, PARTY_FILE), encodePrettyJson({ 'synod-party': 1, party, signatures }));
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
    remedy: 'Use the party.json of `synod keys generate --party`, after its operator has run `synod genesis sign`.',
  });

/** [FND-1] Returns the party, if both of its keys have signed it. @throws CommandError */
export const readParty = (file: string): Party => readSignedPartyFile(file, ['publicKey', 'operatorKey']).party;

/** [FND-1] Shows the party, and adds the operator's signature to its file. @throws CommandError, KeyError */
export async function signPartyFile(file: string, key: SecretKey | Device): Promise<void> {
  const content = readSignedPartyFile(file, ['publicKey']);
  const { party } = content;
  if (party.operatorKey !== toHex(key.publicKey))
    throw invalidPartyError(file, `it names the operator key ${party.operatorKey}, which is not yours`);

  printNotice(`to be signed: the member ${party.name} at ${party.address}, with the replica key ${party.publicKey}`);
  content.signatures.operatorKey = await new Authority(key).signParty(party);
  await updateFile(file, encodePrettyJson(content));
}

function readSignedPartyFile(file: string, signers: readonly ('publicKey' | 'operatorKey')[]) {
  const content = readJsonFile(file, schema, fileBytesMax, (problem) => invalidPartyError(file, problem));
  const { party, signatures } = content;
  for (const field of signers) {
    const signer = fromCheckedHex(party[field]);
    const hasSigned =
      native.admitKey(signer) === 'ok' &&
      native.verify(signer, partySigningBytes(party), fromCheckedHex(signatures[field] ?? ''));
    if (!hasSigned) throw invalidPartyError(file, `its ${field} has not signed it`);
  }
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
  return party;
}
