// Changes one field of a structure, as it is on the wire. This file knows no message and no field by name, so a new
// kind of message is covered without any work.
//
// A flipped bit names nothing that exists, and the receiver's first lookup ends the lie. So most new values are real:
// they come from a donor, which is an earlier structure. Bytes that hold MessagePack are opened too, so the fields of a
// view-change inside a new-view can change.

import { type Bytes, concat } from '../../../../crypto/bytes.ts';
import { decodeMsgpack, encodeMsgpack, type WireValue } from '../../../../protocol/base/msgpack.ts';
import { PAYLOAD_BYTES_MAX } from '../../../../protocol/wire/codec.ts';
import type { Random } from '../../random.ts';
import { falseValue } from '../falsifier.ts';

type List = readonly WireValue[];

/** Each function draws an earlier structure, or returns null if there is none. */
export interface Donors {
  readonly ofSameKind: () => WireValue;
  readonly ofAnyKind: () => WireValue;
}

const LIMITS = { bytesMax: PAYLOAD_BYTES_MAX, depthMax: 8, valuesMax: PAYLOAD_BYTES_MAX };
/** The probability that the change goes into a list, instead of replacing it. */
const DESCENT = 0.7;

const isList = (value: WireValue): value is List => Array.isArray(value);

/** Returns the entries of a list, or of bytes that encode a list. Any other value has none. */
export function entriesOf(value: WireValue): List {
  if (!(value instanceof Uint8Array)) return isList(value) ? value : [];
  const decoded = decodeMsgpack(value, LIMITS);
  return 'refused' in decoded || !isList(decoded.value) ? [] : decoded.value;
}

/** Returns the encoded list with one or more changed fields. */
export function splicePayload(payload: Bytes, donors: Donors, random: Random): Bytes {
  let fields = entriesOf(payload);
  do fields = spliceEntry(fields, donors, random);
  while (random.chance(0.3));
  return encodeMsgpack(fields);
}

/** Returns the flat record with one changed field. The new value has the type and the length of the old one. */
export function spliceRecord<Fields extends object>(record: Fields, donor: Fields, random: Random): Fields {
  const [field, value] = random.pick<[string, WireValue]>(Object.entries(record));
  const earlier: unknown = Reflect.get(donor, field) ?? value;
  return { ...record, [field]: random.chance(0.6) ? earlier : falseValue(value, random) };
}

function spliceEntry(list: List, donors: Donors, random: Random): List {
  const chosen = random.between(0, list.length - 1);
  const ofSameKind = () => {
    const entries = entriesOf(donors.ofSameKind());
    return entries[Math.min(chosen, entries.length - 1)] ?? null;
  };
  return list.map((value, i) => (i === chosen ? spliceValue(value, { ...donors, ofSameKind }, random) : value));
}

function spliceValue(value: WireValue, donors: Donors, random: Random): WireValue {
  const entries = entriesOf(value);
  if (entries.length > 0 && random.chance(DESCENT)) {
    const changed = spliceEntry(entries, donors, random);
    return isList(value) ? changed : encodeMsgpack(changed);
  }

  switch (random.pick(['earlier', 'earlier', 'earlier', 'similar', 'joined', 'false', 'false'] as const)) {
    case 'earlier':
      return donors.ofSameKind();
    case 'similar': {
      const similar = partsOf(donors.ofAnyKind()).filter((part) => hasSameShape(part, value));
      return similar.length > 0 ? random.pick(similar) : donors.ofSameKind();
    }
    case 'joined':
      return join(value, donors.ofSameKind());
    case 'false':
      return falseValue(value, random);
  }
}

/** Returns the value and everything in it. */
const partsOf = (value: WireValue): WireValue[] => [value, ...entriesOf(value).flatMap(partsOf)];

function hasSameShape(a: WireValue, b: WireValue): boolean {
  if (a instanceof Uint8Array) return b instanceof Uint8Array && a.length === b.length;
  if (isList(a)) return isList(b) && a.length === b.length;
  return a !== null && typeof a === typeof b;
}

function join(value: WireValue, other: WireValue): WireValue {
  if (value instanceof Uint8Array && other instanceof Uint8Array) return concat(value, other);
  return isList(value) && isList(other) ? [...value, ...other] : other;
}
