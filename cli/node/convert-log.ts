// `synod node convert-log`: moves the log of a stopped node between RocksDB and LevelDB. storage/convert.ts does the
// work, and verifies the copy before it replaces the log.
//
// The command holds the locks of the node's sign-state files, so the replica cannot start during the conversion.

import { existsSync } from 'node:fs';
import { Command, Option } from 'commander';
import { native } from '../../crypto/native.ts';
import { type ConversionProgress, convertLog } from '../../storage/convert.ts';
import type { Backend } from '../../storage/engine-location.ts';
import { CommandError } from '../shared/errors.ts';
import { announceDefaultTarget, nodeArgument } from '../shared/network.ts';
import { loadNodeFiles, withSignStateLocks } from '../shared/node-files.ts';
import { printNotice, writeLine } from '../shared/output.ts';

/** The time between two lines about the same phase. */
const PROGRESS_MS = 2_000;

export function convertLogCommand() {
  return new Command('convert-log')
    .summary("convert a stopped node's block store between RocksDB and LevelDB")
    .description(
      'Convert the block store (the log) of a stopped node between RocksDB and LevelDB. The command needs a ' +
        'host on which RocksDB loads.',
    )
    .addArgument(nodeArgument())
    .addOption(
      new Option(
        '--to <engine>',
        'the storage engine to convert to: classic-level (LevelDB) works on every platform, and ' +
          'rocksdb is tested on Linux x64 with glibc',
      )
        .choices(['classic-level', 'rocksdb'])
        .default('classic-level'),
    )
    .addHelpText(
      'after',
      `
Run this command as the user that runs the node. The disk needs room for a second copy of the log.
The copy is verified before it replaces the log. The sign-state does not change.
If the command is interrupted, the log stays usable. Run the command again to finish and to free the space.

Examples:
  $ synod node convert-log net/node-3
  $ synod node convert-log net/node-3 --to rocksdb`,
    )
    .action(convertNodeLog);
}

async function convertNodeLog(node: string | undefined, { to }: { readonly to: Backend }): Promise<void> {
  const { config, genesis, keys } = await loadNodeFiles(node);
  announceDefaultTarget({ network: node });

  const { logDir } = config;
  // An observer may have no sign-state. Then no backup copies its log either.
  const guarded = keys.filter(({ signState }) => existsSync(signState));
  const from = await withSignStateLocks(guarded, () =>
    convertLog(logDir, { to, sha256: native.sha256, chainId: genesis.chainId, progress: createProgressPrinter() }),
  );
  if (from === undefined)
    throw new CommandError({
      code: 'no-log',
      sentence: `there is no log in ${logDir}`,
      remedy: 'Check dataDir, and that its volume is mounted. A node that has never run needs no conversion.',
    });

  await writeLine(`${logDir}: ${from === to ? `already uses ${to}` : `converted from ${from} to ${to}`}`);
}

function createProgressPrinter(): (progress: ConversionProgress) => void {
  let last = { phase: '', at: 0 };
  return (progress) => {
    const { phase } = progress;
    if (phase === last.phase && performance.now() - last.at < PROGRESS_MS) return;
    last = { phase, at: performance.now() };
    printNotice(
      'records' in progress
        ? `${phase}: ${progress.records} records, ${(progress.bytes / 2 ** 20).toFixed(1)} MiB so far`
        : phase,
    );
  };
}
