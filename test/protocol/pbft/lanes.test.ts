// Which batches the primary owes, and from when. broadcast.test.ts has their way to the members. T is 500 ms.

import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { pbftStateOf } from '../../../lab/sim/checks/lane-checks.ts';
import { asHeight, asMillis, asReplicaId, asView, hexOf } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { Pbft } from '../../../protocol/pbft/pbft.ts';
import type { BatchName, BundleBatch } from '../../../protocol/wire/replica-messages.ts';
import {
  batch,
  batchesIn,
  CREDIT,
  compactBlock,
  newSession,
  receive,
  relayed,
  settled,
  several,
  sized,
  submitted,
} from '../../support/core/batches.ts';
import { begin, everywhere, started } from '../../support/core/cluster-world.ts';
import { controlFor, genesisWith, replicaKey } from '../../support/core/epoch-world.ts';
import { connected, near, suspectedAfter } from '../../support/core/pbft-kit.ts';
import { batchName, heard, history, type Solo, small, T, text } from '../../support/core/solo.ts';

t.setTimeout(0);

const pace = (solo: Solo) => solo.core.explain().pace!;
const decide = (solo: Solo, ...bundles: SignedBundle[]) => solo.decide(solo.block({ bundles }));
const settle = (solo: Solo, number: number, ...bundles: SignedBundle[]) =>
  solo.all(...settled(solo, 1, batch(bundles, { number })));
const inSequence = (solo: Solo, count: number) => {
  const session = newSession(solo);
  return Array.from({ length: count }, () => session.bundle([text('x')]));
};

t.test("[LANE-8] a backup times another member's batch from when a quorum has passed it", async (t) => {
  const solo = near();
  const names = [receive(solo, 1)];
  solo.all(...solo.reports([0, 2], { held: names }));
  t.equal(suspectedAfter(solo, 5 * T), null);
  solo.all(...solo.reports([2], { passed: names }));
  t.equal(pace(solo).owedSince, solo.now);
  t.not(suspectedAfter(solo, 3 * T), null);
});

t.test('[LANE-8] only the head of a lane is due, and later batches do not pay for it', async (t) => {
  const solo = near({ parameters: { window: 2, blockBundlesMax: 4 } });
  const lane = several(solo, 4);
  const began = solo.now;
  for (const [number, bundle] of lane.entries()) settle(solo, number, bundle);
  solo.wait(200);
  decide(solo, lane[1]!, lane[2]!);
  t.equal(pace(solo).owedSince, began);
  decide(solo, lane[0]!);
  t.equal(pace(solo).owedSince, solo.now);
});

t.test('[LANE-8] an owner that numbers its batches backwards cannot make the primary late', async (t) => {
  const solo = near();
  settle(solo, 100, sized(solo));
  for (const [i, bundle] of several(solo, 10).entries()) {
    settle(solo, 99 - i, bundle);
    solo.wait(100);
    decide(solo, bundle);
  }
  t.equal(pace(solo).lateMs, 0);
});

t.test("[LANE-8] a primary cannot restart a lane's clock by relaying an old batch", async (t) => {
  const solo = near();
  const began = solo.now;
  settle(solo, 9, sized(solo));
  solo.wait(200);
  const block = solo.block();
  const old = batch(block.bundles);
  solo.all(heard(0, compactBlock(block, [batchName(1, old)])), relayed(0, 1, old));
  t.strictSame([solo.prepares(), pace(solo).owedSince], [['0/1'], began]);
});

t.test('[LANE-9] a bundle that no block can hold is not due, and does not hide the next batch', async (t) => {
  const unorderable: Record<string, (solo: Solo) => SignedBundle> = {
    'behind a gap': (solo) => solo.client.bundle([text('x')], { sequence: 3 }),
    'of an unknown session': (solo) => inSequence(solo, 2)[1]!,
    'a rival': (solo) => solo.client.bundle([text('rival')], { sequence: 1 }),
    decided: (solo) => solo.chain[0]!.block.bundles[0]!,
    expired: (solo) => newSession(solo).bundle([text('x')], { validUntil: 1 }),
    'valid for too long': (solo) => newSession(solo).bundle([text('x')], { validUntil: 1e9 }),
  };
  for (const [name, make] of Object.entries(unorderable)) {
    const solo = near({ parameters: { blockBundlesMax: 1 } });
    const block = solo.block();
    settle(solo, 1, make(solo));
    solo.decide(block);
    solo.wait(2 * T);
    t.has(pace(solo), { owedSince: null, lateMs: 0 }, name);
    settle(solo, 2, sized(solo));
    t.equal(pace(solo).owedSince, solo.now, name);
  }
});

t.test('[LANE-9] a client that closes one gap after another cannot keep a clock running', async (t) => {
  const solo = near();
  const pairs = Array.from({ length: 10 }, () => inSequence(solo, 2));
  settle(solo, 1, ...pairs.map(([, second]) => second!));
  let ready: SignedBundle[] = [];
  for (const [first, second] of pairs) {
    decide(solo, ...ready, first!);
    ready = [second!];
    solo.wait(100);
  }
  t.equal(pace(solo).lateMs, 0);
});

t.test('[LANE-9] [REQ-2] when its gap has closed, a bundle is sent once more, and is then due', async (t) => {
  for (const ms of [T, 7 * T]) {
    const solo = near();
    const [first, second, third] = inSequence(solo, 3);
    decide(solo, first!);
    solo.all(...submitted(third!));
    t.strictSame(batchesIn(solo.wait(ms)), []);
    const closedAt = solo.now;
    t.equal([decide(solo, second!), solo.wait(3 * T)].flatMap(batchesIn).length, 1);
    t.ok((pace(solo).owedSince ?? 0) >= closedAt);
  }
});

/** Settles one own batch for each bundle. Returns their names. */
function settleOwn(solo: Solo, bundles: readonly SignedBundle[]): BatchName[] {
  return bundles.flatMap((bundle) => {
    const sent = [solo.all(...submitted(bundle)), solo.wait(50)].flatMap(batchesIn);
    const names = [batchName(solo.self, sent[0]!)];
    solo.all(...solo.reports(solo.others, { passed: names }));
    return names;
  });
}

/** Returns the digests of the bundles that leave in this time. In each T, the `holders` report these batches. */
function sentWithin(solo: Solo, timeouts: number, holders: number[], passed: BatchName[], ahead = {}): Set<string> {
  const outs = Array.from({ length: timeouts }, () => [
    solo.all(...solo.reports(holders, { passed })),
    solo.wait(T, { ahead }),
  ]);
  const batches = outs.flat().flatMap(batchesIn);
  return new Set(batches.flatMap(({ bundles }) => bundles.map(({ digest }) => hexOf(digest))));
}

t.test('[LANE-9] an owner sends the bundles of all settled batches again that its peers have lost', async (t) => {
  const solo = near({ parameters: { blockBundlesMax: 1 } });
  const bundles = several(solo, 3);
  solo.all(...solo.reports(solo.others, { passed: settleOwn(solo, bundles) }));
  t.equal(sentWithin(solo, 11, [], []).size, 0, 'a report is good for 10 T');
  t.strictSame(sentWithin(solo, 2, [], []), new Set(bundles.map(({ digest }) => hexOf(digest))));
});

t.test('[LANE-9] f silent peers, or peers that are behind, do not make a batch lost', async (t) => {
  const withLiar = near({ parameters: { blockBundlesMax: 1 } });
  const [first] = settleOwn(withLiar, several(withLiar, 3));
  t.equal(sentWithin(withLiar, 30, [0, 1], [first!]).size, 0, 'nobody reports the queued batches again');

  const ahead = near();
  decide(ahead, sized(ahead));
  settleOwn(ahead, [sized(ahead)]);
  t.equal(sentWithin(ahead, 30, [], [], { height: asHeight(0) }).size, 0);
});

t.test('[LANE-9] a batch that was queued for long has T for its next reports', async (t) => {
  const solo = near({ parameters: { blockBundlesMax: 1 } });
  const bundles = several(solo, 2);
  const [first, second] = settleOwn(solo, bundles);
  sentWithin(solo, 15, solo.others, [first!]);
  decide(solo, bundles[0]!);
  solo.wait(T - 50);
  t.equal(sentWithin(solo, 5, solo.others, [second!]).size, 0);
});

t.test('[LANE-9] a peer has T for its report after it has reached the height, or has returned', async (t) => {
  const absences = { behind: { ahead: { height: asHeight(0) } }, away: { alive: [0, 2] } };
  for (const [name, absence] of Object.entries(absences)) {
    // Member 0 lies by silence, and member 1 is honest.
    const solo = near();
    decide(solo, sized(solo));
    const names = settleOwn(solo, [sized(solo)]);
    solo.holders = []; // an acknowledgement would be a sign of life
    for (let i = 0; i < 12; i++) {
      solo.all(...solo.reports([2], { passed: names }));
      solo.wait(T, absence);
    }
    solo.wait(T / 2);
    t.equal(sentWithin(solo, 5, [1, 2], names).size, 0, name);
  }
});

t.test('[LANE-9] peers that are ahead may have decided a batch, so their silence shows no loss', async (t) => {
  const solo = near();
  settleOwn(solo, [sized(solo)]);
  t.equal(sentWithin(solo, 14, [], [], { height: asHeight(1) }).size, 0);
});

t.test('[LANE-9] a keyframe keeps the wait for the reports of a first due batch', async (t) => {
  const solo = near();
  settleOwn(solo, [sized(solo)]);
  solo.wait(10 * T - 200);
  const options = { genesis: solo.genesis, self: asReplicaId(solo.self), crypto: native };
  const restored = Pbft.restore(options, solo.core.encodeKeyframe());
  if ('refused' in restored) throw new Error(restored.problem);

  const [before, after] = [solo.core, restored].map((core) => pbftStateOf(core)!.lanes.firstOwnDue);
  t.equal(before?.reachedAt.size, 3);
  t.strictSame(after, before);
});

t.test('[EPO-15] lanes outlast a single-operator change, but not the batches under a replaced key', async (t) => {
  const isDueAfterwards = (owner: number) => {
    const { genesis } = genesisWith(['a', 'b', 'c', 'd'], { parameters: small });
    const solo = near({ genesis });
    for (const block of history(solo, small.checkpointInterval)) solo.decide(block);
    solo.all(...settled(solo, owner, batch([sized(solo)])));
    const change = { change: 'replace-replica-key', name: 'b', publicKey: replicaKey('new').publicKey } as const;
    const control = controlFor(solo.chainState.document, { changes: [change], by: ['b'], joins: { new: 4 } });
    decide(solo, newSession(solo).bundle([control]));
    const chainState = solo.core.successor!;
    const core = new Pbft(
      { genesis, document: chainState.document, self: asReplicaId(solo.self), crypto: native },
      { log: null, inherited: { chainState, lowest: asHeight(1) }, guard: { view: asView(0), led: null, lock: null } },
      asMillis(solo.now),
    );
    core.inheritFrom(solo.core);
    for (const ms of [0, 100]) core.step(solo.others.map(connected), asMillis(solo.now + ms));
    return core.explain().pace!.owedSince !== null;
  };
  t.strictSame([2, 1].map(isDueAfterwards), [true, false]);
});

t.test(
  '[LANE-4] [LANE-10] a member that is denied batches or compact blocks keeps up without whole blocks',
  async (t) => {
    for (const [liar, victim, kinds] of [
      [1, 2, ['batch']],
      [1, 0, ['batch']],
      [0, 2, ['batch', 'pre-prepare', 'compact-block']],
    ] as [number, number, string[]][]) {
      const { cluster } = begin();
      cluster.tamper = (from, to, message) => {
        if (message.kind === 'blocks' || message.kind === 'block-data') return null;
        return from === liar && to === victim && kinds.includes(message.kind) ? null : message;
      };
      const isOrdered = (bytes: number) => {
        const bundle = sized(cluster, bytes);
        cluster.submit(liar, bundle);
        return cluster.until(() => everywhere(cluster, bundle), 4 * T);
      };
      t.ok([1, CREDIT, 1, CREDIT].every(isOrdered), `${liar} keeps ${kinds} from ${victim}`);
      t.strictSame(started(cluster), []);
    }
  },
);

t.test('[LANE-2] settled batches that bring no decision take one share, and decided ones stay', async (t) => {
  const solo = near();
  const isHeld = (message: BundleBatch) => !solo.core.isWorthVerifying(message, asReplicaId(1));
  const manyTransactions = () => newSession(solo).bundle(Array(1_000).fill(Uint8Array.of(0)));
  let number = 0;
  const send = (bundles: SignedBundle[]) => {
    const message = batch(bundles, { number: ++number });
    solo.all(...settled(solo, 1, message));
    return message;
  };

  const useful = send([manyTransactions()]);
  solo.decide(solo.block({ bundles: [...useful.bundles] }));
  // Each repeat takes 0.4 MB of memory, and a share has 32 MiB.
  const repeats = Array.from({ length: 100 }, () => send([...useful.bundles]));
  t.strictSame([useful, repeats[0]!, repeats[20]!, repeats[99]!].map(isHeld), [true, false, true, true]);
});
