// [EPO-42] Keeps a removed member running until the next epoch can do without it, in crash-fault mode.
//
// The problem. A member may be the first to learn that the block with its own removal is decided: a Raft leader always
// is. If its last message is lost and it exits, the others must repeat that decision with a majority of the old epoch.
// They may lack one, although they are a majority of the next epoch.
//
// So the member stays as an observer, and serves its blocks, until a main of the next epoch has reached that epoch.
// The members that are left without a leader find it through their scouts (epoch-scout.ts).
//
// Under Cheap Paxos the removal can make an auxiliary a main. That main reaches the epoch before it has fetched the
// blocks that it has skipped, and only the removed member may have those. So that main must also report no gap.
//
// Example: of four members, node-3 is down, and the leader node-0 decides its own removal. Its connections break.
// node-1 and node-2 can elect nobody. They ask all addresses for later epochs, fetch the block from node-0, and go on.
// node-0 then exits.

import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { Backoff } from '../../client/net/backoff.ts';
import { isAuxiliaryIn, isByzantine } from '../../protocol/base/modes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import type { NodeConfig } from '../config.ts';
import { decodeReport } from '../inspect/reports/self-report.ts';
import type { NodeConnection } from '../remote/node-connection.ts';
import { listOtherMembers, RemoteNodes } from '../remote/remote-nodes.ts';

const PAUSE = { firstMs: 500, maxMs: 5_000 } as const;

/**
 * True if the last epoch change was decided in crash-fault mode, and no reachable main has reached the new epoch with
 * its blocks. Asks each main once.
 */
export async function isLastBlockNeeded(config: NodeConfig, epochs: EpochChain, signal: AbortSignal): Promise<boolean> {
  const { last, documents } = epochs;
  const ended = documents.at(-2);
  if (ended === undefined || isByzantine(ended.protocol)) return false;

  // Only a member of the last epoch has an expected key.
  const mains = listOtherMembers(config, epochs).filter(({ name, expected }) => expected && !isAuxiliaryIn(last, name));
  const nodes = new RemoteNodes({ list: () => mains, epochs, signal });
  const promoted = new Set(mains.filter(({ name }) => isAuxiliaryIn(ended, name)).map(({ url }) => url));

  const haveBlocks = await nodes.withConnectionToEach(async (connection) => {
    await connection.ready;
    // An epoch proof would not do, because the main may have that from this node.
    if (connection.epoch === null || connection.epoch < last.epoch) return false;
    return !promoted.has(connection.request.url) || reportsNoGap(connection);
  });
  return mains.length > 0 && !haveBlocks.includes(true);
}

/** True if the node reports a log without a gap. False also if reading is closed, because the node then refuses. */
async function reportsNoGap(connection: NodeConnection): Promise<boolean> {
  const answer = await connection.query({ kind: 'query-explain', nonce: randomBytes(32) }, 'explain-here');
  return answer !== null && decodeReport(answer.message.report)?.gaps?.length === 0;
}

/** Resolves when the last block is no longer needed, or on abort. */
export async function awaitLastBlockTaken(config: NodeConfig, epochs: EpochChain, signal: AbortSignal): Promise<void> {
  const backoff = new Backoff(PAUSE);
  do await sleep(backoff.takePauseMs(), undefined, { signal }).catch(() => {});
  while (!signal.aborted && (await isLastBlockNeeded(config, epochs, signal)));
}
