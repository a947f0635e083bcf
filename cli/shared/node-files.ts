// Finds a node's keys and their sign-state files (its double-sign protection), and opens its log. The commands that
// back up, restore, repair or recover a node use this file.
//
// A sign-state belongs to one key and one chain (GRD-10), and a key file states its public key in the clear. So these
// commands can find the files without a passphrase and without knowing the current epoch. During a key rotation a node
// has two keys, each with its own sign-state; callers must treat both.

import { existsSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, relative } from 'node:path';
import { type Bytes, equalBytes, fromHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { checkAgainstGenesis, loadGenesis, type NodeConfig } from '../../daemon/config.ts';
import { withFolderLock } from '../../daemon/node/folder-lock.ts';
import { hasNodeEverRun, type OpenSignState } from '../../daemon/node/node-keys.ts';
import { GuardError } from '../../keys/errors.ts';
import type { SignStateOwner } from '../../keys/guard/sign-state.ts';
import { inspectSignState, inspectUnusedSignState, openSignState } from '../../keys/guard/sign-state-file.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { LogPosition } from '../../protocol/chain/log-records.ts';
import { withLogCopy } from '../../storage/convert.ts';
import { assertTablesIntact, checkAndHardLinkFiles, removeHardLinks } from '../../storage/damage/preserve-files.ts';
import type { StorageError } from '../../storage/errors.ts';
import { requiredPositions } from '../../storage/journal.ts';
import { openLogStore } from '../../storage/log-store.ts';
import { findUnavailableEngine, openStore } from '../../storage/open.ts';
import { withoutWrites } from '../../storage/segments/folder.ts';
import type { HeightRange } from '../../storage/segments/names.ts';
import { unwrapOrThrow } from './errors.ts';
import { inspectKeyFile } from './key-files.ts';
import { loadNodeConfigAsOwner } from './network.ts';
import { printNotice } from './output.ts';

export interface NodeKeyFiles {
  readonly owner: SignStateOwner;
  /** The key file. */
  readonly path: string;
  /** Where its sign-state is, or belongs. */
  readonly signState: string;
  /** The key file's name, for messages. Empty if there is only one key. */
  readonly label: string;
}

export interface NodeFiles {
  readonly config: NodeConfig;
  readonly genesis: Genesis;
  /** The current key, and the next key if any. */
  readonly keys: readonly NodeKeyFiles[];
}

/**
 * Returns a node's config, its genesis document, and the paths of its keys and sign-states. Opens no secret, and
 * takes no lock, so the node may run.
 * @throws CommandError, KeyError
 */
export async function loadNodeFiles(
  node: string | undefined,
  loadNodeConfig = loadNodeConfigAsOwner,
): Promise<NodeFiles> {
  const config = loadNodeConfig(node);
  const { genesis } = unwrapOrThrow(loadGenesis(native, config.genesis));

  const genesisKey = genesis.initial.members.find(({ name }) => name === config.member)?.publicKey;
  const stated = readPublicKeyIfPresent(config.key);
  // The genesis document does not describe members that joined later or changed their key.
  const isAsInGenesis =
    stated === undefined ||
    (genesisKey !== undefined && equalBytes(stated, genesisKey) && !existsSync(config.epochsFile));
  if (isAsInGenesis) {
    const problem = checkAgainstGenesis(config, genesis);
    if (problem !== undefined) unwrapOrThrow(problem);
  }

  const keys: NodeKeyFiles[] = [];
  for (const path of config.nextKey === null ? [config.key] : [config.key, config.nextKey]) {
    const publicKey = readPublicKeyIfPresent(path) ?? genesisKey;
    if (publicKey === undefined || keys.some(({ owner }) => equalBytes(owner.publicKey, publicKey))) continue;

    const owner = { publicKey, chainId: genesis.chainId };
    const isFirst = genesisKey !== undefined && equalBytes(publicKey, genesisKey);
    const signState = await findSignStatePath(config, path, { owner, isFirst });
    keys.push({ owner, path, signState, label: config.nextKey === null ? '' : basename(path) });
  }
  return { config, genesis, keys };
}

/**
 * [REC-51] Locks the node's data folder, and then runs `use` with the node's files. Refuses a node that runs.
 * @throws StorageError storage-locked, GuardError guard-locked
 */
export async function withStoppedNode<Result>(
  node: string | undefined,
  use: (files: NodeFiles) => Promise<Result>,
): Promise<Result> {
  const config = loadNodeConfigAsOwner(node);
  return withFolderLock(config, async () => use(await loadNodeFiles(node, () => config)));
}

/**
 * [FND-4] Refuses an unbound sign-state beside a log: it was put back, and lacks every vote.
 * @throws GuardError guard-copied
 */
export async function assertSignStateNotRolledBack(
  config: NodeConfig,
  { signState, owner }: NodeKeyFiles,
): Promise<void> {
  if (hasNodeEverRun(config) && (await inspectSignState(signState, owner))?.bound === false)
    throw new GuardError('guard-copied', { path: signState });
}

/** Keeps the sign-states open and locked while `use` runs. @throws GuardError */
export async function withSignStateLocks<Result>(
  keys: readonly NodeKeyFiles[],
  use: (signStates: readonly OpenSignState[]) => Result | Promise<Result>,
): Promise<Result> {
  const opened: OpenSignState[] = [];
  try {
    for (const { signState, owner } of keys) {
      const locked = await openSignState(signState, owner);
      if (locked === undefined) throw new GuardError('guard-missing', { path: relative('.', signState) });
      opened.push(locked);
    }
    return await use(opened);
  } finally {
    for (const { file } of opened) await file.close();
  }
}

export interface LogUse {
  /** [DMG-13] If this is given, a damaged block becomes a gap, as in a running node. Otherwise its read throws. */
  readonly onDamage?: (error: StorageError, isGap: boolean) => void;
  /** True if the segments belong to a backup, so that nothing may be written among them. */
  readonly isCopy?: boolean;
}

interface LogFiles {
  readonly config: Pick<NodeConfig, 'logDir' | 'retainBlocks'>;
  readonly genesis: Genesis;
  /** [DMG-7] Counts only with a floor. */
  readonly lastWrite?: LogPosition | null;
}

/**
 * Opens the log of a stopped node with all startup checks, runs `use`, and closes the log.
 * Unless the log is a private copy, the caller holds the lock of the data folder.
 * [DMG-12] If the log's engine is not available, `use` gets a temporary copy. @throws StorageError
 */
export async function withNodeLog<Result>(
  { config, genesis, lastWrite = null }: LogFiles,
  floor: LogPosition | null,
  use: (own: Awaited<ReturnType<typeof openLogStore>>) => Result | Promise<Result>,
  options: LogUse = {},
): Promise<Result> {
  const { logDir, retainBlocks } = config;
  const { chainId } = genesis;
  const { onDamage, isCopy } = options;
  if ((await findUnavailableEngine(logDir)) !== undefined) {
    const floors = requiredPositions({ floor, lastWrite });
    return withLogCopy(
      logDir,
      { crypto: native, genesis, floors, backend: 'classic-level', parent: tmpdir() },
      (copy) => withNodeLog({ config: { retainBlocks, logDir: copy.directory }, genesis }, null, use, options),
    );
  }

  const isFirst = await checkAndHardLinkFiles(logDir, false);
  const kv = await (isCopy ? openStoreOfCopy(logDir) : openStore(logDir, { onFallback: printNotice }));

  try {
    // Only the running node knows which blocks its application needs.
    const own = await openLogStore(kv, {
      sha256: native.sha256,
      chainId,
      floor,
      lastWrite,
      retainBlocks,
      retainFrom: 0,
      keepsSegments: true,
      ...(onDamage && { onDamage }),
    });

    // Without a floor, a log that has failed an earlier check may pass this one (DMG-4).
    if (isFirst || floor !== null) await removeHardLinks(logDir, true);
    return await Promise.resolve(own)
      .then(use)
      .finally(() => own.log.close());
  } finally {
    await kv.close();
  }
}

/** [REC-40] Opens the engine of a log whose segments belong to a backup. */
export async function openStoreOfCopy(logDir: string) {
  const kv = await openStore(logDir, { onFallback: printNotice });
  return Object.assign(kv, kv.segments && { segments: withoutWrites(kv.segments) });
}

/**
 * [DMG-8] [DMG-13] Like `withNodeLog`, but first checks every file and record of the log. `log.damaged` then has the
 * lost blocks. `segments` are the segment files to check; by default, all.
 * @throws StorageError for damage that needs a new engine
 */
export async function withCheckedLog<Result>(
  files: LogFiles,
  floor: LogPosition | null,
  use: Parameters<typeof withNodeLog<Result>>[2],
  options: LogUse & Required<Pick<LogUse, 'onDamage'>> & { readonly segments?: readonly HeightRange[] },
): Promise<Result> {
  const { segments } = options;
  const checkAndUse: typeof use = async (own) => {
    for await (const _ of segments === undefined ? own.log.scrub() : own.log.scrubEngine());
    // A pass that finds damaged blocks in the engine ends early, to let peers supply them. The next pass is whole.
    if (own.log.damaged.length > 0) for await (const _ of own.log.scrubEngine());
    for (const { from } of segments ?? []) for await (const _ of own.log.scrubSegment(from));
    return use(own);
  };

  await assertTablesIntact(files.config.logDir);
  return withNodeLog(files, floor, checkAndUse, options);
}

/**
 * Returns undefined if the file is missing. A replica without its key cannot return, but its files can be inspected.
 */
function readPublicKeyIfPresent(path: string): Bytes | undefined {
  return existsSync(path) ? fromHex(inspectKeyFile(path).publicKey) : undefined;
}

/**
 * Returns the path of a key's sign-state. As at startup, a file beside the key has priority. `synod init` puts the
 * genesis key's file in the data directory.
 * For any other key the file goes beside the key, unless it is already in the data directory.
 */
async function findSignStatePath(
  config: NodeConfig,
  keyPath: string,
  { owner, isFirst }: { owner: SignStateOwner; isFirst: boolean },
): Promise<string> {
  const beside = `${keyPath}.sign-state`;
  if (existsSync(beside)) return beside;
  return isFirst || (await isSignStateOf(owner, config.signState)) ? config.signState : beside;
}

/** Every generation of the file names the same owner, so a running node may write it meanwhile. */
async function isSignStateOf(owner: SignStateOwner, path: string): Promise<boolean> {
  try {
    return (await inspectUnusedSignState(path, owner)) !== undefined;
  } catch (error) {
    // The file belongs to another key, or its owner is unknown.
    if (error instanceof GuardError && (error.code === 'guard-wrong-owner' || error.code === 'guard-damaged'))
      return false;
    throw error;
  }
}
