// The one reader of the commands. Every file and stream that a person supplies comes in through this file, with a size
// limit. keys/text-file.ts has the rules for text and for JSON, which the node shares. A test forbids Node's own
// calls for reading in the rest of cli/.

import { closeSync, constants, createReadStream, openSync, readSync, statSync } from 'node:fs';
import { Socket } from 'node:net';
import type { Readable } from 'node:stream';
import type { z } from 'zod';
import { type Bytes, fromHex } from '../../crypto/bytes.ts';
import { InputError, parseJsonText, readTextFile, tooLargeError } from '../../keys/text-file.ts';

export {
  decodeTextStrictly,
  InputError,
  parseJsonText,
  readBoundedFile,
  readTextFile,
} from '../../keys/text-file.ts';

/** The name of standard input in messages. */
export const STANDARD_INPUT = 'standard input';

/** Returns the first bytes of a file, which tell its format. A shorter file is padded with zeros. */
export function readMagicBytes(file: string, length = 16): Uint8Array {
  const start = new Uint8Array(length);
  const fd = openSync(file, 'r');
  try {
    readSync(fd, start);
    return start;
  } finally {
    closeSync(fd);
  }
}

/** Yields the bytes of a file of any size, from `start` on. Opens the file only when the first chunk is wanted. */
export async function* readFileChunks(path: string, start?: number): AsyncGenerator<Buffer> {
  yield* createReadStream(path, { highWaterMark: 1 << 18, ...(start === undefined ? {} : { start }) });
}

/** Returns a stream that can be destroyed while it waits. A blocking read of a pipe would keep the process alive. */
export const openFileStream = (path: string): Readable =>
  statSync(path).isFIFO()
    ? new Socket({ fd: openSync(path, constants.O_RDONLY | constants.O_NONBLOCK), writable: false })
    : createReadStream(path);

/** Returns all bytes of standard input. Stops reading at the limit. @throws InputError */
export async function readStandardInput(bytesMax: number): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let total = 0;
  for await (const chunk of process.stdin as AsyncIterable<Buffer>) {
    total += chunk.length;
    if (total > bytesMax) throw tooLargeError(STANDARD_INPUT, bytesMax);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

/**
 * [EXACT-1] Returns the content of a JSON file. Throws if it is too large, inexact, or does not match the schema.
 * The caller supplies the error, because only the caller knows which command writes a correct file.
 */
export function readJsonFile<T>(
  file: string,
  schema: z.ZodType<T>,
  bytesMax: number,
  malformedError: (problem: string) => Error,
): T {
  let json: unknown;
  try {
    json = parseJsonText(readTextFile(file, bytesMax), file);
  } catch (error) {
    throw error instanceof InputError ? malformedError(error.problem) : error;
  }

  const parsed = schema.safeParse(json);
  if (!parsed.success) {
    const issue = parsed.error.issues[0];
    throw malformedError(`${issue?.path.join('.') || '(document)'}: ${issue?.message ?? 'invalid'}`);
  }
  return parsed.data;
}

/** Returns the content of a JSON file, or undefined if the file is missing, unreadable, or anything else. */
export function tryReadJsonFile<T>(file: string, schema: z.ZodType<T>, bytesMax: number): T | undefined {
  try {
    return readJsonFile(file, schema, bytesMax, (problem) => new Error(problem));
  } catch {
    return undefined;
  }
}

/** Decodes hex that a schema has already validated. */
export const fromCheckedHex = (text: string): Bytes => fromHex(text) ?? new Uint8Array(0);
