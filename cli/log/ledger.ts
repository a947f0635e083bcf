// `synod ledger`: a ledger's user on the command line. It sends a signed body, asks for a fate, and reads keys.
//
// Each subcommand is one call of the SDK's `LedgerClient`, through the nodes' HTTP API, so everything
// printed is proved.
// A script reads the fate from the exit code. Only the code 8 leaves open whether the transaction has had an effect.
// A repeat that is no longer safe exits with 2, on which a script neither retries nor takes a new id.

import { resolve } from 'node:path';
import { Command } from 'commander';
import * as z from 'zod';
import { type Fate, LedgerClient, type Signer, UserKey } from '../../client/index.ts';
import { parseUserEnvelope } from '../../client/ledger/user-transaction.ts';
import { describeOutcome, describeUnusedId } from '../../client/proofs/describe-outcome.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { jsonForDisplay } from '../../crypto/exact-text.ts';
import { isWellFormed } from '../../crypto/utf8.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { EXIT, explainError, printError, usageError } from '../shared/errors.ts';
import { InputError, parseJsonText, readBoundedFile, readTextFile, tryReadJsonFile } from '../shared/input-files.ts';
import { openKeyFile } from '../shared/key-files.ts';
import { announceDefaultTarget, networkCommand, readNetwork } from '../shared/network.ts';
import type { NodeApi } from '../shared/node-api.ts';
import { type OptionsOf, passphraseFileOption, timeoutOption } from '../shared/options.ts';
import { commandLine, printNotice, ReaderGone, writeJson, writeLine } from '../shared/output.ts';
import { type OutputKind, PRIVATE, planOutput } from '../shared/output-files.ts';
import { fetchStatus } from '../shared/replica-http.ts';
import {
  decodeSavedTransaction,
  decodeTransactionHex,
  SAVED_TRANSACTION_BYTES_MAX,
} from '../shared/saved-transaction.ts';
import { integerParser, looksLikeHash, parseZonedTime } from '../shared/values.ts';

const EXITS = {
  applied: EXIT.ok,
  refused: EXIT.failure,
  conflict: EXIT.failure,
  never: EXIT.never,
  unknown: EXIT.open,
  pruned: EXIT.open,
};
/** The time that a node has to show that it runs. */
const PROBE_MS = 5_000;
/** More than any proof of an answer needs. */
const FILE_BYTES_MAX = 32 << 20;

const answerProofSchema = z.object({ path: z.string(), data: z.string(), statements: z.array(z.unknown()) });

const ANSWER_PROOF: OutputKind = {
  name: "the proof of a ledger's answer",
  matches: (path) => tryReadJsonFile(path, answerProofSchema, FILE_BYTES_MAX) !== undefined,
};

const SIGNED_TRANSACTION: OutputKind = {
  name: 'a signed transaction',
  matches(path) {
    try {
      return decodeSavedTransaction(readBoundedFile(path, SAVED_TRANSACTION_BYTES_MAX)) !== undefined;
    } catch {
      return false;
    }
  },
};

const subcommand = (name: string, summary: string, description: string) =>
  networkCommand(name)
    .summary(summary)
    .description(description)
    .option('--proof <file>', 'save the proof of the answer to this file, for `synod verify`')
    .option('--overwrite', 'replace an output file if it exists and is an earlier output of the same kind')
    .addOption(timeoutOption('how long to wait for a proved answer', '90s'))
    .option('--json', 'print the answer as JSON');

const defineSend = () =>
  subcommand(
    'send',
    'sign a JSON body as a user, submit it, and print its proved outcome',
    'On success, the ledger is proved to have applied this body under its id.',
  )
    .argument('<body>', "the JSON object that the ledger's method `apply` gets")
    .requiredOption('--key <file>', "the user's key file, from `synod keys generate`")
    .addOption(passphraseFileOption())
    .option(
      '--id <id>',
      'the idempotency key: the ledger applies each id of a user once; a ledger that forgets ids also needs ' +
        '--first-attempt (default: a random id)',
    )
    .option(
      '--first-attempt <time>',
      'give every attempt with this --id the time of the first one, such as 2030-01-31T12:00:00Z; a ledger that ' +
        'forgets ids requires it, so that the command can refuse a retry that could be applied twice',
      parseZonedTime,
    )
    .option('--save <file>', 'save the signed transaction to this file before it is sent, for `synod ledger fate`');

const defineList = () =>
  subcommand(
    'list',
    'print the keys that begin with a prefix, and their values, with a proof that none is missing',
    'On success, the output is proved to have every current key with the prefix, up to --limit.',
  )
    .argument('[prefix]', 'the beginning of the keys (default: all keys)')
    .option('--after <key>', 'begin after this key')
    .option('--limit <n>', 'print one page of at most this many keys (default: all pages)', integerParser(1, 256));

type Options = OptionsOf<typeof subcommand>;
type FateOptions = Options & { readonly firstAttempt?: number };
type ProofSaver = (answer: { readonly proof: string }) => Promise<void>;

export const ledgerCommand = () =>
  new Command('ledger')
    .summary('write to and read from an application of the `Ledger` class')
    .description(
      'Use an application that extends the `Ledger` class, as one of its users. Every answer is verified, so you need not ' +
        'trust the node. The command asks the HTTP API that you give with --replica, or else the first that answers.',
    )
    .addCommand(defineSend().action(withLedgerExitCodes(sendTransaction)))
    .addCommand(
      subcommand(
        'fate',
        'print the status and outcome of a transaction that was sent before',
        'On success, the ledger is proved to have applied this transaction, or its body under the same id.',
      )
        .argument('<transaction>', 'the file from `send --save`, or the signed transaction in hex')
        .action(withLedgerExitCodes(queryFate)),
    )
    .addCommand(
      subcommand(
        'get',
        'print the current value of a key',
        'On success, the printed value is proved to be the current value of this key.',
      )
        .argument('<key>', 'the key')
        .action(withLedgerExitCodes(printValue)),
    )
    .addCommand(defineList().action(withLedgerExitCodes(listKeys)))
    .addHelpText(
      'after',
      `
The exit code of \`send\` and \`fate\` is 0 for applied, 1 for refused or conflict, 7 for never, and otherwise 8.
It is also 8 if the transaction is applied, but the file of --proof could not be written.
After 7 or 8, send again only with the same --id and --first-attempt. If that is no longer safe, \`send\` exits with 2.
The exit code of \`get\` is 1 if the key is proved to be absent.

Examples:
  $ synod keys generate alice.key --unencrypted
  $ synod ledger send '{"name":"bob","points":5}' --key alice.key --network net --save award.signed
  $ began=$(date -u +%FT%TZ)    # once for each order
  $ synod ledger send '{"name":"bob","points":5}' --key alice.key --network net --id order-7 --first-attempt "$began"
  $ synod ledger fate award.signed --network net --proof award.json
  $ synod ledger get score/bob --network net
  $ synod ledger list score/ --network net --json`,
    );

/** Wraps an action, so that no failure exits with 1. Here that code means a proved refusal or a proved absence. */
const withLedgerExitCodes =
  <Args extends unknown[]>(action: (...args: Args) => Promise<void>) =>
  (...args: Args) =>
    action(...args).catch((error) => {
      if (error instanceof ReaderGone) return;
      if (explainError(error).exit !== EXIT.failure) throw error;
      printError(error);
      // A fate that is already known keeps its code.
      process.exitCode ??= error.action === 'distrust' ? EXIT.notProved : EXIT.usage;
    });

async function createLedgerClient(options: Options): Promise<LedgerClient> {
  const { document, genesis, epochs, endpoints } = readNetwork(options);
  const known = endpoints.flatMap(({ api }) => api ?? []);
  const given = known.filter((api) => options.replica?.some(({ url }) => url === api.url));
  const apis = given.length > 0 ? given : known;
  if (apis[0] === undefined) throw usageError('no HTTP API is known', 'Give --replica http://HOST:PORT.');

  // The status needs the same role as a read, so a node for which this user has no token is skipped too.
  const probe = async (each: NodeApi) => ((await fetchStatus(each, PROBE_MS)) ? each : Promise.reject());
  const first = (apis.length > 1 && (await Promise.any(apis.map(probe)).catch(() => null))) || apis[0];

  const byUrl = new Map([first, ...apis].map((api) => [api.url, api]));
  const nodes = await Promise.all([...byUrl.values()].map((api) => api.resolveAddress(options.timeout)));
  const history = { epochs: epochs.proofs, recoveries: genesis.recoveries ?? [] };
  return new LedgerClient({ genesis: document, urls: nodes, timeoutMs: options.timeout, ...history });
}

async function sendTransaction(text: string, options: OptionsOf<typeof defineSend>): Promise<void> {
  const { id, firstAttempt: firstAttemptAt } = options;
  if (firstAttemptAt !== undefined && id === undefined)
    throw usageError('--first-attempt needs --id', 'Give the same --id to every attempt of an order.');
  if (options.save !== undefined && options.proof !== undefined && resolve(options.save) === resolve(options.proof))
    throw usageError('--save and --proof name the same file', 'Give two paths.');

  const body = parseBody(text);
  const savedFile = planOutput('--save', options.save, { kind: SIGNED_TRANSACTION, overwrite: options.overwrite });
  const saveProof = planProof(options);
  announceDefaultTarget(options);
  const ledger = await createLedgerClient(options);
  const user = new UserKey(await openKeyFile(options.key, options.passphraseFile));

  let signed: Bytes | undefined;
  const sign: Signer['sign'] = async (...parts) => {
    const bytes = user.sign(...parts);
    // Anybody who can read the file can submit the transaction.
    await savedFile?.write(`${toHex(bytes)}\n`, PRIVATE);
    signed = bytes;
    return bytes;
  };

  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'])
    process.once(signal, () => {
      if (signed !== undefined) warnFateUnknown(signed, options);
      process.exit(EXIT.interrupted);
    });

  await printFate(await ledger.as({ id: user.id, sign }).send(body, { id, firstAttemptAt }), saveProof, options);
}

/** [EXACT-1] Parses a body. Refuses one that parsing would change, because the user would sign another one. */
function parseBody(text: string): Record<string, unknown> {
  const example = `Give a JSON object in single quotes, such as '{"to":"bob","amount":5}'.`;
  if (!text.trimStart().startsWith('{')) throw usageError('the body is not a JSON object', example);
  try {
    return parseJsonText(text, 'the body') as Record<string, unknown>;
  } catch (error) {
    if (!(error instanceof InputError)) throw error;
    throw usageError(
      `${error.problem.startsWith('not JSON') ? 'the body is' : 'in the body,'} ${error.problem}`,
      example,
    );
  }
}

async function queryFate(given: string, options: Options): Promise<void> {
  const bytes = looksLikeHash(given) ? parseTransactionHex(given, 'the argument') : readSavedTransaction(given);
  const saveProof = planProof(options);
  const ledger = await createLedgerClient(options);
  await printFate(await ledger.fate(bytes), saveProof, options);
}

const readSavedTransaction = (file: string): Bytes =>
  parseTransactionHex(readTextFile(file, SAVED_TRANSACTION_BYTES_MAX), file);

function parseTransactionHex(text: string, source: string): Bytes {
  const bytes = decodeTransactionHex(text);
  if (bytes !== undefined && bytes.length > 32) return bytes;
  throw usageError(
    bytes?.length === 32
      ? `${source} is a hash, and not a signed transaction`
      : `${source} is not a transaction in hex`,
    'Give the file from `send --save`, or all of the hex that `send` has printed.',
  );
}

/** False if a shell or Node would change this text on its way to a command. */
const canBeArgument = (text: string): boolean => isWellFormed(text) && !text.includes('\0');

/** Returns the flags with which the order of these bytes may be sent again, in a sentence. */
function describeSafeRetry(bytes: Bytes, firstAttemptAt: number | undefined): string {
  const { id, start } = parseUserEnvelope(bytes)!;
  if (!canBeArgument(id))
    return `Send it again only through the SDK: no argument can hold the id ${jsonForDisplay(id)}.`;

  const advice = commandLine`Send it again only with --id ${id} and --first-attempt`;
  if (firstAttemptAt !== undefined) return `${advice} ${new Date(firstAttemptAt).toISOString()}`;
  return `${advice}, the time of the first attempt with this id. If this was the first, that is ${new Date(start).toISOString()}.`;
}

/** Returns the command that asks the same network for the fate of these bytes. */
const fateCommandFor = (bytes: Bytes, { network }: Options): string =>
  commandLine`synod ledger fate ${toHex(bytes)} ${network === undefined ? [] : ['--network', network]}`;

const warnFateUnknown = (bytes: Bytes, options: FateOptions): void =>
  printNotice([
    `The transaction may have an effect. ${describeSafeRetry(bytes, options.firstAttempt)}`,
    `Ask later: ${fateCommandFor(bytes, options)}`,
  ]);

/** Prints a fate, and sets the exit code. The fate comes first, so that a failure to save its proof cannot hide it. */
async function printFate(fate: Fate, saveProof: ProofSaver, options: FateOptions): Promise<void> {
  const error = fate.status === 'unknown' ? fate.error : undefined;
  const facts = { ...fate, bytes: toHex(fate.bytes), proof: undefined };
  const json = { ...facts, error: error && { code: error.code, action: error.action, message: error.message } };

  process.exitCode = EXITS[fate.status];
  // The advice and the proof are still needed if standard output fails.
  await (options.json ? writeJson(json) : writeLine(describeFate(fate))).catch((failure: unknown) => {
    if (!(failure instanceof ReaderGone)) printError(failure);
    process.exitCode = EXITS[fate.status];
  });
  if (error !== undefined) printNotice(error.message);
  if (!('proof' in fate)) return warnFateUnknown(fate.bytes, options);

  if (fate.status === 'never')
    printNotice(`Another attempt may have paid the order. ${describeSafeRetry(fate.bytes, options.firstAttempt)}`);
  await saveProof(fate).catch((failure: unknown) => {
    // The code 0 would promise the file, and 1 would say that the payment has failed. After 8, a script asks again.
    if (fate.status === 'applied') process.exitCode = EXIT.open;
    printNotice([
      `the proof is not saved: ${errorMessageOf(failure)}`,
      `get it with: ${fateCommandFor(fate.bytes, options)} --proof FILE`,
    ]);
  });
}

function describeFate(fate: Fate): string {
  if (fate.status === 'never') return `never applied: it has expired; ${describeUnusedId(fate.unusedSince)}`;
  if (fate.status === 'conflict') return `conflict: another body has used this id, in block ${fate.first.height}`;
  if (fate.status === 'unknown') return `unknown; it expires at ${new Date(fate.until).toISOString()}`;
  if (fate.status === 'pruned') return 'pruned: ask a node that keeps more history';
  return `${describeOutcome(fate)}, in block ${fate.height}`;
}

/** Throws unless the file of `--proof` can be written. Without that option, the returned function does nothing. */
function planProof(options: Options): ProofSaver {
  const file = planOutput('--proof', options.proof, { kind: ANSWER_PROOF, overwrite: options.overwrite });
  return async ({ proof }) => {
    if (file === undefined) return;
    await file.write(`${proof}\n`, PRIVATE);
    printNotice(`proof in ${file.path}`);
  };
}

async function printValue(key: string, options: Options): Promise<void> {
  const saveProof = planProof(options);
  const provedValue = await (await createLedgerClient(options)).value(key);
  const { value, height, time } = provedValue;
  await saveProof(provedValue);
  if (options.json || value !== undefined) await writeJson(options.json ? { key, value, height, time } : value);
  if (value !== undefined) return;

  printNotice(`${jsonForDisplay(key)} is proved to be absent at height ${height}`);
  process.exitCode = EXIT.failure;
}

async function listKeys(prefix: string | undefined, options: OptionsOf<typeof defineList>): Promise<void> {
  const { after, limit } = options;
  const saveProof = planProof(options);
  for await (const page of (await createLedgerClient(options)).pages({ prefix, after, limit })) {
    const { entries, next, height, time } = page;
    if (next !== null && limit === undefined && options.proof !== undefined)
      throw usageError(
        'the list has more keys than one proof covers',
        'Give --limit for the proof of one page, and then --after for the next one.',
      );

    await saveProof(page);
    if (options.json) await writeJson({ entries, next, height, time });
    else for (const [key, value] of entries) await writeLine(`${jsonForDisplay(key)} ${jsonForDisplay(value)}`);

    if (next === null || limit === undefined) continue;
    const advice = canBeArgument(next)
      ? commandLine`give --after ${next}`
      : 'give another --limit, or none and no --proof';
    return printNotice(`this is one page, and the list goes on: ${advice}`);
  }
}
