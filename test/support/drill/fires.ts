// Days on which hosts burn, with their disks.

import assert from 'node:assert/strict';
import { type Consortium, everywhere } from './consortium.ts';
import { announce, observe, promote } from './members.ts';
import { next, pages } from './pages.ts';
import type { Party } from './party.ts';

const ENABLE = 'sudo sh /opt/synod/enable.sh';

/** Burns one host. Its successor has the same address or another one. Returns true in the second case. */
async function burnOne(net: Consortium, party: Party): Promise<boolean> {
  const hasMoved = net.random.chance(0.5);
  await party.host.burn();
  await net.isServed();
  await party.getHost(hasMoved ? net.newAddress() : party.host.number, net.software);
  return hasMoved;
}

/** Brings the party's backups to its new host. Returns their folder, and the options that name all recoveries. */
function fetchBackup({ recoveries }: Consortium, { laptop, shell }: Party): string {
  const folder = '/var/tmp/fetched';
  laptop.send('backups', shell, folder);
  return [folder, ...recoveries.map((HASH) => pages.recover('--recovery HASH', { HASH }))].join(' ');
}

export async function hostBurnt(net: Consortium): Promise<void> {
  const party = net.anyone();
  const hasMoved = await burnOne(net, party);
  const values = { '/backup/north': fetchBackup(net, party) };
  const restore = pages.recover('synod restore /backup/north --to /var/lib/synod', values);
  next(await party.shell.runWithVotes(restore), ENABLE);
  await net.enlist(party);
  if (hasMoved) await announce(net, party);
  await party.start();
  await net.shortenQuarantine(party);
}

export async function hostAndBackupBurnt(net: Consortium): Promise<void> {
  const party = net.anyone();
  await returnWithNewKey(net, party, await burnOne(net, party));
}

export async function returnWithNewKey(net: Consortium, party: Party, hasMoved: boolean): Promise<void> {
  const author = net.anyone(party);
  const values = { west: party.name, 'replica.key': await observe(net, party, author) };
  await author.shell.run(pages.recover('synod change member rotate west --key replica.key --out rotate.json', values));
  await promote(net, party, author, 'rotate.json');
  if (hasMoved) await announce(net, party);
}

export const twoHostsBurnt = (net: Consortium) => recover(net, net.random.shuffled(net.members).slice(0, 2));

export const allHostsBurnt = (net: Consortium) => recover(net, net.members);

/** Follows the five steps of the page. New hosts may have other addresses. */
async function recover(net: Consortium, burnt: readonly Party[]): Promise<void> {
  const { members, issuer, shop } = net;
  for (const { host } of burnt) await host.burn();
  // A running client cannot follow a recovery. The shop connects again below, with the recovery's hash.
  await shop.close();

  const isTotal = burnt.length === members.length;
  const flags: string[] = [];
  if (!isTotal) {
    await net.witness.seesOutage();
    await net.witness.seesNoneReady();
  }
  await everywhere(burnt, async (party) => flags.push(...(await restoreWithNewKey(net, party, isTotal))));
  await net.enlist(...burnt);
  // If no node is left to report, the page comes only after minutes.
  if (!isTotal) await net.witness.isPaged();
  await everywhere(members, async (member) => {
    const file = `${member.name}.memory`;
    await member.stop();
    await member.shell.run(pages.recover('synod recover freeze --out north.memory', { 'north.memory': file }));
    member.shell.send(file, issuer);
    await member.shell.quietly(`rm ${file}`);
  });
  await net.tellRecoveries(issuer);
  const { hash, lastBlock } = await draft(net, flags.join(' '), isTotal);

  let holder = issuer;
  for (const { shell } of burnt) {
    holder.send('recovery.json', shell);
    await shell.run(pages.recover('synod change member promote recovery.json --key new.key --at 0'));
    holder = shell;
  }
  for (const { laptop } of net.signers()) {
    await net.tellRecoveries(laptop);
    holder.send('recovery.json', laptop);
    await laptop.run(pages.recover('synod change sign recovery.json --key operator.key'));
    holder = laptop;
  }
  // The operators publish the hash.
  net.recoveries.push(hash);
  const acknowledged = Math.max(shop.height, ...net.users.flatMap(({ heights }) => heights));
  for (const user of net.users) user.followRecovery(net.recoveries, lastBlock);
  await everywhere(members, async (member) => {
    holder.send('recovery.json', member.shell);
    const accepted = await member.shell.run(pages.recover('synod recover accept recovery.json'));
    next(accepted, burnt.includes(member) ? ENABLE : 'sudo systemctl start synod');
    await member.start();
  });

  // Only the loss of all hosts may lose a payment, and then only one that is newer than every backup.
  const safe = isTotal ? Math.max(...members.map((each) => each.backedUpTo!)) : acknowledged;
  assert(lastBlock >= safe, `the history goes on from block ${lastBlock}, but block ${safe} was safe`);
  shop.forgetAbove(lastBlock);
  for (const party of burnt) party.backedUpTo = null;
  await net.connectShop();
  shop.open();
}

/** Returns the flags that `recover draft` needs for this member. */
async function restoreWithNewKey(net: Consortium, party: Party, isTotal: boolean): Promise<string[]> {
  const hasMoved = net.random.chance(0.25);
  await party.getHost(hasMoved ? net.newAddress() : party.host.number, net.software);
  const backup = fetchBackup(net, party);
  let restore = pages.recover('synod restore backup/east --to /var/lib/synod --new-key', { 'backup/east': backup });
  if (isTotal) {
    net.sendNewestData(party.shell, '/var/tmp/newest/data');
    const values = { '/backup/east': backup, NEWEST: '/var/tmp/newest' };
    restore = pages.recover('synod restore /backup/east --to /var/lib/synod --new-key --history NEWEST/data', values);
  }
  const restored = await party.shell.run(restore);
  const key = /new key: (\w+)/.exec(restored.stdout)![1]!;
  return [
    pages.recover('--key east=EAST-PUBLIC-KEY', { east: party.name, 'EAST-PUBLIC-KEY': key }),
    hasMoved ? pages.recover('--address east=URL', { east: party.name, URL: party.address }) : '',
  ];
}

/** Writes `recovery.json` on the issuer's laptop. The tool must say whether blocks are lost. */
async function draft({ issuer }: Consortium, flags: string, isTotal: boolean) {
  const values = { '--key east=EAST-PUBLIC-KEY --key west=WEST-PUBLIC-KEY': flags };
  const line = pages.recover(
    'synod recover draft *.memory --key east=EAST-PUBLIC-KEY --key west=WEST-PUBLIC-KEY --out recovery.json',
    values,
  );
  await issuer.quietly('rm -f recovery.json');
  const { text } = await (isTotal ? issuer.attempt(`${line} ${pages.recover('--force')}`) : issuer.run(line));
  await issuer.quietly('rm *.memory');
  const lastBlock = Number(/goes on from block (\d+)/.exec(text)?.[1]);
  assert(text.includes(isTotal ? `blocks above ${lastBlock} are lost` : 'no decided block is lost'), text);
  assert.doesNotMatch(text, /^first:/m);
  return { hash: /hash of this recovery: (\w+)/.exec(text)![1]!, lastBlock };
}
