// Signed messages of one PBFT replica, and the pairs of them that prove its key guilty.

import type { Bytes } from '../../../crypto/bytes.ts';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { asHeight, asView } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { Offence } from '../../../protocol/verify/verify.ts';
import type {
  CheckpointVote,
  NewView,
  PrePrepare,
  ReplicaMessage,
  ViewChange,
  Vote,
} from '../../../protocol/wire/replica-messages.ts';
import * as fx from '../wire/fixtures.ts';
import { epoch } from './solo.ts';

export const vote = (kind: Vote['kind'], view: number, height: number, hash: number): Vote => ({
  kind,
  epoch,
  view: asView(view),
  height: asHeight(height),
  hash: fx.hashOf(hash),
});
export const one = fx.chain(1)[0]!;
export const checkpoint = (state: number): CheckpointVote => ({
  kind: 'checkpoint',
  ...fx.positionOf(one),
  stateDigest: fx.hashOf(state),
});
export const proposal = (of: Block): PrePrepare => ({ kind: 'pre-prepare', epoch, view: asView(4), block: of });
export const sibling = fx.block(one.bundles, { height: 1, time: one.header.time + 1 });
export const viewChangeOf = (
  view: number,
  prepared: Certificate | null,
  commit: Certificate | null = null,
): ViewChange => ({
  kind: 'view-change',
  epoch,
  view: asView(view),
  commit,
  prepared,
});
export const opening = (view: number, senders: readonly number[], of: Block | null = null): NewView => ({
  kind: 'new-view',
  epoch,
  view: asView(view),
  viewChanges: senders.map((sender) => fx.viewChange(view, sender, of)),
});

/** Votes for blocks of fx.chain, and of another chain that forks from it at height 1. */
export const blocks = fx.chain(4);
export const voteOn = (kind: Vote['kind'], of: Block): Vote => ({
  ...vote(kind, 4, of.header.height, 0),
  hash: of.hash,
});
export const headersUp = (from: number, to: number) => blocks.slice(from - 1, to).map(({ headerBytes }) => headerBytes);

interface Case {
  readonly name: string;
  readonly offence: Offence;
  readonly a: ReplicaMessage;
  readonly b: ReplicaMessage;
  readonly links?: readonly Bytes[];
}
export const cases: readonly Case[] = [
  { name: 'two proposals', offence: 'two-prepares', a: proposal(one), b: proposal(sibling) },
  { name: 'two prepares', offence: 'two-prepares', a: vote('prepare', 4, 1, 1), b: vote('prepare', 4, 1, 2) },
  { name: 'a proposal and a prepare', offence: 'two-prepares', a: proposal(one), b: vote('prepare', 4, 1, 2) },
  { name: 'two commits', offence: 'two-commits', a: vote('commit', 4, 1, 1), b: vote('commit', 4, 1, 2) },
  {
    name: 'a prepare and a commit of another block',
    offence: 'two-chains',
    a: vote('prepare', 4, 1, 1),
    b: vote('commit', 4, 1, 2),
  },
  {
    name: 'a commit and another one higher up on another chain',
    offence: 'two-chains',
    a: voteOn('commit', sibling),
    b: voteOn('commit', blocks[2]!),
    links: headersUp(2, 3),
  },
  {
    name: 'a proposal and a prepare one below on another chain',
    offence: 'two-chains',
    a: proposal(blocks[1]!),
    b: voteOn('prepare', sibling),
    links: headersUp(2, 2),
  },
  { name: 'two checkpoints', offence: 'two-checkpoints', a: checkpoint(1), b: checkpoint(2) },
  {
    name: 'two view-changes',
    offence: 'two-view-changes',
    a: viewChangeOf(5, null),
    b: viewChangeOf(5, fx.certificate(one, 'prepare', 4)),
  },
  { name: 'two new-views', offence: 'two-new-views', a: opening(4, [0, 1, 2]), b: opening(4, [0, 1, 3]) },
  {
    name: 'a commit and a view-change without it',
    offence: 'commit-denied',
    a: vote('commit', 4, 7, 1),
    b: viewChangeOf(5, null),
  },
  {
    name: 'a commit and a view-change with an earlier one',
    offence: 'commit-denied',
    a: vote('commit', 4, 7, 1),
    b: viewChangeOf(6, fx.certificate(one, 'prepare', 4)),
  },
];
