// Opens a SQLite database: with Node's own module from Node 22.13 on, and otherwise with the package libsql.
// Both drivers are synchronous, which a ledger's methods need. The driver is loaded at the first use, so a program that
// opens no database needs neither of them.

import { createRequire } from 'node:module';
import { isArrayBuffer } from 'node:util/types';
import { ClientError } from '../../client/errors.ts';
import { type Bytes, isBytes } from '../../crypto/bytes.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';

/** The part that both drivers have in common. */
export interface Database {
  exec(sql: string): void;
  prepare(sql: string): SqlStatement;
  close(): void;
}

export interface SqlStatement {
  run(...parameters: (string | number | Bytes)[]): unknown;
  all(...parameters: (string | number)[]): Record<string, unknown>[];
}

/** Returns the bytes of a BLOB, and none for anything else. libsql returns an ArrayBuffer. */
export const columnToBytes = (column: unknown): Bytes =>
  isBytes(column) ? column : new Uint8Array(isArrayBuffer(column) ? column : new ArrayBuffer(0));

/** Returns a text that was selected as a BLOB. libsql aborts the process if a TEXT is not valid UTF-8. */
export function columnToText(column: unknown): string {
  const text = decodeUtf8(columnToBytes(column));
  assertUndamaged(text !== undefined, 'a text');
  return text;
}

export const prepareStatements = <Name extends string>(database: Database, queries: Record<Name, string>) =>
  Object.fromEntries(Object.entries<string>(queries).map(([name, sql]) => [name, database.prepare(sql)])) as Record<
    Name,
    SqlStatement
  >;

/**
 * Opens or creates a database, for an application that keeps tables of its own.
 *
 * @throws {@link ClientError} `sqlite-missing` if this Node has no SQLite and libsql is not installed.
 * @throws the driver's error if the file cannot be opened.
 */
export function openSqlite(path: string): Database {
  return new (loadSqliteDriver())(path);
}

/** Throws `state-damaged`, which names the damaged data, unless the condition holds. */
export function assertUndamaged(isSound: boolean, what: string): asserts isSound {
  if (!isSound) throw new ClientError('state-damaged', { what });
}

/**
 * [HEAL-1] Opens a database of synod's own, whose errors are `state-damaged` if the file's content has caused them.
 * The statements are fixed, so even "no such column" is damage. A full disk, a lock or a failed write is none.
 */
export function openCheckedDatabase(path: string): Database {
  const database = withDamageDetection(() => openSqlite(path));
  return {
    exec: (sql) => withDamageDetection(() => database.exec(sql)),
    close: () => database.close(),
    prepare(sql) {
      const statement = withDamageDetection(() => database.prepare(sql));
      return {
        run: (...parameters) => withDamageDetection(() => statement.run(...parameters)),
        all: (...parameters) => withDamageDetection(() => statement.all(...parameters)),
      };
    },
  };
}

/** SQLite's ERROR, READONLY, CORRUPT, TOOBIG, CONSTRAINT, MISMATCH and NOTADB. */
const DAMAGE_CODES = [1, 8, 11, 18, 19, 20, 26];
/** SQLite's IOERR_READ, IOERR_SHORT_READ and IOERR_CORRUPTFS. */
const READ_CODES = [266, 522, 8_458];

function withDamageDetection<Value>(work: () => Value): Value {
  try {
    return work();
  } catch (error) {
    // The two drivers have different names for SQLite's code. Node's driver refuses an integer that is too large.
    const { rawCode, errcode = rawCode, code, message } = Object(error);
    const isDamage =
      DAMAGE_CODES.includes(errcode & 255) || READ_CODES.includes(errcode) || code === 'ERR_OUT_OF_RANGE';
    assertUndamaged(!isDamage, message);
    throw error;
  }
}

function loadSqliteDriver(): new (path: string) => Database {
  const require = createRequire(import.meta.url);
  try {
    return require('node:sqlite').DatabaseSync;
  } catch {
    try {
      return require('libsql');
    } catch (error) {
      throw new ClientError('sqlite-missing', { cause: String(error).split('\n')[0]! });
    }
  }
}
