// Real processes replace a leader whose large packets are lost, and keep a leader whose link is only thin.
// test/protocol/crash/suspicion.test.ts has all cases, and their times.
// Suite: wide, split.

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import type { Address } from '../../../daemon/config.ts';
import { relayTo, Uplink } from '../../../lab/bench/harness/relay.ts';
import { eventually } from '../../support/eventually.ts';
import { EpochNet } from '../../support/hosts/epoch-net.ts';
import { testdir } from '../../support/testdir.ts';

t.setTimeout(0);

const NAMES = ['node-0', 'node-1', 'node-2'];
/** Even several votes and statuses in a row are smaller. */
const LARGE_BYTES = 8_000;

/** Starts three members. Each dials a peer at the address that `route` returns. */
async function startNetwork(net: EpochNet, route: (from: string, to: string) => Promise<Address>): Promise<void> {
  for (const from of NAMES) {
    const others = NAMES.filter((to) => to !== from);
    const peers = await Promise.all(others.map(async (to) => [to, `ws://127.0.0.1:${(await route(from, to)).port}`]));
    const config = { ...net.config(from), peers: Object.fromEntries(peers) };
    writeFileSync(join(net.dir, 'net', from, 'config.json'), JSON.stringify(config));
  }
  for (const name of NAMES) net.start(name);
  await net.inEpoch(0, NAMES);
}

/** Returns a proxy. As on a path with a wrong MTU, one direction of a connection stops at its first lost packet. */
async function blackHoleTo(t: Test, target: Address, isLost: (direction: 'there' | 'back') => boolean) {
  const carry = (from: Socket, to: Socket, direction: 'there' | 'back') => {
    let isStuck = false;
    from.on('data', (chunk) => {
      isStuck ||= chunk.length >= LARGE_BYTES && isLost(direction);
      if (!isStuck) to.write(chunk);
    });
    from.on('error', () => {}).on('close', () => to.destroy());
  };
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ ...target, noDelay: true });
    carry(near, far, 'there');
    carry(far, near, 'back');
  });
  await once(server.listen(0, target.host).unref(), 'listening');
  t.teardown(() => void server.close());
  return { host: target.host, port: (server.address() as AddressInfo).port }; // a TCP server has a port
}

/** Submits one transaction at the node, again and again, until the node has decided it. */
function write(net: EpochNet, name: string, bytes: number): Promise<unknown> {
  return eventually(`a write at ${name}`, async () => {
    const url = `${net.api(name)}/v1/transactions?receipts=none&timeout=60000`;
    const headers = { 'content-type': 'application/octet-stream' };
    return (await fetch(url, { method: 'POST', headers, body: randomBytes(bytes) })).status === 200;
  });
}

const leaderOf = async (net: EpochNet, name: string) => NAMES[(await net.status(name))!.view % NAMES.length]!;

for (const [protocol, lost] of [
  ['raft', 'incoming'],
  ['multi-paxos', 'outgoing'],
] as const)
  t.test(`[CFT-S-6] ${protocol}: a leader whose large ${lost} packets are lost is replaced`, async (t) => {
    const net = new EpochNet(t, testdir(t));
    let sick: string | null = null;
    await net.init({ protocol });
    await startNetwork(net, (from, to) =>
      blackHoleTo(t, net.config(to).listen, (direction) => {
        const [sender, receiver] = direction === 'there' ? [from, to] : [to, from];
        return sick === (lost === 'outgoing' ? sender : receiver);
      }),
    );
    await write(net, 'node-0', 8);

    sick = await leaderOf(net, 'node-0');
    const healthy = NAMES.find((name) => name !== sick)!;
    await write(net, healthy, 4 * LARGE_BYTES);
    t.not(await leaderOf(net, healthy), sick);
  });

t.test('[CFT-S-5] a leader stays while one block takes many view timeouts on a thin link', async (t) => {
  const net = new EpochNet(t, testdir(t));
  // A long timeout, so that a busy machine causes no election. The two copies of the block take 9 T.
  await net.init({ protocol: 'raft', parameters: { viewTimeoutMs: 2_000 } });
  const uplinks = new Map(NAMES.map((name) => [name, new Uplink(0.09)]));
  await startNetwork(net, (from, to) => relayTo(net.config(to).listen, uplinks.get(from)!, uplinks.get(to)!, 0));
  await write(net, 'node-0', 8);

  const leader = await leaderOf(net, 'node-0');
  const before = await net.status(leader);
  await write(net, leader, 130_000);
  t.equal((await net.status(leader))?.view, before?.view);
});
