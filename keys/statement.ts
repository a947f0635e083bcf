// Decides which bytes a key may sign as a statement: a message that binds nobody, such as a status, a fetch or a
// handshake. The vote guard signs a statement at once, without a durable mark, and so does a client's signer.
//
// That path must not become a way around the guard. So this file refuses every kind of message that binds, and any
// bytes that begin with the domain tag of a vote or a bundle.

import type { Bytes } from '../crypto/bytes.ts';
import { domainTag } from '../protocol/base/layout.ts';
import { type Kind, kindNumbers } from '../protocol/wire/kinds.ts';
import { GuardRefusal } from './errors.ts';

/** The bytes that a frame of this chain signs: a domain tag of their own, the chain, the kind and the payload. */
export type FrameSigningBytes = (kind: Kind, payload: Bytes) => Bytes;

/**
 * Kinds that bind the sender or have their own layout.
 * They are signed only as a pledge, as a proposal or by signBundle.
 */
const bindingKinds: ReadonlySet<string> = new Set([
  'prepare',
  'commit',
  'checkpoint',
  'view-change',
  'new-view',
  'promise',
  'accepted',
  'configured',
  'fast-accepted',
  'vote',
  'appended',
  'pre-prepare',
  'compact-block',
  'submit',
]);

const voteTag = domainTag('synod-v1:vote');
const bundleTag = domainTag('synod-v1:bundle');
const newline = 10;

/**
 * [GRD-11] Returns the bytes to sign. The kind must be known and non-binding, and the bytes must not look like a vote
 * or a bundle. The bytes are checked because `frameBytes` comes from outside.
 * @throws GuardRefusal guard-binding-kind, guard-unknown-kind
 */
export function checkedStatementBytes(frameBytes: FrameSigningBytes, kind: string, payload: Bytes): Bytes {
  if (bindingKinds.has(kind)) throw new GuardRefusal('guard-binding-kind', { kind });
  if (!isMessageKind(kind)) throw new GuardRefusal('guard-unknown-kind', { kind });
  const bytes = frameBytes(kind, payload);
  assertNotVoteOrBundle(kind, bytes);
  return bytes;
}

/** Refuses bytes in the layout of a vote or a bundle. Those have their own signing functions. */
export function assertNotVoteOrBundle(kind: string, bytes: Bytes): void {
  if (startsWith(bytes, voteTag) || startsWith(bytes, bundleTag))
    throw new GuardRefusal('guard-binding-kind', { kind });
}

/**
 * A checkpoint note is text that ends with a newline; a frame starts with a zero-padded tag. Neither can be the other.
 */
export function assertCheckpointNote(bytes: Bytes): void {
  if (bytes.at(-1) !== newline || bytes.includes(0))
    throw new GuardRefusal('guard-binding-kind', { kind: 'checkpoint' });
}

function startsWith(bytes: Bytes, tag: Bytes): boolean {
  return bytes.length >= tag.length && tag.every((byte, i) => bytes[i] === byte);
}

function isMessageKind(kind: string): kind is Kind {
  return Object.hasOwn(kindNumbers, kind);
}
