// The sound records of a damaged log, in a form that can be searched. rebuild.ts builds a new log from them.
//
// The damaged files are only read. Every version of every record that has its checksum goes into an index, under the
// record's key followed by the engine's sequence number. A large body stays in its file, and the index has its
// location. The index is a temporary database beside the files, because a log may be much larger than the memory.
//
// The newest version of a record may be lost, and deletions are ignored. So the index may offer an outdated record, and
// each kind has its own proof:
//   a block        It has its hashes, and a decision never changes.
//   a checkpoint   Its chunks have the digest of its state.
//   a promise      The last journal entry lists it, with its checksum.

import { readdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { type Bytes, concat, equalBytes } from '../../crypto/bytes.ts';
import { leafHash, merkleRoot } from '../../crypto/merkle.ts';
import { asHash, asHeight } from '../../protocol/base/types.ts';
import type { Block } from '../../protocol/chain/block.ts';
import type { Gap } from '../../protocol/chain/gaps.ts';
import { storedParameters } from '../../protocol/chain/genesis.ts';
import type { BlockBytes, LogPosition, LogRecord, StoredBlock } from '../../protocol/chain/log-records.ts';
import { STATE_CHUNKS } from '../../protocol/engine/chain-state.ts';
import { assertDecoded } from '../../protocol/engine/recover.ts';
import { decodeCheckpointContent, decodeStoredBlock, isRefusal } from '../../protocol/wire/codec.ts';
import { readFileSpans } from '../body-file.ts';
import { bodyFileName, bodyKey, decodeLocation, isBodyKey, isLocationKey } from '../bulk.ts';
import { StorageError } from '../errors.ts';
import { decodeJournalEntry, type JournalEntry, journalEntryHash } from '../journal.ts';
import type { KeyValueStore, KvEntry, KvOp } from '../kv.ts';
import {
  bodyHashIn,
  checksum,
  column,
  decodeBounds,
  decodeCheckpoint,
  decodeDecided,
  decodeHeaderRecord,
  encodeHeight,
  keys,
  parseKey,
  storedCrcOf,
} from '../layout.ts';
import { openClassic } from '../leveldb.ts';
import type { LogOptions, LogStore } from '../port.ts';
import { readOrEmpty } from '../stored-file.ts';
import {
  type EngineRecord,
  isTable,
  isWriteAhead,
  parseBatchRecords,
  parseLogUnits,
  parseTableRecords,
  parseTableUnits,
} from './engine-files.ts';

const SEQUENCE_BYTES = 8;
/** The first byte of a body in the index: the bytes follow, or the text `FILE OFFSET LENGTH`. */
const INLINE = 0;
const LOCATED = 1;
const INLINE_BYTES_MAX = 4096;
/** The log keeps the state of only a few checkpoints, so the search ends after this many records. */
const CHECKPOINTS_MAX = 16;

type Chain = Pick<LogOptions, 'sha256' | 'chainId'>;

export interface SalvagedBlock {
  readonly block: Block;
  readonly bytes: BlockBytes;
}

interface ReadErrors {
  /** The files that could not be read whole for the index, each with the number of its unreadable sectors. */
  readonly files: ReadonlyMap<string, number>;
  readonly isEndUnreadable: boolean;
}

const NO_READ_ERRORS: ReadErrors = { files: new Map(), isEndUnreadable: false };

/** Reads all files in a folder of preserve-files.ts. The caller must close the result. */
export async function openSalvage(folder: string, chain: Chain): Promise<Salvage> {
  await rm(join(folder, 'index'), { recursive: true, force: true });
  const index = await openClassic(join(folder, 'index'));
  const unreadable = new Map<string, number>();
  let isEndUnreadable = false;
  for (const name of (await readdir(folder)).filter((each) => isTable(each) || isWriteAhead(each)).sort(byNumber)) {
    const { bytes: file, unreadableSectors } = await readOrEmpty(join(folder, name));
    if (unreadableSectors > 0) unreadable.set(name, unreadableSectors);

    const units = [...(isTable(name) ? parseTableUnits(file) : parseLogUnits(file))];
    const records = units.flatMap((unit) => [...(isTable(name) ? parseTableRecords(unit) : parseBatchRecords(unit))]);
    if (isWriteAhead(name) && (units.length > 0 || unreadableSectors > 0))
      isEndUnreadable = unreadableSectors > 0 && !units.at(-1)?.bytes.length;

    // A corrected unit and a joined write batch are copies, and have no location in the file.
    const locate = ({ buffer, byteOffset, length }: Bytes) =>
      length > INLINE_BYTES_MAX && buffer === file.buffer ? `${name} ${byteOffset - file.byteOffset} ${length}` : null;
    await index.write(records.flatMap((record) => toIndexOps(record, locate(record.value))));
  }
  return new Salvage(index, chain, folder, { files: unreadable, isEndUnreadable });
}

const byNumber = (a: string, b: string): number => Number.parseInt(a, 10) - Number.parseInt(b, 10);

/** Returns the write that adds a record to the index, if the record is sound and cannot be computed again. */
export function toIndexOps({ key, value, sequence }: EngineRecord, location: string | null): KvOp[] {
  const put = (at: Bytes, bytes: Bytes): KvOp[] => [
    { type: 'put', key: concat(at, encodeHeight(sequence)), value: bytes },
  ];
  const putLocation = (text: string) => put(bodyKey(key), concat(Uint8Array.of(LOCATED), Buffer.from(text)));

  if (isBodyKey(key)) return location === null ? put(key, concat(Uint8Array.of(INLINE), value)) : putLocation(location);
  if (key[0] === column.bundle || checksum(key, value.subarray(0, -4)) !== storedCrcOf(value)) return [];

  if (!isLocationKey(key)) return put(key, value);
  const { file, at, bytes } = decodeLocation(key, value);
  return putLocation(`${bodyFileName(file)} ${at} ${bytes}`);
}

export class Salvage {
  /** [DMG-17] True if an unreadable sector has taken the last write batch. That batch may have been durable. */
  readonly isEndUnreadable: boolean;
  readonly #index: KeyValueStore;
  readonly #chain: Chain;
  readonly #folder: string;
  readonly #unreadable: ReadErrors['files'];

  constructor(index: KeyValueStore, chain: Chain, folder: string, readErrors = NO_READ_ERRORS) {
    this.isEndUnreadable = readErrors.isEndUnreadable;
    this.#unreadable = readErrors.files;
    this.#index = index;
    this.#chain = chain;
    this.#folder = folder;
  }

  close(): Promise<void> {
    return this.#index.close();
  }

  /** [DMG-4] True if the disk now reads more of the files than the index has. A read error may be temporary. */
  async isIndexOutdated(): Promise<boolean> {
    for (const [name, sectors] of this.#unreadable)
      if ((await readOrEmpty(join(this.#folder, name))).unreadableSectors < sectors) return true;
    return false;
  }

  /**
   * [DMG-4] True if the files have a readable block that the log lacks, above its head or in one of these gaps.
   * `readExtent` cannot tell that, because the records of the extent and of the last decisions may be lost.
   */
  async hasBlockMissingIn(log: Pick<LogStore, 'head' | 'readBlock'>, gaps: readonly Gap[]): Promise<boolean> {
    for (const { key, number } of await this.readRecords(keys.at('header', log.head + 1), keys.end('header'))) {
      const hash = asHash(key.subarray(-32));
      if (!(await log.readBlock(asHeight(number), hash)) && (await this.readBlock(number, hash))) return true;
    }

    for (const { from, to } of gaps)
      for (const { number } of await this.readRecords(keys.decided(from), keys.decided(to + 1)))
        if (await this.readDecided(number)) return true;
    return false;
  }

  /**
   * Returns the records with keys in [gte, lt), the highest key and its newest version first.
   * Without `lt`, returns the versions of one key.
   */
  async readRecords(gte: Bytes, lt = concat(gte, Uint8Array.of(1)), limit?: number) {
    const salvaged: (KvEntry & { readonly number: number; readonly payload: Bytes })[] = [];
    for await (const entry of this.#index.range({ gte, lt, reverse: true, ...(limit && { limit }) })) {
      const key = entry.key.subarray(0, -SEQUENCE_BYTES);
      salvaged.push({ ...entry, key, number: parseKey(key)?.number ?? 0, payload: entry.value.subarray(0, -4) });
    }
    return salvaged;
  }

  /** Returns the heights that the log held, as far as its records show. */
  async readExtent() {
    const [bounds] = await this.readRecords(keys.bounds);
    const [last] = await this.readRecords(keys.start('decided'), keys.end('decided'), 1);
    return { lowest: 1, chunkFloor: 0, gaps: [], ...(bounds && decodeBounds(bounds.value)), head: last?.number ?? 0 };
  }

  /** Returns a block of this chain, decided or not, if its header and its body have their hashes. */
  async readBlock(height: number, hash: Bytes): Promise<SalvagedBlock | undefined> {
    const { sha256, chainId } = this.#chain;
    const [stored] = await this.readRecords(keys.header(height, hash));
    if (stored === undefined) return undefined;

    const { header } = decodeHeaderRecord(stored.key, stored.value);
    for (const { value } of await this.readRecords(keys.body(height, bodyHashIn(header)))) {
      const bytes = {
        header,
        body: value[0] === INLINE ? value.subarray(1) : await this.#readBodyAt(value.subarray(1)),
      };
      const block = decodeStoredBlock(bytes, { sha256, parameters: storedParameters });
      if (!isRefusal(block) && equalBytes(block.hash, hash) && equalBytes(block.header.chainId, chainId))
        return { block, bytes };
    }
    return undefined;
  }

  async #readBodyAt(location: Bytes): Promise<Bytes> {
    const [name = '', at, bytes] = Buffer.from(location).toString().split(' ');
    const parts = await readFileSpans(join(this.#folder, name), [{ at: Number(at), bytes: Number(bytes) }]);
    return parts?.[0] ?? new Uint8Array(0);
  }

  async readDecided(height: number) {
    const [stored] = await this.readRecords(keys.decided(height));
    const decision = stored && decodeDecided(stored.key, stored.value);
    const salvaged = decision && (await this.readBlock(height, decision.hash));
    return salvaged && { ...salvaged, ...decision, height: asHeight(height) };
  }

  /** Returns a block of another source in the form of `readDecided`, if its body has its hashes. */
  decodeBlock(stored: StoredBlock | undefined): (StoredBlock & SalvagedBlock) | undefined {
    if (stored === undefined) return undefined;
    const block = decodeStoredBlock(stored.bytes, { sha256: this.#chain.sha256, parameters: storedParameters });
    return isRefusal(block) ? undefined : { ...stored, block };
  }

  /** Returns the records that install the newest whole checkpoint above a height. Empty if there is none. */
  async readCheckpointAbove(head: number): Promise<LogRecord[]> {
    const { sha256 } = this.#chain;
    const { chunkFloor } = await this.readExtent();
    for (const stored of await this.readRecords(keys.checkpoint(head + 1), keys.end('checkpoint'), CHECKPOINTS_MAX)) {
      const height = asHeight(stored.number);
      const { header, content, certificate } = decodeCheckpoint(stored.key, stored.value);

      const chunks: Bytes[] = [];
      for (let chunk = 0; chunk < STATE_CHUNKS; chunk++) {
        const [newest] = await this.readRecords(keys.chunk(chunk, chunkFloor), keys.chunk(chunk, height + 1), 1);
        chunks.push(newest?.payload ?? new Uint8Array(0));
      }

      const leaves = chunks.map((bytes) => leafHash(sha256, bytes));
      const { stateDigest } = assertDecoded(decodeCheckpointContent(content));
      if (header === null || !equalBytes(merkleRoot(sha256, leaves), stateDigest)) continue;

      const records: LogRecord[] = [];
      for (const [chunk, bytes] of chunks.entries())
        if (bytes.length > 0) records.push({ type: 'state-chunk', height, chunk, bytes });
      for (const { number, payload } of await this.readRecords(keys.start('tree'), keys.tree(height + 1))) {
        const hashes = Array.from({ length: payload.length / 32 }, (_, i) =>
          asHash(payload.subarray(32 * i, 32 * i + 32)),
        );
        records.push({ type: 'log-tree', height: asHeight(number), hashes });
      }
      return [...records, { type: 'reset-to-checkpoint', height, header, content, certificate }];
    }
    return [];
  }

  /** [DMG-9] Throws `storage-floor-passed` if the journal was trimmed past a sign-state's floor. */
  async assertJournalHasFloor(position: LogPosition | undefined): Promise<void> {
    const [last] = await this.readRecords(keys.start('journal'), keys.end('journal'), 1);
    const first = last === undefined ? 0 : decodeJournalEntry(last.key, last.payload).first;
    const floor = position?.sequence ?? 0;
    if (floor > 0 && floor < first) throw new StorageError('storage-floor-passed', { floor, first });
  }

  /** Returns the position of the highest journal entry, or none. Later write batches may be lost. */
  async readLastPosition(): Promise<LogPosition[]> {
    const { sha256, chainId } = this.#chain;
    const entries = await this.readRecords(keys.start('journal'), keys.end('journal'), 1);
    return entries.map(({ number, payload }) => ({
      sequence: number,
      hash: journalEntryHash(sha256, chainId, number, payload),
    }));
  }

  /**
   * [DMG-6] Returns the last journal entry, if it descends from the highest of these positions without a break, and if
   * the journal contradicts none of them. Otherwise returns null: later write batches may be lost, or this is another
   * log.
   */
  async readLastJournalEntry(floors: readonly LogPosition[]): Promise<JournalEntry | null> {
    const { sha256, chainId } = this.#chain;
    const [lowest] = floors;
    let position = floors.at(-1);
    if (lowest === undefined || position === undefined) return null;

    const newestFirst = await this.readRecords(keys.journal(lowest.sequence), keys.end('journal'));
    let last: JournalEntry | null = null;
    for (const { key, number, payload } of newestFirst.reverse()) {
      const hash = journalEntryHash(sha256, chainId, number, payload);
      const same = [lowest, position].filter(({ sequence }) => sequence === number);
      if (same.some((each) => !equalBytes(each.hash, hash))) return null;

      if (number < position.sequence) continue;
      last = decodeJournalEntry(key, payload);
      if (number > position.sequence && !equalBytes(last.previous, position.hash)) return null;
      position = { sequence: number, hash };
    }

    return last !== null && last.first <= lowest.sequence ? last : null;
  }
}
