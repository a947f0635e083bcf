// Encodes and decodes the steps that the flight recorder stores. Read this file first in protocol/recording/.
//
// The problem. An operator wants to know why a replica did something, after the fact and on another machine. A core is
// deterministic, so its state at one moment and its inputs since then are enough to repeat every step, without keys. A
// recording therefore has two kinds of data:
//   a keyframe  the core's whole state, at the start of a segment (state-keyframe.ts, keyframe.ts, keyframe-writer.ts)
//   steps       the time and the inputs of each call, and a 32-bit digest of the Ready that the core returned
//
// A replay cannot start from the log instead of a keyframe, because a restart forgets votes, the mempool and timers.
//
// Outputs are not stored. A replay computes them again and compares the digests, so it finds the first step that
// differs.
//
// A step is a 4-byte length, the MessagePack array [time, input, ...], and then its large payloads. For example, a
// pre-prepare of 500 KB adds only its length to the array. The recorder writes the payload from the buffer in which it
// arrived.
//
// A recording is no evidence, since anybody can write one. The decoder checks no signature, but it bounds its memory
// and never throws. This code is pure; daemon/inspect/replay/format.ts handles files, segments and checksums.

import type { Bytes } from '../../crypto/bytes.ts';
import { LayoutReader } from '../base/layout.ts';
import { decodeMsgpack, type WireValue } from '../base/msgpack.ts';
import { asMillis, asReplicaId, type Millis } from '../base/types.ts';
import { storedParameters } from '../chain/genesis.ts';
import type { Input, Ready } from '../core.ts';
import {
  decodeBundle,
  decodePayload,
  isRefusal,
  isReplicaKind,
  kindNumbers,
  kindOfNumber,
  type WireContext,
} from '../wire/codec.ts';
import { GrowingWriter } from '../wire/cursor.ts';
import { asVerified, type ReplicaMessage, type ReplicaPledge, type SignedMessage } from '../wire/replica-messages.ts';
import { decodeKeyframe, encodeKeyframe } from './keyframe.ts';

/** One call of a core. */
export interface RecordedStep {
  readonly now: Millis;
  readonly inputs: readonly Input[];
}

export interface RecordingRefusal {
  readonly refused: 'recording-malformed';
  readonly problem: string;
}

/**
 * Frequent inputs are stored as their wire bytes.
 * Small, rare ones (`other`) use the keyframe encoding, which also covers new input types.
 */
const TAG = { other: 0, message: 1, own: 2, bundle: 3 } as const;

/**
 * A payload of at least this size is not copied: it follows the step, which stores only its length. Measured at full
 * load, copying payloads was nearly the whole cost of the recorder.
 */
const LARGE_BYTES = 4096;
/** The most values in a decoded step. A loop's queues hold tens of thousands of inputs, with six values each. */
const VALUES_MAX = 1 << 20;
/** The most bytes of all `other` inputs in a step. */
const OTHER_BYTES_MAX = 8 << 20;

/**
 * Returns buffers to write in order: the step with a 4-byte length prefix, then its large payloads, which are
 * not copied. Messages and bundles are stored as the exact bytes that were signed.
 */
export function encodeStep({ now, inputs }: RecordedStep): readonly Bytes[] {
  const large: Bytes[] = [];
  writer
    .reset()
    .raw(LENGTH_PLACEHOLDER)
    .array(1 + inputs.length)
    .uint(now);
  for (const input of inputs) writeInput(input, writer, large);

  const step = writer.done();
  new DataView(step.buffer).setUint32(0, step.length - LENGTH_PLACEHOLDER.length);
  return [step, ...large];
}

const LENGTH_PLACEHOLDER = new Uint8Array(4);

/** Shared by all steps, which is safe because `done` returns a copy. */
const writer = new GrowingWriter();

function writePayload(payload: Bytes, writer: GrowingWriter, large: Bytes[]): void {
  if (payload.length < LARGE_BYTES) writer.bin(payload);
  else {
    large.push(payload);
    writer.uint(payload.length);
  }
}

function writeInput(input: Input, writer: GrowingWriter, large: Bytes[]): void {
  switch (input.type) {
    case 'message':
    case 'own': {
      const { sender, message, payload, signature } = input.signed;
      const via = input.type === 'message' ? input.via : undefined;
      writer.array(via === undefined ? 5 : 6);
      writer.uint(TAG[input.type]).uint(sender).uint(kindNumbers[message.kind]);
      writePayload(payload, writer, large);
      writer.bin(signature);
      if (via !== undefined) writer.uint(via);
      return;
    }
    case 'bundle':
      writer.array(3).uint(TAG.bundle);
      writePayload(input.bundle.payload, writer, large);
      writer.bin(input.bundle.signature);
      return;
    default:
      writer.array(2).uint(TAG.other).bin(encodeKeyframe(input));
  }
}

/** Decodes untrusted bytes, and never throws. Checks no signatures, because they were checked before the recording. */
export function decodeStep(bytes: Bytes, context: WireContext): RecordedStep | RecordingRefusal {
  const refuse = (problem: string): RecordingRefusal => ({ refused: 'recording-malformed', problem });
  const end = bytes.length < 4 ? 0 : 4 + new LayoutReader(bytes).u32();
  if (end > bytes.length) return refuse('a step is longer than its record');

  const step = bytes.subarray(Math.min(4, end), end);
  const decoded = decodeMsgpack(step, { bytesMax: step.length, depthMax: 2, valuesMax: VALUES_MAX });
  if ('refused' in decoded) return refuse(decoded.refused);
  if (!isList(decoded.value)) return refuse('a step is not a list');

  const [now, ...items] = decoded.value;
  if (typeof now !== 'number') return refuse('a step has no time');

  const inputs: Input[] = [];
  const cursor = { bytes, at: end, otherBytes: 0 };
  for (const item of items) {
    const input = isList(item) ? readInput(item, cursor, context) : undefined;
    if (input === undefined) return refuse(`input ${inputs.length + 1} is unknown to this version`);
    inputs.push(input);
  }

  if (cursor.at !== bytes.length) return refuse('extra bytes after a step');
  return { now: asMillis(now), inputs };
}

/** The read position in the large payloads after a step, and the size of the `other` inputs so far. */
interface PayloadCursor {
  readonly bytes: Bytes;
  at: number;
  otherBytes: number;
}

function readPayload(value: WireValue | undefined, cursor: PayloadCursor): Bytes | undefined {
  if (isBytes(value)) return value;
  if (typeof value !== 'number' || value > cursor.bytes.length - cursor.at) return undefined;
  cursor.at += value;
  return cursor.bytes.subarray(cursor.at - value, cursor.at);
}

const isList = (value: WireValue | undefined): value is readonly WireValue[] => Array.isArray(value);
const isBytes = (value: WireValue | undefined): value is Bytes => value instanceof Uint8Array;

function readInput(
  [tag, ...fields]: readonly WireValue[],
  cursor: PayloadCursor,
  context: WireContext,
): Input | undefined {
  const [first, second, , , via] = fields;
  switch (tag) {
    case TAG.message:
    case TAG.own: {
      const signed = readSignedMessage(fields, cursor, context);
      if (signed === undefined) return undefined;
      if (tag === TAG.message)
        return {
          type: 'message',
          signed: asVerified(signed),
          ...(typeof via === 'number' && { via: asReplicaId(via) }),
        };
      const { message } = signed;
      return isPledge(message) ? { type: 'own', signed: asVerified({ ...signed, message }) } : undefined;
    }
    case TAG.bundle: {
      const payload = readPayload(first, cursor);
      if (payload === undefined || !isBytes(second)) return undefined;
      // The bundle may exceed the epoch's limits, because the mempool is the one to refuse it.
      const bundle = decodeBundle({ payload, signature: second }, { ...context, parameters: storedParameters });
      return isRefusal(bundle) ? undefined : { type: 'bundle', bundle };
    }
    case TAG.other:
      cursor.otherBytes += isBytes(first) ? first.length : 0;
      return isBytes(first) && cursor.otherBytes <= OTHER_BYTES_MAX ? readOtherInput(first, context) : undefined;
    default:
      return undefined;
  }
}

/** Decodes an `other` input, with few checks. An unknown type makes the core throw, and the replay reports that. */
function readOtherInput(bytes: Bytes, context: WireContext): Input | undefined {
  const decoded = decodeKeyframe(bytes, context);
  if ('refused' in decoded || typeof decoded.value !== 'object' || decoded.value === null) return undefined;
  const { value } = decoded;
  if (!('type' in value) || typeof value.type !== 'string' || Object.hasOwn(TAG, value.type)) return undefined;
  // The cast: this software wrote an Input here. If the file is forged, its replay is useless anyway.
  return value as Input;
}

function readSignedMessage(
  [sender, number, where, signature]: readonly WireValue[],
  cursor: PayloadCursor,
  context: WireContext,
): SignedMessage<ReplicaMessage> | undefined {
  const payload = readPayload(where, cursor);
  if (typeof sender !== 'number' || payload === undefined) return undefined;
  if (!isBytes(signature) || signature.length !== 64) return undefined;
  const message = readMessage(number, payload, context);
  return message === undefined ? undefined : { sender: asReplicaId(sender), message, payload, signature };
}

function readMessage(number: WireValue | undefined, payload: Bytes, context: WireContext): ReplicaMessage | undefined {
  const kind = typeof number === 'number' ? kindOfNumber(number) : undefined;
  if (kind === undefined || !isReplicaKind(kind)) return undefined;
  const message = decodePayload(kind, payload, context);
  // The cast is safe: a replica kind decodes to a replica message.
  return isRefusal(message) ? undefined : (message as ReplicaMessage);
}

const pledgeKinds = {
  prepare: true,
  commit: true,
  checkpoint: true,
  'view-change': true,
  'new-view': true,
  promise: true,
  accepted: true,
  configured: true,
  'fast-accepted': true,
  vote: true,
  appended: true,
} as const satisfies Record<ReplicaPledge['kind'], true>;

const isPledge = (message: ReplicaMessage): message is ReplicaPledge => message.kind in pledgeKinds;

// ---- the digest of a Ready ------------------------------------------------------------------------------------------

/**
 * Returns a 32-bit digest of a step's outputs. The digest shows whether a replay behaves the same, and does not
 * resist forgery. To keep it cheap, a block is represented by its hash, and a signed message by its payload.
 */
export function digestOfReady(ready: AnyReady): number {
  return hashOf(ready) >>> 0;
}

/** A Ready of any protocol. The digest walks its fields regardless of their types. */
export type AnyReady = { readonly [Field in keyof Ready]: unknown };

const SEED = 0x2f0b_4c47;
/** Arbitrary numbers that differ from each other. */
const HASH_OF = { null: 0x51ed, true: 0x7a11, false: 0x0fa1, undefined: 0x0def } as const;
/** Mixed in first, so that values of different types get different hashes. */
const TYPE = { integer: 1, double: 2, block: 3, bundle: 4, storedBlock: 5 } as const;

function mixHash(hash: number, next: number): number {
  const h = Math.imul(hash ^ next, 0x9e37_79b1);
  return h ^ (h >>> 15);
}

function hashOf(value: unknown): number {
  switch (typeof value) {
    case 'number':
      return hashNumber(value);
    case 'string':
      return hashString(value);
    case 'object':
      if (value === null) return HASH_OF.null;
      if (value instanceof Uint8Array) return hashBytes(value);
      if (Array.isArray(value)) return hashList(value);
      return hashObject(value);
    case 'boolean':
      return value ? HASH_OF.true : HASH_OF.false;
    default:
      return HASH_OF.undefined;
  }
}

const doubles = new DataView(new ArrayBuffer(8));

function hashNumber(value: number): number {
  if ((value | 0) === value) return mixHash(TYPE.integer, value);
  doubles.setFloat64(0, value);
  return mixHash(mixHash(TYPE.double, doubles.getInt32(0)), doubles.getInt32(4));
}

function hashBytes(bytes: Bytes): number {
  let hash = mixHash(SEED, bytes.length);
  const whole = bytes.length - (bytes.length % 4);
  for (let i = 0; i < whole; i += 4)
    hash = mixHash(hash, bytes[i]! | (bytes[i + 1]! << 8) | (bytes[i + 2]! << 16) | (bytes[i + 3]! << 24));
  for (let i = whole; i < bytes.length; i++) hash = mixHash(hash, bytes[i]!);
  return hash;
}

function hashList(list: readonly unknown[]): number {
  let hash = mixHash(SEED, list.length);
  for (const each of list) hash = mixHash(hash, hashOf(each));
  return hash;
}

/** Caches the hashes of field names and codes, which are few. */
const strings = new Map<string, number>();
const STRINGS_MAX = 4096;

function hashString(text: string): number {
  let hash = strings.get(text);
  if (hash !== undefined) return hash;
  hash = mixHash(SEED, text.length);
  for (let i = 0; i < text.length; i++) hash = mixHash(hash, text.charCodeAt(i));
  if (strings.size < STRINGS_MAX) strings.set(text, hash);
  return hash;
}

/** Sums the hashes of the fields, so that their order does not matter. */
function hashObject(value: object): number {
  // The cast: any object can be read by its own keys.
  const fields = value as Readonly<Record<string, unknown>>;
  if ('headerBytes' in fields && 'bundles' in fields) return mixHash(TYPE.block, hashOf(fields.hash));
  if ('digest' in fields && 'leaves' in fields)
    return mixHash(mixHash(TYPE.bundle, hashOf(fields.digest)), hashOf(fields.signature));
  // A stored block: the header contains the hash of the body.
  if ('header' in fields && 'body' in fields) return mixHash(TYPE.storedBlock, hashOf(fields.header));

  const isSigned = 'payload' in fields && 'message' in fields;
  let hash = SEED;
  for (const key in fields)
    if (!(isSigned && key === 'message')) hash = (hash + mixHash(hashString(key), hashOf(fields[key]))) | 0;
  return hash;
}
