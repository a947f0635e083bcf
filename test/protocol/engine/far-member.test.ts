// Catch-up over long and thin links, in virtual time.
// Suite: long, background.

import t from 'tap';
import { toHex } from '../../../crypto/bytes.ts';
import { reportSchema } from '../../../daemon/inspect/why/schema.ts';
import { Random } from '../../../lab/sim/random.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { OpenLoad } from '../../../lab/sim/users/open-load.ts';
import { Cluster, calm } from '../../../lab/sim/world/cluster.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import { OpenRequests } from '../../../protocol/base/requests.ts';
import { asHeight, asMillis, asReplicaId } from '../../../protocol/base/types.ts';
import type { FetchBlocks } from '../../../protocol/wire/replica-messages.ts';
import { overload } from '../../support/core/overload.ts';
import { fetches, proposals, replica, votes } from '../../support/core/pbft-kit.ts';
import { heard, history, type Out, type Solo, sentKinds, T } from '../../support/core/solo.ts';

t.setTimeout(0);

const FAR = 3;

/**
 * Returns a busy cluster whose member FAR has missed `missed` blocks and has just started.
 * `fetched` counts the bytes of its answers.
 */
function returning({
  oneWayMs = 0,
  answerMs = 0,
  everyMs = 10,
  bytes = 1,
  missed = 0,
  retain = Infinity,
  bytesPerMs = Infinity,
}) {
  const cluster = new Cluster({ history: false });
  cluster.faults = { ...calm, delayMs: [1, 1], writeMs: [1, 1], inOrder: bytesPerMs === Infinity };
  const send = cluster.network.send.bind(cluster.network);
  const fetched = { bytes: 0, requests: 0 };
  cluster.network.send = (from, to, signed) => {
    if (signed.message.kind === 'blocks') fetched.bytes += signed.payload.length;
    if (signed.message.kind === 'fetch-blocks') fetched.requests += 1;
    const delayMs = (from === FAR || to === FAR ? oneWayMs : 0) + (signed.message.kind === 'blocks' ? answerMs : 0);
    cluster.after(delayMs, () => send(from, to, signed));
  };
  for (const { disk } of cluster.nodes) disk.retain = retain;
  cluster.crash(FAR);
  const client = new SimClient(cluster.genesis, 'alice', 1, standInKey('alice'));
  const work = () => {
    cluster.submit(0, client.bundle([new Uint8Array(bytes)], { validUntil: cluster.chain.size + 3_000 }));
    cluster.after(everyMs, work);
  };
  work();
  cluster.until(() => cluster.chain.size >= missed, 60_000);
  for (const uplink of cluster.network.uplinks) uplink.bytesPerMs = bytesPerMs;
  cluster.boot(FAR);
  return { cluster, fetched };
}

t.test(
  '[PBFT-CU-8] [LOG-20] 300 ms away, at 100 blocks a second: the member returns, and then needs no fetches',
  async (t) => {
    const { cluster, fetched } = returning({ oneWayMs: 150, retain: 8, missed: 80 });
    cluster.run(3_500);
    const { requests } = fetched;
    cluster.run(500);
    t.equal(fetched.requests, requests);
    t.ok(cluster.chain.size - cluster.height(FAR) < 20, 'only the delay of its link is left');
    t.equal(cluster.nodes[FAR]!.disk.gaps.length, 0);
  },
);

t.test('[PACE-1] at any distance, the explanation has the shape that the reader of a report accepts', async (t) => {
  for (const oneWayMs of [43, 60, 87, 174]) {
    const cluster = new Cluster({ history: false });
    cluster.network.distanceMs = () => oneWayMs;
    new OpenLoad(cluster, {
      members: [1, 2],
      bundlesPerSecond: 4,
      bytes: 9,
      key: standInKey('a'),
      random: new Random(1),
    });
    const problems = new Set<string>();
    const look = () => {
      for (const { core } of cluster.nodes) {
        const explanation = core!.explain(); // none crashes
        const { error } = reportSchema.shape.explanation.safeParse({ ...explanation, hash: toHex(explanation.hash) });
        for (const { path } of error?.issues ?? []) problems.add(path.join('.'));
      }
      cluster.after(100, look);
    };
    look();
    cluster.run(5_000);
    t.same([...problems], [], `${oneWayMs} ms`);
  }
});

t.test('[LINK-20] [LINK-21] at 5 Mbit/s little is fetched twice, and ordering goes on', async (t) => {
  const bytes = 20_000;
  const missed = 60;
  const { cluster, fetched } = returning({ bytes, missed, everyMs: 250, bytesPerMs: 625 });
  const since = cluster.now;
  t.ok(cluster.until(() => cluster.height(FAR) >= cluster.chain.size, 4_000));
  t.ok(fetched.bytes < 1.1 * bytes * cluster.chain.size, `${fetched.bytes} bytes`);
  t.ok(cluster.chain.size - missed >= (cluster.now - since) / 250 - 2);
  t.equal(cluster.viewChanges, 0);
});

t.test(
  '[LINK-21] if every answer misses the first deadline, the member returns, and fetches little twice',
  async (t) => {
    const bytes = 5_000;
    for (const answerMs of [1_500, 3_500]) {
      const { cluster, fetched } = returning({ bytes, missed: 150, everyMs: 250, answerMs });
      t.ok(
        cluster.until(() => cluster.height(FAR) >= 150, 8 * answerMs),
        `${answerMs} ms`,
      );
      t.ok(fetched.bytes < 2 * bytes * cluster.chain.size, `${fetched.bytes} bytes`);
    }
  },
);

/**
 * Returns the bytes that member FAR fetches for blocks of these sizes, if all its peers share one link of 1 Mbit/s.
 * The liar answers each request at once, with no blocks.
 */
function fetchedOnThinLink(sizes: readonly number[], liar?: number): number {
  const cluster = new Cluster({ history: false, checksMessages: false, parameters: { uplinkMbit: 1_000 } });
  cluster.faults = { ...calm, delayMs: [1, 1], writeMs: [1, 1], inOrder: true };
  cluster.crash(FAR);
  const client = new SimClient(cluster.genesis, 'alice', 1, standInKey('alice'));
  for (const size of sizes) {
    const bundle = () => client.bundle([new Uint8Array(size / 4), new Uint8Array(size / 4)], { validUntil: 3_000 });
    for (const each of [bundle(), bundle()]) cluster.submit(0, each);
    cluster.run(30);
  }
  cluster.run(T);
  if (liar !== undefined) cluster.byzantine.add(liar);
  cluster.tamper = (from, _, message) =>
    from === liar && message.kind === 'blocks' ? { ...message, blocks: [], tail: null } : message;

  const send = cluster.network.send.bind(cluster.network);
  let freeAt = 0;
  let fetched = 0;
  cluster.network.send = (from, to, signed) => {
    let delayMs = from === FAR || to === FAR ? 175 : 0;
    if (to === FAR && from !== liar && ['blocks', 'block-data'].includes(signed.message.kind)) {
      fetched += signed.payload.length;
      freeAt = Math.max(freeAt, cluster.now) + Math.ceil(signed.payload.length / 125);
      delayMs += freeAt - cluster.now;
    }
    cluster.after(delayMs, () => send(from, to, signed));
  };
  cluster.boot(FAR);
  const isLevel = cluster.until(() => cluster.height(FAR) >= cluster.height(0), 200_000);
  return isLevel ? fetched : Infinity;
}

t.test('[LINK-21] at 1 Mbit/s and 350 ms, a member fetches at most twice a backlog of 10 MB', async (t) => {
  const full = Array<number>(20).fill(520_000);
  const mixed = Array.from({ length: 7 }, () => [...Array<number>(30).fill(2_000), ...full.slice(0, 3)]).flat();
  for (const sizes of [full, mixed]) {
    const ratio = fetchedOnThinLink(sizes) / sizes.reduce((sum, size) => sum + size);
    t.ok(ratio <= 2, `${ratio.toFixed(2)} times ${sizes.length} blocks`);
  }
});

t.test("[LINK-21] a liar's fast, empty answers do not undo the doubling", async (t) => {
  const ratio = fetchedOnThinLink(Array<number>(20).fill(520_000), 2) / (20 * 520_000);
  t.ok(ratio <= 2, `${ratio.toFixed(2)} times the blocks`);
});

const BYTES = 250_000;
const half = new Uint8Array(BYTES / 2);
const large = (solo: Solo) => solo.block({ bundles: [solo.client.bundle([half, half])] });
const rangesOf = (out: Out) =>
  sentKinds(out, 'fetch-blocks').map(({ to, message }) => ({ ...(message as FetchBlocks), peer: Number(to) }));

t.test('[LINK-21] after a large block, the next one gets time to arrive, and so does its answer', async (t) => {
  const solo = replica();
  solo.decide(large(solo));
  const next = large(solo);
  const ahead = { height: asHeight(2) };
  t.same(rangesOf(solo.wait(400, { ahead })), [], 'the proposal may be in transit');
  const [first] = rangesOf(solo.wait(200, { ahead }));
  t.match(first, { from: 2, to: 2 });
  t.same(rangesOf(solo.wait(3 * T, { ahead })), []);
  t.equal(rangesOf(solo.wait(2 * T, { ahead })).length, 1, 'then another peer is asked');
  const blocks = [{ block: next, certificate: solo.certificate('commit', next) }];
  t.equal(solo.hear(first!.peer, { kind: 'blocks', blocks, tail: null }).deliver.length, 1, 'a late answer counts');
});

t.test('[LINK-21] the same holds for a block that is fetched by its hash', async (t) => {
  const solo = replica();
  solo.decide(large(solo));
  t.same(fetches(solo.all(...votes('prepare', large(solo)))), []);
  t.same(fetches(solo.wait(T / 2)), [2]);
  t.same(fetches(solo.wait(T)), []);
  t.same(fetches(solo.wait(T / 2)), [2]);
});

/** Returns a replica that lacks 200 blocks, and a function that makes the answer to one of its requests. */
function lagging() {
  const solo = replica();
  const blocks = history(solo, 200);
  const answer = ({ peer, from, to }: ReturnType<typeof rangesOf>[number], most = Infinity) => {
    const some = blocks.slice(from - 1, Math.min(to, from - 1 + most));
    const certified = some.map((block) => ({ block, certificate: solo.certificate('commit', block) }));
    return heard(peer, { kind: 'blocks', blocks: certified, tail: null });
  };
  return { solo, answer };
}

t.test('[PBFT-CU-8] ranges are requested from several peers at once, and are decided in order', async (t) => {
  const { solo, answer } = lagging();
  const probes = rangesOf(solo.wait(50, { ahead: { height: asHeight(200) } }));
  t.equal(probes.length, 1, 'the size of the blocks is not known yet');
  const [lowest, ...higher] = rangesOf(solo.all(answer(probes[0]!)));
  t.equal(new Set([lowest!, ...higher].map(({ peer }) => peer)).size, 3);
  t.equal(solo.all(...higher.map((range) => answer(range))).deliver.length, 0);
  const [rest] = rangesOf(solo.all(answer(lowest!, 1)));
  t.match(rest, { from: lowest!.from + 1, to: lowest!.to }, 'a short answer leaves a hole');
  solo.all(answer(rest!));
  t.equal(solo.core.explain().height, Math.min(200, higher.at(-1)!.to));
});

t.test('[PBFT-CU-10] a slow request is repeated at one idle peer in each T, and either answer counts', async (t) => {
  const { solo, answer } = lagging();
  const ahead = { height: asHeight(200) };
  const [probe] = rangesOf(solo.wait(50, { ahead }));
  const [lowest, ...others] = rangesOf(solo.all(answer(probe!)));
  for (const range of others) others.push(...rangesOf(solo.all(answer(range))));
  t.same(rangesOf(solo.wait(T - 50, { ahead })), []);
  const [second, ...more] = rangesOf(solo.wait(100, { ahead }));
  t.match(second, { from: lowest!.from, to: lowest!.to });
  t.not(second!.peer, lowest!.peer);
  t.same(solo.core.explain().catchUp!.skipped, [], 'no deadline has passed'); // it is behind
  t.same([...more, ...rangesOf(solo.wait(T / 2, { ahead }))], []);
  solo.all(answer(lowest!));
  t.equal(solo.core.explain().height, Math.min(200, others.at(-1)!.to));
});

t.test('[LINK-21] slow answers raise the deadline only if f+1 peers gave them, and only to 16 T', async (t) => {
  /** Returns the deadline of a further peer in T, after each of some peers has answered after so many T. */
  const deadline = (...answers: readonly number[]) => {
    const requests = new OpenRequests();
    for (const peer of answers.keys()) requests.recordSent(asReplicaId(peer), 1, 0, asMillis(0));
    requests.expireOverdue(asMillis(T), T, 2);
    for (const [peer, timeouts] of answers.entries())
      requests.recordAnswer(asReplicaId(peer), 1, asMillis(timeouts * T));
    requests.recordSent(asReplicaId(FAR), 2, 0, asMillis(100 * T));
    let timeouts = 0;
    while (requests.expireOverdue(asMillis((100 + timeouts) * T), T, 2).length === 0) timeouts += 1;
    return timeouts;
  };
  t.same([deadline(), deadline(5), deadline(3, 5), deadline(2, 3, 50), deadline(50, 50)], [1, 1, 6, 6, 16]);
});

/** Returns the times between the requests for block 1, in T, while these peers claim 200 blocks and send none. */
function retryGaps(solo: Solo, alive: number[], count: number): number[] {
  const times: number[] = [];
  while (times.length <= count) {
    const ranges = rangesOf(solo.wait(50, { alive, ahead: { height: asHeight(200) } }));
    if (ranges.some(({ from }) => from === 1)) times.push(solo.now);
  }
  return times.slice(1).map((time, index) => (time - times[index]!) / T);
}

t.test('[LINK-21] after f+1 late peers a deadline doubles, up to 16 times, until they are fast', async (t) => {
  const { solo, answer } = lagging();
  const gaps = retryGaps(solo, solo.others, 8);
  t.same(gaps.map(Math.floor), [1, 1, 3, 4, 8, 17, 17, 17], 'the third retry also waits for a skipped peer');

  const ahead = { height: asHeight(200) };
  let [probe] = rangesOf(solo.wait(50, { ahead }));
  while (probe === undefined) [probe] = rangesOf(solo.wait(50, { ahead }));
  t.match(probe, { from: 1, to: 1 }, 'only one block is requested');
  solo.all(answer(probe));
  solo.wait(3 * T, { ahead });
  t.not(solo.core.explain().catchUp!.skipped.length, 0, 'the next deadline is short'); // it is behind
});

t.test("[LINK-21] one peer's false claim does not raise the deadline", async (t) => {
  const solo = replica();
  t.equal(new Set(retryGaps(solo, solo.others.slice(0, 1), 5)).size, 1);
});

t.test('[LINK-21] the last 24 overdue answers still count after the peer is asked again', async (t) => {
  const requests = new OpenRequests();
  const peer = asReplicaId(1);
  const keys = [...Array(30).keys()];
  for (const key of keys) {
    requests.recordSent(peer, key, 0, asMillis(key * T));
    requests.expireOverdue(asMillis((key + 1) * T), T, 2);
  }
  requests.recordSent(peer, 30, 0, asMillis(30 * T));
  t.same(requests.keysOwedBy(peer), [30, ...keys.slice(-24)]);
});

t.test('[PBFT-CU-10] if the first peer is silent, the next range goes to another peer after T', async (t) => {
  const solo = replica();
  solo.decide(large(solo));
  const ahead = { height: asHeight(100) };
  const [first] = rangesOf(solo.wait(50, { ahead }));
  t.same(rangesOf(solo.wait(T - 100, { ahead })), []);
  const next = rangesOf(solo.wait(T / 2, { ahead }));
  t.same(
    next.map(({ from, peer }) => [from, peer === first!.peer]),
    [[first!.to + 1, false]],
  );
});

t.test('[LINK-21] no block is requested by hash while ranges are open', async (t) => {
  const solo = replica();
  const blocks = history(solo, 3);
  t.equal(rangesOf(solo.wait(300, { ahead: { height: asHeight(2) } })).length, 1);
  t.same(fetches(solo.all(...votes('commit', blocks[2]!))), []);
});

t.test(
  '[PBFT-CU-9] a replica that catches up does not blame the primary for a block that it cannot decide yet',
  async (t) => {
    for (const [height, isLate] of [
      [0, true],
      [100, false],
    ] as const) {
      const solo = replica();
      solo.all(...proposals([solo.block()]));
      solo.wait(4 * T, { ahead: { height: asHeight(height) } });
      t.equal(solo.core.explain().pace!.lateMs > 0, isLate);
    }
  },
);

t.test('[BUDGET-1] a member that fetches all the time costs full uplinks little of their rate', async (t) => {
  const prepare = (cluster: Cluster) => {
    const request = { kind: 'fetch-blocks', from: asHeight(1), to: asHeight(256) } as const;
    const far = asReplicaId(FAR);
    const ask = () => {
      for (const id of [0, 1, 2]) cluster.nodes[id]!.arrive(far, cluster.sign(far, request));
      cluster.after(100, ask);
    };
    cluster.after(1_500, ask);
  };
  const load = {
    protocol: 'pbft',
    n: 4,
    mbit: [5],
    users: 400,
    transactionBytes: 1024,
    delayMs: 5,
    ms: 2_000,
  } as const;
  const { ofBest, viewChanges, byKind } = overload({ ...load, prepare });
  t.ok(byKind.get('blocks')!.count > 10);
  t.ok(ofBest > 0.5, `${ofBest}`);
  t.equal(viewChanges, 0);
});
