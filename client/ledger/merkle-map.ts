// A map with one hash for its whole content, and with proofs of presence and absence. docs/learn/ledger.md defines the format.
// It is a crit-bit tree over the hashes of the keys. So its shape depends only on the keys, not on the order of changes.

import { type Bytes, concat, equalBytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';

interface Leaf {
  readonly key: string;
  readonly path: Bytes;
  value: string;
  parent: Branch | null;
  /** Null if out of date. Then the hashes of all ancestors are null too. */
  hash: Bytes | null;
}

interface Branch {
  /** The first bit in which the paths below this branch differ. */
  readonly bit: number;
  readonly children: [Node, Node];
  parent: Branch | null;
  hash: Bytes | null;
}

type Node = Leaf | Branch;

const LEAF_BYTES = 64;
const STEP_BYTES = 33;
/** A large map has 1,024 branches at this bit. */
const PROGRESS_BIT = 10;
const { sha256 } = native;
const encoder = new TextEncoder();
const leafInput = new Uint8Array(65);
const branchInput = new Uint8Array(66).fill(1);
const textInput = new Uint8Array(3_072);

/** Maps strings to JSON texts, as `JSON.stringify` returns them. */
export class MerkleMap {
  readonly #leaves = new Map<string, Leaf>();
  #top: Node | null = null;

  get(key: string): string | undefined {
    return this.#leaves.get(key)?.value;
  }

  set(key: string, value: string): void {
    const leaf = this.#leaves.get(key) ?? this.#insert(key);
    leaf.value = value;
    invalidate(leaf);
  }

  delete(key: string): void {
    const leaf = this.#leaves.get(key);
    if (leaf === undefined) return;
    this.#leaves.delete(key);
    if (leaf.parent === null) this.#top = null;
    else this.#replace(leaf.parent, siblingOf(leaf, leaf.parent));
  }

  /** Returns the hash of the content. Only hashes the paths that have changed since the last call. */
  root(progress?: () => void): Bytes {
    return this.#top === null ? new Uint8Array(32) : Uint8Array.from(hashOf(this.#top, progress));
  }

  /** Returns a proof of the key's value, or of its absence. */
  prove(key: string): Bytes {
    if (this.#top === null) return new Uint8Array(0);
    const leaf = search(this.#top, pathOf(key));
    const parts = [leaf.path, textHash(leaf.value)];
    for (let node: Node = leaf; node.parent !== null; node = node.parent)
      parts.push(Uint8Array.of(node.parent.bit), hashOf(siblingOf(node, node.parent)));
    return concat(...parts);
  }

  /** Yields all entries, in an order that depends only on the keys. */
  *entries(): Generator<[key: string, value: string]> {
    const stack = this.#top === null ? [] : [this.#top];
    for (let node = stack.pop(); node !== undefined; node = stack.pop()) {
      if ('bit' in node) stack.push(...node.children);
      else yield [node.key, node.value];
    }
  }

  #insert(key: string): Leaf {
    const path = pathOf(key);
    const leaf: Leaf = { key, path, value: '', parent: null, hash: null };
    this.#leaves.set(key, leaf);
    if (this.#top === null) {
      this.#top = leaf;
      return leaf;
    }
    const nearest = search(this.#top, path);
    let bit = 0;
    while (bit < 255 && bitOf(path, bit) === bitOf(nearest.path, bit)) bit++;
    let sibling: Node = nearest;
    while (sibling.parent !== null && sibling.parent.bit > bit) sibling = sibling.parent;
    const branch: Branch = { bit, children: [sibling, sibling], parent: null, hash: null };
    branch.children[bitOf(path, bit)] = leaf;
    this.#replace(sibling, branch);
    sibling.parent = branch;
    leaf.parent = branch;
    return leaf;
  }

  #replace(old: Node, node: Node): void {
    const { parent } = old;
    node.parent = parent;
    if (parent === null) this.#top = node;
    else parent.children[parent.children.indexOf(old)] = node;
    invalidate(parent);
  }
}

/**
 * [MAP-1] True if the map with this root has this value at the key. A null value claims that the key is absent.
 * The key's own bits choose each side, so a proof can only end at the one leaf that a search for the key finds.
 */
export function verifyMapProof(root: Bytes, key: string, value: Bytes | null, proof: Bytes): boolean {
  if (proof.length === 0) return value === null && equalBytes(root, new Uint8Array(32));
  const steps = (proof.length - LEAF_BYTES) / STEP_BYTES;
  if (!Number.isInteger(steps) || steps < 0 || steps > 256) return false;
  const path = pathOf(key);
  const [leafPath, valueHash] = [proof.subarray(0, 32), proof.subarray(32, LEAF_BYTES)];
  if (equalBytes(leafPath, path) !== (value !== null)) return false;
  if (value !== null && !equalBytes(valueHash, sha256(value))) return false;
  let hash = leafHash(leafPath, valueHash);
  for (let at = LEAF_BYTES; at < proof.length; at += STEP_BYTES) {
    const [bit, sibling] = [proof[at]!, proof.subarray(at + 1, at + STEP_BYTES)];
    hash = bitOf(path, bit) === 0 ? branchHash(bit, hash, sibling) : branchHash(bit, sibling, hash);
  }
  return equalBytes(hash, root);
}

/** JSON escapes unpaired surrogates. In plain UTF-8, two such keys would have the same bytes. */
const pathOf = (key: string): Bytes => textHash(JSON.stringify(key));
const bitOf = (path: Bytes, bit: number): 0 | 1 => (path[bit >> 3]! & (0x80 >> (bit & 7)) ? 1 : 0);
const siblingOf = (node: Node, { children }: Branch): Node => children[children[0] === node ? 1 : 0];

function search(top: Node, path: Bytes): Leaf {
  let node = top;
  while ('bit' in node) node = node.children[bitOf(path, node.bit)];
  return node;
}

function invalidate(from: Node | null): void {
  for (let node = from; node !== null && node.hash !== null; node = node.parent) node.hash = null;
}

function hashOf(node: Node, progress?: () => void): Bytes {
  if ('bit' in node && node.bit === PROGRESS_BIT) progress?.();
  node.hash ??=
    'bit' in node
      ? branchHash(node.bit, hashOf(node.children[0], progress), hashOf(node.children[1], progress))
      : leafHash(node.path, textHash(node.value));
  return node.hash;
}

function textHash(text: string): Bytes {
  if (3 * text.length > textInput.length) return sha256(encoder.encode(text));
  return sha256(textInput.subarray(0, encoder.encodeInto(text, textInput).written));
}

function leafHash(path: Bytes, valueHash: Bytes): Bytes {
  leafInput.set(path, 1);
  leafInput.set(valueHash, 33);
  return sha256(leafInput);
}

function branchHash(bit: number, left: Bytes, right: Bytes): Bytes {
  branchInput[1] = bit;
  branchInput.set(left, 2);
  branchInput.set(right, 34);
  return sha256(branchInput);
}
