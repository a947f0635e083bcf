// Opens a SQLite database: with Node's own module from Node 22.13 on, otherwise with the package libsql.

import { createRequire } from 'node:module';
import { ClientError } from '../errors.ts';

/** The part that both drivers have in common. */
export interface Database {
  exec(sql: string): void;
  prepare(sql: string): SqlStatement;
}

export interface SqlStatement {
  run(...parameters: (string | number)[]): unknown;
  all(...parameters: (string | number)[]): unknown[];
}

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
