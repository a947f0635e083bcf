// The send window, and how a backup brings its bundles to the primary within it.

import t from 'tap';
import { SendWindow } from '../../../protocol/base/send-window.ts';
import { asMillis } from '../../../protocol/base/types.ts';
import { heldBy, offersIn, sized, submitted, timeline, traffic, unanswered } from '../../support/core/offers.ts';
import { proposed, saysFull, votes } from '../../support/core/pbft-kit.ts';
import { heard, holding, proposal, referencesOf, T } from '../../support/core/solo.ts';

t.setTimeout(0);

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

t.test('[LINK-2] a bundle is forwarded if it fits, and otherwise offered or kept', async (t) => {
  const solo = unanswered();
  const submit = (bytes = 18_000) => solo.all(...submitted(sized(solo, bytes)));
  t.strictSame(traffic(submit(60_000)), ['1 forwarded to 0']);
  const first = submit();
  t.strictSame([first, submit(), submit()].map(traffic), [['1 bodies to 0,1,2'], ['1 bodies to 0,1,2'], []]);
  const acknowledge = (peer: number) => traffic(solo.hear(peer, holding(3, { seen: offersIn(first)[0]!.number })));
  t.strictSame([acknowledge(1), acknowledge(2)], [[], ['1 bodies to 0,1,2']], 'all but f peers free the window');

  const told = unanswered();
  t.strictSame(traffic(told.all(saysFull(1), ...submitted(sized(told)))), ['1 forwarded to 0'], 'a backup says so');
});

t.test('[LINK-2] large copies leave two at a time, and the copy for the primary last', async (t) => {
  const solo = unanswered();
  const first = solo.all(saysFull(0), ...submitted(sized(solo, 50_000)));
  t.strictSame(traffic(first), ['1 bodies to 1', '1 bodies to 2']);
  t.strictSame(traffic(solo.hear(1, holding(3, { seen: offersIn(first)[0]!.number }))), ['1 bodies to 0']);

  const unacknowledged = unanswered();
  unacknowledged.all(saysFull(0), ...submitted(sized(unacknowledged, 50_000)));
  t.equal(timeline(unacknowledged, T)[0], '100: 1 bodies to 0', 'silent peers hold it up for the transfer time');
});

t.test('[LINK-7] the delay that a busy event loop explains is no queue', async (t) => {
  const changes = (slackMs: number) => {
    const window = Object.assign(new SendWindow(), { slackMs });
    return [10, 200, 200, 200].map((ms) => round(window, ms)).at(-1);
  };
  t.strictSame([changes(0), changes(200)], [-1, 1]);

  const fills = (lagMs: number) => {
    const solo = unanswered(0);
    solo.all({ type: 'lag', ms: lagMs });
    for (const ms of [1, 90, 90, 90]) {
      const [block] = proposed(solo.all(...submitted(sized(solo, 15_000))));
      solo.now += ms;
      solo.all(...votes('prepare', block!, 0, [1, 2]));
      solo.all(...votes('commit', block!, 0, [1, 2]));
    }
    return solo.core.uplink().fullPrimary !== null;
  };
  t.strictSame([fills(0), fills(25)], [true, false]);
});

t.test('[LINK-8] on a full uplink the load lengthens the timers of the order, by at most 2 T', async (t) => {
  const leavesAt = (bytes: number, isFull: boolean) => {
    const solo = unanswered();
    const says = () => (isFull ? [saysFull(0)] : []);
    solo.all(
      ...says(),
      heard(0, proposal(solo.block({ bundles: Array.from({ length: 4 }, () => sized(solo, bytes)) }))),
    );
    return Number.parseInt(timeline(solo, 6 * T, says).at(-1) ?? '', 10);
  };
  t.strictSame([leavesAt(120_000, false), leavesAt(1, true)], [2 * T + 50, 2 * T + 50]);
  const longer = leavesAt(120_000, true);
  t.ok(longer > 2 * T + 50 && longer <= 4 * T + 50, `${longer} ms`);
});

t.test('[LINK-2] the sources of waiting bundles take turns', async (t) => {
  const solo = unanswered();
  const large = () => Array.from({ length: 3 }, () => sized(solo, 18_000));
  const [own, relayed] = [large(), large()];
  const out = solo.all(saysFull(0), ...submitted(...own), heard(1, { kind: 'forward', bundles: relayed }));
  t.strictSame(referencesOf(offersIn(out).flatMap(({ bundles }) => bundles)), referencesOf([own[0]!, relayed[0]!]));
});

t.test('[LINK-2] lost offers leave the window', async (t) => {
  const solo = unanswered();
  const bundles = Array.from({ length: 3 }, () => sized(solo, 18_000));
  t.equal(offersIn(solo.all(saysFull(0), ...submitted(...bundles))).length, 2);
  solo.wait(3 * T);
  t.equal(solo.core.uplink().waitingBytes, 0);
});

t.test('[LINK-3] an unproposed bundle is offered, and then named with growing pauses', async (t) => {
  const solo = unanswered();
  solo.all(...submitted(sized(solo)));
  t.strictSame(timeline(solo, 14 * T), [
    '300: 1 references to 0, overdue',
    '300: 1 bodies to 1,2, overdue',
    ...[900, 1_200, 1_700, 2_700, 4_700, 6_700].map((ms) => `${ms}: 1 references to 0,1,2`),
  ]);

  const told = unanswered();
  told.all(...submitted(sized(told)));
  t.strictSame(traffic(told.all(saysFull(0))), ['1 references to 0', '1 bodies to 1,2']);

  const served = unanswered();
  const block = served.block();
  served.all(...submitted(...block.bundles));
  served.hear(0, proposal(block));
  t.strictSame(timeline(served, T), []);
});

t.test('[REQ-6] a timer starts when all peers hold the bundle, or half a timeout after a quorum does', async (t) => {
  const leavesAt = (holders: number[]) => {
    const solo = unanswered();
    const bundle = sized(solo);
    solo.all(saysFull(0), ...submitted(bundle));
    solo.all(...heldBy(holders, [bundle], 3));
    return timeline(solo, 6 * T).find((line) => line.endsWith('leaves'));
  };
  t.strictSame([[0, 1, 2], [1, 2], [1]].map(leavesAt), ['600: leaves', '900: leaves', undefined]);
});

t.test('[PACE-1] [REQ-6] a primary gains no time by leaving bodies unacknowledged', async (t) => {
  const solo = unanswered();
  solo.holders = [1, 2];
  for (let i = 0; i < 3; i++) {
    const large = sized(solo, 100_000);
    solo.all(saysFull(0), ...submitted(large));
    solo.decide(solo.block({ bundles: [large] }));
    solo.wait(T);
  }
  solo.all(saysFull(0), ...submitted(sized(solo)));
  const offeredAt = solo.now;
  solo.wait(100);
  t.ok((solo.core.explain().pace?.owedSince ?? Number.NaN) <= offeredAt + 1);
  t.equal(timeline(solo, 4 * T).at(-1), '800: leaves');
});

t.test('[REQ-6] the others are told of an overdue bundle before this replica leaves the view', async (t) => {
  const solo = unanswered();
  solo.holders = null;
  solo.all(saysFull(0), ...submitted(sized(solo, 10_000)));
  const lines = timeline(solo, 2 * T, () => [saysFull(0)]);
  t.strictSame([lines[0], lines.at(-1)], ['300: 1 references to 0,1,2, overdue', '600: leaves']);
});

t.test('[LINK-9] a core reports its own full uplink, and that of the primary', async (t) => {
  const solo = unanswered();
  const load = () => {
    const { isFull, fullPrimary, waitingBytes } = solo.core.uplink();
    return [isFull, fullPrimary, waitingBytes];
  };
  t.strictSame(load(), [false, null, 0]);
  const bundles = Array.from({ length: 3 }, () => sized(solo, 100_000));
  solo.all(saysFull(0), ...submitted(...bundles));
  const bytes = bundles[2]!.payload.length;
  t.strictSame(load(), [true, 0, 2 * bytes]);
  solo.decide(solo.block({ bundles: bundles.slice(2) }));
  solo.now += 100;
  solo.all();
  t.strictSame(load(), [true, 0, bytes], 'a decided bundle leaves a blocked queue');
  solo.decide(solo.block({ bundles: bundles.slice(0, 2) }));
  solo.wait(2 * T);
  t.strictSame(load(), [false, null, 0]);
});
