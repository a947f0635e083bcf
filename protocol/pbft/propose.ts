// The primary's part: which bundles (batches of transactions) go into the next block, and how each of them travels
// (PBFT-PP-2, BODY-6, BODY-8, PACE-3). `propose` is the last rule of each step.
//
// A primary proposes only after its vote guard (double-sign protection) has recorded that it leads the view. After a
// restart it never leads that view again. So a proposal can leave at once, without waiting for a write, and still never
// has a rival.
//
// Each member has a lane: the queue of the bundles that it has sent (engine/bodies.ts). The first lane fills the block
// as far as it can, then the next one, and so on. The first lane that was served then goes to the end. So each member
// gets at least one block in n, whatever the others send. Each bundle is tried against the chain state, so the block is
// always valid.
//
// Each bundle is in the proposal either as its body or as its reference, which is a hash. The first row that applies
// decides:
//
//   all live members hold it          reference
//   the primary's uplink has room     body: the short way, with four delays from a member's user to the decision
//   a quorum holds it                 reference, at the risk of the member that sent it
//   otherwise                         the bundle waits
//
// A proposal with a reference is an outline (compact block), which has room for only a few small bodies. A large body
// that its sender has offered to all is never sent again by the proposal.
//
// For a bundle *at risk*, some honest members may have to fetch the body, and the chain waits for them. Only a faulty
// sender can cause that. So a block takes such bundles from one sender only, and that sender pays for the time that the
// block loses (rounds.ts). No member's statement about another member counts here: a backup that falsely says that it
// lacks a body makes no block slow.

import { PROPOSED_INTERVALS } from '../base/bounds.ts';
import { type Hex, plus, type ReplicaId } from '../base/types.ts';
import type { Block } from '../chain/block.ts';
import type { SignedBundle } from '../chain/bundle.ts';
import {
  BundleBatch,
  bareTripMs,
  bytesOf,
  exchangeWith,
  holds,
  leaveLanes,
  livePeers,
  referenceOf,
} from '../engine/bodies.ts';
import { sessionKey } from '../engine/client-sessions.ts';
import { isSmallBlockDue, type Pace } from '../engine/pacing.ts';
import { blockClock } from '../engine/wall-clock.ts';
import { OUTLINE_BODIES_MAX, OUTLINE_BODY_BYTES_MAX } from '../wire/limits.ts';
import { accept } from './chain.ts';
import { eagerDepth, noteRisk, type Risk, riskLimit, wasFull } from './rounds.ts';
import { type PbftState, tip } from './state.ts';

/** A block with this many bytes of bodies is worth its votes at any depth. */
const WORTHWHILE_BYTES = 48 << 10;

/** A round is three messages: the proposal, the prepares and the commits. */
const TRIPS_PER_ROUND = 1.5;

/** The bundles of the next block. */
interface Choice {
  readonly batch: BundleBatch;
  /** The bundles that travel as bodies. */
  readonly carried: SignedBundle[];
  risk: Risk | null;
  /** True if another member's bundles were left out only because a block has one risk. */
  hasRival: boolean;
  /** The first member that was served. */
  first: ReplicaId | null;
}

/** [PBFT-PP-2] [PBFT-PP-6] [PBFT-PP-7] Proposes what the lanes hold, as far as the window allows. */
export function propose(s: PbftState): void {
  if (!s.view.leading || s.view.mode !== 'active' || s.view.base !== null) return;
  const { window, checkpointInterval } = s.parameters;
  const { lanes } = s.bodies;
  while (s.mayPropose && lanes.size > 0 && s.chain.length < window && !s.chainState.endsEpoch(s.chain)) {
    const height = plus.height(tip(s).height, 1);
    if (height > s.checkpoints.anchorHeight + PROPOSED_INTERVALS * checkpointInterval) return;
    const choice = choose(s);
    const { batch, carried, risk, first } = choice;
    s.mayPropose = first !== null && (isWorthwhile(s, choice) || isSmallBlockDue(s, paceOf(s, choice)));
    if (!s.mayPropose || first === null) return;
    // All are valid.
    const extension = s.chainState.build(s.chain, { bundles: batch.bundles, time: blockClock(s), proposer: s.self })!;
    // The lane that was served first goes to the end.
    const lane = lanes.get(first)!; // it was served
    lanes.delete(first);
    lanes.set(first, lane);
    s.bodies.proposedAt = s.now;
    accept(s, extension, { broadcast: false });
    // [EPO-8] A control transaction has pushed the other bundles out.
    const bodies =
      extension.next === null ? carried : carried.filter((bundle) => extension.block.bundles.includes(bundle));
    sayProposal(s, extension.block, bodies, 'all');
    if (bodies.length > 0) s.carrying.sent(height, bytesOf(bodies) * (s.members.length - 1), s.now);
    if (risk !== null) noteRisk(s, height, risk);
  }
}

/**
 * [PACE-3] True if the block is worth its votes however many are undecided.
 * A block of references can wait until it is half full.
 */
function isWorthwhile(s: PbftState, { batch: { bundles }, carried, hasRival }: Choice): boolean {
  const { parameters, bodies } = s;
  const waiting = [...bodies.lanes.values()].reduce((sum, { size }) => sum + size, 0);
  return (
    (hasRival && eagerDepth(s) > 1) ||
    bytesOf(carried) >= WORTHWHILE_BYTES ||
    2 * bytesOf(bundles) >= parameters.blockBytesMax ||
    (waiting > bundles.length && 2 * bundles.length >= parameters.blockBundlesMax)
  );
}

/**
 * [PACE-4] Returns the pace for a small block. Pacing is off if some uplink is full, which shows in bundles that travel
 * by reference. More blocks would then only take the room of the bodies.
 */
function paceOf(s: PbftState, { batch, carried }: Choice): Pace {
  const hasRoom = !wasFull(s) && 2 * bytesOf(carried) >= bytesOf(batch.bundles);
  return { eagerDepth: eagerDepth(s), bareRoundMs: hasRoom ? TRIPS_PER_ROUND * bareTripMs(s) : 0 };
}

/** [BODY-6] Fills a block from the lanes. */
function choose(s: PbftState): Choice {
  const { chainState, parameters, bodies, uplink, carrying } = s;
  const batch = new BundleBatch(parameters, parameters.blockBytesMax, parameters.blockBundlesMax);
  const choice: Choice = { batch, carried: [], risk: null, hasRival: false, first: null };
  const tryNext = chainState.draft(s.chain);
  const holders = livePeers(s).map((peer) => exchangeWith(s, peer));
  // The bytes of bodies that the uplink can now take to every backup.
  const room = (Math.max(carrying.bytesMax, uplink.bytesMax) - carrying.bytes - uplink.bytes) / (s.members.length - 1);
  let carriedBytes = 0;
  /**
   * Bundles that came before their predecessors, by session and sequence number.
   * A client may spread its session over the members.
   */
  const early = new Map<string, Parameters<typeof take>>();

  /**
   * True if the proposal can carry this body. An outline takes a few small ones, and a whole block any forwarded ones.
   */
  const mayCarry = ({ payload }: SignedBundle, isOffered: boolean): boolean => {
    const bytes = carriedBytes + payload.length;
    if (bytes > room) return false;
    const isSmall = bytes <= OUTLINE_BODY_BYTES_MAX && choice.carried.length < OUTLINE_BODIES_MAX;
    return isSmall || (!isOffered && choice.carried.length === batch.bundles.length);
  };
  let mayRisk: ReturnType<typeof riskLimit> | undefined;
  /** Adds the bundle if it is ready and valid. Returns false if the rest of its lane must wait for another block. */
  function take(sender: ReplicaId, reference: Hex, isOffered: boolean): boolean {
    const { bundle } = bodies.kept.get(reference)!; // a reference leaves the lanes with its body
    // First, how would the bundle travel? The table at the top of this file has the cases.
    const held = holders.filter((each) => holds(s, each, reference)).length;
    const isHeld = held >= s.quorums.quorum - 1;
    const isCarried = !(isHeld && held === holders.length) && mayCarry(bundle, isOffered);
    if (!isCarried && !isHeld) return true;
    const isRisk = !isCarried && held < holders.length;
    // With more bodies than an outline can carry, the block must travel whole, and can take no reference.
    const isWhole = carriedBytes > OUTLINE_BODY_BYTES_MAX || choice.carried.length > OUTLINE_BODIES_MAX;
    // Second, has the block room for the bundle, and for its risk?
    const { length } = bundle.payload;
    const none = { sender, bytes: 0, largest: 0 };
    const risk = choice.risk ?? none;
    if (isRisk) mayRisk ??= riskLimit(s);
    choice.hasRival ||= isRisk && risk.sender !== sender && mayRisk?.(none, length) === true;
    if (isRisk && (risk.sender !== sender || !mayRisk?.(risk, length))) return false;
    if (!batch.fits(bundle) || (!isCarried && isWhole)) return false;
    // Third, is the bundle valid here? `tryNext` takes a valid bundle into the draft, so this check comes last.
    const problem = s.pool.isPaused(bundle) ? 'disk-low' : tryNext(bundle);
    // Its check is expensive, and an honest sender offers it again.
    if (problem === 'block-control') leaveLanes(s, reference);
    if (problem === 'block-bundle-out-of-sequence')
      early.set(`${sessionKey(bundle)}:${bundle.sequence}`, [sender, reference, isOffered]);
    if (problem !== null) return true;
    batch.add(bundle);
    choice.first ??= sender;
    if (isCarried) {
      carriedBytes += length;
      choice.carried.push(bundle);
    }
    if (isRisk) choice.risk = { sender, bytes: risk.bytes + length, largest: Math.max(risk.largest, length) };
    const successor = early.size === 0 ? undefined : early.get(`${sessionKey(bundle)}:${bundle.sequence + 1}`);
    if (successor !== undefined) take(...successor);
    return true;
  }

  for (const [sender, lane] of bodies.lanes)
    for (const [reference, isOffered] of lane) if (!take(sender, reference, isOffered)) break;
  return choice;
}

/** [BODY-6] Sends a proposal with these bodies. If they are not all of its bundles, it travels as an outline. */
function sayProposal(
  s: PbftState,
  block: Block,
  carried: readonly SignedBundle[],
  to: 'all' | readonly ReplicaId[],
): void {
  const message = { kind: 'pre-prepare', epoch: s.epoch, view: s.view.number, block } as const;
  if (carried.length === block.bundles.length) return s.out.say(to, message);
  const references = block.bundles.map((bundle) => referenceOf(s.sha256, bundle));
  s.out.say(to, { ...message, outline: { references, bundles: carried } });
}

/**
 * [PBFT-HB-2] Retransmits a proposal by reference, to the peers that have not voted for it.
 * They ask for the bodies that they lack.
 */
export function retransmitProposal(s: PbftState, block: Block, to: ReplicaId | 'all'): void {
  const voters = s.view.votes.voters('prepare', block.header.height, block.hash);
  const peers = to === 'all' ? [...s.peers.keys()].filter((peer) => !voters.includes(peer)) : [to];
  if (peers.length > 0) sayProposal(s, block, [], peers);
}
