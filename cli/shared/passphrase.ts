// Reads the passphrase of a key from a file, from SYNOD_PASSPHRASE or from the keyboard, in that order of preference.
//
// No command takes a passphrase as an argument, because every user of the host can read arguments in the process list.
// The keyboard is asked only on a terminal, without echo, so a script fails instead of waiting for ever.

import { createInterface } from 'node:readline';
import { passphraseSource } from '../../daemon/config.ts';
import { readNewPassphrase, readPassphrase } from '../../keys/passphrase.ts';
import { announceSecretAccess } from '../../keys/secret-access.ts';
import { usageError } from './errors.ts';

export interface PassphraseRequest {
  readonly file: string | undefined;
  /** Shown in the prompt. */
  readonly purpose: string;
  /** A new passphrase is asked for twice. */
  readonly isNew: boolean;
}

/** True if neither this file nor the environment gives the passphrase. The environment gives it only once. */
export const asksKeyboard = (file: string | undefined): boolean => file === undefined && !process.env.SYNOD_PASSPHRASE;

/** Returns undefined if no passphrase was given and there is no terminal. */
export async function readOrPromptPassphrase({ file, purpose, isNew }: PassphraseRequest): Promise<string | undefined> {
  // A new passphrase is checked here, before the command has changed any file.
  const read = isNew ? readNewPassphrase : readPassphrase;
  if (!asksKeyboard(file)) return read(passphraseSource(file ?? null));
  if (!process.stdin.isTTY || !process.stderr.isTTY) return undefined;

  const typed = await promptHidden(`Passphrase for ${purpose}: `);
  if (typed === '') throw usageError('the passphrase is empty', 'Use --unencrypted to keep the key without one.');
  const passphrase = await read({ from: 'ask', ask: async () => typed });
  if (isNew && (await promptHidden('The same again: ')) !== typed)
    throw usageError('the two passphrases differ', 'Try again.');
  return passphrase;
}

export async function requirePassphrase(question: PassphraseRequest): Promise<string> {
  const passphrase = await readOrPromptPassphrase(question);
  if (passphrase !== undefined) return passphrase;
  throw usageError(
    `${question.purpose} needs a passphrase and there is no terminal to ask for it`,
    'Give --passphrase-file FILE or set SYNOD_PASSPHRASE.',
  );
}

/** Returns the passphrase for a new key, or null for `--unencrypted`. */
export const readNewKeyPassphrase = async (
  options: { readonly unencrypted?: true; readonly passphraseFile?: string },
  purpose = 'the new key',
) => (options.unencrypted ? null : requirePassphrase({ file: options.passphraseFile, purpose, isNew: true }));

/** Reads a line from the terminal without showing it. */
export async function promptHidden(prompt: string, what = 'passphrase'): Promise<string> {
  announceSecretAccess();

  // Without an output nothing is echoed. Ctrl-C and Ctrl-D end the lines.
  const lines = createInterface({ input: process.stdin, terminal: true, historySize: 0 });
  process.stderr.write(prompt);
  const { value } = await lines[Symbol.asyncIterator]().next();
  lines.close();
  process.stderr.write('\n');

  if (value === undefined) throw usageError(`no ${what} was given`, 'Try again.');
  return value;
}
