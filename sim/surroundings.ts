// What a simulated replica asks of the cluster around it, and where a crash may strike it.

import type { Bytes } from '../crypto/bytes.ts';
import type { ReplicaId } from '../protocol/base/types.ts';
import type { Block } from '../protocol/chain/block.ts';
import type { Genesis } from '../protocol/chain/genesis.ts';
import type { Audience, Ready } from '../protocol/core.ts';
import type { Witness } from '../protocol/engine/crash-proof.ts';
import type { CertifiedState } from '../protocol/engine/observer.ts';
import type { CertifiedBlock, ReplicaMessage, Signed, Verified } from '../protocol/wire/replica-messages.ts';
import type { SimDisk } from './disk.ts';
import type { SimReplica } from './replica.ts';
import type { Timeline } from './timeline.ts';

/** What a replica asks of the cluster around it. */
export interface Surroundings {
  readonly timeline: Timeline;
  readonly genesis: Genesis;
  /** Returns an empty disk. Default: a plain SimDisk. */
  readonly diskOf?: ((replica: ReplicaId, world: Surroundings) => SimDisk) | undefined;
  /** In milliseconds, a new draw for each write. */
  writeMs(replica: ReplicaId): number;
  /** `payload`: of the message, if it is encoded already. `bytes`: what the guard lets the replica sign. */
  sign<M extends ReplicaMessage>(replica: ReplicaId, message: M, payload?: Bytes, bytes?: Bytes): Verified<M>;
  /** The same with its sender's number in the epoch of this replica; null: nobody there has the key. */
  heard(replica: SimReplica, signed: Signed<ReplicaMessage>): Signed<ReplicaMessage> | null;
  /** As protocol/verify/verify.ts says; null: refused, and counted. */
  verify(replica: ReplicaId, signed: Signed<ReplicaMessage>): Verified<ReplicaMessage> | null;
  /** Decoded and verified from bytes; null: refused, and counted. */
  verifyBytes(replica: ReplicaId, bytes: Bytes): Verified<ReplicaMessage> | null;
  /** Its word that a block is decided. */
  signDecided(replica: ReplicaId, place: Parameters<Witness['sign']>[0]): Bytes;
  /** `to` are members of the sender's epoch. */
  send(from: SimReplica, to: Audience, signed: Signed<ReplicaMessage>): void;
  /** `to` is whoever has asked. */
  answer(from: SimReplica, to: ReplicaId, signed: Signed<ReplicaMessage>): void;
  /** Certified blocks from this height on, as some replica serves them; often none. */
  blocksFor(replica: SimReplica, from: number): readonly CertifiedBlock[];
  /** It has verified such a block, and keeps it. */
  followed(replica: SimReplica, block: Block): void;
  /** A stable checkpoint above this height with its state, as some replica serves it; null: nobody in reach. */
  checkpointFor(replica: SimReplica, above: number): CertifiedState | null;
  /** The latest epoch that somebody in reach can prove; its own, where nobody knows a later one. */
  latestEpochFor(replica: SimReplica): number;
  /** The epoch of this replica has ended, and the next one has begun here: a core of its own, and new connections. */
  began(replica: SimReplica): void;
  /** Its core is told of this pledge of its own, and counts it from now on. */
  counted(replica: SimReplica, signed: Signed<ReplicaMessage>): void;
  /** A Ready, once its messages are on their way. */
  observe(replica: SimReplica, ready: Ready): void;
  /** The core threw. */
  broke(replica: SimReplica, error: unknown): void;
  /** A moment at which an armed crash may strike. True: it did. */
  strikes(replica: SimReplica, point: CrashPoint): boolean;
}

/** Where between the steps of a write a process may end. */
export type CrashPoint = 'write-begun' | 'log-written' | 'guard-written' | 'spoken' | 'epoch-ended';

/** What becomes of the writes that a crash interrupts. */
export interface Interrupted {
  readonly log: 'lost' | 'kept';
  readonly guard: 'lost' | 'kept';
}
