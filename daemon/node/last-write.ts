// [DMG-7] The file `last-write`, which holds the position of the log's last durable write batch in crash-fault mode.
//
// A log that has lost its tail looks like a log whose last write was interrupted (Alagappan et al., FAST 2018, section
// 3.3.3). Only a position outside the log tells the two apart. In crash-fault mode the vote guard's floor lags by up to
// 64 write batches, whose acceptances the replica has already announced.
//
// The file is written after each write batch, and is never synced, so no vote waits for it. The file is therefore never
// ahead of the log. After a power cut it may be behind, and if it is damaged it is ignored. The floor then still
// applies.

import { constants, type FileHandle, open, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { LayoutReader } from '../../protocol/base/layout.ts';
import type { LogPosition } from '../../protocol/chain/log-records.ts';
import { syncDirectory } from '../../storage/files.ts';
import { addChecksum, checksum, encodeHeight, keys, storedCrcOf } from '../../storage/layout.ts';
import { readOrEmpty } from '../../storage/stored-file.ts';

const lastWritePath = (dataDir: string): string => join(dataDir, 'last-write');

/** Returns null if the file is missing or damaged. */
export async function readLastWrite(dataDir: string): Promise<LogPosition | null> {
  const { bytes: value } = await readOrEmpty(lastWritePath(dataDir));
  if (checksum(keys.meta, value.subarray(0, -4)) !== storedCrcOf(value)) return null;
  const reader = new LayoutReader(value);
  return { sequence: reader.u64(), hash: reader.bytes(32) };
}

/** Call this when a new log replaces the one that the file describes. */
export async function deleteLastWriteFile(dataDir: string): Promise<void> {
  await rm(lastWritePath(dataDir), { force: true });
  await syncDirectory(dataDir);
}

export class LastWriteFile {
  readonly #path: string;
  #file: FileHandle | undefined;
  #next: LogPosition | null = null;
  #writing: Promise<void> = Promise.resolve();

  constructor(dataDir: string) {
    this.#path = lastWritePath(dataDir);
  }

  /** All positions that arrive during one write share the next. A failing disk shows at the log's next write. */
  recordPosition(position: LogPosition): void {
    if (this.#next === null) this.#writing = this.#writing.then(() => this.#writePosition()).catch(() => undefined);
    this.#next = position;
  }

  async close(): Promise<void> {
    await this.#writing;
    await this.#file?.close();
  }

  async #writePosition(): Promise<void> {
    const { sequence, hash } = this.#next!; // `recordPosition` has set it
    this.#next = null;
    this.#file ??= await open(this.#path, constants.O_WRONLY | constants.O_CREAT, 0o600);
    await this.#file.write(addChecksum(keys.meta, encodeHeight(sequence), hash).value, 0, undefined, 0);
  }
}
