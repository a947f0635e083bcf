// Finds which members' applications agree with each other, for the diagnosis of a network (network.ts). No
// I/O.
//
// Members report their state hashes at a few round heights, so that members at different heights have some in common.
// Members with equal hashes form a group. A member is blamed only if it says itself that it differs, or if enough
// members have verified its differing statement that one of them is honest.

import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { Cause, ReportedCause } from './causes.ts';
import type { Report } from './schema.ts';

type SplitCause = Extract<Cause, { code: 'app-split' }>;

/** Returns the members with equal hashes, the largest group first. */
export function groupMembersByHash(hashes: Iterable<readonly [ReplicaId, string]>): ReplicaId[][] {
  const groups = new Map<string, ReplicaId[]>();
  for (const [id, hash] of [...hashes].sort(([a], [b]) => a - b)) groups.set(hash, [...(groups.get(hash) ?? []), id]);
  return [...groups.values()].sort((a, b) => b.length - a.length);
}

function appSplitCause(groups: SplitCause['groups'], height: number, need: number): SplitCause {
  const [first, ...others] = groups;
  const who = (first?.length === others[0]?.length ? groups : others).flat().sort((a, b) => a - b);
  return { code: 'app-split', who, since: null, height, groups, without: [], need };
}

/** Returns the difference between the statements that this replica has verified. */
export const reportedSplitCauses = ({ state, explanation }: Report): SplitCause[] =>
  // The cast: the core's type for ids differs in name only.
  state?.split ? [appSplitCause(state.split.groups as ReplicaId[][], state.split.height, explanation.quorum)] : [];

interface Reported {
  readonly replica: ReplicaId;
  readonly report: Report;
}

/** Returns the causes that follow from the applications of all members together. */
export function appStateCauses(
  reports: readonly Reported[],
  members: number,
  need: number,
  oneHonest: number,
): ReportedCause[] {
  const running = reports.flatMap(({ replica, report }) => (report.state || report.app ? replica : []));
  const without = reports.flatMap(({ replica, report }) => (report.state === null ? replica : []));
  const own = selfReportedSplits(reports, need, oneHonest);
  const splits = own.length > 0 ? own : confirmedSplit(reports, need, oneHonest);

  const have = members - without.length;
  const missing: Cause = { code: 'app-missing', who: without, since: null, have, need, of: members };
  return [
    // Only the members that run an application say that this chain has one.
    ...(have < need && running.length > 0
      ? [{ cause: missing, by: running, isClaim: running.length < oneHonest }]
      : []),
    ...splits.map((split) => ({ cause: { ...split, without }, by: [] })),
    ...codeMismatchCauses(reports),
  ];
}

/** If the chain names the application, each member checks its own code. */
function codeMismatchCauses(reports: readonly Reported[]): ReportedCause[] {
  const hashes = reports.flatMap(({ replica, report: { state } }) =>
    state?.code && !state.isNamed ? [[replica, state.code.hash] as const] : [],
  );
  const who = groupMembersByHash(hashes)
    .slice(1)
    .flat()
    .sort((a, b) => a - b);
  return who.length === 0 ? [] : [{ cause: { code: 'app-code', who, since: null }, by: who }];
}

/** True if the other cause says the same about these members, and more. */
export const isSubsumedBy = (cause: Cause, other: Cause): boolean =>
  cause.code === 'application' &&
  cause.stage === 'diverged' &&
  other.code === 'app-split' &&
  cause.who.every((id) => other.who.includes(id));

/** Compares the hashes that the members report of themselves. Blames only members that say that they differ. */
function selfReportedSplits(reports: readonly Reported[], need: number, oneHonest: number): SplitCause[] {
  const differing = reports.filter(({ report }) => report.state?.differsAt !== undefined);
  const heights = new Set(differing.flatMap(({ report }) => report.state?.hashes ?? []).map(({ height }) => height));
  const splits = [...heights].flatMap((height) => {
    const groups = groupMembersByHash(
      reports.flatMap(({ replica, report }) => {
        const found = report.state?.hashes?.find((each) => each.height === height);
        return found === undefined ? [] : [[replica, found.hash] as const];
      }),
    );

    const cause = appSplitCause(groups, height, need);
    const blamed = differing.filter(({ replica }) => cause.who.includes(replica));
    const firsts = blamed
      .map(({ report }) => Math.min(height, report.state?.differsAt ?? height))
      .sort((a, b) => a - b);
    // Liars cannot make the difference of honest members look older.
    const first = firsts.slice(0, oneHonest).at(-1);
    const who = cause.who.filter((id) => blamed.some(({ replica }) => replica === id));
    return first === undefined ? [] : [{ at: height, cause: { ...cause, who, height: first } }];
  });

  const countMembers = ({ cause }: (typeof splits)[number]) => cause.groups.flat().length;
  splits.sort((a, b) => b.cause.who.length - a.cause.who.length || countMembers(b) - countMembers(a) || b.at - a.at);
  // Each member gets a cause, so liars cannot hide one difference behind another.
  const chosen = differing.map(({ replica }) => splits.find(({ cause }) => cause.who.includes(replica)));
  return splits.filter((split) => chosen.includes(split)).map(({ cause }) => cause);
}

/**
 * Returns groups that at least one honest member has verified. This finds a member whose report hides what it signs.
 */
function confirmedSplit(reports: readonly Reported[], need: number, oneHonest: number): SplitCause[] {
  const claims = reports.flatMap(({ report }) => reportedSplitCauses(report)).sort((a, b) => a.height - b.height);
  const texts = claims.map(({ groups }) => JSON.stringify(groups));
  const found = claims.find((_, i) => texts.slice(0, i + 1).filter((text) => text === texts[i]).length >= oneHonest);
  return found === undefined ? [] : [{ ...found, need }];
}
