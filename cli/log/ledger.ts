// `synod ledger`: a ledger's user on the command line. It sends a signed body, asks for a fate, and reads keys.
//
// Each subcommand is one call of the SDK's `LedgerClient`, through the nodes' HTTP API, so everything
// printed is proved.
// A script reads the fate from the exit code. Only the code 8 leaves open whether the transaction has had an effect.
// A repeat that is no longer safe exits with 2, on which a script neither retries nor takes a new id.

import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { Command, InvalidArgumentError } from 'commander';
import * as z from 'zod';
import { type Fate, LedgerClient, type Signer, UserKey } from '../../client/index.ts';
import { parseUserEnvelope } from '../../client/ledger/user-transaction.ts';
import { describeOutcome, describeUnusedId } from '../../client/proofs/describe-outcome.ts';
import { type Bytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { InexactJson, parsePortable } from '../../crypto/exact-json.ts';
import { jsonForDisplay } from '../../crypto/exact-text.ts';
import { EXIT, explainError, usageError } from '../shared/errors.ts';
import { openKeyFile } from '../shared/key-files.ts';
import { announceDefaultTarget, networkCommand, readNetwork } from '../shared/network.ts';
import { type OptionsOf, passphraseFileOption, timeoutOption } from '../shared/options.ts';
import { printNotice, ReaderGone, writeLine } from '../shared/output.ts';
import { authorizationFor, fetchStatus } from '../shared/replica-http.ts';
import { integerParser } from '../shared/values.ts';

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

const subcommand = (name: string, summary: string) =>
  networkCommand(name)
    .summary(summary)
    .description(`${summary[0]!.toUpperCase()}${summary.slice(1)}.`)
    .option('--proof <file>', 'save the proof of the answer to this file, for `synod verify`')
    .addOption(timeoutOption('how long to wait for a proved answer', '90s'))
    .option('--json', 'print the answer as JSON');

/** Returns milliseconds since 1970. The zone is required, so that all hosts read the same time. */
function parseZonedTime(text: string): number {
  const time = Date.parse(text);
  if (z.iso.datetime({ offset: true }).safeParse(text).success && time >= 0) return time;
  throw new InvalidArgumentError('a time with its zone, such as 2030-01-31T12:00:00Z from `date -u +%FT%TZ`.');
}

const defineSend = () =>
  subcommand('send', 'sign a JSON body as a user, submit it, and print its proved outcome')
    .argument('<body>', "the JSON object that the ledger's method `apply` gets")
    .requiredOption('--key <file>', "the user's key file, from `synod keys generate`")
    .addOption(passphraseFileOption())
    .option(
      '--id <id>',
      'the idempotency key: the ledger applies an id only once while it remembers the id (default: a random id)',
    )
    .option(
      '--first-attempt <time>',
      'refuse a retry that could be applied twice; give every attempt with this --id the time of the first one, such as ' +
        '2030-01-31T12:00:00Z (default: no check, so a retry after a day may be applied again)',
      parseZonedTime,
    )
    .option('--save <file>', 'save the signed transaction to this file before it is sent, for `synod ledger fate`');

const defineList = () =>
  subcommand('list', 'print the keys that begin with a prefix, and their values, with a proof that none is missing')
    .argument('[prefix]', 'the beginning of the keys (default: all keys)')
    .option('--after <key>', 'begin after this key')
    .option('--limit <n>', 'print one page of at most this many keys (default: all pages)', integerParser(1, 256));

type Options = OptionsOf<typeof subcommand>;

export const ledgerCommand = () =>
  new Command('ledger')
    .summary('write to and read from an application of the `Ledger` class')
    .description(
      'Use an application that extends the `Ledger` class, as one of its users. Every answer is verified, so you need not ' +
        'trust the node. The command asks the HTTP API that you give with --replica, or else the first that answers.',
    )
    .addCommand(defineSend().action(withLedgerExitCodes(sendTransaction)))
    .addCommand(
      subcommand('fate', 'print the status and outcome of a transaction that was sent before')
        .argument('<transaction>', 'the file from `send --save`, or the signed transaction in hex')
        .action(withLedgerExitCodes(queryFate)),
    )
    .addCommand(
      subcommand('get', 'print the current value of a key')
        .argument('<key>', 'the key')
        .action(withLedgerExitCodes(printValue)),
    )
    .addCommand(defineList().action(withLedgerExitCodes(listKeys)))
    .addHelpText(
      'after',
      `
The exit code of \`send\` and \`fate\` is 0 for applied, 1 for refused or conflict, 7 for never, and otherwise 8.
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
      const { text, exit } = explainError(error);
      if (exit !== EXIT.failure) throw error;
      process.stderr.write(text);
      // A fate that is already known keeps its code.
      process.exitCode ??= error.action === 'distrust' ? EXIT.notProved : EXIT.usage;
    });

async function createLedgerClient(options: Options): Promise<LedgerClient> {
  const { document, genesis, epochs, endpoints } = readNetwork(options);
  const known = endpoints.flatMap(({ http }) => http ?? []);
  const given = known.filter((http) => options.replica?.some(({ url }) => url === http));
  const urls = given.length > 0 ? given : known;
  if (urls[0] === undefined) throw usageError('no HTTP API is known', 'Give --replica http://HOST:PORT.');

  // The status needs the same role as a read, so a node for which this user has no token is skipped too.
  const probe = async (each: string) => ((await fetchStatus(each, PROBE_MS)) ? each : Promise.reject());
  const url = (urls.length > 1 && (await Promise.any(urls.map(probe)).catch(() => null))) || urls[0];

  const tokenFor = (each: string) => authorizationFor(`${each}/v1/`).authorization?.replace('Bearer ', '');
  const nodes = [...new Set([url, ...urls])].map((each) => ({ url: each, token: tokenFor(each) }));
  const history = { epochs: epochs.proofs, recoveries: genesis.recoveries ?? [] };
  return new LedgerClient({ genesis: document, urls: nodes, timeoutMs: options.timeout, ...history });
}

async function sendTransaction(text: string, options: OptionsOf<typeof defineSend>): Promise<void> {
  const { id, firstAttempt: firstAttemptAt } = options;
  if (firstAttemptAt !== undefined && id === undefined)
    throw usageError('--first-attempt needs --id', 'Give the same --id to every attempt of an order.');

  announceDefaultTarget(options);
  const ledger = await createLedgerClient(options);
  const body = parseBody(text);
  const user = new UserKey(await openKeyFile(options.key, options.passphraseFile));

  let signed: Bytes | undefined;
  const sign: Signer['sign'] = (...parts) => {
    const bytes = user.sign(...parts);
    if (options.save !== undefined) writeFileSync(options.save, `${toHex(bytes)}\n`);
    signed = bytes;
    return bytes;
  };

  for (const signal of ['SIGINT', 'SIGTERM'])
    process.once(signal, () => {
      if (signed !== undefined) warnFateUnknown(signed, firstAttemptAt);
      process.exit(EXIT.interrupted);
    });

  await printFate(await ledger.as({ id: user.id, sign }).send(body, { id, firstAttemptAt }), options);
}

/** [EXACT-1] Parses a body. Refuses one that parsing would change, because the user would sign another one. */
function parseBody(text: string): Record<string, unknown> {
  const example = `Give a JSON object in single quotes, such as '{"to":"bob","amount":5}'.`;
  if (!text.trimStart().startsWith('{')) throw usageError('the body is not a JSON object', example);
  try {
    return parsePortable(text) as Record<string, unknown>;
  } catch (error) {
    throw usageError(error instanceof InexactJson ? `in the body, ${error.message}` : 'the body is not JSON', example);
  }
}

async function queryFate(given: string, options: Options): Promise<void> {
  const ledger = await createLedgerClient(options);
  const bytes = fromHex(existsSync(given) ? readFileSync(given, 'latin1').trim() : given);
  if (bytes === undefined) throw usageError('the transaction is not in hex', 'Give the file from `send --save`.');
  await printFate(await ledger.fate(bytes), options);
}

/** Returns the flags with which the order of these bytes may be sent again, in a sentence. */
function describeSafeRetry(bytes: Bytes, firstAttemptAt: number | undefined): string {
  const { id, start } = parseUserEnvelope(bytes)!;
  const advice = `Send it again only with --id ${jsonForDisplay(id)} and --first-attempt`;
  if (firstAttemptAt !== undefined) return `${advice} ${new Date(firstAttemptAt).toISOString()}.`;
  return `${advice}, the time of the first attempt with this id. If this was the first, that is ${new Date(start).toISOString()}.`;
}

const warnFateUnknown = (bytes: Bytes, firstAttemptAt: number | undefined) =>
  printNotice(
    `The transaction may have an effect. ${describeSafeRetry(bytes, firstAttemptAt)} Ask later: synod ledger fate ${toHex(bytes)}`,
  );

/** Prints a fate, and sets the exit code. The fate comes first, so that a failure to save its proof cannot hide it. */
async function printFate(fate: Fate, options: Options & { readonly firstAttempt?: number }): Promise<void> {
  const error = fate.status === 'unknown' ? fate.error : undefined;
  const facts = { ...fate, bytes: toHex(fate.bytes), proof: undefined };
  const json = { ...facts, error: error && { code: error.code, action: error.action, message: error.message } };

  process.exitCode = EXITS[fate.status];
  await writeLine(options.json ? jsonForDisplay(json) : describeFate(fate));
  if (error !== undefined) printNotice(error.message);
  if (!('proof' in fate)) return warnFateUnknown(fate.bytes, options.firstAttempt);

  if (fate.status === 'never')
    printNotice(`Another attempt may have paid the order. ${describeSafeRetry(fate.bytes, options.firstAttempt)}`);
  try {
    saveProof(fate, options);
  } catch (failure) {
    // Another exit code would tell a script that the payment has failed.
    printNotice(`the proof is not saved: ${failure}; get it with: synod ledger fate ${facts.bytes} --proof FILE`);
  }
}

function describeFate(fate: Fate): string {
  if (fate.status === 'never') return `never applied: it has expired; ${describeUnusedId(fate.unusedSince)}`;
  if (fate.status === 'conflict') return `conflict: another body has used this id, in block ${fate.first.height}`;
  if (fate.status === 'unknown') return `unknown; it expires at ${new Date(fate.until).toISOString()}`;
  if (fate.status === 'pruned') return 'pruned: ask a node that keeps more history';
  return `${describeOutcome(fate)}, in block ${fate.height}`;
}

function saveProof({ proof }: { readonly proof: string }, options: Options): void {
  if (options.proof === undefined) return;
  writeFileSync(options.proof, `${proof}\n`);
  printNotice(`proof in ${options.proof}`);
}

async function printValue(key: string, options: Options): Promise<void> {
  const provedValue = await (await createLedgerClient(options)).value(key);
  const { value, height, time } = provedValue;
  saveProof(provedValue, options);
  if (options.json || value !== undefined)
    await writeLine(jsonForDisplay(options.json ? { key, value, height, time } : value));
  if (value !== undefined) return;

  printNotice(`${jsonForDisplay(key)} is proved to be absent at height ${height}`);
  process.exitCode = EXIT.failure;
}

async function listKeys(prefix: string | undefined, options: OptionsOf<typeof defineList>): Promise<void> {
  const { after, limit } = options;
  for await (const page of (await createLedgerClient(options)).pages({ prefix, after, limit })) {
    const { entries, next, height, time } = page;
    if (options.json) await writeLine(jsonForDisplay({ entries, next, height, time }));
    else for (const [key, value] of entries) await writeLine(`${jsonForDisplay(key)} ${jsonForDisplay(value)}`);
    saveProof(page, options);

    // A proof covers one page.
    if (next !== null && (limit !== undefined || options.proof !== undefined))
      return printNotice(`this is one page, and the list goes on: give --after ${jsonForDisplay(next)}`);
  }
}
