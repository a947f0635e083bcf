// Diagnoses a network from the reports of several replicas. health.ts calls it, and adds whether users are served. No
// I/O.
//
// It first shifts all reports to one clock, and works out which replicas run and hear each other. Then it merges the
// replicas' own causes (diagnosis.ts). If a blamed replica reports a problem of its own, only that root cause is kept.
// For example, three replicas miss the votes of node-2, and node-2 reports a slow disk: the one cause is that disk.
//
// A cause that blames another replica is only a claim, unless `witnesses` replicas report it or the blamed replica
// admits it.

import type { Protocol } from '../../../protocol/base/modes.ts';
import { asReplicaId, type Millis, plus, type ReplicaId } from '../../../protocol/base/types.ts';
import type { Explanation } from '../../../protocol/explanation.ts';
import { appStateCauses, isSubsumedBy } from './app-states.ts';
import { mergeMissingBatches } from './batches.ts';
import type { Action, Cause, CauseCode, ReplicaCause, ReportedCause } from './causes.ts';
import { connectionFailureClaims, type Reason } from './connection-failures.ts';
import type { Diagnosis } from './diagnosis.ts';
import {
  actionForCause,
  diagnose,
  earliestOf,
  isBetweenViews,
  isFault,
  isPeerResponsive,
  isStoppedByLowDisks,
  latestOf,
  recommendAction,
  withReasons,
} from './diagnosis.ts';
import { confirmedDuplicates } from './duplicates.ts';
import { areVotesTracked, computeFailureMargin, type FailureMargin } from './margin.ts';
import type { Report } from './schema.ts';
import { mergeSuspicions } from './suspicion.ts';
import { vocabularyOf } from './vocabulary.ts';
import { type Formatter, memberNameLookup } from './words.ts';

/** A replica that was asked; null: it gave no answer. */
export interface PolledReplica {
  readonly replica: ReplicaId;
  readonly report: Report | null;
}

export const networkStates = ['idle', 'ordering', 'view-change', 'stopped', 'unreachable'] as const;

export interface NetworkDiagnosis {
  readonly state: (typeof networkStates)[number];
  /** The most severe cause comes first. */
  readonly causes: readonly ReportedCause[];
  readonly action: Action | null;
  /** The members that vote according to the reports, and how many more may fail. */
  readonly margin: FailureMargin;
  /** Every replica that was asked. The diagnosis is null if it did not answer. */
  readonly replicas: readonly { readonly replica: ReplicaId; readonly diagnosis: Diagnosis | null }[];
}

/** A replica that answered. Its times are shifted to a common clock, since all were asked at once. */
interface Respondent {
  readonly replica: ReplicaId;
  readonly explanation: Explanation;
  readonly report: Report;
  readonly diagnosis: Diagnosis;
  /** The replicas that it receives from, including itself. */
  readonly receivesFrom: ReadonlySet<ReplicaId>;
  readonly claims: readonly Reason[];
}

export function diagnoseNetwork({
  members,
  quorum,
  asked,
  witnesses = 1,
}: {
  readonly members: number;
  readonly quorum: number;
  readonly asked: readonly PolledReplica[];
  /** An accusation is only a claim unless this many replicas make it. */
  readonly witnesses?: number;
}): NetworkDiagnosis {
  const respondents = respondentsOf(asked);
  const replicas = asked.map(({ replica }) => ({
    replica,
    diagnosis: respondents.find((respondent) => respondent.replica === replica)?.diagnosis ?? null,
  }));
  if (respondents.length === 0) {
    const cause: Cause = { code: 'unreachable', who: asked.map(({ replica }) => replica), since: null };
    const margin = computeFailureMargin([], { members, quorum, votesCounted: false });
    const causes = [{ cause, by: [] }];
    return { state: 'unreachable', causes, action: actionForCause(cause), margin, replicas };
  }

  const all = Array.from({ length: members }, (_, id) => asReplicaId(id));
  const network = analyzeConnectivity(all, quorum, asked, respondents);
  const states = appStateCauses(respondents, members, quorum, witnesses);
  const own = mergeReplicaCauses(respondents, network, witnesses).filter(
    ({ cause }) => !states.some((each) => isSubsumedBy(cause, each.cause)),
  );

  // Quarantines and a missing working set come first, because they can stop a network even if a quorum answers.
  // [REC-1] [CHP-2]
  const first = own.filter(({ cause, isClaim }) => firstCodes.includes(cause.code) && !isClaim);
  const disks = own.filter(({ cause }) => cause.code === 'disk-low');
  const isFull = disks.some(({ cause }) => isStoppedByLowDisks(cause));
  const others = [...own.filter((each) => !first.includes(each) && !disks.includes(each)), ...states];
  const workingSet = first.find(({ cause }) => cause.code === 'working-set')?.cause.who ?? [];

  const guilty = respondents.flatMap(({ explanation }) => explanation.proven);
  const connections = network.causes
    .flatMap((cause) => withoutWorkingSetMembers(cause, workingSet))
    .flatMap((cause) => withoutGuiltyMembers(cause, guilty))
    .flatMap((cause) => attributeBrokenLinks(cause, respondents, witnesses));
  const causes: ReportedCause[] = isFull
    ? [...disks, ...first, ...connections, ...others]
    : [...first, ...connections, ...others, ...disks];

  const isStopped = network.stopped || isFull || workingSet.length > 0;
  const duplicates = confirmedDuplicates(respondents, Math.floor((members - 1) / 3));
  causes.splice(isStopped ? causes.length : 0, 0, ...duplicates);

  const unsigned = all.filter((id) => {
    const reporters = respondents.filter(({ diagnosis }) => diagnosis.margin.unsigned?.includes(id));
    return reporters.length >= Math.min(witnesses, asked.length) || reporters.some(({ replica }) => replica === id);
  });
  const isNamed = (id: ReplicaId) => causes.some(({ cause }) => cause.code !== 'unproved' && cause.who.includes(id));
  const who = unsigned.filter(
    (id) => !isNamed(id) && respondents.some((each) => each.replica === id && each.report.state),
  );
  if (who.length > 0) causes.push({ cause: { code: 'not-signing', who, since: null }, by: [] });
  causes.sort((a, b) => Number(isFault(b.cause)) - Number(isFault(a.cause)));

  const main = respondents.filter(({ replica }) => network.inQuorum.has(replica));
  return {
    state: isStopped ? 'stopped' : networkStateOf(main, network),
    causes,
    action: recommendAction(causes.map(({ cause }) => cause)),
    margin: computeFailureMargin(
      all.filter((id) => isVoting(id, respondents, network)),
      {
        members,
        quorum,
        ...(unsigned.length > 0 && { unsigned }),
        votesCounted: respondents.some(({ explanation }) => areVotesTracked(explanation)),
      },
    ),
    replicas,
  };
}

/**
 * True if the replica votes, according to itself and most others. False if any replica has evidence against it.
 */
function isVoting(id: ReplicaId, respondents: readonly Respondent[], { unavailable }: Connectivity): boolean {
  if (unavailable.has(id) || respondents.some(({ explanation }) => explanation.proven.includes(id))) return false;
  const seesItVoting = ({ diagnosis }: Respondent) => diagnosis.margin.voting.includes(id);
  const itself = respondents.find(({ replica }) => replica === id);
  const others = respondents.filter(({ replica }) => replica !== id && !unavailable.has(replica));
  return (itself === undefined || seesItVoting(itself)) && 2 * others.filter(seesItVoting).length >= others.length;
}

/** If only one end of a connection says that it is broken, that is a claim. */
function attributeBrokenLinks(cause: Cause, respondents: readonly Respondent[], witnesses: number): ReportedCause[] {
  if (cause.code !== 'link-down' || witnesses === 1) return [{ cause, by: [] }];
  const endsReportingLoss = (pair: readonly ReplicaId[]) => {
    const ends = respondents.filter(({ replica }) => pair.includes(replica));
    return ends.flatMap((end) =>
      ends.some((other) => !end.receivesFrom.has(other.replica)) || pair.some((id) => losesLargeFrames(end, id))
        ? end.replica
        : [],
    );
  };

  return [false, true].flatMap((isClaim) => {
    const pairs = cause.pairs.filter((pair) => endsReportingLoss(pair).length < 2 === isClaim);
    const [who, by] = [pairs.flat(), pairs.flatMap(endsReportingLoss)].map((ids) => [...new Set(ids)].sort(byId));
    return pairs.length === 0 ? [] : [{ cause: { ...cause, pairs, who: who! }, by: by!, isClaim }];
  });
}

const firstCodes: readonly CauseCode[] = ['quarantine', 'working-set'];

/** Removes from `member-away` the members that a missing working set already names. */
function withoutWorkingSetMembers(cause: Cause, workingSet: readonly ReplicaId[]): Cause[] {
  if (cause.code !== 'member-away') return [cause];
  const who = cause.who.filter((id) => !workingSet.includes(id));
  return who.length === 0 && cause.who.length > 0 ? [] : [{ ...cause, who }];
}

/**
 * Removes the guilty members from a cause about connections.
 * The others have closed those connections on purpose.
 */
function withoutGuiltyMembers(cause: Cause, guilty: readonly ReplicaId[]): Cause[] {
  if (!cause.who.some((id) => guilty.includes(id))) return [cause];
  if (cause.code === 'link-down') {
    const pairs = cause.pairs.filter((pair) => !pair.some((id) => guilty.includes(id)));
    return pairs.length === 0 ? [] : [{ ...cause, pairs, who: [...new Set(pairs.flat())].sort(byId) }];
  }
  if (cause.code !== 'cut-off' && cause.code !== 'member-away') return [cause];
  const who = cause.who.filter((id) => !guilty.includes(id));
  return who.length === 0 ? [] : [{ ...cause, who }];
}

function respondentsOf(asked: readonly PolledReplica[]): Respondent[] {
  const reports = asked.flatMap(({ replica, report }) => (report === null ? [] : [{ replica, report }]));
  const latest = Math.max(...reports.map(({ report }) => report.explanation.at));
  return reports.map(({ replica, report }) => {
    const explanation = shiftTimes(report.explanation, latest - report.explanation.at);
    const heard = explanation.peers.filter((peer) => isPeerResponsive(explanation, peer)).map((peer) => peer.replica);
    const diagnosis = diagnose({ ...report, explanation });
    // A claim counts for the replica that was asked, and only against a peer that it misses.
    const claims = connectionFailureClaims(report)
      .filter(({ code, who }) => code === 'small-frames' || !heard.includes(who[0]!))
      .map((claim) => ({ ...claim, by: [replica] }));
    return { replica, report, explanation, diagnosis, claims, receivesFrom: new Set([replica, ...heard]) };
  });
}

function shiftTimes(explanation: Explanation, by: number): Explanation {
  const { at, waits, batches, peers, catchUp, pace, stalls } = explanation;
  const shiftTime = (time: Millis | null) => (time === null ? null : plus.millis(time, by));
  const shiftStall = (stall: typeof stalls.loop) => stall && { ...stall, at: plus.millis(stall.at, by) };
  return {
    ...explanation,
    at: plus.millis(at, by),
    waits: waits.map((wait) => ({ ...wait, since: plus.millis(wait.since, by) })),
    batches: batches?.map((batch) => ({ ...batch, since: plus.millis(batch.since, by) })),
    peers: peers.map((peer) => ({
      ...peer,
      heardAt: shiftTime(peer.heardAt),
      votes: peer.votes === null ? null : { ...peer.votes, silentSince: shiftTime(peer.votes.silentSince) },
    })),
    catchUp: catchUp === null ? null : { ...catchUp, since: plus.millis(catchUp.since, by) },
    pace: pace === null ? null : { ...pace, owedSince: shiftTime(pace.owedSince) },
    stalls: { ...stalls, loop: shiftStall(stalls.loop), disk: shiftStall(stalls.disk) },
  };
}

// ---- who runs, and who hears whom -----------------------------------------------------------------------------------

interface Connectivity {
  readonly causes: readonly Cause[];
  /** Nothing can be ordered. */
  readonly stopped: boolean;
  /** Replicas that are unreachable or reach no quorum. Their missing messages need no further cause. */
  readonly unavailable: ReadonlySet<ReplicaId>;
  readonly inQuorum: ReadonlySet<ReplicaId>;
  /** The number of running replicas that a quorum does not need. */
  readonly spare: number;
}

function analyzeConnectivity(
  all: ReplicaId[],
  quorum: number,
  asked: readonly PolledReplica[],
  respondents: Respondent[],
): Connectivity {
  const answered = new Set(respondents.map(({ replica }) => replica));
  const isHeard = (id: ReplicaId) =>
    respondents.some(({ replica, receivesFrom }) => replica !== id && receivesFrom.has(id));
  const down = all.filter((id) => !answered.has(id) && !isHeard(id));
  const hidden = all.filter((id) => !answered.has(id) && isHeard(id));

  const up = all.length - down.length;
  const count = { have: up, need: quorum, of: all.length };
  const causes: Cause[] = [];
  const silentEndpoints = hidden.filter((id) => asked.some(({ replica }) => replica === id));
  const inQuorum = new Set(
    respondents.filter(({ receivesFrom }) => receivesFrom.size >= quorum).map(({ replica }) => replica),
  );
  const stranded = respondents.filter(({ replica }) => !inQuorum.has(replica));
  const out = new Set([...down, ...stranded.map(({ replica }) => replica)]);
  const isSplit = inQuorum.size + hidden.length < quorum;
  const voteless = respondents.filter(
    ({ replica, diagnosis }) => inQuorum.has(replica) && diagnosis.state === 'quarantine',
  );
  const stopped = up < quorum || inQuorum.size + hidden.length - voteless.length < quorum;

  if (up < quorum) {
    causes.push({ code: 'no-quorum', who: down, since: silentSince(down, respondents, quorum - up), ...count });
  } else if (isSplit) {
    const groups = findPartitions(respondents);
    const who = groups.length > 1 ? groups.slice(1).flat() : stranded.map(({ replica }) => replica);
    causes.push({ code: 'split', who: who.sort(byId), groups, since: quorumLostSince(stranded), ...count });
  } else if (stranded.length > 0) {
    const who = stranded.map(({ replica }) => replica).sort(byId);
    causes.push({
      code: 'cut-off',
      who,
      since: quorumLostSince(stranded),
      ...count,
      have: inQuorum.size + hidden.length,
    });
  }

  if (up >= quorum && down.length > 0)
    causes.push({ code: 'member-away', who: down, since: silentSince(down, respondents, 1), ...count });

  const connected = respondents.filter(({ replica }) => inQuorum.has(replica));
  const pairs = up < quorum || isSplit ? [] : findBrokenLinks(connected, hidden);
  if (pairs.length > 0)
    causes.push({ code: 'link-down', who: [...new Set(pairs.flat())].sort(byId), since: null, pairs });
  if (silentEndpoints.length > 0) causes.push({ code: 'recording-missing', who: silentEndpoints, since: null });

  const claims = respondents.flatMap((respondent) => respondent.claims);
  const explained = causes.map((cause) => {
    const isOfDown = cause.code === 'no-quorum' || cause.code === 'member-away';
    const concerns = ({ who: [to], by: [from] }: Reason) =>
      down.includes(to!) ? isOfDown : !isOfDown && (cause.who.includes(to!) || cause.who.includes(from!));
    return cause.code === 'recording-missing'
      ? cause
      : withReasons(cause, claims.filter(concerns), Math.floor((all.length - 1) / 3));
  });
  return { causes: explained, stopped, unavailable: out, inQuorum, spare: inQuorum.size + hidden.length - quorum };
}

/** Returns when the `nth` last of these replicas became silent. Null if it was never heard. */
function silentSince(who: readonly ReplicaId[], respondents: readonly Respondent[], nth: number): Millis | null {
  const times = who.map((id) => lastMessageTime(respondents, id));
  return times.sort((a, b) => (b ?? 0) - (a ?? 0))[nth - 1] ?? null;
}

function lastMessageTime(respondents: readonly Respondent[], id: ReplicaId): Millis | null {
  const times = respondents.flatMap(({ explanation }) => {
    const heardAt = explanation.peers.find(({ replica }) => replica === id)?.heardAt ?? null;
    return heardAt === null ? [] : [heardAt];
  });
  return latestOf(times);
}

/** Returns the earliest reported time of losing the quorum. */
function quorumLostSince(respondents: readonly Respondent[]): Millis | null {
  const times = respondents.flatMap(({ diagnosis }) =>
    diagnosis.causes.flatMap(({ code, since }) => (code === 'no-quorum' && since !== null ? [since] : [])),
  );
  return earliestOf(times);
}

const areMutuallyConnected = (a: Respondent, b: Respondent): boolean =>
  a.receivesFrom.has(b.replica) && b.receivesFrom.has(a.replica);

/** Returns the groups of directly or indirectly connected replicas, the largest first. */
function findPartitions(respondents: readonly Respondent[]): ReplicaId[][] {
  const left = new Set(respondents);
  const groups: ReplicaId[][] = [];
  for (const first of respondents) {
    if (!left.delete(first)) continue;
    const group = [first];
    for (const member of group)
      for (const other of left)
        if (areMutuallyConnected(member, other)) {
          left.delete(other);
          group.push(other);
        }
    groups.push(group.map(({ replica }) => replica).sort(byId));
  }
  return groups.sort((a, b) => b.length - a.length);
}

const losesLargeFrames = ({ claims }: Respondent, to: ReplicaId): boolean =>
  claims.some(({ code, who }) => code === 'small-frames' && who.includes(to));

/** A path that loses large packets also loses the reports, so its other end may be `hidden`. */
function findBrokenLinks(respondents: readonly Respondent[], hidden: readonly ReplicaId[]): [ReplicaId, ReplicaId][] {
  return respondents.flatMap((a, index) => {
    const isBroken = (b: Respondent) =>
      !areMutuallyConnected(a, b) || losesLargeFrames(a, b.replica) || losesLargeFrames(b, a.replica);
    const ends = respondents.slice(index + 1).flatMap((b) => (isBroken(b) ? b.replica : []));
    return [...ends, ...hidden.filter((id) => losesLargeFrames(a, id))].map((id): [ReplicaId, ReplicaId] => [
      a.replica,
      id,
    ]);
  });
}

// ---- what they say of themselves and of each other ------------------------------------------------------------------

/** The analysis of connections reports these better than a single replica can. */
const connectionCodes: readonly CauseCode[] = ['no-quorum', 'member-away', 'link-down'];
/** Local causes, independent of other replicas. */
const selfCodes: readonly CauseCode[] = ['draining', 'quarantine', 'disk-slow', 'stalled', 'clock-off'];
/** The local causes that keep a replica from voting in time. */
const hinderingCodes: readonly CauseCode[] = selfCodes.filter((code) => code !== 'clock-off');
/** A replica with one of these causes cannot vote or propose. */
const cannotVoteCodes: readonly CauseCode[] = [...hinderingCodes, 'proposal-misdated', 'catching-up', 'behind'];

function mergeReplicaCauses(
  respondents: readonly Respondent[],
  connections: Connectivity,
  witnesses: number,
): ReportedCause[] {
  const { stopped, unavailable, inQuorum } = connections;
  const isLed = respondents.some(({ replica, explanation }) => inQuorum.has(replica) && !isBetweenViews(explanation));
  const causesByKey = new Map<string, ReportedCause>();
  const isConfirmed = ({ code }: Cause, id: ReplicaId) => {
    const reporters = respondents.filter(({ diagnosis }) =>
      diagnosis.causes.some((each) => each.code === code && each.who.includes(id)),
    );
    return reporters.length >= witnesses || reporters.some(({ replica }) => replica === id);
  };

  const inView = respondents.filter(
    ({ explanation }) => !isBetweenViews(explanation) && explanation.phase !== 'quarantine',
  );
  const isFew = respondents.length - inView.length <= connections.spare && isLed;

  for (const respondent of respondents)
    for (const reported of respondent.diagnosis.causes) {
      const cause = isFew ? asLoneViewChange(reported, respondent) : reported;
      if (connectionCodes.includes(cause.code) || cause.code === 'duplicate-process') continue;
      if (['app-split', 'batch-missing', 'leader-suspected'].includes(cause.code)) continue;
      if (cause.code === 'working-set' && isLed) continue;
      if (isElection(cause) && followsFromOtherCause(cause, respondent, respondents, connections)) continue;
      if (cause.code === 'primary-slow' && countDelayedBackups(cause.who, respondents) > connections.spare) continue;

      const isOwn =
        selfCodes.includes(cause.code) ||
        ['application', 'damaged', 'log-pinned', 'proven-faulty'].includes(cause.code);
      if (!isOwn && (stopped || unavailable.has(respondent.replica))) continue;

      // These causes also name the members that are down or cut off.
      const isWhole = isOwn || cause.code === 'disk-low' || cause.code === 'working-set';
      // A member counts as not voting only if most others report that, because one replica may have missed its votes.
      const isHeard = (id: ReplicaId) => cause.code === 'not-voting' && isVoting(id, respondents, connections);
      const who = isWhole
        ? cause.who
        : cause.who.filter(
            (id) => !unavailable.has(id) && !isHeard(id) && !isExplainedByBlamedReplica(cause, id, respondents),
          );
      if (who.length === 0 && cause.who.length > 0 && !isElection(cause)) continue;
      if (cause.code === 'view-change' && who.length === 0 && isAnyReplicaUnableToVote(respondents)) continue;

      const isClaim = !who.every((id) => isConfirmed(reported, id) || id === respondent.replica);
      const key = `${causeKeyOf(cause, who)} ${isClaim}`;
      const { cause: before = { ...cause, who }, by = [] } = causesByKey.get(key) ?? {};
      const joined = { ...before, ...mergeMembersAndStart(before, { who, since: cause.since }) };
      causesByKey.set(key, { cause: joined, by: [...by, respondent.replica], isClaim });
    }

  const working = stopped ? [] : respondents.filter(({ replica }) => !unavailable.has(replica));
  const merged = [...mergeMissingBatches(working, witnesses), ...causesByKey.values()];
  // A suspicion follows from any other cause, such as the leader's slow disk, and so comes last.
  const suspicions = mergeSuspicions(working.map(({ explanation }) => explanation)).filter(
    ({ cause }) => !cause.who.some((id) => unavailable.has(id)),
  );
  return [...merged.sort((a, b) => b.by.length - a.by.length), ...suspicions];
}

/** A request for a view that the others do not share says something about its sender only. */
const asLoneViewChange = (cause: ReplicaCause, { replica }: Respondent): Cause =>
  cause.code === 'view-change' && (cause.stage === 'asked' || cause.stage === 'opening')
    ? { code: 'asks-alone', who: [replica], since: cause.since, view: cause.view }
    : cause;

const isViewChangeStage = (cause: Cause, ...stages: readonly string[]): boolean =>
  cause.code === 'view-change' && stages.includes(cause.stage);
const isRunningElection = (cause: Cause): boolean => isViewChangeStage(cause, 'promise', 'vote');
/** True if the cause means that a replica has no leader, in crash-fault mode. */
const isElection = (cause: Cause): boolean => isRunningElection(cause) || isViewChangeStage(cause, 'leader');

/**
 * True if this cause only follows from another:
 * a reported broken connection, a missing working set, or a running election.
 */
function followsFromOtherCause(
  cause: Cause,
  { replica }: Respondent,
  respondents: readonly Respondent[],
  { causes }: Connectivity,
): boolean {
  if (causes.some(({ code, who }) => code === 'link-down' && who.includes(replica))) return true;
  if (respondents.some(({ diagnosis }) => diagnosis.causes.some(({ code }) => code === 'working-set'))) return true;
  const isWaiting = isViewChangeStage(cause, 'leader') && cause.who.length === 0;
  return isWaiting && respondents.some(({ diagnosis }) => diagnosis.causes.some(isRunningElection));
}

/**
 * True if a replica reports that it cannot vote or propose. That explains a view change which no member delays.
 */
const isAnyReplicaUnableToVote = (respondents: readonly Respondent[]): boolean =>
  respondents.some(({ diagnosis }) => diagnosis.causes.some(({ code }) => cannotVoteCodes.includes(code)));

/**
 * Counts the followers that say why their own votes are late.
 * If a quorum needs one of them, any primary would be late.
 */
const countDelayedBackups = (primary: readonly ReplicaId[], respondents: readonly Respondent[]): number =>
  respondents.filter(
    ({ replica, diagnosis }) =>
      !primary.includes(replica) && diagnosis.causes.some(({ code }) => hinderingCodes.includes(code)),
  ).length;

/** Several members with one of these are one cause. */
const unitedCodes: readonly CauseCode[] = [
  ...selfCodes.filter((code) => code !== 'quarantine'),
  'not-voting',
  'app-slow',
  'unproved',
  'asks-alone',
  'proven-faulty',
  'disk-low',
  'uplink-full',
];

/** Equal for causes that differ only in when they were noticed, or in whom they name if members are united. */
function causeKeyOf(cause: Cause, who: readonly ReplicaId[]): string {
  if (unitedCodes.includes(cause.code)) return cause.code;
  if (cause.code === 'application' && cause.failing?.transaction !== undefined)
    return `${cause.code} ${cause.failing.height} ${cause.failing.transaction}`;
  if (cause.code === 'application') return `${cause.code} ${cause.stage} ${cause.mismatch} ${cause.pauseReason}`;
  if (cause.code === 'damaged') return `${cause.code} ${who} ${cause.part}`;
  if (cause.code === 'log-pinned') return `${cause.code} ${cause.stage}`;
  // This type lists the fields that only some causes have.
  const some: { code: string; view?: number; height?: number; to?: number; phase?: string; stage?: string } = cause;
  const view = some.stage === 'leader' ? undefined : some.view; // each replica may have a different last view
  return [cause.code, who, view, some.height, some.to, some.phase, some.stage].join(' ');
}

function mergeMembersAndStart(
  before: Cause,
  { who, since }: Pick<Cause, 'who' | 'since'>,
): { who: readonly ReplicaId[]; since: Millis | null } {
  const earlier = before.since === null || (since !== null && since < before.since) ? since : before.since;
  return { who: [...new Set([...before.who, ...who])].sort(byId), since: earlier };
}

/** True if the blamed replica reports a problem of its own that explains this cause. */
function isExplainedByBlamedReplica(cause: Cause, blamed: ReplicaId, respondents: readonly Respondent[]): boolean {
  const other = respondents.find(({ replica }) => replica === blamed);
  if (other === undefined) return false;

  const { causes } = other.diagnosis;
  const hasCause = (...codes: readonly CauseCode[]) => causes.some(({ code }) => codes.includes(code));
  const lacksBatch = causes.some(({ code, who }) => code === 'batch-missing' && who.includes(blamed));
  const asksInVain = causes.some((each) => each.code === 'view-change' && each.stage === 'asked');
  switch (cause.code) {
    case 'not-voting':
      return hasCause(...cannotVoteCodes, 'block-missing', 'view-change') || lacksBatch;
    case 'votes-missing':
      if (respondents.some(({ diagnosis }) => diagnosis.causes.some(({ code }) => code === 'two-proposals')))
        return true;
      if (hasCause(...cannotVoteCodes, 'block-missing', 'proposal-missing', 'view-change') || lacksBatch) return true;
      // A replica cannot commit a block before it is prepared.
      return (
        cause.phase === 'commit' && causes.some((each) => each.code === 'votes-missing' && each.phase === 'prepare')
      );
    case 'proposal-missing':
      return hasCause(...cannotVoteCodes, 'checkpoint-missing', 'view-change');
    case 'view-change':
      if (hasCause(...cannotVoteCodes)) return true;
      if (isViewChangeStage(cause, 'leader')) return false;
      // A candidate, or a follower of a leader, does not vote.
      if (isRunningElection(cause)) return causes.some(isRunningElection) || !isBetweenViews(other.explanation);
      return asksInVain && (cause.stage === 'opening' || other.explanation.view < cause.view);
    case 'asks-alone':
    case 'checkpoint-missing':
      return hasCause(...cannotVoteCodes);
    default:
      return false;
  }
}

// ---- the whole ------------------------------------------------------------------------------------------------------

function networkStateOf(main: readonly Respondent[], { spare }: Connectivity): 'idle' | 'ordering' | 'view-change' {
  const states = main.map(({ diagnosis }) => diagnosis.state);
  const between = states.filter((state) => state === 'view-change').length;
  if (between > spare || between === states.length) return 'view-change';
  return states.includes('ordering') ? 'ordering' : 'idle';
}

/**
 * Returns the Formatter for a network.
 * Ages count from the common moment, and use the latest contact that any replica had.
 */
export function networkFormatter(
  asked: readonly PolledReplica[],
  names: readonly string[],
  protocol?: Protocol,
): Formatter {
  const respondents = respondentsOf(asked);
  const at = respondents[0]?.explanation.at;
  return {
    nameOf: memberNameLookup(names),
    vocabulary: vocabularyOf(protocol, names.length),
    at: at ?? (0 as Millis), // nobody answered: there is no age to tell
    heardAt: (id) =>
      at !== undefined && respondents.some(({ replica }) => replica === id) ? at : lastMessageTime(respondents, id),
  };
}

const byId = (a: ReplicaId, b: ReplicaId): number => a - b;
