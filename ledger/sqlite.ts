// Opens a SQLite database: with Node's own module from Node 22.13 on, and otherwise with the package libsql.
// Both drivers are synchronous, which a ledger's methods need. The driver is loaded at the first use, so a program that
// opens no database needs neither of them.

import { createRequire } from 'node:module';
import { ClientError } from '../client/errors.ts';
import type { Bytes } from '../crypto/bytes.ts';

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

/** Returns the bytes of a BLOB, and none for undefined. libsql returns an ArrayBuffer. */
export const bytesIn = (column: unknown): Bytes =>
  column instanceof Uint8Array ? column : new Uint8Array((column ?? []) as ArrayBuffer);

export const statementsOf = <Name extends string>(database: Database, queries: Record<Name, string>) =>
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
  return new (driver())(path);
}

function driver(): new (path: string) => Database {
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
