// `synod why` counts the members that vote, not those that answer. Tests withheld votes, quarantine, a wrong clock and
// a primary that proposes two blocks, in virtual time. The diagnosis must name exactly the injected faults.
// Suite: long, background.

import t from 'tap';
import { SimClient } from '../../lab/sim/users/clients.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import { fair } from '../../lab/sim/world/network.ts';
import { asReplicaId } from '../../protocol/base/types.ts';
import type { ReplicaMessage } from '../../protocol/wire/replica-messages.ts';
import { heard, Solo, vote } from '../support/core/solo.ts';
import { begin, codesOf, give, network, order, own, T } from '../support/core/why-cluster.ts';
import { LIES, lieIn } from '../support/liars.ts';
import { wipe } from '../support/readmission.ts';

t.setTimeout(0);

const HOUR = 3_600_000;

/** Orders blocks with pauses between them. Some replicas need not decide. */
function orderMany(
  cluster: Cluster,
  client: SimClient,
  { count = 12, pause = 50, but = [] as number[] } = {},
): boolean {
  const ids = cluster.live().filter((id) => !but.includes(id));
  for (let i = 0; i < count; i++) {
    if (!order(cluster, client, ids, 4 * T)) return false;
    cluster.run(pause);
  }
  return true;
}

/** Returns the diagnoses: of the whole cluster, then of each replica in `ids`. */
const said = (cluster: Cluster, ids = cluster.live()) => [
  ...network(cluster).causes.map(({ cause }) => cause),
  ...ids.flatMap((id) => own(cluster, id).causes),
];

/** Drops this replica's votes of these kinds. */
const withholds = (cluster: Cluster, id: number, kinds: readonly ReplicaMessage['kind'][]) => {
  cluster.tamper = (from, _, message) => (from === id && kinds.includes(message.kind) ? null : message);
};

t.test('all vote: how many more may fail, idle and under load', async (t) => {
  for (const [n, mayFail] of [
    [4, 1],
    [7, 2],
  ] as const) {
    const { cluster, client } = begin({ n });
    for (const pause of [0, 50, 2 * T]) {
      t.ok(orderMany(cluster, client, { pause }));
      t.strictSame(codesOf(said(cluster)), [], `n = ${n}, pauses of ${pause} ms`);
      t.match(network(cluster).margin, { members: n, mayFail, votesCounted: true });
      for (const id of cluster.live()) t.equal(own(cluster, id).margin.voting.length, n);
    }
    cluster.run(T);
    for (const { votes } of cluster.nodes[0]!.core!.explain().peers)
      t.ok(votes!.of >= 8 && votes!.heard === votes!.of, `n = ${n}: ${JSON.stringify(votes)}`);
  }
});

t.test('a connected member that does not vote is named, and no further one may fail', async (t) => {
  for (const [kinds, pause] of [
    [['prepare', 'commit'], 0],
    [['prepare'], 50],
    [['commit'], 2 * T],
  ] as const) {
    const { cluster, client } = begin();
    const name = `${kinds}, pauses of ${pause} ms`;
    withholds(cluster, 2, kinds);
    t.ok(orderMany(cluster, client, { count: pause === 0 ? 60 : 6, pause }), name);
    cluster.run(2 * T);
    t.strictSame(network(cluster).codes, ['not-voting 2'], name);
    t.match(network(cluster).words[0], /^node-2 answers and does not vote for [\d.]+ s$/);
    t.match(network(cluster), { margin: { voting: [0, 1, 3], mayFail: 0 }, action: { code: 'look', who: [2] } });
    for (const id of [0, 1, 3])
      t.match(own(cluster, id), { causes: [{ code: 'not-voting', who: [2] }], ready: true, margin: { mayFail: 0 } });
    cluster.run(20 * T);
    t.strictSame(network(cluster).codes, ['not-voting 2'], `${name}: also when nobody votes any more`);
    cluster.tamper = null;
    t.ok(orderMany(cluster, client));
    cluster.run(2 * T);
    t.strictSame(codesOf(said(cluster)), [], `${name}: and it is over with its first votes`);
  }
});

t.test('some are down and some do not vote: they alone are named, at every moment, and counted', async (t) => {
  for (let seed = 1; seed <= 4; seed++) {
    const n = seed % 4 === 0 ? 4 : 7;
    const { cluster, client } = begin({ n, seed });
    const faulty = [...cluster.nodes.keys()]
      .sort(() => cluster.random.next() - 0.5)
      .slice(0, n === 4 ? 1 : 1 + (seed % 2));
    const mute = faulty.filter((_, i) => (seed + i) % 3 !== 0).sort();
    const down = faulty.filter((id) => !mute.includes(id));
    cluster.tamper = (from, _, message) =>
      mute.includes(from) && (message.kind === 'prepare' || message.kind === 'commit') ? null : message;
    for (const id of down) cluster.crash(id);
    const named = new Set<number>();
    for (let at = 0; at < 200; at++) {
      if (at % 5 === 0) give(cluster, client);
      cluster.run(37);
      for (const { code, who } of said(cluster)) if (code !== 'catching-up') for (const id of who) named.add(id);
    }
    const name = `seed ${seed}, n = ${n}: ${mute} mute, ${down} down`;
    t.strictSame([...named].sort(), [...faulty].sort(), name);
    const expected = [
      ...(down.length > 0 ? [`member-away ${down}`] : []),
      ...(mute.length > 0 ? [`not-voting ${mute}`] : []),
    ];
    t.strictSame(network(cluster).codes, expected, name);
    t.equal(network(cluster).margin.mayFail, (n - 1) / 3 - faulty.length, name);
  }
});

t.test('votes that always arrive late still count', async (t) => {
  for (const n of [4, 7]) {
    const { cluster, client } = begin({ n });
    for (const id of cluster.live()) if (id !== 2) cluster.setWeather(2, id, { ...fair, delayMs: 60 });
    for (const pause of [0, 50]) {
      t.ok(orderMany(cluster, client, { count: 30, pause, but: [2] }));
      cluster.run(T);
      t.strictSame(codesOf(said(cluster)), [], `n = ${n}`);
      t.equal(own(cluster, 0).margin.voting.length, n);
    }
  }
});

t.test('a member that was down and is back is not blamed for what it missed, however quiet it is', async (t) => {
  for (let seed = 1; seed <= 5; seed++) {
    const { cluster, client } = begin({ seed, parameters: { window: 2 } });
    const id = seed % 4;
    cluster.crash(id);
    t.ok(orderMany(cluster, client, { count: 2 + 3 * seed }));
    cluster.boot(id);
    // Some blocks while it catches up, then silence.
    for (let i = 0; i < seed % 5; i++) {
      give(cluster, client);
      cluster.run(20);
    }
    cluster.run(30 * T);
    t.strictSame(codesOf(said(cluster)), [], `seed ${seed}`);
  }
});

t.test('without a quorum a replica still counts itself', async (t) => {
  const { cluster } = begin();
  cluster.tamper = (from, _, message) => (from < 2 ? message : null);
  cluster.run(4 * T);
  t.match(own(cluster, 0), { causes: [{ code: 'no-quorum' }], margin: { voting: [0, 1], mayFail: 0 } });
});

t.test('a member in quarantine is not hidden from the others', async (t) => {
  const { cluster, client } = begin();
  t.ok(orderMany(cluster, client));
  wipe(cluster, 3);
  cluster.run(10 * T);
  t.equal(own(cluster, 3).state, 'quarantine', 'nothing is ordered that would end it');
  t.strictSame(network(cluster).codes, ['quarantine 3']);
  t.match(network(cluster).margin, { voting: [0, 1, 2], mayFail: 0 });
  for (const id of [0, 1, 2]) {
    t.strictSame(codesOf(own(cluster, id).causes), ['not-voting 3'], `node-${id} alone`);
    t.equal(own(cluster, id).margin.mayFail, 0);
  }
});

t.test('a wrong clock is named, and its owner counted by its votes', async (t) => {
  for (const offsetMs of [-HOUR, HOUR]) {
    const { cluster, client } = begin();
    cluster.nodes[2]!.clock.offsetMs = offsetMs;
    t.ok(orderMany(cluster, client, { count: 20 }));
    cluster.run(T);
    t.strictSame(network(cluster).codes, ['clock-off 2']);
    const { margin } = network(cluster);
    const votes = cluster.nodes[0]!.core!.explain().peers.find(({ replica }) => replica === 2)!.votes!;
    t.equal(margin.mayFail, votes.heard === votes.of ? 1 : 0, JSON.stringify(votes));
  }
});

t.test('a primary that proposes two blocks: it alone is named, before there is proof and afterwards', async (t) => {
  for (const n of [4, 7])
    for (let seed = 1; seed <= 2; seed++) {
      const cluster = new Cluster({ n, seed });
      const client = new SimClient(cluster.genesis, 'alice');
      let lying = false;
      // The primary lies from its first block on, because its lies must extend the chain.
      lieIn(cluster, 0, (world) => {
        const liar = LIES.equivocates(world);
        return { says: (to, message) => (lying ? (liar.says?.(to, message) ?? null) : message) };
      });
      cluster.run(20);
      t.ok(order(cluster, client));
      lying = true;
      cluster.byzantine.add(0);
      const honest = cluster.live().filter((id) => id !== 0);
      const named = new Set<number>();
      give(cluster, client);
      for (let at = 0; at < 20 * T; at += 61) {
        if (at % 5 === 0 && at < 10 * T) give(cluster, client, honest);
        cluster.run(37);
        for (const { code, who } of said(cluster, honest))
          if (code !== 'catching-up' && code !== 'view-change') for (const id of who) named.add(id);
      }
      t.strictSame([...named], [0], `n = ${n}, seed ${seed}`);
      t.strictSame(network(cluster).codes, ['proven-faulty 0'], `n = ${n}, seed ${seed}: in the end`);
      t.match(network(cluster).action, { code: 'replace', who: [0], count: 1 });
      t.equal(network(cluster).margin.mayFail, n === 4 ? 0 : 1);
      if (n === 7 || seed > 1) continue;
      const rest = [1, 2, 3];
      for (const partition of [
        [[0, 1, 2], rest],
        [[0], rest],
      ]) {
        cluster.partition = partition;
        cluster.run(3 * T);
        t.strictSame(network(cluster).codes, ['proven-faulty 0'], 'its peers do not talk to it');
      }
      cluster.crash(0);
      t.strictSame(network(cluster).codes, ['proven-faulty 0'], 'it is away');
      cluster.crash(1);
      cluster.run(T);
      t.strictSame(network(cluster).codes, ['no-quorum 0,1', 'proven-faulty 0'], 'nothing is ordered');
    }
});

t.test('[LOOP-1] a vote that only this count needs is wanted once, and is not urgent', async (t) => {
  const solo = new Solo().connect();
  const block = solo.block();
  const commit = vote('commit', block);
  const wants = (message: typeof commit, sender: number) => solo.core.isWorthVerifying(message, asReplicaId(sender));
  solo.step(heard(0, { kind: 'pre-prepare', epoch: commit.epoch, view: commit.view, block }));
  solo.all(heard(1, vote('prepare', block)), heard(2, vote('prepare', block)));
  solo.all(heard(0, commit), heard(1, commit));
  t.equal(solo.core.explain().height, 1, 'decided without the last one');
  t.ok(wants(commit, 2));
  t.notOk(solo.core.needsStepNow(commit, asReplicaId(2), new Set()));
  t.ok(wants(commit, 2), 'who asks changes nothing');
  solo.step(heard(2, commit));
  t.notOk(wants(commit, 2), 'it is heard');
  t.notOk(wants(commit, 1), 'and so are the others');
});
