// The recent past of a live network, for the console's time axis. source.ts passes each update of the event feed to
// `advance`, which returns a new history and leaves the old one unchanged. So the Pause button can simply keep an old
// one.
//
// The size is bounded, however many events arrive and whatever their times are. Of each 250 ms, only the highest block
// and the slowest commit are kept, so a busy network still shows ten minutes. The first update of a connection replaces
// the history, because the server sends its recent entries again.

import type { FeedEntry, NetworkOverview, Update } from '../../inspect/reports/feed.ts';
import type { Timeline, ViewSpan } from '../model.ts';

export const HISTORY_MS = 600_000;
/** Each slot of time keeps its last block and its slowest commit, so that load does not shorten the history. */
const SLOT_MS = 250;
export const MARKS_MAX = HISTORY_MS / SLOT_MS;
export const TRANSITIONS_MAX = 256;
/** A shorter wait is normal, and gets no red mark. */
const LONG_WAIT_MS = 500;

type Of<Type> = Extract<FeedEntry, { type: Type }>;

export interface History {
  readonly overview: NetworkOverview;
  /** The time from which events are known. */
  readonly since: number;
  readonly blocks: readonly Of<'block'>[];
  readonly commits: readonly Of<'commit'>[];
  readonly transitions: readonly Of<'view' | 'view-change' | 'epoch'>[];
}

/** Returns the history after this update. `before` stays unchanged. */
export function advance(before: History | null, { first, overview, entries }: Update): History {
  const kept = first ? null : before;
  const blocks = [...(kept?.blocks ?? [])];
  const commits = [...(kept?.commits ?? [])];
  const transitions = [...(kept?.transitions ?? [])];
  for (const entry of entries) {
    if (entry.type === 'block') mark(blocks, entry, ({ height }) => height);
    else if (entry.type === 'commit') mark(commits, entry, ({ ms }) => ms);
    else transitions.push(entry);
  }

  const since = kept?.since ?? entries[0]?.at ?? overview.at;
  // The view may be older than all entries of the server's ring, and the first view of an epoch has no entry.
  const last = transitions.at(-1);
  const isUnnamed = last === undefined || (last.type === 'epoch' && last.epoch === overview.epoch);
  if (overview.primary !== null && isUnnamed)
    transitions.push({
      type: 'view',
      at: last?.at ?? since,
      view: overview.view,
      primary: overview.primary,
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
const slotOf = (entry: FeedEntry) => Math.floor((entry.at - (entry.type === 'commit' ? entry.ms : 0)) / SLOT_MS);

function mark<Mark extends FeedEntry>(marks: Mark[], entry: Mark, rank: (mark: Mark) => number): void {
  const last = marks.at(-1);
  if (last === undefined || slotOf(last) !== slotOf(entry)) marks.push(entry);
  else if (rank(entry) > rank(last)) marks[marks.length - 1] = entry;
}

/** Returns the history for the time axis. Former members follow the present ones in `names`. */
export function timelineOf({ overview, blocks, commits, transitions }: History): {
  timeline: Timeline;
  names: string[];
} {
  const names = overview.members.map(({ name }) => name);
  const idOf = (name: string) => (names.includes(name) ? names.indexOf(name) : names.push(name) - 1);

  const { oldestMs } = overview.waiting;
  const timeline = {
    views: transitions.flatMap((transition): ViewSpan[] => {
      if (transition.type === 'epoch') return [];
      const { at, view } = transition;
      return [{ at, view, primary: transition.type === 'view' ? idOf(transition.primary) : null }];
    }),
    blocks: blocks.map((block) => ({ ...block, proposer: idOf(block.proposer) })),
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
