// All that a PBFT replica knows of one view. A view has one of two modes. In an `active` view the replica votes. In a
// `changing` view it has asked for the view, and waits for the new-view.
//
// Each change of view or mode replaces the whole object (`replaceView` in voting.ts). So no vote, proposal or flag can
// survive into another view by mistake. Data that must outlive a view, such as the lock, is in state.ts.
//
// The fields on which agreement rests are read-only here, and only voting.ts writes them.

import { type Certificate, isLater } from '../base/certificate.ts';
import type { Quorums } from '../base/quorum.ts';
import type { Epoch, Hash, Height, Hex, Millis, ReplicaId, View } from '../base/types.ts';
import { type ReadonlyVoteBox, VoteBox } from '../engine/votes.ts';
import type {
  BatchName,
  CompactBlock,
  NewView,
  PrePrepare,
  Verified,
  ViewChange,
  Vote,
} from '../wire/replica-messages.ts';

/** The certified block from which a view starts. */
export interface ViewBase {
  /** 'decided': it carries a commit certificate. 'prepared': it must be voted for again (PBFT-NV-3). */
  readonly kind: 'decided' | 'prepared';
  readonly certificate: Certificate;
}

/** [LANE-7] The compact blocks of one height that are not rebuilt yet. waiting-blocks.ts adds and removes them. */
export interface WaitingBlock {
  readonly hash: Hash;
  readonly since: Millis;
  /** By the peer that has sent it. Null once that copy was compared with its header. */
  readonly copies: Map<ReplicaId, WaitingCopy | null>;
  /** [LANE-4] The peers whose relayed copies have had their batches wanted. */
  readonly wantedFrom: Set<ReplicaId>;
  /** [LANE-4] The number of copies when their names were last compared. */
  comparedCopies: number;
  /** [LANE-12] The primary's copy, while the whole block is requested. */
  fetching: Verified<CompactBlock> | null;
  wasFetched: boolean;
}

export interface WaitingCopy {
  readonly signed: Verified<CompactBlock>;
  /** [LANE-15] So many of the named batches, from the first on, have been found in the store. */
  foundBatches: number;
  /** [LANE-15] The lanes' last review when this copy was last tried in vain. Null before the first try. */
  triedInReview: number | null;
}

/** The content of a compact block, or 'whole' for a proposal that carries its bundles (LANE-14). */
export type ProposalForm = Pick<CompactBlock, 'batches' | 'picks'> | 'whole';

/** A rule may read every field in both modes. To write a field of one mode, the rule must first check the mode. */
export type ViewState = ActiveView | ChangingView;

interface AnyView {
  /** Never lower than that of the view before. */
  readonly number: View;
  /** When the view was asked for or entered. */
  readonly since: Millis;
  resentAt: Millis;

  /** The guard remembers that this replica leads the view, and the replica has not restarted since. */
  readonly leading: boolean;
  /**
   * True if this active view accepted a block other than the decided one.
   * The replica leaves the view before it votes again (PBFT-PP-9).
   */
  readonly contradicted: boolean;

  /** Proposals of this view that are not yet accepted, by height: they came early, or wait for their time. */
  readonly proposals: ReadonlyMap<Height, Verified<PrePrepare>>;
  /** The primary's proposals in this view, by height, to detect a second one. */
  readonly proposed: ReadonlyMap<Height, Verified<PrePrepare>>;

  /** [LANE-7] Compact blocks that wait for batches, by height. */
  readonly compactBlocks: Map<Height, WaitingBlock>;
  /** [LANE-15] How often the waiting copies name each batch: those from this view's primary, and all others. */
  readonly namedByPrimary: Map<BatchName, number>;
  readonly namedByOthers: Map<BatchName, number>;
  /** [LANE-10] Messages that came from above the horizon, by height, and then by their kind and peer. */
  readonly aboveHorizon: Map<
    Height,
    Map<string, { readonly signed: Verified<CompactBlock | Vote>; readonly from: ReplicaId }>
  >;
  /** [LANE-7] The time at which the primary's credit has paid for the proposals that came with their bundles. */
  fullBlocksPaidAt: number;
  /** [LANE-12] The share of a block that fetched proposals have brought beside their batches. */
  fetchedBlocks: number;
  /** [LANE-10] Since when the next proposal is missing, and until when this replica asks for relayed compact blocks. */
  lackingSince: Millis | null;
  lackingUntil: number;
  /** [LANE-10] The height of the last compact block that each peer was sent. */
  readonly relayedTo: Map<ReplicaId, number>;

  /** [PBFT-NV-5] When this replica next asks for a new-view. Null while no peer has one that it lacks. */
  askAt: number | null;

  /** At the primary: the form in which each undecided block travels, and the digests of their bundles. */
  readonly sentProposals: Map<Height, ProposalForm>;
  readonly proposedBundles: Set<Hex>;
  /** At the primary: the control transactions that no block could hold since the last heartbeat. */
  readonly refused: Set<Hex>;
  /** [LANE-13] At the primary: the invalid bundles that wait for the next heartbeat, by their batch. */
  readonly refusedByBatch: Map<BatchName, Set<Hex>>;
  /** Those of them that came before their predecessors, by session and sequence number. */
  readonly refusedEarly: Map<string, { readonly name: BatchName; readonly digest: Hex }>;
  /** [LANE-14] At the primary: when it next looks for a change that has waited too long. */
  changeSearchAt: number;
  /** [PACE-6] At the primary: the pace of small blocks. */
  pacedAt: number;
  /** [PACE-3] At the primary: the short rounds, less the others. */
  nearRounds: number;

  /** [PBFT-VC-7] Why this replica suspects the primary, and when that was last true. Null if it does not. */
  suspected: { readonly reason: string; readonly at: Millis } | null;
  /** [PBFT-VC-8] True if this replica had left this primary when the previous epoch ended. */
  isBarred: boolean;

  readonly votes: ReadonlyVoteBox;
  /** Heights of this view for which a commit was pledged. */
  readonly commitPledged: ReadonlySet<Height>;
  /** When the blocks of this view were accepted and prepared here: for explain.ts and propose.ts. */
  readonly phases: Map<Height, { readonly acceptedAt: Millis; preparedAt: Millis | null }>;
  /** This replica's signed votes in this view, by height, for retransmission. */
  readonly pledged: ReadonlyMap<Height, readonly Verified<Vote>[]>;
}

/** The replica votes in this view. */
interface ActiveView extends AnyView {
  readonly mode: 'active';
  /** The new-view that opened the view; null in view 0. */
  readonly newView: Verified<NewView> | null;
  /** Where the view starts, until the chain reaches it; null afterwards. */
  readonly base: ViewBase | null;
  readonly ownViewChange: null;
  readonly quorumAskedAt: null;
  readonly newViewPledged: false;
}

/** The replica asks for this view, and votes in none. */
interface ChangingView extends AnyView {
  readonly mode: 'changing';
  readonly newView: null;
  readonly base: null;
  readonly ownViewChange: Verified<ViewChange> | null;
  /** When a quorum had asked for the view: from then on the new primary is timed. */
  quorumAskedAt: Millis | null;
  readonly newViewPledged: boolean;
}

interface ViewContext {
  readonly epoch: Epoch;
  readonly quorums: Quorums;
  readonly now: Millis;
}

export function createActiveView(host: ViewContext, number: View, newView: Verified<NewView> | null): ActiveView {
  return { ...emptyView(host, number), mode: 'active', newView };
}

export function createChangingView(host: ViewContext, number: View): ChangingView {
  return { ...emptyView(host, number), mode: 'changing', newView: null };
}

function emptyView(
  { epoch, quorums, now }: ViewContext,
  number: View,
): Omit<ActiveView, 'mode' | 'newView'> & { base: null } {
  return {
    number,
    since: now,
    resentAt: now,
    leading: false,
    contradicted: false,
    proposals: new Map(),
    proposed: new Map(),
    compactBlocks: new Map(),
    namedByPrimary: new Map(),
    namedByOthers: new Map(),
    aboveHorizon: new Map(),
    fullBlocksPaidAt: 0,
    fetchedBlocks: 0,
    lackingSince: null,
    lackingUntil: 0,
    relayedTo: new Map(),
    askAt: null,
    sentProposals: new Map(),
    proposedBundles: new Set(),
    refused: new Set(),
    refusedByBatch: new Map(),
    refusedEarly: new Map(),
    changeSearchAt: 0,
    pacedAt: 0,
    nearRounds: 0,
    suspected: null,
    isBarred: false,
    votes: new VoteBox(epoch, quorums),
    commitPledged: new Set(),
    phases: new Map(),
    pledged: new Map(),
    base: null,
    ownViewChange: null,
    quorumAskedAt: null,
    newViewPledged: false,
  };
}

/**
 * [PBFT-NV-2] Returns the latest certificate by view, then height. In a tie, a commit certificate wins.
 * Null means the genesis block.
 */
export function viewBaseOf(newView: NewView): ViewBase | null {
  let base: ViewBase | null = null;
  for (const { message } of newView.viewChanges) {
    const { commit, prepared } = message;
    if (commit !== null && (base === null || !isLater(base.certificate, commit)))
      base = { kind: 'decided', certificate: commit };
    if (prepared !== null && (base === null || isLater(prepared, base.certificate)))
      base = { kind: 'prepared', certificate: prepared };
  }

  return base;
}

/** Returns the height of the block from which the view starts, or 0 if no certificate names one. */
export const baseHeightOf = ({ newView }: ViewState): number =>
  (newView && viewBaseOf(newView.message)?.certificate.height) ?? 0;
