// The part of its state that every core has. The functions in this folder take it as `s`, and pbft/state.ts and
// crash/state.ts extend it.
//
// The state is in memory only. A change survives a crash only if a rule also puts a record or a pledge into `out`. A
// snapshot includes the fields by their names (recording/state-snapshot.ts).

import type { Sha256 } from '../../crypto/provider.ts';
import type { Certificate } from '../base/certificate.ts';
import type { Quorums } from '../base/quorum.ts';
import type { SendWindow } from '../base/send-window.ts';
import type { Epoch, Height, Hex, Member, Millis, ReplicaId } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { Parameters } from '../chain/genesis.ts';
import type { StallsView } from '../explanation.ts';
import type { Status } from '../wire/replica-messages.ts';
import type { UplinkBudget } from './budget.ts';
import type { CatchUp } from './catch-up.ts';
import type { ChainState, Extension } from './chain-state.ts';
import type { Checkpoints } from './checkpoints.ts';
import type { CoreOutbox } from './outbox.ts';
import type { Pacing } from './pacing.ts';
import type { Paths } from './paths.ts';
import type { Pool } from './pool.ts';
import type { SendQueue } from './send-queue.ts';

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
  /** How far the wall clock is ahead of `now` (engine/wall-clock.ts). */
  wallAheadMs: number;
  stalls: StallsView;
  out: CoreOutbox;
  readonly chainState: ChainState;
  readonly checkpoints: Checkpoints;
  readonly catchUp: CatchUp;
  /** The lowest height that the log still serves. */
  lowest: Height;
  /** True if this replica's disk is nearly full. */
  diskLow: boolean;
  /** Values and blocks above the decided head, by hash: proposed, accepted, fetched or recovered. */
  readonly known: Map<Hex, { readonly block: Block; stored: boolean }>;
  readonly headCertificate: Certificate | null;
  readonly chain: readonly Extension[];
  readonly peers: ReadonlyMap<ReplicaId, SharedPeer>;
  readonly pool: Pool;
  readonly queue: SendQueue;
  readonly paths: Paths;
  readonly budget: UplinkBudget;
  readonly pacing: Pacing;
  /** The send window of this member's batches, by their flights. */
  readonly uplink: SendWindow;
  /** True after a bundle arrived or the chain advanced. Proposals wait for this flag instead of a timer. */
  mayPropose: boolean;
}
