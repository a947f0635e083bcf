// [DMG-19] Finds damage in a key file without its passphrase, for `synod backup` and `synod node repair`.
//
// An unencrypted key must match the public key beside it. An encrypted key has no checksum that can be tested without
// the passphrase, but it can be compared with a sound copy. Each encryption draws a new salt, and so gives a new
// ciphertext. If two files share one of the two, they come from one encryption, and must be equal in every field.

import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { fileBytesMax } from '../../daemon/config.ts';
import { KeyError } from '../../keys/errors.ts';
import { openKeyFile } from '../../keys/key-file.ts';
import { readTextFile, tryReadJsonFile } from '../shared/input-files.ts';
import { inspectKeyFile } from '../shared/key-files.ts';

const encryptedKeySchema = z.looseObject({ encrypted: z.record(z.string(), z.unknown()) });

/** `soundCopies` are key files that are known to be sound, of this key or of others. @throws KeyError */
export async function assertKeyFileSound(path: string, soundCopies: readonly string[] = []): Promise<void> {
  inspectKeyFile(path);
  await openKeyFile(readTextFile(path, fileBytesMax), path).catch((error) => {
    const isEncrypted = error instanceof KeyError && error.code === 'key-passphrase-missing';
    if (!isEncrypted) throw error;
  });

  const own = tryReadJsonFile(path, encryptedKeySchema, fileBytesMax);
  if (own === undefined) return;

  const ofSameEncryption = soundCopies.flatMap((copyPath) => {
    const copy = tryReadJsonFile(copyPath, encryptedKeySchema, fileBytesMax);
    const isRelated = ['salt', 'ciphertext'].some((field) => own.encrypted[field] === copy?.encrypted[field]);
    return isRelated ? { copyPath, isEqual: isDeepStrictEqual(own, copy) } : [];
  });
  const other = ofSameEncryption.at(-1);
  if (other !== undefined && !ofSameEncryption.some(({ isEqual }) => isEqual))
    throw new KeyError('key-file-invalid', { path, problem: `it has changed since its backup ${other.copyPath}` });
}
