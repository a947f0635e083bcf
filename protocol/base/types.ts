// The basic types of every protocol. Read this file first in protocol/base/, which holds what all layers share and
// imports nothing from the rest of protocol/.
//
// A height, a view, an epoch and a replica id are all numbers, and swapping two of them in a call would compile. So
// each is branded: the compiler keeps them apart, and at run time they are plain numbers. The `as...` functions check
// nothing, so use them only for a number that was validated or computed.
//
// How they relate: a chain is a sequence of blocks, numbered by height. An epoch is a range of heights with one list of
// members. Within an epoch, each view has one primary. Heights continue across epochs, but views restart at 0, and a
// member's id may change. So a view or an id means nothing without its epoch.
//
// The other files:
//   modes.ts, quorum.ts                 the protocols, the faults that they tolerate, and the sizes of their quorums
//   certificate.ts, signature-cache.ts  what a vote signs, and a cache of verified signatures
//   layout.ts, msgpack.ts               the two encodings: fixed layouts for hashes and signatures, MessagePack for
//                                       messages
//   bounds.ts, versions.ts              how far replicas work ahead, and which formats this build knows
//   send-window.ts, requests.ts         flow control for sending and for catching up
//   assert.ts, printable.ts             invariants, and safe printing of a peer's text

import { type Bytes, toHex } from '../../crypto/bytes.ts';

declare const brand: unique symbol;
type Branded<T, Name extends string> = T & { readonly [brand]: Name };

/** A slot of the log. 0 is the genesis block; the first ordered block has height 1. An integer up to 2^53 - 1. */
export type Height = Branded<number, 'Height'>;
/** A period with one primary inside an epoch, from 0: a term in Raft, a ballot in Paxos. An integer up to 2^53 - 1. */
export type View = Branded<number, 'View'>;
/** A membership, protocol and parameter set, from 0. An integer up to 2^53 - 1. */
export type Epoch = Branded<number, 'Epoch'>;
/** The index of a replica in the member list of its epoch, from 0 to n - 1. */
export type ReplicaId = Branded<number, 'ReplicaId'>;
/** Milliseconds of a monotonic clock, for timers. The core receives them as an input and never reads a clock. */
export type Millis = Branded<number, 'Millis'>;
/**
 * Milliseconds since 1970-01-01 UTC by wall clocks, which may be wrong and are set: the time of a block
 * (engine/wall-clock.ts). The compiler keeps it away from timers, and keeps `Millis` out of blocks.
 */
export type WallTime = Branded<number, 'WallTime'>;
/** A SHA-256 digest: 32 bytes. */
export type Hash = Branded<Bytes, 'Hash'>;
/** A digest or a key as a map key: 64 characters of lower-case hex. */
export type Hex = Branded<string, 'Hex'>;

// Only these casts turn a plain number into a branded one. Callers have checked the range (schema) or computed it.
export const asHeight = (n: number): Height => n as Height;
export const asView = (n: number): View => n as View;
export const asEpoch = (n: number): Epoch => n as Epoch;
export const asReplicaId = (n: number): ReplicaId => n as ReplicaId;
export const asMillis = (n: number): Millis => n as Millis;
export const asWallTime = (n: number): WallTime => n as WallTime;
export const asHash = (bytes: Bytes): Hash => bytes as Hash;

export const next = {
  height: (h: Height): Height => (h + 1) as Height,
  view: (v: View): View => (v + 1) as View,
};
export const plus = {
  height: (h: Height, by: number): Height => (h + by) as Height,
  millis: (t: Millis, by: number): Millis => (t + by) as Millis,
};

/** A name and a key that may vote in an epoch. */
export interface Member {
  readonly id: ReplicaId;
  /** Shown to people; unique in the member list; [a-z0-9-], at most 32 characters. */
  readonly name: string;
  /** Ed25519 public key, 32 bytes, admitted by crypto's key rule. */
  readonly publicKey: Bytes;
  /**
   * The operator's public key, 32 bytes, admitted by the same rule. Its secret key stays offline and signs only epoch
   * changes. If absent, the member has no vote on those changes.
   */
  readonly operatorKey?: Bytes;
  /** The WebSocket URL that other members dial. If absent, they take it from their own configuration. */
  readonly address?: string;
  /** [GRANT-11] Set if the replica key may write only no-ops. The member still votes and reads. */
  readonly isSuspended?: true;
}

/** How many operator keys must sign to end an epoch: a number, or the protocol's quorum. */
export interface Policy {
  readonly signatures: number | 'quorum';
}

/** Returns a hash as a map key. */
export const hexOf = (hash: Hash): Hex => toHex(hash) as Hex; // toHex of 32 bytes is what Hex means

/** The value that a zod schema describes, read-only at every depth. */
export type JsonOf<Schema extends { readonly _zod: { readonly output: unknown } }> = DeepReadonly<
  Schema['_zod']['output']
>;
type DeepReadonly<Value> = Value extends object ? { readonly [Key in keyof Value]: DeepReadonly<Value[Key]> } : Value;
