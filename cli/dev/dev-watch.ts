// `synod dev --watch`: when the application's code changes, every replica drops its state and executes the whole chain
// again.
//
// The new code is first opened once on an empty state, so a syntax error leaves the network running on the old code.
// The logs stay, so the developer keeps all transactions. The replicas also forget which state hashes they have signed,
// which would be unsafe outside development.

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { loadConfig } from '../../daemon/config.ts';
import { CERTIFIED_FILE, WITNESS_FILE } from '../../hosting/execution/certified.ts';
import { DURABLE_FILE } from '../../hosting/execution/chain-binding.ts';
import { codeHashOf } from '../../hosting/process/code-hash.ts';
import { errorMessageOf } from '../../storage/errors.ts';
import type { LocalCluster } from '../shared/cluster.ts';
import { unwrapOrThrow } from '../shared/errors.ts';
import { printNotice } from '../shared/output.ts';

const POLL_MS = 300;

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

  for (let codeHash = await readCodeHash(); await pause(POLL_MS, true, { signal }).catch(() => false); ) {
    const before = codeHash;
    codeHash = await readCodeHash();
    if (codeHash === before) continue;

    const problem = await checkCodeOpens().then(() => null, errorMessageOf);
    printNotice(problem === null ? 'the code has changed: replaying the chain' : `not replayed: ${problem}`);
    if (problem !== null) continue;

    await cluster.stopAll();
    for (const { config } of cluster.members) {
      const { dataDir } = unwrapOrThrow(loadConfig(config));
      // Without that record the replicas sign other hashes for old heights, which is fine only in development.
      for (const name of [WITNESS_FILE, CERTIFIED_FILE, DURABLE_FILE, 'app'])
        rmSync(join(dataDir, name), { recursive: true, force: true });
    }
    if (!signal.aborted) cluster.startAll();
  }
}
