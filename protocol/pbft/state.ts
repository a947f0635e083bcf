// The state of a PBFT replica: one object, which the rules of this folder take as `s`. It extends the state that all
// protocols share (engine/state.ts). view.ts holds the fields that end with a view.
//
// The voting state is read-only in this type, and only voting.ts writes it. All other fields serve progress and speed,
// and any rule may write them.
//
// The state is not durable. Only the log's records, among them the hard state (hard-state.ts), and the file of the vote
// guard survive a crash.
//
// Three heights are easily confused. `chainState.height` is the last decided block, and `acceptedTip` is the last
// accepted one. `headCertificate` is the highest block known to be decided anywhere, which may be missing here.

import { equalBytes } from '../../crypto/bytes.ts';
import { horizonAbove } from '../base/bounds.ts';
import type { Certificate } from '../base/certificate.ts';
import { asHeight, type Hash, type Height, hexOf, type Millis, type ReplicaId, type View } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { Extension } from '../engine/chain-state.ts';
import { newPeer, type SharedPeer, type SharedState } from '../engine/state.ts';
import type { Turnout } from '../engine/turnout.ts';
import type { ReadonlyTally } from '../engine/votes.ts';
import { primaryOfView } from '../epoch/document.ts';
import type { CompactBlock, PbftMessage, ShownVotes, Verified, ViewChange } from '../wire/replica-messages.ts';
import type { Lanes } from './lanes-state.ts';
import type { Placement } from './placement-state.ts';
import type { Quarantine } from './quarantine-state.ts';
import type { Suspicion } from './suspicion-state.ts';
import type { ViewState } from './view.ts';

export interface PbftPeer extends SharedPeer {
  /** [BUDGET-1] The retransmissions to the peer that wait for the budget. */
  readonly pendingResends: Set<'new-view' | 'votes' | 'reports'>;
  /** When the peer was last asked for its new-view. */
  askedAt: number;
  /** When the peer was last sent a `standing` message. */
  standingShownAt: Millis | null;
  /** When the peer was last sent a primary's prepare (ACC-5). */
  proposalShownAt: Millis | null;
}

/** Upper bounds on what this key has signed, as far as this replica knows. They only rise. */
export interface OwnSignatures {
  /**
   * Up to this view, votes may be forgotten and nothing more is signed (GRD-7, GRD-12). -1 if there is no such view.
   */
  givenUp: number;
  /** The highest view of any mark at the start. The current view bounds all later pledges. */
  view: number;
  /** The highest height that this replica has accepted, decided or voted for. */
  height: number;
}

/** A read that waits for a decision (reads.ts). */
export interface PendingRead {
  readonly id: number;
  readonly since: Millis;
  /** Covers every decided block for which this replica had sent a commit when the read arrived. Never rises. */
  height: Height;
}

export interface PbftState extends SharedState {
  // ---- decided
  /**
   * The highest commit certificate seen; may run ahead of the chain state while blocks are missing. Never goes back.
   */
  readonly headCertificate: Certificate | null;

  // ---- the view
  /** Replaced as a whole when this replica asks for a view or enters one. */
  readonly view: ViewState;

  // ---- undecided
  /**
   * Accepted in this view, by rising height from the decided head + 1, each extending the one before.
   * The mempool reads it here, in every protocol.
   */
  readonly chain: readonly Extension[];
  /**
   * [LANE-10] The latest correct compact blocks, by height. Those of earlier views lie at or below this view's base.
   */
  readonly relayableBlocks: Map<number, Verified<CompactBlock>>;
  /** [ACC-5] The primaries' prepares at the latest positions that were decided or left, oldest first. */
  pastProposals: readonly ShownVotes[];
  /** The highest prepared certificate ever held, by view, then height. The guard's file holds it. Never goes back. */
  readonly prepared: Certificate | null;

  /**
   * Set while this key's earlier votes are unknown.
   * The replica then pledges nothing and starts no view change. Afterwards always null.
   */
  readonly quarantine: Quarantine | null;
  readonly ownSignatures: Readonly<OwnSignatures>;
  /** The reads that wait for a decision (reads.ts). */
  readonly reads: PendingRead[];

  // ---- view change
  readonly viewChanges: ReadonlyTally<Verified<ViewChange>>;
  viewChangeCount: number;
  /** Members accused since the start. More evidence against them is not worth verifying a large message. */
  readonly accused: Set<ReplicaId>;
  /** [ACC-6] Two votes of each member that has cast both at one position. */
  readonly proofs: Map<ReplicaId, ShownVotes>;
  /** Messages of views this replica has not entered yet, by sender. */
  readonly earlyMessages: Map<ReplicaId, Verified<PbftMessage>[]>;

  // ---- mempool and timers
  readonly suspicion: Suspicion;
  readonly placement: Placement;
  readonly lanes: Lanes;
  readonly peers: Map<ReplicaId, PbftPeer>;
  /** Which peers vote, for explain.ts and placement.ts. */
  readonly turnout: Turnout;
  /** When this replica last lost its quorum, and until when a proposal from then may still come. */
  cutOff: { readonly since: Millis; readonly until: Millis } | null;
  primaryHeardAt: Millis;
  /** When `headCertificate` last rose, a view began, or a block began to wait after none had. */
  progressAt: Millis;
  /** [LINK-3] The time and the decided height of the last probe. */
  probed: { readonly at: Millis; readonly height: Height };
}

export const primaryOf = (s: PbftState, view: View): ReplicaId => primaryOfView(s.chainState.document, view);

export function peerOf(s: PbftState, replica: ReplicaId): PbftPeer {
  let peer = s.peers.get(replica);
  if (peer === undefined) {
    peer = { ...newPeer(), pendingResends: new Set(), askedAt: 0, standingShownAt: null, proposalShownAt: null };
    s.peers.set(replica, peer);
  }
  return peer;
}

export const isPrimary = (s: PbftState): boolean => primaryOf(s, s.view.number) === s.self;

export { hexOf } from '../base/types.ts';

/** The last block this replica accepted in its view, or the decided head: the parent of the next one. */
export const lastAcceptedBlock = (s: PbftState): Pick<Block, 'header' | 'hash'> =>
  s.chain.at(-1)?.block ?? s.chainState.head;

/** Returns the height and hash of `lastAcceptedBlock(s)`. */
export function acceptedTip(s: PbftState): { readonly height: Height; readonly hash: Hash } {
  const { header, hash } = lastAcceptedBlock(s);
  return { height: header.height, hash };
}

/** The accepted block at a height above the decided head. */
export const acceptedBlockAt = (s: PbftState, height: Height): Extension | undefined =>
  s.chain[height - s.chainState.height - 1];

/** The way from the decided head up to a certified block. It is `apart` if that block does not extend the head. */
type PathFromHead =
  | { readonly kind: 'complete'; readonly blocks: readonly Block[] }
  | { readonly kind: 'missing'; readonly height: Height; readonly hash: Hash }
  | { readonly kind: 'apart' };

/** Walks through the known blocks, from the certified block down to the decided head or to the first missing block. */
export function pathFromHead({ known, chainState }: PbftState, certificate: Certificate): PathFromHead {
  const blocks: Block[] = [];
  let { hash } = certificate;
  for (let height: number = certificate.height; height > chainState.height; height--) {
    const block = known.get(hexOf(hash))?.block;
    if (block === undefined) return { kind: 'missing', height: asHeight(height), hash };

    blocks.unshift(block);
    hash = block.header.parent;
  }

  return equalBytes(hash, chainState.head.hash) ? { kind: 'complete', blocks } : { kind: 'apart' };
}

/** Returns the replicas that ask for this view or a later one. By default that is the view of this replica. */
export const viewChangeSenders = (s: PbftState, view = s.view.number): ReplicaId[] =>
  s.viewChanges
    .entries()
    .filter(([, { message }]) => message.view >= view)
    .map(([replica]) => replica);

/**
 * True if a block of this view waits for its commit certificate.
 * A certified block whose batches are missing here does not count.
 */
export function isAwaitingDecision({ chain, view, chainState, headCertificate }: PbftState): boolean {
  const heights = [
    chainState.height + chain.length,
    view.base?.certificate.height ?? 0,
    ...view.proposals.keys(),
    ...view.compactBlocks.keys(),
  ];
  return Math.max(...heights) > Math.max(chainState.height, headCertificate?.height ?? 0);
}

/** Votes and proposals above this height are ignored, which bounds their memory. */
export const votingHorizonOf = (s: PbftState): Height => horizonAbove(s.chainState.height, s.parameters);

/** [LANE-10] A replica that is at most this many blocks behind keeps the compact blocks and votes for later. */
export const AHEAD_BLOCKS = 256;

/** True if this replica and its connected peers form a quorum. Timers that blame others run only then. */
export function isConnectedToQuorum(s: PbftState): boolean {
  let connected = 1;
  for (const peer of s.peers.values()) if (peer.connected) connected += 1;
  return connected >= s.quorums.quorum;
}
