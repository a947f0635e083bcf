// Keeps the figures of the documents true to the saved results, and checks the relay that imitates thin links.

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer } from 'node:net';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { setTimeout } from 'node:timers/promises';
import t from 'tap';
import { projectPath } from '../../daemon/process/project-files.ts';
import { drawResults } from '../../lab/bench/figures.ts';
import { limitMs, REGIONS, roundTripMs } from '../../lab/bench/harness/regions.ts';
import { relayTo, SHAPE, Uplink } from '../../lab/bench/harness/relay.ts';
import { SWEEPS } from '../../lab/bench/sweeps.ts';
import { fastShareOf, perTransaction, type TradeOff, type TradeOffsResult } from '../../lab/bench/trade-offs.ts';
import type { Protocol } from '../../protocol/base/modes.ts';
import { testdir } from '../support/testdir.ts';

const read = (path: string) => readFileSync(projectPath(path), 'utf8');

for (const part of [...SWEEPS, 'distance', 'protocols'])
  t.test(`the figure of the part ${part} shows the saved results`, async (t) => {
    const saved = read(`docs/bench/${part}.json`);
    const directory = testdir(t, { [`${part}.json`]: saved });
    drawResults(directory);
    for (const file of [`${part}.svg`, `${part}.txt`])
      t.equal(
        read(`docs/bench/${file}`),
        readFileSync(join(directory, file), 'utf8'),
        `to redraw ${file}: npm run bench -- --draw --results docs/bench`,
      );
    const benchmarks = read('docs/explain/benchmarks.md');
    t.match(part === 'protocols' ? read('docs/protocols/comparison.md') : benchmarks, `/bench/${part}.svg)`);
    t.match(benchmarks, `(../bench/${part}.txt)`);
    // The table of the protocols names its own revision.
    if (part !== 'protocols') t.match(benchmarks, `revision ${JSON.parse(saved).revision}`);
  });

t.test('the saved results support what docs/protocols/comparison.md says about its figure', async (t) => {
  const { points }: TradeOffsResult = JSON.parse(read('docs/bench/protocols.json'));
  const lone = points.filter(({ users }) => users === 1);
  const crowd = points.filter(({ users }) => users > 1);
  const of = (load: readonly TradeOff[], name: Protocol) => load.find(({ protocol }) => protocol === name)!;
  const ranking = (load: readonly TradeOff[], cost: (point: TradeOff) => number) =>
    load.toSorted((a, b) => cost(a) - cost(b)).map(({ protocol }) => protocol);
  const median = ({ latencyMs }: TradeOff) => latencyMs.p50;
  const messages = (point: TradeOff) => perTransaction(point, 'messages');
  const bytesOfFirstMember = ({ members, transactions }: TradeOff) => members[0]!.logBytes / transactions;

  t.equal(ranking(lone, median)[0], 'fast-paxos', 'Fast Paxos is the fastest for a lone user');
  t.ok(fastShareOf(of(lone, 'fast-paxos')) > 0.9 && fastShareOf(of(crowd, 'fast-paxos')) < 0.5, 'and falls back');
  t.ok(of(crowd, 'fast-paxos').latencyMs.p99 > of(crowd, 'multi-paxos').latencyMs.p99, 'with a longer tail');

  for (const load of [lone, crowd]) {
    const auxiliaries = of(load, 'cheap-paxos').members.filter(({ isAuxiliary }) => isAuxiliary);
    t.strictSame(
      auxiliaries.map(({ logBytes, syncs }) => logBytes + syncs),
      [0, 0],
      'auxiliaries write nothing',
    );
    t.equal(ranking(load, messages)[0], 'cheap-paxos', 'Cheap Paxos sends the fewest messages');
    t.equal(ranking(load, messages).at(-1), 'pbft', 'PBFT sends the most messages');
    t.equal(ranking(load, bytesOfFirstMember)[0], 'pbft', 'a member of PBFT writes the fewest bytes');
    t.ok(messages(of(load, 'raft')) < messages(of(load, 'multi-paxos')), 'Raft sends fewer than Multi-Paxos');
    for (const slower of ['raft', 'basic-paxos'] as const)
      t.ok(median(of(load, slower)) > median(of(load, 'multi-paxos')), `${slower} takes longer than Multi-Paxos`);
  }
  for (const point of crowd)
    t.ok(messages(point) < messages(of(lone, point.protocol)), `${point.protocol}: a crowd shares messages`);
});

t.test('the physical limit is the mean round trip to the nearest quorum', async (t) => {
  t.equal(limitMs(['Frankfurt', 'London', 'Paris', 'Singapore']), (18 + 18 + 12 + 167) / 4);
  for (const from of REGIONS)
    t.ok(
      REGIONS.every((to) => roundTripMs(from, to) === roundTripMs(to, from)),
      from,
    );
});

t.test('an uplink sends one burst at once, and queues the rest', async (t) => {
  const uplink = new Uplink(8);
  const queue = (bytes: number, nowMs: number) => Math.round(uplink.queue(bytes, nowMs));
  t.equal(queue(SHAPE.burstBytes, 0), 0);
  t.equal(queue(144_800, 0), 151, '100 frames of 1,514 bytes at 1 MB/s');
  t.equal(queue(0, 51), 100, 'later bytes wait behind them');
  t.equal(queue(SHAPE.burstBytes + 144_800, 60_000), 151, 'an idle minute earns only one burst');
});

t.test("the relay keeps a stream whole, and charges it to its sender's uplink", async (t) => {
  const sent = randomBytes(500_000);
  const server = createServer((socket) => socket.end(sent));
  t.teardown(() => server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const dialer = new Uplink(20);
  const listener = new Uplink(20);
  const byDialer = t.capture(dialer, 'queue', () => 0);
  const byListener = t.capture(listener, 'queue', listener.queue);
  const target = { host: '127.0.0.1', port: (server.address() as AddressInfo).port };
  t.ok(sent.equals(await buffer(connect(await relayTo(target, dialer, listener, 5)))));
  const charged = [byDialer, byListener].map((calls) => calls().reduce((sum, { args }) => sum + Number(args[0]), 0));
  t.strictSame(charged, [0, sent.length]);
});

t.test('the relay joins the small writes that wait for a full uplink', async (t) => {
  const writes = 30;
  const server = createServer({ noDelay: true }, async (socket) => {
    for (let i = 0; i < writes; i++) socket.write(await setTimeout(1, 'x'));
    socket.end();
  });
  t.teardown(() => server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const listener = new Uplink(1);
  const queued = t.capture(listener, 'queue', () => SHAPE.queueMs + 300);
  const target = { host: '127.0.0.1', port: (server.address() as AddressInfo).port };
  t.equal((await buffer(connect(await relayTo(target, new Uplink(1), listener, 0)))).length, writes);
  t.ok(queued().length < writes / 2);
});
