// Reports the batches that hold up the next block, for `synod why` (WHY-28). These functions only read the state.
//
// Each side of a withheld batch knows a part of the facts. A member that lacks the batch knows only its name. A member
// that holds the batch knows its owner, and which peers want it. daemon/inspect/why/batches.ts joins those parts.

import { asMillis, plus, type ReplicaId } from '../base/types.ts';
import { AWAITED_BATCHES_MAX, type AwaitedBatch } from '../explanation.ts';
import { needsCredit } from './compact-block.ts';
import { allBatches, batchesOf, isOlderThanTimeouts, unconfirmedRelaysOf } from './lanes.ts';
import type { HeldBatch } from './lanes-state.ts';
import { acceptedTip, type PbftState, primaryOf } from './state.ts';

/** In T: an own batch that has left so long ago should have been reported. */
const UNREPORTED_TIMEOUTS = 2;

/** A shorter wait is normal. The APIs ask often, and need not search the lanes for it. */
const isLongWait = (s: PbftState, since: number | null): boolean => isOlderThanTimeouts(s, since, 1 / 2);

/** Returns the batches that hold up the lowest block that is not prepared yet. Empty if no batch does. */
export function explainAwaitedBatches(s: PbftState): AwaitedBatch[] {
  if (s.view.mode !== 'active' || s.view.base !== null) return [];

  const finders = [batchesThatVotersLack, batchesOfWaitingBlock, batchesThatPrimaryLacks, ownBatchesThatPeersLack];
  const found = finders.map((find) => find(s)).find(({ length }) => length > 0) ?? [];
  return found.slice(0, AWAITED_BATCHES_MAX);
}

const peersLacking = ({ wanters, holders }: HeldBatch): ReplicaId[] =>
  [...wanters].filter((peer) => !holders.has(peer)).sort((a, b) => a - b);

/** Returns the batches of an accepted block that members want, instead of voting for the block. */
function batchesThatVotersLack(s: PbftState): AwaitedBatch[] {
  const { votes, commitPledged, phases } = s.view;
  const certifiedHeight = s.headCertificate?.height ?? 0;
  const block = s.chain
    .map(({ block }) => block)
    .find(({ header: { height } }) => height > certifiedHeight && !commitPledged.has(height));
  if (block === undefined) return [];

  const { height } = block.header;
  const since = phases.get(height)?.acceptedAt ?? s.now;
  if (!isLongWait(s, since)) return [];

  const inBlock = new Set(block.bundles);
  const stored = [...allBatches(s), ...s.members.flatMap(({ id }) => unconfirmedRelaysOf(s, id))];

  return stored.flatMap((batch) => {
    const lacking = peersLacking(batch).filter((peer) => votes.voteOf('prepare', height, peer) === undefined);
    const isHoldingUp = lacking.length > 0 && batch.bundles.some((bundle) => inBlock.has(bundle));
    return isHoldingUp ? { name: batch.name, height, owner: batch.owner, lacking, since } : [];
  });
}

/** Returns the batches for which the primary's compact block waits here: the missing ones, or those without credit. */
function batchesOfWaitingBlock(s: PbftState): AwaitedBatch[] {
  const height = plus.height(acceptedTip(s).height, 1);
  const waiting = s.view.compactBlocks.get(height);
  const copy = waiting?.copies.get(primaryOf(s, s.view.number));
  if (!waiting || !copy || !isLongWait(s, waiting.since)) return [];

  // A certified block holds up only this replica, which then catches up.
  if (height <= (s.headCertificate?.height ?? 0)) return [];

  const { since } = waiting;
  const names = [...new Set(copy.signed.message.batches)];
  const missing = names.filter((name) => !s.lanes.held.has(name));
  if (missing.length > 0) return missing.map((name) => ({ name, height, owner: null, lacking: [s.self], since }));

  return names
    .flatMap((name) => s.lanes.held.get(name) ?? [])
    .filter((batch) => needsCredit(s, batch))
    .map((batch) => ({ name: batch.name, height, owner: batch.owner, lacking: peersLacking(batch), since }));
}

/** Returns the due batches that the primary wants, and so cannot propose. */
function batchesThatPrimaryLacks(s: PbftState): AwaitedBatch[] {
  if (!isLongWait(s, s.lanes.dueSince)) return [];

  const primary = primaryOf(s, s.view.number);
  const height = plus.height(acceptedTip(s).height, 1);

  return allBatches(s).flatMap((batch) => {
    const { name, owner, dueAt, orderedAt } = batch;
    const isOverdue = dueAt !== null && orderedAt === null && isLongWait(s, dueAt);
    if (!isOverdue || !peersLacking(batch).includes(primary)) return [];
    return { name, height, owner, lacking: [primary], since: asMillis(Math.round(dueAt)) };
  });
}

/** Returns the own batches that too few members have reported. No other member may know of such a batch. */
function ownBatchesThatPeersLack(s: PbftState): AwaitedBatch[] {
  const height = plus.height(acceptedTip(s).height, 1);

  return batchesOf(s, s.self).flatMap(({ name, owner, holders, openBundles, at }) => {
    const hasFewHolders = openBundles.size > 0 && holders.size < s.quorums.quorum;
    if (!hasFewHolders || !isOlderThanTimeouts(s, at, UNREPORTED_TIMEOUTS)) return [];

    const lacking = s.members.flatMap(({ id }) => (holders.has(id) ? [] : id));
    return { name, height, owner, lacking, since: asMillis(at) };
  });
}
