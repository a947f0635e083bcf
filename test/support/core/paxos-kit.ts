// Values and promises of Paxos, and Paxos clusters in virtual time.

import { native } from '../../../crypto/native.ts';
import type { SimClient } from '../../../lab/sim/users/clients.ts';
import { Cluster } from '../../../lab/sim/world/cluster.ts';
import { settingOf } from '../../../lab/sim/world/setting.ts';
import { asHash, asHeight, asReplicaId, asView, asWallTime } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import { makeValue } from '../../../protocol/crash/value.ts';
import { ChainState } from '../../../protocol/engine/chain-state.ts';
import type { PaxosPromise } from '../../../protocol/wire/replica-messages.ts';
import { epoch, text } from './solo.ts';

export const { genesis } = settingOf(3, {}, { realSignatures: false, protocol: 'multi-paxos' });
const { sha256 } = native;

export const chainState = () => new ChainState({ crypto: native, genesis });
export const valueIn = (slot: number, time = 1): Block =>
  makeValue(
    { sha256, epoch, chainState: chainState() },
    { slot: asHeight(slot), bundles: [], time: asWallTime(time), proposer: asReplicaId(0) },
  );
export const promiseOf = (accepted: readonly (readonly [number, number, number])[], decided = 0): PaxosPromise => ({
  kind: 'promise',
  epoch,
  ballot: asView(9),
  decided: asHeight(decided),
  accepted: accepted.map(([slot, ballot, hash]) => ({
    slot: asHeight(slot),
    ballot: asView(ballot),
    hash: asHash(new Uint8Array(32).fill(hash)),
  })),
  working: null,
});

type Options = ConstructorParameters<typeof Cluster>[0];

export function begin(options: Options = {}): Cluster {
  const cluster = new Cluster({ seed: 7, n: 3, protocol: 'multi-paxos', ...options });
  cluster.run(50);
  return cluster;
}

export function orders(cluster: Cluster, client: SimClient, { at = 0, ids = cluster.live(), ms = 500 } = {}): boolean {
  const bundle = client.bundle([text(`at ${cluster.now}`)]);
  cluster.submit(at, bundle);
  return cluster.until(() => ids.every((id) => cluster.has(id, bundle)), ms);
}

export const leaderOf = (cluster: Cluster): number =>
  Math.max(...cluster.nodes.map(({ core }) => core?.explain().view ?? 0)) % cluster.nodes.length;
export const elections = (cluster: Cluster) =>
  cluster.events.filter(({ type }) => type === 'view-change-started').length;
