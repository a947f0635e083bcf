// The chunks that a node has so far of one snapshot of other nodes: a folder with one file for each chunk.
// The folder's name says which snapshot that is, and each file is written atomically. So a restart loses nothing.
// An empty file names each source that has sent a chunk, because only such a source is known to keep this snapshot.
// The files have no checksums, because the restore compares their content with the confirmed hash.

import { existsSync } from 'node:fs';
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { hexToBytes } from '../../client/json.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import type { HighWaterMark } from '../../protocol/app/signing.ts';
import { listFolderContent, makeDirectory, writeFileAtomically } from '../../storage/files.ts';
import { readStoredFile } from '../../storage/stored-file.ts';
import { measureVolume } from '../../storage/volume.ts';
import type { Snapshot } from '../contract/application.ts';
import type { AppProcess } from '../process/app-process.ts';

/** The restored state needs room too, so the free space must stay this many times larger than a download. */
const ROOM_FACTOR = 3;

export type ChunkVerifier = Pick<AppProcess, 'verifyChunk'>;

export const downloadsFolder = (dataDir: string): string => join(dataDir, 'app-download');

export class SnapshotDownload {
  /** The state that the members have confirmed, and the epoch in which they did. */
  readonly state: HighWaterMark;
  /** The number of chunks and the source's name, if only that source can continue. Empty if chunks are verified. */
  readonly origin: string;
  count = 0;
  readonly #folder: string;
  #hasLast = false;

  constructor(dataDir: string, state: HighWaterMark, origin: string) {
    this.state = state;
    this.origin = origin;
    this.#folder = join(downloadsFolder(dataDir), [state.height, state.epoch, state.hash, origin].join('_'));
    while (existsSync(this.#filePath(this.count))) this.count += 1;
  }

  static loadAll(dataDir: string): SnapshotDownload[] {
    return listFolderContent(downloadsFolder(dataDir)).flatMap((name) => {
      const [, height, epoch, hash, origin = ''] = /^(\d+)_(\d+)_([0-9a-f]{64})_(.*)$/.exec(name) ?? [];
      return hash ? new SnapshotDownload(dataDir, { height: Number(height), epoch: Number(epoch), hash }, origin) : [];
    });
  }

  get isComplete(): boolean {
    return this.#hasLast || this.count >= Number.parseInt(this.origin, 10);
  }

  get snapshot(): Snapshot {
    return { height: this.state.height, hash: hexToBytes(this.state.hash), chunks: this.count };
  }

  readonly readChunk = async (index: number): Promise<Bytes> => (await readStoredFile(this.#filePath(index))).bytes;

  hasSource(name: string): boolean {
    return existsSync(this.#filePath(`from-${name}`));
  }

  /** Stores the next chunk. Throws if the chunk is wrong, or the disk is short. */
  async appendChunk(chunk: Bytes, source: string, verifier: ChunkVerifier | null): Promise<void> {
    const verdict = verifier && (await this.#verifyChunk(verifier, chunk, this.count));
    if (verdict === 'wrong') throw new Error(`chunk ${this.count} is not the next one of the confirmed state`);

    await makeDirectory(this.#folder);
    const { free } = await measureVolume(this.#folder);
    if (free < ROOM_FACTOR * (this.count + 1) * chunk.length)
      throw new Error('the snapshot takes more than a quarter of the free disk space');

    await writeFile(this.#filePath(`from-${source}`), '');
    await writeFileAtomically(this.#filePath(this.count), chunk);
    this.count += 1;
    this.#hasLast = verdict === 'last';
  }

  /** Verifies the last `chunks` chunks again, and deletes all from the first damaged one on. */
  async reverifyLastChunks(verifier: ChunkVerifier, chunks: number): Promise<void> {
    for (let index = Math.max(0, this.count - chunks); index < this.count; index++) {
      const verdict = await this.#verifyChunk(verifier, await this.#readChunkOrEmpty(index), index);
      this.#hasLast = verdict === 'last';
      if (verdict !== 'wrong') continue;

      while (this.count > index) await rm(this.#filePath(--this.count), { force: true });
      // The damage may be in the chunk before.
      await this.reverifyLastChunks(verifier, 1);
    }
  }

  async clear(): Promise<void> {
    [this.count, this.#hasLast] = [0, false];
    await rm(this.#folder, { recursive: true, force: true });
  }

  async #verifyChunk(verifier: ChunkVerifier, chunk: Bytes, index: number) {
    return verifier.verifyChunk(this.snapshot, chunk, index === 0 ? null : await this.#readChunkOrEmpty(index - 1));
  }

  #readChunkOrEmpty(index: number): Promise<Bytes> {
    return this.readChunk(index).catch(() => new Uint8Array());
  }

  #filePath(name: number | string): string {
    return join(this.#folder, String(name));
  }
}
