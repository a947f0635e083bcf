// `synod follow`: prints the decided blocks in order, like `tail -f`. The client SDK verifies each block's certificate
// first, so it does not matter which replica sends the block.
//
// With `--state`, the command resumes after the last block of an earlier run. A consumer of the output must never miss
// a block, so:
//   - A position is saved only after its block was written. If standard output is a file, that file is synced first.
//   - The position is saved at intervals and at the end. After a crash some blocks may be printed again, but none is
//     skipped.
//   - The position includes the block's hash. If the next block names another parent, the history has forked or been
//     replaced, and the command stops.
//
// Example: the command prints the blocks up to 120, has saved position 118, and loses power. The next run ends any
// half-written line, checks that block 119 extends the saved hash, and prints from 119 on. The consumer drops 119 and
// 120 by their heights.

import { createReadStream, existsSync, fdatasyncSync, fstatSync } from 'node:fs';
import { text as wholeText } from 'node:stream/consumers';
import { InvalidArgumentError } from 'commander';
import { z } from 'zod';
import type { FollowedBlock } from '../../client/index.ts';
import { toBase64 } from '../../crypto/base64.ts';
import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { visibleBytes } from '../../crypto/exact-text.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { replaceText } from '../../storage/files.ts';
import { readerCommand, readerKey, withClient } from '../shared/clients.ts';
import { Complaint, EXIT } from '../shared/errors.ts';
import { bytesOf, readJsonFile } from '../shared/input-files.ts';
import { findNetwork } from '../shared/network.ts';
import { type OptionsOf, wholeNumber } from '../shared/options.ts';
import { ReaderGone, writeLine } from '../shared/output.ts';

type From = 'oldest' | 'newest' | number;

/** The position is saved this often. After a crash, blocks printed since then may be repeated. */
const saveMs = 200;
const previewCharsMax = 96;

const define = () =>
  readerCommand('follow')
    .summary('print each new block as it is decided')
    .description(
      'Print the decided blocks in order, and keep waiting for new ones, like `tail -f`. Each block is verified ' +
        'before it is printed.',
    )
    .option(
      '--from <position>',
      'where to begin: a block height, `oldest` for the oldest block that is still stored, or `newest` (default: ' +
        'newest)',
      parseFrom,
    )
    .option('--to <height>', 'exit after the block at this height (default: never exit)', wholeNumber(1))
    .option('--headers-only', "print only the blocks' headers, without their transactions")
    .option('--json', 'print JSON, one line for each block, with the transactions in base64')
    .option(
      '--state <file>',
      'remember the last printed block in this file; if the file exists, continue after that block and ignore ' +
        '--from',
    )
    .addHelpText(
      'after',
      `
A block is printed only after the signatures on it are verified, so it does not matter which replica sent it.

Examples:
  $ synod follow --network net
  $ synod follow --network net --from oldest --json | jq .height
  $ synod follow --network net --from oldest --state ledger.position --json >> ledger.log`,
    );

type Options = OptionsOf<typeof define>;

export const followCommand = () => define().action(follow);

function parseFrom(text: string): From {
  if (text === 'oldest' || text === 'newest') return text;
  const height = Number(text);
  if (/^\d+$/.test(text) && Number.isSafeInteger(height) && height >= 1) return height;
  throw new InvalidArgumentError('oldest, newest or a height from 1.');
}

async function follow(options: Options): Promise<void> {
  const network = findNetwork(options);
  const position = options.state === undefined ? null : readPosition(options.state, network.genesis);
  const from: From = position === null ? (options.from ?? 'newest') : position.height + 1;
  const { to } = options;
  if (to !== undefined && typeof from === 'number' && from > to) return;
  await endHalfLine();
  const saver = new PositionSaver(options.state, network.genesis);
  try {
    await withClient({ network, key: await readerKey(options, network) }, async (client) => {
      let last = position;
      const request = { from, headersOnly: options.headersOnly === true, ...(to === undefined ? {} : { to }) };
      for await (const block of client.follow(request)) {
        if (last?.height === block.header.height - 1 && !equalBytes(block.header.parent, last.hash))
          throw forked(last.height);
        await writeLine(options.json === true ? jsonOf(block, client.epochs) : textOf(block, client.epochs));
        last = { height: block.header.height, hash: block.hash };
        await saver.note(last);
      }
    });
  } catch (error) {
    // If the same disk is full, the first error is the one to report.
    if (error instanceof Complaint && error.code === 'output') await saver.save().catch(() => undefined);
    // Ctrl-C and a reader that left are the usual ends of an endless stream.
    if (!(error instanceof ReaderGone) && !(error instanceof Complaint && error.exit === EXIT.interrupted)) throw error;
    await saver.save();
    if (error instanceof Complaint && to !== undefined) throw error;
  }
  await saver.save();
}

/**
 * Ends the half line that a power loss may have left in the output file. It would spoil the next block's line.
 */
async function endHalfLine(): Promise<void> {
  const output = fstatSync(1);
  if (!output.isFile() || output.size === 0) return;
  const last = await wholeText(createReadStream('/dev/stdout', { start: output.size - 1 })).catch(() => '\n');
  if (last !== '\n') await writeLine('');
}

function forked(height: number): Complaint {
  return new Complaint({
    code: 'state-other-history',
    sentence: `the network's history differs from the one remembered at height ${height}`,
    remedy:
      'Either the state file is of another network, or more than f replicas are faulty. Keep the state file and ' +
      'the output, and ask the operators.',
  });
}

interface StreamPosition {
  readonly height: number;
  readonly hash: Bytes;
}

const positionSchema = z.strictObject({
  synod: z.literal('follow-state'),
  chainId: z.string(),
  height: z.int().min(0),
  hash: z.string().regex(/^[0-9a-f]{64}$/),
});

function readPosition(file: string, genesis: Genesis): StreamPosition | null {
  if (!existsSync(file)) return null;
  const refuse = (problem: string) =>
    new Complaint({
      code: 'state-invalid',
      sentence: `${file}: ${problem}`,
      remedy: 'Give a --state file that `synod follow` wrote for this network.',
    });
  const { chainId, height, hash } = readJsonFile(file, positionSchema, 1024, () =>
    refuse('not a state file of `synod follow`'),
  );
  if (chainId !== toHex(genesis.chainId)) throw refuse('the state of another network');
  return { height, hash: bytesOf(hash) };
}

class PositionSaver {
  readonly #file: string | undefined;
  readonly #chainId: string;
  #unsaved: StreamPosition | null = null;
  #savedAt = Number.NEGATIVE_INFINITY;

  constructor(file: string | undefined, genesis: Genesis) {
    this.#file = file;
    this.#chainId = toHex(genesis.chainId);
  }

  async note(position: StreamPosition): Promise<void> {
    this.#unsaved = position;
    if (performance.now() - this.#savedAt >= saveMs) await this.save();
  }

  async save(): Promise<void> {
    if (this.#file === undefined || this.#unsaved === null) return;
    const { height, hash } = this.#unsaved;
    this.#unsaved = null;
    // The position must never be ahead of the output, even after a power loss.
    if (fstatSync(1).isFile()) fdatasyncSync(1);
    const position = { synod: 'follow-state', chainId: this.#chainId, height, hash: toHex(hash) };
    await replaceText(this.#file, `${JSON.stringify(position)}\n`);
    this.#savedAt = performance.now();
  }
}

/** Replica ids are valid for one epoch. The epoch of a proven block is always known. */
const proposerOf = ({ header }: FollowedBlock, epochs: EpochChain): string | undefined =>
  epochs.at(header.epoch)?.members[header.proposer]?.name;

function jsonOf(block: FollowedBlock, epochs: EpochChain): string {
  const { header, hash, bundles } = block;
  return JSON.stringify({
    height: header.height,
    time: header.time,
    hash: toHex(hash),
    parent: toHex(header.parent),
    proposer: proposerOf(block, epochs) ?? header.proposer,
    epoch: header.epoch,
    transactionTotal: header.transactionTotal,
    transactionCount: header.transactionCount,
    bundles:
      bundles?.map(({ client, session, sequence, digest, transactions }) => ({
        client: toHex(client),
        session,
        sequence,
        digest: toHex(digest),
        transactions: transactions.map(toBase64),
      })) ?? null,
  });
}

function textOf(block: FollowedBlock, epochs: EpochChain): string {
  const { header, hash, bundles } = block;
  const proposer = proposerOf(block, epochs) ?? String(header.proposer);
  const head = `${header.height}  ${new Date(header.time).toISOString()}  ${proposer}  ${header.transactionCount} tx  ${toHex(hash)}`;
  const transactions = bundles?.flatMap((bundle) => bundle.transactions) ?? [];
  return [
    head,
    ...transactions.map((transaction, index) => `  ${index}  ${visibleBytes(transaction, previewCharsMax)}`),
  ].join('\n');
}
