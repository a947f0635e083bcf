// Runs the benchmarks `links`, `users`, `ledger`, `distance`, `protocols` and `features` at small sizes, and draws
// their results.
// A slow machine cannot break the bounds that are asserted.
// Suite: release.

import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { modulePath } from '../../daemon/process/project-files.ts';
import type { DistanceResult } from '../../lab/bench/distance.ts';
import type { FeaturesResult } from '../../lab/bench/features.ts';
import { PATIENCE_MS } from '../../lab/bench/harness/http-users.ts';
import { SHAPE } from '../../lab/bench/harness/relay.ts';
import { MEMBER_LINE, OBSERVER_LINE, type SweepResult } from '../../lab/bench/sweeps.ts';
import { type TradeOffsResult, totalOf } from '../../lab/bench/trade-offs.ts';
import { synod } from '../support/program.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

/** Measures one part, draws it, and returns the points of one line. */
async function measure(t: Test, part: string, options: string, line = 'synod raft') {
  const members = line === OBSERVER_LINE ? 'pbft' : 'raft --n 3';
  const cwd = testdir(t);
  const bench = (args: string) => synod(args.split(' '), { main: modulePath('lab/bench/main.ts'), cwd });
  const run = await bench(`--only ${part} --protocol ${members} --seconds 1 ${options}`);
  t.equal(run.code, 0, 'the run ends well', { stderr: run.stderr });
  t.match(run.stderr, `bench: ${part}, 1 of `);
  await bench('--draw');
  const read = (ending: string) => readFileSync(join(cwd, 'bench-results', `${part}.${ending}`), 'utf8');
  const { network, points }: SweepResult = JSON.parse(read('json'));
  const closedLoops = points.filter(({ rate }) => rate === undefined);
  t.equal(read('svg').match(/<circle cx="\d+" cy="\d+"/g)?.length, closedLoops.length, 'the figure has every point');
  for (const text of [run.stdout, read('svg')]) t.match(text, network);
  const systems = [...new Set(points.map(({ system }) => system))];
  return { network, systems, table: run.stdout, points: points.filter(({ system }) => system === line) };
}

// As root, the first run uses network namespaces.
for (const delayMs of [0, 50])
  t.test(`links: the uplinks limit the rate, with a delay of ${delayMs} ms`, async (t) => {
    const users = 2;
    const bytes = 8_192;
    const { network, points } = await measure(
      t,
      'links',
      `--mbit 2 --size ${bytes} --users ${users} --delay ${delayMs} --warmup 0`,
    );
    const { transactions, seconds, latencyMs } = points[0]!;
    const carried = (3 * (250_000 * seconds + SHAPE.burstBytes)) / 2 / bytes;
    t.ok(transactions > 0 && transactions <= carried + users, `${transactions} transactions in ${seconds} s`);
    if (delayMs === 0) return;
    t.equal(network, 'a relay in user space');
    t.ok(latencyMs.p50 >= 2 * delayMs, 'a commit needs a round trip');
  });

t.test('links: the users of an observer get their transactions delivered, under each load', async (t) => {
  const { points } = await measure(t, 'links', '--users 2 20 --warmup 0', OBSERVER_LINE);
  const served = points.map(({ users, transactions }) => transactions >= users);
  t.strictSame(served, [true, true]);
});

t.test(
  'ledger: the users of one member get their transactions delivered, and so do those of an observer',
  async (t) => {
    const options = { main: modulePath('lab/bench/main.ts'), cwd: testdir(t) };
    const run = await synod('--only ledger --seconds 1 --users 2 --warmup 0'.split(' '), options);
    t.equal(run.code, 0, 'the run ends well', { stderr: run.stderr });
    for (const line of [MEMBER_LINE, OBSERVER_LINE]) t.match(run.stdout, new RegExp(`^${line}, n=4 +2 +[1-9]`, 'm'));
  },
);

t.test('ceiling: the stand-ins load under this Node', async (t) => {
  const run = await synod(['--no-sign', '--no-sync', '--version'], {
    main: modulePath('lab/bench/harness/replica.ts'),
  });
  t.equal(run.code, 0, 'the replica starts', { stderr: run.stderr });
});

t.test('users: every load gets its commits', async (t) => {
  const { points } = await measure(t, 'users', '--users 1 20 --warmup 1');
  t.strictSame(
    points.map(({ users, transactions }) => [users, transactions >= users]),
    [
      [1, true],
      [20, true],
    ],
  );
});

t.test('users: an open loop keeps its own pace, and only the chosen system runs', async (t) => {
  const { points, systems, table } = await measure(t, 'users', '--systems raft --users 1 --rates 20 --warmup 0');
  t.strictSame(systems, ['synod raft']);
  t.match(table, /^synod raft, n=3 +20\/s +\d/m);

  // A slow machine moves requests of the warm-up into the measurement, but it cannot add any.
  const { transactions, seconds } = points.find(({ rate }) => rate === 20)!;
  const dueMax = 2 * 20 * (seconds + PATIENCE_MS / 1_000);
  t.ok(transactions >= 20 && transactions <= dueMax, `${transactions} transactions in ${seconds} s`);
});

t.test('features: every row does its work at the usual size, and the table is saved', async (t) => {
  const cwd = testdir(t);
  const run = await synod('--only features --quick'.split(' '), { main: modulePath('lab/bench/main.ts'), cwd });
  t.equal(run.code, 0, 'the run ends well', { stderr: run.stderr });

  const read = (ending: string) => readFileSync(join(cwd, 'bench-results', `features.${ending}`), 'utf8');
  const { rows }: FeaturesResult = JSON.parse(read('json'));
  for (const { label, samples } of rows) t.ok((samples[0]?.units ?? 0) > 0, label);
  t.equal(`${read('txt')}\n`, run.stdout);
});

t.test('features: one row can be repeated at both sizes, and does not replace the saved table', async (t) => {
  const options = { main: modulePath('lab/bench/main.ts'), cwd: testdir(t) };
  const run = await synod(['--only', 'features', '--rows', 'submit a batch (SDK)'], options);
  t.equal(run.code, 0, 'the run ends well', { stderr: run.stderr });
  t.equal(run.stdout.match(/ \((HTTP|SDK|command|node)\)/g)?.length, 1);
  t.match(run.stdout, /^submit a batch \(SDK\), 100 \/ 1,000 tx +[\d,]+\/s +[\d,]+\/s +tx .* \d+\.\d\d$/m);
  t.notOk(existsSync(join(options.cwd, 'bench-results')));

  const unknown = await synod(['--only', 'features', '--rows', 'teleport'], options);
  t.match(unknown, { code: 1, stderr: 'no row contains teleport' });
});

t.test('distance: each pair of members has its own delay, and one command draws the figure', async (t) => {
  const cwd = testdir(t);
  const args = '--only distance --placement outlier --seconds 1 --warmup 1'.split(' ');
  const run = await synod(args, { main: modulePath('lab/bench/main.ts'), cwd });
  t.equal(run.code, 0, 'the run ends well', { stderr: run.stderr });
  const read = (ending: string) => readFileSync(join(cwd, 'bench-results', `distance.${ending}`), 'utf8');
  const { placements }: DistanceResult = JSON.parse(read('json'));
  for (const { name, meansMs } of placements[0]!.waits) {
    t.ok(meansMs[3]! >= 150, `${name}: Singapore needs a round trip to Europe`, { meansMs });
    t.match(read('svg'), name);
  }
});

t.test(
  "protocols: the members' metrics show messages, writes and proposals, and the figure has both loads",
  async (t) => {
    const cwd = testdir(t);
    const args = '--only protocols --protocol fast-paxos --seconds 2 --warmup 0'.split(' ');
    const run = await synod(args, { main: modulePath('lab/bench/main.ts'), cwd });
    t.equal(run.code, 0, 'the run ends well', { stderr: run.stderr });
    const read = (ending: string) => readFileSync(join(cwd, 'bench-results', `protocols.${ending}`), 'utf8');
    const { points, delayMs }: TradeOffsResult = JSON.parse(read('json'));
    for (const { users, latencyMs, members } of points) {
      t.ok(latencyMs.p50 >= 2 * delayMs, `${users} users: a commit needs a round trip`);
      for (const counter of ['messages', 'syncs', 'logBytes', 'cpuSeconds'] as const)
        t.ok(totalOf(members, counter) > 0, `${users} users: ${counter}`);
      t.ok(totalOf(members, 'fastBytes') + totalOf(members, 'classicBytes') > 0, `${users} users: proposals`);
    }
    t.match(read('svg'), /A lone user.*A crowd/s);
  },
);
