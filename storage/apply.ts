// Turns the records of a core (protocol/chain/log-records.ts) into one write batch of keys and values. log-store.ts
// calls it for each write, and then makes the write batch durable.
//
// A block passes through these states:
//   pending   `block` has stored its header and body. A height may have several pending blocks.
//   accepted  `accepted` names it as the block that this replica accepted, with the view. At most one for each height.
//   decided   `decided` has made it the new head. The other blocks of its height, and the acceptance, are deleted.
//
// The decided chain grows by one pending block at a time, whose parent must be the head (LOG-7). A record that
// contradicts this is a bug in the caller, so it throws InvariantViolation, and the process stops before a fork reaches
// the disk. Only a checkpoint from peers moves the head further.
// That leaves a gap, which `addFilledBlocks` fills later.
//
// Every decided block enters the log through this file, and only with its proof (protocol/chain/provable.ts).
//
// The writer's state (state.ts) changes here, before the write batch is durable. It needs no rollback, because a failed
// write ends the log for good (LOG-12), and readers have their own view.
//
// Example: height 8 has the pending blocks A, from view 0, and B, from view 1, with the same body. `decided(8, B)`
// stores the decision and indexes B's bundles. It deletes A's header and the acceptance, and keeps the shared body.

import { type Bytes, equalBytes } from '../crypto/bytes.ts';
import type { Sha256 } from '../crypto/provider.ts';
import { assert, unreachable } from '../protocol/base/assert.ts';
import { asHeight } from '../protocol/base/types.ts';
import { type BlockHeader, blockHash, decodeHeader } from '../protocol/chain/block.ts';
import { type Gap, gapAt, gapsWithout, isBlockMissing, withGap } from '../protocol/chain/gaps.ts';
import type { LogRecord, StoredBlock } from '../protocol/chain/log-records.ts';
import { CERTIFIED_RUN_MAX, unprovableBlocks } from '../protocol/chain/provable.ts';
import { Batch } from './batch.ts';
import { isDamage } from './errors.ts';
import type { KeyValueStore } from './kv.ts';
import {
  bodyHashIn,
  type DecidedRecord,
  decodeCheckpoint,
  decodeDecided,
  decodeHeaderRecord,
  encodeAccepted,
  encodeCheckpoint,
  encodeDecidedParts,
  keys,
} from './layout.ts';
import type { FilledBlock } from './port.ts';
import { type ReaderContext, readDecidedRange } from './reader.ts';
import type { RetentionPins } from './retention-pins.ts';
import {
  addChunkVersion,
  keepsStateAt,
  type LogState,
  markObsoleteChunks,
  newestCheckpoint,
  oldestKeptCheckpoint,
  RECENT_CHECKPOINTS,
} from './state.ts';

export interface ApplyContext {
  readonly kv: KeyValueStore;
  readonly sha256: Sha256;
  readonly chainId: Bytes;
  readonly state: LogState;
  readonly pins: RetentionPins;
}

/** The changes that readers see once the write batch is durable. */
export interface AppliedBatch {
  readonly batch: Batch;
  /** Newly decided blocks, in order. The body is null if it is only on disk. */
  readonly decided: readonly (Omit<StoredBlock, 'bytes'> & { readonly header: Bytes; readonly body: Bytes | null })[];
  /** Blocks decided earlier whose own certificate came now. */
  readonly certified: ReadonlyMap<number, Bytes>;
}

type RecordOfType<T extends LogRecord['type']> = Extract<LogRecord, { type: T }>;

/**
 * Turns records into a write batch, in their order. Throws InvariantViolation on a contradiction:
 * the caller is broken, not the disk.
 */
export async function applyRecords(context: ApplyContext, records: readonly LogRecord[]): Promise<AppliedBatch> {
  const applier = new RecordApplier(context);
  for (const record of records) await applier.apply(record);
  return applier.finish();
}

class RecordApplier {
  readonly #context: ApplyContext;
  readonly #state: LogState;
  readonly #batch = new Batch();
  readonly #decided = new Map<number, AppliedBatch['decided'][number]>();
  /** Only the last of several in one write batch is written. */
  #hardState: Bytes | null = null;
  readonly #accepted = new Map<number, RecordOfType<'accepted'>>();

  constructor(context: ApplyContext) {
    this.#context = context;
    this.#state = context.state;
  }

  async apply(record: LogRecord): Promise<void> {
    switch (record.type) {
      case 'block':
        return this.#storeBlock(record);
      case 'accepted':
        return void this.#accepted.set(record.height, record);
      case 'hard-state':
        this.#hardState = record.bytes;
        return;
      case 'decided':
        return this.#decideBlock(record);
      case 'forget-accepted':
        return this.#forgetAccepted(record.height);
      case 'state-chunk':
        this.#batch.put(keys.chunk(record.chunk, record.height), record.bytes);
        return addChunkVersion(this.#state, record.chunk, record.height);
      case 'checkpoint':
        return await this.#storeCheckpoint(record);
      case 'reset-to-checkpoint':
        return this.#resetToCheckpoint(record);
      case 'log-tree':
        return this.#batch.put(keys.tree(record.height), ...record.hashes);
      default:
        return unreachable(record);
    }
  }

  /** [LOG-22] Throws unless the blocks that this write batch has decided so far are whole certified runs. */
  #assertProvable(): void {
    const [first] = unprovableBlocks([...this.#decided.values()]);
    assert(first === undefined, () => `a decided block is written with its proof: ${first?.height}`);
  }

  finish(): AppliedBatch {
    this.#assertProvable();
    const { accepted, head, pending } = this.#state;

    // A decided height no longer needs its acceptance.
    for (const height of accepted) {
      if (height > head) continue;
      this.#batch.del(keys.accepted(height));
      accepted.delete(height);
    }

    // A new acceptance is written only if this write batch has not decided its height too.
    for (const { height, hash, view } of this.#accepted.values()) {
      if (height <= head) continue;
      assert(pending.get(height, hash) !== undefined, 'an accepted block is in the log');
      this.#batch.put(keys.accepted(height), encodeAccepted(hash, view));
      accepted.add(height);
    }

    if (this.#hardState !== null) this.#batch.put(keys.hardState, this.#hardState);
    return { batch: this.#batch, decided: [...this.#decided.values()], certified: new Map() };
  }

  /** Keeps all blocks of one height until one is decided. A shared body is stored once. */
  #storeBlock({ height, hash, bytes }: RecordOfType<'block'>): void {
    const isDecidedOrStored = height <= this.#state.head || this.#state.pending.get(height, hash) !== undefined;
    if (isDecidedOrStored) return;

    const header = this.#decodeHeaderAt(bytes.header, height);
    assert(header !== undefined, 'a block of this chain and of the height it is filed under');
    assert(equalBytes(blockHash(this.#context.sha256, bytes.header), hash), 'a block is filed under its own hash');

    // A later view may propose the same bundles under another header. Both blocks then share one stored body.
    const { body } = bytes;
    const sibling = this.#state.pending.findByBodyHash(height, header.bodyHash);
    const bodyCrc = sibling?.bodyCrc ?? this.#batch.putBody(height, header.bodyHash, body);
    assert((sibling?.bodyBytes ?? body.length) === body.length, 'a body hash is that of one body');

    const record = { header: bytes.header, bodyBytes: body.length, bodyCrc };
    this.#batch.putHeader(height, hash, record);
    this.#state.pending.add(height, { hash, ...record, body });
  }

  /**
   * [LOG-7] Extends the decided chain by one stored block, whose parent is the head.
   * Deletes the other blocks of that height.
   */
  #decideBlock({ height, hash, certificate, bundles }: RecordOfType<'decided'>): void {
    const state = this.#state;
    assert(height === state.head + 1, `the decided chain grows by one block: ${height} after ${state.head}`);
    const block = state.pending.get(height, hash);
    assert(block !== undefined, `a decided block is in the log: ${height}`);

    const parent = this.#decodeHeaderAt(block.header, height)?.parent;
    const extendsHead = state.headHash === null || (parent !== undefined && equalBytes(parent, state.headHash));
    assert(extendsHead, `a decided block names the one before as its parent: ${height}`);

    const decidedBodyHash = bodyHashIn(block.header);
    for (const sibling of state.pending.removeHeight(height))
      if (!equalBytes(sibling.hash, hash)) this.#dropBlock(height, sibling, decidedBodyHash);

    this.#batch.put(keys.decided(height), ...encodeDecidedParts(hash, certificate));
    this.#batch.putBundles(height, bundles);

    state.head = height;
    state.headHash = hash;
    this.#decided.set(height, { height, hash, certificate, header: block.header, body: block.body });
  }

  /**
   * Deletes undecided blocks and acceptances up to a height.
   * Others have decided those heights, and this replica only helped.
   */
  #forgetAccepted(upTo: number): void {
    const { accepted, pending, head } = this.#state;
    for (const height of this.#accepted.keys()) if (height <= upTo) this.#accepted.delete(height);

    for (const height of accepted) {
      if (height > upTo) continue;
      this.#batch.del(keys.accepted(height));
      accepted.delete(height);
    }

    for (const height of pending.heights()) {
      if (height <= head || height > upTo) continue;
      for (const block of pending.removeHeight(height)) this.#dropBlock(height, block);
    }
  }

  /** Stores a checkpoint, and marks the chunk versions that no kept checkpoint needs any more for deletion. */
  async #storeCheckpoint({ height, content, certificate }: RecordOfType<'checkpoint'>): Promise<void> {
    const state = this.#state;
    const pinned = this.#context.pins.expireAndListHeights(state.head);
    // A checkpoint whose state is gone must not become the stable one, which peers fetch (LOG-8).
    if (height > state.stable && !keepsStateAt(state, height, pinned)) return;

    // A block decided in this write batch has no checkpoint yet. Skip the read, which would delay this write.
    const storedValue = this.#decided.has(height) ? undefined : await this.#context.kv.get(keys.checkpoint(height));
    const before = storedValue === undefined ? undefined : decodeCheckpoint(keys.checkpoint(height), storedValue);
    // A checkpoint that was stable stays so.
    const proof = certificate ?? before?.certificate ?? null;
    const header = before?.header ?? (await this.#readDecidedHeader(height));
    this.#batch.put(keys.checkpoint(height), encodeCheckpoint({ header, content, certificate: proof }));

    const sequence = state.position.sequence + 1;
    const oldestBefore = oldestKeptCheckpoint(state).height;
    if (height > newestCheckpoint(state) && height <= state.head)
      state.checkpoints = [{ height, sequence }, ...state.checkpoints].slice(0, RECENT_CHECKPOINTS);

    const isNewStable = proof !== null && height > state.stable;
    if (isNewStable) {
      state.previousStable = state.stable;
      state.previousStableSequence = state.stableSequence;
      state.stable = height;
      state.stableSequence = sequence;
    }

    if (isNewStable || oldestKeptCheckpoint(state).height > oldestBefore) markObsoleteChunks(state, pinned);
  }

  /**
   * [LOG-10] Moves the head up to a checkpoint of the peers.
   * Every decided block stays, and the heights in between become a gap.
   */
  #resetToCheckpoint({ height, header, content, certificate }: RecordOfType<'reset-to-checkpoint'>): void {
    const state = this.#state;
    assert(this.#decodeHeaderAt(header, height) !== undefined, 'a checkpoint of this chain and of its height');
    assert(height > state.head, `a checkpoint from peers lies above the head: ${height}`);
    this.#assertProvable();

    this.#forgetAccepted(height);
    const gaps = withGap(state.bounds.gaps, { from: state.head + 1, to: height });
    state.bounds = { ...state.bounds, gaps, chunkFloor: height };
    state.head = height;
    state.headHash = blockHash(this.#context.sha256, header);
    this.#batch.putBounds(state.bounds);

    this.#batch.put(keys.checkpoint(height), encodeCheckpoint({ header, content, certificate }));
    state.stable = certificate === null ? 0 : height;
    state.stableSequence = state.position.sequence + 1;
    state.checkpoints = [{ height, sequence: state.stableSequence }];
    // A recovery must not use anything older: the earlier versions belong to the replaced state.
    state.previousStable = 0;
    state.previousStableSequence = 0;
    markObsoleteChunks(state);
  }

  /** Deletes the header, and also the body unless its hash is `keptBodyHash`. */
  #dropBlock(
    height: number,
    { hash, header }: { readonly hash: Bytes; readonly header: Bytes },
    keptBodyHash: Bytes | null = null,
  ): void {
    const bodyHash = bodyHashIn(header);
    this.#batch.del(keys.header(height, hash));
    if (keptBodyHash === null || !equalBytes(bodyHash, keptBodyHash)) this.#batch.del(keys.body(height, bodyHash));
  }

  async #readDecidedHeader(height: number): Promise<Bytes | null> {
    const inBatch = this.#decided.get(height);
    if (inBatch !== undefined) return inBatch.header;
    if (height > this.#state.head || isBlockMissing(this.#state.bounds, height)) return null;
    const record = await readDecision(this.#context.kv, height);
    if (record === undefined) return null;
    const key = keys.header(height, record.hash);
    const value = await this.#context.kv.get(key);
    return value === undefined ? null : decodeHeaderRecord(key, value).header;
  }

  #decodeHeaderAt(bytes: Bytes, height: number): BlockHeader | undefined {
    const header = decodeHeader(bytes);
    if (header === undefined || header.height !== asHeight(height)) return undefined;
    return equalBytes(header.chainId, this.#context.chainId) ? header : undefined;
  }
}

export interface AdmittedBlock extends FilledBlock {
  readonly hasNewCertificate: boolean;
}

/**
 * [LOG-18] [LOG-22] Returns the first of these blocks, as far as the log could prove them after a fill.
 * Null if the blocks do not form a chain with each other, and with the stored ones.
 */
export async function selectProvableBlocks(
  context: ReaderContext,
  offered: readonly FilledBlock[],
): Promise<AdmittedBlock[] | null> {
  const readStoredHeaders = async (from: number, to: number) => {
    const query = { from: asHeight(from), to: asHeight(to), bytesMax: Number.POSITIVE_INFINITY, headersOnly: true };
    return (await readDecidedRange(context, query)).blocks;
  };

  const blocks = offered.filter(({ height }) => height <= context.view.head);
  const first = blocks[0]?.height;
  if (first === undefined) return [];

  const next = first + blocks.length;
  const above = await readStoredHeaders(next, next + CERTIFIED_RUN_MAX);
  const chain = [...(await readStoredHeaders(first - 1, first - 1)), ...blocks, ...above];
  const isLinked = chain.slice(1).every(({ height, bytes }, i) => {
    const before = chain[i]!; // the slice begins at index 1
    const header = decodeHeader(bytes.header);
    return height === before.height + 1 && header !== undefined && equalBytes(header.parent, before.hash);
  });
  if (!isLinked) return null;

  // A sound decision stays, even that of a damaged block, because the blocks below may need its certificate.
  const decisions = await Promise.all(blocks.map((block) => readSoundDecision(context, block)));
  if (blocks.some(({ hash }, i) => !equalBytes(hash, decisions[i]?.hash ?? hash))) return null;

  const merged = blocks.map((block, i) => ({
    ...block,
    certificate: decisions[i]?.certificate ?? block.certificate,
    hasNewCertificate: block.certificate !== null && !decisions[i]?.certificate,
  }));
  return merged.slice(0, (unprovableBlocks(merged, above)[0]?.height ?? next) - first);
}

/** Returns the stored decision at the height of this block, unless it is missing or damaged. */
async function readSoundDecision(context: ReaderContext, block: FilledBlock): Promise<DecidedRecord | undefined> {
  const { kv, catalog, view } = context;
  const { height } = block;
  try {
    if (catalog === undefined || gapAt(view.sealed, height) === undefined) return await readDecision(kv, height);

    // A file that does not link to its neighbours counts as a gap, so a certified block overrules that file.
    const [head] = await catalog.readHeads({ from: height, to: height });
    return head !== undefined && isBlockMissing(view, height) && !equalBytes(head.hash, block.hash) ? undefined : head;
  } catch (error) {
    if (isDamage(error)) return undefined;
    throw error;
  }
}

async function readDecision(kv: KeyValueStore, height: number): Promise<DecidedRecord | undefined> {
  const value = await kv.get(keys.decided(height));
  return value === undefined ? undefined : decodeDecided(keys.decided(height), value);
}

/**
 * [LOG-18] Adds the admitted blocks that are still `wanted`, because they are missing or damaged.
 * A stored block only gets its certificate. Retention may have passed the others meanwhile.
 * [SEG-3] A segment never changes, so a sealed block returns to the engine as a whole.
 */
export function addFilledBlocks(
  batch: Batch,
  state: LogState,
  blocks: readonly AdmittedBlock[],
  wanted: readonly Gap[],
): AppliedBatch {
  let { gaps } = state.bounds;
  const sealedBefore = state.sealed;
  const certified = new Map<number, Bytes>();

  for (const { height, hash, bytes, certificate, bundles, hasNewCertificate } of blocks) {
    const isWanted = gapAt(wanted, height) !== undefined;
    if (!isWanted && (!hasNewCertificate || isBlockMissing(state.bounds, height))) continue;
    batch.put(keys.decided(height), ...encodeDecidedParts(hash, certificate));
    if (certificate !== null) certified.set(height, certificate);

    const { heights, undeleted } = state.sealed;
    const own = { from: height, to: height };
    const isSealed = gapAt(heights, height) !== undefined;
    if (!isWanted && !isSealed) continue;
    if (isSealed) state.sealed = { heights: gapsWithout(heights, own), undeleted: gapsWithout(undeleted, own) };

    const { header, body } = bytes;
    // A damaged body in the engine would hide a new one in a file (bulk.ts).
    if (gapAt(gaps, height) === undefined) batch.delUnjournaled(keys.body(height, bodyHashIn(header)));
    const bodyCrc = batch.putBody(height, bodyHashIn(header), body);
    batch.putHeader(height, hash, { header, bodyBytes: body.length, bodyCrc });
    batch.putBundles(height, bundles);
    gaps = gapsWithout(gaps, own);
  }

  if (state.sealed !== sealedBefore) batch.putSealed(state.sealed);
  state.bounds = { ...state.bounds, gaps };
  batch.putBounds(state.bounds);
  return { batch, decided: [], certified };
}
