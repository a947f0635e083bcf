// Days on which disks and clocks go wrong, and on which a crowd comes.

import assert from 'node:assert/strict';
import { eventually } from '../eventually.ts';
import { type Consortium, hexIn } from './consortium.ts';
import { pages } from './pages.ts';

const HOUR_MS = 3_600_000;
const FILLER = '/var/lib/somebody-elses-file';

/** Another program fills the disks of one member or of two, to the last byte. */
export async function diskFull(net: Consortium): Promise<void> {
  const victims = net.random.shuffled(net.members).slice(0, net.random.between(1, 2));
  for (const { host } of victims) await host.root.attempt(`cat /dev/zero >${FILLER}`);
  // It depends on the moment whether a replica first sees the full disk, or fails to write.
  await net.hearsWhy(net.anyone(...victims), /disk-low|member-away|no-quorum/);
  if (victims.length === 1) await net.isServed();
  else await net.witness.seesOutage();
  // The remedy is to free the space, and to start the replica if it has stopped.
  for (const victim of victims) {
    await victim.host.root.run(`rm ${FILLER}`);
    await victim.host.root.run(pages.install('systemctl enable --now synod'));
  }
}

/**
 * One clock is two hours wrong, and then all are fast.
 * Afterwards a grant for one hour is refused, with a remedy that works.
 */
export async function wrongClocks(net: Consortium): Promise<void> {
  const first = net.anyone();
  first.host.setClockError(net.random.pick([-2, 2]) * HOUR_MS);
  await net.hearsWhy(first, /clock-off/);
  await net.isServed();
  for (const { host } of net.members) host.setClockError(2 * HOUR_MS);
  await eventually('a block has the wrong time', () => net.shop.time > Date.now() + HOUR_MS);
  // NTP puts the clocks right.
  for (const { host } of net.members) host.setClockError(0);
  await net.isServed();

  const { shell } = first;
  const file = `guest-${net.shop.height}.key`;
  const guest = hexIn(await shell.run(`synod keys generate ${file} --unencrypted`));
  const anHourAfter = (time: number) =>
    pages.access('--until 2040-01-31', { '2040-01-31': `${new Date(time + HOUR_MS).toISOString().slice(0, 16)}Z` });
  const { text } = await net.attemptGrant(guest, first, anHourAfter(Date.now()));
  const [, chainTime] = /Sign a grant with an --until after (\S+Z)/.exec(text) ?? assert.fail(text);
  await net.grant(guest, 'guest', first, anHourAfter(Date.parse(chainTime!)));
  const hello = pages.found('synod submit --network /var/lib/synod hello');
  await shell.run(`${hello} ${pages.found('--key FILE', { FILE: file })}`);
}

/** Hundreds of pages and a greedy reader use one user's token. She is served beside them, and after they have left. */
export async function crowdComes(net: Consortium): Promise<void> {
  const leaving = new AbortController();
  let isLive = false;
  const crowd = net.random.pick(net.users).bringCrowd(leaving.signal, () => (isLive = true));
  try {
    await eventually('every page has subscribed', () => isLive);
    await net.isServed();
    await net.witness.looks(3);
  } finally {
    leaving.abort();
  }
  assert((await crowd).agesMs.length > 0, 'the pages get outcomes');
  await net.isServed();
}
