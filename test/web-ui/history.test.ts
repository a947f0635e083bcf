// The console's memory of a live network.

import t from 'tap';
import type { FeedEntry, NetworkOverview } from '../../daemon/inspect/reports/feed.ts';
import {
  applyFeedUpdate,
  type History,
  MARKS_MAX,
  TRANSITIONS_MAX,
  timelineOf,
} from '../../daemon/web-ui/console/history.ts';

const overview = {
  at: 9000,
  chain: { protocol: 'pbft' },
  epoch: 1,
  view: 3,
  primary: 'b',
  members: [{ name: 'a' }, { name: 'b' }],
  waiting: { oldestMs: 700 },
} as unknown as NetworkOverview;
const block = (at: number, proposer = 'a'): FeedEntry => ({
  type: 'block',
  at,
  height: at,
  hash: '',
  proposer,
  transactions: 1,
});
const commit = (at: number, ms = 5): FeedEntry => ({ type: 'commit', at, height: 1, ms });
const change = (at: number): FeedEntry => ({ type: 'view-change', at, view: 4, reason: 'timeout' });
const after = (history: History | null, entries: FeedEntry[], first = false) =>
  applyFeedUpdate(history, { first, overview, entries });

t.test('a million events leave a history of fixed size, with the newest events', async (t) => {
  let history = after(null, []);
  for (let sent = 0; sent < 1e6; sent += 1000)
    history = after(
      history,
      Array.from({ length: 1000 }, (_, i) => [block, commit, change][i % 3]!((sent + i) * 100)),
    );
  t.same(
    [history.blocks.length, history.commits.length, history.transitions.length],
    [MARKS_MAX, MARKS_MAX, TRANSITIONS_MAX],
  );
  t.equal(history.blocks.at(-1)?.at, 99_999_900);
  t.same(after(history, [block(1)], true).blocks, [block(1)], 'a new connection starts again');
});

t.test('the timeline keeps the slowest commit, the waiting bundle, an old view and a former member', async (t) => {
  const history = after(null, [
    block(1000, 'gone'),
    commit(1001, 800),
    commit(1002, 900),
    commit(1003, 850),
    commit(1003),
  ]);
  t.match(timelineOf(after(history, [change(2000)])), {
    names: ['a', 'b', 'gone'],
    timeline: {
      views: [
        { at: 1000, view: 3, primary: 1 },
        { at: 2000, view: 4, primary: null },
      ],
      blocks: [{ proposer: 2 }],
      transactions: [
        { at: 102, tookMs: 900 },
        { at: 998, tookMs: 5 },
        { at: 8300, tookMs: null },
      ],
      notes: [{ at: 2000, words: 'timeout' }],
    },
  });
});

t.test('after an epoch, the timeline names the view of the headline', async (t) => {
  const history = after(null, [
    { type: 'view', at: 1, view: 9, primary: 'a' },
    { type: 'epoch', at: 5, epoch: 1 },
  ]);
  t.strictSame(timelineOf(after(history, [])).timeline.views, [
    { at: 1, view: 9, primary: 0 },
    { at: 5, view: 3, primary: 1 },
  ]);
});

t.test('[WHY-29] under Raft, a view that is older than all entries gets its term', async (t) => {
  const ofRaft = { ...overview, chain: { ...overview.chain, protocol: 'raft' } };
  const history = applyFeedUpdate(null, { first: true, overview: ofRaft, entries: [] });
  t.strictSame(timelineOf(history).timeline.views, [{ at: 9000, view: 3, primary: 1, term: 1 }]);
});
