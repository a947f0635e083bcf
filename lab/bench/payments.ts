// The bench's part `payments`: what the users of apps/examples/accounts get from one of four members. Every payment
// goes through the SDK's `send`, so it is signed and checked, and counts only when the client has verified its outcome.
// All users and readers come from one address, so they share one set of accounts, as they would behind one token.

import { randomBytes, randomInt } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { users } from '../../apps/examples/accounts/users.ts';
import { LedgerClient, UserKey } from '../../client/index.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { deferred } from '../../daemon/shared/deferred.ts';
import { BenchCluster } from './harness/cluster.ts';
import { median } from './harness/histogram.ts';
import { pause } from './harness/pause.ts';
import type { Followed } from './harness/subscribers.ts';
import { startWorker } from './harness/task.ts';
import { table } from './report.ts';

const IN_FLIGHT = 1_000;
const GREEDY_CONNECTIONS = 64;
const LONE_PAUSE_MS = 300;

/** Returns the wait in ms. */
type Pay = (from: UserKey, to: UserKey, amount?: number) => Promise<number>;

/** With 10 seconds or more, the ledger has 100,000 signers. */
export async function measurePayments(seconds: number): Promise<string> {
  const cluster = await BenchCluster.start({
    replicas: 4,
    standIns: { sign: false, sync: false },
    profileDirectory: null,
    viewTimeoutMs: 5_000,
    recorderMiB: [],
    args: ['--app', modulePath('apps/examples/accounts/ledger.ts')],
  });
  try {
    const url = cluster.api(cluster.names[1]!);
    const ledger = new LedgerClient({ genesis: readFileSync(join(cluster.directory, 'genesis.json')), url });
    const pay: Pay = async (from, to, amount = 1) => {
      const began = performance.now();
      const { status } = await ledger.as(from).send({ to: to.id, amount });
      if (status !== 'applied') throw new Error(`bench: a payment is ${status}`);
      return performance.now() - began;
    };
    return `${await underLoad(pay, seconds)}\n\n${await amongReaders(pay, url, seconds)}`;
  } finally {
    await cluster.stop();
  }
}

async function underLoad(pay: Pay, seconds: number): Promise<string> {
  const keys = Array.from(
    { length: Math.min(100_000, 1_000 * Math.ceil(seconds) ** 2) },
    () => new UserKey(randomBytes(32)),
  );
  const phase = async (signers: number, count: number, payment: (index: number) => Promise<number>) => {
    const waits: number[] = [];
    const began = performance.now();
    let next = 0;
    const user = async () => {
      while (next < count) waits.push(await payment(next++));
    };
    await Promise.all(Array.from({ length: IN_FLIGHT }, user));
    return [signers, count, (1_000 * count) / (performance.now() - began), median(waits)].map((each) =>
      each.toFixed(0),
    );
  };
  const among = (signers: number) =>
    phase(signers, keys.length / 5, (index) => pay(keys[index % signers]!, keys[randomInt(signers)]!));
  return table(`Proved payments, ${IN_FLIGHT} at a time`, [
    ['signers', 'payments', 'a second', 'median wait, ms'],
    await phase(1, keys.length, (index) => pay(users.bank, keys[index]!, index < 10 ? 10_000 : 2)),
    await among(10),
    await among(keys.length),
  ]);
}

async function amongReaders(pay: Pay, url: string, seconds: number): Promise<string> {
  const loneMs = async () => {
    const waits: number[] = [];
    for (
      const end = performance.now() + 1_000 * Math.max(5, seconds);
      performance.now() < end;
      await pause(LONE_PAUSE_MS)
    )
      waits.push(await pay(users.bank, users.alice));
    return median(waits);
  };
  const rows = [
    [
      'subscribers',
      'payment alone, ms',
      'beside them',
      'ratio',
      'age of an outcome at a subscriber, ms',
      'failed reads',
    ],
  ];
  for (const subscribers of [500, 5_000]) {
    const alone = await loneMs();
    const live = deferred<void>();
    const task = { kind: 'subscribers', url, subscribers, greedy: GREEDY_CONNECTIONS } as const;
    const worker = startWorker({ task, msMax: 120_000 + 1_000 * seconds, onMark: () => live.resolve() });
    await Promise.race([live.promise, worker.result()]);
    const beside = await loneMs().finally(worker.stop);
    const { agesMs, failures } = await worker.result<Followed>();
    rows.push(
      [subscribers, alone.toFixed(0), beside.toFixed(0), (beside / alone).toFixed(2), median(agesMs), failures].map(
        String,
      ),
    );
  }
  return table('A lone payment beside subscribers and one greedy reader', rows);
}
