// Reads the files that a user passes to a command. Such a file may come from another organisation, so `readJsonFile`
// checks the size before it reads, and the schema before it returns. The caller supplies the error, because only the
// caller knows which command writes a correct file.

import { closeSync, existsSync, openSync, readSync, statSync } from 'node:fs';
import type { z } from 'zod';
import { type Bytes, fromHex } from '../../crypto/bytes.ts';
import { InexactJson, parsePortable } from '../../crypto/exact-json.ts';
import { readTextFile } from '../../keys/text-file.ts';
import { usageError } from './errors.ts';

/** Returns the first bytes of a file, which tell its format. */
export function readMagicBytes(file: string): Uint8Array {
  const start = new Uint8Array(16);
  const fd = openSync(file, 'r');
  try {
    readSync(fd, start);
    return start;
  } finally {
    closeSync(fd);
  }
}

/** [EXACT-1] Returns the content of a JSON file. Throws if it is too large, inexact, or does not match the schema. */
export function readJsonFile<T>(
  file: string,
  schema: z.ZodType<T>,
  bytesMax: number,
  malformedError: (problem: string) => Error,
): T {
  const size = statSync(file).size;
  if (size > bytesMax) throw malformedError(`${size} bytes are more than the limit of ${bytesMax}`);

  const text = readTextFile(file);
  if (text.includes('\uFFFD')) throw malformedError('not UTF-8');

  let json: unknown;
  try {
    json = parsePortable(text);
  } catch (error) {
    throw malformedError(error instanceof InexactJson ? error.message : 'not JSON');
  }

  const parsed = schema.safeParse(json);
  if (!parsed.success) {
    const issue = parsed.error.issues[0];
    throw malformedError(`${issue?.path.join('.') || '(document)'}: ${issue?.message ?? 'invalid'}`);
  }
  return parsed.data;
}

/** Throws if the file of --out exists. Call it before any other work. */
export function requireNewFile(out: string | undefined, flag = '--out'): void {
  if (out !== undefined && existsSync(out))
    throw usageError(`${flag} ${out}: the file already exists`, 'Give a new path.');
}

/** Decodes hex that a schema has already validated. */
export const fromCheckedHex = (text: string): Bytes => fromHex(text) ?? new Uint8Array(0);
