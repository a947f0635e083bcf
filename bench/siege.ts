// The siege: what honest clients keep of their rate while attackers work on every replica (attacks.ts), each kind alone and then all at once.

import { randomBytes } from 'node:crypto';
import { type Client, connect } from '../client/index.ts';
import { findNetwork } from '../daemon/cli/network.ts';
import { SecretKey } from '../keys/keypair.ts';
import type { Hash } from '../protocol/types.ts';
import { ATTACKS, type AttackTask } from './attacks.ts';
import { BenchCluster } from './cluster.ts';
import { table } from './report.ts';
import { pause, startWorker } from './task.ts';

/** Honest users, each with one transaction in flight. */
const USERS = 64;
const SETTLE_MS = 2_000;
/** More than a replica keeps ready for receipts. */
const LARGE_BLOCKS = 8;

/** Returns the table. Each attack is compared with the seconds just before it. */
export async function measureSiege(seconds: number, say: (what: string) => void): Promise<string> {
  const standIns = { sign: false, sync: false };
  const cluster = await BenchCluster.start({
    replicas: 4,
    standIns,
    profileDirectory: null,
    viewTimeoutMs: null,
    recorderMiB: [],
  });
  const { directory } = cluster;
  const { genesis, replicas } = findNetwork({ network: directory });
  const client = await connect({ genesis, replicas, key: SecretKey.generate() });
  try {
    const digests = await largeBlocks(client);
    const rows = [['attack', 'tx/s before', 'under attack', 'kept', 'new views', 'longest pause, ms', 'MiB']];
    await rateOf(client, seconds);
    for (const attacks of [...ATTACKS.map((each) => [each]), ATTACKS]) {
      const name = attacks.length > 1 ? 'all at once' : attacks.join();
      say(`siege: ${name}`);
      const before = await rateOf(client, seconds);
      const { height, view } = await cluster.lead();
      const { rate, pauseMs } = await during(
        { kind: 'attack', directory, attacks, height, digests },
        seconds,
        async () => {
          await longestPauseMs(cluster);
          return { rate: await rateOf(client, seconds), pauseMs: await longestPauseMs(cluster) };
        },
      );
      const mib = Math.max(...[...cluster.usage().values()].map(({ residentBytes }) => residentBytes)) / 2 ** 20;
      const views = (await cluster.lead()).view - view;
      rows.push([
        name,
        before.toFixed(0),
        rate.toFixed(0),
        (rate / before).toFixed(2),
        `${views}`,
        pauseMs.toFixed(0),
        mib.toFixed(0),
      ]);
    }
    return table('Siege', rows);
  } finally {
    await client.close();
    await cluster.stop();
  }
}

async function during<Result>(task: AttackTask, seconds: number, measure: () => Promise<Result>): Promise<Result> {
  let onMark = () => {};
  const begun = new Promise<void>((resolve) => {
    onMark = resolve;
  });
  const worker = startWorker({ task, msMax: 1_000 * seconds + 60_000, onMark });
  try {
    const ended = worker.result().then(() => Promise.reject(new Error('bench: the attackers ended too early')));
    return await Promise.race([begun.then(measure), ended]);
  } finally {
    worker.kill();
  }
}

/** Orders blocks of many small transactions, and returns the digests of their bundles. */
async function largeBlocks(client: Client): Promise<Hash[]> {
  const digests: Hash[] = [];
  let to = 0;
  for (let i = 0; i < LARGE_BLOCKS; i++) {
    const receipts = await Promise.all(Array.from({ length: 8_000 }, () => client.submit(randomBytes(32))));
    to = receipts.at(-1)!.height;
  }
  for await (const { bundles } of client.follow({ from: 1, to }))
    digests.push(...(bundles ?? []).map(({ digest }) => digest));
  return digests;
}

/** Returns transactions a second, after a while to settle. */
async function rateOf(client: Client, seconds: number): Promise<number> {
  let [count, goesOn] = [0, true];
  const users = Array.from({ length: USERS }, async () => {
    for (; goesOn; count++) await client.submit(randomBytes(256));
  });
  await pause(SETTLE_MS);
  count = 0;
  await pause(1_000 * seconds);
  const rate = count / seconds;
  goesOn = false;
  await Promise.all(users);
  return rate;
}

/** Returns the longest delay of any event loop since the last call. It is wall time, so waiting for a processor counts too. */
async function longestPauseMs(cluster: BenchCluster): Promise<number> {
  const pages = await Promise.all(
    cluster.names.map(async (name) => (await fetch(`${cluster.door(name)}/metrics`)).text()),
  );
  return Math.max(
    ...pages.map((page) => 1_000 * Number(/event_loop_delay_seconds\{quantile="1"\} (\S+)/.exec(page)?.[1])),
  );
}
