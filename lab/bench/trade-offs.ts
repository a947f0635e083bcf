// The bench's part `protocols`: measures what each of the six protocols costs, for a lone user and for a crowd. The
// members are real processes, and a relay delays every link. figures.ts draws the results for
// docs/protocols/comparison.md.
//
// Each cluster tolerates two faults, because with three members Fast Paxos saves nothing. The lone user submits at a
// member that does not lead, as most users do. The crowd is spread over all members that take transactions. Messages
// and writes are read from the members' own metrics, so heartbeats and checkpoints count too.
//
// The order of the loads matters. After collisions, Fast Paxos keeps its fast round closed for up to 64 view timeouts.
// So the crowd comes last, and the warm-up submits at only one member, whose values cannot collide.

import { isByzantine, mainMembers, type Protocol } from '../../protocol/base/modes.ts';
import { BenchCluster } from './harness/cluster.ts';
import { behindRelay, type Host } from './harness/hosts.ts';
import { PATIENCE_MS, type UsersResult } from './harness/http-users.ts';
import { startWorker } from './harness/task.ts';
import { describeMachine, loadNow, machineLine, ms, revisionNow, table, whole } from './report.ts';
import type { Machine } from './run-result.ts';

/** In each direction. It outweighs the work for one block, and is far below the view timeout. */
const DELAY_MS = 25;
/** Divisible among 3 and 5 members. A larger crowd would measure this machine, which runs all members. */
const CROWD = 60;
const TRANSACTION_BYTES = 1_024;

export interface TradeOffsPlan {
  readonly protocols: readonly Protocol[];
  readonly seconds: number;
  readonly warmupSeconds: number;
}

/** What one member has done during a load. */
export interface MemberCost {
  readonly isAuxiliary: boolean;
  /** Sent to other members, once for each recipient. */
  readonly messages: number;
  /** Synced writes of the log and of the vote guard. */
  readonly syncs: number;
  readonly logBytes: number;
  /** Bytes of the Paxos proposals that the member has sent, in fast and in classic rounds. */
  readonly fastBytes: number;
  readonly classicBytes: number;
  readonly elections: number;
  readonly cpuSeconds: number;
}

export interface TradeOff extends Omit<UsersResult, 'failedRounds'> {
  readonly protocol: Protocol;
  readonly users: number;
  readonly members: readonly MemberCost[];
}

export interface TradeOffsResult {
  readonly revision: string;
  readonly machine: Machine;
  readonly delayMs: number;
  readonly transactionBytes: number;
  readonly points: readonly TradeOff[];
}

type Counter = Exclude<keyof MemberCost, 'isAuxiliary'>;

const SERIES: Readonly<Record<Counter, string>> = {
  messages: 'synod_transport_frames_out_total\\{channel="(?:vote|bulk)',
  syncs: 'synod_(?:log|guard)_write_seconds_count',
  logBytes: 'synod_log_write_bytes_sum',
  fastBytes: 'synod_transport_bytes_out_total\\{.*kind="fast-accept(?=")',
  classicBytes: 'synod_transport_bytes_out_total\\{.*kind="accept(?=")',
  elections: 'synod_view_changes_total',
  cpuSeconds: 'process_cpu_seconds_total',
};

export async function measureTradeOffs(plan: TradeOffsPlan, say: (what: string) => void): Promise<TradeOffsResult> {
  const revision = revisionNow();
  const loadBefore = loadNow();
  const points: TradeOff[] = [];
  for (const protocol of plan.protocols) {
    say(`protocols, ${protocol}`);
    points.push(...(await measureProtocol(protocol, plan)));
  }
  const machine = describeMachine(loadBefore);
  return { revision, machine, delayMs: DELAY_MS, transactionBytes: TRANSACTION_BYTES, points };
}

async function measureProtocol(protocol: Protocol, { seconds, warmupSeconds }: TradeOffsPlan): Promise<TradeOff[]> {
  const unlimited = new Array(isByzantine(protocol) ? 7 : 5).fill(Number.POSITIVE_INFINITY);
  const hosts = await behindRelay(unlimited, () => DELAY_MS);
  const cluster = await BenchCluster.start({
    replicas: hosts,
    protocol,
    standIns: { sign: false, sync: false },
    profileDirectory: null,
    viewTimeoutMs: null,
    recorderMiB: [],
  });
  const mains = mainMembers(cluster.genesis.initial);
  const findFollower = async () => {
    const { primary } = await cluster.lead();
    return hosts[mains.findLast(({ name }) => name !== primary)!.id]!; // there are several mains
  };

  try {
    if (warmupSeconds > 0) await measureLoad(cluster, [await findFollower()], CROWD, warmupSeconds);
    const lone = await measureLoad(cluster, [await findFollower()], 1, seconds);
    const crowd = await measureLoad(cluster, hosts.slice(0, mains.length), CROWD, seconds);
    return [lone, crowd].map((measured) => ({ protocol, ...measured }));
  } finally {
    await cluster.stop();
  }
}

/** Runs users at these hosts, and returns their waits with what each member has done in the same time. */
async function measureLoad(cluster: BenchCluster, hosts: readonly Host[], users: number, seconds: number) {
  const load = { apis: hosts.map(({ api }) => api), users, transactionBytes: TRANSACTION_BYTES };
  const times = { warmupMs: 100 * seconds, ms: 1_000 * seconds };
  const scrapeAll = () => Promise.all(cluster.names.map((name) => cluster.scrape(name)));
  const scrapes: ReturnType<typeof scrapeAll>[] = [];
  const worker = startWorker({
    task: { kind: 'users', dialect: 'synod', ...load, ...times },
    msMax: times.warmupMs + times.ms + 3 * PATIENCE_MS + 60_000,
    onMark: () => scrapes.push(scrapeAll()),
  });
  const { failedRounds: _, ...result } = await worker.result<UsersResult>();

  const [before, after] = await Promise.all(scrapes); // a worker that ends well has sent both marks
  const mainCount = mainMembers(cluster.genesis.initial).length;
  const members = cluster.names.map((_, i): MemberCost => {
    const growth = Object.entries(SERIES).map(([counter, series]) => [
      counter,
      after![i]!(series) - before![i]!(series),
    ]);
    return { isAuxiliary: i >= mainCount, ...Object.fromEntries(growth) };
  });
  return { users, ...result, members };
}

export const totalOf = (members: readonly MemberCost[], counter: Counter): number =>
  members.reduce((sum, member) => sum + member[counter], 0);

/** Returns what all members together have spent on one transaction. */
export const perTransaction = ({ members, transactions }: TradeOff, counter: Counter): number =>
  totalOf(members, counter) / Math.max(1, transactions);

/** Returns the share of the proposed bytes that was sent in fast rounds, from 0 to 1. */
export function fastShareOf({ members }: TradeOff): number {
  const fastBytes = totalOf(members, 'fastBytes');
  return fastBytes / Math.max(1, fastBytes + totalOf(members, 'classicBytes'));
}

/** Returns what the columns do not show about this point, in words. Empty if there is nothing. */
export function remarkOn(point: TradeOff): string {
  // A user who gets no answer is in no percentile, but lowers the rate. Little's law turns the rate into a mean wait.
  const meanMs = (1_000 * point.seconds * point.users) / Math.max(1, point.transactions);
  if (meanMs > 2 * point.latencyMs.p99) return `mean wait: ${whole(meanMs)} ms`;

  if (point.protocol === 'fast-paxos') return `${whole(100 * fastShareOf(point))} % in the fast round`;
  const auxiliaries = point.members.filter(({ isAuxiliary }) => isAuxiliary);
  return auxiliaries.length === 0 ? '' : `auxiliaries wrote ${whole(totalOf(auxiliaries, 'logBytes'))} bytes`;
}

/** Returns three lines: what was measured, how, and where. */
export const tradeOffsCaption = ({ delayMs, transactionBytes, revision, machine }: TradeOffsResult): string[] => [
  `Six protocols, each sized for two faults, with members ${delayMs} ms apart`,
  `Transactions of ${whole(transactionBytes)} bytes; real processes behind a delaying relay; revision ${revision}`,
  machineLine(machine),
];

export function tradeOffsTable(result: TradeOffsResult): string {
  const [title = '', ...notes] = tradeOffsCaption(result);
  const points = result.points.toSorted((a, b) => a.users - b.users);
  const rows = points.map((point) => [
    `${point.protocol}, n=${point.members.length}`,
    ...[point.users, point.transactions, point.transactions / point.seconds].map(whole),
    ...[point.latencyMs.p50, point.latencyMs.p99].map(ms),
    ...[perTransaction(point, 'messages'), perTransaction(point, 'syncs')].map((each) => each.toFixed(1)),
    ...[perTransaction(point, 'logBytes'), totalOf(point.members, 'elections'), point.refusals].map(whole),
    (totalOf(point.members, 'cpuSeconds') / point.seconds).toFixed(2),
    remarkOn(point),
  ]);
  const head = ',users,tx,tx/s,p50,p99,messages/tx,syncs/tx,log bytes/tx,elections,refused,cores,'.split(',');
  return `${[table(title, [head, ...rows]), ...notes].join('\n')}\n`;
}
