// A Merkle map in SQLite, of which only recently used entries and pages are in memory.
// A block adds one row to a journal. The entries and pages follow later, so a key that many blocks change is written
// once.
//
// On disk:
//   items     the keys and their values, as of the last flush; a scan writes some newer ones early
//   pages     the pages of the Merkle tree, as of the last flush
//   journal   one row for each block since the last flush, with the keys that it changed and their new values
//   loaded    the leaves of a snapshot that is being restored; otherwise empty
// If the journal or the cache is too large, a flush writes `items` and `pages`, and empties the journal.
//
// In a crash: the caller (store.ts) wraps each block and each flush in one SQLite transaction, so each is stored whole
// or not at all. `reopen` applies the journal to the stored tree, and gets the hash of the last stored block.
// A journal row has whole values, so applying it over an item that was written early is harmless.
//
// An entry that is read from `items` is compared with its leaf in the tree. A damaged value thus stops the application,
// instead of changing a result.

import { ClientError } from '../client/errors.ts';
import {
  leafAt,
  leafOf,
  leavesIn,
  type MapKey,
  pathOf,
  provePath,
  type TreePages,
  updateTree,
} from '../client/ledger/merkle-map.ts';
import { LOG_KEY } from '../client/ledger/outcome-log.ts';
import { type Bytes, concat, equalBytes } from '../crypto/bytes.ts';
import { bytesIn, type Database, statementsOf } from './sqlite.ts';

/** These bound the work of a start, and of one write of the tables. */
const JOURNAL = { rows: 1_024, chars: 4 << 20, entriesAndPages: 16_384 };
const CACHE_BYTES_MAX = 20 << 20;
/** The memory of an entry or a page, without its content. */
const OVERHEAD_BYTES = 500;
/** A load sorts the leaves by the first byte of their paths. Each part has this many row numbers. */
const PART_ROWS = 2 ** 32;

const schema = `
  CREATE TABLE IF NOT EXISTS items (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS pages (id INTEGER PRIMARY KEY, page BLOB NOT NULL);
  CREATE TABLE IF NOT EXISTS journal (id INTEGER PRIMARY KEY, lines TEXT NOT NULL);
  CREATE TABLE IF NOT EXISTS loaded (id INTEGER PRIMARY KEY, leaves BLOB NOT NULL);`;

const queries = {
  get: 'SELECT value FROM items WHERE key = ?',
  put: 'INSERT OR REPLACE INTO items VALUES (?, ?)',
  add: 'INSERT INTO items VALUES (?, ?)',
  remove: 'DELETE FROM items WHERE key = ?',
  scan: 'SELECT key FROM items WHERE key >= ? AND key > ? ORDER BY key LIMIT ?',
  getPage: 'SELECT page FROM pages WHERE id = ?',
  putPage: 'INSERT OR REPLACE INTO pages VALUES (?, ?)',
  removePage: 'DELETE FROM pages WHERE id = ?',
  note: 'INSERT INTO journal (lines) VALUES (?)',
  journal: 'SELECT lines FROM journal ORDER BY id',
  putLeaves: 'INSERT INTO loaded VALUES (?, ?)',
  takeLeaves: 'DELETE FROM loaded WHERE id < ? RETURNING leaves',
};

interface Entry {
  readonly key: MapKey;
  /** The key as JSON. */
  readonly name: string;
  readonly path: Bytes;
  text: string | undefined;
  /** The text that the tree has. Null if that is not known. */
  hashed: string | undefined | null;
}

/** The drivers change text with a NUL or an unpaired surrogate. These escapes keep the order of the code points. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: these characters are meant
const ESCAPED = /[\0\x01\ud7ff-\udfff]/gu;
// biome-ignore lint/suspicious/noControlCharactersInRegex: as above
const ESCAPES = /[\x01\ud7ff](.{4})/g;
const escaped = (char: string) => (char < ' ' ? '\x01' : '\ud7ff') + char.charCodeAt(0).toString(16).padStart(4, '0');
const columnOf = (key: MapKey): string => (typeof key === 'string' ? `s${key.replace(ESCAPED, escaped)}` : 'log');
export const keyIn = (column: string): MapKey =>
  column === 'log' ? LOG_KEY : column.slice(1).replace(ESCAPES, (_, hex) => String.fromCharCode(Number(`0x${hex}`)));

/**
 * A line of a snapshot or of the journal: the key as JSON, a tab, and the value.
 * Only the journal has lines without a value.
 */
export function parseLine(line: string): [key: MapKey, text: string] {
  const [name = '', text = ''] = line.split('\t', 2);
  return [name.startsWith('[') ? LOG_KEY : String(JSON.parse(name)), text];
}

const lineBytes = (name: string, text: string | undefined | null): number =>
  typeof text === 'string' ? Buffer.byteLength(name) + Buffer.byteLength(text) + 2 : 0;

/** The caller begins and commits the database's transactions. */
export class StoredMap {
  /** The size of a snapshot, as of the last `commit`. */
  bytes = 0;
  readonly #database: Database;
  readonly #file: string;
  readonly #sql;
  readonly #entries = new Map<MapKey, Entry>();
  readonly #pages = new Map<number, Bytes>();
  /** Since the last `commit`. */
  readonly #changed = new Set<Entry>();
  readonly #unwritten = new Set<Entry>();
  readonly #unwrittenPages = new Set<number>();
  #journal = { rows: 0, chars: 0 };
  #cacheBytes = 0;
  #loads = 0;
  readonly #tree: TreePages = {
    get: (id) => this.#pages.get(id) ?? this.#cachePage(id, bytesIn(this.#sql.getPage.all(id)[0]?.page)),
    set: (id, page) => {
      this.#unwrittenPages.add(id);
      if (this.#pages.get(id) !== page) this.#cachePage(id, page);
    },
  };

  constructor(database: Database, file: string) {
    database.exec(schema);
    [this.#database, this.#file] = [database, file];
    this.#sql = statementsOf(database, queries);
  }

  /** Applies the journal, and returns the hash. */
  reopen(bytes: number): Bytes {
    for (const row of this.#sql.journal.all()) {
      const lines = String(row.lines);
      this.#count(lines);
      for (const [key, text] of lines.split('\n').map(parseLine))
        this.#change(this.#entries.get(key) ?? this.#cache(key, undefined, null), text || undefined);
    }
    const hash = this.#hash();
    this.bytes = bytes;
    return hash;
  }

  get(key: MapKey): string | undefined {
    return this.#entry(key).text;
  }

  /** Without a text, removes the key. Returns the previous text. */
  set(key: MapKey, text: string | undefined): string | undefined {
    const entry = this.#entry(key);
    const before = entry.text;
    this.#change(entry, text);
    return before;
  }

  /** Returns the first keys that have the prefix and come after `after`, in the order of their code points. */
  keys(prefix: string, after: string | undefined, limit: number): string[] {
    for (const entry of this.#unwritten) if (String(entry.key).startsWith(prefix)) this.#write(entry);
    const start = columnOf(prefix);
    const columns = this.#sql.scan.all(start, after === undefined ? '' : columnOf(after), limit).map(({ key }) => key);
    return columns.flatMap((column) => (String(column).startsWith(start) ? String(keyIn(String(column))) : []));
  }

  /** Proves the key's value as of the last `commit`. */
  prove(key: MapKey): Bytes {
    return provePath(this.#tree, pathOf(key));
  }

  /** Stores the changes, and returns the hash. */
  commit(): Bytes {
    const lines = Array.from(this.#changed, ({ name, text = '' }) => `${name}\t${text}`).join('\n');
    const hash = this.#hash();
    if (lines !== '') this.#count(lines);
    const { rows, chars } = this.#journal;
    const unwritten = this.#unwritten.size + this.#unwrittenPages.size;
    if (this.isFull || rows > JOURNAL.rows || chars > JOURNAL.chars || unwritten > JOURNAL.entriesAndPages)
      this.flush();
    else if (lines !== '') this.#sql.note.run(lines);
    return hash;
  }

  /** True if the next `flush` frees memory. */
  get isFull(): boolean {
    return this.#cacheBytes > CACHE_BYTES_MAX;
  }

  /** Brings the tables up to the last `commit`, and empties the journal. */
  flush(): void {
    for (const entry of this.#unwritten) this.#write(entry);
    for (const id of this.#unwrittenPages) {
      const page = this.#pages.get(id)!; // unwritten pages stay in memory
      if (page.length === 0) this.#sql.removePage.run(id);
      else this.#sql.putPage.run(id, page);
    }
    this.#unwrittenPages.clear();
    this.#database.exec('DELETE FROM journal');
    this.#journal = { rows: 0, chars: 0 };
    if (this.isFull) this.#forget();
  }

  clear(): void {
    this.#database.exec('DELETE FROM items; DELETE FROM pages; DELETE FROM journal; DELETE FROM loaded');
    for (const set of [this.#changed, this.#unwritten, this.#unwrittenPages]) set.clear();
    this.#forget();
    this.bytes = 0;
  }

  /** Adds entries to a cleared map. Throws if a key repeats. The map is usable again after `hashLoaded`. */
  load(entries: readonly (readonly [MapKey, string])[]): void {
    const parts = Array.from({ length: 256 }, (): Bytes[] => []);
    for (const [key, text] of entries) {
      const leaf = leafOf(pathOf(key), text);
      parts[leaf[0]!]!.push(leaf);
      this.#sql.add.run(columnOf(key), text);
      this.bytes += lineBytes(JSON.stringify(key), text);
    }
    this.#loads += 1;
    parts.forEach((leaves, part) => {
      this.#sql.putLeaves.run(part * PART_ROWS + this.#loads, concat(...leaves));
    });
  }

  /**
   * Builds one of the tree's 256 parts, and returns the hash so far.
   * In any other order, each page would be written many times.
   */
  hashLoaded(part: number): Bytes {
    const rows = this.#sql.takeLeaves.all((part + 1) * PART_ROWS);
    const leaves = rows.flatMap((row) => leavesIn(bytesIn(row.leaves)));
    const hash = updateTree(this.#tree, leaves);
    this.flush();
    return hash;
  }

  /**
   * [MAP-4] Returns the key's entry, from the cache or from the disk. Throws `state-damaged` if a stored value does not
   * match its leaf in the tree.
   */
  #entry(key: MapKey): Entry {
    const known = this.#entries.get(key);
    if (known !== undefined) return known;
    const text = this.#sql.get.all(columnOf(key))[0]?.value as string | undefined;
    const entry = this.#cache(key, text, text);
    if (equalBytes(leafOf(entry.path, text), leafAt(this.#tree, entry.path))) return entry;
    this.#entries.delete(key);
    throw new ClientError('state-damaged', { path: this.#file });
  }

  #cache(key: MapKey, text: string | undefined, hashed: Entry['hashed']): Entry {
    const entry = { key, name: JSON.stringify(key), path: pathOf(key), text, hashed };
    this.#entries.set(key, entry);
    this.#cacheBytes += OVERHEAD_BYTES + 2 * entry.name.length + (text?.length ?? 0);
    return entry;
  }

  #cachePage(id: number, page: Bytes): Bytes {
    this.#cacheBytes += page.length - (this.#pages.get(id)?.length ?? -OVERHEAD_BYTES);
    this.#pages.set(id, page);
    return page;
  }

  #forget(): void {
    this.#entries.clear();
    this.#pages.clear();
    this.#cacheBytes = 0;
  }

  #change(entry: Entry, text: string | undefined): void {
    this.#cacheBytes += (text?.length ?? 0) - (entry.text?.length ?? 0);
    entry.text = text;
    this.#changed.add(entry);
    this.#unwritten.add(entry);
  }

  #write(entry: Entry): void {
    if (entry.text === undefined) this.#sql.remove.run(columnOf(entry.key));
    else this.#sql.put.run(columnOf(entry.key), entry.text);
    this.#unwritten.delete(entry);
  }

  #count(lines: string): void {
    this.#journal.rows += 1;
    this.#journal.chars += lines.length;
  }

  #hash(): Bytes {
    const changes: Bytes[] = [];
    for (const entry of this.#changed) {
      const { name, path, text, hashed } = entry;
      if (text === hashed) continue;
      changes.push(leafOf(path, text));
      this.bytes += lineBytes(name, text) - lineBytes(name, hashed);
      entry.hashed = text;
    }
    this.#changed.clear();
    return updateTree(this.#tree, changes);
  }
}
