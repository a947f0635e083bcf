// Setup, queries and time bounds for tests that drive a simulated cluster by hand.

import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster, type Tamper } from '../../../lab/sim/world/cluster.ts';
import { keyPair, standInKey } from '../../../lab/sim/world/signatures.ts';
import { byzantineQuorums } from '../../../protocol/base/quorum.ts';
import { asHeight, type Millis } from '../../../protocol/base/types.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Input, Ready } from '../../../protocol/core.ts';
import { T } from './solo.ts';

export const text = (value: string) => Buffer.from(value);

export type Options = ConstructorParameters<typeof Cluster>[0];

/** Returns a started cluster and its client. */
export function begin(options: Options = {}): { cluster: Cluster; client: SimClient } {
  const cluster = new Cluster({ seed: 7, ...options });
  cluster.run(20);
  return { cluster, client: clientOf(cluster, 'alice', options) };
}

/** Returns a client that signs as the cluster's replicas do. A real signature costs as much as fifty fake ones. */
export function clientOf({ genesis }: Cluster, name: string, { realSignatures = false }: Options = {}): SimClient {
  return new SimClient(genesis, name, 1, (realSignatures ? keyPair : standInKey)(name));
}

// ---- bounds ---------------------------------------------------------------------------------------------------------

/** The times of docs/explain/adversary.md, in milliseconds, from the chain's parameters and the network delays. */
export interface Bounds {
  /** T: the base view timeout. */
  readonly T: number;
  /** The time from the decision to send a message until its arrival, including the synced write. */
  readonly delta: number;
  readonly heartbeat: number;
  /** VC(f): the worst wait behind f faulty primaries in a row, once the first of them was given up. */
  VC(f: number): number;
  /**
   * [LANE-8] [PBFT-VC-1] The time until all suspect a primary that proposes nothing,
   * if one member has a bundle and no round trip is measured yet.
   */
  readonly idle: number;
  /** [PACE-2] The time until all suspect a primary that is always late. */
  readonly late: number;
}

export function boundsOf({ genesis, faults }: Pick<Cluster, 'genesis' | 'faults'>): Bounds {
  const { viewTimeoutMs: T, heartbeatMs: heartbeat } = genesis.initial.parameters;
  const delta = faults.delayMs[1] + faults.writeMs[1];
  return {
    T,
    delta,
    heartbeat,
    idle: 4 * T,
    late: 15 * T + heartbeat,
    VC: (f) => (2 ** (f + 1) - 1) * T + 6 * delta * (f + 1),
  };
}

/** Returns the virtual milliseconds until the condition holds; null if `ms` passes first. */
export function msUntil(cluster: Cluster, condition: () => boolean, ms: number): number | null {
  const since = cluster.now;
  return cluster.until(condition, ms) ? cluster.now - since : null;
}

// ---- queries

export const everywhere = (cluster: Cluster, bundle: SignedBundle, ids: readonly number[] = cluster.live()) =>
  ids.every((id) => cluster.has(id, bundle));

/** Submits one bundle. True if the given replicas decide it in time. */
export function orders(
  cluster: Cluster,
  client: SimClient,
  { at = 3, ids = cluster.live(), ms = 500 }: { at?: number; ids?: readonly number[]; ms?: number } = {},
): boolean {
  const bundle = client.bundle([text(`at ${cluster.now}`)], { validUntil: cluster.chain.size + 1_000 });
  cluster.submit(at, bundle);
  return cluster.until(() => everywhere(cluster, bundle, ids), ms);
}

export const views = (cluster: Cluster, ids: readonly number[] = cluster.live()) =>
  ids.map((id) => cluster.nodes[id]!.core!.explain().view as number);
export const started = (cluster: Cluster) => cluster.events.filter(({ type }) => type === 'view-change-started');
export const culprits = (cluster: Cluster) => [...new Set(cluster.evidence.map(({ culprit }) => Number(culprit)))];
export const others = (cluster: Cluster, ...ids: readonly number[]) => cluster.live().filter((id) => !ids.includes(id));
export const faultsOf = (n: number) => byzantineQuorums(n).f;

// ---- interventions

export const silent =
  (...ids: readonly number[]): Tamper =>
  (from, _, message) =>
    ids.includes(from) ? null : message;

/** Intercepts the steps of a replica's core. */
export function between(
  cluster: Cluster,
  id: number,
  change: (step: (inputs: readonly Input[], now: Millis) => Ready, inputs: readonly Input[], now: Millis) => Ready,
): void {
  const core = cluster.nodes[id]!.core!;
  const step = core.step.bind(core);
  core.step = (inputs, now) => change(step, inputs, now);
}

/** Tells the core which blocks the log retains. The model disk does not report its pruning. */
export function retained(cluster: Cluster, id: number): void {
  const node = cluster.nodes[id]!;
  between(cluster, id, (step, inputs, now) =>
    step([{ type: 'retained', lowest: asHeight(node.disk.lowest) }, ...inputs], now),
  );
}

const HEARTBEAT = 100;
/** The worst wait behind f faulty primaries in a row, with 10 ms of delay and a heartbeat to notice. */
export const afterViews = (f: number) => (2 ** (f + 1) - 1) * T + (f + 1) * (60 + HEARTBEAT);
