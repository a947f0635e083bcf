// The good days: four parties found a permissioned network, and it grows old.

import assert from 'node:assert/strict';
import { basename } from 'node:path';
import { eventually } from '../eventually.ts';
import { FoundingCommands } from '../hosts/founding-page.ts';
import { type Consortium, everywhere, hexIn } from './consortium.ts';
import type { Said } from './machines.ts';
import { filled, pages } from './pages.ts';
import { configOptions, ledgerCode, type Party, RETAINED_BLOCKS } from './party.ts';

/** With one bundle in a block, the chain soon outgrows the logs. Rare heartbeats save processor time. */
const PARAMETERS =
  '--param viewTimeoutMs=2000 --param blockBundlesMax=1 --param checkpointInterval=16 --param heartbeatMs=600';

/** This folder stands for the storage of another host. */
const $ELSEWHERE = '/mnt/elsewhere';

export const chainIdIn = ({ stdout }: Said): string => /^chain id (\w+)/m.exec(stdout)![1]!;

/** Runs every command of the founding's page, in its order. */
export async function found(net: Consortium): Promise<void> {
  const { members, software } = net;
  const page = new FoundingCommands();
  await everywhere(members, (party) => party.boot(net.newAddress(), software));
  const unpacked = { 'synod-VERSION-linux-x64': `/media/${basename(software.release.folder)}` };
  const install = filled(page.next('install.sh'), unpacked);
  await everywhere(members, ({ host }) => host.root.run(install));
  await makeKeys(net, page);
  await assemble(net, page);
  await acceptAndStart(net, page);
  await saveAndLook(net, page);
  assert.deepEqual(page.left, [], 'every command of the page has run');
}

async function makeKeys({ members }: Consortium, page: FoundingCommands): Promise<void> {
  const forOperator = page.next('keys generate');
  const forNode = page.next('--party');
  const sign = page.next('genesis sign');
  await everywhere(members, async ({ name, address, host: { root }, laptop, passphrase }) => {
    const $OPERATOR = hexIn(await laptop.run(forOperator));
    await root.run(
      `SYNOD_PASSPHRASE='${passphrase}' ${filled(forNode, { $NAME: name, $ADDRESS: address, $OPERATOR })}`,
    );
    root.send(pages.found('/var/lib/synod/party.json'), laptop, 'party.json');
    await laptop.run(sign);
  });
}

async function assemble({ members, issuer }: Consortium, page: FoundingCommands): Promise<void> {
  const $ISSUER = hexIn(await issuer.run(page.next('issuer.key')));
  for (const { name, laptop } of members) laptop.send('party.json', issuer, `${name}.json`);
  await issuer.write('ledger.js', ledgerCode(1));
  await issuer.run(`${filled(page.next('genesis assemble'), { $ISSUER })} ${PARAMETERS}`);
}

async function acceptAndStart(net: Consortium, page: FoundingCommands): Promise<void> {
  const show = page.next('genesis show');
  const accept = page.next('genesis accept');
  const enable = page.next('enable.sh');
  await everywhere(net.members, async ({ host: { root }, laptop }) => {
    await net.introduce(laptop);
    await net.introduce(root);
    await root.run(`${filled(accept, { $CHAIN: chainIdIn(await root.run(show)) })} ${configOptions()}`);
  });
  const start = ({ host, passphrase }: Party) => host.root.run(`echo '${passphrase}' | ${enable}`);

  // The first party mistypes its passphrase, and then starts without a quorum.
  const [first, ...others] = net.members as [Party, ...Party[]];
  const { root } = first.host;
  assert.match((await root.attempt(`echo mistyped | ${enable}`)).text, /\[enable-start\]/);
  await start(first);
  await everywhere(others, start);

  assert.match((await root.quietly(filled(enable, { 'ledger.js': 'genesis.json' }))).text, /\[enable-other-code\]/);
  const modes = await root.quietly('stat -c "%U %a" /etc/synod/passphrase /srv/ledger /srv/ledger/main.js');
  assert.equal(modes.text, 'root 600\nroot 755\nroot 644\n');
  assert.equal(
    (await root.quietly('systemctl is-enabled synod synod-app synod-backup.timer')).text,
    'enabled\n'.repeat(3),
  );
}

async function saveAndLook({ members }: Consortium, page: FoundingCommands): Promise<void> {
  const copy = filled(page.next('/var/backups/synod'), { $ELSEWHERE });
  const why = page.next('synod why');
  await everywhere(members, async (party) => {
    const { root } = party.host;
    await root.quietly(`mkdir -p ${$ELSEWHERE}`);
    await root.run(copy);
    root.send(`${$ELSEWHERE}/synod`, party.laptop, 'backups');
    party.backedUpTo = 0;
    const isWell = async () => {
      const { ok, stdout, text } = await root.attempt(why);
      assert(stdout !== '', text);
      return ok;
    };
    await eventually(`${party.name} hears that all is well`, isWell, { pauseMs: 3_000 });
  });
}

/**
 * Prunes the logs, and ends one epoch or two. Two members make their last backup at different times in between, and the
 * others have only that of the founding.
 */
export async function age(net: Consortium): Promise<void> {
  const { shop } = net;
  const set = (parameter: string) =>
    pages.change('synod change param set blockBytesMax=786432 --out larger.json', {
      'blockBytesMax=786432': parameter,
    });
  const [first, second] = net.random.shuffled(net.members) as [Party, Party];
  await shop.growChain(RETAINED_BLOCKS * 1.25);
  await first.backUp(shop.height);
  await net.change(net.anyone(), set('uplinkMbit=4'));
  await second.backUp(shop.height);
  if (net.random.chance(0.3)) await net.change(net.anyone(), set('blockBytesMax=786432'));
  for (const member of net.members)
    await eventually(`${member.name} has pruned its log`, async () => (await member.isReady()).lowest > 1);
}

/**
 * Before a bad day some members make a backup, and all for which one is due. The logs may then move beyond it.
 */
export async function quietDays(net: Consortium): Promise<void> {
  const { random, shop } = net;
  const due = net.members.filter(({ backedUpTo }) => backedUpTo === null || random.chance(0.15));
  await everywhere(due, (member) => member.backUp(shop.height));
  if (random.chance(0.3)) await shop.growChain(RETAINED_BLOCKS * 1.5);
}
