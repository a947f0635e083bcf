// Days on which synod or the application gets a new version, or is only restarted.

import assert from 'node:assert/strict';
import { eventually } from '../eventually.ts';
import type { Consortium } from './consortium.ts';
import { pages } from './pages.ts';
import { ledgerCode, type Party } from './party.ts';
import { laterRelease } from './releases.ts';

/** A planned restart of one member after another. Each operator waits only for `/readyz`. */
export async function rollingRestart(net: Consortium): Promise<void> {
  const curious = net.anyone();
  for (const member of net.random.shuffled(net.members)) {
    await member.host.root.run('systemctl stop synod synod-app');
    await net.isServedWithout(member);
    if (member === curious) await hearsOfOwnUnit(member);
    await member.host.root.run('systemctl start synod-app synod');
    await member.isReady();
  }
}

/** In a stopped node's folder, `synod why` also asks the other members, and its advice names the unit. */
async function hearsOfOwnUnit({ name, shell }: Party): Promise<void> {
  const look = async () => {
    const { text } = await shell.attempt(pages.recover('synod why'));
    const isTrue = /does not run \[node-down\]\n {2}the network: users are served/.test(text);
    return isTrue && /on this host: sudo systemctl status synod; sudo systemctl restart synod$/m.test(text);
  };
  await eventually(`${name} is told to start its unit`, look, { pauseMs: 2_000 });
}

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
  const write = pages.appUpgrade('synod change app switch 2 --settings settings.json --out switch.json', {
    2: version,
  });
  const leaveBehind = `${pages.appUpgrade('--leave-behind')} ${late.map(({ name }) => name).join(' ')}`;
  // A member stays healthy while its application restarts, and reports the old code until the new one has loaded.
  await eventually('the early members report the new code', async () => {
    const said = await author.shell.attempt(`${write} ${leaveBehind}`);
    assert(said.ok || said.text.includes('[app-code-unconfirmed]'), said.text);
    return said.ok;
  });
  await net.sign(author, 'switch.json');
  await net.submit(author, 'switch.json');
  // The members that lack the version go on voting. Their applications catch up when they get the code.
  await net.shop.isServed();
  await net.witness.seesOutage();
  await net.hearsWhy(author, /lacks the version/);
  await net.witness.isPaged();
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
