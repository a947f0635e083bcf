// Takes a keyframe of a replica's whole state, and loads one, for the flight recorder. keyframe.ts encodes the values.
//
// Every field is included, except the constant ones that are listed here. So a field that somebody adds to the
// state is recorded without any change to this file. A class with private fields takes part through `dump` and `load`,
// and a protocol's own state is one more such part.
//
// Loading first compares the names of the fields with those of this software. So a keyframe from a version with other
// fields is refused, instead of being replayed with a part of its state missing.

import type { Bytes } from '../../crypto/bytes.ts';
import { assert } from '../base/assert.ts';
import { type Hex, hexOf, type Millis } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { ChainState } from '../engine/chain-state.ts';
import { SESSION_BYTES } from '../engine/client-sessions.ts';
import type { Mempool } from '../engine/mempool.ts';
import type { WireContext } from '../wire/codec.ts';
import { decodeKeyframe, encodeKeyframe, type KeyframeRefusal } from './keyframe.ts';

/** The fields that every state needs for a keyframe. */
export interface KeyframeHost extends WireContext {
  readonly mempool: Mempool;
  readonly chainState: ChainState;
  /** Blocks and values by their hashes. */
  readonly known: ReadonlyMap<Hex, { readonly block: Block }>;
}

/** A class with private fields implements `dump` and `load`. Otherwise its fields are copied directly. */
export interface KeyframePart {
  dump?(): unknown;
  load?(fields: unknown): void;
}

/** The protocol's own state, and the core's next wake-up time. */
export interface KeyframeExtras {
  readonly own?: KeyframePart | undefined;
  readonly wakeAt: Millis;
}

/** These fields follow from the epoch document and the replica's id. */
const CONSTANT = ['members', 'parameters', 'epoch', 'self', 'quorums', 'sha256'];

/**
 * Returns null if the keyframe would exceed `bytesMax`.
 * Skips the encoding if the mempool and the sessions already exceed it.
 */
export function takeKeyframe(s: KeyframeHost, { own, wakeAt }: KeyframeExtras, bytesMax: number): Bytes | null {
  if (s.mempool.bytes + s.chainState.sessionCount * SESSION_BYTES > bytesMax) return null;
  const bytes = encodeKeyframe({ ...dumpState(s), ...(own === undefined ? {} : { own: dumpPart(own) }), wakeAt });
  return bytes.length <= bytesMax ? bytes : null;
}

const dumpPart = (part: KeyframePart): unknown => (part.dump === undefined ? { ...part } : part.dump());

function dumpState(s: KeyframeHost): Record<string, unknown> {
  const fields: Record<string, unknown> = { ...s };
  for (const name of CONSTANT) delete fields[name];
  return dumpFields(fields);
}

function dumpFields(holder: object): Record<string, unknown> {
  const fields: Record<string, unknown> = { ...holder };
  for (const [name, value] of Object.entries(fields)) {
    const part = asKeyframePart(value);
    if (part !== undefined) fields[name] = dumpPart(part);
  }
  return fields;
}

function loadFields(holder: object, fields: object): void {
  for (const [name, field] of Object.entries(fields)) {
    const part = asKeyframePart(Reflect.get(holder, name));
    if (part === undefined) Object.assign(holder, { [name]: field });
    else load(part, field);
  }
}

/**
 * Returns a Part for an instance of our classes, or a plain object that holds one, such as PBFT's view.
 * Undefined for a plain value.
 */
function asKeyframePart(value: unknown): KeyframePart | undefined {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return undefined;
  if (value instanceof Map || value instanceof Set || value instanceof Uint8Array) return undefined;
  if (Object.getPrototypeOf(value) !== Object.prototype) return value;
  if (!Object.values(value).some(asKeyframePart)) return undefined;

  return {
    dump: () => dumpFields(value),
    load: (fields) => {
      assert(
        isObject(fields) && mismatchedFieldNames(fields, fieldNamesOf(value)).length === 0,
        'a part has the fields of this software',
      );
      loadFields(value, fields);
    },
  };
}

/**
 * Replaces all state in `s`, and returns the core's next wake-up time.
 * The new state is only as trustworthy as the bytes.
 */
export function loadKeyframe(s: KeyframeHost, bytes: Bytes, own?: KeyframePart): Millis | KeyframeRefusal {
  const decoded = decodeKeyframe(bytes, s);
  if ('refused' in decoded) return decoded;
  const { value } = decoded;

  const ofOwn = own === undefined ? [] : [dumpPart(own)];
  const mismatched = [
    ...mismatchedFieldNames(value, [...Object.keys(dumpState(s)), 'wakeAt', ...ofOwn.map(() => 'own')]),
    // The fields of the protocol's own state must match too.
    ...ofOwn.flatMap((fields) => mismatchedFieldNames(isObject(value) ? value.own : null, fieldNamesOf(fields))),
  ];
  if (mismatched.length > 0) return { refused: 'keyframe-other-software', problem: `fields ${mismatched.join(', ')}` };

  // The cast: the field names were just checked. Their types depend on the software that wrote them.
  const { wakeAt, own: ownFields, ...fields } = value as { readonly wakeAt: Millis } & Record<string, unknown>;
  try {
    loadFields(s, fields);
    if (own !== undefined) load(own, ownFields);
    // The core follows parent hashes through `known`. Correct hashes guarantee that this walk ends.
    for (const [hash, { block }] of s.known) assert(hash === hexOf(block.hash), 'a block is known by its hash');
  } catch (error) {
    // This software never writes such a keyframe, but a bad file must not crash the process.
    return { refused: 'keyframe-malformed', problem: String(error) };
  }
  return wakeAt;
}

function load(part: KeyframePart, fields: unknown): void {
  if (part.load === undefined) Object.assign(part, fields);
  else part.load(fields);
}

const isObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null;
const fieldNamesOf = (value: unknown): string[] => (isObject(value) ? Object.keys(value) : []);

function mismatchedFieldNames(value: unknown, expected: readonly string[]): string[] {
  const actual = fieldNamesOf(value);
  return [...expected.filter((name) => !actual.includes(name)), ...actual.filter((name) => !expected.includes(name))];
}
