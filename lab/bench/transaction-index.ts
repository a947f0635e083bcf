// Compares apps/ledger/transaction-index.ts with a table that SQLite indexes itself, in processor time for each entry.
// Run `node lab/bench/transaction-index.ts [ENTRIES]`; the default is four million.
// Both get random names in blocks of 1,000, one database transaction for each block, with the settings of store.ts.

import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Database, openSqlite } from '../../apps/ledger/sqlite.ts';
import { encodeIndexEntry, TransactionIndex } from '../../apps/ledger/transaction-index.ts';

const BLOCK = 1_000;
const SEARCHES = 2_000;
const blocks = Number(process.argv[2] ?? 4e6) / BLOCK;

interface Index {
  add(height: number, names: readonly string[]): void;
  find(name: string): unknown;
}

function inRuns(database: Database): Index {
  const index = new TransactionIndex(database);
  const entries = (height: number, names: readonly string[]) =>
    names.map((name, at) => encodeIndexEntry(name, true, height, at, at));
  return { add: (height, names) => index.add(height, entries(height, names), 0), find: (name) => index.find(name) };
}

/** The cheapest form that SQLite has: 52 bits of the name are the row's id, and nothing is ever pruned. */
function inTable(database: Database): Index {
  database.exec('CREATE TABLE places (id INTEGER PRIMARY KEY, height INTEGER, position INTEGER, number INTEGER)');
  const put = database.prepare('INSERT OR REPLACE INTO places VALUES (?, ?, ?, ?)');
  const get = database.prepare('SELECT * FROM places WHERE id = ?');
  const idOf = (name: string) => Number.parseInt(name.slice(0, 13), 16);
  return {
    add(height, names) {
      for (const [at, name] of names.entries()) put.run(idOf(name), height, at, at);
    },
    find: (name) => get.all(idOf(name))[0],
  };
}

function microsOf(work: () => void): number {
  const before = process.cpuUsage();
  work();
  const { user, system } = process.cpuUsage(before);
  return user + system;
}

for (const open of [inRuns, inTable]) {
  const folder = mkdtempSync(join(tmpdir(), 'synod-index-'));
  const database = openSqlite(join(folder, 'index.sqlite'));
  database.exec('PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL');
  database.exec('PRAGMA cache_size = -16384; PRAGMA wal_autocheckpoint = 8192');
  const index = open(database);
  const wanted: string[] = [];
  let adding = 0;
  for (let height = 1; height <= blocks; height++) {
    const names = randomBytes(8 * BLOCK)
      .toString('hex')
      .match(/.{16}/g)!;
    wanted.push(names[0]!);
    adding += microsOf(() => {
      database.exec('BEGIN');
      index.add(height, names);
      database.exec('COMMIT');
    });
  }
  const finding = microsOf(() => {
    for (let i = 0; i < SEARCHES; i++)
      if (index.find(wanted[(7 * i) % wanted.length]!) === undefined) throw new Error('an entry is missing');
  });
  console.log(
    `${open.name}: ${(adding / blocks / BLOCK).toFixed(2)} µs to add, ${(finding / SEARCHES).toFixed(0)} µs to find`,
  );
  database.close();
  rmSync(folder, { recursive: true });
}
