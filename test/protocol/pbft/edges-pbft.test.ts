// The votes, views and evidence of PBFT: each condition at its edge, with one core by hand.

import t from 'tap';
import type { Certificate } from '../../../protocol/base/certificate.ts';
import { asHeight, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import { decodeHardState } from '../../../protocol/pbft/hard-state.ts';
import type { NewView, PbftMessage, PbftPledge } from '../../../protocol/wire/replica-messages.ts';
import {
  asking,
  bundle,
  catchUp,
  connected,
  enter,
  fetches,
  give,
  install,
  lead,
  leave,
  own,
  proposals,
  replica,
  rivals,
  statusOf,
  votes,
} from '../../support/core/pbft-kit.ts';
import {
  codes,
  heard,
  history,
  type Out,
  other,
  resentKinds,
  type Solo,
  said,
  sentKinds,
  signatureOf,
  text,
  viewChange,
  vote,
} from '../../support/core/solo.ts';

const candidates = (solo: Solo, height: number) => solo.core.explainHeight(asHeight(height)).candidates;
const culprits = (out: Out) => out.evidence.map(({ culprit }) => culprit);
const proposedHeights = (out: Out) =>
  out.send.flatMap(({ message }) => (message.kind === 'pre-prepare' ? [message.block.header.height] : []));

// ---- the normal case

t.test('PBFT-PP-1, PBFT-P-2: a proposal or vote counts only in its own view, once that has begun', async (t) => {
  const solo = replica();
  const block = solo.block();
  solo.all(...votes('prepare', block));
  enter(solo, 4);
  for (const view of [0, 8])
    solo.all(...proposals([block], view), ...votes('commit', block, view), own(solo, vote('prepare', block, view)));
  t.strictSame(candidates(solo, 1), []);
  solo.all(...asking(8));
  solo.all(...proposals([block], 8), ...votes('prepare', block, 8));
  t.strictSame(candidates(solo, 1), []);
  t.equal(enter(solo, 8).deliver.length, 1, 'the commits were kept from one turn of primaries before');
  t.strictSame(solo.commits(), ['8/1']);

  const far = replica();
  far.all(...votes('prepare', block, 5));
  enter(far, 5);
  t.strictSame(candidates(far, 1), [], 'nothing is kept from further back');
});

t.test('PBFT-B-2: votes and proposals are looked at above the decided block, for four windows', async (t) => {
  const solo = replica({ parameters: { window: 1 } });
  const [first, ...above] = history(solo, 6);
  solo.decide(first!);
  const rival = rivals(solo, 1)[0]!;
  const late = solo.all(...proposals([first!, rival]), ...votes('commit', first!), ...votes('commit', rival));
  t.strictSame([culprits(late), resentKinds(solo.all(connected(1)), 'prepare')], [[], []]);
  for (const block of above.slice(3)) solo.all(...proposals([block]), ...votes('prepare', block, 0, [1]));
  t.strictSame(
    [5, 6].map((height) => candidates(solo, height)[0]?.prepares),
    [[0, 1], undefined],
  );
});

t.test('BLK-4: only a quorum for this very block overrules the clock', async (t) => {
  for (const isSame of [true, false]) {
    const solo = replica();
    const block = solo.block({ time: solo.now + 60_000 });
    solo.all(...votes('prepare', isSame ? block : { ...block, hash: other(1) }, 0, [1, 2]));
    if (!isSame) solo.all(own(solo, { ...vote('prepare', block), hash: other(1) }));
    solo.all(...proposals([block]));
    t.strictSame(solo.prepares(), isSame ? ['0/1'] : []);
  }
});

t.test('PBFT-CU-4: no vote at the height of a commit certificate', async (t) => {
  const solo = replica();
  const block = solo.block();
  solo.all(...votes('commit', block));
  t.equal(solo.all(...proposals([block]), ...votes('prepare', block)).deliver.length, 1);
  t.strictSame(solo.pledged, []);
});

t.test('PBFT-VC-2: neither certificate goes back', async (t) => {
  const solo = replica();
  const [first, second] = [solo.block(), solo.block()];
  solo.all(...proposals([first, second]), ...votes('prepare', second));
  const out = solo.all(...votes('prepare', first));
  t.strictSame([out.lock, out.events], [null, [{ type: 'prepared', view: 0, height: 1 }]]);
  t.equal(candidates(solo, 1)[0]?.preparedAt, solo.now);
  solo.all(...votes('commit', second));
  enter(solo, 1, { commit: solo.certificate('commit', first) });
  leave(solo);
  t.match(solo.pledgesOf('view-change'), [{ commit: { height: 2 }, prepared: { height: 2 } }]);
});

t.test(
  'PBFT-PP-9, PBFT-C-2: if another block is decided, the replica delivers that one and leaves the view',
  async (t) => {
    const solo = replica();
    const [first, second] = [solo.block(), solo.block()];
    solo.all(...proposals(rivals(solo, 2)));
    t.strictSame(solo.all(...votes('commit', second)).deliver, []);
    solo.all(give(second));
    const { deliver } = solo.step(give(first));
    t.strictSame(
      deliver.map(({ block, certificate }) => [block.hash, certificate?.height]),
      [
        [first.hash, undefined],
        [second.hash, 2],
      ],
    );
    t.equal(solo.view, '1?');
    enter(solo, 1);
    t.equal(solo.view, '1', 'the next view is not contradicted');
  },
);

t.test(
  'PBFT-PP-9: a proposal on top of a fetched block gets no vote if that block contradicts the chain',
  async (t) => {
    for (const accepted of ['none', 'same', 'rival'] as const) {
      const solo = replica();
      const first = solo.block();
      solo.all(...proposals({ none: [], same: [first], rival: rivals(solo, 1) }[accepted]));
      catchUp(solo, [first], 1, proposals([solo.block()]));
      t.strictSame([solo.view, solo.prepares().includes('0/2')], accepted === 'rival' ? ['1?', false] : ['0', true]);
    }
  },
);

t.test('PBFT-PP-9, PBFT-CU-3: a state from peers ends the view, unless the chain is empty or ends there', async (t) => {
  for (const [accepted, view] of [
    [0, '0'],
    [3, '1?'],
    [4, '0'],
  ] as const) {
    const solo = replica();
    const blocks = history(solo, 4);
    solo.all(...proposals(blocks.slice(0, accepted)));
    install(solo, blocks);
    const { height, inFlight, pool } = solo.core.explain();
    t.strictSame([solo.view, height, inFlight, pool.bundles], [view, 4, 0, 0]);
    t.strictSame(resentKinds(solo.all(connected(1)), 'prepare'), []);
  }
});

t.test('PBFT-CU-4: blocks under a commit certificate are fetched by hash up to two windows ahead', async (t) => {
  for (const height of [2, 3]) {
    const solo = replica({ parameters: { window: 1 } });
    t.strictSame(fetches(solo.all(...votes('commit', history(solo, height).at(-1)!))), height === 2 ? [2] : []);
  }
});

t.test('PBFT-PP-6: a lead counts only for the primary, in the view that it names, from the base on', async (t) => {
  const backup = replica();
  t.strictSame(proposedHeights(backup.all({ type: 'leading', view: asView(0) }, bundle(backup))), []);

  const opening = () => {
    const solo = replica();
    solo.step(bundle(solo), ...asking(7));
    solo.step(own(solo, viewChange(7)));
    return { solo, opened: own(solo, solo.pledgesOf('new-view')[0]!) };
  };
  const stale = opening();
  t.strictSame(proposedHeights(stale.solo.all({ type: 'leading', view: asView(3) }, stale.opened)), []);
  const early = opening();
  t.strictSame(proposedHeights(early.solo.all({ type: 'leading', view: asView(7) })), []);
  t.strictSame(proposedHeights(early.solo.all(early.opened)), [1]);
  t.equal(early.solo.pledgesOf('new-view').length, 1);
  t.strictSame(early.solo.all(early.opened).events, [], 'a view is entered once');
  t.strictSame(proposedHeights(enter(early.solo, 8)), []);
  const overtaken = opening();
  overtaken.solo.all({ type: 'leading', view: asView(7) }, ...asking(8));
  overtaken.solo.all(overtaken.opened);
  t.equal(overtaken.solo.view, '8?');
  t.strictSame(proposedHeights(enter(overtaken.solo, 8)), []);

  const solo = replica();
  const base = solo.block();
  solo.all(bundle(solo));
  t.strictSame(proposedHeights(lead(solo, solo.certificate('prepare', base))), []);
  t.strictSame(proposedHeights(solo.all(give(base))), [2]);
  t.strictSame(proposedHeights(solo.all(connected(1))), [2], 'the base is not retransmitted as a proposal');
});

t.test('PBFT-PP-2: above two undecided blocks a primary proposes only 48 KiB or more', async (t) => {
  for (const short of [0, 1]) {
    const solo = replica({ self: 0 });
    t.strictSame(
      ['bob', 'carol'].flatMap((name) => proposedHeights(solo.all(bundle(solo, name)))),
      [1, 2],
    );
    const holding = (bytes: number) => solo.client.bundle([new Uint8Array(bytes)], { sequence: 1 });
    const overhead = holding(1000).payload.length - 1000;
    const out = solo.all({ type: 'bundle', bundle: holding(48 * 1024 - overhead - short) });
    t.strictSame(proposedHeights(out), short === 0 ? [3] : []);
  }
});

t.test('PBFT-B-3: a block beside the base is no offence if the primary has not proposed the base', async (t) => {
  const solo = replica();
  const base = solo.block();
  solo.all(...proposals([base]));
  enter(solo, 4, { prepared: solo.certificate('prepare', base) });
  t.strictSame([codes(solo.all(...proposals(rivals(solo, 2), 4))), solo.view], [[], '5?']);
});

t.test('PBFT-C-2: a certificate decides accepted blocks at once, also more than two windows of them', async (t) => {
  const solo = replica({ parameters: { window: 1 } });
  const blocks = history(solo, 3);
  t.equal(solo.all(...proposals(blocks), ...votes('commit', blocks[2]!)).deliver.length, 3);
});

t.test('PBFT-CU-4: a core keeps no body of a decided block, and does not grow with the chain', async (t) => {
  const solo = replica();
  const sizeAfter = (count: number) => {
    for (const block of history(solo, count)) {
      solo.all(...proposals([block]), ...votes('prepare', block));
      solo.all(...votes('commit', block));
    }
    return solo.core.snapshot().length;
  };
  // The log tree has as many peaks at height 10 as at height 12.
  t.equal(sizeAfter(10), sizeAfter(2));
  solo.decide(solo.block({ bundles: [solo.client.bundle([text('a decided transaction')])] }));
  t.notOk(Buffer.from(solo.core.snapshot()).includes('a decided transaction'));
});

// ---- views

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

t.test('PBFT-NV-3: a base that catch-up reaches or passes holds up no proposal', async (t) => {
  for (const count of [1, 2]) {
    const solo = replica();
    const blocks = history(solo, count);
    enter(solo, 4, { prepared: solo.certificate('prepare', blocks[0]!) });
    catchUp(solo, blocks, 0, proposals([solo.block()], 4));
    t.strictSame(solo.prepares(), [`4/${count + 1}`]);
  }
});

t.test('PBFT-NV-2: a new-view counts only from its primary, once, and never for a past view', async (t) => {
  const solo = replica();
  t.strictSame([codes(solo.hear(1, solo.newView(2))), solo.view], [['not-primary'], '0']);
  const out = enter(solo, 2);
  t.strictSame([out.events, sentKinds(out, 'status').length], [[{ type: 'view-entered', view: 2, primary: 2 }], 1]);
  t.strictSame([...enter(solo, 2).events, ...enter(solo, 1).events], []);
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

t.test('GEN-3: no proposal, vote or commit of a view is carried into the next one', async (t) => {
  const solo = replica();
  const [first, second, third] = [solo.block(), solo.block(), solo.block()];
  solo.all(...proposals([first, third]), ...votes('prepare', first));
  enter(solo, 4);
  t.strictSame(
    solo.all(connected(1)).resend.map(({ signed }) => signed.message.kind),
    ['new-view'],
  );
  solo.all(...proposals([first, second], 4));
  t.strictSame([solo.prepares(), solo.commits()], [['0/1', '4/1', '4/2'], ['0/1']]);
  solo.all(...votes('prepare', first, 4));
  t.strictSame(solo.commits(), ['0/1', '4/1']);
});

t.test('PBFT-VC-5: only a refused vote of the active view ends it', async (t) => {
  const solo = replica();
  const block = solo.block();
  const after = (pledge: PbftPledge) => {
    solo.all({ type: 'refused', pledge });
    return solo.view;
  };
  enter(solo, 1);
  t.strictSame(
    [viewChange(1), vote('commit', block, 0), vote('commit', block, 1), vote('commit', block, 2)].map(after),
    ['1', '1', '2?', '2?'],
  );
  t.equal(solo.core.explain().viewChanges, 1);
  t.equal(decodeHardState(solo.disk.hardState!)?.newView, null);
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

t.test('PBFT-NV-5: the new-view goes only to a peer that is behind, every other heartbeat at most', async (t) => {
  const solo = replica({ now: 10 });
  const shown = (message: PbftMessage) => solo.hear(1, message).resend.length;
  t.equal(shown(viewChange(0)), 0);
  enter(solo, 2);
  t.equal(shown(solo.status()) + shown(solo.status({ view: asView(3), active: false })), 0);
  for (const behind of [
    solo.status({ active: false }),
    solo.status({ view: asView(1) }),
    viewChange(1),
    viewChange(2),
  ]) {
    t.equal(shown(behind), 1);
    solo.wait(199);
    t.equal(shown(behind), 0);
    solo.now += 1;
  }
});

t.test('STALL-3: only the primary of an active view can give it up', async (t) => {
  const solo = replica();
  solo.all(...asking(1, [1]));
  enter(solo, 1);
  t.equal(solo.view, '1');
  solo.all(...asking(9, [1]));
  t.equal(solo.view, '2?');
  const between = replica();
  leave(between);
  between.all(...asking(9, [1]));
  t.equal(between.view, '1?');
});

t.test('PBFT-NV-6: in its next view a primary proposes again what was given up', async (t) => {
  const solo = replica();
  lead(solo);
  solo.all(bundle(solo));
  t.strictSame(proposedHeights(solo.all(...asking(7))), [1]);
  t.match(statusOf(solo), { view: 7, active: true });
});

t.test('PBFT-VC-2: a commit certificate is not replaced by an older one for the same block', async (t) => {
  const solo = replica();
  const block = solo.block();
  catchUp(solo, [block], 1);
  enter(solo, 2, { commit: solo.certificate('commit', block, 0) });
  leave(solo);
  t.equal(solo.pledgesOf('view-change')[0]?.commit?.view, 1);
});

t.test('PBFT-NV-2: an earlier commit certificate does not replace a later prepared one, in either order', async (t) => {
  for (const isReversed of [false, true]) {
    const solo = replica();
    const [first, second] = [solo.block(), solo.block()];
    solo.all(...proposals([first, second]));
    const holding = [{ prepared: solo.certificate('prepare', second) }, { commit: solo.certificate('commit', first) }];
    enter(solo, 1, ...(isReversed ? holding.reverse() : holding));
    t.strictSame(solo.prepares(), ['0/1', '0/2', '1/2']);
  }
});

// ---- evidence

t.test(
  'ACC-1, PBFT-VC-1: two votes are evidence, and only evidence against the active primary ends the view',
  async (t) => {
    const solo = replica();
    const [block, rival] = [solo.block(), rivals(solo, 1)[0]!];
    const out = solo.all(...votes('commit', block, 0, [2]), ...votes('commit', rival, 0, [2]));
    t.strictSame([culprits(out), codes(out), solo.view, solo.core.explain().proven], [[2], ['equivocation'], '0', [2]]);
    t.strictSame(
      [culprits(solo.all(...votes('prepare', rival, 0, [0]), ...proposals([block]))), solo.view],
      [[0], '1?'],
    );
    const second = heard(1, viewChange(1, { prepared: solo.certificate('prepare', block) }));
    t.strictSame([culprits(solo.all(...asking(1, [1, 1]), second)), solo.view], [[1], '1?']);
    t.strictSame(
      culprits(solo.all(...asking(1, [1]), ...asking(2, [1]))),
      [],
      'the first request is the one that is kept',
    );
  },
);

t.test('ACC-1: a vote inside a certificate is compared with the counted vote of the same view', async (t) => {
  for (const [phase, field] of [
    ['prepare', 'prepared'],
    ['commit', 'commit'],
  ] as const) {
    const solo = replica();
    const [block, rival] = [solo.block(), rivals(solo, 1)[0]!];
    solo.all(...votes(phase, block, 0, [2]));
    const shown = (request: number, of: Block, view: number) =>
      culprits(solo.hear(1, viewChange(request, { [field]: solo.certificate(phase, of, view) })));
    t.strictSame([shown(2, block, 0), shown(3, rival, 1), shown(4, rival, 0)], [[], [], [2]]);
    if (phase === 'commit') t.strictSame(culprits(catchUp(solo, [rival])), [2]);
  }
});

t.test(
  'ACC-1: a proposal of the view that was left is compared with prepares of its own place and primary',
  async (t) => {
    const solo = replica();
    enter(solo, 1);
    const block = solo.block({ proposer: 1 });
    const [rival, above] = rivals(solo, 2, 1);
    solo.all(...proposals([block], 1));
    leave(solo);
    enter(solo, 2);
    const shown = (certificate: Certificate) =>
      solo.hear(0, viewChange(2, certificate.phase === 'commit' ? { commit: certificate } : { prepared: certificate }));
    const innocent = [
      solo.certificate('prepare', block, 1),
      solo.certificate('commit', rival!, 1),
      solo.certificate('prepare', rival!, 0),
      solo.certificate('prepare', above!, 1),
      solo.certificate('prepare', rival!, 1, [0, 2, 3]),
    ];
    t.strictSame(innocent.map(shown).flatMap(culprits), []);
    const guilty = solo.certificate('prepare', rival!, 1);
    t.strictSame(
      shown(guilty).evidence.map(({ second }) => [second.sender, second.signature]),
      [[1, signatureOf(1)]],
    );
    t.strictSame(culprits(shown(guilty)), [], 'once is enough');
  },
);

t.test('ACC-1: a view-change that denies a commit is evidence, also inside a new-view', async (t) => {
  const solo = replica();
  const block = solo.block();
  solo.all(...votes('commit', block, 0, [0, 2]));
  t.strictSame(culprits(enter(solo, 1, { prepared: solo.certificate('prepare', block) })), [2]);
});

t.test('ACC-1: a second new-view of a primary is wanted and is evidence, whichever part differs', async (t) => {
  const first = replica().newView(1);
  const [a, b, c] = first.viewChanges;
  const prepared = replica().certificate('prepare', replica().block());
  for (const rest of [
    [],
    [{ ...c!, sender: asReplicaId(3) }],
    [{ ...c!, signature: signatureOf(9) }],
    [said(2, viewChange(1, { prepared }))],
  ]) {
    const solo = replica();
    solo.hear(1, first);
    const second = { ...first, viewChanges: [a!, b!, ...rest] };
    const wants = (message: NewView, sender: number) => solo.core.wants(message, asReplicaId(sender));
    t.strictSame([wants(first, 1), wants(second, 2), wants(second, 1)], [false, false, true]);
    t.strictSame(culprits(solo.hear(1, second)), [1]);
  }
  const solo = replica();
  enter(solo, 1);
  t.strictSame(culprits(enter(solo, 5)), [], 'its next view is no second one');
});
