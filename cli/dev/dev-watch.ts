// `synod dev --watch`: when the application's code changes, every replica drops its state and executes the whole chain
// again.
//
// The new code is first opened once on an empty state, so a syntax error leaves the network running on the old code.
// The logs stay, so the developer keeps all transactions. The replicas also forget which state hashes they have signed,
// which would be unsafe outside development. So a state is deleted only if its replica listens on loopback, keeps every
// block, and does not run.

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { DURABLE_FILE, loadConfig, type NodeConfig } from '../../daemon/config.ts';
import { withFolderLock } from '../../daemon/node/folder-lock.ts';
import { CERTIFIED_FILE, WITNESS_FILE } from '../../hosting/execution/certified.ts';
import { codeHashOf } from '../../hosting/process/code-hash.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import { isLoopback } from '../shared/addresses.ts';
import type { ClusterMember, LocalCluster } from '../shared/cluster.ts';
import { unwrapOrThrow, usageError } from '../shared/errors.ts';
import { printNotice } from '../shared/output.ts';

const POLL_MS = 300;

/** Returns the replicas' configs. Throws if a state could not be built again, or if other hosts may rely on it. */
export function requireReplayable(members: readonly ClusterMember[]): NodeConfig[] {
  const configs = members.map(({ config }) => unwrapOrThrow(loadConfig(config)));
  for (const { file, listen, retainBlocks, retainMiB } of configs) {
    const prunes = retainBlocks !== 'all' || retainMiB !== undefined;
    if (prunes || !isLoopback(listen.host))
      throw usageError(
        `--watch deletes the application's state, but ${file} ${prunes ? 'prunes the blocks that would rebuild it' : 'serves other hosts'}`,
        'Leave out --watch, or give a new directory as --network.',
      );
  }
  return configs;
}

/** Deletes no state unless it has locked all folders, because a replica of another command may have one of them. */
async function deleteStates(configs: readonly NodeConfig[]): Promise<void> {
  const [config, ...others] = configs;
  if (config === undefined) return;

  await withFolderLock(config, async () => {
    await deleteStates(others);
    // Without that record the replicas sign other hashes for old heights, which is fine only in development.
    for (const name of [WITNESS_FILE, CERTIFIED_FILE, DURABLE_FILE, 'app'])
      rmSync(join(config.dataDir, name), { recursive: true, force: true });
  });
}

/**
 * Runs until `signal` aborts, and then leaves the replicas alone.
 * @param checkCodeOpens rejects if the code does not open; the replicas then go on with the old code
 */
export async function replayOnEdits(
  module: string,
  cluster: LocalCluster,
  checkCodeOpens: () => Promise<unknown>,
  signal: AbortSignal,
): Promise<void> {
  // An editor may have removed a file for a moment.
  const readCodeHash = async () => Promise.resolve(module).then(codeHashOf).catch(errorMessageOf);

  for (let codeHash = await readCodeHash(); await pause(POLL_MS, true, { signal }).catch(() => false);) {
    const before = codeHash;
    codeHash = await readCodeHash();
    if (codeHash === before) continue;

    const problem = await checkCodeOpens().then(() => null, errorMessageOf);
    printNotice(problem === null ? 'the code has changed: replaying the chain' : `not replayed: ${problem}`);
    if (problem !== null) continue;

    await cluster.stopAll();
    await deleteStates(requireReplayable(cluster.members));
    if (!signal.aborted) cluster.startAll();
  }
}
