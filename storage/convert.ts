// Moves a log from one engine to the other, inside its directory, for `synod node convert-log`. A RocksDB log needs
// this before it moves to a platform without a binary of RocksDB.
//
// The steps, with the old engine locked until the switch is done:
//   1. Copy every record into a folder that has the name of the new engine.
//   2. Open the copy again, compare a SHA-256 over all records, and check that the copy opens as a log of this chain.
//   3. Replace the file BACKEND, with one atomic rename. From this moment on, the copy is the log.
//   4. Delete the files of the old engine.
//
// A kill before step 3 leaves the old log, and a kill after it leaves the new one. The next conversion removes the
// files of the other engine. The records are copied unchanged, so the journal still matches the vote guard's floor. The
// segments and the files of bodies belong to neither engine, and stay as they are.

import { createHash } from 'node:crypto';
import { existsSync } from 'node:fs';
import { readdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { wrapWithBodyFiles } from './bulk.ts';
import type { Backend, EngineLocation } from './engine-location.ts';
import { StorageError } from './errors.ts';
import { syncDirectory } from './files.ts';
import type { KeyValueStore, KvEntry, KvOp } from './kv.ts';
import { type LogOptions, openLogStore } from './log-store.ts';
import { assertBackendAvailable, findEngine, isBackend, lockEngine, openEngine, writeBackendFile } from './open.ts';

const BATCH_BYTES_MAX = 4 << 20;
const BATCH_RECORDS_MAX = 16_384;
/** The highest keys, those of bulk.ts, have five bytes. */
const everyKey = { gte: Uint8Array.of(0), lt: new Uint8Array(6).fill(0xff) };
const engineFile = /^(CURRENT|IDENTITY|LOCK|LOG(\.old.*)?|(MANIFEST|OPTIONS)-\d+(\.dbtmp)?|\d+\.(log|sst|ldb|dbtmp))$/;

export type ConversionProgress =
  | { readonly phase: 'copying' | 'verifying'; readonly records: number; readonly bytes: number }
  | { readonly phase: 'switching' | 'cleaning' };

export interface ConvertOptions extends Pick<LogOptions, 'sha256' | 'chainId'> {
  readonly to: Backend;
  readonly progress: (progress: ConversionProgress) => void;
}

/**
 * Returns the engine that the log had before, or undefined if there is no log.
 * Removes what an interrupted conversion has left.
 * @throws StorageError; `storage-locked` if a node or another conversion has the log open
 */
export async function convertLog(directory: string, options: ConvertOptions): Promise<Backend | undefined> {
  const from = existsSync(directory) ? await findEngine(directory) : undefined;
  if (from === undefined) return undefined;

  await assertBackendAvailable(directory, from.backend);
  await assertBackendAvailable(directory, options.to);

  const source = await lockEngine(directory, from);
  let target: KeyValueStore | undefined;
  try {
    await removeOtherEngines(directory, from);
    if (from.backend === options.to) return from.backend;

    // The oldest directories have no mark, and with two engines they need one.
    await writeBackendFile(directory, from);
    const to = { backend: options.to, folder: join(directory, options.to) };
    try {
      await verifyCopy(directory, to, await copyRecords(source, to, options), options);
      // Both engines are locked during the switch.
      target = await openEngine(to);
    } catch (error) {
      // If the disk is full, the replica needs this space back.
      await removeOtherEngines(directory, from);
      throw error;
    }

    await syncDirectory(to.folder);
    options.progress({ phase: 'switching' });
    await writeBackendFile(directory, to);

    await source.close();
    options.progress({ phase: 'cleaning' });
    await removeOtherEngines(directory, to);
    return from.backend;
  } finally {
    await source.close();
    await target?.close();
  }
}

/** Returns the digest of the records that were copied. */
async function copyRecords(source: KeyValueStore, to: EngineLocation, { progress }: ConvertOptions): Promise<string> {
  const target = await openEngine(to);
  try {
    return await scanAndHashRecords(source, async (batch, count) => {
      await target.write(batch.map((entry): KvOp => ({ type: 'put', ...entry })));
      progress({ phase: 'copying', ...count });
    });
  } finally {
    await target.close();
  }
}

/** Opens the copy again. Throws unless it has exactly the copied records and opens as a log of this chain. */
async function verifyCopy(
  directory: string,
  to: EngineLocation,
  digest: string,
  options: ConvertOptions,
): Promise<void> {
  const { sha256, chainId, progress } = options;
  const engine = await openEngine(to);
  try {
    if ((await scanAndHashRecords(engine, async (_, count) => progress({ phase: 'verifying', ...count }))) !== digest)
      throw new StorageError('storage-write-failed', { directory, reason: 'the copy differs from the log' });

    const kv = await wrapWithBodyFiles({ engine, directory, bytesMin: undefined });
    const { log } = await openLogStore(kv, { sha256, chainId, floor: null, retainBlocks: 'all', keepsSegments: true });
    await log.close();
  } finally {
    await engine.close();
  }
}

/** Gives all records to `onBatch` in write batches, and returns their SHA-256. */
async function scanAndHashRecords(
  engine: KeyValueStore,
  onBatch: (batch: KvEntry[], count: { records: number; bytes: number }) => Promise<void>,
): Promise<string> {
  const hash = createHash('sha256');
  const batch: KvEntry[] = [];
  let records = 0;
  let bytes = 0;
  let flushedBytes = 0;

  for await (const { key, value } of engine.range(everyKey)) {
    hash.update(`${key.length},${value.length};`).update(key).update(value);
    batch.push({ key, value });
    records += 1;
    bytes += key.length + value.length;

    if (bytes - flushedBytes < BATCH_BYTES_MAX && batch.length < BATCH_RECORDS_MAX) continue;
    flushedBytes = bytes;
    await onBatch(batch.splice(0), { records, bytes });
  }

  await onBatch(batch, { records, bytes });
  return hash.digest('hex');
}

/** Removes the files of every other engine. The caller holds the lock of the engine that stays. */
async function removeOtherEngines(directory: string, { folder }: EngineLocation): Promise<void> {
  // A killed conversion may have renamed the mark without syncing it.
  await syncDirectory(directory);
  for (const name of await readdir(directory)) {
    const path = join(directory, name);
    const isUnused = isBackend(name) ? path !== folder : folder !== directory && engineFile.test(name);
    if (isUnused) await rm(path, { recursive: true, force: true });
  }
}
