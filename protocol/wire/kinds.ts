// The kinds of frames and their numbers (docs/reference/wire.md, "Kinds"). A number is never used again for another
// kind. The functions below classify a kind by its range, so a new kind needs a number in the right one:
//   1 to 15   all protocols        48 to 55  Raft                   96 to 127  from a node to a client
//   16 to 31  PBFT                 56 to 63  Paxos and Raft: reads  from 128   the handshake
//   32 to 47  Paxos                64 to 95  from a client

import { isByzantine, type Protocol } from '../base/modes.ts';
import type { ClientMessage, GatewayMessage } from './client-messages.ts';
import type { ReplicaMessage } from './replica-messages.ts';

export const kindNumbers = {
  status: 1,
  'fetch-blocks': 3,
  blocks: 4,
  'fetch-block': 5,
  'block-data': 6,
  checkpoint: 7,
  'fetch-checkpoint': 8,
  'checkpoint-proof': 9,
  'fetch-state': 10,
  'state-chunk': 11,
  batch: 14,
  ack: 15,
  'pre-prepare': 16,
  prepare: 17,
  commit: 18,
  'view-change': 19,
  'new-view': 20,
  'fetch-standing': 21,
  standing: 22,
  'compact-block': 23,
  'shown-votes': 24,
  distances: 25,
  echo: 26,
  'paxos-prepare': 32,
  promise: 33,
  accept: 34,
  accepted: 35,
  reject: 36,
  configure: 37,
  configured: 38,
  'open-round': 39,
  'fast-accept': 40,
  'fast-accepted': 41,
  'take-over': 42,
  'accept-again': 43,
  'value-missing': 44,
  'request-vote': 48,
  vote: 49,
  'append-entries': 50,
  appended: 51,
  'raft-reject': 52,
  'timeout-now': 53,
  'read-query': 56,
  'read-reply': 57,
  submit: 64,
  follow: 65,
  credit: 66,
  'query-head': 67,
  'query-bundle': 68,
  'query-epochs': 69,
  'query-checkpoint': 70,
  'query-state': 71,
  'query-app': 72,
  'query-explain': 73,
  'query-detail': 74,
  'query-proof': 75,
  'follow-app': 76,
  challenge: 77,
  'query-notices': 78,
  notices: 79,
  admissions: 96,
  receipts: 97,
  'follow-blocks': 98,
  'follow-end': 99,
  head: 100,
  epochs: 101,
  'checkpoint-here': 102,
  'state-here': 103,
  'app-here': 104,
  'app-statement': 105,
  'explain-here': 106,
  confirmation: 107,
  'notices-here': 108,
  hello: 128,
  auth: 129,
  rekey: 130,
  'new-epoch': 131,
} as const satisfies Record<ReplicaKind | GatewayKind | HandshakeKind, number>;

export type ReplicaKind = ReplicaMessage['kind'];
export type GatewayKind = ClientMessage['kind'] | GatewayMessage['kind'];
export type HandshakeKind = 'hello' | 'auth' | 'rekey' | 'new-epoch';
export type Kind = keyof typeof kindNumbers;

// The cast: Object.entries forgets the type of the keys, which is Kind by construction.
const kindByNumber = new Map(Object.entries(kindNumbers).map(([kind, number]) => [number as number, kind as Kind]));

export function kindOfNumber(number: number): Kind | undefined {
  return kindByNumber.get(number);
}

/** The first number of each range of kinds. Those between replicas come before all three. */
const FIRST_FROM_CLIENT = 64;
const FIRST_TO_CLIENT = 96;
const FIRST_HANDSHAKE = 128;

/** True for the kinds that only replicas send to each other. */
export function isReplicaKind(kind: Kind): kind is ReplicaKind {
  return kindNumbers[kind] < FIRST_FROM_CLIENT;
}

/** The upper four bits of the numbers of each protocol's own kinds. */
const familyOf: Record<Protocol, number> = {
  pbft: 1,
  'basic-paxos': 2,
  'multi-paxos': 2,
  'cheap-paxos': 2,
  'fast-paxos': 2,
  raft: 3,
};

/** All crash-fault protocols share the replica kinds from this number on. */
const CRASH_FAULT = 56;

/** [CFT-W-1] True if this protocol uses the kind: a shared one (below 16), or one of its own. */
export function isKindOfProtocol(protocol: Protocol | undefined, kind: ReplicaKind): boolean {
  if (kindNumbers[kind] >= CRASH_FAULT) return !isByzantine(protocol ?? 'pbft');
  const family = kindNumbers[kind] >> 4;
  return family === 0 || family === familyOf[protocol ?? 'pbft'];
}

/** True for the kinds that a client sends to a replica. */
export function isClientKind(kind: Kind): kind is ClientMessage['kind'] {
  return kindNumbers[kind] >= FIRST_FROM_CLIENT && kindNumbers[kind] < FIRST_TO_CLIENT;
}

/** True for the kinds that open a connection, or that change its keys or epochs. */
export function isHandshakeKind(kind: Kind): kind is HandshakeKind {
  return kindNumbers[kind] >= FIRST_HANDSHAKE;
}

/** True for the kinds that a replica sends to a client. */
export function isGatewayKind(kind: Kind): kind is GatewayMessage['kind'] {
  return kindNumbers[kind] >= FIRST_TO_CLIENT && kindNumbers[kind] < FIRST_HANDSHAKE;
}
