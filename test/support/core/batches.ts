// Moves for the tests of lanes, with one PBFT core (solo.ts).

import { SimClient } from '../../../lab/sim/users/clients.ts';
import { standInKey } from '../../../lab/sim/world/signatures.ts';
import { asReplicaId, asView } from '../../../protocol/base/types.ts';
import type { Block } from '../../../protocol/chain/block.ts';
import type { SignedBundle } from '../../../protocol/chain/bundle.ts';
import type { BatchName, BundleBatch, CompactBlock, ReplicaMessage } from '../../../protocol/wire/replica-messages.ts';
import { batchName, epoch, heard, type Out, Solo, type Step, said, T } from './solo.ts';

/** U in bytes per ms, and the credit of a lane in bytes, for four members with the default parameters. */
export const UPLINK = 625;
export const CREDIT = (UPLINK * T) / 4;

/** Returns a connected replica whose peers acknowledge nothing by themselves. */
export function unanswered(self = 3, n = 4): Solo {
  const solo = new Solo({ self, n });
  solo.holders = [];
  solo.all(...solo.others.map((id): Step => ({ type: 'connected', peer: asReplicaId(id) })));
  return solo;
}

let sessions = 0;
const key = standInKey('dora');

/** Returns a client with a session that no other call has returned. */
export const newSession = ({ genesis }: Pick<Solo, 'genesis'>): SimClient =>
  new SimClient(genesis, 'dora', ++sessions, key);

/** Returns the first bundle of a new session, with one transaction of this size. */
export const sized = (solo: Pick<Solo, 'genesis'>, bytes = 1): SignedBundle =>
  newSession(solo).bundle([new Uint8Array(bytes)]);

export const several = (solo: Solo, count: number, bytes = 1): SignedBundle[] =>
  Array.from({ length: count }, () => sized(solo, bytes));

export const submitted = (...bundles: SignedBundle[]): Step[] => bundles.map((bundle) => ({ type: 'bundle', bundle }));

export const batch = (bundles: readonly SignedBundle[], more: Partial<BundleBatch> = {}): BundleBatch => ({
  kind: 'batch',
  epoch,
  number: 1,
  flight: 0,
  bundles,
  ...more,
});

let lastNumber = 0;

/** The replica gets the owner's next batch. Returns its name. */
export function receive(solo: Solo, owner: number, bundles: readonly SignedBundle[] = [sized(solo)]): BatchName {
  const message = batch(bundles, { number: ++lastNumber });
  solo.hear(owner, message);
  return batchName(owner, message);
}

/** The owner's batch arrives, and all peers pass it. */
export const settled = (solo: Solo, owner: number, message: BundleBatch): Step[] => [
  heard(owner, message),
  ...solo.reports(solo.others, { passed: [batchName(owner, message)] }),
];

/** The signer's message arrives through another peer. */
export const relayed = (via: number, signer: number, message: ReplicaMessage): Step => ({
  type: 'message',
  signed: said(signer, message),
  via: asReplicaId(via),
});

/** Returns the compact block of a block that has the bundles of these batches, in their order. */
export function compactBlock({ bundles, ...block }: Block, batches: readonly BatchName[], view = 0): CompactBlock {
  return { kind: 'compact-block', epoch, view: asView(view), ...block, batches, picks: [...bundles.keys()] };
}

/** Returns the replica's own batches, without the probes. */
export const batchesIn = ({ send }: Out): (BundleBatch & { to: unknown })[] =>
  send.flatMap(({ to, message }) => (message.kind === 'batch' && message.bundles.length > 0 ? { to, ...message } : []));

/** Returns the names in one list of the replica's reports. */
export const reported = ({ send }: Out, list: 'held' | 'passed' | 'wanted'): BatchName[] =>
  send.flatMap(({ message }) => (message.kind === 'status' ? (message.report?.[list] ?? []) : []));

/** Returns the flight of the replica's first batch or probe. */
export const flightIn = ({ send }: Out): number =>
  send.flatMap(({ message }) => (message.kind === 'batch' ? message.flight : []))[0]!;

export const ack = (flight: number): ReplicaMessage => ({ kind: 'ack', epoch, flight });
