// How PBFT replicas forward bundles, and notice a primary that leaves one out. engine/pool.test.ts has the pool alone.

import t from 'tap';
import { equalBytes, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { asHeight, asMillis, asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Input } from '../../../protocol/core.ts';
import { Pbft } from '../../../protocol/pbft/pbft.ts';
import { SimClient } from '../../../sim/users/clients.ts';
import { afterViews, begin, between, everywhere, orders, views } from '../../support/core/cluster-world.ts';
import { adding, controlFor, EpochWorld, start } from '../../support/core/epoch-world.ts';
import { offer, traffic } from '../../support/core/offers.ts';
import { bundle, catchUp, leave, leftAfter, replica, saysFull, timed } from '../../support/core/pbft-kit.ts';
import { heard, history, Solo, sentKinds, T, text } from '../../support/core/solo.ts';

t.setTimeout(0);

t.test('REQ-1: a bundle goes to the primary at once, and to all when it stays unordered', async (t) => {
  const solo = new Solo().connect();
  const bundle = solo.client.bundle([text('x')]);
  t.strictSame(traffic(solo.all({ type: 'bundle', bundle })), ['1 forwarded to 0']);
  t.strictSame(traffic(solo.wait(T / 2 - 50)), []);
  t.strictSame(traffic(solo.wait(200)), ['1 references to 0, overdue', '1 bodies to 1,2, overdue']);

  // A replica that receives the bundle this way names it to all, and times it.
  const backup = new Solo({ self: 2 }).connect();
  t.strictSame(traffic(backup.hear(3, offer([bundle], { isOverdue: true }))), ['1 references to 0,1,3']);
  backup.wait(T + 200);
  t.equal(backup.view, '1?');
  const relay = new Solo({ self: 2 }).connect();
  t.strictSame(traffic(relay.hear(3, { kind: 'forward', bundles: [bundle] })), ['1 forwarded to 0']);
  const primary = new Solo({ self: 0 }).connect();
  t.strictSame(traffic(primary.hear(3, { kind: 'forward', bundles: [bundle] })), ['block of 1 to all']);
});

t.test('REQ-1: a bundle is forwarded only by a backup in an active view', async (t) => {
  const between = replica();
  leave(between);
  const forwarded = (solo: Solo) => sentKinds(solo.all(bundle(solo)), 'forward').length;
  t.strictSame([replica(), replica({ self: 0 }), between].map(forwarded), [1, 0, 0]);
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
        if (message.kind !== 'forward' && message.kind !== 'offer') return [input];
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
  };
  for (let i = 0; i < 200 && !everywhere(cluster, victim); i++) more();
  t.ok(everywhere(cluster, victim), 'the one that was left out');
  t.ok(cluster.now - cluster.start < 5 * T + afterViews(1), 'in time');
  t.ok(ordered > 3, `the others: ${ordered}`);
  t.ok(views(cluster).every((view) => view >= 1));
});

t.test('REQ-2: only bundles that are valid in the next block are timed', async (t) => {
  const turn = new Solo().connect();
  const [first, second] = [turn.client.bundle([text('1')]), turn.client.bundle([text('2')])];
  timed(turn, { type: 'bundle', bundle: first }, { type: 'bundle', bundle: second });
  turn.wait(T - 50);
  turn.decide(turn.block({ bundles: [first] }));
  turn.wait(T);
  t.equal(turn.view, '0', 'the time of the second one begins with its turn');
  turn.wait(200);
  t.equal(turn.view, '1?');

  const gap = new Solo().connect();
  timed(gap, { type: 'bundle', bundle: gap.client.bundle([text('x')], { sequence: 2 }) });
  gap.wait(5 * T);
  t.equal(gap.view, '0', "a gap in the session is the client's");

  const late = new Solo().connect();
  timed(late, { type: 'bundle', bundle: late.client.bundle([text('x')], { validUntil: 1 }) });
  late.decide(late.block({ bundles: [new SimClient(late.genesis, 'bob').bundle([text('y')])] }));
  late.wait(5 * T);
  t.equal(late.view, '0', "what is out of date is nobody's to order");
});

t.test(
  'REQ-2, REQ-5: a bundle is timed from the start of the view, and eight blocks with room may pass it',
  async (t) => {
    const solo = replica();
    timed(solo);
    leftAfter(solo, 400);
    solo.all(heard(0, solo.newView(4)), saysFull(0));
    for (const block of history(solo, 9)) solo.decide(block, 4);
    t.equal(leftAfter(solo, 2 * T), 600);
    for (const count of [8, 9]) {
      const passed = replica();
      timed(passed);
      leftAfter(passed, 400);
      for (const block of history(passed, count)) passed.decide(block);
      t.equal(leftAfter(passed, 2 * T), count === 8 ? 600 : 200);
    }
    const primary = new Solo({ self: 0 });
    primary.step(bundle(primary));
    t.equal(leftAfter(primary.connect(), 2 * T), null, 'a primary does not time bundles');
  },
);

t.test('REQ-3, SES-6: every bundle gets a verdict, and a last one if it can never be ordered', async (t) => {
  const solo = new Solo().connect();
  const verdict = (bundle: SignedBundle) => solo.all({ type: 'bundle', bundle }).admissions.map(({ code }) => code);
  const bundle = solo.client.bundle([text('x')]);
  t.strictSame(verdict(bundle), ['pooled']);
  t.strictSame(verdict(bundle), ['known']);
  solo.decide(solo.block({ bundles: [bundle] }));
  t.strictSame(verdict(bundle), ['sequence-passed'], 'decided: not ordered again');
  t.equal(solo.core.explain().pool.bundles, 0);

  const rival = solo.client.bundle([text('b')], { sequence: 2 });
  t.strictSame(verdict(solo.client.bundle([text('a')], { sequence: 2 })), ['pooled']);
  t.strictSame(verdict(rival), ['sequence-taken']);
  const passed = solo.decide(solo.block({ bundles: [rival] })).admissions.map(({ code }) => code);
  t.strictSame(passed, ['sequence-passed'], 'another one took its place');

  const bob = new SimClient(solo.genesis, 'bob');
  const short = bob.bundle([text('s')], { validUntil: 3 });
  t.strictSame(verdict(short), ['pooled']);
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

t.test('REQ-5, REQ-2, A4: a primary that skips a bundle is abandoned, unless its blocks are full', async (t) => {
  for (const full of [false, true]) {
    const solo = new Solo({ parameters: full ? { blockBundlesMax: 1 } : {} }).connect();
    const victim = new SimClient(solo.genesis, 'victim').bundle([text('v')]);
    solo.all({ type: 'bundle', bundle: victim });
    // Full blocks must follow each other directly: a primary that pauses between them is slow (PACE-1).
    for (let i = 0; i < 200 && solo.view === '0'; i++) {
      solo.decide(solo.block());
      solo.wait(full ? 10 : 100);
    }
    t.equal(solo.view, full ? '0' : '1?', `full: ${full}`);
    t.ok(solo.core.explain().height > 8, 'and not for the first ones that come before it');
  }
});

t.test('REQ-5: 256 full blocks may pass a bundle, and no more', async (t) => {
  const solo = replica({ parameters: { blockBundlesMax: 1, checkpointInterval: 512 } });
  timed(solo);
  leftAfter(solo, 400);
  catchUp(solo, history(solo, 256));
  t.equal(leftAfter(solo, 200), null);
  solo.decide(solo.block());
  t.equal(leftAfter(solo, 200), 100);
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
