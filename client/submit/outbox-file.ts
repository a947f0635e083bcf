// The entry point `synod/outbox-file`: an outbox's storage in an append-only file, for Node.
//
// Several processes may share the file without a lock. The kernel orders their appends, and the first whole record of a
// key wins. So a writer appends its record, syncs, and then reads the file to learn which value has won.
// A record is a newline, a checksum, a JSON pair, a tab and a newline. The first newline ends a torn record of any
// process. A torn record lacks the tab and is skipped; a record with the tab and a wrong checksum is damage.

/**
 * Keeps the records of an `Outbox` in a file. Only for Node.
 *
 * @example
 * ```ts
 * import { type Client, Outbox } from 'synod-client';
 * import { FileStorage } from 'synod-client/outbox-file';
 *
 * declare const client: Client; // from `connect`, with a key
 *
 * const outbox = new Outbox(client, new FileStorage('payments.outbox'));
 * console.log(await outbox.submit('invoice-17', new TextEncoder().encode('pay bob 5')));
 * ```
 *
 * @module
 */

import { createHash } from 'node:crypto';
import { open } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import { ClientError } from '../errors.ts';
import type { OutboxStorage } from './outbox.ts';

const checksum = (text: string) => createHash('sha256').update(text).digest('hex');

/**
 * A write-once map in an append-only file, which is created at the first use. Processes may share the file on a local
 * disk, but not on NFS.
 *
 * @example
 * ```ts
 * import { FileStorage } from 'synod-client/outbox-file';
 *
 * const storage = new FileStorage('example.outbox');
 * await storage.putIfAbsent('key', 'first');
 * console.log(await storage.putIfAbsent('key', 'second')); // first
 * ```
 */
export class FileStorage implements OutboxStorage {
  readonly #path: string;
  readonly #values = new Map<string, string>();
  #offset = 0;
  #lastUpdate: Promise<unknown> = Promise.resolve();

  constructor(path: string) {
    this.#path = resolve(path);
  }

  /**
   * Returns the key's durable value, which another process may have written.
   *
   * @throws {@link ClientError} `outbox-storage` if the file cannot be used. Every later call of this object then fails
   *   too.
   */
  async get(key: string): Promise<string | undefined> {
    await this.#enqueueUpdate('');
    return this.#values.get(key);
  }

  /**
   * Stores the value unless the key has one, and returns the key's durable value.
   *
   * @throws {@link ClientError} `outbox-storage` if the file cannot be used, or the write was incomplete.
   */
  async putIfAbsent(key: string, value: string): Promise<string> {
    const pair = JSON.stringify([key, value]);
    await this.#enqueueUpdate(`\n${checksum(pair)}${pair}\t\n`);
    const first = this.#values.get(key);
    if (first === undefined) throw this.#storageError('incomplete write');
    return first;
  }

  #storageError(problem: string): ClientError {
    return new ClientError('outbox-storage', { path: this.#path, problem });
  }

  /** A failure is permanent: after a failed sync, a later sync may succeed without the data. */
  #enqueueUpdate(record: string): Promise<unknown> {
    this.#lastUpdate = this.#lastUpdate.then(() => this.#appendAndReload(record));
    return this.#lastUpdate.catch((error: unknown) => Promise.reject(this.#storageError(String(error))));
  }

  async #appendAndReload(record: string): Promise<void> {
    const file = await open(this.#path, 'a+', 0o600);
    try {
      if (record !== '') await file.write(record);
      const { size } = await file.stat();
      if (size < this.#offset) throw new Error('the file has shrunk');
      if (size === this.#offset) return;

      // Another writer may have died before its sync.
      await file.datasync();
      if (this.#offset === 0 && process.platform !== 'win32') {
        const directory = await open(dirname(this.#path));
        await directory.sync().finally(() => directory.close());
      }

      const bytes = Buffer.alloc(size - this.#offset);
      await file.read(bytes, 0, bytes.length, this.#offset);
      let start = 0;
      for (let end = bytes.indexOf('\n'); end >= 0; end = bytes.indexOf('\n', start)) {
        this.#loadRecord(bytes.toString('utf8', start, end));
        start = end + 1;
      }
      this.#offset += start;
    } finally {
      await file.close();
    }
  }

  #loadRecord(line: string): void {
    const pair = line.slice(64, -1);
    if (checksum(pair) === line.slice(0, 64)) {
      const [key, value]: [string, string] = JSON.parse(pair);
      if (!this.#values.has(key)) this.#values.set(key, value);
    } else if (line.includes('\t')) throw new Error('a whole record is damaged');
  }
}
