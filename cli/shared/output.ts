// Writes to standard output and standard error, for people and for pipes.
//
//   - `writeStdout` waits while the reader is slow, so a long stream does not fill the memory.
//   - If the reader has gone, as in `synod follow | head`, `writeStdout` throws ReaderGone, which ends the command
//     quietly.
//   - If standard output is a file and the disk is full, the partial write is removed and the command fails.
//   - `printNotice` writes to standard error, so that remarks never mix with the result.
//   - Colours appear only on a terminal, and only if NO_COLOR is not set.

import { once } from 'node:events';
import { fstatSync, ftruncateSync, writeSync } from 'node:fs';
import { CommandError } from './errors.ts';

/** Thrown when the reader of standard output has closed it (`synod follow | head`): not a failure. */
export class ReaderGone extends Error {
  override readonly name = 'ReaderGone';
}

let stdoutError: Error | undefined;

/**
 * Installs the error handlers of both streams. Call it once before any output, or a closed pipe ends the process with
 * a stack trace.
 */
export function installPipeHandling(): void {
  if (fstatSync(1).isFile()) process.stdout._write = (chunk, _, done) => done(appendOrRollBack(chunk));

  process.stdout.on('error', (error: NodeJS.ErrnoException) => {
    // EPIPE means that the reader has closed the pipe, and EIO that the terminal has closed.
    const isGone = error.code === 'EPIPE' || (error.code === 'EIO' && process.stdout.isTTY);
    const sentence = `standard output failed: ${error.message}`;
    stdoutError ??= isGone
      ? new ReaderGone()
      : new CommandError({ code: 'output', sentence, remedy: 'Check the disk of that file, and its free space.' });
    if (!isGone) process.exitCode = 1;
  });

  process.stderr.on('error', () => undefined);
}

/** Writes all bytes or none. Node's own stream takes a short write for a complete one. */
function appendOrRollBack(bytes: Uint8Array): Error | null {
  const { size } = fstatSync(1);
  let done = 0;
  try {
    while (done < bytes.length) done += writeSync(1, bytes, done);
    return null;
  } catch (error) {
    try {
      // Remove the partial write, unless the size shows that another process has written too.
      if (fstatSync(1).size === size + done) ftruncateSync(1, size);
    } catch {
      // The file is append-only.
    }
    return error as Error;
  }
}

/**
 * Resolves when the reader can take more. Throws ReaderGone once it has left, or `CommandError` if the write failed.
 */
export async function writeStdout(text: string | Uint8Array): Promise<void> {
  // `drain` never comes when the pipe breaks; `error` does, and `once` rejects on it.
  if (stdoutError === undefined && !process.stdout.write(text))
    await once(process.stdout, 'drain').catch(() => undefined);
  if (stdoutError !== undefined) throw stdoutError;
}

export const writeLine = (line: string): Promise<void> => writeStdout(`${line}\n`);

/** Writes progress or a remark to standard error, so that a pipe never reads it. */
export function printNotice(line: string): void {
  process.stderr.write(`${line}\n`);
}

export type Palette = ReturnType<typeof paletteFor>;

/**
 * Returns functions that colour text, or leave it unchanged if the stream is no terminal or NO_COLOR is set
 * (https://no-color.org).
 */
export function paletteFor(stream: { readonly isTTY?: boolean }) {
  const on = stream.isTTY === true && !process.env.NO_COLOR && process.env.TERM !== 'dumb';
  const paint = (code: number) => (text: string) => (on ? `\u001b[${code}m${text}\u001b[0m` : text);
  return { bold: paint(1), dim: paint(2), red: paint(31), green: paint(32), yellow: paint(33), cyan: paint(36) };
}

/** Returns one line for each row, with each column padded to its widest cell. */
export function formatTable(rows: readonly (readonly string[])[]): string[] {
  const widths: number[] = [];
  for (const row of rows)
    for (const [column, cell] of row.entries()) widths[column] = Math.max(widths[column] ?? 0, cell.length);
  return rows.map((row) =>
    row
      .map((cell, column) => cell.padEnd(widths[column] ?? 0))
      .join('  ')
      .trimEnd(),
  );
}
