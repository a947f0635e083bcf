// The result of a decoder for malformed bytes: a stable code, the kind of the message, and the field (WIRE-4). It is a
// value and not an exception, because an exception means a bug and stops the replica. A peer's bytes must not be able
// to do that.
//
// A refusal quotes none of those bytes, so it is safe to log. User-facing code turns it into a sentence.

import type { MsgpackRefusal } from '../base/msgpack.ts';
import type { Kind } from './kinds.ts';

export type WireCode =
  | 'frame-too-large'
  | 'frame-malformed'
  | 'frame-version'
  | 'frame-kind-unknown'
  | 'payload-malformed'
  | 'field-out-of-range'
  | 'block-body-mismatch'
  | 'bundle-too-large';

export interface WireRefusal {
  readonly refused: WireCode;
  /** The kind of the frame or stored value. Null if it could not be read. */
  readonly kind: Kind | StoredKind | null;
  /** The path of the field, such as `block.bundles.signature`. Empty if no single field is wrong. */
  readonly field: string;
  /** The rule of the MessagePack subset that the bytes break, or null. */
  readonly msgpack: MsgpackRefusal | null;
}

/** The kinds of values that are encoded for storage and have no frame of their own. */
export type StoredKind = 'bundle' | 'body' | 'block' | 'certificate' | CheckpointKind | 'evidence' | EpochKind;
type EpochKind = 'epoch' | 'control' | 'epoch-link';
type CheckpointKind = 'checkpoint-content' | 'checkpoint-certificate';

export function refuse(
  refused: WireCode,
  kind: Kind | StoredKind | null,
  field = '',
  msgpack: MsgpackRefusal | null = null,
): WireRefusal {
  return { refused, kind, field, msgpack };
}

/** True for a refusal. No other wire value has a `refused` field. */
export function isRefusal<T extends object>(value: T): value is Extract<T, { readonly refused: string }> {
  return 'refused' in value;
}
