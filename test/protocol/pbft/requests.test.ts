// How PBFT replicas take bundles, and notice a primary that leaves one out. engine/mempool.test.ts has the mempool
// alone.

import t from 'tap';
import { equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { asHeight, asMillis, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Input } from '../../../protocol/core.ts';
import { Pbft } from '../../../protocol/pbft/pbft.ts';
import { batchesIn } from '../../support/core/batches.ts';
import { begin, between, everywhere, orders, views } from '../../support/core/cluster-world.ts';
import { adding, controlFor, EpochWorld, start } from '../../support/core/epoch-world.ts';
import { bundle, connected, leave, near, replica, suspectedAfter, timed } from '../../support/core/pbft-kit.ts';
import { batchName, heard, Solo, T, text } from '../../support/core/solo.ts';

t.setTimeout(0);

t.test('REQ-1: a bundle goes to all members at once, also from the primary and between views', async (t) => {
  const between = replica();
  leave(between);
  const receivers = (solo: Solo) =>
    batchesIn(solo.all(bundle(solo)))
      .map(({ to }) => to)
      .join();
  t.strictSame([replica(), replica({ self: 0 }), between].map(receivers), ['0,1,2', '1,2,3', '0,1,2']);
});

t.test('REQ-1, A5: a primary that leaves out one client is replaced; the others are ordered meanwhile', async (t) => {
  const { cluster, client } = begin({ parameters: { blockBundlesMax: 4 } });
  const victim = new SimClient(cluster.genesis, 'victim').bundle([text('v')]);
  // The primary never receives this client's bundles, as if it censored them.
  between(cluster, 0, (step, inputs, now) =>
    step(
      inputs.flatMap((input): Input[] => {
        if (input.type !== 'message') return [input];
        const { sender, message } = input.signed;
        if (message.kind !== 'batch') return [input];
        const bundles = message.bundles.filter(({ digest }) => !equalBytes(digest, victim.digest));
        return [heard(sender, { ...message, bundles })];
      }),
      now,
    ),
  );
  cluster.submit(3, victim);
  let ordered = 0;
  const more = () => {
    if (orders(cluster, client, { at: 1, ms: 2_000 })) ordered += 1;
    cluster.run(T / 2);
  };
  for (let i = 0; i < 40 && !everywhere(cluster, victim); i++) more();
  t.ok(everywhere(cluster, victim), 'the one that was left out');
  t.ok(cluster.now - cluster.start < 20 * T, 'in time');
  t.ok(ordered > 3, `the others: ${ordered}`);
  t.ok(views(cluster).every((view) => view >= 1));
});

t.test('REQ-2: only bundles that are valid in the next block are timed', async (t) => {
  const gap = near();
  const [first, second, third] = ['1', '2', '3'].map((each) => gap.client.bundle([text(each)]));
  gap.decide(gap.block({ bundles: [first!] }));
  t.match(timed(gap, { type: 'bundle', bundle: third! }).admissions, [{ code: 'pooled' }]);
  t.equal(suspectedAfter(gap, 5 * T), null, "a gap in the session is the client's");
  gap.decide(gap.block({ bundles: [second!] }));
  t.not(suspectedAfter(gap, 5 * T), null, 'until the gap is closed');

  const late = near();
  timed(late, { type: 'bundle', bundle: late.client.bundle([text('x')], { validUntil: 1 }) });
  late.decide(late.block({ bundles: [new SimClient(late.genesis, 'bob').bundle([text('y')])] }));
  t.equal(suspectedAfter(late, 5 * T), null, 'nobody can order an expired bundle');
});

t.test('LANE-8: a bundle is timed from the start of the view', async (t) => {
  const solo = near();
  timed(solo);
  solo.wait(T);
  solo.hear(0, solo.newView(4));
  solo.all();
  t.match(solo.core.explain().pace, { owedSince: solo.now, lateMs: 0 });
});

t.test('REQ-3, SES-6: every bundle gets an answer, and a last one if it can never be ordered', async (t) => {
  const solo = new Solo().connect();
  const result = (bundle: SignedBundle) => solo.all({ type: 'bundle', bundle }).admissions.map(({ code }) => code);
  const bundle = solo.client.bundle([text('x')]);
  t.strictSame(result(bundle), ['pooled']);
  t.strictSame(result(bundle), ['known']);
  solo.decide(solo.block({ bundles: [bundle] }));
  t.strictSame(result(bundle), ['sequence-passed'], 'decided: not ordered again');
  t.equal(solo.core.explain().mempool.bundles, 0);

  const rival = solo.client.bundle([text('b')], { sequence: 2 });
  t.strictSame(result(solo.client.bundle([text('a')], { sequence: 2 })), ['pooled']);
  t.strictSame(result(rival), ['sequence-taken']);
  const passed = solo.decide(solo.block({ bundles: [rival] })).admissions.map(({ code }) => code);
  t.strictSame(passed, ['sequence-passed'], 'another one took its sequence number');

  const bob = new SimClient(solo.genesis, 'bob');
  const short = bob.bundle([text('s')], { validUntil: 3 });
  t.strictSame(result(short), ['pooled']);
  solo.decide(solo.block({ bundles: [solo.client.bundle([text('c')], { sequence: 3 })] }));
  const swept = solo.wait(T + 100).admissions;
  t.strictSame(
    swept.map(({ digest, code }) => [toHex(digest), code]),
    [[toHex(short.digest), 'expired']],
  );
});

t.test('REQ-3: an expired bundle is reported within T', async (t) => {
  const solo = replica();
  const expiring = new SimClient(solo.genesis, 'bob').bundle([text('y')], { validUntil: 1 });
  solo.all({ type: 'bundle', bundle: expiring });
  solo.decide(solo.block());
  t.strictSame(solo.wait(T).admissions, [{ digest: expiring.digest, code: 'expired' }]);
});

t.test('LANE-8, A4: a primary that skips a bundle is suspected within 16 T, even if its blocks are full', async (t) => {
  for (const blockBundlesMax of [1, 64]) {
    const solo = near({ parameters: { blockBundlesMax } });
    const passed = batchesIn(timed(solo)).map((own) => batchName(solo.self, own));
    const began = solo.now;
    while (solo.now - began < 16 * T && suspectedAfter(solo, T / 2) === null) {
      solo.decide(solo.block());
      // The other followers repeat their reports of a due batch (LANE-3).
      solo.all(...solo.reports([1, 2], { passed }));
    }
    t.ok(solo.now - began >= 15 * T && solo.now - began < 16 * T, `after ${solo.now - began} ms`);
  }
});

t.test(
  'LANE-6, EPO-2: a primary proposes nothing if its only bundle is a control transaction past its last height',
  async (t) => {
    const world = new EpochWorld();
    const draft = { changes: [adding('e')], by: ['a', 'b', 'c'], joins: { e: 0 }, body: { validUntil: asHeight(1) } };
    const options = { genesis: world.genesis, self: asReplicaId(0), crypto: native };
    const core = new Pbft(options, { log: null, guard: { view: asView(0), led: null, lock: null } }, asMillis(start));
    core.step(
      [
        ...[1, 2, 3].map(connected),
        { type: 'leading', view: asView(0) },
        { type: 'bundle', bundle: world.bundle('x') },
      ],
      asMillis(start),
    );
    const out = core.step([{ type: 'bundle', bundle: world.bundle(controlFor(world.epoch, draft)) }], asMillis(start));
    t.strictSame([out.admissions.map(({ code }) => code), out.pledges], [['pooled'], []]);
  },
);
