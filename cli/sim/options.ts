// The options of `synod sim`, after parsing.

import type { Protocol } from '../../protocol/base/modes.ts';

export interface SimOptions {
  readonly seed?: number;
  readonly seeds?: SeedRange;
  readonly protocol: Protocol;
  readonly n?: number;
  readonly f?: number;
  readonly ms: number;
  readonly realSignatures?: true;
  /** If undefined, the seed decides: one run in three. */
  readonly changes?: boolean;
  readonly faults?: readonly number[];
  readonly shrink: boolean;
  readonly jobs: number;
  readonly resume?: string;
  readonly trace?: true;
  readonly record?: string;
  readonly script?: string;
  readonly explain?: true;
  readonly svg?: true;
  readonly json?: true;
}

/** Both ends included. */
export interface SeedRange {
  readonly from: number;
  readonly to: number;
}
