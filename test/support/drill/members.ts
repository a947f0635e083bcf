// Days on which members, their keys or their addresses change.

import assert from 'node:assert/strict';
import { eventually } from '../eventually.ts';
import { type Consortium, hexIn } from './consortium.ts';
import { chainIdIn } from './founding.ts';
import { pages } from './pages.ts';
import { configOptions, Party } from './party.ts';

export async function memberAdded(net: Consortium): Promise<void> {
  const number = net.newAddress();
  const author = net.anyone();
  const newcomer = new Party(net.site, `new-${number}`, net.software.release);
  await newcomer.getHost(number, net.software);
  await net.introduce(newcomer.laptop);
  const { stdout } = await newcomer.laptop.run(pages.change('synod keys generate operator.key issuer.key'));
  const [$OPERATOR = '', $ISSUER = ''] = stdout.match(/^\w+/gm) ?? [];
  await observe(net, newcomer, author, pages.change('--operator $OPERATOR --issuer $ISSUER', { $OPERATOR, $ISSUER }));
  // [RLY-1] The newcomer is still an observer.
  await net.users[0]!.isServedAt(newcomer.api.url);

  newcomer.host.root.send(pages.change('/var/lib/synod/party.json'), newcomer.laptop, 'party.json');
  await newcomer.laptop.run(pages.change('synod genesis sign party.json --key operator.key --key issuer.key'));
  const file = `${newcomer.name}.json`;
  newcomer.laptop.send('party.json', author.shell, file);
  await author.shell.run(pages.change('synod change party add east.json --out add.json', { 'east.json': file }));
  await promote(net, newcomer, author, 'add.json');
  net.members.push(newcomer);
  await net.enlist();
}

/** Starts a node with a new key on an empty host, and returns that key when the node has caught up. */
export async function observe(net: Consortium, party: Party, helper: Party, partyKeys = ''): Promise<string> {
  const others = net.members.filter((member) => member !== party);
  const { root } = party.host;
  net.issuer.send('genesis.json', root);
  const $CHAIN = chainIdIn(await party.laptop.run(pages.change('synod genesis show genesis.json')));
  const join = pages.change(
    'sudo synod genesis join genesis.json --chain $CHAIN --to /var/lib/synod --name east --address ws://10.0.0.5:7000',
    { $CHAIN, east: party.name, 'ws://10.0.0.5:7000': party.address, 'sudo ': '' },
  );
  const peers = others.map(({ name, address }) => pages.change('--set peers.NAME=URL', { NAME: name, URL: address }));
  const key = hexIn(
    await root.run(`SYNOD_PASSPHRASE='${party.passphrase}' ${join} ${partyKeys} ${configOptions()} ${peers.join(' ')}`),
  );
  await net.tellRecoveries(party.shell);
  // On a permissioned chain, a node that is no member needs a grant to read blocks.
  await net.grant(key, `${party.name}-observer`, helper);
  await net.enlist(party);
  await party.start(pages.change('--observe'));
  await party.isReady();
  return key;
}

/** The operators sign the author's change, the new key signs last, and the author submits. */
export async function promote(net: Consortium, party: Party, author: Party, file: string, key = 'replica.key') {
  await net.sign(author, file);
  author.shell.send(file, party.shell);
  const values = { 'add.json': file, '/var/lib/synod/replica.key': key, HEIGHT: (await party.isReady()).height };
  await party.shell.run(
    pages.change('synod change member promote add.json --key /var/lib/synod/replica.key --at HEIGHT', values),
  );
  party.shell.send(file, author.shell);
  await net.submit(author, file);
  party.backedUpTo = null;
}

export async function memberRemoved(net: Consortium): Promise<void> {
  const leaver = net.anyone();
  const author = net.anyone(leaver);
  // A member whose host was lost may not keep the leaver's party file.
  const file = `${leaver.name}.json`;
  leaver.laptop.send('party.json', author.shell, file);
  await net.change(author, pages.change('synod change party remove east --out remove.json', { east: file }));
  const journal = `systemctl is-failed synod && journalctl -u synod -n 20 | grep ${pages.change('not-a-member')}`;
  await eventually('the process has ended', async () => (await leaver.host.root.quietly(journal)).ok, {
    pauseMs: 1_000,
  });
  await leaver.host.burn();
  net.members = net.members.filter((member) => member !== leaver);
  await net.enlist();
}

export async function memberMoved(net: Consortium): Promise<void> {
  const mover = net.anyone();
  const old = mover.host;
  await mover.stop();
  await mover.getHost(net.newAddress(), net.software);
  const files = (await old.synod.run('ls -A -I lost+found')).stdout.trim().split('\n');
  for (const file of files) old.synod.send(file, mover.shell);
  await old.burn();
  await mover.shell.run(pages.recover('synod node repair --moved'));
  await announce(net, mover);
  await mover.start();
  await net.enlist();
}

export function announce(net: Consortium, party: Party): Promise<void> {
  const values = { west: party.name, 'ws://10.0.0.5:7000': party.address };
  return net.change(
    net.anyone(party),
    pages.recover('synod change member address west ws://10.0.0.5:7000 --out move.json', values),
  );
}

export const keyStolen = (net: Consortium) => replaceKey(net, net.anyone());

/** Gives a running member a new key, and checks that the old key is useless. */
export async function replaceKey(net: Consortium, victim: Party): Promise<void> {
  const { shell } = victim;
  const config = JSON.parse(shell.read('config.json'));
  const oldKey = config.key;
  const newKey = `after-${net.shop.height}.key`;
  const stolen = shell.read(oldKey);

  await shell.run(pages.change('synod keys generate new.key --sign-state', { 'new.key': newKey }));
  await victim.editConfig({ nextKey: newKey });
  await victim.restart();
  const values = { east: victim.name, 'new.key': newKey };
  await shell.run(pages.change('synod change member rotate east --key new.key --out rotate.json', values));
  await promote(net, victim, victim, 'rotate.json', newKey);
  await victim.editConfig({ key: newKey, nextKey: undefined });
  // Older backups hold the old key too.
  await shell.run(`rm -rf ${oldKey} /var/backups/synod/*`);
  // The member must survive its next start.
  await victim.restart();

  await shell.write('stolen.key', stolen);
  await shell.quietly('chmod 600 stolen.key');
  const { text } = await shell.attempt('synod audit export --key stolen.key --out loot.chain');
  assert(text.includes(pages.tokens('read-refused')), text);
}
