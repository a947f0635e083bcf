// Defines the offences: what an honest PBFT replica never signs, even after a crash. The functions compare statements
// of one key and check no signature. evidence.ts does that, and makes the proof portable.
//   two-prepares, two-commits, two-checkpoints, two-view-changes, two-new-views
//                   Two different statements at one position (equivocation). The vote guard refuses the second one.
//   two-chains      Two votes in one view for blocks of which neither extends the other. Headers show that.
//   commit-denied   A commit, and a later view-change that hides the prepared certificate behind that commit.
//   vote-after-end  One vote for a block that extends the last block of its epoch.
//
// Example: a member commits block A in view 3 at height 7. Its view-change for view 4 then shows a prepared certificate
// of view 2. An honest member would have shown one of view 3 at height 7, or a later one, so the pair is
// `commit-denied`.
//
// A wrong rule here would convict an honest member. So each function returns an offence only if its arguments alone
// prove it.

import { equalBytes } from '../../crypto/bytes.ts';
import { isLater, type VotePosition } from '../base/certificate.ts';
import type { Epoch, Hash, Height, View } from '../base/types.ts';
import type { PbftPledge, SignedMessage, ViewChange, Vote } from '../wire/replica-messages.ts';

export const offenceKinds = [
  'two-prepares',
  'two-commits',
  'two-checkpoints',
  'two-view-changes',
  'two-new-views',
  'two-chains',
  'commit-denied',
  'vote-after-end',
] as const;
/** The name of something that an honest PBFT replica never signs. */
export type Offence = (typeof offenceKinds)[number];

/** The offence of a pair or of a single vote, and its position. */
export interface Conflict {
  readonly offence: Offence;
  readonly epoch: Epoch;
  /** The view of the statements, or of the denied commit. Null for checkpoints, which have no view. */
  readonly view: View | null;
  /** For votes on two chains, the lower height. Null for view-changes and new-views. */
  readonly height: Height | null;
}

/** A pledge with its encoded message: at one position an honest key signs one payload. */
export type PledgeWithPayload = Pick<SignedMessage<PbftPledge>, 'message' | 'payload'>;

const offences = {
  prepare: 'two-prepares',
  commit: 'two-commits',
  checkpoint: 'two-checkpoints',
  'view-change': 'two-view-changes',
  'new-view': 'two-new-views',
} as const satisfies Record<PbftPledge['kind'], Offence>;

/**
 * Returns the name of a pledge's position.
 * Two pledges of one key with the same name and different payloads prove guilt.
 */
export function positionName(pledge: PbftPledge): string {
  const { kind, epoch, view, height } = positionOf(pledge);
  return `${kind} ${epoch} ${view ?? '-'} ${height ?? '-'}`;
}

function positionOf(pledge: PbftPledge): Omit<Conflict, 'offence'> & { readonly kind: PbftPledge['kind'] } {
  const { kind, epoch } = pledge;
  if (kind === 'prepare' || kind === 'commit') return { kind, epoch, view: pledge.view, height: pledge.height };
  if (kind === 'checkpoint') return { kind, epoch, view: null, height: pledge.height };
  return { kind, epoch, view: pledge.view, height: null };
}

/**
 * [EVD-3] Returns the offence that two pledges of one key prove, in either order, or null. A proposal counts as a
 * prepare, because it has the same signature (PBFT-PP-5).
 */
export function findConflict(a: PledgeWithPayload, b: PledgeWithPayload): Conflict | null {
  const one = a.message;
  const other = b.message;
  if (one.kind === 'view-change' && other.kind === 'commit') return findConflict(b, a);
  if (one.kind === 'commit' && other.kind === 'view-change') {
    if (!deniesCommit(other, one)) return null;
    const { epoch, view, height } = one;
    return { offence: 'commit-denied', epoch, view, height };
  }

  if (positionName(one) !== positionName(other) || equalBytes(a.payload, b.payload)) return null;
  const { epoch, view, height } = positionOf(one);
  return { offence: offences[one.kind], epoch, view, height };
}

/** A block's position in a chain. */
export interface ChainedBlock {
  readonly height: Height;
  readonly hash: Hash;
  readonly parent: Hash;
}

/** Returns the two votes, the lower one first. Null unless both statements are votes of the same view. */
export function votesOfOneView(a: PledgeWithPayload, b: PledgeWithPayload): readonly [Vote, Vote] | null {
  const one = a.message;
  const other = b.message;
  if ((one.kind !== 'prepare' && one.kind !== 'commit') || (other.kind !== 'prepare' && other.kind !== 'commit'))
    return null;
  if (one.epoch !== other.epoch || one.view !== other.view) return null;
  return one.height <= other.height ? [one, other] : [other, one];
}

/**
 * [EVD-3] [PBFT-PP-9] Detects votes of one view for two chains, in any phases. `links` are the blocks above the lower
 * vote's height, ascending to the higher vote's block.
 * These blocks show that the higher block does not extend the lower one.
 */
export function findTwoChainsConflict(
  a: PledgeWithPayload,
  b: PledgeWithPayload,
  links: readonly ChainedBlock[],
): Conflict | null {
  const votes = votesOfOneView(a, b);
  if (votes === null) return null;

  const [low, high] = votes;
  if (links.length !== high.height - low.height) return null;
  const below = parentHashOfChain(links, high);
  if (below === null || equalBytes(below, low.hash)) return null;
  const { epoch, view, height } = low;
  return { offence: 'two-chains', epoch, view, height };
}

/**
 * Returns the hash of the block below `links`, or of `top` if there are none.
 * Null unless they form a chain that ends at `top`.
 */
function parentHashOfChain(links: readonly ChainedBlock[], top: Pick<Vote, 'height' | 'hash'>): Hash | null {
  let below = top.hash;
  for (const [index, link] of [...links].reverse().entries()) {
    if (link.height !== top.height - index || !equalBytes(link.hash, below)) return null;
    below = link.parent;
  }
  return below;
}

/**
 * [EVD-6] [EPO-9] Detects a vote for a block that extends the end of its epoch. `links` ascend from the epoch's last
 * block to the vote's block. The caller has checked that the first block ends the vote's epoch.
 */
export function findVoteAfterEnd({ message }: PledgeWithPayload, links: readonly ChainedBlock[]): Conflict | null {
  if (message.kind !== 'prepare' && message.kind !== 'commit') return null;
  if (links.length < 2 || parentHashOfChain(links, message) === null) return null;
  const { epoch, view, height } = message;
  return { offence: 'vote-after-end', epoch, view, height };
}

/**
 * [ACC-3] True if a view-change for a later view shows no prepared certificate, an earlier one, or another block at the
 * commit's position. An honest replica that commits keeps the prepared certificate (PBFT-C-1), and never votes below a
 * view that it has requested.
 * Each of its view-changes shows the highest prepared certificate that it ever held (PBFT-VC-2).
 */
export function deniesCommit(
  { epoch, view, prepared }: Pick<ViewChange, 'epoch' | 'view' | 'prepared'>,
  commit: Pick<VotePosition, 'epoch' | 'view' | 'height' | 'hash'>,
): boolean {
  if (epoch !== commit.epoch || view <= commit.view) return false;
  if (prepared === null) return true;
  const position = { ...commit, phase: 'commit' } as const;
  if (isLater(position, prepared)) return true;
  return !isLater(prepared, position) && !equalBytes(prepared.hash, commit.hash);
}
