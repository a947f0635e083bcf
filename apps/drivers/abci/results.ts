// Keeps blocks, results and events in SQLite, in the JSON of CometBFT, for the RPC methods such as `tx` and
// `tx_search`. No hash covers these tables, so a user who reads them trusts this node.
// The driver also reads them for repeats and for the limits of a block, so they are a part of the state.
// A block is stored before the program commits it.
// Every read is limited to the committed height, so no user sees it early.

import { join } from 'node:path';
import type { ExecTxResult, ResponseFinalizeBlock } from 'cosmjs-types/tendermint/abci/types';
import { sha256 } from '../../../hosting/contract/driver.ts';
import { type Database, openSqlite } from '../../ledger/index.ts';
import type { BlockLimits } from './block-limits.ts';

const schema = `
  PRAGMA journal_mode = WAL;
  PRAGMA synchronous = FULL;
  CREATE TABLE IF NOT EXISTS blocks (height INTEGER PRIMARY KEY, json TEXT NOT NULL);
  CREATE TABLE IF NOT EXISTS txs (height INTEGER, place INTEGER, hash TEXT, failed INTEGER, json TEXT, PRIMARY KEY (height, place));
  CREATE INDEX IF NOT EXISTS by_hash ON txs (hash, failed, height, place);
  CREATE TABLE IF NOT EXISTS events (name TEXT, value TEXT, height INTEGER, place INTEGER, PRIMARY KEY (name, value, height, place)) WITHOUT ROWID;`;

const CONDITIONS_MAX = 8;
const CONDITION = /^\s*(?:([\w./-]+)\s*=\s*'([^']*)'|tx\.height\s*(=|[<>]=?)\s*(\d{1,15}))\s*(?:AND\b|$)/;

export const upperHex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex').toUpperCase();
export const base64 = (bytes: Uint8Array): string => Buffer.from(bytes).toString('base64');
export const txHashHex = (tx: Uint8Array): string => upperHex(sha256(tx));

export const resultJson = ({ data, gasWanted, gasUsed, ...rest }: ExecTxResult) => ({
  ...rest,
  data: base64(data),
  gas_wanted: String(gasWanted),
  gas_used: String(gasUsed),
});

export interface AbciBlock {
  readonly height: number;
  /** In hex: the hash that the program was given, synod's hash of the block, and the program's hash after it. */
  readonly hash: string;
  readonly orderedHash: string;
  readonly appHash: string;
  readonly time: number;
  readonly events: ResponseFinalizeBlock['events'];
  /** The driver's version for this block, and the limits for the next one. Blocks of earlier releases have neither. */
  readonly version?: number;
  readonly limits?: BlockLimits;
}

export interface StoredTx {
  readonly hash: string;
  readonly height: string;
  readonly index: number;
  readonly tx: string;
  readonly tx_result: ReturnType<typeof resultJson>;
}

export class ResultStore {
  /** The last committed block. The database may hold one more. */
  height: number;
  readonly #database: Database;

  constructor(directory: string, height: number) {
    this.height = height;
    this.#database = openSqlite(join(directory, 'results.sqlite'));
    this.#database.exec(schema);
    // A block that was not committed may come again with fewer transactions, after a skip.
    if (this.#database.prepare('SELECT 1 FROM blocks WHERE height > ?').all(height).length > 0)
      for (const table of ['events', 'txs', 'blocks'])
        this.#database.prepare(`DELETE FROM ${table} WHERE height > ?`).run(height);
  }

  /** Call this before Commit, so that no committed block lacks its results. */
  putBlock(block: AbciBlock, txs: readonly Uint8Array[], results: readonly ExecTxResult[]): void {
    const { height } = block;
    const insert = (table: string) => this.#database.prepare(`INSERT OR REPLACE INTO ${table}`);
    const putTx = insert('txs VALUES (?, ?, ?, ?, ?)');
    const putEvent = insert('events VALUES (?, ?, ?, ?)');

    this.#database.exec('BEGIN');
    insert('blocks VALUES (?, ?)').run(height, JSON.stringify(block));
    for (const [index, result] of results.entries()) {
      const tx = base64(txs[index]!);
      const hash = txHashHex(txs[index]!);
      const stored: StoredTx = { hash, height: String(height), index, tx, tx_result: resultJson(result) };
      putTx.run(height, index, hash, Number(result.code !== 0), JSON.stringify(stored));
      for (const { type, attributes } of result.events)
        for (const { key, value } of attributes.filter((each) => each.index))
          putEvent.run(`${type}.${key}`, value, height, index);
    }
    this.#database.exec('COMMIT');
  }

  getBlock(height: number): AbciBlock | undefined {
    return this.#select<AbciBlock>('blocks', 'height = ?', [height])[0];
  }

  txsAt(height: number): StoredTx[] {
    return this.#select('txs', 'height = ? ORDER BY place', [height]);
  }

  /** A transaction that has failed may be ordered again. So a success stands, or else the first failure. */
  getTx(hash: string): StoredTx | undefined {
    return this.#select<StoredTx>('txs', 'hash = ? ORDER BY failed, height, place LIMIT 1', [hash])[0];
  }

  /** [DRV-31] True if a committed block has this transaction with the code 0. */
  hasSucceeded(hash: string): boolean {
    return this.#select('txs', 'hash = ? AND failed = 0 LIMIT 1', [hash], '1').length > 0;
  }

  /** The query has conditions `type.key='value'` or `tx.height>=N`, joined by AND; or only `tx.hash='HEX'`. */
  search(query: string, { from, count, isDescending }: { from: number; count: number; isDescending: boolean }) {
    const hash = /^\s*tx\.hash\s*=\s*'(\w+)'\s*$/.exec(query)?.[1];
    if (hash !== undefined) {
      const txs = [this.getTx(hash.toUpperCase()) ?? []].flat();
      return { txs, total: txs.length };
    }

    const conditions: string[] = [];
    const values: (string | number)[] = [];
    for (let rest = query; rest !== '' || conditions.length === 0;) {
      const [whole, name, value = '', comparison, height] = CONDITION.exec(rest) ?? [];
      if (whole === undefined || conditions.length === CONDITIONS_MAX)
        throw new Error(
          `a query has 1 to ${CONDITIONS_MAX} conditions type.key='value' or tx.height>=N, joined by AND`,
        );
      const ofEvent = '(height, place) IN (SELECT height, place FROM events WHERE name = ? AND value = ?)';
      conditions.push(name === undefined ? `height ${comparison} ?` : ofEvent);
      values.push(...(name === undefined ? [Number(height)] : [name, value]));
      rest = rest.slice(whole.length);
    }

    const where = conditions.join(' AND ');
    const way = isDescending ? 'DESC' : 'ASC';
    const page = `${where} ORDER BY height ${way}, place ${way} LIMIT ? OFFSET ?`;
    const [total = 0] = this.#select<number>('txs', where, values, 'count(*)');
    return { txs: this.#select<StoredTx>('txs', page, [...values, count, from]), total };
  }

  #select<Row>(table: string, where: string, values: readonly (string | number)[], what = 'json'): Row[] {
    const statement = this.#database.prepare(`SELECT ${what} AS json FROM ${table} WHERE height <= ? AND ${where}`);
    return statement.all(this.height, ...values).map((row) => JSON.parse((row as { json: string }).json));
  }
}
