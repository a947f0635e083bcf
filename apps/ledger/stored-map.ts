// A Merkle map in SQLite, of which only recently used entries and pages are in memory.
// A block adds one row to a journal. The entries and pages follow later, so a key that many blocks change is written
// once.
//
// On disk:
//   items     the keys and their values, as of the last flush; but a new or removed key is written at once
//   pages     the pages of the Merkle tree, as of the last flush
//   journal   one row for each block since the last flush, with the keys that it changed and their new values
// If the journal or the cache is too large, a flush writes `items` and `pages`, and empties the journal.
//
// In a crash: the caller (store.ts) wraps each block and each flush in one SQLite transaction, so each is stored whole
// or not at all. `replayJournal` applies the journal to the stored tree, and gets the hash of the last stored block.
// A journal row has whole values, so applying it over an item that was written early is harmless.
//
// Each leaf names the next key (merkle-map.ts), and `items` is the index that finds a key's neighbours. A write only
// notes that its key is new or removed. `#relinkKeys` repairs the chain later, before a scan and before the block's
// hash. So a write that was undone costs nothing, and a change of a value needs no neighbour.
//
// An entry that is read from `items` is compared with its leaf in the tree, and so is each pair of neighbours.
// A page that is read is compared with its parent, and the top page never leaves the memory.
// A damaged value or a lost row thus stops the application, instead of changing a result.

import { LIST_LIMITS } from '../../client/app-forms.ts';
import {
  encodeListProof,
  isBeforeRangeEnd,
  type KeyRange,
  type ListRange,
  rangeLowerBound,
} from '../../client/ledger/list-page.ts';
import {
  encodeLeaf,
  findLeaf,
  isPageIntact,
  type MapKey,
  NO_HASH,
  nextKeyPathOf,
  proveLeaves,
  provePath,
  SENTINEL,
  SENTINEL_TEXT,
  type TreePages,
  treePathOf,
  updateTree,
} from '../../client/ledger/merkle-map.ts';
import { LOG_KEY } from '../../client/ledger/outcome-log.ts';
import { type Bytes, equalBytes } from '../../crypto/bytes.ts';
import { CheckedTable } from './checked-table.ts';
import { decodeChunk, entryWeight } from './chunk.ts';
import { assertUndamaged, columnToBytes, columnToText, type Database, prepareStatements } from './sqlite.ts';

/** These bound the work of a start, and of one write of the tables. */
const JOURNAL = { rows: 1_024, chars: 4 << 20, entriesAndPages: 16_384 };
const CACHE_BYTES_MAX = 16 << 20;
/** A page costs up to 31 hashes when it is read again, so pages have more room: enough for about 200,000 entries. */
const PAGE_CACHE_BYTES_MAX = 64 << 20;
const SCRUB_BYTES_MAX = 1 << 20;
/** The memory of an entry or a page, without its content. */
const OVERHEAD_BYTES = 600;

const schema = `
  CREATE TABLE IF NOT EXISTS items (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS pages (id INTEGER PRIMARY KEY, page BLOB NOT NULL);`;

/** The columns of `items`, for `columnToText`. */
export const ITEM = 'CAST(key AS BLOB) AS name, CAST(value AS BLOB) AS text';

export const queries = {
  get: 'SELECT CAST(value AS BLOB) AS text FROM items WHERE key = ?',
  put: 'INSERT OR REPLACE INTO items VALUES (?, ?)',
  add: 'INSERT INTO items VALUES (?, ?)',
  remove: 'DELETE FROM items WHERE key = ?',
  before: `SELECT ${ITEM} FROM items WHERE key < ? ORDER BY key DESC LIMIT 1`,
  after: 'SELECT CAST(key AS BLOB) AS name FROM items WHERE key > ? ORDER BY key LIMIT 1',
  below: 'SELECT 1 FROM items WHERE key < ? LIMIT 2',
  getPage: 'SELECT CAST(page AS BLOB) AS page FROM pages WHERE id = ?',
  putPage: 'INSERT OR REPLACE INTO pages VALUES (?, ?)',
  removePage: 'DELETE FROM pages WHERE id = ?',
};

interface Entry {
  readonly key: MapKey;
  /** The key as JSON. */
  readonly name: string;
  readonly path: Bytes;
  text: string | undefined;
  /** The text that the tree has. Null if that is not known. */
  hashed: string | undefined | null;
  /** The path of the next key. Undefined while the key is not in the chain. */
  next: Bytes | undefined;
}

/** The drivers change text with a NUL or an unpaired surrogate. These escapes keep the order of the code points. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: these characters are meant
const ESCAPED = /[\0\x01\ud7ff-\udfff]/gu;
// biome-ignore lint/suspicious/noControlCharactersInRegex: as above
const ESCAPES = /[\x01\ud7ff](.{4})/g;
const escapeChar = (char: string) =>
  (char < ' ' ? '\x01' : '\ud7ff') + char.charCodeAt(0).toString(16).padStart(4, '0');
/** The columns of synod's own keys. They sort before those of strings, and the sentinel's is the last of them. */
const OWN_COLUMNS = new Map<MapKey, string>([
  [LOG_KEY, 'log'],
  [SENTINEL, 'root'],
]);
export const keyToColumn = (key: MapKey): string =>
  typeof key === 'string' ? `s${key.replace(ESCAPED, escapeChar)}` : OWN_COLUMNS.get(key)!;

export function columnToKey(column: string): MapKey {
  if (!column.startsWith('s')) return column === OWN_COLUMNS.get(SENTINEL) ? SENTINEL : LOG_KEY;
  return column.slice(1).replace(ESCAPES, (_, hex) => String.fromCharCode(Number(`0x${hex}`)));
}

/** A line of the journal: the key as JSON, a tab, and the value. A removed key has no value. */
export function parseJournalLine(line: string): [key: MapKey, text: string] {
  const [name = '', text = ''] = line.split('\t', 2);
  if (!name.startsWith('[')) return [String(JSON.parse(name)), text];
  return [name === JSON.stringify(SENTINEL) ? SENTINEL : LOG_KEY, text];
}

const lineBytes = (name: string, text: string | undefined | null): number =>
  typeof text === 'string' ? Buffer.byteLength(name) + Buffer.byteLength(text) + 2 : 0;

/** The caller begins and commits the database's transactions. */
export class StoredMap {
  /** The weight of all entries (chunk.ts), as of the last `commit`. */
  weight = 0;
  readonly #database: Database;
  readonly #journalTable: CheckedTable;
  readonly #sql;
  readonly #entries = new Map<MapKey, Entry>();
  readonly #pages = new Map<number, Bytes>();
  /** Since the last `commit`. */
  readonly #changed = new Set<Entry>();
  /** The keys that were added or removed since the last `#relinkKeys`. */
  readonly #unlinked = new Set<Entry>();
  /** The entries whose `next` has changed since the last `commit`. */
  readonly #relinked = new Set<Entry>();
  readonly #unwritten = new Set<Entry>();
  readonly #unwrittenPages = new Set<number>();
  #journal = { rows: 0, chars: 0, links: 0 };
  #cacheBytes = 0;
  #pageBytes = 0;
  readonly #tree: TreePages = {
    get: (id) => this.#pages.get(id) ?? this.#readPage(id),
    set: (id, page) => {
      this.#unwrittenPages.add(id);
      if (this.#pages.get(id) !== page) this.#cachePage(id, page);
    },
  };

  constructor(database: Database) {
    database.exec(schema);
    this.#database = database;
    this.#journalTable = new CheckedTable(database, 'journal');
    this.#sql = prepareStatements(database, queries);
  }

  /** Applies the journal, and returns the hash. */
  replayJournal(weight: number): Bytes {
    for (const { text: lines } of this.#journalTable.readRows()) {
      this.#countJournalRow(lines);
      for (const [key, text] of lines.split('\n').map(parseJournalLine))
        this.#updateEntry(this.#entries.get(key) ?? this.#cacheEntry(key, undefined, null), text || undefined);
    }

    this.#relinkKeys({ isWritten: true });
    const hash = this.#updateRootHash();
    this.weight = weight;
    return hash;
  }

  /**
   * Checks the stored entries after a key, and their pages, against the hash. Returns the last key that it has checked,
   * or undefined at the end. Only for a map that never writes, and only while the journal is empty.
   */
  scrub(hash: Bytes, after: string | undefined, limit: number): string | undefined {
    this.#pages.clear();
    this.#evictCaches();

    assertUndamaged(equalBytes(this.#updateRootHash(), hash), 'the root of the tree');
    // The chain begins at the sentinel, so it exposes no stray row before that.
    const own = this.get(LOG_KEY) === undefined ? 0 : 1;
    assertUndamaged(this.#sql.below.all(keyToColumn(SENTINEL)).length === own, 'the first entries');

    const { entries, following } = this.#walkRange({ after }, limit, SCRUB_BYTES_MAX);
    return following === undefined ? undefined : String(entries.at(-1)!.key);
  }

  get(key: MapKey): string | undefined {
    return this.#loadEntry(key).text;
  }

  /** Without a text, removes the key. Returns the previous text. */
  set(key: MapKey, text: string | undefined): string | undefined {
    const entry = this.#loadEntry(key);
    const before = entry.text;
    this.#updateEntry(entry, text);
    return before;
  }

  /** Returns the last entry before this string. The entry is true, but after damage it may not be the last. */
  entryBefore(start: string): Pick<Entry, 'key' | 'text'> {
    this.#relinkKeys();
    return this.#loadEntryBefore(start);
  }

  /** Returns the first entries of the range, with the writes since the last `commit`. */
  scan(range: KeyRange, limit: number): [key: string, text: string][] {
    const [, ...entries] = this.#walkRange(range, limit, Number.POSITIVE_INFINITY).entries;
    return entries.map(({ key, text }) => [String(key), text!]);
  }

  /** [MAP-9] Returns a page of the range with its proof (list-page.ts), as of the last `commit`. */
  list(range: ListRange): { readonly value: Bytes; readonly proof: Bytes } {
    const { entries, following } = this.#walkRange(
      range,
      range.limit ?? LIST_LIMITS.entriesByDefault,
      LIST_LIMITS.bytes,
    );
    const lines = entries.map(({ name, text }, at) => (at === 0 ? name : `${name}\t${text}`));
    const paths = entries.map(({ path }) => path);
    return {
      value: new TextEncoder().encode([...lines, JSON.stringify(following ?? null)].join('\n')),
      proof: encodeListProof(entries[0]!.text!, proveLeaves(this.#tree, paths)),
    };
  }

  /** Proves the key's value as of the last `commit`. */
  prove(key: MapKey): Bytes {
    return provePath(this.#tree, treePathOf(key));
  }

  /** Stores the changes, and returns the hash. */
  commit(): Bytes {
    const lines = Array.from(this.#changed, ({ name, text = '' }) => `${name}\t${text}`).join('\n');
    const hash = this.#updateRootHash();
    if (lines !== '') this.#countJournalRow(lines);

    const { rows, chars, links } = this.#journal;
    const unwritten = this.#unwritten.size + links + this.#unwrittenPages.size;
    const isJournalFull = rows > JOURNAL.rows || chars > JOURNAL.chars || unwritten > JOURNAL.entriesAndPages;
    if (this.isFull || isJournalFull) this.flush();
    else if (lines !== '') this.#journalTable.put(rows, lines);
    return hash;
  }

  /** True if the next `flush` frees memory. */
  get isFull(): boolean {
    return this.#cacheBytes > CACHE_BYTES_MAX || this.#pageBytes > PAGE_CACHE_BYTES_MAX;
  }

  /** Brings the tables up to the last `commit`, and empties the journal. */
  flush(): void {
    for (const entry of this.#unwritten) this.#writeEntry(entry);

    // In this order, SQLite reads and writes each of its own pages once.
    for (const id of Float64Array.from(this.#unwrittenPages).sort()) {
      const page = this.#pages.get(id)!; // unwritten pages stay in memory
      if (page.length === 0) this.#sql.removePage.run(id);
      else this.#sql.putPage.run(id, page);
    }
    this.#unwrittenPages.clear();

    this.#database.exec('DELETE FROM journal');
    this.#journal = { rows: 0, chars: 0, links: 0 };
    if (this.isFull) this.#evictCaches();
  }

  /** Deletes all entries, including the sentinel. Call `addSentinel` or `loadChunk` next. */
  clear(): void {
    this.#database.exec('DELETE FROM items; DELETE FROM pages; DELETE FROM journal');
    for (const set of [this.#changed, this.#unlinked, this.#relinked, this.#unwritten, this.#unwrittenPages])
      set.clear();
    this.#pages.clear();
    this.#evictCaches();
    this.weight = 0;
  }

  /** Adds the sentinel to a cleared map, which makes it a valid map without keys. */
  addSentinel(): void {
    const sentinel = this.#cacheEntry(SENTINEL, undefined, undefined);
    sentinel.next = NO_HASH;
    this.#updateEntry(sentinel, SENTINEL_TEXT);
    this.#updateRootHash();
    this.flush();
  }

  /** Adds a snapshot's chunk to a cleared map, and returns the hash so far. Throws if a key repeats. */
  loadChunk(chunk: Bytes): Bytes {
    const { entries, leaves } = decodeChunk(chunk);
    for (const [name, , text] of entries) {
      this.#sql.add.run(keyToColumn(parseJournalLine(name)[0]), text);
      this.weight += entryWeight(name, text);
    }

    const hash = updateTree(this.#tree, leaves);
    this.flush();
    return hash;
  }

  #loadEntry(key: MapKey): Entry {
    return (
      this.#entries.get(key) ??
      this.#verifyAndCacheEntry(key, this.#sql.get.all(keyToColumn(key)).map(({ text }) => columnToText(text))[0])
    );
  }

  /** Returns the entry for a stored text. Throws `state-damaged` if the text does not match its leaf. */
  #verifyAndCacheEntry(key: MapKey, text: string | undefined): Entry {
    const path = treePathOf(key);
    const leaf = findLeaf(this.#tree, path);
    assertUndamaged(equalBytes(encodeLeaf(path, text, nextKeyPathOf(leaf)), leaf), 'an entry');
    return this.#cacheEntry(key, text, text, path, leaf);
  }

  #readPage(id: number): Bytes {
    const page = columnToBytes(this.#sql.getPage.all(id)[0]?.page);
    assertUndamaged(isPageIntact(this.#tree, id, page), `page ${id} of the tree`);
    return this.#cachePage(id, page);
  }

  /** Returns the last entry of `items` before this string, which may be the sentinel. */
  #loadEntryBefore(start: string): Entry {
    const [row] = this.#sql.before.all(keyToColumn(start));
    const key = columnToKey(columnToText(row?.name));
    assertUndamaged(row !== undefined && key !== LOG_KEY, 'the chain of keys');
    return this.#entries.get(key) ?? this.#verifyAndCacheEntry(key, columnToText(row.text));
  }

  /** Returns the first key of `items` after this one, and its path. */
  #keyAfter(key: MapKey): [key: string | undefined, path: Bytes] {
    const [row] = this.#sql.after.all(keyToColumn(key));
    const next = row && String(columnToKey(columnToText(row.name)));
    return [next, next === undefined ? NO_HASH : treePathOf(next)];
  }

  /** Returns the entry before the range and the first ones inside it, and the key that follows them. */
  #walkRange(range: KeyRange, limit: number, bytesMax: number) {
    this.#relinkKeys();
    const entries = [this.#loadEntryBefore(rangeLowerBound(range))];
    for (let bytes = 0; ;) {
      const last = entries.at(-1)!;
      const [following, path] = this.#keyAfter(last.key);
      assertUndamaged(last.next !== undefined && equalBytes(last.next, path), 'the chain of keys');
      if (following === undefined || entries.length > limit || !isBeforeRangeEnd(range, following))
        return { entries, following };

      const entry = this.#loadEntry(following);
      bytes += lineBytes(entry.name, entry.text);
      if (bytes > bytesMax && entries.length > 1) return { entries, following };
      entries.push(entry);
    }
  }

  /**
   * [MAP-8] Writes the new and the removed keys to `items`, and repairs the chain around each of them.
   *
   * The chain names each key exactly once. So the names that the leaves gain and lose must be those of the new
   * and the removed keys, and `balance`, the XOR of all of them, must be zero. A lost or a stray row upsets it.
   */
  #relinkKeys({ isWritten = false } = {}): void {
    if (this.#unlinked.size === 0) return;
    const moved = [...this.#unlinked].filter(({ text, next }) => (text === undefined) !== (next === undefined));
    this.#unlinked.clear();

    const balance = NO_HASH.slice();
    const xorIntoBalance = (path = NO_HASH) => {
      for (let at = 0; at < path.length; at++) balance[at]! ^= path[at]!;
    };
    const setNext = (entry: Entry, next: Bytes | undefined) => {
      xorIntoBalance(entry.next);
      xorIntoBalance(next);
      entry.next = next;
      this.#relinked.add(entry);
    };

    this.#journal.links += moved.length;
    if (!isWritten) for (const entry of moved) this.#writeEntry(entry);
    for (const entry of moved) {
      const [, following] = this.#keyAfter(entry.key);
      const isPresent = entry.text !== undefined;
      setNext(this.#loadEntryBefore(String(entry.key)), isPresent ? entry.path : following);
      setNext(entry, isPresent ? following : undefined);
      xorIntoBalance(entry.path);
    }

    assertUndamaged(equalBytes(balance, NO_HASH), 'the chain of keys');
  }

  #cacheEntry(
    key: MapKey,
    text: string | undefined,
    hashed: Entry['hashed'],
    path = treePathOf(key),
    leaf = findLeaf(this.#tree, path),
  ): Entry {
    const entry = { key, name: JSON.stringify(key), path, text, hashed, next: nextKeyPathOf(leaf) };
    this.#entries.set(key, entry);
    this.#cacheBytes += OVERHEAD_BYTES + 2 * entry.name.length + (text?.length ?? 0);
    return entry;
  }

  #cachePage(id: number, page: Bytes): Bytes {
    this.#pageBytes += page.length - (this.#pages.get(id)?.length ?? -OVERHEAD_BYTES);
    this.#pages.set(id, page);
    return page;
  }

  #evictCaches(): void {
    this.#entries.clear();
    this.#cacheBytes = 0;

    if (this.#pages.size > 0 && this.#pageBytes <= PAGE_CACHE_BYTES_MAX) return;
    for (const id of this.#pages.keys()) if (id !== 1) this.#pages.delete(id);
    this.#pageBytes = 0;
  }

  #updateEntry(entry: Entry, text: string | undefined): void {
    this.#cacheBytes += (text?.length ?? 0) - (entry.text?.length ?? 0);
    entry.text = text;
    if (typeof entry.key === 'string' && (text === undefined) !== (entry.next === undefined)) this.#unlinked.add(entry);
    this.#changed.add(entry);
    this.#unwritten.add(entry);
  }

  #writeEntry(entry: Entry): void {
    if (entry.text === undefined) this.#sql.remove.run(keyToColumn(entry.key));
    else this.#sql.put.run(keyToColumn(entry.key), entry.text);
    this.#unwritten.delete(entry);
  }

  #countJournalRow(lines: string): void {
    this.#journal.rows += 1;
    this.#journal.chars += lines.length;
  }

  #updateRootHash(): Bytes {
    this.#relinkKeys();

    const dirty = this.#relinked;
    for (const entry of this.#changed) {
      const { name, text, hashed } = entry;
      if (text === hashed) continue;
      dirty.add(entry);
      this.weight += entryWeight(name, text) - entryWeight(name, hashed);
      entry.hashed = text;
    }

    const changes = Array.from(dirty, ({ path, text, next }) => encodeLeaf(path, text, next));
    this.#changed.clear();
    dirty.clear();
    return updateTree(this.#tree, changes);
  }
}
