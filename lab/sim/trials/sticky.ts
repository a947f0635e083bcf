// Three trials with users who stay with one node (users/sticky-users.ts), near the end of a run. T is the view timeout.
//
//   nobody-starves           Some users keep one node busy, or all nodes. Each node must serve its own users too.
//   sick-member-is-survived  One member's disk hangs, or its large packets are lost, until the run ends. That member
//                            is often the leader, and still sends heartbeats. The other nodes must serve their users.
//   quiet-node-serves        All users stop, one more fault strikes and ends, and nobody writes. Then one node must
//                            serve a user without help.
//
// On a busy chain, a later write repairs what the protocol has left undone, such as a member that has missed the last
// decision, or a candidate that no leader hears. On a quiet chain that member waits for ever. Its own user's write
// could help the other nodes in turn, so each node gets a fault of its own.
//
// Example: a Raft leader pauses for a little more than T. A follower starts an election, and then the old leader goes
// on. If that leader never learns of the higher term, the candidate has no leader, and its user gets no answer.

import { isByzantine } from '../../../protocol/base/modes.ts';
import { isExcused } from '../checks/excuses.ts';
import { type CheckName, fail } from '../failure.ts';
import type { Fault } from '../faults/faults.ts';
import type { Random } from '../random.ts';
import type { StickyUsers, UserRequest } from '../users/sticky-users.ts';
import type { Cluster } from '../world/cluster.ts';
import { isLeftBehind } from './waits.ts';

export interface StickyTrial {
  readonly cluster: Cluster;
  readonly users: StickyUsers;
  readonly random: Random;
  /** Returns the members that must serve users now. Auxiliaries and faulty members need not. */
  serving(): readonly number[];
  /** Returns the longest time that a user with this many bytes may wait now, in ms. */
  waitMsMax(bytes: number): number;
  /** Begins a fault. */
  strike(fault: Fault): void;
}

/** The busy node has this many users, who write again as soon as they are served. */
const BUSY_USERS = 4;
/** The busy users have a start of this many blocks. */
const HEAD_START_BLOCKS = 8;
/** Each node must serve its user this many times in a row. */
const WRITES_IN_A_ROW = 3;
/** Larger than a packet, and within the bound for crash-fault mode. */
const FEW_KB = 3_000;
/** After the last fault the network is left alone for this many T. */
const QUIET_TIMEOUTS = 8;

const timeoutOf = (cluster: Cluster): number => cluster.latestEpoch.parameters.viewTimeoutMs;

/** Runs until all requests are served. Fails if one waits too long. */
function awaitService(trial: StickyTrial, requests: readonly UserRequest[], check: CheckName, problem: string): void {
  const { cluster } = trial;
  for (const request of requests) {
    const msMax = trial.waitMsMax(FEW_KB);
    const isStranded = () => isExcused('left-behind', isLeftBehind(cluster, request.node, trial.serving()));
    if (!cluster.until(() => request.isServed || isStranded(), request.since + msMax - cluster.now))
      fail(check, `node-${request.node} ${problem}: nothing in ${msMax} ms`);
  }
}

/** Fails unless each of these nodes serves its user several times in a row. */
function serveInRounds(trial: StickyTrial, bytes: number, check: CheckName, problem: string): void {
  for (let round = 0; round < WRITES_IN_A_ROW; round++) {
    const requests = trial.serving().map((node) => trial.users.write(node, bytes));
    awaitService(trial, requests, check, problem);
  }
}

/** Starts users who each write again as soon as they are served. Returns a function that stops them. */
function keepBusy({ users }: StickyTrial, nodes: readonly number[]): () => void {
  let isOver = false;
  const write = (node: number) => isOver || users.write(node, 8, () => write(node));
  for (const node of nodes) write(node);
  return () => {
    isOver = true;
  };
}

export function checkNobodyStarves(trial: StickyTrial): void {
  const { cluster, random } = trial;
  const busiest = random.pick(trial.serving());
  const others = random.chance(0.3) ? trial.serving() : [];
  cluster.remark(`users keep node-${busiest} busy${others.length > 0 ? ', and all other nodes' : ''}`);
  const stop = keepBusy(trial, [...Array<number>(BUSY_USERS).fill(busiest), ...others]);

  const height = cluster.chain.size + HEAD_START_BLOCKS;
  cluster.until(() => cluster.chain.size >= height, trial.waitMsMax(0));
  serveInRounds(trial, 8, 'nobody-starves', `serves no write while node-${busiest} is busy`);
  stop();
}

/** Makes this member sick for ever. `serving` must not return it. */
export function checkSickMember(trial: StickyTrial, node: number): void {
  const { cluster, random } = trial;
  const forEver = { at: 0, lasts: null };
  const sickness = random.pick<Fault>([
    { kind: 'disk-stall', ...forEver, node },
    { kind: 'disk-stall', ...forEver, node },
    { kind: 'narrow-path', ...forEver, side: [node], only: 'outgoing' },
    { kind: 'narrow-path', ...forEver, side: [node], only: 'incoming' },
    { kind: 'narrow-path', ...forEver, side: [node] },
  ]);

  // The sickness meets an idle member, or one in the middle of its own users' writes.
  const stop = keepBusy(trial, random.chance(0.5) ? [node, node] : []);
  cluster.run(random.between(0, timeoutOf(cluster) >> 2));
  const role = node === cluster.primaryAmong(trial.serving()) ? 'the leader' : 'a follower';
  trial.strike(sickness);
  const what = sickness.kind === 'disk-stall' ? 'has a hung disk' : 'loses large packets';
  serveInRounds(trial, FEW_KB, 'sick-member-is-survived', `serves no write while ${role} ${what}`);
  stop();
}

/**
 * Tries each serving node once. All other users must have stopped.
 * @param duringOutage runs a function while the bounds of progress rest
 */
export function checkQuietEnd(trial: StickyTrial, duringOutage: (outage: () => void) => void): void {
  const { cluster, users } = trial;
  const tried = new Set<number>();
  const untried = () => trial.serving().filter((node) => !tried.has(node));

  while (untried().length > 0) {
    const serving = trial.serving();
    duringOutage(() => strikeOnce(trial, serving));
    cluster.run(QUIET_TIMEOUTS * timeoutOf(cluster));

    const node = neediestOf(trial, untried());
    tried.add(node);
    cluster.remark(`the chain is quiet, and a user comes to node-${node}`);

    // A write could repair what the read needs.
    if (!isByzantine(cluster.latestEpoch.protocol))
      awaitService(trial, [users.read(node)], 'quiet-node-serves', 'serves no read on a quiet chain');
    awaitService(trial, [users.write(node)], 'quiet-node-serves', 'serves no write on a quiet chain');
  }
}

/** Lets one fault strike one of these nodes, and runs until the fault ends. */
function strikeOnce(trial: StickyTrial, serving: readonly number[]): void {
  const { cluster, random } = trial;
  const timeoutMs = timeoutOf(cluster);
  const leader = cluster.primaryAmong(serving);
  const node = serving.includes(leader) && random.chance(0.6) ? leader : random.pick(serving);

  // Half of the faults end just while the members' timeouts expire.
  const lasts = random.chance(0.5) ? random.between(timeoutMs, 1.6 * timeoutMs) : random.between(1, 4 * timeoutMs);
  const timed = { at: 0, lasts };
  const others = cluster.nodes.map(({ id }) => id).filter((id) => id !== node);
  const fault = random.pick<Fault>([
    { kind: 'stall', ...timed, node },
    { kind: 'stall', ...timed, node },
    { kind: 'isolation', ...timed, node },
    { kind: 'one-way-partition', ...timed, side: random.pick([[node], others]) },
    { kind: 'crash', ...timed, node, point: 'now', log: random.pick(['lost', 'kept']), guard: 'kept' },
    { kind: 'disk-stall', ...timed, node },
    { kind: 'loss', ...timed, rate: 0.7 },
  ]);

  // The last write may be on its way. Its user has left, and does not retry.
  if (random.chance(0.5)) {
    trial.users.writeOnce(random.pick(serving));
    cluster.run(random.between(0, 2 * cluster.network.longestTripMs));
  }
  trial.strike(fault);
  cluster.run(lasts);
}

/** Returns a node that is behind or knows no leader, or else any of these. */
function neediestOf({ cluster, random }: StickyTrial, nodes: readonly number[]): number {
  const isNeedy = (id: number) =>
    cluster.height(id) < cluster.chain.size || cluster.nodes[id]!.core?.explain().phase === 'view-change';
  return nodes.find(isNeedy) ?? random.pick(nodes);
}
