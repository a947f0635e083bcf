// Writes a snapshot of a ledger's state, as the chunks of chunk.ts.
// Copying a large state at once would stop the execution of blocks. So the copy is written in short turns between the
// application's calls. It reads through a second connection in one SQLite read transaction, and so sees the state of
// one height while later blocks are committed. The caller must flush the map's journal first.
//
// The table is in the order of the keys, and the chunks are in the order of the paths. So a first pass deals the
// entries into 256 piles on disk, by the first byte of their paths. A second pass sorts one pile at a time in memory.
// [HEAL-1] Each chunk is verified before it is ready, so no damaged entry leaves the application.

import { closeSync, openSync, readSync, rmSync, writeFileSync } from 'node:fs';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { provePath, textHash } from '../../client/ledger/merkle-map.ts';
import { LOG_KEY } from '../../client/ledger/outcome-log.ts';
import type { Bytes } from '../../crypto/bytes.ts';
import {
  CHUNK_WEIGHT,
  type ChunkEntry,
  crossesChunkBoundary,
  encodeChunk,
  encodeNextKeyLink,
  entryWeight,
  verifyChunk,
} from './chunk.ts';
import {
  assertUndamaged,
  columnToBytes,
  columnToText,
  type Database,
  openCheckedDatabase,
  prepareStatements,
} from './sqlite.ts';
import { columnToKey, ITEM, keyToColumn, parseJournalLine, queries } from './stored-map.ts';

const ROWS_AT_ONCE = 256;
/** A longer value stays out of its pile, and the second pass reads it again. */
const PILED_CHARS_MAX = 128;
/** Each turn takes a quarter of the time since the last one, so a busy application still finishes the copy. */
const TURN_MS = { min: 2, max: 50, share: 1 / 4 };

/** Numbered records in a file that has no name, and so vanishes with this process. */
class ScratchFile {
  readonly #fd: number;
  readonly #offsets = [0];

  constructor(path: string) {
    this.#fd = openSync(path, 'w+');
    rmSync(path);
  }

  get length(): number {
    return this.#offsets.length - 1;
  }

  /** Returns the record's number. */
  append(record: Bytes): number {
    writeFileSync(this.#fd, record);
    return this.#offsets.push(this.#offsets.at(-1)! + record.length) - 2;
  }

  /** Returns no bytes beyond the last record. */
  read(index: number): Buffer {
    const [start = 0, end = start] = this.#offsets.slice(index, index + 2);
    const record = Buffer.alloc(end - start);
    readSync(this.#fd, record, 0, record.length, start);
    return record;
  }

  close(): void {
    closeSync(this.#fd);
  }
}

export class SnapshotWriter {
  /** The last chunk is empty if the last entry has ended the chunk before it. */
  readonly chunks: number;
  readonly #chunkFile: ScratchFile;
  #isWriting = true;
  #error: unknown;

  constructor(file: string, hash: Bytes, weight: number) {
    this.chunks = Math.ceil(weight / CHUNK_WEIGHT);
    this.#chunkFile = new ScratchFile(`${file}.copy`);
    void this.#runInTimeSlices(this.#writeChunks(file, hash, weight))
      .catch((error) => (this.#error = error))
      .then(() => (this.#isWriting = false));
  }

  isChunkReady(index: number): boolean {
    return !this.#isWriting || index < Math.min(this.#chunkFile.length, this.chunks - 1);
  }

  async readChunk(index: number): Promise<Bytes> {
    while (!this.isChunkReady(index)) await nextTurn();
    if (this.#error !== undefined) throw this.#error;
    return this.#chunkFile.read(index);
  }

  close(): void {
    this.#isWriting = false;
    this.#chunkFile.close();
  }

  async #runInTimeSlices(steps: Iterable<void>): Promise<void> {
    let until = 0;
    for (const _ of steps) {
      const pausedAt = performance.now();
      if (pausedAt < until) continue;
      await nextTurn();
      if (!this.#isWriting) return;
      const now = performance.now();
      until = now + Math.min(TURN_MS.max, TURN_MS.min + TURN_MS.share * (now - pausedAt));
    }
  }

  *#writeChunks(file: string, root: Bytes, total: number): Generator<void> {
    const view = openCheckedDatabase(file);
    const scratch = new ScratchFile(`${file}.copy`);
    try {
      // The first read fixes the view, before the constructor returns.
      view.exec('BEGIN');
      const { get, getPage } = prepareStatements(view, queries);
      const tree = { get: (id: number) => columnToBytes(getPage.all(id)[0]?.page), set: () => {} };

      const entries: ChunkEntry[] = [];
      let previous: Bytes | null = null;
      let weight = 0;
      for (const pile of yield* partitionEntries(view, scratch, total))
        for (const line of pile.flatMap((index) => scratch.read(index).toString().split('\n')).sort()) {
          const [, name = '', link = '', piled] = line.split('\t');
          const text = piled || columnToText(get.all(keyToColumn(parseJournalLine(name)[0]))[0]?.text);
          const before = weight;
          weight += entryWeight(name, text);
          entries.push([name, link, text]);
          if (weight < total && !crossesChunkBoundary(before, weight)) continue;

          const chunk = encodeChunk(entries.splice(0), weight, provePath(tree, textHash(name)));
          yield;
          assertUndamaged(verifyChunk(root, chunk, previous) === (weight < total ? 'more' : 'last'), 'the entries');
          this.#chunkFile.append(chunk);
          previous = chunk;
          yield;
        }

      assertUndamaged(weight === total, 'the entries');
    } finally {
      scratch.close();
      view.exec('ROLLBACK');
      view.close();
    }
  }
}

/** Writes a line for each entry, which begins with its path in hex. Returns the numbers of each pile's records. */
function* partitionEntries(view: Database, scratch: ScratchFile, total: number): Generator<void, number[][]> {
  const piles = Array.from({ length: 256 }, () => ({ lines: [] as string[], records: [] as number[] }));
  const spillToDisk = (lines: string[]) => scratch.append(Buffer.from(lines.splice(0).join('\n')));

  // Downwards, each entry comes after the one that it links to. Every column sorts before `t`.
  const below = view.prepare(`SELECT ${ITEM} FROM items WHERE key < ? ORDER BY key DESC LIMIT ${ROWS_AT_ONCE}`);
  let following: string | undefined;
  let weight = 0;
  for (let rows = below.all('t'); rows.length > 0; rows = below.all(columnToText(rows.at(-1)!.name))) {
    for (const row of rows) {
      const key = columnToKey(columnToText(row.name));
      const name = JSON.stringify(key);
      const text = columnToText(row.text);
      weight += entryWeight(name, text);
      assertUndamaged(weight <= total && !text.includes('\n'), 'the entries');

      const path = Buffer.from(textHash(name));
      const { lines, records } = piles[path[0]!]!;
      const link = key === LOG_KEY ? '' : encodeNextKeyLink(following);
      lines.push([path.toString('hex'), name, link, text.length > PILED_CHARS_MAX ? '' : text].join('\t'));
      if (lines.length === ROWS_AT_ONCE) records.push(spillToDisk(lines));
      following = name;
    }
    yield;
  }

  return piles.map(({ lines, records }) => (lines.length > 0 ? [...records, spillToDisk(lines)] : records));
}
