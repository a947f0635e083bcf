// Turns the text of a key file into a key, and decrypts it if necessary. keystore.ts describes the format and reads the
// file. This part needs no file system, so the SDK can use it in a browser too.
//
// The public key is derived from the secret again and compared with the stated one, so an edited file cannot pass for
// another key. No error quotes the text, which may hold the secret.

import * as z from 'zod/mini';
import { equalBytes, fromHex } from '../crypto/bytes.ts';
import { decryptEnvelope } from '../crypto/encrypt.ts';
import { KeyError } from './errors.ts';
import { SecretKey } from './keypair.ts';

const hex32 = z.string().check(z.regex(/^[0-9a-f]{64}$/));
const keyFileSchema = z.union([
  // crypto/encrypt.ts parses the envelope, just as strictly.
  z.strictObject({ 'synod-key': z.literal(1), publicKey: hex32, encrypted: z.record(z.string(), z.unknown()) }),
  z.strictObject({ 'synod-key': z.literal(1), publicKey: hex32, unencrypted: hex32 }),
]);
export type KeyFile = z.infer<typeof keyFileSchema>;

export interface LoadedKey {
  readonly secret: SecretKey;
  /** False if the file holds the secret in plain hex. The operator should be warned about that. */
  readonly encrypted: boolean;
  /** True if the file's group had access until now. */
  readonly wasShared?: boolean;
}

export type AskPassphrase = () => Promise<string>;

/** [KEY-3] Returns the key if its halves match. Otherwise throws a KeyError that names `path`. */
export async function openKeyFile(text: string, path: string, passphrase?: AskPassphrase): Promise<LoadedKey> {
  const file = parseKeyFile(text, path);
  const seed = 'unencrypted' in file ? fromHex(file.unencrypted) : await decryptSeed(file, path, passphrase);
  if (seed === undefined) throw new KeyError('key-file-invalid', { path });

  try {
    const secret = SecretKey.fromSeed(seed);
    const stated = fromHex(file.publicKey);
    if (stated === undefined || !equalBytes(stated, secret.publicKey)) throw new KeyError('key-mismatch', { path });
    return { secret, encrypted: 'encrypted' in file };
  } finally {
    seed.fill(0);
  }
}

async function decryptSeed(
  file: Extract<KeyFile, { encrypted: unknown }>,
  path: string,
  askPassphrase: AskPassphrase | undefined,
): Promise<Uint8Array> {
  if (askPassphrase === undefined) throw new KeyError('key-passphrase-missing', { path });
  const opened = await decryptEnvelope(file.encrypted, {
    passphrase: await askPassphrase(),
    context: encryptionContextOf(file.publicKey),
  });
  if ('secret' in opened) return opened.secret;

  const { refused } = opened;
  throw new KeyError(refused === 'decrypt-wrong-passphrase-or-damaged' ? 'key-passphrase' : 'key-file-invalid', {
    path,
    refused,
  });
}

export function encryptionContextOf(publicKey: string): string {
  return `synod-key:${publicKey}`;
}

/** Hides the parser's error messages, because they quote the file's content. */
function parseKeyFile(text: string, path: string): KeyFile {
  let value: unknown;
  try {
    value = JSON.parse(text.trim());
  } catch {
    throw new KeyError('key-file-invalid', { path });
  }

  const parsed = keyFileSchema.safeParse(value);
  if (!parsed.success) throw new KeyError('key-file-invalid', { path });
  return parsed.data;
}
