// Describes a message between replicas in one line, such as `commit view 2 height 17 9f3a61c0`, for the traces of the
// simulator and of `synod node replay`. The line is for people and omits most fields, so nothing should parse it. It
// holds only numbers, hex digits and fixed words, so a peer cannot put text into it.

import { type Bytes, toHex } from '../../crypto/bytes.ts';
import type { Block } from '../chain/block.ts';
import type { ReplicaMessage } from './replica-messages.ts';

export function describeMessage(message: ReplicaMessage): string {
  const parts: string[] = [message.kind];
  if ('view' in message) parts.push(`view ${message.view}`);
  if ('ballot' in message) parts.push(`ballot ${message.ballot}`);
  if ('term' in message) parts.push(`term ${message.term}`);

  if (message.kind === 'pre-prepare' || message.kind === 'block-data') {
    const { height, bundleCount } = message.block.header;
    parts.push(`height ${height}, ${bundleCount} bundles`, shortHash(message.block.hash));
  } else if ('height' in message) parts.push(`height ${message.height}`);
  if (message.kind === 'prepare' || message.kind === 'commit') parts.push(shortHash(message.hash));
  if (message.kind === 'status' && !message.active) parts.push('between views');
  if (message.kind === 'status' && message.suspects) parts.push('suspects the primary');
  if (message.kind === 'batch') parts.push(`${message.bundles.length} bundles`);
  if (message.kind === 'compact-block')
    parts.push(`height ${message.header.height}, ${message.picks.length} bundles`, shortHash(message.hash));
  if (message.kind === 'blocks') parts.push(`${message.blocks.length} blocks`);
  if (message.kind === 'fetch-blocks') parts.push(`${message.from} to ${message.to}`);
  if (message.kind === 'fetch-state' || message.kind === 'state-chunk') parts.push(`chunk ${message.chunk}`);
  if (message.kind === 'checkpoint-proof') parts.push(`height ${message.checkpoint.height}`);

  const value = proposedValueOf(message);
  if (value !== null)
    parts.push(`slot ${value.header.height}, ${value.header.bundleCount} bundles`, shortHash(value.hash));
  if (message.kind === 'accepted' || message.kind === 'fast-accepted')
    parts.push(...message.positions.map(({ slot, hash }) => `slot ${slot} ${shortHash(hash)}`));
  if (message.kind === 'promise') parts.push(`decided ${message.decided}, ${message.accepted.length} accepted above`);
  if (message.kind === 'configure') parts.push(`members ${message.members.join(', ')} above ${message.cutoff}`);
  if (message.kind === 'open-round') parts.push(`from slot ${message.from}`);

  if (message.kind === 'request-vote') parts.push(`log ends at ${message.last} of term ${message.lastTerm}`);
  if (message.kind === 'vote') parts.push(`for ${message.candidate}`);
  if (message.kind === 'append-entries') parts.push(`after ${message.prev}, decided ${message.decided}`);
  if (message.kind === 'appended') parts.push(`up to ${message.match}`);
  if (message.kind === 'read-query' || message.kind === 'read-reply') parts.push(`round ${message.round}`);

  if (message.kind === 'view-change')
    parts.push(`prepared ${formatPosition(message.prepared)}, decided ${formatPosition(message.commit)}`);
  return parts.join(' ');
}

/** Returns the value that the message proposes for a slot, or null. */
export function proposedValueOf(message: ReplicaMessage): Block | null {
  if (message.kind === 'accept' || message.kind === 'fast-accept') return message.value;
  return message.kind === 'append-entries' ? (message.entry?.value ?? null) : null;
}

const formatPosition = (at: { readonly view: number; readonly height: number } | null): string =>
  at === null ? 'nothing' : `${at.height} in ${at.view}`;

/** Returns the first eight hex digits, which are enough to distinguish the hashes in one trace. */
export const shortHash = (hash: Bytes): string => toHex(hash.subarray(0, 4));
