// [WHY-29] Shows a Paxos or Raft network in the words of the protocol's paper: a few sentences about the whole, and a
// table with a row for each member. `synod status`, `synod why` and the console all show this, so they cannot disagree.
// The input is a network overview. The pages import this file, so it imports nothing that needs Node.
//
// Each row is the member's own report, and members may differ: a leader that is cut off still says that it leads. So
// the sentences follow the highest ballot or term.
//
// A member of release 0.5 reports only its view, its phase and its height. Its row has what follows from those, and a
// question mark for the rest. A dash means that there is no value, or no report.
//
// Example, under Raft:
//
//   node-1 leads term 2
//   node-0 gives no report, and is 4 blocks behind by its last message
//   12.0 s ago, node-0, the leader of term 1, fell silent
//
//   replica  state      leader  term  voted for  last index  commit index  behind  suspects leader
//   node-0   no report  -       -     -          -           -             4       -
//   node-1   leader     node-1  2     node-1     9           9             0       no
//   node-2   follower   node-1  2     node-1     9           9             0       no

import { stepDownReasons } from '../../../protocol/explanation.ts';
import type { NamedConsensus } from '../why/consensus.ts';
import { formatDuration, joinNames, pluralize } from '../why/phrases.ts';
import { describeStepDown, isCrashFault, type Vocabulary, vocabularyOf } from '../why/vocabulary.ts';
import type { MemberStatus, NetworkOverview } from './feed.ts';

type Overview = Pick<NetworkOverview, 'chain' | 'members'>;

export interface ConsensusTable {
  /** The member that leads the highest ballot or term. Null if none does, and always under Basic Paxos. */
  readonly leader: { readonly name: string; readonly number: number } | null;
  readonly lastStepDown: NamedConsensus['lastStepDown'];
  /** The first one says who leads. */
  readonly sentences: readonly string[];
  readonly columns: readonly string[];
  /** In the order of the members, with a cell for each column. */
  readonly rows: readonly (readonly string[])[];
}

/** What is known of one member. A field is absent if the member does not report it. */
interface Row extends Omit<Partial<NamedConsensus>, 'state'> {
  readonly member: MemberStatus;
  readonly state: NamedConsensus['state'] | 'no report' | 'no leader' | 'catching up' | undefined;
  /** The ballot or term of `leader`. */
  readonly leaderNumber: number;
  /** The blocks between this member's height and the highest one in the table. */
  readonly trails: number;
}

export const vocabularyOfOverview = ({ chain, members }: Overview): Vocabulary =>
  vocabularyOf(chain.protocol, members.length);

/** Returns null under PBFT. */
export function buildConsensusTable(overview: Overview): ConsensusTable | null {
  const vocabulary = vocabularyOfOverview(overview);
  if (!isCrashFault(vocabulary)) return null;

  const highest = Math.max(...overview.members.map(({ height }) => height ?? 0));
  const rows = overview.members.map((member) => ({
    ...rowOf(member, vocabulary),
    trails: member.isAuxiliary ? 0 : highest - (member.height ?? highest),
  }));
  const leader = findLeader(rows);
  const lastStepDown = findLastStepDown(rows, leader);
  const columns = COLUMNS.filter(([, protocols]) => protocols.test(overview.chain.protocol));
  const sentences = [
    describeLeadership(rows, leader, vocabulary),
    ...describeLag(rows),
    ...(lastStepDown === null ? [] : [describeLastStepDown(lastStepDown, vocabulary)]),
    ...describeWorkingSet(rows),
    ...describeFastRound(rows, leader),
    ...describeOldReleases(rows),
  ];

  return {
    leader,
    lastStepDown,
    sentences,
    columns: columns.map(([title]) => title),
    rows: rows.map((row) => columns.map(([, , cell]) => String(cell(row) ?? (row.member.own === null ? '-' : '?')))),
  };
}

function rowOf(member: MemberStatus, vocabulary: Vocabulary): Omit<Row, 'trails'> {
  const { name, own, view, height } = member;
  const leaderNumber = vocabulary.numberOf(view ?? 0);
  if (own === null) return { member, leaderNumber, state: 'no report' };
  if (own.consensus !== undefined) return { member, leaderNumber, ...own.consensus };

  // Release 0.5. Without a leader its view is that of an earlier one, and while it catches up that cannot be told.
  const known = { member, leaderNumber, decided: height ?? 0 };
  if (own.phase === 'catching-up') return { ...known, state: 'catching up' };
  if (!vocabulary.hasLeader) return { ...known, state: undefined };
  if (own.phase === 'view-change') return { ...known, state: 'no leader', leader: null };

  const state = own.primary === name ? 'leader' : 'follower';
  return { ...known, state, leader: own.primary, ...(vocabulary.period === 'term' && { term: leaderNumber }) };
}

// ---- the table ------------------------------------------------------------------------------------------------------

/** A title, the protocols that have the column, and the cell. The cell is undefined if the value is unknown. */
const COLUMNS: readonly (readonly [string, RegExp, (row: Row) => string | number | undefined])[] = [
  ['replica', /./, ({ member }) => member.name],
  ['roles', /paxos/, ({ roles, member }) => (member.isAuxiliary ? 'acceptor (auxiliary)' : roles?.join(', '))],
  ['state', /./, ({ state }) => state],
  ['leader', /^(?!basic)/, ({ leader }) => (leader === null ? 'none' : leader)],
  ['promised ballot', /paxos/, ({ promised }) => (promised === 0 ? 'none' : promised)],
  ['term', /raft/, ({ term }) => term],
  ['voted for', /raft/, ({ votedFor }) => (votedFor === null ? 'nobody' : votedFor)],
  [
    'accepted',
    /paxos/,
    ({ accepted, decided, member }) =>
      member.isAuxiliary && accepted !== undefined && accepted === decided ? 'none' : accepted,
  ],
  ['decided', /paxos/, ({ decided, member }) => (member.isAuxiliary ? '-' : decided)],
  ['last index', /raft/, ({ accepted }) => accepted],
  ['commit index', /raft/, ({ decided }) => decided],
  ['behind', /./, formatLag],
  ['suspects leader', /^(?!basic)/, ({ suspectsLeader }) => formatFlag(suspectsLeader)],
];

export const countBlocksIn = (gaps: readonly { readonly from: number; readonly to: number }[]): number =>
  gaps.reduce((sum, { from, to }) => sum + to - from + 1, 0);

/** Returns 0 only if the member lacks no block, although `behindBlocks` is also 0 while the member keeps up. */
function formatLag({ member: { isAuxiliary, behindBlocks, own }, trails }: Row): string | undefined {
  if (isAuxiliary) return '-';
  if (behindBlocks === null || behindBlocks === undefined) return undefined;
  return String(Math.max(behindBlocks, trails) + countBlocksIn(own?.gaps ?? []));
}

function formatFlag(flag: boolean | undefined): string | undefined {
  if (flag === undefined) return undefined;
  return flag ? 'yes' : 'no';
}

// ---- the sentences --------------------------------------------------------------------------------------------------

const namesOf = (rows: readonly Row[]): string => joinNames(rows.map(({ member }) => member.name));
const rowNamed = (rows: readonly Row[], name: string | undefined) => rows.find(({ member }) => member.name === name);

/** A leader's own report overrules its followers, which notice a step-down later. */
function findLeader(rows: readonly Row[]): ConsensusTable['leader'] {
  const claims = rows.flatMap(({ leader: name, leaderNumber: number, member }) => {
    if (name === null || name === undefined) return [];
    return name === member.name || rowNamed(rows, name)?.state === 'no report' ? [{ name, number }] : [];
  });
  return claims.sort((a, b) => b.number - a.number)[0] ?? null;
}

function describeLeadership(rows: readonly Row[], leader: ConsensusTable['leader'], vocabulary: Vocabulary): string {
  const { period } = vocabulary;
  if (rows.every(({ state }) => state === 'no report')) return 'no member gives a report';
  if (!vocabulary.hasLeader) {
    const highest = Math.max(0, ...rows.map(({ promised }) => promised ?? 0));
    const ballot = `; the highest promised ballot is ${highest}, of ${rows[highest % rows.length]!.member.name}`;
    return `Basic Paxos has no leader: each member proposes for itself${highest === 0 ? '' : ballot}`;
  }

  const rivals = rows.flatMap(({ member: { name }, state, term, promised, leaderNumber }) => {
    if (state === 'candidate') return `${name} is a candidate in ${period} ${term ?? promised}`;
    return state === 'leader' && name !== leader?.name
      ? `${name} still believes that it leads ${period} ${leaderNumber}`
      : [];
  });
  if (leader === null)
    return ['nobody leads', ...(rivals.length > 0 ? rivals : ['no member is a candidate'])].join('; ');

  const source = rowNamed(rows, leader.name)?.state === 'no report' ? ', according to its followers' : '';
  return [`${leader.name} leads ${period} ${leader.number}${source}`, ...rivals].join('; ');
}

/** True if a node of release 0.5 has made the overview. That node drops the members' state, and counts no lag. */
const isFromOldRelease = (rows: readonly Row[]): boolean =>
  rows.some(({ member }) => member.behindBlocks === undefined);

function describeLag(rows: readonly Row[]): string[] {
  const sentences = rows.flatMap(({ member: { name, own, behindBlocks, isAuxiliary } }) => {
    const lag = behindBlocks && !isAuxiliary ? `${pluralize(behindBlocks, 'block')} behind` : null;
    if (own === null) return `${name} gives no report${lag === null ? '' : `, and is ${lag} by its last message`}`;

    const older = isAuxiliary ? 0 : countBlocksIn(own.gaps);
    return [
      ...(lag === null ? [] : [`${name} is ${lag}`]),
      ...(older === 0 ? [] : [`${name} lacks ${pluralize(older, 'older block')}`]),
    ];
  });

  if (rows.every(({ state }) => state === 'no report')) return [];
  if (sentences.length > 0 || isFromOldRelease(rows)) return sentences;
  return [rows.some(({ trails }) => trails > 0) ? 'every member keeps up' : 'no member is behind'];
}

/** Returns the best informed record of the latest leadership that has ended (protocol/crash/step-down.ts). */
function findLastStepDown(rows: readonly Row[], leader: ConsensusTable['leader']): ConsensusTable['lastStepDown'] {
  // A follower that is cut off takes a working leader for silent.
  const records = rows
    .flatMap(({ lastStepDown }) => lastStepDown ?? [])
    .filter((record) => record.leader !== leader?.name || record.reason !== 'silent');

  // An unknown code is a leader's own reason from a later release, and so comes first.
  const rankOf = (reason: string) => (stepDownReasons as readonly string[]).indexOf(reason);
  return records.sort((a, b) => b.number - a.number || rankOf(a.reason) - rankOf(b.reason))[0] ?? null;
}

function describeLastStepDown(
  { leader, number, reason, msAgo }: NonNullable<ConsensusTable['lastStepDown']>,
  vocabulary: Vocabulary,
): string {
  return `${formatDuration(msAgo)} ago, ${describeStepDown(leader, number, reason, vocabulary)}`;
}

/** Returns the working set with the highest ballot in these reports. Undefined if none has one. */
export const latestWorkingSetOf = (reports: readonly (Pick<NamedConsensus, 'workingSet'> | undefined)[]) =>
  reports.flatMap((report) => report?.workingSet ?? []).sort((a, b) => b.ballot - a.ballot)[0];

function describeWorkingSet(rows: readonly Row[]): string[] {
  const set = latestWorkingSetOf(rows);
  if (set === undefined) return [];
  return [
    `the working set of ballot ${set.ballot} is ${joinNames(set.members)}${set.members.length === 1 ? ' alone' : ''}`,
  ];
}

function describeFastRound(rows: readonly Row[], leader: ConsensusTable['leader']): string[] {
  const rounds = rows.flatMap(({ fastRound }) => fastRound ?? []);
  if (rounds.length === 0) return [];

  // A leader of release 0.5 does not say whether its round is open, but its followers know.
  const ofLeader = rowNamed(rows, leader?.name)?.fastRound;
  const isOpen = leader !== null && (ofLeader?.isOpen ?? rounds.some((round) => round.isOpen));
  const state = isOpen ? 'open, so every member proposes' : 'closed, so only a leader proposes';
  const collisions = rounds.reduce((sum, round) => sum + round.collisions, 0);
  return [`the fast round is ${state}; the members report ${pluralize(collisions, 'collision')}`];
}

function describeOldReleases(rows: readonly Row[]): string[] {
  if (isFromOldRelease(rows))
    return ['a question mark is a value that the asked node, of an older release, does not pass on'];

  const old = rows.filter(({ member: { own } }) => own !== null && own.consensus === undefined);
  return old.length === 0 ? [] : [`a question mark is a value that an older release does not report (${namesOf(old)})`];
}
