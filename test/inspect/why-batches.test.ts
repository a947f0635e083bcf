// `synod why` names the batch that holds up a block. The lanes of a simulated network fail on purpose.

import t from 'tap';
import { assessHealth } from '../../daemon/inspect/why/health.ts';
import type { Cluster } from '../../lab/sim/world/cluster.ts';
import { asHeight, asMillis, asReplicaId } from '../../protocol/base/types.ts';
import type { AwaitedBatch } from '../../protocol/explanation.ts';
import { CREDIT } from '../support/core/batches.ts';
import { LaneStage } from '../support/core/lane-stage.ts';
import { own, selfReport, T } from '../support/core/why-cluster.ts';

t.setTimeout(0);

type Lie = (id: number, batches: readonly AwaitedBatch[] | undefined) => readonly AwaitedBatch[] | undefined;

/** Returns the causes that a health checker finds in the members' signed reports. */
function causesOf(cluster: Cluster, lie: Lie = (_, batches) => batches) {
  const asked = cluster.nodes.map(({ id, core }) => {
    const explanation = core!.explain();
    return { replica: id, report: selfReport({ ...explanation, batches: lie(id, explanation.batches) }) };
  });
  const names = asked.map(({ replica }) => `node-${replica}`);
  const doubt = { localNode: null, down: [], provenMsAgo: null };
  return assessHealth({ protocol: 'pbft', names, timeoutMs: T, asked, doubt }).causes;
}

/** These members get no batch and no block. */
function starve({ cluster }: LaneStage, members: readonly number[]): void {
  for (const id of members)
    cluster.nodes[id]!.inputFilter = (inputs) =>
      inputs.filter((input) => {
        const message = input.type === 'message' ? input.signed.message : null;
        return message?.kind !== 'block-data' && !(message?.kind === 'batch' && message.bundles.length > 0);
      });
}

/** Returns a network in which the primary has proposed a batch of node-3, which node-1 and node-2 cannot get. */
function withStarvedBackups(): Cluster {
  const stage = new LaneStage(4, []);
  starve(stage, [1, 2]);
  stage.pay(3);
  stage.cluster.run(1.5 * T);
  return stage.cluster;
}

t.test('[WHY-28] the batch, the members that lack it and its owner are named, and nobody is blamed', async (t) => {
  const cluster = withStarvedBackups();
  const causes = causesOf(cluster);
  t.match(causes, [{ code: 'batch-missing', isClaim: false, action: { code: 'look', who: ['node-1', 'node-2'] } }]);
  t.equal(causes.length, 1);
  t.match(
    causes[0]!.words,
    /^block 1 has waited for \d+ ms for the batch [0-9a-f]{8}, which node-1 and node-2 lack; its owner is node-3$/,
  );

  t.match(own(cluster, 1).words, [/which node-1 lacks; its owner is unknown, and the primary node-0 has named it$/]);
  t.match(own(cluster, 0).words, [/which node-1 and node-2 lack; its owner is node-3$/]);
  t.strictSame(
    [0, 1].map((id) => own(cluster, id).causes.length),
    [1, 1],
  );
});

t.test('[WHY-28] an owner that one member names is its claim, and contradicting claims name nobody', async (t) => {
  const cluster = withStarvedBackups();
  const silence: Lie = (id, batches) => (id === 3 ? undefined : batches);
  t.match(causesOf(cluster, silence)[0], { isClaim: false, words: /its owner is node-3 \(according to node-0\)$/ });

  const slander: Lie = (id, batches) => batches?.map((each) => (id === 3 ? { ...each, owner: asReplicaId(0) } : each));
  t.match(causesOf(cluster, slander)[0], {
    isClaim: false,
    words: /its owner is unknown, and the primary node-0 has named it$/,
  });
});

t.test("[WHY-28] an invented batch is its inventor's claim, and the advice is to look at the inventor", async (t) => {
  const { cluster } = new LaneStage(4, []);
  for (const lacking of [[3], [1, 2], []]) {
    const invented = {
      name: 'ab'.repeat(16),
      height: asHeight(1),
      owner: asReplicaId(1),
      lacking: lacking.map(asReplicaId),
      since: asMillis(0),
    };
    const causes = causesOf(cluster, (id) => (id === 3 ? [invented] : undefined));
    t.match(causes, [{ isClaim: true, words: /^node-3 claims that /, action: { code: 'look', who: ['node-3'] } }]);
  }
});

t.test("[WHY-28] a liar's height and age do not become facts beside one honest report", async (t) => {
  const stage = new LaneStage(4, [0]);
  const bait = stage.bait(0, [stage.bundle(2)]);
  stage.plantWants(1, [bait]);
  stage.cluster.run(1.5 * T);

  const wordsWith = (height: number) => {
    const lie = {
      name: bait.name,
      height: asHeight(height),
      owner: null,
      lacking: [asReplicaId(1)],
      since: asMillis(0),
    };
    const causes = causesOf(stage.cluster, (id, batches) => (id === 0 ? [lie] : batches));
    return causes.flatMap(({ code, isClaim, words }) => (code === 'batch-missing' && !isClaim ? words : []));
  };
  t.strictSame(wordsWith(999), []);
  t.match(wordsWith(1), [/^block 1 has waited for \d+ ms /]);
});

t.test('[WHY-28] a due batch that the primary lacks holds up the next block', async (t) => {
  const stage = new LaneStage(4, []);
  starve(stage, [0]);
  stage.pay(3, CREDIT);
  stage.cluster.until(() => stage.stateOf(1).lanes.dueSince !== null, 10 * T);
  stage.cluster.run(T);

  const causes = causesOf(stage.cluster);
  t.match(causes[0], { code: 'batch-missing', isClaim: false, words: /which node-0 lacks; its owner is node-3$/ });
});

t.test('[WHY-28] a batch that reaches too few members is the claim of its owner', async (t) => {
  const stage = new LaneStage(4, []);
  starve(stage, [0, 1, 2]);
  stage.pay(3);
  stage.cluster.run(3 * T);

  const words = /^node-3 claims that .* which node-0, node-1 and node-2 lack; its owner is node-3/;
  t.match(causesOf(stage.cluster), [{ code: 'batch-missing', isClaim: true, words }]);
});

t.test('[WHY-28] a batch beyond the credit holds up its block, although it is here', async (t) => {
  const stage = new LaneStage(4, [0]);
  const bait = stage.bait(0, [stage.bundle(3 * CREDIT)]);
  stage.give([1], [bait]);
  stage.plantWants(1, [bait]);
  stage.cluster.run(T);
  t.match(
    own(stage.cluster, 1).words[0],
    /which has reached too few members for a vote of node-1; its owner is node-0$/,
  );
});
