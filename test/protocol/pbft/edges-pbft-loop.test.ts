// A PBFT core tells its loop which messages it wants, which cannot wait, and that its epoch is over.

import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { asEpoch, asHeight, asMillis, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import { Pbft } from '../../../protocol/pbft/pbft.ts';
import type { PbftMessage, StandingMessage } from '../../../protocol/wire/replica-messages.ts';
import { adding, controlFor, EpochWorld, start } from '../../support/core/epoch-world.ts';
import {
  catchUp,
  disconnected,
  enter,
  give,
  leave,
  leftAfter,
  nonce,
  proposals,
  quarantined,
  replica,
  rivals,
  statusOf,
  votes,
} from '../../support/core/pbft-kit.ts';
import { epoch, heard, history, other, proposal, type Solo, text, viewChange, vote } from '../../support/core/solo.ts';

const ids = (some: readonly number[]) => new Set(some.map(asReplicaId));
const wants = (solo: Solo, message: PbftMessage, sender = 1, others: number[] = []) =>
  solo.core.wants(message, asReplicaId(sender), ids(others));
const presses = (solo: Solo, message: PbftMessage, sender = 1, others: number[] = []) =>
  solo.core.presses(message, asReplicaId(sender), ids(others));

t.test('LOOP-2, WHY-9: a vote is wanted up to a quorum, and if it contradicts what is counted', async (t) => {
  const solo = replica();
  enter(solo, 4);
  const [first, block] = [solo.block(), solo.block()];
  const [prepare, commit] = [vote('prepare', block, 4), vote('commit', block, 4)];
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

t.test(
  'ACC-1: a view-change or new-view is wanted if it is later, or the first proof against its sender',
  async (t) => {
    const solo = replica();
    const prepared = solo.certificate('prepare', solo.block());
    const second = viewChange(2, { prepared });
    solo.hear(1, viewChange(2));
    t.strictSame(
      [viewChange(1), viewChange(2), viewChange(3), second].map((each) => wants(solo, each)),
      [false, false, true, true],
    );
    solo.hear(1, second);
    t.notOk(wants(solo, second));
    enter(solo, 5);
    t.strictSame(
      [solo.newView(1), solo.newView(5, [{ prepared }]), solo.newView(9)].map((each) => wants(solo, each)),
      [false, false, true],
    );
    leave(solo);
    t.ok(wants(solo, solo.newView(6), 2));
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

t.test('EPO-13, PBFT-P-1: a vote of another epoch counts for nothing, nor does its own from the network', async (t) => {
  const solo = replica();
  const prepare = vote('prepare', solo.block());
  const foreign = { ...prepare, epoch: asEpoch(1) };
  t.strictSame(
    [foreign, solo.status({ epoch: asEpoch(1) }), { kind: 'fetch-checkpoint' } as const].map((each) =>
      wants(solo, each),
    ),
    [false, true, true],
  );
  solo.all(heard(1, foreign), heard(3, prepare));
  t.strictSame(solo.core.explainHeight(asHeight(1)).candidates, []);
  t.strictSame(
    solo.core.explain().peers.map(({ height }) => height),
    [0, 0, 0],
  );
});

t.test('PBFT-HB-1, CFT-RP-4: the status says what the loop has told the core, and a read is refused', async (t) => {
  const solo = replica();
  const out = solo.all(
    { type: 'disk', isLow: true },
    { type: 'retained', lowest: asHeight(3) },
    { type: 'wall', aheadMs: 7 },
    { type: 'read', id: 1 },
  );
  t.strictSame(out.reads, [{ id: 1, refused: 'reads-unsupported' }]);
  leave(solo);
  t.match(statusOf(solo), { diskLow: true, lowest: 3, time: solo.now + 7, view: 1, active: false });
});

t.test('WHY-8: every vote of the view is wanted at the next height that nobody has voted for', async (t) => {
  const solo = replica();
  const [base, block] = [solo.block(), solo.block()];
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

t.test(
  'EPO-12: a core sends nothing after the decision that ends its epoch, even if that contradicts its chain',
  async (t) => {
    const world = new EpochWorld();
    const control = controlFor(world.epoch, { changes: [adding('e')], by: ['a', 'b', 'c'], joins: { e: 0 } });
    const end = world.decide(world.bundle(control));
    const beside = new EpochWorld();
    const rival = beside.decide(beside.bundle('x'));
    const options = { genesis: world.genesis, self: asReplicaId(3), sha256: native.sha256 };
    const core = new Pbft(options, { log: null, guard: { view: asView(0), led: null, lock: null } }, asMillis(start));
    core.step([...proposals([rival]), ...votes('commit', end)], asMillis(start));
    const out = core.step([give(end)], asMillis(start + 100));
    t.strictSame([out.ended?.next.epoch, out.pledges, out.send], [1, [], []]);
    t.notOk(core.wants(viewChange(1), asReplicaId(1)));
  },
);

t.test('BLK-9: statuses tell the clocks of the others', async (t) => {
  const solo = replica();
  solo.all(...solo.others.map((id) => heard(id, solo.status({ time: asWallTime(solo.now - 70) }))));
  t.equal(solo.core.explain().clock?.offMs, 70);
});

t.test('FLR-1: a restored core has the same snapshot, and other bytes give no core', async (t) => {
  const { core, genesis } = replica();
  const options = { genesis, self: asReplicaId(3), sha256: native.sha256 };
  const restored = Pbft.restore(options, core.snapshot());
  t.ok(restored instanceof Pbft && Buffer.from(restored.snapshot()).equals(core.snapshot()));
  t.notOk(Pbft.restore(options, text('no snapshot')) instanceof Pbft);
});

t.test('GEN-1: a new-view for view 0 is not wanted', async (t) => {
  const solo = replica();
  t.notOk(wants(solo, solo.newView(0), 0));
});

t.test('WHY-8: between views no place is held against a member', async (t) => {
  const solo = replica();
  const block = solo.block();
  leave(solo);
  solo.all(heard(2, solo.status()), ...votes('commit', block, 1, [0, 1]));
  catchUp(solo, [block], 1);
  leftAfter(solo, 300);
  t.equal(solo.core.explain().peers[2]?.votes?.of, 0);
});

t.test(
  'REQ-5, EPO-2: a primary proposes nothing if its only bundle is a control transaction past its last height',
  async (t) => {
    const world = new EpochWorld();
    const draft = { changes: [adding('e')], by: ['a', 'b', 'c'], joins: { e: 0 }, body: { validUntil: asHeight(1) } };
    const options = { genesis: world.genesis, self: asReplicaId(0), sha256: native.sha256 };
    const core = new Pbft(options, { log: null, guard: { view: asView(0), led: null, lock: null } }, asMillis(start));
    core.step(
      [
        { type: 'leading', view: asView(0) },
        { type: 'bundle', bundle: world.bundle('x') },
      ],
      asMillis(start),
    );
    const out = core.step([{ type: 'bundle', bundle: world.bundle(controlFor(world.epoch, draft)) }], asMillis(start));
    t.strictSame([out.admissions.map(({ code }) => code), out.pledges], [['pooled'], []]);
  },
);
