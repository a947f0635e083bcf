// Reads typed fields from a decoded MessagePack array, by position, and checks the bounds of each (WIRE-8).
//
// A failed read returns a harmless value, such as 0 or an empty list, and records the first problem. So a decoder needs
// no check after each field, looks like the table in docs/reference/wire.md, and never throws. In return, the caller
// must look at `problem` before it uses the result. `decodeFields` of table.ts does that.

import { type Bytes, isBytes } from '../../crypto/bytes.ts';
import type { WireValue } from '../base/msgpack.ts';
import {
  asEpoch,
  asHash,
  asHeight,
  asReplicaId,
  asView,
  type Epoch,
  type Hash,
  type Height,
  type ReplicaId,
  type View,
} from '../base/types.ts';
import { copyBytes } from './bytes.ts';
import type { WireCode } from './refusal.ts';

/** The largest member list (chain/genesis.ts). */
export const MEMBERS_MAX = 128;

/** The first error, shared by all readers of one message. */
export class FirstError {
  first: { readonly code: WireCode; readonly field: string } | undefined;

  record(code: WireCode, field: string): void {
    this.first ??= { code, field };
  }
}

const nothing: readonly WireValue[] = [];
const zeros = new Uint8Array(64);

export class Fields {
  readonly #values: readonly WireValue[];
  readonly #path: string;
  readonly #problem: FirstError;
  #at = 0;

  private constructor(values: readonly WireValue[], path: string, problem: FirstError) {
    this.#values = values;
    this.#path = path;
    this.#problem = problem;
  }

  /** The fields of an array of exactly `count` values. */
  static of(value: WireValue | undefined, count: number, path: string, problem: FirstError): Fields {
    if (isArray(value) && value.length === count) return new Fields(value, path, problem);
    problem.record('payload-malformed', path);
    return new Fields(nothing, path, problem);
  }

  get problem(): FirstError {
    return this.#problem;
  }

  /** An integer from `min` to `max`, both allowed. */
  uint(name: string, max: number = Number.MAX_SAFE_INTEGER, min = 0): number {
    const value = this.#readNextValue();
    if (typeof value !== 'number') return this.#recordProblem('payload-malformed', name, 0);
    return value < min || value > max ? this.#recordProblem('field-out-of-range', name, 0) : value;
  }

  height(name: string, min = 0): Height {
    return asHeight(this.uint(name, Number.MAX_SAFE_INTEGER, min));
  }

  view(name: string, min = 0): View {
    return asView(this.uint(name, Number.MAX_SAFE_INTEGER, min));
  }

  epoch(name: string, min = 0): Epoch {
    return asEpoch(this.uint(name, Number.MAX_SAFE_INTEGER, min));
  }

  /** Reads an index below MEMBERS_MAX. verify/verify.ts checks that it names a member of this chain. */
  replica(name: string): ReplicaId {
    return asReplicaId(this.uint(name, MEMBERS_MAX - 1));
  }

  flag(name: string): boolean {
    const value = this.#readNextValue();
    return typeof value === 'boolean' ? value : this.#recordProblem('payload-malformed', name, false);
  }

  /** Reads the next value only if it is `true`, for a last field that is otherwise absent. */
  optionalFlag(): boolean {
    return this.#values[this.#at] === true && this.flag('');
  }

  /** Returns a view into the payload. Copy it to keep it. */
  bytes(name: string, min: number, max: number): Bytes {
    const value = this.#readNextValue();
    if (!isBytes(value)) return this.#recordProblem('payload-malformed', name, zeros);
    return value.length < min || value.length > max ? this.#recordProblem('field-out-of-range', name, zeros) : value;
  }

  /** A copy of exactly `size` bytes. */
  copiedBytes(name: string, size: number): Bytes {
    return copyBytes(this.bytes(name, size, size));
  }

  hash(name: string): Hash {
    return asHash(this.copiedBytes(name, 32));
  }

  /** Reads a string that matches `pattern`. The pattern must be anchored at both ends and must limit the length. */
  text(name: string, pattern: RegExp): string {
    const value = this.#readNextValue();
    if (typeof value !== 'string') return this.#recordProblem('payload-malformed', name, '');
    return pattern.test(value) ? value : this.#recordProblem('field-out-of-range', name, '');
  }

  /** True if the next value is bytes: some fields may be of two types. Reads nothing. */
  isBytes(): boolean {
    return isBytes(this.#values[this.#at]);
  }

  /** Returns null for nil. Otherwise calls `read` for the next value. */
  nullable<T>(read: (fields: Fields) => T): T | null {
    return this.#values[this.#at] === null ? this.#skipNull() : read(this);
  }

  /** One of these words. */
  oneOf<const W extends string>(name: string, words: readonly [W, ...W[]]): W {
    const value = this.#readNextValue();
    const word = words.find((candidate) => candidate === value);
    if (word !== undefined) return word;
    return this.#recordProblem(typeof value === 'string' ? 'field-out-of-range' : 'payload-malformed', name, words[0]);
  }

  /** A nested array of exactly `count` fields. */
  tuple(name: string, count: number): Fields {
    return Fields.of(this.#readNextValue(), count, this.#fieldPath(name), this.#problem);
  }

  /** Returns null for nil. Otherwise calls `read` for a nested array of `count` fields. */
  optional<T>(name: string, count: number, read: (fields: Fields) => T): T | null {
    return this.#values[this.#at] === null ? this.#skipNull() : read(this.tuple(name, count));
  }

  /** A list of arrays of `count` fields each. */
  tuples<T>(
    name: string,
    { max, min = 0 }: ListBounds,
    count: number,
    read: (fields: Fields, index: number) => T,
  ): T[] {
    const list = this.#readList(name, min, max);
    const path = this.#fieldPath(name);
    const out: T[] = [];
    for (const [index, value] of list.entries()) {
      if (this.#problem.first !== undefined) return out;
      out.push(read(Fields.of(value, count, path, this.#problem), index));
    }
    return out;
  }

  /** A list of arrays, each with as many fields as `read` takes from it. */
  lists<T>(name: string, { max, min = 0 }: ListBounds, read: (fields: Fields, index: number) => T): T[] {
    const out: T[] = [];
    for (const value of this.#readList(name, min, max)) {
      if (this.#problem.first !== undefined) return out;
      const item = new Fields(isArray(value) ? value : nothing, this.#fieldPath(name), this.#problem);
      out.push(read(item, out.length));
      if (!isArray(value) || item.#at !== value.length)
        this.#problem.record('payload-malformed', this.#fieldPath(name));
    }
    return out;
  }

  /** A list of plain values, each read by one call. */
  values<T>(name: string, { max, min = 0 }: ListBounds, read: (fields: Fields) => T): T[] {
    const list = this.#readList(name, min, max);
    const items = new Fields(list, this.#path, this.#problem);
    const out: T[] = [];
    while (out.length < list.length && this.#problem.first === undefined) out.push(read(items));
    return out;
  }

  #readList(name: string, min: number, max: number): readonly WireValue[] {
    const value = this.#readNextValue();
    if (!isArray(value)) return this.#recordProblem('payload-malformed', name, nothing);
    return value.length < min || value.length > max ? this.#recordProblem('field-out-of-range', name, nothing) : value;
  }

  #readNextValue(): WireValue | undefined {
    this.#at += 1;
    return this.#values[this.#at - 1];
  }

  #skipNull(): null {
    this.#at += 1;
    return null;
  }

  #recordProblem<T>(code: WireCode, name: string, fallback: T): T {
    this.#problem.record(code, this.#fieldPath(name));
    return fallback;
  }

  #fieldPath(name: string): string {
    return this.#path === '' ? name : `${this.#path}.${name}`;
  }
}

export interface ListBounds {
  readonly max: number;
  readonly min?: number;
}

// Array.isArray does not narrow readonly arrays.
const isArray = (value: WireValue | undefined): value is readonly WireValue[] => Array.isArray(value);
