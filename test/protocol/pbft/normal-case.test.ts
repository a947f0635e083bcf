// The normal case of PBFT: proposals, prepares and commits. Most tests play the peers of one core.

import t from 'tap';
import { equalBytes } from '../../../crypto/bytes.ts';
import { decodeStoredCertificate } from '../../../keys/guard/recovery.ts';
import { calm } from '../../../lab/sim/world/cluster.ts';
import { InvariantViolation } from '../../../protocol/base/assert.ts';
import { WINDOW_MAX } from '../../../protocol/base/bounds.ts';
import { isLater } from '../../../protocol/base/certificate.ts';
import { asEpoch, asHeight, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { encodePayload, LINKS_MAX } from '../../../protocol/wire/codec.ts';
import type { PrePrepare } from '../../../protocol/wire/replica-messages.ts';
import { batch } from '../../support/core/batches.ts';
import { afterViews, begin, everywhere, orders, views } from '../../support/core/cluster-world.ts';
import {
  asking,
  bundle,
  candidates,
  catchUp,
  connected,
  culprits,
  depose,
  enter,
  give,
  install,
  lead,
  own,
  proposals,
  proposed,
  proposedHeights,
  replica,
  restart,
  rivals,
  submit,
  votes,
} from '../../support/core/pbft-kit.ts';
import {
  altered,
  codes,
  epoch,
  heard,
  history,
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

const HEARTBEAT = 100;

t.test('PBFT-PP-1: only the primary of the active view proposes', async (t) => {
  const solo = new Solo().connect();
  const block = solo.block();
  t.strictSame(codes(solo.hear(2, proposal(block))), ['not-primary']);
  t.strictSame(solo.prepares(), [], 'no vote for what another one proposes');
  t.strictSame(codes(solo.hear(0, proposal(altered(block, { proposer: asReplicaId(1) })))), ['wrong-proposer']);
  t.strictSame(solo.prepares(), [], 'nor for a block that names another proposer');
  solo.hear(0, proposal(block));
  t.strictSame(solo.prepares(), ['0/1']);

  const early = new Solo().connect();
  const later = early.block({ proposer: 1 });
  early.hear(1, proposal(later, 1));
  early.hear(2, vote('prepare', later, 1));
  t.strictSame(early.prepares(), [], 'nothing is voted for in a view that has not begun');
  early.hear(1, early.newView(1));
  t.strictSame(early.prepares(), ['1/1'], 'and what came early counts when it begins');
  t.strictSame(early.commits(), ['1/1']);
});

t.test('PBFT-PP-1: for future views, the newest 64 messages per sender are kept, 8 of them proposals', async (t) => {
  const begin = () => {
    const solo = new Solo().connect();
    return { solo, block: solo.block({ proposer: 1 }) };
  };
  const flood = (solo: Solo, sender: number, count: number) => {
    for (let i = 0; i < count; i++) {
      solo.hear(sender, { kind: 'commit', epoch, view: asView(1), height: asHeight(2 + i), hash: other(i) });
    }
  };
  for (const [after, kept] of [
    [63, true],
    [64, false],
  ] as const) {
    const { solo, block } = begin();
    solo.hear(2, vote('prepare', block, 1));
    flood(solo, 2, after);
    // One sender's messages never displace another's.
    flood(solo, 0, 200);
    solo.hear(1, proposal(block, 1));
    solo.hear(1, solo.newView(1));
    t.strictSame(solo.prepares(), ['1/1']);
    t.strictSame(solo.commits(), kept ? ['1/1'] : [], `a vote and ${after} messages after it`);
    solo.hear(2, vote('prepare', block, 1));
    t.strictSame(solo.commits(), ['1/1'], 'retransmitted, it counts');
  }

  for (const [count, votes] of [
    [8, 8],
    [9, 0],
  ] as const) {
    const solo = new Solo().connect();
    const blocks = Array.from({ length: count }, () => solo.block({ proposer: 1 }));
    for (const block of blocks) solo.hear(1, proposal(block, 1));
    solo.hear(1, solo.newView(1));
    t.equal(solo.prepares().length, votes, `of ${count} proposals`);
    if (votes > 0) continue;
    solo.hear(1, proposal(blocks[0]!, 1));
    t.equal(solo.prepares().length, count, 'the oldest was dropped, the others were here');
  }

  // One rotation of primaries: 4 replicas.
  for (const [view, kept] of [
    [4, true],
    [5, false],
  ] as const) {
    const solo = new Solo().connect();
    const primary = view % 4;
    solo.hear(primary, proposal(solo.block({ proposer: primary }), view));
    solo.hear(primary, solo.newView(view));
    t.strictSame(solo.prepares(), kept ? [`${view}/1`] : [], `a proposal of view ${view} that came in view 0`);
  }
});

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

t.test("PBFT-PP-1: a primary proposes nothing in the others' next view", async (t) => {
  const solo = new Solo({ self: 0 }).connect();
  const first = solo.all({ type: 'bundle', bundle: solo.client.bundle([new Uint8Array(1)]) });
  t.equal(sentKinds(first, 'pre-prepare').length, 1);
  const viewChanges = [1, 2, 3].map((id) => said(id, viewChange(1)));
  solo.hear(1, { kind: 'new-view', epoch, view: asView(1), viewChanges });
  const second = solo.all({ type: 'bundle', bundle: solo.client.bundle([new Uint8Array(2)]) });
  t.strictSame([solo.view, sentKinds(second, 'pre-prepare')], ['1', []]);
});

t.test('PBFT-PP-2: proposals in order, each on top of the last accepted one', async (t) => {
  const solo = new Solo().connect();
  const one = solo.block();
  const two = solo.block();
  const three = solo.block();
  solo.hear(0, proposal(three));
  solo.hear(0, proposal(two));
  t.strictSame(solo.prepares(), [], 'nothing without its parent');
  solo.hear(0, proposal(one));
  t.strictSame(solo.prepares(), ['0/1', '0/2', '0/3']);

  const fork = new Solo().connect();
  fork.hear(0, proposal(fork.block()));
  const stray = altered(fork.block(), { parent: other(7) });
  t.strictSame(codes(fork.hear(0, proposal(stray))), ['block-wrong-parent']);
  t.strictSame(fork.prepares(), ['0/1']);
  t.equal(fork.view, '1?', 'a proposal beside the chain costs the primary its view');

  const far = new Solo({ parameters: { window: 2 } }).connect();
  far.hear(0, proposal(altered(far.block(), { height: asHeight(9) })));
  far.wait(T * 2);
  t.equal(far.view, '0', 'a proposal beyond what is looked at is not waited for');
});

t.test('PBFT-PP-2: a primary goes W blocks ahead and no further', async (t) => {
  const solo = new Solo({ self: 0, parameters: { window: 3, blockBundlesMax: 1 } }).connect();
  const bundles = Array.from({ length: 6 }, () => solo.client.bundle([text('x')]));
  const out = solo.all(...bundles.map((each, number) => heard(1, batch([each], { number }))));
  const blocks = sentKinds(out, 'pre-prepare').map(({ message }) => (message as PrePrepare).block);
  t.strictSame(
    blocks.map(({ header }) => header.height),
    [1, 2, 3],
  );
  const more = solo.decide(blocks[0]!);
  t.equal(sentKinds(more, 'pre-prepare').length, 1, 'one decided, one more proposed');
});

t.test(
  'PBFT-PP-2: bundles that the chain state has refused above an undecided block are tried again after the decision',
  async (t) => {
    const solo = replica({ self: 0 });
    const [first] = submit(solo);
    const refusing = t.capture(ChainState.prototype, 'draft', () => () => 'block-bundle-out-of-sequence');
    t.same(proposed(solo.all(bundle(solo))), []);
    refusing.restore();
    t.equal(proposed(solo.decide(first!)).length, 1);
  },
);

t.test('PBFT-PP-3, BLK-5, BLK-6, BLK-8: an invalid block gets no vote and ends the view', async (t) => {
  const late = (solo: Solo) => solo.client.bundle([text('x')], { validUntil: 5, sequence: 2 });
  const cases: [string, (solo: Solo, block: Block) => Block][] = [
    ['block-empty', (_, block) => altered(block, { bundleCount: 0 }, [])],
    ['block-wrong-chain', (_, block) => altered(block, { chainId: other(1) })],
    ['block-wrong-chain', (_, block) => altered(block, { epoch: asEpoch(1) })],
    ['block-wrong-members', (_, block) => altered(block, { memberSetHash: other(1) })],
    ['block-totals-wrong', (_, block) => altered(block, { transactionTotal: 3 })],
    ['block-log-root-wrong', (_, block) => altered(block, { logRoot: other(1) })],
    ['block-time-runs-back', (_, block) => altered(block, { time: asWallTime(1_699_999_999_999) })],
    ['block-bundle-out-of-sequence', (solo, block) => altered(block, {}, [late(solo)])],
    ['block-too-large', (_, block) => altered(block, { payloadBytes: 524_289 })],
    ['block-too-large', (_, block) => altered(block, { transactionCount: 16_385, transactionTotal: 16_385 })],
  ];
  for (const [code, spoil] of cases) {
    const solo = new Solo({ parameters: { timeDriftMsMax: 3_600_000 } }).connect();
    t.strictSame(codes(solo.hear(0, proposal(spoil(solo, solo.block())))), [code]);
    t.strictSame(solo.prepares(), [], code);
    t.equal(solo.view, '1?', code);
  }
});

t.test('PBFT-PP-4: two proposals for one height are evidence, and the end of the view', async (t) => {
  const solo = new Solo().connect();
  const first = solo.block();
  const second = altered(first, { time: asWallTime(first.header.time + 1) });
  solo.hear(0, proposal(first));
  t.strictSame(solo.hear(0, proposal(first)).evidence, [], 'the same again is a retransmission');
  const out = solo.hear(0, proposal(second));
  t.equal(out.evidence[0]?.culprit, 0);
  t.ok(equalBytes((out.evidence[0]!.first.message as PrePrepare).block.hash, first.hash));
  t.ok(equalBytes((out.evidence[0]!.second.message as PrePrepare).block.hash, second.hash));
  t.strictSame(codes(out), ['equivocation']);
  t.strictSame(solo.prepares(), ['0/1']);
  t.equal(solo.view, '1?');
});

t.test("PBFT-PP-5: a proposal is its primary's prepare", async (t) => {
  const solo = new Solo().connect();
  const block = solo.block();
  solo.hear(0, proposal(block));
  const out = solo.hear(1, vote('prepare', block));
  t.strictSame(solo.commits(), ['0/1'], 'proposal, own vote and one more are three');
  t.strictSame(
    out.lock?.signatures.map(({ replica }) => replica),
    [0, 1, 3],
  );
  t.ok(equalBytes(out.lock!.signatures[0]!.signature, signatureOf(0)));

  const primary = new Solo({ self: 0 }).connect();
  const sent = primary.all({ type: 'bundle', bundle: primary.client.bundle([text('x')]) });
  t.equal(sentKinds(sent, 'pre-prepare').length, 1);
  t.strictSame(
    sent.pledges.map(({ pledge, broadcast }) => [pledge.kind, broadcast]),
    [['prepare', false]],
    'the primary sends no second one',
  );
});

t.test('PBFT-PP-6: no proposal before the guard remembers the lead; none and no vote after a restart', async (t) => {
  const solo = new Solo({ self: 0 });
  const bundle = solo.client.bundle([text('x')]);
  const first = solo.step(...solo.others.map(connected), { type: 'bundle', bundle });
  t.equal(first.lead, 0, 'the lead is asked for');
  t.equal(sentKinds(first, 'pre-prepare').length, 0, 'and not yet used');
  t.equal(sentKinds(solo.step({ type: 'leading', view: asView(4) }), 'pre-prepare').length, 0, 'nor with another view');
  t.equal(sentKinds(solo.step({ type: 'leading', view: asView(0) }), 'pre-prepare').length, 1);

  const guard = { view: asView(0), led: asView(0), lock: null };
  const again = new Solo({ self: 0, recovery: { log: solo.disk.recover(), guard } });
  const out = again.connect().all({ type: 'bundle', bundle }, { type: 'leading', view: asView(0) });
  t.equal(again.view, '1?', 'it gives its view up at once');
  t.equal(sentKinds(out, 'pre-prepare').length, 0);
  t.strictSame([...again.prepares(), ...again.commits()], []);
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

t.test('PBFT-PP-6, GRD-18: the one view that a restart asks for, by the log and the marks', async (t) => {
  const request = (view: number) => encodePayload(viewChange(view));
  for (const [logged, view, led, kept, asks] of [
    [7, 7, null, null, 7],
    [7, 7, 3, null, 7],
    [7, 7, 7, null, 8],
    [7, 6, 3, request(6), 7],
    [7, 7, 3, request(7), 7],
    [7, 9, 3, request(9), 9],
    [7, 9, 3, null, 10],
    [6, 7, 7, null, 8],
  ] as const) {
    const solo = replica();
    solo.step(...asking(logged));
    const again = restart(solo, { view: asView(view), led: led === null ? null : asView(led), request: kept });
    t.strictSame(
      [again.view, again.pledged],
      [`${asks}?`, [viewChange(asks)]],
      `log ${logged}, marks ${view}, led ${led}`,
    );
  }
});

t.test('PBFT-PP-6: at a start only the primary of view 0 asks to lead, and only in view 0', async (t) => {
  t.equal(new Solo().step().lead, null);
  t.equal(new Solo({ self: 0 }).step().lead, 0);
  const solo = replica();
  lead(solo);
  const recovery = { log: solo.disk.recover(), guard: { view: asView(3), led: null, lock: null } };
  t.equal(new Solo({ recovery }).step().lead, null);
});

t.test('PBFT-PP-6: a primary that restarts never votes again in its view', async (t) => {
  const { cluster, client } = begin({ realSignatures: true });
  t.ok(orders(cluster, client));
  cluster.crash(0);
  cluster.boot(0);
  const late: string[] = [];
  cluster.tamper = (from, _, message) => {
    if (from === 0 && 'view' in message && message.kind !== 'status' && message.view === 0) late.push(message.kind);
    return message;
  };
  t.ok(orders(cluster, client, { ms: afterViews(1) }));
  t.strictSame(late, []);
  t.ok(views(cluster).every((view) => view >= 1));
});

t.test('PBFT-PP-7: a primary stops four intervals above the stable checkpoint, a backup at five', async (t) => {
  const parameters = { checkpointInterval: 4, window: 2 };
  const solo = new Solo({ self: 0, parameters }).connect();
  const next = () => {
    const bundle = solo.client.bundle([text('x')]);
    const out = solo.all({ type: 'bundle', bundle });
    return sentKinds(out, 'pre-prepare').map(({ message }) => (message as PrePrepare).block)[0];
  };
  for (let height = 1; height <= 16; height++) solo.decide(next()!);
  t.equal(solo.core.explain().height, 16);
  t.equal(next(), undefined, 'nothing more without a stable checkpoint');
  const own = solo.pledgesOf('checkpoint')[0]!;
  t.equal(own.height, 4);
  const out = solo.all(heard(1, own), heard(2, own));
  t.equal(solo.core.explain().stable, 4);
  t.equal(sentKinds(out, 'pre-prepare').length, 1, 'the window moved with it');

  const backup = new Solo({ parameters }).connect();
  for (let height = 1; height <= 20; height++) backup.decide(backup.block());
  t.equal(backup.core.explain().height, 20, 'one interval of slack, for the primary may know more');
  backup.hear(0, proposal(backup.block()));
  t.notOk(backup.prepares().includes('0/21'), 'and no more');
  const stable = backup.pledgesOf('checkpoint')[0]!;
  backup.all(heard(1, stable), heard(2, stable));
  t.ok(backup.prepares().includes('0/21'));
});

t.test(
  'PBFT-PP-9, PBFT-C-2: if another block is decided, the replica delivers that one and leaves the view',
  async (t) => {
    const solo = replica();
    const first = solo.block();
    const second = solo.block();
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
    const { height, inFlight, mempool } = solo.core.explain();
    t.strictSame([solo.view, height, inFlight, mempool.bundles], [view, 4, 0, 0]);
    t.strictSame(resentKinds(solo.all(connected(1)), 'prepare'), []);
  }
});

t.test(
  'PBFT-C-1, PBFT-VC-2: a lower block that is prepared later does not replace the highest certificate',
  async (t) => {
    const solo = new Solo().connect();
    const one = solo.block();
    const two = solo.block();
    solo.all(heard(0, proposal(one)), heard(0, proposal(two)));
    t.equal(solo.hear(1, vote('prepare', two)).lock?.height, 2);
    t.equal(solo.hear(1, vote('prepare', one)).lock, null);
    t.strictSame(solo.commits(), ['0/2', '0/1'], 'both are committed');
    depose(solo);
    t.equal(solo.pledgesOf('view-change')[0]?.prepared?.height, 2);
  },
);

t.test('PBFT-C-1: a block committed in one view is committed again in the next', async (t) => {
  const solo = new Solo().connect();
  const block = solo.block();
  solo.all(heard(0, proposal(block)), heard(1, vote('prepare', block)));
  solo.hear(1, solo.newView(1, [{ prepared: solo.certificate('prepare', block) }]));
  solo.all(...[1, 2].map((id) => heard(id, vote('prepare', block, 1))));
  t.strictSame(solo.commits(), ['0/1', '1/1']);
});

t.test('PBFT-C-2, BLK-7: a commit certificate decides the block and its ancestors, in order, once', async (t) => {
  const solo = new Solo().connect();
  const blocks = [solo.block(), solo.block(), solo.block()];
  for (const block of blocks) solo.hear(0, proposal(block));
  const [, , last] = blocks;
  t.equal(solo.all(heard(0, vote('commit', last!)), heard(1, vote('commit', last!))).deliver.length, 0, 'q - 1');
  const out = solo.hear(2, vote('commit', last!));
  t.strictSame(
    out.deliver.map(({ block, certificate }) => [block.header.height, certificate?.height ?? null]),
    [
      [1, null],
      [2, null],
      [3, 3],
    ],
  );
  t.strictSame(
    out.records.filter(({ type }) => type === 'decided').map((record) => 'height' in record && record.height),
    [1, 2, 3],
  );
  const again = blocks.flatMap((block) => [0, 1, 2].map((id) => heard(id, vote('commit', block))));
  t.equal(solo.all(...again).deliver.length, 0);

  const blind = new Solo().connect();
  const unseen = blind.block();
  const silent = blind.all(...[0, 1, 2].map((id) => heard(id, vote('commit', unseen))));
  t.equal(silent.deliver.length, 0, 'nothing is delivered that is not here');
  t.equal(blind.hear(0, proposal(unseen)).deliver.length, 1, 'and it is as soon as it is here');
});

t.test('PBFT-C-2: a certificate decides accepted blocks at once, also more than two windows of them', async (t) => {
  const solo = replica({ parameters: { window: 1 } });
  const blocks = history(solo, 3);
  t.equal(solo.all(...proposals(blocks), ...votes('commit', blocks[2]!)).deliver.length, 3);
});

t.test('PBFT-C-2, PBFT-PP-9: a commit certificate decides its own block, not the one accepted there', async (t) => {
  const solo = new Solo().connect();
  const block = solo.block();
  const rival = new Solo().block({ time: block.header.time + 1 });
  solo.hear(0, proposal(block));
  const certified = solo.all(...[0, 1, 2].map((id) => heard(id, vote('commit', rival))));
  t.strictSame(certified.deliver, []);
  const { deliver } = solo.hear(1, { kind: 'block-data', block: rival });
  t.ok(deliver.length === 1 && equalBytes(deliver[0]!.block.hash, rival.hash));
  t.equal(solo.view, '1?', 'it has voted for another one in this view');
  solo.hear(1, solo.newView(1));
  t.equal(solo.view, '1', 'and not in the next one');
});

t.test('PBFT-C-2: a lost commit phase is retransmitted', async (t) => {
  const { cluster, client } = begin();
  let lost = true;
  cluster.tamper = (_, __, message) => (message.kind === 'commit' && lost ? null : message);
  const bundle = client.bundle([text('x')]);
  cluster.submit(0, bundle);
  cluster.run(100);
  t.ok(cluster.live().every((id) => !cluster.has(id, bundle)));
  lost = false;
  t.ok(
    cluster.until(() => everywhere(cluster, bundle), T / 2 + 2 * HEARTBEAT),
    'PBFT-HB-2: within half a timeout',
  );
  t.strictSame([...new Set(views(cluster))], [0]);
});

t.test('PBFT-C-3, GEN-1: a certificate above the head that does not lead to it stops the replica', async (t) => {
  const solo = new Solo().connect();
  solo.decide(solo.block());
  const stray = altered(solo.block(), { parent: other(7) });
  solo.hear(1, solo.newView(1, [{ commit: solo.certificate('commit', stray) }]));
  const given = [0, 1, 2].map((id) => heard(id, { kind: 'block-data', block: stray }));
  t.throws(() => solo.all(...given), InvariantViolation);
});

t.test('PBFT-C-3, GEN-1: a certificate for another block at a decided height stops the replica', async (t) => {
  const solo = new Solo().connect();
  const block = solo.block();
  solo.decide(block);
  solo.hear(1, solo.newView(1, [{ commit: solo.certificate('commit', block) }]));
  t.equal(solo.view, '1', 'the one for the block itself does not');
  const rival = altered(block, { time: asWallTime(block.header.time + 1) });
  const newView = solo.newView(2, [{ commit: solo.certificate('commit', rival) }]);
  t.throws(() => solo.hear(2, newView), InvariantViolation);
});

t.test('[PBFT-B-2] a backup accepts as many blocks above its decided one as the widest window has', async (t) => {
  const solo = new Solo({ parameters: { window: WINDOW_MAX, checkpointInterval: 4 * WINDOW_MAX } }).connect();
  const blocks = Array.from({ length: 2 * WINDOW_MAX }, () => solo.block());
  solo.all(...blocks.map((block) => heard(0, proposal(block))));
  t.equal(solo.prepares().length, WINDOW_MAX, 'the others have decided more, and it has not heard of that');
  const last = blocks[WINDOW_MAX - 1]!;
  const out = solo.all(...[0, 1, 2].map((id) => heard(id, vote('commit', last))));
  t.equal(out.deliver.length, LINKS_MAX, 'no more blocks under one certificate than headers can link');
  t.equal(solo.prepares().length, 2 * WINDOW_MAX, 'then it goes on');
  t.equal(solo.view, '0');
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

t.test('[PBFT-B-3] a former primary is not blamed for what a later view decided', async (t) => {
  // Views 0 and 1 went two ways after height 1.
  // This replica is still in view 0, and learns from others what view 1 has decided.
  const solo = new Solo({ parameters: small }).connect();
  solo.decide(solo.block());
  const left = solo.block();
  const above = solo.block();
  solo.chain.length = 1;
  const decided = solo.block({ proposer: 1, bundles: [...left.bundles] });
  solo.wait(250, { ahead: { height: asHeight(2), hash: decided.hash } });
  const certificate = solo.certificate('commit', decided, 1);
  solo.hear(Number(solo.asked.get('fetch-blocks')), {
    kind: 'blocks',
    blocks: [{ block: decided, certificate }],
    tail: null,
  });
  t.strictSame([solo.view, solo.core.explain().height], ['0', 2]);
  t.strictSame(codes(solo.hear(0, proposal(left))), []);
  t.strictSame(codes(solo.hear(0, proposal(above))), [], 'it is on its way since before');
  t.equal(solo.view, '1?', 'nothing more comes of view 0');
});

t.test('PBFT-B-3: a block beside the base is no offence if the primary has not proposed the base', async (t) => {
  const solo = replica();
  const base = solo.block();
  solo.all(...proposals([base]));
  enter(solo, 4, { prepared: solo.certificate('prepare', base) });
  t.strictSame([codes(solo.all(...proposals(rivals(solo, 2), 4))), solo.view], [[], '5?']);
});

t.test(
  'PBFT-P-1, PBFT-C-1: a pledge comes with the data to persist first, and counts once that is durable',
  async (t) => {
    const solo = new Solo().connect();
    const block = solo.block();
    const accepted = solo.step(heard(0, proposal(block)));
    t.strictSame(
      accepted.records.map(({ type }) => type),
      ['block', 'accepted'],
    );
    t.strictSame(solo.prepares(), ['0/1']);
    t.equal(
      solo.step(heard(1, vote('prepare', block))).pledges.length,
      0,
      'the own vote is not durable: two are not three',
    );
    const own = said(3, vote('prepare', block));
    const prepared = solo.step({ type: 'own', signed: own });
    t.strictSame(solo.commits(), ['0/1']);
    t.ok(equalBytes(prepared.lock!.hash, block.hash), 'the certificate goes to the guard with the mark of the commit');
    t.strictSame([prepared.lock!.phase, prepared.lock!.view, prepared.lock!.height], ['prepare', 0, 1]);
    t.equal(solo.step(heard(1, vote('commit', block)), heard(0, vote('commit', block))).deliver.length, 0);
    t.equal(solo.step({ type: 'own', signed: said(3, vote('commit', block)) }).deliver.length, 1);
  },
);

t.test('PBFT-P-1, PBFT-C-1, PBFT-VC-2, PBFT-CP-1, PBFT-PP-6: nothing is sent before it is durable', async (t) => {
  const { cluster, client } = begin({ parameters: { checkpointInterval: 16 } });
  cluster.faults = { ...calm, writeMs: [1, 40] };
  const wrong: string[] = [];
  const seen = new Set<string>();
  cluster.tamper = (from, _, message) => {
    const { disk, guard } = cluster.nodes[from]!;
    const { marks } = guard.durable;
    const lock = guard.durable.lock === null ? null : decodeStoredCertificate(guard.durable.lock);
    const fail = (what: string) => wrong.push(`${what} of ${from} at ${cluster.now - cluster.start}`);
    seen.add(message.kind);
    switch (message.kind) {
      case 'prepare':
        if (disk.block(message.height, message.hash) === undefined) fail('a prepare without its block');
        if (marks.view !== message.view || !marks.votes.get(message.height)?.prepare)
          fail('a prepare without its mark');
        break;
      case 'commit':
        if (lock === null || isLater({ ...message, phase: message.kind }, lock))
          fail('a commit without its certificate');
        break;
      case 'view-change':
        if ((marks.viewChange?.view ?? -1) < message.view || disk.hardState === null)
          fail('a view-change without its mark');
        break;
      case 'pre-prepare':
        if (marks.led !== message.view) fail('a proposal without the lead');
        break;
      case 'checkpoint':
        if (!disk.checkpoints.has(message.height) || disk.chunkAt(message.height, 0).length === 0)
          fail('a checkpoint without its state');
        break;
    }
    return message;
  };
  for (let i = 0; i < 20; i++) t.ok(orders(cluster, client, { ms: 3_000 }));
  cluster.crash(views(cluster)[1]! % 4);
  t.ok(orders(cluster, client, { at: cluster.live()[0]!, ms: 10_000 }));
  t.strictSame(wrong, []);
  t.ok(['prepare', 'commit', 'view-change', 'pre-prepare', 'checkpoint'].every((kind) => seen.has(kind)));
});

t.test('PBFT-P-2: a quorum for one position, and not one less', async (t) => {
  for (const n of [4, 5, 6, 7, 10]) {
    const solo = new Solo({ n, self: n - 1 }).connect();
    const block = solo.block();
    solo.hear(0, proposal(block));
    // Proposal and own vote are two.
    for (let id = 1; id < solo.quorum - 1; id++) {
      t.strictSame(solo.commits(), [], `n = ${n}: ${id + 1} votes`);
      solo.hear(id, vote('prepare', block));
    }
    t.strictSame(solo.commits(), ['0/1'], `n = ${n}: ${solo.quorum} votes`);
  }
  const solo = new Solo().connect();
  const block = solo.block();
  solo.hear(0, proposal(block));
  solo.hear(1, { ...vote('prepare', block), hash: other(9) });
  solo.hear(2, vote('prepare', block, 1));
  solo.hear(2, { ...vote('prepare', block), epoch: asEpoch(1) });
  solo.hear(2, vote('commit', block));
  solo.hear(2, { ...vote('prepare', block), height: asHeight(2) });
  t.strictSame(solo.commits(), [], 'another hash, view, epoch, phase or height is another position');
  solo.hear(2, vote('prepare', block));
  t.strictSame(solo.commits(), ['0/1']);
});

t.test('PBFT-P-3: a replica counts once, whatever it sends', async (t) => {
  const solo = new Solo().connect();
  const block = solo.block();
  solo.hear(0, proposal(block));
  for (let i = 0; i < 3; i++) solo.hear(0, vote('prepare', block));
  t.strictSame(solo.commits(), []);
  t.strictSame(codes(solo.hear(1, { ...vote('prepare', block), hash: other(9) })), []);
  t.strictSame(codes(solo.hear(1, vote('prepare', block))), ['equivocation'], 'the first vote stands');
  t.strictSame(solo.commits(), []);
  solo.hear(2, vote('prepare', block));
  t.strictSame(solo.commits(), ['0/1']);
  for (let i = 0; i < 3; i++) solo.hear(1, vote('commit', block));
  t.equal(solo.core.explain().height, 0);
});

t.test('BLK-4: a voter accepts a time that its clock allows, and otherwise waits', async (t) => {
  for (const [by, accepted] of [
    [10_000, true],
    [10_001, false],
  ] as const) {
    const ahead = new Solo().connect();
    ahead.hear(0, proposal(ahead.block({ time: ahead.now + by })));
    t.strictSame(ahead.prepares(), accepted ? ['0/1'] : [], `${by} ms ahead`);
    t.equal(ahead.view, '0', 'nobody is accused: our own clock may be the one that is off');
    if (!accepted) {
      ahead.now += 1;
      ahead.step();
      t.strictSame(ahead.prepares(), ['0/1'], 'voted for when the time has come near enough');
    }
    // The genesis block's time must lie further back than the drift allows.
    const behind = new Solo({ now: 1_700_000_100_000 }).connect();
    behind.hear(0, proposal(behind.block({ time: behind.now - by })));
    t.strictSame(behind.prepares(), accepted ? ['0/1'] : [], `${by} ms behind`);
  }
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
