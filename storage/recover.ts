// Opens the log after a stop or a crash; the two cases are the same. log-store.ts has the table of what a crash can
// leave.
//
// The steps:
//   1. Check that the directory belongs to this chain and format, or claim it if it is empty.
//   2. Check the journal against the vote guard's floor, and the values against the journal (journal.ts).
//   3. Load the newest checkpoint, the decided blocks above it, and the accepted blocks. A core restarts from those.
//
// Nothing is replayed or repaired: each write batch was atomic, so the log is either consistent or refused with a
// StorageError. The only write is the claim of an empty directory. The work does not grow with the length of the chain,
// because older blocks are checked when they are read.

import { type Bytes, equalBytes, toHex } from '../crypto/bytes.ts';
import { asHash, asHeight, type Hash } from '../protocol/base/types.ts';
import { blockHash, decodeHeader } from '../protocol/chain/block.ts';
import { gapsWithout, lowestContiguousHeight } from '../protocol/chain/gaps.ts';
import type { RecoveredLog, StoredBlock, StoredCheckpoint } from '../protocol/chain/log-records.ts';
import { StorageError } from './errors.ts';
import { checkValuesAgainstJournal, type Journal, noPosition, readJournal, updatePromiseItems } from './journal.ts';
import type { KeyValueStore } from './kv.ts';
import {
  addChecksum,
  type CheckpointRecord,
  checkMeta,
  damageError,
  decodeAccepted,
  decodeBounds,
  decodeCheckpoint,
  decodeDecided,
  decodeHeaderRecord,
  decodeSealed,
  encodeMeta,
  FORMAT_VERSION,
  keys,
  type LogBounds,
  parseKey,
  type SealedRecord,
  verifyChecksum,
} from './layout.ts';
import type { LogOptions } from './port.ts';
import { type ReaderContext, readBlock, readDecidedRange } from './reader.ts';
import { PendingBlocks } from './recent.ts';
import type { SegmentCatalog } from './segments/catalog.ts';
import { overlaps } from './segments/names.ts';
import { type LogState, markObsoleteChunks, RECENT_CHECKPOINTS } from './state.ts';

/** Bodies of undecided blocks kept in memory. */
const pendingBytesMax = 32 << 20;
/** Decided blocks are loaded in pieces of this many bytes. */
const loadBytes = 64 << 20;

type BlockSources = Pick<ReaderContext, 'recent' | 'catalog'>;

export interface LogRecovery {
  readonly state: LogState;
  readonly recovered: RecoveredLog;
}

/** Checks the log on disk, and loads its state. Throws StorageError if the log is damaged, too short or foreign. */
export async function recoverLog(kv: KeyValueStore, options: LogOptions, sources: BlockSources): Promise<LogRecovery> {
  const format = await checkOrWriteMeta(kv, options);
  const journal = await readJournal(kv, options);
  const { bounds, sealed } = await readExtent(kv, sources.catalog);
  await checkValuesAgainstJournal(kv, journal, { lowest: bounds.lowest, sealed: sealed.heights });
  return loadLogState(kv, options, { ...sources, journal, format });
}

/** Loads the state of a log that has been checked. */
export async function loadLogState(
  kv: KeyValueStore,
  options: LogOptions,
  { journal, format, recent, catalog }: BlockSources & { readonly journal: Journal; readonly format: number },
): Promise<LogRecovery> {
  // Read in parallel: other replicas wait while this one begins an epoch.
  const [{ bounds, sealed }, decidedHead, chunkVersions, hardState] = await Promise.all([
    readExtent(kv, catalog),
    readDecidedHead(kv),
    readChunkVersions(kv),
    kv.get(keys.hardState),
  ]);

  const head = Math.max(decidedHead?.height ?? 0, lowestContiguousHeight(bounds) - 1, sealed.heights.at(-1)?.to ?? 0);
  const stored = await readCheckpoints(kv, bounds, head);

  const view = { ...bounds, head, sealed: sealed.heights };
  const context: ReaderContext = { kv, sha256: options.sha256, recent, catalog, view };
  const checkpoint = await loadCheckpointHeader(context, stored.newest);
  const lowest = lowestContiguousHeight(bounds);
  if (checkpoint === null && lowest > 1) throw damageError(keys.checkpoint(lowest - 1), 'missing');

  const base = checkpoint === null ? null : blockHash(options.sha256, checkpoint.header);
  const decided = await loadDecided(context, checkpoint?.height ?? 0, base);
  for (const block of decided) recent.set(block);

  const state: LogState = {
    position: journal.position,
    journalFirst: journal.first,
    head,
    headHash: decidedHead?.height === head ? decidedHead.hash : (decided.at(-1)?.hash ?? base),
    bounds,
    sealed,
    format,
    checkpoints: stored.heights.map((height) => ({ height, sequence: checkpointSequence(journal, height) })),
    stable: stored.stable?.height ?? 0,
    previousStable: stored.previousStable,
    stableSequence: checkpointSequence(journal, stored.stable?.height ?? 0),
    previousStableSequence: checkpointSequence(journal, stored.previousStable),
    accepted: new Set(),
    promises: updatePromiseItems(new Map(), journal.latest.values()),
    pending: new PendingBlocks(pendingBytesMax),
    chunkVersions,
    chunkGarbage: [],
  };

  await loadPendingBlocks(kv, state);
  const accepted = await loadAcceptedBlocks(context, state);
  const chunks = checkpoint === null ? null : await readChunks(kv, state, checkpoint.height);
  markObsoleteChunks(state);

  return {
    state,
    recovered: {
      position: journal.position,
      hardState: hardState === undefined ? null : verifyChecksum(keys.hardState, hardState),
      checkpoint: checkpoint === null || chunks === null ? null : { ...checkpoint, chunks },
      stable: stored.stable,
      decided,
      accepted,
      lowest,
    },
  };
}

/**
 * Checks format and chain in the meta record, and returns the format.
 * Claims an empty directory, unless signatures depend on an earlier log.
 */
async function checkOrWriteMeta(kv: KeyValueStore, { chainId, floor }: LogOptions): Promise<number> {
  const meta = await kv.get(keys.meta);
  if (meta !== undefined) return checkMeta(meta, chainId, toHex);

  for await (const { key } of kv.range({ gte: Uint8Array.of(0), lt: Uint8Array.of(0xff), values: false, limit: 1 })) {
    throw damageError(keys.meta, `missing, but there is a ${parseKey(key)?.kind ?? 'foreign'} record`);
  }

  if (floor !== null && floor.sequence > 0)
    throw new StorageError('storage-lost-writes', { expected: floor.sequence, found: noPosition.sequence });
  await kv.write([{ type: 'put', key: keys.meta, value: addChecksum(keys.meta, encodeMeta(chainId)).value }]);
  return FORMAT_VERSION;
}

async function readExtent(
  kv: KeyValueStore,
  catalog: SegmentCatalog | undefined,
): Promise<{ readonly bounds: LogBounds; readonly sealed: SealedRecord }> {
  const [boundsValue, sealedValue] = await kv.getMany([keys.bounds, keys.sealed]);
  const bounds = boundsValue ? decodeBounds(boundsValue) : { lowest: 1, purged: 1, chunkFloor: 0, gaps: [] };
  const sealed = sealedValue ? decodeSealed(sealedValue) : { heights: [], undeleted: [] };
  if (!isValidSealedRecord(sealed, bounds)) throw damageError(keys.sealed, 'layout');

  // Segments that were deleted while the engine was closed are pruned, and not lost (SEG-6).
  const note = catalog?.pruned.findLast((file) => overlaps(sealed.heights, file));
  if (note === undefined) return { bounds, sealed };

  const pruned = { from: 0, to: note.to };
  return {
    bounds: { ...bounds, lowest: Math.max(bounds.lowest, note.to + 1), gaps: gapsWithout(bounds.gaps, pruned) },
    sealed,
  };
}

/** True if the sealer could have written this record. The sealer will delete the engine's `undeleted` blocks. */
function isValidSealedRecord({ heights, undeleted }: SealedRecord, { lowest }: LogBounds): boolean {
  const areRising = [heights, undeleted].every((ranges) =>
    ranges.every(({ from, to }, i) => from <= to && from > (ranges[i - 1]?.to ?? 0)),
  );
  return areRising && [{ from: 0, to: lowest - 1 }, ...heights].reduce(gapsWithout, undeleted).length === 0;
}

async function readDecidedHead(
  kv: KeyValueStore,
): Promise<{ readonly height: number; readonly hash: Hash } | undefined> {
  const all = { gte: keys.start('decided'), lt: keys.end('decided') };
  for await (const { key, value } of kv.range({ ...all, reverse: true, limit: 1 })) {
    return { height: parseKey(key)?.number ?? 0, hash: decodeDecided(key, value).hash };
  }
  return undefined;
}

interface NewestCheckpoints {
  /** The newest at or below the head, stable or not. */
  readonly newest: (CheckpointRecord & { readonly height: number }) | null;
  readonly stable: StoredCheckpoint | null;
  readonly previousStable: number;
  /** The heights of the newest ones, falling. */
  readonly heights: readonly number[];
}

async function readCheckpoints(kv: KeyValueStore, bounds: LogBounds, head: number): Promise<NewestCheckpoints> {
  let newest: NewestCheckpoints['newest'] = null;
  let stable: StoredCheckpoint | null = null;
  const heights: number[] = [];

  const range = { gte: keys.checkpoint(bounds.chunkFloor), lt: keys.checkpoint(head + 1), reverse: true };
  for await (const { key, value } of kv.range(range)) {
    const height = asHeight(parseKey(key)?.number ?? 0);
    const record = decodeCheckpoint(key, value);
    newest ??= { ...record, height };
    if (heights.length < RECENT_CHECKPOINTS) heights.push(height);

    if (record.certificate === null) continue;
    if (stable !== null) return { newest, stable, heights, previousStable: height };
    stable = { height, content: record.content, certificate: record.certificate };
  }
  return { newest, stable, heights, previousStable: 0 };
}

type CheckpointWithHeader = StoredCheckpoint & { readonly header: Bytes };

/**
 * Returns the checkpoint with its block's header. Reads the header if the block was decided after the record was
 * written.
 */
async function loadCheckpointHeader(
  context: ReaderContext,
  newest: NewestCheckpoints['newest'],
): Promise<CheckpointWithHeader | null> {
  if (newest === null) return null;
  const { content, certificate } = newest;
  const height = asHeight(newest.height);
  if (newest.header !== null) return { height, content, certificate, header: newest.header };
  const { blocks } = await readDecidedRange(context, { from: height, to: height, bytesMax: 0, headersOnly: true });
  const header = blocks[0]?.bytes.header;
  if (header === undefined) throw damageError(keys.decided(height), 'missing');
  return { height, content, certificate, header };
}

/** Loads the blocks from the checkpoint to the head. Each must exist and name the previous one. */
async function loadDecided(context: ReaderContext, from: number, base: Hash | null): Promise<readonly StoredBlock[]> {
  const out: StoredBlock[] = [];
  const { head } = context.view;
  while (from + out.length < head) {
    const at = asHeight(from + out.length + 1);
    const { blocks } = await readDecidedRange(context, { from: at, to: asHeight(head), bytesMax: loadBytes });
    const first = blocks[0];
    if (first === undefined) throw damageError(keys.decided(at), 'missing');

    const parent = decodeHeader(first.bytes.header)?.parent;
    const before = out.at(-1)?.hash ?? base;
    if (before !== null && (parent === undefined || !equalBytes(parent, before))) {
      throw damageError(keys.header(at, first.hash), 'parent');
    }

    out.push(...blocks);
  }
  return out;
}

async function readChunkVersions(kv: KeyValueStore): Promise<Map<number, number[]>> {
  const out = new Map<number, number[]>();
  const range = { gte: keys.start('chunk'), lt: keys.end('chunk'), values: false };
  for await (const { key } of kv.range(range)) {
    const parsed = parseKey(key);
    if (parsed === undefined) throw damageError(key, 'key');
    const versions = out.get(parsed.chunk);
    if (versions === undefined) out.set(parsed.chunk, [parsed.number]);
    else versions.push(parsed.number);
  }
  return out;
}

async function loadPendingBlocks(kv: KeyValueStore, state: LogState): Promise<void> {
  const range = { gte: keys.at('header', state.head + 1), lt: keys.end('header') };
  for await (const { key, value } of kv.range(range)) {
    const parsed = parseKey(key);
    if (parsed === undefined) throw damageError(key, 'key');
    state.pending.add(parsed.number, { hash: asHash(parsed.hash), ...decodeHeaderRecord(key, value), body: null });
  }
}

async function loadAcceptedBlocks(context: ReaderContext, state: LogState): Promise<RecoveredLog['accepted']> {
  const out: RecoveredLog['accepted'][number][] = [];
  for await (const { key, value } of context.kv.range({ gte: keys.start('accepted'), lt: keys.end('accepted') })) {
    const height = asHeight(parseKey(key)?.number ?? 0);
    state.accepted.add(height);
    if (height <= state.head) continue;

    const { hash, view } = decodeAccepted(key, value);
    const pendingBlock = state.pending.get(height, hash);
    const bytes = await readBlock(context, height, hash);
    if (pendingBlock === undefined || bytes === undefined) throw damageError(keys.header(height, hash), 'missing');

    state.pending.add(height, { ...pendingBlock, body: bytes.body });
    out.push({ height, hash, view, bytes });
  }
  return out;
}

async function readChunks(kv: KeyValueStore, state: LogState, height: number): Promise<ReadonlyMap<number, Bytes>> {
  const wanted: { readonly chunk: number; readonly key: Bytes }[] = [];
  for (const [chunk, versions] of state.chunkVersions) {
    const version = versions.findLast((v) => v <= height && v >= state.bounds.chunkFloor);
    if (version !== undefined) wanted.push({ chunk, key: keys.chunk(chunk, version) });
  }

  const out = new Map<number, Bytes>();
  const values = await kv.getMany(wanted.map(({ key }) => key));
  for (const [i, { chunk, key }] of wanted.entries()) {
    const value = values[i];
    if (value === undefined) throw damageError(key, 'missing');
    out.set(chunk, verifyChecksum(key, value));
  }
  return out;
}

/** Returns the write batch that wrote the checkpoint at this height, or 0 if the journal no longer has it. */
function checkpointSequence(journal: Journal, height: number): number {
  if (height === 0) return 0;
  return journal.latest.get(String.fromCharCode(...keys.checkpoint(height)))?.sequence ?? 0;
}
