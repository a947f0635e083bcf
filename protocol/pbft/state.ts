// What a PBFT replica knows: one object, changed only by the rules in this folder. Nothing here is durable by itself; what must
// survive a crash is named in hard-state.ts, in the log's records and in the guard's marks.

import { horizonAbove } from '../base/bounds.ts';
import type { Certificate } from '../base/certificate.ts';
import type { Quorums } from '../base/quorum.ts';
import type { Epoch, Hash, Height, Hex, Millis, ReplicaId, View } from '../base/types.ts';
import { asReplicaId } from '../base/types.ts';
import type { Block, Sha256 } from '../chain/block.ts';
import type { Genesis, Parameters } from '../chain/genesis.ts';
import type { CatchUp } from '../engine/catch-up.ts';
import type { Checkpoints } from '../engine/checkpoints.ts';
import type { Extension, Ledger } from '../engine/ledger.ts';
import type { Outbox } from '../engine/outbox.ts';
import type { Pool } from '../engine/pool.ts';
import type { Stalls } from '../engine/stalls.ts';
import type { Turnout } from '../engine/turnout.ts';
import type { Tally } from '../engine/votes.ts';
import type { PbftMessage, Status, Verified, ViewChange, Vote } from '../wire/replica-messages.ts';
import type { OwnWords } from './own-signatures.ts';
import type { Pace } from './pace.ts';
import type { Quarantine } from './quarantine.ts';
import type { Timing } from './timeouts.ts';
import type { ViewState } from './view.ts';

export interface Peer {
  connected: boolean;
  heardAt: Millis | null;
  /** The kind of what was heard last. */
  heard: string | null;
  status: Status | null;
  /** How far its wall clock is ahead of `now`, as of its last status. */
  wallAheadMs: number | null;
  /** When it was last shown the new-view of our view. */
  shownNewViewAt: Millis | null;
  /** When it was last told this replica's standing. */
  standingShownAt: Millis | null;
}

/** A block above the decided head, by hash: proposed, fetched or recovered. */
export interface KnownBlock {
  readonly block: Block;
  /** Its bytes are in the log, or in a record on the way there. */
  stored: boolean;
}

export interface State {
  // ---- who and where, constant in an epoch
  readonly genesis: Genesis;
  readonly parameters: Parameters;
  readonly epoch: Epoch;
  readonly self: ReplicaId;
  readonly quorums: Quorums;
  readonly sha256: Sha256;

  // ---- time and the outbox of the running step
  now: Millis;
  /** How far the wall clock is ahead of `now` (engine/wall-clock.ts). */
  wallAheadMs: number;
  out: Outbox;

  // ---- decided
  readonly ledger: Ledger;
  /** The highest commit certificate seen; may run ahead of the ledger while blocks are missing. Never goes back. */
  headCertificate: Certificate | null;
  readonly checkpoints: Checkpoints;
  /** The lowest height that the log still serves. */
  lowest: Height;
  /** True if this replica's disk is nearly full. */
  diskLow: boolean;
  readonly catchUp: CatchUp;

  // ---- the view
  /** Replaced as a whole when this replica asks for a view or enters one. */
  view: ViewState;

  // ---- undecided
  /** Accepted in this view, by rising height from the decided head + 1, each extending the one before. The pool reads it here, in every protocol. */
  chain: Extension[];
  readonly known: Map<Hex, KnownBlock>;
  /** What the primary of the view that was left last had voted for by proposing it, for the certificates that others show of that view. */
  proposedBefore: readonly Verified<Vote>[];
  /** The highest prepared certificate ever held, by view, then height. The guard's file holds it. Never goes back. */
  prepared: Certificate | null;

  /** While what this key has signed is not known: nothing is pledged, and the view is followed, never left by itself. Then null for good. */
  quarantine: Quarantine | null;
  readonly ownWords: OwnWords;

  // ---- view change
  readonly viewChanges: Tally<Verified<ViewChange>>;
  /** Replicas that ask for a later view alone, and since when in this view. */
  readonly lonely: Map<ReplicaId, Millis>;
  /** When one of them was last followed; null: none was. */
  lonelyFollowedAt: Millis | null;
  /** What the timeout follows from. */
  readonly timing: Timing;
  viewChangeCount: number;
  /** Whom this replica has given evidence against since its start: what else they sign twice is not worth checking a large message for. */
  readonly accused: Set<ReplicaId>;
  /** Messages of views this replica has not entered yet, by sender. */
  readonly early: Map<ReplicaId, Verified<PbftMessage>[]>;

  // ---- pool and timers
  readonly pool: Pool;
  /** What is held against the primary. */
  readonly pace: Pace;
  /** What is held against this replica. */
  readonly stalls: Stalls;
  readonly peers: Map<ReplicaId, Peer>;
  /** Which of them vote: for explain.ts alone. */
  readonly turnout: Turnout;
  /** When this replica last lost its quorum, and until when a proposal from then may still come. */
  cutOff: { readonly since: Millis; readonly until: Millis } | null;
  primaryHeardAt: Millis;
  decidedAt: Millis;
  /** When the chain last went from empty to not empty. */
  waitingSince: Millis;
  heartbeatAt: Millis;
  sweptAt: Millis;
  requestsCheckedAt: Millis;
  handedOnAt: Millis;
  /** Proposals wait for this instead of a timer: a bundle came, or the chain moved. */
  mayPropose: boolean;
}

export const primaryOf = (s: Pick<State, 'genesis'>, view: View): ReplicaId =>
  asReplicaId(view % s.genesis.members.length);

export function peerOf(s: State, replica: ReplicaId): Peer {
  let peer = s.peers.get(replica);
  if (peer === undefined) {
    peer = {
      connected: false,
      heardAt: null,
      heard: null,
      status: null,
      wallAheadMs: null,
      shownNewViewAt: null,
      standingShownAt: null,
    };
    s.peers.set(replica, peer);
  }
  return peer;
}

export const isPrimary = (s: State): boolean => primaryOf(s, s.view.number) === s.self;

export { hexOf } from '../base/types.ts';

/** The last block this replica accepted in its view, or the decided head: the parent of the next one. */
export const parentOf = (s: State): Pick<Block, 'header' | 'hash'> => s.chain.at(-1)?.block ?? s.ledger.head;

/** Where it is. */
export function tip(s: State): { readonly height: Height; readonly hash: Hash } {
  const { header, hash } = parentOf(s);
  return { height: header.height, hash };
}

/** The accepted block at a height above the decided head. */
export const acceptedAt = (s: State, height: Height): Extension | undefined => s.chain[height - s.ledger.height - 1];

/** Heights above this are not looked at: votes and proposals for them are bounded by it. */
export const horizonOf = (s: State): Height => horizonAbove(s.ledger.height, s.parameters);

/** Whether enough peers are connected for a quorum with this replica: timers that blame others run only then (a cut-off replica blames itself first). */
export function seesQuorum(s: State): boolean {
  let connected = 1;
  for (const peer of s.peers.values()) if (peer.connected) connected += 1;
  return connected >= s.quorums.quorum;
}
