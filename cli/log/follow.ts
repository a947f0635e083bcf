// `synod follow`: prints the decided blocks in order, like `tail -f`. The client SDK verifies each block's certificate
// first, so it does not matter which replica sends the block.
//
// With `--after`, the command prints the users' transactions instead, each with its position. It saves no position,
// because it cannot know what the reader of its output has taken.

import { fstatSync } from 'node:fs';
import { InvalidArgumentError, Option } from 'commander';
import { ClientError } from '../../client/errors.ts';
import type { Client, FollowedBlock } from '../../client/index.ts';
import { readAllUpTo } from '../../client/read-whole.ts';
import { systemTransactionIndexes } from '../../client/system.ts';
import { toBase64 } from '../../crypto/base64.ts';
import { equalBytes, toHex } from '../../crypto/bytes.ts';
import { bytesForDisplay } from '../../crypto/exact-text.ts';
import { readOwnReaderKey } from '../../daemon/access/local-credentials.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { loadReaderKey, readerCommand, withClient } from '../shared/clients.ts';
import { CommandError, EXIT } from '../shared/errors.ts';
import { readFileChunks } from '../shared/input-files.ts';
import { findNetwork, type Network } from '../shared/network.ts';
import type { OptionsOf } from '../shared/options.ts';
import { printNotice, writeJson, writeLine } from '../shared/output.ts';
import { integerParser } from '../shared/values.ts';

type From = 'oldest' | 'newest' | number;

const previewCharsMax = 96;

const define = () =>
  readerCommand('follow')
    .summary('print each new block as it is decided')
    .description(
      'On success, the output has the decided blocks in order and without a gap, and each one is verified. Without ' +
        '--to, the command keeps waiting for new blocks, like `tail -f`.',
    )
    .option(
      '--from <position>',
      'where to begin: a block height, `oldest` for the oldest block that is still stored, or `newest` (default: ' +
        'newest)',
      parseFrom,
    )
    .option('--to <height>', 'exit after the block at this height (default: never exit)', integerParser(1))
    .option('--headers-only', "print only the blocks' headers, without their transactions")
    .option('--json', 'print JSON, one line for each block or transaction, with the bytes in base64')
    .addOption(
      new Option(
        '--after <position>',
        "instead of blocks, print a line for each of the users' transactions after this position, or after `start`",
      ).conflicts(['from', 'headersOnly']),
    )
    .addHelpText(
      'after',
      `
A block is printed only after the signatures on it are verified, so it does not matter which replica sent it.

Examples:
  $ synod follow --network net
  $ synod follow --network net --from oldest --json | jq .height
  $ synod follow --network net --after start --json`,
    );

type Options = OptionsOf<typeof define>;

export const followCommand = () => define().action(followChain);

function parseFrom(text: string): From {
  if (text === 'oldest' || text === 'newest') return text;
  if (/^\d+$/.test(text)) return integerParser(1)(text);
  throw new InvalidArgumentError('oldest, newest or a height from 1.');
}

async function followChain(options: Options): Promise<void> {
  const network = findNetwork(options);
  const { from = 'newest', to } = options;
  if (to !== undefined && typeof from === 'number' && from > to) return;

  await terminatePartialLine();
  try {
    await printAcrossRestarts(network, options);
  } catch (error) {
    // Ctrl-C is the usual end of an endless stream.
    const isInterrupted = error instanceof CommandError && error.exit === EXIT.interrupted;
    if (!isInterrupted || to !== undefined) throw error;
  }
}

/** [AUTH-25] A restart of the folder's node outdates the read credential. The stream then goes on with the new one. */
async function printAcrossRestarts(network: Network, options: Options): Promise<void> {
  const rest = { ...options };
  for (let key = await loadReaderKey(options, network); ;)
    try {
      return await withClient({ network, key }, (client) => printStream(client, rest));
    } catch (error) {
      const isRefused = error instanceof ClientError && error.code === 'read-refused';
      const renewed = isRefused && 'passes' in key && network.config && readOwnReaderKey(network.config);
      if (!renewed || equalBytes(renewed.publicKey, key.publicKey)) throw error;
      key = renewed;
    }
}

/** Moves the start in `rest` past all that it has printed. */
async function printStream(client: Client, rest: { -readonly [Name in keyof Options]: Options[Name] }): Promise<void> {
  const { after, from = 'newest', to, json, headersOnly } = rest;
  const end = to === undefined ? {} : { to };
  if (after === undefined) {
    for await (const block of client.follow({ from, headersOnly: headersOnly === true, ...end })) {
      await (json ? writeJson(blockToJson(block, client.epochs)) : writeLine(describeBlock(block, client.epochs)));
      rest.from = block.header.height + 1;
    }
    return;
  }

  const onStatus = (status: string) =>
    printNotice(status === 'live' ? 'current: a quorum of the members answers' : 'not current: too few members answer');
  for await (const { data, ...facts } of client.deliver({ after, onStatus, ...end })) {
    rest.after = facts.position;
    if (json) await writeJson({ ...facts, data: toBase64(data) });
    else {
      const { position, time, submitter } = facts;
      await writeLine(
        `${position}  ${new Date(time).toISOString()}  ${submitter}  ${bytesForDisplay(data, previewCharsMax)}`,
      );
    }
  }
}

/**
 * Ends the half line that a power loss may have left in the output file. It would spoil the next block's line.
 */
async function terminatePartialLine(): Promise<void> {
  const output = fstatSync(1);
  if (!output.isFile() || output.size === 0) return;
  const last = await readAllUpTo(readFileChunks('/dev/stdout', output.size - 1), 1).catch(() => null);
  if (last !== null && last[0] !== 0x0a) await writeLine('');
}

/** Replica ids are valid for one epoch. The epoch of a proven block is always known. */
const proposerOf = ({ header }: FollowedBlock, epochs: EpochChain): string | undefined =>
  epochs.at(header.epoch)?.members[header.proposer]?.name;

function blockToJson(block: FollowedBlock, epochs: EpochChain): object {
  const { header, hash, bundles } = block;
  return {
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
        system: systemTransactionIndexes(transactions),
      })) ?? null,
  };
}

function describeBlock(block: FollowedBlock, epochs: EpochChain): string[] {
  const { header, hash, bundles } = block;
  const proposer = proposerOf(block, epochs) ?? String(header.proposer);
  const head = `${header.height}  ${new Date(header.time).toISOString()}  ${proposer}  ${header.transactionCount} tx  ${toHex(hash)}`;
  const transactions = bundles?.flatMap((bundle) => bundle.transactions) ?? [];
  return [
    head,
    ...transactions.map((transaction, index) => `  ${index}  ${bytesForDisplay(transaction, previewCharsMax)}`),
  ];
}
