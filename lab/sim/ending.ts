// The last trials of a run's cluster. run.ts starts them when all other users have stopped. They come in this order,
// because a sick member never recovers, and the chain must be quiet at the end:
//
//   1. Users who stay with one node must not starve.                         trials/sticky.ts
//   2. Under PBFT, faulty followers break no bound.                            trials/backups.ts
//   3. In some PBFT runs, the lanes lose at will, and a change gets through. trials/lossy-lanes.ts
//   4. In some runs, one member becomes sick for ever.                       trials/sticky.ts
//   5. After one more fault, each node serves a user on a quiet chain.       trials/sticky.ts
//
// Clients that retry at random nodes and never stop writing hide bugs, because a later write repairs what the protocol
// has left undone. So in these trials each user stays with one node, and the chain ends quiet. After damage to all
// logs, or with a small table of sessions, no bound is promised. Only the last trial runs then, with a limit of 300
// seconds.

import type { SimulationKey } from '../../keys/simulation-key.ts';
import { isByzantine, quorumsOf } from '../../protocol/base/modes.ts';
import { READMISSION_TIMEOUTS, waitBoundOf } from './checks/bounds-of-progress.ts';
import type { Coverage } from './checks/coverage.ts';
import { fail } from './failure.ts';
import type { Changes } from './faults/changes.ts';
import type { Fault } from './faults/faults.ts';
import type { Injector } from './faults/injector.ts';
import { MAINS_WELL_MS } from './plan.ts';
import { Random } from './random.ts';
import { checkFaultyBackups } from './trials/backups.ts';
import { checkChangeWithoutLanes } from './trials/lossy-lanes.ts';
import { eventually, LIVENESS_MS_MAX } from './trials/promises.ts';
import { checkNobodyStarves, checkQuietEnd, checkSickMember, type StickyTrial } from './trials/sticky.ts';
import { isLeftBehind } from './trials/waits.ts';
import { Courier } from './users/courier.ts';
import { StickyUsers } from './users/sticky-users.ts';
import type { Cluster } from './world/cluster.ts';
import { sampled } from './world/timeline.ts';

/** A run, as its last trials need it. */
export interface EndingRun {
  readonly cluster: Cluster;
  readonly changes: Changes;
  readonly injector: Injector;
  readonly faults: readonly Fault[];
  readonly coverage: Coverage;
  readonly random: Random;
  /** The most members that may be faulty at once. */
  readonly f: number;
  /** The members with a permanent fault. */
  readonly broken: ReadonlySet<number>;
  /** The members for which no bound is promised now. The checks that watch the run share this set. */
  readonly faulty: Set<number>;
  /** True if the logs of all members have been damaged. */
  readonly isDamaged: boolean;
  /** Returns a key that may write. */
  grantKey(name: string): SimulationKey;
  /** Ends the checks that trust the lanes. */
  distrustLanes(): void;
}

/** This share of the runs gets a sick member, if the network tolerates one more fault. */
const SICK_SHARE = 2 / 3;
/** So often the sick member is the leader. */
const SICK_LEADER_SHARE = 2 / 3;

export class LastTrials {
  readonly #run: EndingRun;
  readonly #trial: StickyTrial;

  constructor(run: EndingRun) {
    const { cluster, random, injector } = run;
    this.#run = run;
    this.#trial = {
      cluster,
      random,
      users: new StickyUsers(cluster, run.grantKey('sticky-users')),
      serving: () => this.#serving,
      waitMsMax: (bytes) => this.#waitMsMax(bytes),
      strike: (fault) => injector.strike(fault),
    };
  }

  play(): void {
    const { cluster, changes, faults, isDamaged } = this.#run;
    // [SES-5] With a small table, most bundles wait for a session, and no bound covers that wait.
    const hasBounds = !isDamaged && !faults.some(({ kind }) => kind === 'small-table');
    if (hasBounds) {
      checkNobodyStarves(this.#trial);
      if (isByzantine(cluster.latestEpoch.protocol)) this.#tryBackups();
      for (const fault of faults) if (fault.kind === 'lossy-lanes') this.#tryLossyLanes(fault.seed);
    }

    // The members must be known from here on, and nobody else may write.
    changes.endHostility();
    this.#run.distrustLanes();
    eventually(cluster, () => !cluster.checks.ends.has(cluster.latestEpoch.epoch));
    if (hasBounds) this.#trySickMember();
    checkQuietEnd(this.#trial, (outage) => this.#whileFaulty(changes.members, outage));
  }

  /** After damage to all logs, all members count as faulty, but each must still serve its users in the end. */
  get #serving(): number[] {
    const { changes, broken, faulty, isDamaged } = this.#run;
    return changes.mains.filter((id) => !(isDamaged ? broken : faulty).has(id));
  }

  get #faultyMembers(): number[] {
    return this.#run.changes.members.filter((id) => this.#run.faulty.has(id));
  }

  /** How many more members may be faulty. */
  get #room(): number {
    const { f, cluster } = this.#run;
    return Math.max(0, Math.min(f, quorumsOf(cluster.latestEpoch).f) - this.#faultyMembers.length);
  }

  #waitMsMax(bytes: number): number {
    const { cluster, isDamaged, faults } = this.#run;
    if (isDamaged || faults.some(({ kind }) => kind === 'small-table')) return LIVENESS_MS_MAX;

    const tripMs = cluster.network.longestTripMsAmong(this.#serving);
    return waitBoundOf(cluster.latestEpoch, tripMs, bytes)(this.#faultyMembers.length);
  }

  #whileFaulty(ids: readonly number[], trial: () => void): void {
    const { faulty } = this.#run;
    const added = ids.filter((id) => !faulty.has(id));
    for (const id of added) faulty.add(id);
    trial();
    for (const id of added) faulty.delete(id);
  }

  /** A faulty member may be alone in a later view, so its view does not count. */
  get #primary(): number {
    return this.#run.cluster.primaryAmong(this.#serving);
  }

  /** [PBFT-VC-6] Waits for the readmission of any honest member that has left its view alone. It does not vote. */
  #awaitOneView(): void {
    const { cluster } = this.#run;
    const explainAll = () => this.#serving.map((id) => cluster.nodes[id]!.core?.explain());
    const isOneView = () =>
      explainAll().every((each, _, [first]) => each?.view === first?.view && each?.phase !== 'view-change');
    const msMax = 2 * READMISSION_TIMEOUTS * cluster.latestEpoch.parameters.viewTimeoutMs;
    if (!cluster.until(sampled(cluster, isOneView), msMax))
      fail(
        'readmitted',
        `the honest members stay in the views ${explainAll().map((each) => each?.view)} for ${msMax} ms`,
      );
  }

  /** [EPO-19] Waits until each member that was left behind is in the latest epoch. Until then it counts among the f. */
  #awaitLeftBehindMembers(): void {
    const { cluster } = this.#run;
    for (const id of this.#serving.filter((id) => isLeftBehind(cluster, id, this.#serving))) {
      const node = cluster.nodes[id]!;
      if (!eventually(cluster, () => node.core !== null && node.epoch.epoch === cluster.latestEpoch.epoch))
        fail('member-returns', `node-${id} was left behind, and stays in epoch ${node.epoch.epoch}`);
    }
  }

  /** A follower rightly suspects a primary that it has not reached since a restart. That suspicion lasts T longer. */
  #awaitConnections(): void {
    const { cluster } = this.#run;
    const { viewTimeoutMs } = cluster.latestEpoch.parameters;
    const leftMs = cluster.lastConnectionAt(this.#serving) + 2 * viewTimeoutMs - cluster.now;
    if (leftMs > 0) cluster.run(leftMs);
  }

  #tryBackups(): void {
    const { cluster, random, coverage, grantKey } = this.#run;
    const key = grantKey('backups-users');
    this.#awaitConnections();
    this.#awaitOneView();
    const backups = random.shuffled(this.#serving.filter((id) => id !== this.#primary));
    this.#whileFaulty(backups.slice(0, this.#room), () =>
      checkFaultyBackups(cluster, new Set(this.#faultyMembers), { members: this.#serving, key, random }, coverage),
    );
  }

  #tryLossyLanes(seed: number): void {
    const { cluster, changes, grantKey, distrustLanes } = this.#run;
    const random = new Random(seed);
    const shape = { members: this.#serving, key: grantKey('lossy-users'), random };
    const courier = new Courier(cluster, grantKey('lossy-courier'));

    distrustLanes();
    this.#whileFaulty(changes.members, () =>
      checkChangeWithoutLanes(cluster, shape, courier, () => changes.signed(random)),
    );
  }

  #trySickMember(): void {
    const { cluster, random, faulty } = this.#run;
    if (this.#room === 0 || !random.chance(SICK_SHARE)) return;

    this.#awaitLeftBehindMembers();
    // [CHP-2] Cheap Paxos stops if the only member of its working set is sick.
    if (cluster.latestEpoch.protocol === 'cheap-paxos') cluster.run(MAINS_WELL_MS);
    if (isByzantine(cluster.latestEpoch.protocol)) this.#awaitOneView();

    const serving = this.#serving;
    const isLeader = serving.includes(this.#primary) && random.chance(SICK_LEADER_SHARE);
    const sick = isLeader ? this.#primary : random.pick(serving);
    faulty.add(sick);
    checkSickMember(this.#trial, sick);
  }
}
