// A PBFT core tells its loop which messages it wants, and which of them cannot wait.

import t from 'tap';
import { asEpoch, asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { PbftMessage, StandingMessage } from '../../../protocol/wire/replica-messages.ts';
import {
  catchUp,
  disconnected,
  enter,
  give,
  ids,
  leave,
  leftAfter,
  nonce,
  proposals,
  quarantined,
  replica,
  rivals,
  votes,
  wants,
} from '../../support/core/pbft-kit.ts';
import { altered, epoch, heard, history, other, proposal, Solo, viewChange, vote } from '../../support/core/solo.ts';

t.setTimeout(0);

const presses = (solo: Solo, message: PbftMessage, sender = 1, others: number[] = []) =>
  solo.core.needsStepNow(message, asReplicaId(sender), ids(others));

t.test('[LOOP-1] votes that may complete a quorum are urgent, as are conflicts, other views and news', async (t) => {
  const solo = new Solo().connect();
  const block = solo.block();
  const rival = altered(block, { proposer: asReplicaId(1) });
  const presses = (message: PbftMessage, sender: number, others: readonly number[] = []) =>
    solo.core.needsStepNow(message, asReplicaId(sender), new Set(others.map(asReplicaId)));
  const prepare = vote('prepare', block);
  const commit = vote('commit', block);
  t.notOk(presses(prepare, 1, [1]), 'one of three');
  t.notOk(presses(prepare, 2, [1]), 'two of three');
  t.ok(presses(prepare, 3, [1, 2]), 'with its own');
  solo.step(heard(0, proposal(block)));
  t.notOk(presses(prepare, 1), 'the proposal is one that is counted');
  t.ok(presses(prepare, 1, [1, 2]));
  t.notOk(presses(prepare, 0, [0, 1]), 'and only once');
  t.notOk(presses(commit, 1, [1, 2]), 'of another phase');
  t.ok(presses(vote('prepare', rival), 0), 'a contradiction to what is counted');
  t.notOk(presses(vote('prepare', rival), 1), 'no other one is counted');
  t.ok(presses(vote('prepare', block, 1), 1), 'of another view');
  t.ok(presses(proposal(block), 0));
  t.ok(presses(viewChange(1), 1));

  const status = solo.status();
  t.ok(presses(status, 1), 'the first status of a peer');
  solo.hear(1, status);
  t.notOk(presses(status, 1), 'the same again');
  for (const more of [{ height: asHeight(1) }, { stable: asHeight(4) }, { view: asView(1) }, { active: false }])
    t.ok(presses({ ...status, ...more }, 1), JSON.stringify(more));
  solo.hear(1, viewChange(1));
  solo.hear(2, viewChange(1));
  t.equal(solo.view, '1?');
  t.ok(presses(solo.status({ view: asView(1) }), 1), 'between views everything does');
  t.ok(presses(vote('prepare', block, 1), 1));
});

t.test(
  'LOOP-1: a vote is urgent if it completes a quorum, contradicts a counted one, or is not of the active view',
  async (t) => {
    const solo = replica();
    const block = solo.block();
    const commit = vote('commit', block);
    solo.all(...proposals([block]), ...votes('prepare', block, 0, [2]));
    t.strictSame(
      [[], [1], [0], [0, 1]].map((others) => presses(solo, commit, 1, others)),
      [false, false, true, true],
    );
    t.notOk(presses(solo, vote('prepare', block)));
    solo.hear(1, commit);
    t.strictSame(
      [commit, { ...commit, hash: other(1) }, vote('commit', block, 1)].map((each) => presses(solo, each)),
      [false, true, true],
    );
    leave(solo);
    t.ok(presses(solo, vote('commit', block, 1)));
  },
);

t.test('LOOP-1: a status is urgent if it has news, and always between views and in quarantine', async (t) => {
  const solo = replica();
  t.ok(presses(solo, solo.status()));
  solo.hear(1, solo.status());
  t.notOk(presses(solo, solo.status()));
  for (const news of [
    { epoch: asEpoch(1) },
    { view: asView(1) },
    { active: false },
    { lowest: asHeight(2) },
    { height: asHeight(1) },
    { stable: asHeight(1) },
  ])
    t.ok(presses(solo, solo.status(news)), JSON.stringify(news));
  leave(solo);
  for (const each of [solo, quarantined()]) {
    each.hear(1, each.status());
    t.ok(presses(each, each.status()));
  }
});

t.test('LOOP-2: a vote is wanted up to a quorum, and if it contradicts what is counted', async (t) => {
  const solo = replica();
  enter(solo, 4);
  const first = solo.block();
  const block = solo.block();
  const prepare = vote('prepare', block, 4);
  const commit = vote('commit', block, 4);
  const hash = other(1);
  solo.all(...proposals([first, block], 4));
  t.strictSame([wants(solo, prepare), wants(solo, prepare, 1, [2]), wants(solo, prepare, 3)], [true, false, false]);
  t.strictSame(
    [0, 5].map((view) => wants(solo, vote('prepare', block, view), 1, [2])),
    [false, true],
  );
  t.notOk(wants(solo, vote('commit', block, 0)));
  solo.hear(2, prepare);
  for (const sender of [1, 2])
    t.strictSame([wants(solo, prepare, sender), wants(solo, { ...prepare, hash }, sender)], [false, true]);
  solo.hear(1, { ...prepare, hash });
  t.notOk(wants(solo, { ...prepare, hash }), 'once');
  t.strictSame([wants(solo, commit, 1, [0]), wants(solo, commit, 1, [0, 2])], [true, false]);
  solo.all(...votes('commit', block, 4));
  t.strictSame([wants(solo, commit), wants(solo, { ...prepare, hash })], [false, false]);
  leave(solo);
  t.ok(wants(solo, vote('commit', solo.block(), 5), 1, [0, 2, 3]), 'between views');
});

t.test('every vote of the view is wanted at the next height that nobody has voted for', async (t) => {
  const solo = replica();
  const base = solo.block();
  const block = solo.block();
  leave(solo);
  enter(solo, 4, { prepared: solo.certificate('prepare', base) });
  solo.all(give(base));
  solo.hear(2, solo.status());
  solo.all(...proposals([block], 4), ...votes('prepare', block, 4), ...votes('commit', block, 4, [0, 1]));
  const late = vote('commit', block, 4);
  t.ok(wants(solo, late, 2));
  solo.hear(2, late);
  t.notOk(wants(solo, late, 2));
  leftAfter(solo, 300);
  t.match(solo.core.explain().peers[2]?.votes, { heard: 1, of: 1 });
  solo.all(disconnected(2));
  t.match(solo.core.explain().peers[2]?.votes, { heard: 0, of: 0 });
});

t.test('between views no sample is held against a member', async (t) => {
  const solo = replica();
  const block = solo.block();
  leave(solo);
  solo.all(heard(2, solo.status()), ...votes('commit', block, 1, [0, 1]));
  catchUp(solo, [block], 1);
  leftAfter(solo, 300);
  t.equal(solo.core.explain().peers[2]?.votes?.of, 0);
});

t.test(
  'PBFT-B-2, PBFT-PP-4: a proposal is wanted if it is new, undecided and near, or of a view to come',
  async (t) => {
    const solo = replica({ parameters: { window: 1 } });
    const blocks = history(solo, 6);
    solo.decide(blocks[0]!);
    enter(solo, 4);
    solo.all(...proposals([blocks[1]!], 4));
    const wanted = (view: number) =>
      blocks.filter((block) => wants(solo, proposal(block, view), view % 4)).map(({ header }) => header.height);
    t.strictSame([0, 4, 5].map(wanted), [[], [3, 4, 5], [2, 3, 4, 5, 6]]);
    t.ok(wants(solo, proposal(rivals(solo, 2)[1]!, 4), 0));
    leave(solo);
    t.strictSame(wanted(5), [2, 3, 4, 5, 6]);
  },
);

t.test('REC-2: a standing is wanted in quarantine, once from each peer', async (t) => {
  const standing: StandingMessage = {
    kind: 'standing',
    epoch,
    nonce,
    commit: null,
    prepared: null,
    stable: null,
    asked: null,
  };
  const solo = quarantined();
  solo.hear(2, standing);
  t.strictSame([wants(solo, standing), wants(solo, standing, 2), wants(replica(), standing)], [true, false, false]);
});

t.test('GEN-1: a new-view for view 0 is not wanted', async (t) => {
  const solo = replica();
  t.notOk(wants(solo, solo.newView(0), 0));
});
