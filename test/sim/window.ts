// Measures how the window limits the rate of PBFT on long, fast links, in the simulator.
// `node dist/test/sim/window.js` prints the table of docs/explain/benchmarks.md.

import { toHex } from '../../crypto/bytes.ts';
import { table, whole } from '../../lab/bench/report.ts';
import { SimClient, validForIn } from '../../lab/sim/users/clients.ts';
import { Cluster } from '../../lab/sim/world/cluster.ts';
import { standInKey } from '../../lab/sim/world/signatures.ts';

const ROUND_TRIP_MS = 150;
const BYTES_PER_MS = 1_250_000;
const BUNDLE = Array<Uint8Array>(1_000).fill(new Uint8Array(256));
const WARMUP_MS = 4_000;
const MEASURED_MS = 3_000;

/** Returns the transactions in a second, if each of these members has more bundles than its lane can take. */
function rateOf(window: number, members: readonly number[]): number {
  const cluster = new Cluster({ parameters: { window }, history: false, checksMessages: false });
  cluster.faults = { delayMs: [0, 0], loss: 0, repeat: 0, writeMs: [2, 2], inOrder: true };
  cluster.network.distanceMs = () => ROUND_TRIP_MS / 2;
  for (const uplink of cluster.network.uplinks) uplink.bytesPerMs = BYTES_PER_MS;

  let sessions = 0;
  let ordered = 0;
  const submitForEver = (member: number, user: string): void => {
    const client = new SimClient(cluster.genesis, user, ++sessions, standInKey(user));
    const bundle = client.bundle(BUNDLE, { validUntil: cluster.chain.size + validForIn(cluster.genesis) });
    const awaitDecision = (): void => {
      if (cluster.positionOf(toHex(bundle.digest)) === undefined) return cluster.after(10, awaitDecision);
      ordered += BUNDLE.length;
      submitForEver(member, user);
    };
    cluster.submit(member, bundle);
    awaitDecision();
  };
  for (const member of members) for (let i = 0; i < 3 * window; i++) submitForEver(member, `user-${member}-${i}`);

  cluster.run(WARMUP_MS);
  ordered = 0;
  cluster.run(MEASURED_MS);
  return (1_000 * ordered) / MEASURED_MS;
}

const rows = [8, 32].map((window) => [window, rateOf(window, [1]), rateOf(window, [0, 1, 2, 3])].map(whole));
const head = ['window', 'at one follower, tx/s', 'at all members, tx/s'];
process.stdout.write(`${table(`Simulated PBFT with a round trip of ${ROUND_TRIP_MS} ms`, [head, ...rows])}\n`);
