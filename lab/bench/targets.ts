// The bench's targets, which `--check` turns into an exit code. A target is listed only if this run has measured what
// it needs, so a short run can pass with few targets.
//
// The targets of speed are ratios within one run, such as the latency over its baseline, because a slow or busy machine
// affects both sides. Only the limits on memory are absolute. Runs with stand-ins serve only as the ceiling, and are
// never judged themselves.

import { type Baselines, latencyBaseline } from './baselines.ts';
import { type ChangeKind, changeKinds, type EpochsResult } from './epochs.ts';
import { median } from './harness/histogram.ts';
import type { RunResult } from './run-result.ts';
import { type PhaseReport, type ScenarioResult, saturatedName, unloadedName } from './scenarios.ts';

export interface Target {
  readonly name: string;
  readonly value: number;
  readonly wanted: string;
  readonly met: boolean;
}

const ceilingShareMin = 1 / 4;
const latencyBaselinesMax = 3;
const trustedBaselinesMax = 2.5;
/** The rate of a crash-fault protocol with a leader, relative to PBFT. */
const trustedRateMin = 1.5;
const viewTimeoutsMax = 2;
const pauseLatenciesMax = 3;
const catchUpShareMin = 1 / 2;
const residentMiBMax = 400;
/**
 * Memory is flat if the last quarter divided by the second is at most this.
 * A short run is still filling caches and write buffers.
 */
const growthMax = 1.25;

/** Returns the targets that this run has measured. */
export function targetsOf({ scenarios, failover, epochs, catchUp, baselines }: RunResult): Target[] {
  const targets: Target[] = [];
  const atMost = (name: string, value: number, limit: number, unit: string) =>
    targets.push({ name, value, wanted: `at most ${limit}${unit}`, met: value <= limit });
  const ceiling = scenarios.find(({ standIns }) => standIns.sign && standIns.sync);
  const full = scenarios.find((each) => ceiling !== undefined && isProduct(each) && isSameLoad(each, ceiling));
  const reached = rateOf(full);
  const possible = rateOf(ceiling);
  if (reached !== undefined && possible !== undefined)
    targets.push({
      name: 'share of the ceiling without signatures and syncs',
      value: reached / possible,
      wanted: `at least ${ceilingShareMin}`,
      met: reached / possible >= ceilingShareMin,
    });
  for (const scenario of scenarios.filter(isProduct)) {
    const unloaded = phaseOf(scenario, unloadedName);
    if (unloaded !== undefined && scenario.bundle === 1)
      atMost(
        `unloaded p50 over its baseline, ${scenario.name}`,
        inBaselines(unloaded, baselines, scenario),
        scenario.protocol === 'pbft' ? latencyBaselinesMax : trustedBaselinesMax,
        '',
      );
    const replicas = phaseOf(scenario, saturatedName)?.processes.filter(({ name }) => name !== 'clients') ?? [];
    if (replicas.length === 0) continue;
    const resident = Math.max(...replicas.map(({ memory }) => memory.maxBytes)) / (1 << 20);
    atMost(`resident memory of a replica, ${scenario.name}`, resident, residentMiBMax, ' MiB');
    if (scenario.seconds >= 30)
      atMost(`its growth, ${scenario.name}`, Math.max(...replicas.map(({ memory }) => memory.growth)), growthMax, '');
  }
  // Compares crash-fault mode with PBFT, which has one more replica, under the same load.
  for (const { protocol, bundle } of scenarios.filter(isProduct)) {
    if (protocol !== 'multi-paxos' && protocol !== 'raft') continue;
    const [own, pbft] = [protocol, 'pbft'].map((name) =>
      rateOf(scenarios.find((each) => isProduct(each) && each.protocol === name && each.bundle === bundle)),
    );
    if (own === undefined || pbft === undefined) continue;
    targets.push({
      name: `rate of ${protocol} over that of pbft, bundles of ${bundle}`,
      value: own / pbft,
      wanted: `at least ${trustedRateMin}`,
      met: own / pbft >= trustedRateMin,
    });
  }
  for (const { n, medianGapMs, viewTimeoutMs } of failover)
    atMost(`failover gap in view timeouts, n = ${n}`, medianGapMs / viewTimeoutMs, viewTimeoutsMax, '');
  if (epochs !== null)
    for (const { kind, medianPauseMs } of pausesOf(epochs))
      atMost(
        `pause of a change in ms, ${kind}`,
        medianPauseMs,
        Math.round(pauseLatenciesMax * epochs.unloadedMs + epochs.checkpointMs),
        ` ms: ${pauseLatenciesMax} unloaded latencies and a checkpoint exchange`,
      );
  if (catchUp !== null) {
    const baseline = Math.min(diskBaseline(baselines), catchUp.bytes / catchUp.verifySeconds);
    const share = catchUp.bytes / catchUp.seconds / baseline;
    targets.push({
      name: "catch-up over the lower of the disk's and the verifier's baseline",
      value: share,
      wanted: `at least ${catchUpShareMin}`,
      met: share >= catchUpShareMin,
    });
    atMost(
      'resident memory of an observer that catches up',
      catchUp.peakResidentBytes / (1 << 20),
      residentMiBMax,
      ' MiB',
    );
  }
  return targets;
}

/** Returns the bytes per second of large sequential synced writes. */
export function diskBaseline({ syncs }: Baselines): number {
  const large = syncs.reduce((a, b) => (b.bytes > a.bytes ? b : a));
  return (1_000 * large.bytes) / large.alone.p50;
}

export interface Pauses {
  readonly kind: ChangeKind;
  readonly medianPauseMs: number;
  readonly worstPauseMs: number;
  readonly medianUndisturbedMs: number;
  readonly medianP99Ms: number;
  readonly changes: number;
}

export const pausesOf = ({ rounds }: EpochsResult): Pauses[] =>
  changeKinds.flatMap((kind) => {
    const these = rounds.filter((round) => round.kind === kind);
    const pauses = these.map(({ pauseMs }) => pauseMs);
    if (these.length === 0) return [];
    return [
      {
        kind,
        medianPauseMs: median(pauses),
        worstPauseMs: Math.max(...pauses),
        medianUndisturbedMs: median(these.map(({ undisturbedMs }) => undisturbedMs)),
        medianP99Ms: median(these.map(({ p99Ms }) => p99Ms)),
        changes: these.length,
      },
    ];
  });

export function inBaselines(
  { latencyMs }: PhaseReport,
  baselines: Baselines,
  scenario: Pick<ScenarioResult, 'n' | 'protocol'>,
): number {
  return latencyMs.p50 / latencyBaseline(baselines, scenario, 'together').totalMs;
}

export const isProduct = ({ standIns }: ScenarioResult) => !standIns.sign && !standIns.sync;

const isSameLoad = (a: ScenarioResult, b: ScenarioResult) =>
  a.protocol === b.protocol && a.n === b.n && a.bundle === b.bundle && a.transactionBytes === b.transactionBytes;

export const phaseOf = (scenario: ScenarioResult | undefined, name: string) =>
  scenario?.phases.find((phase) => phase.name === name);

const rateOf = (scenario: ScenarioResult | undefined) => phaseOf(scenario, saturatedName)?.transactionsPerSecond;
