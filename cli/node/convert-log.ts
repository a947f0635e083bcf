// `synod node convert-log`: moves the log of a stopped node between RocksDB and LevelDB.
// daemon/node/log-conversion.ts does the work.

import { existsSync } from 'node:fs';
import { Command, Option } from 'commander';
import { convertLog } from '../../daemon/node/log-conversion.ts';
import { listDamagedCopies } from '../../storage/damage/preserve-files.ts';
import type { Backend } from '../../storage/engine-location.ts';
import { StorageError } from '../../storage/errors.ts';
import { assertBackendAvailable, findEngine } from '../../storage/open.ts';
import { CommandError } from '../shared/errors.ts';
import { announceDefaultTarget, nodeArgument } from '../shared/network.ts';
import { type NodeFiles, withSignStateLocks, withStoppedNode } from '../shared/node-files.ts';
import { printNotice, writeLine } from '../shared/output.ts';

const PROGRESS_MS = 5_000;

export function convertLogCommand() {
  return new Command('convert-log')
    .summary("convert a stopped node's block store between RocksDB and LevelDB")
    .description(
      'On success, the block store (the log) of this stopped node uses the chosen engine, and has lost no block. A ' +
        'node that cannot load RocksDB converts its log by itself when it starts.',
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
Run this command as the user that runs the node. The disk needs room for a little more than two copies of the
engine's files; the segments stay as they are. The new log replaces the old one only if it has every block and
every undecided record. If the command is interrupted, the node still starts, and has lost nothing.

Examples:
  $ synod node convert-log net/node-3
  $ synod node convert-log net/node-3 --to rocksdb`,
    )
    .action((node, { to }) => withStoppedNode(node, (files) => convertNodeLog(files, node, to)));
}

async function convertNodeLog(
  { config, genesis, keys }: NodeFiles,
  node: string | undefined,
  to: Backend,
): Promise<void> {
  announceDefaultTarget({ network: node });

  // An observer may have no sign-state.
  const guarded = keys.filter(({ signState }) => existsSync(signState));
  const result = await withSignStateLocks(guarded, async (signStates) => {
    const from = await findBackend(config.logDir);
    if (from === to) return `already uses ${to}`;

    await assertBackendAvailable(config.logDir, to);
    printNotice('copying the log');
    const timer = setInterval(() => printNotice('still copying'), PROGRESS_MS);
    await convertLog({ config, genesis }, signStates, to).finally(() => clearInterval(timer));
    return `converted from ${from} to ${to}`;
  });
  await writeLine(`${config.logDir}: ${result}`);
}

/** Returns the log's engine. Throws if there is no log. */
async function findBackend(logDir: string): Promise<Backend> {
  const engine = existsSync(logDir) ? await findEngine(logDir) : undefined;
  if (engine !== undefined) return engine.backend;

  if (listDamagedCopies(logDir).length > 0)
    throw new StorageError('storage-damaged', { kind: 'engine', why: 'a repair or a conversion was interrupted' });
  throw new CommandError({
    code: 'no-log',
    sentence: `there is no log in ${logDir}`,
    remedy: 'Check dataDir, and that its volume is mounted. A node that has never run needs no conversion.',
  });
}
