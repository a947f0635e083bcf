// A node takes the confirmation of a fresh read only from a member of its own history. Real sockets and gateways.

import t, { type Test } from 'tap';
import type { Bytes } from '../../crypto/bytes.ts';
import { native } from '../../crypto/native.ts';
import { Gateway } from '../../daemon/gateway/gateway.ts';
import { nodeIdOf } from '../../daemon/remote/node-connection.ts';
import { RemoteNodes } from '../../daemon/remote/remote-nodes.ts';
import { Transport } from '../../daemon/transport/peers.ts';
import { AppPeers } from '../../hosting/execution/peers.ts';
import { EpochChain } from '../../protocol/verify/verify.ts';
import { frameSigningBytes, type Kind } from '../../protocol/wire/codec.ts';
import { EpochWorld, replicaKey, set } from '../support/core/epoch-world.ts';
import { FakeReplica } from '../support/sockets/gateway-world.ts';

t.setTimeout(60_000);
const { genesis } = new EpochWorld();

/** Returns a history in which each change sets the heartbeat to one of these values. */
function historyOf(...heartbeats: readonly number[]): EpochChain {
  const world = new EpochWorld();
  for (const ms of heartbeats) world.end({ changes: [set('heartbeatMs', ms)], by: ['a', 'b', 'c'] });
  const epochs = new EpochChain({ genesis, crypto: native });
  for (const proof of world.links) epochs.add(proof);
  return epochs;
}

/** Starts the client API of a member in the last of these epochs. Returns its address. */
async function listen(t: Test, epochs: EpochChain): Promise<string> {
  const { last: document } = epochs;
  const { chainId, epoch, members } = document;
  const { publicKey: key, sign } = replicaKey('b');
  const signStatement = (kind: string, payload: Bytes) => sign(frameSigningBytes(chainId, kind as Kind, payload));
  const nothing = () => {};
  const meter = { count: nothing, gauge: nothing, observe: nothing };

  const readHeight = async () => ({ height: document.start.height });
  const replica = Object.assign(await FakeReplica.open(), { genesis, document, readHeight });
  const gateway = new Gateway({ replica, epochs, meter, publicKey: () => key, signStatement, onError: t.error });
  const transport = await Transport.open({
    self: null,
    credentials: { crypto: native, chainId, epoch: () => epoch, members: () => members, key, signStatement },
    listen: { host: '127.0.0.1', port: 0 },
    peers: new Map(),
    events: { onFrame: nothing, onConnected: nothing, onDisconnected: nothing },
    onClient: (socket) => gateway.acceptClient(socket),
    isOverloaded: () => false,
    meter,
    logger: { debug: nothing, info: nothing, warn: nothing, error: nothing },
  });
  t.teardown(async () => {
    gateway.close();
    await Promise.all([transport.close(), replica.log.close()]);
  });
  return `ws://127.0.0.1:${transport.port}`;
}

for (const [what, heartbeats, counts] of [
  ['the same history', [101, 102], true],
  ['another last epoch', [101, 103], false],
  ['another earlier epoch', [103, 102], false],
] as const)
  t.test(`[REC-42] the confirmation of a member with ${what}`, async (t) => {
    const url = await listen(t, historyOf(...heartbeats));
    const epochs = historyOf(101, 102);
    const ending = new AbortController();
    t.teardown(() => ending.abort());
    const peers = new AppPeers(new RemoteNodes({ list: () => [{ name: 'b', url }], epochs, signal: ending.signal }));

    for (const root of [1, 2]) {
      const confirmation = await peers.challenge(nodeIdOf({ url }), new Uint8Array(32).fill(root));
      t.equal(confirmation?.epoch, counts ? 2 : undefined);
    }
  });
