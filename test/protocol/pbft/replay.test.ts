// Anybody can replay a signed batch, and a replay changes nothing in a lane (LANE-11). T is 500 ms.
// replayed-lanes.test.ts has the attacks on whole clusters.

import t from 'tap';
import type { BundleBatch } from '../../../protocol/wire/replica-messages.ts';
import {
  batch,
  batchesIn,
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
import { connected, near, votes } from '../../support/core/pbft-kit.ts';
import { batchName, heard, join, type Out, resentKinds, type Solo, T, text } from '../../support/core/solo.ts';

t.setTimeout(0);

/** Of four members, each lane has room for this many unsettled batches. */
const LANE_BATCHES = 256;

/** The primary names the owner's batches in its next compact block, and relays them. */
function replay(solo: Solo, owner: number, batches: readonly BundleBatch[]): Out {
  const block = solo.block({ bundles: batches[0]!.bundles.slice() });
  const names = batches.map((each) => batchName(owner, each));
  return solo.all(heard(0, compactBlock(block, names)), ...batches.map((each) => relayed(0, owner, each)));
}

const oldBatches = (solo: Solo, count: number) =>
  Array.from({ length: count }, (_, number) => batch([sized(solo)], { number }));

const namesIn = (out: Out) => [...new Set([...reported(out, 'held'), ...reported(out, 'passed')])];

t.test('[LANE-11] a relay on the word of the primary rebuilds its block, and is in no report', async (t) => {
  const solo = near();
  const out = [replay(solo, 1, oldBatches(solo, 1)), solo.wait(2 * T), solo.all(connected(2))].reduce(join);
  t.strictSame([solo.prepares(), namesIn(out)], [['0/1'], []]);
});

t.test('[LANE-11] the owner confirms a relay, and so do the reports of f+1 members', async (t) => {
  for (const by of ['owner', 'reports']) {
    const solo = near();
    const [message] = oldBatches(solo, 1) as [BundleBatch];
    const name = batchName(1, message);
    replay(solo, 1, [message]);
    t.strictSame(namesIn(join(solo.all(...solo.reports([0], { passed: [name] })), solo.wait(100))), [], 'f reports');

    const confirmation = by === 'owner' ? [heard(1, message)] : solo.reports([2], { held: [name] });
    t.strictSame(namesIn(join(solo.all(...confirmation), solo.wait(100))), [name], by);
  }
});

t.test("[LANE-2] [LANE-11] relays take none of their owner's room, confirmed or not", async (t) => {
  for (const isConfirmed of [false, true])
    for (const owner of [1, 3]) {
      const solo = near();
      const batches = oldBatches(solo, LANE_BATCHES + 1);
      const held = batches.map((each) => batchName(owner, each));
      if (isConfirmed) solo.all(...solo.reports([0, 2], { held }));
      replay(solo, owner, batches);
      solo.wait(100);

      const next = batch([sized(solo)], { number: 1_000 });
      if (owner === solo.self) t.equal(batchesIn(solo.all(...submitted(...next.bundles))).length, 1, 'the owner sends');
      else t.ok(namesIn(join(solo.hear(owner, next), solo.wait(100))).includes(batchName(owner, next)), 'a peer takes');
    }
});

t.test('[LANE-11] the oldest unused relay makes room for a new one', async (t) => {
  const solo = near();
  const [used] = oldBatches(solo, 1) as [BundleBatch];
  replay(solo, 1, [used]);

  // Two shares are 4,096 bundles.
  const session = newSession(solo);
  const bundles = Array.from({ length: 64 }, (_, i) => session.bundle([text('x')], { sequence: i + 2 }));
  const junk = Array.from({ length: 70 }, (_, number) => batch(bundles, { number }));
  const names = junk.map((each) => batchName(1, each));
  solo.all(heard(0, compactBlock(solo.block(), names)), ...junk.map((each) => relayed(0, 1, each)));

  const isKept = (message: BundleBatch) => {
    const out = join(solo.all(...solo.reports([2], { wanted: [batchName(1, message)] })), solo.wait(200));
    return resentKinds(out, 'batch').length > 0;
  };
  t.strictSame([used, junk[0]!, junk.at(-1)!].map(isKept), [true, false, true]);
});

t.test("[LANE-7] [LANE-11] an unconfirmed relay uses its lane's credit, but only in its view", async (t) => {
  const solo = near();
  const large = () => batch([sized(solo, CREDIT - 1_000)]);
  for (let i = 0; i < 3; i++) replay(solo, 2, [large()]);
  t.strictSame(solo.prepares(), ['0/1', '0/2']);

  solo.chain.length = 0;
  solo.hear(1, solo.newView(1));
  const block = solo.block({ bundles: large().bundles.slice(), proposer: 1 });
  solo.hear(1, compactBlock(block, [receive(solo, 2, block.bundles)], 1));
  t.equal(solo.prepares().at(-1), '1/1');
});

t.test('[LANE-11] an owner never sends an old batch again, because its peers would take that as new', async (t) => {
  const isSentOnWant = (solo: Solo, message: BundleBatch) => {
    const out = join(solo.all(...solo.reports([1], { wanted: [batchName(3, message)] })), solo.wait(100));
    return batchesIn(out).length + resentKinds(out, 'batch').length > 0;
  };

  const replayedTo = near();
  const [old] = oldBatches(replayedTo, 1) as [BundleBatch];
  replay(replayedTo, 3, [old]);
  t.notOk(isSentOnWant(replayedTo, old), 'a replay of its own batch');

  for (const passers of [[0], [0, 2]]) {
    const owner = unanswered();
    const [own] = batchesIn(owner.all(...submitted(sized(owner))));
    owner.all(heard(1, { kind: 'ack', epoch: own!.epoch, flight: own!.flight }));
    owner.all(...owner.reports(passers, { passed: [batchName(3, own!)] }));
    t.equal(isSentOnWant(owner, own!), passers.length === 1, 'only until the batch is settled');
  }
});

t.test("[LANE-8] [LANE-11] a replay does not settle ahead of a due batch on a liar's reports", async (t) => {
  const solo = near({ parameters: { window: 2, blockBundlesMax: 4 } });
  const began = solo.now;
  solo.all(...settled(solo, 1, batch([sized(solo)], { number: 9 })));
  solo.wait(200);

  const old = oldBatches(solo, 2);
  const out = join(
    replay(solo, 1, old),
    solo.all(...solo.reports([0], { passed: old.map((each) => batchName(1, each)) })),
  );
  t.strictSame([namesIn(join(out, solo.wait(100))), solo.core.explain().pace!.owedSince], [[], began]);
});

t.test('[LANE-11] a report confirms a relay only while it is fresh', async (t) => {
  for (const timeouts of [18, 22]) {
    const solo = near();
    const [message] = oldBatches(solo, 1) as [BundleBatch];
    const name = batchName(1, message);
    solo.all(...solo.reports([2], { passed: [name] }));

    // The liar is the second of f+1. Its own reports must not keep the honest one alive.
    const liarsReport = () => solo.reports([0], { passed: [name] });
    for (let i = 0; i < timeouts / 2; i++) {
      solo.all(...liarsReport());
      solo.wait(2 * T);
    }
    const out = join(solo.all(...liarsReport(), relayed(0, 1, message)), solo.wait(100));
    t.strictSame(namesIn(out), timeouts < 20 ? [name] : [], `after ${timeouts} T`);
  }
});

t.test('[LANE-9] [LANE-11] a batch that was settled and stuck never enters its lane again', async (t) => {
  const solo = near();
  const stuck = batch([newSession(solo).bundle([text('x')], { sequence: 3 })]);
  const name = batchName(1, stuck);
  solo.all(...settled(solo, 1, stuck));
  solo.wait(8 * T);

  for (const copy of [relayed(0, 1, stuck), heard(1, stuck)]) {
    const out = join(solo.all(...solo.reports([0, 2], { passed: [name] }), copy), solo.wait(50));
    t.strictSame([namesIn(out), solo.core.explain().pace!.owedSince], [[], null]);
  }
});

t.test('[LANE-4] [LANE-10] the names in a relayed compact block count only if the primary sends none', async (t) => {
  for (const hasOwnCopy of [false, true]) {
    const solo = near();
    const block = solo.block();
    const [named, own] = [1, 2].map((number) => batchName(0, batch(block.bundles, { number })));
    solo.all(...votes('prepare', block, 0, [1, 2]));
    solo.wait(T / 2);

    // A liar's altered copy may overtake the primary's.
    const early = join(solo.all(relayed(1, 0, compactBlock(block, [named!]))), solo.wait(T / 2));
    if (hasOwnCopy) solo.hear(0, compactBlock(block, [own!]));
    t.equal(reported(join(early, solo.wait(T)), 'wanted').includes(named!), !hasOwnCopy);
  }
});

t.test('[LANE-4] [LANE-10] a name in f+1 relayed compact blocks counts, whatever the primary has sent', async (t) => {
  for (const relayers of [[1], [1, 2]]) {
    const solo = near();
    const block = solo.block();
    const [named, invented] = [1, 2].map((number) => batchName(0, batch(block.bundles, { number })));
    solo.all(...votes('prepare', block, 0, [1, 2]), heard(0, compactBlock(block, [invented!])));
    solo.wait(1.25 * T);

    const out = join(
      solo.all(...relayers.map((id) => relayed(id, 0, compactBlock(block, [named!])))),
      solo.wait(T / 2),
    );
    t.equal(reported(out, 'wanted').includes(named!), relayers.length === 2, `${relayers.length} copies`);
  }
});

t.test('[LANE-5] [LANE-11] an old pass does not settle a batch that its owner sends again', async (t) => {
  for (const timeouts of [8, 12]) {
    const solo = near();
    const [message] = oldBatches(solo, 1) as [BundleBatch];
    const name = batchName(1, message);
    solo.all(...solo.reports([2], { passed: [name] }));

    // The owner lies, and its reports keep the name known. By now, member 2 may have dropped the batch.
    for (let i = 0; i < timeouts / 2; i++) {
      solo.all(...solo.reports([1], { held: [name] }));
      solo.wait(2 * T);
    }
    solo.hear(1, message);
    solo.wait(100);
    t.equal(solo.core.explain().pace!.owedSince !== null, timeouts < 10, `after ${timeouts} T`);
  }
});
