// [EPO-35] Decides whether a node runs as a member, observes, or refuses to start. An observer follows the chain
// without voting (engine/observer.ts). The daemon (daemon/node/lifecycle.ts) and the simulator
// (lab/sim/world/replica.ts) only gather the facts, and carry out the role.
// They ask at the start, and whenever a role or an epoch ends.
//
// The rule for safety: a key never votes in an epoch that its vote guard has left. The guard
// has dropped the marks of that epoch, so it could not prevent a second vote. For example, a node with a log in epoch 2
// and a guard in epoch 3 observes until its log has reached epoch 3.

import type { Epoch } from '../../protocol/base/types.ts';

/** An epoch, and whether it lists this node's name with one of the node's keys. */
export interface EpochMembership {
  readonly epoch: Epoch;
  readonly isMember: boolean;
}

/** Where an observer stops: in the latest known epoch, and also as its `member`, or not before a given epoch. */
export type ObserverGoal = 'latest' | 'member' | Epoch;

export type Role =
  | { readonly kind: 'member' }
  | { readonly kind: 'observer'; readonly until: ObserverGoal }
  | { readonly kind: 'refuse' };

/** The things that a process knows without its files. */
export interface RoleHistory {
  /** True under `start --observe`. */
  readonly mayObserve: boolean;
  /**
   * How the last role of this process ended.
   * An observer has `arrived` at its goal, or `gave-up` because no node served the next blocks.
   * A member has decided the last block (`epoch-ended`), or is `behind` in an epoch that ended without it.
   */
  readonly last: 'none' | 'arrived' | 'gave-up' | 'epoch-ended' | 'behind';
}

export interface RoleFacts extends RoleHistory {
  /** The epoch of the log. */
  readonly own: EpochMembership;
  /** The latest epoch whose proof is known. */
  readonly latest: EpochMembership;
  /** The epoch in the guard of the key that `own` lists. Null if it lists none. */
  readonly guardEpoch: Epoch | null;
  /** True if the node has accepted a recovery, and lacks its proof. */
  readonly lacksRecovery?: boolean;
}

/** Returns the node's next role. The first case that applies decides. */
export function nextRole(situation: RoleFacts): Role {
  const { last, own, latest, guardEpoch } = situation;
  const goal = forcedObserverGoal(situation);
  if (goal !== null) return { kind: 'observer', until: goal };

  // [REC-54] The recovery may have ended any epoch that the node knows.
  if (situation.lacksRecovery) return { kind: 'observer', until: 'latest' };

  const isOver = latest.epoch > own.epoch;
  // [REC-7] A restored replica has only its current key, and the proofs of that key's epoch.
  if (!own.isMember) return isOver && latest.isMember ? { kind: 'observer', until: latest.epoch } : { kind: 'refuse' };

  // [REC-10] The guard has dropped the marks of the log's epoch, so the key could vote twice there.
  if (guardEpoch !== null && guardEpoch > own.epoch) return { kind: 'observer', until: guardEpoch };

  // [EPO-32] If no node serves the end of the epoch, its members may still have to decide it.
  // [EPO-14] A member that has just decided the end of one epoch goes on as a member of the next.
  if (isOver && last !== 'gave-up' && last !== 'epoch-ended') return { kind: 'observer', until: latest.epoch };
  return { kind: 'member' };
}

/** Returns the goal if `nextRole` says "observer" whatever the files hold. An observer may have no guard to open. */
export function forcedObserverGoal({ mayObserve, last }: RoleHistory): ObserverGoal | null {
  // [EPO-19] The peers no longer accept this member's old identity.
  if (last === 'behind') return mayObserve ? 'member' : 'latest';
  // [EPO-17] With `--observe`, a node starts by following the chain until an epoch lists it.
  return last === 'none' && mayObserve ? 'member' : null;
}

/** True if an observer whose log is in the epoch `own` has reached its goal. */
export function isObserverAtGoal(goal: ObserverGoal, own: EpochMembership, latest: Epoch): boolean {
  if (own.epoch < latest) return false;
  if (goal === 'member') return own.isMember;
  return goal === 'latest' || own.epoch >= goal;
}

/** [EPO-32] True if an observer with this goal gives up when no blocks arrive. */
export const mayGiveUp = (goal: ObserverGoal): boolean => goal !== 'member';
