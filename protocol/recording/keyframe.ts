// Converts a core's state to bytes and back. Each flight recorder segment begins with a keyframe.
//
// The encoder walks plain values: null, booleans, numbers, strings, bytes, arrays, maps, sets and objects without a
// class. So new fields are included automatically. A function or class instance is a bug and throws. Classes with
// private fields convert them to and from plain values (`dump`, `load`). The same state gives the same bytes.
// Keys are sorted, the order of maps and sets is part of the state, and object identity is not.
//
// So no code may depend on two fields sharing a mutable object. A hand-written encoder would be exact only until
// somebody adds a field. The simulator checks that a twin, restored from a keyframe, produces the same Readys.
//
// Blocks, bundles and signed messages are written as their wire bytes, each bundle once. This only saves space: an
// object with different fields is walked like any other.

import type { Bytes } from '../../crypto/bytes.ts';
import { Frontier } from '../../crypto/merkle.ts';
import { decodeMsgpack, type WireValue } from '../base/msgpack.ts';
import { asReplicaId, asView } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import {
  decodeBundle,
  decodePayload,
  decodeStoredBlock,
  encodeBody,
  encodePayload,
  isRefusal,
  isReplicaKind,
  kindOf,
  type WireContext,
} from '../wire/codec.ts';
import { asVerified, type ReplicaMessage, type SignedMessage } from '../wire/replica-messages.ts';
import { KEYFRAME_VERSION, SORT } from './keyframe-writer.ts';

export { encodeKeyframe } from './keyframe-writer.ts';

/** The deepest nesting of arrays. A core's state needs about half of it. */
const DEPTH_MAX = 64;
/**
 * Limits the memory that decoding a file can take. A value averages at least six bytes (the smallest bundles in a full
 * mempool). Short keyframes may average less.
 */
const VALUE_BYTES_MIN = 4;
const VALUES_FREE = 65_536;
/**
 * Limits for all blocks together. Blocks may share bundles, so a small file can expand greatly.
 * A core has a few hundred blocks.
 */
const BODY_BYTES_MAX = 256 << 20;
const TRANSACTIONS_MAX = 1 << 22;

export interface KeyframeRefusal {
  readonly refused: 'keyframe-malformed' | 'keyframe-other-software';
  readonly problem: string;
}

/** Decodes untrusted bytes, and never throws. Checks only the format; the caller must check the content. */
export function decodeKeyframe(bytes: Bytes, context: WireContext): { readonly value: unknown } | KeyframeRefusal {
  const valuesMax = bytes.length / VALUE_BYTES_MIN + VALUES_FREE;
  const limits = { bytesMax: bytes.length, depthMax: DEPTH_MAX, valuesMax };
  const decoded = decodeMsgpack(bytes, limits);
  if ('refused' in decoded) return malformed(decoded.refused);

  try {
    return { value: new KeyframeReader(decoded.value, context).read() };
  } catch (error) {
    if (error instanceof Malformed) return malformed(error.message);
    throw error;
  }
}

const malformed = (problem: string): KeyframeRefusal => ({ refused: 'keyframe-malformed', problem });

/** Never escapes from this file. */
class Malformed extends Error {}

class KeyframeReader {
  readonly #context: WireContext;
  readonly #root: WireValue;
  readonly #shapes: readonly (readonly string[])[];
  readonly #bundles: readonly SignedBundle[];
  readonly #blocks: readonly Block[];
  #bodyBytes = 0;
  #transactions = 0;

  constructor(value: WireValue, context: WireContext) {
    this.#context = context;
    const [version, root, blocks, bundles, shapes, ...rest] = list(value);
    if (version !== KEYFRAME_VERSION || root === undefined || rest.length > 0)
      throw new Malformed(`not a keyframe of version ${KEYFRAME_VERSION}`);

    this.#shapes = list(shapes).map(keysIn);
    this.#bundles = list(bundles).map((item) => this.#bundleIn(item));
    this.#blocks = list(blocks).map((item) => this.#blockIn(item));
    this.#root = root;
  }

  read(): unknown {
    return this.#value(this.#root);
  }

  #value(value: WireValue): unknown {
    if (!isList(value)) return value;
    const [sort, ...rest] = value;
    switch (sort) {
      case SORT.array:
        return rest.map((each) => this.#value(each));
      case SORT.object:
        return this.#object(rest);
      case SORT.map:
        if (rest.length % 2 !== 0) throw new Malformed('a map key without a value');
        return new Map(
          Array.from({ length: rest.length / 2 }, (_, i) => [this.#value(rest[2 * i]!), this.#value(rest[2 * i + 1]!)]),
        );
      case SORT.set:
        return new Set(rest.map((each) => this.#value(each)));
      case SORT.undefined:
        return undefined;
      case SORT.double: {
        const bytes = bin(rest[0], 8);
        return new DataView(bytes.buffer, bytes.byteOffset, 8).getFloat64(0);
      }
      case SORT.bundle:
        return at(this.#bundles, rest[0]);
      case SORT.block:
        return at(this.#blocks, rest[0]);
      case SORT.signed:
      case SORT.proposal:
        return asVerified(this.#signed(sort, rest)); // a core holds only verified messages
      case SORT.frontier: {
        const frontier = Frontier.restore(this.#context.sha256, {
          size: uint(rest[0]),
          hashes: list(rest[1]).map((hash) => bin(hash, 32)),
        });
        if (frontier === undefined) throw new Malformed('an invalid frontier');
        return frontier;
      }
      default:
        throw new Malformed('a value of an unknown type');
    }
  }

  #object([shape, ...values]: readonly WireValue[]): object {
    const keys = at(this.#shapes, shape);
    if (keys.length !== values.length) throw new Malformed('an object with other fields than its shape');
    return Object.fromEntries(keys.map((key, i) => [key, this.#value(values[i]!)]));
  }

  #bundleIn(item: WireValue): SignedBundle {
    const [payload, signature] = list(item);
    const bundle = orMalformed(decodeBundle({ payload: bin(payload), signature: bin(signature, 64) }, this.#context));
    this.#transactions += bundle.transactions.length;
    if (this.#transactions > TRANSACTIONS_MAX) throw new Malformed('more transactions than a core holds');
    return bundle;
  }

  #blockIn(item: WireValue): Block {
    const [header, bundles] = list(item);
    const inside = list(bundles).map((index) => at(this.#bundles, index));
    for (const { payload, transactions } of inside) {
      this.#bodyBytes += payload.length;
      this.#transactions += transactions.length;
    }
    if (this.#bodyBytes > BODY_BYTES_MAX || this.#transactions > TRANSACTIONS_MAX)
      throw new Malformed('more in its blocks than a core holds');

    return orMalformed(decodeStoredBlock({ header: bin(header), body: encodeBody(inside) }, this.#context));
  }

  #signed(
    sort: typeof SORT.signed | typeof SORT.proposal,
    fields: readonly WireValue[],
  ): SignedMessage<ReplicaMessage> {
    const [from, signed, third, fourth] = fields;
    const sender = asReplicaId(uint(from));
    const signature = bin(signed, 64);

    if (sort === SORT.proposal) {
      const block = at(this.#blocks, fourth);
      const view = asView(uint(third));
      const message = { kind: 'pre-prepare', epoch: block.header.epoch, view, block } as const;
      return { sender, message, payload: encodePayload(message), signature };
    }

    const payload = bin(fourth);
    return { sender, message: messageIn(uint(third), payload, this.#context), payload, signature };
  }
}

/** @throws Malformed */
function messageIn(number: number, payload: Bytes, context: WireContext): ReplicaMessage {
  const kind = kindOf(number);
  if (kind === undefined || !isReplicaKind(kind)) throw new Malformed('a message of an unknown kind');
  // The cast is safe: a replica kind decodes to a replica message.
  return orMalformed(decodePayload(kind, payload, context)) as ReplicaMessage;
}

function orMalformed<T extends object>(value: T): Exclude<T, { readonly refused: string }> {
  if (isRefusal(value)) throw new Malformed(value.refused);
  return value as Exclude<T, { readonly refused: string }>; // not a refusal, as just checked
}

function keysIn(value: WireValue): readonly string[] {
  return list(value).map((key) => {
    if (typeof key !== 'string' || key === '__proto__') throw new Malformed('an invalid key');
    return key;
  });
}

const isList = (value: WireValue): value is readonly WireValue[] => Array.isArray(value);

function list(value: WireValue | undefined): readonly WireValue[] {
  if (value === undefined || !isList(value)) throw new Malformed('a list is missing');
  return value;
}

function bin(value: WireValue | undefined, length?: number): Bytes {
  if (!(value instanceof Uint8Array) || (length !== undefined && value.length !== length))
    throw new Malformed('bytes are missing');
  return value;
}

function uint(value: WireValue | undefined): number {
  if (typeof value !== 'number') throw new Malformed('a number is missing');
  return value;
}

function at<T>(items: readonly T[], index: WireValue | undefined): T {
  const item = items[uint(index)];
  if (item === undefined) throw new Malformed('an index out of range');
  return item;
}
