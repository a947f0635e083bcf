// How a PBFT view begins: the new-view, its base, and the blocks that the view change gave up.

import t from 'tap';
import { type Bytes, equalBytes, toHex } from '../../../crypto/bytes.ts';
import { undecidedMax } from '../../../protocol/base/bounds.ts';
import { asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import { viewBaseOf } from '../../../protocol/pbft/view.ts';
import type { PrePrepare, ViewChange } from '../../../protocol/wire/replica-messages.ts';
import { compactBlock, receive } from '../../support/core/batches.ts';
import { afterViews, begin, everywhere } from '../../support/core/cluster-world.ts';
import {
  asking,
  bundle,
  candidates,
  catchUp,
  depose,
  enter,
  fetches,
  give,
  install,
  lead,
  own,
  proposals,
  proposedHeights,
  replica,
  restart,
  rivals,
  statusOf,
  votes,
} from '../../support/core/pbft-kit.ts';
import {
  altered,
  codes,
  heard,
  history,
  type Out,
  other,
  proposal,
  resentKinds,
  Solo,
  said,
  sentKinds,
  signatureOf,
  small,
  T,
  text,
  viewChange,
  vote,
} from '../../support/core/solo.ts';

t.setTimeout(0);

t.test('PBFT-NV-1, PBFT-PP-6: the new primary shows a quorum of view-changes as they were signed', async (t) => {
  const solo = new Solo({ self: 1 }).connect();
  solo.hear(2, viewChange(1));
  const asks = said(3, viewChange(1));
  const joined = solo.step({ type: 'message', signed: asks });
  t.equal(joined.pledges.length, 1, 'f + 1: it joins');
  t.equal(solo.pledgesOf('new-view').length, 0, 'its own view-change is not durable yet');
  const out = solo.step({ type: 'own', signed: said(1, joined.pledges[0]!.pledge) });
  const [newView] = solo.pledgesOf('new-view');
  t.equal(out.lead, 1, 'the guard is to remember the lead');
  t.strictSame(
    newView?.viewChanges.map(({ sender }) => sender),
    [1, 2, 3],
  );
  t.equal(newView?.viewChanges[2]?.signature, asks.signature);
  t.equal(newView?.viewChanges[2]?.payload, asks.payload);
  t.strictSame(solo.view, '1?', 'it enters when its own new-view is durable');
  solo.all({ type: 'leading', view: asView(1) }, { type: 'own', signed: said(1, newView!) });
  t.strictSame(solo.view, '1');
  const proposes = solo.all({ type: 'bundle', bundle: solo.client.bundle([text('x')]) });
  t.equal(sentKinds(proposes, 'pre-prepare').length, 1);

  const eager = new Solo({ self: 1 }).connect();
  eager.step(heard(0, viewChange(1)), heard(2, viewChange(1)), heard(3, viewChange(1)));
  t.equal(eager.pledgesOf('new-view').length, 0, 'not before its own view-change is durable, whoever else asks');

  // A request for a later view abandons this view, but does not count as a request for it.
  const apart = new Solo({ self: 1 }).connect();
  for (const [id, view] of [
    [2, 1],
    [3, 5],
  ] as const)
    apart.hear(id, viewChange(view));
  t.equal(apart.view, '1?');
  t.equal(apart.pledgesOf('new-view').length, 0);

  const short = new Solo({ self: 1, n: 7 }).connect();
  for (const id of [2, 3, 4]) short.hear(id, viewChange(1));
  t.equal(short.pledgesOf('new-view').length, 0, 'four of seven are not five');
  for (let i = 0; i < 3; i++) short.hear(4, viewChange(1));
  t.equal(short.pledgesOf('new-view').length, 0, 'nor is one that asks again');
  short.hear(5, viewChange(1));
  t.equal(short.pledgesOf('new-view').length, 1);
});

t.test(
  'PBFT-NV-1: a primary opens each of its views with a quorum for that very view, after its own request is durable',
  async (t) => {
    const solo = replica();
    const opened = () => solo.pledgesOf('new-view').map(({ view }) => view);
    solo.all(...asking(3, [0]), ...asking(4, [1]), ...asking(3, [1]));
    t.strictSame([solo.view, opened()], ['3?', []], 'an older request does not replace a later one');
    solo.step(...asking(3, [2]));
    solo.step(...asking(7, [0, 1, 2]));
    solo.step(own(solo, viewChange(3)));
    t.strictSame(opened(), [3]);
    solo.all(...votes('prepare', solo.block(), 7, [1]), own(solo, viewChange(7)));
    t.strictSame([opened(), candidates(solo, 1)[0]?.prepares], [[3, 7], [1]]);
  },
);

t.test('PBFT-NV-1: a repeated new-view does not restart the view', async (t) => {
  const solo = new Solo().connect();
  const opening = solo.newView(1);
  solo.hear(1, opening);
  const block = solo.block({ proposer: 1 });
  solo.hear(1, proposal(block, 1));
  solo.hear(1, opening);
  solo.hear(2, vote('prepare', block, 1));
  t.strictSame(solo.commits(), ['1/1'], 'the votes from before it count');
});

t.test('PBFT-NV-2: the base is the latest certificate by view, then height', async (t) => {
  const baseFor = (
    holding: (solo: Solo, blocks: Block[]) => Partial<Pick<ViewChange, 'commit' | 'prepared'>>[],
    view = 9,
  ) => {
    const solo = new Solo().connect();
    const low = solo.block();
    const blocks = [low, solo.block(), altered(low, { time: asWallTime(low.header.time + 1) })];
    const out = solo.hear(view % 4, solo.newView(view, holding(solo, blocks)));
    const asked = sentKinds(out, 'fetch-block').map(({ message }) => message.kind === 'fetch-block' && message.hash)[0];
    const index = blocks.findIndex(({ hash }) => asked instanceof Uint8Array && equalBytes(hash, asked));
    return { base: index, solo };
  };
  t.equal(
    baseFor((s, [low, high]) => [
      { prepared: s.certificate('prepare', low!) },
      { prepared: s.certificate('prepare', high!) },
    ]).base,
    1,
    'the higher one of a view',
  );
  t.equal(
    baseFor((s, [, high, rival]) => [
      { prepared: s.certificate('prepare', high!, 0) },
      { prepared: s.certificate('prepare', rival!, 1) },
    ]).base,
    2,
    'the later view before the higher one (A7)',
  );
  t.equal(
    baseFor((s, [, high, rival]) => [
      { prepared: s.certificate('prepare', rival!, 1) },
      { prepared: s.certificate('prepare', high!, 0) },
    ]).base,
    2,
    'in any order',
  );
  t.equal(
    baseFor((s, [low, , rival]) => [
      { prepared: s.certificate('prepare', rival!, 0), commit: s.certificate('commit', low!, 1) },
    ]).base,
    0,
    'a commit certificate counts as well',
  );
  const nothing = baseFor(() => []);
  t.equal(nothing.solo.view, '9');
  t.equal(nothing.base, -1, 'nobody held anything: the view starts at the head');
  const wrong = new Solo().connect();
  t.strictSame(codes(wrong.hear(2, wrong.newView(1))), ['not-primary']);
  t.equal(wrong.view, '0');
  wrong.hear(1, wrong.newView(5));
  wrong.hear(1, wrong.newView(1));
  t.equal(wrong.view, '5', 'views never run back');
});

t.test('PBFT-NV-2: a base that a later view has decided against is ignored', async (t) => {
  const solo = new Solo().connect();
  solo.hear(2, solo.newView(2));
  solo.decide(solo.block({ proposer: 2 }), 2);
  const right = solo.block({ proposer: 1 });
  const stray = altered(right, { parent: other(7) });
  solo.hear(1, solo.newView(5, [{ prepared: solo.certificate('prepare', stray, 1) }]));
  solo.hear(0, { kind: 'block-data', block: stray });
  solo.hear(1, proposal(right, 5));
  t.strictSame([solo.view, solo.prepares()], ['5', ['2/1', '5/2']]);
});

t.test(
  'PBFT-NV-2: a base beside the decided head stops the replica, unless a later view may have decided that head',
  async (t) => {
    const beside = (baseView: number, reach: (solo: Solo) => unknown) => {
      const solo = replica();
      reach(solo);
      const { height } = solo.core.explain();
      const base = rivals(solo, height + 1).at(-1)!;
      enter(solo, 4, { prepared: solo.certificate('prepare', base, baseView) });
      solo.all(give(base));
      solo.all(...proposals([solo.block()], 4));
      return solo.prepares().at(-1);
    };
    const decidedInView1 = (solo: Solo) => catchUp(solo, history(solo, 1), 1);
    t.throws(() => beside(1, decidedInView1), /more than f/);
    t.equal(beside(0, decidedInView1), '4/2');
    t.equal(
      beside(1, (solo) => install(solo, history(solo, 4))),
      '4/5',
      'a state has no commit certificate',
    );
    const installedAbove = (solo: Solo) => {
      const blocks = history(solo, 4);
      solo.decide(blocks[0]!);
      install(solo, blocks);
    };
    t.equal(beside(1, installedAbove), '4/5', 'the certificate is of a block below the state');
  },
);

t.test('PBFT-NV-2: a new-view counts only from its primary, once, and never for a past view', async (t) => {
  const solo = replica();
  t.strictSame([codes(solo.hear(1, solo.newView(2))), solo.view], [['not-primary'], '0']);
  const out = enter(solo, 2);
  t.strictSame([out.events, sentKinds(out, 'status').length], [[{ type: 'view-entered', view: 2, primary: 2 }], 1]);
  t.strictSame([...enter(solo, 2).events, ...enter(solo, 1).events], []);
});

t.test('PBFT-NV-2: an earlier commit certificate does not replace a later prepared one, in either order', async (t) => {
  for (const isReversed of [false, true]) {
    const solo = replica();
    const first = solo.block();
    const second = solo.block();
    solo.all(...proposals([first, second]));
    const holding = [{ prepared: solo.certificate('prepare', second) }, { commit: solo.certificate('commit', first) }];
    enter(solo, 1, ...(isReversed ? holding.reverse() : holding));
    t.strictSame(solo.prepares(), ['0/1', '0/2', '1/2']);
  }
});

t.test(
  'PBFT-NV-2: of two certificates for one position, the commit certificate is the base, in any order',
  async (t) => {
    const solo = new Solo();
    const block = solo.block();
    const prepared = solo.certificate('prepare', block);
    const commit = solo.certificate('commit', block);
    for (const holding of [[{ prepared }, { commit }], [{ commit }, { prepared }], [{ commit, prepared }]])
      t.equal(viewBaseOf(solo.newView(1, holding))?.kind, 'decided');
  },
);

t.test('PBFT-NV-3: a prepared base is voted for again, and these votes decide its ancestors', async (t) => {
  const solo = new Solo().connect();
  const one = solo.block();
  const two = solo.block();
  solo.all(heard(0, proposal(one)), heard(0, proposal(two)));
  const prepared = solo.certificate('prepare', two);
  solo.hear(1, solo.newView(1, [{ prepared }]));
  t.strictSame(solo.prepares(), ['0/1', '0/2', '1/2'], 'the base alone');
  solo.all(heard(1, vote('prepare', two, 1)), heard(2, vote('prepare', two, 1)));
  t.strictSame(solo.commits(), ['1/2']);
  const out = solo.all(heard(1, vote('commit', two, 1)), heard(2, vote('commit', two, 1)));
  t.strictSame(
    out.deliver.map(({ block }) => block.header.height),
    [1, 2],
  );

  // A base with a commit certificate needs no vote: everyone who has its blocks decides.
  const known = new Solo().connect();
  const block = known.block();
  known.hear(0, proposal(block));
  const shown = known.hear(1, known.newView(1, [{ commit: known.certificate('commit', block) }]));
  t.equal(shown.deliver.length, 1);
  t.strictSame(known.prepares(), ['0/1']);
});

t.test('PBFT-NV-3: no proposal is accepted beside the base', async (t) => {
  const solo = new Solo().connect();
  const base = solo.block();
  solo.hear(0, proposal(base));
  const rival = altered(base, { proposer: asReplicaId(1), time: asWallTime(base.header.time + 1) });
  solo.hear(1, solo.newView(1, [{ prepared: solo.certificate('prepare', base) }]));
  solo.hear(1, proposal(rival, 1));
  t.strictSame(
    solo.pledgesOf('prepare').map((vote) => `${vote.view}/${toHex(vote.hash)}`),
    [`0/${toHex(base.hash)}`, `1/${toHex(base.hash)}`],
  );

  const blind = new Solo().connect();
  const unseen = blind.block();
  const tempting = new Solo().block({ proposer: 1 });
  blind.hear(1, blind.newView(1, [{ prepared: blind.certificate('prepare', unseen) }]));
  blind.hear(1, proposal(tempting, 1));
  t.strictSame([blind.prepares(), blind.view], [[], '1'], 'nor while the base is still being fetched');
});

t.test('PBFT-NV-3: a base that catch-up reaches or passes holds up no proposal', async (t) => {
  for (const count of [1, 2]) {
    const solo = replica();
    const blocks = history(solo, count);
    enter(solo, 4, { prepared: solo.certificate('prepare', blocks[0]!) });
    catchUp(solo, blocks, 0, proposals([solo.block()], 4));
    t.strictSame(solo.prepares(), [`4/${count + 1}`]);
  }
});

t.test('PBFT-NV-3: a base that was missing before a restart still binds the view', async (t) => {
  const solo = replica();
  const base = solo.block();
  enter(solo, 1, { prepared: solo.certificate('prepare', base) });
  const again = restart(solo, { view: asView(1) });
  again.all(...proposals(rivals(solo, 1, 1), 1));
  t.strictSame(again.prepares(), []);
  again.all(give(base));
  t.strictSame(again.pledgesOf('prepare'), [vote('prepare', base, 1)]);
});

t.test('PBFT-NV-4: a missing base, and then its parent, are fetched by hash from those who signed', async (t) => {
  const solo = new Solo({ n: 7, self: 6 }).connect();
  const one = solo.block();
  const two = solo.block();
  const prepared = solo.certificate('prepare', two, 0, [0, 2, 3, 4, 5]);
  const fetches = (out: Out) =>
    sentKinds(out, 'fetch-block').map(({ to, message }) => ({ to, ...(message as { height: number; hash: Bytes }) }));
  const first = fetches(solo.hear(1, solo.newView(1, [{ prepared }])));
  t.strictSame(
    first.map(({ height, hash }) => [height, toHex(hash)]),
    [[2, toHex(two.hash)]],
  );
  const asked = new Set([first[0]!.to]);
  for (const { to } of fetches(solo.wait(T - 50))) asked.add(to);
  t.equal(asked.size, 2, 'one that does not answer, and then the next');
  t.ok([...asked].every((to) => prepared.signatures.some(({ replica }) => replica === to)));
  const fake = altered(two, { time: asWallTime(two.header.time + 1) });
  t.equal(fetches(solo.hear(0, { kind: 'block-data', block: fake })).length, 0, 'another block is of no use');
  t.equal(fetches(solo.hear(0, { kind: 'block-data', block: two }))[0]?.height, 1, 'then the parent');
  t.strictSame(solo.prepares(), []);
  solo.hear(0, { kind: 'block-data', block: one });
  t.strictSame(solo.prepares(), ['1/2']);
});

t.test('PBFT-NV-4: a replica that is far below the base catches up before it fetches by hash', async (t) => {
  const solo = new Solo({ n: 7, self: 6, parameters: small }).connect();
  const blocks = history(solo, undecidedMax(small) + 1);
  const prepared = solo.certificate('prepare', blocks.at(-1)!, 0, [0, 2, 3, 4, 5]);

  solo.hear(1, solo.newView(1, [{ prepared }]));
  for (const block of blocks.toReversed()) solo.hear(0, { kind: 'block-data', block });
  t.equal(solo.core.explain().inFlight, 0, 'the path is one block too long');

  catchUp(solo, blocks.slice(0, 1));
  for (const block of blocks.toReversed()) solo.hear(0, { kind: 'block-data', block });
  t.equal(solo.core.explain().inFlight, undecidedMax(small), 'after one decision, the path fits');
  t.strictSame(solo.prepares(), [`1/${blocks.length}`]);
});

t.test('PBFT-NV-4, A6: a block that a quorum prepared and nobody showed is fetched from them', async (t) => {
  const solo = new Solo({ n: 7, self: 6 }).connect();
  const block = solo.block();
  solo.all(...[0, 1, 2, 3].map((id) => heard(id, vote('prepare', block))));
  t.notOk(solo.asked.has('fetch-block'));
  solo.hear(4, vote('prepare', block));
  t.ok([0, 1, 2, 3, 4].includes(Number(solo.asked.get('fetch-block'))));
  solo.hear(2, { kind: 'block-data', block });
  t.strictSame([solo.prepares(), solo.commits()], [['0/1'], ['0/1']]);
});

t.test('PBFT-NV-4: a new view keeps the blocks under a certificate, and forgets the others', async (t) => {
  const solo = replica();
  const blocks = history(solo, 3);
  solo.all(...proposals(blocks), ...votes('prepare', blocks[1]!));
  enter(solo, 1);
  t.strictSame(fetches(enter(solo, 2, { prepared: solo.certificate('prepare', blocks[2]!) })), [3]);
  const { records } = solo.all(give(blocks[2]!));
  t.strictSame([solo.prepares().at(-1), records.filter(({ type }) => type === 'block').length], ['2/3', 1]);
});

t.test('PBFT-NV-5: the new-view goes only to a peer that asks this replica for it', async (t) => {
  const solo = new Solo().connect();
  const newView = solo.newView(1);
  solo.hear(1, newView);
  const shown = (out: Out) => resentKinds(out, 'new-view').map(({ to }) => to);
  t.strictSame(shown(solo.all(heard(0, solo.status({ view: asView(0) })), heard(2, viewChange(1)))), []);
  t.strictSame(shown(solo.all(...solo.reports([0], { newViewFrom: asReplicaId(2) }))), []);
  const asked = solo.all(...solo.reports([0], { newViewFrom: asReplicaId(3) }));
  t.strictSame(shown(asked), [0], 'one that asks for it');
  const { signature } = resentKinds(asked, 'new-view')[0]!.signed;
  t.ok(equalBytes(signature, signatureOf(1)), 'as its primary signed it');

  // [A24] One new-view is enough for a replica that is locked in an older view.
  const behind = new Solo().connect();
  depose(behind);
  t.equal(behind.view, '1?');
  behind.hear(1, behind.newView(5));
  t.equal(behind.view, '5');
});

t.test('PBFT-NV-5: a replica that lacks the new-view asks the members of that view, one at a time', async (t) => {
  const solo = replica();
  const asked = (view: number, active: boolean) =>
    solo
      .wait(T, { ahead: { view: asView(view), active } })
      .send.flatMap(({ message }) => (message.kind === 'status' ? (message.report?.newViewFrom ?? []) : []));
  t.strictSame([asked(0, true), asked(1, false)], [[], []]);
  t.strictSame(asked(1, true).slice(0, 3), [0, 1, 2]);
  enter(solo, 1);
  t.strictSame(asked(1, true), []);
});

t.test('LANE-6: a new primary proposes the batches of abandoned blocks', async (t) => {
  const leads = new Solo({ self: 1 }).connect();
  const lost = leads.block();
  leads.hear(0, compactBlock(lost, [receive(leads, 0, lost.bundles)]));
  const opened = leads.all(heard(2, viewChange(1)), heard(3, viewChange(1)));
  const [again] = sentKinds(opened, 'pre-prepare').map(({ message }) => (message as PrePrepare).block);
  t.ok(equalBytes(again!.bundles[0]!.digest, lost.bundles[0]!.digest), 'the bundle of the abandoned block');
  t.equal(again!.header.proposer, 1);
});

t.test('LANE-6: in its next view a primary proposes again what was given up', async (t) => {
  const solo = replica();
  lead(solo);
  solo.all(bundle(solo));
  t.strictSame(proposedHeights(solo.all(...asking(7))), [1]);
  t.match(statusOf(solo), { view: 7, active: true });
});

t.test('LANE-6: bundles of blocks that a view change gave up are ordered later, once', async (t) => {
  const { cluster, client } = begin({ n: 7 });
  cluster.tamper = (_, __, message) => (message.kind === 'prepare' || message.kind === 'commit' ? null : message);
  const bundles = [1, 2, 3].map((i) => client.bundle([text(`${i}`)]));
  // The bundles are in the lane of the primary, which crashes.
  for (const bundle of bundles) cluster.submit(0, bundle);
  cluster.run(100);
  cluster.crash(0);
  cluster.tamper = null;
  t.ok(cluster.until(() => bundles.every((bundle) => everywhere(cluster, bundle)), T + afterViews(1)));
});
