// The PBFT core as a whole: determinism, keyframes, its status, the borders of its epoch, and clusters of each size.

import t from 'tap';
import { native } from '../../../crypto/native.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import {
  asEpoch,
  asHeight,
  asMillis,
  asReplicaId,
  asView,
  asWallTime,
  type Millis,
} from '../../../protocol/base/types.ts';
import { Pbft } from '../../../protocol/pbft/pbft.ts';
import { begin, orders } from '../../support/core/cluster-world.ts';
import { adding, controlFor, EpochWorld, start } from '../../support/core/epoch-world.ts';
import { give, proposals, replica, votes, wants } from '../../support/core/pbft-kit.ts';
import {
  codes,
  heard,
  type Out,
  proposal,
  Solo,
  type Step,
  small,
  T,
  text,
  viewChange,
  vote,
} from '../../support/core/solo.ts';

t.setTimeout(0);

t.test(
  'EPO-12: a core sends nothing after the decision that ends its epoch, even if that contradicts its chain',
  async (t) => {
    const world = new EpochWorld();
    const control = controlFor(world.epoch, { changes: [adding('e')], by: ['a', 'b', 'c'], joins: { e: 0 } });
    const end = world.decide(world.bundle(control));
    const beside = new EpochWorld();
    const rival = beside.decide(beside.bundle('x'));
    const options = { genesis: world.genesis, self: asReplicaId(3), crypto: native };
    const core = new Pbft(options, { log: null, guard: { view: asView(0), led: null, lock: null } }, asMillis(start));
    core.step([...proposals([rival]), ...votes('commit', end)], asMillis(start));
    const out = core.step([give(end)], asMillis(start + 100));
    t.strictSame([out.ended?.next.epoch, out.pledges, out.send], [1, [], []]);
    t.notOk(core.isWorthVerifying(viewChange(1), asReplicaId(1)));
  },
);

t.test('[EPO-13] a message of another epoch is ignored, except for the height in a status', async (t) => {
  const solo = new Solo().connect();
  const other = { ...proposal(solo.block()), epoch: asEpoch(1) };
  t.notOk(solo.core.isWorthVerifying(other, asReplicaId(0)), 'not even looked at');
  t.strictSame(codes(solo.hear(0, other)), [], 'whoever is ahead has done nothing wrong');
  t.strictSame(solo.prepares(), []);
  const status = { ...solo.status(), epoch: asEpoch(1), view: asView(7), height: asHeight(90), stable: asHeight(64) };
  t.ok(solo.core.isWorthVerifying(status, asReplicaId(0)));
  solo.hear(0, status);
  const { peers } = solo.core.explain();
  t.match(peers[0], { replica: 0, height: 90, view: 0 }, 'its views mean nothing here');
  t.equal(solo.core.explain().view, 0);
});

t.test('EPO-13, PBFT-P-1: a vote of another epoch counts for nothing, nor does its own from the network', async (t) => {
  const solo = replica();
  const prepare = vote('prepare', solo.block());
  const foreign = { ...prepare, epoch: asEpoch(1) };
  t.strictSame(
    [foreign, solo.status({ epoch: asEpoch(1) }), { kind: 'fetch-checkpoint' } as const].map((each) =>
      wants(solo, each),
    ),
    [false, true, true],
  );
  solo.all(heard(1, foreign), heard(3, prepare));
  t.strictSame(solo.core.explainHeight(asHeight(1)).candidates, []);
  t.strictSame(
    solo.core.explain().peers.map(({ height }) => height),
    [0, 0, 0],
  );
});

t.test('GEN-2: the same inputs give the same outputs', async (t) => {
  const run = () => {
    const outs: Out[] = [];
    const solo = new Solo({ parameters: small });
    const step = solo.core.step.bind(solo.core);
    solo.core.step = (inputs: readonly Step[], now: Millis) => {
      const out = step(inputs, now);
      outs.push(out);
      return out;
    };
    solo.connect();
    for (let i = 0; i < 5; i++) solo.decide(solo.block());
    solo.wait(2 * T, { alive: [1] });
    solo.hear(1, solo.newView(1));
    solo.wait(T);
    return outs;
  };
  t.strictSame(run(), run());
});

t.test('GEN-2: the same seed gives the same trace', async (t) => {
  const run = (seed: number) => {
    const { cluster, client } = begin({ seed, parameters: { checkpointInterval: 16 } });
    cluster.faults = { delayMs: [1, 30], loss: 0.05, repeat: 0.05, writeMs: [1, 9] };
    for (let i = 0; i < 20; i++) {
      orders(cluster, client, { ms: 5_000 });
      if (i === 8) cluster.crash(0);
      if (i === 12) cluster.boot(0);
    }
    return cluster.trace.digest();
  };
  t.equal(run(5), run(5));
  t.not(run(5), run(6));
});

t.test('BLK-9: statuses tell the clocks of the others', async (t) => {
  const solo = replica();
  solo.all(...solo.others.map((id) => heard(id, solo.status({ time: asWallTime(solo.now - 70) }))));
  t.equal(solo.core.explain().clock?.offMs, 70);
});

t.test('a restored core has the same keyframe, and other bytes give no core', async (t) => {
  const { core, genesis } = replica();
  const options = { genesis, self: asReplicaId(3), crypto: native };
  const restored = Pbft.restore(options, core.encodeKeyframe());
  t.ok(restored instanceof Pbft && Buffer.from(restored.encodeKeyframe()).equals(core.encodeKeyframe()));
  t.notOk(Pbft.restore(options, text('no keyframe')) instanceof Pbft);
});

t.test('PBFT-Q-1, PBFT-C-2: clusters of each size go on without f, and stop without one more', async (t) => {
  for (const n of [4, 5, 6, 7, 8]) {
    const { f } = byzantineQuorums(n);
    const { cluster, client } = begin({ n });
    // Pick the last replicas, which will not be primary soon.
    for (let id = n - f; id < n; id++) cluster.crash(id);
    t.ok(orders(cluster, client, { at: 1 }), `n = ${n} without ${f}`);
    const { quorum } = byzantineQuorums(n);
    const spare = n - f - quorum;
    for (let i = 0; i <= spare; i++) cluster.crash(n - f - 1 - i);
    t.notOk(orders(cluster, client, { at: 1, ms: 6 * T }), `n = ${n} with q - 1`);
  }
});
