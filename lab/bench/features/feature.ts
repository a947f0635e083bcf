// What a row of the part `features` is. Each row belongs to a group, whose rows share one kind of network.

import type { Cost, Site } from './site.ts';

export interface Sample extends Cost {
  /** How much work was done, in the feature's unit. */
  readonly units: number;
  /** The median wait, if the feature measures one. */
  readonly waitMs?: number;
}

export interface Feature<Network extends Site = Site> {
  readonly name: string;
  readonly via: 'HTTP' | 'SDK' | 'command' | 'node';
  /** The usual size, and what it counts. Absent if the feature has no size. */
  readonly size?: readonly [usual: number, of: string];
  /** What the processor time is divided by. */
  readonly unit: string;
  /** `wait`: the median wait. `rate`: units in a second. `time`: the whole duration. `load`: a share of one core. */
  readonly figure: 'wait' | 'rate' | 'time' | 'load';
  /** Does the work at this size. Rejects if the work was not really done. */
  measure(network: Network, size: number): Promise<Sample>;
}

export interface Group<Network extends Site = Site> {
  /** The factor from the usual size to the large one. */
  readonly factor: number;
  readonly features: readonly Feature<Network>[];
  /** Starts a network for the usual sizes times `scale`. */
  start(options: Network['options'], scale: number): Promise<Network>;
}
