// Translates between the two numbers of a simulated replica. A node number is permanent, and is part of the name:
// `node-4`. A member number is an index into one epoch's list of members, and is what cores and messages use. The two
// are equal only until the members change: if node-1 leaves, node-4 becomes member 3.
//
// The check `honest-is-not-refused` is here too, because it must translate a refused member into its node.

import type { ReplicaId } from '../../protocol/base/types.ts';
import type { Ready } from '../../protocol/core.ts';
import type { EpochDocument } from '../../protocol/epoch/document.ts';
import { fail } from './failure.ts';

/** Members by node number, cached because every message needs them. */
const memberships = new WeakMap<EpochDocument, ReadonlyMap<number, ReplicaId>>();

/** Returns the node's member number. Null if it is not a member. */
export function memberIn(document: EpochDocument, node: number): ReplicaId | null {
  let byNode = memberships.get(document);
  if (byNode === undefined) {
    byNode = new Map(document.members.map(({ id }) => [nodeOf(document, id), id]));
    memberships.set(document, byNode);
  }
  return byNode.get(node) ?? null;
}

/** The node that has this number in an epoch. */
export const nodeOf = ({ members }: EpochDocument, member: ReplicaId): number =>
  Number((members[member]?.name ?? 'node--1').slice('node-'.length));

/**
 * [PBFT-B-3] Returns `ready`, or fails if one honest replica refuses another.
 * Tests that inject lies check the refusals themselves.
 */
export function deserved(
  { byzantine, rolledBack, wasRolledBack }: Record<'byzantine' | 'rolledBack' | 'wasRolledBack', ReadonlySet<number>>,
  { id, epoch }: { readonly id: ReplicaId; readonly epoch: EpochDocument },
  ready: Ready,
): Ready {
  for (const { from, code, kind } of byzantine.has(id) ? [] : ready.refusals) {
    const node = nodeOf(epoch, from);
    if (!byzantine.has(node) && !rolledBack.has(node) && !(code === 'equivocation' && wasRolledBack.has(node)))
      fail('honest-is-not-refused', `node-${id} refuses a ${kind} of node-${node}, which is honest: ${code}`);
  }
  return ready;
}
