// Decides which bytes a key may sign as a statement: a message that binds nobody, such as a status, a fetch or a
// handshake. The vote guard signs a statement at once, without a durable mark, and so does a client's signer.
//
// That path must not become a way around the guard. So this file signs only the kinds that it lists as statements, and
// no bytes that begin with the domain tag of a vote or a bundle. A new kind does not compile until the list has it.

import type { Bytes } from '../crypto/bytes.ts';
import { domainTag } from '../protocol/base/layout.ts';
import type { Kind } from '../protocol/wire/kinds.ts';
import type { ReplicaPledge } from '../protocol/wire/replica-messages.ts';
import { GuardRefusal } from './errors.ts';

/** The bytes that a frame of this chain signs: a domain tag of their own, the chain, the kind and the payload. */
export type FrameSigningBytes = (kind: Kind, payload: Bytes) => Bytes;

/** Every pledge of the core must be listed as one, and no other kind can be. */
export type SigningPaths = {
  readonly [K in Kind]: K extends ReplicaPledge['kind'] ? 'pledge' : 'proposal' | 'bundle' | 'statement';
};

/** [GRD-11] How each kind of message is signed. Pledges, proposals and bundles bind their signer. */
const SIGNED_AS: SigningPaths = {
  status: 'statement',
  'fetch-blocks': 'statement',
  blocks: 'statement',
  'fetch-block': 'statement',
  'block-data': 'statement',
  checkpoint: 'pledge',
  'fetch-checkpoint': 'statement',
  'checkpoint-proof': 'statement',
  'fetch-state': 'statement',
  'state-chunk': 'statement',
  batch: 'statement',
  ack: 'statement',
  'pre-prepare': 'proposal',
  prepare: 'pledge',
  commit: 'pledge',
  'view-change': 'pledge',
  'new-view': 'pledge',
  'fetch-standing': 'statement',
  standing: 'statement',
  'compact-block': 'proposal',
  'shown-votes': 'statement',
  distances: 'statement',
  echo: 'statement',
  'paxos-prepare': 'statement',
  promise: 'pledge',
  accept: 'statement',
  accepted: 'pledge',
  reject: 'statement',
  configure: 'statement',
  configured: 'pledge',
  'open-round': 'statement',
  'fast-accept': 'statement',
  'fast-accepted': 'pledge',
  'take-over': 'statement',
  'accept-again': 'statement',
  'value-missing': 'statement',
  'request-vote': 'statement',
  vote: 'pledge',
  'append-entries': 'statement',
  appended: 'pledge',
  'raft-reject': 'statement',
  'timeout-now': 'statement',
  'read-query': 'statement',
  'read-reply': 'statement',
  submit: 'bundle',
  follow: 'statement',
  credit: 'statement',
  'query-head': 'statement',
  'query-bundle': 'statement',
  'query-epochs': 'statement',
  'query-checkpoint': 'statement',
  'query-state': 'statement',
  'query-app': 'statement',
  'query-explain': 'statement',
  'query-detail': 'statement',
  'query-proof': 'statement',
  'follow-app': 'statement',
  challenge: 'statement',
  'query-notices': 'statement',
  notices: 'statement',
  admissions: 'statement',
  receipts: 'statement',
  'follow-blocks': 'statement',
  'follow-end': 'statement',
  head: 'statement',
  epochs: 'statement',
  'checkpoint-here': 'statement',
  'state-here': 'statement',
  'app-here': 'statement',
  'app-statement': 'statement',
  'explain-here': 'statement',
  confirmation: 'statement',
  'notices-here': 'statement',
  hello: 'statement',
  auth: 'statement',
  rekey: 'statement',
  'new-epoch': 'statement',
};

const voteTag = domainTag('synod-v1:vote');
const bundleTag = domainTag('synod-v1:bundle');
const newline = 10;

/**
 * [GRD-11] Returns the bytes to sign. The kind must be known and non-binding, and the bytes must not look like a vote
 * or a bundle. The bytes are checked because `frameBytes` comes from outside.
 * @throws GuardRefusal guard-binding-kind, guard-unknown-kind
 */
export function checkedStatementBytes(frameBytes: FrameSigningBytes, kind: string, payload: Bytes): Bytes {
  if (!isMessageKind(kind)) throw new GuardRefusal('guard-unknown-kind', { kind });
  if (SIGNED_AS[kind] !== 'statement') throw new GuardRefusal('guard-binding-kind', { kind });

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
  return Object.hasOwn(SIGNED_AS, kind);
}
