// A simulated network with default parameters and limited uplinks,
// under the load of users that each wait for one transaction.

import { toHex } from '../../../crypto/bytes.ts';
import { SimClient, validForIn } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import { wireBytes } from '../../../lab/sim/world/uplink.ts';
import { isByzantine, type Protocol } from '../../../protocol/base/modes.ts';
import type { GenesisDocument } from '../../../protocol/chain/genesis.ts';

export interface Overload {
  readonly protocol: Protocol;
  readonly n: number;
  /** The uplinks in Mbit/s, by host. The last one also holds for the remaining hosts. */
  readonly mbit: readonly number[];
  /** Spread evenly over the hosts. */
  readonly users: number;
  readonly transactionBytes: number;
  /** One way. At least 1 is used. */
  readonly delayMs: number;
  /** The measured time, and the time before it (default: 2000). */
  readonly ms: number;
  readonly warmMs?: number;
  readonly seed?: number;
  readonly parameters?: GenesisDocument['parameters'];
  /** Called before the users begin. */
  readonly prepare?: (cluster: Cluster) => void;
}

export interface Carried {
  readonly cluster: Cluster;
  /** Transactions in a second. */
  readonly rate: number;
  /** The rate as a share of what all uplinks allow, and of what the leader's uplink allows. */
  readonly ofBest: number;
  readonly ofLeader: number;
  /** Ascending, in ms. */
  readonly latencies: readonly number[];
  /** Views that a replica began to change to since the users began, warm-up included. */
  readonly viewChanges: number;
  /** The most bytes that waited in the sockets of one host. */
  readonly waitingBytesMax: number;
  /** The bytes on the links, and the messages. */
  readonly byKind: ReadonlyMap<string, { bytes: number; count: number }>;
  readonly byHost: readonly number[];
}

const SESSIONS_MAX = 64;
const BYTES_PER_MS_OF_MBIT = 125;
/** Time for the first election. */
const SETTLE_MS = 3_000;

/** Bundles the transactions of one host's users, as daemon/http/submitter.ts does. */
class Door {
  readonly #cluster: Cluster;
  readonly #id: number;
  readonly #transaction: Uint8Array;
  readonly #idle: SimClient[];
  /** When each queued transaction was submitted. */
  readonly #queue: number[] = [];
  #flights: { readonly session: SimClient; readonly digest: string; readonly since: readonly number[] }[] = [];
  #height = 0;

  constructor(cluster: Cluster, id: number, users: number, transactionBytes: number) {
    this.#cluster = cluster;
    this.#id = id;
    this.#transaction = new Uint8Array(transactionBytes).fill(0x61);
    const name = `door-${id}`;
    this.#idle = Array.from(
      { length: SESSIONS_MAX },
      (_, i) => new SimClient(cluster.genesis, name, i + 1, standInKey(name)),
    );
    // The users arrive within 100 ms.
    for (let i = 0; i < users; i++) cluster.after(cluster.random.between(0, 100), () => this.#queue.push(cluster.now));
  }

  /** Answers the users whose transactions are decided here, and submits their next ones. Returns the latencies. */
  turn(): number[] {
    const cluster = this.#cluster;
    const height = cluster.height(this.#id);
    const latencies: number[] = [];
    if (height > this.#height)
      this.#flights = this.#flights.filter(({ session, digest, since }) => {
        if ((cluster.positionOf(digest) ?? height + 1) > height) return true;
        this.#idle.push(session);
        for (const at of since) {
          latencies.push(cluster.now - at);
          cluster.after(cluster.random.between(0, 2), () => this.#queue.push(cluster.now));
        }
        return false;
      });
    this.#height = height;
    this.#fill();
    return latencies;
  }

  #fill(): void {
    const { core, epoch } = this.#cluster.nodes[this.#id]!;
    while (core !== null && this.#queue.length > 0 && this.#idle.length > 0) {
      const { bundleBytesMax, bundleTransactionsMax } = epoch.parameters;
      const fit = Math.floor(
        (Math.min(core.uplinkLoad().bundleBytes, bundleBytesMax) - 64) / (this.#transaction.length + 5),
      );
      const since = this.#queue.splice(0, Math.max(1, Math.min(fit, bundleTransactionsMax)));
      const session = this.#idle.shift()!;
      const bundle = session.bundle(
        since.map(() => this.#transaction),
        { validUntil: this.#height + validForIn(this.#cluster.genesis) },
      );
      this.#flights.push({ session, digest: toHex(bundle.digest), since });
      this.#cluster.submit(this.#id, bundle);
    }
  }
}

export function overload(options: Overload): Carried {
  const { protocol, n, mbit, users, transactionBytes, ms, warmMs = 2_000, seed = 1, parameters = {} } = options;
  const cluster = new Cluster({ protocol, n, seed, parameters, history: false });
  const delayMs = Math.max(1, options.delayMs);
  cluster.faults = { delayMs: [delayMs, delayMs + 1], loss: 0, repeat: 0, writeMs: [1, 3] };
  const { uplinks } = cluster.network;
  const rates = uplinks.map((_, id) => BYTES_PER_MS_OF_MBIT * (mbit[id] ?? mbit.at(-1)!));
  for (const [id, uplink] of uplinks.entries()) uplink.bytesPerMs = rates[id]!;
  cluster.run(isByzantine(protocol) ? 0 : SETTLE_MS + 40 * delayMs);
  options.prepare?.(cluster);
  const changesBefore = cluster.viewChanges;
  // An auxiliary of Cheap Paxos takes no transactions.
  const ids = cluster.live().slice(0, protocol === 'cheap-paxos' ? (n >> 1) + 1 : n);
  const doors = ids.map((id) => new Door(cluster, id, Math.floor((users + id) / ids.length), transactionBytes));
  let waitingBytesMax = 0;
  const run = (lasts: number): number[] => {
    const latencies: number[] = [];
    for (let i = 0; i < lasts; i++) {
      for (const door of doors) for (const latency of door.turn()) latencies.push(latency);
      cluster.run(1);
      if (i % 50 === 0) waitingBytesMax = Math.max(waitingBytesMax, ...uplinks.map(({ waitingBytes }) => waitingBytes));
    }
    return latencies.sort((a, b) => a - b);
  };
  run(warmMs);
  const byKind = new Map<string, { bytes: number; count: number }>();
  const byHost = uplinks.map(() => 0);
  cluster.network.watch = (from, _, { message, payload }) => {
    const { bytes, count } = byKind.get(message.kind) ?? { bytes: 0, count: 0 };
    byKind.set(message.kind, { bytes: bytes + wireBytes(payload.length), count: count + 1 });
    byHost[from]! += wireBytes(payload.length);
  };
  const latencies = run(ms);
  const copiesPerMs = (latencies.length * transactionBytes * (ids.length - 1)) / ms;
  return {
    cluster,
    rate: (latencies.length * 1000) / ms,
    ofBest: copiesPerMs / rates.reduce((sum, rate) => sum + rate),
    ofLeader: copiesPerMs / rates[cluster.primary]!,
    latencies,
    viewChanges: cluster.viewChanges - changesBefore,
    waitingBytesMax,
    byKind,
    byHost,
  };
}
