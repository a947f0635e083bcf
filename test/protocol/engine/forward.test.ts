// The send window, and how a backup brings its bundles to the primary and times them.

import t from 'tap';
import { SendWindow } from '../../../protocol/base/send-window.ts';
import { asMillis } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import {
  timeline as allLines,
  heldBy,
  newSession,
  offer,
  offersIn,
  sized,
  submitted,
  traffic,
  unanswered,
} from '../../support/core/batches.ts';
import { connected, disconnected, enter, replica } from '../../support/core/pbft-kit.ts';
import { heard, holding, type Out, proposal, referencesOf, type Solo, T, text } from '../../support/core/solo.ts';

t.setTimeout(0);

/** Three copies of a bundle of this size exceed the first window, so the bundle is offered. */
const LARGE = 26_000;
const several = (solo: Solo, count: number, bytes = 1) => Array.from({ length: count }, () => sized(solo, bytes));
const pace = (solo: Solo) => solo.core.explain().pace!;
const decide = (solo: Solo, ...bundles: SignedBundle[]) => solo.decide(solo.block({ bundles }));
const sentIn = ({ send }: Out) => send.flatMap(({ message }) => ('bundles' in message ? message.bundles : []));

/** Leaves out the empty offers that measure the round trips. */
const timeline = (solo: Solo, ms: number) => allLines(solo, ms).filter((line) => !line.includes(' 0 references'));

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
  window.sent(1, part * before, asMillis(0));
  window.delivered(1, asMillis(ms));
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

t.test('[LINK-1] [LINK-2] a bundle is forwarded if it fits, and otherwise offered or kept', async (t) => {
  const solo = unanswered();
  const submit = (bytes = LARGE) => solo.all(...submitted(sized(solo, bytes)));
  t.strictSame(traffic(submit(24_000)), ['1 forwarded to 0']);
  const first = submit();
  t.strictSame([first, submit(), submit()].map(traffic), [['1 bodies to 0,1,2'], ['1 bodies to 0,1,2'], []]);
  const acknowledge = (peer: number) => traffic(solo.hear(peer, holding(3, { seen: offersIn(first)[0]!.number })));
  t.strictSame([acknowledge(1), acknowledge(2)], [[], ['1 bodies to 0,1,2']], 'all but f peers free the window');
});

t.test('[LINK-1] lost offers leave the window after 20 T, or when a later probe is answered', async (t) => {
  const waitsAfter = (timeouts: number, holders: number[]) => {
    const solo = unanswered();
    t.equal(offersIn(solo.all(...submitted(...several(solo, 3, LARGE)))).length, 2);
    solo.holders = holders;
    solo.wait(timeouts * T);
    return solo.core.uplink().waitingBytes > 0;
  };
  t.strictSame([waitsAfter(19, []), waitsAfter(22, []), waitsAfter(2, [1, 2])], [true, false, false]);
});

t.test('[REQ-1] [LINK-2] after a forward that is not proposed, all bundles are offered for 16 T', async (t) => {
  const solo = near();
  const late = sized(solo);
  solo.all(...submitted(late));
  t.strictSame(timeline(solo, 100), ['100: 1 bodies to 0,1,2']);
  decide(solo, late);
  const next = () => {
    const bundle = sized(solo);
    const lines = traffic(solo.all(...submitted(bundle)));
    decide(solo, bundle);
    return [...lines, solo.core.uplink().wasFull];
  };
  solo.wait(15 * T);
  t.strictSame(next(), ['1 bodies to 0,1,2', true]);
  solo.wait(T);
  t.strictSame(next(), ['1 forwarded to 0', false]);

  const block = solo.block();
  solo.all(...submitted(...block.bundles));
  solo.hear(0, proposal(block));
  t.strictSame(timeline(solo, 250), [], 'a proposed bundle is not offered');
});

t.test('[REQ-1] a new primary gets the whole lane, and a new connection gets its references', async (t) => {
  const solo = replica();
  solo.all(...submitted(sized(solo), sized(solo, LARGE)));
  t.strictSame(traffic(solo.all(disconnected(2), connected(2))), ['1 references to 2']);
  t.strictSame(traffic(enter(solo, 1)), ['1 references to 0,1,2', '1 forwarded to 1']);
});

t.test('[REQ-1] a message holds no more than a block does', async (t) => {
  const limits = { blockBytesMax: 2048, bundleBytesMax: 1024, transactionBytesMax: 700, bundleTransactionsMax: 30 };
  const solo = near({ parameters: limits });
  t.strictSame(traffic(solo.all(...submitted(...several(solo, 3, 700)))), ['2 forwarded to 0', '1 forwarded to 0']);
  const dense = Array.from({ length: 3 }, () => newSession(solo).bundle(new Array(30).fill(text('x'))));
  t.strictSame(traffic(solo.all(...submitted(...dense))), ['2 forwarded to 0', '1 forwarded to 0'], '64 transactions');
});

t.test('[REQ-2] the primary owes a bundle only if it has arrived and could be ordered', async (t) => {
  const solo = unanswered();
  const { number } = offersIn(solo.all(...submitted(sized(solo, LARGE))))[0]!;
  const owedAfter = (peer: number) => {
    solo.hear(peer, holding(3, { seen: number }));
    solo.wait(100);
    return pace(solo).owedSince;
  };
  t.strictSame([owedAfter(1), typeof owedAfter(2)], [null, 'number'], 'a quorum has acknowledged the offer');

  const gap = near();
  const session = newSession(gap);
  const [first, second, third] = [1, 2, 3].map(() => session.bundle([text('x')]));
  decide(gap, first!);
  gap.all(...submitted(third!));
  gap.wait(2 * T);
  t.has(pace(gap), { owedSince: null, lateMs: 0 }, 'behind a gap');
  const closedAt = gap.now;
  decide(gap, second!);
  gap.wait(T);
  t.ok((pace(gap).owedSince ?? 0) >= closedAt, 'its clock starts with its turn');
});

t.test('[REQ-4] the oldest bundle and the clients in turn leave alternately', async (t) => {
  const solo = replica();
  const flood = several(solo, 5);
  const other = solo.client.bundle([text('x')]);
  const order = referencesOf(sentIn(solo.all(...submitted(...flood, other))));
  t.strictSame(order, referencesOf([flood[0]!, other, ...flood.slice(1)]));
});

t.test('[REQ-5] a lane holds a window of blocks, and less among more members', async (t) => {
  for (const [n, blocks] of [
    [4, 8],
    [7, 5],
    [31, 2],
  ] as const) {
    const solo = near({ n, parameters: { window: 8, blockBundlesMax: 1 } });
    const sent = sentIn(solo.all(...submitted(...several(solo, 10))));
    t.equal(sent.length, blocks, `${n} members`);
    t.equal(sentIn(decide(solo, sent[0]!)).length, 1, 'a decision makes room');
  }
  const far = replica({ parameters: { window: 8, blockBundlesMax: 1 } });
  t.equal(sentIn(far.all(...submitted(...several(far, 10)))).length, 2, 'what is owed in 10 T, if 350 ms are assumed');
});

t.test('[REQ-5] only the first bundle of the lane pays for the primary', async (t) => {
  const owedAfter = (decided: number) => {
    const solo = near({ parameters: { blockBundlesMax: 2 } });
    const lane = several(solo, 3, LARGE);
    const sentAt = solo.now;
    solo.all(...submitted(...lane));
    solo.now += 50;
    decide(solo, lane[decided]!);
    solo.wait(400);
    return pace(solo).owedSince! - sentAt;
  };
  t.strictSame([0, 1, 2].map(owedAfter), [300, 0, 0], 'the next one is owed at half a block in each allowance');
});

t.test('[REQ-6] a bundle that stays unproposed is called overdue, and then named every 4 T', async (t) => {
  const solo = near();
  solo.all(...submitted(sized(solo, LARGE)));
  t.strictSame(
    timeline(solo, 9 * T),
    [100, 2_150, 4_200].map((ms) => `${ms}: 1 references to 0,1,2, overdue`),
  );
});

t.test('[REQ-6] an overdue bundle is adopted if a quorum holds it, and then sent to those that lack it', async (t) => {
  const adoption = (holders: number[], isOverdue = true) => {
    const solo = near();
    const bundle = sized(solo);
    const atOnce = traffic(solo.all(heard(1, offer([bundle], { isOverdue })), ...heldBy(holders, [bundle], 1)));
    const lines = [...atOnce.filter((line) => / (bodies|references) /.test(line)), ...timeline(solo, 50)];
    return [lines, solo.core.pooled(bundle.digest) !== undefined, pace(solo).owedSince !== null];
  };
  t.strictSame(adoption([0, 2]), [['1 references to 0,1,2'], true, true]);
  t.strictSame(adoption([2]), [['1 bodies to 0', '1 references to 1,2'], true, true], 'all backups hold it');
  t.strictSame(adoption([0]), [['50: 1 bodies to 0,2', '50: 1 references to 1'], true, true], 'after a round trip');
  t.strictSame(adoption([]), [[], false, false], 'only its sender holds it');
  t.strictSame(adoption([0, 2], false), [[], false, false], 'not overdue');
});

t.test('[REQ-6] for 16 T after a bundle was late, new bundles are overdue at once', async (t) => {
  const solo = near();
  const offered = (waitMs: number) => {
    const bundle = sized(solo, LARGE);
    const lines = traffic(solo.all(...submitted(bundle)));
    solo.wait(waitMs);
    decide(solo, bundle);
    return lines;
  };
  t.strictSame([offered(200), offered(400)], [['1 bodies to 0,1,2'], ['1 bodies to 0,1,2']]);
  t.strictSame(offered(0), ['1 bodies to 0,1,2, overdue']);
  solo.wait(16 * T);
  t.strictSame(offered(0), ['1 forwarded to 0']);
});

t.test('[LINK-3] a connection begins with an empty offer, which measures the bare round trip', async (t) => {
  t.strictSame(traffic(replica().all(disconnected(2), connected(2))), ['0 references to 2']);
});

t.test('[REQ-6] one peer cannot make a replica adopt without limit', async (t) => {
  const solo = near();
  const bundles = several(solo, 12, LARGE);
  solo.all(heard(1, offer(bundles, { isOverdue: true })), ...heldBy([0, 2], bundles, 1));
  solo.wait(T / 2);
  const adopted = solo.core.explain().pool.bundles;
  t.ok(adopted > 0 && adopted < bundles.length, `${adopted} are adopted while none is decided`);
});

t.test('[LINK-3] the round trip is that to the nearest quorum, so no single peer can stretch it', async (t) => {
  /** Returns the allowance after each peer has acknowledged a probe with this delay. */
  const allowed = (...delays: number[]) => {
    const solo = unanswered();
    solo.wait(T);
    solo.decide(solo.block());
    solo.now += 100;
    const { number: seen } = offersIn(solo.all())[0]!;
    const sentAt = solo.now;
    for (const [peer, ms] of [...delays.entries()].sort(([, a], [, b]) => a - b)) {
      solo.wait(sentAt + ms - solo.now);
      solo.hear(peer, holding(3, { seen }));
    }
    solo.wait(100);
    return pace(solo).allowedMs;
  };
  const of = (tripMs: number) => T / 4 + 3.5 * tripMs;
  t.strictSame([allowed(100, 100, 100), allowed(400, 100, 100), allowed(100, 100, 400)], [100, 100, 100].map(of));
  t.equal(allowed(100, 200, 200), of(200));
  t.equal(allowed(100), of(350), 'without a measurement it is the longest that the bounds assume');
});

t.test('[LINK-4] the delay that a busy event loop explains is no queue, and makes no forward late', async (t) => {
  const changes = (slackMs: number) => {
    const window = Object.assign(new SendWindow(), { slackMs });
    return [10, 200, 200, 200].map((ms) => round(window, ms)).at(-1);
  };
  t.strictSame([changes(0), changes(200)], [-1, 1]);
  const solo = near();
  solo.all({ type: 'lag', ms: 50 }, ...submitted(sized(solo)));
  t.strictSame(timeline(solo, 300), ['300: 1 bodies to 0,1,2']);
});

t.test('[LINK-5] a core reports its full uplink, and the bytes that wait for it', async (t) => {
  const solo = unanswered();
  const load = () => {
    const { isFull, wasFull, waitingBytes } = solo.core.uplink();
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
