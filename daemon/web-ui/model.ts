// The data that the shared views (views/) draw. A live network (console/) and a recording (incident/) each fill these
// types, so that both look the same, and the views need not know the source.
//
// Times are milliseconds on the source's clock. A replica's id is its index in `names`, which the source passes along.
// That list may include former members, so the id need not be a member number of any epoch.

import { healthStatusOf } from '../inspect/why/health.ts';
import type { HealthAssessment } from '../inspect/why/health-types.ts';

/** `bad` means that somebody must act now. */
export type Tone = 'good' | 'warn' | 'bad';

/** The sentence of `synod why`, and its remedy. */
export interface HealthStatus {
  readonly tone: Tone;
  readonly words: string;
  readonly action: string | null;
}

export const TONES = { well: 'good', warning: 'warn', stopped: 'bad' } as const;

export function toHealthStatus(judgement: HealthAssessment): HealthStatus {
  const { level, headline, action } = healthStatusOf(judgement);
  return { tone: TONES[level], words: headline, action };
}

export interface SeatView {
  readonly id: number;
  readonly name: string;
  /** True if this member's votes are heard. */
  readonly counts: boolean;
}

/** A view lasts until the next span begins. `primary` is null during a view change. */
export interface ViewSpan {
  readonly at: number;
  readonly view: number;
  /** Under Raft, the term that the view encodes. */
  readonly term?: number | undefined;
  readonly primary: number | null;
}

export interface BlockMark {
  readonly at: number;
  readonly height: number;
  readonly transactions: number;
  readonly proposer: number | null;
}

/** `at`: when the transaction was submitted. `tookMs` is null while it waits. */
export interface TransactionMark {
  readonly at: number;
  readonly tookMs: number | null;
}

/** A label above the axis, such as the reason for a view change. */
export interface AxisLabel {
  readonly at: number;
  readonly words: string;
}

/** Views, blocks and notes are in order of time. */
export interface Timeline {
  readonly views: readonly ViewSpan[];
  readonly blocks: readonly BlockMark[];
  readonly transactions: readonly TransactionMark[];
  readonly notes: readonly AxisLabel[];
}
