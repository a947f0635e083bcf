// How a follower's bundles reach the leader in crash-fault mode.
// The tests play the peers of one Raft replica, node 2 of three.

import t from 'tap';
import { asHeight, asReplicaId } from '../../../protocol/base/types.ts';
import { admitForwardedBundles } from '../../../protocol/crash/forward.ts';
import { peerQuotaFraction } from '../../../protocol/engine/send-queue.ts';
import { batch, sized, submitted } from '../../support/core/batches.ts';
import { type CrashSolo, connected, heard, plain, stateOf, status } from '../../support/core/crash-solo.ts';
import {
  append,
  bundleOf,
  commit,
  follower,
  HEARTBEAT,
  leader,
  leading,
  submit,
  usual,
  viewOf,
} from '../../support/core/raft-solo.ts';
import { epoch, T } from '../../support/core/solo.ts';

const BYTES = 4_000;
const several = (count: number, genesis = usual) => Array.from({ length: count }, () => sized({ genesis }, BYTES));
const sentBy = (solo: CrashSolo) => solo.sent('batch').flatMap(({ bundles }) => bundles.map(({ session }) => session));

/** The leader acknowledges batches until no more come. */
function acknowledge(solo: CrashSolo): void {
  const latest = () => Math.max(...solo.sent('batch').map(({ flight }) => flight));
  while (solo.take(heard(0, { kind: 'ack', epoch, flight: latest() })).length > 0);
}

t.test('[LINK-2] a bundle leaves again after half a timeout, until it is decided', async (t) => {
  const solo = follower();
  t.same(solo.take(submit(solo)), ['0: batch']);
  t.same(solo.wait(T / 2, leading(0, 1)), []);
  t.same(solo.wait(2 * HEARTBEAT, leading(0, 1)), ['0: batch']);
  solo.take(append(0, 1, solo.value(1, 0, [bundleOf(solo)])), commit(1));
  solo.wait(2 * T, leading(0, 1));
  t.equal(sentBy(solo).length, 2);
});

t.test('[LINK-2] only a new connection to the leader gets the bundles again', async (t) => {
  const solo = follower();
  solo.take(submit(solo));
  t.same(
    [1, 0].map((peer) => solo.take(connected(peer)).includes('0: batch')),
    [false, true],
  );
});

t.test('[LINK-2] bundles wait for the send window, and leave again at a sixteenth of the least uplink', async (t) => {
  const solo = follower();
  const bundles = several(60);
  const all = bundles.map(({ session }) => session);
  solo.take(...submitted(...bundles));
  const first = sentBy(solo);
  t.ok(first.length < all.length / 2);
  solo.wait(T, leading(0, 1));
  t.same(sentBy(solo), first);
  acknowledge(solo);
  t.same(sentBy(solo), all, 'a bundle on its way is not repeated');
  // The follower lacks a block, so it does not suspect the leader, and sends nothing to all.
  const ahead = status(0, { view: viewOf(0, 1), active: true, height: asHeight(1) });
  for (let ms = 0; ms < 4 * T; ms += HEARTBEAT) {
    solo.wait(HEARTBEAT, ahead);
    acknowledge(solo);
  }
  const again = sentBy(solo).slice(all.length);
  const most = (4 * T * 125 * usual.initial.parameters.uplinkMbit) / 16 / BYTES;
  t.ok(again.length > most / 3 && again.length <= most + 1, `${again.length} of at most ${most}`);
  t.same(again, all.slice(0, again.length), 'the oldest first');
});

t.test('[LINK-2] the leader acknowledges a flight, and no other batch', async (t) => {
  const solo = leader();
  for (const flight of [0, 7]) solo.take(heard(0, batch(several(1), { flight })));
  t.same([solo.sent('ack'), solo.core.explain().mempool.bundles], [[{ kind: 'ack', epoch, flight: 7 }], 2]);
});

t.test('[LINK-2] a peer fills only its own share of the mempool', async (t) => {
  const state = stateOf();
  // Many members make the share small.
  const s = { ...state, members: new Array(128).fill(state.members[0]) };
  const share = Math.ceil(1 / peerQuotaFraction(s, { bundles: 1, cost: 0 }));
  const peers = [0, 1].map(asReplicaId);
  for (const peer of peers) admitForwardedBundles(s, peer, several(share + 1, plain));
  t.same(
    peers.map((peer) => s.mempool.usageBySource(peer).bundles),
    [share, share],
  );
});
