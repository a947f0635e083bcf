// The key file: one replica's or client's secret key as JSON, encrypted under a passphrase.
//
//   {"synod-key":1,"publicKey":"<64 hex>","encrypted":{...the envelope of crypto/encrypt.ts}}
//   {"synod-key":1,"publicKey":"<64 hex>","unencrypted":"<64 hex>"}      only if the caller asks for it explicitly
//
// The envelope is bound to the public key beside it. A file is never overwritten, since a lost key cannot be recovered.

import { constants } from 'node:fs';
import { type FileHandle, open as openFile } from 'node:fs/promises';
import { toHex } from '../crypto/bytes.ts';
import { encrypt, type ScryptCost } from '../crypto/encrypt.ts';
import { readStoredRange } from '../storage/stored-file.ts';
import { errnoOf, KeyError } from './errors.ts';
import { createFileExclusively } from './exclusive-file.ts';
import { encryptionContextOf, type KeyFile, type LoadedKey, openKeyFile } from './key-file.ts';
import { exportSeed, type SecretKey } from './keypair.ts';
import { type PassphraseSource, readNewPassphrase, readPassphrase } from './passphrase.ts';
import { announceSecretAccess } from './secret-access.ts';
import { classifySecretMode, formatMode } from './secret-mode.ts';
import { decodeTextFile } from './text-file.ts';

/** A key file has about 500 bytes. */
const fileBytesMax = 8192;

export type SaveKeyOptions = {
  /** In an existing directory. */
  readonly path: string;
  readonly secret: SecretKey;
} & (
  | {
      readonly protection: 'encrypted';
      readonly passphrase: PassphraseSource;
      /** Default: the cost of crypto/encrypt.ts, about half a second. */
      readonly cost?: ScryptCost;
    }
  /** The seed in plain hex, for test networks and for hosts with an encrypted disk. */
  | { readonly protection: 'none' }
);

/**
 * [KEY-2] Writes a key file atomically with mode 0600, and syncs the file and its directory.
 * @throws KeyError key-file-exists, key-file-io, key-passphrase-missing, key-passphrase-end
 */
export async function saveKey(options: SaveKeyOptions): Promise<void> {
  announceSecretAccess();
  const text = `${JSON.stringify(await buildKeyFile(options), null, 2)}\n`;
  const { path } = options;
  try {
    await createFileExclusively(path, text);
  } catch (error) {
    if (errnoOf(error) === 'EEXIST') throw new KeyError('key-file-exists', { path });
    throw new KeyError('key-file-io', { path, errno: errnoOf(error) ?? 'unknown' });
  }
}

export interface LoadKeyOptions {
  readonly path: string;
  /** Read only if the file is encrypted. */
  readonly passphrase?: PassphraseSource;
  /** If true, root may open the key of any user, as a command under sudo must. */
  readonly rootOpensAny?: boolean;
}

/**
 * [KEY-3] Loads a key and checks that its halves match.
 * The file must be readable only by its owner, or be a container's secret.
 * @throws KeyError key-file-missing, key-file-mode, key-file-owner, key-file-invalid, key-file-io, key-passphrase,
 * key-passphrase-missing, key-mismatch
 */
export async function loadKey({ path, passphrase, rootOpensAny = false }: LoadKeyOptions): Promise<LoadedKey> {
  announceSecretAccess();
  const { text, wasShared } = await readKeyFile(path, rootOpensAny);
  return { ...(await openKeyFile(text, path, passphrase && (() => readPassphrase(passphrase)))), wasShared };
}

async function buildKeyFile(options: SaveKeyOptions): Promise<KeyFile> {
  const publicKey = toHex(options.secret.publicKey);
  // Read the passphrase first, so that no seed is in memory during the prompt.
  const passphrase = options.protection === 'encrypted' ? await readNewPassphrase(options.passphrase) : undefined;

  const seed = exportSeed(options.secret);
  try {
    if (options.protection === 'none' || passphrase === undefined) {
      return { 'synod-key': 1, publicKey, unencrypted: toHex(seed) };
    }

    const cost = options.cost === undefined ? {} : { cost: options.cost };
    const encrypted = await encrypt({ secret: seed, passphrase, context: encryptionContextOf(publicKey), ...cost });
    return { 'synod-key': 1, publicKey, encrypted: { ...encrypted } };
  } finally {
    seed.fill(0);
  }
}

async function readKeyFile(path: string, rootOpensAny: boolean): Promise<{ text: string; wasShared: boolean }> {
  let file: FileHandle;
  try {
    // Non-blocking, so that a pipe of that name does not hang the start.
    file = await openFile(path, constants.O_RDONLY | constants.O_NONBLOCK);
  } catch (error) {
    if (errnoOf(error) === 'ENOENT') throw new KeyError('key-file-missing', { path });
    throw new KeyError('key-file-io', { path, errno: errnoOf(error) ?? 'unknown' });
  }

  try {
    // Check the open file and not its path, so that the same file is checked and read.
    const stats = await file.stat();
    if (!stats.isFile() || stats.size > fileBytesMax) throw new KeyError('key-file-invalid', { path });

    const secretMode = classifySecretMode(stats);
    if (secretMode === 'exposed') throw new KeyError('key-file-mode', { path, mode: formatMode(stats) });
    const wasShared = secretMode === 'widened';
    if (wasShared) await file.chmod(0o600);

    // Windows has no user ids. A container's secret belongs to root.
    const self = process.geteuid?.();
    const { uid } = stats;
    const hasTrustedOwner = self === undefined || uid === self || (secretMode === 'mounted' && uid === 0);
    const isSudo = rootOpensAny && self === 0;
    if (!hasTrustedOwner && !isSudo) throw new KeyError('key-file-owner', { path, owner: uid, self });

    const { bytes, unreadableSectors } = await readStoredRange(file, { at: 0, bytes: stats.size });
    if (unreadableSectors > 0) throw new KeyError('key-file-invalid', { path, problem: 'the disk cannot read it' });
    return { text: decodeTextFile(bytes), wasShared };
  } finally {
    await file.close();
  }
}
