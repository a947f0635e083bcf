// The types that a client takes from a ledger's class. This file has no code that runs.
//
// A ledger names two types, as in `extends Ledger<Stored, Body>`: what its keys hold, and what its users should send.
// The types of values and events come from the return types of its methods, which the compiler holds against the code.
// A client imports the class as a type only, so nothing of the server gets into a page.
//
// `Body` helps an honest sender, and binds nobody. A stranger can sign any JSON, so `apply` never gets that type.
// Without a class, every type here is as wide as possible.

declare const patterns: unique symbol;

/**
 * The values of a ledger, by the patterns of their keys. A key that fits no pattern holds `unknown`.
 *
 * @example
 * ```ts
 * import type { ByKey } from 'synod-client';
 *
 * export type Stored = ByKey<{ [seat: `seat/${string}`]: { owner: string }; sold: number }>;
 * ```
 */
export interface ByKey<Patterns> {
  readonly [patterns]: Patterns;
}

/** The type of the value at a key. `Stored` is a {@link ByKey}, or one type for all keys. */
export type ValueAt<Stored, Key> = [Stored] extends [ByKey<infer Patterns>] ? FieldOr<Patterns, Key, unknown> : Stored;

type FieldOr<Type, Key, Otherwise> = Key extends keyof Type ? Type[Key] : Otherwise;
/** The type of a field in those members of a union that have it. */
type FieldIn<Union, Key> = Union extends unknown ? FieldOr<Union, Key, never> : never;
type EffectOf<L, Method> = Returned<FieldIn<L, Method>>;
type Returned<Method> = Method extends (...args: never[]) => infer Effect ? Effect : never;
/** The base class declares these methods as optional, so a required one is the ledger's own. */
type OwnMethods<L> = { [Name in 'begin' | 'timer']: L extends Record<Name, unknown> ? Name : never }['begin' | 'timer'];

/** The body that the users of this ledger send. */
export type BodyOf<L> = L extends { ledgerTypes: { body: infer Body } } ? Body : Readonly<Record<string, unknown>>;

/** The type of the value that this ledger keeps at a key. A type that the caller has given comes first. */
export type StoredAt<L, Key, Given = never> = [Given] extends [never] ? ValueAt<StoredOf<L>, Key> : Given;
type StoredOf<L> = L extends { ledgerTypes: { stored: infer Stored } } ? Stored : unknown;

/** A fate or an outcome, with the `value` and the `events` that this ledger's methods return. */
export type Typed<Fate, L, Method = 'apply' | OwnMethods<L>> = unknown extends L
  ? Fate
  : WithEffect<Fate, EffectOf<L, Method>>;

type WithEffect<Fate, Effect> = Fate extends { number: number }
  ? Omit<Fate, 'value' | 'events'> & {
      readonly value?: FieldIn<Effect, 'value'>;
      readonly events?: FieldIn<Effect, 'events'>;
    }
  : Fate;
