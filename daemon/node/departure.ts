// [EPO-42] Keeps a removed member running until the next epoch can do without it, in crash-fault mode.
//
// The problem. A member may be the first to learn that the block with its own removal is decided: a Raft leader always
// is. If its last message is lost and it exits, the others must repeat that decision with a majority of the old epoch.
// They may lack one, although they are a majority of the next epoch.
//
// So the member stays as an observer, and serves its blocks, until a main of the next epoch has reached that epoch.
// The members that are left without a leader find it through their scouts (epoch-scout.ts).
//
// Example: of four members, node-3 is down, and the leader node-0 decides its own removal. Its connections break.
// node-1 and node-2 can elect nobody. They ask all addresses for later epochs, fetch the block from node-0, and go on.
// node-0 then exits.

import { setTimeout as sleep } from 'node:timers/promises';
import { Backoff } from '../../client/net/backoff.ts';
import { isAuxiliaryIn, isByzantine } from '../../protocol/base/modes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { NodeConfig } from '../config.ts';
import { listOtherMembers, RemoteNodes } from '../remote/remote-nodes.ts';

const PAUSE = { firstMs: 500, maxMs: 5_000 } as const;

/**
 * True if the last epoch change was decided in crash-fault mode, and no reachable main has reached the new epoch.
 * Asks each main once.
 */
export async function isLastBlockNeeded(config: NodeConfig, epochs: EpochChain, signal: AbortSignal): Promise<boolean> {
  const { last, documents } = epochs;
  const ended = documents.at(-2);
  if (ended === undefined || isByzantine(ended.protocol)) return false;

  // Only a member of the last epoch has an expected key.
  const mains = listOtherMembers(config, epochs).filter(({ name, expected }) => expected && !isAuxiliaryIn(last, name));
  const nodes = new RemoteNodes({ list: () => mains, epochs, signal });
  // An epoch proof would not do, because the main may have that from this node.
  const reached = await nodes.withConnectionToEach((connection) => connection.ready.then(() => connection.epoch));
  return mains.length > 0 && reached.every((epoch) => epoch === null || epoch < last.epoch);
}

/** Resolves when the last block is no longer needed, or on abort. */
export async function awaitLastBlockTaken(config: NodeConfig, epochs: EpochChain, signal: AbortSignal): Promise<void> {
  const backoff = new Backoff(PAUSE);
  do await sleep(backoff.takePauseMs(), undefined, { signal }).catch(() => {});
  while (!signal.aborted && (await isLastBlockNeeded(config, epochs, signal)));
}
