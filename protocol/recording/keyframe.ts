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
  kindOfNumber,
  type WireContext,
} from '../wire/codec.ts';
import { asVerified, type ReplicaMessage, type SignedMessage } from '../wire/replica-messages.ts';
import { KEYFRAME_VERSION, VALUE_TYPE } from './keyframe-writer.ts';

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
  if ('refused' in decoded) return refuseAsMalformed(decoded.refused);

  try {
    return { value: new KeyframeReader(decoded.value, context).read() };
  } catch (error) {
    if (error instanceof Malformed) return refuseAsMalformed(error.message);
    throw error;
  }
}

const refuseAsMalformed = (problem: string): KeyframeRefusal => ({ refused: 'keyframe-malformed', problem });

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
    const [version, root, blocks, bundles, shapes, ...rest] = expectList(value);
    if (version !== KEYFRAME_VERSION || root === undefined || rest.length > 0)
      throw new Malformed(`not a keyframe of version ${KEYFRAME_VERSION}`);

    this.#shapes = expectList(shapes).map(readKeys);
    this.#bundles = expectList(bundles).map((item) => this.#readBundle(item));
    this.#blocks = expectList(blocks).map((item) => this.#readBlock(item));
    this.#root = root;
  }

  read(): unknown {
    return this.#readValue(this.#root);
  }

  #readValue(value: WireValue): unknown {
    if (!isList(value)) return value;
    const [sort, ...rest] = value;
    switch (sort) {
      case VALUE_TYPE.array:
        return rest.map((each) => this.#readValue(each));
      case VALUE_TYPE.object:
        return this.#readObject(rest);
      case VALUE_TYPE.map:
        if (rest.length % 2 !== 0) throw new Malformed('a map key without a value');
        return new Map(
          Array.from({ length: rest.length / 2 }, (_, i) => [
            this.#readValue(rest[2 * i]!),
            this.#readValue(rest[2 * i + 1]!),
          ]),
        );
      case VALUE_TYPE.set:
        return new Set(rest.map((each) => this.#readValue(each)));
      case VALUE_TYPE.undefined:
        return undefined;
      case VALUE_TYPE.double: {
        const bytes = expectBytes(rest[0], 8);
        return new DataView(bytes.buffer, bytes.byteOffset, 8).getFloat64(0);
      }
      case VALUE_TYPE.bundle:
        return expectItemAt(this.#bundles, rest[0]);
      case VALUE_TYPE.block:
        return expectItemAt(this.#blocks, rest[0]);
      case VALUE_TYPE.signed:
      case VALUE_TYPE.proposal:
        return asVerified(this.#readSignedMessage(sort, rest)); // a core holds only verified messages
      case VALUE_TYPE.frontier: {
        const frontier = Frontier.restore(this.#context.sha256, {
          size: expectNumber(rest[0]),
          hashes: expectList(rest[1]).map((hash) => expectBytes(hash, 32)),
        });
        if (frontier === undefined) throw new Malformed('an invalid frontier');
        return frontier;
      }
      default:
        throw new Malformed('a value of an unknown type');
    }
  }

  #readObject([shape, ...values]: readonly WireValue[]): object {
    const keys = expectItemAt(this.#shapes, shape);
    if (keys.length !== values.length) throw new Malformed('an object with other fields than its shape');
    return Object.fromEntries(keys.map((key, i) => [key, this.#readValue(values[i]!)]));
  }

  #readBundle(item: WireValue): SignedBundle {
    const [payload, signature] = expectList(item);
    const bundle = throwIfRefused(
      decodeBundle({ payload: expectBytes(payload), signature: expectBytes(signature, 64) }, this.#context),
    );
    this.#transactions += bundle.transactions.length;
    if (this.#transactions > TRANSACTIONS_MAX) throw new Malformed('more transactions than a core holds');
    return bundle;
  }

  #readBlock(item: WireValue): Block {
    const [header, bundles] = expectList(item);
    const inside = expectList(bundles).map((index) => expectItemAt(this.#bundles, index));
    for (const { payload, transactions } of inside) {
      this.#bodyBytes += payload.length;
      this.#transactions += transactions.length;
    }
    if (this.#bodyBytes > BODY_BYTES_MAX || this.#transactions > TRANSACTIONS_MAX)
      throw new Malformed('more in its blocks than a core holds');

    return throwIfRefused(decodeStoredBlock({ header: expectBytes(header), body: encodeBody(inside) }, this.#context));
  }

  #readSignedMessage(
    sort: typeof VALUE_TYPE.signed | typeof VALUE_TYPE.proposal,
    fields: readonly WireValue[],
  ): SignedMessage<ReplicaMessage> {
    const [from, signed, third, fourth] = fields;
    const sender = asReplicaId(expectNumber(from));
    const signature = expectBytes(signed, 64);

    if (sort === VALUE_TYPE.proposal) {
      const block = expectItemAt(this.#blocks, fourth);
      const view = asView(expectNumber(third));
      const message = { kind: 'pre-prepare', epoch: block.header.epoch, view, block } as const;
      return { sender, message, payload: encodePayload(message), signature };
    }

    const payload = expectBytes(fourth);
    return { sender, message: readMessage(expectNumber(third), payload, this.#context), payload, signature };
  }
}

/** @throws Malformed */
function readMessage(number: number, payload: Bytes, context: WireContext): ReplicaMessage {
  const kind = kindOfNumber(number);
  if (kind === undefined || !isReplicaKind(kind)) throw new Malformed('a message of an unknown kind');
  // The cast is safe: a replica kind decodes to a replica message.
  return throwIfRefused(decodePayload(kind, payload, context)) as ReplicaMessage;
}

function throwIfRefused<T extends object>(value: T): Exclude<T, { readonly refused: string }> {
  if (isRefusal(value)) throw new Malformed(value.refused);
  return value as Exclude<T, { readonly refused: string }>; // not a refusal, as just checked
}

function readKeys(value: WireValue): readonly string[] {
  return expectList(value).map((key) => {
    if (typeof key !== 'string' || key === '__proto__') throw new Malformed('an invalid key');
    return key;
  });
}

const isList = (value: WireValue): value is readonly WireValue[] => Array.isArray(value);

function expectList(value: WireValue | undefined): readonly WireValue[] {
  if (value === undefined || !isList(value)) throw new Malformed('a list is missing');
  return value;
}

function expectBytes(value: WireValue | undefined, length?: number): Bytes {
  if (!(value instanceof Uint8Array) || (length !== undefined && value.length !== length))
    throw new Malformed('bytes are missing');
  return value;
}

function expectNumber(value: WireValue | undefined): number {
  if (typeof value !== 'number') throw new Malformed('a number is missing');
  return value;
}

function expectItemAt<T>(items: readonly T[], index: WireValue | undefined): T {
  const item = items[expectNumber(index)];
  if (item === undefined) throw new Malformed('an index out of range');
  return item;
}
