// Encodes a core's state for the flight recorder. keyframe.ts says which values are allowed, and decodes them.
//
// A keyframe is the MessagePack array [version, root value, blocks, bundles, shapes]. Each composite value is an array
// that begins with its type (`VALUE_TYPE`). An object names its shape, which is its sorted list of keys, by an index.
// Blocks and bundles are indexes too, so a bundle that is both in the mempool and in a block is written once.
//
// Indexes are assigned in the order of the walk, and by content, never by object identity. So equal states give equal
// bytes.

import { type Bytes, equalBytes, toHex } from '../../crypto/bytes.ts';
import { Frontier } from '../../crypto/merkle.ts';

import { InvariantViolation } from '../base/assert.ts';
import type { Block } from '../chain/block.ts';
import type { Bundle, SignedBundle } from '../chain/bundle.ts';
import { kindNumbers } from '../wire/codec.ts';
import { GrowingWriter } from '../wire/cursor.ts';
import type { ReplicaMessage, SignedMessage } from '../wire/replica-messages.ts';

/** The version of the format. The content depends on the software that wrote the keyframe. */
export const KEYFRAME_VERSION = 5;
/** The type of a composite value, stored as the first element of its array. */
export const VALUE_TYPE = {
  array: 0,
  object: 1,
  map: 2,
  set: 3,
  undefined: 4,
  /** Any number other than an integer from 0 to 2^53 - 1, stored as an 8-byte big-endian double. */
  double: 5,
  bundle: 6,
  block: 7,
  signed: 8,
  proposal: 9,
  frontier: 10,
} as const;

/**
 * @throws InvariantViolation if a part of the value cannot be encoded.
 *   That is a bug, and the first keyframe reveals it.
 */
export function encodeKeyframe(value: unknown): Bytes {
  return new KeyframeWriter().write(value);
}

/** How to encode objects with the same keys in the same order. Computed once for each order. */
interface Shape {
  readonly sort: 'bundle' | 'block' | 'signed' | 'object';
  /** The keys in the object's order, and sorted. */
  readonly keysInOrder: readonly string[];
  readonly keys: readonly string[];
  /** The index in the list of shapes. Unused for special shapes. */
  readonly at: number;
}

/**
 * Writes MessagePack directly. With a full mempool, building arrays for each bundle was most of the work. Measured on
 * Node 20.20: 16,000 bundles take 35 ms instead of 300. Referenced items come after their references.
 */
class KeyframeWriter {
  readonly #out = new GrowingWriter();
  readonly #shapes: (readonly string[])[] = [];
  readonly #bundles: SignedBundle[] = [];
  readonly #blocks: Block[] = [];
  /** There are only a few dozen shapes, so a linear search is faster than building a map key. */
  readonly #shapeCache: Shape[] = [];
  /** Bundle indexes, by the first 30 bits of the digest. */
  readonly #bundleIndexes = new Map<number, number[]>();
  readonly #blockIndexes = new Map<string, number>();

  write(root: unknown): Bytes {
    const out = this.#out.array(5).uint(KEYFRAME_VERSION);
    this.#writeValue(root);

    // Encode blocks first, because they may add bundles to the list.
    const blocks = new GrowingWriter().array(this.#blocks.length);
    for (const { headerBytes, bundles } of this.#blocks) {
      blocks.array(2).bin(headerBytes).array(bundles.length);
      for (const bundle of bundles) blocks.uint(this.#internBundle(bundle));
    }

    out.raw(blocks.done()).array(this.#bundles.length);
    for (const { payload, signature } of this.#bundles) out.array(2).bin(payload).bin(signature);

    out.array(this.#shapes.length);
    for (const keys of this.#shapes) {
      out.array(keys.length);
      for (const key of keys) out.str(key);
    }
    return out.done();
  }

  #writeValue(value: unknown): void {
    const out = this.#out;
    switch (typeof value) {
      case 'boolean':
        out.tag(value ? 0xc3 : 0xc2);
        return;
      case 'string':
        out.str(value);
        return;
      case 'number':
        if (Number.isSafeInteger(value) && value >= 0 && !Object.is(value, -0)) out.uint(value);
        else out.array(2).uint(VALUE_TYPE.double).bin(encodeDouble(value));
        return;
      case 'undefined':
        out.array(1).uint(VALUE_TYPE.undefined);
        return;
      case 'object':
        if (value === null) out.tag(0xc0);
        else if (value instanceof Uint8Array) out.bin(value);
        else this.#writeComposite(value);
        return;
      default:
        throw new InvariantViolation(`a keyframe cannot hold a ${typeof value}`);
    }
  }

  #writeComposite(value: object): void {
    const out = this.#out;
    if (Array.isArray(value)) {
      out.array(1 + value.length).uint(VALUE_TYPE.array);
      for (const each of value) this.#writeValue(each);
    } else if (value instanceof Map) {
      out.array(1 + 2 * value.size).uint(VALUE_TYPE.map);
      for (const [key, each] of value) {
        this.#writeValue(key);
        this.#writeValue(each);
      }
    } else if (value instanceof Set) {
      out.array(1 + value.size).uint(VALUE_TYPE.set);
      for (const each of value) this.#writeValue(each);
    } else if (value instanceof Frontier) {
      const { size, hashes } = value.state();
      out.array(3).uint(VALUE_TYPE.frontier).uint(size).array(hashes.length);
      for (const hash of hashes) out.bin(hash);
    } else this.#writeObject(value);
  }

  #writeObject(value: object): void {
    const out = this.#out;
    const { sort, keys, at } = this.#internShape(value);
    switch (sort) {
      case 'bundle':
        out
          .array(2)
          .uint(VALUE_TYPE.bundle)
          .uint(this.#internBundle(value as SignedBundle)); // the shape shows the type
        return;
      case 'block':
        out
          .array(2)
          .uint(VALUE_TYPE.block)
          .uint(this.#internBlock(value as Block)); // likewise
        return;
      case 'signed':
        this.#writeSignedMessage(value as SignedMessage<ReplicaMessage>); // likewise
        return;
      default:
        out
          .array(2 + keys.length)
          .uint(VALUE_TYPE.object)
          .uint(at);
        // The cast: any object can be read by its own keys.
        for (const key of keys) this.#writeValue((value as Readonly<Record<string, unknown>>)[key]);
    }
  }

  #internShape(value: object): Shape {
    const prototype: unknown = Object.getPrototypeOf(value);
    if (prototype !== Object.prototype && prototype !== null)
      throw new InvariantViolation(`a keyframe cannot hold a ${value.constructor.name}`);

    const found = Object.keys(value);
    for (const shape of this.#shapeCache) if (areSameKeys(shape.keysInOrder, found)) return shape;

    const keys = [...found].sort();
    const sorted = keys.join();
    const sort = SPECIAL.get(sorted) ?? 'object';
    let at = this.#shapes.findIndex((other) => areSameKeys(other, keys));
    if (sort === 'object' && at < 0) at = this.#shapes.push(keys) - 1;

    const shape = { sort, keysInOrder: found, keys, at };
    this.#shapeCache.push(shape);
    return shape;
  }

  /** Returns the bundle's index. Compares by content, because object identity must not affect a keyframe. */
  #internBundle(bundle: SignedBundle): number {
    const { digest, signature } = bundle;
    const start = (digest[0]! << 22) | (digest[1]! << 14) | (digest[2]! << 6) | (digest[3]! >> 2);
    const known = this.#bundleIndexes.get(start);
    // Two signatures of one payload are two bundles.
    const same = known?.find((at) => isSameBundle(this.#bundles[at]!, digest, signature));
    if (same !== undefined) return same;

    const at = this.#bundles.push(bundle) - 1;
    if (known === undefined) this.#bundleIndexes.set(start, [at]);
    else known.push(at);
    return at;
  }

  #internBlock(block: Block): number {
    const name = toHex(block.hash);
    let at = this.#blockIndexes.get(name);
    if (at === undefined) {
      at = this.#blocks.push(block) - 1;
      this.#blockIndexes.set(name, at);
    }
    return at;
  }

  #writeSignedMessage({ sender, message, payload, signature }: SignedMessage<ReplicaMessage>): void {
    const out = this.#out.array(5);
    if (message.kind === 'pre-prepare')
      out
        .uint(VALUE_TYPE.proposal)
        .uint(sender)
        .bin(signature)
        .uint(message.view)
        .uint(this.#internBlock(message.block));
    else out.uint(VALUE_TYPE.signed).uint(sender).bin(signature).uint(kindNumbers[message.kind]).bin(payload);
  }
}

const areSameKeys = (a: readonly string[], b: readonly string[]): boolean =>
  a.length === b.length && a.every((key, i) => key === b[i]);

const isSameBundle = (bundle: SignedBundle, digest: Bytes, signature: Bytes): boolean =>
  equalBytes(bundle.digest, digest) && equalBytes(bundle.signature, signature);

const shapeOf = (...keys: readonly string[]): string => [...keys].sort().join();
const bundleKeys = ['client', 'session', 'sequence', 'validUntil', 'transactions'] as const satisfies (keyof Bundle)[];
const signedKeys = ['sender', 'message', 'payload', 'signature'] as const satisfies (keyof SignedMessage<unknown>)[];
const SPECIAL: ReadonlyMap<string, Shape['sort']> = new Map([
  [shapeOf(...(['header', 'headerBytes', 'hash', 'bundles'] satisfies (keyof Block)[])), 'block'],
  [shapeOf(...signedKeys), 'signed'],
  [shapeOf(...signedKeys, 'kind'), 'signed'],
  [
    shapeOf(
      ...bundleKeys,
      ...(['expiresAt', 'payload', 'digest', 'signature', 'leaves'] satisfies (keyof SignedBundle)[]),
    ),
    'bundle',
  ],
]);

function encodeDouble(value: number): Bytes {
  const bytes = new Uint8Array(8);
  new DataView(bytes.buffer).setFloat64(0, value);
  return bytes;
}
