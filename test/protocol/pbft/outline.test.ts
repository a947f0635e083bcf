// Proposals without their bodies, and the primary's full uplink.

import t from 'tap';
import { asMillis, asReplicaId } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import { Pace } from '../../../protocol/pbft/pace.ts';
import { outlineOf } from '../../../protocol/wire/replica-messages.ts';
import {
  heldBy,
  holdingsIn,
  newSession,
  offer,
  sized,
  submitted,
  timeline,
  traffic,
  unanswered,
} from '../../support/core/offers.ts';
import {
  candidates,
  connected,
  culprits,
  fetches,
  leftAfter,
  proposed,
  saysFull,
  votes,
} from '../../support/core/pbft-kit.ts';
import { altered, codes, heard, holding, referencesOf, type Solo, T, text } from '../../support/core/solo.ts';
import { outline } from '../../support/wire/fixtures.ts';

t.setTimeout(0);

const isFull = (solo: Solo) => solo.core.uplink().fullPrimary !== null;
const blockOf = (solo: Solo, ...sizes: number[]) => solo.block({ bundles: sizes.map((bytes) => sized(solo, bytes)) });

/** Returns a primary whose uplink is full. */
function fullPrimary(): Solo {
  const solo = unanswered(0);
  solo.all(saysFull(1));
  return solo;
}

t.test('[BODY-6] a full primary proposes a bundle when a quorum holds it', async (t) => {
  const solo = fullPrimary();
  const [bundle, other] = [sized(solo), sized(solo)];
  t.strictSame(traffic(solo.hear(1, offer([other, bundle]))), []);
  t.strictSame(traffic(solo.all(...heldBy([1], [bundle], 1))), [], 'the same holder again');
  const out = solo.all(...heldBy([2], [bundle], 1));
  t.strictSame(traffic(out), ['outline of 1 to all']);
  t.strictSame(
    out.send.flatMap(({ message }) => outlineOf(message) ?? []),
    proposed(out).map((block) => outline(block)),
  );
  t.strictSame(proposed(out)[0]?.bundles, [bundle]);
});

t.test("[BODY-7] an outline is the primary's prepare at once, and a proposal when its bodies are here", async (t) => {
  const solo = unanswered();
  const block = blockOf(solo, 1, 1);
  t.strictSame(codes(solo.hear(1, outline(block))), ['not-primary']);
  solo.hear(1, offer(block.bundles.slice(0, 1)));
  solo.hear(0, outline(block));
  t.strictSame([solo.prepares(), candidates(solo, 1).length], [[], 1]);
  solo.hear(2, offer(block.bundles.slice(1)));
  t.strictSame(solo.prepares(), ['0/1']);
  solo.all(...votes('prepare', block, 0, [1]));
  t.strictSame(solo.commits(), ['0/1']);

  const witness = unanswered();
  witness.hear(0, outline(block));
  t.strictSame(culprits(witness.hear(0, outline(altered(block, { proposer: asReplicaId(1) })))), [0]);
});

t.test('[BODY-7] references that do not match the header end the view', async (t) => {
  for (const places of [
    [1, 0],
    [0, 0],
    [0, 2],
  ]) {
    const solo = unanswered();
    const block = blockOf(solo, 1, 1);
    const bodies = [...block.bundles, sized(solo)];
    solo.hear(1, offer(bodies));
    solo.hear(0, { ...outline(block), references: referencesOf(places.map((at) => bodies[at]!)) });
    t.strictSame([solo.prepares(), solo.view], [[], '1?'], `${places}`);
  }
});

t.test(
  '[BODY-7] missing bodies are asked for after T/4, and later if the others do without this replica',
  async (t) => {
    const asked = (preparedBy: number[]) => {
      const solo = unanswered();
      const block = blockOf(solo, 1, 62_000);
      solo.hear(1, offer(block.bundles.slice(0, 1)));
      const when: string[] = [];
      let out = solo.all(heard(0, outline(block)), ...votes('prepare', block, 0, preparedBy));
      for (let ms = 0; ms <= T; ms += 50, out = solo.wait(50)) {
        for (const { to, lacked } of holdingsIn(out)) when.push(`${ms}: ${lacked.length} bodies from ${to}`);
        if (fetches(out).length > 0) return [...when, `${ms}: the block`];
      }
      return when;
    };
    t.strictSame(asked([]), ['150: 1 bodies from 0']);
    t.strictSame(asked([1, 2]), ['350: 1 bodies from 0', '350: the block']);
  },
);

t.test('[BODY-8] a primary that withholds bodies gets 2 T and their transfer time', async (t) => {
  const left = (bytes: number, isHere = false) => {
    const solo = unanswered();
    const block = blockOf(solo, bytes);
    solo.hear(0, outline(block));
    if (isHere) solo.all(heard(1, offer(block.bundles)), ...votes('prepare', block, 0, [1]));
    return leftAfter(solo, 4 * T);
  };
  t.strictSame([left(1), left(125_000), left(125_000, true)], [2 * T + 50, 2 * T + 250, 2 * T + 50]);

  const solo = unanswered();
  const block = blockOf(solo, 1);
  const again = timeline(solo, 4 * T, () => [heard(0, outline(block))]);
  t.strictSame(again, [`${2 * T + 100}: leaves`], 'repeating the outline gains nothing');
});

t.test('[BODY-8] decisions of the others count as progress, although the bodies are missing here', async (t) => {
  const solo = unanswered();
  for (let i = 0; i < 4; i++) {
    const block = blockOf(solo, 1);
    solo.all(heard(0, outline(block)), ...votes('commit', block));
    t.equal(leftAfter(solo, T), null);
  }
  t.equal(solo.core.explain().height, 0);
});

t.test('[BODY-8] lateness while bodies travel is excused up to 8 T', async (t) => {
  const { parameters } = unanswered().genesis.initial;
  const tooSlowAfter = (bodiesTravel: boolean) => {
    const pace = new Pace(asMillis(0));
    let now = 0;
    while (!pace.isTooSlow(parameters) && now < 100 * T) {
      now += 50;
      pace.keep(asMillis(now), asMillis(0), false, parameters, bodiesTravel);
    }
    return now;
  };
  const excusedMs = tooSlowAfter(true) - tooSlowAfter(false);
  t.ok(excusedMs >= 8 * T && excusedMs <= 8.5 * T, `${excusedMs} ms`);
});

t.test('[BODY-9] a holder that does not vote is doubted when a backup lacks the body', async (t) => {
  const solo = fullPrimary();
  const offered = (bundle: SignedBundle) => solo.all(heard(1, offer([bundle])), ...heldBy([2], [bundle], 1));
  const lacks = (bundle: SignedBundle) => solo.hear(3, holding(0, { lacked: referencesOf([bundle]) }));
  const [first, second, third] = [sized(solo), sized(solo), sized(solo)];
  const [block] = proposed(offered(first));
  lacks(first);
  const [next] = proposed(offered(second));
  t.ok(next, 'not before T/4');
  solo.decide(block!);
  solo.wait(150);
  solo.all(...votes('prepare', next!, 0, [2]));
  lacks(second);
  solo.decide(next!);
  t.strictSame(traffic(offered(third)), [], 'replica 1 no longer counts');
  t.strictSame(traffic(solo.all(...heldBy([3], [third], 1))), ['outline of 1 to all']);
});

t.test('[BODY-10] a bundle that a quorum holds replaces a rival that only the primary has', async (t) => {
  for (const kind of ['payload', 'signature']) {
    const solo = fullPrimary();
    const session = newSession(solo);
    const bundle = session.bundle([text('a')]);
    const rival =
      kind === 'payload' ? session.bundle([text('b')], { sequence: 1 }) : { ...bundle, signature: new Uint8Array(64) };
    solo.hear(3, offer([rival]));
    t.strictSame(proposed(solo.hear(1, offer([bundle]))), []);
    t.strictSame(proposed(solo.all(...heldBy([2], [bundle], 1)))[0]?.bundles, [bundle], `another ${kind}`);
  }
});

t.test("[BODY-10] one peer's bundles fill no more of the pool than its share", async (t) => {
  const solo = unanswered(0, 97);
  solo.all(saysFull(1));
  const pooledAfter = (peer: number) => {
    solo.hear(peer, offer(Array.from({ length: 70 }, () => sized(solo))));
    return solo.core.explain().pool.bundles;
  };
  t.strictSame([pooledAfter(1), pooledAfter(2)], [64, 128]);
});

t.test('[LINK-4] whole blocks are proposed as far as the window allows, and leave it when prepared', async (t) => {
  const solo = unanswered(0);
  const out = solo.all(...submitted(...Array.from({ length: 3 }, () => sized(solo, 10_000))));
  t.strictSame(traffic(out), ['block of 2 to all']);
  t.strictSame(traffic(solo.all(...votes('prepare', proposed(out)[0]!, 0, [1]))), []);
  t.strictSame(traffic(solo.all(...votes('prepare', proposed(out)[0]!, 0, [2]))), ['block of 1 to all']);
  t.notOk(isFull(solo));
});

t.test('[LINK-5] an uplink is full if a bundle exceeds the window, or finds no room for T/4', async (t) => {
  const solo = unanswered(0);
  const out = solo.all(...submitted(sized(solo, 30_000)));
  t.strictSame(traffic(out), ['1 bodies to 1,2', '1 bodies to 3']);
  t.match(holdingsIn(out), [{ to: [1, 2, 3], isFull: true }]);
  t.equal(holdingsIn(solo.wait(300)).filter(({ isFull }) => isFull).length, 3, 'at each heartbeat');

  const blocked = unanswered(0);
  blocked.all(...submitted(sized(blocked, 20_000), sized(blocked, 20_000)));
  blocked.wait(100);
  t.notOk(isFull(blocked));
  blocked.wait(50);
  t.ok(isFull(blocked));
});

t.test('[LINK-5] a full uplink lasts 4 T, then twice as long, and ends early without load', async (t) => {
  const solo = unanswered(0);
  const lasts = (bytes: number) => {
    solo.all(saysFull(1));
    const began = solo.now;
    for (; solo.now < began + 100 * T; solo.wait(100)) {
      if (!isFull(solo)) break;
      const bundle = sized(solo, bytes);
      solo.decide(proposed(solo.all(heard(1, offer([bundle])), ...heldBy([2], [bundle], 1)))[0]!);
    }
    return solo.now - began;
  };
  t.strictSame([lasts(10_000), lasts(10_000), lasts(1)], [4 * T, 8 * T, T + 100]);
});

t.test('[LINK-6] a backup warns a primary that is becoming late', async (t) => {
  const solo = unanswered();
  for (let i = 0; i < 12; i++) {
    const bundle = sized(solo);
    solo.all(...submitted(bundle));
    const out = solo.wait(200);
    const isWarned = holdingsIn(out).some(({ to, isFull }) => isFull && `${to}` === '0');
    const lateMs = solo.core.explain().pace?.lateMs ?? 0;
    if (isWarned) return t.ok(lateMs > T / 2 && lateMs <= T, `${lateMs} ms late`);
    solo.decide(solo.block({ bundles: [bundle] }));
  }
  t.fail('no warning');
});

t.test('[LINK-6] a full uplink lengthens the allowance by half the transfer time of the load, up to T/2', async (t) => {
  const { parameters } = unanswered().genesis.initial;
  const allowed = (queueMs: number, loadMs: number) =>
    Object.assign(new Pace(asMillis(0)), { queueMs, loadMs }).allowedMs(parameters) - T / 2;
  t.strictSame(
    [allowed(0, 100), allowed(T, 0), allowed(T, 100), allowed(10, T), allowed(T, 9 * T)],
    [0, 0, 50, 20, T / 2],
  );
});

t.test('[PBFT-HB-2] a proposal is retransmitted as an outline', async (t) => {
  const solo = unanswered(0);
  const [block] = proposed(solo.all(...submitted(sized(solo))));
  solo.all(...votes('prepare', block!, 0, [1]));
  t.strictSame(traffic(solo.all(connected(2))), ['outline of 1 to 2', '1 references to 2']);
  t.strictSame(traffic(solo.wait(T)).slice(0, 2), ['outline of 1 to 2,3', '1 references to 2,3']);
});
