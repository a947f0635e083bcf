// Starts the members of a network so that each connection between them runs through something that the test controls.

import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import type { Address } from '../../../daemon/config.ts';
import { eventually } from '../eventually.ts';
import type { EpochNet } from './epoch-net.ts';

/** Returns the address at which one member dials another. */
export type Route = (from: string, to: string) => Promise<Address>;

export async function startRouted(net: EpochNet, names: readonly string[], route: Route): Promise<void> {
  for (const from of names) {
    const others = names.filter((to) => to !== from);
    const peers = await Promise.all(others.map(async (to) => [to, `ws://127.0.0.1:${(await route(from, to)).port}`]));
    const config = { ...net.config(from), peers: Object.fromEntries(peers) };
    writeFileSync(join(net.dir, 'net', from, 'config.json'), JSON.stringify(config));
  }
  for (const name of names) net.start(name);
  await net.inEpoch(0, names);
}

/** Returns a route through proxies. As with TCP, one direction of a connection stops at the first piece that is lost. */
export function lossyRoute(net: EpochNet, isLost: (from: string, to: string, bytes: number) => boolean): Route {
  const carry = (source: Socket, sink: Socket, from: string, to: string) => {
    let isStuck = false;
    source.on('data', (chunk) => {
      isStuck ||= isLost(from, to, chunk.length);
      if (!isStuck) sink.write(chunk);
    });
    source.on('error', () => {}).on('close', () => sink.destroy());
  };

  return async (from, to) => {
    const target = net.config(to).listen;
    const server = createServer({ noDelay: true }, (near) => {
      const far = connect({ ...target, noDelay: true });
      carry(near, far, from, to);
      carry(far, near, to, from);
    });
    await once(server.listen(0, target.host).unref(), 'listening');
    return { host: target.host, port: (server.address() as AddressInfo).port }; // a TCP server has a port
  };
}

/** Submits transactions of this size at the node, until the node has decided one. */
export function writeAt(net: EpochNet, name: string, bytes = 8): Promise<unknown> {
  return eventually(`a write at ${name}`, async () => {
    const url = `${net.api(name)}/v1/transactions?receipts=none&timeout=60000`;
    const headers = { 'content-type': 'application/octet-stream' };
    return (await fetch(url, { method: 'POST', headers, body: new Uint8Array(bytes) })).status === 200;
  });
}

/** Returns the leader that this node follows, in a network whose members are node-0 to node-(n-1). */
export async function leaderSeenBy(net: EpochNet, name: string): Promise<string> {
  const { view, peers } = await eventually(`${name} answers`, () => net.status(name));
  return `node-${view % (peers.length + 1)}`;
}
