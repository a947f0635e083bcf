// A snapshot of a ledger's state: one line for each entry, in the order of the keys, cut into chunks of 1 MiB.
// Copying a large state at once would stop the execution of blocks. So the copy is written in short turns between the
// application's calls. It reads through a second connection in one SQLite read transaction, and so sees the state of
// one height while later blocks are committed. The caller must flush the map's journal first.
// [HEAL-1] The last chunk is ready only when the whole copy has the map's totals, so no damaged copy is ever complete.

import { closeSync, openSync, readSync, rmSync, writeFileSync } from 'node:fs';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Bytes } from '../crypto/bytes.ts';
import { demandSound, openChecked, textIn } from './sqlite.ts';
import { countLine, ITEM, keyIn, type LineTotals } from './stored-map.ts';

const CHUNK_BYTES = 1 << 20;
const ROWS_AT_ONCE = 256;
/** Each turn takes a quarter of the time since the last one, so a busy application still finishes the copy. */
const TURN_MS = { min: 2, max: 50, share: 1 / 4 };

export class StateCopy {
  readonly height: number;
  readonly chunks: number;
  readonly #fd: number;
  readonly #written: LineTotals = { bytes: 0, sum: 0 };
  #isWriting = true;
  #error: unknown;

  constructor(file: string, height: number, { bytes, sum }: LineTotals) {
    this.height = height;
    this.chunks = Math.max(1, Math.ceil(bytes / CHUNK_BYTES));
    // The file has no name, so it vanishes with this process.
    this.#fd = openSync(`${file}.copy`, 'w+');
    rmSync(`${file}.copy`);
    void this.#write(file, { bytes, sum })
      .catch((error) => (this.#error = error))
      .then(() => (this.#isWriting = false));
  }

  isReady(index: number): boolean {
    return !this.#isWriting || this.#written.bytes > (index + 1) * CHUNK_BYTES;
  }

  async chunk(index: number): Promise<Bytes> {
    while (!this.isReady(index)) await nextTurn();
    if (this.#error !== undefined) throw this.#error;
    const chunk = Buffer.alloc(CHUNK_BYTES);
    return chunk.subarray(0, readSync(this.#fd, chunk, 0, CHUNK_BYTES, index * CHUNK_BYTES));
  }

  close(): void {
    this.#isWriting = false;
    closeSync(this.#fd);
  }

  async #write(file: string, { bytes, sum }: LineTotals): Promise<void> {
    const view = openChecked(file);
    try {
      // The first read fixes the view, before the constructor returns.
      view.exec('BEGIN');
      const next = view.prepare(`SELECT ${ITEM} FROM items WHERE key > ? ORDER BY key LIMIT ${ROWS_AT_ONCE}`);
      let until = 0;
      for (let rows = next.all(''); rows.length > 0 && this.#isWriting; rows = next.all(textIn(rows.at(-1)!.name))) {
        const entries = rows.map(({ name, text }) => [JSON.stringify(keyIn(textIn(name))), textIn(text)] as const);
        for (const [name, text] of entries) countLine(this.#written, name, text);
        demandSound(this.#written.bytes <= bytes, 'the entries');
        writeFileSync(this.#fd, entries.map(([name, text]) => `${name}\t${text}\n`).join(''));
        const pausedAt = performance.now();
        if (pausedAt < until) continue;
        await nextTurn();
        const now = performance.now();
        until = now + Math.min(TURN_MS.max, TURN_MS.min + TURN_MS.share * (now - pausedAt));
      }
      demandSound(!this.#isWriting || (this.#written.bytes === bytes && this.#written.sum === sum), 'the entries');
    } finally {
      view.exec('ROLLBACK');
      view.close();
    }
  }
}
