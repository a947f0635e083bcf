// The core that the crash-fault protocols share: proposals, epochs, time and explanations.
// The tests play the peers of one Raft replica, node 2 of three.

import t from 'tap';
import { asEpoch, asHeight, asMillis, asView, asWallTime } from '../../../protocol/base/types.ts';
import { makeCore, restoreCore } from '../../../protocol/cores.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { CrashSolo, chainOf, connected, heard, status } from '../../support/core/crash-solo.ts';
import { controlFor, rekey, start } from '../../support/core/epoch-world.ts';
import {
  append,
  bundleOf,
  candidate,
  commit,
  follower,
  HEARTBEAT,
  holds,
  leader,
  leading,
  narrow,
  submit,
  usual,
  viewOf,
  vote,
} from '../../support/core/raft-solo.ts';
import { T, text } from '../../support/core/solo.ts';

/** Returns a bundle that ends the epoch. */
function ending(solo: CrashSolo) {
  const draft = { changes: [rekey('a', 'd')], by: ['a', 'b', 'c'], joins: { d: 0 } };
  return bundleOf(solo, 1, controlFor(new ChainState(solo.options).document, draft));
}

t.test('EPO-12: a leader announces the decision that ends the epoch, and then sends nothing', async (t) => {
  const solo = leader();
  solo.take({ type: 'bundle', bundle: ending(solo) });
  t.same(solo.step(holds(0, 2, 2)), ['all: decided 2']);
  t.ok(solo.outs.at(-1)?.ended);
  t.same(solo.step(connected(1)), []);
  t.notOk(solo.wants(status(0)));
});

t.test('EPO-12: from memory or from the log, the next core signs its start and holds no old entry', async (t) => {
  const solo = follower();
  solo.step(append(0, 1, solo.value(1, 0, [ending(solo)])), append(0, 1, solo.value(2)), commit(1));
  const chainState = solo.core.successor!;
  const { document } = chainState;
  const options = { ...solo.options, genesis: usual, epoch: document.epoch, document };
  for (const from of [{ log: solo.disk.recover() }, { log: null, inherited: { chainState, lowest: asHeight(1) } }]) {
    const core = makeCore(options, { ...from, guard: { view: asView(0), led: null, lock: null } }, asMillis(start));
    t.match(core.step([], asMillis(start)).pledges, [{ pledge: { kind: 'checkpoint', epoch: 1, height: 1 } }]);
    t.equal(core.explain().inFlight, 0);
  }
});

t.test('EPO-13: of another epoch only the height in a status counts', async (t) => {
  const solo = follower();
  const order = heard(0, { kind: 'timeout-now', epoch: asEpoch(1), term: asView(1) });
  const ahead = status(1, { epoch: asEpoch(1), view: viewOf(1, 5), active: true, height: asHeight(9) });
  const timeless = heard(0, { kind: 'fetch-checkpoint' });
  t.same(
    [order, ahead, timeless].map((input) => solo.wants(input)),
    [false, true, true],
  );
  t.same(solo.take(order, ahead), []);
  t.match(solo.core.explain(), { view: viewOf(0, 1), peers: [{ height: 0 }, { height: 9, view: 0 }] });
});

t.test('PBFT-PP-2: a leader proposes within its window, and above two open entries only large blocks', async (t) => {
  const proposes = (solo: CrashSolo, bytes: number) => {
    const overhead = bundleOf(solo, 1, Buffer.alloc(bytes, 'x')).payload.length - bytes;
    return solo.take(submit(solo, 1, Buffer.alloc(bytes - overhead, 'x'))).length > 0;
  };
  const large = 75_000 / 3 / 2 / 2; // half a block, of three in the first window, for two followers
  t.notOk(proposes(leader(1), large - 1));
  t.ok(proposes(leader(1), large));
  t.notOk(proposes(leader(1, narrow), large));
});

t.test('PBFT-PP-7: a leader proposes up to four intervals above the stable checkpoint', async (t) => {
  const solo = leader(14, narrow);
  solo.take(holds(0, 2, 15));
  t.same(solo.take(submit(solo)), ['self: holds 16 in term 2', '0,1: entry 16']);
  t.same(solo.take(submit(solo, 2)), []);
});

t.test('CFT-T-1, STALL-1: a stall moves every timer that blames others', async (t) => {
  const solo = follower(1);
  solo.wait(200);
  solo.take({ type: 'stalled', what: 'disk', ms: 150 });
  const { stalls, peers } = solo.core.explain();
  t.same([stalls.diskMs, stalls.loop], [150, null]);
  t.same(
    peers.map(({ heardAt }) => heardAt),
    [start + 150, null],
  );
  t.same(solo.wait(199), [], 'nothing is retransmitted yet');
  t.equal(solo.electionAt(), 150 + T + T / 4 + T / 2);
});

t.test('CFT-T-1: a step that is late by more than a heartbeat is a stall', async (t) => {
  for (const [late, stalled] of [
    [HEARTBEAT, 0],
    [HEARTBEAT + 1, HEARTBEAT + 1],
  ] as const) {
    const solo = follower();
    solo.now = HEARTBEAT + late;
    solo.take();
    t.equal(solo.core.explain().stalls.loopMs, stalled);
  }
});

t.test('a height is explained as decided, proposed or unknown', async (t) => {
  const solo = follower(2);
  solo.take(commit(1));
  const heights = [1, 2, 3].map((height) => solo.core.explainHeight(asHeight(height)));
  t.same(
    heights.map(({ stage, candidates }) => [stage, ...candidates.map(({ block }) => block?.proposer)]),
    [['decided'], ['proposed', 0], ['unknown']],
  );
});

t.test('each role says what it waits for, and from whom', async (t) => {
  const waits = ({ core }: CrashSolo) =>
    core.explain().waits.map(({ what, view, missing }) => `${what} in view ${view} from ${missing}`);
  t.same(waits(new CrashSolo(usual)), ['leader in view 0 from 0,1']);
  t.equal(new CrashSolo(usual).core.explain().waits[0]?.since, start);
  t.same(waits(follower(1)), []);
  t.same(waits(candidate()), ['vote in view 8 from 0,1', 'leader in view 8 from 0,1']);
  const solo = leader(1);
  solo.take(holds(0, 2, 1));
  t.same(waits(solo), ['commit in view 8 from 1', 'commit in view 8 from 0,1']);
});

t.test('REQ-1: a follower forwards a bundle to each new leader, and a leader proposes it', async (t) => {
  const solo = follower();
  t.same(solo.take(submit(solo)), ['0: batch']);
  t.same(
    solo.outs.at(-1)?.admissions.map(({ digest }) => digest),
    [bundleOf(solo).digest],
  );
  t.same(solo.wait(HEARTBEAT, leading(1, 2)), ['1: batch']);
  const proposed = ['self: holds 2 in term 2', '0,1: entry 2'];
  t.same(leader().take(heard(0, solo.sent('batch')[0]!)), proposed);
  t.same(leader().take(submit(solo)), proposed, 'a leader forwards nothing');
});

t.test(
  'PBFT-CU-2: a Paxos leader takes a fetched block in place of its own, and proposes its bundle again',
  async (t) => {
    const solo = new CrashSolo(chainOf('multi-paxos'), 0);
    solo.electionAt();
    solo.take(heard(1, solo.sent('promise')[0]!));
    solo.take(submit(solo));
    const { digest } = bundleOf(solo);
    t.equal(solo.core.explainBundle(digest).height, 1);
    solo.fetch(solo.value(1, 1));
    t.same(
      solo.outs.flatMap(({ deliver }) => deliver.map(({ block }) => block.header.proposer)),
      [1],
    );
    t.equal(solo.core.explainBundle(digest).height, 2);
  },
);

t.test(
  'PBFT-CP-1, PBFT-HB-2: a checkpoint is signed at its height, and retransmitted until it is stable',
  async (t) => {
    const solo = follower(4, narrow);
    t.same(solo.take(commit(3)), []);
    t.same(solo.take(commit(4)), ['all: checkpoint']);
    solo.restart();
    t.same(solo.take(), ['all: checkpoint']);
    t.same(solo.take(connected(1)), ['1: checkpoint']);
    t.same(solo.wait(T / 2), ['all: checkpoint']);
    solo.take(heard(1, solo.sent('checkpoint')[0]!));
    t.equal(solo.core.explain().stable, 4);
    t.same(solo.wait(T), []);
  },
);

t.test('PBFT-HB-1, DISK-2, BLK-9: one status in a heartbeat tells of the disk, the log and the clock', async (t) => {
  const solo = follower();
  solo.take({ type: 'disk', isLow: true }, { type: 'retained', lowest: asHeight(3) }, { type: 'wall', aheadMs: 7 });
  solo.take(append(0, 1));
  solo.wait(HEARTBEAT);
  t.equal(solo.sent('status').length, 2);
  t.match(solo.sent('status')[1], { diskLow: true, lowest: 3, time: start + HEARTBEAT + 7 });
});

t.test('BLK-9: a leader whose clock is far off dates its entries by the clocks of the others', async (t) => {
  const solo = candidate();
  const time = asWallTime(start + 3_600_000);
  solo.take(connected(0), connected(1), status(0, { time }), status(1, { time }), vote(0, 2));
  t.equal(solo.sent('append-entries')[0]?.entry?.value.header.time, time);
});

t.test('GEN-1: a replica ignores its own messages, and tolerates a status from outside its epoch', async (t) => {
  const solo = new CrashSolo(usual);
  t.same(solo.take(append(2, 1), connected(1), status(3, { epoch: asEpoch(1) })), []);
  t.same(
    solo.core.explain().peers.map(({ replica, heard }) => [replica, heard]),
    [
      [0, null],
      [1, 'handshake'],
      [3, 'status'],
    ],
  );
});

t.test('bytes that are no keyframe give no core', async (t) => {
  t.ok('refused' in restoreCore(follower().options, text('no keyframe')));
});
