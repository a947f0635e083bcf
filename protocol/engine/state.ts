// The part of its state that every core has. The functions in this folder take it as `s`, and pbft/state.ts and
// crash/state.ts extend it.
//
// `SharedState` shows the decided chain as read-only, and its output cannot vote. That is the type for the mempool, the
// budgets and the other optimisations. `EngineState` is the same object with write access, for the parts that decide.
//
// The state is in memory only. A change survives a crash only if a rule also puts a record or a pledge into `out`. A
// keyframe includes the fields by their names (recording/state-keyframe.ts).

import type { Sha256 } from '../../crypto/provider.ts';
import type { Certificate } from '../base/certificate.ts';
import { checkpointQuorum, isAuxiliaryIn, quorumsOf } from '../base/modes.ts';
import type { Quorums } from '../base/quorum.ts';
import { SendWindow } from '../base/send-window.ts';
import {
  asHash,
  asHeight,
  type Epoch,
  type Height,
  type Hex,
  type Member,
  type Millis,
  type ReplicaId,
} from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { Parameters } from '../chain/genesis.ts';
import type { StallsView } from '../explanation.ts';
import type { Status } from '../wire/replica-messages.ts';
import type { CatchUp } from './catch-up.ts';
import type { ChainState, Extension, ReadonlyChainState } from './chain-state.ts';
import { Checkpoints } from './checkpoints.ts';
import { Mempool } from './mempool.ts';
import { CoreOutput, type NonVotingOutput } from './output.ts';
import { noStalls } from './stalls.ts';
import { type CoreOptions, initialChainState } from './start.ts';
import { Pacing, Paths, SendQueue, UplinkBudget } from './traffic-state.ts';
import { ownWallTime } from './wall-clock.ts';

export interface SharedPeer {
  connected: boolean;
  heardAt: Millis | null;
  /** The kind of the last received message. */
  heard: string | null;
  status: Status | null;
  /** How far its wall clock is ahead of `now`, as of its last status. */
  wallAheadMs: number | null;
}

export interface SharedState {
  readonly members: readonly Member[];
  readonly parameters: Parameters;
  readonly epoch: Epoch;
  readonly self: ReplicaId;
  readonly quorums: Quorums;
  readonly sha256: Sha256;
  now: Millis;
  decidedAt: Millis;
  heartbeatAt: Millis;
  sweptAt: Millis;
  /** How far the wall clock is ahead of `now` (engine/wall-clock.ts). */
  readonly wallAheadMs: number;
  stalls: StallsView;
  readonly out: NonVotingOutput;
  readonly chainState: ReadonlyChainState;
  readonly checkpoints: Pick<Checkpoints, 'stable' | 'stableHeight' | 'anchorHeight' | 'lowestUnstable' | 'ownVotes'>;
  readonly catchUp: Pick<CatchUp, 'active' | 'trustedHeight' | 'explain' | 'requestBlockByHash' | 'wantedBlocks'>;
  /** The lowest height that the log still serves. */
  lowest: Height;
  /** True if this replica's disk is nearly full. */
  diskLow: boolean;
  /** Values and blocks above the decided head, by hash: proposed, accepted, fetched or recovered. */
  readonly known: ReadonlyMap<Hex, { readonly block: Block }>;
  readonly headCertificate: Certificate | null;
  readonly chain: readonly Extension[];
  readonly peers: ReadonlyMap<ReplicaId, SharedPeer>;
  readonly mempool: Mempool;
  readonly queue: SendQueue;
  readonly paths: Paths;
  readonly budget: UplinkBudget;
  readonly pacing: Pacing;
  /** The send window of this member's batches, by their flights. */
  readonly uplink: SendWindow;
  /** True after a bundle arrived or the chain advanced. Proposals wait for this flag instead of a timer. */
  mayPropose: boolean;
}

/** The shared state with write access to the decided chain and to the whole output. */
export interface EngineState extends SharedState {
  wallAheadMs: number;
  out: CoreOutput;
  readonly chainState: ChainState;
  readonly checkpoints: Checkpoints;
  readonly catchUp: CatchUp;
  readonly known: Map<Hex, { readonly block: Block; stored: boolean }>;
}

export const newPeer = (): SharedPeer => ({
  connected: false,
  heardAt: null,
  heard: null,
  status: null,
  wallAheadMs: null,
});

/** Returns the state at the start of an epoch, before anything is recovered from the log. It has no peers yet. */
export function newSharedState(options: CoreOptions, inherited: ChainState | null, now: Millis, catchUp: CatchUp) {
  const chainState = initialChainState(options, inherited);
  const { epoch, members, parameters, start } = chainState.document;
  const quorums = quorumsOf(chainState.document);
  const votes = { ...quorums, quorum: checkpointQuorum(chainState.document, quorums.quorum) };

  return {
    members,
    parameters,
    epoch,
    self: options.self,
    quorums,
    sha256: options.crypto.sha256,
    now,
    decidedAt: now,
    heartbeatAt: now,
    sweptAt: now,
    wallAheadMs: 0,
    stalls: noStalls,
    out: new CoreOutput(),
    chainState,
    checkpoints: new Checkpoints(votes, parameters.checkpointInterval, start.height),
    catchUp,
    lowest: asHeight(1),
    diskLow: false,
    known: new Map(),
    headCertificate: null,
    chain: [],
    peers: new Map(),
    mempool: new Mempool(),
    queue: new SendQueue(),
    paths: new Paths(),
    budget: new UplinkBudget(),
    pacing: new Pacing(),
    uplink: new SendWindow(),
    mayPropose: true,
  } satisfies EngineState;
}

/** Returns the heartbeat message, with the fields that only the protocol knows. */
export function buildStatus(s: SharedState, own: Pick<Status, 'view' | 'active' | 'voting' | 'suspects'>): Status {
  const { epoch, lowest, diskLow } = s;
  const { height, head, document } = s.chainState;

  // A main would take an auxiliary's skipped blocks for pruned ones, and skip them too (CHP-11).
  const hasSkippedHead = height > 0 && lowest > height && isAuxiliaryIn(document, s.self);
  const log = hasSkippedHead ? EMPTY_LOG : { height, hash: head.hash, stable: s.checkpoints.stableHeight, lowest };
  return { kind: 'status', epoch, ...log, time: ownWallTime(s), diskLow, ...own };
}

const EMPTY_LOG = { height: asHeight(0), hash: asHash(new Uint8Array(32)), stable: asHeight(0), lowest: asHeight(1) };
