// A map with one hash for its whole content, and with proofs of presence and absence. That hash is the application hash
// of a `Ledger`. docs/applications/ledger-class.md defines the format.
//
// The map is a crit-bit tree (a binary Patricia trie). A key's path is the SHA-256 of the key. A leaf holds the path,
// the hash of the value, and the path of the next key. A branch holds the first bit in which the paths below it differ,
// and the hashes of both sides. So the shape depends only on the keys, and not on the order of changes: equal contents
// have equal hashes. Paths are hashes, so chosen keys cannot make the tree deep.
//
// The leaves form a chain in the order of their keys, which begins at a sentinel that every map has. The chain proves
// that a list is complete (list-page.ts). A new or removed key changes the leaf of the key before it too.
//
// A proof is the leaf that a search for the key finds, and the bit and the sibling of each branch on the way up.
// The verifier takes each side from the key's own path, so only that one leaf can lead to the root. If the leaf has
// another path, the key is absent. Leaves and branches are hashed with different first bytes, so neither can pose as
// the other.
//
// Example: three paths begin with 00, 01 and 11. The root branches on bit 0, and its left side on bit 1. A search for a
// path that begins with 10 goes right and finds the leaf 11. That leaf and one sibling prove the absence.
//
// The tree is cut into pages of four bits each, so that it can lie on disk. The cut has no effect on any hash.
// So one verifier checks the proofs of a map in memory and on disk. A library for the tree would give other hashes.

import { type Bytes, concat, equalBytes } from '../../crypto/bytes.ts';
import { BoundedCache } from '../../crypto/cache.ts';
import { native } from '../../crypto/native.ts';
import { takeBytes } from '../take-bytes.ts';

/** A ledger's own keys are strings. synod's keys are lists, so no string can stand for one. */
export type MapKey = string | readonly [string];

/** The entry that names the first key. */
export const SENTINEL = ['first'] as const;
export const SENTINEL_TEXT = 'null';

/**
 * The pages of a tree. The top page has the number 1, and the pages below page n have the numbers 16n to 16n + 15.
 * A bucket holds leaves, in the order of their paths. An inner page holds the hashes of 31 nodes, of which the last 16
 * are pages. The children of its node n are 2n and 2n + 1, and zeros stand for a node without leaves.
 */
export interface TreePages {
  get(id: number): Bytes | undefined;
  /** An empty page stands for no page. */
  set(id: number, page: Bytes): unknown;
}

const HASH_BYTES = 32;
/** The hashes of the key, of the value and of the next key. */
const LEAF_BYTES = 96;
const STEP_BYTES = 33;
const TAG = { leaf: 0, branch: 1 };
/** No bucket has this size. */
const INNER_BYTES = 31 * HASH_BYTES;
const BUCKET_LEAVES_MAX = 16;
/** The number of a page below this bit would be no safe integer. */
const PAGE_BIT_MAX = 48;
const NOTHING: Bytes = new Uint8Array(0);
/** Stands for a node without leaves, and for the key after the last one. */
export const NO_HASH: Bytes = new Uint8Array(HASH_BYTES);
const { sha256 } = native;
const encoder = new TextEncoder();
const leafInput = new Uint8Array(1 + LEAF_BYTES);
const branchInput = new Uint8Array(66).fill(1);
/** Leaves are cut from larger arrays, because V8 allocates each array of more than 64 bytes outside its heap. */
let slab = { bytes: new Uint8Array(128 * LEAF_BYTES), used: 0 };
const textInput = new Uint8Array(3_072);

/**
 * A Merkle map in memory, for an application that does not extend `Ledger`. It maps strings to JSON texts, as
 * `JSON.stringify` returns them. No method throws.
 *
 * @example
 * ```ts
 * import { MerkleMap, verifyMapProof } from 'synod-client';
 *
 * const map = new MerkleMap();
 * map.set('alice', '5');
 * console.log(verifyMapProof(map.root(), 'alice', new TextEncoder().encode('5'), map.prove('alice'))); // true
 * console.log(verifyMapProof(map.root(), 'bob', null, map.prove('bob'))); // true: bob is absent
 * ```
 */
export class MerkleMap {
  readonly #texts = new Map<string, string>();
  /** In order. */
  readonly #keys: string[] = [];
  readonly #changed = new Set<MapKey>([SENTINEL]);
  readonly #pages = new Map<number, Bytes>();

  get(key: string): string | undefined {
    return this.#texts.get(key);
  }

  set(key: string, value: string): void {
    if (!this.#texts.has(key)) this.#keys.splice(this.#markPredecessorChanged(key), 0, key);
    this.#texts.set(key, value);
    this.#changed.add(key);
  }

  delete(key: string): void {
    if (this.#texts.delete(key)) this.#keys.splice(this.#markPredecessorChanged(key), 1);
    this.#changed.add(key);
  }

  /** Returns the hash of the content. Only hashes the paths that have changed since the last call. */
  root(): Bytes {
    const changes = Array.from(this.#changed, (key) => {
      const [text, at] = typeof key === 'string' ? [this.get(key), this.#countKeysBefore(key) + 1] : [SENTINEL_TEXT, 0];
      const next = this.#keys[at];
      return encodeLeaf(treePathOf(key), text, next === undefined ? undefined : treePathOf(next));
    });
    this.#changed.clear();
    return updateTree(this.#pages, changes);
  }

  /** Returns a proof of the key's value, or of its absence. */
  prove(key: string): Bytes {
    this.root();
    return provePath(this.#pages, treePathOf(key));
  }

  /** Yields all entries, in the order of their keys' code points. */
  *entries(): Generator<[key: string, value: string]> {
    for (const key of [...this.#keys]) yield [key, this.get(key)!];
  }

  /** Marks the leaf before the key as changed, and returns the key's rank. */
  #markPredecessorChanged(key: string): number {
    const rank = this.#countKeysBefore(key);
    this.#changed.add(this.#keys[rank - 1] ?? SENTINEL);
    return rank;
  }

  /** Returns the number of keys before this one. */
  #countKeysBefore(key: string): number {
    let low = 0;
    let high = this.#keys.length;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (compareKeys(this.#keys[middle]!, key) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/**
 * [MAP-8] Compares keys by their code points, which is the order of their bytes in UTF-8.
 * An unpaired surrogate counts as its own number. JavaScript's `<` differs: it puts U+10000 before U+FFFF.
 */
export function compareKeys(a: string, b: string): number {
  for (let at = 0; at < a.length && at < b.length; at++) {
    const difference = a.codePointAt(at)! - b.codePointAt(at)!;
    if (difference !== 0) return difference;
  }
  return a.length - b.length;
}

/** JSON escapes unpaired surrogates. In plain UTF-8, two such keys would have the same bytes. */
export const treePathOf = (key: MapKey): Bytes => textHash(JSON.stringify(key));

/**
 * Returns a leaf. Without a text, returns only the path, which as a change removes the leaf.
 * @param next the path of the next key
 */
export function encodeLeaf(path: Bytes, text: string | undefined, next = NO_HASH): Bytes {
  if (text === undefined) return path;
  if (slab.used === slab.bytes.length) slab = { bytes: new Uint8Array(slab.used), used: 0 };
  const leaf = slab.bytes.subarray(slab.used, slab.used + LEAF_BYTES);
  slab.used += LEAF_BYTES;
  leaf.set(path);
  leaf.set(valueHash(text), HASH_BYTES);
  leaf.set(next, 2 * HASH_BYTES);
  return leaf;
}

/** Returns the path of the key after a leaf. Undefined if the argument is only a path. */
export const nextKeyPathOf = (leaf: Bytes): Bytes | undefined =>
  leaf.length === LEAF_BYTES ? leaf.slice(2 * HASH_BYTES) : undefined;

/** Caches the hashes of very short values, because many keys hold the same small number. */
const shortHashes = new BoundedCache<Bytes>(4_096);

function valueHash(text: string): Bytes {
  if (text.length > 4) return textHash(text);
  const hash = shortHashes.get(text) ?? textHash(text);
  shortHashes.set(text, hash);
  return hash;
}

/**
 * Applies changes, which are results of `encodeLeaf`, in order, and returns the hash of the page `id`.
 * A bucket that grows too large becomes an inner page.
 * @param bit the first bit that the page branches on
 */
export function updateTree(pages: TreePages, changes: readonly Bytes[], id = 1, bit = 0): Bytes {
  let page = pages.get(id) ?? NOTHING;
  let below = changes;

  // A bucket that has grown too large becomes an inner page, and its leaves are inserted again below that page.
  const isFull = Math.max(changes.length, page.length / LEAF_BYTES) > BUCKET_LEAVES_MAX && bit < PAGE_BIT_MAX;
  const mustSplit = page.length !== INNER_BYTES && isFull && changes.length > 0;
  if (mustSplit) {
    below = [...splitIntoLeaves(page), ...changes];
    page = new Uint8Array(INNER_BYTES);
  }

  // A bucket takes the changes itself. An inner page passes them down, and hashes only the nodes on their way.
  if (page.length !== INNER_BYTES) page = changes.reduce(applyToBucket, page);
  const updateNode = (node: number, at: number, own: readonly Bytes[]): Bytes => {
    if (own.length === 0) return nodeHashAt(page, node);

    let hash: Bytes;
    if (node < 16) {
      const [left, right] = partitionByBit(own, at);
      hash = combineChildHashes(at, updateNode(2 * node, at + 1, left), updateNode(2 * node + 1, at + 1, right));
    } else hash = updateTree(pages, own, 16 * id + node - 16, at);
    page.set(hash, HASH_BYTES * (node - 1));
    return hash;
  };

  const hash = page.length === INNER_BYTES ? updateNode(1, bit, below) : bucketHash(page, 0, page.length, bit);
  if (changes.length > 0) pages.set(id, isEmptyHash(hash) ? NOTHING : page);
  return hash;
}

/** True if a page agrees with itself, and has the hash that its parent names. The top page has no parent. */
export function isPageIntact(pages: TreePages, id: number, page: Bytes): boolean {
  const bit = 4 * (id.toString(16).length - 1);
  const isInner = page.length === INNER_BYTES;
  if (!isInner && page.length % LEAF_BYTES !== 0) return false;

  for (let node = 1; isInner && node < 16; node++) {
    const hash = combineChildHashes(
      bit + 31 - Math.clz32(node),
      nodeHashAt(page, 2 * node),
      nodeHashAt(page, 2 * node + 1),
    );
    if (!equalBytes(hash, nodeHashAt(page, node))) return false;
  }

  if (id === 1) return true;
  const parent = pages.get(Math.floor(id / 16));
  const named = parent?.length === INNER_BYTES ? nodeHashAt(parent, 16 + (id % 16)) : NO_HASH;
  return equalBytes(named, isInner ? nodeHashAt(page, 1) : bucketHash(page, 0, page.length, bit));
}

/** Returns a view of the leaf with this path. If there is none, returns the path, as `encodeLeaf` does. */
export function findLeaf(pages: TreePages, path: Bytes, id = 1, bit = 0): Bytes {
  const page = pages.get(id) ?? NOTHING;
  if (page.length === INNER_BYTES)
    return findLeaf(pages, path, 16 * id + ((path[bit >> 3]! >> (4 - (bit & 7))) & 15), bit + 4);
  for (let at = 0; at < page.length; at += LEAF_BYTES)
    if (comparePaths(path, page, at) === 0) return page.subarray(at, at + LEAF_BYTES);
  return path;
}

/** Returns the leaf that a search for the path finds, and then a step for each branch, upwards. */
export function provePath(pages: TreePages, path: Bytes, id = 1, bit = 0): Bytes {
  const page = pages.get(id) ?? NOTHING;
  const steps: Bytes[] = [];

  if (page.length === INNER_BYTES) {
    let node = 1;
    for (; node < 16; bit++) {
      const wanted = 2 * node + bitAt(path, bit);
      node = isEmptyHash(nodeHashAt(page, wanted)) ? wanted ^ 1 : wanted;
      if (!isEmptyHash(nodeHashAt(page, node ^ 1))) steps.unshift(Uint8Array.of(bit), nodeHashAt(page, node ^ 1));
    }
    return concat(provePath(pages, path, 16 * id + node - 16, bit), ...steps);
  }

  let from = 0;
  let to = page.length;
  while (to - from > LEAF_BYTES) {
    const { bit: at, middle } = findBranchPoint(page, from, to, bit);
    const isRight = bitAt(path, at) === 1;
    steps.unshift(Uint8Array.of(at), isRight ? bucketHash(page, from, middle, at) : bucketHash(page, middle, to, at));
    [from, to] = isRight ? [middle, to] : [from, middle];
  }
  return concat(page.subarray(from, to), ...steps);
}

/**
 * [MAP-1] True if the map with this root has this value at the key. A null value claims that the key is absent.
 *
 * @throws {@link ClientError} `option-invalid` if an argument for bytes is not a Uint8Array. No content makes it throw.
 */
export function verifyMapProof(root: Bytes, key: MapKey, value: Bytes | null, proof: Bytes): boolean {
  const claimed = value === null ? null : takeBytes(value, 'value');
  return provesEntry(takeBytes(root, 'root'), key, claimed, takeBytes(proof, 'proof'));
}

/** The key's own bits choose each side, so a proof can only end at the one leaf that a search for the key finds. */
function provesEntry(root: Bytes, key: MapKey, value: Bytes | null, proof: Bytes): boolean {
  const path = treePathOf(key);
  const leaf = proof.subarray(0, LEAF_BYTES);

  const isLeafOfKey = comparePaths(path, leaf, 0) === 0;
  const claimsPresence = value !== null;
  if (isLeafOfKey !== claimsPresence) return false;
  if (value !== null && !equalBytes(leaf.subarray(HASH_BYTES, 2 * HASH_BYTES), sha256(value))) return false;

  return proofLeadsToRoot(root, path, proof);
}

/** Returns the steps of a proof, upwards. */
const decodeProofSteps = (proof: Bytes) =>
  Array.from({ length: (proof.length - LEAF_BYTES) / STEP_BYTES }, (_, step) => {
    const at = LEAF_BYTES + step * STEP_BYTES;
    return { bit: proof[at]!, sibling: proof.subarray(at + 1, at + STEP_BYTES) };
  });

/** True if the proof's leaf and steps give the root, on the sides that the path chooses. */
function proofLeadsToRoot(root: Bytes, path: Bytes, proof: Bytes): boolean {
  const steps = (proof.length - LEAF_BYTES) / STEP_BYTES;
  if (!Number.isInteger(steps) || steps < 0 || steps > 256) return false;

  let hash = leafHash(proof);
  for (const { bit, sibling } of decodeProofSteps(proof))
    hash = bitAt(path, bit) === 0 ? branchHash(bit, hash, sibling) : branchHash(bit, sibling, hash);
  return equalBytes(hash, root);
}

/**
 * Returns one proof for the leaves with these paths, which must be in the tree. The leaves share their siblings.
 * The proof lists the nodes from the root down, left before right, with a tag for each.
 */
export function proveLeaves(pages: TreePages, paths: readonly Bytes[]): Bytes {
  const parts: Bytes[] = [];
  // A single proof ends with the step at the root, so the steps are read from its end.
  const encodeSubtree = (group: readonly Bytes[], depth: number): void => {
    const at = group[0]!.length - STEP_BYTES * depth;
    if (at < LEAF_BYTES) return void parts.push(Uint8Array.of(TAG.leaf));
    const bit = group[0]![at]!;
    parts.push(Uint8Array.of(TAG.branch, bit));
    for (const side of partitionByBit(group, bit)) {
      if (side.length > 0) encodeSubtree(side, depth + 1);
      else parts.push(group[0]!.subarray(at + 1, at + STEP_BYTES));
    }
  };

  encodeSubtree(
    paths.map((path) => provePath(pages, path)),
    1,
  );
  return concat(...parts);
}

/**
 * True if the tree with this root has all these leaves, of which there must be at least one. Never throws.
 * The bits must grow on the way down, so the work is at most 256 hashes for each leaf.
 */
export function verifyLeaves(root: Bytes, leaves: readonly Bytes[], proof: Bytes): boolean {
  let at = 0;
  const subtreeHash = (group: readonly Bytes[], fromBit: number): Bytes | null => {
    if (group.length === 0) {
      at += HASH_BYTES;
      return proof.subarray(at - HASH_BYTES, at);
    }

    const tag = proof[at++];
    if (tag === TAG.leaf) return group.length === 1 ? leafHash(group[0]!) : null;

    const bit = proof[at++] ?? -1;
    if (tag !== TAG.branch || bit < fromBit) return null;
    const [left, right] = partitionByBit(group, bit).map((side) => subtreeHash(side, bit + 1));
    return left && right ? branchHash(bit, left, right) : null;
  };

  const hash = subtreeHash(leaves, 0);
  return hash !== null && at === proof.length && equalBytes(hash, root);
}

/**
 * Checks that these leaves come next in the tree with this root, and returns whether the tree has more after them.
 * @param before the proof of the leaf before them, which is already verified; undefined at the start of the tree
 * @param proof the result of `provePath` for the last of the leaves
 */
export function verifyNextLeaves(root: Bytes, before: Bytes | undefined, leaves: readonly Bytes[], proof: Bytes) {
  // The subtrees to the left of `last`, from the root down.
  const left =
    before === undefined
      ? []
      : decodeProofSteps(before)
          .filter(({ bit }) => bitAt(before, bit) === 1)
          .reverse();

  let last = before;
  for (const leaf of leaves) {
    if (last !== undefined) {
      if (comparePaths(leaf, last, 0) <= 0) return 'wrong';
      let bit = 0;
      while (bitAt(last, bit) === bitAt(leaf, bit)) bit++;
      let sibling = leafHash(last);
      while ((left.at(-1)?.bit ?? -1) > bit) sibling = branchHash(left.at(-1)!.bit, left.pop()!.sibling, sibling);
      left.push({ bit, sibling });
    }
    last = leaf;
  }

  if (last === undefined || !equalBytes(last, proof.subarray(0, LEAF_BYTES)) || !proofLeadsToRoot(root, last, proof))
    return 'wrong';

  const steps = decodeProofSteps(proof).reverse();
  const proved = steps.filter(({ bit }) => bitAt(proof, bit) === 1);
  if (proved.length !== left.length || proved.some(({ sibling }, at) => !equalBytes(sibling, left[at]!.sibling)))
    return 'wrong';
  return proved.length === steps.length ? 'last' : 'more';
}

/** Splits leaves, or anything else that begins with a path, by one bit. */
function partitionByBit(group: readonly Bytes[], bit: number): [Bytes[], Bytes[]] {
  const sides: [Bytes[], Bytes[]] = [[], []];
  for (const each of group) sides[bitAt(each, bit)].push(each);
  return sides;
}

const bitAt = (bytes: Bytes, bit: number, at = 0): 0 | 1 => (bytes[at + (bit >> 3)]! & (0x80 >> (bit & 7)) ? 1 : 0);
const nodeHashAt = (page: Bytes, node: number): Bytes => page.slice(HASH_BYTES * (node - 1), HASH_BYTES * node);
const isEmptyHash = (hash: Bytes): boolean => equalBytes(hash, NO_HASH);

/** Returns the hash of a node. If one side has no leaves, there is no branch at this bit. */
function combineChildHashes(bit: number, left: Bytes, right: Bytes): Bytes {
  if (isEmptyHash(left)) return right;
  return isEmptyHash(right) ? left : branchHash(bit, left, right);
}

function comparePaths(path: Bytes, page: Bytes, at: number): number {
  for (let i = 0; i < HASH_BYTES; i++) if (path[i] !== page[at + i]) return path[i]! - page[at + i]!;
  return 0;
}

function splitIntoLeaves(bucket: Bytes): Bytes[] {
  const leaves: Bytes[] = [];
  for (let at = 0; at < bucket.length; at += LEAF_BYTES) leaves.push(bucket.subarray(at, at + LEAF_BYTES));
  return leaves;
}

/** Returns the bucket after the change. May change the given bytes. */
function applyToBucket(bucket: Bytes, change: Bytes): Bytes {
  let at = 0;
  while (at < bucket.length && comparePaths(change, bucket, at) > 0) at += LEAF_BYTES;

  const isThere = at < bucket.length && comparePaths(change, bucket, at) === 0;
  const leaf = change.length === LEAF_BYTES ? change : NOTHING;
  if (!isThere || leaf === NOTHING)
    return concat(bucket.subarray(0, at), leaf, bucket.subarray(isThere ? at + LEAF_BYTES : at));
  bucket.set(leaf, at);
  return bucket;
}

/**
 * Returns the first bit, from `bit` on, in which two or more leaves differ,
 * and the offset of the first leaf that has it set.
 */
function findBranchPoint(bucket: Bytes, from: number, to: number, bit: number): { bit: number; middle: number } {
  const last = to - LEAF_BYTES;
  while (bit < 255 && bitAt(bucket, bit, from) === bitAt(bucket, bit, last)) bit++;
  let middle = from + LEAF_BYTES;
  while (middle < last && bitAt(bucket, bit, middle) === 0) middle += LEAF_BYTES;
  return { bit, middle };
}

function bucketHash(bucket: Bytes, from: number, to: number, fromBit: number): Bytes {
  if (to - from <= LEAF_BYTES) return to === from ? new Uint8Array(HASH_BYTES) : leafHash(bucket, from);
  const { bit, middle } = findBranchPoint(bucket, from, to, fromBit);
  return branchHash(bit, bucketHash(bucket, from, middle, bit), bucketHash(bucket, middle, to, bit));
}

/** Returns SHA-256 of the text in UTF-8. */
export function textHash(text: string): Bytes {
  if (3 * text.length > textInput.length) return sha256(encoder.encode(text));
  return sha256(textInput.subarray(0, encoder.encodeInto(text, textInput).written));
}

function leafHash(bytes: Bytes, at = 0): Bytes {
  for (let i = 0; i < LEAF_BYTES; i++) leafInput[1 + i] = bytes[at + i]!;
  return sha256(leafInput);
}

function branchHash(bit: number, left: Bytes, right: Bytes): Bytes {
  branchInput[1] = bit;
  branchInput.set(left, 2);
  branchInput.set(right, 34);
  return sha256(branchInput);
}
