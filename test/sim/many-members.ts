// Measures what grows with the number of members, in the simulator. It runs the real cores, but charges nothing for
// processor time. `node dist/test/sim/many-members.js [n ...]` prints the table of docs/explain/benchmarks.md. It is
// here, because lab/bench/ may not import lab/sim/.

import { median } from '../../lab/bench/harness/histogram.ts';
import { REGIONS, roundTripMs } from '../../lab/bench/harness/regions.ts';
import { ms, table, whole } from '../../lab/bench/report.ts';
import { Random } from '../../lab/sim/random.ts';
import { OpenLoad } from '../../lab/sim/users/open-load.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import { standInKey } from '../../lab/sim/world/signatures.ts';
import { wireBytes } from '../../lab/sim/world/uplink.ts';

const SIZES = [4, 7, 10, 16, 22, 31, 64];
const LOAD = { bundlesPerSecond: 100, bytes: 200 };
const WARMUP_MS = 2_000;
const MEASURED_MS = 4_000;

function tableOf(sizes: readonly number[]): string {
  const head =
    'members,tx/s,median until decided,blocks/s,messages in/s,statuses in/s,primary Mbit/s,backup Mbit/s,new primaries';
  const title = `Simulated PBFT in up to ${REGIONS.length} regions; ${LOAD.bundlesPerSecond} bundles/s of ${LOAD.bytes} bytes`;
  return table(title, [head.split(','), ...sizes.map(rowOf)]);
}

function rowOf(n: number): string[] {
  // Neighbours in the table are near each other, so a stride spreads even a few members over the world.
  const regions = Array.from({ length: n }, (_, i) => REGIONS[(7 * i) % REGIONS.length]!);
  const cluster = new Cluster({ n, history: false });
  cluster.faults = { delayMs: [0, 0], loss: 0, repeat: 0, writeMs: [2, 2], inOrder: true };
  cluster.network.distanceMs = (from, to) => Math.round(roundTripMs(regions[from]!, regions[to]!) / 2);
  const users = { members: [...regions.keys()], key: standInKey('users'), random: new Random(1) };
  const load = new OpenLoad(cluster, { ...LOAD, ...users });
  cluster.run(WARMUP_MS);
  const sentBytes = regions.map(() => 0);
  let messages = 0;
  let statuses = 0;
  cluster.network.watch = (from, _, { message, payload }) => {
    sentBytes[from]! += wireBytes(payload.length);
    messages += 1;
    if (message.kind === 'status') statuses += 1;
  };
  const heightBefore = cluster.chain.size;
  const { rate, medianMs } = load.measure(MEASURED_MS);
  const perSecond = (count: number) => (1_000 * count) / MEASURED_MS;
  return [
    ...[whole(n), whole(rate), ms(medianMs)],
    ...[cluster.chain.size - heightBefore, messages / n, statuses / n].map(perSecond).map(whole),
    ...[Math.max(...sentBytes), median(sentBytes)].map((bytes) => perSecond((8 * bytes) / 1e6).toFixed(1)),
    whole(load.primaries.length - 1),
  ];
}

const asked = process.argv.slice(2).map(Number);
process.stdout.write(`${tableOf(asked.length > 0 ? asked : SIZES)}\n`);
