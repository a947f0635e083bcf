// The main file of the simulator: `simulate` turns one seed into one run of a whole cluster, and returns the first
// check that failed. `npm run sim` calls it for each seed. faults/faults.ts lists the faults, and failure.ts the
// checks. docs/explain/simulator.md says how to use the simulator, and what it does not model.
//
// Bugs in consensus need rare coincidences, such as a crash between two writes during a view change. Real processes
// seldom meet them, and never twice. So the simulator runs the real cores and the real loop in one thread and in
// virtual time, with simulated disks, clocks, connections and clients.
//
// A run has three phases:
//   1. Safety. Everything may fail at once, even all replicas. The chain may stop, but no check of checks/ may fail.
//   2. Liveness. The temporary faults end, and up to f replicas stay broken. The other replicas are called healed. They
//      must end their quarantines (non-voting recovery after amnesia), order every submitted bundle, and reach
//      one head.
//   3. Trials. The run tests single promises, one after the other: a slow primary cannot slow the users down, a new
//      client is served, a stopped member returns, and a signed epoch change is decided.
//      Every honest node must then serve all its blocks. The run ends on a quiet chain (ending.ts).
//      Last, a small ledger tests which states the members sign.
//
// In a sabotaged run (faults/sabotage.ts) only safety is judged, so a short calm time replaces phases 2 and 3.
// Every run ends with an offline client, which verifies each honest log from its bytes.
// In half of the seeds a second network follows, which loses its quorum and is recovered (trials/recovery/).
//
// Invariant: the options alone determine the run. Nothing reads a real clock or an unseeded random number. Each user of
// randomness has its own stream (random.ts), and the faults are drawn before the run begins. So removing one fault
// leaves the other faults as they were. Tests pin seeds, so never change the order of the draws within a stream.
//
// Example: a seed draws 19 faults, and a check fails. `npm run sim` runs the seed again with fewer and fewer faults
// (shrink.ts), and finds that fault 17 is enough. `npm run sim -- --seed N --faults 17 --trace` then prints that short
// run, message by message.
//
// How the folder fits together:
//   plan.ts   draws the cluster, the clients' habits and the faults from the seed
//   ending.ts the last trials, which end on a quiet chain
//   world/    the cluster: virtual time, network, disks, signatures and replicas (begin with cluster.ts)
//   faults/   the list of faults, the injector that applies them, and the liars
//   users/    clients, operators and issuers
//   checks/   the properties that must hold at every step
//   trials/   the properties that need an experiment, mostly in the last phase
//   search/   uses the same cluster to search for attacks on the bounds of progress
//   play/     uses the same cluster to run the scripts of the playground

import type { SimulationKey } from '../../keys/simulation-key.ts';
import { isByzantine, quorumsAmong } from '../../protocol/base/modes.ts';
import { BUCKET_SESSIONS_MAX, SessionTable } from '../../protocol/engine/client-sessions.ts';
import { SETTLED_TIMEOUTS } from './checks/bounds-of-progress.ts';
import { CheckFailure, type CheckName, fail } from './checks/checks.ts';
import { type Coverage, emptyCoverage } from './checks/coverage.ts';
import { LastTrials } from './ending.ts';
import { Changes } from './faults/changes.ts';
import { brokenForEver, type Fault } from './faults/faults.ts';
import { Injector } from './faults/injector.ts';
import { tryOldKeys } from './faults/old-keys.ts';
import { memberIn } from './membership.ts';
import { drawPlan, FORGETFUL_WITH_CHANGES_MAX, MAINS_WELL_MS, type Plan, type PlanOptions } from './plan.ts';
import { Random, STREAM, seedOf } from './random.ts';
import { watchAuthority, watchLanes } from './trials/authority-and-lanes.ts';
import { LedgerTrial } from './trials/ledger.ts';
import { checkLostTails } from './trials/lost-tails.ts';
import { checkStoredLogs } from './trials/offline.ts';
import { watchPasses } from './trials/passes.ts';
import { checkProgress } from './trials/progress.ts';
import { checkChange, checkRetention, checkReturn, eventually, LIVENESS_MS_MAX } from './trials/promises.ts';
import { checkRecovery } from './trials/recovery/recovery.ts';
import { checkRights } from './trials/rights.ts';
import { checkServed, checkTruthfulLiar } from './trials/served.ts';
import { checkRate } from './trials/slowed.ts';
import { checkTurnout } from './trials/turnout.ts';
import { watchWaits } from './trials/waits.ts';
import { type Habits, PatientClient } from './users/clients.ts';
import { Courier } from './users/courier.ts';
import { Issuers } from './users/issuers.ts';
import { serviceOf, startReader } from './users/load.ts';
import { fillWhileQuiet } from './users/no-ops.ts';
import { Cluster } from './world/cluster.ts';
import type { SimReplica, Surroundings } from './world/replica.ts';
import { keyPair, standInKey } from './world/signatures.ts';

export interface SimulationOptions extends PlanOptions, Pick<Surroundings, 'diskOf'> {
  /** Numbers of the faults that happen; null: all that were drawn. */
  readonly only?: readonly number[] | null;
  /** Called with each line of a readable trace. */
  readonly onLine?: (line: string) => void;
  /** A planted bug. */
  readonly Replica?: typeof SimReplica;
}

export interface Failure {
  readonly check: CheckName;
  readonly message: string;
  /** Milliseconds from the start. */
  readonly atMs: number;
  /** The stack trace, for debugging the simulator itself. */
  readonly stack: string;
}

export interface RunResult {
  readonly seed: number;
  readonly n: number;
  readonly realSignatures: boolean;
  /** True if untrusted parts had bugs, so that only safety was judged. */
  readonly sabotaged: boolean;
  /** Null if all checks passed. */
  readonly failure: Failure | null;
  /** Runs with the same digest are identical. */
  readonly digest: string;
  readonly simulatedMs: number;
  /** From the beginning of the liveness phase until everything was ordered. */
  readonly recoveryMs: number;
  /** For how long each bound of progress was checked. */
  readonly coverage: Coverage;
  readonly events: number;
  readonly messages: number;
  readonly blocks: number;
  readonly acknowledged: number;
  /** Reads that were answered with a read point. */
  readonly reads: number;
  readonly viewChanges: number;
  readonly crashes: number;
  /** The last epoch that was reached. */
  readonly epochs: number;
  /** Quarantines that ended. */
  readonly readmissions: number;
  /** Networks that have lost their quorum, and were recovered. */
  readonly recoveries: number;
  readonly faults: number;
}

/** Clients keep submitting for this long in the liveness phase, so that there is something to order. */
const STILL_BUSY_MS = 1_000;
/** A sabotaged run goes on for this long after its faults, so that the junk that still waits can be proposed. */
const AFTER_SABOTAGE_MS = 10_000;
/**
 * How long a healed replica may stay in quarantine. The limit is the same, because readmission needs decided blocks.
 */
export const READMISSION_MS_MAX = LIVENESS_MS_MAX;
/** This share of the runs ends with damage to all logs. */
const DAMAGE_SHARE = 1 / 3;
/** In this share of the runs, a member catches up from a truthful liar, if some member keeps all blocks. */
const TRUTHFUL_LIAR_SHARE = 1 / 6;
const HEADS_AGREE_MS_MAX = 60_000;
/** No run can open a million sessions. The size is no parameter of a chain, so the other entries count as taken. */
const SMALL_TABLE_POSITIONS = 24;
/** Clients that always have a small bundle waiting, or soon. */
const STEADY: Partial<Habits> = { clients: 1, everyMs: 100, ahead: 1, bytesMin: 1, bytesMax: 64, validFor: 3_000 };
const BUSY = { spread: 0, clients: 4, everyMs: 20, ahead: 2, validFor: 3_000 } as const;
const NEWCOMER: Partial<Habits> = { ...STEADY, everyMs: 20, ahead: 2, sessionBundles: 1_000_000 };

/** Runs one seed through all phases. A failed check, or any other error during the phases, is returned as `failure`. */
export function simulate(options: SimulationOptions): RunResult {
  return new Simulation(options).run();
}

class Simulation {
  readonly #options: SimulationOptions;
  readonly #plan: Plan;
  readonly #faults: readonly Fault[];
  readonly #cluster: Cluster;
  readonly #keyOf: (name: string) => SimulationKey;
  /** Undefined on an open chain. */
  readonly #issuers: Issuers | undefined;
  readonly #changes: Changes;
  readonly #broken: ReadonlySet<number>;
  /** The broken members, and the one that a trial makes faulty. */
  readonly #faulty: Set<number>;
  readonly #coverage = emptyCoverage();
  /** Each function ends a check that trusts the lanes. */
  readonly #laneChecks: (() => void)[] = [];
  #isDamaged = false;
  /** 0 until the safety phase is over. */
  #healedAt = 0;
  #recoveryMs = 0;
  #recoveries = 0;

  constructor(options: SimulationOptions) {
    const { seed, only, onLine, Replica, protocol = 'pbft' } = options;
    this.#options = options;
    this.#plan = drawPlan(options);
    const { n, parameters, realSignatures, operators, spare, issuers, faults } = this.#plan;
    this.#faults = only == null ? faults : faults.filter((_, number) => only.includes(number));
    this.#cluster = new Cluster({
      n,
      spare,
      issuers,
      operators,
      seed,
      protocol,
      parameters,
      realSignatures,
      rules: this.#plan.rules,
      history: false,
      diskOf: options.diskOf,
      ...(Replica === undefined ? {} : { Replica }),
    });
    if (onLine !== undefined) this.#cluster.trace.sink = onLine;
    // A saboteur breaks the lanes on purpose, and `logs-verify` judges the blocks of its runs.
    if (options.coreOnly !== true && !this.#isSabotaged) {
      watchAuthority(this.#cluster);
      this.#laneChecks.push(watchLanes(this.#cluster));
    }
    this.#keyOf = realSignatures ? keyPair : standInKey;
    this.#issuers = issuers === undefined ? undefined : new Issuers(this.#cluster, this.#keyOf);
    this.#broken = brokenForEver(this.#faults, n);
    this.#faulty = new Set(this.#broken);
    this.#changes = new Changes(this.#cluster, { broken: this.#broken, realSignatures });
  }

  run(): RunResult {
    let failure: Failure | null = null;
    const restoreTables = this.#hasSmallTable ? shrinkTables() : null;
    try {
      const injector = this.#inject();
      this.#live(injector);
      if (this.#isSabotaged) this.#checkExemptions();
      else this.#runTrials(injector);
      checkStoredLogs(this.#cluster);
      restoreTables?.();
      this.#tryRecovery();
    } catch (error) {
      failure = this.#failureOf(error);
    }
    restoreTables?.();
    const { trace, timeline, checks, viewChanges, readmissions, nodes, messages } = this.#cluster;
    return {
      seed: this.#options.seed,
      n: this.#plan.n,
      realSignatures: this.#plan.realSignatures,
      sabotaged: this.#isSabotaged,
      failure,
      digest: trace.digest(),
      simulatedMs: timeline.now - timeline.start,
      recoveryMs: this.#recoveryMs,
      coverage: { ...this.#coverage, healedMs: this.#healedAt === 0 ? 0 : timeline.now - this.#healedAt },
      events: timeline.happened,
      messages,
      blocks: checks.chain.size,
      acknowledged: checks.acknowledgedCount,
      reads: checks.history.answered,
      viewChanges,
      crashes: nodes.reduce((sum, { crashes }) => sum + crashes, 0),
      epochs: Math.max(...nodes.map(({ epoch }) => epoch.epoch)),
      readmissions,
      recoveries: this.#recoveries,
      faults: this.#faults.length,
    };
  }

  #runTrials(injector: Injector): void {
    this.#tryPrimaryOrTurnout();
    this.#tryPromises();
    this.#tryDamage();
    this.#checkExemptions();
    this.#tryTruthfulLiar();
    checkServed(this.#cluster);
    this.#tryEnding(injector);
    this.#tryLedger();
  }

  get #isSabotaged(): boolean {
    return this.#faults.some(({ kind }) => kind === 'sabotage');
  }

  get #hasSmallTable(): boolean {
    return this.#faults.some(({ kind }) => kind === 'small-table');
  }

  /** The members that store the log and have no permanent fault. */
  get #healed(): number[] {
    return this.#changes.mains.filter((id) => !this.#broken.has(id));
  }

  #failureOf(error: unknown): Failure {
    const atMs = this.#cluster.now - this.#cluster.start;
    const cause = error instanceof Error && error.cause instanceof Error ? error.cause : error;
    const stack = cause instanceof Error ? (cause.stack ?? '') : '';
    if (error instanceof CheckFailure) return { check: error.check, message: error.message, atMs, stack };
    // Any other exception is a bug in the simulator or in the simulated code.
    return {
      check: 'no-invariant-breaks',
      message: error instanceof Error ? error.message : String(error),
      atMs,
      stack,
    };
  }

  /** The most replicas that may be faulty at once. */
  get #faultyMax(): number {
    const { f, spare } = this.#plan;
    return spare > 0 ? Math.min(f, FORGETFUL_WITH_CHANGES_MAX) : f;
  }

  /** Sets up the links and the disks, and schedules the faults. */
  #inject(): Injector {
    const cluster = this.#cluster;
    const { base, retain, noticeMs } = this.#plan;
    cluster.faults = base;
    for (const { id, disk } of cluster.nodes) {
      disk.retain = retain[id] ?? retain[0]!;
      disk.archive = [];
    }

    const actors = { changes: this.#changes, issuers: this.#issuers };
    return new Injector(cluster, {
      faults: this.#faults,
      f: this.#faultyMax,
      seed: this.#options.seed,
      noticeMs,
      ...actors,
    });
  }

  /** Runs the safety phase, and then the liveness phase. */
  #live(injector: Injector): void {
    const cluster = this.#cluster;
    const { seed, ms } = this.#options;
    const clients = this.#clients('client', this.#plan.habits);
    const readers = this.#readers();
    const silence = () => {
      for (const client of [...clients, ...readers]) client.stop();
    };
    fillWhileQuiet(cluster, this.#keyOf);
    cluster.run(ms + this.#plan.troubleMs);
    const blockedMs = injector.heal();
    cluster.remark('the safety phase is over');
    if (this.#isSabotaged) return cluster.run(AFTER_SABOTAGE_MS);
    this.#healedAt = cluster.now;
    watchWaits(cluster, this.#faulty, this.#coverage);
    this.#laneChecks.push(watchPasses(cluster, this.#faulty, cluster.now + blockedMs));
    cluster.run(STILL_BUSY_MS + (this.#options.protocol === 'cheap-paxos' ? blockedMs + MAINS_WELL_MS : 0));
    // A quarantine ends through client traffic, or else through no-ops (REC-13).
    if (this.#plan.endsQuietly) silence();
    const isReadmitted = (id: number) => !cluster.nodes[id]!.guard.quarantined;
    if (!cluster.until(() => this.#healed.every(isReadmitted), READMISSION_MS_MAX))
      fail(
        'readmitted',
        `in quarantine for ${READMISSION_MS_MAX / 1000} s, ${this.#plan.endsQuietly ? 'on a quiet chain' : 'with traffic'}; ${this.#describeStatus(this.#healed)}`,
      );
    silence();
    const open = () => clients.reduce((sum, client) => sum + client.open, 0);
    if (!cluster.until(() => open() === 0, LIVENESS_MS_MAX))
      fail(
        'everything-is-ordered',
        `${open()} bundles were not ordered in ${LIVENESS_MS_MAX / 1000} s by a quorum of healed replicas; ${this.#describeStatus(this.#healed)}`,
      );
    this.#recoveryMs = cluster.now - this.#healedAt;
    this.#awaitHeads();
    for (const id of this.#healed) cluster.checks.atEnd(cluster.nodes[id]!.id, cluster.height(id));
    tryOldKeys(cluster, new Random(seedOf(seed, STREAM.oldKeys)));
    if (this.#plan.watchesProgress) this.#withClients('steady', STEADY, () => checkProgress(cluster, this.#healed));
  }

  /** Fails unless all healed replicas reach the head. Observers, including removed members, must also reach it. */
  #awaitHeads(): void {
    const cluster = this.#cluster;
    const head = () => cluster.chain.size;
    // [EPO-19] A removed node may still take itself for a member.
    const isMember = (id: number) => memberIn(cluster.latestEpoch, id) !== null;
    const agree = () =>
      this.#healed.every((id) => cluster.height(id) === head()) &&
      cluster.nodes.every(({ id, disk }) => this.#broken.has(id) || isMember(id) || disk.head === head());
    if (!cluster.until(agree, HEADS_AGREE_MS_MAX))
      fail(
        'heads-agree',
        `healed replicas stay apart for ${HEADS_AGREE_MS_MAX / 1000} s; ${this.#describeStatus(this.#healed)}`,
      );
  }

  /** Runs a trial while new clients submit. */
  #withClients(prefix: string, habits: Partial<Habits>, trial: (clients: readonly PatientClient[]) => void): void {
    const clients = this.#clients(prefix, { ...this.#plan.habits, lifetimeMs: undefined, ...habits });
    this.#awaitIssuers();
    trial(clients);
    for (const client of clients) client.stop();
  }

  #awaitIssuers(): void {
    if (!eventually(this.#cluster, () => this.#issuers?.isDone !== false))
      fail('signed-is-ordered', `a grant or a revocation is not decided; ${this.#describeStatus(this.#healed)}`);
  }

  #tryPromises(): void {
    const cluster = this.#cluster;
    const random = new Random(seedOf(this.#options.seed, STREAM.promises));
    cluster.remark('the promises are tried');
    // A stranger opens sessions and leaves. It fills a small table, and must not get into a permissioned chain.
    const stranger = new Courier(cluster, this.#keyOf('stranger'));
    for (let i = this.#hasSmallTable ? SMALL_TABLE_POSITIONS : 1; i > 0; i--) {
      const bundle = stranger.wrap(Uint8Array.of(i));
      cluster.submitToAll(this.#issuers?.watch(bundle) ?? bundle);
    }
    this.#withClients('newcomer', NEWCOMER, (clients) => {
      if (!eventually(cluster, () => clients.every(({ isServed }) => isServed)))
        fail('newcomer-is-served', `a new client is not served; ${this.#describeStatus(this.#healed)}`);
      checkReturn(cluster, this.#healed, random);
    });
    const courier = new Courier(cluster, this.#keyOf('courier'));
    if (this.#plan.operators)
      this.#withClients('bystander', NEWCOMER, () => checkChange(cluster, this.#changes, courier, random));
    if (this.#plan.operators && this.#issuers) checkRights(cluster, this.#changes, courier, random);
    this.#issuers?.check();
    checkRetention(cluster);
  }

  #tryDamage(): void {
    const cluster = this.#cluster;
    const random = new Random(seedOf(this.#options.seed, STREAM.damage));
    if (!isByzantine(cluster.latestEpoch.protocol) || !random.chance(DAMAGE_SHARE)) return;
    const healed = this.#healed;
    this.#isDamaged = true;
    this.#withClients('victim', NEWCOMER, () => checkLostTails(cluster, healed, random, this.#faulty));
  }

  /** Adds one more faulty member, if the network tolerates one: a slow primary, or a follower that does not vote. */
  #tryPrimaryOrTurnout(): void {
    const cluster = this.#cluster;
    const { members } = this.#changes;
    const { protocol = 'pbft', seed } = this.#options;
    const { dawdling } = this.#plan;
    const brokenMembers = members.filter((id) => this.#broken.has(id)).length;
    if (brokenMembers >= Math.min(this.#plan.f, quorumsAmong(protocol, members.length).f) || !isByzantine(protocol))
      return;
    if (dawdling === null) {
      const mute = this.#healed.find((id) => id !== cluster.primary)!; // a quorum is healed
      return this.#withFaulty(mute, () =>
        this.#withClients('busy', BUSY, () => checkTurnout(cluster, this.#healed, mute)),
      );
    }
    this.#issuers?.set('users', 1);
    this.#awaitIssuers();
    cluster.run(this.#healedAt + SETTLED_TIMEOUTS * cluster.latestEpoch.parameters.viewTimeoutMs - cluster.now);
    const shape = {
      members: this.#healed,
      key: this.#keyOf('users'),
      random: new Random(seedOf(seed, STREAM.openLoad)),
    };
    this.#withFaulty(cluster.primary, () => checkRate(cluster, dawdling, shape, this.#coverage));
  }

  #tryTruthfulLiar(): void {
    const random = new Random(seedOf(this.#options.seed, STREAM.truthfulLiar));
    if (!random.chance(TRUTHFUL_LIAR_SHARE)) return;
    const healed = this.#healed;
    this.#withClients('witness', NEWCOMER, () => checkTruthfulLiar(this.#cluster, healed, random, this.#faulty));
  }

  #tryEnding(injector: Injector): void {
    const cluster = this.#cluster;
    const { seed, coreOnly } = this.#options;
    if (coreOnly === true) return;

    new LastTrials({
      cluster,
      injector,
      changes: this.#changes,
      faults: this.#faults,
      coverage: this.#coverage,
      random: new Random(seedOf(seed, STREAM.ending)),
      f: this.#faultyMax,
      broken: this.#broken,
      faulty: this.#faulty,
      isDamaged: this.#isDamaged,
      grantKey: (name) => {
        this.#issuers?.set(name, 1);
        this.#awaitIssuers();
        return this.#keyOf(name);
      },
      distrustLanes: () => {
        for (const end of this.#laneChecks) end();
      },
    }).play();
  }

  #tryLedger(): void {
    const random = new Random(seedOf(this.#options.seed, STREAM.ledger));
    new LedgerTrial(this.#cluster.latestEpoch, random, (line) => this.#cluster.remark(line)).run();
  }

  #tryRecovery(): void {
    const { trace } = this.#cluster;
    const { protocol = 'pbft', onLine } = this.#options;
    for (const fault of this.#faults) {
      if (fault.kind !== 'lost-quorum') continue;
      const { digest } = checkRecovery({ protocol, plan: this.#plan, seed: fault.seed, onLine });
      trace.addDigest(digest);
      this.#recoveries += 1;
    }
  }

  #withFaulty(id: number, trial: () => void): void {
    this.#faulty.add(id);
    trial();
    if (!this.#broken.has(id)) this.#faulty.delete(id);
  }

  /**
   * The proof's model makes no claim about a faulty replica (checks/model-checks.ts).
   * So only a planned fault may make a replica one.
   */
  #checkExemptions(): void {
    const rolledBack = this.#faults.flatMap((fault) => (fault.kind === 'rollback' ? fault.node : []));
    for (const { id } of this.#cluster.nodes)
      if (this.#cluster.isFaulty(id) && !this.#broken.has(id) && !rolledBack.includes(id))
        fail('only-the-faulty-are-exempt', `node-${id} is exempt from the model, and no fault has made it faulty`);
  }

  #describeStatus(healed: readonly number[]): string {
    return healed
      .map((id) => {
        const e = this.#cluster.nodes[id]!.core?.explain();
        return e === undefined ? `node-${id} down` : `node-${id} ${e.phase} at height ${e.height} in view ${e.view}`;
      })
      .join(', ');
  }

  /** Starts two clients that keep asking a random running replica for a read point. */
  #readers(): { stop(): void }[] {
    const { readEveryMs } = this.#plan;
    if (readEveryMs === null) return [];
    const randomOf = (i: number) => new Random(seedOf(this.#options.seed, STREAM.readers, i));
    return [0, 1].map((i) => startReader(this.#cluster, randomOf(i), readEveryMs));
  }

  #clients(prefix: string, habits: Habits): PatientClient[] {
    const service = serviceOf(this.#cluster, this.#issuers);
    return Array.from({ length: habits.clients }, (_, i) => {
      const name = `${prefix}-${i}`;
      const random = new Random(
        seedOf(this.#options.seed, prefix === 'client' ? STREAM.clients : STREAM.trialClients, i),
      );
      this.#issuers?.set(name, 1);
      return new PatientClient(service, { name, key: this.#keyOf(name), random, habits });
    });
  }
}

/** [SES-5] Leaves only a few entries in every table of this process. Returns a function that undoes this. */
function shrinkTables(): () => void {
  const { prototype } = SessionTable;
  const { bucketSize } = prototype;
  prototype.bucketSize = function (bucket) {
    return bucketSize.call(this, bucket) + BUCKET_SESSIONS_MAX - (bucket === 0 ? SMALL_TABLE_POSITIONS : 0);
  };
  return () => {
    prototype.bucketSize = bucketSize;
  };
}
