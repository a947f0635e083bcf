// The key with which a command reads through the client API.

import { hasIssuers } from '../../daemon/access/access.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { openKeyFile } from './key-files.ts';
import { type Network, networkCommand } from './network.ts';
import type { OptionsOf } from './options.ts';

export const readerCommand = (name: string) =>
  networkCommand(name)
    .option('--key <file>', 'a key that may read, if reading is closed')
    .option('--passphrase-file <file>', 'the passphrase is the first line of this file (or: SYNOD_PASSPHRASE)');

export type ReaderOptions = OptionsOf<typeof readerCommand>;

/** Returns the given key, or else the directory's client key if the chain has issuers, or else a temporary key. */
export async function readerKey(
  { key, passphraseFile }: ReaderOptions,
  { epochs, clientKey }: Network,
): Promise<SecretKey> {
  const file = key ?? (hasIssuers(epochs.last) ? clientKey : null);
  return file === null ? SecretKey.generate() : await openKeyFile(file, passphraseFile);
}
