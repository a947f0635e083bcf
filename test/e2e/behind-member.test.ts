// An observer whose source is its own party's member. The other members' firewalls drop its packets.
// Suite: wide.

import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createConnection, createServer } from 'node:net';
import { join } from 'node:path';
import t from 'tap';
import { eventually } from '../support/eventually.ts';
import { EpochNet, freePort } from '../support/hosts/epoch-net.ts';
import { step } from '../support/step.ts';
import { testdir } from '../support/testdir.ts';

t.setTimeout(0);

const OTHERS = ['node-1', 'node-2', 'node-3'];
const net = new EpochNet(t, testdir(t));
let isFirewallOpen = false;

/** Puts a firewall at a member's public port. While closed, the firewall takes connections and stays silent. */
async function openFirewall(publicPort: number, memberPort: number): Promise<void> {
  const server = createServer((near) => {
    near.on('error', () => {});
    if (!isFirewallOpen) return void near.resume();
    const far = createConnection(memberPort, '127.0.0.1').on('error', () => near.destroy());
    near.pipe(far).pipe(near);
  }).listen(publicPort, '127.0.0.1');
  t.teardown(() => void server.close());
  await once(server, 'listening');
}

/** Moves the other members away from the addresses of the genesis document. Only members know the new ports. */
async function hideOtherMembers(): Promise<void> {
  const ports = new Map([['node-0', net.config('node-0').listen.port]]);
  for (const name of OTHERS) {
    ports.set(name, await freePort());
    await openFirewall(net.config(name).listen.port, ports.get(name)!);
  }

  for (const [name, port] of ports) {
    const config = net.config(name);
    config.listen.port = port;
    for (const peer of Object.keys(config.peers)) config.peers[peer] = `ws://127.0.0.1:${ports.get(peer)}`;
    writeFileSync(join(net.dir, 'net', name, 'config.json'), JSON.stringify(config));
  }
}

const isServed = () =>
  eventually('the observer gives a receipt', async () => {
    const request = { method: 'POST', headers: { 'content-type': 'application/octet-stream' }, body: 'x' };
    return (await fetch(`${net.api('own')}/v1/transactions`, request).catch(() => null))?.status === 200;
  });

t.test('[EPO-43] an observer serves through its own member, and later finds the others', { timeout: 0 }, async (t) => {
  net.forbidExits();
  await net.init({ parameters: { viewTimeoutMs: 5_000 } });
  await hideOtherMembers();
  for (const name of ['node-0', ...OTHERS]) net.start(name);
  await net.inEpoch(0, ['node-0']);

  step(t, 'the observer serves before any attempt to reach the other members has timed out');
  await net.observer('own', { peers: {}, sources: { own: `ws://127.0.0.1:${net.config('node-0').listen.port}` } });
  await isServed();
  t.notMatch(net.nodes.get('own')!.stdout, /too few members|node-[123]/);

  step(t, 'the observer also serves if it starts before its member');
  await Promise.all([net.stop('own'), net.stop('node-0')]);
  net.start('own', '--observe');
  await net.nodes.get('own')!.printed('observing');
  net.start('node-0');
  await isServed();

  step(t, 'when the firewalls open, the observer connects to the members, and outlasts its own');
  isFirewallOpen = true;
  await net.nodes.get('own')!.printed('enough members answer again');
  await net.stop('node-0');
  await isServed();
  t.pass();
});
