// Opens RocksDB, through the package rocksdb, as the log's key-value store. A binary that does not fit Node aborts the
// process, so open.ts asks rocks-binary.ts first. docs/explain/adr/0002-storage.md explains the choice.
//
// Every write batch is written with `sync: true`, on which the log's durability depends. The binding opens a damaged
// database without an error, and has no option against that. The log's journal detects such damage (journal.ts).

import type { RocksDatabase } from '#rocksdb';
import type { Bytes } from '../crypto/bytes.ts';
import { type Binding, EngineStore } from './engine-store.ts';
import { errorMessageOf } from './errors.ts';
import { makeDirectory, toOpenError } from './files.ts';
import type { KeyValueStore } from './kv.ts';
import { keys } from './layout.ts';
import { MEMORY_BUDGET } from './memory-budget.ts';
import { engineFilesMax } from './open-files.ts';

const openOptions = {
  createIfMissing: true,
  errorIfExists: false,
  compression: false,
  // Both stay small: measured, 64 MiB instead of 16 cost 40 MiB of resident memory at full load and gained nothing.
  writeBufferSize: MEMORY_BUDGET.writeBuffer,
  cacheSize: MEMORY_BUDGET.engineCache,
  blockSize: 4096,
};

/**
 * Opens or creates the directory, mode 0700. First check with open.ts that this Node can load the binding.
 * Throws `storage-locked`, `storage-not-writable`, `storage-damaged` or `storage-open-failed`.
 */
export async function openRocks(directory: string): Promise<KeyValueStore> {
  await makeDirectory(directory);
  // Import only here: loading an unchecked binary may abort the process.
  const { default: rocksdb } = await import('#rocksdb');
  const db = rocksdb(directory);

  try {
    await awaitCallback((done) => db.open({ ...openOptions, maxOpenFiles: engineFilesMax() }, done));
  } catch (error) {
    throw toOpenError(directory, error, /lock (file|hold)/i.test(errorMessageOf(error)));
  }

  return new EngineStore(createBinding(db), directory);
}

const createBinding = (db: RocksDatabase): Binding => ({
  name: 'rocksdb',
  getMany: (keys) =>
    awaitCallback<(Buffer | undefined)[]>((done) => db.getMany(keys.map(asBuffer), { asBuffer: true }, done)),
  write(ops) {
    // Measured at 500 small puts, a chained batch takes a third of the main-thread time of `batch(array)`.
    const batch = db.batch();
    for (const op of ops) {
      if (op.type === 'put') batch.put(asBuffer(op.key), asBuffer(op.value));
      else batch.del(asBuffer(op.key));
    }
    return awaitCallback((done) => batch.write({ sync: true }, done));
  },
  iterator(range) {
    const gte = asBuffer(range.gte);
    const lt = asBuffer(range.lt);
    const iterator = db.iterator({ ...range, gte, lt, keyAsBuffer: true, valueAsBuffer: true, fillCache: false });
    return {
      next: () => awaitCallback((done) => iterator.next((error, key, value) => done(error, key && [key, value]))),
      close: () => awaitCallback((done) => iterator.end(done)),
    };
  },
  reclaim: (gte, lt) => awaitCallback((done) => db.compactRange(asBuffer(gte), asBuffer(lt), done)),
  listTables: () => db.getProperty('rocksdb.sstables'),
  // RocksDB flushes only if the range has a key in memory, and every write batch has a journal entry.
  flush: () =>
    awaitCallback((done) => db.compactRange(asBuffer(keys.start('journal')), asBuffer(keys.end('journal')), done)),
  close: () => awaitCallback((done) => db.close(done)),
});

/** Returns a view of the same memory. The binding copies it into its write batch before the call returns. */
function asBuffer(bytes: Bytes): Buffer {
  return Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

function awaitCallback<T = void>(
  start: (done: (error: Error | null | undefined, result?: T) => void) => void,
): Promise<T> {
  return new Promise((resolve, reject) => {
    start((error, result) => {
      if (error) reject(error);
      // Cast: if T is not void, the binding's callback always carries the result.
      else resolve(result as T);
    });
  });
}
