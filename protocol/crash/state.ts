// What every crash-fault replica knows, whichever protocol it runs: the decided part and what serves it. What is undecided, and who leads, is
// the protocol's own. Nothing here is durable by itself.

import { horizonAbove } from '../base/bounds.ts';
import { checkpointQuorum, quorumsOf } from '../base/modes.ts';
import { asHeight, type Hash, type Height, type Millis, type ReplicaId } from '../base/types.ts';
import { CatchUp } from '../engine/catch-up.ts';
import { Checkpoints } from '../engine/checkpoints.ts';
import type { Extension, Ledger } from '../engine/ledger.ts';
import { Outbox } from '../engine/outbox.ts';
import { Pool } from '../engine/pool.ts';
import { Stalls } from '../engine/stalls.ts';
import { type CoreOptions, startOf } from '../engine/start.ts';
import type { Peer, SharedState } from '../engine/state.ts';
import { ownWall } from '../engine/wall-clock.ts';
import type { Status } from '../wire/replica-messages.ts';
import type { HandOver } from './leadership-transfer.ts';
import { Reads } from './reads.ts';

export interface CrashState extends SharedState {
  // ---- decided
  /** A decided block proves itself by who serves it: there is no certificate to run ahead with. */
  readonly headCertificate: null;

  // ---- undecided
  /**
   * A leader's guess of the blocks above the head, one for each slot that it has proposed, without a gap: what the pool is picked against.
   * Right as long as what it proposed is what is chosen; else it is thrown away.
   */
  chain: Extension[];
  /** The values that the blocks of `chain` are made of. */
  chainOf: Hash[];
  /** Of a leader that gives its place away: set until it has, or gives up. Nothing new is proposed meanwhile. */
  handOver: HandOver | null;

  // ---- pool and timers
  readonly peers: Map<ReplicaId, Peer>;
  /** Reads of users here, and of a leader's followers. */
  readonly reads: Reads;
  decidedAt: Millis;
  heartbeatAt: Millis;
  resentAt: Millis;
  /** When there was last nothing to say again: what is said for the first time after that is not said twice. */
  idleAt: Millis;
  sweptAt: Millis;
  handedOnAt: Millis;
}

export function newState(
  options: CoreOptions,
  inherited: Ledger | null,
  now: Millis,
  actions: ConstructorParameters<typeof CatchUp>[0],
): CrashState {
  const { self, sha256 } = options;
  const { ledger, genesis, epoch } = startOf(options, inherited);
  const quorums = quorumsOf(genesis);
  const { checkpointInterval } = genesis.parameters;
  const votes = { ...quorums, quorum: checkpointQuorum(genesis, quorums.quorum) };
  const peers = genesis.members.filter(({ id }) => id !== self);
  return {
    genesis,
    parameters: genesis.parameters,
    epoch,
    self,
    quorums,
    sha256,
    now,
    wallAheadMs: 0,
    stalls: new Stalls(now),
    out: new Outbox(),
    ledger,
    checkpoints: new Checkpoints(votes, checkpointInterval, ledger.document.start.height),
    catchUp: new CatchUp(actions),
    headCertificate: null,
    lowest: asHeight(1),
    diskLow: false,
    known: new Map(),
    chain: [],
    chainOf: [],
    handOver: null,
    pool: new Pool(),
    peers: new Map(
      peers.map(({ id }) => [id, { connected: false, heardAt: null, heard: null, status: null, wallAheadMs: null }]),
    ),
    reads: new Reads(),
    decidedAt: now,
    heartbeatAt: now,
    resentAt: now,
    idleAt: now,
    sweptAt: now,
    handedOnAt: now,
    mayPropose: true,
  };
}

export function peerOf({ peers }: CrashState, replica: ReplicaId): Peer {
  let peer = peers.get(replica);
  if (peer === undefined) {
    peer = { connected: false, heardAt: null, heard: null, status: null, wallAheadMs: null };
    peers.set(replica, peer);
  }
  return peer;
}

/** Replicas that have said something within `ms`, this one included. */
export function heardWithin({ peers, now }: CrashState, ms: number): number {
  let heard = 1;
  for (const { connected, heardAt } of peers.values())
    if (connected && heardAt !== null && now - heardAt <= ms) heard += 1;
  return heard;
}

/** What a heartbeat says. */
export function statusOf(s: CrashState, { view, active }: Pick<Status, 'view' | 'active'>): Status {
  const { epoch, ledger, checkpoints, lowest, diskLow } = s;
  const { height, head } = ledger;
  const stable = checkpoints.stableHeight;
  const time = ownWall(s);
  return { kind: 'status', epoch, view, active, height, hash: head.hash, stable, lowest, time, voting: true, diskLow };
}

/** Slots above this are not looked at. */
export const horizonOf = ({ ledger, parameters }: Pick<CrashState, 'ledger' | 'parameters'>): Height =>
  horizonAbove(ledger.height, parameters);
