// The store of offered bodies, and their exchange between replicas.

import t from 'tap';
import { concat, toHex } from '../../../crypto/bytes.ts';
import { native } from '../../../crypto/native.ts';
import { asReplicaId } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import {
  holdingsIn,
  newSession,
  offer,
  offerByReference,
  offersIn,
  sized,
  submitted,
  timeline,
  traffic,
  unanswered,
} from '../../support/core/batches.ts';
import { connected, disconnected, wants } from '../../support/core/pbft-kit.ts';
import { heard, holding, referencesOf, type Solo, T, text } from '../../support/core/solo.ts';

t.setTimeout(0);

/** Asks for the body as replica 2. An offer of its reference would keep the body longer. */
function holds(solo: Solo, bundle: SignedBundle): boolean {
  const lacked = referencesOf([bundle]);
  const answer = offersIn(solo.all(connected(2), heard(2, holding(solo.self, { lacked })))).at(-1);
  solo.wait(10);
  return answer?.bundles.length === 1;
}
const pooled = (solo: Solo) => solo.core.explain().pool.bundles;
const many = (solo: Solo, count: number) => Array.from({ length: count }, () => sized(solo));

t.test('[BODY-1] a reference names one signature of one payload', async (t) => {
  const solo = unanswered();
  const bundle = sized(solo);
  t.strictSame(referencesOf([bundle]), [toHex(native.sha256(concat(bundle.digest, bundle.signature)))]);
  solo.hear(1, offer([bundle]));
  t.ok(holds(solo, bundle));
  t.notOk(holds(solo, { ...bundle, signature: new Uint8Array(64) }));
});

t.test(
  '[BODY-2] a body is kept until it is decided or ruled out, or its sender has been silent for 20 T',
  async (t) => {
    const solo = unanswered();
    const session = newSession(solo);
    const decided = session.bundle([text('a')]);
    const rival = session.bundle([text('b')], { sequence: 1 });
    const idle = sized(solo);
    const repeated = sized(solo);
    const held = () => [decided, rival, idle, repeated].map((bundle) => holds(solo, bundle));
    solo.hear(1, offer([decided, rival, idle, repeated]));
    t.strictSame(held(), [true, true, true, true]);
    solo.decide(solo.block({ bundles: [decided] }));
    solo.wait(19 * T);
    t.strictSame(held(), [false, false, true, true]);
    solo.hear(1, offerByReference([repeated]));
    solo.wait(2 * T);
    t.strictSame(held(), [false, false, false, true], 'a reference keeps the body');
    t.has(solo.core.explain(), { pool: { bundles: 0 }, pace: { lateMs: 0 } }, 'a stored body starts no clock');
    solo.hear(1, offer([rival]));
    t.notOk(holds(solo, rival), 'what is ruled out is not stored');
  },
);

t.test('[BODY-2] a peer fills only its own share', async (t) => {
  const n = 97;
  const solo = unanswered(3, n);
  const share = 6144 / (n - 1);
  const next = offer([sized(solo)]);
  const first = many(solo, share - 1);
  solo.hear(0, offer(first));
  t.ok(wants(solo, next, 0));
  solo.hear(0, offer([sized(solo)]));
  t.strictSame([wants(solo, next, 0), wants(solo, next, 1)], [false, true]);
  t.ok(wants(solo, offerByReference(first), 0), 'references take no room');
  const extra = sized(solo);
  t.strictSame(holdingsIn(solo.hear(0, offer([extra])))[0]?.held, [], 'a full share takes nothing');
  solo.decide(solo.block({ bundles: first.slice(0, 1) }));
  t.ok(wants(solo, next, 0), 'a decision makes room');

  const large = unanswered(3, n);
  large.hear(1, offer(Array.from({ length: 21 }, () => sized(large, 100_000))));
  t.notOk(wants(large, next, 1), 'bytes count too');

  const sender = unanswered(3, n);
  const sent = many(sender, share).flatMap((bundle) => traffic(sender.all(...submitted(bundle))));
  t.equal(sent.length, share / 2, 'a replica uses half of its share');
});

t.test('[BODY-3] an offer is acknowledged to its sender and to the primary', async (t) => {
  const solo = unanswered();
  const body = sized(solo);
  const missing = sized(solo);
  const held = referencesOf([body]);
  const lacked = referencesOf([missing]);
  t.strictSame(holdingsIn(solo.hear(1, offer([body], { number: 7, references: lacked }))), [
    { to: [1, 0], ...holding(1, { seen: 7, held, lacked }) },
  ]);
  t.strictSame(holdingsIn(solo.hear(2, offerByReference([missing])))[0]?.to, [2], 'nothing is held');
  t.strictSame(holdingsIn(solo.hear(0, offerByReference([body])))[0]?.to, [0]);
  t.equal(pooled(solo), 0);
  const primary = unanswered(0);
  t.strictSame(traffic(primary.hear(1, offer(many(primary, 6)))), ['block of 6 to all']);
});

t.test('[BODY-3] everybody is told of an overdue body, at most once in 2 T', async (t) => {
  const solo = unanswered();
  const overdue = offer([sized(solo)], { isOverdue: true });
  const told = () => holdingsIn(solo.hear(1, overdue))[0]?.to;
  t.strictSame(
    [told(), told()],
    [
      [1, 0, 2],
      [1, 0],
    ],
  );
  solo.wait(2 * T);
  t.strictSame(told(), [1, 0, 2]);
});

t.test('[BODY-3] only the primary wants a forward', async (t) => {
  const isWanted = (solo: Solo) => wants(solo, { kind: 'forward', bundles: [sized(solo)] }, 1);
  t.strictSame([unanswered(0), unanswered(3)].map(isWanted), [true, false]);
});

t.test('[BODY-4] a peer pays for the references that it names', async (t) => {
  const solo = unanswered();
  const named = offerByReference(new Array(256).fill(sized(solo)));
  const lacked = (peer: number) => holdingsIn(solo.hear(peer, named))[0]?.lacked.length;
  const answers = Array.from({ length: 40 }, () => lacked(1));
  t.strictSame([answers[0], answers.at(-1), lacked(2)], [256, 0, 256]);
  solo.wait(T);
  t.equal(lacked(1), 256);
});

t.test('[BODY-4] a lacked body is sent unless it is on its way, one answer at a time', async (t) => {
  const solo = unanswered();
  const first = sized(solo, 26_000);
  const second = sized(solo);
  solo.hear(2, offer([second]));
  const { number } = offersIn(solo.all(...submitted(first)))[0]!;
  const ask = (peer: number, bundle: SignedBundle, seen: number) =>
    traffic(solo.hear(peer, holding(3, { seen, lacked: referencesOf([bundle]) })));
  t.strictSame(ask(1, first, number - 1), []);
  t.strictSame(ask(1, first, number), ['1 bodies to 1']);
  t.strictSame(ask(1, second, number), []);
  t.strictSame(traffic(solo.wait(100)), []);
  t.strictSame(traffic(solo.hear(1, holding(3, { seen: number + 1 }))), ['1 bodies to 1']);
  t.strictSame(ask(2, sized(solo), number), [], 'an unknown body');
  t.strictSame(traffic(solo.hear(2, holding(1, { seen: 9, lacked: referencesOf([first]) }))), [], 'asked of another');
});

t.test('[BODY-4] a peer that keeps asking gets a third of the uplink, and cannot change the window', async (t) => {
  const solo = unanswered();
  const bundle = sized(solo, 60_000);
  solo.hear(2, offer([bundle]));
  const { bytesPerSecond } = solo.core.uplink(); // for each of the three peers
  const ask = () => [heard(1, holding(3, { seen: solo.others.length + answers, lacked: referencesOf([bundle]) }))];
  let answers = 0;
  for (let ms = 0; ms < 3_000; ms += 50) answers += timeline(solo, 50, ask).length;
  const repeated = (answers - 1) * bundle.payload.length; // the last copy is not yet paid for
  t.ok(repeated > 0 && repeated <= 3 * bytesPerSecond, `${answers} answers`);
  t.equal(solo.core.uplink().bytesPerSecond, bytesPerSecond);
});

t.test('[BODY-5] a peer that has stopped acknowledging gets references, until it connects again', async (t) => {
  const solo = unanswered();
  solo.holders = [0, 1];
  // These fill the window, so that all later bundles are offered.
  const filling = Array.from({ length: 3 }, () => sized(solo, 26_000));
  solo.all(...submitted(...filling));
  solo.decide(solo.block({ bundles: filling }));
  const send = () => {
    solo.now += 100;
    const bundle = sized(solo, 120_000);
    const offers = offersIn(solo.all(heard(0, solo.status()), ...submitted(bundle)));
    solo.decide(solo.block({ bundles: [bundle] }));
    return `${offers.flatMap(({ to, bundles }) => (bundles.length > 0 ? to : [])).sort()}`;
  };
  t.strictSame(new Set(Array.from({ length: 8 }, send)), new Set(['0,1,2']));
  t.equal(Array.from({ length: 20 }, send).at(-1), '0,1', 'the window has grown meanwhile');
  solo.all(disconnected(2), connected(2));
  t.equal(send(), '0,1,2');
});

t.test('[SHARE-1] the holdings that offers explain are needed', async (t) => {
  const solo = unanswered(0);
  const needs = (message: Parameters<Solo['hear']>[1], sender = 1) => solo.core.needs(message, asReplicaId(sender));
  const known = sized(solo);
  const fresh = sized(solo);
  solo.hear(2, offer([known]));
  t.notOk(needs(holding(2, { lacked: referencesOf([fresh]) })), 'a request is not');
  let free = 0;
  for (; needs(holding(2)) && free < 10_000; free++) solo.hear(1, holding(2));
  t.equal(free, 4, 'this offer, and one on each new connection');
  t.ok(needs(holding(2), 3), 'another peer');
  solo.hear(2, offer([fresh]));
  t.ok(needs(holding(2)));
});
