// `synod submit`: submits transactions from arguments, files or standard input, and prints one line for each.
//
// One client session orders the transactions as given. submit-input.ts reads them, and submit-run.ts sends them and
// prints the answers. This file checks all that can be checked before the first one is sent.
//
// `--wait` selects what a line means:
//   accepted    One replica has taken the transaction. This proves nothing.
//   committed   A verified receipt proves the transaction's position in the chain.
//   outcome     A verified proof also shows whether the application applied or refused the transaction.
// A timeout is no refusal: the transaction may still be ordered, and a second `submit` would then order it twice.

import { setTimeout as pause } from 'node:timers/promises';
import { Option } from 'commander';
import {
  type Client,
  ClientError,
  dropEpochs,
  fetchOutcomeProof,
  type Receipt,
  verifyOutcomeProof,
} from '../../client/index.ts';
import { jsonForDisplay } from '../../crypto/exact-text.ts';
import type { SecretKey } from '../../keys/keypair.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { storedParameters } from '../../protocol/chain/genesis.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { openClient, resolveMemberUrl } from '../shared/clients.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { parseJsonText } from '../shared/input-files.ts';
import { openKeyFile } from '../shared/key-files.ts';
import { announceDefaultTarget, findNetwork, type Network, networkCommand, readNetwork } from '../shared/network.ts';
import { collectValues, type OptionsOf, passphraseFileOption, timeoutOption } from '../shared/options.ts';
import { printNotice } from '../shared/output.ts';
import { type OutputFile, overwriteOption, planOutput } from '../shared/output-files.ts';
import { chainDataMode, JSON_PROOF } from '../shared/proof-file.ts';
import { type InputTransaction, SubmitInput } from './submit-input.ts';
import { type SubmitPlan, SubmitRun } from './submit-run.ts';

const RETRY_MS = 500;

const define = () =>
  networkCommand('submit')
    .summary('submit transactions, and wait until they are committed')
    .description(
      'On success, all transactions are in the chain for good, in the given order, unless --wait asks for less or ' +
        'more. The command prints the block height, the index in the block and the SHA-256 of each transaction. ' +
        'Without arguments or --file, it reads standard input.',
    )
    .argument('[transaction...]', 'each argument is submitted as one transaction, as UTF-8 text unless you give --hex')
    .option(
      '--file <file>',
      'submit the whole content of this file as one transaction; repeat for several',
      collectValues,
    )
    .option(
      '--lines',
      'submit each line of the files, or of standard input, as a separate transaction; the input must be UTF-8; ' +
        'line endings (LF or CR LF), empty lines and a leading byte order mark are left out',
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
      'save the proof that the transaction is in the chain (its receipt) to this new file, for `synod verify`; with ' +
        '--wait outcome, save the proof of its result instead; only for a single transaction',
    )
    .addOption(overwriteOption(JSON_PROOF))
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
Files are checked whole before anything is sent. After a failure or a signal, nothing more is sent, and each
transaction that was sent is printed: with its height, as \`rejected\`, or as \`unknown\` if it may still be ordered.
With --wait outcome, the exit code is 1 if the application refuses a transaction.

Examples:
  $ synod submit --network net "pay 5 to bob"
  $ echo hello | synod submit --network net --receipt hello.receipt
  $ synod submit --network net --hex --file payment.signed --wait outcome --receipt payment.proof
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

  const receiptFile = planOutput('--receipt', options.receipt, { kind: JSON_PROOF, overwrite: options.overwrite });
  const key = await openKeyFile(keyFile, options.passphraseFile);

  const input = await SubmitInput.open(args, options);
  const largest = await checkBeforeSending(input, storedParameters.transactionBytesMax);
  const { wait, timeout: timeoutMs } = options;

  // An application refuses a whole bundle. Only a bundle for each transaction shows which one the application means.
  const mayBeRefused = network.epochs.last.app !== undefined || network.config?.app != null;
  const bundling = mayBeRefused ? { bundleTransactionsMax: 1 } : {};
  const settings = { connectTimeoutMs: Math.max(1, timeoutMs), ...bundling };
  const client = await openClient({ network, key, observers, options: settings });
  try {
    // Only the replicas know the present limit.
    const bytesMax = () => client.epochs.last.parameters.transactionBytesMax;
    if (largest > bytesMax()) await checkBeforeSending(input, bytesMax());

    await new SubmitRun({
      client,
      transactions: receiptFile === undefined ? input.read(bytesMax) : requireSingle(input.read(bytesMax)),
      closeInput: () => input.close(),
      wait,
      timeoutMs,
      json: options.json === true,
      sharesBundles: !mayBeRefused,
      proveOutcome: createOutcomeProver(client, network, key, options),
      saveProof: async (receipt, proof) => receiptFile && saveProof(receiptFile, client, receipt, proof, options),
    }).submitAll();
  } finally {
    await client.close();
  }
}

/** Returns the size of the largest transaction that can be checked now. */
const checkBeforeSending = (input: SubmitInput, bytesMax: number): Promise<number> =>
  input.check(bytesMax).catch((error: unknown) => {
    printNotice('nothing was sent');
    throw error;
  });

/** Yields the only transaction, when the input has ended. Throws if there is a second one. */
async function* requireSingle(transactions: AsyncIterable<InputTransaction>): AsyncGenerator<InputTransaction> {
  let single: InputTransaction | undefined;
  for await (const transaction of transactions) {
    if (single !== undefined) throw usageError('--receipt is for one transaction, and there are more');
    single = transaction;
  }
  if (single !== undefined) yield single;
}

async function saveProof(
  file: OutputFile,
  { epochs }: Client,
  receipt: Receipt,
  outcomeProof: string | undefined,
  { lean }: Options,
): Promise<void> {
  const kind = outcomeProof === undefined ? 'receipt' : 'proof';
  const text = outcomeProof ?? JSON.stringify(receipt);
  const json = parseJsonText(lean ? dropEpochs(text) : text, `the ${kind}`);
  try {
    await file.write(`${jsonForDisplay(json, 2)}\n`, chainDataMode(epochs));
  } catch (error) {
    throw new CommandError({
      code: 'file-unusable',
      sentence: `the transaction is ordered, but its ${kind} is not in ${file.path}: ${errorMessageOf(error)}`,
      remedy: `Do not submit it again. GET /v1/receipts/${receipt.position} at a replica's HTTP API returns its receipt.`,
    });
  }
  printNotice(`${kind} in ${file.path}`);
}

/** Asks the members, or the given observers, at the addresses of their client API, so no HTTP API need be reachable. */
function createOutcomeProver(
  { epochs }: Client,
  network: Network,
  key: SecretKey,
  { timeout, observer }: Options,
): SubmitPlan['proveOutcome'] {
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
