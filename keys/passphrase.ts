// Reads the passphrase of a key file: from a file, from an environment variable, or from a prompt. A command-line
// argument is not a source, since every user of the host can see it.
//
// A variable is erased as it is read, so that no child process inherits it. A second read then finds nothing: use
// `cachedPassphraseSource` if several keys share the passphrase.

import { closeSync, openSync, readFileSync, writeSync } from 'node:fs';
import { errnoOf, KeyError } from './errors.ts';
import type { AskPassphrase } from './key-file.ts';
import { announceSecretAccess } from './secret-access.ts';
import { decodeTextFile, InputError, readBoundedFile } from './text-file.ts';

export type PassphraseSource =
  /**
   * The first line of a file, such as a mounted secret. Its mode is not checked: container runtimes mount secrets as
   * world-readable files in a private file system.
   */
  | { readonly from: 'file'; readonly path: string; readonly isSecondLine?: true }
  /** Erased from the environment when it is read, so that no child process inherits it: read it once. */
  | { readonly from: 'environment'; readonly name: string }
  /** A prompt, or a secret manager. */
  | { readonly from: 'ask'; readonly ask: AskPassphrase };

const passphraseBytesMax = 4096;
const fileBytesMax = 1 << 20;

/**
 * Returns the passphrase from its source. An empty or overlong one counts as missing.
 * @throws KeyError key-passphrase-missing, key-passphrase-encoding, key-file-io
 * @throws InputError input-too-large
 */
export async function readPassphrase(source: PassphraseSource): Promise<string> {
  announceSecretAccess();
  const passphrase = await readFromSource(source);
  if (!passphrase || passphrase.length > passphraseBytesMax)
    throw new KeyError('key-passphrase-missing', { from: source.from });

  // [EXACT-1] Every invalid byte has become this character, so other passphrases would open the key too.
  if (passphrase.includes('\uFFFD')) throw new KeyError('key-passphrase-encoding', { from: source.from });
  return passphrase;
}

/** Blanks, control characters, and all others that a screen does not show, such as the empty Braille pattern. */
const INVISIBLE = /[\p{White_Space}\p{Cc}\p{Cf}\p{Default_Ignorable_Code_Point}\u2800]/u;

const CHARACTER_NAMES: Readonly<Record<string, string>> = {
  ' ': 'space',
  '\t': 'tab',
  '\n': 'line feed',
  '\r': 'carriage return',
  '\u00A0': 'no-break space',
  '\u200B': 'zero width space',
};

/**
 * [KEY-7] Returns the passphrase for a new key. A person who reads it would miss an invisible character at its end,
 * and could never open the key. The error names that character, which is then no part of any passphrase.
 * @throws KeyError key-passphrase-end, or an error of `readPassphrase`
 */
export async function readNewPassphrase(source: PassphraseSource): Promise<string> {
  const passphrase = await readPassphrase(source);
  const last = [...passphrase].at(-1) ?? '';
  if (!INVISIBLE.test(last)) return passphrase;

  const codePoint = `U+${last.codePointAt(0)!.toString(16).toUpperCase().padStart(4, '0')}`;
  const origin =
    source.from === 'file' ? { path: source.path } : source.from === 'environment' && { variable: source.name };
  throw new KeyError('key-passphrase-end', { [CHARACTER_NAMES[last] ?? 'character']: codePoint, ...origin });
}

/** The same passphrase for several keys. The source is read when the first encrypted key needs it, and never again. */
export function cachedPassphraseSource(source: PassphraseSource): PassphraseSource {
  let passphrase: Promise<string> | undefined;
  return { from: 'ask', ask: () => (passphrase ??= readPassphrase(source)) };
}

/** Returns the passphrase without a byte order mark or a line ending. */
async function readFromSource(source: PassphraseSource): Promise<string> {
  switch (source.from) {
    case 'file':
      return decodeTextFile(readBytes(source.path)).split(/\r?\n/, 2)[source.isSecondLine ? 1 : 0] ?? '';
    case 'environment': {
      const value = process.env[source.name] ?? '';
      delete process.env[source.name];
      if (value !== '' && process.platform === 'linux') eraseFromProcEnviron(source.name);
      // `$(cat FILE)` keeps the byte order mark and the carriage return.
      return value.replace(/^\uFEFF|\r$/g, '');
    }
    case 'ask':
      return source.ask();
  }
}

/**
 * Overwrites the variable in the initial environment, which /proc/PID/environ shows even after a deletion.
 * These bytes are in the process's own memory, and nothing refers to a deleted variable.
 */
function eraseFromProcEnviron(name: string): void {
  try {
    const entries = readFileSync('/proc/self/environ', 'latin1').split('\0');
    // proc(5): `env_start` is the 50th field. The second one may hold spaces.
    const stat = readFileSync('/proc/self/stat', 'latin1');
    let at = Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[50 - 3]);

    const memory = openSync('/proc/self/mem', 'r+');
    try {
      for (const entry of entries) {
        if (entry.startsWith(`${name}=`)) writeSync(memory, Buffer.alloc(entry.length), 0, entry.length, at);
        at += entry.length + 1;
      }
    } finally {
      closeSync(memory);
    }
  } catch {
    // If the kernel forbids this, the variable stays readable for this user and for root.
  }
}

function readBytes(path: string): Buffer {
  try {
    return readBoundedFile(path, fileBytesMax);
  } catch (error) {
    if (error instanceof InputError) throw error;
    throw new KeyError('key-file-io', { path, errno: errnoOf(error) ?? 'unknown' });
  }
}
