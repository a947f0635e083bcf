// [HEAL-1] A table of numbered texts, each with a checksum, for all that the application hash does not cover.
// SQLite has no checksums of its own. This one covers the row's number too, so no row can pose as another.

import { crc32 } from 'node:zlib';
import { assertUndamaged, columnToBytes, columnToText, type Database, prepareStatements } from './sqlite.ts';

export interface Row {
  readonly id: number;
  /** Undefined if the row is damaged. */
  readonly text: string | undefined;
}

const COLUMNS = 'id, CAST(sum AS REAL) AS sum, CAST(text AS BLOB) AS text';
const checksumOf = (id: number, text: string | Uint8Array): number => crc32(String(id), crc32(text));

function decodeRow({ id, sum, text }: Record<string, unknown>): Row {
  return { id: Number(id), text: checksumOf(Number(id), columnToBytes(text)) === sum ? columnToText(text) : undefined };
}

export class CheckedTable {
  readonly #name: string;
  readonly #sql;

  constructor(database: Database, name: string) {
    database.exec(`CREATE TABLE IF NOT EXISTS ${name} (id INTEGER PRIMARY KEY, sum INTEGER, text TEXT)`);
    this.#name = name;
    this.#sql = prepareStatements(database, {
      put: `INSERT OR REPLACE INTO ${name} VALUES (?, ?, ?)`,
      down: `SELECT ${COLUMNS} FROM ${name} WHERE id <= ? ORDER BY id DESC LIMIT 1`,
      up: `SELECT ${COLUMNS} FROM ${name} WHERE id >= ? ORDER BY id LIMIT ?`,
      drop: `DELETE FROM ${name} WHERE id >= ? AND id < ?`,
    });
  }

  put(id: number, text: string): void {
    this.#sql.put.run(id, checksumOf(id, text), text);
  }

  /** Deletes the rows from `start` up to, but without, `end`. */
  deleteRange(start = 0, end = Number.MAX_SAFE_INTEGER): void {
    this.#sql.drop.run(start, end);
  }

  rowAtOrBelow(id: number): Row | undefined {
    return this.#sql.down.all(id).map(decodeRow)[0];
  }

  rowAtOrAbove(id: number): Row | undefined {
    return this.#sql.up.all(id, 1).map(decodeRow)[0];
  }

  /** Returns the text of a row that must exist. @throws ClientError state-damaged */
  get(id: number): string {
    const row = this.rowAtOrBelow(id);
    assertUndamaged(row?.id === id && row.text !== undefined, `row ${id} of ${this.#name}`);
    return row.text;
  }

  /** Returns the rows from `start` on, whose numbers must be consecutive. @throws ClientError state-damaged */
  readRows(start = 0, limit = -1): { id: number; text: string }[] {
    const rows = this.#sql.up.all(start, limit).map(decodeRow);
    return rows.map(({ id, text }, at) => {
      assertUndamaged(id >= start && id === rows[0]!.id + at && text !== undefined, `row ${id} of ${this.#name}`);
      return { id, text };
    });
  }
}
