// The recent past of a live network, for the console's time axis. source.ts passes each update of the event feed to
// `applyFeedUpdate`, which returns a new history and leaves the old one unchanged. So the Pause button can simply keep
// an old one.
//
// The size is bounded, however many events arrive and whatever their times are. Of each 250 ms, only the highest block
// and the slowest commit are kept, so a busy network still shows ten minutes. The first update of a connection replaces
// the history, because the server sends its recent entries again.

import { vocabularyOfOverview } from '../../inspect/reports/consensus-table.ts';
import type { FeedEntry, NetworkOverview, Update } from '../../inspect/reports/feed.ts';
import type { Timeline, ViewSpan } from '../model.ts';

export const HISTORY_MS = 600_000;
/** Each slot of time keeps its last block and its slowest commit, so that load does not shorten the history. */
const SLOT_MS = 250;
export const MARKS_MAX = HISTORY_MS / SLOT_MS;
export const TRANSITIONS_MAX = 256;
/** A shorter wait is normal, and gets no red mark. */
const LONG_WAIT_MS = 500;

type EntryOf<Type> = Extract<FeedEntry, { type: Type }>;

export interface History {
  readonly overview: NetworkOverview;
  /** The time from which events are known. */
  readonly since: number;
  readonly blocks: readonly EntryOf<'block'>[];
  readonly commits: readonly EntryOf<'commit'>[];
  readonly transitions: readonly EntryOf<'view' | 'view-change' | 'epoch'>[];
}

/** Returns the history after this update. `before` stays unchanged. */
export function applyFeedUpdate(before: History | null, { first, overview, entries }: Update): History {
  const previous = first ? null : before;
  const blocks = [...(previous?.blocks ?? [])];
  const commits = [...(previous?.commits ?? [])];
  const transitions = [...(previous?.transitions ?? [])];
  for (const entry of entries) {
    if (entry.type === 'block') keepHighestInSlot(blocks, entry, ({ height }) => height);
    else if (entry.type === 'commit') keepHighestInSlot(commits, entry, ({ ms }) => ms);
    else transitions.push(entry);
  }

  const since = previous?.since ?? entries[0]?.at ?? overview.at;
  // The view may be older than all entries of the server's ring, and the first view of an epoch has no entry.
  const last = transitions.at(-1);
  const isUnnamed = last === undefined || (last.type === 'epoch' && last.epoch === overview.epoch);
  const { period, numberOf } = vocabularyOfOverview(overview);
  if (overview.primary !== null && isUnnamed)
    transitions.push({
      type: 'view',
      at: last?.at ?? since,
      view: overview.view,
      primary: overview.primary,
      ...(period === 'term' && { term: numberOf(overview.view) }),
    });

  return {
    overview,
    since,
    blocks: blocks.slice(-MARKS_MAX),
    commits: commits.slice(-MARKS_MAX),
    transitions: transitions.slice(-TRANSITIONS_MAX),
  };
}

/**
 * A commit belongs to the slot of its submission.
 * After an outage many are decided at once, and together they draw the cliff.
 */
const timeSlotOf = (entry: FeedEntry) => Math.floor((entry.at - (entry.type === 'commit' ? entry.ms : 0)) / SLOT_MS);

function keepHighestInSlot<Mark extends FeedEntry>(marks: Mark[], entry: Mark, rank: (mark: Mark) => number): void {
  const last = marks.at(-1);
  if (last === undefined || timeSlotOf(last) !== timeSlotOf(entry)) marks.push(entry);
  else if (rank(entry) > rank(last)) marks[marks.length - 1] = entry;
}

/** Returns the names of the members, and that of the observer if one serves the page. */
export const namesIn = ({ members, node }: NetworkOverview): string[] =>
  [...members, ...(node ? [node] : [])].map(({ name }) => name);

/** Returns the history for the time axis. Former members follow the present ones in `names`. */
export function timelineOf({ overview, blocks, commits, transitions }: History): {
  timeline: Timeline;
  names: string[];
} {
  const names = overview.members.map(({ name }) => name);
  const getOrAssignId = (name: string) => (names.includes(name) ? names.indexOf(name) : names.push(name) - 1);

  const { oldestMs } = overview.waiting;
  const timeline = {
    views: transitions.flatMap((transition): ViewSpan[] => {
      if (transition.type === 'epoch') return [];
      const { at, view } = transition;
      if (transition.type === 'view-change') return [{ at, view, primary: null }];
      const { term, primary } = transition;
      return [{ at, view, primary: getOrAssignId(primary), ...(term !== undefined && { term }) }];
    }),
    blocks: blocks.map((block) => ({ ...block, proposer: getOrAssignId(block.proposer) })),
    transactions: [
      ...commits.map(({ at, ms }) => ({ at: at - ms, tookMs: ms })),
      ...(oldestMs === null || oldestMs < LONG_WAIT_MS ? [] : [{ at: overview.at - oldestMs, tookMs: null }]),
    ],
    notes: transitions.flatMap((transition) =>
      transition.type === 'view'
        ? []
        : [{ at: transition.at, words: transition.type === 'epoch' ? `epoch ${transition.epoch}` : transition.reason }],
    ),
  };
  return { timeline, names };
}
