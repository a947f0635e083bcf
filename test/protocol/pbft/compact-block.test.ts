// A follower's side of proposals that only name their bundles. propose.test.ts has the primary's side.

import t from 'tap';
import { asReplicaId } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { BatchName } from '../../../protocol/wire/replica-messages.ts';
import {
  batch,
  CREDIT,
  compactBlock,
  newSession,
  receive,
  relayed,
  reported,
  settled,
  sized,
  submitted,
  unanswered,
} from '../../support/core/batches.ts';
import {
  asking,
  candidates,
  connected,
  culprits,
  depose,
  enter,
  fetches,
  near,
  proposed,
  suspectedAfter,
  votes,
} from '../../support/core/pbft-kit.ts';
import {
  altered,
  batchName,
  codes,
  heard,
  history,
  type Out,
  proposal,
  resentKinds,
  type Solo,
  sentKinds,
  T,
} from '../../support/core/solo.ts';

t.setTimeout(0);

const blockOf = (solo: Solo, ...sizes: number[]) => solo.block({ bundles: sizes.map((bytes) => sized(solo, bytes)) });

/** Returns a block whose only bundle is three times the credit. */
const oversizedBlockOf = (solo: Solo) =>
  solo.block({ bundles: [newSession(solo).bundle([1, 2, 3].map(() => new Uint8Array(CREDIT)))] });

const MISSING = ['ff'.repeat(16)];

t.test(
  "[LANE-7] a compact block is the primary's prepare at once, and a proposal when its batches are here",
  async (t) => {
    const solo = unanswered();
    const block = blockOf(solo, 1, 1);
    const late = batch(block.bundles.slice(1));
    const message = compactBlock(block, [receive(solo, 1, block.bundles.slice(0, 1)), batchName(2, late)]);
    t.strictSame(codes(solo.hear(1, message)), ['not-primary']);
    solo.hear(0, message);
    t.strictSame([solo.prepares(), candidates(solo, 1).length], [[], 1]);
    solo.hear(2, late);
    t.strictSame(solo.prepares(), ['0/1']);
    solo.all(...votes('prepare', block, 0, [1]));
    t.strictSame(solo.commits(), ['0/1']);

    const witness = unanswered();
    witness.hear(0, message);
    t.strictSame(culprits(witness.hear(0, compactBlock(altered(block, { proposer: asReplicaId(1) }), MISSING))), [0]);
  },
);

t.test(
  '[LANE-7] a compact block is dropped without blame unless the named batches give exactly the bundles of its header',
  async (t) => {
    for (const picks of [
      [1, 0],
      [0, 0],
      [0, 2],
      [0, 3],
    ]) {
      const solo = near();
      const block = blockOf(solo, 1, 1);
      const out = solo.hear(0, { ...compactBlock(block, [receive(solo, 1, [...block.bundles, sized(solo)])]), picks });
      t.strictSame([solo.prepares(), codes(out).length], [[], 0], `${picks}`);
      t.not(suspectedAfter(solo, 4 * T), null, 'the request for the block (LANE-12) gets the time of a relay');
    }
    const solo = near();
    const block = blockOf(solo, 1, 1);
    const names = block.bundles.map((bundle) => receive(solo, 1, [bundle]));
    solo.hear(0, compactBlock(block, names.slice(0, 1)));
    t.strictSame(solo.prepares(), [], 'a batch that is here, but not named');
  },
);

t.test('[LANE-7] beyond twice the credit, a vote waits for an honest pass or for a prepared block', async (t) => {
  for (const release of ['pass', 'prepares']) {
    const solo = near();
    const blocks = [1, 2, 3].map(() => blockOf(solo, CREDIT - 1_000));
    const names = blocks.map((block) => {
      const name = receive(solo, 0, block.bundles);
      solo.hear(0, compactBlock(block, [name]));
      return name;
    });
    solo.decide(blocks[0]!);
    t.strictSame(solo.prepares(), ['0/1', '0/2'], 'a decision gives no credit back');
    solo.all(...(release === 'pass' ? solo.reports([1], { passed: names.slice(0, 1) }) : votes('prepare', blocks[2]!)));
    t.equal(solo.prepares().at(-1), '0/3', release);
  }
});

t.test('[LANE-2] [LANE-7] a pass that liars delay keeps no credit here that the primary has regained', async (t) => {
  const solo = unanswered(3, 7);
  const credit = CREDIT / 4;
  const early = newSession(solo).bundle([Uint8Array.of(0)], { sequence: 2 });
  let lowNumber = 0;

  for (let height = 1; height <= 3; height++) {
    const block = blockOf(solo, credit - 1_000);
    const message = batch([...block.bundles, early], { number: 1_000 + height });
    const name = batchName(6, message);
    solo.all(heard(6, message), heard(0, compactBlock(block, [name])));
    t.ok(solo.prepares().includes(`0/${height}`), `block ${height}`);
    solo.decide(block);

    // Earlier batches of the lane keep coming, and each waits for the report of the silent member 5.
    for (let i = 0; i < 42; i++) {
      const blocker = batch([early], { number: ++lowNumber });
      solo.all(heard(6, blocker), ...solo.reports([0, 1, 2, 4], { held: [name, batchName(6, blocker)] }));
      solo.wait(T / 2);
    }
  }
});

/** Returns a follower in view 4, whose primary is member 0 again, after one or two failed views. */
function afterFailedViews(count: 1 | 2): Solo {
  const solo = near();
  depose(solo);
  if (count === 2) {
    solo.all(...asking(1));
    suspectedAfter(solo, 20 * T);
    solo.all(...asking(4));
  }

  // If nothing waited, the first heartbeat would halve the failed views.
  solo.all(...settled(solo, 2, batch([sized(solo)])));
  enter(solo, 4);
  return solo;
}

/** The batch of the block arrives in lane 1, and the primary of view 4 proposes the block. */
const proposeInView4 = (solo: Solo, block: Block): Out =>
  solo.hear(0, compactBlock(block, [receive(solo, 1, block.bundles)], 4));

// Seed 81030101 stood still under one honest primary after another, which saw dropped batches as settled.
t.test('[LANE-7] after more than f failed views, a block beyond the credit counts as a whole proposal', async (t) => {
  const solo = afterFailedViews(2);
  for (let i = 0; i < 3; i++) proposeInView4(solo, oversizedBlockOf(solo));

  solo.wait(T);
  t.strictSame(solo.prepares(), []);
  solo.wait(T / 2);
  t.strictSame(solo.prepares(), ['4/1'], 'the first block has used up the credit of the primary');
});

t.test("[LANE-7] a later block cannot take the primary's credit from the next block", async (t) => {
  const solo = afterFailedViews(2);
  const next = oversizedBlockOf(solo);
  const lateBatch = batch(next.bundles, { number: 9000 });
  solo.hear(0, compactBlock(next, [batchName(1, lateBatch)], 4));
  for (let i = 0; i < 3; i++) proposeInView4(solo, oversizedBlockOf(solo));

  solo.wait(1.25 * T);
  solo.all(relayed(0, 1, lateBatch));
  t.strictSame(solo.prepares(), ['4/1']);
});

t.test('[LANE-7] after only f failed views, such a block gets no vote', async (t) => {
  const solo = afterFailedViews(1);
  proposeInView4(solo, oversizedBlockOf(solo));
  solo.wait(3 * T);
  t.strictSame([solo.view, solo.prepares()], ['4', []]);
});

t.test("[LANE-7] a block that is charged to the primary takes no lane's credit", async (t) => {
  const solo = afterFailedViews(2);
  proposeInView4(solo, oversizedBlockOf(solo));
  solo.wait(1.5 * T);
  proposeInView4(solo, blockOf(solo, CREDIT));
  t.strictSame(solo.prepares(), ['4/1', '4/2']);
});

t.test('[LANE-4] a batch that is dropped while its block waits is wanted again, if that block is next', async (t) => {
  const solo = near();
  const blocks = [blockOf(solo, 1, 1), blockOf(solo, 1, 1)];
  const names = blocks.map(({ bundles }) => receive(solo, 1, bundles.slice(0, 1)));

  // An unsettled batch is kept for 20 T.
  solo.wait(19.75 * T);
  solo.all(...blocks.map((block, i) => heard(0, compactBlock(block, [names[i]!, ...MISSING]))));
  const wanted = reported(solo.wait(1.5 * T), 'wanted');
  t.strictSame(
    names.map((name) => wanted.includes(name)),
    [true, false],
  );
});

t.test('[LANE-7] a primary cannot avoid the credit by sending whole blocks', async (t) => {
  const solo = near();
  for (let i = 0; i < 6; i++) solo.hear(0, proposal(blockOf(solo, CREDIT)));
  t.ok(solo.prepares().length <= 2, `${solo.prepares()}`);
});

t.test('[LANE-4] [LANE-7] a missing batch of a proposal is wanted soon, and a large block much later', async (t) => {
  const solo = near();
  const block = blockOf(solo, CREDIT);
  const outs = [solo.all(heard(0, compactBlock(block, MISSING)), ...votes('prepare', block)), solo.wait(T / 2)];
  t.strictSame(
    outs.map((out) => reported(out, 'wanted')),
    [[], MISSING],
  );
  t.strictSame([...outs, solo.wait(T)].flatMap(fetches), []);
  t.equal(fetches(solo.wait(2 * T))[0], 1);
});

t.test('[LANE-12] a small block that holds up the chain is fetched from the primary, once', async (t) => {
  const solo = near();
  const blocks = [blockOf(solo, CREDIT - 1_000), blockOf(solo, 1)];
  solo.all(...blocks.map((block) => heard(0, compactBlock(block, MISSING))));

  const requests = (out: Out) =>
    sentKinds(out, 'fetch-block').map(({ to, message }) => [to, 'height' in message && message.height]);
  t.strictSame([solo.wait(0.7 * T), solo.wait(0.4 * T), solo.wait(T)].map(requests), [[], [[0, 1]], []]);

  solo.hear(0, { kind: 'block-data', block: blocks[0]! });
  t.strictSame(solo.prepares(), ['0/1']);
});

t.test("[LANE-11] the relays that the primary's waiting block names outlast other unconfirmed ones", async (t) => {
  const solo = near();
  const block = blockOf(solo, 1, 1);
  const [early, late] = block.bundles.map((bundle) => batch([bundle]));
  solo.all(heard(0, compactBlock(block, [batchName(1, early!), batchName(1, late!)])), relayed(2, 1, early!));

  // A later block makes this replica want three shares of junk, and then comes whole.
  const bundles = Array<SignedBundle>(64).fill(newSession(solo).bundle([Uint8Array.of(0)], { sequence: 2 }));
  const junk = Array.from({ length: 96 }, (_, number) => batch(bundles, { number }));
  const later = blockOf(solo, 1);
  solo.hear(
    0,
    compactBlock(
      later,
      junk.map((each) => batchName(1, each)),
    ),
  );
  solo.hear(0, proposal(later));

  solo.all(...junk.map((each) => relayed(2, 1, each)), relayed(2, 1, late!));
  t.strictSame(solo.prepares(), ['0/1', '0/2']);
});

/** The primary leaves a compact block waiting at each height. Returns a count of the reads of those blocks' names. */
function leaveBlocksWaiting(solo: Solo, blocks: readonly Block[], names: readonly BatchName[]): { reads: number } {
  const counter = { reads: 0 };
  const counted = new Proxy(names, {
    get(target, key) {
      if (typeof key === 'string' && /^\d/.test(key)) counter.reads += 1;
      return Reflect.get(target, key);
    },
  });

  solo.all(...blocks.map((block) => heard(0, compactBlock(block, counted))));
  return counter;
}

t.test('[LANE-15] A70 the names in waiting blocks are read once, and not in every step', async (t) => {
  for (const lack of ['credit', 'batch']) {
    const solo = near();
    const [, ...far] = history(solo, 20);
    const names = Array.from({ length: 100 }, () => receive(solo, 0, [sized(solo, CREDIT / 25)]));
    const counter = leaveBlocksWaiting(solo, far, lack === 'batch' ? [...names, ...MISSING] : names);
    solo.wait(T / 5);

    // Statuses with news, new batches and heartbeats all cause steps.
    counter.reads = 0;
    for (let i = 0; i < 10; i++) {
      solo.all(...solo.reports([1, 2], { held: [receive(solo, 1)] }));
      solo.wait(T / 5);
    }
    t.ok(counter.reads < (lack === 'batch' ? 100 * far.length : 1), `no ${lack}: ${counter.reads} reads`);
  }
});

t.test('[LANE-15] the next block is tried again when the lanes change, and in no other step', async (t) => {
  const solo = near();
  const block = oversizedBlockOf(solo);
  const names = [receive(solo, 0, block.bundles)];
  const counter = leaveBlocksWaiting(solo, [block], names);

  counter.reads = 0;
  for (let i = 0; i < 10; i++) solo.hear(1, solo.status());
  t.equal(counter.reads, 0);

  solo.all(...solo.reports([1], { passed: names }));
  t.strictSame(solo.prepares(), ['0/1']);
});

t.test('[LANE-15] later blocks that lacked credit follow the next block in the same step', async (t) => {
  const solo = near();
  const blocks = [1, 2, 3].map(() => oversizedBlockOf(solo));
  const names = blocks.map(({ bundles }) => receive(solo, 0, bundles));
  solo.all(...blocks.map((block, i) => heard(0, compactBlock(block, [names[i]!]))));

  solo.step(...solo.reports([1], { passed: names }));
  t.strictSame(solo.prepares(), ['0/1', '0/2', '0/3']);
});

t.test(
  '[LANE-7] [PBFT-VC-1] a withheld batch gains the primary only the time for relays, however large it is',
  async (t) => {
    for (const [bytes, isHere] of [
      [1, false],
      [125_000, false],
      [125_000, true],
    ] as const) {
      const solo = near();
      const block = blockOf(solo, bytes);
      const late = batch(block.bundles);
      const message = heard(0, compactBlock(block, [batchName(1, late)]));
      solo.all(message);
      t.equal(suspectedAfter(solo, T), null);
      solo.all(message, ...(isHere ? [heard(1, late)] : []));
      t.not(suspectedAfter(solo, isHere ? T : 3 * T), null);
    }
  },
);

t.test('[LANE-4] a restarted member takes its own batch back from a peer', async (t) => {
  const solo = near();
  const block = blockOf(solo, 1);
  const own = batch(block.bundles);
  solo.all(heard(0, compactBlock(block, [batchName(solo.self, own)])), relayed(1, solo.self, own));
  t.strictSame(solo.prepares(), ['0/1']);
});

const asksForCompactBlocks = ({ send }: Out) =>
  send.some(({ message }) => message.kind === 'status' && message.report?.lacksCompactBlocks);

t.test(
  '[LANE-10] a backup that sees only votes asks for compact blocks, and a false relay keeps out no true one',
  async (t) => {
    const solo = near();
    const block = blockOf(solo, 1);
    const message = compactBlock(block, [receive(solo, 1, block.bundles)]);
    solo.all(...votes('prepare', block, 0, [1]));
    t.notOk(asksForCompactBlocks(solo.wait(T / 2)), 'one voter may lie');
    solo.all(...votes('prepare', block, 0, [2]));
    t.ok(asksForCompactBlocks(solo.wait(T / 2)));
    t.strictSame(solo.all(relayed(1, 0, compactBlock(block, [receive(solo, 1)]))).refusals, []);
    solo.all(relayed(2, 0, message));
    t.strictSame([solo.prepares(), solo.view], [['0/1'], '0']);
  },
);

t.test('[LANE-10] each compact block is relayed once, and only to a peer that asks', async (t) => {
  const solo = near();
  const receivers = (out: Out) => resentKinds(out, 'compact-block').map(({ to }) => to);
  const propose = (block = solo.block()) => solo.hear(0, compactBlock(block, [receive(solo, 1, block.bundles)]));
  const ask = () => solo.all(...solo.reports([2], { lacksCompactBlocks: true }));
  t.strictSame([propose(), ask(), ask(), propose()].map(receivers), [[], [2], [], [2]]);
});

t.test(
  '[LANE-10] a backup that has waited for one batch decides the later blocks from their compact blocks',
  async (t) => {
    const solo = near({ parameters: { window: 2 } });
    const blocks = history(solo, 20);
    const late = batch(blocks[0]!.bundles);
    for (const block of blocks) {
      const name = block === blocks[0] ? batchName(1, late) : receive(solo, 2, block.bundles);
      solo.all(heard(0, compactBlock(block, [name])), ...votes('prepare', block), ...votes('commit', block));
    }
    solo.all(relayed(2, 1, late));
    solo.wait(100);
    t.equal(solo.core.explain().height, 20);
  },
);

t.test('[PACE-1] a block with a commit certificate waits no more, although its bodies are missing here', async (t) => {
  const solo = unanswered();
  const block = blockOf(solo, 1);
  solo.hear(0, compactBlock(block, MISSING));
  t.match(solo.core.explain().pace, { owedSince: solo.now });
  solo.all(...votes('commit', block));
  t.match(solo.core.explain(), { height: 0, pace: { owedSince: null } });
});

t.test('[PBFT-HB-2] a proposal is retransmitted as a compact block', async (t) => {
  const solo = unanswered(0);
  const [block] = proposed(solo.all(...submitted(sized(solo))));
  solo.all(...votes('prepare', block!, 0, [1]));
  const receivers = (out: Out) =>
    sentKinds(out, 'pre-prepare').map(({ to, message }) => 'compactBlock' in message && to);
  t.strictSame([solo.all(connected(2)), solo.wait(T / 2)].map(receivers), [[2], [2, 3]]);
});

t.test('[LANE-10] relayed compact blocks of an earlier view lead to the base, and to nothing above it', async (t) => {
  const solo = near();
  const blocks = history(solo, 3);
  const compactBlocks = blocks.map((block) => compactBlock(block, [receive(solo, 1, block.bundles)]));
  solo.hear(1, solo.newView(1, [{ prepared: solo.certificate('prepare', blocks[1]!) }]));
  t.ok(asksForCompactBlocks(solo.wait(T / 2)));
  solo.all(...compactBlocks.map((message) => relayed(2, 0, message)));
  t.strictSame(solo.prepares(), ['1/2']);
});

t.test('[LANE-10] a new view keeps the compact blocks up to its base for relays', async (t) => {
  const solo = near();
  const blocks = history(solo, 3);
  for (const block of blocks) solo.hear(0, compactBlock(block, [receive(solo, 1, block.bundles)]));
  solo.hear(1, solo.newView(1, [{ prepared: solo.certificate('prepare', blocks[1]!) }]));
  t.equal(resentKinds(solo.all(...solo.reports([2], { lacksCompactBlocks: true })), 'compact-block').length, 2);
});
