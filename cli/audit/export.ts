// `synod audit export`: writes decided blocks to a chain file, which `synod verify` can check with only the genesis
// document. client/proofs/chain-records.ts has the format.
//
// The blocks come from the running network, or with `--offline` from the log of one stopped node. After a fork, only
// the second way shows which branch that node has.
//
// Not every block has a certificate of its own; the certificate of a later block covers it through the parent hashes.
// So the file may end a few blocks above `--to`. If a block in the range is missing, no file is written.

import { existsSync, fstatSync, statSync } from 'node:fs';
import { CHAIN_TAG, encodeChainBlockRecord, encodeProofRecord } from '../../client/proofs/chain-records.ts';
import { epochProofsUpTo } from '../../client/proofs/file-proofs.ts';
import { type Bytes, concatAll } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { LogReader } from '../../daemon/gateway/log-reader.ts';
import { withFolderLock } from '../../daemon/node/folder-lock.ts';
import type { OwnLog } from '../../daemon/node/own-log.ts';
import { asEpoch, asHeight } from '../../protocol/base/types.ts';
import { type BlockHeader, decodeHeader } from '../../protocol/chain/block.ts';
import { describeMissingBlock, isBlockMissing } from '../../protocol/chain/gaps.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { StreamedBlock } from '../../protocol/wire/client-messages.ts';
import { LINKS_MAX } from '../../protocol/wire/codec.ts';
import { loadReaderKey, readerCommand, withClient } from '../shared/clients.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { findNetwork, loadNodeConfigAsOwner, readNetwork } from '../shared/network.ts';
import { withNodeLog } from '../shared/node-files.ts';
import type { OptionsOf } from '../shared/options.ts';
import { printNotice, writeLine } from '../shared/output.ts';
import { type OutputFile, overwriteOption, planOutput } from '../shared/output-files.ts';
import { CHAIN_FILE, chainDataMode } from '../shared/proof-file.ts';
import { integerParser } from '../shared/values.ts';

const writeBytesMin = 1 << 16;
const progressMs = 1_000;
/** The limit for one read from the log. */
const readBytesMax = 4 << 20;

const define = () =>
  readerCommand('export')
    .summary('save blocks to a file that can be verified offline')
    .description(
      'On success, the file holds every block of the range, with the signatures that have decided it. Anybody who ' +
        'has the genesis file can check this chain file with `synod verify`.',
    )
    .requiredOption('--out <file>', 'the new file to write; it appears only when the export is complete')
    .addOption(overwriteOption(CHAIN_FILE))
    .option(
      '--offline',
      'read the blocks from the disk of one stopped node, which --network names, instead of asking the running ' +
        'network',
    )
    .option(
      '--from <height>',
      'the height of the first block (default: the oldest block that is still stored)',
      integerParser(1),
    )
    .option('--to <height>', 'the height of the last block (default: the newest decided block)', integerParser(1))
    .addHelpText(
      'after',
      `
If a block in the range is missing, no file is written.
Not every block has its own certificate (the signatures of a quorum), so the file may end a few blocks above --to,
at the next block that has one.
If the network was reconfigured before the first block, the file includes the proofs of those changes. So the
genesis file is always enough to verify the export.

Examples:
  $ synod audit export --network net --out net.chain
  $ synod audit export --network net --from 1000 --to 2000 --out part.chain
  $ synod audit export --offline --out north.chain
  $ synod verify net.chain --network net/genesis.json`,
    );

type Options = OptionsOf<typeof define>;

export const exportCommand = () => define().action(exportChain);

const planChainFile = ({ out, overwrite }: Options): OutputFile =>
  planOutput('--out', out, { kind: CHAIN_FILE, overwrite });

async function exportChain(options: Options): Promise<void> {
  if (options.offline) return exportLog(options);
  const network = findNetwork(options);
  const file = planChainFile(options);
  await withClient({ network, key: await loadReaderKey(options, network) }, async (client) => {
    const to = chooseLastHeight(options, client.head().height);
    const blocks = client.follow({ from: options.from ?? 'oldest' });
    await writeChain(file, { genesis: network.genesis, epochs: () => client.epochs, to, blocks });
  });
}

/** Exports the log of a stopped replica. Its chain may differ from that of the others. */
async function exportLog(options: Options): Promise<void> {
  const config = loadNodeConfigAsOwner(options);
  const file = planChainFile(options); // as the node's user, who will write it
  const { logDir, member } = config;
  const { genesis, epochs } = readNetwork(options);
  if (!existsSync(logDir))
    throw new CommandError({ code: 'chain-empty', sentence: `${member} has no log at ${logDir}` });

  // An export does not vote, so it needs no sign-state.
  const exportBlocks = async ({ log }: OwnLog) => {
    const reader = new LogReader({ log, sha256: native.sha256, epochs });
    const to = chooseLastHeight(options, log.head);
    const from = options.from ?? Math.min(log.lowest, to);

    const missing = isBlockMissing(log, from) ? from : log.gaps.find((gap) => gap.from > from)?.from;
    if (missing !== undefined && missing <= to)
      throw blocksMissingError(`${member} lacks block ${missing}: ${describeMissingBlock(log, missing)}`);
    if (to > log.head) throw blocksMissingError(`${member} has blocks up to ${log.head} only`);

    const blocks = readCertifiedBlocks(reader, from);
    await writeChain(file, { genesis, epochs: () => epochs, to, head: log.head, blocks });
  };
  await withFolderLock(config, () =>
    withNodeLog({ config: { ...config, retainBlocks: 'all' }, genesis }, null, exportBlocks),
  );
}

/** Yields the blocks from a height up to the head or a gap. The last one has a certificate (LOG-22). */
async function* readCertifiedBlocks(reader: LogReader, from: number): AsyncGenerator<StreamedBlock> {
  for (let next = from; ;) {
    const range = {
      from: asHeight(next),
      to: reader.durableHeight(),
      bytesMax: readBytesMax,
      blocksMax: 256,
      headersOnly: false,
      toCertificate: true,
    };
    const blocks = await reader.readForStream(range);
    if (blocks.length === 0) return;

    next += blocks.length;
    yield* await reader.inclusions.attachProofs(blocks);
  }
}

const blocksMissingError = (sentence: string): CommandError =>
  new CommandError({
    code: 'blocks-missing',
    sentence,
    remedy: 'Choose other heights with --from and --to, or export from a node that has kept these blocks.',
  });

function chooseLastHeight(options: Options, head: number): number {
  const to = options.to ?? head;
  if (to === 0) throw new CommandError({ code: 'chain-empty', sentence: 'no block has been decided yet' });
  if (options.from !== undefined && options.from > to)
    throw usageError(`--from ${options.from} lies above ${options.to === undefined ? 'the head,' : '--to'} ${to}`);
  return to;
}

interface ExportedChain {
  readonly genesis: Genesis;
  /** Returns the epochs that are known when the first block arrives. */
  readonly epochs: () => EpochChain;
  readonly to: number;
  /** The last block of the one log that is exported. It may lie below the end of a known epoch. */
  readonly head?: number;
  readonly blocks: AsyncIterable<StreamedBlock>;
}

interface ExportTotals {
  first: number | undefined;
  last: number;
  transactions: number;
  bytes: number;
}

async function writeChain(file: OutputFile, chain: ExportedChain): Promise<void> {
  const totals: ExportTotals = { first: undefined, last: 0, transactions: 0, bytes: 0 };
  await file.write(joinIntoWrites(encodeChain(chain, totals)), chainDataMode(chain.epochs()));

  const summary = `${file.path}: blocks ${totals.first} to ${totals.last}, ${totals.transactions} transactions, ${totals.bytes} bytes`;
  const output = fstatSync(1);
  const written = statSync(file.path);
  const isStandardOutput = output.dev === written.dev && output.ino === written.ino;
  if (isStandardOutput) printNotice(summary);
  else await writeLine(summary);
}

/** Yields the same bytes in larger pieces, because a write costs more than the encoding of a small block. */
async function* joinIntoWrites(records: AsyncIterable<Bytes>): AsyncGenerator<Bytes> {
  let pending: Bytes[] = [];
  let pendingBytes = 0;
  for await (const record of records) {
    pending.push(record);
    pendingBytes += record.length;
    if (pendingBytes < writeBytesMin) continue;

    yield concatAll(pending);
    pending = [];
    pendingBytes = 0;
  }
  yield concatAll(pending);
}

/** Yields the file up to the first certificate at or above `to`, or until the blocks end. Counts in `totals`. */
async function* encodeChain(
  { genesis, epochs, to, head = Number.POSITIVE_INFINITY, blocks }: ExportedChain,
  totals: ExportTotals,
): AsyncGenerator<Bytes> {
  let progressPrintedAt = performance.now();

  for await (const block of blocks) {
    const header = decodeHeader(block.headerBytes);
    if (header === undefined) throw new Error('export: a block whose header does not decode');
    const { height } = header;

    let bytes = encodeChainBlockRecord(block);
    if (totals.first === undefined) {
      if (height > to) throw blocksMissingError(`the oldest block that is kept is ${height}, which lies above ${to}`);
      const proofs = leadingEpochProofsFor(header, epochs(), head).map(encodeProofRecord);
      bytes = concatAll([CHAIN_TAG, genesis.chainId, ...proofs, bytes]);
    }
    yield bytes;

    totals.first ??= height;
    totals.last = height;
    totals.transactions += header.transactionCount;
    totals.bytes += bytes.length;
    if (performance.now() - progressPrintedAt > progressMs) {
      progressPrintedAt = performance.now();
      printNotice(`block ${height} of ${to}`);
    }

    // A log without the end of the epoch has no inclusion proofs. So after LINKS_MAX further blocks, any certificate
    // ends the file.
    const isComplete =
      height >= to &&
      (canEndChainFile(block, header, epochs()) || (block.certificate !== null && height > to + LINKS_MAX));
    if (isComplete) break;
  }

  if (totals.first === undefined)
    throw new CommandError({ code: 'chain-empty', sentence: 'no block with a certificate is kept' });
}

/**
 * [WIRE-41] True if a file may end with this block. The block needs a certificate, and also an inclusion proof if its
 * epoch has ended.
 */
function canEndChainFile(
  { certificate, inclusion }: StreamedBlock,
  { epoch, height }: BlockHeader,
  epochs: EpochChain,
): boolean {
  const end = epochs.endBlockOf(epoch);
  return certificate !== null && (end === undefined || end.height === height || inclusion != null);
}

/**
 * [WIRE-37] Returns the proofs up to the first block's epoch.
 * The blocks prove later epochs, except those that a recovery started. A recovery above `head` is left out, because a
 * verifier would then demand inclusion proofs, which this log cannot give.
 */
function leadingEpochProofsFor({ height, epoch }: BlockHeader, epochs: EpochChain, head: number): readonly Bytes[] {
  const reached = epochs.recoveredEpochs.filter((each) => epochs.at(each)!.start.height <= head); // a known epoch
  const proofs = epochProofsUpTo(epochs, asEpoch(Math.max(epoch, ...reached)));
  if (proofs !== null) return proofs;
  throw new CommandError({
    code: 'epochs-unknown',
    sentence: `block ${height} is of epoch ${epoch}, and epoch proofs are known up to epoch ${epochs.last.epoch} only`,
    remedy: 'Give --epochs FILE: GET /v1/epochs at the HTTP API of a replica that runs.',
  });
}
