// The one printer of the commands: writes to standard output and standard error, for people and for pipes. A test
// forbids the streams' own calls in the rest of cli/.
//
//   - One string is one line. Its control characters and line breaks are printed as escapes, so no file, peer or
//     application can add a line or steer the terminal. For several lines, pass an array.
//   - A command for people to copy is built with the tag `commandLine`, which quotes each value.
//   - `writeLine` waits while the reader is slow, so a long stream does not fill the memory.
//   - If the reader has gone, as in `synod follow | head`, `writeLine` throws ReaderGone, which ends the command
//     quietly.
//   - If standard output is a file and the disk is full, the partial write is removed and the command fails.
//   - `printNotice` writes to standard error, so that remarks never mix with the result. It hides the password of
//     each URL. A result may hold a user's data, and stays exact, so its command must hide the password of an address.
//   - Colours appear only on a terminal, and only if NO_COLOR is not set.

import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { fstatSync, ftruncateSync, writeSync } from 'node:fs';
import { escapeControls, jsonForDisplay } from '../../crypto/exact-text.ts';
import { hideUrlPasswords } from '../../crypto/url-passwords.ts';

export { commandLine, quoteWord } from '../../protocol/base/command-line.ts';

/** One line, or one line in each element. */
export type Lines = string | readonly string[];

/** Begins a colour that `paletteFor` has put into a line. The number is secret, so foreign text cannot set a colour. */
const COLOUR_MARK = `\u001b[${randomInt(2 ** 47)};`;

/** Returns the text that prints these lines, each with its end. */
export function renderLines(lines: Lines): string {
  const render = (line: string): string => `${line.split(COLOUR_MARK).map(escapeControls).join('\u001b[')}\n`;
  return typeof lines === 'string' ? render(lines) : lines.map(render).join('');
}

/** Thrown when the reader of standard output has closed it (`synod follow | head`): not a failure. */
export class ReaderGone extends Error {
  override readonly name = 'ReaderGone';
}

/** Thrown when a write to standard output has failed for any other reason, such as a full disk. */
export class OutputError extends Error {
  override readonly name = 'OutputError';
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
    stdoutError ??= isGone ? new ReaderGone() : new OutputError(`standard output failed: ${error.message}`);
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

/** Resolves when the reader can take more. Throws ReaderGone once it has left, or OutputError if the write failed. */
async function writeStdout(text: string): Promise<void> {
  // `drain` never comes when the pipe breaks; `error` does, and `once` rejects on it.
  if (stdoutError === undefined && !process.stdout.write(text))
    await once(process.stdout, 'drain').catch(() => undefined);
  if (stdoutError !== undefined) throw stdoutError;
}

/** Prints a command's result. Waits and throws as `writeStdout` does. */
export const writeLine = (lines: Lines): Promise<void> => writeStdout(renderLines(lines));

/** Prints a command's result as JSON, in one line unless `indent` is given. */
export const writeJson = (value: unknown, indent?: number): Promise<void> =>
  writeStdout(`${jsonForDisplay(value, indent)}\n`);

/** Prints to standard output without waiting, for a service that must go on whatever its reader does. */
export function printProgress(lines: Lines): void {
  if (stdoutError === undefined) process.stdout.write(renderLines(lines));
}

/** Writes progress or a remark to standard error, so that a pipe never reads it. */
export function printNotice(lines: Lines): void {
  process.stderr.write(hideUrlPasswords(renderLines(lines)));
}

/** Writes whole lines to standard error. The caller has escaped their control characters. */
export function printEscapedText(text: string): void {
  process.stderr.write(text);
}

export type Palette = ReturnType<typeof paletteFor>;

/**
 * Returns functions that colour text, or leave it unchanged if the stream is no terminal or NO_COLOR is set
 * (https://no-color.org).
 */
export function paletteFor(stream: { readonly isTTY?: boolean }) {
  const on = stream.isTTY === true && !process.env.NO_COLOR && process.env.TERM !== 'dumb';
  const paint = (code: number) => (text: string) => (on ? `${COLOUR_MARK}${code}m${text}${COLOUR_MARK}0m` : text);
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
