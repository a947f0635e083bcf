// [REC-7] Asks whether the node that a backup or a copied folder stands for still runs. `restore` and `node repair`
// refuse then, because two processes with one key can double-sign.
//
// Only the node itself can say so: it must finish a handshake, in which it signs a fresh nonce with its key. Every node
// does that, in any role and protocol, whether it votes or not. So neither another program at the node's address nor a
// lying member can stop a restore. The other members only supply epoch proofs, which show a later address or key.
//
// Silence proves nothing. A node behind a firewall is not found, and neither is an observer on another host whose
// config has no address of that host.

import { QueryConnection } from '../../client/net/conversation.ts';
import { FIRST_ANSWER_MS } from '../../client/net/dial-times.ts';
import { learnEpochs } from '../../client/net/epochs.ts';
import { openWebSocket } from '../../client/net/socket.ts';
import { type Bytes, toHex } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { RemoteNodes } from '../../daemon/remote/remote-nodes.ts';
import { SecretKey } from '../../keys/keypair.ts';
import { usableAddress } from '../../protocol/epoch/address.ts';
import type { EpochChain } from '../../protocol/verify/verify.ts';
import { CommandError } from '../shared/errors.ts';
import { localUrl } from '../shared/network.ts';
import type { NodeFiles } from '../shared/node-files.ts';
import { loadNodeEpochs } from '../shared/quorum-check.ts';
import { isMember } from './restore-advice.ts';

const DIAL_OPTIONS = { crypto: native, openSocket: openWebSocket, timeoutMs: FIRST_ANSWER_MS };

/** `remedy` says what to do if the original must keep running. @throws CommandError original-running */
export async function assertOriginalSilent(files: NodeFiles, remedy: string): Promise<void> {
  const url = await findOriginal(files);
  if (url !== undefined)
    throw new CommandError({
      code: 'original-running',
      sentence: `${files.config.member} still runs, and answers at ${url}`,
      remedy: ['Stop that process permanently, and run this command again.', remedy],
    });
}

/** Returns an address at which the node proves its key. */
async function findOriginal(files: NodeFiles): Promise<string | undefined> {
  const { config } = files;
  const epochs = loadNodeEpochs(files);
  const keys = files.keys.map(({ owner }) => owner.publicKey);
  const urls = [localUrl(config), config.peers.get(config.member)];

  // An observer may have a member's name, so only a key shows which member these files belong to.
  const wasMember = isMember(files, epochs.last);
  const known = epochs.last;
  const others = RemoteNodes.fromConfig(config, epochs, () => SecretKey.generate()).all;
  await Promise.all(others.map(({ url }) => learnEpochs({ ...DIAL_OPTIONS, url, epochs })));
  for (const epoch of [known, epochs.last]) {
    const self = epoch.members.find(({ name }) => name === config.member);
    if (self === undefined || !(wasMember || isMember(files, epoch))) continue;
    keys.push(self.publicKey);
    urls.push(usableAddress(self.address));
  }

  const uniqueKeys = [...new Map(keys.map((key) => [toHex(key), key])).values()];
  const answers = [...new Set(urls)].flatMap((url) =>
    url === undefined ? [] : uniqueKeys.map(async (key) => ((await provesKey(url, key, epochs)) ? url : undefined)),
  );
  return (await Promise.all(answers)).find((url) => url !== undefined);
}

async function provesKey(url: string, expected: Bytes, epochs: EpochChain): Promise<boolean> {
  const connection = new QueryConnection({ ...DIAL_OPTIONS, url, expected, epochs });
  await connection.ready;
  connection.end();
  // The build is known once the node has proved its key, even if the two releases then refuse each other.
  return connection.build !== null;
}
