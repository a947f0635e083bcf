// Days on which synod or the application gets a new version.

import assert from 'node:assert/strict';
import type { Consortium } from './consortium.ts';
import { pages } from './pages.ts';
import { ledgerCode, type Party } from './party.ts';
import { laterRelease } from './releases.ts';

export async function synodUpgraded(net: Consortium): Promise<void> {
  const release = laterRelease(net.software.release);
  net.software = { ...net.software, release };
  for (const member of net.random.shuffled(net.members)) {
    await net.isHealthy();
    await member.install(release);
    await member.host.root.run(pages.install('systemctl daemon-reload'));
    await member.host.root.run(pages.install('systemctl try-restart synod synod-app'));
    const { node } = await member.isReady();
    assert(node.version.startsWith(release.version), `${member.name} still runs ${node.version}`);
  }
}

/** Two members install the new version only after the switch. Until then the network orders, and proves nothing new. */
export async function applicationUpgraded(net: Consortium): Promise<void> {
  const version = net.software.ledger + 1;
  net.software = { ...net.software, ledger: version };
  const install = async (member: Party) => {
    await member.installLedger(version);
    await member.host.root.run(pages.appUpgrade('systemctl restart synod-app'));
  };
  await checkOnHistory(net, version);
  const early = net.random.shuffled(net.members);
  const late = early.splice(0, 2);
  for (const member of early) {
    await install(member);
    await net.isHealthy();
  }

  const author = early[0]!;
  await author.shell.write('settings.json', JSON.stringify({ since: version }));
  const write = pages.appUpgrade('synod app switch 2 --settings settings.json --out switch.json', { 2: version });
  await net.change(author, `${write} ${pages.appUpgrade('--leave-behind')} ${late.map(({ name }) => name).join(' ')}`);
  // The members that lack the version go on voting. Their applications catch up when they get the code.
  await net.shop.isServed();
  await net.hearsWhy(author, /lacks the version/);
  for (const member of late) await install(member);
}

/** No log has the whole history, so the new code is tried on a backup, on a machine without a replica's key. */
async function checkOnHistory(net: Consortium, version: number): Promise<void> {
  const { issuer } = net;
  net.sendNewestData(issuer, 'data');
  await net.tellRecoveries(issuer);
  await issuer.write('ledger.js', ledgerCode(version));
  const check = pages.appUpgrade(
    'synod app check ledger.js --replay net.chain --certified app-certified.json --network genesis.json',
    { '--replay net.chain --certified app-certified.json': pages.appUpgrade('--backup data') },
  );
  // More generated blocks would only cost time.
  await issuer.run(`${check} --blocks 2`);
}
