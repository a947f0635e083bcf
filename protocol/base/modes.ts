// The six protocols, and all that code outside a core must know about them. Each belongs to one of two modes:
//   Byzantine mode    PBFT. Fewer than a third of the members may lie, so a block's proof is a quorum of commits.
//   crash-fault mode  Paxos and Raft. A minority may crash and nobody lies, so one member's signature proves a block.
//
// If no protocol is named, every function assumes PBFT. So a caller that forgets the field cannot accept the weaker
// proof. Verifiers import this file, so it imports no core (see protocol/cores.ts).

import type { ProofPhase } from './certificate.ts';
import { byzantineQuorums, crashQuorums, type Quorums } from './quorum.ts';
import type { Member, ReplicaId } from './types.ts';

/** The names used in the genesis document. */
export const protocols = ['pbft', 'basic-paxos', 'multi-paxos', 'cheap-paxos', 'fast-paxos', 'raft'] as const;
export type Protocol = (typeof protocols)[number];

export const isProtocol = (name: string): name is Protocol => protocols.some((protocol) => protocol === name);

/**
 * The protocol that determines a chain's proofs. The default is PBFT, so weaker proofs must be requested explicitly.
 */
export interface OfProtocol {
  readonly protocol?: Protocol | undefined;
}

/** True if the protocol tolerates arbitrary faults, false if only crashes. */
export const isByzantine = (protocol: Protocol = 'pbft'): boolean => protocol === 'pbft';

/** True if one member proposes for all. In Basic Paxos each member proposes for itself. */
export const hasLeader = ({ protocol }: OfProtocol): boolean => protocol !== 'basic-paxos';

/** [PBFT-Q-1] [CFT-Q-1] Returns the quorum sizes for these members: Byzantine ones for PBFT, majorities otherwise. */
export function quorumsOf({ protocol, members }: OfProtocol & { readonly members: readonly Member[] }): Quorums {
  return quorumsAmong(protocol, members.length);
}

/** Returns the quorum sizes for `n` members. Throws InvariantViolation unless `n` is from `membersMin` to 128. */
export const quorumsAmong = (protocol: Protocol | undefined, n: number): Quorums =>
  isByzantine(protocol) ? byzantineQuorums(n) : crashQuorums(n);

/** [CHP-1] Returns the members that order and keep the log: all of them, or in Cheap Paxos the first majority. */
export function mainMemberIds({
  protocol,
  members,
}: OfProtocol & { readonly members: readonly Member[] }): ReplicaId[] {
  return members.filter((_, index) => !isAuxiliary(protocol, members.length, index)).map(({ id }) => id);
}

/** [CHP-1] True if the member at this position among `n` is an auxiliary of Cheap Paxos. */
export const isAuxiliary = (protocol: Protocol | undefined, n: number, index: number): boolean =>
  index >= quorumsAmong(protocol, n).quorum && protocol === 'cheap-paxos';

/**
 * [CHP-1] Returns the members that serve clients. An auxiliary takes no bundles and has no blocks.
 * @throws InvariantViolation if the protocol cannot run with this number of members. A parsed genesis document and a
 * proved epoch never cause that.
 */
export function mainMembers(of: OfProtocol & { readonly members: readonly Member[] }): Member[] {
  const mains = mainMemberIds(of);
  return of.members.filter(({ id }) => mains.includes(id));
}

/** [CHP-1] True if the member with this number or name is an auxiliary. False for a main, and for a stranger. */
export function isAuxiliaryIn(
  { protocol, members }: OfProtocol & { readonly members: readonly Member[] },
  member: ReplicaId | string,
): boolean {
  if (protocol !== 'cheap-paxos') return false;
  return members
    .slice(quorumsOf({ protocol, members }).quorum)
    .some(({ id, name }) => id === member || name === member);
}

/**
 * [CHP-11] True if the member is an auxiliary in the epoch that goes on from this height.
 * A gap of its log that ends there may hide blocks that only one main has.
 */
export function isAuxiliaryAt(
  epochs: readonly (OfProtocol & {
    readonly members: readonly Member[];
    readonly start: { readonly height: number };
  })[],
  member: string,
  height: number,
): boolean {
  const document = epochs.findLast(({ start }) => start.height <= height);
  return document !== undefined && isAuxiliaryIn(document, member);
}

/**
 * [CHP-7] Returns how many signatures make a checkpoint stable. In Cheap Paxos one is enough, as for a block:
 * auxiliaries have no state to sign, and only one main may be working.
 */
export const checkpointQuorum = ({ protocol }: OfProtocol, quorum: number): number =>
  protocol === 'cheap-paxos' ? 1 : quorum;

/** Returns the smallest number of members with which this protocol tolerates one fault. */
export const membersMin = (protocol: Protocol): number => (isByzantine(protocol) ? 4 : 3);

/**
 * [CFT-PR-1] Returns what proves a block: a quorum's commits in Byzantine mode, one member's signature in crash-fault
 * mode. Neither proof is accepted in the other mode.
 */
export function proofKindOf({ protocol }: OfProtocol): { readonly phase: ProofPhase; readonly trust: Trust } {
  return isByzantine(protocol) ? { phase: 'commit', trust: 'byzantine' } : { phase: 'decided', trust: 'crash-fault' };
}

/** The assumption about the members: at most f are faulty in any way, or none of them lies. */
export type Trust = 'byzantine' | 'crash-fault';
