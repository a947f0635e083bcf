// The bench's parts `siege`, `member` and `crowd`. The first two measure how much of their rate honest clients keep
// while every replica is attacked: by strangers (attacks.ts), or by a member (faulty-member.ts). The third compares the
// SDK with the HTTP API for many honest users.
//
// The speed of a shared machine drifts, so each attack is compared with the seconds just before it. The tables also
// show whether an attack caused a view change, and the longest turn of a replica's event loop (harness/turn-probe.ts).

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { Agent, request } from 'node:http';
import { z } from 'zod';
import { findNetwork } from '../../cli/shared/network.ts';
import { type Client, connect } from '../../client/index.ts';
import { moduleUrl } from '../../daemon/process/project-files.ts';
import { SecretKey } from '../../keys/keypair.ts';
import type { Hash } from '../../protocol/base/types.ts';
import { ATTACKS, type AttackTask } from './attacks.ts';
import type { MemberAttack, MemberTask } from './faulty-member.ts';
import { BenchCluster } from './harness/cluster.ts';
import { pause } from './harness/pause.ts';
import { startWorker } from './harness/task.ts';
import { table } from './report.ts';

/** Honest users, each with one transaction in flight. */
const USERS = 64;
const CROWD = 400;
const SETTLE_MS = 2_000;
/** More than a replica keeps ready for receipts. */
const LARGE_BLOCKS = 8;

/** Submits one transaction, and resolves with its receipt. */
type User = (transaction: Uint8Array) => Promise<unknown>;

const whole = (value: number): string => value.toFixed(0);

async function withCluster(
  measure: (cluster: BenchCluster) => Promise<string>,
  viewTimeoutMs: number | null = null,
): Promise<string> {
  const cluster = await BenchCluster.start({
    replicas: 4,
    standIns: { sign: false, sync: false },
    profileDirectory: null,
    viewTimeoutMs,
    recorderMiB: [],
    // Fewer connection slots than by default, so that the squatters can take all of them soon.
    limits: { clientsMax: 1024, connectionsPerAddressMax: 512 },
    preload: moduleUrl('lab/bench/harness/turn-probe.ts'),
  });
  return await measure(cluster).finally(() => cluster.stop());
}

function clientOf({ directory }: BenchCluster): Promise<Client> {
  const { genesis, replicas } = findNetwork({ network: directory });
  return connect({ genesis, replicas, key: SecretKey.generate() });
}

/** Returns the table. Each attack is compared with the seconds just before it. */
export const measureSiege = (seconds: number, say: (what: string) => void): Promise<string> =>
  withCluster(async (cluster) => {
    const client = await clientOf(cluster);
    const users = new Array<User>(USERS).fill((bytes) => client.submit(bytes));
    try {
      const digests = await largeBlocks(client);
      const rows = [['attack', 'tx/s before', 'under attack', 'kept', 'new views', 'longest turn, ms', 'MiB']];
      let returnMs = Number.NaN;
      await rateOf(users, seconds);
      for (const attacks of [...ATTACKS.map((each) => [each]), ATTACKS]) {
        const name = attacks.length > 1 ? 'all at once' : attacks.join();
        say(`siege: ${name}`);
        const before = await rateOf(users, seconds);
        const { height, view } = await cluster.lead();
        await during({ kind: 'attack', directory: cluster.directory, attacks, height, digests }, seconds, async () => {
          const since = Date.now();
          // The attackers share the processors, and their start takes much of them.
          await rateOf(users, 0);
          const rate = await rateOf(users, seconds);
          const turns = cluster.names.flatMap((each) =>
            logSince(cluster, each, since).map(({ turnMs }) => turnMs ?? 0),
          );
          const bytes = [...cluster.usage().values()].map(({ residentBytes }) => residentBytes);
          const costs = [(await cluster.lead()).view - view, Math.max(0, ...turns), Math.max(...bytes) / 2 ** 20];
          rows.push([name, whole(before), whole(rate), (rate / before).toFixed(2), ...costs.map(whole)]);
          if (attacks === ATTACKS) returnMs = await restartBackup(cluster);
        });
      }
      return `${table('Siege', rows)}\nUnder all attacks, a restarted member had all its peers ${returnMs} ms after it began to listen.`;
    } finally {
      await client.close();
    }
  });

/**
 * Returns the table. Each attack of the last member is compared with the seconds just before it,
 * in which that member is down.
 */
export const measureFaultyMember = (
  attacks: readonly MemberAttack[],
  { seconds, viewTimeoutMs }: { seconds: number; viewTimeoutMs: number | null },
  say: (what: string) => void,
): Promise<string> =>
  withCluster(async (cluster) => {
    const client = await clientOf(cluster);
    const users = new Array<User>(USERS).fill((bytes) => client.submit(bytes));
    const name = cluster.names.at(-1)!;
    const honest = cluster.names.slice(0, -1); // there are four
    try {
      await largeBlocks(client);
      await cluster.kill(name);
      const rows = [
        ['attack', 'tx/s while down', 'under attack', 'kept', 'new views', 'longest turn, ms', 'throttled'],
      ];
      await rateOf(users, seconds);
      for (const attack of attacks) {
        const before = await rateOf(users, seconds);
        const { height, view } = await cluster.lead();
        // The users go on while the attacker prepares its frames.
        let hasBegun = false;
        const meanwhile = users.map(async (submit) => {
          while (!hasBegun) await submit(randomBytes(256));
        });
        await during(
          { kind: 'member', directory: cluster.directory, name, attack, height, view },
          seconds,
          async () => {
            const since = Date.now();
            hasBegun = true;
            const [rate] = await Promise.all([rateOf(users, seconds), ...meanwhile]);
            const lines = honest.flatMap((each) => logSince(cluster, each, since));
            const throttled = new Set(lines.flatMap(({ code, peer }) => (code === 'throttled' ? [peer] : [])));
            const costs = [(await cluster.lead()).view - view, Math.max(0, ...lines.map(({ turnMs }) => turnMs ?? 0))];
            rows.push([
              attack,
              whole(before),
              whole(rate),
              (rate / before).toFixed(2),
              ...costs.map(whole),
              [...throttled].join(),
            ]);
            say(`faulty member: ${rows.at(-1)!.join(' ')}`);
          },
        );
      }
      return table('Faulty member', rows);
    } finally {
      await client.close();
    }
  }, viewTimeoutMs);

/**
 * Returns the table of many users with one transaction each in flight: with an SDK client each, and at the HTTP APIs.
 */
export const measureCrowd = (seconds: number): Promise<string> =>
  withCluster(async (cluster) => {
    const agent = new Agent({ keepAlive: true });
    const posting: User[] = [];
    for (const name of cluster.names)
      posting.push(poster(`${cluster.api(name)}/v1/transactions`, await cluster.createToken(name), agent));
    const clients: Client[] = [];
    const warmRateOf = (users: readonly User[]) => rateOf(users, seconds).then(() => rateOf(users, seconds));
    try {
      while (clients.length < CROWD) clients.push(await clientOf(cluster));
      const bySdk = await warmRateOf(clients.map((client) => (bytes) => client.submit(bytes)));
      for (const client of clients) await client.close();
      const byHttp = await warmRateOf(clients.map((_, i) => posting[i % posting.length]!));
      return table('Crowd', [
        ['users', 'SDK, tx/s', 'HTTP, tx/s', 'ratio'],
        [...[CROWD, bySdk, byHttp].map(whole), (bySdk / byHttp).toFixed(2)],
      ]);
    } finally {
      agent.destroy();
      for (const client of clients) await client.close();
    }
  });

function poster(url: string, token: string, agent: Agent): User {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/octet-stream' };
  const options = { method: 'POST', agent, headers };
  return async (bytes) => {
    const [response] = await once(request(url, options).end(bytes), 'response');
    if (response.statusCode !== 200) throw new Error(`bench: ${url} answered ${response.statusCode}`);
    await once(response.resume(), 'end');
  };
}

async function during<Result>(
  task: AttackTask | MemberTask,
  seconds: number,
  measure: () => Promise<Result>,
): Promise<Result> {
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
async function rateOf(users: readonly User[], seconds: number): Promise<number> {
  let count = 0;
  let goesOn = true;
  const running = users.map(async (submit) => {
    for (; goesOn; count++) await submit(randomBytes(256));
  });
  await pause(SETTLE_MS);
  count = 0;
  const began = performance.now();
  await pause(1_000 * seconds);
  const rate = (1_000 * count) / (performance.now() - began);
  goesOn = false;
  await Promise.all(running);
  return rate;
}

const logLine = z.object({
  time: z.coerce.date(),
  msg: z.string().optional(),
  code: z.unknown().optional(),
  peer: z.unknown().optional(),
  turnMs: z.number().optional(),
});

function logSince(cluster: BenchCluster, name: string, since: number): z.infer<typeof logLine>[] {
  const lines = readFileSync(cluster.logOf(name), 'utf8').split('\n').slice(0, -1);
  return lines.map((line) => logLine.parse(JSON.parse(line))).filter(({ time }) => time.getTime() >= since);
}

/** Returns the milliseconds from the start of its transport until its last peer is connected. */
async function restartBackup(cluster: BenchCluster): Promise<number> {
  const { primary } = await cluster.lead();
  const name = cluster.names.find((each) => each !== primary)!; // there are four
  await cluster.kill(name);
  const since = Date.now();
  cluster.startReplica(name);
  const timesOf = (what: string) =>
    logSince(cluster, name, since).flatMap(({ time, msg }) => (msg === what ? [time.getTime()] : []));
  await cluster.ready();
  while (timesOf('peer connected').length < cluster.names.length - 1) await pause(100);
  return timesOf('peer connected').at(-1)! - timesOf('started')[0]!;
}
