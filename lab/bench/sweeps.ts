// The bench's parts `links` and `users`: measure the rate of HTTP users as their number rises, on thin uplinks and on
// the loopback interface. CometBFT and etcd get the same load if they are on the PATH. figures.ts draws the results.
// PBFT has a second line, whose users submit at an observer, and wait until that observer delivers their transactions.
// The part `ledger` compares that line with the same users at one member, which is how a firm's ledger works.
//
// After the closed loops, each system gets the open loops: users who come at their own pace, at a given rate.
//
// The systems run one at a time, each on a fresh cluster, and several rounds repeat the whole sequence. So a drift of
// the machine's speed affects all systems. On thin uplinks a rate is also compared with the best possible one, at which
// the uplinks carry nothing but one copy of each transaction for each other member.

import { membersMin, type Protocol, protocols } from '../../protocol/base/modes.ts';
import { median } from './harness/histogram.ts';
import { behindRelay, type Host, inNamespaces, isIsolated, onLoopback } from './harness/hosts.ts';
import { PATIENCE_MS, type UsersResult, type UsersTask } from './harness/http-users.ts';
import { type Usage, usageOf } from './harness/process-stats.ts';
import { findRivals, type Rival, type System, startSystem } from './harness/systems.ts';
import { startWorker } from './harness/task.ts';
import { describeMachine, describeRounds, loadNow, machineLine, ms, table, whole } from './report.ts';
import type { Machine } from './run-result.ts';

export const SWEEPS = ['links', 'users'] as const;

/** `observer` is PBFT, with all users at one observer. */
export const SYSTEMS = [...protocols, 'observer', 'cometbft', 'etcd'] as const;
export type SystemName = (typeof SYSTEMS)[number];

export interface SweepPlan {
  readonly revision: string;
  /** Null: the loopback interface, with the fewest members that tolerate one fault. */
  readonly links: { readonly mbit: readonly number[]; readonly delayMs: number } | null;
  /** The number of members on the loopback interface, if it is not the fewest. */
  readonly n: number | undefined;
  /** A rival that is not on the PATH is left out. */
  readonly systems: readonly SystemName[];
  /** The closed loops. */
  readonly users: readonly number[];
  /** The open loops, in requests per second. */
  readonly rates: readonly number[];
  readonly transactionBytes: number;
  readonly seconds: number;
  /** Before the first load on a new cluster of synod. */
  readonly warmupSeconds: number;
  readonly rounds: number;
}

export interface Point extends Omit<UsersResult, 'failedRounds'> {
  /** The program with its protocol or version. */
  readonly system: string;
  readonly members: number;
  readonly users: number;
  /** Only in an open loop. */
  readonly rate?: number;
  readonly viewChanges: number;
  /** Of all members and the observer together, and of the users' process. */
  readonly cpuSeconds: { readonly members: number; readonly users: number };
  /** Of the largest node, at the end. */
  readonly residentBytes: number;
}

export interface SweepResult extends SweepPlan {
  readonly machine: Machine;
  readonly network: 'loopback' | 'network namespaces with tbf' | 'a relay in user space';
  readonly points: readonly Point[];
}

export const OBSERVER_LINE = 'synod via observer';
export const MEMBER_LINE = 'synod at one member';

type Line = readonly [system: Protocol | Rival, label: string];

export const LEDGER_LINES: readonly Line[] = [
  ['pbft', MEMBER_LINE],
  ['pbft', OBSERVER_LINE],
];

function comparisonLines({ systems }: SweepPlan): Line[] {
  const versions = findRivals();
  return systems.flatMap((name): Line[] => {
    if (name === 'observer') return [['pbft', OBSERVER_LINE]];
    if (name !== 'cometbft' && name !== 'etcd') return [[name, `synod ${name}`]];
    return versions.has(name) ? [[name, `${name} ${versions.get(name)}`]] : [];
  });
}

type Load = Pick<Point, 'users' | 'rate'>;

/** An open loop has a connection for each request of a second, so only a wait above a second can use them all. */
const loadsOf = ({ users, rates }: SweepPlan): Load[] => [
  ...users.map((count) => ({ users: count })),
  ...rates.map((rate) => ({ users: rate, rate })),
];

const describeLoad = ({ users, rate }: Load): string => (rate === undefined ? whole(users) : `${whole(rate)}/s`);

/** The load under which V8 compiles synod's code. The other programs are compiled already. */
const WARMUP_USERS = 40;

export async function sweep(
  plan: SweepPlan,
  say: (what: string) => void,
  lines: readonly Line[] = comparisonLines(plan),
): Promise<SweepResult> {
  const { links, transactionBytes, seconds } = plan;
  const loadBefore = loadNow();
  const namespaces = links !== null && isIsolated ? inNamespaces(links.mbit) : null;
  const limiter = namespaces ? 'network namespaces with tbf' : 'a relay in user space';
  const network = links === null ? 'loopback' : limiter;
  const runs = Array.from({ length: plan.rounds }, () => lines).flat();
  const loads = loadsOf(plan);
  const points: Point[] = [];
  for (const [name, label] of runs) {
    const hosts = namespaces ?? (await hostsOf(plan, name));
    const hasObserver = label === OBSERVER_LINE;
    const system = await startSystem(name, hosts, hasObserver);
    const dialect = name === 'cometbft' || name === 'etcd' ? name : 'synod';
    // The first member begins as the primary, and most firms' members are backups.
    const isAtMember = label === MEMBER_LINE;
    const task = {
      kind: 'users',
      dialect,
      apis: isAtMember ? system.apis.slice(-1) : system.apis,
      awaitsDelivery: hasObserver || isAtMember,
      transactionBytes,
      ms: 1_000 * seconds,
    } as const;
    try {
      if (dialect === 'synod' && plan.warmupSeconds > 0)
        await measure(system, {
          ...task,
          users: WARMUP_USERS,
          warmupMs: 0,
          ms: 1_000 * plan.warmupSeconds,
        });
      for (const load of loads) {
        say(
          `${points.length + 1} of ${runs.length * loads.length}: ${label}, users: ${describeLoad(load)}, ${network}`,
        );
        const measured = await measure(system, { ...task, ...load, warmupMs: 400 * seconds });
        points.push({ system: label, members: hosts.length, ...load, ...measured });
      }
    } finally {
      await system.stop();
    }
  }
  return { ...plan, machine: describeMachine(loadBefore), network, points };
}

function hostsOf({ links, n }: SweepPlan, name: Protocol | Rival): Promise<Host[]> {
  if (links !== null) return behindRelay(links.mbit, () => links.delayMs);
  return onLoopback(n ?? membersMin(protocolLike(name)));
}

/** Returns the protocol of synod that needs as many members as this system. */
export function protocolLike(name: SystemName): Protocol {
  if (name === 'cometbft' || name === 'observer') return 'pbft';
  return name === 'etcd' ? 'raft' : name;
}

async function measure(system: System, task: UsersTask): Promise<Omit<Point, 'system' | 'members' | 'users'>> {
  const viewBefore = await system.view();
  const marks: { members: Usage[]; users: Usage[] }[] = [];
  const worker = startWorker({
    task,
    msMax: task.warmupMs + task.ms + 3 * PATIENCE_MS + 60_000,
    onMark: () => marks.push({ members: system.usage(), users: [usageOf(worker.pid) ?? []].flat() }),
  });
  const { failedRounds, ...result } = await worker.result<UsersResult>();
  const begin = marks[0]!;
  const end = marks[1]!; // a worker that ends well has sent both
  const cpu = (usages: readonly Usage[]) => usages.reduce((sum, { cpuSeconds }) => sum + cpuSeconds, 0);
  return {
    ...result,
    viewChanges: (await system.view()) - viewBefore + failedRounds,
    cpuSeconds: { members: cpu(end.members) - cpu(begin.members), users: cpu(end.users) - cpu(begin.users) },
    residentBytes: Math.max(0, ...end.members.map(({ residentBytes }) => residentBytes)),
  };
}

/**
 * Returns transactions per second, or null without a limit.
 * Every byte must reach n-1 members, and all uplinks can share that work.
 */
export function bestRate({ links, transactionBytes }: SweepPlan): number | null {
  if (links === null) return null;
  return (125_000 * links.mbit.reduce((sum, each) => sum + each)) / (links.mbit.length - 1) / transactionBytes;
}

/** Returns three lines: what was measured, how, and where. */
export function captionOf({ links, transactionBytes, network, rounds, revision, machine }: SweepResult): string[] {
  const rates = new Set(links?.mbit).size === 1 ? links?.mbit[0] : links?.mbit.join(', ');
  const delay = links?.delayMs ? `, ${links.delayMs} ms apart` : '';
  return [
    links === null
      ? 'All members on one machine'
      : `${links.mbit.length} members with uplinks of ${rates} Mbit/s${delay}`,
    `Transactions of ${whole(transactionBytes)} bytes; ${network}; ${describeRounds(rounds)}; revision ${revision}`,
    machineLine(machine),
  ];
}

/** Returns a row for each system and load. Each figure is the median of the rounds, unless its head says otherwise. */
export function sweepTable(result: SweepResult): string {
  const best = bestRate(result);
  const [title = '', ...notes] = captionOf(result);
  const firstRound = result.points.slice(0, result.points.length / result.rounds);

  const rows = firstRound.map((first) => {
    const { system, members } = first;
    const load = describeLoad(first);
    const rounds = result.points.filter((point) => point.system === system && describeLoad(point) === load);
    const medianOf = (figure: (point: Point) => number) => median(rounds.map(figure));
    const sumOf = (figure: (point: Point) => number) => rounds.reduce((sum, point) => sum + figure(point), 0);
    const rates = rounds.map(({ transactions, seconds }) => transactions / seconds);
    return [
      `${system}, n=${members}`,
      load,
      ...[median(rates), Math.min(...rates), Math.max(...rates)].map(whole),
      best === null ? '-' : (median(rates) / best).toFixed(2),
      ms(medianOf(({ latencyMs }) => latencyMs.p50)),
      ms(medianOf(({ latencyMs }) => latencyMs.p99)),
      whole(sumOf(({ viewChanges }) => viewChanges)),
      whole(sumOf(({ refusals }) => refusals)),
      whole(medianOf(({ cpuSeconds, transactions }) => (1e6 * cpuSeconds.members) / Math.max(1, transactions))),
      medianOf(({ cpuSeconds, seconds }) => cpuSeconds.members / seconds).toFixed(2),
      medianOf(({ cpuSeconds, seconds }) => cpuSeconds.users / seconds).toFixed(2),
      whole(medianOf(({ residentBytes }) => residentBytes / 2 ** 20)),
    ];
  });

  const head =
    ',users,tx/s,lowest,highest,of best,p50,p99,all new views,all refused,CPU ms/1000 tx,cores,load cores,RSS MiB';
  if (best !== null) notes.push(`The best possible rate is ${whole(best)} tx/s.`);
  if (firstRound.some(({ rate }) => rate !== undefined))
    notes.push('Users with /s arrive at random at that rate, and their wait counts from when a request was due.');
  return `${[table(title, [head.split(','), ...rows]), ...notes].join('\n')}\n`;
}
