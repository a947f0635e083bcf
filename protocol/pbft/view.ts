// All that a PBFT replica knows of one view. A view has one of two modes. In an `active` view the replica votes. In a
// `changing` view it has asked for the view, and waits for the new-view.
//
// Each change of view or mode replaces the whole object (`replaceView` in view-change.ts). So no vote, proposal or flag
// can survive into another view by mistake. Data that must outlive a view, such as the lock, is in state.ts.

import type { Certificate } from '../base/certificate.ts';
import type { Quorums } from '../base/quorum.ts';
import type { Epoch, Height, Millis, ReplicaId, View } from '../base/types.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import { VoteBox } from '../engine/votes.ts';
import type { NewView, Outline, PrePrepare, Verified, ViewChange, Vote } from '../wire/replica-messages.ts';
import type { Risk } from './rounds.ts';

/** The certified block from which a view starts. */
export interface ViewBase {
  /** 'decided': it carries a commit certificate. 'prepared': it must be voted for again (PBFT-NV-3). */
  readonly kind: 'decided' | 'prepared';
  readonly certificate: Certificate;
}

export interface PendingOutline {
  readonly signed: Verified<Outline>;
  /** The first bodies of the block, as far as they are here. */
  readonly found: SignedBundle[];
  /** When the missing bodies are asked for next, and who was asked so far. */
  askAt: number;
  readonly asked: ReplicaId[];
}

/** A rule may read every field in both modes. To write a field of one mode, the rule must first check the mode. */
export type ViewState = ActiveView | ChangingView;

interface AnyView {
  /** Never lower than that of the view before. */
  readonly number: View;
  /** When the view was asked for or entered. */
  readonly since: Millis;
  resentAt: Millis;
  /** The guard remembers that this replica leads the view, and the replica has not restarted since. */
  leading: boolean;
  /**
   * True if this active view accepted a block other than the decided one.
   * The replica leaves the view before it votes again (PBFT-PP-9).
   */
  contradicted: boolean;
  /** Proposals of this view that are not yet accepted, by height: they came early, or wait for their time. */
  readonly proposals: Map<Height, Verified<PrePrepare>>;
  /** The primary's proposals in this view, by height, to detect a second one. */
  readonly proposed: Map<Height, Verified<PrePrepare>>;
  /** [BODY-7] Outlines that wait for bodies, by height. */
  readonly outlines: Map<Height, PendingOutline>;
  /** The undecided heights whose blocks came as outlines. */
  readonly outlined: Set<number>;
  /**
   * [BODY-8] At the primary, by height:
   * the member whose bodies some backup may lack, their bytes, and whether a backup has asked for one.
   */
  readonly risks: Map<Height, Risk & { isAsked: boolean }>;
  /** [BODY-9] At the primary: until then, no large bundle at risk is proposed, because the chain has just stalled. */
  largeAt: number;
  /** [PACE-3] At the primary: the short rounds, less the others. */
  nearRounds: number;
  /** [PBFT-VC-7] Why this replica suspects the primary, and when that was last true. Null if it does not. */
  suspected: { readonly reason: string; readonly at: Millis } | null;
  /** [PBFT-VC-8] True if this replica had left this primary when the previous epoch ended. */
  isBarred: boolean;
  readonly votes: VoteBox;
  /** Heights of this view for which a commit was pledged. */
  readonly commitPledged: Set<Height>;
  /** When the blocks of this view were accepted and prepared here: for explain.ts and propose.ts. */
  readonly phases: Map<Height, { readonly acceptedAt: Millis; preparedAt: Millis | null }>;
  /** This replica's signed votes in this view, by height, for retransmission. */
  readonly pledged: Map<Height, Verified<Vote>[]>;
}

/** The replica votes in this view. */
export interface ActiveView extends AnyView {
  readonly mode: 'active';
  /** The new-view that opened the view; null in view 0. */
  readonly newView: Verified<NewView> | null;
  /** Where the view starts, until the chain reaches it; null afterwards. */
  base: ViewBase | null;
  readonly ownViewChange: null;
  readonly quorumAskedAt: null;
  readonly newViewPledged: false;
}

/** The replica asks for this view, and votes in none. */
interface ChangingView extends AnyView {
  readonly mode: 'changing';
  readonly newView: null;
  readonly base: null;
  ownViewChange: Verified<ViewChange> | null;
  /** When a quorum had asked for the view: from then on the new primary is timed. */
  quorumAskedAt: Millis | null;
  newViewPledged: boolean;
}

interface Host {
  readonly epoch: Epoch;
  readonly quorums: Quorums;
  readonly now: Millis;
}

export function activeView(host: Host, number: View, newView: Verified<NewView> | null): ActiveView {
  return { ...emptyView(host, number), mode: 'active', newView };
}

export function changingView(host: Host, number: View): ChangingView {
  return { ...emptyView(host, number), mode: 'changing', newView: null };
}

function emptyView({ epoch, quorums, now }: Host, number: View): Omit<ActiveView, 'mode' | 'newView'> & { base: null } {
  return {
    number,
    since: now,
    resentAt: now,
    leading: false,
    contradicted: false,
    proposals: new Map(),
    proposed: new Map(),
    outlines: new Map(),
    outlined: new Set(),
    risks: new Map(),
    largeAt: 0,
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
