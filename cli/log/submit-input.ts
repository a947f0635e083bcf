// Reads the transactions of `synod submit` from arguments, files or standard input.
//
// An ordered transaction cannot be taken back, so a misread input must never be sent (EXACT-1). With `--lines`, an
// input must be UTF-8 with LF or CR LF at the end of each line. Other input is refused, because nobody can tell which
// bytes its author meant. `--hex` submits any bytes.
//
// `check` reads every input that can be read twice, before the first transaction is sent. Only the lines of a pipe are
// checked as they arrive.

import { existsSync, fstatSync, statSync } from 'node:fs';
import type { Readable } from 'node:stream';
import { type Bytes, fromHex } from '../../crypto/bytes.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';
import { storedParameters } from '../../protocol/chain/genesis.ts';
import { CommandError, EXIT, usageError } from '../shared/errors.ts';
import {
  decodeTextStrictly,
  openFileStream,
  readBoundedFile,
  readFileChunks,
  readStandardInput,
  STANDARD_INPUT,
} from '../shared/input-files.ts';
import { printNotice, quoteWord } from '../shared/output.ts';

/** The largest transaction of any chain, in hex and in UTF-16, with room for line breaks. */
const INPUT_BYTES_MAX = 8 * storedParameters.transactionBytesMax;
/** The limit of an input that is kept in memory: a file on standard input, which cannot be read twice, or UTF-16. */
const KEPT_INPUT_BYTES_MAX = 64 << 20;
const USE_HEX = 'To submit other bytes, write each transaction in hex, and give --hex.';

/** The place of a transaction in the input. Without `argument` and `file`, the place is in standard input. */
export interface InputPlace {
  readonly argument?: number;
  readonly file?: string;
  readonly line?: number;
}

export interface InputTransaction {
  readonly bytes: Bytes;
  readonly origin: InputPlace;
}

interface InputOptions {
  readonly file?: readonly string[];
  readonly lines?: true;
  readonly hex?: true;
}

interface Source {
  readonly canBeReadTwice: boolean;
  read(): AsyncIterable<InputTransaction> | Iterable<InputTransaction>;
}

type Chunks = AsyncIterable<Buffer> | Iterable<Buffer>;

export function describeOrigin({ argument, file = STANDARD_INPUT, line }: InputPlace): string {
  if (argument !== undefined) return `argument ${argument}`;
  return line === undefined ? file : `line ${line} of ${file}`;
}

export class SubmitInput {
  readonly #sources: Source[] = [];
  readonly #streams: Readable[] = [];
  readonly #options: InputOptions;

  private constructor(options: InputOptions) {
    this.#options = options;
  }

  /** Reads each input that is one transaction, and finds the files of lines. */
  static async open(args: readonly string[], options: InputOptions): Promise<SubmitInput> {
    refuseFileNames(args, options);
    const input = new SubmitInput(options);

    for (const [index, arg] of args.entries()) input.#addWhole(Buffer.from(arg), { argument: index + 1 });
    for (const file of options.file ?? []) input.#addFile(file);
    if (input.#sources.length === 0) await input.#addStandardInput();
    return input;
  }

  #addFile(file: string): void {
    if (!this.#options.lines) return this.#addWhole(readBoundedFile(file, INPUT_BYTES_MAX), { file });

    const stats = statSync(file);
    // A folder then fails in `check`.
    const isStream = !stats.isFile() && !stats.isDirectory();
    this.#addLines({ file }, !isStream, () => (isStream ? this.#track(openFileStream(file)) : readFileChunks(file)));
  }

  async #addStandardInput(): Promise<void> {
    if (process.stdin.isTTY) printNotice('reading standard input; end with Ctrl-D');
    if (!this.#options.lines) return this.#addWhole(await readStandardInput(INPUT_BYTES_MAX), {});

    const stats = fstatSync(0);
    if (!stats.isFile() || stats.size > KEPT_INPUT_BYTES_MAX)
      return this.#addLines({}, false, () => this.#track(process.stdin));
    const content = await readStandardInput(KEPT_INPUT_BYTES_MAX);
    this.#addLines({}, true, () => [content]);
  }

  #addWhole(content: Buffer, origin: InputPlace): void {
    const { hex } = this.#options;
    const bytes = hex
      ? decodeHex(decodeTextStrictly(content, describeOrigin(origin)).replaceAll(/\s/g, ''), origin)
      : content;
    this.#sources.push({ canBeReadTwice: true, read: () => [{ bytes, origin }] });
  }

  #addLines(origin: InputPlace, canBeReadTwice: boolean, open: () => Chunks): void {
    this.#sources.push({ canBeReadTwice, read: () => readLines(open(), origin, this.#options.hex === true) });
  }

  #track(stream: Readable): Readable {
    this.#streams.push(stream);
    return stream;
  }

  /** Throws if an input that can be read twice has a transaction that `read` would refuse. Returns the largest size. */
  async check(bytesMax: number): Promise<number> {
    let largest = 0;
    for (const source of this.#sources.filter(({ canBeReadTwice }) => canBeReadTwice))
      for await (const transaction of source.read())
        largest = Math.max(largest, requireSize(transaction, bytesMax).bytes.length);
    return largest;
  }

  /** Yields all transactions in order. `bytesMax` is a function, because a reconfiguration may change the limit. */
  async *read(bytesMax: () => number): AsyncGenerator<InputTransaction> {
    for (const source of this.#sources)
      for await (const transaction of source.read()) yield requireSize(transaction, bytesMax());
  }

  /** Ends the wait for more input. A pending `read` then throws. */
  close(): void {
    for (const stream of this.#streams) stream.destroy();
  }
}

/** A forgotten `--file`, or a shell's `--file *.txt`, would order the names of files instead of their content. */
function refuseFileNames(args: readonly string[], { lines, file }: InputOptions): void {
  const name = args.find((arg) => lines || (file !== undefined && existsSync(arg)));
  if (name === undefined) return;
  throw usageError(
    `${name} would be submitted as text, and not read as a file`,
    `To read it, write --file ${quoteWord(name)}. To submit this text, leave out --lines and --file.`,
  );
}

function requireSize(transaction: InputTransaction, bytesMax: number): InputTransaction {
  const { bytes, origin } = transaction;
  if (bytes.length > bytesMax) throw tooLargeError(origin, `the chain's transactionBytesMax, ${bytesMax} bytes`);
  if (bytes.length > 0) return transaction;
  throw new CommandError({
    refused: 'transaction-empty',
    exit: EXIT.failure,
    sentence: `${describeOrigin(origin)} is empty`,
    remedy: 'A transaction has at least one byte.',
  });
}

const tooLargeError = (origin: InputPlace, limit: string): CommandError =>
  new CommandError({
    refused: 'transaction-too-large',
    exit: EXIT.failure,
    sentence: `${describeOrigin(origin)} is larger than ${limit}`,
    remedy: 'Check that this is the right input, or split the transaction.',
  });

/** [EXACT-1] Yields the bytes of each line. Leaves out only line ends, empty lines and a leading byte order mark. */
async function* readLines(chunks: Chunks, input: InputPlace, isHex: boolean): AsyncGenerator<InputTransaction> {
  let line = 0;
  for await (const raw of splitLines(isHex ? convertUtf16(chunks, describeOrigin(input)) : chunks)) {
    line += 1;
    const origin = { ...input, line };
    const latin1 = line === 1 ? raw.replace(/^\xef\xbb\xbf/, '') : raw;
    const bytes = Buffer.from(latin1, 'latin1');

    const ambiguity = AMBIGUITIES.find(([pattern]) => pattern.test(latin1));
    if (ambiguity !== undefined) throw encodingError(origin, ambiguity[1]);
    if (bytes.length > INPUT_BYTES_MAX) throw tooLargeError(origin, 'any transaction');
    const text = decodeUtf8(bytes);
    if (text === undefined)
      throw encodingError(origin, 'is not UTF-8; it may have a legacy encoding, such as Windows-1252');

    if (!isHex && /^\s+$/.test(text))
      throw usageError(
        `${describeOrigin(origin)} has only white space, so it may be an empty line or a transaction`,
        `Delete that line. ${USE_HEX}`,
      );

    const transaction = isHex ? decodeHex(text.trim(), origin) : bytes;
    if (transaction.length > 0) yield { bytes: transaction, origin };
  }
}

/** Bytes that show a misread file, each with its cause. A line is tested without its end, in Latin-1. */
const AMBIGUITIES: readonly (readonly [RegExp, string])[] = [
  [/^(\xff\xfe\0\0|\0\0\xfe\xff)/, 'is UTF-32'],
  [/^(\xff\xfe|\xfe\xff)/, 'is UTF-16'],
  [/\0/, 'has a zero byte, as in a binary file, or in UTF-16 or UTF-32 without a byte order mark'],
  [/\r/, 'has a carriage return (CR) without a line feed, which may or may not end a line'],
  [/\xef\xbb\xbf/, 'has a byte order mark, as in files that were joined'],
  // biome-ignore lint/suspicious/noControlCharactersInRegex: `copy` of Windows appends this byte to joined files
  [/\x1a$/, 'ends with Ctrl-Z, as in files that Windows has joined'],
];

const encodingError = (origin: InputPlace, problem: string): CommandError =>
  new CommandError({
    code: 'input-encoding',
    sentence: `${describeOrigin(origin)} ${problem}`,
    remedy: `Save the input as UTF-8 text, with LF or CR LF at the end of each line. ${USE_HEX}`,
  });

/** Yields lines in Latin-1, which has one character for each byte. Ends with a line that exceeds every limit. */
async function* splitLines(chunks: Chunks): AsyncGenerator<string> {
  let rest = '';
  for await (const chunk of chunks) {
    const lines = chunk.toString('latin1').split('\n');
    lines[0] = rest + lines[0];
    rest = lines.pop()!;
    for (const line of lines) yield line.replace(/\r$/, '');
    // Leave room for a byte order mark.
    if (rest.length > INPUT_BYTES_MAX + 3) break;
  }
  yield rest;
}

/** Yields UTF-16 with a byte order mark as UTF-8, and other input unchanged. Hex means the same in both. */
async function* convertUtf16(input: Chunks, source: string): AsyncGenerator<Buffer> {
  const utf16: Buffer[] = [];
  let size = 0;
  for await (const chunk of input) {
    const isUtf16 = utf16.length > 0 || (size === 0 && /^(fffe|feff)/.test(chunk.toString('hex', 0, 2)));
    size += chunk.length;
    if (!isUtf16) yield chunk;
    else if (size <= KEPT_INPUT_BYTES_MAX) utf16.push(chunk);
    else throw usageError(`${source} is UTF-16, and too large to convert`, 'Save it as UTF-8.');
  }
  yield Buffer.from(decodeTextStrictly(Buffer.concat(utf16), source));
}

function decodeHex(text: string, origin: InputPlace): Bytes {
  const bytes = fromHex(text);
  if (bytes !== undefined) return bytes;
  throw usageError(`${describeOrigin(origin)} is not hex`, 'Give two hex digits for each byte, without 0x.');
}
