// Creates, inspects, encrypts and decrypts key files for the commands. keys/keystore.ts defines the format.
//
// A key file states its public key in the clear, so `inspectKeyFile` needs no passphrase, but also proves nothing.
// `rewriteKeyFile` writes a new file, opens it as a test, and only then renames it over the old one. A failure on the
// way leaves the old file in place.

import { randomUUID } from 'node:crypto';
import { existsSync, realpathSync, renameSync, rmSync } from 'node:fs';
import { dirname } from 'node:path';
import { Option } from 'commander';
import { z } from 'zod';
import type { Bytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { passphraseSource } from '../../daemon/config.ts';
import { errnoOf, KeyError } from '../../keys/errors.ts';
import { syncDirectory } from '../../keys/exclusive-file.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { loadKey, saveKey } from '../../keys/keystore.ts';
import type { PassphraseSource } from '../../keys/passphrase.ts';
import { announceSecretAccess } from '../../keys/secret-access.ts';
import { isSystemErrorOf } from '../../protocol/base/system-error.ts';
import { usageError } from './errors.ts';
import { fromCheckedHex, InputError, parseJsonText, readTextFile } from './input-files.ts';
import { resolveLinks } from './links.ts';
import { quoteWord } from './output.ts';
import { planOutput } from './output-files.ts';
import { asksKeyboard, readOrPromptPassphrase } from './passphrase.ts';
import { looksLikeHash, parseHash, parseOrThrow } from './values.ts';

const fileBytesMax = 8192;

/** Returns the public key that the file states. Only opening the file would verify it. */
export function inspectKeyFile(path: string): { readonly publicKey: string; readonly encrypted: boolean } {
  announceSecretAccess();
  const schema = z.object({
    'synod-key': z.literal(1),
    publicKey: z
      .string()
      .regex(/^[0-9a-f]{64}$/i)
      .toLowerCase(),
    encrypted: z.unknown().optional(),
  });

  try {
    const { publicKey, encrypted } = schema.parse(parseJsonText(readTextFile(path, fileBytesMax), path));
    return { publicKey, encrypted: encrypted !== undefined };
  } catch (error) {
    const errno = errnoOf(error);
    if (isSystemErrorOf(error, 'unreadable'))
      throw new KeyError('key-file-invalid', { path, problem: 'the disk cannot read it' });
    if (errno !== undefined && isSystemErrorOf(error, 'denied', 'detached'))
      throw new KeyError('key-file-io', { path, errno });
    // Show only a position. The parsers' other messages may quote the file's content.
    if (error instanceof InputError && /^not (JSON|UTF)/.test(error.problem))
      throw new KeyError('key-file-invalid', { path, problem: error.problem });
    throw new KeyError(errno === 'ENOENT' ? 'key-file-missing' : 'key-file-invalid', { path });
  }
}

/** Returns undefined if the key file is missing or unreadable. A diagnosis must work in that case too. */
export function tryInspectKeyFile(path: string): ReturnType<typeof inspectKeyFile> | undefined {
  try {
    return inspectKeyFile(path);
  } catch {
    return undefined;
  }
}

/**
 * Returns the secret key in this file. If the file is encrypted, the passphrase comes from `passphraseFile`, the
 * environment or the keyboard. Under sudo it opens the key of any user, and the command keeps root's rights, because
 * its other files may be closed to that user.
 */
export async function openKeyFile(path: string, passphraseFile: string | undefined): Promise<SecretKey> {
  const passphrase = await choosePassphraseSource(path, passphraseFile);
  const isSudo = process.geteuid?.() === 0 && existsSync(path);
  const { secret } = await loadKey({ path: isSudo ? resolveLinks(path) : path, passphrase, rootOpensAny: true });
  return secret;
}

/** Replaces the file by one with the same key under this passphrase, or under none. */
export async function rewriteKeyFile(link: string, secret: SecretKey, passphrase: string | null): Promise<void> {
  // If a link were replaced, its target would keep the old content.
  const path = realpathSync(link);
  const draft = `${path}.${randomUUID()}.new`;
  try {
    await writeKeyFile(draft, secret, passphrase);
    // Check that the new file is readable before it replaces the key.
    await loadKey({ path: draft, ...(passphrase === null ? {} : { passphrase: fixedPassphraseSource(passphrase) }) });
    renameSync(draft, path);
    // A power loss must not bring the old file back.
    await syncDirectory(dirname(path));
  } finally {
    rmSync(draft, { force: true });
  }
}

/** Throws unless a new key file can be created at this path. Call it before a passphrase is asked for. */
export function requireNewKeyPath(path: string): void {
  if (existsSync(path)) throw new KeyError('key-file-exists', { path });
  planOutput('the key file', path);
}

/** Creates a key file, unencrypted if `passphrase` is null. */
export async function writeKeyFile(path: string, secret: SecretKey, passphrase: string | null): Promise<void> {
  await saveKey(
    passphrase === null
      ? { path, secret, protection: 'none' }
      : { path, secret, protection: 'encrypted', passphrase: fixedPassphraseSource(passphrase) },
  );
}

async function choosePassphraseSource(path: string, passphraseFile: string | undefined): Promise<PassphraseSource> {
  if (!asksKeyboard(passphraseFile)) return passphraseSource(passphraseFile ?? null);
  const ask = async () => (await readOrPromptPassphrase({ file: undefined, purpose: path, isNew: false })) ?? '';
  return { from: 'ask', ask };
}

const fixedPassphraseSource = (passphrase: string): PassphraseSource => ({ from: 'ask', ask: async () => passphrase });

/** Returns a public key, given in hex, or as the path of a key file or of OpenSSH's file `.pub`. Opens no secret. */
export function resolvePublicKey(text: string): Bytes {
  const key = looksLikeHash(text)
    ? parseOrThrow('the public key', text, parseHash)
    : (readSshPublicKey(text) ?? fromCheckedHex(inspectKeyFile(text).publicKey));
  const validity = native.admitKey(key);
  if (validity !== 'ok') throw usageError(`${text}: no key that a member may have (${validity})`);
  return key;
}

function readSshPublicKey(path: string): Bytes | undefined {
  if (!path.endsWith('.pub')) return undefined;
  const blob = /^ssh-ed25519 (\S{68})(\s|$)/.exec(readTextFile(path, fileBytesMax).trimStart())?.[1];
  if (blob === undefined)
    throw usageError(`${path} is not a key of the type ssh-ed25519`, 'Run `ssh-keygen -t ed25519`.');
  return Uint8Array.from(Buffer.from(blob, 'base64').subarray(-32));
}

export const signWithOption = () =>
  new Option(
    '--sign-with <program>',
    'sign with an HSM or other external signer, through `ssh-agent` or this program (docs/how-to/sign-in-a-device.md); --key is then the ' +
      'public key, in hex or as a file .pub',
  ).conflicts('passphraseFile');

/** Returns the key of an operator or an issuer, as `--key` and `--sign-with` name it. */
export async function openSigningKey(options: { key: string; signWith?: string; passphraseFile?: string }) {
  const { key, signWith: program, passphraseFile } = options;
  if (program !== undefined) return { publicKey: resolvePublicKey(key), program };
  if (looksLikeHash(key) || key.endsWith('.pub'))
    throw usageError(`--key ${quoteWord(key)} is only a public key`, 'Add --sign-with.');
  return openKeyFile(key, passphraseFile);
}
