// What a PBFT replica knows: one object, changed only by the rules in this folder. Nothing here is durable by itself; what must
// survive a crash is named in hard-state.ts, in the log's records and in the guard's marks.

import { horizonAbove } from '../base/bounds.ts';
import type { Certificate } from '../base/certificate.ts';
import { asReplicaId, type Hash, type Height, type Millis, type ReplicaId, type View } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { Extension } from '../engine/ledger.ts';
import type { Peer as SharedPeer, SharedState } from '../engine/state.ts';
import type { Turnout } from '../engine/turnout.ts';
import type { Tally } from '../engine/votes.ts';
import type { PbftMessage, Verified, ViewChange, Vote } from '../wire/replica-messages.ts';
import type { OwnWords } from './own-signatures.ts';
import type { Pace } from './pace.ts';
import type { Quarantine } from './quarantine.ts';
import type { Timing } from './timeouts.ts';
import type { ViewState } from './view.ts';

export interface Peer extends SharedPeer {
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

export interface State extends SharedState {
  // ---- decided
  /** The highest commit certificate seen; may run ahead of the ledger while blocks are missing. Never goes back. */
  headCertificate: Certificate | null;

  // ---- the view
  /** Replaced as a whole when this replica asks for a view or enters one. */
  view: ViewState;

  // ---- undecided
  /** Accepted in this view, by rising height from the decided head + 1, each extending the one before. The pool reads it here, in every protocol. */
  chain: Extension[];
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
  /** What is held against the primary. */
  readonly pace: Pace;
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
