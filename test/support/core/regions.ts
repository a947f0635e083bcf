// A simulated cluster whose members are in cloud regions, with users who arrive at random.

import { Random } from '../../../lab/sim/random.ts';
import { OpenLoad } from '../../../lab/sim/users/open-load.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import type { Protocol } from '../../../protocol/base/modes.ts';

/** Median round trips between AWS regions in ms (cloudping.co, July 2025). A column has the place of its row. */
const TRIPS = {
  Frankfurt: [0, 18, 12, 93, 143, 227, 161],
  London: [18, 0, 11, 78, 129, 213, 170],
  Paris: [12, 11, 0, 84, 135, 219, 167],
  Virginia: [93, 78, 84, 0, 64, 150, 219],
  Oregon: [143, 129, 135, 64, 0, 98, 161],
  Tokyo: [227, 213, 219, 150, 98, 0, 71],
  Singapore: [161, 170, 167, 219, 161, 71, 0],
} as const;

export type Region = keyof typeof TRIPS;

/** Returns the round trips between members in these regions, by id. */
export const tripsBetween = (regions: readonly Region[]): number[][] =>
  regions.map((from) => regions.map((to) => TRIPS[from][Object.keys(TRIPS).indexOf(to)]!)); // a key of the table

interface Users {
  readonly perSecond: number;
  /** The members that have users. Default: all. */
  readonly at?: readonly number[];
  readonly protocol?: Protocol;
  readonly uplinkMbit?: number;
}

export function spread(
  regions: readonly Region[],
  { perSecond, at = [...regions.keys()], protocol = 'pbft', ...parameters }: Users,
) {
  const trips = tripsBetween(regions);
  const cluster = new Cluster({ n: regions.length, protocol, parameters, history: false });
  cluster.faults = { delayMs: [0, 0], loss: 0, repeat: 0, writeMs: [2, 2], inOrder: true };
  cluster.network.distanceMs = (from, to) => Math.round(trips[from]![to]! / 2); // ids of members
  const shape = {
    members: at,
    bundlesPerSecond: perSecond,
    bytes: 200,
    key: standInKey('users'),
    random: new Random(1),
  };
  return { cluster, load: new OpenLoad(cluster, shape) };
}
