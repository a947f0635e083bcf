// Each protocol's own words for its leader and for the period in which that member leads. The fields of the reports and
// the codes of the causes use PBFT's words under every protocol, because they are frozen. Sentences use this file.
//
// A view is also not the number that a paper uses: under Raft it is term * n + leader, and under Basic Paxos it is
// always 0. The pages import this file, so it imports nothing that needs Node.

import type { Explanation, StepDownReason } from '../../../protocol/explanation.ts';

export interface Vocabulary {
  readonly period: 'view' | 'ballot' | 'term';
  readonly leader: 'primary' | 'leader';
  /** False under Basic Paxos. */
  readonly hasLeader: boolean;
  /** Returns the ballot or term of a view. */
  numberOf(view: number): number;
}

export const PBFT_VOCABULARY: Vocabulary = {
  period: 'view',
  leader: 'primary',
  hasLeader: true,
  numberOf: (view) => view,
};

/** `members` is the number of members in the epoch of the views. */
export function vocabularyOf(protocol: string | undefined, members: number): Vocabulary {
  if (protocol === undefined || protocol === 'pbft') return PBFT_VOCABULARY;
  if (protocol === 'raft')
    return { period: 'term', leader: 'leader', hasLeader: true, numberOf: (view) => Math.floor(view / members) };
  return { period: 'ballot', leader: 'leader', hasLeader: protocol !== 'basic-paxos', numberOf: (view) => view };
}

export const vocabularyOfEpoch = (epoch: { readonly protocol: string; readonly members: readonly unknown[] }) =>
  vocabularyOf(epoch.protocol, epoch.members.length);

/** Returns the vocabulary of a core of this release. */
export const vocabularyOfExplanation = ({ consensus, peers }: Explanation): Vocabulary =>
  vocabularyOf(consensus?.protocol, peers.length + 1);

/** True under Paxos and Raft. */
export const isCrashFault = ({ period }: Vocabulary): boolean => period !== 'view';

/** Returns `view 7`, `ballot 7` or `term 2`. */
export const formatView = (view: number, { period, numberOf }: Vocabulary): string => `${period} ${numberOf(view)}`;

/** Returns a phase in the protocol's words. Under Basic Paxos, `view-change` means that no majority answers. */
export function formatPhase(phase: string, vocabulary: Vocabulary): string {
  if (phase !== 'view-change' || !isCrashFault(vocabulary)) return phase;
  return vocabulary.hasLeader ? 'election' : 'no-majority';
}

/** `{period}` stands for "ballot" or "term". */
const stepDownTexts: Record<StepDownReason, string> = {
  transferred: 'transferred leadership',
  suspected: 'stepped down because a majority suspected it',
  'no-majority': 'stepped down because it had lost contact with a majority',
  behind: 'stepped down because it lacked blocks or values that others had',
  'own-write-late': 'stepped down because its own disk was late',
  silent: 'fell silent',
  superseded: 'stepped down because it saw a higher {period}',
  resigned: 'stepped down for a reason that only its own log gives',
  replaced: 'was replaced by the leader of a higher {period}',
};

/** Returns `node-0, the leader of term 2, fell silent`. `number` is the ballot or term. */
export function describeStepDown(leader: string, number: number, reason: string, { period }: Vocabulary): string {
  // The cast follows the check of the key.
  const text = Object.hasOwn(stepDownTexts, reason)
    ? stepDownTexts[reason as StepDownReason]
    : `stepped down (${reason})`;
  return `${leader}, the leader of ${period} ${number}, ${text.replace('{period}', period)}`;
}
