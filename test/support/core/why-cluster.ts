// Runs `synod why` on a simulated cluster, so that tests can compare the diagnosis with the injected faults.

import { decodeReport, encodeReport, type SelfReport } from '../../../daemon/inspect/reports/self-report.ts';
import type { Cause } from '../../../daemon/inspect/why/causes.ts';
import { diagnose } from '../../../daemon/inspect/why/diagnosis.ts';
import { diagnoseNetwork, networkFormatter, type PolledReplica } from '../../../daemon/inspect/why/network.ts';
import { createFormatter, describeCause } from '../../../daemon/inspect/why/words.ts';
import { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { Explanation } from '../../../protocol/explanation.ts';

export const T = 500;

type Options = ConstructorParameters<typeof Cluster>[0];

/** A cluster that has ordered something, and its client. */
export function begin(options: Options = {}, ids?: readonly number[]): { cluster: Cluster; client: SimClient } {
  const cluster = new Cluster({ seed: 7, ...options });
  cluster.run(20);
  const client = new SimClient(cluster.genesis, 'alice');
  order(cluster, client, ids);
  return { cluster, client };
}

/** Submits one bundle to some replicas. True if all of them decide it in time. */
export function order(
  cluster: Cluster,
  client: SimClient,
  ids: readonly number[] = cluster.live(),
  ms = 1_000,
): boolean {
  const bundle = give(cluster, client, ids);
  return cluster.until(() => ids.every((id) => cluster.has(id, bundle)), ms);
}

export function give(cluster: Cluster, client: SimClient, ids: readonly number[] = cluster.live()): SignedBundle {
  const bundle = client.bundle([Buffer.from(`at ${cluster.now}`)]);
  for (const id of ids) cluster.submit(id, bundle);
  return bundle;
}

const askedOf = (cluster: Cluster): PolledReplica[] =>
  cluster.nodes.map(({ id, core, writingMs }) => ({
    replica: id,
    report: core === null ? null : { explanation: core.explain(), draining: false, writingMs },
  }));

/** The network's diagnosis: codes and whom they name. */
export function network(cluster: Cluster) {
  const asked = askedOf(cluster);
  const members = cluster.nodes.length;
  const quorum = cluster.nodes.find(({ core }) => core !== null)!.core!.explain().quorum;
  const diagnosis = diagnoseNetwork({ members, quorum, asked });
  const formatter = networkFormatter(asked, namesOf(cluster), cluster.genesis.initial.protocol);
  return {
    ...diagnosis,
    codes: codesOf(diagnosis.causes.map(({ cause }) => cause)),
    words: diagnosis.causes.map(({ cause }) => describeCause(cause, formatter)),
  };
}

/** Returns a single replica's own diagnosis. */
export function own(cluster: Cluster, id: number) {
  const { core, writingMs } = cluster.nodes[id]!;
  const explanation = core!.explain();
  const diagnosis = diagnose({ explanation, draining: false, writingMs });
  const formatter = createFormatter(explanation, namesOf(cluster));
  return { ...diagnosis, words: diagnosis.causes.map((cause) => describeCause(cause, formatter)) };
}

/** Returns a report as a health checker decodes it. */
export function selfReport(explanation: Explanation, more: Partial<SelfReport> = {}): SelfReport | null {
  const empty = { disk: null, oldestMs: null, header: null, certificate: null, controls: [], commits: [] };
  return decodeReport(encodeReport({ ...empty, draining: false, writingMs: 0, version: '1', explanation, ...more }));
}

export const codesOf = (causes: readonly Cause[]): string[] => causes.map(({ code, who }) => `${code} ${who}`);

const namesOf = ({ nodes }: Cluster): string[] => nodes.map(({ id }) => `node-${id}`);
