// The honest grid: networks without any faulty member, from a light load to overload. `npm run sim -- --grid` runs it.
//
// Rules against liars can hurt an honest network: lateness causes traffic, and traffic causes more lateness. Seeded
// runs are too small to show that. So the grid tries every combination of size, uplink, distance and bundle.
//
// A cell is one run. The load rises in steps, and after the last step the primary crashes. A load is a percentage of
// the limit: the rate at which the members' uplinks can send each bundle to all others. A cell fails if
//   - any member asks for a view, except for the one view after the crash;
//   - a step serves much less than an earlier step, or much less than a moderate load offers; or
//   - a user waits, or a member is behind, for longer than the bounds of progress allow.
//
// Example: the cell `16,5,5,far,2000,40` has sixteen far members on 5 Mbit/s, a chain whose `uplinkMbit` is 5, and
// transactions of 2,000 bytes. Its primary crashes at a load of 40 %.

import type { Parameters } from '../../../protocol/chain/genesis.ts';
import { worstOf } from '../checks/bounds-of-progress.ts';
import { isExcused } from '../checks/excuses.ts';
import { Random } from '../random.ts';
import { checkStoredLogs } from '../trials/offline.ts';
import { bundleWireBytes, OpenLoad } from '../users/open-load.ts';
import { standInKey } from '../world/signatures.ts';
import { BYTES_PER_MS_OF_MBIT } from '../world/uplink.ts';
import { stageOf } from './stage.ts';

const LOAD_PERCENTS = [2, 40, 60, 130];
/** Every network must serve this load. */
const MODERATE_PERCENT = 40;
/** "Much less" is less than this share. */
const SERVED_SHARE_MIN = 0.75;
/** Smaller bundles on the faster links would be over 8,000 a second, so a real processor would be the limit. */
const LINKS = [
  { mbit: 5, uplinkMbit: 5, bytes: 200 },
  { mbit: 5, uplinkMbit: 5, bytes: 2_000 },
  { mbit: 5, uplinkMbit: 5, bytes: 64_000 },
  { mbit: 20, uplinkMbit: 5, bytes: 2_000 },
  { mbit: 20, uplinkMbit: 20, bytes: 64_000 },
  { mbit: 100, uplinkMbit: 5, bytes: 64_000 },
];

export const CELLS = [4, 7, 10, 16].flatMap((n) =>
  (['near', 'far', 'one-far'] as const).flatMap((layout) =>
    LINKS.flatMap((link) => [40, 130].map((crashPercent) => ({ n, layout, crashPercent, ...link }))),
  ),
);
/** `parameters` replace those of the cell's chain. */
export type GridCell = (typeof CELLS)[number] & { readonly parameters?: Partial<Parameters> };

export const nameOfCell = ({ n, mbit, uplinkMbit, layout, bytes, crashPercent }: GridCell): string =>
  [n, mbit, uplinkMbit, layout, bytes, crashPercent].join();

export interface CellResult {
  /** Null if the cell passes. */
  readonly failure: string | null;
  /** A line for each step, and after a failure a line for each uplink. */
  readonly lines: readonly string[];
}

/** Runs a cell up to its first failure. The cell alone determines the result. */
export function tryCell({ n, mbit, uplinkMbit, layout, bytes, crashPercent, parameters }: GridCell): CellResult {
  const cluster = stageOf(layout, () => mbit, { n, parameters: { uplinkMbit, ...parameters }, checksMessages: false });
  const copiesMs = ((n - 1) * bundleWireBytes(bytes)) / (BYTES_PER_MS_OF_MBIT * mbit);
  const settleMs = Math.ceil(500 + 3 * cluster.network.longestTripMs + copiesMs);
  const measuredMs = Math.ceil(2_000 + 3 * cluster.network.longestTripMs + 6 * copiesMs);
  const users = { bytes, key: standInKey('users'), random: new Random(n) };
  const load = new OpenLoad(cluster, { ...users, members: cluster.live(), bundlesPerSecond: 1 });
  const lines: string[] = [];
  let best = 0;

  /** Sets the load of the running members, and returns their limit in bundles a second. */
  const offer = (percent: number): number => {
    const limit = (1_000 * cluster.live().length) / copiesMs;
    load.change({ members: cluster.live(), bundlesPerSecond: (percent / 100) * limit });
    return limit;
  };
  const step = (percent: number, crashes: number): string | null => {
    const limit = offer(percent);
    cluster.run(settleMs);
    const { rate, offered, medianMs } = load.measure(measuredMs);
    const served = Math.round((100 * rate) / limit);
    lines.push(`load ${percent} %${crashes > 0 ? ', after the crash' : ''}: ${served} % served, median ${medianMs} ms`);
    const viewMax = isExcused('crashed-primary', crashes > 0) ? crashes : 0;
    const needless = load.viewChanges.find(({ view }) => view > viewMax);
    if (needless) return `node-${needless.member} asks for view ${needless.view}: ${needless.reason}`;
    // Users arrive at random, so the measure is what they have really offered. Each member may have a bundle under way.
    const owed = Math.min(offered, (Math.max(best, MODERATE_PERCENT) / 100) * limit) - (1_000 * n) / measuredMs;
    if (rate < SERVED_SHARE_MIN * owed) return `a load of ${percent} % gets too little service`;
    best = Math.max(best, served);
    const { share, sentence } = worstOf([load.waitHarm(crashes), load.behindHarm()]);
    return share > 1 ? sentence : null;
  };
  const crash = (): string | null => {
    cluster.crash(0);
    offer(crashPercent);
    const ms = load.bounds.standstillMs(2, cluster.latestEpoch.parameters.viewTimeoutMs);
    return cluster.until(() => load.primaries.length > 1, ms) ? step(crashPercent, 1) : 'no block follows the crash';
  };

  let failure: string | null = null;
  for (const percent of LOAD_PERCENTS) if (percent <= crashPercent) failure ??= step(percent, 0);
  failure ??= crash();
  checkStoredLogs(cluster);
  return { failure, lines: failure === null ? lines : [...lines, ...cluster.network.describeUplinks()] };
}
