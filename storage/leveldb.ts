// Opens LevelDB, through the package classic-level, as the log's key-value store. open.ts chooses this engine for a new
// log if the platform has no tested binary of RocksDB. docs/explain/adr/0002-storage.md compares the two engines.
//
// Every write batch is written with `sync: true`, on which the log's durability depends. Every option that matters is
// set explicitly, so that a new default of the package changes nothing.

import type { ClassicLevel } from 'classic-level';
import type { Bytes } from '../crypto/bytes.ts';
import { type Binding, EngineStore } from './engine-store.ts';
import { makeDirectory, toOpenError } from './files.ts';
import type { KeyValueStore } from './kv.ts';
import { MEMORY_BUDGET } from './memory-budget.ts';
import { engineFilesMax } from './open-files.ts';

type Level = ClassicLevel<Bytes, Bytes>;

const openOptions = {
  keyEncoding: 'view',
  valueEncoding: 'view',
  createIfMissing: true,
  errorIfExists: false,
  // Bodies are opaque bytes of clients, who compress them if that helps.
  compression: false,
  writeBufferSize: MEMORY_BUDGET.writeBuffer,
  cacheSize: MEMORY_BUDGET.engineCache,
  blockSize: 4096,
  blockRestartInterval: 16,
  maxFileSize: 16 << 20,
  // True would let two stores of one process share the directory.
  multithreading: false,
};

/**
 * Opens or creates the directory, mode 0700.
 * Throws `storage-locked`, `storage-not-writable`, `storage-damaged` or `storage-open-failed`.
 */
export async function openClassic(directory: string): Promise<KeyValueStore> {
  await makeDirectory(directory);
  const { ClassicLevel } = await import('classic-level');
  const db: Level = new ClassicLevel(directory, { ...openOptions, maxOpenFiles: engineFilesMax() });

  try {
    await db.open();
  } catch (error) {
    // The engine's own error is in `cause`.
    const cause = error instanceof Error && error.cause !== undefined ? error.cause : error;
    const code = cause instanceof Error && 'code' in cause ? cause.code : undefined;
    throw toOpenError(directory, cause, code === 'LEVEL_LOCKED' || /LOCK: /.test(String(cause)));
  }

  return new EngineStore(createBinding(db), directory);
}

const createBinding = (db: Level): Binding => ({
  name: 'classic-level',
  // The binding reads all of them from one snapshot.
  getMany: (keys) => db.getMany([...keys], { fillCache: true }),
  write(ops) {
    const batch = db.batch();
    for (const op of ops) {
      if (op.type === 'put') batch.put(op.key, op.value);
      else batch.del(op.key);
    }
    return batch.write({ sync: true });
  },
  iterator: (range) => db.iterator({ ...range, keys: true, fillCache: false }),
  reclaim: (gte, lt) => db.compactRange(gte, lt),
  listTables: () => db.getProperty('leveldb.sstables'),
  // LevelDB flushes before any compaction. This range lies below all keys, so no table is rewritten.
  flush: () => db.compactRange(Uint8Array.of(0), Uint8Array.of(0)),
  close: () => db.close(),
});
