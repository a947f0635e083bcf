// The JSON forms of a replica's state under Paxos or Raft (`ConsensusView` in protocol/explanation.ts). A report names
// members by their numbers. /v1/status and the network overview name them for people, and give the true ballot or term.
//
// The reason of a step-down is any short code, and not a list. So a later release can add a reason, and this release
// still accepts its reports.

import { z } from 'zod';
import { protocols } from '../../../protocol/base/modes.ts';
import type { JsonOf, ReplicaId } from '../../../protocol/base/types.ts';
import { type ConsensusView, consensusRoles, consensusStates } from '../../../protocol/explanation.ts';
import { vocabularyOf } from './vocabulary.ts';

const count = z.int().min(0).max(Number.MAX_SAFE_INTEGER);

const stepDownFields = <Member extends z.ZodType>(member: Member) => ({
  leader: member,
  reason: z
    .string()
    .regex(/^[a-z-]{1,32}$/)
    .describe('docs/protocols/consensus-state.md has the codes.'),
  msAgo: count,
});

const commonFields = <Member extends z.ZodType>(member: Member) => ({
  roles: z.array(z.enum(consensusRoles)).max(consensusRoles.length).describe('The roles that the member plays now.'),
  state: z.enum(consensusStates).describe('Basic Paxos has no leader, and uses `idle`, `preparing` and `proposing`.'),
  leader: member.nullable().describe('The member itself, or the leader that it hears. Null if there is none.'),
  promised: count.optional().describe('Paxos: the highest ballot that the acceptor has promised; 0 if none.'),
  term: count.optional().describe('Raft: the current term.'),
  votedFor: member.nullable().optional().describe('Raft: the vote in the current term.'),
  accepted: count.describe('The highest slot with an accepted or decided value. Raft: the last index of the log.'),
  decided: count.describe('All slots up to here are known to be chosen. Raft: the commit index.'),
  decidedMsAgo: count.describe("The time since the member's last decision, or since its start."),
  suspectsLeader: z.boolean(),
  suspectedBy: z.array(member).max(128).describe("The members that suspect this member's leader."),
  workingSet: z
    .object({ ballot: count, members: z.array(member).max(128) })
    .nullable()
    .optional()
    .describe('Cheap Paxos: the latest working set that the member has recorded. A set of one means one disk.'),
  fastRound: z
    .object({ isOpen: z.boolean(), collisions: count })
    .optional()
    .describe(
      'Fast Paxos. `collisions` counts those that the member has settled as the leader, in this epoch and run.',
    ),
});

/** Returns the schema for a report, given that of a member's number. */
export const reportedConsensusSchema = (id: z.ZodInt) =>
  z.object({
    protocol: z.enum(protocols),
    ...commonFields(id),
    lastStepDown: z.object({ ...stepDownFields(id), view: count }).nullable(),
  });

/** Returns the schema of `consensusToJson`, given the form of a member. */
export const namedConsensusSchema = <Member extends z.ZodType>(member: Member) =>
  z
    .object({
      ...commonFields(member),
      lastStepDown: z
        .object({ ...stepDownFields(member), number: count.describe('The ballot or term that it led.') })
        .nullable()
        .describe('How the last leader has stopped leading, as far as this member knows.'),
    })
    .describe("A member's state under Paxos or Raft. Absent under PBFT, and at an observer.");

export type NamedConsensus = JsonOf<ReturnType<typeof namedConsensusSchema<z.ZodString>>>;

/** `members` is the number of members, and `memberToJson` gives the form of one. */
export function consensusToJson<Name>(view: ConsensusView, members: number, memberToJson: (id: ReplicaId) => Name) {
  const { protocol, roles, leader, votedFor, suspectedBy, lastStepDown, workingSet, ...figures } = view;
  const nameOrNull = (id: ReplicaId | null) => (id === null ? null : memberToJson(id));
  return {
    roles: [...roles],
    ...figures,
    leader: nameOrNull(leader),
    ...(votedFor !== undefined && { votedFor: nameOrNull(votedFor) }),
    suspectedBy: suspectedBy.map(memberToJson),
    lastStepDown: lastStepDown && {
      leader: memberToJson(lastStepDown.leader),
      number: vocabularyOf(protocol, members).numberOf(lastStepDown.view),
      reason: lastStepDown.reason,
      msAgo: lastStepDown.msAgo,
    },
    ...(workingSet !== undefined && {
      workingSet: workingSet && { ballot: workingSet.ballot, members: workingSet.members.map(memberToJson) },
    }),
  };
}
