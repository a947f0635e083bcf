// Faulty members try to make a pass false, so that an honest primary orders a batch that a needed voter cannot get.
// The last tests break the lanes of honest members on purpose, and check what must hold even then.
// Suite: long, split, background.

import t, { type Test } from 'tap';
import { Operators } from '../../../lab/sim/users/operators.ts';
import { asEpoch } from '../../../protocol/base/types.ts';
import type { Input } from '../../../protocol/core.ts';
import { faultsOf } from '../../support/core/cluster-world.ts';
import { type Bait, LaneStage } from '../../support/core/lane-stage.ts';
import { T } from '../../support/core/solo.ts';
import { casesOf } from '../../support/suite.ts';

t.setTimeout(0);

/** In T: the length of an attack, and a little more than the time for which a member keeps an unsettled batch. */
const ATTACK_TIMEOUTS = 40;
const KEPT_TIMEOUTS = 20.4;
/** In T: no payment waits longer under these attacks. Bound 1 would allow 20 T. */
const WAIT_TIMEOUTS_MAX = 3;
const HEAVY_BYTES = 250_000;

/** The liars are the last members, and have never led. */
const withFaultyBackups = (n: number) =>
  new LaneStage(
    n,
    Array.from({ length: faultsOf(n) }, (_, i) => n - 1 - i),
  );

/** The first primary is a liar, and any others are the last members. */
const withFaultyPrimary = (n: number) =>
  new LaneStage(
    n,
    Array.from({ length: faultsOf(n) }, (_, i) => (n - i) % n),
  );

/** The first primary keeps its lane full at a member. `makeExtras` returns batches that go before each set of junk. */
function keepLaneFull(stage: LaneStage, member: number, makeExtras: (set: number) => Bait[] = () => []): void {
  const sets = Array.from({ length: ATTACK_TIMEOUTS / 20 }, (_, set) => [...makeExtras(set), ...stage.junk(0, 4)]);
  stage.plantWants(member, sets.flat());

  // The member drops the previous set at about that time, so the next set comes three times.
  for (const [index, set] of sets.entries())
    for (const early of index === 0 ? [0] : [0.3, 0.15, 0])
      stage.cluster.after(Math.round((0.5 + index * 20.3 - early) * T), () => stage.give([member], set));
}

function resignAfterOneTimeout({ cluster }: LaneStage): void {
  cluster.run(T);
  cluster.nodes[0]!.input({ type: 'transfer-leadership' });
}

/** The last honest members get each batch first, and the others get it when the first have dropped it. */
function giveToStaleHolders(stage: LaneStage): LaneStage {
  const { cluster, honest, liars } = stage;
  const others = honest.slice(0, -liars.length);
  const victims = honest.slice(-liars.length);

  stage.every(T / 2, () => {
    const bait = stage.bait(liars[0]!, [stage.bundle(HEAVY_BYTES)]);
    stage.give(victims, [bait]);
    cluster.after(KEPT_TIMEOUTS * T, () => {
      stage.give(others, [bait]);
      for (const liar of liars.slice(1)) stage.report(liar, honest, { passed: [bait.name] });
    });
  });
  cluster.run(20 * T);
  return stage;
}

/** Each attack returns its stage when the harm begins. */
const attacks: Record<string, (n: number) => LaneStage> = {
  'A67 the backups have long wanted a batch in vain, which the primary then orders'(n) {
    const stage = withFaultyBackups(n);
    const { cluster, honest, liars } = stage;
    const session = stage.newSession();
    const [first, second] = [1, 2].map(() => stage.bundle(2, session));
    const bait = stage.bait(liars[0]!, [second!]);

    // The primary cannot order the batch yet. It reports the batch, and drops it.
    stage.give([0], [bait]);
    cluster.run(23 * T);
    stage.every(4 * T, () => {
      for (const liar of liars) stage.report(liar, honest.slice(1), { held: [bait.name] });
    });
    cluster.submit(0, first!);

    // If the pauses between the wants doubled, the last want would now be forgotten, and the next one far away.
    cluster.run(90 * T);
    stage.give([0], [bait]);
    return stage;
  },

  'A68 the others get each batch just after its first holders have dropped it'(n) {
    return giveToStaleHolders(withFaultyBackups(n));
  },

  "[BUDGET-2] A68 the same, and the relays wait in the victims' sockets, where no other peer sees a queue"(n) {
    const stage = withFaultyBackups(n);
    for (const uplink of stage.cluster.network.uplinks) uplink.bottleneckMs = 5;
    return giveToStaleHolders(stage);
  },

  'A68 the first holders drop the batches when their owner replaces its key, and the others get them then'(n) {
    const stage = withFaultyBackups(n);
    const { cluster, honest, liars } = stage;
    const owner = liars[0]!;
    const baits = Array.from({ length: 40 }, () => stage.bait(owner, [stage.bundle(HEAVY_BYTES)]));
    stage.give(honest.slice(-liars.length), baits);
    cluster.run(T);

    cluster.submit(0, new Operators(cluster).rekey(owner, [owner]));
    cluster.until(() => honest.every((id) => cluster.nodes[id]!.epoch.epoch === 1), 10 * T);
    cluster.run(2 * T);

    const signedAgain = baits.map((bait) => ({ ...bait, message: { ...bait.message, epoch: asEpoch(1) } }));
    stage.give(honest.slice(0, -liars.length), signedAgain);
    for (const liar of liars.slice(1)) stage.report(liar, honest, { passed: baits.map(({ name }) => name) });
    return stage;
  },

  'A69 a former primary keeps its lane full everywhere, and gives each member a bait of its own'(n) {
    const stage = withFaultyPrimary(n);
    const heavy = Array.from({ length: ATTACK_TIMEOUTS / 20 }, () =>
      [1, 2].map(() => stage.bait(0, [stage.bundle(HEAVY_BYTES)])),
    );
    for (const member of stage.honest)
      keepLaneFull(stage, member, (set) => [stage.bait(0, [stage.bundle(2)], 1 + set), ...heavy[set]!]);

    resignAfterOneTimeout(stage);
    return stage;
  },

  'A69 a former primary keeps its lane full at the next one, and the backups time another batch'(n) {
    const stage = withFaultyPrimary(n);
    const [next, ...backups] = stage.honest;
    keepLaneFull(stage, next!);
    stage.cluster.after(2 * T, () => stage.give(backups, [stage.bait(0, [stage.bundle(2)], 1)]));

    resignAfterOneTimeout(stage);
    stage.cluster.run(10 * T);
    return stage;
  },
};

function checkNoHarm(t: Test, stage: LaneStage): void {
  stage.payInTurns(2 * T);
  stage.cluster.run(ATTACK_TIMEOUTS * T - 1);

  t.strictSame([...stage.fallenViews], [], 'no honest primary falls');
  t.ok(stage.longestWait < WAIT_TIMEOUTS_MAX, `a payment waits for ${stage.longestWait} T`);
  t.equal(stage.accusations, 0);
}

for (const n of casesOf([4, 7], [4]))
  for (const [title, attack] of Object.entries(attacks))
    t.test(`[LANE-2] [LANE-4] [LANE-5] ${title}: ${n} members`, async (t) => checkNoHarm(t, attack(n)));

t.test(
  "[LANE-2] A68 two liars delay all passes but the victim's, until the victim would drop the batches",
  async (t) => {
    const stage = withFaultyBackups(7);
    const { cluster, honest } = stage;
    const owner = 6;
    const accomplice = 5;
    const victim = 4;
    const giveAndReportToVictim = (baits: readonly Bait[]) => {
      stage.give(honest, baits);
      stage.report(accomplice, [victim], { held: baits.map(({ name }) => name) });
    };

    // Tiny batches with low numbers go first in the lane, and only the victim hears that the accomplice holds them.
    const expired = stage.newSession().bundle([Uint8Array.of(0)], { validUntil: 0 });
    const delayTimeouts = 24;
    for (let turn = 0; turn < 2 * delayTimeouts; turn++)
      cluster.after((turn * T) / 2, () => giveAndReportToVictim([stage.bait(owner, [expired], 1 + turn)]));
    cluster.run(T / 2);

    const pile = Array.from({ length: 40 }, () => stage.bait(owner, [stage.bundle(HEAVY_BYTES)]));
    giveAndReportToVictim(pile);
    cluster.run((delayTimeouts - 1) * T);

    stage.report(accomplice, honest, { passed: pile.map(({ name }) => name) });
    checkNoHarm(t, stage);
  },
);

t.test('[LANE-5] A68 two liars make each batch next in its lane for a moment, while the victim holds it', async (t) => {
  const stage = withFaultyBackups(7);
  const { cluster, honest, liars } = stage;
  const owner = 6;
  const accomplice = 5;
  const victim = 4;
  const silent = [2, 3];
  const namesOf = (baits: readonly Bait[]) => baits.map(({ name }) => name);
  /** The member wants the batches, if an honest member has reported them too. So they need no room of their owner. */
  const giveAsWanted = (member: number, baits: readonly Bait[]) => {
    for (const liar of liars) stage.report(liar, [member], { held: namesOf(baits) });
    cluster.after(10, () => stage.give([member], baits));
  };
  const giveOneShare = (member: number) => {
    const junk = stage.junk(owner, 1);
    stage.give([member], junk);
    return junk;
  };

  const oldJunk = [0, 1].map(giveOneShare);
  cluster.run(20.5 * T);
  const pile = Array.from({ length: 40 }, () => stage.bait(owner, [stage.bundle(HEAVY_BYTES)]));
  stage.give([victim], pile);
  cluster.run(0.7 * T);

  // Two members get four shares of junk each. They report nothing of the lane until the victim has dropped the pile.
  const junk = [0, 1, 2, 3].map(giveOneShare);
  cluster.run(T / 2);
  giveAsWanted(2, [...junk[3]!, ...junk[0]!, ...oldJunk[0]!]);
  giveAsWanted(3, [...junk[2]!, ...junk[1]!, ...oldJunk[1]!]);
  cluster.run(12.8 * T);

  for (const member of [...silent, 1]) {
    giveAsWanted(member, pile);
    cluster.run(T / 2);
  }
  giveAsWanted(0, pile.toReversed());
  cluster.run(6.3 * T);

  stage.report(accomplice, silent, { held: namesOf(pile) });
  cluster.run(0.4 * T);
  stage.report(accomplice, honest, { passed: namesOf(pile) });
  checkNoHarm(t, stage);
});

t.test('[LANE-2] [LANE-4] an owner relays a lost batch, although two liars go on reporting it', async (t) => {
  const stage = withFaultyBackups(7);
  const { cluster, liars } = stage;
  const owner = 3;
  const witness = 4;
  const others = [0, 1, 2];

  stage.pay(owner);
  cluster.run(2);
  const held = [...stage.stateOf(owner).lanes.all[owner]!.names];
  stage.hideReports(held);

  // The connections to three members break while the batch is on its way.
  cluster.network.partition = [
    [...others, witness, ...liars],
    [owner, witness, ...liars],
  ];
  for (const id of others) cluster.disconnect(owner, id);
  cluster.run(0.4 * T);
  cluster.network.partition = null;
  for (const id of others) cluster.connect(owner, id);
  t.notOk(
    others.some((id) => stage.stateOf(id).lanes.held.has(held[0]!)),
    'the batch was lost',
  );

  stage.every(4 * T, () => {
    for (const liar of liars) stage.report(liar, [owner, witness], { held });
  });
  checkNoHarm(t, stage);
});

t.test('[LANE-4] an owner relays a lost batch twice, although a withheld lane always needs relays', async (t) => {
  const stage = withFaultyBackups(4);
  const { cluster } = stage;
  const owner = 2;
  stage.every(T, () => stage.give([owner], [stage.bait(3, [stage.bundle(HEAVY_BYTES)])]));
  stage.every(T, () => stage.report(3, stage.honest, { held: stage.stateOf(owner).lanes.all[3]!.names }));
  cluster.run(8 * T);

  cluster.network.partition = [[0, 1, 3]];
  stage.pay(owner);
  cluster.run(T / 2);
  cluster.network.partition = null;

  // The first relay to each peer is lost too.
  const unserved = new Set(stage.honest);
  cluster.network.intercepts = (from, to, { message, sender }) =>
    from === owner && sender === owner && message.kind === 'batch' && message.bundles.length > 0 && unserved.delete(to);

  // So the owner cannot tell by the number of holders that the batch is lost.
  const held = [...stage.stateOf(owner).lanes.all[owner]!.names];
  stage.every(T, () => stage.report(3, [owner], { held }));
  cluster.run(24 * T);
  t.ok(stage.longestWait < 16, `the payment waits for ${stage.longestWait} T`);
});

t.test('[EPO-22] a batch that arrives while the last block of an epoch is written is not lost', async (t) => {
  const stage = new LaneStage(4, []);
  const { cluster } = stage;
  cluster.faults = { ...cluster.faults, writeMs: [20, 20] };
  cluster.submit(0, new Operators(cluster).rekey(3, [3]));

  // Only node-2 is still in the epoch.
  cluster.network.intercepts = (_from, to, { message }) => to === 2 && message.kind === 'commit';
  cluster.until(() => [0, 1].every((id) => cluster.height(id) === 1), T);
  const bundle = stage.bundle(200);
  cluster.submit(2, bundle);
  cluster.run(T / 2);

  const holds = (id: number) =>
    [...stage.stateOf(id).lanes.held.values()].some(
      ({ bundles }) => String(bundles[0]!.digest) === String(bundle.digest),
    );
  t.strictSame([0, 1].map(holds), [true, true]);
});

// ---- lanes that fail ------------------------------------------------------------------------------------------------

const isBatch = (input: Input): boolean =>
  input.type === 'message' && input.signed.kind === 'batch' && input.signed.message.bundles.length > 0;

function refuseAllBatches({ cluster }: LaneStage, members: readonly number[]): void {
  for (const id of members) cluster.nodes[id]!.inputFilter = (inputs) => inputs.filter((input) => !isBatch(input));
}

const sabotages: Record<string, (stage: LaneStage) => void> = {
  'refuse every batch': (stage) => refuseAllBatches(stage, stage.honest),
  'report nothing': ({ cluster }) => {
    cluster.tamper = (_from, _to, message) => {
      if (message.kind !== 'status' || message.report === undefined) return message;
      return { ...message, report: { ...message.report, held: [], passed: [], wanted: [] } };
    };
  },
};

for (const [title, sabotage] of Object.entries(sabotages))
  t.test(`[LANE-14] a removal is decided within bound 1, although all lanes ${title}`, async (t) => {
    const stage = new LaneStage(5, []);
    const { cluster } = stage;
    sabotage(stage);
    stage.payInTurns(T, 100_000);
    cluster.run(10 * T);

    const removal = new Operators(cluster).remove(4);
    for (const id of stage.honest) cluster.submit(id, removal);
    t.ok(cluster.until(() => cluster.latestEpoch.epoch > 0, 20 * T));
  });

t.test('[LANE-12] small blocks survive backups that refuse every batch', async (t) => {
  const stage = new LaneStage(4, []);
  refuseAllBatches(stage, [1, 2, 3]);
  stage.every(T, () => stage.pay(0));
  stage.cluster.run(ATTACK_TIMEOUTS * T);

  t.strictSame([...stage.fallenViews], []);
  t.ok(stage.longestWait < 20, `a payment waits for ${stage.longestWait} T`);
});
