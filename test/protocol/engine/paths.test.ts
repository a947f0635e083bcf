// The send window, the order in which bundles leave, and the round trips.

import t from 'tap';
import { SendWindow } from '../../../protocol/base/send-window.ts';
import { asMillis } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import {
  ack,
  batch,
  batchesIn,
  flightIn,
  newSession,
  several,
  sized,
  submitted,
  unanswered,
} from '../../support/core/batches.ts';
import { connected, disconnected, replica } from '../../support/core/pbft-kit.ts';
import { join, type Out, type Solo, sentKinds, T, text } from '../../support/core/solo.ts';

t.setTimeout(0);

/** Three copies of a bundle of this size exceed the first window. */
const LARGE = 26_000;
const pace = (solo: Solo) => solo.core.explain().pace!;
const decide = (solo: Solo, ...bundles: SignedBundle[]) => solo.decide(solo.block({ bundles }));
const sentIn = ({ send }: Out) => send.flatMap(({ message }) => ('bundles' in message ? message.bundles : []));

/** Returns a backup whose peers acknowledge at once, and that has measured this. */
function near(options: Parameters<typeof replica>[0] = {}): Solo {
  const solo = replica(options);
  solo.wait(T);
  solo.decide(solo.block());
  solo.wait(T);
  return solo;
}

/** Sends this part of the window, and has it acknowledged after `ms`. Returns the sign of the window's change. */
function round(window: SendWindow, ms: number, part = 1): number {
  const before = window.bytesMax;
  window.recordSent(1, part * before, asMillis(0));
  window.recordAck(1, asMillis(ms));
  return Math.sign(window.bytesMax - before);
}

t.test('[LINK-1] the window grows while it is used and quick, and shrinks after three late answers', async (t) => {
  const window = new SendWindow();
  t.strictSame([round(window, 40, 0.4), round(window, 40, 0.5), round(window, 40)], [0, 1, 1]);
  const rounds = (...times: number[]) => times.map((ms) => round(window, ms));
  t.strictSame(rounds(110, 110, 110), [0, 0, 0], 'late by 60 ms and a quarter of the round trip');
  t.strictSame(rounds(200, 200, 40, 200, 200, 200), [0, 0, 1, 0, 0, -1]);
  rounds(1_000, 2_000, 4_000, 8_000, 16_000, 32_000);
  t.strictSame([window.bytesMax, window.bytes], [37_500, 0]);
});

t.test('[LINK-1] batches wait for the window, which a quorum frees', async (t) => {
  const solo = unanswered();
  const first = solo.all(...submitted(...several(solo, 3, LARGE)));
  t.equal(batchesIn(first).length, 2);
  t.strictSame(
    [1, 1, 2].map((peer) => batchesIn(solo.hear(peer, ack(flightIn(first)))).length),
    [0, 0, 1],
  );
});

t.test('[LINK-1] a light load needs no acknowledgements', async (t) => {
  const solo = near();
  t.equal(flightIn(solo.all(...submitted(sized(solo)))), 0);
  const acks = (flight: number) => sentKinds(solo.hear(1, batch([sized(solo)], { flight })), 'ack');
  t.strictSame([0, 7].map(acks), [[], [{ to: 1, message: ack(7) }]]);
});

t.test('[LINK-1] a peer that acknowledges nothing gets no more batches, until it connects again', async (t) => {
  const solo = near();
  solo.holders = [0, 1];
  const receivers = () => `${batchesIn(solo.all(...submitted(sized(solo, 100_000))))[0]?.to}`;
  t.strictSame([...new Set(Array.from({ length: 15 }, receivers))], ['0,1,2', '0,1']);
  solo.all(disconnected(2), connected(2));
  t.equal(receivers(), '0,1,2');
});

t.test('[LINK-1] lost flights leave the window after 20 T, or when a later probe is answered', async (t) => {
  const waitsAfter = (timeouts: number, holders: number[]) => {
    const solo = unanswered();
    t.equal(batchesIn(solo.all(...submitted(...several(solo, 3, LARGE)))).length, 2);
    solo.holders = holders;
    solo.wait(timeouts * T);
    return solo.core.uplinkLoad().waitingBytes > 0;
  };
  t.strictSame([waitsAfter(19, []), waitsAfter(22, []), waitsAfter(2, [1, 2])], [true, false, false]);
});

t.test('[REQ-1] a batch holds no more than half a block', async (t) => {
  const limits = { blockBytesMax: 2048, bundleBytesMax: 1024, transactionBytesMax: 700, bundleTransactionsMax: 30 };
  const solo = near({ parameters: limits });
  const sizes = (bundles: SignedBundle[]) =>
    [solo.all(...submitted(...bundles)), solo.wait(100)].flatMap(batchesIn).map((each) => each.bundles.length);
  t.strictSame(sizes(several(solo, 3, 400)), [2, 1]);
  const dense = Array.from({ length: 3 }, () => newSession(solo).bundle(new Array(15).fill(text('x'))));
  t.strictSame(sizes(dense), [2, 1], 'a block has 64 transactions');
});

t.test('[REQ-4] the oldest bundle and the clients in turn leave alternately', async (t) => {
  const solo = replica();
  const flood = several(solo, 5);
  const other = solo.client.bundle([text('x')]);
  const order = sentIn(solo.all(...submitted(...flood, other)));
  t.strictSame(order, [flood[0]!, other, ...flood.slice(1)]);
});

t.test('[LANE-2] a lane holds a window of blocks, and less among more members', async (t) => {
  for (const [n, blocks] of [
    [4, 8],
    [7, 5],
    [31, 2],
  ] as const) {
    const solo = near({ n, parameters: { window: 8, blockBundlesMax: 1 } });
    const sent = [solo.all(...submitted(...several(solo, 10))), solo.wait(T)].flatMap(sentIn);
    t.equal(sent.length, blocks, `${n} members`);
    t.equal(sentIn(decide(solo, sent[0]!)).length, 1, 'a decision makes room');
  }
});

t.test('[LINK-3] a connection begins with a probe, which measures the bare round trip', async (t) => {
  t.match(sentKinds(replica().all(disconnected(2), connected(2)), 'batch'), [
    { to: [2], message: { bundles: { length: 0 } } },
  ]);
});

t.test('[LINK-3] the round trip is that to the nearest quorum, so no single peer can stretch it', async (t) => {
  /** Returns the allowance after each peer has acknowledged a probe with this delay. */
  const allowed = (...delays: number[]) => {
    const solo = unanswered();
    solo.wait(T);
    solo.decide(solo.block());
    solo.now += 100;
    const flight = flightIn(solo.all());
    const sentAt = solo.now;
    for (const [peer, ms] of [...delays.entries()].sort(([, a], [, b]) => a - b)) {
      solo.wait(sentAt + ms - solo.now);
      solo.hear(peer, ack(flight));
    }
    solo.wait(100);
    return pace(solo).allowedMs;
  };
  const of = (tripMs: number) => T / 4 + 3.5 * tripMs;
  t.strictSame([allowed(100, 100, 100), allowed(400, 100, 100), allowed(100, 100, 400)], [100, 100, 100].map(of));
  t.equal(allowed(100, 200, 200), of(200));
  t.equal(allowed(100), of(350), 'without a measurement it is the longest that the bounds assume');
});

t.test('[LINK-4] the delay that a busy event loop explains is no queue', async (t) => {
  const changes = (slackMs: number) => {
    const window = Object.assign(new SendWindow(), { slackMs });
    return [10, 200, 200, 200].map((ms) => round(window, ms)).at(-1);
  };
  t.strictSame([changes(0), changes(200)], [-1, 1]);
  const isFull = (lagMs: number) => {
    const solo = near();
    solo.holders = [];
    solo.all({ type: 'lag', ms: lagMs });
    const flight = flightIn(join(solo.decide(solo.block()), solo.wait(100)));
    solo.wait(200);
    for (const peer of solo.others) solo.hear(peer, ack(flight));
    return solo.core.uplinkLoad().isFull;
  };
  t.strictSame([0, 80].map(isFull), [true, false]);
});

t.test('[LINK-5] a core reports its full uplink, and the bytes that wait for it', async (t) => {
  const solo = unanswered();
  const load = () => {
    const { isFull, wasFull, waitingBytes } = solo.core.uplinkLoad();
    return [isFull, wasFull, waitingBytes];
  };
  t.strictSame(load(), [false, false, 0]);
  const bundles = several(solo, 4, LARGE);
  solo.all(...submitted(...bundles));
  const bytes = bundles[2]!.payload.length;
  t.strictSame(load(), [true, true, 2 * bytes]);
  decide(solo, bundles[2]!);
  solo.wait(100);
  t.strictSame(load(), [true, true, bytes], 'a decided bundle leaves a blocked queue');
  decide(solo, bundles[0]!, bundles[1]!, bundles[3]!);
  solo.wait(2 * T);
  t.strictSame(load(), [false, true, 0]);
});
