// The SQLite database behind `State` and `Ledger`: blocks, the undoing of a step, queries and snapshots.
//
// There are two levels of atomicity. A step is one transaction, hook or timer. Its writes are listed in memory, so that
// a refusal can undo them. A block is one database transaction, which stores the changes of the map (stored-map.ts),
// the outcomes (archive.ts), and the row `head` with the height and the hash.
//
// Invariants:
//   - After any crash the file holds the state after some whole block, and `head` names that block.
//   - A commit waits for the disk about once a second, or every 64 blocks. Only that height is reported as `durable`,
//     and the node keeps the later blocks in its log.
//   - `open` computes the root hash from the stored tree and the journal, and refuses a state whose `head` differs.
//   - After an exception in a block, the memory no longer agrees with the file, so the store closes itself.
//   - A restore writes `head` last, and only if the loaded entries have the snapshot's hash.
//
// Example: block 100 was synced, blocks 101 to 130 were only committed, and the power fails. SQLite may come back at
// block 117. `open` returns 117, and synod executes the blocks from 118 on again.

import { join } from 'node:path';
import { LEDGER_LIMITS, type Limit, OWN_PATHS, refusalCodeForLimit } from '../../client/app-forms.ts';
import { ClientError } from '../../client/errors.ts';
import { findIdUse, ID_KEY_PREFIX, isIdKeptAt } from '../../client/ledger/id-bucket.ts';
import { parseListRange } from '../../client/ledger/list-page.ts';
import { encodeRangeProof, LOG_KEY, parseLogHead } from '../../client/ledger/outcome-log.ts';
import { type Bytes, equalBytes, fromHex, toHex } from '../../crypto/bytes.ts';
import { decodeUtf8 } from '../../crypto/exact-text.ts';
import type {
  Answer,
  AppContext,
  ChainFacts,
  Executed,
  Healing,
  Lack,
  OpenedState,
  OrderedBlock,
  Position,
  Refusal,
  Result,
  Snapshot,
  Snapshots,
  TracedStep,
} from '../../hosting/contract/application.ts';
import { NOT_NOW } from '../../hosting/contract/values.ts';
import { LIFETIME_MS } from '../../keys/user-key.ts';
import { Archive, type OutcomeLine } from './archive.ts';
import { CheckedTable } from './checked-table.ts';
import { verifyChunk } from './chunk.ts';
import { SnapshotWriter } from './snapshot-writer.ts';
import { assertUndamaged, type Database, openCheckedDatabase } from './sqlite.ts';
import { StoredMap } from './stored-map.ts';
import { loadIdBucket } from './used-ids.ts';

export type StateContext = ChainFacts & Partial<AppContext>;

/** Runs a block's steps, and appends their outcomes to the list. `first` is the number of the block's first outcome. */
type RunSteps = (outcomes: OutcomeLine[], first: number) => Result[];

/** A restore inserts keys in a random order, so small transactions would write each page very often. */
const RESTORE = { chunksAtOnce: 128, cacheKiB: 128 << 10 };
/** The `user_version` of the database. Raise it if a table or a stored value changes its form. */
const FORMAT = 5;
const SYNC = { ms: 1_000, blocks: 64 };
/** A scrub reads these in order. The journal is first, because the scrub of the entries empties it. */
const SCRUBBED = ['journal', 'results', 'new_positions', 'runs', 'places', 'outcomes', 'items'];
const SCRUB_ROWS = 128;
/** A page of outcomes fits into a message, and a page of a whole block into an answer of the application. */
const PAGE = { outcomes: 512, chars: 48 << 10 };
const BLOCK_PAGE_CHARS = 320 << 10;

// Only a few commits wait for the disk.
// A power failure may undo the last blocks as a whole, and synod then executes them again.
const schema = `
  PRAGMA journal_mode = WAL;
  PRAGMA synchronous = NORMAL;
  PRAGMA cache_size = -16384;
  PRAGMA wal_autocheckpoint = 4096;
  PRAGMA journal_size_limit = ${64 << 20};
  PRAGMA wal_checkpoint;`;

export const misuseError = (remedy: string) => new ClientError('state-misused', { remedy });
const encoder = new TextEncoder();

export class Store {
  /** The hook that runs. Only hooks may write the keys of timers. */
  hook: 'init' | 'begin' | null = null;
  /**
   * [MAP-7] An error of the disk, the stack or the memory inside this store.
   * It ends the step, even if the ledger has caught it.
   */
  fault: unknown;
  /** [MAP-6] The first limit that the current step has passed. It decides the step, even if the ledger catches it. */
  exceededLimit: { readonly refused: string; readonly error: ClientError } | undefined;
  height = 0;
  #opened: ReturnType<typeof openTables> | undefined;
  #hash: Bytes = new Uint8Array(32);
  #durable = { height: 0, at: Number.NEGATIVE_INFINITY };
  /** The previous values of the keys that the current step has changed. Null outside a step. */
  #undoLog: [key: string, text: string | undefined][] | null = null;
  #isInTransaction = false;
  #traced: TracedStep[] | undefined;
  /** The snapshots, by height. */
  readonly #snapshotWriters = new Map<number, SnapshotWriter>();
  /** The chain and the last block, in hex. Empty after a restore. */
  #binding: string[] = [];
  /** The scrub's own connection. Each pass opens the file again, and so sees what the next start would see. */
  #scrubView: { readonly database: Database; readonly map: StoredMap } | undefined;

  readonly healing: Required<Healing> = {
    scrub: (cursor) => this.#scrub(cursor),
    fill: (batch, lowest) => this.#backfillOutcomes(batch, lowest),
  };

  readonly snapshots: Snapshots = {
    take: (kept) => this.#takeSnapshot(kept),
    isReady: (snapshot, index) => this.#snapshotWriterOf(snapshot).isChunkReady(index),
    chunk: (snapshot, index) => this.#snapshotWriterOf(snapshot).readChunk(index),
    verify: ({ hash }, chunk, previous) => verifyChunk(hash, chunk, previous),
    restore: (snapshot, chunks) => this.#restoreSnapshot(snapshot, chunks),
  };

  get parts() {
    if (this.#opened === undefined) throw misuseError('call open first');
    return this.#opened;
  }

  /** @param init makes the state of height 0. It runs at every start until a block is stored. */
  open(chain: StateContext, init: () => void): OpenedState {
    this.#opened = openTables(chain);
    const { map, archive, heads } = this.#opened;
    const [row] = heads.readRows();

    if (row === undefined) {
      assertUndamaged(archive.index.rows === 0, 'the head');
      this.#inTransaction(() => {
        map.clear();
        map.addSentinel();
        init();
        this.#hash = map.commit();
      });
      return { height: 0, hash: this.#hash };
    }

    const head = JSON.parse(row.text);
    this.#hash = map.replayJournal(head.weight);
    this.height = head.height;
    this.#binding = head.binding;
    archive.blocks = head.blocks;
    archive.outcomes.extent = head.extent;
    assertUndamaged(this.#encodeHead() === row.text, 'the journal or the index');

    const [chainId, blockHash] = this.#binding.map(fromHex);
    return { height: this.height, hash: this.#hash, ...(chainId && { chainId, blockHash }) };
  }

  /** Returns the text of the row `head` for the state in memory. */
  #encodeHead(): string {
    const { map, archive } = this.parts;
    const kept = { blocks: archive.blocks, extent: archive.outcomes.extent, indexRows: archive.index.rows };
    const position = { height: this.height, hash: toHex(this.#hash), binding: this.#binding };
    return JSON.stringify({ ...position, weight: map.weight, ...kept });
  }

  /**
   * Frees memory, unless a block is under way. Reads fill it too, and a quiet chain has no block that would free it.
   */
  maybeFreeCache(): void {
    if (!this.#isInTransaction && this.parts.map.isFull) this.#inTransaction(() => this.parts.map.flush());
  }

  /** Without a text, removes the key. */
  write(key: string, text: string | undefined): void {
    if (this.#undoLog === null) throw misuseError('write only inside execute');
    try {
      this.#undoLog.push([key, this.parts.map.set(key, text)]);
    } catch (error) {
      this.fault ??= error;
      throw error;
    }
  }

  /** Notes that the step has passed the limit, and returns the error to throw. */
  recordExceededLimit(limit: Limit): ClientError {
    const error = new ClientError('limit-passed', { limit, max: LEDGER_LIMITS[limit] });
    this.exceededLimit ??= { refused: refusalCodeForLimit(limit), error };
    return error;
  }

  /** Runs one transaction, named by its position, or one hook or timer. */
  runStep<Value>(name: number | string, work: (traced: TracedStep) => Value): Value {
    const { chain, map } = this.parts;
    chain.executing?.(typeof name === 'number' ? name : null);
    const traced: TracedStep = { name };
    this.#undoLog = [];
    this.fault = undefined;
    this.exceededLimit = undefined;

    const value = work(traced);
    this.rethrowCaughtError();

    this.#traced?.push({ ...traced, writes: this.#undoLog.map(([key]) => [key, map.get(key) ?? null]) });
    this.#undoLog = null;
    return value;
  }

  /** Throws the fault or the passed limit that the ledger has caught, if there is one. */
  rethrowCaughtError(): void {
    if (this.fault !== undefined) throw this.fault;
    if (this.exceededLimit !== undefined) throw this.exceededLimit.error;
  }

  /** Takes back the writes of this step, except the first few. */
  undoWritesAfter(kept: number): void {
    for (const [key, text] of this.#undoLog?.splice(kept).reverse() ?? []) this.parts.map.set(key, text);
  }

  /**
   * Runs the steps of a block, and stores their writes and outcomes with the height.
   * After an exception, open a new store.
   */
  executeBlock(block: OrderedBlock, runSteps: RunSteps): Executed {
    const { database } = this.parts;
    const { height } = block;
    const now = performance.now();

    // Only an occasional commit waits for the disk, and so makes all earlier blocks durable too.
    const isSyncDue = now - this.#durable.at >= SYNC.ms || height - this.#durable.height >= SYNC.blocks;
    if (isSyncDue) database.exec('PRAGMA synchronous = FULL');

    const results = this.#inTransaction(() => this.#runAndStoreBlock(block, runSteps));

    if (isSyncDue) {
      database.exec('PRAGMA synchronous = NORMAL');
      this.#durable = { height, at: now };
    }
    return { height, hash: this.#hash, results, durable: this.#durable.height };
  }

  /** Does the work of one block. The caller holds the database transaction. */
  #runAndStoreBlock(block: OrderedBlock, runSteps: RunSteps): Result[] {
    const { chain, map, archive, heads } = this.parts;
    const { height } = block;
    const outcomes: OutcomeLine[] = [];
    this.#traced = chain.trace && [];
    const logHead = map.get(LOG_KEY);
    const firstOutcome = parseLogHead(logHead).size;

    const results = runSteps(outcomes, firstOutcome);
    chain.executing?.(null);
    chain.trace?.(this.#traced ?? []);

    // The head of the log is an entry of the state, so the application hash covers every outcome.
    if (outcomes.length > 0) map.set(LOG_KEY, archive.outcomes.append(logHead, outcomes));

    // A copy without a node answers no user, so it needs neither the results nor the index.
    if (chain.node) archive.recordBlock(block, results, outcomes, firstOutcome, chain.node.lowest?.());

    this.#hash = map.commit();
    this.height = height;
    this.#binding = [toHex(chain.chainId), toHex(block.hash)];
    heads.put(1, this.#encodeHead());
    return results;
  }

  query(path: string, data: Bytes): Answer | Refusal | Promise<Answer | Refusal> {
    const { map, archive } = this.parts;
    this.maybeFreeCache();

    // [EXACT-1] A hash is the only data that is no text.
    const isHash = path === OWN_PATHS.position || path === OWN_PATHS.outcome;
    const text = isHash ? '' : decodeUtf8(data);
    if (text === undefined) return { refused: 'malformed' };

    const textAnswer = (value: string | undefined) => ({ value: value === undefined ? null : encoder.encode(value) });
    const found = isHash ? archive.findTransaction(toHex(data)) : undefined;

    switch (path) {
      case 'state':
        return { ...textAnswer(map.get(text)), proof: map.prove(text) };
      case OWN_PATHS.list: {
        const range = parseListRange(data);
        return range === null ? { refused: 'malformed' } : map.list(range);
      }
      case OWN_PATHS.time:
        return textAnswer(undefined);
      case OWN_PATHS.fate:
        return this.#answerFateQuery(text);
      case OWN_PATHS.results:
        return textAnswer(archive.resultCodesAt(Number(text) || 0));
      case OWN_PATHS.position:
        return textAnswer(found && found.position >= 0 ? JSON.stringify([found.height, found.position]) : undefined);
      case OWN_PATHS.batch: {
        if (!/^\d{1,15}$/.test(text)) return { refused: 'malformed' };
        const { size } = parseLogHead(map.get(LOG_KEY));
        const batch = archive.outcomes.encodeBatchBelow(Math.min(Number(text) || size, size));
        return batch === undefined ? NOT_NOW : textAnswer(batch);
      }
      case OWN_PATHS.outcomes:
        return /^\d{1,15}$/.test(text)
          ? this.#answerWithOutcomes(Number(text), PAGE.outcomes)
          : { refused: 'malformed' };
      case OWN_PATHS.blockOutcomes: {
        const first = archive.lastOutcomeBefore(Number(text) || 0);
        return first === undefined ? { refused: 'unknown' } : this.#answerWithOutcomes(first, PAGE.outcomes);
      }
      case OWN_PATHS.wholeBlock: {
        const [, height, skipped] = /^(\d{1,15}) (\d{1,9})$/.exec(text)?.map(Number) ?? [];
        const first = archive.firstOutcomeOf(height ?? -1);
        if (first === undefined) return { refused: 'unknown' };
        // One outcome of a later block shows that this block has no more.
        const count = (archive.firstOutcomeOf(height! + 1) ?? Number.POSITIVE_INFINITY) + 1 - first - skipped!;
        return this.#answerWithOutcomes(first + skipped!, count, BLOCK_PAGE_CHARS);
      }
      case OWN_PATHS.outcome: {
        if (found?.number !== undefined) return this.#answerWithOutcomes(found.number, 1);
        if (archive.outcomes.isFilling) return NOT_NOW;
        if (found === undefined) return { refused: 'unknown' };
        return {
          refused: `uncertified: ${JSON.parse(archive.resultCodesAt(found.height)!)[found.position] || 'applied'}`,
        };
      }
      default:
        return { refused: 'unknown-path' };
    }
  }

  /** [FATE-4] Answers with the outcome that settles a transaction, or else with the bucket of its id. */
  async #answerFateQuery(question: string): Promise<Answer | Refusal> {
    const [, expires, name, hash] = /^(\d{1,16}) ([0-9a-f]{32}) ([0-9a-f]{64})$/.exec(question) ?? [];
    if (name === undefined) return { refused: 'malformed' };

    const bucket = loadIdBucket(this.parts.map, name);
    const use = findIdUse(bucket, name);
    // The node may keep an outcome for longer than the state keeps its id.
    const number =
      use && isIdKeptAt(use, Number(expires)) ? use.number : this.parts.archive.findTransaction(hash!)?.number;
    const outcome = number === undefined ? undefined : await this.#answerWithOutcomes(number, 1);
    if (outcome && ('value' in outcome || outcome === NOT_NOW)) return outcome;

    // The bucket would give the fate `pruned`, although the outcome may still arrive. The expiry 0 asks for the bucket.
    const mayLackUse = Number(expires) > 0 && bucket.since > Math.max(0, Number(expires) - LIFETIME_MS.max);
    if (mayLackUse && this.parts.archive.outcomes.isFilling) return NOT_NOW;
    return this.query('state', encoder.encode(ID_KEY_PREFIX + bucket.prefix));
  }

  async #answerWithOutcomes(first: number, count: number, charsMax = PAGE.chars): Promise<Answer | Refusal> {
    const { map, archive } = this.parts;
    const head = map.get(LOG_KEY) ?? '';
    const mapProof = map.prove(LOG_KEY);

    const found = await archive.outcomes.readRangeWithProof(first, count, parseLogHead(head).size, charsMax);
    if ('refused' in found) return found;
    return {
      value: encoder.encode(found.lines.join('\n')),
      proof: encodeRangeProof({ first, range: found.range, head, mapProof }),
    };
  }

  #backfillOutcomes(batch: Bytes | null, lowest: number): Lack | null {
    const { map, archive, heads } = this.parts;
    const log = map.get(LOG_KEY) ?? '';
    if (archive.outcomes.nextMissingRange(log) === null) return null;

    this.#inTransaction(() => {
      const before = this.#encodeHead();
      archive.backfillOutcomes(batch && (decodeUtf8(batch) ?? ''), log, this.height, lowest);
      if (this.#encodeHead() !== before) heads.put(1, this.#encodeHead());
    });
    return archive.outcomes.nextMissingRange(log);
  }

  /** A cursor has the index of a table in `SCRUBBED`, and a position in that table. */
  #scrub(cursor: string): string | null {
    const { file, map, archive } = this.parts;
    if (cursor === '' || this.#scrubView === undefined) {
      this.#scrubView?.database.close();
      this.#scrubView = undefined;
      const database = openCheckedDatabase(file);
      database.exec('PRAGMA busy_timeout = 5000; PRAGMA cell_size_check = ON');

      assertUndamaged(
        readFormatVersions(database).every((each) => each === FORMAT),
        'the header',
      );
      assertUndamaged(
        this.height === 0 || new CheckedTable(database, 'head').get(1) === this.#encodeHead(),
        'the head',
      );
      const { start, end } = archive.blocks;
      if (start < end) for (const height of [start, end - 1]) new CheckedTable(database, 'results').get(height);
      this.#scrubView = { database, map: new StoredMap(database) };
    }

    const [index, position] = JSON.parse(cursor || '[0]');
    const name = SCRUBBED[index];
    if (name === undefined) return null;

    let next: string | number | undefined;
    if (name === 'items') {
      this.#inTransaction(() => map.flush());
      next = this.#scrubView.map.scrub(this.#hash, position, SCRUB_ROWS);
    } else {
      const table = new CheckedTable(this.#scrubView.database, name);
      const { size } = parseLogHead(map.get(LOG_KEY));
      if (name === 'outcomes') next = archive.outcomes.scrub(table, position ?? 0, SCRUB_ROWS, size);
      // Two steps share a row, so that no row can be missing between them.
      else next = table.readRows(position, SCRUB_ROWS + 1)[SCRUB_ROWS]?.id;
    }

    return JSON.stringify(next === undefined ? [index + 1] : [index, next]);
  }

  #inTransaction<Value>(work: () => Value): Value {
    const { database } = this.parts;
    database.exec('BEGIN');
    this.#isInTransaction = true;

    try {
      const value = work();
      database.exec('COMMIT');
      this.#isInTransaction = false;
      return value;
    } catch (error) {
      // The memory no longer agrees with the file. Closing undoes the transaction.
      this.#opened = undefined;
      database.close();
      throw error;
    }
  }

  #snapshotWriterOf({ height }: Snapshot): SnapshotWriter {
    const copy = this.#snapshotWriters.get(height);
    if (copy === undefined) throw misuseError('take the snapshot first');
    return copy;
  }

  #takeSnapshot(kept: readonly number[] = []): Snapshot {
    const { map, file } = this.parts;
    this.#inTransaction(() => map.flush());

    for (const [height, copy] of this.#snapshotWriters) {
      if (kept.includes(height)) continue;
      copy.close();
      this.#snapshotWriters.delete(height);
    }

    const copy = this.#snapshotWriters.get(this.height) ?? new SnapshotWriter(file, this.#hash, map.weight);
    this.#snapshotWriters.set(this.height, copy);
    return { height: this.height, hash: this.#hash, chunks: copy.chunks };
  }

  /** The state stays new unless the content has the snapshot's hash. */
  async #restoreSnapshot(expected: Snapshot, chunks: AsyncIterable<Bytes>): Promise<Position> {
    if (this.height !== 0) throw misuseError('restore only into a new state');
    const { chain, database, map, archive, heads } = this.parts;
    this.#inTransaction(() => map.clear());
    database.exec(`PRAGMA cache_size = -${RESTORE.cacheKiB}`);

    let hash: Bytes = new Uint8Array(32);
    const waiting: Bytes[] = [];
    const loadWaitingChunks = () => {
      for (const chunk of waiting.splice(0)) {
        hash = map.loadChunk(chunk);
        chain.progress?.();
      }
    };

    for await (const chunk of chunks)
      if (chunk.length > 0 && waiting.push(chunk) === RESTORE.chunksAtOnce) this.#inTransaction(loadWaitingChunks);
    this.#inTransaction(loadWaitingChunks);
    if (!equalBytes(hash, expected.hash)) return { height: expected.height, hash };

    this.height = expected.height;
    this.#hash = hash;
    archive.outcomes.extent = { oldest: parseLogHead(map.get(LOG_KEY)).size, lackedHeight: this.height };
    database.exec('PRAGMA synchronous = FULL');
    heads.put(1, this.#encodeHead());
    database.exec('PRAGMA synchronous = NORMAL');
    return { height: this.height, hash };
  }
}

/** The header has the format twice, so that damage does not look like another release. */
const readFormatVersions = (database: Database): number[] =>
  ['user_version', 'application_id'].map((name) => Number(database.prepare(`PRAGMA ${name}`).all()[0]?.[name]));

/**
 * Marks an empty database with this build's format.
 * Refuses a database of another format before anything is written.
 */
function checkOrSetFormat(database: Database, path: string): void {
  // SQLite gives a row that is larger than a quarter of a page a second page. A full bucket of ids must not need one.
  database.exec('PRAGMA busy_timeout = 5000; PRAGMA page_size = 8192');

  const [found = 0, copy] = readFormatVersions(database);
  assertUndamaged((found === FORMAT) === (copy === FORMAT), 'the header');
  if (found === FORMAT) return;

  if (database.prepare('SELECT name FROM sqlite_schema').all().length > 0) {
    database.close();
    throw new ClientError('state-format', { path, found, supported: FORMAT });
  }
  database.exec(`BEGIN; PRAGMA user_version = ${FORMAT}; PRAGMA application_id = ${FORMAT}; COMMIT`);
}

function openTables(chain: StateContext) {
  const file = join(chain.directory, 'state.sqlite');
  const database = openCheckedDatabase(file);
  checkOrSetFormat(database, file);
  database.exec(schema);
  const heads = new CheckedTable(database, 'head');
  return { chain, file, database, heads, map: new StoredMap(database), archive: new Archive(database) };
}
