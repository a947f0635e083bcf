// Small-scope mutation: minimal changes to one field of a message, including nested headers and view-changes. Examples:
// off by one, one bit, one entry more or less, a missing certificate. Unlike random bytes, nearly all results are well
// formed. The changes apply to wire fields, so no kind of message needs its own code.

import { native } from '../../../crypto/native.ts';
import { decodeMsgpack, encodeMsgpack, type WireValue } from '../../../protocol/base/msgpack.ts';
import { decodeHeader, encodeHeader, HEADER_BYTES } from '../../../protocol/chain/block.ts';
import type { Parameters } from '../../../protocol/chain/genesis.ts';
import { decodePayload, encodePayload, isRefusal, PAYLOAD_BYTES_MAX } from '../../../protocol/wire/codec.ts';
import type { ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';

export interface Mutant {
  /** A path such as `2.0.hash`: array indexes and header field names. */
  readonly field: string;
  readonly what: string;
  readonly payload: Uint8Array;
}

interface Change {
  readonly field: string;
  readonly what: string;
  /** Builds the value on demand. */
  readonly value: () => WireValue;
}

const limits = { bytesMax: PAYLOAD_BYTES_MAX, depthMax: 8, valuesMax: 100_000 };
/** Only the first entries of a list are mutated; the others are similar. */
const ENTRIES_MAX = 3;

/** Every small change of a payload. */
export function* mutantsOf(payload: Uint8Array): Generator<Mutant> {
  for (const { field, what, value } of changesOf(wireValueOf(payload), ''))
    yield { field, what, payload: encodeMsgpack(value()) };
}

/** The fields of a payload that `mutantsOf` changes. */
export function fieldsOf(payload: Uint8Array): Set<string> {
  return new Set([...changesOf(wireValueOf(payload), '')].map(({ field }) => field));
}

/** Returns the message with one random small change, or unchanged if the result is malformed. */
export function nudged(
  message: ReplicaMessage,
  { parameters }: { parameters: Parameters },
  random: () => number,
): ReplicaMessage {
  const changes = [...changesOf(wireValueOf(encodePayload(message)), '')];
  const change = changes[Math.floor(random() * changes.length)];
  if (change === undefined) return message;
  const mutant = decodePayload(message.kind, encodeMsgpack(change.value()), { sha256: native.sha256, parameters });
  return isRefusal(mutant) ? message : (mutant as ReplicaMessage); // of the kind that was asked for
}

function wireValueOf(payload: Uint8Array): WireValue {
  const decoded = decodeMsgpack(payload, limits);
  if ('refused' in decoded) throw new Error(`what is to be changed is not well formed: ${decoded.refused}`);
  return decoded.value;
}

function* changesOf(value: WireValue, field: string): Generator<Change> {
  if (typeof value === 'number') {
    for (const [what, by] of [
      ['one more', 1],
      ['one less', -1],
    ] as const)
      if (value + by >= 0 && value + by <= Number.MAX_SAFE_INTEGER) yield { field, what, value: () => value + by };
  } else if (typeof value === 'boolean') yield { field, what: 'the other one', value: () => !value };
  else if (typeof value === 'string') yield { field, what: 'one character more', value: () => `${value}.` };
  else if (value instanceof Uint8Array) yield* changesOfBytes(value, field);
  else if (value !== null) yield* changesOfList(value, field);
}

function* changesOfBytes(value: Uint8Array, field: string): Generator<Change> {
  if (value.length === HEADER_BYTES) yield* changesOfHeader(value, field);
  for (const [what, at, bit] of [
    ['its first bit', 0, 0x80],
    ['its last bit', value.length - 1, 1],
  ] as const)
    if (value.length > 0) yield { field, what, value: () => value.map((byte, i) => (i === at ? byte ^ bit : byte)) };
  if (value.length > 0) yield { field, what: 'a byte less', value: () => value.subarray(1) };
  else yield { field, what: 'a byte more', value: () => new Uint8Array(1) };
  const inside = decodeMsgpack(value, limits);
  // The payload of a bundle, or of a view-change.
  if ('value' in inside && Array.isArray(inside.value) && inside.value.length > 0)
    for (const change of changesOf(inside.value as WireValue, `${field}~`))
      yield { ...change, value: () => encodeMsgpack(change.value()) };
}

function* changesOfHeader(bytes: Uint8Array, field: string): Generator<Change> {
  const header = decodeHeader(bytes);
  if (header === undefined || isRefusal(header)) return;
  for (const [name, value] of Object.entries(header)) {
    const inner = value as WireValue; // numbers and hashes
    for (const change of inner instanceof Uint8Array ? changesOfBytes(inner, '') : changesOf(inner, '')) {
      if (change.what === 'a byte less') continue;
      yield {
        field: `${field}.${name}`,
        what: change.what,
        value: () => encodeHeader({ ...header, [name]: change.value() }),
      };
    }
  }
}

function* changesOfList(list: readonly WireValue[], field: string): Generator<Change> {
  const [first, second] = list;
  if (first !== undefined) {
    yield { field, what: 'its first left out', value: () => list.slice(1) };
    yield { field, what: 'its last twice', value: () => [...list, list.at(-1)!] };
  }
  if (first !== undefined && second !== undefined)
    yield { field, what: 'its first two exchanged', value: () => [second, first, ...list.slice(2)] };
  // Replace a certificate, or the tail of a run of blocks, with nil.
  if (field !== '' && list.length > 1) yield { field, what: 'nothing', value: () => null };
  for (const [index, entry] of list.entries()) {
    if (index >= ENTRIES_MAX && field !== '' && list.length > 8) break;
    const at = field === '' ? `${index}` : `${field}.${index}`;
    for (const change of changesOf(entry, at))
      yield { ...change, value: () => list.map((each, i) => (i === index ? change.value() : each)) };
  }
}
