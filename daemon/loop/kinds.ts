// Classifies the messages between replicas by their kind, for the inbox and the transport.
//
// The main distinction is the channel. Two peers have one connection for votes and one for bulk data, so that a vote
// never waits behind a block. Messages keep their order only within a channel. So a small message that must follow a
// large one is bulk too.

import type { Height } from '../../protocol/base/types.ts';
import type {
  BlockData,
  Blocks,
  CheckpointProof,
  FetchRequest,
  ReplicaMessage,
  StateChunk,
  Vote,
} from '../../protocol/wire/replica-messages.ts';

export type { FetchRequest };
/** The answer to a catch-up request. */
export type FetchAnswer = BlockData | Blocks | CheckpointProof | StateChunk;

/** Votes and other small frames overtake blocks and state, never the other way round. */
export type Channel = 'vote' | 'bulk';

const CHANNELS: Partial<Record<ReplicaMessage['kind'], Channel>> = {
  'pre-prepare': 'bulk',
  accept: 'bulk',
  'fast-accept': 'bulk',
  'accept-again': 'bulk', // it must not overtake its value (LINK-11)
  'append-entries': 'bulk',
  batch: 'bulk',
  blocks: 'bulk',
  'block-data': 'bulk',
  'state-chunk': 'bulk',
  'checkpoint-proof': 'bulk',
};
// Other keys give undefined.
export const channelOf = (kind: string | undefined): Channel => CHANNELS[kind as ReplicaMessage['kind']] ?? 'vote';

const RELAYABLE_KINDS = new Set([
  'new-view',
  'view-change',
  'prepare',
  'commit',
  'checkpoint',
  'batch',
  'compact-block',
]);

/** True for messages that any peer may relay, because their signatures prove them. */
export const isRelayable = (kind: ReplicaMessage['kind']): boolean => RELAYABLE_KINDS.has(kind);

export const isFetchRequest = (message: ReplicaMessage): message is FetchRequest => isFetchRequestKind(message.kind);

export function isFetchRequestKind(kind: string | undefined): boolean {
  return kind === 'fetch-block' || kind === 'fetch-blocks' || kind === 'fetch-checkpoint' || kind === 'fetch-state';
}

/** True for answers to requests. Certificates or a known digest prove them. */
export function isFetchAnswerKind(kind: string | undefined): boolean {
  return kind === 'blocks' || kind === 'block-data' || kind === 'checkpoint-proof' || kind === 'state-chunk';
}

export function isVote(message: ReplicaMessage): message is Vote {
  return message.kind === 'prepare' || message.kind === 'commit';
}

/** Returns the height of a proposal. Null for other messages. */
export function proposedHeightOf(message: ReplicaMessage): Height | null {
  if (message.kind === 'pre-prepare') return message.block.header.height;
  if (message.kind === 'compact-block') return message.header.height;
  if (message.kind === 'append-entries') return message.entry?.value.header.height ?? null;
  return message.kind === 'accept' || message.kind === 'fast-accept' ? message.value.header.height : null;
}
