// The building blocks from which layouts.ts describes messages. A layout lists the fields of a value in their order on
// the wire, each with its bounds. One layout drives both the encoder and the decoder, so the two cannot disagree.
//
// For example, `new Tuple({ epoch: epochField(), height: heightField(1), hash })` writes the array [epoch, height,
// hash]. It reads only an array of exactly those three values, with a height of at least 1 and a hash of 32 bytes.

import type { Bytes } from '../../crypto/bytes.ts';
import { decodeMsgpack, type ScanLimits, type WireValue } from '../base/msgpack.ts';
import { copyBytes } from './bytes.ts';
import { Fields, FirstError, type ListBounds } from './fields.ts';
import { refuse, type WireRefusal } from './refusal.ts';

export interface Field<T, Before = unknown> {
  /** Reads the next value of `f`. `before` holds the fields that were read earlier, for bounds that depend on them. */
  read(f: Fields, name: string, before: Before): T;
  write(value: T): WireValue;
}

/** Every field of M, in the order of the wire. A message's kind is in its frame. */
export type Layout<M> = { readonly [K in Exclude<keyof M, 'kind'>]: Field<M[K], M> };

/** A field that is written as it is. */
export const scalarField = <T extends WireValue, B = unknown>(read: Field<T, B>['read']): Field<T, B> => ({
  read,
  write: (value) => value,
});

export const epochField = (min = 0) => scalarField((f, name) => f.epoch(name, min));
export const viewField = (min = 0) => scalarField((f, name) => f.view(name, min));
export const heightField = (min = 0) => scalarField((f, name) => f.height(name, min));
export const uintField = (max?: number, min = 0) => scalarField((f, name) => f.uint(name, max, min));
export const replica = scalarField((f, name) => f.replica(name));
export const flag = scalarField((f, name) => f.flag(name));
export const hash = scalarField((f, name) => f.hash(name));
export const bytesField = (min: number, max = min) =>
  scalarField<Bytes>((f, name) => copyBytes(f.bytes(name, min, max)));
export const enumField = <const W extends string>(words: readonly [W, ...W[]]) =>
  scalarField((f, name) => f.oneOf(name, words));

export const nullable = <T>(field: Field<T>): Field<T | null> => ({
  read: (f, name) => f.nullable((item) => field.read(item, name, null)),
  write: (value) => (value == null ? null : field.write(value)),
});

export const listField = <T>(field: Field<T>, bounds: ListBounds): Field<readonly T[]> => ({
  read: (f, name) => f.values(name, bounds, (item) => field.read(item, name, null)),
  write: (values) => values.map((value) => field.write(value)),
});

/** An array with one value for each field of the layout. */
export class Tuple<M> implements Field<M> {
  readonly #fields: readonly (readonly [name: string, field: Field<unknown>])[];

  constructor(layout: Layout<M>) {
    this.#fields = Object.entries<Field<unknown>>(layout);
  }

  get length(): number {
    return this.#fields.length;
  }

  read(f: Fields, name: string): M {
    return this.readInline(f.tuple(name, this.length));
  }

  /** Reads the fields from the array that `f` is in, and adds them to `into`. */
  readInline(f: Fields, into: Record<string, unknown> = {}): M {
    for (const [name, field] of this.#fields) {
      const value = field.read(f, name, into);
      if (value !== undefined) into[name] = value;
    }
    return into as M; // the layout names every field
  }

  write(value: M): WireValue[] {
    return this.#fields.map(([name, field]) => field.write(value[name as keyof M]));
  }

  /** Decodes untrusted bytes that hold exactly this array. Never throws. */
  decode(kind: WireRefusal['kind'], encoded: Bytes, limits: ScanLimits, into?: { kind: string }): M | WireRefusal {
    return decodeFields(kind, encoded, limits, this.length, (f) => this.readInline(f, into));
  }
}

/**
 * [WIRE-12] Decodes an array of exactly `count` fields, and returns the first problem if there is one. Never throws.
 */
export function decodeFields<T>(
  kind: WireRefusal['kind'],
  encoded: Bytes,
  limits: ScanLimits,
  count: number,
  read: (f: Fields) => T,
): T | WireRefusal {
  const decoded = decodeMsgpack(encoded, limits);
  if ('refused' in decoded) return refuse('payload-malformed', kind, '', decoded.refused);

  const problem = new FirstError();
  const value = read(Fields.of(decoded.value, count, '', problem));
  return problem.first === undefined ? value : refuse(problem.first.code, kind, problem.first.field);
}
