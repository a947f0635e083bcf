// The table of client sessions, which orders each bundle at most once, and keeps each client's
// order. chain-state.ts applies the rules, and this file stores and encodes the table.
//
// A client that gets no answer sends its bundle again, perhaps to another member. So a bundle names a session, which is
// the client's key and a number, and has a sequence number in that session. A block may hold only the session's next
// sequence number. The table is replicated state, and no cache: it is the same on every replica, and part of every
// checkpoint's digest.
//
// The table must not grow for ever. So each bundle also names the last height at which it is valid, and a session
// expires with the latest of its bundles. A checkpoint then forgets the session. That is safe, because no block can
// hold any of the session's old bundles again (SES-3).
//
// The table has 256 buckets of 4,096 sessions, and each bucket is one chunk of a checkpoint's state. A chunk is a list
// of rows of fixed size, sorted by the session's name. So its bytes do not depend on the order of insertion, and a
// checkpoint encodes only the rows that have changed.
//
// Two rules keep an attacker from filling the table cheaply:
//   - A block opens at most 64 sessions (SES-7). If all its 1,024 bundles could, a first bundle could be valid for only
//     256 blocks, which pass in seconds on a busy chain. With 64, first bundles last 4,096 blocks, and still fill only
//     a quarter of the table.
//   - A full bucket overflows into the emptiest one (SES-5), because an attacker can choose numbers that hash to one
//     bucket.
// Renewals can still fill the table. The chain cannot tell them from those of a million quiet clients, so only the time
// budget slows them.
//
// Example: bundle 1 of a session is valid until height 500, and is decided at height 100. Up to height 500 a copy is
// refused, because the session expects number 2. Above that height a copy is refused because it has expired, so the
// checkpoint at 512 can forget the session.

import { type Bytes, compareBytes, concat, toHex } from '../../crypto/bytes.ts';
import type { Sha256 } from '../../crypto/provider.ts';
import { assert } from '../base/assert.ts';
import { LayoutReader, LayoutWriter } from '../base/layout.ts';
import { asHeight, type Height } from '../base/types.ts';
import type { Bundle } from '../chain/bundle.ts';
import type { Parameters } from '../chain/genesis.ts';

export interface ClientSession {
  readonly client: Bytes;
  readonly session: number;
  /** Sequence of the last bundle in a block; the next one has this plus one. */
  readonly lastSequence: number;
  /** The highest valid-until of its bundles so far; beyond it the session is forgotten (SES-3). */
  readonly expires: Height;
  /** The stored reply: the position of the last bundle. */
  readonly height: Height;
  readonly firstTransaction: number;
  readonly transactionCount: number;
}

/** A session's name as a map key. */
export type SessionKey = string;
export const sessionKey = (bundle: Pick<Bundle, 'client' | 'session'>): SessionKey =>
  `${toHex(bundle.client)}:${bundle.session}`;

/** The table is cut into this many buckets, each a chunk of the state in a checkpoint. */
export const SESSION_BUCKETS = 256;
/** [SES-5] Live sessions per bucket: bounds the table, and a chunk to 288 KiB. */
export const BUCKET_SESSIONS_MAX = 4096;
/** The size of one session in a state chunk. */
export const SESSION_BYTES = 32 + 8 + 8 + 8 + 8 + 4 + 4;

/** [SES-7] Sessions that one block may open. */
export const BLOCK_OPENINGS_MAX = 64;
/** 4,096 blocks. With this limit, unexpired first bundles can fill at most a quarter of the table. */
const FIRST_VALID_BLOCKS = (SESSION_BUCKETS * BUCKET_SESSIONS_MAX) / 4 / BLOCK_OPENINGS_MAX;
/** Each group of this many bundles extends a session's maximum validity by FIRST_VALID_BLOCKS. */
const EARNING_BUNDLES = 64;

/**
 * [SES-2] Returns how far above its block the valid-until height of a bundle may lie. Long validity is earned by use.
 */
export const validBlocksMax = (
  sequence: number,
  { validUntilHorizon }: Pick<Parameters, 'validUntilHorizon'>,
): number => Math.min(validUntilHorizon, FIRST_VALID_BLOCKS * Math.ceil(sequence / EARNING_BUNDLES));

/** Returns the bucket that a new session tries first: hashed, so that a client's many sessions spread. */
export function homeBucketOf(sha256: Sha256, bundle: Pick<Bundle, 'client' | 'session'>): number {
  return sha256(concat(bundle.client, new LayoutWriter(8).u64(bundle.session).done()))[0]!;
}

/** A session, and the bucket that holds it until it is forgotten. */
export interface BucketedSession {
  readonly bucket: number;
  readonly session: ClientSession;
}

/** A session's name in a chunk: key and number. Chunks are sorted by these bytes, on every replica alike. */
const NAME_BYTES = 32 + 8;
/** Sessions that expire within a span of this many heights are checked together. */
const EXPIRY_SPAN = 64;
const NO_BYTES = new Uint8Array(0);

/**
 * The sessions after the last decided block.
 * A checkpoint encodes only those that have changed, and copies the bytes of their neighbours.
 */
export class SessionTable {
  readonly #sessionsByKey = new Map<SessionKey, BucketedSession>();
  readonly #buckets: Map<SessionKey, ClientSession>[] = Array.from({ length: SESSION_BUCKETS }, () => new Map());
  /** Each bucket as it was last encoded. */
  readonly #chunks: Bytes[] = Array.from({ length: SESSION_BUCKETS }, () => NO_BYTES);
  /** By bucket: the sessions that were set or forgotten since its last encoding. */
  readonly #dirty = new Map<number, Map<SessionKey, ClientSession>>();
  /** By the first height of a span: sessions that expire in that span or later. */
  readonly #expiring = new Map<number, Set<SessionKey>>();

  get size(): number {
    return this.#sessionsByKey.size;
  }

  get(key: SessionKey): BucketedSession | undefined {
    return this.#sessionsByKey.get(key);
  }

  set(key: SessionKey, entry: BucketedSession): void {
    const old = this.#sessionsByKey.get(key);
    if (old === undefined) this.#trackExpiry(key, entry.session);
    else if (old.bucket !== entry.bucket) this.#removeSession(key, old);

    this.#sessionsByKey.set(key, entry);
    this.#buckets[entry.bucket]!.set(key, entry.session);
    this.#markDirty(key, entry);
  }

  #removeSession(key: SessionKey, entry: BucketedSession): void {
    this.#buckets[entry.bucket]!.delete(key);
    this.#sessionsByKey.delete(key);
    this.#markDirty(key, entry);
  }

  #markDirty(key: SessionKey, { bucket, session }: BucketedSession): void {
    this.#dirty.set(bucket, (this.#dirty.get(bucket) ?? new Map()).set(key, session));
  }

  #trackExpiry(key: SessionKey, { expires }: ClientSession): void {
    const span = expires - (expires % EXPIRY_SPAN);
    this.#expiring.set(span, (this.#expiring.get(span) ?? new Set<SessionKey>()).add(key));
  }

  /** Returns the size of each bucket, without the sessions that a checkpoint at `height` would forget. */
  bucketSizesAt(height: Height): number[] {
    const sizes = this.#buckets.map((_, bucket) => this.bucketSize(bucket));

    // After a restore, two spans may name one session.
    const due = new Set([...this.#expiring].flatMap(([span, keys]) => (span < height ? [...keys] : [])));
    for (const key of due) {
      const entry = this.#sessionsByKey.get(key);
      if (entry !== undefined && entry.session.expires < height) sizes[entry.bucket]! -= 1;
    }
    return sizes;
  }

  get isFull(): boolean {
    return this.#buckets.every((_, bucket) => this.bucketSize(bucket) >= BUCKET_SESSIONS_MAX);
  }

  bucketSize(bucket: number): number {
    return this.#buckets[bucket]!.size;
  }

  /**
   * [SES-3] Forgets sessions that expired below `height`.
   * Called only at checkpoint heights, so that all replicas agree.
   */
  evictExpired(height: Height): void {
    const due = [...this.#expiring].filter(([span]) => span < height);
    for (const [span] of due) this.#expiring.delete(span);

    for (const key of due.flatMap(([, keys]) => [...keys])) {
      const entry = this.#sessionsByKey.get(key);
      if (entry === undefined) continue;

      // A session that was renewed meanwhile moves to the span of its new expiry.
      if (entry.session.expires >= height) this.#trackExpiry(key, entry.session);
      else this.#removeSession(key, entry);
    }
  }

  /** Returns the encodings of the buckets that changed since the last call. */
  drainChangedBuckets(): { bucket: number; bytes: Bytes }[] {
    const changed = [...this.#dirty.keys()]
      .sort((a, b) => a - b)
      .map((bucket) => ({ bucket, bytes: this.#encodeBucket(bucket) }));

    for (const { bucket, bytes } of changed) this.#chunks[bucket] = bytes;
    this.#dirty.clear();
    return changed;
  }

  /** Merges the changes of a bucket into its last encoding. */
  #encodeBucket(bucket: number): Bytes {
    const old = this.#chunks[bucket]!;
    const changes = [...(this.#dirty.get(bucket) ?? [])].map(([key, session]) => ({
      key,
      row: encodeSessionRow(session),
    }));
    if (changes.length === 0) return old;

    // Unchanged rows are copied. A changed row replaces its old one, and the row of a forgotten session is left out.
    const parts: Bytes[] = [];
    let from = 0;
    for (const { key, row } of changes.sort((a, b) => compareBytes(a.row, b.row))) {
      const { start, end } = findRow(old, row.subarray(0, NAME_BYTES));
      parts.push(old.subarray(from, start), this.#buckets[bucket]!.has(key) ? row : NO_BYTES);
      from = end;
    }
    return concat(...parts, old.subarray(from));
  }

  /** Fills a bucket from a chunk whose bytes a quorum has signed for, or that this replica wrote itself. */
  restoreBucket(bucket: number, bytes: Bytes): void {
    assert(bytes.length % SESSION_BYTES === 0, 'a certified session chunk is whole');

    const into = this.#buckets[bucket]!;
    // A chunk that was restored just before may hold a newer session of the same name.
    for (const key of into.keys()) if (this.#sessionsByKey.get(key)?.bucket === bucket) this.#sessionsByKey.delete(key);
    into.clear();
    this.#dirty.delete(bucket);

    // The bytes are copied, because a view would keep their whole frame in memory.
    this.#chunks[bucket] = bytes.length === 0 ? NO_BYTES : new Uint8Array(bytes);

    const reader = new LayoutReader(bytes);
    for (let at = 0; at < bytes.length; at += SESSION_BYTES) {
      const session: ClientSession = {
        client: Uint8Array.from(reader.bytes(32)),
        session: reader.u64(),
        lastSequence: reader.u64(),
        expires: asHeight(reader.u64()),
        height: asHeight(reader.u64()),
        firstTransaction: reader.u32(),
        transactionCount: reader.u32(),
      };

      const key = sessionKey(session);
      into.set(key, session);
      this.#trackExpiry(key, session);
      this.#sessionsByKey.set(key, { bucket, session });
    }
  }

  /** Encodes the buckets as a checkpoint does, because the insertion order of sessions does not matter. */
  dump() {
    const buckets: [bucket: number, bytes: Bytes][] = [];
    for (const [index, bucket] of this.#buckets.entries())
      if (bucket.size > 0) buckets.push([index, this.#encodeBucket(index)]);
    return { buckets, dirty: [...this.#dirty.keys()].sort((a, b) => a - b) };
  }

  load({ buckets, dirty }: ReturnType<SessionTable['dump']>): void {
    for (const bucket of this.#buckets) bucket.clear();
    this.#sessionsByKey.clear();
    this.#chunks.fill(NO_BYTES);

    for (const [index, bytes] of buckets) this.restoreBucket(index, bytes);
    this.#dirty.clear();
    for (const index of dirty) this.#dirty.set(index, new Map());
  }
}

function encodeSessionRow(s: ClientSession): Bytes {
  const layout = new LayoutWriter(SESSION_BYTES).bytes(s.client, 32).u64(s.session);
  return layout.u64(s.lastSequence).u64(s.expires).u64(s.height).u32(s.firstTransaction).u32(s.transactionCount).done();
}

/**
 * Returns the byte range of this name's row in a chunk.
 * If there is no such row, returns the empty range at its insertion point.
 */
function findRow(chunk: Bytes, name: Bytes): { readonly start: number; readonly end: number } {
  let low = 0;
  let high = chunk.length / SESSION_BYTES;

  while (low < high) {
    const middle = (low + high) >> 1;
    const start = middle * SESSION_BYTES;
    const order = compareBytes(chunk.subarray(start, start + NAME_BYTES), name);
    if (order === 0) return { start, end: start + SESSION_BYTES };
    if (order < 0) low = middle + 1;
    else high = middle;
  }
  return { start: low * SESSION_BYTES, end: low * SESSION_BYTES };
}
