// Checks an upgrade of the application (`synod change app switch`), or a skip (`synod change app skip`), against what
// the members report about their applications. The functions are pure.
//
// An ordinary switch applies to future blocks. A patch also applies to blocks that are already decided, because a bug
// has stopped the applications there. A patch revokes all proofs from its first block on. So it begins
// above the settled heights of a quorum whose applications stand still (APP-32). A member's settled height is the
// highest that it has executed, signed or seen certified.
//
// In a split that would not help, because the members have signed the states that must go. The patch then begins
// above the states that they have seen certified, and the plan names the proofs that users may lose.
//
// Members make no promise before the patch is ordered. A promise to sign nothing more would make the height exact, but
// a patch that is never ordered would then stop all proofs. If half of the members follow a patch and the others
// refuse it, no state is certified. That is why the applications of a quorum must stand still, or be split.
//
// Example: four stopped applications report the settled heights 90, 99, 99 and 100. The quorum is three, so a patch
// may begin at block 100.

import type { MemberStatus } from '../../daemon/inspect/reports/feed.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import { canExecuteVersion, namesKeptIds } from '../../protocol/chain/app.ts';
import { patchStartHeight } from '../../protocol/epoch/control.ts';
import type { Change, EpochDocument } from '../../protocol/verify/verify.ts';

export interface ReportedApp {
  readonly name: string;
  readonly app?: NonNullable<MemberStatus['own']>['app'];
}

type ReportedApps = readonly ReportedApp[];

/**
 * [APP-32] Returns the lowest block from which a quorum would follow a patch.
 * Null unless the applications of a quorum stand still, or so many differ that no quorum remains.
 */
export function lowestPatchHeight(epoch: EpochDocument, reported: ReportedApps): number | null {
  const { n, quorum } = quorumsOf(epoch);
  const apps = reported.flatMap(({ app }) => app ?? []);
  const isSplit = apps.filter(({ differs }) => differs).length > n - quorum;

  const heights = isSplit
    ? apps.map(({ proved }) => proved)
    : apps.flatMap((app) => (app.isWorking ? [] : app.settled));
  const lastKeptHeight = heights.sort((a, b) => a - b)[quorum - 1];
  return lastKeptHeight === undefined ? null : lastKeptHeight + 1;
}

/**
 * Returns which states from this block on may be certified, or false if there is none. Each certifying quorum
 * shares an honest member with the quorum that reports the lowest settled heights.
 */
function revocationWarning(epoch: EpochDocument, from: number, reported: ReportedApps): string | false {
  const settled = reported.flatMap(({ app }) => app?.settled ?? []).sort((a, b) => a - b);
  const highest = settled[quorumsOf(epoch).quorum - 1];
  if (highest !== undefined && highest < from) return false;
  return (
    `the states from height ${from} ${highest === undefined ? 'on' : `to ${highest}`} may already be certified, and ` +
    `later ones may follow; the patch revokes their proofs, but a verifier accepts them until it knows epoch ${epoch.epoch + 1}`
  );
}

/** [APP-32] Returns why a patch among these changes must not be signed or submitted. Otherwise null. */
export function findPatchProblem(
  epoch: EpochDocument,
  changes: readonly Change[],
  reported: ReportedApps,
): string | null {
  const from = Math.min(...changes.flatMap((change) => patchStartHeight(change) ?? []));
  if (from === Number.POSITIVE_INFINITY) return null;

  const { n, quorum } = quorumsOf(epoch);
  const isUndo = reported.filter(({ app }) => app?.pauseReason === 'patch').length > n - quorum;
  const lowest = lowestPatchHeight(epoch, reported);
  if (isUndo) return null;
  if (lowest !== null && from >= lowest)
    return changes.flatMap((change) => findSkipProblem(epoch, change, reported) ?? [])[0] ?? null;
  return lowest === null
    ? `a patch needs ${quorum} members that report an application which is down, waits or differs`
    : `the patch begins at block ${from}, but the state at height ${lowest - 1} may be certified`;
}

export function appWarnings(epoch: EpochDocument, change: Change, reported: ReportedApps | null): string[] {
  const from = patchStartHeight(change);
  const ahead = (reported ?? []).filter(
    ({ app }) => from !== null && app && app.pauseReason !== 'patch' && app.settled >= from,
  );

  return [
    from !== null && revocationWarning(epoch, from, reported ?? []),
    ...(reported === null ? [] : codeWarnings(epoch, change, reported)),
    ahead.length > 0 &&
      `${ahead.map(({ name }) => name).join(', ')} may have to rebuild the state; \`synod why\` will say so`,
  ].filter((warning) => warning !== false);
}

/** Among n - q + 1 members one is honest, so their reports show that the hash is no typo and no lie. */
function findSkipProblem(epoch: EpochDocument, change: Change, reported: ReportedApps): string | null {
  if (change.change !== 'skip-transaction' || change.isUndo) return null;
  const { n, quorum } = quorumsOf(epoch);
  const { length } = reported.filter(({ app }) => app?.culprit === change.transaction);
  if (length > n - quorum) return null;
  return `a skip needs ${n - quorum + 1} members whose application fails at this transaction, but ${length} report that`;
}

/**
 * [FATE-12] Returns why a switch among these changes must not change the keeping of ids. Otherwise null.
 * A change file may hold such a switch although its words do not say so.
 */
export function findKeptIdsProblem(
  epoch: EpochDocument,
  changes: readonly Change[],
  reported: ReportedApps | null,
): string | null {
  const next = changes.findLast((change) => change.change === 'set-app')?.app;
  if (next === undefined || namesKeptIds(next) === namesKeptIds(epoch.app)) return null;
  if (!namesKeptIds(next)) return 'the chain keeps the ids of payments for ever, and this switch would end that';

  const unable = (reported ?? []).filter(({ app }) => app?.code && !app.code.canKeepIds).map(({ name }) => name);
  return unable.length === 0
    ? null
    : `this switch keeps ids for ever, which the code of ${unable.join(', ')} cannot do`;
}

function codeWarnings(epoch: EpochDocument, change: Change, reported: ReportedApps): (string | false)[] {
  if (change.change !== 'set-app') return [];
  const { code, version } = change.app;
  const { n, quorum } = quorumsOf(epoch);
  const late = epoch.members.flatMap(({ name }) => {
    const loaded = reported.find((each) => each.name === name)?.app?.code;
    return loaded?.hash === code && canExecuteVersion(loaded, version) ? [] : name;
  });

  return [
    late.length > 0 && `this code is not reported by ${late.join(', ')}: an application without it waits`,
    n - late.length < quorum && `no state is certified until ${quorum} members have this code`,
    change.from === null &&
      lowestPatchHeight(epoch, reported) !== null &&
      'the applications of a quorum stand still; if an earlier block stops them, only a switch with --patch helps',
  ];
}
