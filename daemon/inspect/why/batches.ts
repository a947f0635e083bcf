// Finds the batch that holds up a block, in one replica's report and in several (WHY-28). No I/O.
//
// A member that lacks a batch does not know its owner, and often only the primary does. So the reports are joined by
// the batch's name. A liar can invent a batch or an owner, and can also hold up an honest member's batch. So the owner
// is never among the members concerned, and no action names it.

import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { AwaitedBatch, Explanation } from '../../../protocol/explanation.ts';
import type { Cause, ReportedCause } from './causes.ts';

export type MissingBatchCause = Extract<Cause, { readonly code: 'batch-missing' }>;

/** A replica that was asked, with its report's facts and the causes that follow from them. */
interface Respondent {
  readonly replica: ReplicaId;
  readonly explanation: Explanation;
  readonly diagnosis: { readonly causes: readonly Cause[] };
}

/** Returns a cause for the first batch that holds up a block. Another cause names the members that are `away`. */
export function missingBatchCause(
  { self, primary, batches = [] }: Explanation,
  away: readonly ReplicaId[],
): MissingBatchCause | null {
  for (const { name, height, owner, lacking, since } of batches) {
    const present = lacking.filter((id) => !away.includes(id));
    if (present.length === 0 && lacking.length > 0) continue;

    const stage = present.length > 0 ? 'lacking' : 'spreading';
    return {
      code: 'batch-missing',
      who: stage === 'lacking' ? present : [self],
      since,
      stage,
      batch: name,
      height,
      primary,
      owner,
    };
  }
  return null;
}

/** Returns one cause for each batch that some replica names as its cause. It is a claim unless `witnesses` name it. */
export function mergeMissingBatches(respondents: readonly Respondent[], witnesses: number): ReportedCause[] {
  const causes = respondents.flatMap(({ diagnosis }) =>
    diagnosis.causes.filter((each) => each.code === 'batch-missing'),
  );

  // A liar's height, stage or primary makes a cause of its own.
  const keyOf = ({ batch, height, stage, primary }: MissingBatchCause) => `${batch} ${height} ${stage} ${primary}`;

  return [...new Map(causes.map((cause) => [keyOf(cause), cause])).values()].map((typical) => {
    const named = causes.filter((cause) => keyOf(cause) === keyOf(typical));
    const reports = respondents.flatMap(({ replica, explanation }) => {
      if (explanation.primary !== typical.primary) return [];
      const batch = explanation.batches?.find((each) => each.name === typical.batch && each.height === typical.height);
      return batch === undefined ? [] : { ...batch, replica };
    });

    // A member lacks the batch if it says so itself, or if enough others have seen it want the batch.
    const alleged = [...new Set(named.flatMap(({ who }) => who))].sort((a, b) => a - b);
    const confirmed = alleged.filter((id) => {
      const sources = reports.filter(
        ({ lacking, replica }) => lacking.includes(id) || (!lacking.length && replica === id),
      );
      return sources.length >= witnesses || sources.some(({ replica }) => replica === id);
    });
    const isClaim = reports.length < witnesses || confirmed.length === 0;

    // So many members have waited since then that one of them is honest.
    const since = reports.map((each) => each.since).sort((a, b) => a - b)[witnesses - 1] ?? typical.since;
    const who = isClaim ? alleged : confirmed;
    const cause = { ...typical, who, since, ...findOwner(reports, isClaim ? 1 : witnesses) };
    return { cause, by: reports.map(({ replica }) => replica), isClaim };
  });
}

/** Returns the owner that most reports name. If too few name it, also returns who does. If they disagree, none. */
function findOwner(
  reports: readonly (AwaitedBatch & { readonly replica: ReplicaId })[],
  witnesses: number,
): Pick<MissingBatchCause, 'owner' | 'ownerClaimedBy'> {
  const sourcesOf = (id: ReplicaId) => reports.flatMap(({ owner, replica }) => (owner === id ? replica : []));
  const owners = [...new Set(reports.flatMap(({ owner }) => owner ?? []))];

  const confirmed = owners.find((id) => sourcesOf(id).length >= witnesses);
  if (confirmed !== undefined) return { owner: confirmed };

  const [only] = owners;
  return only !== undefined && owners.length === 1 ? { owner: only, ownerClaimedBy: sourcesOf(only) } : { owner: null };
}
