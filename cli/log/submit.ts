// `synod submit`: submits transactions from arguments, files or standard input, and prints one line for each.
//
// The transactions are pipelined: the command does not wait for one answer before it sends the next. One client session
// orders them as given, and the lines are printed in that order too. The number of unanswered transactions is bounded,
// so endless input does not fill the memory.
//
// `--wait` selects what a line means:
//   accepted    One replica has taken the transaction. This proves nothing.
//   committed   A verified receipt proves the transaction's position in the chain.
//   outcome     A verified proof also shows whether the application applied or refused the transaction.
// A timeout is no refusal: the transaction may still be ordered, and a second `submit` would then order it twice.

import { createReadStream, readFileSync, writeFileSync } from 'node:fs';
import { buffer } from 'node:stream/consumers';
import { setTimeout as pause } from 'node:timers/promises';
import { Option } from 'commander';
import {
  type Client,
  ClientError,
  dropEpochs,
  fetchOutcomeProof,
  type ProvenOutcome,
  type Receipt,
  verifyOutcomeProof,
} from '../../client/index.ts';
import { describeOutcome } from '../../client/proofs/describe-outcome.ts';
import { type Bytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { jsonForDisplay } from '../../crypto/exact-text.ts';
import { native } from '../../crypto/native.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { decodeTextFile } from '../../keys/text-file.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { resolveMemberUrl, withClient, withTimeout } from '../shared/clients.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { openKeyFile } from '../shared/key-files.ts';
import { announceDefaultTarget, findNetwork, type Network, networkCommand, readNetwork } from '../shared/network.ts';
import { collectValues, type OptionsOf, passphraseFileOption, timeoutOption } from '../shared/options.ts';
import { printNotice, writeLine } from '../shared/output.ts';

/** The limit of unanswered transactions, which bounds memory on endless input. */
const unansweredMax = 8192;
const RETRY_MS = 500;

const define = () =>
  networkCommand('submit')
    .summary('submit transactions, and wait until they are committed')
    .description(
      'Submit transactions, and wait until they are committed. The command prints the block height, the index in ' +
        'the block and the SHA-256 of each transaction. Without arguments or --file, it reads standard input.',
    )
    .argument('[transaction...]', 'each argument is submitted as one transaction, as UTF-8 text unless you give --hex')
    .option(
      '--file <file>',
      'submit the whole content of this file as one transaction; repeat for several',
      collectValues,
    )
    .option(
      '--lines',
      'submit the bytes of each line of the files, or of standard input, as a separate transaction; ' +
        'line endings (LF or CR LF), empty lines and a leading UTF-8 byte order mark are left out',
    )
    .option('--hex', 'decode each transaction from hex before submitting it')
    .option(
      '--key <file>',
      'the key file of the client that signs the submission (default: client.key in the directory of --network)',
    )
    .addOption(passphraseFileOption())
    .option(
      '--observer <url>',
      'submit through the observer at this ws:// or wss:// address instead of the members; repeat for several',
      collectValues,
    )
    .option(
      '--receipt <file>',
      'save the proof that the transaction is in the chain (its receipt) to this file, for `synod verify`; with ' +
        '--wait outcome, save the proof of its result instead; only for a single transaction',
    )
    .option(
      '--lean',
      'make the receipt smaller by leaving out the proofs of past reconfigurations; `synod verify` then needs ' +
        '--epochs',
    )
    .addOption(
      new Option(
        '--wait <what>',
        '`accepted` waits until one replica has the transaction in its mempool; `committed` waits until it is in a ' +
          "decided block; `outcome` also waits until a quorum has signed the application's result, and exits with 1 " +
          'if the application refused the transaction',
      )
        .choices(['accepted', 'committed', 'outcome'])
        .default('committed'),
    )
    .addOption(timeoutOption('how long to wait for each transaction', '30s'))
    .option('--json', 'print JSON, one line for each transaction')
    .addHelpText(
      'after',
      `
The transactions enter the chain in the order in which you give them, and are printed in that order.
With --wait outcome, the exit code is 1 if the application refuses a transaction.

Examples:
  $ synod submit --network net "pay 5 to bob"
  $ echo hello | synod submit --network net --receipt hello.receipt
  $ synod submit --network net --file payment.signed --wait outcome --receipt payment.proof
  $ synod submit --network genesis.json --observer ws://10.0.0.9:7000 --key client.key hello
  $ synod submit --network net --lines --hex --file transactions.hex`,
    );

type Options = OptionsOf<typeof define>;

export const submitCommand = () => define().action(submit);

async function submit(args: readonly string[], options: Options): Promise<void> {
  announceDefaultTarget(options);
  const { observer: observers } = options;
  if (observers?.some((url) => !/^wss?:\/\//.test(url) || !URL.canParse(url)))
    throw usageError('--observer needs an address such as ws://10.0.0.9:7000');

  const network = observers ? readNetwork(options) : findNetwork(options);
  const keyFile = options.key ?? network.clientKey;
  if (keyFile === null) throw usageError('which key shall sign?', 'Give --key FILE; `synod keys generate` makes one.');
  if (options.receipt !== undefined && options.wait === 'accepted')
    throw usageError('--receipt needs --wait committed: before that there is no proof');

  const key = await openKeyFile(keyFile, options.passphraseFile);
  await withClient({ network, key, observers, options: { connectTimeoutMs: Math.max(1, options.timeout) } }, (client) =>
    submitAll(client, readTransactions(args, options), options, createOutcomeProver(client, network, key, options)),
  );
}

type OutcomeProver = (receipt: Receipt) => Promise<{ readonly proof: string; readonly outcome: ProvenOutcome }>;

/** Asks the members, or the given observers, at the addresses of their client API, so no HTTP API need be reachable. */
function createOutcomeProver(
  { epochs }: Client,
  network: Network,
  key: SecretKey,
  { timeout, observer }: Options,
): OutcomeProver {
  return async ({ transaction, height }) => {
    const { document: genesis, replicas } = network;
    for (const until = performance.now() + timeout; ; await pause(RETRY_MS)) {
      const known = { epochs: epochs.proofs, recoveries: network.genesis.recoveries ?? [] };
      const urls = (
        observer ?? epochs.last.members.flatMap((member) => resolveMemberUrl(member, replicas, epochs) ?? [])
      ).map((url) => ({ url, key }));
      try {
        const proof = await fetchOutcomeProof({ genesis, urls, transaction, height, ...known });
        return { proof, outcome: verifyOutcomeProof(proof, genesis, transaction, known) };
      } catch (error) {
        const claims = error instanceof ClientError ? [error.details.because].flat() : [];
        const refusals = claims.filter((claim) => String(claim).includes('query-refused'));
        if (refusals.length >= quorumsOf(epochs.last).oneHonest || performance.now() > until) throw error;
      }
    }
  };
}

type SubmitAnswer = Receipt | { readonly replica: string };

interface PendingSubmission {
  readonly transaction: Bytes;
  readonly outcome: Promise<SubmitAnswer>;
}

async function submitAll(
  client: Client,
  transactions: AsyncIterable<Bytes>,
  options: Options,
  proveOutcome: OutcomeProver,
): Promise<void> {
  const pending: PendingSubmission[] = [];
  let count = 0;
  let refused = 0;
  const printOldestPending = async () => {
    const first = pending.shift();
    if (first !== undefined && (await awaitAndPrintResult(first, options, proveOutcome))?.status === 'refused')
      refused += 1;
  };

  for await (const transaction of transactions) {
    count += 1;
    if (count === 2 && options.receipt !== undefined)
      throw usageError('--receipt is for one transaction, and there are more');

    const outcome = submitWithTimeout(client, transaction, options);
    // The promise is awaited later, in order. Until then, its rejection must not count as unhandled.
    outcome.catch(() => undefined);
    pending.push({ transaction, outcome });
    if (pending.length >= unansweredMax) await printOldestPending();
    if (!client.writable) await client.drained();
  }

  if (count === 0)
    throw usageError('there is nothing to submit', 'Give transactions as arguments, files or standard input.');

  while (pending.length > 0) await printOldestPending();
  if (refused > 0)
    throw new CommandError({
      code: 'outcome-refused',
      sentence: `the ledger has refused ${refused} of ${count}`,
      remedy: 'Each refusal is proved, and has used up its id. Correct the transaction, and sign it with a new id.',
    });
}

function submitWithTimeout(
  client: Client,
  transaction: Bytes,
  { wait, timeout }: Options,
): PendingSubmission['outcome'] {
  const timeoutError = () =>
    new CommandError({
      code: 'not-in-time',
      sentence: `no answer within ${timeout} ms; the transaction may still be ordered`,
      remedy: '`synod status` shows whether the network makes progress.',
    });
  return wait === 'accepted'
    ? withTimeout<SubmitAnswer>(timeout, submitUntilAccepted(client, transaction), timeoutError)
    : withTimeout<SubmitAnswer>(timeout, client.submit(transaction), timeoutError);
}

async function submitUntilAccepted(client: Client, transaction: Bytes): Promise<SubmitAnswer> {
  const { replica } = await client.submit(transaction, { wait: 'accepted' });
  // `replica` is null if the receipt arrived before any replica's acknowledgement.
  return { replica: replica ?? 'a quorum' };
}

/** Returns the ledger's outcome, if that was asked for. */
async function awaitAndPrintResult(
  { transaction, outcome: answer }: PendingSubmission,
  options: Options,
  proveOutcome: OutcomeProver,
) {
  const result = await answer;
  const sha256 = toHex(native.sha256(transaction));
  if ('replica' in result) {
    const line = { accepted: result.replica, sha256 };
    await writeLine(options.json === true ? JSON.stringify(line) : `accepted by ${result.replica}  ${sha256}`);
    return undefined;
  }

  const { height, index, position, time } = result;
  const blockHash = toHex(result.blockHash);
  const { proof, outcome } = options.wait === 'outcome' ? await proveOutcome(result) : {};
  if (options.receipt !== undefined) {
    const text = proof ?? JSON.stringify(result);
    writeFileSync(options.receipt, `${jsonForDisplay(JSON.parse(options.lean ? dropEpochs(text) : text), 2)}\n`);
    printNotice(`${outcome ? 'proof' : 'receipt'} in ${options.receipt}`);
  }

  await writeLine(
    options.json === true
      ? jsonForDisplay({ height, index, position, time, blockHash, sha256, outcome })
      : `height ${height}  index ${index}  ${sha256}${outcome ? `  in block ${outcome.height} ${describeOutcome(outcome)}` : ''}`,
  );
  return outcome;
}

async function* readTransactions(args: readonly string[], options: Options): AsyncGenerator<Bytes> {
  for (const arg of args) yield decodeInputText(arg, options.hex, 'an argument');
  for (const file of options.file ?? []) {
    if (options.lines === true) yield* readLineTransactions(createReadStream(file), options.hex, file);
    else yield decodeWholeInput(readFileSync(file), options.hex, file);
  }

  if (args.length > 0 || options.file !== undefined) return;
  if (process.stdin.isTTY) printNotice('reading standard input; end with Ctrl-D');
  if (options.lines === true) yield* readLineTransactions(process.stdin, options.hex, 'standard input');
  else yield decodeWholeInput(await buffer(process.stdin), options.hex, 'standard input');
}

/**
 * [EXACT-1] Yields the bytes of each line, in whatever encoding they are. Leaves out only the line's ending (LF or
 * CR LF), and a UTF-8 byte order mark at the start of the input.
 */
async function* readLineTransactions(
  input: AsyncIterable<Buffer>,
  hex: true | undefined,
  where: string,
): AsyncGenerator<Bytes> {
  let number = 0;
  for await (const read of splitLines(input)) {
    number += 1;
    // In UTF-16, the byte of a line feed is also a part of other characters.
    if (number === 1 && /^(\xff\xfe|\xfe\xff)/.test(read)) throw usageError(`${where} is UTF-16`, 'Save it as UTF-8.');
    const line = number === 1 ? read.replace(/^\xef\xbb\xbf/, '') : read;
    // Skip empty lines: the chain allows no empty transaction.
    if (line !== '') yield hex ? decodeInputText(line, hex, `line ${number} of ${where}`) : Buffer.from(line, 'latin1');
  }
}

/** Yields lines in Latin-1, which has one character for each byte. */
async function* splitLines(input: AsyncIterable<Buffer>): AsyncGenerator<string> {
  let rest = '';
  for await (const chunk of input) {
    const lines = chunk.toString('latin1').split('\n');
    lines[0] = rest + lines[0];
    rest = lines.pop()!;
    for (const line of lines) yield line.replace(/\r$/, '');
  }
  yield rest;
}

/** Returns the bytes unchanged, or decodes them from hex, which may have line breaks. */
function decodeWholeInput(bytes: Bytes, hex: true | undefined, where: string): Bytes {
  if (hex !== true) return bytes;
  return decodeInputText(decodeTextFile(bytes).replaceAll(/\s/g, ''), hex, where);
}

function decodeInputText(text: string, hex: true | undefined, where: string): Bytes {
  if (hex !== true) return new TextEncoder().encode(text);
  const bytes = fromHex(text.trim());
  if (bytes === undefined) throw usageError(`${where} is not hex`);
  return bytes;
}
