// [REC-36] Finds out whether a network in crash-fault mode still orders, before `recover freeze` ends a member's epoch.
//
// Counting the members that answer is not enough. Under Cheap Paxos a live majority is stuck if it lacks the working
// set (CHP-2), and one main alone may go on. A member gets a read point only from members that could also decide a
// block. So this file sends a challenge to each other member, which signs it once it has a read point (FRESH-2).

import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { isValidConfirmation } from '../../client/ledger/freshness.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import type { NodeConnection } from '../../daemon/remote/node-connection.ts';
import { listOtherMembers, RemoteNodes } from '../../daemon/remote/remote-nodes.ts';
import { Pushes } from '../../hosting/execution/pushes.ts';
import { quorumsOf } from '../../protocol/base/modes.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { loadNodeReaderKey } from './clients.ts';
import type { NodeFiles } from './node-files.ts';
import { loadNodeEpochs } from './quorum-check.ts';

/** The member that was just stopped may have been the leader, so the others get time for several elections. */
const TIMEOUTS_MAX = 10;
/** A member drops a challenge while it has no leader, so the challenge is repeated. */
const REPEAT_MS = 500;

/** Returns in words why the network can go on without this member. Null if nothing shows that. */
export async function findSignOfProgress(files: NodeFiles): Promise<string | null> {
  const { config } = files;
  const epochs = loadNodeEpochs(files);
  const key = await loadNodeReaderKey({ config, epochs });
  const closing = new AbortController();
  const list = () => listOtherMembers(config, epochs);
  const nodes = new RemoteNodes({ list, epochs, key: () => key, signal: closing.signal });

  try {
    // The others may have changed their keys since this member stopped.
    const known = epochs.last.epoch;
    await Promise.all(nodes.all.map((node) => nodes.fetchEpochsFrom(node)));
    // If a recovery has ended this member's epoch, a freeze takes nothing from the network.
    if (epochs.unacceptedRecovery !== null || epochs.lastRecovered > known) return null;

    let ordering: string | null = null;
    let refusals = 0;
    const askings = nodes.all.map((node) =>
      nodes.withConnection(node, async (connection) => {
        if (await confirmsReadPoint(connection, epochs)) {
          ordering ??= node.name;
          closing.abort();
        } else if (connection.code === 'read-refused') refusals += 1;
      }),
    );
    await Promise.all(askings);

    if (ordering !== null) return `${ordering} can still order`;
    // A freeze cannot be undone, so a majority that does not let this host read counts as one that orders.
    return refusals >= quorumsOf(epochs.last).quorum ? 'a majority of the other members runs' : null;
  } finally {
    closing.abort();
  }
}

/** True if the member signs a new challenge in time. False at once if the connection ends. */
async function confirmsReadPoint(connection: NodeConnection, epochs: EpochChain): Promise<boolean> {
  const pushes = new Pushes(connection);
  const root = randomBytes(32);
  const deadline = performance.now() + FIRST_ANSWER_MS + TIMEOUTS_MAX * epochs.last.parameters.viewTimeoutMs;

  while (connection.isOpen && performance.now() < deadline) {
    const confirmation = await Promise.race([pushes.sendChallenge(root), sleep(REPEAT_MS, null)]);
    if (confirmation !== null) return isValidConfirmation(epochs.last, root, confirmation);
  }
  return false;
}
