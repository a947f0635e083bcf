// The state that all crash-fault protocols share, mostly about decided blocks. It extends engine/state.ts, and
// crash/core.ts owns it as `s`. Each protocol keeps its undecided slots and its leader in fields of its own.
//
// The state is not durable: a restart rebuilds it from the log. Under PBFT `chain` holds blocks that the replica has
// voted for. Here `chain` is only a prediction, which binds nobody and may be dropped at any time.

import { horizonAbove } from '../base/bounds.ts';
import { checkpointQuorum, quorumsOf } from '../base/modes.ts';
import { SendWindow } from '../base/send-window.ts';
import { asHeight, type Hash, type Height, type Millis, type ReplicaId } from '../base/types.ts';
import { UplinkBudget } from '../engine/budget.ts';
import { CatchUp } from '../engine/catch-up.ts';
import type { ChainState, Extension } from '../engine/chain-state.ts';
import { Checkpoints } from '../engine/checkpoints.ts';
import { CoreOutbox } from '../engine/outbox.ts';
import { Pacing } from '../engine/pacing.ts';
import { Paths } from '../engine/paths.ts';
import { Pool } from '../engine/pool.ts';
import { SendQueue } from '../engine/send-queue.ts';
import { noStalls } from '../engine/stalls.ts';
import { type CoreOptions, startOf } from '../engine/start.ts';
import type { SharedPeer, SharedState } from '../engine/state.ts';
import { ownWall } from '../engine/wall-clock.ts';
import type { Status } from '../wire/replica-messages.ts';
import { newFeed, type ProposerFeed } from './feed.ts';
import type { LeadershipTransfer } from './leadership-transfer.ts';
import { Reads } from './reads.ts';

export interface CrashState extends SharedState {
  /** [LINK-2] The leader that has the sent bundles, and when they are checked next. Null sends them all again. */
  readonly forwarded: { to: ReplicaId | null; repeatAt: number };
  // ---- decided
  /** Always null: a peer that serves a decided block is trusted, so no certificate runs ahead of the chain state. */
  readonly headCertificate: null;

  // ---- undecided
  /**
   * The leader's prediction of the blocks above the head, one per proposed slot, without gaps. The pool picks bundles
   * on top of these. Dropped if a different value is chosen.
   */
  chain: Extension[];
  /** The values that the blocks of `chain` are made of. */
  chainOf: Hash[];
  /** Set during a leadership transfer. Nothing new is proposed meanwhile. */
  transfer: LeadershipTransfer | null;
  readonly feed: ProposerFeed;

  // ---- pool and timers
  readonly peers: Map<ReplicaId, SharedPeer>;
  /** Reads of local clients and, at a leader, of followers. */
  readonly reads: Reads;
  heartbeatAt: Millis;
  resentAt: Millis;
  /** When there was last nothing to retransmit. Keeps a new message from being retransmitted at once. */
  idleAt: Millis;
  sweptAt: Millis;
}

export function newState(
  options: CoreOptions,
  inherited: ChainState | null,
  now: Millis,
  actions: ConstructorParameters<typeof CatchUp>[0],
): CrashState {
  const { self, sha256 } = options;
  const chainState = startOf(options, inherited);
  const { epoch, members, parameters } = chainState.document;
  const quorums = quorumsOf(chainState.document);
  const { checkpointInterval } = parameters;
  const votes = { ...quorums, quorum: checkpointQuorum(chainState.document, quorums.quorum) };
  const peers = members.filter(({ id }) => id !== self);
  return {
    members,
    parameters,
    epoch,
    self,
    quorums,
    sha256,
    now,
    wallAheadMs: 0,
    stalls: noStalls,
    out: new CoreOutbox(),
    chainState,
    checkpoints: new Checkpoints(votes, checkpointInterval, chainState.document.start.height),
    catchUp: new CatchUp(actions),
    headCertificate: null,
    lowest: asHeight(1),
    diskLow: false,
    known: new Map(),
    chain: [],
    chainOf: [],
    transfer: null,
    feed: newFeed(chainState.document, self, now),
    pool: new Pool(),
    queue: new SendQueue(),
    paths: new Paths(),
    budget: new UplinkBudget(),
    pacing: new Pacing(),
    forwarded: { to: null, repeatAt: 0 },
    uplink: new SendWindow(),
    peers: new Map(
      peers.map(({ id }) => [id, { connected: false, heardAt: null, heard: null, status: null, wallAheadMs: null }]),
    ),
    reads: new Reads(),
    decidedAt: now,
    heartbeatAt: now,
    resentAt: now,
    idleAt: now,
    sweptAt: now,
    mayPropose: true,
  };
}

export function peerOf({ peers }: CrashState, replica: ReplicaId): SharedPeer {
  let peer = peers.get(replica);
  if (peer === undefined) {
    peer = { connected: false, heardAt: null, heard: null, status: null, wallAheadMs: null };
    peers.set(replica, peer);
  }
  return peer;
}

/** Counts this replica and the peers from which a message arrived within `ms`. */
export function heardWithin({ peers, now }: CrashState, ms: number): number {
  let heard = 1;
  for (const { connected, heardAt } of peers.values())
    if (connected && heardAt !== null && now - heardAt <= ms) heard += 1;
  return heard;
}

/** Returns the heartbeat message. */
export function statusOf(s: CrashState, { view, active }: Pick<Status, 'view' | 'active'>): Status {
  const { epoch, chainState, checkpoints, lowest, diskLow } = s;
  const { height, head } = chainState;
  const stable = checkpoints.stableHeight;
  const time = ownWall(s);
  return {
    kind: 'status',
    epoch,
    view,
    active,
    height,
    hash: head.hash,
    stable,
    lowest,
    time,
    voting: true,
    diskLow,
    suspects: false,
  };
}

/** Slots above this height are ignored. */
export const horizonOf = ({ chainState, parameters }: Pick<CrashState, 'chainState' | 'parameters'>): Height =>
  horizonAbove(chainState.height, parameters);
