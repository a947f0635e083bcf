// `synod app`: the commands for an application, the deterministic state machine that executes the blocks. This file
// defines the group, and `app check`. serve.ts, switch.ts and set-aside.ts have the other commands.
//
// An application that reads the clock, or stores half a block in a crash, makes the replicas' states diverge, perhaps
// months later. `app check` looks for such bugs on one machine, without a network:
//   1. With `--backup`, restore a real backup under the given code, and execute its blocks.
//   2. With `--replay`, take the blocks of a real chain. With `--certified`, they must lead to the state that a quorum
//      has signed. This shows that new code still executes old blocks as before.
//   3. Generate further blocks from the module's `samples`, mixed with mutations and garbage (blocks.ts).
//   4. Run the blocks of steps 2 and 3 through two copies of the application. One copy is killed and restored, and sees
//      another host (twins.ts). The first difference ends the check.
//
// The seed determines the generated blocks, so `--seed` repeats them. A pass is no proof: it covers only the code that
// these blocks reach. So the command fails if every sample was refused, or if no transaction was applied.
//
// Example: a ledger stores `Date.now()` with each payment. The two copies have clocks that are decades apart, so their
// hashes differ after the first payment. The error names the block, the transaction and the key.

import { randomInt } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { Command } from 'commander';
import { z } from 'zod';
import { native } from '../../crypto/native.ts';
import { driverNameOf, resolveAppModule } from '../../daemon/process/project-files.ts';
import type { OrderedBlock, SampleContext } from '../../hosting/contract/application.ts';
import { CERTIFIED_FILE, type Certified, certifiedSchema, isCertified } from '../../hosting/execution/certified.ts';
import { toOrderedBlock } from '../../hosting/execution/executor.ts';
import { chainFactsOf } from '../../hosting/process/host.ts';
import { registerSynodImportHook } from '../../hosting/process/import-hook.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { probeAppCode, readAppSettings } from '../genesis/app-option.ts';
import { checkBackupData } from '../node/backup-check.ts';
import { openBackupData } from '../node/backup-folder.ts';
import { readChainFile } from '../shared/chain-file.ts';
import { loadKnownEpochs } from '../shared/epochs-file.ts';
import { CommandError, usageError } from '../shared/errors.ts';
import { readJsonFile } from '../shared/input-files.ts';
import { findGenesis, locateNetworkFiles, type NetworkSelection, offlineCommand } from '../shared/network.ts';
import type { OptionsOf } from '../shared/options.ts';
import { printNotice, writeLine } from '../shared/output.ts';
import { integerParser } from '../shared/values.ts';
import { createSampleContext, generateTestBlocks, seededRandom } from './blocks.ts';
import { serveCommand } from './serve.ts';
import { setAsideCommand } from './set-aside.ts';
import { Twins } from './twins.ts';

const examples = `
Examples:
  $ synod app check ledger.js
  $ synod app check ledger.js --replay net.chain --certified app-certified.json --network genesis.json`;

const define = () =>
  offlineCommand('check')
    .summary('test an application for determinism and crash safety')
    .description(
      'On success, two copies of the application have applied transactions and reached the same states, although ' +
        'one copy was repeatedly killed and restarted. If their states diverge, the command names the transaction ' +
        'and the key of the state that differ. It needs no running network.',
    )
    .argument('<module>', "the path of the application's JavaScript module")
    .argument('[options...]', 'arguments for the application, written after `--`')
    .option('--blocks <n>', 'the number of test blocks to generate', integerParser(1, 10_000_000), 200)
    .option('--kill-every <n>', 'kill and restart one copy once in this many blocks', integerParser(1, 10_000_000), 10)
    .option(
      '--seed <n>',
      'the seed of the generated blocks; give the seed of a failed check to repeat it (default: random)',
      integerParser(0, 2 ** 32),
    )
    .option(
      '--replay <file>',
      'before the generated blocks, execute the real blocks in this file from `synod audit export`, each with the ' +
        'application version that was active for it',
    )
    .option(
      '--certified <file>',
      `with --replay: check that the replay reproduces a certified state; give the file ${CERTIFIED_FILE} from ` +
        'the data directory of a node or a backup, which has the height and the hash of that state',
    )
    .option(
      '--patch',
      "with --certified: use the module's newest version for the replayed blocks after the certified height, to " +
        'rehearse `synod change app switch --patch`',
    )
    .option(
      '--backup <data>',
      "first check that the module can load the snapshot in this backup, and execute the backup's later blocks; " +
        'give a directory that `synod backup` wrote, or only its folder `data`; use this instead of ' +
        '--replay if old blocks are pruned',
    )
    .option(
      '--settings <file>',
      "a JSON file with the application's settings for the generated blocks (default: the settings of the last " +
        'replayed block)',
    )
    .addHelpText('after', examples);

export function appCommand() {
  return new Command('app')
    .summary('test and run the application that executes the blocks')
    .description(
      'Test and run an application: the deterministic state machine that executes the decided blocks, ' +
        'like an ABCI application in CometBFT. Members sign the hash of the resulting state separately, after the ' +
        'block; a state that a quorum has signed is called certified. One module contains the logic of all its ' +
        'versions, and each block says which version applies.',
    )
    .addHelpText('after', examples)
    .addCommand(define().action(checkApplication))
    .addCommand(setAsideCommand())
    .addCommand(serveCommand());
}

async function checkApplication(file: string, local: string[], options: OptionsOf<typeof define>): Promise<void> {
  const { blocks: count, killEvery, replay, backup, seed = randomInt(2 ** 32) } = options;

  // Generated blocks need no network.
  const genesis = (replay ?? backup ?? options.network) === undefined ? null : findGenesis(options).genesis;
  if (replay === undefined && options.certified !== undefined) throw usageError('--certified needs --replay');
  if (options.patch && options.certified === undefined) throw usageError('--patch needs --certified');

  if (replay !== undefined && genesis !== null) await verifyAgainstFolder(replay, genesis, options);

  const certified = options.certified === undefined ? null : readCertifiedStateFile(options.certified);
  const given = options.settings === undefined ? {} : { settings: readAppSettings(options.settings) };
  const facts = genesis ? chainFactsOf(genesis) : { chainId: new Uint8Array(32).fill(1), name: 'check', ...given };
  const module = resolveAppModule(file);
  if (driverNameOf(module) !== undefined)
    throw usageError(`${file} is a driver`, 'To try another version of its program, run `synod backup --check`.');

  const clock = { time: Date.UTC(2030, 0) };
  const samples = await loadSamples(module, createSampleContext(facts.chainId, seededRandom(`samples ${seed}`), clock));
  const code = await probeAppCode(module, facts.settings, local);
  await writeLine(`application ${code.name}, versions ${code.versions.join(', ')}, code ${code.hash}`);

  if (backup !== undefined && genesis !== null) {
    const data = await openBackupData(backup, genesis);
    const { content } = await checkBackupData({ ...data, genesis, app: module, appOptions: local });
    await writeLine(`this code restores ${content}`);
  }

  const next = { version: Math.max(...code.versions), ...given };
  // A patch leaves the keeping of ids as it is, but the next ordinary switch keeps them.
  const generated = { ...next, keepsIds: code.canKeepIds };
  const recorded =
    replay === undefined || genesis === null
      ? []
      : readRecordedBlocks(replay, genesis, certified, options.patch ? next : {});

  const directory = mkdtempSync(join(tmpdir(), 'synod-check-'));
  try {
    const twins = new Twins({
      module,
      options: local,
      chain: { ...facts, directory },
      seed,
      killEvery,
      snapshotAt: (certified?.height ?? 0) + Math.ceil(count / 2),
      certified,
    });
    await twins.run(
      generateTestBlocks({
        clock,
        recorded,
        next: generated,
        samples,
        chainId: facts.chainId,
        count,
        random: seededRandom(`blocks ${seed}`),
      }),
    );

    // A backup or a certified state has shown something about the code, whatever the generated blocks reach.
    if (!twins.hasAppliedTransaction && backup === undefined && certified === null)
      throw new CommandError({
        code: 'app-check-idle',
        sentence: `the application has applied no transaction in ${twins.counts.blocks} blocks, so the check shows nothing`,
        remedy: 'Export `samples` from the module, or give --replay. If you have samples, give more --blocks.',
      });

    const { blocks, transactions, changes, kills, snapshots } = twins.counts;
    await writeLine(`no difference in ${blocks} blocks (seed ${seed})`);
    await writeLine(
      `transactions: ${transactions}, blocks that changed the hash: ${changes}, kills: ${kills}, snapshots restored: ${snapshots}`,
    );
    if (certified !== null) await writeLine(`the replay has reached the certified state at height ${certified.height}`);
    else if (replay !== undefined) printNotice('The replay was not compared with the real states. Give --certified.');
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

async function loadSamples(module: string, context: SampleContext): Promise<Iterator<Uint8Array> | undefined> {
  registerSynodImportHook();
  try {
    return (await import(pathToFileURL(module).href)).samples?.(context);
  } catch (error) {
    throw usageError(
      `${module} does not load: ${error}`,
      'Give a JavaScript module whose default export is the application.',
    );
  }
}

const readCertifiedStateFile = (file: string): Certified =>
  readJsonFile(file, z.object({ certified: certifiedSchema }), 1 << 20, (problem) =>
    usageError(
      `--certified ${file}: ${problem}`,
      `Give the file ${CERTIFIED_FILE} of a node that has seen a certified state.`,
    ),
  ).certified;

/** Throws if the folder's epochs disprove the file. The replay itself uses only the epochs that the file reaches. */
async function verifyAgainstFolder(file: string, genesis: Genesis, where: NetworkSelection): Promise<void> {
  const { epochs } = loadKnownEpochs(genesis, locateNetworkFiles(where), undefined);
  if (epochs.last.epoch > 0) for await (const _ of readVerifiedBlocks(file, genesis, epochs));
}

/** A patch also applies to earlier blocks, so a first pass reads all epochs. */
async function* readRecordedBlocks(
  file: string,
  genesis: Genesis,
  certified: Certified | null,
  above: Partial<OrderedBlock>,
) {
  const epochs = new EpochChain({ genesis, crypto: native });
  let last = 0;
  for await (const { header } of readVerifiedBlocks(file, genesis, epochs)) last = header.height;

  if (certified !== null && (certified.height > last || !isCertified(certified, epochs)))
    throw usageError(
      `--certified: the state at height ${certified.height} is not certified within the ${last} blocks of ${file}`,
      'Copy that file first, and then export the same chain.',
    );

  for await (const { header, hash, bundles } of readVerifiedBlocks(file, genesis)) {
    const block = toOrderedBlock({ header, hash, bundles: bundles ?? [] }, epochs.documents);
    yield header.height > (certified?.height ?? last) ? { ...block, ...above } : block;
  }
}

async function* readVerifiedBlocks(file: string, genesis: Genesis, epochs?: EpochChain) {
  let next = 1;
  for await (const block of readChainFile(file, genesis, epochs)) {
    if ('refused' in block)
      throw new CommandError({
        refused: block.refused,
        sentence: block.problem,
        remedy: 'Export the chain again.',
      });

    const { height } = block.header;
    if (height !== next++)
      throw usageError(
        `${file} begins at block ${height}`,
        'Export the chain with --from 1. If no node has all blocks, give --backup.',
      );
    yield block;
  }
}
