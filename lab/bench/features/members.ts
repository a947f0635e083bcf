// The rows of the part `features` whose size is the number of members: 4, and the 16 that PBFT is meant for at most.

import { match } from 'node:assert/strict';
import { pause } from '../harness/pause.ts';
import type { Feature, Group } from './feature.ts';
import { Site, startCluster } from './site.ts';
import { measureCrowd, postOne } from './submissions.ts';

const MEMBERS = 4;
const size = [MEMBERS, 'members'] as const;
const IDLE = { settleMs: 2_000, ms: 4_000 } as const;
/** All members share one machine, so the default could end views only because a primary waits for a processor. */
const VIEW_TIMEOUT_MS = 10_000;

/** Returns the row of a network that nobody uses. Its unit is one second of one member. */
export const idleCost = (name: string, size: NonNullable<Feature['size']>): Feature => ({
  name,
  via: 'node',
  size,
  unit: 'second',
  figure: 'load',
  async measure(site) {
    await pause(IDLE.settleMs);
    const cost = await site.measure(() => pause(IDLE.ms));
    return { ...cost, units: cost.seconds * site.cluster.names.length };
  },
});

const route = (path: string, calls: number, expected: RegExp): Feature => ({
  name: path,
  via: 'HTTP',
  size,
  unit: 'call',
  figure: 'wait',
  measure: (site) => site.measureCalls(calls, async () => match(await site.fetchText(path), expected)),
});

const command = (name: string, expected: RegExp): Feature => ({
  name,
  via: 'command',
  size,
  unit: 'call',
  figure: 'time',
  measure: async (site) => ({ ...(await site.measureCommand([name], expected)), units: 1 }),
});

export const members: Group = {
  factor: 4,
  async start(options, scale) {
    return new Site(
      await startCluster(options, { replicas: MEMBERS * scale, viewTimeoutMs: VIEW_TIMEOUT_MS }),
      options,
    );
  },
  features: [
    idleCost('idle', size),
    {
      name: 'submit one',
      via: 'HTTP',
      size,
      unit: 'tx',
      figure: 'wait',
      measure: (site) => site.measureCalls(15, () => postOne(site)),
    },
    {
      name: 'submit, 200 users',
      via: 'HTTP',
      size,
      unit: 'tx',
      figure: 'rate',
      measure: (site) => measureCrowd(site, 200, () => postOne(site)),
    },
    route('/v1/status', 200, /"height":/),
    route('/v1/why', 200, /"healthy":true/),
    route('/metrics', 50, /^synod_transport_bytes_in_total/m),
    command('status', /node-3/),
    command('why', /^(healthy|idle)/i),
  ],
};
