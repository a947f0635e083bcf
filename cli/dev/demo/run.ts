// `synod demo` from its start to its end. This is the main file of its folder.
//
// The demo shows a newcomer, in half a minute, that the log survives a crash and that its proofs hold. Nothing is
// simulated, and every printed number was measured in this run:
//   1. Create a network in a new directory, and start each replica as a real process (stage.ts).
//   2. Submit the transactions of a real Bitcoin block (bitcoin.ts), while a second client follows the chain. Kill the
//      primary half-way, and restart it later (ordering.ts).
//   3. Check the result (checks.ts), and print the measurements (figures.ts).
//   4. Unless `--once` is given, leave the network running for the user until Ctrl-C.
//
// The demo sees the replicas only from outside, through their APIs and logs (watch.ts). The main check needs no trust
// in synod: the follower's transactions must hash to the Merkle root in the Bitcoin block's header. One lost, repeated
// or swapped transaction would give another root.
//
// A signal, or a replica that ends by itself, interrupts any step. On every path the demo stops all replicas, and
// removes its own files unless `--keep` is given.

import { type Client, connect } from '../../../client/index.ts';
import type { Bytes } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { formatPhase, formatView, vocabularyOfEpoch } from '../../../daemon/inspect/why/vocabulary.ts';
import { projectPath } from '../../../daemon/process/project-files.ts';
import { deferred } from '../../../daemon/shared/deferred.ts';
import { hasLeader, isByzantine, type Protocol, quorumsOf } from '../../../protocol/base/modes.ts';
import type { Parameters } from '../../../protocol/chain/genesis.ts';
import { END_SIGNALS } from '../../shared/cluster.ts';
import { CommandError, EXIT } from '../../shared/errors.ts';
import { readBoundedFile } from '../../shared/input-files.ts';
import { openKeyFile } from '../../shared/key-files.ts';
import { commandLine, formatTable, writeJson } from '../../shared/output.ts';
import { type BitcoinBlock, parseBitcoinBlock } from './bitcoin.ts';
import {
  type Check,
  checkCatchUp,
  checkChains,
  checkMerkleRoot,
  checkProgressDuringCrash,
  checkReceiptOffline,
  checkReceipts,
  checkViewChange,
} from './checks.ts';
import { Display, formatProgressBar } from './display.ts';
import { computeFigures, type Figures, formatFigures, formatThousands } from './figures.ts';
import { crashPrimary, DemoProgress, Follower, submitAll } from './ordering.ts';
import { README_HTTP_PORT, Stage } from './stage.ts';
import type { LoggedEvent } from './watch.ts';

const defaultInput = projectPath('cli/dev/demo/bitcoin-block-413567/block413567.raw');
/** Bitcoin's limit for a serialized block. */
const blockBytesMax = 4_000_000;
const settleMsMax = 30_000;
const barWidth = 30;

/** The options of `synod demo`, whose help describes them. */
interface DemoOptions {
  readonly protocol: Protocol;
  readonly replicas: number;
  readonly bundle: number;
  readonly pace: number;
  readonly input?: string;
  readonly dir?: string;
  readonly once?: true;
  readonly keep?: true;
  readonly json?: true;
}

interface DemoResult {
  readonly passed: boolean;
  readonly checks: readonly Check[];
  readonly figures: Figures;
}

/** Returns the exit code. */
export async function runDemo(options: DemoOptions): Promise<number> {
  const display = new Display({ json: options.json === true });
  const block = readBlock(options.input ?? defaultInput);

  const aborted = deferred<never>();
  aborted.promise.catch(() => undefined);
  const interrupt = () => aborted.reject(interrupted);
  for (const signal of END_SIGNALS) process.on(signal, interrupt);

  let stage: Stage | undefined;
  let checked = false;
  try {
    stage = await Stage.create({
      protocol: options.protocol,
      replicas: options.replicas,
      directory: options.dir,
      keep: options.keep === true,
      onEvent: (event) => printEvent(display, event),
      onUnexpectedExit: aborted.reject,
    });

    const result = await Promise.race([runScenario(stage, display, block, options), aborted.promise]);
    if (options.json === true) await writeJson(result);
    checked = true;
    process.exitCode = result.passed ? EXIT.ok : EXIT.failure;

    if (options.once !== true) {
      printHints(display, stage);
      await aborted.promise;
    }
    return result.passed ? EXIT.ok : EXIT.failure;
  } catch (error) {
    // Ctrl-C after the checks is how the demo is meant to end.
    if (error === interrupted && checked) return process.exitCode === EXIT.failure ? EXIT.failure : EXIT.ok;
    throw error;
  } finally {
    display.hidePanel();
    if (stage !== undefined) {
      display.printTimed('stopping all replicas');
      await stage.tearDown();
      if (options.keep === true) display.printTimed(`everything is kept in ${stage.directory}`);
      else if (stage.hasOtherFiles)
        display.printTimed(`${stage.directory} stays, with the files that the demo did not write`);
    }
    for (const signal of END_SIGNALS) process.off(signal, interrupt);
  }
}

const interrupted = new CommandError({ code: 'interrupted', sentence: 'interrupted' });

function readBlock(file: string): BitcoinBlock {
  const block = parseBitcoinBlock(native.sha256, readBoundedFile(file, blockBytesMax));
  if (!('problem' in block)) return block;
  throw new CommandError({
    code: 'input-invalid',
    sentence: `${file}: ${block.problem}`,
    remedy: 'Give a raw block from before segwit (August 2017) or without witness data.',
  });
}

async function runScenario(
  stage: Stage,
  display: Display,
  block: BitcoinBlock,
  options: DemoOptions,
): Promise<DemoResult> {
  const { network } = stage;
  const bundles = splitIntoBundles(block.transactions, options.bundle, network.genesis.initial.parameters);
  if (bundles === undefined)
    throw new CommandError({ code: 'input-invalid', sentence: 'a transaction is larger than the chain allows' });

  const { genesis } = network;
  const { n, f, quorum } = quorumsOf(genesis.initial);
  const isByzantineMode = isByzantine(genesis.initial.protocol);
  const { bold } = display.palette;
  const bytes = block.transactions.reduce((sum, { length }) => sum + length, 0);
  const total = block.transactions.length;
  const toleratedFault = isByzantineMode ? 'whatever one of the replicas does' : 'even if one of the replicas crashes';

  display.printLine(bold(`A replicated log that stays correct, ${toleratedFault}`));
  display.printTimed(
    `Bitcoin block ${block.hash.replace(/^0+/, '0..0')}: ${formatThousands(total)} transactions, ${formatThousands(bytes)} bytes`,
  );
  display.printTimed(
    `${n} replicas with keys of their own, ${options.protocol}, quorum ${quorum}, ${f} may ${isByzantineMode ? 'fail in any way' : 'crash'}; files in ${stage.directory}`,
  );

  await stage.startReplicas();
  for (const { name, url, http } of network.replicas)
    display.printTimed(`${name} is ready, pid ${stage.cluster.pidOf(name)}, ${url}, ${http}`);
  // The demo kills the first primary, so name the last replica.
  display.printTimed(`watch the console at ${network.replicas.at(-1)?.http}/`);

  const progress = new DemoProgress();
  const follower = new Follower();
  const clients: Client[] = [];
  try {
    const replicas = network.replicas.map(({ name, url }) => ({ name, url }));
    const key = await openKeyFile(network.clientKey ?? '', undefined);
    const submitter = await connect({ genesis: network.genesis, replicas, key });
    clients.push(submitter);
    const reader = await connect({ genesis: network.genesis, replicas });
    clients.push(reader);

    const paced = options.pace > 0 ? `one every ${options.pace} ms` : 'as fast as possible';
    display.printTimed(
      `a client submits them in order in ${bundles.length} bundles, ${paced}; another one follows the chain`,
    );
    display.showPanel(() => renderPanel(stage, display, progress, total));

    const startedAt = performance.now();
    const followed = follower.run(reader, total);
    const crashed = crashPrimary(stage, display, progress, total);
    // The user sees the first failure. The others must not count as unhandled.
    for (const promise of [followed, crashed]) promise.catch(() => undefined);
    const submitted = submitAll(submitter, { bundles, paceMs: options.pace }, progress).then(() => performance.now());
    const [endedAt, crash] = await Promise.all([submitted, crashed]);

    await Promise.race([followed, stage.waitUntil(() => follower.transactions.length >= total, settleMsMax)]);
    const names = stage.storingReplicas.map(({ name }) => name);
    await stage.waitUntil(
      () => new Set(names.map((name) => stage.watch.statusOf(name)?.height ?? -1)).size === 1,
      settleMsMax,
    );
    display.hidePanel();
    display.printTimed(`all ${formatThousands(progress.committed)} transactions are committed`);

    const sample =
      progress.receipts.find(({ committedAt }) => committedAt > crash.killedAt) ?? progress.receipts.at(-1);
    const trial = sample?.receipt.receipt(0);
    const checks: readonly Check[] = [
      checkReceipts(progress.receipts, bundles),
      checkMerkleRoot(follower, block),
      hasLeader(genesis.initial)
        ? checkViewChange(crash, vocabularyOfEpoch(genesis.initial))
        : checkProgressDuringCrash(crash, progress.receipts),
      checkCatchUp(crash),
      await checkChains(stage),
      ...(trial === undefined ? [] : await checkReceiptOffline(trial, stage)),
    ];

    const figures = computeFigures({ progress, follower, crash, startedAt, endedAt, bundles, bytes });
    const result = { passed: checks.every(({ passed }) => passed), checks, figures };
    printResult(display, result);
    return result;
  } finally {
    for (const client of clients) await client.close();
  }
}

const printedEventTypes = new Set(['view-change-started', 'view-entered', 'catching-up', 'caught-up']);

function printEvent(display: Display, { replica, type, entry }: LoggedEvent): void {
  if (!printedEventTypes.has(type)) return;
  // Under Paxos and Raft, the message is a sentence in the protocol's words.
  if (entry.msg !== type) return display.printTimed(`${display.palette.cyan(replica)} says: ${String(entry.msg)}`);

  const fields = ['view', 'reason', 'primary', 'from', 'to', 'height']
    .filter((name) => entry[name] !== undefined)
    .map((name) => `${name} ${String(entry[name])}`);
  display.printTimed(`${display.palette.cyan(replica)} says: ${type}, ${fields.join(', ')}`);
}

function renderPanel({ network, watch, cluster }: Stage, { palette }: Display, progress: DemoProgress, total: number) {
  const vocabulary = vocabularyOfEpoch(network.genesis.initial);
  const { hasLeader: isLed, leader, period } = vocabulary;
  const describeView = (view: number | undefined) =>
    view === undefined ? `${period} -` : formatView(view, vocabulary);
  const lead = watch.currentPrimary();
  const rows = formatTable(
    network.replicas.map(({ name }) => {
      const status = watch.statusOf(name);
      const pid = cluster.pidOf(name);
      const phase = pid === undefined ? 'killed' : (status?.phase ?? 'starting');
      const leads = isLed && status !== null && status.primary.name === name && status.phase !== 'view-change';
      return [
        ` ${name}`,
        isLed ? describeView(status?.view) : '',
        leads ? leader : '',
        formatPhase(phase, vocabulary),
        `height ${status?.height ?? '-'}`,
        `pid ${pid ?? '-'}`,
      ];
    }),
  ).map((row) => {
    if (row.includes('killed')) return palette.red(row);
    return row.includes(leader) ? palette.bold(row) : row;
  });

  const leadership = isLed ? `, ${describeView(lead?.view)} under ${lead?.primary ?? 'nobody'}` : '';
  const where = `height ${watch.highestHeight()}${leadership}`;
  return {
    rows,
    progress: `${palette.green(formatProgressBar(progress.committed / total, barWidth))} ${formatThousands(progress.committed)} of ${formatThousands(total)} transactions, ${where}`,
  };
}

function printResult(display: Display, { passed, checks, figures }: DemoResult): void {
  const { bold, green, red } = display.palette;
  display.printLine('');
  for (const check of checks) {
    display.printLine(`${check.passed ? green('PASS') : red(bold('FAIL'))}  ${check.name}`);
    display.printLine(`      ${check.detail}`);
  }
  display.printLine('');
  for (const line of formatFigures(figures)) display.printLine(line);
  display.printLine('');
  display.printLine(passed ? green(bold('all checks passed')) : red(bold('A CHECK FAILED')));
}

function printHints(display: Display, { network, directory }: Stage): void {
  const http = network.replicas[0]?.http ?? '';
  const ownPortNote = `This demo could not use port ${README_HTTP_PORT}, so use these lines, and not the README's.`;
  display.printLine([
    '',
    `The network keeps running. Its console is at ${http}/`,
    ...(http.endsWith(`:${README_HTTP_PORT}`) ? [] : [ownPortNote]),
    'A ledger in any language needs two calls. Submit and read a transaction in another terminal:',
    commandLine`  curl -s ${http}/v1/transactions -H 'content-type: application/octet-stream' -d 'pay bob 5' | tee hello.json`,
    commandLine`  curl -s ${`${http}/v1/deliver?from=newest`}`,
    'Then check its receipt, and look around:',
    commandLine`  npx synod verify hello.json --network ${directory}`,
    commandLine`  curl ${http}/v1/status`,
    commandLine`  curl ${http}/v1/blocks/1`,
    commandLine`  npx synod status --network ${directory}`,
    commandLine`  npx synod why --network ${directory}`,
    commandLine`  npx synod submit --network ${directory} "pay 5 to bob"`,
    commandLine`  npx synod follow --network ${directory} --from newest`,
    '  npm run playground    # learn how it works, in your browser',
    '',
    'The lesson docs/manual/own-ledger.md builds such a ledger in Python, Go and Java.',
    '',
    'The demo is still running; Ctrl-C ends it.',
  ]);
}

/** Upper bounds for the overhead of a bundle and of each transaction (docs/reference/wire.md, "Bundles"). */
const bundleOverheadBytes = 256;
const transactionOverheadBytes = 8;

/** Returns undefined if a transaction is larger than the chain allows. */
function splitIntoBundles(
  transactions: readonly Bytes[],
  countMax: number,
  parameters: Parameters,
): readonly (readonly Bytes[])[] | undefined {
  const bundles: Bytes[][] = [];
  let bytes = Number.POSITIVE_INFINITY;
  for (const transaction of transactions) {
    if (transaction.length > parameters.transactionBytesMax) return undefined;

    const size = transaction.length + transactionOverheadBytes;
    const open = bundles.at(-1);
    const needsNewBundle =
      open === undefined ||
      open.length >= Math.min(countMax, parameters.bundleTransactionsMax) ||
      bytes + size > parameters.bundleBytesMax;
    if (needsNewBundle) {
      bundles.push([transaction]);
      bytes = bundleOverheadBytes + size;
    } else {
      open.push(transaction);
      bytes += size;
    }
  }
  return bundles;
}
