// Which node is which member: a node keeps its name, and has another number in each epoch.

import type { ReplicaId } from '../protocol/base/types.ts';
import type { Ready } from '../protocol/core.ts';
import type { EpochDocument } from '../protocol/epoch/document.ts';
import { fail } from './failure.ts';

/** Members by the number of their node: asked with every message. */
const memberships = new WeakMap<EpochDocument, ReadonlyMap<number, ReplicaId>>();

/** The number of a node as a member; null: it is none. */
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

/** [PBFT-B-3] The same, if everybody whom an honest replica refuses in it is faulty. Tests that lie by hand read the refusals themselves. */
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
