// The state that all crash-fault protocols share, mostly about decided blocks. It extends engine/state.ts, and
// crash/core.ts owns it as `s`. Each protocol keeps its undecided slots and its leader in fields of its own.
//
// The state is not durable: a restart rebuilds it from the log. Under PBFT `chain` holds blocks that the replica has
// voted for. Here `chain` is only a prediction, which binds nobody and may be dropped at any time.

import { horizonAbove } from '../base/bounds.ts';
import { mainMemberIds } from '../base/modes.ts';
import { SendWindow } from '../base/send-window.ts';
import { asHeight, type Hash, type Height, type Hex, type Millis, type ReplicaId } from '../base/types.ts';
import type { CatchUp } from '../engine/catch-up.ts';
import type { ChainState, Extension } from '../engine/chain-state.ts';
import type { CoreOptions } from '../engine/start.ts';
import { type EngineState, newPeer, newSharedState, type SharedPeer } from '../engine/state.ts';
import type { EpochDocument } from '../epoch/document.ts';
import { Reads } from './reads.ts';
import type { Leaderships } from './step-down.ts';
import { type LeaderSuspicion, newSuspicion } from './suspicion-state.ts';

export interface CrashState extends EngineState {
  /** [LINK-2] The leader that has the sent bundles, and when they are checked next. Null sends them all again. */
  readonly forwarded: { to: ReplicaId | null; repeatAt: number };
  // ---- decided
  /** Always null: a peer that serves a decided block is trusted, so no certificate runs ahead of the chain state. */
  readonly headCertificate: null;

  // ---- undecided
  /**
   * The leader's prediction of the blocks above the head, one per proposed slot, without gaps. The mempool picks
   * bundles on top of these. Dropped if a different value is chosen.
   */
  chain: Extension[];
  /** The values that the blocks of `chain` are made of. */
  chainValueHashes: Hash[];
  /** Set during a leadership transfer. Nothing new is proposed meanwhile. */
  transfer: LeadershipTransfer | null;
  readonly feed: ProposerFeed;
  readonly suspicion: LeaderSuspicion;
  /** Only for diagnostics. */
  readonly leaderships: Leaderships;

  // ---- mempool and timers
  readonly peers: Map<ReplicaId, SharedPeer>;
  /** Reads of local clients and, at a leader, of followers. */
  readonly reads: Reads;
  /** When a peer last connected. It is then asked again for its promise or vote. */
  peerConnectedAt: Millis;
  resentAt: Millis;
  /** When there was last nothing to retransmit. Keeps a new message from being retransmitted at once. */
  idleAt: Millis;
}

/** A leadership transfer in progress (leadership-transfer.ts). */
export interface LeadershipTransfer {
  readonly to: ReplicaId;
  readonly since: Millis;
}

/** A proposer's measurements of its uplink (flow-control.ts). */
export interface ProposerFeed {
  /** The keys are slots. */
  readonly window: SendWindow;
  /** The replicas that keep the log, without this one. */
  readonly followers: readonly ReplicaId[];
  /** When the last value arrived. */
  deliveredAt: Millis;
  /** Recent bytes, and the time for which they kept the uplink busy. Older ones count less. */
  busy: { readonly bytes: number; readonly ms: number };
  /** The decided heights at the last two marks, which are 2 T apart. */
  marks: { readonly at: Millis; readonly last: Height; readonly before: Height };
  /** Paxos, by slot: the last value that was sent, and the peers that have been sent its hash since. */
  readonly sent: Map<Height, { readonly hash: Hex; readonly probed: Set<ReplicaId> }>;
}

export function newState(
  options: CoreOptions,
  inherited: ChainState | null,
  now: Millis,
  catchUp: CatchUp,
): CrashState {
  const shared = newSharedState(options, inherited, now, catchUp);
  return {
    ...shared,
    chainValueHashes: [],
    transfer: null,
    feed: newFeed(shared.chainState.document, shared.self, now),
    suspicion: newSuspicion(now),
    leaderships: { latest: null, previous: null },
    forwarded: { to: null, repeatAt: 0 },
    peers: new Map(shared.members.filter(({ id }) => id !== shared.self).map(({ id }) => [id, newPeer()])),
    reads: new Reads(),
    peerConnectedAt: now,
    resentAt: now,
    idleAt: now,
  };
}

function newFeed(document: EpochDocument, self: ReplicaId, now: Millis): ProposerFeed {
  return {
    window: new SendWindow(),
    followers: mainMemberIds(document).filter((id) => id !== self),
    deliveredAt: now,
    busy: { bytes: 0, ms: 0 },
    marks: { at: now, last: asHeight(0), before: asHeight(0) },
    sent: new Map(),
  };
}

export function getOrAddPeer({ peers }: CrashState, replica: ReplicaId): SharedPeer {
  let peer = peers.get(replica);
  if (peer === undefined) {
    peer = newPeer();
    peers.set(replica, peer);
  }
  return peer;
}

/** Counts this replica and the peers from which a message arrived within `ms`. */
export function countActiveWithin({ peers, now }: CrashState, ms: number): number {
  let heard = 1;
  for (const { connected, heardAt } of peers.values())
    if (connected && heardAt !== null && now - heardAt <= ms) heard += 1;
  return heard;
}

/** Slots above this height are ignored. */
export const horizonOf = ({ chainState, parameters }: Pick<CrashState, 'chainState' | 'parameters'>): Height =>
  horizonAbove(chainState.height, parameters);
