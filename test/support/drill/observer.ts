// A day on which a user runs an observer as a service, with TLS and tokens, and then loses its host.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { PrivateCa } from '../certificates.ts';
import { eventually } from '../eventually.ts';
import { type Consortium, hexIn } from './consortium.ts';
import { pages } from './pages.ts';
import { Party } from './party.ts';

export async function observerBurnt(net: Consortium): Promise<void> {
  const number = net.newAddress();
  const owner = new Party(net.site, `observer-${number}`, net.software.release);
  const ca = new PrivateCa(net.issuer.path('.'));
  const getHost = async () => {
    await owner.getHost(number, net.software);
    const { root, ip } = owner.host;
    const { certFile, keyFile } = ca.issue('tls', { hosts: `IP:${ip}` });
    await root.write('/etc/synod/tls.crt', readFileSync(certFile));
    await root.write('/etc/synod/tls.key', readFileSync(keyFile));
    await root.run('chown synod /etc/synod/tls.key; chmod 600 /etc/synod/tls.key');
  };

  await getHost();
  await makeFolder(net, owner);
  await owner.start(pages.observer('--observe'));
  const token = await createGrantedToken(net, owner);
  await awaitReceipt(net, owner, token);
  await owner.backUp(net.shop.height);

  await owner.stop();
  const { text } = await owner.host.root.attempt(pages.observer('synod why --network /var/lib/synod'));
  assert.match(text, /\[observer-down\].*on this host: sudo systemctl/s);
  await owner.host.burn();

  await getHost();
  owner.laptop.send('backups', owner.host.root);
  await owner.host.root.run(pages.observer('synod restore backups --to /var/lib/synod'));
  await owner.start(pages.observer('--observe'));
  await owner.host.root.run(pages.observer('synod node token import /var/lib/synod --from-backup ledger'));
  await awaitReceipt(net, owner, token);
  await owner.host.burn();
}

async function makeFolder(net: Consortium, { host, name, passphrase }: Party): Promise<void> {
  const words = [
    `SYNOD_PASSPHRASE='${passphrase}'`,
    pages.observer('synod observe genesis.json /var/lib/synod --init --close'),
    pages.observer('--set appSocket=/run/synod-app/app.sock'),
    pages.observer('--http 0.0.0.0:8100 --host-name node.example'),
    pages.observer('--tls-cert /etc/synod/tls.crt --tls-key /etc/synod/tls.key'),
    // Earlier days may have moved the members.
    ...net.members.map((member) => `--set peers.${member.name}=${member.address}`),
  ];
  net.issuer.send('genesis.json', host.root);
  const key = hexIn(await host.root.run(words.join(' ')));

  await net.tellRecoveries(host.synod);
  await net.grant(key, name, net.anyone());
}

async function createGrantedToken(net: Consortium, { host, name }: Party): Promise<string> {
  const create = pages.observer('synod node token create ledger /var/lib/synod --role submit,read');
  const { token, clientKey } = JSON.parse((await host.root.run(`${create} --json`)).stdout);
  await net.grant(clientKey, `${name}-ledger`, net.anyone());
  return token;
}

/** Waits until the token gets a receipt from another machine. */
async function awaitReceipt(net: Consortium, owner: Party, token: string): Promise<void> {
  const { ip } = owner.host;
  const { shell } = net.anyone();
  net.issuer.send('ca.crt', shell);
  await shell.write('probe.token', token);
  await shell.run('chmod 600 probe.token');
  const probe = `synod node probe --url https://${ip}:8100 --token-file probe.token --ca-file ca.crt`;
  await eventually('the probe passes', async () => (await shell.attempt(probe)).ok, { pauseMs: 2_000 });
}
