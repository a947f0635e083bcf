// Raft logs, and Raft clusters in virtual time.

import { native } from '../../../crypto/native.ts';
import type { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { settingOf } from '../../../lab/sim/world/setting.ts';
import { asHeight, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { LogRecord } from '../../../protocol/chain/log-records.ts';
import { makeValue } from '../../../protocol/crash/value.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import { EntryLog } from '../../../protocol/raft/log.ts';
import { epoch, text } from './solo.ts';

export const { genesis } = settingOf(3, {}, { realSignatures: false, protocol: 'raft' });

export const valueIn = (slot: number, time = 1): Block => {
  const { sha256 } = native;
  const chainState = new ChainState({ crypto: native, genesis });
  const fields = { slot: asHeight(slot), bundles: [], time: asWallTime(time), proposer: asReplicaId(0) };
  return makeValue({ sha256, epoch, chainState }, fields);
};

/** A log with entries of these terms above a decided height. */
export function logOf(decided: number, ...terms: readonly number[]): { log: EntryLog; records: LogRecord[] } {
  const log = new EntryLog();
  const records: LogRecord[] = [];
  log.restore(asHeight(decided), asHeight(decided), []);
  for (const [i, term] of terms.entries())
    log.put({ term: asView(term), value: valueIn(decided + 1 + i, term) }, records);
  return { log, records };
}

type Options = ConstructorParameters<typeof Cluster>[0];

export function begin(options: Options = {}): Cluster {
  const cluster = new Cluster({ seed: 7, n: 3, protocol: 'raft', ...options });
  cluster.run(80);
  return cluster;
}

export function orders(cluster: Cluster, client: SimClient, { at = 0, ids = cluster.live(), ms = 500 } = {}): boolean {
  const bundle = client.bundle([text(`at ${cluster.now}`)]);
  cluster.submit(at, bundle);
  return cluster.until(() => ids.every((id) => cluster.has(id, bundle)), ms);
}

export const leaderOf = (cluster: Cluster): number =>
  Math.max(...cluster.nodes.map(({ core }) => core?.explain().view ?? 0)) % cluster.nodes.length;
