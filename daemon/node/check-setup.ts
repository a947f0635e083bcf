// [DMG-8] The scrubber's check of the small files that a node reads only when it starts: the config, the genesis
// document, the keys, the sign-states and the epoch proofs. It checks the tokens too.
//
// A running node has all of these in memory, so their damage would otherwise show at the next restart, perhaps of all
// members at once. The node writes the epoch proofs again. The other files belong to the operator, who may also edit
// them. So the question is not whether a file has changed, but whether a start would accept it.

import { dirname, relative } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { decodeEpochsFile, encodeEpochsFile } from '../../client/proofs/epochs-file.ts';
import { equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { pinOrCheckFileIdentity } from '../../keys/guard/file-identity.ts';
import { decodeSlotFile, UNREADABLE_AS_INVALID } from '../../keys/guard/slots.ts';
import { openKeyFile } from '../../keys/key-file.ts';
import { decodeTextFile } from '../../keys/text-file.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { readOrEmpty, readStoredFile } from '../../storage/stored-file.ts';
import { TokenStore } from '../access/tokens.ts';
import { loadConfig, loadGenesis } from '../config.ts';
import { writeEpochs } from './epoch-files.ts';
import type { NodeContext } from './node-context.ts';

/** A file counts as damaged after this many failed checks, since a read may overlap a write. */
const TRIES = 3;
const RETRY_MS = 20;
/** A new passphrase or a new key changes far more bytes of a key file. */
const DECAYED_BYTES_MAX = 16;

/** Returns the check. `signStatePaths` gives the files of the vote guards that are open. */
export function createSetupCheck(context: NodeContext, epochs: EpochChain, signStatePaths: () => readonly string[]) {
  const { config, genesis, damage } = context;
  const findDamagedFile = async (paths: readonly string[], isSound: (path: string) => Promise<boolean> | boolean) => {
    const passesCheck = (path: string) =>
      Promise.resolve(path)
        .then(isSound)
        .catch(() => false);

    for (const path of paths)
      for (let tries = 1; !(await passesCheck(path)); tries++) {
        if (tries === TRIES) return relative(dirname(config.file), path);
        await pause(RETRY_MS);
      }
    return null;
  };

  const keysAtStart = new Map(keyPathsOf(config).map((path) => [path, readOrEmpty(path).catch(() => undefined)]));
  const isOwnGenesis = (path: string) => {
    const loaded = loadGenesis(native, path);
    return !('refused' in loaded) && equalBytes(loaded.genesis.chainId, genesis.chainId);
  };
  const tokens = new TokenStore(config.dataDir);

  return async function* (): AsyncGenerator<void> {
    const next = loadConfig(config.file);
    const token = tokens.listNames().find((name) => tokens.readRecord(name) === null);
    const file =
      'refused' in next
        ? await findDamagedFile([config.file], (path) => !('refused' in loadConfig(path)))
        : ((await findDamagedFile([next.genesis], isOwnGenesis)) ??
          (await findDamagedFile(keyPathsOf(next), async (path) =>
            isKeyFileSound(path, (await keysAtStart.get(path))?.bytes),
          )));

    await damage.recordCheckResult('setup', file ?? (token === undefined ? null : `the token ${token}`));
    await damage.recordCheckResult('sign-state', await findDamagedFile(signStatePaths(), isSignStateSound));
    await checkAndRepairEpochsFile(context, epochs);
    yield;
  };
}

const keyPathsOf = ({ key, nextKey }: NodeContext['config']): string[] => (nextKey === null ? [key] : [key, nextKey]);

/** The passphrase is gone, so an encrypted key can only be compared with the bytes that it had at the start. */
async function isKeyFileSound(path: string, before: Buffer | undefined): Promise<boolean> {
  const { bytes } = await readOrEmpty(path);
  const changed = before?.length === bytes.length ? bytes.filter((byte, at) => byte !== before[at]).length : 0;
  if (changed > 0 && changed <= DECAYED_BYTES_MAX) return false;
  return openKeyFile(decodeTextFile(bytes), path).then(Boolean, (error) => error.code === 'key-passphrase-missing');
}

async function isSignStateSound(path: string): Promise<boolean> {
  await pinOrCheckFileIdentity(path);
  return decodeSlotFile((await readStoredFile(path, UNREADABLE_AS_INVALID)).bytes) !== undefined;
}

/** A valid file that is behind is no damage, because the node writes it a moment after an epoch has begun. */
async function checkAndRepairEpochsFile({ config, genesis, damage }: NodeContext, epochs: EpochChain): Promise<void> {
  const { bytes } = await readOrEmpty(config.epochsFile);
  const isCurrent =
    bytes.length === 0 ? epochs.last.epoch === 0 : equalBytes(bytes, encodeEpochsFile(genesis.chainId, epochs.proofs));

  if (!isCurrent) {
    const stored = decodeEpochsFile(bytes, genesis);
    if ('refused' in stored && bytes.length > 0) await damage.recordDamage('epochs', stored.problem);
    if ('refused' in stored || stored.last.epoch < epochs.last.epoch)
      await writeEpochs(config.epochsFile, epochs, genesis);
  }

  await damage.recordHealed('epochs');
}
