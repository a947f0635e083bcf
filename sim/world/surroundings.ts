// The interface between a simulated replica and its cluster, and the points at which it may crash.

import type { Bytes } from '../../crypto/bytes.ts';
import type { ReplicaId } from '../../protocol/base/types.ts';
import type { Block } from '../../protocol/chain/block.ts';
import type { Genesis } from '../../protocol/chain/genesis.ts';
import type { Audience, Ready } from '../../protocol/core.ts';
import type { BlockSigner } from '../../protocol/engine/crash-proof.ts';
import type { FetchedState } from '../../protocol/engine/observer.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import type { CertifiedBlock, ReplicaMessage, SignedMessage, Verified } from '../../protocol/wire/replica-messages.ts';
import type { SimDisk } from './disk.ts';
import type { SimReplica } from './replica.ts';
import type { EventQueue } from './timeline.ts';

export interface Surroundings {
  readonly timeline: EventQueue;
  readonly genesis: Genesis;
  /** Returns an empty disk. Default: a plain SimDisk. */
  readonly diskOf?: ((replica: ReplicaId, world: Surroundings) => SimDisk) | undefined;
  /** In milliseconds, a new draw for each write. */
  writeMs(replica: ReplicaId): number;
  /** `payload`: of the message, if it is encoded already. `bytes`: what the guard lets the replica sign. */
  sign<M extends ReplicaMessage>(replica: ReplicaId, message: M, payload?: Bytes, bytes?: Bytes): Verified<M>;
  /** Returns the message with its sender's number in this replica's epoch. Null if no member of that epoch has the key. */
  heard(replica: SimReplica, signed: SignedMessage<ReplicaMessage>): SignedMessage<ReplicaMessage> | null;
  /** Verifies with protocol/verify/verify.ts. On failure, records the refusal and returns null. */
  verify(replica: ReplicaId, signed: SignedMessage<ReplicaMessage>): Verified<ReplicaMessage> | null;
  /** Decodes and verifies. On failure, records the refusal and returns null. */
  verifyBytes(replica: ReplicaId, bytes: Bytes): Verified<ReplicaMessage> | null;
  /** Returns the replica's signature that a block is decided. */
  signDecided(replica: ReplicaId, place: Parameters<BlockSigner['sign']>[0]): Bytes;
  /** `to` are members of the sender's epoch. */
  send(from: SimReplica, to: Audience, signed: SignedMessage<ReplicaMessage>): void;
  /** `to` is the node that sent the request. */
  answer(from: SimReplica, to: ReplicaId, signed: SignedMessage<ReplicaMessage>): void;
  /** Certified blocks from this height on, as some replica serves them; often none. */
  blocksFor(replica: SimReplica, from: number): readonly CertifiedBlock[];
  /** Reports that the replica has verified and stored such a block. */
  followed(replica: SimReplica, block: Block): void;
  /** Returns a stable checkpoint above this height, with its state. Null if no reachable node has one. */
  checkpointFor(replica: SimReplica, above: number): FetchedState | null;
  /** Returns the latest epoch that this replica or a reachable node can prove. */
  latestEpochFor(replica: SimReplica): EpochDocument;
  /** Reports that the replica has begun a new epoch, with a new core and new connections. */
  began(replica: SimReplica): void;
  /** Reports that the core now counts its own pledge. */
  counted(replica: SimReplica, signed: SignedMessage<ReplicaMessage>): void;
  /** Reports a Ready, after its messages were sent. */
  observe(replica: SimReplica, ready: Ready): void;
  /** The core threw. */
  broke(replica: SimReplica, error: unknown): void;
  /** Reports a possible crash point. True if the replica crashed. */
  strikes(replica: SimReplica, point: CrashPoint): boolean;
}

/** The points of a write at which a process may crash. */
export type CrashPoint = 'write-begun' | 'log-written' | 'guard-written' | 'spoken' | 'epoch-ended';

/** The outcome of the writes that a crash interrupts. */
export interface InterruptedWrites {
  readonly log: 'lost' | 'kept';
  readonly guard: 'lost' | 'kept';
}
