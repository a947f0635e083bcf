// Everything that one run of the bench has measured. targets.ts judges this result, and report.ts prints it.

import type { Baselines } from './baselines.ts';
import type { CatchUpResult } from './catch-up.ts';
import type { DelaysResult } from './delays.ts';
import type { EpochsResult } from './epochs.ts';
import type { FailoverResult } from './failover.ts';
import type { ScenarioResult } from './scenarios.ts';

export interface Machine {
  readonly platform: string;
  readonly kernel: string;
  readonly node: string;
  readonly processor: string;
  readonly cores: number;
  readonly memoryGiB: number;
  /** One-minute load averages. A value above the number of cores means that other work shared the machine. */
  readonly loadBefore: number;
  readonly loadAfter: number;
}

export interface RunResult {
  readonly startedAt: string;
  readonly machine: Machine;
  readonly baselines: Baselines;
  readonly scenarios: readonly ScenarioResult[];
  readonly failover: readonly FailoverResult[];
  /** Null: not asked for. */
  readonly epochs: EpochsResult | null;
  readonly catchUp: CatchUpResult | null;
  /** Empty: not asked for. */
  readonly delays: readonly DelaysResult[];
}
