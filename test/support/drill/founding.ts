// The good days: four parties found a closed network, and it grows old.

import { type Consortium, everywhere, hexIn } from './consortium.ts';
import { until } from './machines.ts';
import { next, pages } from './pages.ts';
import { ledgerCode, type Party, RETAINED_BLOCKS, SETTINGS } from './party.ts';

/** With one bundle in a block, the chain soon outgrows the logs. Rare heartbeats save processor time. */
const PARAMETERS = '--param blockBundlesMax=1 --param checkpointInterval=16 --param heartbeatMs=600';

export async function found(net: Consortium): Promise<void> {
  const { members, issuer } = net;
  await everywhere(members, (party) => party.getHost(net.newAddress(), net.software));
  await everywhere(members, makeKeys);
  const issuerKey = hexIn(await issuer.run('synod keys generate issuer.key'));
  const shopKey = hexIn(await issuer.run('synod keys generate shop.key --unencrypted'));

  for (const { name, shell } of members) shell.send(`${name}/party.json`, issuer, `${name}.json`);
  const assemble = pages.found(
    'synod genesis assemble north.json south.json east.json west.json --name harbour --param viewTimeoutMs=2000 --out genesis.json',
  );
  await issuer.write('ledger.js', ledgerCode(1));
  const options = [pages.found('--issuer KEY', { KEY: issuerKey }), pages.found('--app ledger.js'), PARAMETERS];
  await issuer.run(`${assemble} ${options.join(' ')}`);
  await everywhere(members, async (party) => {
    await net.introduce(party.laptop);
    await net.introduce(party.shell);
    await acceptAndStart(party);
  });
  await everywhere(members, (party) => party.isReady());
  await net.grant(shopKey, net.anyone());
  await net.connectShop();
  net.shop.open();
}

async function makeKeys({ name, shell, laptop, address, operatorPassphrase }: Party): Promise<void> {
  const values = { $NAME: name, $ADDRESS: address };
  await shell.write('typed', operatorPassphrase);
  await shell.quietly('chmod 600 typed');
  await shell.run(`${pages.found('synod keys generate operator.key')} ${pages.found('--passphrase-file')} typed`);
  const generate = pages.found(
    'synod keys generate $NAME --party $NAME --address $ADDRESS --operator operator.key',
    values,
  );
  await shell.run(`${generate} ${pages.found('--operator-passphrase-file')} typed`);
  // The operator's key must not stay on the host.
  shell.send('operator.key', laptop);
  await shell.quietly('rm operator.key typed');
}

async function acceptAndStart(party: Party): Promise<void> {
  const { name, shell } = party;
  const shown = await shell.run(pages.found('synod genesis show genesis.json --party $NAME', { $NAME: name }));
  // The shop fetches its proofs from the HTTP APIs.
  await shell.run(`${next(shown, 'synod genesis accept')} ${pages.found('--http')} 0.0.0.0:8000`);
  // The unit expects the config in the top folder.
  await shell.run(`mv ${name}/* . && rmdir ${name}`);
  await party.editConfig(SETTINGS);
  await party.createToken();
  await party.start();
}

/** Prunes the logs, and ends two epochs. Three members make their last backup at different times in between. */
export async function age(net: Consortium): Promise<void> {
  const { shop } = net;
  const set = (parameter: string) =>
    pages.change('synod param set blockBytesMax=786432 --out larger.json', { 'blockBytesMax=786432': parameter });
  const [first, second, third] = net.random.shuffled(net.members) as [Party, Party, Party];
  await shop.isServed();
  await first.backUp(shop.height);
  await shop.growChain(RETAINED_BLOCKS * 2);
  await second.backUp(shop.height);
  await net.change(net.anyone(), set('clientPoolPercent=40'));
  await third.backUp(shop.height);
  await net.change(net.anyone(), set('blockBytesMax=786432'));
  for (const member of net.members)
    await until(`${member.name} has pruned its log`, async () => (await member.isReady()).lowest > 1);
}

/**
 * Before a bad day some members make a backup, and all that lack one of their key. The logs may then move beyond it.
 */
export async function quietDays(net: Consortium): Promise<void> {
  const { random, shop } = net;
  const due = net.members.filter(({ backedUpTo }) => backedUpTo === null || random.chance(0.15));
  await everywhere(due, (member) => member.backUp(shop.height));
  if (random.chance(0.3)) await shop.growChain(RETAINED_BLOCKS * 1.5);
}
