// Days on which synod or the application gets a new version.

import assert from 'node:assert/strict';
import type { Consortium } from './consortium.ts';
import { pages } from './pages.ts';
import type { Party } from './party.ts';
import { laterRelease } from './releases.ts';

export async function synodUpgraded(net: Consortium): Promise<void> {
  const release = laterRelease(net.software.release);
  net.software = { ...net.software, release };
  for (const member of net.dice.shuffled(net.members)) {
    pages.upgrade('Check that `synod why` reports a healthy network.');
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
  const early = net.dice.shuffled(net.members);
  const late = early.splice(0, 2);
  for (const member of early) {
    await install(member);
    await net.isHealthy();
  }

  const author = early[0]!;
  await author.shell.write('settings.json', JSON.stringify({ since: version }));
  const write = pages.appUpgrade('synod app switch 2 --settings settings.json --out switch.json', { 2: version });
  await net.change(author, `${write} ${pages.appUpgrade('--leave-behind')} ${late.map(({ name }) => name).join(' ')}`);
  pages.appUpgrade('A member that lacks it votes on, and its application catches up after step 3.');
  await net.shop.isServed();
  await net.hearsWhy(author, /lacks the version/);
  for (const member of late) await install(member);
}
