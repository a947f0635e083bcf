// `synod app check`: tests an application for determinism and crash safety, without a network.

import { randomInt } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { Command } from 'commander';
import type { OrderedBlock, SampleContext } from '../../client/ledger/application.ts';
import { isForApp } from '../../daemon/app/executor.ts';
import { offerOwnPackage } from '../../daemon/app/own-package.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { readChainFile } from '../shared/chain-file.ts';
import { Complaint, usageError } from '../shared/errors.ts';
import { findGenesis, offlineCommand } from '../shared/network.ts';
import { type OptionsOf, wholeNumber } from '../shared/options.ts';
import { note, writeLine } from '../shared/output.ts';
import { blocksOf, seeded } from './blocks.ts';
import { serveCommand } from './serve.ts';
import { Twins } from './twins.ts';

const examples = `
Examples:
  $ synod app check ledger.js
  $ synod app check ledger.js --replay net.chain --network net/genesis.json`;

const define = () =>
  offlineCommand('check')
    .description('run two copies with kills, and name the first block at which they differ')
    .argument('<module>', "the application's module")
    .option('--blocks <n>', 'blocks to generate', wholeNumber(1, 10_000_000), 200)
    .option('--kill-every <n>', 'blocks between two kills', wholeNumber(1, 10_000_000), 10)
    .option('--seed <n>', 'decides the generated blocks (default: random)', wholeNumber(0, 2 ** 32))
    .option('--replay <file>', 'first execute this file of `synod export`')
    .addHelpText('after', examples);

export const appCommand = () =>
  new Command('app')
    .description('test an application, and run it apart from the node')
    .addHelpText('after', examples)
    .addCommand(define().action(check))
    .addCommand(serveCommand());

async function check(file: string, options: OptionsOf<typeof define>): Promise<void> {
  const { blocks: count, killEvery, replay, seed = randomInt(2 ** 32) } = options;
  // Generated blocks need no network.
  const genesis = (replay ?? options.network ?? options.genesis) === undefined ? null : findGenesis(options).genesis;
  const recorded = replay === undefined || genesis === null ? [] : recordedBlocks(replay, genesis);
  const { chainId, name } = genesis ?? { chainId: new Uint8Array(32).fill(1), name: 'check' };
  const module = resolve(file);
  const samples = await samplesOf(module, { chainId, random: seeded(`samples ${seed}`) });
  const directory = mkdtempSync(join(tmpdir(), 'synod-check-'));
  try {
    const twins = new Twins({
      module,
      chain: { chainId, name, directory },
      seed,
      killEvery,
      snapshotAt: Math.ceil(count / 2),
    });
    await twins.run(blocksOf({ recorded, samples, count, random: seeded(`blocks ${seed}`) }));
    const { blocks, transactions, changes, kills, snapshots } = twins.counts;
    await writeLine(`no difference in ${blocks} blocks (seed ${seed})`);
    await writeLine(
      `transactions: ${transactions}, blocks that changed the hash: ${changes}, kills: ${kills}, snapshots restored: ${snapshots}`,
    );
    if (changes === 0)
      note('The state never changed, so this shows little. Export `samples` from the module, or give --replay.');
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

async function samplesOf(module: string, context: SampleContext): Promise<Iterator<Uint8Array> | undefined> {
  offerOwnPackage();
  try {
    return (await import(pathToFileURL(module).href)).samples?.(context);
  } catch (error) {
    throw usageError(
      `${module} does not load: ${error}`,
      'Give a JavaScript module whose default export is the application.',
    );
  }
}

async function* recordedBlocks(file: string, genesis: Genesis): AsyncGenerator<OrderedBlock> {
  let next = 1;
  for await (const block of readChainFile(file, genesis)) {
    if ('refused' in block)
      throw new Complaint({
        refused: block.refused,
        sentence: block.problem,
        remedy: 'Export the chain again.',
      });
    const { height, time } = block.header;
    if (height !== next++) throw usageError(`${file} begins at block ${height}`, 'Export the chain with --from 1.');
    const all = (block.bundles ?? []).flatMap((bundle) => bundle.transactions);
    yield {
      height,
      time,
      hash: block.hash,
      transactions: all.filter(isForApp),
    };
  }
}
