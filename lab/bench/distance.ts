// The bench's part `distance`: measures what a user waits for if the members are on different continents. The members
// are real processes, and a relay delays each pair by its measured distance (harness/regions.ts). CometBFT gets the
// same delays if it is on the PATH. figures.ts draws the results.
//
// Times are compared with the physical limit, one round trip from the user's member to its nearest quorum. Requests
// arrive at random times and at all members, whatever became of earlier requests. The answers are checked only after
// the run, because this process also runs the relay, and its work would add to the delays.

import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { UserKey, verifyOutcomeProof } from '../../client/index.ts';
import { modulePath } from '../../daemon/process/project-files.ts';
import { BenchCluster } from './harness/cluster.ts';
import { median } from './harness/histogram.ts';
import { behindRelay, type Host, hostAndPort } from './harness/hosts.ts';
import { pause } from './harness/pause.ts';
import { limitMs, mean, type Region, roundTripMs } from './harness/regions.ts';
import { findRivals, startSystem } from './harness/systems.ts';
import { describeMachine, describeRounds, loadNow, machineLine, ms, revisionNow, table } from './report.ts';
import type { Machine } from './run-result.ts';

/** The first member of each is the first primary. */
const PLACEMENTS = {
  atlantic: ['Frankfurt', 'London', 'Virginia', 'Oregon'],
  world: ['Frankfurt', 'Virginia', 'Tokyo', 'Singapore'],
  outlier: ['Frankfurt', 'London', 'Paris', 'Singapore'],
} as const satisfies Record<string, readonly Region[]>;
export type Placement = keyof typeof PLACEMENTS;
export const placements = Object.keys(PLACEMENTS) as Placement[]; // the keys of a literal

/** Transactions per second at all members together. More would measure this machine, which runs all members. */
const RATE = 20;
/** CometBFT is compiled already, and only has to finish its connections. */
const RIVAL_WARMUP_SECONDS = 2;
const ANSWER_MS_MAX = 60_000;

export interface DistancePlan {
  readonly placements: readonly Placement[];
  readonly seconds: number;
  readonly warmupSeconds: number;
  readonly rounds: number;
}

export interface Wait {
  /** The system, and the answer that its user waits for. */
  readonly name: string;
  readonly requests: number;
  /** The mean at each member, in the order of the regions. Of several rounds, the median of their means. */
  readonly meansMs: readonly number[];
  readonly longestMs: number;
}

export interface DistanceResult {
  readonly revision: string;
  readonly machine: Machine;
  readonly rate: number;
  readonly rounds: number;
  readonly placements: readonly { regions: readonly Region[]; limitMs: number; waits: readonly Wait[] }[];
}

/**
 * Submits one transaction at a member.
 * Resolves when the answer has come, to a function that throws unless the answer is right.
 */
type Ask = (member: Host) => Promise<() => void>;

export async function measureDistance(plan: DistancePlan, say: (what: string) => void): Promise<DistanceResult> {
  const revision = revisionNow();
  const loadBefore = loadNow();
  const comet = findRivals().get('cometbft');
  const measured = [];
  for (const name of plan.placements) {
    const regions = PLACEMENTS[name];
    const unlimited = regions.map(() => Number.POSITIVE_INFINITY);
    const hosts = () => behindRelay(unlimited, (from, to) => roundTripMs(regions[from]!, regions[to]!) / 2);

    const waits: Wait[] = [];
    for (let round = 1; round <= plan.rounds; round++) {
      say(`distance, ${name}, round ${round} of ${plan.rounds}`);
      waits.push(...(await measureSynod(await hosts(), plan)));
      if (comet !== undefined) waits.push(...(await measureComet(await hosts(), plan, comet)));
    }
    measured.push({ regions, limitMs: limitMs(regions), waits: combineRounds(waits, plan.rounds) });
  }
  return { revision, machine: describeMachine(loadBefore), rate: RATE, rounds: plan.rounds, placements: measured };
}

/** Returns one wait for each name. Every round has the same names. */
function combineRounds(waits: readonly Wait[], rounds: number): Wait[] {
  return waits.slice(0, waits.length / rounds).map(({ name, meansMs }) => {
    const same = waits.filter((wait) => wait.name === name);
    return {
      name,
      requests: same.reduce((sum, { requests }) => sum + requests, 0),
      meansMs: meansMs.map((_, member) => median(same.map((wait) => wait.meansMs[member]!))),
      longestMs: Math.max(...same.map(({ longestMs }) => longestMs)),
    };
  });
}

async function measureSynod(hosts: readonly Host[], { seconds, warmupSeconds }: DistancePlan): Promise<Wait[]> {
  const cluster = await BenchCluster.start({
    replicas: hosts,
    standIns: { sign: false, sync: false },
    profileDirectory: null,
    viewTimeoutMs: null,
    recorderMiB: [],
    args: ['--app', modulePath('apps/examples/accounts/ledger.ts')],
  });
  const genesis = readFileSync(join(cluster.directory, 'genesis.json'));
  // Each transfer has a new sender. Its proved outcome is that the sender has no money.
  const transfer = () => {
    const user = new UserKey(randomBytes(32));
    return user.sign(cluster.genesis.chainId, { to: user.id, amount: 1 }, { id: 'first' });
  };
  const receipt: Ask = async (member) => {
    const text = await post(member, '/v1/transactions', transfer());
    return () => expect(JSON.parse(text).proof?.receipts.length === 1, text);
  };
  const outcome: Ask = async (member) => {
    const transaction = transfer();
    const text = await post(member, '/v1/transactions?wait=outcome', transaction);
    return () => {
      const proof = JSON.parse(text).proof?.outcomes[0];
      expect(proof !== undefined, text);
      verifyOutcomeProof(JSON.stringify(proof), genesis, transaction);
    };
  };
  try {
    // A replica is ready before its application is.
    const deadline = performance.now() + ANSWER_MS_MAX;
    for (const member of hosts)
      while (!(await post(member, '/v1/transactions?wait=outcome', transfer())).includes('"statements"')) {
        expect(performance.now() < deadline, 'the applications did not start');
        await pause(100);
      }
    return await offer(hosts, { 'synod, receipt': receipt, 'synod, proved outcome': outcome }, warmupSeconds, seconds);
  } finally {
    await cluster.stop();
  }
}

async function measureComet(hosts: readonly Host[], { seconds }: DistancePlan, version: string): Promise<Wait[]> {
  const system = await startSystem('cometbft', hosts);
  const commit: Ask = async (member) => {
    const params = { tx: btoa(`${randomBytes(16).toString('hex')}=`.padEnd(200, 'x')) };
    const text = await post(
      member,
      '/',
      JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'broadcast_tx_commit', params }),
    );
    return () => expect(Number(JSON.parse(text).result?.height) > 0, text);
  };
  try {
    return await offer(hosts, { [`CometBFT ${version}, commit`]: commit }, RIVAL_WARMUP_SECONDS, seconds);
  } finally {
    await system.stop();
  }
}

async function post({ api }: Host, path: string, body: Uint8Array | string): Promise<string> {
  const headers = { 'content-type': `application/${typeof body === 'string' ? 'json' : 'octet-stream'}` };
  const signal = AbortSignal.timeout(ANSWER_MS_MAX);
  const answer = await fetch(`http://${hostAndPort(api)}${path}`, { method: 'POST', headers, body, signal });
  return await answer.text();
}

function expect(isRight: boolean, answer: string): void {
  if (!isRight) throw new Error(`bench: a transaction was not committed: ${answer.slice(0, 300)}`);
}

/** Makes requests at random times, whatever became of earlier ones. The members and the kinds of request take turns. */
async function offer(hosts: readonly Host[], asks: Record<string, Ask>, warmup: number, seconds: number) {
  const kinds = Object.entries(asks).map(([name, ask]) => ({ name, ask, times: hosts.map((): number[] => []) }));
  const checks: Promise<() => void>[] = [];
  let dueAt = performance.now();
  for (let i = 0; i < RATE * (warmup + seconds); i++) {
    dueAt -= (1_000 * Math.log(1 - Math.random())) / RATE;
    await pause(Math.max(0, dueAt - performance.now()));
    const member = i % hosts.length;
    const { ask, times } = kinds[Math.floor(i / hosts.length) % kinds.length]!;
    const since = performance.now();
    const asked = ask(hosts[member]!).catch((error: unknown) => () => expect(false, String(error)));
    if (i < RATE * warmup) continue;
    checks.push(asked.finally(() => times[member]!.push(performance.now() - since)));
  }
  // Only now, because this process also carries the members' messages.
  for (const check of await Promise.all(checks)) check();
  return kinds.map(({ name, times }): Wait => {
    const all = times.flat();
    return { name, requests: all.length, meansMs: times.map(mean), longestMs: Math.max(...all) };
  });
}

/** Returns three lines: what was measured, how, and where. */
export const distanceCaption = ({ rate, rounds, revision, machine }: DistanceResult): string[] => [
  'The wait across continents, as a multiple of the physical limit',
  `Means over all 4 members; ${rate} transactions/s; a delaying relay; ${describeRounds(rounds)}; revision ${revision}`,
  machineLine(machine),
];

export function distanceTable(result: DistanceResult): string {
  const tables = result.placements.map(({ regions, limitMs, waits }) =>
    table(`${regions.join(', ')}: the limit is ${ms(limitMs)}`, [
      ['', 'requests', 'mean', 'limits', ...regions, 'longest'],
      ...waits.map(({ name, requests, meansMs, longestMs }) => [
        ...[name, `${requests}`, ms(mean(meansMs)), (mean(meansMs) / limitMs).toFixed(2)],
        ...[...meansMs, longestMs].map(ms),
      ]),
    ]),
  );
  return `${tables.join('\n\n')}\n\n${distanceCaption(result).slice(1).join('\n')}\n`;
}
