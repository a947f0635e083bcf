// The input and the result of a network's health check. health.ts computes the result with facts.ts, status.ts and
// ranking.ts, which all share these types.

import type { Protocol } from '../../../protocol/base/modes.ts';
import type { ReplicaId } from '../../../protocol/base/types.ts';
import type { Action } from './causes.ts';
import type { FailureMargin } from './margin.ts';
import type { NetworkDiagnosis, PolledReplica } from './network.ts';
import type { FailingCheck } from './node-health.ts';
import type { Activity } from './service.ts';

/** From the best to the worst. docs/reference/health.md gives their meanings. */
export const serviceCodes = ['idle', 'served', 'slow', 'partial', 'unknown', 'uncertified', 'stopped'] as const;
export type ServiceCode = (typeof serviceCodes)[number];

/** The input of a health status. */
export interface HealthInput {
  readonly protocol: Protocol;
  readonly names: readonly string[];
  readonly timeoutMs: number;
  readonly asked: readonly PolledReplica[];
  /** Absent if no report can be false, and each missing one means a stopped replica: in a simulation or a recording. */
  readonly doubt?: {
    /** The health checker's own node, whose measurements count without a second witness. */
    readonly localNode: ReplicaId | null;
    /** Members whose hosts refuse the health checker's connection. */
    readonly down: readonly ReplicaId[];
    /** The time since a new certificate was verified; null if none was. */
    readonly provenMsAgo: number | null;
  };
}

/** A cause in words. `by`: the members that report it. A claim may be a lie. */
export interface DescribedCause {
  readonly [further: string]: unknown;
  readonly code: string;
  readonly who: readonly string[];
  readonly words: string;
  readonly since: number | null;
  readonly by: readonly string[];
  readonly isClaim: boolean;
  readonly action: (Omit<Action, 'who'> & { readonly who: readonly string[]; readonly words: string }) | null;
}

/** The figures about the submissions of the whole network. ../reports/feed.ts describes the fields. */
export interface NetworkFigures {
  readonly commitMs: number | null;
  readonly usualMs: number | null;
  readonly waitingMs: number;
}

/** The health checker's own node. ../reports/feed.ts describes the first fields. */
export interface OwnNodeStatus {
  readonly name: string;
  readonly code: ServiceCode;
  readonly failingMs: number;
  readonly checks: readonly FailingCheck[];
  /** The successes that count for this node. */
  readonly activity: Activity;
  /** True if the first cause is one that blocks this node's users. */
  readonly isAtFault: boolean;
}

export interface HealthAssessment {
  /** The status of the network. */
  readonly code: ServiceCode;
  readonly node?: OwnNodeStatus;
  /** The first part of the headline, which says what users get. If they are served, the rest of a healthy headline. */
  readonly words: string;
  /** Decides between "healthy" and "idle". Absent unless the code is `idle` or `served`, and users are counted. */
  readonly activity?: Activity;
  /** True if somebody must act now. */
  readonly isOutage: boolean;
  readonly figures: NetworkFigures;
  /** The most important cause comes first. */
  readonly causes: readonly DescribedCause[];
  readonly margin: FailureMargin;
  readonly network: NetworkDiagnosis;
}
